//! The free capacity that one server will have once some of its allocations are released.

use super::CapacityTable;
use super::chips::{ChipSet, ServerFree};
use cpi::resource::Quantity;

/// A copy of one server's free capacity.
#[derive(Debug, Clone)]
pub struct Outlook {
    pub(super) free: ServerFree,
    /// The number of its chips that are out of service.
    pub(super) withheld: u32,
}

impl Outlook {
    /// Releases an allocation in the copy.
    pub fn release(&mut self, each: &Quantity, chips: ChipSet) {
        self.free.give_back(each, chips);
    }

    /// Undoes [`Self::release`], unless `need` would then no longer fit. Returns whether it did.
    pub fn keep_beside(&mut self, need: &Quantity, each: &Quantity, chips: ChipSet) -> bool {
        let mut after = self.clone();
        let is_kept = after.free.take(each, chips) && after.fits(need);
        if is_kept {
            *self = after;
        }
        is_kept
    }

    /// The total that is not allocated.
    pub fn unallocated(&self) -> Quantity {
        self.free.sum
    }

    /// The chips that `need` would take.
    pub fn chips_for(&self, need: &Quantity) -> Option<ChipSet> {
        self.free.choose(need.chip_milli, None)
    }

    /// The most that one run could take.
    pub fn largest(&self) -> Quantity {
        if self.withheld == 0 { self.free.largest() } else { self.free.shape_without(self.withheld).largest() }
    }

    /// Whether none of its chips is out of service.
    pub fn is_whole(&self) -> bool {
        self.withheld == 0
    }

    /// Whether a run of this size fits.
    pub fn fits(&self, each: &Quantity) -> bool {
        self.largest().fits(each)
    }
}

impl CapacityTable {
    /// `None` if the server is closed or does not exist.
    pub(in crate::negotiation) fn outlook(&self, pool: u16, class: u16, server: u32) -> Option<Outlook> {
        self.class(pool, class).outlook(server)
    }
}
