//! `config check`, `config print`.

use crate::exit::{CliError, Exit};
use crate::machine::{Machine, local_classes};
use crate::output::print;
use crate::{Context, block_on};
use clap::{Args, Subcommand};
use cpi::dictionary::Dictionary;
use node_config::{ConfigError, ConfigProblem, Detail, Loaded};
use std::path::PathBuf;

/// The `config` subcommands.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Loads and validates a configuration as `node` would, compares it with the dictionary and this machine, and
    /// reports every error.
    #[command(after_help = "Example:\n  causeway config check configs/node.toml --set http.listen=127.0.0.1:0")]
    Check(ConfigArgs),
    /// Prints the configuration reference: every key with its unit, default and effect.
    #[command(
        after_help = "Examples:\n  causeway config print > node.toml\n  causeway config print node.toml --effective --source"
    )]
    Print {
        #[command(flatten)]
        config: ConfigArgs,
        /// Print only the effective values, without documentation.
        #[arg(long)]
        effective: bool,
        /// Show the source of each value: default, kept default, file and line, variable or flag.
        #[arg(long, requires = "effective")]
        source: bool,
    },
}

/// Selects a configuration file and overrides.
#[derive(Debug, Clone, Args)]
pub struct ConfigArgs {
    /// The file. Default: defaults, environment and flags only.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Override a value from the file or environment; may be repeated.
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
}

impl ConfigArgs {
    /// Loads and validates the configuration. The error lists every problem.
    fn load(&self) -> Result<Loaded, CliError> {
        Ok(node_config::load(self.file.as_deref(), &self.set)?)
    }

    /// Like `load`, with the defaults that an upgrade has kept in the data folder.
    fn load_effective(&self) -> Result<Loaded, CliError> {
        Ok(self.load()?.with_kept_defaults()?)
    }
}

/// Runs a subcommand.
pub fn run(command: ConfigCommand, context: &Context) -> Result<Exit, CliError> {
    match command {
        ConfigCommand::Check(arguments) => return block_on(check(&arguments.load_effective()?, context)),
        ConfigCommand::Print { config, effective, source } => {
            let is_reference = !effective && config.file.is_none();
            let loaded = if is_reference { config.load()? } else { config.load_effective()? };
            let detail = match (effective, source) {
                (false, _) => Detail::Documented,
                (true, false) => Detail::Plain,
                (true, true) => Detail::Sources,
            };
            print(&node_config::print(&loaded, detail))?;
        }
    }
    Ok(Exit::Ok)
}

async fn check(loaded: &Loaded, context: &Context) -> Result<Exit, CliError> {
    let DictionaryProblems { errors, warnings } = dictionary_problems(loaded, context).await;
    for warning in &warnings {
        context.output.say(format!("warning: {warning}"));
    }
    if !warnings.is_empty() {
        context.output.say("note: the node does not respond, so the models were compared with the built-in dictionary");
    }
    if !errors.is_empty() {
        return Err(ConfigError::Refused { problems: errors }.into());
    }

    let config = &loaded.config;
    crate::tls_files::check(&config.http).map_err(CliError::usage)?;
    let classes = local_classes(config);
    // This is only a warning: the file may be meant for another machine, or for a trial such as the lab.
    if !classes.is_empty() {
        for excess in Machine::detect(&config.data.dir)?.overcommitted(&classes) {
            context.output.say(format!("warning: the `local` pools declare {excess}"));
        }
    }
    config.network_warnings().iter().for_each(|warning| context.output.say(warning));
    let plural = if config.pools.len() == 1 { "" } else { "s" };
    context.output.say(format!("ok: region {}, {} pool{plural}", config.region.name, config.pools.len()));
    Ok(Exit::Ok)
}

/// What a comparison of a configuration with the dictionary found.
pub(crate) struct DictionaryProblems {
    pub(crate) errors: Vec<ConfigProblem>,
    /// Problems with the built-in dictionary, which the federation's may not have.
    pub(crate) warnings: Vec<ConfigProblem>,
}

/// Checks the country and the models. Uses the dictionary of the configuration's node if that runs, and otherwise the
/// newest built-in release.
pub(crate) async fn dictionary_problems(loaded: &Loaded, context: &Context) -> DictionaryProblems {
    let published = crate::active_dictionary::load(&context.on(&loaded.config.data.dir)).await;
    let mut problems = DictionaryProblems { errors: Vec::from_iter(loaded.country_problem()), warnings: Vec::new() };

    let (dictionary, found) = match published {
        Some(published) => (published, &mut problems.errors),
        None => (Dictionary::latest(), &mut problems.warnings),
    };
    found.extend(loaded.model_problems(&dictionary));
    found.extend(loaded.name_problems());

    problems
}
