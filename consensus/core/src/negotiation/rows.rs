//! The extensions of stored records. They travel beside the records, whose released types cannot gain a field.

use super::message::Attempt;
use super::record::Record;
use crate::extension::{Extensions, tags};
use cpi::ids::TaskId;
use std::collections::BTreeMap;

/// Identifies a record that can have extensions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Row {
    /// A task's custody record.
    Task(TaskId),
    /// A provider's lease.
    Lease(Attempt),
    /// An event, by its sequence number.
    Event(TaskId, u32),
    /// A placement decision.
    Decision(Attempt),
    /// The servers that a provider keeps for a task. This row has only extensions, and is written without a record.
    KeptServers(TaskId),
}

/// The extensions of those records of a write that have any.
#[derive(Debug, Clone, Default)]
pub struct RowExtensions(BTreeMap<Row, Extensions>);

impl RowExtensions {
    /// The extensions of a row; empty if it has none.
    pub fn get(&self, row: Row) -> Extensions {
        self.0.get(&row).cloned().unwrap_or_default()
    }

    /// The extensions to store with `record`.
    pub fn of(&self, record: &Record) -> Extensions {
        self.get(match record {
            Record::Custody(custody) => Row::Task(custody.task),
            Record::Lease(lease) => Row::Lease(lease.attempt),
            Record::Event(event) => Row::Event(event.task, event.seq),
            Record::Decision(decision) => Row::Decision(Attempt { task: decision.task, fence: decision.fence }),
            _ => return Extensions::default(),
        })
    }

    /// The rows of kept servers. Those with `None` are to be deleted.
    pub fn kept_servers(&self) -> impl Iterator<Item = (TaskId, Option<&Extensions>)> {
        self.0.iter().filter_map(|(row, extensions)| {
            let Row::KeptServers(task) = row else { return None };
            let is_waiting = extensions.get(tags::WAITING_GANG).flatten().is_some();
            Some((*task, is_waiting.then_some(extensions)))
        })
    }

    /// Replaces the extensions of a row.
    pub fn insert(&mut self, row: Row, extensions: Extensions) {
        if extensions.is_empty() {
            self.0.remove(&row);
        } else {
            self.0.insert(row, extensions);
        }
    }

    /// Adds the rows of a later write.
    pub fn append(&mut self, later: Self) {
        self.0.extend(later.0);
    }
}

/// The records of one persist.
#[derive(Debug)]
pub struct Batch {
    pub records: Vec<Record>,
    pub rows: RowExtensions,
}

impl From<Vec<Record>> for Batch {
    fn from(records: Vec<Record>) -> Self {
        Self { records, rows: RowExtensions::default() }
    }
}

/// A state machine's action, with the extensions of what it sends or writes.
#[derive(Debug, Clone)]
pub struct Output<A = super::Action> {
    /// What the driver must do.
    pub action: A,
    /// The extensions of its message.
    pub extensions: Extensions,
    /// The extensions of its records.
    pub rows: RowExtensions,
}

impl<A> From<A> for Output<A> {
    fn from(action: A) -> Self {
        Self { action, extensions: Extensions::default(), rows: RowExtensions::default() }
    }
}
