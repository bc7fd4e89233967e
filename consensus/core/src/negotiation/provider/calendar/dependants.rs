//! What depends on each server: lasting volumes, the tasks that wait for them, and bookings.

use super::{Claim, Place};
use crate::negotiation::booking::Booking;
use crate::negotiation::provider::Provider;
use crate::negotiation::target::Target;
use crate::negotiation::volumes::{HostKey, host_key};
use cpi::ids::{MemberId, TaskId};
use std::collections::{BTreeMap, BTreeSet};

/// How well a server suits a booking; the best is first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Suitability {
    /// A task of the booking waits for its volumes there.
    Needed,
    Plain,
    /// Tasks outside the booking could not reach the volumes there.
    HasBuyersVolumes,
    HasOthersVolumes,
    /// A task outside the booking waits for its volumes there.
    NeededByOthers,
    OutOfService,
}

impl Provider {
    fn server_of_worker(&self, host: HostKey) -> Option<(Place, u32)> {
        let (pool, class, server) = self.hosts.workers.get(&host)?;
        Some((self.place_of(pool, class)?, *server))
    }

    /// The servers of a class that are not [`Suitability::Plain`] for a booking because of volumes.
    pub(super) fn suitabilities(&self, place: Place, booking: TaskId, buyer: MemberId) -> BTreeMap<u32, Suitability> {
        let server_here = |host| self.server_of_worker(host).filter(|(at, _)| *at == place).map(|(_, server)| server);
        let mut found = BTreeMap::new();

        for (name, owners) in &self.hosts.volume_owners {
            let suitability =
                if owners.contains(&buyer) { Suitability::HasBuyersVolumes } else { Suitability::HasOthersVolumes };
            found.extend(server_here(host_key(name)).map(|server| (server, suitability)));
        }

        for listed in self.calendar.listed.values() {
            let Some(server) = listed.claim.host.and_then(server_here) else { continue };
            if listed.claim.span.booking == Some(booking) {
                found.insert(server, Suitability::Needed);
            } else if found.get(&server) != Some(&Suitability::Needed) {
                found.insert(server, Suitability::NeededByOthers);
            }
        }
        found
    }

    /// Whether a task waits for a booking, and could use any server of it.
    pub(super) fn is_awaited(&self, booking: &Booking) -> bool {
        let mut claims = self.calendar.listed.values().map(|listed| &listed.claim);
        claims.any(|claim| claim.span.booking == Some(booking.id) && claim.host.is_none())
            || self.calendar.gangs.values().any(|wait| wait.gang.kept.booking == Some(booking.id))
    }

    /// Completes the sentence "the worker that has the task's volumes ...".
    pub(super) fn host_obstacle(&self, host: HostKey, claim: &Claim) -> &'static str {
        let Some((place, server)) = self.server_of_worker(host) else { return "is not in the pool" };

        if self.capacity.outlook(place.0, place.1, server).is_none() {
            "is out of service"
        } else if !self.is_booked_away(place, server, claim) {
            "has no room for it now"
        } else if claim.span.booking.is_some() {
            "is not in the task's booking, which moves there once it is free"
        } else {
            "is booked; the booking moves once it is idle there and another server is free"
        }
    }

    /// The name of the worker that is this server.
    pub fn worker_name(&self, pool: &str, class: &str, server: u32) -> Option<String> {
        self.hosts.names.get(&(pool.to_owned(), class.to_owned(), server)).cloned()
    }

    /// Whether a worker takes work; `None` if no pool has it.
    pub fn is_worker_open(&self, name: &str) -> Option<bool> {
        let (place, server) = self.server_of_worker(host_key(name))?;
        Some(self.capacity.outlook(place.0, place.1, server).is_some())
    }

    /// The names of a booking's workers.
    pub fn workers_of(&self, booking: &Booking) -> Vec<String> {
        booking.servers.iter().filter_map(|server| self.worker_name(&booking.pool, &booking.class, *server)).collect()
    }

    /// The names of the workers that are sold, now or later.
    pub fn booked_workers(&self) -> BTreeSet<String> {
        self.calendar.bookings.values().flat_map(|booking| self.workers_of(booking)).collect()
    }

    /// The tasks that wait here, each with its origin and the server classes that could run it.
    pub fn waiting_tasks(&self) -> BTreeMap<TaskId, (MemberId, Vec<Target>)> {
        let target_of = |place: Place| {
            let pool = self.capacity.pool(place.0);
            let class = pool.classes[usize::from(place.1)].name.as_str().into();
            Target { variant: 0, pool: pool.name.as_str().into(), class }
        };

        let mut waiting = BTreeMap::new();
        for (task, wait) in &self.calendar.gangs {
            waiting.insert(*task, (wait.gang.origin, vec![wait.gang.kept.target.clone()]));
        }
        for (task, listed) in &self.calendar.listed {
            waiting.insert(*task, (listed.claim.origin, listed.ways.iter().map(|way| target_of(way.place)).collect()));
        }
        waiting
    }
}
