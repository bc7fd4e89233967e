//! `context`.

use super::store::{Contexts, Saved};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column, wide};
use crate::{Context, Output};
use clap::Subcommand;
use serde_json::{Value, json};

const COLUMNS: &[Column] = &[
    column("CONTEXT", "name", Kind::Text),
    column("CURRENT", "current", Kind::Text),
    column("ADDRESS", "address", Kind::Text),
    column("USER", "user", Kind::Text),
    wide("REGION", "region", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    wide("METHOD", "method", Kind::Text),
    column("STATE", "state", Kind::Text),
    wide("EXPIRES", "expires_at", Kind::Text),
    wide("CA", "ca_file", Kind::Text),
];

/// The `context` subcommands.
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Lists the saved contexts.
    List,
    /// Shows a context, without its token.
    #[command(alias = "get")]
    Show {
        /// The context. Default: the one that commands use.
        name: Option<String>,
    },
    /// Makes a context current. With --project, also sets its default project; an empty name clears it.
    #[command(
        alias = "select",
        after_help = "Examples:\n  causeway context use alice@beijing\n  causeway context use alice@beijing --project vision"
    )]
    Use {
        /// The context.
        name: String,
    },
    /// Forgets a context. Its token stays valid; run `causeway logout` first to revoke a session.
    #[command(alias = "delete")]
    Remove {
        /// The context.
        name: String,
    },
}

fn row(name: &str, saved: &Saved, is_current: bool) -> Value {
    let Saved { address, region, user, method, ca_file, project, token, expires_at, .. } = saved;
    let expires = expires_at.as_ref().and_then(|at| at.parse::<jiff::Timestamp>().ok());
    let state = match token {
        None => "logged_out",
        Some(_) if expires.is_some_and(|at| at <= jiff::Timestamp::now()) => "expired",
        Some(_) => "logged_in",
    };
    json!({
        "name": name, "current": is_current, "address": address, "user": user, "region": region, "project": project,
        "method": method, "state": state, "expires_at": expires_at, "ca_file": ca_file,
    })
}

pub(super) fn show(output: &Output, name: &str, saved: &Saved, is_current: bool) -> Result<(), CliError> {
    let columns: Vec<_> = COLUMNS.iter().map(|column| Column { wide: false, ..*column }).collect();
    output.one(&row(name, saved, is_current), &columns, "name")
}

/// Runs a subcommand.
pub fn run(command: ContextCommand, context: &Context) -> Result<Exit, CliError> {
    let (selector, output) = (&context.selector, &context.output);
    let all = selector.read()?;
    let is_current = |name: &str| all.current.as_deref() == Some(name);
    match command {
        ContextCommand::List => {
            let rows: Vec<_> = all.contexts.iter().map(|(name, saved)| row(name, saved, is_current(name))).collect();
            output.list(&json!({ "items": rows }), COLUMNS, "name")?;
        }
        ContextCommand::Show { name: Some(name) } => show(output, &name, all.get(&name)?, is_current(&name))?,
        ContextCommand::Show { name: None } => {
            let selected = match selector.select(context.wanted(), &all, crate::installed::running_nodes()) {
                Err(CliError::NoNode(_)) => None,
                selection => selection?.context,
            };
            let none = || CliError::NotFound("no context is selected; `causeway login` creates one".to_owned());
            let (name, saved) = selected.ok_or_else(none)?;
            show(output, &name, &saved, is_current(&name))?;
        }
        ContextCommand::Use { name } => {
            Contexts::update(selector.file()?, |all| {
                let mut saved = all.get(&name)?.clone();
                saved.project = context.project_flag().or(saved.project).filter(|project| !project.is_empty());
                all.contexts.insert(name.clone(), saved);
                all.current = Some(name.clone());
                Ok(())
            })?;
            output.say(format!("the current context is {name}"));
        }
        ContextCommand::Remove { name } => {
            Contexts::update(selector.file()?, |all| {
                all.get(&name)?;
                all.contexts.remove(&name);
                all.current.take_if(|current| *current == name);
                Ok(())
            })?;
            output.say(format!("removed context {name}"));
        }
    }
    Ok(Exit::Ok)
}
