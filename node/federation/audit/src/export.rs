//! Writes the log, oldest first, as JSON lines or CSV.

use crate::checkpoint::Trailer;
use crate::search::Filter;
use node_api::audit::AuditCheckpoint;
use node_http::audit::reader::LogFile;
use serde_json::{Value, json};
use std::io::{self, Write};

#[rustfmt::skip]
const COLUMNS: &[&str] = &[
    "seq", "time", "event", "outcome", "principal", "token_id", "project", "address", "method", "route", "path", "status",
    "error", "reason", "count", "left_out", "detail", "trace_id", "hash",
];

/// Passes each complete line to `write` until it fails.
fn each_line(files: &[LogFile], filter: &Filter, mut write: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let mut result = Ok(());
    for file in files {
        if result.is_ok() && !filter.skips(file)? {
            file.lines(|line| {
                result = if line.ends_with(b"\n") { write(line) } else { Ok(()) };
                result.is_ok()
            })?;
        }
    }
    result
}

/// Copies lines as they are stored. Without a filter, it ends with `checkpoint`, so that it can be verified. Blocking.
pub(crate) fn json_lines(
    files: &[LogFile],
    filter: &Filter,
    checkpoint: AuditCheckpoint,
    mut out: impl Write,
) -> io::Result<()> {
    let is_complete = *filter == Filter::default();
    each_line(
        files,
        filter,
        |line| {
            if is_complete || filter.select(line).is_some() { out.write_all(line) } else { Ok(()) }
        },
    )?;
    if is_complete {
        serde_json::to_writer(&mut out, &Trailer { checkpoint })?;
        out.write_all(b"\n")?;
    }
    out.flush()
}

/// Writes RFC 4180 CSV with a header. Blocking.
pub(crate) fn csv(files: &[LogFile], filter: &Filter, out: impl Write) -> io::Result<()> {
    let mut out = csv::Writer::from_writer(out);
    out.write_record(COLUMNS)?;
    each_line(files, filter, |line| {
        if let Some(entry) = filter.select(line) {
            let entry = json!(entry);
            out.write_record(COLUMNS.iter().map(|column| cell(&entry[column])))?;
        }
        Ok(())
    })?;
    out.flush()
}

/// Puts an apostrophe before text that a spreadsheet would run as a formula.
fn cell(value: &Value) -> String {
    let is_formula = |text: &str| {
        text.starts_with(['\t', '\r', '\n'])
            || text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
    };
    match value {
        Value::Null => String::new(),
        Value::String(text) if is_formula(text) => format!("'{text}"),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
