//! `--tasks`: the tasks to submit, with their times and origins. An empty cell means no value.

use super::sites::Site;
use super::table::{InputError, Row, Table};
use std::collections::BTreeMap;
use std::path::Path;

/// One task.
#[derive(Debug, Clone, PartialEq)]
pub struct TaskRow {
    /// Submission time, in seconds from the start.
    pub submit_s: f64,
    /// How long it runs, in seconds.
    pub duration_s: f64,
    /// Thousandths of cores.
    pub cpu_milli: u64,
    /// Memory, in MiB.
    pub memory_mib: u64,
    /// Total thousandths of chips.
    pub chip_milli: u64,
    /// Chip model; `None` for any.
    pub chip_model: Option<String>,
    /// Variants, as (model, thousandths of chips). An empty model means no chip.
    pub variants: Vec<(String, u64)>,
    /// Index of the origin site; `None` for a random one.
    pub origin: Option<usize>,
    /// Total size of the inputs.
    pub input_bytes: u64,
    /// Index of the site that stores the inputs; `None` for the origin.
    pub input_site: Option<usize>,
    /// Countries in which it must stay.
    pub residency: Vec<String>,
    /// Maximum cost of one run, in CNY.
    pub max_price: Option<f64>,
    /// Deadline for finishing, in seconds from submission.
    pub deadline_s: Option<f64>,
}

/// The optional columns of a task.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct TaskExtra {
    /// Its `max_runtime`, in seconds; `None` for its duration, rounded up to hours.
    pub limit_s: Option<u64>,
    /// Its submitter, as `USER` or `USER/PROJECT`.
    pub user: Option<String>,
    /// Its name.
    pub name: Option<String>,
    /// The number of servers, each with the task's amounts.
    pub ranks: Option<u32>,
}

const COLUMNS: [&str; 13] = [
    "submit_s",
    "duration_s",
    "cpu_milli",
    "memory_mib",
    "chips",
    "chip_milli",
    "chip_model",
    "variants",
    "origin",
    "input_bytes",
    "input_site",
    "residency",
    "max_price",
];

/// Reads the tasks and sorts them by submission time.
pub fn read_tasks(path: &Path, sites: &[Site]) -> Result<Vec<TaskRow>, InputError> {
    read_tasks_with_extras(path, sites).map(|(tasks, _)| tasks)
}

/// Like [`read_tasks`], with the optional columns of each task.
pub fn read_tasks_with_extras(path: &Path, sites: &[Site]) -> Result<(Vec<TaskRow>, Vec<TaskExtra>), InputError> {
    let mut columns = COLUMNS.to_vec();
    columns.push("deadline_s");
    let table = Table::read(path, &columns)?;
    let index: BTreeMap<&str, usize> = sites.iter().enumerate().map(|(i, site)| (site.id.as_str(), i)).collect();
    let read = |row: Row<'_>| Ok::<_, InputError>((read_task(&row, &index)?, read_extra(&table, &row)?));
    let mut tasks: Vec<(TaskRow, TaskExtra)> = table.rows().map(read).collect::<Result<_, _>>()?;
    tasks.sort_by(|a, b| a.0.submit_s.total_cmp(&b.0.submit_s));
    Ok(tasks.into_iter().unzip())
}

fn read_extra(table: &Table, row: &Row<'_>) -> Result<TaskExtra, InputError> {
    let text = |column: &str| table.has(column).then(|| row.text(column).to_owned()).filter(|text| !text.is_empty());
    let limit_s = text("limit_s").map(|_| row.within("limit_s", 1.0, 7_776_000.0)).transpose()?;
    let ranks: Option<u32> = text("ranks").map(|_| row.number("ranks", "1 to 256")).transpose()?;
    if ranks.is_some_and(|ranks| !(1..=256).contains(&ranks)) {
        return Err(row.wrong("ranks", "1 to 256"));
    }
    Ok(TaskExtra { limit_s: limit_s.map(|s| s.ceil() as u64), user: text("user"), name: text("name"), ranks })
}

fn read_task(row: &Row<'_>, sites: &BTreeMap<&str, usize>) -> Result<TaskRow, InputError> {
    let site = |column: &str| match row.text(column) {
        "" => Ok(None),
        id => sites.get(id).map(|site| Some(*site)).ok_or_else(|| row.wrong(column, "the id of a site or nothing")),
    };
    let chips: u64 = row.optional("chips", "a whole number of chips or nothing")?.unwrap_or(0);
    let share: u64 = row.optional("chip_milli", "thousandths of a chip or nothing")?.unwrap_or(0);
    if chips > 1_024 {
        return Err(row.wrong("chips", "at most 1,024"));
    }
    if share > 1_000 {
        return Err(row.wrong("chip_milli", "at most 1,000 thousandths of a chip"));
    }
    let chip_milli = match (chips, share) {
        (0, share) => share,
        (chips, 0) => chips * 1000,
        (1, share) => share,
        (chips, _) => chips * 1000,
    };
    let mut variants = Vec::new();
    for text in row.text("variants").split('|').filter(|text| !text.is_empty()) {
        let parsed = text.split_once(':').and_then(|(model, milli)| Some((model.to_owned(), milli.parse().ok()?)));
        variants.push(parsed.ok_or_else(|| row.wrong("variants", "model:thousandths, several joined by |"))?);
    }
    if variants.len() > 8 {
        return Err(row.wrong("variants", "at most 8"));
    }
    let model = row.text("chip_model");
    let residency: Vec<String> =
        row.text("residency").split('|').filter(|text| !text.is_empty()).map(str::to_owned).collect();
    if residency.iter().any(|country| country.len() != 2 || !country.bytes().all(|b| b.is_ascii_uppercase())) {
        return Err(row.wrong("residency", "two-letter upper-case country codes joined by `|` (no provinces)"));
    }
    Ok(TaskRow {
        submit_s: row.within("submit_s", 0.0, 1e9)?,
        duration_s: row.within("duration_s", 0.0, 1e9)?,
        cpu_milli: row.number("cpu_milli", "thousandths of cores")?,
        memory_mib: row.number("memory_mib", "a whole number of MiB")?,
        chip_milli,
        chip_model: (!model.is_empty()).then(|| model.to_owned()),
        variants,
        origin: site("origin")?,
        input_bytes: row.optional("input_bytes", "a whole number of bytes or nothing")?.unwrap_or(0),
        input_site: site("input_site")?,
        residency,
        max_price: row.optional("max_price", "a price or nothing")?,
        deadline_s: row.optional("deadline_s", "seconds or nothing")?,
    })
}
