//! Anti-affinity between runs that use their machine's network, and could therefore reach each other's ports.
//!
//! On a worker, the region's own tasks have the machine's network. A guest has it only if it has ranks, or takes all of
//! the machine's cores or chips. Such runs share a server only if they have the same [`PortOwner`]. Every other guest
//! has a network of its own, and may run beside any of them.

use super::room::{Claim, servers_of};
use super::{Place, Way};
use crate::admission::Guest;
use crate::negotiation::amount::share_of;
use crate::negotiation::provider::Provider;
use crate::negotiation::provider::lease::Lease;
use cpi::ids::MemberId;
use cpi::resource::Quantity;
use std::collections::BTreeSet;

/// Whose ports a run opens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::negotiation::provider) enum PortOwner {
    /// This region's.
    #[default]
    Site,
    /// A user of another region. The holder of the task is part of it, because any member can claim any pseudonym.
    Guest { holder: MemberId, guest: Guest },
}

impl PortOwner {
    pub fn of(me: MemberId, holder: MemberId, guest: Guest) -> Self {
        if holder == me && guest.origin == me { Self::Site } else { Self::Guest { holder, guest } }
    }
}

/// Whether two runs must not share a server. `None` is a run with a network of its own.
pub(in crate::negotiation::provider) fn clash(one: Option<PortOwner>, other: Option<PortOwner>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

impl Provider {
    /// `owner`, if a run of this shape has the machine's network in a pool that keeps such runs apart.
    pub(in crate::negotiation::provider) fn open_ports(
        &self,
        owner: PortOwner,
        place: Place,
        each: &Quantity,
        ranks: usize,
    ) -> Option<PortOwner> {
        let pool = self.capacity.pool(place.0);
        let is_whole = each.takes_whole(&pool.classes[usize::from(place.1)].per_server);
        let has_host_network = owner == PortOwner::Site || ranks > 1 || is_whole;

        let separates = || self.restrictions.limits.get(&pool.name).is_some_and(|limits| limits.separates_ports);
        (has_host_network && separates()).then_some(owner)
    }

    pub(super) fn ports_of_claim(&self, claim: &Claim, way: &Way) -> Option<PortOwner> {
        self.open_ports(claim.span.owner, way.place, &way.each, way.ranks as usize)
    }

    pub(in crate::negotiation::provider) fn ports_of_lease(&self, lease: &Lease, place: Place) -> Option<PortOwner> {
        self.open_ports(lease.span.owner, place, &lease.record.each(), 1 + lease.record.seats.others.len())
    }

    /// Whether a task has a network of its own, and leaves enough room for one that needs the machines' network.
    pub(super) fn passes_by(&self, (claim, way): (&Claim, &Way), (other, wanted): (&Claim, &Way)) -> bool {
        let (pool, class) = way.place;
        let both = way.each.saturating_add(&wanted.each);
        let servers = 0..self.capacity.pool(pool).classes[usize::from(class)].servers;

        self.ports_of_claim(claim, way).is_none()
            && self.ports_of_claim(other, wanted).is_some()
            && servers.filter(|server| self.has_free(way.place, *server, &both)).count() >= wanted.ranks as usize
    }

    /// Whether another owner has ports on one of the servers of `lease`.
    pub(in crate::negotiation::provider) fn meets_other_owner(&self, lease: &Lease) -> bool {
        self.capacity.find(&lease.record.target).is_some_and(|place| {
            let taken = self.servers_of_other_owners(place, self.ports_of_lease(lease, place), |_| false);
            lease.record.servers().any(|server| taken.contains(&server))
        })
    }

    /// The servers on which a run that opens `ports` would meet another owner. Leases for which `gives_way` holds do
    /// not count.
    pub(super) fn servers_of_other_owners(
        &self,
        place: Place,
        ports: Option<PortOwner>,
        gives_way: impl Fn(&Lease) -> bool,
    ) -> BTreeSet<u32> {
        let mut servers = BTreeSet::new();
        if ports.is_none() {
            return servers;
        }

        for lease in self.leases.values().filter(|lease| Some(lease.span.owner) != ports) {
            let is_here = lease.slot.is_some_and(|slot| (slot.pool, slot.class) == place);
            if !is_here || gives_way(lease) || !clash(ports, self.ports_of_lease(lease, place)) {
                continue;
            }
            match &lease.left {
                Some(left) => servers.extend(left.iter().map(|slot| slot.server)),
                None => servers.extend(lease.record.servers()),
            }
        }

        let holds = self.holds.values().map(|hold| (hold.slot, &hold.others, &hold.offer.quantity, &hold.span));
        let calls = self.calendar.calls.values().map(|call| (call.slot, &call.others, &call.quantity, &call.span));
        for (slot, others, quantity, span) in holds.chain(calls).filter(|(slot, ..)| (slot.pool, slot.class) == place) {
            let ranks = 1 + others.len();
            if clash(ports, self.open_ports(span.owner, place, &share_of(quantity, ranks as u32), ranks)) {
                servers.extend(servers_of(slot, others));
            }
        }
        servers
    }
}
