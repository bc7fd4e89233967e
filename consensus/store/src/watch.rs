//! Notifies readers of writes to tables of the records.

use crate::Table;
use std::sync::{Mutex, PoisonError};
use tokio::sync::Notify;

/// One bit for each table.
#[derive(Clone, Copy, Default)]
pub(crate) struct TableSet([u128; 2]);

impl TableSet {
    pub fn insert(&mut self, table: Table) {
        self.0[usize::from(table.0 / 128)] |= 1 << (table.0 % 128);
    }

    fn contains(&self, table: Table) -> bool {
        self.0[usize::from(table.0 / 128)] & (1 << (table.0 % 128)) != 0
    }
}

/// Collects which of some tables were written. It has one reader.
pub struct TableWatch {
    tables: &'static [Table],
    written: Mutex<TableSet>,
    wake: Notify,
}

impl TableWatch {
    pub(crate) fn new(tables: &'static [Table]) -> Self {
        Self { tables, written: Mutex::default(), wake: Notify::new() }
    }

    pub(crate) fn note(&self, written: &TableSet) {
        for table in self.tables.iter().filter(|table| written.contains(**table)) {
            self.written.lock().unwrap_or_else(PoisonError::into_inner).insert(*table);
            self.wake.notify_one();
        }
    }

    /// Resolves once a write has become readable since the last call. Cancel-safe.
    pub async fn changed(&self) {
        self.wake.notified().await;
    }

    /// The tables that were written since the last call.
    pub fn take(&self) -> Vec<Table> {
        let written = std::mem::take(&mut *self.written.lock().unwrap_or_else(PoisonError::into_inner));
        self.tables.iter().copied().filter(|table| written.contains(*table)).collect()
    }
}
