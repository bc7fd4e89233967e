//! Shared by the tests of the steps.

use super::Fields;
use consensus_store::{RecordBatch, Records};
use node_storage::{Key, Table};
use serde_json::Value;
use std::path::Path;

pub fn open() -> (tempfile::TempDir, Records) {
    let folder = tempfile::tempdir().unwrap();
    let records = Records::open(folder.path()).unwrap();
    (folder, records)
}

pub fn put<K: Key, V>(records: &Records, table: Table<K, V>, key: &K, row: &V) {
    let mut batch = RecordBatch::default();
    table.put(&mut batch, key, row);
    records.write_unsynced(batch).unwrap();
}

pub fn fields(object: Value) -> Fields {
    serde_json::from_value(object).unwrap()
}

/// The recorded rows of a JSON table, with those that releases added. A line is a key, or a version and a row.
pub fn recorded(table: &str) -> Vec<Fields> {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released");
    let file = format!("golden/rows/before-format-6/{table}.txt");
    let mut text = std::fs::read_to_string(released.join(&file)).unwrap();
    for release in std::fs::read_dir(released).unwrap() {
        text += &std::fs::read_to_string(release.unwrap().path().join(&file)).unwrap_or_default();
    }

    text.lines().skip(1).map(|line| serde_json::from_str(line.split_once(' ').unwrap().1).unwrap()).collect()
}
