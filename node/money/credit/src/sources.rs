//! Evidence that other features keep: invoices and statements, work orders, and disputed identifiers. All of it is read
//! again after a restart, and the markers of the store drop what has been counted.

use crate::store::Draft;
use crate::{Credit, from_jiff};
use consensus_credit::{Citation, Evidence, Kind, Subject};
use node_api::disputes::DisputeKind;
use node_api::orders::{OrderKind, OrderState, OrderTimes, OrderView};
use node_api::problem::ApiError;
use node_intake::disputes::DisputeEvent;
use node_orders::{Order, OrderKey};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;

const SETTLEMENTS_EVERY: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(5);

fn citation(order: &OrderView) -> Citation {
    Citation::Record { kind: "order".into(), id: order.id.clone() }
}

/// Whether an order has reached its partner. One that ends unclaimed no longer shows whether it was waiting for approval,
/// so it gets a marker while it is on offer.
fn has_reached_partner(draft: &mut Draft<'_>, order: &OrderView) -> Result<bool, ApiError> {
    let (times, opened) = (order.times, from_jiff(order.times.opened_at));
    if times.approved_at.or(times.claimed_at).or(times.ready_at).is_some() || draft.was_offered(&order.id, opened)? {
        return Ok(true);
    }
    let is_on_offer = matches!(order.state, OrderState::Open | OrderState::Assigned);
    if is_on_offer {
        draft.mark_offered(&order.id, opened);
    }
    Ok(is_on_offer)
}

/// Whether the approval left less time until the deadline than the promised lead time.
fn is_approved_late(times: OrderTimes, promised_at: Option<jiff::Timestamp>, due_at: jiff::Timestamp) -> bool {
    let Some((approved, promised)) = times.approved_at.zip(promised_at) else { return false };
    due_at.duration_since(approved) < promised.duration_since(times.opened_at)
}

/// The evidence in an order that has reached its partner. A task that started is judged by its run.
fn of_order(order: &OrderView) -> Vec<Evidence> {
    let Some(partner) = &order.partner else { return Vec::new() };
    let (subject, times) = (Subject::Partner(partner.into()), order.times);
    let late = times.ready_at.zip(order.promised_at).and_then(|(ready, promised)| {
        let since = |from, to| from_jiff(to).0.saturating_sub(from_jiff(from).0);
        let waited_ms = since(times.approved_at.unwrap_or(times.opened_at), ready);
        Evidence::of_start(
            subject.clone(),
            from_jiff(ready),
            citation(order),
            since(times.opened_at, promised),
            waited_ms,
        )
    });
    let outcome = match (times.ready_at, order.state) {
        _ if order.kind == OrderKind::TearDown => None,
        (Some(ready), _) if order.kind == OrderKind::Machine => Some((Kind::AwardHonoured, ready, "")),
        (_, OrderState::Rejected) => times.ended_at.map(|at| (Kind::AwardDropped, at, "the order was rejected")),
        (_, OrderState::Overdue) if is_approved_late(times, order.promised_at, order.due_at) => None,
        (_, OrderState::Overdue) => times.ended_at.map(|at| (Kind::RunFailed, at, "the order was overdue")),
        _ => None,
    };
    let outcome =
        outcome.map(|(kind, at, detail)| Evidence::new(subject, kind, from_jiff(at), citation(order), detail.into()));
    outcome.into_iter().chain(late).collect()
}

/// A probe's dispute has its own evidence.
fn of_dispute(DisputeEvent { at_ms, raised, dispute, .. }: DisputeEvent) -> Option<Evidence> {
    let partner = dispute.partner.filter(|_| raised && dispute.kind == DisputeKind::ChipNotObserved)?;
    let citation = Citation::Record { kind: "dispute".into(), id: dispute.key.to_string() };
    let at = consensus_base::time::Timestamp(at_ms);
    Some(Evidence::new(Subject::Partner(partner.into()), Kind::ProbeShortfall, at, citation, dispute.reason))
}

impl Credit {
    /// Adds its work order to the evidence of a partner's run. Returns `None` if the order's end ended the run.
    pub(crate) fn with_order(&self, mut evidence: Evidence) -> Option<Evidence> {
        if let (Subject::Partner(_), Some(Citation::Run(run))) = (&evidence.subject, evidence.citations.first())
            && let Some(order) = self.parts.orders.get(&OrderKey::Task(*run))
        {
            evidence.citations.push(citation(&order.view));
            let is_stopped =
                matches!(order.view.state, OrderState::Rejected | OrderState::Overdue | OrderState::Cancelled);
            return (!is_stopped).then_some(evidence);
        }
        Some(evidence)
    }

    /// Returns once the evidence is on disk.
    async fn store(&self, evidence: Vec<Evidence>) {
        self.store_with(evidence, Self::count).await;
    }

    fn count_orders(&self, draft: &mut Draft<'_>, orders: Vec<Arc<Order>>) -> Result<(), ApiError> {
        let mut evidence = Vec::new();
        for order in orders {
            if order.view.partner.is_some() && has_reached_partner(draft, &order.view)? {
                evidence.extend(of_order(&order.view));
            }
        }
        self.count(draft, evidence)
    }

    /// Repeats `count` until its changes are on disk.
    async fn store_with<T: Clone + Send + 'static>(
        &self,
        items: Vec<T>,
        count: impl FnOnce(&Self, &mut Draft<'_>, Vec<T>) -> Result<(), ApiError> + Copy + Send + 'static,
    ) {
        if items.is_empty() {
            return;
        }
        loop {
            let copy = items.clone();
            let Err(error) = self.change(move |this, draft| count(this, draft, copy)).await else { return };
            Self::warn_on("count evidence", Err(error));
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    pub(crate) async fn follow_sources(&self) {
        tokio::join!(self.follow_settlements(), self.follow_orders(), self.follow_disputes());
    }

    async fn follow_settlements(&self) {
        loop {
            match self.parts.settlements.evidence().await {
                Ok(evidence) => self.store(evidence).await,
                Err(error) => Self::warn_on("read invoices", Err(error)),
            }
            tokio::time::sleep(SETTLEMENTS_EVERY).await;
        }
    }

    async fn follow_orders(&self) {
        let (orders, mut changes) = (&self.parts.orders, self.parts.orders.subscribe());
        loop {
            self.store_with(orders.all(), Self::count_orders).await;
            loop {
                match changes.recv().await {
                    Ok(order) => self.store_with(vec![order], Self::count_orders).await,
                    Err(RecvError::Lagged(_)) => break,
                    Err(RecvError::Closed) => return,
                }
            }
        }
    }

    async fn follow_disputes(&self) {
        let (mut changes, mut last) = (self.parts.disputes.subscribe(), 0);
        loop {
            let events = self.parts.disputes.events_after(last);
            last = events.last().map_or(last, |event| event.sequence);
            self.store(events.into_iter().filter_map(of_dispute).collect()).await;
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_approval_is_late_if_it_leaves_less_than_the_promised_lead_time() {
        let hour = |hour: i64| jiff::Timestamp::from_second(hour * 3600).unwrap();
        let is_late = |approved: Option<i64>, due| {
            let times = OrderTimes { opened_at: hour(1), approved_at: approved.map(hour), ..OrderTimes::default() };
            is_approved_late(times, Some(hour(5)), hour(due))
        };
        assert!(is_late(Some(10), 13));
        assert!(!is_late(Some(9), 13));
        assert!(!is_late(Some(10), 14), "an extension restores the time");
        assert!(!is_late(None, 2));
    }
}
