//! `--dry-run` and `--cascade` for every verb that removes something, and `member leave`.
//!
//! The options work alike for all these verbs, so they are added to the finished command line and handled here.

use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column, items, text_at};
use crate::{Client, Context, Extra, confirm, encode};
use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches, Subcommand};
use node_api::pool_definitions::PoolTransition;
use node_api::problem::Code;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const COLUMNS: &[Column] = &[
    column("KIND", "kind", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("ALIAS", "alias", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("EFFECT", "effect", Kind::Text),
    column("BLOCKS", "blocks", Kind::Text),
];

/// A verb that removes an object.
#[derive(Debug)]
struct Verb {
    noun: &'static str,
    name: &'static str,
    /// The id of the argument that names the object.
    argument: &'static str,
    /// With `{}` for that name. `None` if the verb is never refused, and so needs no cascade.
    path: Option<&'static str>,
}

const VERBS: &[Verb] = &[
    Verb { noun: "project", name: "remove", argument: "name", path: Some("/v1/projects/{}") },
    Verb { noun: "user", name: "remove", argument: "name", path: Some("/v1/users/{}") },
    Verb { noun: "secret", name: "delete", argument: "name", path: Some("/v1/secrets/{}") },
    Verb { noun: "data", name: "delete", argument: "dataset", path: Some("/v1/datasets/{}") },
    Verb { noun: "volume", name: "delete", argument: "name", path: Some("/v1/volumes/{}") },
    Verb { noun: "workspace", name: "delete", argument: "name", path: Some("/v1/workspaces/{}") },
    Verb { noun: "service", name: "down", argument: "name", path: None },
    Verb { noun: "booking", name: "cancel", argument: "booking", path: None },
    Verb { noun: "pool", name: "retire", argument: "pool", path: Some("/v1/pool-definitions/{}/retire") },
    Verb { noun: "worker", name: "remove", argument: "worker", path: Some("/v1/workers/{}") },
    Verb { noun: "adapter", name: "remove", argument: "adapter", path: Some("/v1/adapters/{}") },
    Verb { noun: "member", name: "expel", argument: "member", path: None },
    Verb { noun: "member", name: "leave", argument: "member", path: Some("/v1/region/leave") },
];

impl Verb {
    fn find(noun: &str, name: &str) -> Option<&'static Self> {
        VERBS.iter().find(|verb| verb.noun == noun && verb.name == name)
    }

    fn add_options(&self, mut command: Command) -> Command {
        let mut dry_run = flag("dry-run", "Only list what depends on it, and what would happen to each");
        let mut cascade =
            flag("cascade", "End the dependants that can neither move nor wait").hide(self.path.is_none());

        if self.noun == "secret" {
            command =
                command.arg(flag("force", "Leave its dependants: runs keep it, and tasks that still need it fail"));
        }
        if matches!(self.noun, "secret" | "data" | "worker") {
            cascade = cascade.conflicts_with("force");
        }
        if self.noun == "data" {
            dry_run = dry_run.conflicts_with("from");
            cascade = cascade.conflicts_with("from");
        }
        command.arg(dry_run).arg(cascade)
    }
}

fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

fn extend_noun(mut noun: Command) -> Command {
    let name = noun.get_name().to_owned();
    if name == "member" {
        let leave = Command::new("leave").about("Takes this region out of the federation permanently");
        noun = noun.subcommand(leave.arg(flag("yes", "Do not ask for confirmation").short('y')));
    }

    noun.mut_subcommands(|command| match Verb::find(&name, command.get_name()) {
        Some(verb) => verb.add_options(command),
        None => command,
    })
}

/// The top-level commands `C`, with the options of removals.
#[derive(Debug)]
pub enum WithRemovals<C> {
    /// A removal that `C` cannot express.
    Removal(Removal),
    /// Any other command.
    Other(C),
}

impl<C: Subcommand> Subcommand for WithRemovals<C> {
    fn augment_subcommands(command: Command) -> Command {
        C::augment_subcommands(command).mut_subcommands(extend_noun)
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        C::has_subcommand(name)
    }
}

impl<C: FromArgMatches> FromArgMatches for WithRemovals<C> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        match Removal::parse(matches) {
            Some(removal) => Ok(Self::Removal(removal)),
            None => C::from_arg_matches(matches).map(Self::Other),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

/// A removal with its arguments.
#[derive(Debug)]
pub struct Removal {
    verb: &'static Verb,
    arguments: ArgMatches,
}

impl Removal {
    fn parse(matches: &ArgMatches) -> Option<Self> {
        let (noun, below) = matches.subcommand()?;
        let (name, arguments) = below.subcommand()?;
        let removal = Self { verb: Verb::find(noun, name)?, arguments: arguments.clone() };

        let is_cascade = removal.has("cascade") && removal.verb.path.is_some();
        let is_added = name == "leave" || (noun == "secret" && removal.has("force"));
        (removal.has("dry-run") || is_cascade || is_added).then_some(removal)
    }

    /// The value of an argument, if this verb has it.
    fn value<T: Clone + Send + Sync + 'static>(&self, id: &str) -> Option<T> {
        self.arguments.try_get_one::<T>(id).ok()?.cloned()
    }

    fn has(&self, flag: &str) -> bool {
        self.value(flag) == Some(true)
    }

    /// Lists the dependants and, unless this is a dry run, removes the object. Several are handled one after another.
    pub async fn run(self, context: &Context) -> Result<Exit, CliError> {
        let client = context.client()?;
        let given = self.arguments.try_get_many::<String>(self.verb.argument).ok().flatten();

        let mut names: Vec<String> = given.into_iter().flatten().cloned().collect();
        if names.is_empty() {
            names.push(text_at(&client.get("/version", Vec::new()).await?, "region"));
        }

        for name in &names {
            if names.len() > 1 {
                context.output.say(format!("{name}:"));
            }
            self.run_for(context, &client, name).await?;
        }
        Ok(Exit::Ok)
    }

    async fn run_for(&self, context: &Context, client: &Client, name: &str) -> Result<(), CliError> {
        let output = &context.output;
        let (kind, target) = match (self.verb.noun, self.value::<String>("server_class")) {
            ("data", _) => ("dataset", name.trim_start_matches("data:").to_owned()),
            (_, Some(class)) => ("class", format!("{name}/{class}")),
            (noun, None) => (noun, name.to_owned()),
        };

        if self.has("dry-run") {
            output.list(&self.dependants(client, kind, &target).await?, COLUMNS, "name")?;
            output.say("dry run: nothing was changed");
            return Ok(());
        }

        if self.has("cascade") {
            let dependants = self.dependants(client, kind, &target).await?;
            if !items(&dependants).is_empty() {
                output.list(&dependants, COLUMNS, "name")?;
            }
        }
        confirm(&format!("remove {kind} {target} permanently"), self.has("yes"))?;

        self.remove(context, client, name).await?;
        output.say(format!("removed {kind} {target}"));
        Ok(())
    }

    async fn dependants(&self, client: &Client, kind: &str, name: &str) -> Result<Value, CliError> {
        let list = |is_hosted: bool| {
            let hosted = if is_hosted { "true" } else { "false" };
            let query = [("kind", kind), ("name", name), ("hosted", hosted), ("limit", "1000")];
            client.list("/v1/dependants", query.map(|(key, value)| (key, Some(value.to_owned()))).to_vec(), true)
        };

        match list(self.has("hosted")).await {
            // `booking cancel` also takes the id of a sale.
            Err(error) if kind == "booking" && error.exit() == Exit::NotFound => list(true).await.or(Err(error)),
            listed => listed,
        }
    }

    /// Repeats the request while dependants are ending, which may take a run's whole grace period.
    async fn remove(&self, context: &Context, client: &Client, name: &str) -> Result<(), CliError> {
        let template = if self.has("hosted") { "/v1/hosted-volumes/{}" } else { self.verb.path.unwrap_or_default() };
        let path = template.replace("{}", &encode(name));
        let method = if template.ends_with("{}") { Method::DELETE } else { Method::POST };
        let query = ["cascade", "force", "purge"].map(|option| (option, self.has(option).then(|| "true".to_owned())));
        let mut transition =
            PoolTransition { server_class: self.value("server_class"), revision: self.value("revision") };

        let began = Instant::now();
        loop {
            let body = match self.verb.noun {
                "pool" => Some(json!(transition)),
                "member" => Some(json!({ "region": name })),
                _ => None,
            };
            let result =
                client.call(method.clone(), &path, Extra { query: query.to_vec(), body, ..Extra::default() }).await;

            let has_time = context.limit().is_none_or(|limit| began.elapsed() < limit);
            match result {
                Err(CliError::Problem(problem)) if problem.code == Code::Busy.text() && has_time => {
                    context.output.say(&problem.detail);
                }
                Ok(response) if self.has("purge") => {
                    crate::results::report_purge(
                        &context.output,
                        &serde_json::from_value(response).unwrap_or_default(),
                    );
                    return Ok(());
                }
                result => return result.map(drop),
            }

            // The cascade has deactivated the pool, which raised its revision.
            transition.revision = None;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}
