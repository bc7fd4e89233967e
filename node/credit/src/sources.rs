//! Evidence that other features keep: invoices and statements, work orders, and disputed identifiers. All of it is read
//! again after a restart, and the markers of the store drop what has been counted.

use crate::{Credit, from_jiff};
use consensus_credit::{Citation, Evidence, Kind, Subject};
use node_api::disputes::DisputeKind;
use node_api::orders::{OrderKind, OrderState, OrderView};
use node_intake::disputes::DisputeEvent;
use node_orders::OrderKey;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;

const SETTLEMENTS_EVERY: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(5);

fn citation(order: &OrderView) -> Citation {
    Citation::Record { kind: "order".into(), id: order.id.clone() }
}

/// An order that ended before its approval never reached the partner. A task that started is judged by its run.
fn of_order(order: &OrderView, needs_approval: bool) -> Vec<Evidence> {
    let is_released = !needs_approval || order.times.approved_at.or(order.times.claimed_at).is_some();
    let Some(partner) = order.partner.as_ref().filter(|_| is_released) else { return Vec::new() };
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
    let at = consensus_core::time::Timestamp(at_ms);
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
        if evidence.is_empty() {
            return;
        }
        loop {
            let copy = evidence.clone();
            let Err(error) = self.change(|this, draft| this.count(draft, copy)).await else { return };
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
        let evidence = |order: &OrderView| of_order(order, orders.template(order.kind, &order.pool).needs_approval);
        loop {
            self.store(orders.all().iter().flat_map(|order| evidence(&order.view)).collect()).await;
            loop {
                match changes.recv().await {
                    Ok(order) => self.store(evidence(&order.view)).await,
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
