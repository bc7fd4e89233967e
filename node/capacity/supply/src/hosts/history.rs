//! What the chips have been through: their faults, and which runs had them. Both outlast a chip's host.

use super::Hosts;
use super::chips::chip_uid;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::TaskId;
use node_api::chips::ChipFaultView;
use node_api::hosts::HostFault;
use node_api::time::timestamp;
use node_storage::gate::{self, Action};
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// By the chip's unique id, oldest first.
const CHIP_HISTORY: Table<String, Vec<ChipFaultView>> = Table::versioned::<1>(tables::CHIP_HISTORY).skipping_damaged();
/// By task, and `FENCE/HOST`.
const RUN_CHIPS: Table<(TaskId, String), RunChips> = Table::versioned::<1>(tables::RUN_CHIPS).skipping_damaged();

const FAULTS_MAX: usize = 100;
const RUN_CHIPS_KEPT_MS: u64 = 400 * 86_400_000;
/// The rows that one sweep examines. Task ids begin with their time, so the oldest come first.
const SWEPT_MAX: usize = 10_000;

/// The chips that one run had on one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunChips {
    /// The run's fence.
    pub fence: String,
    /// The worker's name, or `@node`.
    pub host: String,
    /// The worker's pool.
    pub pool: Option<String>,
    /// The model of each device, by its id.
    pub models: BTreeMap<String, String>,
    /// When this was recorded, in Unix ms.
    pub at_ms: u64,
}

impl RunChips {
    pub(super) fn put(&self, batch: &mut RecordBatch, task: TaskId) {
        RUN_CHIPS.put(batch, &(task, format!("{}/{}", self.fence, self.host)), self);
    }
}

/// Deletes the oldest records of runs' chips once they have expired.
pub(super) async fn sweep(records: &Records) -> Result<(), StoreError> {
    gate::wait(Action::ExpireRecords).await;

    let cutoff_ms = node_api::time::now_ms().saturating_sub(RUN_CHIPS_KEPT_MS);
    let oldest = RUN_CHIPS.rows(records).page(SWEPT_MAX)?;

    let mut batch = RecordBatch::default();
    for (key, _) in oldest.iter().filter(|(_, row)| row.at_ms < cutoff_ms) {
        RUN_CHIPS.delete(&mut batch, key);
    }
    records.commit(batch).await?;
    Ok(())
}

/// The faults that the stored history shows as lasting, by their chips' unique ids.
#[derive(Debug, Default)]
pub(super) struct OpenFaults(BTreeMap<String, Vec<ChipFaultView>>);

impl OpenFaults {
    pub(super) fn load(records: &Records) -> Result<Self, StoreError> {
        let mut open = Self::default();
        for row in CHIP_HISTORY.rows(records) {
            let (uid, mut faults) = row?;
            faults.retain(|fault| fault.until.is_none());
            if !faults.is_empty() {
                open.0.insert(uid, faults);
            }
        }
        Ok(open)
    }

    /// Those of `faults` that concern a chip.
    pub(super) fn of(faults: &[HostFault]) -> Self {
        let mut open = Self::default();
        for fault in faults {
            let Some(device) = &fault.chip else { continue };
            open.0.entry(chip_uid(&fault.host, device)).or_default().push(ChipFaultView {
                server: fault.host.clone(),
                state: fault.state.name().to_owned(),
                reason: fault.reason.clone(),
                since: fault.since.clone(),
                until: None,
            });
        }
        open
    }

    /// Adds to `batch` the histories that differ between these faults and the `current` ones.
    pub(super) fn put_changes(
        &self,
        current: &Self,
        records: &Records,
        batch: &mut RecordBatch,
    ) -> Result<(), StoreError> {
        let uids: BTreeSet<&String> = self.0.keys().chain(current.0.keys()).collect();
        for uid in uids.into_iter().filter(|uid| self.0.get(*uid) != current.0.get(*uid)) {
            let mut history = CHIP_HISTORY.get(records, uid)?.unwrap_or_default();
            let now = format!("{:.0}", timestamp());

            update(&mut history, current.0.get(uid).map_or(&[][..], Vec::as_slice), &now);
            CHIP_HISTORY.put(batch, uid, &history);
        }
        Ok(())
    }
}

/// Ends the lasting faults of `history` that are not among the `current` ones, and appends the new ones.
fn update(history: &mut Vec<ChipFaultView>, current: &[ChipFaultView], now: &str) {
    let is_same =
        |a: &ChipFaultView, b: &ChipFaultView| a.server == b.server && a.state == b.state && a.since == b.since;

    for fault in history.iter_mut().filter(|fault| fault.until.is_none()) {
        match current.iter().find(|other| is_same(fault, other)) {
            Some(other) => fault.reason.clone_from(&other.reason),
            None => fault.until = Some(now.to_owned()),
        }
    }

    for fault in current {
        if !history.iter().any(|other| other.until.is_none() && is_same(fault, other)) {
            history.push(fault.clone());
        }
    }

    // A flapping check must not push out a fault that lasts.
    while history.len() > FAULTS_MAX {
        let oldest_ended = history.iter().position(|fault| fault.until.is_some());
        history.remove(oldest_ended.unwrap_or(0));
    }
}

impl Hosts {
    /// The faults of the chip with this unique id, oldest first.
    pub fn chip_faults(&self, uid: &str) -> Result<Vec<ChipFaultView>, StoreError> {
        Ok(CHIP_HISTORY.get(&self.table.records, uid)?.unwrap_or_default())
    }

    /// The chips that the runs of `task` had in this region.
    pub fn chips_of_task(&self, task: TaskId) -> Result<Vec<RunChips>, StoreError> {
        RUN_CHIPS.rows(&self.table.records).within(&task).values().collect()
    }
}

node_storage::stored_tables!(json: CHIP_HISTORY, RUN_CHIPS);

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(state: &str, since: usize) -> ChipFaultView {
        ChipFaultView { state: state.to_owned(), since: since.to_string(), ..ChipFaultView::default() }
    }

    #[test]
    fn a_flapping_check_does_not_push_out_a_lasting_fault() {
        let mut history = Vec::new();
        for since in 0..2 * FAULTS_MAX {
            update(&mut history, &[fault("quarantined", 0), fault("unavailable", since)], "then");
        }
        update(&mut history, &[fault("quarantined", 0)], "now");

        assert_eq!(history.len(), FAULTS_MAX);
        assert_eq!(history[0], fault("quarantined", 0));
        assert_eq!(history[FAULTS_MAX - 1].until.as_deref(), Some("now"));
    }
}
