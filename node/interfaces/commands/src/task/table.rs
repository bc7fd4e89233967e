//! `ps` and `task list`: the table of runs.

use super::COLUMNS;
use super::overview::{duration, is_shown};
use crate::exit::CliError;
use crate::money::totals_text;
use crate::output::{Column, Format, Kind, Output, chip_name, column, items, thousandths};
use crate::{Context, ListArgs, Reply};
use clap::Args;
use node_api::access::DEFAULT_PROJECT;
use node_api::auth::OPERATOR;
use node_api::tasks::table::{DIRTY_SUFFIX, TaskRow, TaskSums, TaskTable};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The metrics that get a column without `-o wide`.
const METRICS_SHOWN: usize = 5;
const PARAMETERS_CHARS_MAX: usize = 60;
const COMMIT_CHARS: usize = 8;
const HOUR_MS: f64 = 3_600_000.0;
const TRUNCATED: &str = "only the newest 10000 tasks were sorted; narrow the list with --name or --state";

/// Lists the tasks submitted at this node, newest first. --project narrows the list to one project.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  causeway task list --state open\n  causeway task list --array sweep --sort loss\n  \
    causeway task list --sort -cost --columns name,lr,loss,cost"
)]
pub struct TableArgs {
    /// Only tasks in one of these comma-separated states, or `open` or `ended`.
    #[arg(long)]
    pub(super) state: Option<String>,
    /// Only tasks whose name starts with this prefix.
    #[arg(long)]
    pub(super) name: Option<String>,
    /// Only tasks placed in this region.
    #[arg(long = "in", value_name = "REGION")]
    pub(super) placed_in: Option<String>,
    /// Only tasks that this user submitted.
    #[arg(long, value_name = "NAME")]
    pub(super) user: Option<String>,
    /// The elements of this array, which are otherwise left out.
    #[arg(long, value_name = "ID")]
    pub(super) array: Option<String>,
    #[command(flatten)]
    pub(super) compare: CompareArgs,
    #[command(flatten)]
    pub(super) list: ListArgs,
}

/// The options that only the table of runs has.
#[derive(Debug, Default, Args)]
pub struct CompareArgs {
    /// The replicas of this service, also those that have ended.
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Sort by name, state, chips, time, cost, commit, submitted, index, a metric or a parameter; -COLUMN puts the
    /// largest first. A metric ranks the elements of arrays too, and successful runs first.
    #[arg(long, value_name = "COLUMN", allow_hyphen_values = true)]
    pub(super) sort: Option<String>,
}

pub(super) async fn run(context: &Context, arguments: TableArgs) -> Result<(), CliError> {
    let TableArgs { state, name, placed_in, user, array, compare, list } = arguments;
    let client = context.client()?;
    let output = &context.output;

    let mut query = list.query();
    query.extend([("state", state), ("name", name), ("region", placed_in), ("project", context.project())]);
    query.extend([("principal", user), ("array", array.clone())]);

    let is_table = matches!(output.format, Format::Table | Format::Wide);
    let has_sums = compare.sort.is_some() || compare.service.is_some() || array.is_some();
    query.extend([("service", compare.service), ("order_by", compare.sort), ("sums", Some(has_sums.to_string()))]);

    let mut page = client.list("/v1/tasks:table", query, list.all).await?;
    if is_table {
        return print(output, Reply::parse(page)?, has_sums);
    }

    if page["truncated"] == true {
        output.warn_always(TRUNCATED);
    }
    if let Some(fields) = page.as_object_mut().filter(|_| !has_sums) {
        fields.remove("sums");
    }
    output.list(&page, COLUMNS, "id")
}

pub(super) fn print(output: &Output, table: Reply<TaskTable>, has_sums: bool) -> Result<(), CliError> {
    let mut page = table.json.clone();
    let added = add_cells(output, &table.items, &mut page);

    // Programs find the earlier columns at their positions.
    let mut columns = task_columns(&page);
    let after_state = columns.iter().position(|column| column.title == "STATE").map(|at| at + 1);
    let at = after_state.filter(|_| is_shown(output)).unwrap_or(columns.len());
    columns.splice(at..at, added);
    output.list(&page, &columns, "id")?;

    if has_sums && table.sums.tasks > 0 {
        output.say(sums_text(&table.sums));
    }
    if table.truncated {
        output.say(TRUNCATED);
    }
    Ok(())
}

/// The columns of a plain list. The owners are shown unless all tasks are the operator's in the default project.
fn task_columns(page: &Value) -> Vec<Column> {
    let differs =
        |field: &str, usual| items(page).iter().any(|task| task[field].as_str().is_some_and(|one| one != usual));
    let has_owners = differs("project", DEFAULT_PROJECT) || differs("principal", OPERATOR);
    let shown = |column: &Column| match column.path.split_once('.') {
        Some((field @ ("array" | "element"), _)) => items(page).iter().any(|task| task[field].is_object()),
        _ => has_owners && matches!(column.path, "project" | "principal"),
    };
    COLUMNS.iter().map(|column| Column { wide: column.wide && !shown(column), ..*column }).collect()
}

/// Adds the cells of the table of runs to each item of `page`, and returns their columns.
fn add_cells(output: &Output, rows: &[TaskRow], page: &mut Value) -> Vec<Column> {
    let mut columns = Vec::new();
    let mut add = |title: &str, is_wide: bool, text: &dyn Fn(&TaskRow) -> String| {
        let cells: Vec<String> = rows.iter().map(text).collect();
        let wide = is_wide || cells.iter().all(String::is_empty);

        // A command prints one table, so its headings may last until the program ends.
        let path: &'static str = format!("cell_{}", columns.len()).leak();
        for (item, cell) in page["items"].as_array_mut().into_iter().flatten().zip(cells) {
            item[path] = json!(cell);
        }
        columns.push(Column { wide, ..column(title.to_uppercase().leak(), path, Kind::Text) });
    };

    add("CHIPS", false, &|row| chips_text(row, is_shown(output)));
    add("TIME", false, &|row| time_text(row.run_ms));
    add("COST", false, &|row| row.cost.as_ref().map(|cost| totals_text(&cost.totals)).unwrap_or_default());

    let metrics: BTreeSet<&String> = rows.iter().flat_map(|row| row.metrics.keys()).collect();
    let mut metrics = Vec::from_iter(metrics);
    metrics.sort_by_key(|name| !name.ends_with("loss"));
    for (number, name) in metrics.into_iter().enumerate() {
        add(name, number >= METRICS_SHOWN, &|row| row.metrics.get(name).copied().map(number_text).unwrap_or_default());
    }

    let differing = differing_parameters(rows);
    add("PARAMETERS", false, &|row| parameters_text(row, &differing));
    add("COMMIT", false, &|row| row.git_commit.as_deref().map(commit_text).unwrap_or_default());

    // `--columns` can name any parameter.
    let parameters: BTreeSet<&String> = rows.iter().flat_map(|row| row.parameters.keys()).collect();
    for name in parameters.into_iter().filter(|_| !output.columns.is_empty()) {
        add(name, true, &|row| row.parameters.get(name).cloned().unwrap_or_default());
    }
    columns
}

/// The parameters by which the rows differ. Of a single row, all.
fn differing_parameters(rows: &[TaskRow]) -> BTreeSet<&String> {
    let differs = |name: &&String| {
        rows.len() == 1 || rows.windows(2).any(|pair| pair[0].parameters.get(*name) != pair[1].parameters.get(*name))
    };
    let names: BTreeSet<&String> = rows.iter().flat_map(|row| row.parameters.keys()).collect();
    names.into_iter().filter(differs).collect()
}

fn parameters_text(row: &TaskRow, shown: &BTreeSet<&String>) -> String {
    let pairs = row.parameters.iter().filter(|(name, _)| shown.contains(name));
    let text = pairs.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ");

    match text.char_indices().nth(PARAMETERS_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

fn chips_text(row: &TaskRow, is_for_person: bool) -> String {
    let count = thousandths(row.chip_milli);
    match &row.chip_model {
        _ if row.chip_milli == 0 => String::new(),
        Some(model) if is_for_person => format!("{count} x {}", chip_name(model).split(' ').next().unwrap_or_default()),
        Some(model) => format!("{model}:{count}"),
        None => count,
    }
}

pub(crate) fn time_text(ms: u64) -> String {
    if ms == 0 { String::new() } else { duration(ms.div_ceil(1000).cast_signed()).to_string() }
}

/// Chip-hours, or nothing if no chip was used.
pub(crate) fn chip_hours_text(chip_ms: u64) -> String {
    match chip_ms as f64 / HOUR_MS {
        0.0 => String::new(),
        ..0.005 => "<0.01".to_owned(),
        hours => format!("{hours:.2}"),
    }
}

pub(super) fn commit_text(commit: &str) -> String {
    let short: String = commit.chars().take_while(char::is_ascii_hexdigit).take(COMMIT_CHARS).collect();
    if commit.ends_with(DIRTY_SUFFIX) { short + DIRTY_SUFFIX } else { short }
}

/// Five significant digits, and whole numbers in full.
pub(super) fn number_text(number: f64) -> String {
    let rounded = format!("{number:.4e}").parse::<f64>().unwrap_or(number);
    match number.abs() {
        size if size < 1e15 && number.fract() == 0.0 => number.to_string(),
        size if (1e-4..1e15).contains(&size) => rounded.to_string(),
        _ => format!("{rounded:e}"),
    }
}

fn sums_text(sums: &TaskSums) -> String {
    let count = format!("{} task{}", sums.tasks, if sums.tasks == 1 { "" } else { "s" });
    let figures = figures_text(sums);

    if figures.is_empty() { format!("total: {count}") } else { format!("total: {count}, {figures}") }
}

/// The time, chip-hours and cost, as far as there are any.
pub(super) fn figures_text(sums: &TaskSums) -> String {
    let chip_hours = Some(chip_hours_text(sums.chip_ms)).filter(|hours| !hours.is_empty());
    let parts = [
        time_text(sums.run_ms),
        chip_hours.map(|hours| format!("{hours} chip-hours")).unwrap_or_default(),
        totals_text(&sums.cost),
    ];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_keep_five_digits() {
        let numbers = [0.123_456_789, 123_456.0, 3.2e-7, -12.5, 0.0];
        assert_eq!(numbers.map(number_text), ["0.12346", "123456", "3.2e-7", "-12.5", "0"]);
    }

    #[test]
    fn rows_show_their_metrics_and_the_parameters_that_differ() {
        let task: node_api::tasks::TaskView = crate::tests::complete(json!({ "name": "fit" }));
        let row = |rate: &str, metrics: Value| {
            let mut row = json!(task);
            let added = json!({
                "chip_milli": 64_000, "chip_model": "H800", "run_ms": 79_223, "chip_ms": 0, "cost": { "totals": [] },
                "git_commit": "0123456789abcdef-dirty", "parameters": { "lr": rate, "seed": "1" }, "metrics": metrics,
            });
            row.as_object_mut().unwrap().extend(added.as_object().unwrap().clone());
            row
        };
        let mut page = json!({ "items": [row("0.1", json!({ "eval.loss": 0.25 })), row("0.2", json!({}))] });
        let rows: Vec<TaskRow> = serde_json::from_value(page["items"].clone()).unwrap();

        let output = crate::tests::output(Format::Table);
        let columns = add_cells(&output, &rows, &mut page);
        let table = output.list_text(&page, &columns, "id").unwrap();
        let lines: Vec<String> =
            table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();

        assert_eq!(lines[0], "CHIPS TIME EVAL.LOSS PARAMETERS COMMIT");
        assert!(lines[1].ends_with(" 1m20s 0.25 lr=0.1 01234567-dirty"), "{table}");
        assert!(lines[2].ends_with(" - lr=0.2 01234567-dirty"), "{table}");
    }
}
