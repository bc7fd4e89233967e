//! Gang allocation: one server of the same class for each rank of a run, all or nothing.

use super::{CapacityTable, ChipSet, Placement, Slot};
use crate::negotiation::amount::share_of;
use cpi::resource::Quantity;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// The placement of an additional rank, in the same class as rank 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Seat {
    /// The server.
    pub server: u32,
    /// Its chips.
    pub chips: ChipSet,
}

/// The chips and additional servers that a lease occupies.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Seats {
    /// The chips of the first server.
    pub chips: ChipSet,
    /// Ranks 1 and above; empty for a single-server run.
    pub others: Vec<Seat>,
}

/// Wire form of [`ChipSet`]'s `part`: the two cases of an `Option` plus one for gangs. Single-rank leases therefore
/// encode as they do in releases without gangs.
#[derive(Serialize, Deserialize)]
enum Part {
    None,
    Of(u8),
    WithOthers { part: Option<u8>, others: Vec<Seat> },
}

impl Serialize for Seats {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let part = match (self.others.is_empty(), self.chips.part) {
            (true, None) => Part::None,
            (true, Some(chip)) => Part::Of(chip),
            (false, part) => Part::WithOthers { part, others: self.others.clone() },
        };
        (self.chips.whole, part).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Seats {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (whole, part): (u64, Part) = Deserialize::deserialize(deserializer)?;
        let (part, others) = match part {
            Part::None => (None, Vec::new()),
            Part::Of(chip) => (Some(chip), Vec::new()),
            // Keep the encoding canonical.
            Part::WithOthers { others, .. } if others.is_empty() => {
                return Err(D::Error::custom("ranks without a server"));
            }
            Part::WithOthers { part, others } => (part, others),
        };
        Ok(Self { chips: ChipSet { whole, part }, others })
    }
}

fn slots(first: Slot, others: &[Seat]) -> impl Iterator<Item = Slot> {
    let other = move |rank: &Seat| Slot { server: rank.server, chips: rank.chips, ..first };
    std::iter::once(first).chain(others.iter().map(other))
}

impl CapacityTable {
    /// Selects `ranks` distinct servers that each fit `need`. The first server's cost represents the gang.
    pub fn would_take_apart(
        &self,
        pool: u16,
        class: u16,
        need: &Quantity,
        ranks: u32,
    ) -> Option<(Placement, Vec<Seat>)> {
        self.would_take_among(pool, class, need, ranks, &|_| true)
    }

    /// Like [`Self::would_take_apart`], on the servers that are `allowed`.
    pub(in crate::negotiation) fn would_take_among(
        &self,
        pool: u16,
        class: u16,
        need: &Quantity,
        ranks: u32,
        allowed: &dyn Fn(u32) -> bool,
    ) -> Option<(Placement, Vec<Seat>)> {
        let table = self.class(pool, class);
        if ranks == 1 {
            let pick = table.best(need, &self.shapes, allowed)?;
            let slot = Slot { pool, class, server: pick.server, chips: pick.chips };
            return Some((Placement { slot, fragmentation: pick.fragmentation, cost: pick.cost }, Vec::new()));
        }
        let mut picks = table.best_apart(need, &self.shapes, ranks, allowed)?.into_iter();
        let first = picks.next()?;
        let slot = Slot { pool, class, server: first.server, chips: first.chips };
        let others = picks.map(|pick| Seat { server: pick.server, chips: pick.chips }).collect();
        Some((Placement { slot, fragmentation: first.fragmentation, cost: first.cost }, others))
    }

    /// Allocates equal shares of `quantity` at `first` and `others`. Returns false and changes nothing if any does not
    /// fit.
    pub fn take_all(&mut self, first: Slot, others: &[Seat], quantity: &Quantity) -> bool {
        let each = share_of(quantity, 1 + others.len() as u32);
        for (taken, slot) in slots(first, others).enumerate() {
            if !self.take_at(slot, &each) {
                for slot in slots(first, others).take(taken) {
                    self.give_back(slot, &each);
                }
                return false;
            }
        }
        true
    }

    /// Allocates `each` on every listed server that exists and fits it. Returns the slots allocated.
    pub fn take_each(&mut self, first: Slot, others: &[Seat], each: &Quantity) -> Vec<Slot> {
        slots(first, others).filter(|slot| self.take_at(*slot, each)).collect()
    }

    /// Releases an allocation made by [`Self::take_all`].
    pub fn give_back_all(&mut self, first: Slot, others: &[Seat], quantity: &Quantity) {
        let each = share_of(quantity, 1 + others.len() as u32);
        for slot in slots(first, others) {
            self.give_back(slot, &each);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_base::codec::{FRAME_BYTES_MAX, decode, encode};

    #[test]
    fn single_rank_seats_encode_like_a_chip_set() {
        for part in [None, Some(0), Some(7)] {
            let chips = ChipSet { whole: 0b101, part };
            let one = Seats { chips, others: Vec::new() };
            let bytes = encode(1, &chips).unwrap();
            assert_eq!(encode(1, &one).unwrap(), bytes);
            assert_eq!(decode::<Seats>(1, &bytes, FRAME_BYTES_MAX).unwrap(), one);
            let several = Seats { chips, others: vec![Seat { server: 300, chips }, Seat { server: 2, chips }] };
            let bytes = encode(1, &several).unwrap();
            assert_eq!(decode::<Seats>(1, &bytes, FRAME_BYTES_MAX).unwrap(), several);
            assert!(decode::<ChipSet>(1, &bytes, FRAME_BYTES_MAX).is_err(), "an older release refuses it");
        }
        let without = encode(1, &(5_u64, 2_u32, None::<u8>, Vec::<Seat>::new())).unwrap();
        assert!(decode::<Seats>(1, &without, FRAME_BYTES_MAX).is_err());
    }
}
