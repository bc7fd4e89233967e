//! Hands the capacity of spot runs over to guaranteed tasks.
//!
//! 1. When a task gets a hold or a lease in their room, the spot runs *yield*: they keep running, but leave the capacity
//!    table, where the task is allocated as usual. So nothing else can take that room, a preempted task included.
//! 2. If the hold or lease goes away first, they are allocated again and never notice.
//! 3. Once the task is bound and its inputs are staged, and their minimum run times are over, they are preempted.
//! 4. The task starts when their programs have exited.
//!
//! Only a preemption is persisted. The rest is rebuilt from the leases after a restart.

use super::lease::Lease;
use super::reclaim::Victims;
use super::{Due, Provider};
use crate::negotiation::action::RunOrder;
use crate::negotiation::capacity::{Seat, Slot};
use crate::negotiation::cause::Cause;
use crate::negotiation::cost::grace_ms;
use crate::negotiation::document::{edit_document, read_document};
use crate::negotiation::message::{Attempt, Message, Progress};
use crate::negotiation::outbox::Outbox;
use crate::negotiation::outcome::RunOutcome;
use crate::negotiation::record::{LeasePhase, LeaseRecord};
use crate::negotiation::spot::SpotTerms;
use crate::negotiation::target::Target;
use crate::negotiation::work_order::duration_in_words;
use bytes::Bytes;
use consensus_base::time::{Now, Timestamp};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::JobFeatures;
use cpi::units::DurationText;
use std::collections::{BTreeMap, BTreeSet};

/// A spot lease that has not ended.
#[derive(Debug)]
pub(super) struct SpotRun {
    pub terms: SpotTerms,
    /// When its program started.
    began: Option<Timestamp>,
    /// When a checkpoint of it was last saved.
    saved: Option<Timestamp>,
}

impl SpotRun {
    /// The rest of its minimum run time.
    pub fn protected_ms(&self, now: Timestamp) -> u64 {
        self.began.map_or(0, |began| self.terms.min_runtime_ms.saturating_sub(now.0.saturating_sub(began.0)))
    }

    /// The running time that no checkpoint preserves.
    pub fn unsaved_ms(&self, now: Timestamp) -> u64 {
        self.began.max(self.saved).map_or(0, |since| now.0.saturating_sub(since.0))
    }
}

/// Why a spot run has no allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Yield {
    /// Another task has its room.
    Room,
    /// Another task has its quota.
    Quota,
    /// It was ordered to stop.
    Preempted,
    /// Its program has exited. Its last checkpoint may still be being copied.
    Exited,
}

/// A hold or lease that cannot start yet.
#[derive(Debug, Default)]
struct Successor {
    /// The yielding runs that must exit first.
    blockers: BTreeSet<Attempt>,
    is_bound: bool,
    is_staged: bool,
}

#[derive(Debug, Default)]
pub(super) struct SpotState {
    pub runs: BTreeMap<Attempt, SpotRun>,
    pub yielding: BTreeMap<Attempt, Yield>,
    successors: BTreeMap<Attempt, Successor>,
}

impl SpotState {
    pub fn note_staged(&mut self, attempt: &Attempt) {
        self.successors.get_mut(attempt).into_iter().for_each(|successor| successor.is_staged = true);
    }

    /// Starts a run's minimum run time. It is persisted, so that a restart does not extend it.
    pub fn note_started(&mut self, now: Timestamp, lease: &mut Lease, out: &mut Outbox) {
        let Some(run) = self.runs.get_mut(&lease.record.attempt).filter(|run| run.began.is_none()) else { return };
        run.began = Some(now);
        lease.facts_mut().spot_began = Some(now);
        lease.write(out);
    }

    pub fn note_exited(&mut self, attempt: &Attempt) {
        if let Some(why @ Yield::Preempted) = self.yielding.get_mut(attempt) {
            *why = Yield::Exited;
        }
    }

    /// Whether the start of a lease that was just bound must wait. [`Provider::settle_spot`] then repeats the binding.
    pub fn delays_start(&mut self, attempt: Attempt) -> bool {
        let is_delayed = self.yielding.contains_key(&attempt) || self.successors.contains_key(&attempt);
        if is_delayed {
            self.successors.entry(attempt).or_default().is_bound = true;
        }
        is_delayed
    }
}

fn is_on(lease: &LeaseRecord, target: &Target, servers: &[u32]) -> bool {
    (&lease.target.pool, &lease.target.class) == (&target.pool, &target.class)
        && lease.servers().any(|server| servers.contains(&server))
}

impl Provider {
    /// Registers a new spot lease.
    pub(super) fn open_spot(&mut self, attempt: Attempt, terms: Option<SpotTerms>) {
        self.spot.runs.extend(terms.map(|terms| (attempt, SpotRun { terms, began: None, saved: None })));
    }

    /// Forgets a lease that has ended.
    pub(super) fn close_spot(&mut self, attempt: &Attempt) {
        self.spot.runs.remove(attempt);
        self.changes += u64::from(self.spot.yielding.remove(attempt).is_some());
    }

    /// The document of a spot lease, with its grace period cut to the notice.
    pub(super) fn with_notice(&self, document: Bytes, pool: &str, terms: Option<SpotTerms>) -> Bytes {
        let Some(SpotTerms { notice_ms, .. }) = terms else { return document };
        let is_longer = read_document(&document).is_ok_and(|task| grace_ms(&task) > notice_ms);
        if !is_longer || !self.job_features(pool).contains(JobFeatures::GRACE_PERIOD) {
            return document;
        }
        edit_document(&document, |fields| {
            fields.insert("grace_period".to_owned(), serde_json::json!(DurationText { ms: notice_ms }));
        })
    }

    /// Notes that a checkpoint of a run is saved, so that less is lost by preempting it.
    pub(in crate::negotiation) fn note_saved(&mut self, now: Timestamp, attempt: &Attempt) {
        self.spot.runs.get_mut(attempt).into_iter().for_each(|run| run.saved = Some(now));
        self.note_progress(attempt.task);
    }

    /// Whether the server has a run that may get its room back. No spot run is placed there, since it would prevent that.
    pub(super) fn is_contested(&self, place: (u16, u16), server: u32) -> bool {
        let undecided = self.spot.yielding.iter().filter(|(_, why)| matches!(why, Yield::Room | Yield::Quota));
        undecided.filter_map(|(attempt, _)| self.leases.get(attempt)).any(|lease| {
            lease.record.servers().any(|own| own == server) && self.capacity.find(&lease.record.target) == Some(place)
        })
    }

    /// The runs on these servers that yield and have not exited. What one yields beyond the need of one task may go to
    /// another, which must then wait for it too.
    pub(super) fn yielding_on(&self, slot: Slot, others: &[Seat]) -> BTreeSet<Attempt> {
        let is_taken = |server: u32| server == slot.server || others.iter().any(|seat| seat.server == server);
        let alive = self.spot.yielding.iter().filter(|(_, why)| **why != Yield::Exited);
        let leases = alive.filter_map(|(attempt, _)| Some(&*self.leases.get(attempt)?.record));
        let here = leases
            .filter(|it| it.servers().any(is_taken) && self.capacity.find(&it.target) == Some((slot.pool, slot.class)));
        here.map(|lease| lease.attempt).collect()
    }

    /// Takes `victims` out of the capacity table.
    pub(super) fn make_yield(&mut self, victims: &Victims) {
        for victim in victims.for_room.union(&victims.for_quota) {
            let why = if victims.for_quota.contains(victim) { Yield::Quota } else { Yield::Room };
            self.spot.yielding.insert(*victim, why);
            let Some(lease) = self.leases.get_mut(victim).filter(|lease| lease.left.is_none()) else { continue };
            let Some(slot) = lease.slot.take() else { continue };
            self.capacity.give_back_all(slot, &lease.record.seats.others, &lease.record.quantity);
            self.leases_of_pool.entry(slot.pool).and_modify(|count| *count = count.saturating_sub(1));
        }
    }

    /// Makes `victims` yield, and `attempt` wait for them. Call it before that is allocated.
    pub(super) fn make_room(&mut self, attempt: Attempt, victims: &Victims) {
        self.make_yield(victims);
        if victims.is_empty() {
            self.spot.successors.remove(&attempt);
        } else {
            let blockers = victims.all().copied().collect();
            self.spot.successors.insert(attempt, Successor { blockers, ..Successor::default() });
        }
    }

    /// Rebuilds the state from restored leases. A spot run yields to each lease on its servers that has not started,
    /// until [`Self::settle_spot`] finds that there is room for both.
    pub(super) fn restore_spot(&mut self) {
        let open = || self.leases.values().filter(|lease| lease.record.phase != LeasePhase::Ended);
        let unstarted: Vec<&Lease> = open().filter(|lease| lease.record.phase == LeasePhase::Accepted).collect();
        for lease in open() {
            let Some(terms) = lease.record.facts.spot else { continue };
            let (attempt, is_preempted) = (lease.record.attempt, lease.record.facts.cause == Cause::Preemption);
            let began = lease.record.facts.spot_began;
            self.spot.runs.insert(attempt, SpotRun { terms, began, saved: None });
            self.spot.yielding.extend(is_preempted.then_some((attempt, Yield::Preempted)));
            let servers: Vec<u32> = lease.record.servers().collect();
            for other in unstarted.iter().filter(|other| is_on(&other.record, &lease.record.target, &servers)) {
                if other.record.attempt != attempt && (is_preempted || other.record.facts.spot.is_none()) {
                    self.spot.yielding.entry(attempt).or_insert(Yield::Room);
                    self.spot.successors.entry(other.record.attempt).or_default().blockers.insert(attempt);
                }
            }
        }
    }

    /// Takes the next steps of all handovers. Call it after each input and timeout.
    pub(in crate::negotiation) fn settle_spot(&mut self, now: Now, out: &mut Outbox) {
        if self.spot.yielding.is_empty() && self.spot.successors.is_empty() {
            return;
        }
        let (holds, leases) = (&self.holds, &self.leases);
        self.spot.successors.retain(|attempt, _| {
            holds.contains_key(attempt) || leases.get(attempt).is_some_and(|it| it.record.phase != LeasePhase::Ended)
        });
        for (attempt, why) in self.spot.yielding.clone() {
            let is_awaited = || self.spot.successors.values().any(|successor| successor.blockers.contains(&attempt));
            if (why == Yield::Room || (why == Yield::Quota && !is_awaited())) && self.reinstate(&attempt) {
                self.spot.yielding.remove(&attempt);
            }
        }
        for (attempt, mut successor) in std::mem::take(&mut self.spot.successors) {
            successor.blockers.retain(|run| self.spot.yielding.get(run).is_some_and(|why| *why != Yield::Exited));
            let has_room = !self.spot.yielding.contains_key(&attempt);
            if has_room && successor.blockers.is_empty() {
                if let Some(origin) = self.holder_of(&attempt).filter(|_| successor.is_bound) {
                    self.bound(now, origin, attempt, out);
                }
                continue;
            }
            if has_room && successor.is_bound && successor.is_staged {
                self.preempt_for(now, attempt, &successor.blockers, out);
            }
            self.spot.successors.insert(attempt, successor);
        }
    }

    /// Allocates a yielding run again, if its own room is free and no other owner's ports are open there.
    fn reinstate(&mut self, attempt: &Attempt) -> bool {
        if self.leases.get(attempt).is_some_and(|lease| lease.slot.is_none() && self.meets_other_owner(lease)) {
            return false;
        }

        let Some(lease) = self.leases.get_mut(attempt) else { return true };
        if lease.slot.is_some() {
            return true;
        }
        let Some((pool, class)) = self.capacity.find(&lease.record.target) else { return false };
        let slot = Slot { pool, class, server: lease.record.server, chips: lease.record.seats.chips };
        if !self.capacity.take_all(slot, &lease.record.seats.others, &lease.record.quantity) {
            return false;
        }
        lease.slot = Some(slot);
        *self.leases_of_pool.entry(pool).or_default() += 1;
        self.changes += 1;
        true
    }

    /// Stops the blockers of `successor` together, once the last minimum run time is over.
    fn preempt_for(&mut self, now: Now, successor: Attempt, blockers: &BTreeSet<Attempt>, out: &mut Outbox) {
        let is_running = |run: &Attempt| self.spot.yielding.get(run) != Some(&Yield::Preempted);
        let victims: Vec<Attempt> = blockers.iter().copied().filter(is_running).collect();
        let runs = || victims.iter().filter_map(|victim| self.spot.runs.get(victim));
        let Some(wait_ms) = runs().map(|run| run.protected_ms(now.wall)).max() else { return };
        if wait_ms > 0 {
            self.timers.arm_by(Due::Preempt, now.mono.plus_ms(wait_ms));
            return;
        }
        let notice = duration_in_words(runs().map(|run| run.terms.notice_ms).max().unwrap_or(0));
        let text = format!("waiting up to {notice} for preempted spot runs to stop");
        self.report_activity(successor, text, false, out);
        for attempt in victims {
            self.spot.yielding.insert(attempt, Yield::Preempted);
            self.changes += 1;
            // A run that has an outcome is already being stopped.
            let Some(lease) = self.leases.get_mut(&attempt).filter(|lease| lease.record.outcome.is_none()) else {
                continue;
            };
            let detail =
                format!("preempted: a guaranteed task needs the spot capacity in {}", lease.record.target.pool);
            let reason = Some(Reason::new(ReasonCode::NoCapacityNow, detail));
            // Persist first: after a restart the run must not be reported as cancelled.
            lease.record_mut().outcome = Some(RunOutcome { reason, ..RunOutcome::default() });
            lease.facts_mut().cause = Cause::Preemption;
            lease.write(out);
            out.run_after(lease.persist, RunOrder::Cancel(attempt));
            self.report_activity(attempt, "preempted; stopping the run".to_owned(), true, out);
        }
    }

    fn report_activity(&self, attempt: Attempt, text: String, is_preempted: bool, out: &mut Outbox) {
        if let Some(holder) = self.holder_of(&attempt) {
            out.send(
                holder,
                Message::Progress(attempt, Progress::Activity { text, platform_wait: None, is_preempted }),
            );
        }
    }
}
