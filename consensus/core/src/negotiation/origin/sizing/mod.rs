//! Chooses the cores, memory and storage that a task with chips leaves out.
//!
//! Each such amount has a floor, the default of a task without chips, and a ceiling, which is fixed at submission and
//! stored as the task's need. A task is admitted and waits with its floor. Each round asks for as much of the ceiling as
//! is available then. The document never changes, because a provider takes the amounts from the need.

pub(in crate::negotiation) mod amounts;
mod list_prices;
mod resume;
mod shares;
pub(crate) mod survey;

use super::task::Task;
use super::{Origin, ranking_request};
use crate::negotiation::amount::most;
use crate::negotiation::capacity::least;
use crate::negotiation::cause::Cause;
use crate::negotiation::cost::RunTime;
use crate::negotiation::document::read_document;
use crate::negotiation::need::{ChipNeed, Need, Preferences};
use crate::negotiation::origin::task::Phase;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::planned::PlanResult;
use amounts::{divided, least_useful};
use consensus_base::time::Now;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use cpi::task::job::Amount;
use cpi::task::{Resources, TaskDocument};

/// The amounts that one variant may get on each server.
#[derive(Debug, Clone, Copy)]
struct Range {
    floor: Quantity,
    /// The ceiling at submission.
    full: Quantity,
    /// That, less what platforms have refused to start.
    ceiling: Quantity,
    /// The ceiling, less what regions have declined since the task last waited.
    limit: Quantity,
    /// The memory and storage of an earlier run. The task waits for them, because it could fail with less.
    kept: Quantity,
    /// How long a run is charged, which its budget must cover.
    time: RunTime,
    /// Whether the task runs on a booking, whose servers are paid for and kept for it.
    is_booked: bool,
}

/// The ranges of a task's variants.
#[derive(Debug, Clone)]
pub struct Sizing(Vec<Range>);

/// The amounts that the origin chooses. Billing derives the size of a platform's volumes from the document's `storage`,
/// so a task with volumes keeps that.
fn chosen_amounts(task: &TaskDocument) -> impl Iterator<Item = (usize, Amount)> {
    task.omitted_amounts().filter(|(_, amount)| *amount != Amount::Storage || task.volumes.is_empty())
}

impl Sizing {
    /// The ranges below `ceiling`, or `None` if the document leaves nothing to choose.
    pub(super) fn of(ceiling: &Need, document: &[u8]) -> Option<Self> {
        if ceiling.variants.iter().all(|way| way.chips == ChipNeed::None) {
            return None;
        }
        let task = read_document(document).ok()?;
        let time = RunTime::of(&task);
        let is_booked = task.job.booking.is_some();
        let kept = Quantity::default();
        let exactly = |base| Range { floor: base, full: base, ceiling: base, limit: base, kept, time, is_booked };
        let mut ranges: Vec<Range> = ceiling.variants.iter().map(|way| exactly(way.base)).collect();
        for (variant, amount) in chosen_amounts(&task) {
            *amount.field(&mut ranges.get_mut(variant)?.floor) = amount.of(&Resources::default());
        }
        ranges.iter().any(|range| range.floor != range.ceiling).then_some(Self(ranges))
    }

    /// `need` with the smallest amounts.
    pub(super) fn floor(&self, need: &Need) -> Need {
        with_bases(need, self.0.iter().map(|range| range.floor))
    }

    /// Lowers the limits below `asked`, if that may overcome one of the `declines`. Digests show neither a partner's
    /// quota, nor a tariff, nor how many servers have room for a rank.
    fn reduce<'a>(
        &mut self,
        asked: &Need,
        wishes: &Preferences,
        declines: impl Iterator<Item = (&'a Reason, Cause)> + Clone,
    ) -> bool {
        let mut is_reduced = false;
        for (range, way) in self.0.iter_mut().zip(&asked.variants) {
            let smaller = |(reason, cause): (&Reason, Cause)| {
                let divisors = match reason.code {
                    ReasonCode::QuotaExceeded if cause == Cause::CoreQuota => [2, 1, 1],
                    ReasonCode::BudgetExceeded if wishes.budget.is_some() && !range.is_booked => [2, 2, 1],
                    // If the servers are not crowded, it is chips that they lack.
                    ReasonCode::Fragmented if way.ranks > 1 && way.base != range.ceiling => [2, 2, 2],
                    _ => return None,
                };
                let least_allowed = match reason.code {
                    ReasonCode::Fragmented => most(&range.floor, &least(&range.kept, &way.base)),
                    ReasonCode::BudgetExceeded => most(&range.floor, &least(&least_useful(&range.ceiling), &way.base)),
                    _ => range.floor,
                };
                Some(most(&divided(&way.base, divisors), &least_allowed))
                    .filter(|size| *size != way.base && *size != range.limit)
            };
            if let Some(size) = declines.clone().find_map(smaller) {
                (range.limit, is_reduced) = (size, true);
            }
        }
        is_reduced
    }
}

fn with_bases(need: &Need, bases: impl Iterator<Item = Quantity>) -> Need {
    let mut need = need.clone();
    need.variants.iter_mut().zip(bases).for_each(|(way, base)| way.base = base);
    need
}

impl PlanResult {
    /// If this plan for `asked` has no offer, and smaller default amounts may get one, the need to plan with next.
    /// `ceiling` is the result of [`Negotiator::with_shares`](crate::negotiation::Negotiator::with_shares).
    pub fn smaller_need(&self, ceiling: &Need, asked: &Need, wishes: &Preferences) -> Option<Need> {
        let declines = self
            .refusals
            .iter()
            .map(|refused| (&refused.reason, self.causes.get(&refused.member).copied().unwrap_or_default()));
        let mut sizing = Sizing::of(ceiling, &self.document).filter(|_| self.choice.is_none())?;
        let is_reduced = sizing.reduce(asked, wishes, declines);
        let limits = sizing.0.iter().zip(&asked.variants).map(|(range, way)| least(&range.limit, &way.base));
        is_reduced.then(|| with_bases(asked, limits))
    }
}

impl Task {
    fn set_need(&mut self, need: Need) {
        (self.need_digest, self.need) = (need.digest(), need);
    }

    /// Changes the `max_runtime` with which later runs are sized, priced and placed.
    pub(super) fn set_max_runtime(&mut self, limit_ms: u64) {
        self.set_need(Need { max_runtime_ms: limit_ms, ..self.need.clone() });
        self.time.limit_ms = limit_ms;
        for range in self.sizing.iter_mut().flat_map(|sizing| &mut sizing.0) {
            range.time.limit_ms = limit_ms;
        }

        self.limit_to_remainder();
    }

    /// Returns to the smallest amounts, and forgets the declines.
    pub(super) fn reset_size(&mut self) {
        let Some(sizing) = &mut self.sizing else { return };
        sizing.0.iter_mut().for_each(|range| range.limit = range.ceiling);
        let floor = sizing.floor(&self.need);
        self.set_need(floor);
    }

    /// Makes later runs wait for the memory and storage of the current need.
    pub(super) fn keep_size(&mut self) {
        for (range, way) in self.sizing.iter_mut().flat_map(|sizing| &mut sizing.0).zip(&self.need.variants) {
            range.kept = Quantity { cpu_milli: 0, ..way.base };
        }
    }

    /// Lowers the ceiling if a platform may have refused to start the bound run for its size. Returns whether it did.
    pub(super) fn shrink_after(&mut self, refusal: &Reason) -> bool {
        // A task that has run could fail with less, so it waits for a site's rule to change.
        let may_be_size = refusal.code == ReasonCode::ShapeTooLarge
            || (self.cause.is_lasting(refusal) && !self.history().has_started);
        if !may_be_size {
            return false;
        }

        let Some((sizing, binding)) = self.sizing.as_mut().zip(self.custody.binding.as_ref()) else { return false };
        let variant = usize::from(binding.target.variant);
        let Some((range, way)) = sizing.0.get_mut(variant).zip(self.need.variants.get(variant)) else { return false };
        if way.base == range.floor {
            // No size was small enough, so the refusals had another cause.
            range.ceiling = range.full;
            return false;
        }

        // A flavour's disk is usually much further below its host's than its memory is.
        range.ceiling = most(&divided(&way.base, [2, 2, 8]), &range.floor);
        true
    }
}

impl Origin {
    /// Sets the amounts that a task asks for in its next round.
    pub(super) fn size_round(&mut self, now: Now, id: TaskId) {
        self.choose_omitted_amounts(now, id);
        self.add_storage_for_resume(now, id);
    }

    fn choose_omitted_amounts(&mut self, now: Now, id: TaskId) {
        let Some((task, Some(sizing))) = self.tasks.get(&id).map(|task| (task, &task.sizing)) else { return };
        let request = ranking_request(&self.directory, &self.config, self.me, task, now, false);
        let project = &self.projects.all[task.charge.project];
        let left_ms = task.deadline_at.map(|at| at.since_ms(now.mono));
        let need = self.available(sizing, &request, task.features, Some(project), left_ms);
        if let Some(task) = self.tasks.get_mut(&id) {
            task.set_need(need);
        }
    }

    /// Replaces a round that found no provider by one with smaller amounts, if that may help. Returns whether it did.
    pub(super) fn ask_for_less(&mut self, now: Now, id: TaskId, out: &mut Outbox) -> bool {
        let Some(task) = self.tasks.get_mut(&id).map(Box::as_mut) else { return false };
        let (Some(sizing), Phase::Placing(round)) = (&mut task.sizing, &task.phase) else { return false };
        let declines = round.candidates.iter().filter_map(|candidate| round.decline_of(candidate));
        if !sizing.reduce(&task.need, &task.wishes, declines) {
            return false;
        }
        task.counts_at(None, &mut self.directory);
        if let Phase::Placing(round) = std::mem::replace(&mut task.phase, Phase::Ready) {
            self.release_round(id, &round, None, out);
        }
        self.placing -= 1;
        self.charge(id, None);
        self.begin_round(now, id, out);
        true
    }
}
