//! Fetch first: while a run's files are on their way, its chips are lent to tasks that end in time.
//!
//! 1. The executor reports that a transfer has long to go, and from then on waits for a second order to start.
//! 2. The lease leaves the capacity table. Other tasks may have its room if they end within twice the time left.
//! 3. Once the files are there, nothing new gets that room. The lease is allocated again when it is free, and starts.
//!
//! The servers stay the lease's, so a long task cannot take them after the files have travelled.

use super::{HostInput, Provider};
use crate::negotiation::action::RunOrder;
use crate::negotiation::capacity::{Seats, Slot};
use crate::negotiation::input::RunNotice;
use crate::negotiation::message::Attempt;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::record::{LeasePhase, LeaseRecord};
use consensus_base::time::{Monotonic, Now};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, Quantity};

/// How long after its borrowers should have ended a run is placed again, in ms.
const OVERDUE_MS: u64 = 30 * 60_000;
/// The same after a restart, when their ends are not known.
const RESTORED_OVERDUE_MS: u64 = 24 * 3_600_000;

/// A lease whose room is lent.
#[derive(Debug)]
pub(super) struct Loan {
    /// A new borrower must end by then.
    until: Monotonic,
    give_up_at: Monotonic,
    has_arrived: bool,
    /// Its run was prepared again, so `Staged` reports the arrival.
    is_restored: bool,
}

impl Loan {
    pub fn restored(now: Monotonic) -> Self {
        Self { until: now, give_up_at: now.plus_ms(RESTORED_OVERDUE_MS), has_arrived: false, is_restored: true }
    }

    pub fn note_staged(&mut self) {
        self.has_arrived |= self.is_restored;
    }
}

fn has_server(lease: &LeaseRecord, server: u32) -> bool {
    lease.server == server || lease.seats.others.iter().any(|seat| seat.server == server)
}

impl Provider {
    /// Handles [`HostInput::Fetching`].
    pub(super) fn note_fetching(
        &mut self,
        now: Now,
        attempt: Attempt,
        left_ms: u64,
        is_waiting: bool,
        out: &mut Outbox,
    ) {
        let until = now.mono.plus_ms(left_ms.saturating_mul(2));
        let give_up_at = until.plus_ms(OVERDUE_MS);
        if let Some(loan) = self.loans.get_mut(&attempt) {
            (loan.until, loan.give_up_at) = (until, loan.give_up_at.max(give_up_at));
            return;
        }
        if !is_waiting || !self.may_lend(&attempt) {
            return;
        }
        self.free(&attempt);
        let Some(lease) = self.leases.get_mut(&attempt) else { return };
        lease.facts_mut().is_lent = true;
        lease.write(out);
        self.loans.insert(attempt, Loan { until, give_up_at, has_arrived: false, is_restored: false });
        let text = "fetching first: shorter tasks may use the chips until the files have arrived".to_owned();
        self.run(now, attempt, RunNotice::Activity(text), out);
    }

    /// A shared platform or a work order keeps no chips idle for a run that was not submitted. Spot room can be reclaimed.
    fn may_lend(&self, attempt: &Attempt) -> bool {
        self.leases.get(attempt).is_some_and(|lease| {
            let record = &lease.record;
            let is_kept = record.firmness != Firmness::Estimate && self.ready_in_ms(&record.target.pool).is_none();
            let is_spot = self.spot.runs.contains_key(attempt);
            is_kept && !is_spot && record.phase == LeasePhase::Started && lease.slot.is_some() && lease.left.is_none()
        })
    }

    /// Handles [`HostInput::Fetched`].
    pub(super) fn note_fetched(&mut self, attempt: Attempt, out: &mut Outbox) {
        if let Some(loan) = self.loans.get_mut(&attempt) {
            loan.has_arrived = true;
        } else if let Some(lease) = self.leases.get(&attempt).filter(|it| it.record.phase == LeasePhase::Started) {
            out.run_after(lease.persist, RunOrder::Start { attempt, until: lease.expiry() });
        }
    }

    /// The loans on a server.
    fn loans_on(&self, place: (u16, u16), server: u32) -> impl Iterator<Item = (&Loan, &LeaseRecord)> {
        let loans = self.loans.iter().filter_map(|(attempt, loan)| Some((loan, &*self.leases.get(attempt)?.record)));
        loans.filter(move |(_, lease)| has_server(lease, server) && self.capacity.find(&lease.target) == Some(place))
    }

    /// Whether some of a server's free capacity is only lent.
    pub(super) fn is_lent(&self, place: (u16, u16), server: u32) -> bool {
        self.loans_on(place, server).next().is_some()
    }

    /// Whether a task may have `each` on a server until `end` without keeping a lease from its lent room.
    pub(super) fn spares_loans(&self, place: (u16, u16), server: u32, each: &Quantity, end: Monotonic) -> bool {
        let due = self.loans_on(place, server).filter(|(loan, _)| loan.has_arrived || end > loan.until);
        let Some(owed) = due.map(|(_, lease)| lease.each()).reduce(|sum, one| sum.saturating_add(&one)) else {
            return true;
        };
        self.capacity.outlook(place.0, place.1, server).is_some_and(|free| free.fits(&owed.saturating_add(each)))
    }

    /// The latest time by which a borrower in a class must end.
    pub(super) fn lent_until(&self, place: (u16, u16)) -> Option<Monotonic> {
        let target = |attempt: &Attempt| self.capacity.find(&self.leases.get(attempt)?.record.target);
        let open = self.loans.iter().filter(|(attempt, loan)| !loan.has_arrived && target(attempt) == Some(place));
        open.map(|(_, loan)| loan.until).max()
    }

    /// Starts the runs whose files have arrived and whose room is free. Call it after each input and timeout.
    pub(in crate::negotiation) fn settle_loans(&mut self, now: Now, out: &mut Outbox) {
        if self.loans.is_empty() {
            return;
        }
        let (leases, count) = (&self.leases, self.loans.len());
        self.loans.retain(|attempt, _| leases.get(attempt).is_some_and(|it| it.record.phase != LeasePhase::Ended));
        self.changes += u64::from(self.loans.len() != count);
        let arrived = self.loans.iter().filter(|(_, loan)| loan.has_arrived);
        let arrived: Vec<_> = arrived.map(|(attempt, loan)| (*attempt, loan.give_up_at)).collect();
        for (attempt, give_up_at) in arrived {
            let Some(lease) = self.leases.get(&attempt) else { continue };
            if !lease.is_confirmed || lease.superseded || lease.record.outcome.is_some() {
                continue;
            }
            if self.take_back(attempt, out).is_none() && now.mono >= give_up_at {
                let why = "its servers did not become free after its files had arrived";
                self.handle_host(now, HostInput::Displace(attempt, Reason::new(ReasonCode::NoCapacityNow, why)), out);
            }
        }
    }

    /// Allocates a lease on its own servers, with other chips if necessary, and starts its run.
    fn take_back(&mut self, attempt: Attempt, out: &mut Outbox) -> Option<()> {
        let lease = self.leases.get_mut(&attempt)?;
        let record = lease.record.clone();
        let (pool, class) = self.capacity.find(&record.target)?;
        let mut slot = Slot { pool, class, server: record.server, chips: record.seats.chips };
        if !self.capacity.take_all(slot, &record.seats.others, &record.quantity) {
            let (ranks, is_own) = (1 + record.seats.others.len() as u32, |server: u32| has_server(&record, server));
            let (found, others) = self.capacity.would_take_among(pool, class, &record.each(), ranks, &is_own)?;
            slot = found.slot;
            self.capacity.take_all(slot, &others, &record.quantity).then_some(())?;
            let moved = lease.record_mut();
            (moved.server, moved.seats) = (slot.server, Seats { chips: slot.chips, others });
        }
        lease.slot = Some(slot);
        lease.facts_mut().is_lent = false;
        lease.write(out);
        out.run_after(lease.persist, RunOrder::Start { attempt, until: lease.expiry() });
        *self.leases_of_pool.entry(pool).or_default() += 1;
        self.loans.remove(&attempt);
        self.changes += 1;
        Some(())
    }
}
