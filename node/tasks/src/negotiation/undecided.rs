//! The admission slots of tasks that await their first decision.

use crate::admission::Slot;
use consensus_core::negotiation::{Directory, EventKind, Record};
use cpi::ids::TaskId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Round trips in a placement: ask and offer, award and acceptance.
const ROUND_TRIPS: u64 = 2;

/// Each task's slot, and when the task was sent to the driver.
#[derive(Default)]
pub(super) struct Undecided(BTreeMap<TaskId, (Slot, Instant)>);

impl Undecided {
    pub fn insert(&mut self, task: TaskId, slot: Slot, since: Instant) {
        self.0.insert(task, (slot, since));
    }

    pub fn remove(&mut self, task: TaskId) {
        self.0.remove(&task);
    }

    /// Frees the slots of the tasks that `records` show as placed, waiting or ended.
    pub fn observe(&mut self, records: &[Record], directory: &Directory) {
        for record in records {
            let (task, provider) = match record {
                Record::Event(event) if event.kind == EventKind::Accepted => (event.task, event.member),
                Record::Event(event) if matches!(event.kind, EventKind::Waiting | EventKind::TimedOut) => {
                    (event.task, None)
                }
                Record::Custody(custody) if custody.end.is_some() => (custody.task, None),
                _ => continue,
            };
            let Some((slot, since)) = self.0.remove(&task) else { continue };
            match provider {
                Some(provider) => {
                    let rtt_ms = directory.get(provider).and_then(|region| region.rtt_ms).unwrap_or(0);
                    slot.placed(since.elapsed().saturating_sub(Duration::from_millis(ROUND_TRIPS * u64::from(rtt_ms))));
                }
                None => slot.not_placed(since.elapsed()),
            }
        }
    }
}
