//! `task top`: what tasks are using, and the lines about that in a task's status.

use super::failover::TaskClient;
use crate::Context;
use crate::exit::CliError;
use crate::output::{Column, Format, Kind, Output, bytes, column, print, thousandths};
use cpi::units::DurationText;
use futures::StreamExt as _;
use node_api::tasks::TaskView;
use node_api::tasks::usage::{TaskUsageView, UsagePoint};
use serde_json::{Value, json};
use std::io::IsTerminal as _;
use std::time::Duration;

const REFRESH: Duration = Duration::from_secs(3);
const TASKS_AT_ONCE: usize = 8;
const TASKS: &[Column] = &[
    column("SHORT ID", "short_id", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("CORES", "now.cpu_milli", Kind::Milli),
    column("MEMORY", "now.memory_bytes", Kind::Bytes),
    column("DISK", "now.disk_bytes", Kind::Bytes),
    column("CHIP LOAD", "load", Kind::Text),
    column("CHIP MEMORY", "now.chip_memory_bytes", Kind::Bytes),
    column("POWER", "power", Kind::Text),
    column("IDLE", "idle", Kind::Text),
];
const RANKS: &[Column] = &[
    column("RANK", "rank", Kind::Text),
    column("CORES", "cpu_milli", Kind::Milli),
    column("MEMORY", "memory_bytes", Kind::Bytes),
    column("DISK", "disk_bytes", Kind::Bytes),
    column("CHIP", "chip", Kind::Text),
    column("LOAD", "load", Kind::Text),
    column("CHIP MEMORY", "chip_memory", Kind::Text),
    column("POWER", "power", Kind::Text),
];

/// Shows the cores, memory, disk and chips that running tasks use.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  causeway task top\n  causeway task top ID --watch")]
pub struct TopArgs {
    /// Show each rank and chip of this task: its id, short id or name.
    id: Option<String>,
    /// Refresh until interrupted.
    #[arg(short, long)]
    watch: bool,
}

pub(super) async fn run(context: &Context, arguments: TopArgs) -> Result<(), CliError> {
    let id = match &arguments.id {
        Some(name) => Some(super::arrays::id_of(name, context).await?),
        None => None,
    };
    loop {
        let text = match &id {
            Some(id) => of_task(context, id).await?,
            None => of_running(context, None).await?,
        };
        let clears = arguments.watch && is_table(&context.output) && std::io::stdout().is_terminal();
        // Unlike `print`, this ends the loop when the reader has gone.
        let printed =
            crate::output::print_stream(format!("{}{text}", if clears { "\x1b[H\x1b[2J" } else { "" }).as_bytes());
        if printed.is_err() || !arguments.watch {
            return crate::output::ignore_closed_pipe(printed);
        }
        tokio::time::sleep(REFRESH).await;
    }
}

fn is_table(output: &Output) -> bool {
    matches!(output.format, Format::Table | Format::Wide)
}

fn percent(permille: Option<u64>) -> Option<String> {
    permille.map(|permille| format!("{} %", permille.saturating_add(5) / 10))
}

fn watts(milliwatts: Option<u64>) -> Option<String> {
    milliwatts.map(|milliwatts| format!("{} W", milliwatts / 1000))
}

fn idle_time(usage: &TaskUsageView) -> Option<DurationText> {
    usage.chips_idle.then(|| DurationText::from_secs(usage.chips_idle_s / 60 * 60))
}

/// The running tasks, or those of one `array`. An array uses nothing itself, so its elements take its place.
async fn of_running(context: &Context, array: Option<&str>) -> Result<String, CliError> {
    let client = context.client()?;
    let (mut rows, mut has_more, mut lists) = (Vec::new(), false, vec![array.map(str::to_owned)]);
    while let Some(array) = lists.pop() {
        let project = context.project().filter(|_| array.is_none());
        let query = vec![("state", Some("running".to_owned())), ("project", project), ("array", array)];
        let page = client.list("/v1/tasks", query, false).await?;
        has_more |= page["next_page_token"].is_string();
        for task in crate::output::items(&page) {
            match task["id"].as_str().filter(|_| task["array"].is_object()) {
                Some(id) => lists.push(Some(id.to_owned())),
                None => rows.push(row_of(&client, task.clone())),
            }
        }
    }
    let items: Vec<Value> = futures::stream::iter(rows).buffered(TASKS_AT_ONCE).collect().await;
    if has_more {
        context.output.say(format!("these are only {} of the running tasks", items.len()));
    }
    context.output.list_text(&json!({ "items": items }), TASKS, "id")
}

/// A task whose usage cannot be read, perhaps because it has just been removed, has an empty row.
async fn row_of(client: &crate::client::Client, task: Value) -> Value {
    let path = format!("/v1/tasks/{}/usage", task["id"].as_str().unwrap_or_default());
    let usage: TaskUsageView =
        client.get(&path, Vec::new()).await.ok().and_then(|json| serde_json::from_value(json).ok()).unwrap_or_default();
    let now = usage.now.clone().unwrap_or_default();
    json!({
        "id": task["id"], "short_id": task["short_id"], "name": task["name"], "now": usage.now,
        "chips_idle": usage.chips_idle, "chips_idle_s": usage.chips_idle_s,
        "load": percent(now.chip_load_permille), "power": watts(now.chip_power_mw),
        "idle": idle_time(&usage).map(|time| time.to_string()),
    })
}

async fn of_task(context: &Context, id: &str) -> Result<String, CliError> {
    let (task, output) = (TaskClient::open(context, id)?, &context.output);
    let path = task.path("/usage");
    let usage = task.call(async |client| client.get_as::<TaskUsageView>(&path, Vec::new()).await).await?;
    if !is_table(output) {
        return output.document(&usage.json);
    }
    let mut rows = Vec::new();
    for rank in &usage.ranks {
        let mut row = json!(rank);
        for (index, chip) in rank.chips.iter().enumerate() {
            let memory = chip.memory_bytes.zip(chip.memory_total_bytes);
            row["chip_memory"] = json!(memory.map(|(used, all)| format!("{} of {}", bytes(used), bytes(all))));
            (row["chip"], row["load"]) = (json!(index), json!(percent(chip.load_permille)));
            row["power"] = json!(watts(chip.power_mw));
            rows.push(std::mem::replace(&mut row, json!({ "rank": rank.rank })));
        }
        rows.extend(rank.chips.is_empty().then_some(row));
    }
    let table = match (rows.is_empty(), &usage.summary) {
        (false, _) => output.list_text(&json!({ "items": rows }), RANKS, "rank")?,
        (true, Some(_)) => String::new(),
        (true, None) if super::is_array(context, id).await => of_running(context, Some(id)).await?,
        (true, None) => {
            "No sample: the task has not run for long enough, or its pool does not measure usage.\n".to_owned()
        }
    };
    Ok(table + &summary_text(&usage))
}

/// The summary, and a warning of idle chips. Empty without samples.
fn summary_text(usage: &TaskUsageView) -> String {
    let Some(summary) = &usage.summary else { return String::new() };
    let UsagePoint { cpu_milli, memory_bytes, disk_bytes, chip_load_permille, chip_memory_bytes, .. } = *summary;
    let peak = |size: Option<u64>, what: &str| size.map(|size| format!("{what} up to {}", bytes(size)));
    let parts = [
        cpu_milli.map(|milli| format!("{} cores on average", thousandths(milli))),
        peak(memory_bytes, "sampled memory"),
        peak(disk_bytes, "disk"),
        percent(chip_load_permille).map(|load| format!("chip load {load} on average")),
        peak(chip_memory_bytes, "chip memory"),
        usage.chip_energy_mwh.map(|mwh| format!("chip energy {} kWh", thousandths(mwh / 1000))),
    ];
    let mut text = format!("Usage: {}\n", parts.into_iter().flatten().collect::<Vec<_>>().join(", "));
    text.extend(
        idle_time(usage).map(|time| format!("Warning: its chips have been idle for {time}, and are charged\n")),
    );
    text
}

/// Adds the summary to a task's status, unless it cannot be read.
pub(super) async fn show_summary(client: &TaskClient<'_>, task: &TaskView) -> Result<(), CliError> {
    if task.runs == 0 || task.array.is_some() || !is_table(client.output) || !client.output.columns.is_empty() {
        return Ok(());
    }
    let path = client.path("/usage");
    match client.call(async |client| client.get_as::<TaskUsageView>(&path, Vec::new()).await).await {
        Ok(usage) => print(&summary_text(&usage)),
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_names_what_was_measured_and_flags_idle_chips() {
        let (mut usage, mut summary) = (TaskUsageView::default(), UsagePoint::default());
        assert_eq!(summary_text(&usage), "");
        (summary.cpu_milli, summary.chip_load_permille) = (Some(1500), Some(26));
        summary.memory_bytes = Some(1 << 30);
        (usage.summary, usage.chip_energy_mwh) = (Some(summary), Some(2_500_000));
        (usage.chips_idle, usage.chips_idle_s) = (true, 1830);
        let memory = bytes(1 << 30);
        let expected = format!(
            "Usage: 1.5 cores on average, sampled memory up to {memory}, \
            chip load 3 % on average, chip energy 2.5 kWh\n\
            Warning: its chips have been idle for 30m, and are charged\n"
        );
        assert_eq!(summary_text(&usage), expected);
    }
}
