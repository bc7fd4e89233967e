//! Free capacity of a class of identical servers. Servers with equal free capacity form a group, so a search visits a
//! few groups instead of thousands of servers.

use super::chips::{ChipSet, ServerFree, WHOLE};
use super::fragments::Shapes;
use super::outlook::Outlook;
use crate::negotiation::amount::total_of;
use crate::negotiation::shape::steps;
use cpi::resource::{ChipModel, Quantity};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

/// The servers of a class.
#[derive(Debug, Clone)]
pub struct ClassCapacity {
    per_server: Quantity,
    chip: Option<ChipModel>,
    servers: Vec<ServerFree>,
    groups: BTreeMap<ServerFree, Group>,
    sum: Quantity,
    /// Servers that keep their allocations and get no new ones. They are in no group.
    closed: BTreeSet<u32>,
    /// The number of chips that are out of service, by server. Groups do not count them.
    withheld: BTreeMap<u32, u32>,
}

/// Servers with equal free capacity, and values cached for the current task shapes.
#[derive(Debug, Clone, Default)]
struct Group {
    servers: BTreeSet<u32>,
    unusable: OnceLock<u64>,
    costs: OnceLock<Vec<Option<Cost>>>,
}

/// The server and chips selected for a need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pick {
    /// The server.
    pub server: u32,
    /// Its chips.
    pub chips: ChipSet,
    /// Added fragmentation, in units of 1/1,024 of a thousandth of a chip.
    pub fragmentation: i64,
    /// The key by which placements are compared.
    pub cost: Cost,
}

/// The cost of a placement; lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cost {
    /// Added fragmentation, in steps.
    pub steps: i64,
    /// Capacity left on the server, in permille of its size: the sum of chips, cores, memory and three times the
    /// stranded chips (those without enough cores or memory).
    pub left: u64,
}

impl ClassCapacity {
    /// `servers` empty servers with this chip.
    pub fn empty(per_server: Quantity, servers: u32, chip: Option<ChipModel>) -> Self {
        let free = ServerFree::empty(&per_server);
        let mut groups = BTreeMap::new();
        if servers > 0 {
            groups.insert(free.shape(), Group { servers: (0..servers).collect(), ..Group::default() });
        }
        Self {
            per_server,
            chip,
            servers: vec![free; servers as usize],
            groups,
            sum: total_of(&per_server, servers),
            closed: BTreeSet::new(),
            withheld: BTreeMap::new(),
        }
    }

    /// Replaces the set of closed servers.
    pub fn close(&mut self, closed: BTreeSet<u32>) {
        if closed != self.closed {
            self.closed = closed;
            self.regroup();
        }
    }

    /// Replaces the numbers of chips that are out of service. Allocations stay.
    pub fn withhold(&mut self, withheld: BTreeMap<u32, u32>) {
        if withheld != self.withheld {
            self.withheld = withheld;
            self.regroup();
        }
    }

    fn regroup(&mut self) {
        self.groups.clear();
        for (server, free) in (0..).zip(&self.servers).filter(|(server, _)| !self.closed.contains(server)) {
            let shape = free.shape_without(self.withheld.get(&server).copied().unwrap_or(0));
            self.groups.entry(shape).or_default().servers.insert(server);
        }
    }

    /// The number of servers that are not closed.
    pub fn open_servers(&self) -> u32 {
        self.servers.len() as u32 - self.closed.range(..self.servers.len() as u32).count() as u32
    }

    /// Total free capacity of the open servers.
    pub fn sum(&self) -> Quantity {
        let closed = self.closed.iter().filter_map(|server| self.servers.get(*server as usize));
        let mut sum = closed.fold(self.sum, |sum, free| sum.checked_sub(&free.sum).unwrap_or_default());
        for (server, withheld) in self.withheld.iter().filter(|(server, _)| !self.closed.contains(server)) {
            if let Some(free) = self.servers.get(*server as usize) {
                sum.chip_milli -= free.sum.chip_milli - free.shape_without(*withheld).sum.chip_milli;
            }
        }
        sum
    }

    /// Total capacity that is not allocated, including that of closed servers.
    pub fn unallocated(&self) -> Quantity {
        self.sum
    }

    /// The largest fit on any one server, comparing chips, then cores, then memory.
    pub fn largest(&self) -> Quantity {
        let largest = self.groups.keys().map(ServerFree::largest);
        largest.max_by_key(|q| (q.chip_milli, q.cpu_milli, q.memory_bytes)).unwrap_or_default()
    }

    /// Two bitmaps. In the first, bit n means that some server has n whole chips free (bit 31: 31 or more). In the
    /// second, bit n means that some chip has at least n and fewer than n + 1 tenths free.
    pub fn chips_free(&self) -> (u32, u16) {
        let (mut wholes, mut parts) = (0, 0);
        for shape in self.groups.keys().filter(|shape| shape.sum.cpu_milli > 0 && shape.sum.memory_bytes > 0) {
            let whole = shape.chips.iter().filter(|free| **free == WHOLE).count();
            wholes |= 1 << whole.min(31);
            for part in shape.chips.iter().filter(|free| (1..WHOLE).contains(*free)) {
                parts |= 1 << (part / 100);
            }
        }
        (wholes, parts)
    }

    /// The placement of `need` that adds the least fragmentation for `shapes`. Ties go to the tightest fit.
    pub fn best(&self, need: &Quantity, shapes: &Shapes, allowed: &dyn Fn(u32) -> bool) -> Option<Pick> {
        let mut best: Option<(Cost, i64, u32, Option<u16>)> = None;
        for (shape, group) in &self.groups {
            if let Some((cost, added, part)) = self.cost(shape, group, need, shapes)
                && best.as_ref().is_none_or(|(least, ..)| cost < *least)
                && let Some(server) = group.servers.iter().find(|server| allowed(**server))
            {
                best = Some((cost, added, *server, part));
            }
        }
        let (cost, fragmentation, server, part) = best?;
        let free = &self.servers[server as usize];
        let at = part.and_then(|part| free.chips.iter().position(|chip| *chip == part));
        Some(Pick { server, chips: free.choose(need.chip_milli, at)?, fragmentation, cost })
    }

    /// Placements of `need` on `count` distinct servers, cheapest first. `None` if too few servers fit.
    pub fn best_apart(
        &self,
        need: &Quantity,
        shapes: &Shapes,
        count: u32,
        allowed: &dyn Fn(u32) -> bool,
    ) -> Option<Vec<Pick>> {
        let fitting = self.groups.iter().filter_map(|(shape, group)| {
            let (cost, fragmentation, part) = self.cost(shape, group, need, shapes)?;
            Some((cost, fragmentation, part, group))
        });
        let mut fitting: Vec<(Cost, i64, Option<u16>, &Group)> = fitting.collect();
        fitting.sort_by_key(|(cost, ..)| *cost);
        let mut picks = Vec::with_capacity(count as usize);
        for (cost, fragmentation, part, group) in fitting {
            for &server in group.servers.iter().filter(|server| allowed(**server)).take(count as usize - picks.len()) {
                let free = &self.servers[server as usize];
                let at = part.and_then(|part| free.chips.iter().position(|chip| *chip == part));
                picks.push(Pick { server, chips: free.choose(need.chip_milli, at)?, fragmentation, cost });
            }
        }
        (picks.len() == count as usize).then_some(picks)
    }

    /// A copy of an open server's free capacity.
    pub fn outlook(&self, server: u32) -> Option<Outlook> {
        let free = self.servers.get(server as usize).filter(|_| !self.closed.contains(&server))?.clone();
        Some(Outlook { free, withheld: self.withheld.get(&server).copied().unwrap_or(0) })
    }

    /// The chips that `need` would take on `server`. `None` if it does not fit or the server does not exist.
    pub fn chips_on(&self, server: u32, need: &Quantity) -> Option<ChipSet> {
        let free = self.servers.get(server as usize).filter(|free| free.sum.fits(need))?;
        free.choose(need.chip_milli, None)
    }

    /// The cost of the best placement for each of `shapes`, in order. Costs are cached per group, so
    /// [`Self::forget_costs`] must be called when the shapes change.
    pub fn costs(&self, shapes: &Shapes) -> Vec<Option<Cost>> {
        let mut least: Vec<Option<Cost>> = shapes.iter().map(|_| None).collect();
        for (free, group) in &self.groups {
            let costs = group.costs.get_or_init(|| {
                let cost = |(shape, need): (&crate::negotiation::shape::Shape, &Quantity)| {
                    let (cost, ..) = self.cost(free, group, need, shapes)?;
                    shape.runs_on(self.chip.as_ref()).then_some(cost)
                };
                shapes.iter().map(cost).collect()
            });
            for (least, cost) in least.iter_mut().zip(costs) {
                *least = match (*least, *cost) {
                    (Some(a), Some(b)) => Some(a.min(b)),
                    (a, b) => a.or(b),
                };
            }
        }
        least
    }

    /// Invalidates the values cached for the current shapes.
    pub fn forget_costs(&mut self) {
        for group in self.groups.values_mut() {
            group.costs = OnceLock::new();
            group.unusable = OnceLock::new();
        }
    }

    /// The cost of `need` on a server of this group, the unrounded fragmentation, and the free thousandths of the chip
    /// that takes the fraction. `None` if it does not fit.
    fn cost(
        &self,
        free: &ServerFree,
        group: &Group,
        need: &Quantity,
        shapes: &Shapes,
    ) -> Option<(Cost, i64, Option<u16>)> {
        if !free.largest().fits(need) {
            return None;
        }
        let (stranded, left) = left_behind(&self.per_server, &free.sum, need);
        if self.per_server.chip_milli == 0 || shapes.is_empty() {
            // With no known shapes, treat chips that lack cores or memory as unusable.
            let part = parts_to_try(free, need).last()?;
            let at = part.and_then(|part| free.chips.iter().position(|chip| *chip == part));
            free.choose(need.chip_milli, at)?;
            return Some((Cost { steps: 0, left: stranded * 10_000 + left }, 0, part));
        }
        let before = *group.unusable.get_or_init(|| shapes.unusable(free, self.chip.as_ref()));
        let mut best: Option<(i64, Option<u16>)> = None;
        for part in parts_to_try(free, need) {
            let at = part.and_then(|part| free.chips.iter().position(|chip| *chip == part));
            let Some(chips) = free.choose(need.chip_milli, at) else { continue };
            let mut after = free.clone();
            if !after.take(need, chips) {
                continue;
            }
            let added = shapes.added(before, shapes.unusable(&after, self.chip.as_ref()));
            if best.is_none_or(|(least, _)| added < least) {
                best = Some((added, part));
            }
        }
        let (added, part) = best?;
        Some((Cost { steps: steps(added), left }, added, part))
    }

    /// Allocates `need` on a server. Returns false if it does not fit or the server does not exist.
    pub fn take(&mut self, server: u32, need: &Quantity, chips: ChipSet) -> bool {
        self.change(server, |free| free.take(need, chips))
    }

    /// Releases an allocation made by `take`.
    pub fn give_back(&mut self, server: u32, need: &Quantity, chips: ChipSet) {
        self.change(server, |free| {
            free.give_back(need, chips);
            true
        });
    }

    fn change(&mut self, server: u32, change: impl FnOnce(&mut ServerFree) -> bool) -> bool {
        let Some(free) = self.servers.get_mut(server as usize) else { return false };
        let withheld = self.withheld.get(&server).copied().unwrap_or(0);
        let (old, before) = (free.shape_without(withheld), free.sum);
        if !change(free) {
            return false;
        }
        let (new, after) = (free.shape_without(withheld), free.sum);
        let without = self.sum.checked_sub(&before).expect("the sum of all servers covers each of them");
        self.sum = without.saturating_add(&after);
        if let Some(group) = self.groups.get_mut(&old) {
            group.servers.remove(&server);
            if group.servers.is_empty() {
                self.groups.remove(&old);
            }
        }
        if !self.closed.contains(&server) {
            self.groups.entry(new).or_default().servers.insert(server);
        }
        true
    }

    /// Checks the invariant: no server is overcommitted and the totals match.
    pub fn is_sound(&self) -> bool {
        let sum = self.servers.iter().fold(Quantity::default(), |sum, free| sum.saturating_add(&free.sum));
        let chips = |free: &ServerFree| free.chips.iter().map(|chip| u64::from(*chip)).sum::<u64>();
        sum == self.sum
            && self.servers.iter().all(|free| {
                self.per_server.fits(&free.sum) && (free.chips.is_empty() || chips(free) == free.sum.chip_milli)
            })
    }
}

/// The distinct free amounts of the chips that could take the fractional part of `need`.
fn parts_to_try(shape: &ServerFree, need: &Quantity) -> impl Iterator<Item = Option<u16>> {
    let rest = (need.chip_milli % u64::from(WHOLE)) as u16;
    let chips = if rest == 0 { &[][..] } else { &shape.chips[..] };
    let distinct = chips.chunk_by(u16::eq).map(|equal| equal[0]);
    distinct.filter(move |free| *free >= rest).map(Some).chain(chips.is_empty().then_some(None))
}

/// Scores the capacity left after placing `need`: stranded chips, and the value for `Cost::left`.
fn left_behind(server: &Quantity, free: &Quantity, need: &Quantity) -> (u64, u64) {
    let Some(left) = free.checked_sub(need) else { return (u64::MAX, u64::MAX) };
    let share =
        |part: u64, whole: u64| if whole == 0 { 0 } else { (u128::from(part) * 1000 / u128::from(whole)) as u64 };
    let chips = share(left.chip_milli, server.chip_milli);
    let cpu = share(left.cpu_milli, server.cpu_milli);
    let memory = share(left.memory_bytes, server.memory_bytes);
    let stranded = chips.saturating_sub(cpu.min(memory));
    (stranded, 3 * stranded + chips + cpu + memory)
}
