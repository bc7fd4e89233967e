//! Reads the numbers of a task's `metrics.json`: an output of that name, or that file in a small folder that is one.

use crate::negotiation::copies::outputs_of;
use crate::negotiation::{TaskEntry, TaskReadModel};
use crate::records::{TaskRecords, TaskRecordsError};
use adapter_files::outputs::is_archive;
use consensus_core::negotiation::FileRef;
use consensus_store::RecordBatch;
use cpi::ids::TaskId;
use node_artifacts::ArtifactStore;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{self, Read};

const FILE_NAME: &str = "metrics.json";
const FILE_BYTES_MAX: u64 = 1 << 20;
/// A larger folder is not searched.
const ARCHIVE_BYTES_MAX: u64 = 16 << 20;
const METRICS_MAX: usize = 100;
const NAME_CHARS_MAX: usize = 64;

type Metrics = BTreeMap<String, f64>;

/// The metrics of a task. They are stored at the first call after its end, and then outlast the output. Blocking.
pub(crate) fn of_task(records: &TaskRecords, store: &ArtifactStore, task: &TaskEntry) -> Metrics {
    let id = task.record.task;
    let is_file = |file: &FileRef| file.path.rsplit('/').next() == Some(FILE_NAME) && file.size_bytes <= FILE_BYTES_MAX;
    let is_small_folder = |file: &FileRef| is_archive(&file.path) && file.size_bytes <= ARCHIVE_BYTES_MAX;

    let mut candidates: Vec<&FileRef> = outputs_of(&task.custody).iter().collect();
    candidates.retain(|file| is_file(file) || is_small_folder(file));
    candidates.sort_by_key(|file| (is_archive(&file.path), file.path.len()));
    if candidates.is_empty() || !task.summary.state.is_ended() {
        return Metrics::new();
    }
    if store.is_deleted(id) {
        return after_deletion(records, id);
    }
    if let Ok(Some(stored)) = records.metrics(id) {
        return stored;
    }

    // An output that has not arrived is tried again by the next call.
    let Ok(metrics) = read_first(store, task, &candidates) else { return Metrics::new() };
    records.put_metrics(id, &metrics);
    metrics
}

fn after_deletion(records: &TaskRecords, id: TaskId) -> Metrics {
    let Ok(Some(stored)) = records.metrics(id) else { return Metrics::new() };
    match records.keeps_metrics(id) {
        Ok(true) => return stored,
        // The store forgets a deletion when the results would have expired, and the row must not count again then.
        Ok(false) => {
            let mut batch = RecordBatch::default();
            TaskRecords::delete_metrics(&mut batch, &id);
            records.records().write_then(batch, drop);
        }
        Err(_) => {}
    }
    Metrics::new()
}

/// Stores the metrics of tasks durably. Call it before their results are deleted. Blocking.
pub(crate) fn keep(tasks: &TaskReadModel, store: &ArtifactStore, ids: &[TaskId]) -> Result<(), TaskRecordsError> {
    let mut batch = RecordBatch::default();
    for id in ids {
        let metrics = tasks.task(*id)?.map(|task| of_task(tasks.records(), store, &task)).unwrap_or_default();
        if !metrics.is_empty() {
            TaskRecords::keep_metrics(&mut batch, id, &metrics);
        }
    }
    Ok(tasks.records().records().commit_blocking(batch)?)
}

/// Erases the metrics of tasks whose results were purged. Blocking.
pub(crate) fn erase(records: &TaskRecords, ids: &[TaskId]) -> Result<(), TaskRecordsError> {
    let mut batch = RecordBatch::default();
    for id in ids {
        TaskRecords::delete_metrics(&mut batch, id);
    }
    Ok(records.records().commit_blocking(batch)?)
}

fn read_first(store: &ArtifactStore, task: &TaskEntry, candidates: &[&FileRef]) -> io::Result<Metrics> {
    for file in candidates {
        // A provider could name the digest of another project's file.
        if !store.names(task.record.task, &file.digest) {
            return Err(io::ErrorKind::NotFound.into());
        }

        let content = store.reader(&file.digest)?.take(file.size_bytes);
        let json = if is_archive(&file.path) { from_archive(content)? } else { Some(read_file(content)?) };
        if let Some(json) = json {
            return Ok(parse(&json));
        }
    }
    Ok(Metrics::new())
}

fn read_file(content: impl Read) -> io::Result<Vec<u8>> {
    let mut json = Vec::new();
    content.take(FILE_BYTES_MAX).read_to_end(&mut json)?;
    Ok(json)
}

/// The file at the top of the folder.
fn from_archive(content: impl Read) -> io::Result<Option<Vec<u8>>> {
    for entry in tar::Archive::new(content).entries()? {
        let entry = entry?;
        if *entry.path_bytes() == *FILE_NAME.as_bytes() {
            return read_file(entry).map(Some);
        }
    }
    Ok(None)
}

/// The numbers of a JSON object. Anything else has none.
pub fn parse(json: &[u8]) -> Metrics {
    let text = String::from_utf8_lossy(json);
    let value = serde_json::from_str(&without_non_finite(text.trim_start_matches('\u{feff}'))).unwrap_or_default();

    let mut metrics = Metrics::new();
    flatten("", &value, &mut metrics);
    metrics
}

/// Replaces the `NaN` and `Infinity` that Python writes with `null`. Text in quotes stays.
fn without_non_finite(json: &str) -> String {
    let mut valid = String::with_capacity(json.len());
    let mut rest = json;
    let mut is_quoted = false;
    let mut is_escaped = false;

    while let Some(letter) = rest.chars().next() {
        let word = ["NaN", "Infinity", "-Infinity"].into_iter().find(|word| !is_quoted && rest.starts_with(word));
        match word {
            Some(_) => valid.push_str("null"),
            None => valid.push(letter),
        }

        rest = &rest[word.map_or(letter.len_utf8(), str::len)..];
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
    }
    valid
}

fn flatten(prefix: &str, value: &Value, metrics: &mut Metrics) {
    for (key, value) in value.as_object().into_iter().flatten() {
        let name = format!("{prefix}{key}");
        if metrics.len() == METRICS_MAX || name.chars().count() > NAME_CHARS_MAX || name.contains(char::is_control) {
            continue;
        }

        let quoted = || value.as_str()?.trim().parse().ok().filter(|number: &f64| number.is_finite());
        match value.as_f64().or_else(quoted) {
            Some(number) => drop(metrics.insert(name, number)),
            None => flatten(&format!("{name}."), value, metrics),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_taken_from_what_python_writes() {
        let json = r#"{"loss": NaN, "say \"NaN\"": 1, "eval": {"acc": 0.5, "max": -Infinity}, "tag": "a", "log": [1]}"#;
        let expected = [("eval.acc".to_owned(), 0.5), ("say \"NaN\"".to_owned(), 1.0)];
        assert_eq!(parse(json.as_bytes()), Metrics::from(expected));

        assert_eq!(parse(br#"{"loss": "0.25", "best": "inf"}"#), Metrics::from([("loss".to_owned(), 0.25)]));

        for other in ["", "[1]", "0.5", "{\"loss\": "] {
            assert!(parse(other.as_bytes()).is_empty(), "{other}");
        }
    }
}
