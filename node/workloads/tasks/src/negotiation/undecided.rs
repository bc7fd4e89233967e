//! The admission slots of tasks that await their first decision.
//!
//! A placed task keeps its slot until its custodians have stored the binding. Otherwise a flood would be admitted as fast
//! as providers accept it, and pile up in custody, where retransmissions add to the load.

use crate::admission::Slot;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::{Directory, EventKind, Record};
use cpi::ids::TaskId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Round trips to the provider in a placement: ask and offer, award and acceptance.
const ROUND_TRIPS: u64 = 2;

struct Admitted {
    slot: Slot,
    /// When the task was sent to the driver.
    since: Instant,
    /// The part of the decision's time that distances explain.
    round_trips: Duration,
}

#[derive(Default)]
pub(super) struct Undecided(BTreeMap<TaskId, Admitted>);

/// The round trips to the task's provider, and one to its nearest other custodian.
fn round_trips(custody: &CustodyRecord, directory: &Directory) -> Duration {
    let rtt_ms = |member| directory.get(member)?.rtt_ms.map(u64::from);
    let provider_ms = custody.binding.as_ref().and_then(|binding| rtt_ms(binding.provider));
    let custodian_ms = custody.seats().filter(|member| *member != custody.holder()).filter_map(rtt_ms).min();
    Duration::from_millis(ROUND_TRIPS * provider_ms.unwrap_or(0) + custodian_ms.unwrap_or(0))
}

impl Undecided {
    pub fn insert(&mut self, task: TaskId, slot: Slot, since: Instant) {
        self.0.insert(task, Admitted { slot, since, round_trips: Duration::ZERO });
    }

    pub fn remove(&mut self, task: TaskId) {
        self.0.remove(&task);
    }

    /// Frees the slot of a task whose binding is committed.
    pub fn bound(&mut self, task: TaskId) {
        if let Some(Admitted { slot, since, round_trips }) = self.0.remove(&task) {
            slot.placed(since.elapsed().saturating_sub(round_trips));
        }
    }

    /// Frees the slots of the tasks that `records` show as waiting or ended.
    pub fn observe(&mut self, records: &[Record], directory: &Directory) {
        for record in records {
            let task = match record {
                Record::Event(event) if matches!(event.kind, EventKind::Waiting | EventKind::TimedOut) => event.task,
                Record::Custody(custody) if custody.end.is_some() => custody.task,
                Record::Custody(custody) if custody.binding.is_some() => {
                    self.0.entry(custody.task).and_modify(|it| it.round_trips = round_trips(custody, directory));
                    continue;
                }
                _ => continue,
            };
            if let Some(Admitted { slot, since, .. }) = self.0.remove(&task) {
                slot.not_placed(since.elapsed());
            }
        }
    }
}
