//! The one call through which every feature spends: [`NegotiationHandle::reserve`]. Billing answers it.
//!
//! It checks the payer's hard limits against all that is spent or committed, and the project's rule for approvals. What
//! can be stopped commits nothing in advance: the negotiator reserves for each run from the same figure as it starts.

use crate::negotiation::NegotiationHandle;
use async_trait::async_trait;
use consensus_base::time::Timestamp;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use node_api::access::Owner;
use node_api::problem::ApiError;
use node_api::spending::{Commitment, CostEstimate, EstimateView, SpendKind};
use node_api::time::now;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::SetOnce;

/// How long a reservation waits for billing to start.
const GATE_TIMEOUT: Duration = Duration::from_secs(30);

pub use crate::deferred::{ArrayBudget, BudgetedArray};
pub use crate::service::environments::builds::build_paid_by;

/// Whose limits apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Payer {
    Project(String),
    /// A region that buys here.
    Partner(MemberId),
}

/// Something that is about to cost money.
#[derive(Debug, Clone)]
pub struct Spend {
    pub payer: Payer,
    /// Who asks for it. Without one it is the node's own upkeep, which needs no approval.
    pub user: Option<String>,
    pub kind: SpendKind,
    pub name: String,
    /// What is shown and approved.
    pub costs: Vec<CostEstimate>,
    /// False if a part of the price is unknown.
    pub is_priced: bool,
    /// The number of elements or replicas.
    pub count: u64,
    /// What will be charged even if every run is stopped.
    pub commitments: Vec<Commitment>,
}

impl Spend {
    /// Something that is free so far, and that no user asks for.
    pub fn new(payer: Payer, kind: SpendKind, name: &str) -> Self {
        let name = name.to_owned();
        Self { payer, user: None, kind, name, costs: Vec::new(), is_priced: true, count: 1, commitments: Vec::new() }
    }

    /// A request of `owner` that is free so far.
    pub fn of(owner: &Owner<'_>, kind: SpendKind, name: &str) -> Self {
        Self { user: Some(owner.user.to_owned()), ..Self::new(Payer::Project(owner.project.to_owned()), kind, name) }
    }

    pub fn add_cost(&mut self, cost: CostEstimate) {
        self.costs = CostEstimate::sum(std::mem::take(&mut self.costs).into_iter().chain([cost]));
    }

    /// Adds an amount that has an end.
    pub fn commit(&mut self, commitment: Commitment) {
        if commitment.micro > 0 {
            self.add_cost(CostEstimate::total(commitment.currency.as_str(), commitment.micro));
            self.commitments.push(commitment);
        }
    }

    /// Adds rent for storage or a machine, which goes on until that is deleted.
    pub fn rent(&mut self, currency: &str, price_hour_micro: u64) {
        if price_hour_micro > 0 {
            self.add_cost(CostEstimate::hourly(currency, price_hour_micro));
            self.commitments.push(Commitment::storage(currency, price_hour_micro, now()));
        }
    }

    /// Whether it is known to cost at most `other` in every currency.
    pub fn is_within(&self, other: &[CostEstimate]) -> bool {
        let is_covered = |cost: &CostEstimate| {
            other.iter().any(|most| most.currency == cost.currency && cost.amount_micro() <= most.amount_micro())
        };
        self.is_priced && self.costs.iter().all(is_covered)
    }

    /// Its estimate, if nothing stands in its way.
    pub fn view(&self) -> EstimateView {
        EstimateView {
            kind: self.kind,
            costs: self.costs.clone(),
            priced: self.is_priced,
            count: self.count,
            needs_approval: false,
            refusal: None,
            expected: Vec::new(),
            task_costs: None,
        }
    }
}

/// Keeps money set aside. Drop it once the purchase is on disk, from where billing counts it, or has failed.
#[derive(Default)]
#[must_use]
pub struct Reservation {
    /// Billing counts the commitments for as long as this lives.
    pub hold: Option<Arc<()>>,
    /// Gives back an approval that is good for one request.
    pub return_approval: Option<Box<dyn FnOnce() + Send + Sync>>,
}

impl Reservation {
    /// Notes that the request has succeeded, so that its approval stays used.
    pub fn confirm(&mut self) {
        self.return_approval = None;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(give_back) = self.return_approval.take() {
            give_back();
        }
    }
}

/// Billing's side. It starts after the features that call it.
#[async_trait]
pub trait SpendingGate: Send + Sync {
    /// Whether `project` has any threshold for approvals.
    fn requires_approvals(&self, project: &str) -> bool;

    async fn estimate(&self, spend: &Spend) -> EstimateView;

    async fn reserve(&self, spend: &Spend) -> Result<Reservation, Reason>;

    /// Reserves what a machine costs more if it gets the size `need`, or else if it starts.
    async fn reserve_growth(&self, machine: TaskId, need: Option<Quantity>) -> Result<Reservation, Reason>;

    /// When the latest run that this region has bought for `task` ended, according to its closing receipt. Blocking.
    fn billed_end(&self, task: TaskId) -> Result<Option<Timestamp>, ApiError>;
}

/// Holds billing's gate once that has started.
pub(crate) struct GateSlot {
    is_billed: bool,
    gate: SetOnce<Weak<dyn SpendingGate>>,
}

impl GateSlot {
    pub fn new(is_billed: bool) -> Self {
        Self { is_billed, gate: SetOnce::new() }
    }

    fn get(&self) -> Option<Arc<dyn SpendingGate>> {
        self.gate.get()?.upgrade()
    }

    /// Waits for the gate, so that background work cannot pass a budget while the node starts. `None` without billing.
    async fn required(&self) -> Result<Option<Arc<dyn SpendingGate>>, Reason> {
        if !self.is_billed {
            return Ok(self.get());
        }

        let gate = tokio::time::timeout(GATE_TIMEOUT, self.gate.wait()).await.ok().and_then(Weak::upgrade);
        gate.map(Some).ok_or_else(|| Reason::new(ReasonCode::Busy, "the node is starting or stopping"))
    }
}

impl NegotiationHandle {
    /// Only the first call counts. The handle does not keep the gate alive, because the gate has a handle too.
    pub fn spend_through(&self, gate: &Arc<dyn SpendingGate>) {
        let _ = self.gate.gate.set(Arc::downgrade(gate));
    }

    /// Whether a request of `project` that commits nothing has to be priced at all.
    pub fn requires_approvals(&self, project: &str) -> bool {
        self.gate.get().is_some_and(|gate| gate.requires_approvals(project))
    }

    /// See [`SpendingGate::billed_end`].
    pub(crate) fn billed_end(&self, task: TaskId) -> Result<Option<Timestamp>, ApiError> {
        self.gate.get().map_or(Ok(None), |gate| gate.billed_end(task))
    }

    /// What `spend` costs, and whether [`Self::reserve`] would refuse it. Changes nothing.
    pub async fn estimate(&self, spend: &Spend) -> EstimateView {
        match self.gate.get() {
            Some(gate) => gate.estimate(spend).await,
            None => spend.view(),
        }
    }

    /// See [`SpendingGate::reserve_growth`].
    pub async fn reserve_growth(&self, machine: TaskId, need: Option<Quantity>) -> Result<Reservation, Reason> {
        match self.gate.required().await? {
            Some(gate) => gate.reserve_growth(machine, need).await,
            None => Ok(Reservation::default()),
        }
    }

    /// Sets the commitments of `spend` aside. It is refused if a hard limit does not cover them, or if it lacks an
    /// approval, which is then requested.
    pub async fn reserve(&self, spend: &Spend) -> Result<Reservation, Reason> {
        match self.gate.required().await? {
            Some(gate) => gate.reserve(spend).await,
            None => Ok(Reservation::default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_billed_node_reserves_nothing_without_its_gate() {
        assert_eq!(GateSlot::new(true).required().await.err().map(|reason| reason.code), Some(ReasonCode::Busy));
        assert!(matches!(GateSlot::new(false).required().await, Ok(None)));
    }
}
