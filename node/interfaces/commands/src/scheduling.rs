//! `scheduling`: shows, changes, previews and resets the region's scheduling policy.

use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, Output, column, print};
use crate::{Context, Extra, Reply, confirm};
use clap::Subcommand;
use node_api::scheduling::{
    PreviewSchedulingPolicy, ResetSchedulingPolicy, SchedulingPolicy, SchedulingPreview, SchedulingView,
    SetSchedulingPolicy, with_settings,
};
use reqwest::Method;
use serde_json::{Value, json};

const PATH: &str = "/v1/scheduling-policy";

const SETTINGS: &[Column] = &[
    column("KEY", "key", Kind::Text),
    column("VALUE", "value", Kind::Text),
    column("CONFIGURED", "configured", Kind::Text),
    column("SOURCE", "source", Kind::Text),
];
pub(crate) const CHANGED: &[Column] = &[
    column("TASK", "task", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("AGE", "at", Kind::Age),
    column("PLACED IN", "placed", Kind::Text),
    column("BEFORE", "before", Kind::Text),
    column("AFTER", "after", Kind::Text),
];
pub(crate) const REFUSED: &[Column] = &[
    column("TASK", "task", Kind::Text),
    column("ORIGIN", "origin", Kind::Text),
    column("AGE", "at", Kind::Age),
    column("RUNNING", "running", Kind::Text),
    column("RULE", "rule", Kind::Text),
    column("DETAIL", "detail", Kind::Text),
];

/// The `scheduling` subcommands.
#[derive(Debug, Subcommand)]
pub enum SchedulingCommand {
    /// Shows each setting, and its value in the configuration file.
    #[command(visible_alias = "get")]
    Show,
    /// Changes settings without a restart. They then take precedence over the configuration file.
    #[command(after_help = "Examples:\n  causeway scheduling set weights.carbon=300 runtime_ms_max=86400000\n  \
        causeway scheduling set refuse_regions=harbin,dalian\n  causeway scheduling set refuse_regions=")]
    Set {
        /// Keys as `scheduling show` lists them. A value is a whole number, or a list with commas.
        #[arg(required = true, value_name = "KEY=VALUE")]
        settings: Vec<String>,
    },
    /// Shows what settings would have changed in recent placements, and whose tasks they would have refused.
    #[command(after_help = "Example:\n  causeway scheduling preview weights.carbon=1000 accept_countries=CN")]
    Preview {
        /// As for `scheduling set`.
        #[arg(required = true, value_name = "KEY=VALUE")]
        settings: Vec<String>,
        /// How many recent tasks to examine, 1 to 1000. Default: 200.
        #[arg(long, value_name = "N")]
        limit: Option<u32>,
    },
    /// Returns to the values of the configuration file.
    Reset {
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// Runs a subcommand.
pub async fn run(command: SchedulingCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    let current: Reply<SchedulingView> = client.get_as(PATH, Vec::new()).await?;
    let revision = current.revision;
    match command {
        SchedulingCommand::Show => show(output, &current)?,
        SchedulingCommand::Set { settings } => {
            let request = SetSchedulingPolicy { revision, policy: changed(&current.policy, &settings)? };
            show(output, &client.call_as(Method::PUT, PATH, Extra::json(&request)).await?)?;
        }
        SchedulingCommand::Preview { settings, limit } => {
            let request = PreviewSchedulingPolicy { policy: changed(&current.policy, &settings)?, limit };
            show_preview(output, &client.post_as(&format!("{PATH}:preview"), &request).await?)?;
        }
        SchedulingCommand::Reset { yes } => {
            if !current.overridden.is_empty() {
                confirm(&format!("reset {}", current.overridden.join(", ")), yes)?;
            }
            show(output, &client.post_as(&format!("{PATH}:reset"), &ResetSchedulingPolicy { revision }).await?)?;
        }
    }
    Ok(Exit::Ok)
}

/// Applies `KEY=VALUE` arguments to a policy.
fn changed(policy: &SchedulingPolicy, arguments: &[String]) -> Result<SchedulingPolicy, CliError> {
    let (known, mut policy) = (policy.settings(), policy.clone());
    for argument in arguments {
        let wrong = |why: &str| CliError::usage(format!("{argument:?}: {why}"));
        let (key, text) = argument.split_once('=').ok_or_else(|| wrong("expected KEY=VALUE"))?;
        let key = key.trim().trim_start_matches("negotiation.");
        let value = match known.get(key) {
            None => return Err(wrong("there is no such key; `causeway scheduling show` lists them")),
            Some(Value::Array(_)) => text.split(',').map(str::trim).filter(|entry| !entry.is_empty()).collect(),
            Some(_) => {
                json!(text.trim().replace('_', "").parse::<u64>().map_err(|_| wrong("expected a whole number"))?)
            }
        };
        policy =
            with_settings(&policy, &[(key.to_owned(), value)].into()).map_err(|error| wrong(&error.to_string()))?;
    }
    Ok(policy)
}

fn show(output: &Output, view: &Reply<SchedulingView>) -> Result<(), CliError> {
    if matches!(output.format, Format::Json | Format::Yaml) {
        return print(&output.document(&view.json)?);
    }
    let configured = view.configured.settings();
    let rows = view.policy.settings().into_iter().map(|(key, value)| {
        let source = if view.overridden.contains(&key) { "stored" } else { "configuration" };
        json!({ "value": value, "configured": configured.get(&key), "source": source, "key": key })
    });
    output.list(&rows.collect(), SETTINGS, "key")?;
    if let (Some(at), Some(by)) = (&view.updated_at, &view.updated_by) {
        output.say(format!("revision {}, by {by} at {at}", view.revision));
    }
    Ok(())
}

fn show_preview(output: &Output, preview: &Reply<SchedulingPreview>) -> Result<(), CliError> {
    if matches!(output.format, Format::Json | Format::Yaml) {
        return print(&output.document(&preview.json)?);
    }
    let (changed, refused) = (preview.changed.len(), preview.refused.len());
    output
        .say(format!("{changed} of {} recent placements would have another first choice", preview.decisions_examined));
    if changed > 0 {
        output.list(&preview.json["changed"], CHANGED, "task")?;
    }
    output.say(format!("{refused} of {} recent tasks of other regions would be refused", preview.guests_examined));
    if refused > 0 {
        output.list(&preview.json["refused"], REFUSED, "task")?;
    }
    Ok(())
}
