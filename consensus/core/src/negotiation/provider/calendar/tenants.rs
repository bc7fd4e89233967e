//! When the present allocations end, at the latest and most likely, and when servers therefore become free.

use super::{Claim, Place, PortOwner, Way, clash};
use crate::admission::ReplicaGroup;
use crate::negotiation::amount::share_of;
use crate::negotiation::capacity::{ChipSet, Seat, Slot};
use crate::negotiation::cost::RunTime;
use crate::negotiation::document::read_document;
use crate::negotiation::facts::LeaseFacts;
use crate::negotiation::need::Need;
use crate::negotiation::provider::Provider;
use crate::negotiation::provider::lease::Lease;
use crate::negotiation::queueing::QueueTerms;
use crate::negotiation::share::cost;
use crate::negotiation::target::Target;
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::ids::TaskId;
use cpi::resource::Quantity;

/// The time allowed from a lease to the start of its program, apart from inputs, in ms.
const START_MS: u64 = 10_000;
/// The assumed rate at which inputs arrive from another region, in bytes per ms (100 Mbit/s).
const INPUT_BYTES_PER_MS: u64 = 12_500;
/// Time constant with which a class forgets its past run times, in ms.
const TURNOVER_MS: u128 = 7 * 24 * 3_600_000;
/// How long a run may be granted after it was admitted, which may delay a reservation, in ms.
const SLACK_MS: u64 = 70_000;

/// How long a run occupies its servers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Span {
    /// From the lease to the start of the program.
    pub(super) lead_ms: u64,
    /// From there to the end at the latest, of which the last `stop_ms` are for stopping.
    pub(super) limit_ms: u64,
    pub(super) stop_ms: u64,
    pub(super) likely_ms: u64,
    /// The booking that it runs on.
    pub booking: Option<TaskId>,
    /// Whether the run can be stopped for another.
    pub(super) is_preemptible: bool,
    /// The replicas that it keeps apart from.
    pub(super) group: Option<ReplicaGroup>,
    /// Whose ports it opens, if it gets its machines' network.
    pub(in crate::negotiation::provider) owner: PortOwner,
}

impl Span {
    pub(super) fn of(need: &Need, terms: Option<&QueueTerms>, is_local: bool) -> Self {
        let stop_ms = terms.map_or_else(|| RunTime::by_default(need).stop_ms, |terms| terms.stop_ms);
        Self {
            lead_ms: START_MS + if is_local { 0 } else { need.input_bytes / INPUT_BYTES_PER_MS },
            limit_ms: need.max_runtime_ms.saturating_add(stop_ms),
            stop_ms,
            booking: terms.and_then(|terms| terms.booking),
            likely_ms: terms.map_or(need.max_runtime_ms / 2, |terms| terms.predicted_ms.min(need.max_runtime_ms)),
            is_preemptible: false,
            group: None,
            owner: PortOwner::Site,
        }
    }

    /// What is left at `now` of a run that was granted before this node started.
    pub(in crate::negotiation::provider) fn restored(
        now: Now,
        document: &[u8],
        facts: &LeaseFacts,
        owner: PortOwner,
    ) -> Self {
        let mut time = read_document(document).map(|task| RunTime::of(&task)).unwrap_or_default();
        time.limit_ms = facts.limit_ms.unwrap_or(time.limit_ms);
        let start = facts.run_start.unwrap_or(now.wall);
        let limit_ms = start.0.saturating_add(time.total_ms()).saturating_sub(now.wall.0);
        Self {
            lead_ms: 0,
            limit_ms,
            stop_ms: time.stop_ms,
            likely_ms: limit_ms / 2,
            is_preemptible: false,
            booking: facts.booking,
            group: facts.profile.kind.replica_group(),
            owner,
        }
    }

    /// Adds time that the run is expected to use.
    pub(in crate::negotiation::provider) fn lengthen(&mut self, added_ms: u64) {
        self.likely_ms = self.limit_ms.saturating_add(added_ms / 2);
        self.limit_ms = self.limit_ms.saturating_add(added_ms);
    }

    /// When a program that is ordered to start `now` is expected to run.
    pub(in crate::negotiation::provider) fn start(&self, now: Now) -> Timestamp {
        Timestamp(now.wall.0.saturating_add(self.lead_ms))
    }
}

/// An allocation on one server.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tenant {
    pub server: u32,
    pub end: Monotonic,
    pub likely_end: Monotonic,
    /// Whether `end` moves with time, as that of a run which starts late or exceeds its limit.
    pub is_slipping: bool,
    /// Whether it ends with a booking at the latest.
    pub is_booked: bool,
    pub each: Quantity,
    pub chips: ChipSet,
    pub ports: Option<PortOwner>,
}

/// The typical run time in a server class: the mean of recent runs, each weighted by the work that it did.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Turnover {
    mean_ms: u64,
    work: u128,
    at: Monotonic,
}

/// The latest and the likely end of a run. One that is late is assumed to take as long again as it is late.
fn ends(now: Monotonic, start: Monotonic, span: &Span) -> (Monotonic, Monotonic) {
    let (latest, likely) = (start.plus_ms(span.limit_ms), start.plus_ms(span.likely_ms));
    let latest = latest.max(now.plus_ms(now.since_ms(latest)));
    let likely = if likely > now { likely } else { now.plus_ms(now.since_ms(start) / 2) };
    (latest, likely.min(latest))
}

impl Lease {
    /// The time until a run that has started ends at the latest.
    pub(in crate::negotiation::provider) fn left_ms(&self, now: Monotonic) -> u64 {
        let start = if self.is_restored { self.granted } else { self.began.unwrap_or(now) };
        start.plus_ms(self.span.limit_ms).since_ms(now)
    }
}

impl Provider {
    /// How long it would take to end a lease for another task, if it may be ended.
    fn reclaim_ms(&self, now: Monotonic, lease: &Lease) -> Option<u64> {
        let terms = self.spot.runs.get(&lease.record.attempt)?.terms;
        Some(terms.notice_ms + lease.began.map_or(0, |began| terms.min_runtime_ms.saturating_sub(now.since_ms(began))))
    }

    /// Learns the run time of a run that has ended.
    pub(in crate::negotiation::provider) fn note_run(&mut self, now: Monotonic, slot: Slot, size: &Quantity, ms: u64) {
        let (past, ms) =
            (self.calendar.turnover.entry((slot.pool, slot.class)).or_default(), u128::from(ms.min(1 << 36)));
        let kept = past.work.saturating_mul(TURNOVER_MS) / (TURNOVER_MS + u128::from(now.since_ms(past.at)));
        let added = cost(size).min(1 << 40) * ms;
        let sum = kept.saturating_mul(past.mean_ms.into()).saturating_add(added * ms);
        *past = Turnover { mean_ms: (sum / (kept + added).max(1)) as u64, work: kept + added, at: now };
    }

    /// The pool, class, typical run time and work of each class in which a run has ended.
    pub(in crate::negotiation) fn typical_runs(&self) -> Vec<(String, String, u64, u128)> {
        let named = self.calendar.turnover.iter().map(|((pool, class), it)| {
            let pool = self.capacity.pool(*pool);
            (pool.name.clone(), pool.classes[usize::from(*class)].name.clone(), it.mean_ms, it.work)
        });
        named.collect()
    }

    pub(in crate::negotiation) fn restore_typical_runs(&mut self, classes: Vec<(String, String, u64, u128)>) {
        let restored = classes.into_iter().map(|(pool, class, mean_ms, work)| {
            (
                Target { variant: 0, pool: pool.into(), class: class.into() },
                Turnover { mean_ms, work, at: Monotonic(0) },
            )
        });
        self.calendar.stored_turnover = restored.collect();
    }

    /// How long shorter tasks may overtake a task that waits for this class. It is 0 until a run has ended there.
    pub(super) fn overtaking_ms(&self, place: Place) -> u64 {
        let (policy, typical_ms) = (&self.calendar.policy, self.calendar.turnover.get(&place).map(|it| it.mean_ms));
        typical_ms.unwrap_or(0).saturating_mul(policy.overtaking_runs).min(policy.overtaking_ms_max)
    }

    /// The allocations in a class, by server and then by latest end. Other users of a platform are left out,
    /// because nothing is known of their ends.
    pub(super) fn tenants(&self, now: Monotonic, place: Place) -> Vec<Tenant> {
        let mut tenants = Vec::new();
        let mut add = |slot: Slot,
                       others: &[Seat],
                       (each, ports): (Quantity, Option<PortOwner>),
                       (end, likely_end): (Monotonic, Monotonic),
                       (is_slipping, is_booked): (bool, bool)| {
            let first = Seat { server: slot.server, chips: slot.chips };
            let tenant = |seat: &Seat| Tenant {
                server: seat.server,
                end,
                likely_end,
                is_slipping,
                is_booked,
                each,
                chips: seat.chips,
                ports,
            };
            tenants.extend([first].iter().chain(others).map(tenant));
        };
        for lease in self.leases.values() {
            let Some(slot) = lease.slot.filter(|slot| (slot.pool, slot.class) == place) else { continue };
            let expected = || lease.granted.plus_ms(lease.span.lead_ms).max(now);
            let start = if lease.is_restored { lease.granted } else { lease.began.unwrap_or_else(expected) };
            let (latest, likely) = ends(now, start, &lease.span);
            let reclaim_ms = self.reclaim_ms(now, lease);
            let planned = lease.granted.plus_ms(lease.span.lead_ms).plus_ms(lease.span.limit_ms);
            let is_slipping = latest > planned || reclaim_ms.is_some();
            let latest = reclaim_ms.map_or(latest, |ms| latest.min(now.plus_ms(ms)));
            let usage = (lease.record.each(), self.ports_of_lease(lease, place));
            let ends = (latest, likely.min(latest));
            let flags = (is_slipping, lease.span.booking.is_some());
            match &lease.left {
                Some(left) => left.iter().for_each(|slot| add(*slot, &[], usage, ends, flags)),
                None => add(slot, &lease.record.seats.others, usage, ends, flags),
            }
        }
        let holds = self.holds.values().map(|hold| (hold.slot, &hold.others, &hold.offer.quantity, &hold.span));
        let calls = self.calendar.calls.values().map(|call| (call.slot, &call.others, &call.quantity, &call.span));
        for (slot, others, quantity, span) in holds.chain(calls).filter(|(slot, ..)| (slot.pool, slot.class) == place) {
            let each = share_of(quantity, 1 + others.len() as u32);
            let ends = if span.is_preemptible { (now, now) } else { ends(now, now.plus_ms(span.lead_ms), span) };
            let ports = self.open_ports(span.owner, place, &each, 1 + others.len());
            add(slot, others, (each, ports), ends, (span.is_preemptible, span.booking.is_some()));
        }
        tenants.sort_by_key(|tenant: &Tenant| (tenant.server, tenant.end));
        tenants
    }

    /// The earliest time at which enough `allowed` servers have room for `way`, and those servers. `tenants` are
    /// sorted by server and then by `end`.
    pub(super) fn earliest(
        &self,
        now: Monotonic,
        claim: &Claim,
        way: &Way,
        tenants: &[Tenant],
        allowed: impl Fn(u32) -> bool,
    ) -> Option<(Monotonic, Vec<u32>)> {
        let (pool, class) = way.place;
        let ports = self.ports_of_claim(claim, way);
        let when_free = |server: u32| {
            let (mut outlook, mut at) = (self.capacity.outlook(pool, class, server)?, now);
            let mut leaving = on_server(tenants, server).iter();
            while !outlook.fits(&way.each) {
                let tenant = leaving.next()?;
                outlook.release(&tenant.each, tenant.chips);
                at = tenant.end;
            }

            let last_other_owner = leaving.rfind(|tenant| clash(ports, tenant.ports));
            Some((last_other_owner.map_or(at, |tenant| tenant.end), server))
        };
        let servers = 0..self.capacity.pool(pool).classes[usize::from(class)].servers;
        let mut times: Vec<(Monotonic, u32)> = servers.filter(|it| allowed(*it)).filter_map(when_free).collect();
        times.sort_unstable();
        let first = self.first_together(way.place, way.ranks, times, |(_, server)| *server)?;
        Some((first.last()?.0, first.iter().map(|(_, server)| *server).collect()))
    }

    /// What `server` has left at `start` besides `way`.
    pub(super) fn spare_at(&self, start: Monotonic, way: &Way, tenants: &[Tenant], server: u32) -> Quantity {
        let Some(mut outlook) = self.capacity.outlook(way.place.0, way.place.1, server) else {
            return Quantity::default();
        };
        for tenant in on_server(tenants, server).iter().take_while(|tenant| tenant.end <= start) {
            outlook.release(&tenant.each, tenant.chips);
        }
        outlook.largest().checked_sub(&way.each).unwrap_or_default()
    }

    /// Checks that no run has been admitted that delays a firm reservation.
    pub fn keeps_reservations(&self) -> bool {
        self.calendar.reservations.iter().all(|it| it.start <= it.promised.plus_ms(SLACK_MS))
    }
}

fn on_server(tenants: &[Tenant], server: u32) -> &[Tenant] {
    let rest = &tenants[tenants.partition_point(|tenant| tenant.server < server)..];
    &rest[..rest.partition_point(|tenant| tenant.server == server)]
}
