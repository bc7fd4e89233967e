//! A region's capacity table: the capacity free on each server after holds and leases. It never overcommits.
//!
//! `class` groups identical servers, `chips` tracks individual accelerators, `fragments` measures the fragmentation
//! that a placement adds, `gang` allocates several servers atomically, and `outlook` looks ahead on one.

mod chips;
mod class;
mod fragments;
mod gang;
mod outlook;

pub use chips::ChipSet;
pub use gang::{Seat, Seats};

use super::message::ClassUpdate;
use super::shape::Shape;
use super::target::Target;
use crate::catalogue::ShapePlace;
use class::ClassCapacity;
pub use class::Cost;
use cpi::resource::{PoolSpec, Quantity};
use fragments::Shapes;
use std::collections::BTreeMap;

/// The location of an allocation, needed to release it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot {
    /// Index of the pool in the table.
    pub pool: u16,
    /// Position of the class in the pool.
    pub class: u16,
    /// The server.
    pub server: u32,
    /// Its chips.
    pub chips: ChipSet,
}

/// A candidate placement and its cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placement {
    /// The location that would be allocated.
    pub slot: Slot,
    /// Chip capacity that the placement makes unusable for the average recent request, in units of 1/1,024 of a
    /// thousandth of a chip. Negative if it consumes capacity that was already unusable.
    pub fragmentation: i64,
    /// The key by which placements are compared; lower is better.
    pub cost: Cost,
}

#[derive(Debug, Clone)]
struct PoolCapacity {
    spec: PoolSpec,
    classes: Vec<ClassCapacity>,
}

/// All pools of this region.
#[derive(Debug, Clone, Default)]
pub struct CapacityTable {
    pools: Vec<PoolCapacity>,
    /// The position of each pool, by name.
    positions: BTreeMap<String, usize>,
    shapes: Shapes,
}

impl CapacityTable {
    /// A table with all capacity free.
    pub fn new(pools: Vec<PoolSpec>) -> Self {
        let positions = pools.iter().enumerate().rev().map(|(position, spec)| (spec.name.clone(), position)).collect();
        let pools = pools.into_iter().map(|mut spec| {
            for class in &mut spec.classes {
                class.per_server = countable(&class.per_server, class.servers);
            }
            let classes =
                spec.classes.iter().map(|c| ClassCapacity::empty(c.per_server, c.servers, c.chip.clone())).collect();
            PoolCapacity { spec, classes }
        });
        Self { pools: pools.collect(), positions, shapes: Shapes::default() }
    }

    /// The pools as declared.
    pub fn specs(&self) -> impl Iterator<Item = &PoolSpec> {
        self.pools.iter().map(|p| &p.spec)
    }

    /// Positions of a target's pool and class.
    pub fn find(&self, target: &Target) -> Option<(u16, u16)> {
        let pool = *self.positions.get(target.pool.as_str())?;
        let class = self.pools[pool].spec.classes.iter().position(|c| c.name == target.class)?;
        Some((pool as u16, class as u16))
    }

    /// The pool at a position.
    pub fn pool(&self, pool: u16) -> &PoolSpec {
        &self.pools[pool as usize].spec
    }

    /// The capacity of one empty server of a class.
    pub fn per_server(&self, pool: u16, class: u16) -> &Quantity {
        &self.pools[pool as usize].spec.classes[class as usize].per_server
    }

    fn class(&self, pool: u16, class: u16) -> &ClassCapacity {
        &self.pools[pool as usize].classes[class as usize]
    }

    /// Sets the shapes that fragmentation is measured against, most requested first.
    pub fn set_shapes(&mut self, asked: Vec<(Shape, u64)>) {
        self.shapes = Shapes::new(asked);
        for class in self.pools.iter_mut().flat_map(|pool| &mut pool.classes) {
            class.forget_costs();
        }
    }

    /// Copies the shapes from `other`, so that they survive a change of pools.
    pub fn remember_shapes_of(&mut self, other: &Self) {
        self.shapes = other.shapes.clone();
    }

    /// Whether any server has chips.
    pub fn has_chips(&self) -> bool {
        self.pools.iter().any(|pool| pool.spec.classes.iter().any(|class| class.per_server.chip_milli > 0))
    }

    /// The best placement for each shape, most requested first. Classes are numbered across all pools; cordoned pools
    /// are skipped. A region without chips reports no placements, since all are equal.
    pub(super) fn shape_places(&self) -> Vec<(Shape, Option<ShapePlace>)> {
        let mut best: Vec<Option<ShapePlace>> = self.shapes.iter().map(|_| None).collect();
        if !self.has_chips() {
            return self.shapes.iter().map(|(shape, _)| shape.clone()).zip(best).collect();
        }
        let classes = self.pools.iter().flat_map(|pool| pool.classes.iter().map(|class| (pool.spec.cordoned, class)));
        for (position, (_, class)) in classes.enumerate().filter(|(_, (cordoned, _))| !cordoned) {
            for (best, cost) in best.iter_mut().zip(class.costs(&self.shapes)) {
                let Some(cost) = cost else { continue };
                let place = ShapePlace {
                    added: cost.steps.clamp(-127, 127) as i8,
                    left: (cost.left / 16).min(255) as u8,
                    class: position as u32,
                };
                if best.is_none_or(|least| place < least) {
                    *best = Some(place);
                }
            }
        }
        self.shapes.iter().map(|(shape, _)| shape.clone()).zip(best).collect()
    }

    /// Total free capacity of a class.
    pub fn free(&self, pool: u16, class: u16) -> Quantity {
        self.class(pool, class).sum()
    }

    /// Like [`Self::free`], but includes closed servers.
    pub fn unallocated(&self, pool: u16, class: u16) -> Quantity {
        self.class(pool, class).unallocated()
    }

    /// The number of servers of a class that accept new work.
    pub fn open_servers(&self, pool: u16, class: u16) -> u32 {
        self.class(pool, class).open_servers()
    }

    /// Closes these servers to new work, and opens all others. Allocations stay.
    pub fn close_servers(&mut self, closed: &super::ClosedServers) {
        for pool in &mut self.pools {
            for (spec, class) in pool.spec.classes.iter().zip(&mut pool.classes) {
                class.close(closed.get(&(pool.spec.name.clone(), spec.name.clone())).cloned().unwrap_or_default());
            }
        }
    }

    /// Offers this many fewer chips on these servers, and all chips of the others.
    pub(crate) fn withhold_chips(&mut self, withheld: &super::WithheldChips) {
        for pool in &mut self.pools {
            for (spec, class) in pool.spec.classes.iter().zip(&mut pool.classes) {
                class.withhold(withheld.get(&(pool.spec.name.clone(), spec.name.clone())).cloned().unwrap_or_default());
            }
        }
    }

    /// The most that one task can get on a single server of a class.
    pub fn largest_fit(&self, pool: u16, class: u16) -> Quantity {
        self.class(pool, class).largest()
    }

    /// Bitmaps of the free whole chips and chip fractions in a class; see [`ClassCapacity::chips_free`].
    pub fn chips_free(&self, pool: u16, class: u16) -> (u32, u16) {
        self.class(pool, class).chips_free()
    }

    /// The server that would be taken for `need`.
    pub fn would_take(&self, pool: u16, class: u16, need: &Quantity) -> Option<Placement> {
        let pick = self.class(pool, class).best(need, &self.shapes, &|_| true)?;
        let slot = Slot { pool, class, server: pick.server, chips: pick.chips };
        Some(Placement { slot, fragmentation: pick.fragmentation, cost: pick.cost })
    }

    /// Takes `need` on the best server; `None` if it fits nowhere.
    pub fn take(&mut self, pool: u16, class: u16, need: &Quantity) -> Option<Slot> {
        let slot = self.would_take(pool, class, need)?.slot;
        self.take_at(slot, need).then_some(slot)
    }

    /// Allocates `need` at a given slot, as after a restart. Returns false if it does not fit or the server does not
    /// exist.
    pub fn take_at(&mut self, slot: Slot, need: &Quantity) -> bool {
        let table = self.pools.get_mut(slot.pool as usize).and_then(|p| p.classes.get_mut(slot.class as usize));
        table.is_some_and(|table| table.take(slot.server, need, slot.chips))
    }

    /// Accounts for other users' usage of a server on a shared platform. Allocates `left` on `server` or, if Causeway's
    /// own work is recorded there, elsewhere in the class. Returns the allocations; `left` keeps the amount that did
    /// not fit.
    pub fn take_for_others(
        &mut self,
        pool: u16,
        class: u16,
        server: u32,
        left: &mut Quantity,
    ) -> Vec<(Slot, Quantity)> {
        let is_there = server < self.pool(pool).classes[class as usize].servers;
        // The platform may report more than the server's recorded size. Do not charge the excess to other servers.
        *left = if is_there { least(left, self.per_server(pool, class)) } else { Quantity::default() };
        let mut taken = Vec::new();
        let here = self.class(pool, class).chips_on(server, left).map(|chips| Slot { pool, class, server, chips });
        if let Some(slot) = here
            && self.take_at(slot, left)
        {
            taken.push((slot, std::mem::take(left)));
            return taken;
        }
        loop {
            let part = least(left, &self.largest_fit(pool, class));
            let slot = if part == Quantity::default() { None } else { self.take(pool, class, &part) };
            let Some(slot) = slot else { return taken };
            taken.push((slot, part));
            *left = left.checked_sub(&part).expect("the part does not exceed the remainder");
        }
    }

    /// Releases an allocation at `slot`.
    pub fn give_back(&mut self, slot: Slot, quantity: &Quantity) {
        let table = self.pools.get_mut(slot.pool as usize).and_then(|p| p.classes.get_mut(slot.class as usize));
        if let Some(table) = table {
            table.give_back(slot.server, quantity, slot.chips);
        }
    }

    /// A pool's spec. Callers must not change its capacity.
    pub fn spec_mut(&mut self, pool: &str) -> Option<&mut PoolSpec> {
        Some(&mut self.pools[*self.positions.get(pool)?].spec)
    }

    /// Stops or allows new work in a pool. False if there is no such pool.
    pub fn cordon(&mut self, pool: &str, cordoned: bool) -> bool {
        self.spec_mut(pool).map(|spec| spec.cordoned = cordoned).is_some()
    }

    /// The current free capacity of a class, as sent in a decline.
    pub fn update(&self, pool: u16, class: u16) -> ClassUpdate {
        let spec = &self.pools[pool as usize].spec;
        ClassUpdate {
            pool: spec.name.clone(),
            class: spec.classes[class as usize].name.clone(),
            free: self.free(pool, class),
            largest_fit: self.largest_fit(pool, class),
        }
    }

    /// Checks the invariant: no server is overcommitted and the totals match.
    pub fn is_sound(&self) -> bool {
        self.pools.iter().all(|pool| pool.classes.iter().all(ClassCapacity::is_sound))
    }
}

/// The component-wise minimum.
pub(super) fn least(a: &Quantity, b: &Quantity) -> Quantity {
    Quantity {
        cpu_milli: a.cpu_milli.min(b.cpu_milli),
        memory_bytes: a.memory_bytes.min(b.memory_bytes),
        storage_bytes: a.storage_bytes.min(b.storage_bytes),
        chip_milli: a.chip_milli.min(b.chip_milli),
    }
}

/// Clamps a server's size so that the total over `servers` cannot overflow. Platforms may report unlimited storage as
/// `u64::MAX`.
fn countable(server: &Quantity, servers: u32) -> Quantity {
    let most = u64::MAX / u64::from(servers.max(1));
    Quantity {
        cpu_milli: server.cpu_milli.min(most),
        memory_bytes: server.memory_bytes.min(most),
        storage_bytes: server.storage_bytes.min(most),
        // Lower limit, because chips are also multiplied by request counts.
        chip_milli: server.chip_milli.min(u64::from(u32::MAX)),
    }
}

#[cfg(test)]
mod tests;
