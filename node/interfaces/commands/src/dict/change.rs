//! `dict change` and `dict expire`, and the submission and outcome of every change of the dictionary.

use super::values::{self, Assignment};
use crate::Context;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, Output, column, items, print};
use clap::Args;
use jiff::civil::Date;
use node_api::dictionary_changes::{DictionaryChangeRequest, DictionaryEdit};
use serde_json::{Value, json};

pub(crate) const CHANGES: &[Column] = &[
    column("ENTRY", "subject", Kind::Text),
    column("FIELD", "field", Kind::Text),
    column("BEFORE", "before", Kind::Text),
    column("AFTER", "after", Kind::Text),
];

/// The digits of a proposal's id that are printed.
const SHORT_ID_DIGITS: usize = 12;

/// How a change is submitted.
#[derive(Debug, Args)]
pub struct ChangeOptions {
    /// Shown to the other members if they must vote.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Only check the change, and show whether it needs a vote.
    #[arg(long)]
    dry_run: bool,
}

/// The arguments of `dict change`.
#[derive(Debug, Args)]
pub struct ChangeArgs {
    /// `chips`, `cities`, `industries`, …
    #[arg(value_parser = values::table)]
    table: String,
    /// The entry's code.
    code: String,
    /// A field as `dict get TABLE CODE` shows it, with a dot if it is nested. An empty value removes the field.
    #[arg(value_name = "FIELD=VALUE", required = true, value_parser = values::assignment)]
    assignments: Vec<Assignment>,
    #[command(flatten)]
    options: ChangeOptions,
}

/// The arguments of `dict expire`.
#[derive(Debug, Args)]
pub struct ExpireArgs {
    /// `chips`, `cities`, `industries`, …
    #[arg(value_parser = values::table)]
    table: String,
    /// The entry's code.
    code: String,
    /// The first day on which new identifiers may not use the code. Default: today, in UTC.
    #[arg(long, value_name = "DATE")]
    on: Option<Date>,
    /// The code that replaces it.
    #[arg(long, value_name = "CODE")]
    successor: Option<String>,
    #[command(flatten)]
    options: ChangeOptions,
}

pub(super) async fn change(arguments: ChangeArgs, context: &Context) -> Result<Exit, CliError> {
    let mut patch = json!({});
    for Assignment { field, value } in arguments.assignments {
        let mut slot = &mut patch;
        for name in field.split('.') {
            if !slot.is_object() && !slot.is_null() {
                return Err(CliError::usage(format!("{field} is part of a field that is set too")));
            }
            slot = &mut slot[name];
        }
        *slot = value;
    }
    submit(edit_of(arguments.table, arguments.code, &patch), arguments.options, context).await
}

pub(super) async fn expire(arguments: ExpireArgs, context: &Context) -> Result<Exit, CliError> {
    if arguments.table == "kubernetes_resources" {
        return Err(CliError::usage("a Kubernetes resource has no period of validity, so it cannot expire"));
    }

    let today = || jiff::tz::Offset::UTC.to_datetime(jiff::Timestamp::now()).date();
    let mut patch = json!({ "valid_to": arguments.on.unwrap_or_else(today).to_string() });
    if let Some(successor) = arguments.successor {
        patch["successor"] = json!(successor);
    }
    submit(edit_of(arguments.table, arguments.code, &patch), arguments.options, context).await
}

fn edit_of(table: String, code: String, patch: &Value) -> DictionaryEdit {
    DictionaryEdit { table, add: None, code: Some(code), set: patch.as_object().cloned() }
}

/// Sends one edit to the node, and prints the outcome.
pub(super) async fn submit(edit: DictionaryEdit, options: ChangeOptions, context: &Context) -> Result<Exit, CliError> {
    let output = &context.output;
    let request = DictionaryChangeRequest { changes: vec![edit], reason: options.reason, dry_run: options.dry_run };
    let outcome = context.client()?.post("/v1/dictionary/changes", json!(request)).await?;

    let changes = [items(&outcome["applied"]), items(&outcome["proposed"])].concat();
    match output.format {
        Format::Json | Format::Yaml => print(&output.document(&outcome)?)?,
        _ if changes.is_empty() => {}
        Format::Name => print(&output.one_text(&outcome, CHANGES, "proposal|release")?)?,
        Format::Table | Format::Wide => output.list(&json!({ "items": changes }), CHANGES, "field")?,
    }

    if changes.is_empty() {
        output.say("nothing changed: the dictionary already has these values");
    } else if let Some(release) = outcome["release"].as_u64() {
        output.say(format!("release {release} is active"));
    } else if options.dry_run && items(&outcome["proposed"]).is_empty() {
        output.say("dry run: this would take effect at once");
    } else if options.dry_run {
        output.say("dry run: this would need the members' vote");
    }
    report_notices(&outcome, output);
    Ok(Exit::Ok)
}

/// Prints the warnings of a response, and its proposal with the next step.
pub(super) fn report_notices(response: &Value, output: &Output) {
    for warning in items(&response["warnings"]).iter().filter_map(Value::as_str) {
        output.warn_always(warning);
    }
    for claim in items(&response["claims"]).iter().filter_map(Value::as_str) {
        output.say(claim);
    }

    if let Some(id) = response["proposal"].as_str() {
        let id = id.get(..SHORT_ID_DIGITS).unwrap_or(id);
        output.say(format!("proposal {id} is open, and takes effect once enough members agree"));
        output.say(format!("next, at the other members: causeway proposal vote {id} for"));
    }
}
