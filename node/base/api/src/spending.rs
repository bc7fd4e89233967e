//! What something costs beforehand, what is committed, and a second person's approval of large sums.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

pub use consensus_billing::commitment::Commitment;

/// What has no end counts towards an approval with this many days.
pub const APPROVED_DAYS: u64 = 30;

/// What money is spent on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SpendKind {
    Task,
    Array,
    Booking,
    Service,
    Workspace,
    Volume,
    /// A copy or a download of a dataset.
    Dataset,
    /// A machine or a reservation.
    Machine,
}

impl SpendKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Task => "task",
            Self::Array => "array",
            Self::Booking => "booking",
            Self::Service => "service",
            Self::Workspace => "workspace",
            Self::Volume => "volume",
            Self::Dataset => "dataset",
            Self::Machine => "machine",
        }
    }
}

/// The most that something costs in one currency, in millionths and without tax.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CostEstimate {
    /// ISO 4217 currency code.
    pub currency: String,
    /// The total of the part that has an end.
    pub total_micro: u64,
    /// The cost for each day of the part that goes on until it is stopped or deleted.
    pub day_micro: u64,
}

impl CostEstimate {
    pub fn total(currency: &str, total_micro: u64) -> Self {
        Self { currency: currency.to_owned(), total_micro, day_micro: 0 }
    }

    pub fn hourly(currency: &str, hour_micro: u64) -> Self {
        Self { currency: currency.to_owned(), total_micro: 0, day_micro: hour_micro.saturating_mul(24) }
    }

    /// The cost of `size` at the same rate, if this is the cost of `of_size`.
    pub fn scaled(&self, size: u64, of_size: u64) -> Self {
        let scale = |micro: u64| {
            u64::try_from((u128::from(micro) * u128::from(size)).div_ceil(of_size.max(1).into())).unwrap_or(u64::MAX)
        };
        Self { currency: self.currency.clone(), total_micro: scale(self.total_micro), day_micro: scale(self.day_micro) }
    }

    /// The amount that is compared with a threshold, and approved.
    pub fn amount_micro(&self) -> u64 {
        self.total_micro.saturating_add(self.day_micro.saturating_mul(APPROVED_DAYS))
    }

    /// Adds up the `parts` of each currency, and leaves out what is free.
    pub fn sum(parts: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut sums = BTreeMap::<String, Self>::new();
        for part in parts.into_iter().filter(|part| part.amount_micro() > 0) {
            let sum = sums.entry(part.currency.clone()).or_insert_with(|| Self::total(&part.currency, 0));
            sum.total_micro = sum.total_micro.saturating_add(part.total_micro);
            sum.day_micro = sum.day_micro.saturating_add(part.day_micro);
        }
        sums.into_values().collect()
    }

    /// As in `12.00 CNY in total, and 3.00 CNY a day`. Amounts are rounded up.
    pub fn in_words(&self) -> String {
        let [total, day] = [self.total_micro, self.day_micro].map(|micro| amount_in_words(micro, &self.currency));
        match (self.total_micro, self.day_micro) {
            (_, 0) => format!("{total} in total"),
            (0, _) => format!("{day} a day"),
            _ => format!("{total} in total, and {day} a day"),
        }
    }
}

/// An amount with two decimals, rounded up.
pub fn amount_in_words(micro: u64, currency: &str) -> String {
    let hundredths = micro.div_ceil(10_000);
    format!("{}.{:02} {}", hundredths / 100, hundredths % 100, currency.escape_debug())
}

/// Joins the costs in several currencies.
pub fn costs_in_words(costs: &[CostEstimate]) -> String {
    costs.iter().map(CostEstimate::in_words).collect::<Vec<_>>().join("; ")
}

/// What a request would cost. Nothing is reserved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EstimateView {
    pub kind: SpendKind,
    /// Empty if it is free. What runs is priced in the most expensive suitable pool of each currency, and pays only one.
    pub costs: Vec<CostEstimate>,
    /// False if no suitable pool is known, or a provider named no price.
    pub priced: bool,
    /// The number of an array's elements, or of a service's replicas at its largest. Otherwise 1.
    pub count: u64,
    /// Whether the request would be refused until a second person has approved it.
    pub needs_approval: bool,
    /// Why a hard budget or a prepaid balance would refuse it now.
    pub refusal: Option<String>,
    /// For what runs: one run of each element for its whole time limit, at today's rates and without egress.
    #[serde(default)]
    pub expected: Vec<CostEstimate>,
    /// For a task or an array: `costs` without the build of its environment. Send these totals as the submission's `up_to`.
    #[serde(default)]
    pub task_costs: Option<Vec<CostEstimate>>,
}

impl EstimateView {
    /// The parameter `up_to`, which holds a submission to this estimate. `None` if there is no price, or if the
    /// estimate is not that of a task or an array.
    pub fn up_to(&self) -> Option<String> {
        let costs = self.task_costs.as_ref().filter(|_| self.priced)?;
        let totals: Vec<String> = costs.iter().map(|cost| format!("{}:{}", cost.currency, cost.total_micro)).collect();
        Some(totals.join(","))
    }
}

/// A project's threshold in one currency.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ApprovalThreshold {
    pub project: String,
    /// ISO 4217 currency code.
    pub currency: String,
    /// A request that costs more needs a second person's approval.
    pub above_micro: u64,
}

/// A new threshold, or a replacement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewApprovalThreshold {
    /// In millionths of the currency.
    pub above_micro: u64,
}

/// The state of a request for approval.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ApprovalState {
    /// It waits for a second person.
    Pending,
    /// Its requester can repeat the request.
    Approved,
    Rejected,
    /// The approved request was made.
    Used,
    Expired,
}

/// A request that was refused for lack of approval. Once it is approved, its requester repeats it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ApprovalView {
    pub id: String,
    pub project: String,
    pub kind: SpendKind,
    /// The name of the task, booking or other object.
    pub name: String,
    /// The most that is approved.
    pub costs: Vec<CostEstimate>,
    pub state: ApprovalState,
    pub requested_by: String,
    /// RFC 3339 UTC.
    pub requested_at: String,
    /// Who approved or rejected it.
    pub decided_by: Option<String>,
    /// RFC 3339 UTC.
    pub expires_at: String,
}
