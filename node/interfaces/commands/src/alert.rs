//! `alert`: lists, shows, acknowledges and removes the node's alerts.

use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, Output, column, wide};
use crate::{Context, Extra, ListArgs, confirm};
use clap::Subcommand;
use node_api::alerts::AffectedTask;
use reqwest::Method;
use serde_json::Value;

const PROJECT_ALERTS: &str = "/v1/project-alerts";

pub(crate) const COLUMNS: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("KIND", "kind", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("COUNT", "count", Kind::Text),
    wide("FIRST", "first_at", Kind::Age),
    column("LAST", "last_at", Kind::Age),
    wide("USER", "user", Kind::Text),
    wide("TOKEN", "token", Kind::Text),
    column("ADDRESS", "address", Kind::Text),
    column("SUMMARY", "summary", Kind::Text),
    wide("ACKNOWLEDGED BY", "acknowledged_by", Kind::Text),
    wide("WEBHOOK", "delivery", Kind::Text),
    wide("NEXT STEP", "next_step", Kind::Text),
];

/// Further rows of `alert show`.
const DETAILS: [Column; 3] = [
    column("TASKS", "tasks", Kind::Notes),
    column("CLOSED", "closed_at", Kind::Age),
    column("WEBHOOK ERROR", "delivery_error", Kind::Text),
];

/// For a table, shows an alert that closed by itself as `closed`, and its tasks as text.
fn prepare(output: &Output, alert: &mut Value) {
    if !matches!(output.format, Format::Table | Format::Wide) || !alert.is_object() {
        return;
    }
    if alert["closed_at"].is_string() {
        alert["state"] = "closed".into();
    }
    let tasks: Vec<AffectedTask> = serde_json::from_value(alert["tasks"].take()).unwrap_or_default();
    alert["tasks"] = tasks.iter().map(ToString::to_string).collect();
}

/// The `alert` subcommands.
#[derive(Debug, Subcommand)]
pub enum AlertCommand {
    /// Lists alerts, newest first. With --project, or without the permission `alerts`, those of one project.
    #[command(after_help = "Example:\n  causeway alert list --state open --kind password_guessing")]
    List {
        /// Only alerts in this state.
        #[arg(long, value_parser = ["open", "acknowledged"])]
        state: Option<String>,
        /// Only alerts of this kind, such as password_guessing or new_network.
        #[arg(long)]
        kind: Option<String>,
        /// Only alerts about this user.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows an alert, and what to do about it.
    #[command(visible_alias = "get")]
    Show {
        /// The alert's number.
        id: u64,
    },
    /// Marks alerts as dealt with. If the cause recurs, a new alert is raised.
    #[command(visible_alias = "ack", after_help = "Example:\n  causeway alert acknowledge 7 8")]
    Acknowledge {
        /// The alerts' numbers.
        #[arg(required = true, value_name = "ID")]
        ids: Vec<u64>,
    },
    /// Removes alerts.
    Remove {
        /// The alerts' numbers.
        #[arg(required = true, value_name = "ID")]
        ids: Vec<u64>,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// Runs a subcommand.
pub async fn run(command: AlertCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    match command {
        AlertCommand::List { state, kind, user, list } => {
            let query = [vec![("state", state), ("kind", kind), ("user", user)], list.query()].concat();
            let path = if context.project_flag().is_some() { PROJECT_ALERTS } else { "/v1/alerts" };
            let mut page = match client.list(path, query.clone(), list.all).await {
                Err(error) if error.exit() == Exit::Denied => client.list(PROJECT_ALERTS, query, list.all).await?,
                page => page?,
            };
            page["items"].as_array_mut().into_iter().flatten().for_each(|alert| prepare(output, alert));
            output.list(&page, COLUMNS, "id")?;
        }
        AlertCommand::Show { id } => {
            let every: Vec<Column> =
                COLUMNS.iter().map(|column| Column { wide: false, ..*column }).chain(DETAILS).collect();
            let mut alert = match client.get(&format!("/v1/alerts/{id}"), Vec::new()).await {
                Err(error) if error.exit() == Exit::Denied => {
                    client.get(&format!("{PROJECT_ALERTS}/{id}"), Vec::new()).await?
                }
                alert => alert?,
            };
            prepare(output, &mut alert);
            output.one(&alert, &every, "id")?;
        }
        AlertCommand::Acknowledge { ids } => {
            let mut items = Vec::new();
            for id in ids {
                items.push(client.call(Method::POST, &format!("/v1/alerts/{id}/acknowledge"), Extra::default()).await?);
            }
            output.list(&serde_json::json!({ "items": items }), COLUMNS, "id")?;
        }
        AlertCommand::Remove { ids, yes } => {
            let numbers: Vec<String> = ids.iter().map(u64::to_string).collect();
            confirm(&format!("remove alert {}", numbers.join(", ")), yes)?;
            for id in ids {
                client.call(Method::DELETE, &format!("/v1/alerts/{id}"), Extra::default()).await?;
                output.say(format!("removed alert {id}"));
            }
        }
    }
    Ok(Exit::Ok)
}
