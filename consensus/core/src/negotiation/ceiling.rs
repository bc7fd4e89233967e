//! A task's quote as the limit on what it is charged.
//!
//! The work is divided as for a task's own `budget`. Billing at the origin counts what the task has cost, applies
//! [`Ceiling::check`] to its open run, and cancels it in time to stop. The task's holder starts no run and fetches no
//! results that the rest does not cover. Unlike a budget, a ceiling can be raised, so the task waits instead of failing.
//!
//! The [`Ceiling`] is stored and replicated with the task once it differs from the quote in its admission record.

use super::amount::elapsed_in_words;
use super::cost::{RunTime, amount_in_words, price_of};
use super::facts::TaskFacts;
use crate::admission::{Admission, Quote, TaskKind};
use cpi::ids::{Fence, TaskId};
use cpi::task::Budget;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One minor unit. A smaller excess stops nothing.
pub(super) const MINOR_MICRO: u64 = 10_000;
/// The longest notice. It covers a weekend.
const NOTICE_MS_MAX: u64 = 2 * 24 * 3_600_000;

/// The most that a task is charged, and what its holder knows about that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ceiling {
    /// The quote, with all raises.
    pub quote: Quote,
    /// The task that commands and alerts name: this one, or its array.
    pub named: TaskId,
    /// Why the quote is too low now.
    pub shortfall: Option<Shortfall>,
    /// Billing's last report. It is stored, so that a task which waits does not start after a restart.
    pub spending: TaskSpending,
}

/// What a task's runs cost, in millionths.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpending {
    /// What the runs that have ended will be charged, by currency.
    pub ended: BTreeMap<String, u64>,
    pub open: Option<OpenSpending>,
}

/// The cost of a run that billing has not seen end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSpending {
    pub fence: Fence,
    pub currency: String,
    /// So far.
    pub micro: u64,
    /// The part that is charged if the run is interrupted.
    pub saved_micro: u64,
}

/// Why a task waits for money, or will be stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    /// The run that it is about. `None` if no run can start.
    pub run: Option<Fence>,
    pub currency: String,
    /// The total that would be enough, in millionths. `None` if it is the project's limit that is too low.
    pub needed_micro: Option<u64>,
    /// For the task's owner, with the command that helps.
    pub detail: String,
}

/// A change that a task's origin asks of its holder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CeilingChange {
    /// Sets the total in one currency, unless that is already as high.
    Raise { currency: String, total_micro: u64, user: String },
    /// Shows that the open run will be stopped.
    Warn(Shortfall),
    /// Withdraws the warning of this run.
    Withdraw(Fence),
}

/// What billing knows about a task's open run. Amounts are millionths of `currency`.
#[derive(Debug, Clone, Copy)]
pub struct RunOutlook<'a> {
    pub fence: Fence,
    pub currency: &'a str,
    pub price_hour_micro: u64,
    /// The cost of all the task's runs so far.
    pub spent_micro: u64,
    /// The time that this pays for.
    pub paid_ms: u64,
    /// How much longer the run can be charged.
    pub left_ms: u64,
    /// The time that it needs to stop.
    pub stop_ms: u64,
    /// The most for its declared outputs.
    pub egress_micro: u64,
}

/// What to do about an open run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The rest pays for all that the run can still cost.
    Covered,
    /// The run could outlast the rest, but is not expected to.
    Watch,
    Warn(Shortfall),
    /// The rest only pays for the run to stop.
    Stop,
}

impl Ceiling {
    /// That of a task with these facts. `None` if it has no quote.
    pub fn of(task: TaskId, admission: &Admission, facts: &TaskFacts) -> Option<Self> {
        let quote = admission.quote.as_ref()?;
        let named = if let TaskKind::Element { array, .. } = admission.kind { array } else { task };

        let admitted = || Self { quote: quote.clone(), named, shortfall: None, spending: TaskSpending::default() };
        Some(facts.ceiling.clone().unwrap_or_else(admitted))
    }

    /// Whether the task's own `budget` is no higher, so that it alone decides which runs start and stop.
    pub fn yields_to(&self, budget: Option<&Budget>) -> bool {
        budget.is_some_and(|budget| {
            self.quote.total_micro(&budget.currency) >= Some(budget.amount_minor.saturating_mul(MINOR_MICRO))
        })
    }

    /// What may still be spent after `spent_micro`. It is unlimited while the task has no price.
    pub(super) fn left_micro(&self, currency: &str, spent_micro: u64) -> u64 {
        let total_micro = self.quote.total_micro(currency).unwrap_or(u64::MAX);
        total_micro.saturating_add(MINOR_MICRO - 1).saturating_sub(spent_micro)
    }

    /// The total in `currency`, as in `6.40 CNY`.
    pub fn in_words(&self, currency: &str) -> String {
        amount_in_words(self.quote.total_micro(currency).unwrap_or(0), currency)
    }

    /// `cause` continues the sentence that names the quote.
    pub(super) fn shortfall(&self, run: Option<Fence>, currency: &str, needed_micro: u64, cause: &str) -> Shortfall {
        let needed_micro = needed_micro.div_ceil(MINOR_MICRO).saturating_mul(MINOR_MICRO);
        let amount = amount_in_words(needed_micro, currency).replace(' ', "");

        let detail = format!(
            "the task's quote of {} {cause}; to allow more, run `causeway task raise {} --to {amount}`",
            self.in_words(currency),
            self.named
        );
        Shortfall { run, currency: currency.to_owned(), needed_micro: Some(needed_micro), detail }
    }

    /// Decides about the open run of a task whose runs have `time`.
    pub fn check(&self, time: RunTime, run: &RunOutlook<'_>) -> Verdict {
        let committed_micro = run.spent_micro.saturating_add(run.egress_micro);
        let left_micro = self.left_micro(run.currency, committed_micro);
        let rest_micro = price_of(run.price_hour_micro, run.left_ms);

        // `left_micro` is 0 both at the limit and beyond it.
        let stop_micro = price_of(run.price_hour_micro, run.stop_ms);
        if committed_micro.saturating_add(stop_micro) > self.left_micro(run.currency, 0) {
            return Verdict::Stop;
        }

        if run.price_hour_micro == 0 {
            return self.check_streams(run, left_micro);
        }
        if rest_micro <= left_micro {
            return Verdict::Covered;
        }

        // Every restart gets the whole `max_runtime` again, but it continues work that is already paid for.
        let covered_ms = u128::from(left_micro) * 3_600_000 / u128::from(run.price_hour_micro);
        let covered_ms = u64::try_from(covered_ms).unwrap_or(u64::MAX).saturating_sub(run.stop_ms);
        let unpaid_ms = time.limit_ms.saturating_sub(run.paid_ms);
        let notice_ms = (time.limit_ms / 5).min(NOTICE_MS_MAX);
        if covered_ms >= unpaid_ms.max(notice_ms) {
            return Verdict::Watch;
        }

        // The margin keeps rounding from bringing the warning back.
        let needed_micro = committed_micro.saturating_add(rest_micro).saturating_add(rest_micro / 20);

        // A task shows its warning unchanged, so the time counts from its start and not from now.
        let total_time = elapsed_in_words(run.paid_ms.saturating_add(covered_ms));
        let cause = format!("pays for about {total_time} of running time in all, and then the task is stopped");
        Verdict::Warn(self.shortfall(Some(run.fence), run.currency, needed_micro, &cause))
    }

    /// A run whose time is free spends only what its streams and checkpoints send. It is warned at four fifths.
    fn check_streams(&self, run: &RunOutlook<'_>, left_micro: u64) -> Verdict {
        if run.spent_micro < MINOR_MICRO || left_micro >= run.spent_micro / 4 {
            return Verdict::Covered;
        }

        let needed_micro = run.spent_micro.saturating_mul(2).saturating_add(run.egress_micro);
        let cause = "is almost used up by egress, and then the task is stopped";
        Verdict::Warn(self.shortfall(Some(run.fence), run.currency, needed_micro, cause))
    }
}
