//! The holder's record of each priced run: its terms, its last stored checkpoint, and who ended it.

use super::Origin;
use super::task::{Phase, Task};
use crate::negotiation::charging::{ChargedRun, ChargingTerms, CheckpointMark, RunEnding};
use crate::negotiation::message::Adopt;
use crate::negotiation::message::{Attempt, Message, Offer};
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::outbox::Outbox;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::{Fence, MemberId, TaskId};
use smol_str::SmolStr;
use std::collections::{BTreeMap, BTreeSet};

/// Runs recorded with one task. With the largest terms, they still fit a custody message.
const RUNS_MAX: usize = 8;
/// Pools of one region whose egress price is remembered.
const POOLS_MAX: usize = 1_024;

/// Shows whether the loss of a run is due to an outage of the buyer's side.
#[derive(Debug, Clone, Copy, Default)]
pub struct OwnOutage {
    /// Until then, this node has only just taken the task up again.
    resumed_until: Option<Monotonic>,
    /// Until then, a loss of the run counts as the buyer's.
    blamed_until: Option<Monotonic>,
}

impl OwnOutage {
    /// For a run that is taken up after a restart or an adoption.
    pub(super) fn resumed(now: Now, lease_ttl_ms: u64) -> Self {
        Self { resumed_until: Some(now.mono.plus_ms(2 * lease_ttl_ms)), blamed_until: None }
    }

    /// The provider responds, but has given the run up. Just after an outage, that is for lack of renewals.
    pub(super) fn provider_gave_up(&mut self) {
        self.blamed_until = self.blamed_until.max(self.resumed_until);
    }

    /// The ending of a run that is lost now.
    pub(super) fn ending(&self, now: Now) -> RunEnding {
        if Some(now.mono) <= self.blamed_until { RunEnding::ByBuyer } else { RunEnding::Interrupted }
    }
}

/// The price of egress in each pool's latest offer, unless it was free. Also the pools and classes whose latest offer of
/// chips had only declared ones.
#[derive(Debug, Default)]
pub(super) struct EgressPrices(
    BTreeMap<MemberId, BTreeMap<SmolStr, u64>>,
    BTreeMap<MemberId, BTreeSet<(SmolStr, SmolStr)>>,
);

impl Origin {
    pub(crate) fn note_egress_price(&mut self, from: MemberId, offer: &Offer) {
        let terms = offer.charging.as_ref();
        if offer.quantity.chip_milli > 0 {
            let declared = self.egress_prices.1.entry(from).or_default();
            let class = (offer.target.pool.clone(), offer.target.class.clone());
            declared.remove(&class);
            if terms.is_some_and(ChargingTerms::has_declared_chips) {
                if declared.len() == POOLS_MAX {
                    declared.pop_first();
                }
                declared.insert(class);
            }
        }
        let (pools, pool) = (self.egress_prices.0.entry(from).or_default(), &offer.target.pool);
        pools.remove(pool);
        if let Some(price @ 1..) = terms.map(|terms| terms.egress_gib_micro()) {
            if pools.len() == POOLS_MAX {
                pools.pop_first();
            }
            pools.insert(pool.clone(), price);
        }
    }

    /// The price of one GiB of results in the latest offer of a pool, in millionths.
    pub(super) fn egress_gib_micro(&self, member: MemberId, pool: &str) -> u64 {
        self.egress_prices.0.get(&member).and_then(|pools| pools.get(pool)).copied().unwrap_or(0)
    }

    /// Notes, for a run whose lease has expired, whether it is this node that is cut off. In a federation of two, nothing
    /// shows which side is.
    pub(super) fn note_isolation(&mut self, now: Now, id: TaskId) {
        let bound = match self.tasks.get_mut(&id).map(Box::as_mut) {
            Some(Task { overdue: Some(overdue), .. }) => &mut overdue.bound,
            Some(Task { phase: Phase::Bound(bound), .. }) if bound.lease_until <= now.mono => &mut **bound,
            _ => return,
        };
        let mut others = self.directory.iter().filter(|(member, _)| **member != self.me);
        if others.try_fold(0, |count, (_, region)| region.rtt_ms.is_none().then_some(count + 1)) >= Some(2) {
            let next_check_ms = self.config.lease_ttl_ms.max(self.config.backoff_ms_max);
            bound.own_outage.blamed_until = Some(now.mono.plus_ms(2 * next_check_ms));
        }
    }

    fn note_stored_checkpoint(&mut self, now: Now, run: Attempt, checkpoint: CheckpointMark, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&run.task) else { return };
        let is_new = task.change_charged(run.fence, |charged| charged.note_checkpoint(checkpoint));
        if is_new && task.bound().is_some_and(|bound| bound.fence == run.fence) {
            task.save_granted(now.wall);
        }

        let is_first = task.note_saved(run.fence);
        let has_progressed = task.note_progress(run.fence, checkpoint.at);
        // Otherwise the task's next write includes it.
        if (is_new || is_first || has_progressed) && task.bound().is_some() {
            out.persist(task.take_records());
        }
    }
}

impl Task {
    /// The adoption of a run, with the age of the task's cancellation if it has one. The run is not charged from then on.
    pub(super) fn dated_adoption(&self, now: Now, fence: Fence) -> Message {
        let cancelled_ms_ago = self.custody.cancel.as_ref().map_or(0, |cancel| now.wall.0.saturating_sub(cancel.at.0));
        Message::Adopt(Adopt { cancelled_ms_ago, ..self.adoption(fence) })
    }

    /// Records the terms of the run that was just bound.
    pub(super) fn begin_charged(&mut self, terms: Option<ChargingTerms>) {
        let Some((binding, terms)) = self.custody.binding.as_deref().cloned().zip(terms) else { return };
        let facts = self.custody.facts_mut();
        if terms.charges_checkpoints {
            facts.checkpoint_egress_run = Some(binding.fence);
        }

        let excess = facts.charged_runs.len().saturating_sub(RUNS_MAX - 1);
        facts.charged_runs.drain(..excess);
        facts.charged_runs.push(ChargedRun::new(binding, terms));
    }

    /// Records how a run ended, unless that is already known. The caller persists the task.
    pub(super) fn end_charged(&mut self, now: Now, fence: Fence, ending: RunEnding) {
        self.end_granted(now.wall, ending);
        self.change_charged(fence, |charged| charged.end = charged.end.or(Some((now.wall, ending))));
    }

    /// Returns whether the record changed.
    fn change_charged(&mut self, fence: Fence, change: impl FnOnce(&mut ChargedRun)) -> bool {
        let Some(at) = self.custody.facts.charged_runs.iter().position(|run| run.binding.fence == fence) else {
            return false;
        };
        let run = &mut self.custody.facts_mut().charged_runs[at];
        let before = (run.checkpoint, run.end);
        change(run);
        before != (run.checkpoint, run.end)
    }
}

impl Negotiator {
    /// Records with a held task that a custodian stores a checkpoint of `run`. Drain the actions afterwards.
    pub fn note_stored_checkpoint(&mut self, now: Now, run: Attempt, checkpoint: CheckpointMark) {
        self.origin.note_stored_checkpoint(now, run, checkpoint, &mut self.out);
        self.settle(now);
    }

    /// Whether the chips in an offer of `member` are only declared.
    pub fn offers_declared_chips(&self, member: MemberId, offer: &Offer) -> bool {
        let class = (offer.target.pool.clone(), offer.target.class.clone());
        offer.quantity.chip_milli > 0 && self.origin.egress_prices.1.get(&member).is_some_and(|it| it.contains(&class))
    }

    /// The most that a run's results can cost under an offer of `member`, in millionths of its currency. An acceptance with
    /// a higher price for egress is refused.
    pub fn offered_egress_micro(&self, member: MemberId, offer: &Offer) -> u64 {
        let price = self.origin.egress_gib_micro(member, &offer.target.pool);
        ChargingTerms::new(Default::default()).with_egress(price, offer.quantity.storage_bytes).egress_micro_max()
    }
}
