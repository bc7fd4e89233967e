//! `service key` and `service usage`.

use crate::client::{Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, print, wide};
use crate::{Client, Context, ListArgs, Reply, duration};
use clap::{Args, Subcommand, value_parser};
use node_api::gateway::{CreatedServiceKey, NewServiceKey};
use reqwest::Method;
use std::time::Duration;

pub(crate) const KEY_COLUMNS: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("REQUESTS/MIN", "limits.requests_per_minute", Kind::Text),
    column("TOKENS/MIN", "limits.tokens_per_minute", Kind::Text),
    column("TOKENS/DAY", "limits.tokens_per_day", Kind::Text),
    column("EXPIRES", "expires_at", Kind::Text),
    column("CREATED BY", "created_by", Kind::Text),
    column("AGE", "created_at", Kind::Age),
];
pub(crate) const USAGE_COLUMNS: &[Column] = &[
    column("DAY", "day", Kind::Text),
    column("CALLER", "caller", Kind::Text),
    column("REQUESTS", "counts.requests", Kind::Text),
    column("ABANDONED", "counts.abandoned", Kind::Text),
    column("FAILED", "counts.failed", Kind::Text),
    column("REFUSED", "counts.refused", Kind::Text),
    wide("ESTIMATED", "counts.estimated", Kind::Text),
    column("PROMPT TOKENS", "counts.prompt_tokens", Kind::Text),
    column("COMPLETION TOKENS", "counts.completion_tokens", Kind::Text),
];

/// The `service key` subcommands.
#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Creates a key that can call one service and nothing else, and prints it once.
    #[command(after_help = "Example:\n  causeway service key create qwen web-app --requests-per-minute 600 --ttl 90d")]
    Create(CreateArgs),
    /// Lists a service's keys.
    List {
        /// The service's name.
        service: String,
        /// Paging.
        #[command(flatten)]
        list: ListArgs,
    },
    /// Revokes a key, and ends its open streams.
    Revoke {
        /// The service's name.
        service: String,
        /// The key's name.
        name: String,
    },
}

/// Arguments of `service key create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The service's name.
    service: String,
    /// The key's name in usage reports.
    name: String,
    /// The most requests in a minute.
    #[arg(long, visible_alias = "rpm", value_name = "N", value_parser = value_parser!(u64).range(1..))]
    requests_per_minute: Option<u64>,
    /// The most tokens of prompts and completions in a minute.
    #[arg(long, visible_alias = "tpm", value_name = "N", value_parser = value_parser!(u64).range(1..))]
    tokens_per_minute: Option<u64>,
    /// The most tokens in a UTC day.
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    tokens_per_day: Option<u64>,
    /// How long it works, as in 12h or 30d. Default: until it is revoked.
    #[arg(long, visible_alias = "expires", alias = "expires-in", value_name = "TIME", value_parser = duration)]
    ttl: Option<Duration>,
}

/// Arguments of `service usage`.
#[derive(Debug, Args)]
pub struct UsageArgs {
    /// The service's name.
    service: String,
    /// The number of UTC days up to today. Default 31.
    #[arg(long, value_name = "N")]
    days: Option<u32>,
}

fn path(service: &str, rest: &str) -> String {
    format!("/v1/services/{}/{rest}", encode(service))
}

async fn create(arguments: CreateArgs, context: &Context, client: &Client) -> Result<(), CliError> {
    let mut new = NewServiceKey { name: arguments.name, ..Default::default() };
    new.limits.requests_per_minute = arguments.requests_per_minute;
    new.limits.tokens_per_minute = arguments.tokens_per_minute;
    new.limits.tokens_per_day = arguments.tokens_per_day;
    new.expires_in_s = arguments.ttl.map(|ttl| ttl.as_secs().max(1));

    let service = arguments.service;
    let created: Reply<CreatedServiceKey> = client.post_as(&path(&service, "keys"), &new).await?;
    if matches!(context.output.format, Format::Json | Format::Yaml) {
        return print(&context.output.document(&created.json)?);
    }

    print(&format!("{}\n", created.secret))?;
    context.output.say(format!("created key {} of service {service}; it is shown only now", new.name));
    Ok(())
}

/// Runs a subcommand.
pub async fn run(command: KeyCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    match command {
        KeyCommand::Create(arguments) => create(arguments, context, &client).await?,
        KeyCommand::List { service, list } => {
            let keys = client.list(&path(&service, "keys"), list.query(), list.all).await?;
            context.output.list(&keys, KEY_COLUMNS, "name")?;
        }
        KeyCommand::Revoke { service, name } => {
            client.call(Method::DELETE, &path(&service, &format!("keys/{}", encode(&name))), Extra::default()).await?;
            context.output.say(format!("revoked key {name} of service {service}"));
        }
    }
    Ok(Exit::Ok)
}

/// Prints a service's usage by day and caller.
pub async fn usage(arguments: UsageArgs, context: &Context) -> Result<Exit, CliError> {
    let query = vec![("days", arguments.days.map(|days| days.to_string())), ("limit", Some("1000".to_owned()))];
    let rows = context.client()?.list(&path(&arguments.service, "usage"), query, true).await?;
    context.output.list(&rows, USAGE_COLUMNS, "caller")?;
    Ok(Exit::Ok)
}
