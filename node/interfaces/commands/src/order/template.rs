//! `order template`.

use super::show::{humanize, is_table, paragraph};
use crate::client::encode;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, Output, column, items, print};
use crate::{Client, Extra, ListArgs, read_text};
use clap::{Args, Subcommand};
use node_api::orders::{ANY, TemplateSettings};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

const LIST: &[Column] = &[
    column("POOL", "pool", Kind::Text),
    column("KIND", "kind", Kind::Text),
    column("APPROVAL", "effective.needs_approval", Kind::Text),
    column("ASSIGNEE", "effective.assignee", Kind::Text),
    column("LEAD TIME", "effective.lead_time_s", Kind::Text),
    column("DEADLINE", "effective.deadline_s", Kind::Text),
    column("HOURS", "effective.working_hours", Kind::Text),
    column("SETS", "settings", Kind::Text),
];

const DETAILS: &[Column] = &[
    column("REMINDERS", "effective.reminders_s", Kind::Text),
    column("ESCALATION", "effective.escalation_s", Kind::Text),
    column("TIME ZONE", "effective.time_zone", Kind::Text),
    column("HOLIDAYS", "effective.holidays", Kind::Text),
    column("NOTIFY", "effective.notify", Kind::Text),
    column("SUPERVISORS", "effective.supervisors", Kind::Text),
    column("REVISION", "revision", Kind::Text),
];

/// The `order template` subcommands.
#[derive(Debug, Subcommand)]
pub enum TemplateCommand {
    /// Lists the templates that set something.
    List(ListArgs),
    /// Shows what applies to a pool and kind.
    #[command(visible_alias = "get")]
    Show(Scope),
    /// Sets fields of a template. Times are working time since an order was opened.
    #[command(after_help = "Example:\n  \
        causeway order template set --pool acme-gpu --lead-time 4h --deadline 16h --time-zone Asia/Shanghai")]
    Set {
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        fields: Box<Fields>,
    },
    /// Clears fields of a template, so that they are inherited again.
    Reset {
        #[command(flatten)]
        scope: Scope,
        /// The fields, as the column SETS names them. Default: all.
        fields: Vec<String>,
    },
}

/// Selects a template.
#[derive(Debug, Args)]
pub struct Scope {
    /// The pool. Default: all pools.
    #[arg(long, value_name = "NAME")]
    pool: Option<String>,
    /// The kind of order: task, machine or tear-down. Default: all kinds.
    #[arg(long, value_parser = super::args::kind)]
    kind: Option<String>,
}

impl Scope {
    fn path(&self) -> String {
        let [pool, kind] = [&self.pool, &self.kind].map(|name| encode(name.as_deref().unwrap_or(ANY)));
        format!("/v1/order-templates/{pool}/{kind}")
    }
}

/// The fields of a template.
#[derive(Debug, Args)]
pub struct Fields {
    /// Text for the engineer.
    #[arg(long, value_name = "TEXT")]
    instructions: Option<String>,
    /// File with that text.
    #[arg(long, value_name = "FILE", conflicts_with = "instructions")]
    instructions_file: Option<String>,
    /// An item of the checklist. May be repeated.
    #[arg(long, value_name = "TEXT")]
    checklist: Option<Vec<String>>,
    /// Whether an operator must approve each order.
    #[arg(long, value_name = "BOOL")]
    approval: Option<bool>,
    /// The user who gets each order. Empty for nobody.
    #[arg(long, value_name = "USER")]
    assignee: Option<String>,
    /// The lead time to offer until past orders give a better one.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    lead_time: Option<Duration>,
    /// When an order is overdue. Default: three times the lead time.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    deadline: Option<Duration>,
    /// When to remind. Empty for never. Default: at half of the lead time.
    #[arg(long, value_name = "TIMES", value_delimiter = ',')]
    reminders: Option<Vec<String>>,
    /// When to escalate. Default: at the lead time.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    escalation: Option<Duration>,
    /// Mail addresses of the engineers. Default: the partner's contacts.
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',')]
    notify: Option<Vec<String>>,
    /// Mail addresses for approval requests and escalations.
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',')]
    supervisors: Option<Vec<String>>,
    /// As in "Mon-Fri 09:00-12:00 13:00-18:00; Sat 09:00-12:00", or 24x7.
    #[arg(long, value_name = "HOURS")]
    working_hours: Option<String>,
    /// An IANA name, or an offset such as +08:00.
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    time_zone: Option<String>,
    /// Days off, as in 2027-01-01,2027-02-06..2027-02-12. A day with a leading + is worked.
    #[arg(long, value_name = "DAYS", value_delimiter = ',')]
    holidays: Option<Vec<String>>,
}

/// Parses a time that has a unit. Elsewhere a bare number means seconds, but here people mean hours or days.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let time = crate::duration(text).ok().filter(|_| text.parse::<u64>().is_err());
    time.ok_or_else(|| "expected a time with its unit, such as 30m, 4h or 1h30m, greater than 0".to_owned())
}

impl Fields {
    fn settings(self) -> Result<TemplateSettings, CliError> {
        let seconds = |time: Duration| time.as_secs().max(1);
        let list = |items: Option<Vec<String>>| -> Option<Vec<String>> {
            Some(items?.iter().map(|item| item.trim().to_owned()).filter(|item| !item.is_empty()).collect())
        };
        let reminders =
            list(self.reminders).map(|times| times.iter().map(|time| duration(time).map(seconds)).collect());
        Ok(TemplateSettings {
            instructions: self
                .instructions_file
                .map(|file| read_text(&file, 64 << 10))
                .transpose()?
                .or(self.instructions),
            checklist: list(self.checklist),
            needs_approval: self.approval,
            assignee: self.assignee,
            lead_time_s: self.lead_time.map(seconds),
            deadline_s: self.deadline.map(seconds),
            reminders_s: Option::transpose(reminders)
                .map_err(|error: String| CliError::usage(format!("--reminders: {error}")))?,
            escalation_s: self.escalation.map(seconds),
            notify: list(self.notify),
            supervisors: list(self.supervisors),
            working_hours: self.working_hours,
            time_zone: self.time_zone,
            holidays: list(self.holidays),
        })
    }
}

/// Prepares a template for a table: readable times, and the names of the fields that it sets.
fn summarize(layer: &mut Value) {
    for field in ["lead_time_s", "deadline_s", "reminders_s", "escalation_s"] {
        humanize(&mut layer["effective"][field]);
    }
    let set = layer["settings"].as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    layer["settings"] = set.map(|(name, _)| json!(name)).collect();
}

/// Overwrites some fields of a template, unless someone else changes it meanwhile.
async fn change(client: &Client, scope: &Scope, fields: Vec<(String, Value)>) -> Result<Value, CliError> {
    let mut old = client.get(&scope.path(), Vec::new()).await?;
    let mut settings = old["settings"].take();
    for (name, value) in fields {
        *settings.get_mut(&name).ok_or_else(|| CliError::usage(format!("a template has no field {name:?}")))? = value;
    }
    let extra = Extra { query: vec![("revision", Some(old["revision"].to_string()))], ..Extra::json(&settings) };
    client.call(Method::PUT, &scope.path(), extra).await
}

pub(super) async fn run(command: TemplateCommand, client: &Client, output: &Output) -> Result<Exit, CliError> {
    let mut layer = match command {
        TemplateCommand::List(list) => {
            let mut page = client.list("/v1/order-templates", list.query(), list.all).await?;
            page["items"].as_array_mut().into_iter().flatten().filter(|_| is_table(output)).for_each(summarize);
            output.list(&page, LIST, "pool")?;
            return Ok(Exit::Ok);
        }
        TemplateCommand::Show(scope) => client.get(&scope.path(), Vec::new()).await?,
        TemplateCommand::Set { scope, fields } => {
            let given = json!(fields.settings()?).as_object().cloned().unwrap_or_default();
            let layer =
                change(client, &scope, given.into_iter().filter(|(_, value)| !value.is_null()).collect()).await?;
            if let Some(pool) = scope.pool.filter(|pool| pool != ANY)
                && let Err(error) = client.get(&format!("/v1/pool-definitions/{}", encode(&pool)), Vec::new()).await
                && error.exit() == Exit::NotFound
            {
                output.say(format!("warning: there is no pool {pool} yet"));
            }
            if layer["effective"]["deadline_s"].as_u64() < layer["effective"]["lead_time_s"].as_u64() {
                output.say("warning: the deadline is before the lead time");
            }
            layer
        }
        TemplateCommand::Reset { scope, fields } if fields.is_empty() => {
            client.call(Method::DELETE, &scope.path(), Extra::default()).await?
        }
        TemplateCommand::Reset { scope, fields } => {
            change(client, &scope, fields.into_iter().map(|name| (name, Value::Null)).collect()).await?
        }
    };
    if is_table(output) {
        summarize(&mut layer);
    }
    let mut text = output.one_text(&layer, &[LIST, DETAILS].concat(), "pool")?;
    if is_table(output) && output.columns.is_empty() {
        let checklist = items(&layer["effective"]["checklist"])
            .iter()
            .map(|item| format!("{}\n", item.as_str().unwrap_or_default()));
        text.push_str(&paragraph("Instructions", &layer["effective"]["instructions"]));
        text.push_str(&paragraph("Checklist", &json!(checklist.collect::<String>())));
    }
    print(&text)?;
    Ok(Exit::Ok)
}
