//! The list of rows that their readers could not decode.

use crate::{Records, Table};
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Mutex, PoisonError};

/// Rows that are listed and logged for each table.
const ROWS_MAX: usize = 100;

/// A stored row that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedRow {
    /// Its table.
    pub table: Table,
    /// Its key.
    pub key: Vec<u8>,
    /// A message that names the row and the fault.
    pub cause: String,
    value_hash: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Damage {
    tables: Mutex<BTreeMap<Table, Vec<DamagedRow>>>,
    hasher: RandomState,
}

impl Damage {
    fn value_hash(&self, records: &Records, table: Table, key: &[u8]) -> Option<u64> {
        records.get(table, key).ok().flatten().map(|value| self.hasher.hash_one(value))
    }

    /// Logs a row only once, because a queue reads it at every poll.
    pub fn note(&self, records: &Records, table: Table, key: &[u8], cause: &str) {
        let mut tables = self.tables.lock().unwrap_or_else(PoisonError::into_inner);
        let rows = tables.entry(table).or_default();
        if rows.len() < ROWS_MAX && rows.iter().all(|row| row.key != key) {
            tracing::error!(cause, "found a damaged row; it is kept");
            let value_hash = self.value_hash(records, table, key);
            rows.push(DamagedRow { table, key: key.to_vec(), cause: cause.to_owned(), value_hash });
        }
    }

    pub fn current(&self, records: &Records) -> Vec<DamagedRow> {
        let mut tables = self.tables.lock().unwrap_or_else(PoisonError::into_inner);
        for rows in tables.values_mut() {
            rows.retain(|row| self.value_hash(records, row.table, &row.key) == row.value_hash);
        }
        tables.values().flatten().cloned().collect()
    }
}
