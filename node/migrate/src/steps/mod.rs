//! The conversions, in the order in which they run.
//!
//! A step is a function over a private copy of the records. It declares the old rows as typed tables of its own, reads
//! them, joins what it needs, and writes the new rows; [`convert_each`] is the usual loop. It sees what earlier steps
//! have written. It never runs twice on the same rows, because an interrupted copy is discarded.
//!
//! - It also runs on a deposit of the escrow, which has only the tables of `node_storage::layout::ESCROWED`.
//! - It must not hold a whole table in memory.
//! - It deletes an old row only in the batch that writes what replaces it.
//! - It fails only if the database does, or if an intact row has a fact that it cannot convert. A damaged row stays as it is.

mod alerts;
mod datasets;
mod deferred;
mod elastic;
mod labels;
mod mail;
mod operations;
mod orders;
mod outbox;
mod prices;
mod probes;
mod services;
mod tasks;
#[cfg(test)]
mod testing;
mod working_hours;
mod workspaces;

use consensus_store::{RecordBatch, Records, StoreError};
use node_storage::{Key, Table};

/// A JSON row whose type belongs to a feature. A step changes the fields that it knows, and keeps the others.
type Fields = serde_json::Map<String, serde_json::Value>;

/// One conversion.
pub(crate) struct Step {
    /// For the log.
    pub name: &'static str,
    /// The format that it leads to. It runs on rows of any lower one.
    pub format: u32,
    pub run: fn(&Records) -> Result<(), StoreError>,
}

pub(crate) const STEPS: &[Step] = &[
    Step { name: "tasks, leases and events", format: 6, run: tasks::run },
    Step { name: "admissions of deferred tasks", format: 6, run: deferred::run },
    Step { name: "labels of tasks", format: 6, run: labels::run },
    Step { name: "pins of probes", format: 6, run: probes::run },
    Step { name: "unsent alerts", format: 6, run: alerts::run },
    Step { name: "unsent notices of work orders", format: 6, run: orders::run },
    Step { name: "unsent mail", format: 6, run: mail::run },
    Step { name: "zones of working hours", format: 6, run: working_hours::run },
    Step { name: "projects of machines", format: 6, run: operations::run },
    Step { name: "releases of elastic machines", format: 6, run: elastic::run },
    Step { name: "purges of datasets", format: 6, run: datasets::run },
    Step { name: "keepers of datasets", format: 6, run: datasets::mark_keepers },
    Step { name: "secrets of services", format: 6, run: services::run },
    Step { name: "documents of workspaces", format: 6, run: workspaces::run },
    Step { name: "terms of pools without a price", format: 6, run: prices::run },
];

/// Runs those of `steps` that rows of `from_format` need.
pub(crate) fn run(steps: &[Step], from_format: u32, records: &Records) -> Result<(), StoreError> {
    for step in steps.iter().filter(|step| step.format > from_format) {
        tracing::info!(step = step.name, "converting rows");
        (step.run)(records)?;
    }
    Ok(())
}

/// Calls `convert` for each row that `old` has now, and writes its batch before the next call.
///
/// If the row is damaged, or `convert` returns `StoreError::Damaged` because a joined row is, the batch is discarded and
/// the row keeps its old bytes. Today's code may then find it damaged too. So if a start needs the row but did not need
/// the joined one, `convert` must handle that error and convert the row without it.
pub fn convert_each<K: Key, V>(
    records: &Records,
    old: Table<K, V>,
    mut convert: impl FnMut(&mut RecordBatch, K, V) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut rows = old.rows(records);
    while let Some(row) = rows.next_or_damaged()? {
        let mut batch = RecordBatch::default();

        match row.and_then(|(key, row)| convert(&mut batch, key, row)) {
            Ok(()) if batch.is_empty() => {}
            Ok(()) => records.write_unsynced(batch)?,
            Err(StoreError::Damaged { cause, .. }) => tracing::warn!(cause, "left a row unconverted"),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
