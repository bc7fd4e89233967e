//! Invariant: no custodian ever gets enough to derive a task's key.
//!
//! That takes the pieces of two slots. A node gives out those of a member's slot by its own synced record, once the change
//! of custodians is complete. So all such records must agree on each member's slot.

use super::{Fact, Invariant};
use consensus_core::negotiation::Record;
use consensus_core::privacy::KeySlot;
use cpi::ids::{MemberId, TaskId};
use std::collections::BTreeMap;

/// Tracks the first slot of each custodian of each task.
#[derive(Default)]
pub struct OneKeySlot {
    slots: BTreeMap<(TaskId, MemberId), KeySlot>,
}

impl Invariant for OneKeySlot {
    fn name(&self) -> &'static str {
        "one_key_slot"
    }

    fn observe(&mut self, _: u64, fact: &Fact<'_>) -> Result<(), String> {
        let Fact::Synced { record: Record::Custody(custody), .. } = fact else { return Ok(()) };
        if custody.former.is_some() || custody.closed {
            return Ok(());
        }

        for (member, slot) in custody.key_slots() {
            let first = *self.slots.entry((custody.task, member)).or_insert(slot);
            if first != slot {
                return Err(format!("{member} got the slots {first:?} and {slot:?} of the key of {}", custody.task));
            }
        }
        Ok(())
    }
}

#[test]
fn a_second_slot_is_a_violation() {
    let synced = |invariant: &mut OneKeySlot, order: [u64; 3]| {
        let custody =
            consensus_core::custody::CustodyRecord::submitted(TaskId([1; 16]), order.map(MemberId).into(), MemberId(1));
        invariant.observe(0, &Fact::Synced { node: 0, record: &Record::Custody(custody.into()) })
    };

    let mut invariant = OneKeySlot::default();
    assert_eq!(synced(&mut invariant, [1, 2, 3]), Ok(()));
    assert_eq!(synced(&mut invariant, [1, 2, 4]), Ok(()));
    assert!(synced(&mut invariant, [1, 3, 4]).is_err());
}
