//! Keeps the servers of an interrupted gang for its next run, and adds the next free ones in place of those it lost.
//!
//! Unlike a reservation, this allows no backfill, because a lost server may return at any moment. Nothing is allocated
//! or charged. Each change is stored, so a restart gives nothing away.

use super::{Claim, Place};
use crate::negotiation::continuation::{KeptServers, WaitingGang};
use crate::negotiation::message::Attempt;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::provider::{Due, Provider};
use crate::negotiation::record::Record;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::{MemberId, TaskId};
use cpi::resource::Quantity;
use std::collections::{BTreeMap, BTreeSet};

/// Servers are kept for a tenth of the run's time limit, within these bounds in ms: from a reboot to a typical repair.
const KEEP_MS_MIN: u64 = 30 * 60_000;
const KEEP_MS_MAX: u64 = 24 * 3_600_000;
const KEEP_DIVISOR: u64 = 10;
/// They are released if the origin does not ask for them for this long, in ms. It covers a reboot of the origin.
const SILENCE_MS: u64 = 15 * 60_000;
/// After this long, in ms, spot tasks and gangs that have waited longer may use them. Otherwise two gangs that each lack
/// a server could block each other.
const EXCLUSIVE_MS: u64 = 15 * 60_000;

/// A waiting gang, and when its servers are released at the latest.
#[derive(Debug)]
pub(super) struct GangWait {
    pub gang: WaitingGang,
    until: Monotonic,
}

impl Provider {
    /// Keeps the servers of a run that is ending, if it is a gang's. Its origin releases them unless it continues.
    pub(in crate::negotiation::provider) fn keep_servers(&mut self, now: Now, run: Attempt) {
        let Some(lease) = self.leases.get(&run) else { return };
        let record = &lease.record;

        if record.seats.others.is_empty() {
            return;
        }

        // A run that does not start earns no more time than its predecessor had left.
        let until = match lease.kept_until {
            _ if lease.running || lease.is_restored => {
                now.mono.plus_ms((lease.span.limit_ms / KEEP_DIVISOR).clamp(KEEP_MS_MIN, KEEP_MS_MAX))
            }
            Some(until) if until > now.mono => until,
            _ => return,
        };
        let kept = KeptServers {
            run,
            target: record.target.clone(),
            servers: record.servers().collect(),
            each: record.each(),
            ranks: record.servers().count() as u32,
            booking: lease.span.booking,
            for_ms: until.since_ms(now.mono),
        };
        self.begin_keeping(now, record.origin, kept);
    }

    fn begin_keeping(&mut self, now: Now, origin: MemberId, kept: KeptServers) {
        self.calendar.unstored_gangs.insert(kept.run.task);
        self.insert_gang(now, WaitingGang { origin, kept, since: now.wall });
    }

    fn insert_gang(&mut self, now: Now, gang: WaitingGang) {
        let task = gang.kept.run.task;
        let left_ms = gang.kept.for_ms.min(KEEP_MS_MAX).saturating_sub(gang.waited_ms(now.wall));
        let until = now.mono.plus_ms(left_ms);

        self.calendar.gangs.insert(task, GangWait { gang, until });
        self.timers.arm(Due::Kept(task), until.min(now.mono.plus_ms(SILENCE_MS)));
        self.changes += 1;
    }

    /// Keeps the servers that an earlier incarnation kept, for the rest of their time.
    pub(in crate::negotiation::provider) fn restore_gangs(&mut self, now: Now, gangs: Vec<WaitingGang>) {
        for gang in gangs {
            self.insert_gang(now, gang);
        }
    }

    /// Requests a persist of the gangs that have changed. Call it after each input.
    pub(in crate::negotiation) fn store_gangs(&mut self, out: &mut Outbox) {
        if self.calendar.unstored_gangs.is_empty() {
            return;
        }

        let mut records = Vec::new();
        for task in std::mem::take(&mut self.calendar.unstored_gangs) {
            let gang = self.calendar.gangs.get(&task).map(|wait| Box::new(wait.gang.clone()));
            records.push(Record::KeptServers(task, gang));
        }
        out.keep(records);
    }

    /// Handles the notice that a task still waits. Shortly after a start from a backup, that restores its servers.
    pub(in crate::negotiation) fn renew_kept(&mut self, now: Now, from: MemberId, kept: KeptServers) {
        let task = kept.run.task;
        if let Some(GangWait { gang, until }) = self.calendar.gangs.get_mut(&task) {
            if gang.kept.run == kept.run {
                // Another custodian may have adopted the task.
                if std::mem::replace(&mut gang.origin, from) != from {
                    self.calendar.unstored_gangs.insert(task);
                }
                self.timers.arm(Due::Kept(task), now.mono.plus_ms(SILENCE_MS).min(*until));
            }
            return;
        }

        let has_restarted = self.calendar.restored_at.is_some_and(|at| now.mono.since_ms(at) < SILENCE_MS);
        if has_restarted && kept.is_bounded() && self.check_origin(from).is_ok() && !self.has_allocation(task) {
            self.begin_keeping(now, from, kept);
        }
    }

    /// Handles the notice that the servers of `run` are no longer wanted.
    pub(in crate::negotiation) fn release_kept(&mut self, from: MemberId, run: Attempt) {
        if self.calendar.gangs.get(&run.task).is_some_and(|wait| wait.gang.origin == from && wait.gang.kept.run == run)
        {
            self.end_keeping(run.task);
        }
    }

    pub(in crate::negotiation::provider) fn end_keeping(&mut self, task: TaskId) {
        if self.calendar.gangs.remove(&task).is_some() {
            self.calendar.unstored_gangs.insert(task);
            self.timers.disarm(Due::Kept(task));
            self.changes += 1;
        }
    }

    /// The servers that are kept for a task, and until when.
    pub(in crate::negotiation::provider) fn kept_for(&self, task: TaskId) -> Option<(&KeptServers, Monotonic)> {
        self.calendar.gangs.get(&task).map(|wait| (&wait.gang.kept, wait.until))
    }

    fn gangs_waiting_in(&self, place: Place) -> impl Iterator<Item = &WaitingGang> {
        let gangs = self.calendar.gangs.values().map(|wait| &wait.gang);
        gangs.filter(move |gang| self.capacity.find(&gang.kept.target) == Some(place))
    }

    /// The servers that a task keeps in a class. If there are any, it goes ahead of the queue there.
    pub(in crate::negotiation::provider) fn own_kept(&self, task: TaskId, place: Place) -> Option<&BTreeSet<u32>> {
        let (kept, _) = self.kept_for(task)?;
        (self.capacity.find(&kept.target) == Some(place)).then_some(&kept.servers)
    }

    /// Whether a server is kept for a gang without a booking, and so cannot be sold.
    pub(super) fn is_kept_unbooked(&self, place: Place, server: u32) -> bool {
        self.gangs_waiting_in(place).any(|gang| gang.kept.booking.is_none() && gang.kept.servers.contains(&server))
    }

    /// The room on each server that a task must leave to waiting gangs.
    pub(super) fn kept_from(&self, claim: &Claim, place: Place) -> BTreeMap<u32, Quantity> {
        let own = self.calendar.gangs.get(&claim.task).map(|wait| &wait.gang);
        let mut room = BTreeMap::<u32, Quantity>::new();

        for gang in self.gangs_waiting_in(place).filter(|gang| gang.kept.run.task != claim.task) {
            let is_senior = own.is_some_and(|own| (own.since, claim.task) < (gang.since, gang.kept.run.task));
            let may_borrow = (is_senior || claim.is_preemptible) && gang.waited_ms(claim.now.wall) >= EXCLUSIVE_MS;
            // A booking's servers are its buyer's, whoever ran there before.
            if may_borrow || (claim.span.booking.is_some() && claim.span.booking != gang.kept.booking) {
                continue;
            }
            for server in &gang.kept.servers {
                let sum = room.entry(*server).or_default();
                *sum = sum.saturating_add(&gang.kept.each);
            }
        }

        room.retain(|server, _| !self.own_kept(claim.task, place).is_some_and(|own| own.contains(server)));
        room
    }

    /// Whether a server is in service and has `size` free.
    pub(super) fn has_free(&self, place: Place, server: u32, size: &Quantity) -> bool {
        self.capacity.outlook(place.0, place.1, server).is_some_and(|outlook| outlook.fits(size))
    }

    fn has_allocation(&self, task: TaskId) -> bool {
        self.calendar.calls.contains_key(&task)
            || self.holds.keys().any(|attempt| attempt.task == task)
            || self.leases_of(task).any(|lease| lease.slot.is_some())
    }

    /// Gives free servers to the gangs that lack some, the longest waiting first. Call it after each input.
    pub(in crate::negotiation) fn assign_spares(&mut self, now: Now) {
        if self.calendar.gangs.is_empty() || self.calendar.spares_changes == self.changes {
            return;
        }
        self.calendar.spares_changes = self.changes;

        let order: BTreeSet<_> = self.calendar.gangs.iter().map(|(task, wait)| (wait.gang.since, *task)).collect();
        for (_, task) in order {
            if let Some(servers) = self.with_spares(now, task)
                && let Some(wait) = self.calendar.gangs.get_mut(&task)
                && wait.gang.kept.servers != servers
            {
                wait.gang.kept.servers = servers;
                self.calendar.unstored_gangs.insert(task);
            }
        }
    }

    /// A gang's servers with spares in place of those that it cannot use, if it lacks any.
    fn with_spares(&self, now: Now, task: TaskId) -> Option<BTreeSet<u32>> {
        let (kept, _) = self.kept_for(task).filter(|_| !self.has_allocation(task))?;
        let place = self.capacity.find(&kept.target)?;
        let is_usable =
            |server: &u32| self.has_free(place, *server, &kept.each) && !self.is_suspect(task, place, *server);

        let (usable, lost): (Vec<u32>, Vec<u32>) = kept.servers.iter().copied().partition(is_usable);
        if usable.len() >= kept.ranks as usize {
            return None;
        }

        let mut taken: BTreeSet<u32> =
            self.gangs_waiting_in(place).flat_map(|gang| &gang.kept.servers).copied().collect();
        let sold = self.bookings_in(place).filter(|it| Some(it.id) != kept.booking && !it.is_over(now.wall));
        taken.extend(sold.flat_map(|booking| &booking.servers));

        let domains = self.domains(place, kept.ranks).unwrap_or_default();
        let domain = domains.iter().find(|domain| !domain.is_disjoint(&kept.servers));
        let spares = (0..self.capacity.pool(place.0).classes[usize::from(place.1)].servers)
            .filter(|server| !taken.contains(server) && domain.is_none_or(|domain| domain.contains(server)))
            .filter(is_usable);

        // A lost server stays until it is replaced, since it may return first.
        Some(usable.into_iter().chain(spares).chain(lost).take(kept.ranks as usize).collect())
    }
}
