//! A table of machines that is kept in memory, and written only when a row's stored form changes.
//!
//! Machines are polled every few seconds, and each write to these tables is also sent to the region's escrow.

use crate::failed;
use adapter_contract::sync::lock;
use consensus_base::time::Timestamp;
use consensus_store::Records;
use cpi::ids::TaskId;
use cpi::reason::Reason;
use node_storage::Table;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::OwnedMutexGuard;

/// How far the stored form of a [`Recent`] may lag.
const LAG_MS_MAX: u64 = 3_600_000;

/// The time of something that happens often. A restart may set it back by up to an hour.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Recent {
    stored: Timestamp,
    #[serde(skip)]
    exact: Option<Timestamp>,
}

impl Recent {
    pub fn new(at: Timestamp) -> Self {
        Self { stored: at, exact: None }
    }

    pub fn get(&self) -> Timestamp {
        self.exact.unwrap_or(self.stored)
    }

    pub fn set(&mut self, at: Timestamp) {
        self.exact = Some(at);
        if at.0.abs_diff(self.stored.0) >= LAG_MS_MAX {
            self.stored = at;
        }
    }
}

pub(crate) type Turn = OwnedMutexGuard<()>;

/// A lock for each machine.
#[derive(Default)]
pub(crate) struct Turns(Mutex<BTreeMap<TaskId, Weak<tokio::sync::Mutex<()>>>>);

impl Turns {
    pub async fn take(&self, id: TaskId) -> Turn {
        let turn = {
            let mut turns = lock(&self.0);
            turns.retain(|_, turn| turn.strong_count() > 0);

            let turn = turns.get(&id).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(id, Arc::downgrade(&turn));
            turn
        };
        turn.lock_owned().await
    }
}

pub(crate) struct Store<T> {
    table: Table<TaskId, T>,
    records: Records,
    rows: Mutex<BTreeMap<TaskId, T>>,
    turns: Turns,
}

impl<T: Clone> Store<T> {
    pub fn open(table: Table<TaskId, T>, records: Records) -> Result<Self, Reason> {
        let rows = table.rows(&records).collect::<Result<_, _>>().map_err(failed)?;
        Ok(Self { table, records, rows: Mutex::new(rows), turns: Turns::default() })
    }

    pub fn get(&self, id: TaskId) -> Option<T> {
        lock(&self.rows).get(&id).cloned()
    }

    /// What `pick` makes of the rows, in the order of their ids.
    pub fn select<R>(&self, pick: impl FnMut(&T) -> Option<R>) -> Vec<R> {
        lock(&self.rows).values().filter_map(pick).collect()
    }

    /// Hold the result from reading a row until it is saved.
    pub async fn turn(&self, id: TaskId) -> Turn {
        self.turns.take(id).await
    }

    /// Durable on return.
    pub async fn save(&self, id: TaskId, row: &T) -> Result<(), Reason> {
        let before = lock(&self.rows).insert(id, row.clone());
        if before.is_some_and(|before| self.table.encode(&before) == self.table.encode(row)) {
            return Ok(());
        }
        self.table.store(&self.records, &id, row).await.map_err(failed)
    }

    pub async fn remove(&self, id: TaskId) -> Result<(), Reason> {
        lock(&self.rows).remove(&id);
        self.table.remove(&self.records, &id).await.map_err(failed)
    }
}
