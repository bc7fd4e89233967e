//! The lifecycle of a lease from commit to settlement: prepare, start and end the run, then report the end until it is
//! acknowledged.

use super::answers::CachedAnswer;
use super::calendar::Span;
use super::eviction::eviction_of;
use super::lease::Lease;
use super::{Due, Provider, random_id};
use crate::admission::RunProfile;
use crate::custody;
use crate::negotiation::action::{Action, RunOrder};
use crate::negotiation::capacity::{Seat, Seats, Slot};
use crate::negotiation::cause::Cause;
use crate::negotiation::charging::ChargingTerms;
use crate::negotiation::event::DETAIL_CHARS_MAX;
use crate::negotiation::facts::LeaseFacts;
use crate::negotiation::input::RunNotice;
use crate::negotiation::message::{Accepted, Attempt, Ended, Message, Progress};
use crate::negotiation::need::Need;
use crate::negotiation::outage::is_interruption;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::outcome::RunOutcome;
use crate::negotiation::progress::{RunProgress, Silence};
use crate::negotiation::record::{LeasePhase, LeaseRecord, Record};
use crate::negotiation::spot::SpotTerms;
use crate::negotiation::target::Target;
use crate::negotiation::work_order::ORDER_BARRED_MS;
use bytes::Bytes;
use consensus_base::time::Now;
use cpi::ids::{LeaseId, MemberId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use cpi::task::OnPartition;
use rand_chacha::ChaCha8Rng;
use std::sync::Arc;

/// Maximum interval between retransmissions of an end, in ms.
const RESEND_MS_MAX: u64 = 60_000;

/// The terms of a new lease.
pub(super) struct Terms {
    pub target: Target,
    /// Placements of ranks 1 and above.
    pub others: Vec<Seat>,
    pub quantity: Quantity,
    pub price: u64,
    pub charging: Option<ChargingTerms>,
    pub spot: Option<SpotTerms>,
    pub span: Span,
}

/// The task of a new lease.
pub(super) struct LeasedTask {
    pub document: Bytes,
    pub custodians: Vec<MemberId>,
    pub profile: RunProfile,
}

/// The message that reports what a run is doing or waiting for.
fn activity(attempt: Attempt, text: &str, platform_wait: Option<ReasonCode>) -> Message {
    let text = text.chars().take(DETAIL_CHARS_MAX).collect();
    Message::Progress(attempt, Progress::Activity { text, platform_wait, is_preempted: false })
}

impl Provider {
    #[allow(clippy::too_many_arguments, reason = "the facts of one lease")]
    pub(super) fn commit(
        &mut self,
        now: Now,
        origin: MemberId,
        attempt: Attempt,
        need: &Need,
        slot: Slot,
        terms: Terms,
        LeasedTask { document, custodians, profile }: LeasedTask,
        rng: &mut ChaCha8Rng,
        out: &mut Outbox,
    ) {
        self.open_spot(attempt, terms.spot);
        let spec = self.capacity.pool(slot.pool);
        let document = self.with_notice(document, &spec.name, terms.spot);
        let (document, uncut_limit_ms) = self.within_time_limit(document, &spec.name);
        let document =
            self.with_hosts_to_avoid(document, attempt.task, (slot.pool, slot.class), 1 + terms.others.len());
        let is_guest = profile.guest.map_or(origin, |guest| guest.origin) != self.me;
        let silence = Silence { timeout_ms: profile.stall_timeout_ms, ..Silence::default() };
        let facts = LeaseFacts {
            progress: RunProgress { silence, uncut_limit_ms, ..RunProgress::default() },
            profile,
            charging: terms.charging,
            spot: terms.spot,
            booking: terms.span.booking,
            ..LeaseFacts::default()
        };
        let mut record = LeaseRecord {
            attempt,
            lease: LeaseId(random_id(rng)),
            origin,
            target: terms.target,
            server: slot.server,
            seats: Seats { chips: slot.chips, others: terms.others },
            quantity: terms.quantity,
            firmness: spec.firmness,
            price_hour_micro: terms.price,
            currency: spec.price.currency.as_str().into(),
            need: need.digest(),
            finish_on_partition: need.on_partition == OnPartition::Finish,
            custodians,
            epoch: attempt.fence.epoch,
            document,
            phase: LeasePhase::Accepted,
            outcome: None,
            facts,
        };
        if is_guest {
            record.facts.hosts = self.hosts_of(&record);
        }
        let record = Arc::new(record);

        self.partners.charge(attempt, Some(record.quantity), need.input_bytes);
        self.unlist(origin, attempt.task);
        self.watch_bookings(now);
        let persist = out.keep(vec![Record::Lease(Arc::clone(&record))]);
        out.run_after(persist, RunOrder::Prepare(Box::new(record.grant(self.config.lease_ttl_ms))));
        let until = now.mono.plus_ms(self.config.lease_ttl_ms);
        let lease = Lease {
            record,
            slot: Some(slot),
            left: None,
            persist,
            span: terms.span,
            granted: now.mono,
            starting: None,
            until,
            extended_until: Default::default(),
            is_restored: false,
            may_have_inputs: need.input_bytes > 0,
            is_confirmed: true,
            superseded: false,
            running: false,
            began: None,
            frozen: false,
            resend_ms: self.config.resend_every_ms,
            ended_at: now.mono,
            asks_custodians: false,
            kept_until: self.kept_for(attempt.task).map(|(_, until)| until),
        };
        self.leases.insert(attempt, lease);
        *self.leases_of_pool.entry(slot.pool).or_default() += 1;
        let account = self.accounts.entry(origin).or_default();
        if account.leases.is_empty() {
            self.timers.arm(Due::Renew(origin), now.mono.plus_ms(self.config.renew_every_ms));
        }
        account.leases.insert(attempt);
        self.timers.arm(Due::Lapse(attempt), until);
        self.stats.accepted += 1;
        self.changes += 1;
        self.spoil(&attempt);
        self.say_accepted(attempt, out);
    }

    /// The custodians bound this provider: the run starts.
    pub fn bound(&mut self, now: Now, from: MemberId, attempt: Attempt, out: &mut Outbox) {
        let Some(lease) = self.leases.get_mut(&attempt) else {
            let why = Reason::new(ReasonCode::RunLost, "the region has no such lease");
            out.send(from, Message::Gone(attempt, why));
            return;
        };
        if lease.record.origin != from {
            return;
        }
        match lease.record.phase {
            // The origin may be about to replace the run. It repeats the binding until the run starts.
            LeasePhase::Accepted if !lease.is_confirmed && lease.must_stop() => {}
            LeasePhase::Accepted if self.spot.delays_start(attempt) => {}
            LeasePhase::Accepted => {
                // Do not extend the lease: the origin measures it from the acceptance, however late this message
                // arrives.
                lease.record_mut().phase = LeasePhase::Started;
                lease.starting = Some(now.mono);
                lease.facts_mut().run_start = Some(lease.span.start(now));
                lease.write(out);
                out.run_after(lease.persist, RunOrder::Start { attempt, until: lease.until });
                self.end_keeping(attempt.task);
            }
            LeasePhase::Bound | LeasePhase::Started => {}
            LeasePhase::Ended => self.say_ended(attempt, out),
        }
    }

    /// The origin wants the run ended.
    pub fn cancel(&mut self, now: Now, from: MemberId, attempt: Attempt, out: &mut Outbox) {
        let Some(lease) = self.leases.get_mut(&attempt) else {
            let why = Reason::new(ReasonCode::Cancelled, "the region has no such lease");
            out.send(from, Message::Gone(attempt, why));
            return;
        };
        if lease.record.origin != from {
            return;
        }
        match lease.record.phase {
            LeasePhase::Accepted => {
                out.run(RunOrder::Cancel(attempt));
                let outcome = RunOutcome { reason: Some(ReasonCode::Cancelled.into()), ..RunOutcome::default() };
                self.end(now, attempt, outcome, out);
            }
            LeasePhase::Bound | LeasePhase::Started => out.run(RunOrder::Cancel(attempt)),
            LeasePhase::Ended => self.say_ended(attempt, out),
        }
    }

    /// Settles an ended lease once the origin, or a custodian asked in its place, acknowledges the end.
    pub fn end_ack(&mut self, now: Now, from: MemberId, attempt: Attempt, out: &mut Outbox) {
        let Some(lease) = self.leases.get(&attempt) else { return };
        let may = lease.record.origin == from || lease.asks_custodians && lease.record.custodians.contains(&from);
        if may && lease.record.phase == LeasePhase::Ended {
            self.settle(now, attempt, out);
        }
    }

    /// Handles a report from the executor.
    pub fn run(&mut self, now: Now, attempt: Attempt, notice: RunNotice, out: &mut Outbox) {
        let Some(lease) = self.leases.get_mut(&attempt) else {
            out.run(RunOrder::Release(attempt));
            return;
        };
        if lease.record.phase == LeasePhase::Ended {
            return;
        }
        let origin = lease.record.origin;
        if let Some(loan) = self.loans.get_mut(&attempt).filter(|_| matches!(notice, RunNotice::Staged)) {
            loan.note_staged();
        }
        match notice {
            RunNotice::Staged => {
                // The transfer of this run's inputs says nothing about the next run. Counting it would send tasks away
                // from the region that has just fetched their data.
                lease.starting = lease.starting.map(|_| now.mono);

                self.spot.note_staged(&attempt);
                if lease.may_have_inputs {
                    out.send(origin, Message::Progress(attempt, Progress::Staged));
                }
            }
            RunNotice::Started => {
                if lease.record.facts.frozen_locally.is_some() {
                    lease.facts_mut().frozen_locally = Some(false);
                }
                self.spot.note_started(now.wall, lease, out);
                lease.note_began(now.wall, out);
                if !std::mem::replace(&mut lease.running, true) {
                    self.changes += 1;
                }
                if let (Some(since), Some(slot)) = (lease.starting.take(), lease.slot) {
                    self.starts.entry(slot.pool).or_default().measured(now.mono.since_ms(since));
                }
                let since_ms = now.mono.since_ms(*lease.began.get_or_insert(now.mono));
                out.send(origin, Message::Progress(attempt, Progress::Started { since_ms }));
            }
            RunNotice::Frozen => {
                lease.frozen = true;

                // A backend's clock may end a lease slightly before this one does.
                let is_valid = lease.is_confirmed && lease.expiry() > now.mono.plus_ms(self.config.lease_ttl_ms / 4);
                if is_valid || lease.record.facts.frozen_locally.is_some() {
                    lease.facts_mut().frozen_locally = Some(true);
                }
                out.send(origin, Message::Progress(attempt, Progress::Frozen { is_local: is_valid }));
            }
            RunNotice::Activity(text) => out.send(origin, activity(attempt, &text, None)),
            RunNotice::Waiting(reason) => out.send(origin, activity(attempt, &reason.detail, Some(reason.code))),
            RunNotice::NotStarted(outcome, cause) => {
                // An eviction takes precedence.
                if lease.record.facts.cause == Cause::Other {
                    lease.facts_mut().cause = cause;
                }
                self.end(now, attempt, *outcome, out);
            }
            RunNotice::Ended(outcome) => self.end(now, attempt, *outcome, out),
            RunNotice::Failed(reason) | RunNotice::Lost(reason) => {
                let outcome = RunOutcome { reason: Some(reason), ..RunOutcome::default() };
                self.end(now, attempt, outcome, out);
            }
        }
    }

    /// The member to which a run is reported.
    pub fn holder_of(&self, attempt: &Attempt) -> Option<MemberId> {
        self.leases.get(attempt).map(|lease| lease.record.origin)
    }

    pub(super) fn say_accepted(&self, attempt: Attempt, out: &mut Outbox) {
        let Some(lease) = self.leases.get(&attempt) else { return };
        let record = &lease.record;
        let accepted = Accepted {
            task: attempt.task,
            fence: attempt.fence,
            origin: record.origin,
            lease: record.lease,
            need: record.need,
            target: record.target.clone(),
            quantity: record.quantity,
            price_hour_micro: record.price_hour_micro,
            currency: record.currency.clone(),
            firmness: record.firmness,
            lease_ttl_ms: self.config.lease_ttl_ms,
            incarnation: self.incarnation,
            charging: record.facts.charging.clone(),
            spot: record.facts.spot,
            placement: Some(record.as_ref().into()),
        };
        out.send_after(lease.persist, record.origin, Message::Accepted(Box::new(accepted)));
    }

    pub(super) fn say_ended(&self, attempt: Attempt, out: &mut Outbox) {
        let Some(lease) = self.leases.get(&attempt) else { return };
        let Some(outcome) = lease.record.outcome.clone() else { return };
        let cause = lease.record.facts.cause.unless_succeeded(&outcome);
        let kept_servers =
            self.kept_for(attempt.task).filter(|(kept, _)| kept.run == attempt).map(|(kept, _)| kept.clone());
        let ended = Ended {
            task: attempt.task,
            fence: attempt.fence,
            origin: lease.record.origin,
            outcome,
            cause,
            kept_servers,
        };
        out.send_after(lease.persist, lease.record.origin, Message::Ended(Box::new(ended)));
    }

    pub(super) fn free(&mut self, attempt: &Attempt) {
        self.displaced.retain(|(other, _)| other != attempt);
        let Some(lease) = self.leases.get_mut(attempt) else { return };
        if let Some(slot) = lease.slot.take() {
            match lease.left.take() {
                Some(left) => {
                    let each = lease.record.each();
                    for slot in left {
                        self.capacity.give_back(slot, &each);
                    }
                }
                None => self.capacity.give_back_all(slot, &lease.record.seats.others, &lease.record.quantity),
            }
            if let Some(count) = self.leases_of_pool.get_mut(&slot.pool) {
                *count = count.saturating_sub(1);
            }
            self.withhold_chips_of(attempt);
            self.allocate_displaced();
            self.given_back(slot);
            self.changes += 1;
        }
    }

    /// Allocates leases whose servers were taken. After a restore, a lease of the backup holds them until its run is
    /// found to be over.
    fn allocate_displaced(&mut self) {
        self.displaced.retain(|(attempt, slot)| {
            let Some(lease) = self.leases.get_mut(attempt).filter(|lease| lease.slot.is_none()) else { return false };
            if self.capacity.take_all(*slot, &lease.record.seats.others, &lease.record.quantity) {
                lease.slot = Some(*slot);
                *self.leases_of_pool.entry(slot.pool).or_default() += 1;
            }
            lease.slot.is_none()
        });
    }

    /// Ends a run: frees its capacity, persists the outcome and then sends it to the origin.
    pub(super) fn end(&mut self, now: Now, attempt: Attempt, mut outcome: RunOutcome, out: &mut Outbox) {
        if let Some((slot, size)) = self.leases.get(&attempt).and_then(Lease::taken)
            && outcome.wall_ms > 0
        {
            self.note_run(now.mono, slot, &size, outcome.wall_ms);
        }
        self.free(&attempt);
        self.close_spot(&attempt);
        self.stats.ended += 1;
        let Some(lease) = self.leases.get_mut(&attempt) else { return };
        self.stats.ended_for_others += u64::from(lease.record.origin != self.me);
        if lease.superseded {
            self.settle(now, attempt, out);
            return;
        }
        // A run that succeeded before its eviction took effect keeps its result.
        if let Some(eviction) = eviction_of(&lease.record).filter(|_| !outcome.is_success()) {
            outcome.reason = Some(eviction.clone());
        }
        lease.waive_unsaved_time(now.wall, &mut outcome);
        let cause = lease.record.facts.cause.unless_succeeded(&outcome);
        if cause != Cause::Other {
            lease.facts_mut().cause = cause;
        }
        if let Some(reason) = outcome.reason.as_ref().filter(|_| cause == Cause::OrderFailure) {
            let pools = self.failed_orders.entry(attempt.task).or_default();
            pools.insert(lease.record.target.pool.to_string(), reason.clone());
            self.timers.arm(Due::Reorder(attempt.task), now.mono.plus_ms(ORDER_BARRED_MS));
        }
        self.prepare_restart(now, attempt, &outcome, cause);

        let Some(lease) = self.leases.get_mut(&attempt) else { return };
        let record = lease.record_mut();
        (record.phase, record.outcome, record.document) = (LeasePhase::Ended, Some(outcome), Bytes::new());
        self.partners.charge_record(record);
        lease.ended_at = now.mono;
        lease.write(out);
        self.timers.disarm(Due::Lapse(attempt));
        self.timers.arm(Due::Resend(attempt), now.mono.plus_ms(lease.resend_ms));
        self.say_ended(attempt, out);
    }

    /// Records what an unsuccessful run means for its task's next one. Call it before the lease ends.
    fn prepare_restart(&mut self, now: Now, attempt: Attempt, outcome: &RunOutcome, cause: Cause) {
        let (Some(lease), Some(reason)) = (self.leases.get(&attempt), &outcome.reason) else { return };
        let is_unwanted =
            matches!(cause, Cause::Eviction | Cause::Ban | Cause::BookingEnd | Cause::Preemption | Cause::OrderFailure);
        if is_unwanted || reason.code == ReasonCode::Cancelled {
            return;
        }

        let is_spot = lease.record.facts.spot.is_some();
        let can_pass = is_interruption(reason) || reason.code == ReasonCode::TransferFailed;
        let is_one_host = can_pass && lease.record.facts.bad_host.is_some();

        if cause == Cause::StartFailure && !is_one_host {
            let pool = lease.record.target.pool.to_string();
            self.record_start_failure(now, attempt.task, pool, (reason.clone(), lease.record.quantity));
        } else if can_pass && !matches!(cause, Cause::Stalled | Cause::PoolTimeLimit) {
            self.record_setback(now, attempt, reason, outcome.wall_ms);
        }

        if !is_spot {
            self.keep_servers(now, attempt);
        }
    }

    /// Deletes the lease, releases its run and leaves a tombstone.
    pub(super) fn settle(&mut self, now: Now, attempt: Attempt, out: &mut Outbox) {
        self.free(&attempt);
        self.close_spot(&attempt);
        let Some(lease) = self.leases.remove(&attempt) else { return };
        self.partners.charge(attempt, None, 0);
        if let Some(account) = self.accounts.get_mut(&lease.record.origin) {
            account.leases.remove(&attempt);
        }
        self.timers.disarm(Due::Lapse(attempt));
        self.timers.disarm(Due::Resend(attempt));
        let persist = out.keep(vec![Record::LeaseSettled(attempt)]);
        if lease.record.phase != LeasePhase::Ended {
            out.run(RunOrder::Cancel(attempt));
        }
        out.run_after(persist, RunOrder::Release(attempt));
        self.answers.remember(now.mono, attempt, CachedAnswer::Released);
    }

    /// Handles a lease's expiry timer, which is re-armed if the lease was renewed.
    pub(super) fn lapse(&mut self, now: Now, attempt: Attempt, out: &mut Outbox) {
        let Some(lease) = self.leases.get_mut(&attempt) else { return };
        if lease.expiry() > now.mono {
            // An extension ends early if the stopped node returns.
            self.timers.arm(Due::Lapse(attempt), lease.expiry().min(now.mono.plus_ms(self.config.lease_ttl_ms)));
            return;
        }
        match lease.record.phase {
            // Never bound: the origin is gone or chose another.
            LeasePhase::Accepted => self.settle(now, attempt, out),
            LeasePhase::Bound | LeasePhase::Started => {
                let pool = self.capacity.specs().position(|spec| spec.name == lease.record.target.pool);
                let stops = pool.and_then(|pool| self.stops.get(pool)).is_none_or(|stops| *stops);
                let kept_ms = lease.kept_ms(stops, self.config.lease_ttl_ms, self.config.provider.frozen_ms_max);
                // A work order outlasts an outage of the origin, since nothing runs yet and the order has a deadline.
                let is_manual = self.restrictions.ready_in_ms.contains_key(lease.record.target.pool.as_str());
                let frozen_at = lease.expiry().max(lease.began.filter(|_| is_manual).unwrap_or_default());
                let last = frozen_at.plus_ms(kept_ms);
                if lease.record.finish_on_partition || (is_manual && !lease.running) {
                    self.timers.arm(Due::Lapse(attempt), now.mono.plus_ms(self.config.lease_ttl_ms));
                } else if now.mono < last {
                    // A backend that can has frozen the run on its own clock. Wait for a renewal or a successor.
                    lease.frozen = true;
                    self.timers.arm(Due::Lapse(attempt), last);
                } else {
                    // Repeat until the executor reports the end. The capacity stays allocated while the run may be
                    // alive.
                    lease.superseded = true;
                    out.run(RunOrder::Cancel(attempt));
                    self.timers.arm(Due::Lapse(attempt), now.mono.plus_ms(self.config.lease_ttl_ms));
                }
            }
            LeasePhase::Ended => {}
        }
    }

    /// Retransmits an unacknowledged end with exponential backoff, until the lease has not been renewed for
    /// `unclaimed_ms_max`. An origin renews it while it fetches the results or waits for space.
    pub(super) fn resend(&mut self, now: Now, attempt: Attempt, out: &mut Outbox) {
        let keep_ms = self.config.provider.unclaimed_ms_max;
        let Some(lease) = self.leases.get_mut(&attempt) else { return };
        if now.mono.since_ms(lease.ended_at.max(lease.until)) > keep_ms {
            self.settle(now, attempt, out);
            return;
        }
        lease.resend_ms = (lease.resend_ms * 2).min(RESEND_MS_MAX);
        // The origin may be gone permanently, and its custodians may have closed the task or placed it elsewhere.
        lease.asks_custodians |= now.mono.since_ms(lease.ended_at) >= self.config.lease_ttl_ms;
        let next = now.mono.plus_ms(lease.resend_ms);
        if lease.asks_custodians {
            let Attempt { task, fence } = attempt;
            for to in lease.record.custodians.iter().copied().filter(|to| *to != lease.record.origin) {
                let message = custody::Message::Unsettled { task, fence };
                if to == self.me {
                    out.send_to_own_custodian(message);
                } else {
                    out.push(Action::Custody { to, message: Box::new(message), after: Some(lease.persist) });
                }
            }
        }
        self.timers.arm(Due::Resend(attempt), next);
        self.say_ended(attempt, out);
    }
}
