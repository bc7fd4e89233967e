//! Two-of-three secret sharing of a task's key among its custodians.
//!
//! The key is the XOR of three pieces, and the holder of slot `n` has all but piece `n`. So one slot reveals nothing, and
//! any two have the key. A replacement takes over the vacant slot. A member may remember its pieces after it has been
//! replaced, so it never gets another slot.

use crate::custody::{CUSTODIANS, CustodyRecord};
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeySlot {
    First,
    Second,
    Third,
}

/// The slot of each present or former custodian.
pub type KeySlots = BTreeMap<MemberId, KeySlot>;

impl KeySlot {
    pub const ALL: [Self; CUSTODIANS] = [Self::First, Self::Second, Self::Third];

    /// The pieces that its holder has, each named by the slot that lacks it.
    pub fn pieces(self) -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(move |piece| *piece != self)
    }
}

impl CustodyRecord {
    /// Until a custodian is replaced, the slots follow the order of the custodians.
    pub fn key_slots(&self) -> KeySlots {
        match self.facts.key_slots.is_empty() {
            true => self.custodians.iter().copied().zip(KeySlot::ALL).collect(),
            false => self.facts.key_slots.clone(),
        }
    }

    /// Changes the custodians, and gives the vacant slots to those that never had one.
    pub fn reseat(&mut self, custodians: Vec<MemberId>, former: Option<Vec<MemberId>>) {
        let mut slots = self.key_slots();

        for member in &custodians {
            let is_vacant = |slot: &KeySlot| custodians.iter().all(|other| slots.get(other) != Some(slot));
            if let Some(slot) = KeySlot::ALL.into_iter().find(is_vacant) {
                slots.entry(*member).or_insert(slot);
            }
        }

        self.facts_mut().key_slots = slots;
        self.custodians = custodians;
        self.former = former;
    }

    /// The former custodians that would add no slot to `remaining`.
    pub(crate) fn with_taken_slots(&self, remaining: &[MemberId]) -> Vec<MemberId> {
        let slots = self.key_slots();
        let is_taken = |slot: &KeySlot| remaining.iter().any(|member| slots.get(member) == Some(slot));
        slots.iter().filter(|(_, slot)| is_taken(slot)).map(|(member, _)| *member).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::TaskId;
    use rand::{RngExt as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;
    use std::collections::BTreeSet;

    #[test]
    fn a_member_keeps_its_slot_and_a_new_one_fills_the_vacancy() {
        for seed in 0..200 {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let mut record = CustodyRecord::submitted(TaskId([1; 16]), [1, 2, 3].map(MemberId).into(), MemberId(1));

            for _ in 0..10 {
                let before = record.key_slots();
                let mut custodians = record.custodians.clone();
                custodians.remove(rng.random_range(0..CUSTODIANS));

                let avoided = [record.with_taken_slots(&custodians), record.custodians.clone()].concat();
                let candidates: Vec<_> = (1..20).map(MemberId).filter(|member| !avoided.contains(member)).collect();
                custodians.push(candidates[rng.random_range(0..candidates.len())]);
                record.reseat(custodians, None);

                let after = record.key_slots();
                let held: BTreeSet<_> = record.custodians.iter().map(|member| after[member]).collect();
                assert!(before.iter().all(|(member, slot)| after[member] == *slot), "seed {seed}");
                assert_eq!(held.len(), CUSTODIANS, "seed {seed}");
            }
        }
    }
}
