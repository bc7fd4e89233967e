//! Bound runs: their leases, progress and end. A result counts once it is recorded under the bound fence.

use super::retrying::Restart;
use super::task::{Bound, Phase, Task};
use super::{Due, Origin};
use crate::custody::EndMark;
use crate::negotiation::action::{Action, PersistId};
use crate::negotiation::amount::elapsed_in_words;
use crate::negotiation::cause::Cause;
use crate::negotiation::charging::RunEnding;
use crate::negotiation::contents::long_contents;
use crate::negotiation::event::{Actor, EventKind, TaskState};
use crate::negotiation::facts::EventFacts;
use crate::negotiation::message::{Attempt, Ended, Message, Progress, Renew, Renewed};
use crate::negotiation::outbox::Outbox;
use crate::negotiation::outcome::RunOutcome;
use consensus_base::time::{Now, Timestamp};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Fault, Reason, ReasonCode};
use std::collections::BTreeSet;

/// Number of failed fetches tolerated before a short run counts as lost.
pub(super) const FETCHES_MAX: u32 = 8;
/// Maximum number of activity reports in a task's history, and the minimum interval between them.
const ACTIVITIES_MAX: u32 = 500;
const ACTIVITY_EVERY_MS: u64 = 500;
/// The detail of the event with which a task begins to wait for space.
const FULL_STORE_DETAIL: &str = "the artifact store is full; the task ends by itself once there is space, and \
    `causeway result list` shows what to delete";

impl Origin {
    /// A quorum has stored the binding, so the provider may start.
    pub(crate) fn take_effect(&mut self, id: TaskId, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let bound = match std::mem::replace(&mut task.phase, Phase::Ready) {
            Phase::Binding(bound, _) => bound,
            other => {
                task.phase = other;
                return;
            }
        };
        let attempt = Attempt { task: id, fence: bound.fence };
        let stopping = task.is_stopping();
        out.send(bound.provider, if stopping { Message::Cancel(attempt) } else { Message::Bound(attempt) });
        if task.custodians_changed {
            // The ask listed the previous custodians, and the provider accepts an adoption only from those it knows.
            out.send(bound.provider, Message::Adopt(task.adoption(bound.fence)));
        }
        task.phase = Phase::Bound(bound);
        self.rearm(id);
    }

    /// Handles a bound run's timer: lease expiry, retransmission or a fetch retry.
    pub(crate) fn bound_due(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        self.extend_for_order(now, id);
        self.note_isolation(now, id);
        self.extend_for_outage(now, id, out);
        let resend_ms = self.config.resend_every_ms;
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let stopping = task.is_stopping();
        match &mut task.phase {
            Phase::Bound(bound) => {
                if bound.lease_until <= now.mono {
                    let why = Reason::new(ReasonCode::RunLost, "its lease was not renewed in time");
                    return self.seek_replacement(now, id, why, out);
                } else if bound.repeat_at <= now.mono && (stopping || !bound.acknowledged) {
                    bound.repeat_at = now.mono.plus_ms(resend_ms);
                    // Send `Adopt`, which has the epoch, since the provider may still report to another custodian.
                    let (to, fence) = (bound.provider, bound.fence);
                    out.send(to, task.dated_adoption(now, fence));
                }
            }
            Phase::Collecting(bound, _) if bound.repeat_at <= now.mono => {
                bound.repeat_at = now.mono.plus_ms(10 * resend_ms);
                task.renew_servers(now, out);
                self.fetch(now, id, out);
            }
            _ => {}
        }
        self.rearm(id);
    }

    /// Handles a provider's progress report.
    pub(crate) fn progress(
        &mut self,
        now: Now,
        from: MemberId,
        attempt: Attempt,
        progress: Progress,
        out: &mut Outbox,
    ) {
        let lease_ms = self.config.lease_ttl_ms;
        let Some(task) = self.tasks.get_mut(&attempt.task) else { return };
        if !task.is_bound_to(from, &attempt) {
            return;
        }
        if let (Progress::Staged | Progress::Started { .. }, Some(region)) = (&progress, self.directory.get_mut(from)) {
            for (digest, _) in &task.wishes.inputs {
                region.contents.note(*digest, now.mono);
            }
        }
        let target = task.custody.binding.as_ref().map(|b| b.target.clone());
        let bound_wall = task.custody.binding.as_ref().map(|b| b.at).unwrap_or_default();
        let inputs = task.need.input_bytes > 0;
        let Phase::Bound(bound) = &mut task.phase else { return };
        match progress {
            Progress::Staged => {
                if inputs && !bound.started {
                    task.record_event(
                        now,
                        Actor::Provider(from),
                        EventKind::Staged,
                        TaskState::Staging,
                        None,
                        Some(from),
                        target,
                        String::new(),
                    );
                    out.persist(task.take_records());
                }
            }
            Progress::Started { since_ms } => {
                bound.acknowledged = true;
                bound.began.get_or_insert(Timestamp(now.wall.0.saturating_sub(since_ms)));
                if !bound.started {
                    bound.started = true;
                    // Skip runs that started under a previous holder: their waiting time is unknown.
                    let waited = now.mono.since_ms(bound.bound_at).checked_sub(since_ms);
                    if let (Some(region), Some(waited)) = (self.directory.get_mut(from), waited) {
                        region.learned.wait_ms.learn(waited);
                    }
                    bound.lease_until = bound.lease_until.max(now.mono.plus_ms(lease_ms));
                    // Do not trust a start time earlier than the binding.
                    let began = Timestamp(now.wall.0.saturating_sub(since_ms)).max(bound_wall).min(now.wall);
                    task.record_event(
                        Now { wall: began, ..now },
                        Actor::Provider(from),
                        EventKind::Started,
                        TaskState::Running,
                        None,
                        Some(from),
                        target,
                        String::new(),
                    );
                    out.persist(task.take_records());
                }

                // A run that its own region froze is reported as started again when it thaws. That report also
                // follows each repeated order to stop, whatever the run's state.
                if !task.is_stopping() && task.shown.take_if(|code| *code == ReasonCode::AdapterDown).is_some() {
                    let actor = Actor::Provider(from);
                    let detail = "the run continues".to_owned();
                    task.record_event(now, actor, EventKind::Resumed, task.state, None, Some(from), None, detail);
                    out.persist(task.take_records());
                }
            }
            Progress::Activity { text, platform_wait, is_preempted } => {
                let (count, next_at) = task.activity;
                if count < ACTIVITIES_MAX && (next_at <= now.mono || is_preempted) && !text.is_empty() {
                    task.activity = (count + 1, now.mono.plus_ms(ACTIVITY_EVERY_MS));
                    // Progress is recorded as a waiting event without a reason.
                    let (actor, state) = (Actor::Provider(from), task.state);
                    task.record_event(now, actor, EventKind::Waiting, state, None, Some(from), target, text);
                    task.describe_event(EventFacts { platform_wait, is_preempted, ..EventFacts::default() });
                    out.persist(task.take_records());
                }
            }
            Progress::Frozen { is_local } => {
                let reason = if is_local {
                    let why = "a machine of the run lost contact with its region, or its platform suspended the job";
                    task.shown = Some(ReasonCode::AdapterDown);
                    Some(Reason::new(ReasonCode::AdapterDown, why))
                } else {
                    // The next renewal thaws the run, and clears this reason.
                    task.shown = Some(ReasonCode::PeerUnreachable);
                    Some(ReasonCode::PeerUnreachable.into())
                };
                let state = task.state;
                task.record_event(
                    now,
                    Actor::Provider(from),
                    EventKind::Frozen,
                    state,
                    reason,
                    Some(from),
                    target,
                    String::new(),
                );
                out.persist(task.take_records());
            }
        }
        self.rearm(attempt.task);
    }

    /// Handles a renewal request. `unanswered` lists runs of tasks that this node stores but does not hold; they are
    /// neither renewed nor superseded.
    pub(crate) fn renew(&mut self, now: Now, from: MemberId, renew: Renew, unanswered: Vec<Attempt>, out: &mut Outbox) {
        let until = now.mono.plus_ms(self.config.lease_ttl_ms);
        let mut superseded = Vec::new();
        let mut seen = BTreeSet::new();
        for attempt in &renew.runs {
            self.resume_overdue(now, from, *attempt, out);
            let Some(task) = self.tasks.get_mut(&attempt.task) else {
                superseded.push(*attempt);
                continue;
            };
            if task.is_bound_to(from, attempt) {
                task.end_outage(now, from, renew.incarnation, out);
                if let Some(bound) = task.bound_mut() {
                    bound.lease_until = bound.lease_until.max(until);
                    bound.silent_since = None;
                }
                seen.insert(attempt.task);
                continue;
            }
            let in_hand = match &task.phase {
                Phase::Placing(round) => round.fence == attempt.fence,
                // Until a quorum has stored the end, the provider must keep the result for a possible adopter.
                Phase::Ending(_, Some((to, ended))) => *to == from && ended == attempt,
                _ => false,
            };
            if !in_hand {
                superseded.push(*attempt);
            }
        }
        let funded = self.renew_grants(now, from, &renew.runs, out);
        out.send(from, Message::Renewed(Renewed { round: renew.round, superseded, unanswered, funded }));
        if !renew.complete {
            return;
        }
        // Resend `Bound` for runs that the provider omitted; it replies `Gone` if it has no such lease.
        let Some(mine) = self.by_provider.get(&from) else { return };
        for id in mine.difference(&seen) {
            if let Some(Task { phase: Phase::Bound(bound), .. }) = self.tasks.get(id).map(Box::as_ref) {
                out.send(from, Message::Bound(Attempt { task: *id, fence: bound.fence }));
            }
        }
    }

    /// Handles a provider's report that it has no such lease.
    pub(crate) fn gone(&mut self, now: Now, from: MemberId, attempt: Attempt, reason: Reason, out: &mut Outbox) {
        self.recall_overdue(now, from, attempt, out);
        let Some(task) = self.tasks.get_mut(&attempt.task) else { return };
        if task.is_bound_to(from, &attempt)
            && let Phase::Bound(bound) = &mut task.phase
        {
            bound.own_outage.provider_gave_up();
            self.lose(now, attempt.task, reason, out);
        }
    }

    /// Handles the end of a run: fetches its results first, then records the end.
    pub(crate) fn ended(&mut self, now: Now, from: MemberId, ended: Ended, out: &mut Outbox) {
        let attempt = Attempt { task: ended.task, fence: ended.fence };
        self.recall_overdue(now, from, attempt, out);
        let Some(task) = self.tasks.get_mut(&ended.task) else {
            out.send(from, Message::EndAck(attempt));
            return;
        };
        if !task.is_bound_to(from, &attempt) {
            // The run is fenced off, or its acceptance never arrived, so its result does not count.
            let in_hand = matches!(&task.phase, Phase::Placing(round) if round.fence == attempt.fence);
            let ending = matches!(&task.phase, Phase::Ending(..));
            if !in_hand && !ending {
                out.send(from, Message::EndAck(attempt));
            }
            return;
        }
        let mut bound = match std::mem::replace(&mut task.phase, Phase::Ready) {
            Phase::Binding(bound, _) | Phase::Bound(bound) => bound,
            other => {
                task.phase = other;
                return;
            }
        };
        bound.acknowledged = true;
        let outcome = ended.outcome;
        task.cause = task.accepted_cause(if outcome.is_success() { Cause::Other } else { ended.cause });
        let failure = outcome.reason.as_ref().map(|reason| task.underlying_reason(reason).code);
        task.cancel_if_unfunded(now, self.me);
        if let Some(kept) = ended.kept_servers.filter(|kept| kept.run == attempt && kept.is_bounded()) {
            task.change_history(|history| history.kept = Some((from, now.wall, kept)));

            // A task that has had its whole `max_runtime` queues again like any other.
            let is_at_limit = failure == Some(ReasonCode::TimeLimit);
            if task.restart_after(&bound, &outcome).is_none_or(|restart| restart == Restart::Failed && is_at_limit) {
                task.release_servers(out);
            }
        }

        let is_preempted = task.cause == Cause::Preemption;
        if (outcome.exit_code.is_some() && !is_preempted) || outcome.is_success() {
            self.predictor.learn(&task.queue.kinship, outcome.wall_ms, task.need.max_runtime_ms);
        }
        if let Some(region) = self.directory.get_mut(from) {
            if outcome.is_success() {
                region.learned.ran(outcome.wall_ms, task.need.max_runtime_ms);
            }
            let theirs = failure.is_some_and(|code| code.fault() == Fault::Provider);
            region.learned.failure.learn(!theirs || is_preempted);
            // Its outputs may be the next task's inputs.
            for (digest, _) in long_contents(outcome.outputs.iter().map(|file| (file.digest, file.size_bytes))) {
                region.contents.note(digest, now.mono);
            }
            // A shared platform's offer is an estimate. Losing the capacity to other users counts as a broken
            // commitment.
            let taken = |reason: &Reason| matches!(reason.code, ReasonCode::NoCapacityNow | ReasonCode::HoldLost);
            if outcome.reason.as_ref().is_some_and(taken) && !is_preempted {
                region.breaks();
            }
        }
        let target = task.custody.binding.as_ref().map(|b| b.target.clone());
        let detail = describe_outcome(&outcome);
        // The provider does not know that a budget cancelled the run.
        let own = task.stop_reason();
        let explained = |reason: Reason| if reason.code == own.code && !own.detail.is_empty() { own } else { reason };
        let reason = outcome.reason.clone().map(explained);
        let kind = EventKind::RunEnded;
        task.shown = None;
        task.record_event(now, Actor::Provider(from), kind, TaskState::Finishing, reason, Some(from), target, detail);
        if outcome.has_files() {
            out.persist(task.take_records());
            bound.repeat_at = now.mono.plus_ms(10 * self.config.resend_every_ms);
            task.phase = Phase::Collecting(bound, Box::new(outcome));
            self.fetch(now, ended.task, out);
            self.rearm(ended.task);
        } else {
            task.phase = Phase::Collecting(bound, Box::new(outcome));
            self.conclude(now, ended.task, out);
        }
    }

    /// Answers a provider whose `Ended` went unacknowledged and that is asking the custodians. Adopts the bound run to
    /// get its result, and acknowledges any other run.
    pub(crate) fn unsettled(&mut self, from: MemberId, attempt: Attempt, out: &mut Outbox) {
        let Some(task) = self.tasks.get(&attempt.task) else { return };
        if task.is_bound_to(from, &attempt) || task.is_overdue(from, &attempt) {
            out.send(from, Message::Adopt(task.adoption(attempt.fence)));
            return;
        }
        let in_hand = matches!(&task.phase, Phase::Placing(round) if round.fence == attempt.fence);
        if !in_hand && !matches!(task.phase, Phase::Ending(..)) {
            out.send(from, Message::EndAck(attempt));
        }
    }

    /// Fetches the files of an ended run, if their egress is paid for.
    fn fetch(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        if self.pay_for_results(now, id, out)
            && let Some(Task { phase: Phase::Collecting(bound, outcome), .. }) = self.tasks.get(&id).map(Box::as_ref)
        {
            let files = outcome.outputs.iter().chain(&outcome.logs).cloned().collect();
            out.push(Action::Fetch { attempt: Attempt { task: id, fence: bound.fence }, from: bound.provider, files });
        }
    }

    /// Handles the result of fetching a run's files.
    pub(crate) fn fetched(&mut self, now: Now, attempt: Attempt, result: Result<(), Reason>, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&attempt.task) else { return };
        let Phase::Collecting(bound, _) = &mut task.phase else { return };
        if bound.fence != attempt.fence {
            return;
        }
        match result {
            Ok(()) => {
                let provider = bound.provider;
                let me = self.me;
                task.record_event(
                    now,
                    Actor::Origin(me),
                    EventKind::Collected,
                    TaskState::Finishing,
                    None,
                    Some(provider),
                    None,
                    String::new(),
                );
                self.conclude(now, attempt.task, out);
            }
            Err(why) if why.code == ReasonCode::DiskFull => {
                // The local store is full, so another run would not help. The provider keeps the result while its lease
                // is renewed. A cancellation has nothing left to stop, and discards nothing.
                bound.repeat_at = now.mono.plus_ms(2 * self.config.resend_every_ms);
                if task.shown.replace(why.code) != Some(why.code) {
                    let (actor, detail) = (Actor::Origin(self.me), FULL_STORE_DETAIL.to_owned());
                    task.record_event(
                        now,
                        actor,
                        EventKind::Waiting,
                        TaskState::Finishing,
                        Some(why),
                        None,
                        None,
                        detail,
                    );
                    out.persist(task.take_records());
                }
                // The wait may be long, and the run holds no capacity any more.
                self.charge(attempt.task, None);
                self.rearm(attempt.task);
            }
            Err(why) => {
                bound.fetches_failed += 1;
                if bound.fetches_failed > FETCHES_MAX || !why.code.is_retryable() {
                    let is_away = self.directory.get(bound.provider).is_some_and(|region| region.rtt_ms.is_none());
                    if why.code.is_retryable() && self.wait_for_results(now, attempt.task, out) {
                        return;
                    }
                    if is_away && why.code == ReasonCode::PeerUnreachable {
                        self.seek_replacement(now, attempt.task, why, out);
                    } else {
                        self.lose(now, attempt.task, why, out);
                    }
                } else {
                    let pause = self.config.backoff_ms_min << bound.fetches_failed;
                    bound.repeat_at = now.mono.plus_ms(pause);
                    self.rearm(attempt.task);
                }
            }
        }
    }

    /// Records the end of a run, or makes another attempt where the task allows it.
    fn conclude(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Phase::Collecting(bound, outcome) = &task.phase else { return };
        let (bound, outcome) = ((**bound).clone(), (**outcome).clone());
        let attempt = Attempt { task: id, fence: bound.fence };
        if task.cause != Cause::Other {
            task.custody.facts_mut().ended_cause = Some((bound.fence, task.cause));
        }

        let stopping = task.is_stopping();
        let is_shrunk = !bound.started && outcome.reason.as_ref().is_some_and(|reason| task.shrink_after(reason));
        let restart = if is_shrunk { Some(Restart::Interrupted) } else { task.restart_after(&bound, &outcome) };
        if let Some(restart) = restart {
            task.count_run(restart, &bound, &outcome);
        }

        if let Some(mut reason) = outcome.reason.clone().filter(|_| !stopping && restart.is_some())
            && task.has_attempts_left()
        {
            if restart == Some(Restart::Continued) {
                reason.detail = "the pool's time limit came first; the task continues from its checkpoint".to_owned();
            }
            if restart == Some(Restart::FellBack) {
                task.fall_back(now, self.me, bound.fence, reason.clone());
            }
            task.note_run(now, reason.clone(), true);
            self.place_again(now, id, reason, Some((bound.provider, attempt)), out);
            return;
        }
        let reason = if stopping && !outcome.is_success() {
            Some(task.stop_reason())
        } else {
            outcome.reason.clone().map(|reason| task.final_reason(reason, &outcome, restart))
        };
        task.end_charged(now, bound.fence, (&outcome).into());
        let mark = EndMark {
            fence: Some(bound.fence),
            digest: outcome.digest(),
            reason: reason.clone(),
            outcome: Some(outcome),
            at: now.wall,
        };
        if task.custody.end(mark).is_err() {
            return;
        }
        self.unbind(id, &bound);
        self.record_end(id, Some((bound.provider, attempt)), out);
    }

    /// Handles the loss of a bound run: starts another attempt, or fails the task if none is left.
    pub(crate) fn lose(&mut self, now: Now, id: TaskId, why: Reason, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Some(bound) = task.bound().cloned() else { return };
        self.count_loss(bound.provider);
        let Some(task) = self.tasks.get_mut(&id) else { return };
        if !task.is_probe() {
            task.count_interruption();
        }
        // A run that is cancelled after its provider became unreachable is the provider's loss.
        if task.is_stopping() && bound.silent_since.is_none() && bound.fetches_failed == 0 {
            let wall = task.custody.cancel.as_ref().map_or(now.wall, |cancel| cancel.at.min(now.wall));
            task.end_charged(Now { wall, ..now }, bound.fence, RunEnding::ByBuyer);
        }
        task.note_run(now, why.clone(), false);
        if task.is_stopping() {
            let Reason { code, detail, .. } = task.stop_reason();
            let detail = if detail.is_empty() { why.to_string() } else { format!("{detail}; {why}") };
            self.end_without_run(now, id, Reason::new(code, detail), out);
        } else if task.has_attempts_left() {
            task.displaced = true;
            self.place_again(now, id, why, None, out);
        } else {
            // A task that ran only once fails with that run's own reason.
            let reason = if task.custody.runs > 1 {
                Reason::new(ReasonCode::AttemptsExhausted, format!("{} runs; the last: {why}", task.custody.runs))
            } else {
                why
            };
            self.end_without_run(now, id, reason, out);
        }
    }

    /// Abandons a run and places the task again under the next fence.
    fn place_again(&mut self, now: Now, id: TaskId, why: Reason, ack: Option<(MemberId, Attempt)>, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Some(bound) = task.bound().cloned() else { return };
        task.end_attempt(now, self.me, bound.provider, why);
        if let Some((persist, (to, attempt))) = self.requeue(now, id, &bound, out).zip(ack) {
            out.send_after(persist, to, Message::EndAck(attempt));
        }
    }

    /// Moves a task from its run back to the queue, and persists it.
    pub(super) fn requeue(&mut self, now: Now, id: TaskId, bound: &Bound, out: &mut Outbox) -> Option<PersistId> {
        let task = self.tasks.get_mut(&id)?;
        if bound.started {
            task.keep_size();
        }
        task.reset_size();
        task.change_history(|history| {
            history.provider = Some(bound.provider);
            history.has_started |= bound.started;
        });
        (task.phase, task.shown) = (Phase::Waiting, None);
        let persist = out.persist(task.take_records());
        let (rank, pause) = (task.rank(), task.backoff_ms);
        let has_servers = task.keeper().is_some();
        self.unbind(id, bound);
        self.waiting.insert(rank);
        self.timers.arm(Due::Task(id), now.mono.plus_ms(pause));
        if has_servers {
            // Otherwise its project's other tasks would take its share of the quota.
            self.wake_task(rank);
        }
        Some(persist)
    }

    /// Counts a lost run against its provider.
    pub(super) fn count_loss(&mut self, provider: MemberId) {
        self.stats.lost += 1;
        if let Some(region) = self.directory.get_mut(provider) {
            region.breaks();
            region.learned.failure.learn(false);
        }
    }
}

fn describe_outcome(outcome: &RunOutcome) -> String {
    let ending = match (outcome.exit_code, outcome.signal) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) if outcome.wall_ms == 0 => return "ended without an exit status".to_owned(),
        (None, None) => "ended without an exit status".to_owned(),
    };
    let (wall, cpu) = (elapsed_in_words(outcome.wall_ms), elapsed_in_words(outcome.cpu_ms));
    format!("{ending} after {wall}, {cpu} of processor time")
}
