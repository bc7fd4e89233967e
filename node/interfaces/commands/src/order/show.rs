//! Prints orders, access details and the report.

use crate::exit::CliError;
use crate::output::{Column, Format, Kind, Output, column, items, print, text_at, wide};
use crate::terminal;
use serde_json::{Value, json};

pub(crate) const COLUMNS: &[Column] = &[
    column("ORDER", "id", Kind::Text),
    column("KIND", "kind", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("POOL", "pool", Kind::Text),
    wide("CLASS", "class", Kind::Text),
    wide("PARTNER", "partner", Kind::Text),
    wide("SUBJECT", "subject", Kind::Text),
    column("ASSIGNEE", "assignee", Kind::Text),
    column("AGE", "times.opened_at", Kind::Age),
    column("DUE", "due_at", Kind::Text),
    wide("ESCALATED", "escalated", Kind::Text),
    wide("SCRIPTED", "scripted", Kind::Text),
    column("REASON", "reason", Kind::Text),
];

pub(crate) const DETAILS: &[Column] = &[
    column("ORDER", "id", Kind::Text),
    column("KIND", "kind", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("REASON", "reason", Kind::Text),
    column("SUBJECT", "subject", Kind::Text),
    column("REQUESTER", "requester", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("PARTNER", "partner", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("CLASS", "class", Kind::Text),
    column("SERVERS", "servers", Kind::Text),
    column("CORES", "need.cpu_milli", Kind::Milli),
    column("MEMORY", "need.memory_bytes", Kind::Bytes),
    column("STORAGE", "need.storage_bytes", Kind::Bytes),
    column("CHIPS", "need.chip_milli", Kind::Milli),
    column("TIME LIMIT", "max_runtime_s", Kind::Text),
    column("ADDRESS", "address", Kind::Text),
    column("ASSIGNEE", "assignee", Kind::Text),
    column("AGE", "times.opened_at", Kind::Age),
    column("PROMISED", "promised_at", Kind::Text),
    column("DUE", "due_at", Kind::Text),
    column("ESCALATED", "escalated", Kind::Text),
    column("SCRIPTED", "scripted", Kind::Text),
    column("REVISION", "revision", Kind::Text),
    column("ACTIONS", "actions", Kind::Text),
];

const ATTACHMENTS: &[Column] = &[
    column("ATTACHMENT", "id", Kind::Text),
    column("FILE", "file_name", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("USER", "user", Kind::Text),
];

const HISTORY: &[Column] = &[
    column("AGE", "at", Kind::Age),
    column("USER", "user", Kind::Text),
    column("EVENT", "event", Kind::Text),
    column("DETAIL", "detail", Kind::Text),
];

const ACCESS: &[Column] = &[
    column("HOST", "host", Kind::Text),
    column("PORT", "port", Kind::Text),
    column("USER", "user", Kind::Text),
    column("PASSWORD", "password", Kind::Text),
];

const REPORT: &[Column] = &[
    column("PARTNER", "partner", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("KIND", "kind", Kind::Text),
    column("STEP", "step", Kind::Text),
    column("ORDERS", "count", Kind::Text),
    column("SCRIPTED", "scripted", Kind::Text),
    column("MEDIAN", "median_s", Kind::Text),
    column("P90", "p90_s", Kind::Text),
    column("MAX", "max_s", Kind::Text),
];

pub(super) fn is_table(output: &Output) -> bool {
    matches!(output.format, Format::Table | Format::Wide)
}

/// Replaces a number of seconds, or a list of them, with text such as `1h 30m`.
pub(super) fn humanize(value: &mut Value) {
    if let Some(values) = value.as_array_mut() {
        values.iter_mut().for_each(humanize);
    } else if let Some(seconds) = value.as_f64() {
        let whole = jiff::SignedDuration::from_secs(seconds.round() as i64);
        *value = json!(if seconds < 60.0 { format!("{seconds}s") } else { format!("{whole:#}") });
    }
}

/// A titled paragraph, indented so that its text cannot pass for other output.
pub(super) fn paragraph(title: &str, text: &Value) -> String {
    let text = terminal::lines(text.as_str().unwrap_or_default());
    let lines: String = text.lines().map(|line| format!("  {line}\n")).collect();
    if lines.is_empty() { lines } else { format!("\n{}:\n{lines}", terminal::line(title)) }
}

/// Prints an order; if `in_full`, with its texts, attachments and history.
pub(super) fn order(output: &Output, order: &Value, in_full: bool) -> Result<(), CliError> {
    if !is_table(output) {
        return output.one(order, DETAILS, "id");
    }
    let mut fields = order.clone();
    humanize(&mut fields["max_runtime_s"]);
    let mut text = output.one_text(&fields, DETAILS, "id")?;
    if in_full && output.columns.is_empty() {
        text.extend(order["details"].as_object().into_iter().flatten().map(|(name, value)| paragraph(name, value)));
        text.push_str(&paragraph("Instructions", &order["instructions"]));
        let checklist = (1..).zip(items(&order["checklist"])).map(|(number, item): (u32, _)| {
            format!("[{}] {number}. {}\n", if item["checked_by"].is_null() { ' ' } else { 'x' }, text_at(item, "text"))
        });
        text.push_str(&paragraph("Checklist", &json!(checklist.collect::<String>())));
        for comment in items(&order["comments"]) {
            text.push_str(&paragraph(
                &format!("{} at {}", text_at(comment, "user"), text_at(comment, "at")),
                &comment["text"],
            ));
        }
        for (list, columns) in [(&order["attachments"], ATTACHMENTS), (&order["history"], HISTORY)] {
            if !items(list).is_empty() {
                text.push_str(&format!("\n{}", output.list_text(list, columns, "id")?));
            }
        }
    }
    print(&text)?;
    let id = text_at(order, "id");
    let may = |action: &str| items(&order["actions"]).contains(&json!(action));
    for (action, command) in [
        ("approve", format!("approve {id}")),
        ("claim", format!("claim {id}")),
        ("read_command", format!("command {id}")),
        ("deliver", format!("deliver {id} --host HOST --user USER --password-file -")),
        ("complete", format!("complete {id}")),
        ("read_access", format!("access {id}")),
    ] {
        if may(action) {
            output.next(format!("causeway order {command}"));
        }
    }
    Ok(())
}

pub(super) fn access(output: &Output, access: &Value) -> Result<(), CliError> {
    let mut text = output.one_text(access, ACCESS, "host")?;
    if is_table(output) && output.columns.is_empty() {
        text.push_str(&paragraph("Notes", &access["notes"]));
        text.extend(access["private_key"].as_str().map(|key| format!("\n{}", terminal::lines(key))));
    }
    print(&text)
}

pub(super) fn report(output: &Output, mut report: Value) -> Result<(), CliError> {
    for row in report["items"].as_array_mut().into_iter().flatten().filter(|_| is_table(output)) {
        for field in ["median_s", "p90_s", "max_s"] {
            humanize(&mut row[field]);
        }
    }
    output.list(&report, REPORT, "step")
}
