//! Accepting new submissions, and resuming tasks after a restart or an adoption.

use super::enlisting::Queued;
use super::flexibility::Flexibility;
use super::prediction::Kinship;
use super::sizing::Sizing;
use super::task::{Bound, Phase, Task};
use super::{Due, Origin};
use crate::admission::Admission;
use crate::custody::CustodyRecord;
use crate::negotiation::action::Action;
use crate::negotiation::cause::Cause;
use crate::negotiation::ceiling::Ceiling;
use crate::negotiation::event::{Actor, EventKind, TaskState};
use crate::negotiation::external::Scores;
use crate::negotiation::input::Submission;
use crate::negotiation::need::{Need, Preferences};
use crate::negotiation::outbox::Outbox;
use crate::negotiation::record::{Record, RestoredTask, TaskRecord, UnreadableTaskError};
use consensus_base::time::Now;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::Retry;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Origin {
    /// Accepts a task, to be replicated to `custodians`. This member is the first of them.
    pub fn submit(
        &mut self,
        now: Now,
        mut submission: Submission,
        admission: Admission,
        custodians: Vec<MemberId>,
        out: &mut Outbox,
    ) {
        let id = submission.task;
        if let Some(plan) = submission.plan.and_then(|plan| self.plans.get(&plan)) {
            // The plan has chosen the default amounts.
            let planned = plan.request.need.variants.iter();
            submission.need.variants.iter_mut().zip(planned).for_each(|(way, planned)| way.base = planned.base);
        }
        let sizing = Sizing::of(&submission.need, &submission.document);
        let flexibility = Flexibility::read(&admission.needs, &submission.document, now.wall);
        let refusal = if self.tasks.len() >= self.config.tasks_max {
            Some(Reason::new(
                ReasonCode::Busy,
                format!("this region already has {} unfinished tasks", self.tasks.len()),
            ))
        } else if self.tasks.contains_key(&id) {
            Some(Reason::new(ReasonCode::InvalidTask, "the task already exists"))
        } else {
            let (project, booking) =
                (super::projects::project_of(&submission.principal), admission.needs.booking.as_ref());
            let is_booked = booking.is_some();
            let of_start = flexibility.as_ref().and_then(|it| it.refusal(&submission, is_booked));
            of_start
                .or_else(|| self.booking_refusal(project, booking?, &submission.document))
                .or_else(|| self.quota_refusal(&submission, is_booked))
        };
        if let Some(reason) = refusal {
            out.push(Action::Admitted { task: id, result: Err(reason) });
            return;
        }
        let plan = match submission.plan.map(|plan| self.take_plan(now, plan, &submission)) {
            Some(Err(reason)) => {
                out.push(Action::Admitted { task: id, result: Err(reason) });
                return;
            }
            // The plan of a task on a booking holds nothing, and the booking decides its place and price.
            Some(Ok(plan)) => admission.needs.booking.is_none().then_some(plan),
            None => None,
        };
        self.directory.demand_mut().count(&submission.need);
        crate::negotiation::volumes::pin(&mut submission.scores, &admission.needs);
        submission.wishes.min_release = admission.min_release;
        let mut custody = CustodyRecord::submitted(id, custodians, self.me);
        custody.facts_mut().pin = submission.scores.pin().cloned();

        let ceiling = Ceiling::of(id, &admission, &custody.facts).map(Box::new);
        let need_digest = submission.need.digest();
        let queue = self.queued(&submission.principal, &submission.document, &submission.need, 0);
        let mut task = Box::new(Task {
            queue,
            need_digest,
            sizing,
            deadline_at: submission.deadline_ms.map(|ms| now.mono.plus_ms(ms)),
            custody,
            events: 0,
            events_written: 0,
            state: TaskState::Pending,
            shown: None,
            backoff_ms: self.config.backoff_ms_min,
            compare: BTreeSet::new(),
            phase: Phase::Ready,
            unwritten: Vec::new(),
            cause: Cause::Other,
            overdue: None,
            unrecorded_fence: None,
            expired: false,
            last_failure: None,
            displaced: false,
            failed_at: Vec::new(),
            evictions: 0,
            shortage: None,
            sought: None,
            recheck: None,
            custodians_changed: false,
            expected: None,
            counted_at: None,
            inquired: None,
            promised: None,
            scores: submission.scores,
            charge: self.open_charge(id, &submission.principal, self.me),
            queued: now.mono,
            stopped_by: None,
            time: admission.needs.run_time(&submission.need),
            spent: (0, false),
            ceiling,
            ceiling_watch: Default::default(),
            need: submission.need,
            wishes: submission.wishes,
            document: submission.document,
            flexibility,
            features: admission.needs.features,
            admission,
            activity: (0, now.mono),
            retry: submission.retry,
        });
        let record = TaskRecord {
            task: id,
            principal: submission.principal.clone(),
            idempotency_key: submission.idempotency_key,
            document: task.document.clone(),
            need: task.need.clone(),
            submitted: now.wall,
            admission: task.admission.clone(),
            proof: submission.proof,
        };
        task.unwritten.push(Record::Task(Arc::new(record)));
        self.grants.grant_submitted(now.wall, &mut task);
        task.hide_flexibility();
        let actor = Actor::Principal(submission.principal);
        task.record_event(
            now,
            actor,
            EventKind::Submitted,
            TaskState::Pending,
            None,
            Some(self.me),
            None,
            String::new(),
        );
        let persist = out.persist(task.take_records());
        out.push(Action::Admitted { task: id, result: Ok(persist) });
        self.stats.submitted += 1;
        let rank = task.rank();
        if let Some(at) = task.deadline_at {
            self.timers.arm(Due::Task(id), at);
        }
        if plan.is_none() {
            task.reset_size();
        }
        self.tasks.insert(id, task);
        match plan {
            Some(plan) => self.begin_planned(now, id, plan, out),
            None => {
                self.ready.insert(rank);
                self.pump(now, out);
            }
        }
    }

    fn queued(&self, principal: &str, document: &[u8], need: &Need, age_ms: u64) -> Queued {
        let kinship = Kinship::of(principal, document, need);
        Queued::new(kinship, self.predictor.predict_ms(&kinship, need.max_runtime_ms), age_ms)
    }

    /// Resumes a task that this node holds after a restart or an adoption. A bound run's provider is sent `Adopt` and
    /// its lease restarts on this clock; an unbound task is placed again; a recorded end is completed.
    ///
    /// `from` is the previous holder, if it was another member. Its last events may not have been replicated, and the
    /// history notes that.
    ///
    /// If the document is unreadable, a bound run still continues to its end, but a task that needs placing fails.
    pub fn restore(&mut self, now: Now, task: RestoredTask, from: Option<MemberId>, out: &mut Outbox) {
        let detail = from.map_or_else(String::new, |from| {
            format!("{} managed this task until now; its last events may be missing", self.directory.name(from))
        });
        let RestoredTask { record, custody, events, state } = task;
        let admission = record.admission.clone();
        let facts = Arc::clone(&custody.facts);
        let read = record.read();
        let unreadable = read.as_ref().err().map(|error| Reason::new(ReasonCode::InvalidTask, describe_error(error)));
        let (deadline, retry, preferences) = match read {
            Ok((spec, preferences)) => (spec.deadline, spec.retry, preferences),
            // Without a readable document there can be no further attempt.
            Err(_) => (None, Retry { max_attempts: 0, on_exit: Vec::new() }, Preferences::default()),
        };
        let id = record.task;
        let age_ms = now.wall.0.saturating_sub(record.submitted.0);
        let deadline_at = deadline.map(|d| now.mono.plus_ms(d.ms.saturating_sub(age_ms)));
        let need_digest = record.need.digest();
        let charge = self.open_charge(id, &record.principal, custody.origin);
        let mut task = Box::new(Task {
            queue: self.queued(&record.principal, &record.document, &record.need, age_ms),
            sizing: Sizing::of(&record.need, &record.document),
            time: admission.needs.run_time(&record.need),
            spent: (0, false),
            ceiling: Ceiling::of(id, &admission, &facts).map(Box::new),
            ceiling_watch: Default::default(),
            need: record.need,
            need_digest,
            wishes: Preferences { min_release: admission.min_release, ..preferences },
            features: admission.needs.features,
            flexibility: Flexibility::read(&admission.needs, &record.document, record.submitted),
            admission,
            activity: (0, now.mono),
            document: record.document,
            retry,
            deadline_at,
            custody,
            events,
            events_written: events,
            state,
            shown: None,
            backoff_ms: self.config.backoff_ms_min,
            compare: BTreeSet::new(),
            phase: Phase::Ready,
            unwritten: Vec::new(),
            cause: Cause::Other,
            overdue: None,
            unrecorded_fence: None,
            expired: false,
            last_failure: None,
            displaced: false,
            failed_at: facts.failed_regions.clone(),
            evictions: facts.evictions,
            shortage: None,
            sought: None,
            recheck: None,
            custodians_changed: false,
            expected: None,
            counted_at: None,
            inquired: None,
            promised: None,
            scores: facts.pin.clone().map_or(Scores::NotAsked, |pin| Scores::Pinned(Box::new(pin))),
            charge,
            queued: now.mono,
            stopped_by: None,
        });
        task.hide_flexibility();
        if let Some(limit_ms) = facts.extended_ms {
            task.set_max_runtime(limit_ms);
        } else if task.history().used_ms > 0 {
            task.limit_to_remainder();
        }
        let me = self.me;
        if task.custody.end.is_some() {
            self.tasks.insert(id, task);
            self.close(now, id, out);
            return;
        }
        if let Some(binding) = task.custody.binding.clone() {
            out.send(binding.provider, task.dated_adoption(now, binding.fence));
            let state =
                if matches!(state, TaskState::Pending | TaskState::Placing) { TaskState::Staging } else { state };
            let member = Some(binding.provider);
            task.record_event(now, Actor::Origin(me), EventKind::Resumed, state, None, member, None, detail);
            let bound = Bound {
                provider: binding.provider,
                fence: binding.fence,
                taken: None,
                bound_at: now.mono,
                acknowledged: false,
                lease_until: now.mono.plus_ms(self.config.lease_ttl_ms),
                started: state == TaskState::Running,
                began: None,
                saved_ms: 0,
                silent_since: None,
                own_outage: super::charging::OwnOutage::resumed(now, self.config.lease_ttl_ms),
                fetches_failed: 0,
                repeat_at: now.mono.plus_ms(self.config.resend_every_ms),
            };
            task.counts_at(Some(binding.provider), &mut self.directory);
            self.by_provider.entry(binding.provider).or_default().insert(id);
            self.timers.arm(Due::Task(id), bound.repeat_at);
            task.phase = Phase::Bound(Box::new(bound));
        } else if let Some(reason) = unreadable {
            self.tasks.insert(id, task);
            self.end_without_run(now, id, reason, out);
            return;
        } else {
            if task.custody.runs > 0 {
                task.keep_size();
            }
            task.reset_size();
            // The next fence may have been used by a round that was never persisted, so skip it.
            task.custody.fence.attempt = task.custody.fence.attempt.saturating_add(1);
            task.record_event(now, Actor::Origin(me), EventKind::Resumed, TaskState::Pending, None, None, None, detail);
            task.renew_servers(now, out);
            self.ready.insert(task.rank());
            self.timers.arm(Due::Pump, now.mono);
        }
        let cancelled = task.custody.cancel.is_some();
        out.persist(task.take_records());
        self.tasks.insert(id, task);
        self.charge_resumed(id);
        if cancelled {
            self.stop(now, id, out);
        }
    }
}

/// The error with its cause, for a reason's detail.
fn describe_error(error: &UnreadableTaskError) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}
