//! `adapter add`, and the tables of the other `adapter` verbs, which are in `node-cli`.

pub mod add;

use crate::exit::CliError;
use crate::output::{Column, Format, Kind, column, print, wide};
use crate::{Context, Reply};
use node_api::adapters::AdapterDetail;
use serde_json::{Value, json};

pub const COLUMNS: &[Column] = &[
    column("ADAPTER", "name", Kind::Text),
    column("BACKEND", "backend", Kind::Text),
    column("VERSION", "version", Kind::Text),
    column("ORIGIN", "origin", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("READY", "ready", Kind::Text),
    wide("COMMANDS", "runs_commands", Kind::Text),
    wide("IMAGES", "runs_images", Kind::Text),
    wide("RESERVES", "reserves", Kind::Text),
    wide("PROVISIONS", "provisions", Kind::Text),
    wide("VOLUMES", "volumes", Kind::Text),
    wide("GANGS", "gangs", Kind::Text),
    column("FIRMNESS", "firmness", Kind::Text),
    column("POOLS", "pools", Kind::Text),
    column("NOTES", "notes", Kind::Notes),
];

pub(crate) const PLUGIN: &[Column] = &[
    column("ADAPTER", "adapter.name", Kind::Text),
    column("BACKEND", "adapter.backend", Kind::Text),
    column("VERSION", "adapter.version", Kind::Text),
    column("ORIGIN", "adapter.origin", Kind::Text),
    column("STATE", "adapter.state", Kind::Text),
    column("READY", "adapter.ready", Kind::Text),
    column("FIRMNESS", "adapter.firmness", Kind::Text),
    column("POOLS", "adapter.pools", Kind::Text),
    column("NOTES", "adapter.notes", Kind::Notes),
    column("PROGRAM", "plugin.sha256", Kind::Text),
    column("BEFORE", "plugin.previous_sha256", Kind::Text),
    column("STARTS", "plugin.starts", Kind::Text),
    column("FAILURES", "plugin.failures", Kind::Text),
    column("REASON", "plugin.reason", Kind::Text),
];

pub(crate) const PROCESSES: &[Column] = &[
    column("PROCESS", "number", Kind::Text),
    column("PLACE", "place", Kind::Text),
    column("VERSION", "version", Kind::Text),
    column("PROTOCOL", "protocol", Kind::Text),
    column("UP MS", "up_ms", Kind::Text),
    column("CALLS", "calls", Kind::Text),
    column("ANSWERS", "answers", Kind::Text),
    column("READY", "ready", Kind::Text),
    column("NOTES", "notes", Kind::Notes),
];

pub const SERVERS: &[Column] = &[
    column("SERVER", "id", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("CLASS", "class", Kind::Text),
    column("CORES FREE", "free.cpu_milli", Kind::Milli),
    wide("CORES", "total.cpu_milli", Kind::Milli),
    column("MEMORY FREE", "free.memory_bytes", Kind::Bytes),
    wide("MEMORY", "total.memory_bytes", Kind::Bytes),
    column("CHIP", "chip_model", Kind::Text),
    column("CHIPS FREE", "free.chip_milli", Kind::Milli),
    column("CHIPS", "total.chip_milli", Kind::Milli),
    wide("TOPOLOGY", "topology", Kind::Text),
    column("TAKES WORK", "schedulable", Kind::Text),
    column("NOTE", "note", Kind::Text),
];

pub const VOLUMES: &[Column] = &[
    column("VOLUME", "id", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("CLASS", "class", Kind::Text),
    column("FREE", "free_bytes", Kind::Bytes),
    column("SIZE", "size_bytes", Kind::Bytes),
];

pub const CASES: &[Column] = &[
    column("CASE", "case", Kind::Text),
    column("CHIP", "chip", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("FAILURE", "failure", Kind::Text),
];

/// Removes the last failure of a plugin that is ready again. Its history still lists the failure.
fn without_past_failure(mut detail: Value) -> Value {
    if detail["adapter"]["ready"] == true
        && let Some(reason) = detail.pointer_mut("/plugin/reason")
    {
        *reason = Value::Null;
    }
    detail
}

/// Prints an adapter with its plugin's processes and history.
pub fn show(context: &Context, detail: &Reply<AdapterDetail>) -> Result<(), CliError> {
    let is_table = matches!(context.output.format, Format::Table | Format::Wide);
    let shown = if is_table { without_past_failure(detail.json.clone()) } else { detail.json.clone() };
    context.output.one(&shown, PLUGIN, "adapter.name")?;
    if is_table && let Some(plugin) = &detail.plugin {
        print("\n")?;
        context.output.list(&json!(plugin.processes), PROCESSES, "place")?;
        for line in &plugin.history {
            context.output.say(format!("  {line}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_shown_only_until_the_plugin_is_ready() {
        for (ready, reason) in [(false, json!("no credential")), (true, Value::Null)] {
            let detail = json!({ "adapter": { "ready": ready }, "plugin": { "reason": "no credential" } });
            assert_eq!(without_past_failure(detail)["plugin"]["reason"], reason);
        }
    }
}
