//! A task's `capacity`, `start` and `price_per_tonne`: which kind of capacity each round asks for, and what a preemption
//! counts as.
//!
//! Only the holder acts on these fields. Providers get the document without them, but for `capacity: spot` in a round
//! that asks for spot capacity.

use super::Origin;
use super::placing::ranked;
use super::queueing::is_full;
use super::task::Task;
use crate::admission::TaskNeeds;
use crate::negotiation::cause::Cause;
use crate::negotiation::cost::RunTime;
use crate::negotiation::document::{edit_document, read_document};
use crate::negotiation::input::Submission;
use crate::negotiation::need::Need;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::spot::SpotTerms;
use bytes::Bytes;
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::ids::{Fence, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{CapacityKind, JobFeatures, StartTime};

const FIELDS: [&str; 3] = ["capacity", "start", "price_per_tonne"];
/// The transfer rate of inputs that a deadline allows for, in bytes per ms.
const STAGING_BYTES_PER_MS: u64 = 25_000;
/// The furthest that `start` may lie ahead.
const START_MS_MAX: u64 = 90 * 86_400_000;

/// The fields of a task that has any.
#[derive(Debug)]
pub struct Flexibility {
    pub(super) capacity: CapacityKind,
    pub(super) start: StartTime,
    pub(super) price_per_tonne: u32,
    pub(super) submitted: Timestamp,
    /// The longest interval between checkpoints, if it has any.
    checkpoint_ms: Option<u64>,
    /// The last round asked for spot capacity that looked free.
    has_tried_spot: bool,
}

impl Flexibility {
    /// Parses `document` only if it has any of the fields.
    pub(super) fn read(needs: &TaskNeeds, document: &[u8], submitted: Timestamp) -> Option<Box<Self>> {
        if !needs.is_flexible {
            return None;
        }

        let job = read_document(document).ok()?.job;
        Some(Box::new(Self {
            capacity: job.capacity.unwrap_or_default(),
            start: job.start.unwrap_or_default(),
            price_per_tonne: job.price_per_tonne.unwrap_or(0),
            submitted,
            checkpoint_ms: job.checkpoint.as_ref().map(|checkpoint| checkpoint.every.ms),
            has_tried_spot: false,
        }))
    }

    /// The time in `start`, if it has one.
    pub(super) fn not_before(&self) -> Option<Timestamp> {
        let StartTime::At(at) = self.start else { return None };
        Some(Timestamp(u64::try_from(at.as_millisecond()).unwrap_or(0)))
    }

    /// Why a submission with these fields is refused.
    pub(super) fn refusal(&self, submission: &Submission, has_booking: bool) -> Option<Reason> {
        let (deadline_ms, has_plan) = (submission.deadline_ms, submission.plan.is_some());
        let wait_ms = self.not_before().map_or(0, |at| at.0.saturating_sub(self.submitted.0));
        let (code, detail) =
            if has_booking && (self.capacity != CapacityKind::Guaranteed || self.start == StartTime::Best) {
                (ReasonCode::InvalidTask, "a booking is guaranteed and paid for; remove `capacity` and `start: best`")
            } else if has_plan && (wait_ms > 0 || self.start == StartTime::Best) {
                (ReasonCode::InvalidTask, "a plan places the task now; submit it without the plan, or without `start`")
            } else if wait_ms > START_MS_MAX {
                (ReasonCode::InvalidTask, "`start` is more than 90 days from now")
            } else if wait_ms > 0 && deadline_ms.is_some_and(|deadline_ms| deadline_ms <= wait_ms) {
                (ReasonCode::DeadlineTooSoon, "`start` is after the `deadline`, which counts from the submission")
            } else {
                return None;
            };
        Some(Reason::new(code, detail))
    }

    /// The time that must be left until the deadline for a spot run to be safe: if it is preempted at the worst moment, a
    /// guaranteed run can still do the rest of `max_runtime`.
    pub(super) fn spot_needs_ms(&self, need: &Need, time: RunTime, saved_ms: u64) -> u64 {
        let rest_ms = need.max_runtime_ms.saturating_sub(saved_ms);
        let unsaved_ms = self.checkpoint_ms.map_or(rest_ms, |every_ms| every_ms.min(rest_ms));
        rest_ms.saturating_add(unsaved_ms).saturating_add(2 * margin_ms(need, time))
    }
}

/// The time allowed for placing, staging and stopping one run.
pub(super) fn margin_ms(need: &Need, time: RunTime) -> u64 {
    time.stop_ms + (need.max_runtime_ms / 20).min(3_600_000) + need.input_bytes / STAGING_BYTES_PER_MS
}

fn for_provider(document: &[u8], is_spot: bool) -> Bytes {
    edit_document(document, |fields| {
        fields.retain(|name, _| !FIELDS.contains(&name.as_str()));
        fields.extend(is_spot.then(|| ("capacity".to_owned(), "spot".into())));
    })
}

impl Task {
    /// Whether its current round asks for spot capacity, or its bound run has it.
    pub fn is_spot(&self) -> bool {
        self.features.contains(JobFeatures::SPOT)
    }

    pub(super) fn set_spot(&mut self, is_spot: bool) {
        if is_spot != self.is_spot() {
            let others = self.features.without(JobFeatures::SPOT);
            self.features = if is_spot { others.with(JobFeatures::SPOT) } else { others };
            self.document = for_provider(&self.document, is_spot);
        }
    }

    /// Replaces the submitted document by the one for providers.
    pub(super) fn hide_flexibility(&mut self) {
        if self.flexibility.is_some() {
            self.document = for_provider(&self.document, self.is_spot());
            self.set_spot(self.is_spot() || self.custody.facts.spot.terms.is_some());
        }
    }

    /// When a task with `capacity: auto` must stop waiting for spot capacity.
    pub(super) fn spot_until(&self) -> Option<Monotonic> {
        let flexibility = self.flexibility.as_ref().filter(|it| it.capacity == CapacityKind::Auto)?;
        let needs_ms = flexibility.spot_needs_ms(&self.need, self.time, self.custody.facts.spot.saved_ms);
        Some(Monotonic(self.deadline_at?.0.saturating_sub(needs_ms)))
    }

    /// Records the spot terms in the acceptance that was just bound. They count only if the task asked for them.
    pub(super) fn begin_spot(&mut self, offered: Option<SpotTerms>) {
        let Some(flexibility) = &mut self.flexibility else { return };
        flexibility.has_tried_spot = false;
        let terms = offered.filter(|_| self.is_spot());
        self.custody.facts_mut().spot.terms = terms;
    }

    /// The cause of its bound run's end. To take back capacity that was not sold as spot is an eviction.
    pub(super) fn accepted_cause(&self, reported: Cause) -> Cause {
        let is_agreed = || self.custody.facts.spot.terms.is_some();
        if reported == Cause::Preemption && !is_agreed() { Cause::Eviction } else { reported }
    }

    /// Records a preemption, which uses no attempt. Each `max_runtime` of preempted running time counts as one
    /// interruption, so the most that a task costs is the same as with guaranteed capacity.
    pub(super) fn count_preemption(&mut self, fence: Fence, wall_ms: u64, saved_ms: u64) {
        let mut history = self.custody.facts.spot;
        let runs_worth = |ms: u64| ms.div_ceil(self.need.max_runtime_ms.max(1));
        let before = runs_worth(history.preempted_ms);
        history.preempted_ms = history.preempted_ms.saturating_add(wall_ms);
        // A checkpoint lags the program's own by up to a tenth of the run's age.
        history.saved_ms = history.saved_ms.saturating_add(saved_ms.min(wall_ms) / 10 * 9);
        (history.preemptions, history.last_preempted) = (history.preemptions.saturating_add(1), Some(fence));
        if runs_worth(history.preempted_ms) > before {
            self.count_interruption();
        } else {
            history.exempt = history.exempt.saturating_add(1);
        }
        self.custody.facts_mut().spot = history;
    }
}

impl Origin {
    /// Decides whether the next round of a task with `capacity: auto` asks for spot capacity.
    pub(super) fn choose_capacity(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Some(auto) = task.flexibility.as_mut().filter(|it| it.capacity == CapacityKind::Auto) else { return };
        let has_tried = std::mem::take(&mut auto.has_tried_spot);
        let features = task.features;
        let mut rank_as = |features: JobFeatures| {
            task.features = features;
            ranked(&self.directory, &self.projects, &self.config, self.me, task, now, false)
        };
        let (spot, guaranteed) =
            (rank_as(features.with(JobFeatures::SPOT)), rank_as(features.without(JobFeatures::SPOT)));
        task.features = features;
        let has_room = !spot.candidates.is_empty();
        let may_have_room = has_room || spot.refusals.iter().any(|refused| is_full(refused.reason.code));
        // For example, the budget covers only the discounted price.
        let has_no_choice = guaranteed.candidates.is_empty()
            && guaranteed.refusals.iter().all(|refused| !refused.reason.code.is_retryable());
        let is_spot = match task.spot_until() {
            _ if has_no_choice => may_have_room,
            Some(until) => may_have_room && now.mono < until,
            // Once it queues for guaranteed capacity, it keeps its place.
            None => has_room && !has_tried && (task.is_spot() || !task.queue.is_waiting()),
        };
        let has_changed = is_spot != task.is_spot();
        task.set_spot(is_spot);
        task.flexibility.iter_mut().for_each(|auto| auto.has_tried_spot = is_spot && has_room);
        if has_changed {
            self.withdraw(id, out);
        }
    }
}
