//! The part of a buyer's estimates that it has been able to check. Only that part may stop work.
//!
//! A run counts with its latest agreed receipt, plus the time beyond it in which it was known to run. Time in which this
//! node was down, the provider silent or the run frozen counts only once a receipt covers it.

use crate::machine::Billing;
use crate::money::Currency;
use crate::run::{Purchase, Side};
use crate::spending::Spending;
use crate::store::{ReadError, Store};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::price_of;
use cpi::run::RunId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeMap;

/// After a longer pause between two checks, the node cannot know what happened in it.
const PAUSE_MS_MAX: u64 = 15_000;
/// How late an interim receipt may be before its run counts as silent.
const RECEIPT_DELAY_MS: u64 = 60_000;
/// An ended run counts with its whole estimate if its final receipt takes longer, so that a provider hides nothing.
const FINAL_RECEIPT_MS: u64 = 3_600_000;
/// A run's machine may have been dead for this long before its provider reports that.
const LOSS_NOTICE_MS: u64 = 120_000;

/// What a run will be charged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Due {
    pub micro: u64,
    /// The time that this pays for.
    pub ms: u64,
}

/// What the checks have found of one run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    checked_at: Timestamp,
    running_ms: u64,
    unknown_ms: u64,
    /// The number of its latest agreed receipt.
    sequence: u64,
    /// When that receipt arrived, if it did since the node started.
    #[serde(skip)]
    signed_at: Option<Timestamp>,
    #[serde(skip)]
    was_running: bool,
}

/// What the buyer knows of a run now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// It is bound, and has not started.
    Staging,
    /// It is known to run.
    Running,
    /// It has started, and may be frozen or over.
    Unknown,
    /// It is over, and has no final receipt yet.
    Ended,
}

/// A priced run without a final receipt. Amounts are millionths.
#[derive(Debug, Clone)]
pub struct RunCost {
    /// The run.
    pub run: RunId,
    /// The project that pays.
    pub project: SmolStr,
    /// The currency of its price.
    pub currency: Currency,
    /// The price of its lease.
    pub price_hour_micro: u64,
    /// What is known of it.
    pub activity: Activity,
    /// The checked part of its cost.
    pub checked_micro: u64,
    /// The rest of its estimate.
    pub unchecked_micro: u64,
    /// How much longer it can be charged.
    pub left_ms: u64,
    /// The most that its results can still add.
    pub egress_micro: u64,
    /// The price of one GiB of them.
    pub egress_gib_micro: u64,
    /// Whether it is still its task's bound run.
    pub is_bound: bool,
    /// The time for which it is known to have run.
    pub running_ms: u64,
    /// The part of `checked_micro` that is charged if it is interrupted.
    pub saved_micro: u64,
    /// The part of `checked_micro` that may yet turn out to be free. It raises no warning.
    pub doubtful_micro: u64,
}

/// The tallies of the runs that have no final receipt.
#[derive(Debug, Clone, Default)]
pub struct Estimates {
    /// Store them now and then, or the time before a restart counts only with the next receipt.
    pub tallies: BTreeMap<RunId, Tally>,
    /// The last check since the node started.
    checked_at: Option<Timestamp>,
}

impl Tally {
    /// Adds the time since the last check. `is_running` is unknown if another custodian holds the task; regular receipts
    /// then show that the run goes on.
    fn advance(
        &mut self,
        purchase: &Purchase,
        (now, is_continuous): (Timestamp, bool),
        (is_running, interim_every_ms): (Option<bool>, u64),
    ) -> Activity {
        if let Some(receipt) = purchase.receipts.agreed().filter(|receipt| receipt.sequence != self.sequence) {
            (self.sequence, self.signed_at) = (receipt.sequence, is_continuous.then_some(now));
        }
        let is_recent = |at: Timestamp| now.0.saturating_sub(at.0) <= interim_every_ms + RECEIPT_DELAY_MS;
        let end = purchase.limit.or(purchase.ending.map(|ending| ending.at));
        let has_just_started = is_continuous && purchase.started_at > Some(self.checked_at);
        let activity = match (end, purchase.started_at) {
            (Some(_), _) => Activity::Ended,
            (None, None) => Activity::Staging,
            _ if has_just_started || is_running.unwrap_or(self.signed_at.is_some_and(is_recent)) => Activity::Running,
            _ => Activity::Unknown,
        };
        let from = purchase.started_at.map_or(now, |start| start.max(self.checked_at));
        let span_ms = end.map_or(now, |end| end.min(now)).0.saturating_sub(from.0);
        let ran =
            activity == Activity::Running || activity == Activity::Ended && (self.was_running || has_just_started);
        *(if ran && is_continuous { &mut self.running_ms } else { &mut self.unknown_ms }) += span_ms;
        self.running_ms = self.running_ms.max(purchase.receipts.agreed().map_or(0, |it| it.usage.running_ms));
        (self.checked_at, self.was_running) = (now, activity == Activity::Running);
        activity
    }
}

impl Estimates {
    /// Continues from stored tallies.
    pub fn new(tallies: BTreeMap<RunId, Tally>) -> Self {
        Self { tallies, checked_at: None }
    }

    /// Returns the checked spending, and the runs that may still change it. Call it about once a second, with what the
    /// origin knows of the runs that it holds.
    pub fn check(
        &mut self,
        billing: &mut Billing<impl Store>,
        now: Timestamp,
        is_running: &BTreeMap<RunId, bool>,
    ) -> Result<(Spending, Vec<RunCost>), ReadError> {
        let (mut spending, mut costs) = (billing.spending(now), Vec::new());
        let last = self.checked_at.replace(now).filter(|last| now.0.abs_diff(last.0) <= PAUSE_MS_MAX);
        for open in &spending.open {
            self.tallies.entry(open.run).or_insert(Tally { checked_at: last.unwrap_or_default(), ..Tally::default() });
        }
        let config = &billing.buyer.config;
        for (run, mut tally) in std::mem::take(&mut self.tallies) {
            billing.book.load((run, Side::Buyer))?;
            let is_awaited = |it: &&Purchase| {
                !it.receipts.is_closed()
                    && it.ending.is_none_or(|end| now.0.saturating_sub(end.at.0) < FINAL_RECEIPT_MS)
            };
            let Some(purchase) = billing.book.purchase(run).filter(is_awaited) else { continue };
            let Some((award, cost)) = purchase.award.as_ref().zip(purchase.cost(now)) else { continue };
            let report = (is_running.get(&run).copied(), config.interim_every_ms);
            let activity = tally.advance(purchase, (now, last.is_some()), report);
            let (price_hour_micro, longest_ms) = (award.terms.price_hour_micro, purchase.longest_ms());
            let (signed_micro, signed_ms) = purchase
                .receipts
                .agreed()
                .map_or((0, 0), |receipt| (receipt.amount.micro(), receipt.usage.billed_ms()));
            let unsigned_ms = tally.running_ms.min(longest_ms).saturating_sub(signed_ms);
            let unsigned_micro = price_of(price_hour_micro, unsigned_ms).saturating_add(purchase.streams_micro());
            let mut checked_micro = signed_micro.saturating_add(unsigned_micro);
            if activity == Activity::Ended {
                checked_micro =
                    checked_micro.max(cost.micro().saturating_sub(price_of(price_hour_micro, tally.unknown_ms)));
            }
            let checked_micro = checked_micro.min(cost.micro());
            spending.lower(purchase, &config.settlement.calendar, now, checked_micro);
            let terms = purchase.charging.as_ref().filter(|run| run.end.is_none()).map(|run| &run.terms);

            let is_bound = purchase.ending.is_none();
            let doubtful_micro = if is_bound {
                let certain_micro = signed_micro.saturating_add(purchase.streams_micro());
                checked_micro.saturating_sub(certain_micro).min(price_of(price_hour_micro, LOSS_NOTICE_MS))
            } else {
                checked_micro.saturating_sub(purchase.due(now).micro)
            };

            costs.push(RunCost {
                is_bound,
                running_ms: tally.running_ms.min(longest_ms),
                saved_micro: purchase.saved().micro.min(checked_micro),
                doubtful_micro,
                egress_micro: terms.map_or(0, |terms| terms.egress_micro_max()),
                egress_gib_micro: terms.map_or(0, |terms| terms.egress_gib_micro()),
                run,
                project: purchase.project.clone(),
                currency: cost.currency().clone(),
                price_hour_micro,
                activity,
                checked_micro,
                unchecked_micro: cost.micro() - checked_micro,
                left_ms: if activity == Activity::Ended { 0 } else { longest_ms.saturating_sub(tally.running_ms) },
            });
            self.tallies.insert(run, tally);
        }
        Ok((spending, costs))
    }
}
