//! Keeps a run's record at the runner gateway and its order in step.
//!
//! The record is written first and removed last. Every other step follows from the two and can be repeated, so
//! [`Manual::reconcile`] completes whatever a crash interrupted.

use super::{Manual, command::command, lead_times, unstored};
use crate::service::now;
use crate::{NewOrder, Order, OrderKey};
use adapter_contract::contract::{AdapterError, RunKey, RunRequest, RunState, on_one_server, without_program};
use adapter_contract::job::RunOptions;
use adapter_runner::gateway::GatewayView;
use consensus_core::negotiation::{ORDER_BARRED_MS, order_failure};
use cpi::reason::{Reason, ReasonCode};
use node_api::orders::{OrderKind, OrderState, OrderView};
use node_supply::plugins::MANUAL;
use std::time::Duration;

/// The least time for which a runner may be silent. No platform can confirm that it is gone, and a new order is costly.
const SILENCE_MIN: Duration = Duration::from_secs(900);

impl Manual {
    /// Records a run at the gateway.
    pub(super) async fn accept(&self, mut request: RunRequest, options: RunOptions) -> Result<(), AdapterError> {
        on_one_server(&request)?;
        // The runner starts much later, and must get only what is left of the latest renewal.
        let lease_ttl_ms = std::mem::replace(&mut request.lease_ttl_ms, 1);
        self.at_gateway(move |gateway| {
            gateway.accept_job(MANUAL, &request, &options)?;
            gateway.renew(&request.key, lease_ttl_ms);
            Ok(())
        })
        .await
    }

    /// Takes the steps that are due for a run, and returns its state.
    pub(super) async fn reconcile(&self, run: RunKey) -> Result<Option<RunState>, AdapterError> {
        let (_stepping, key) = (self.stepping.lock().await, OrderKey::Task(run));
        let view = || self.gateway().ok().and_then(|gateway| gateway.view(MANUAL, &run));
        if let Some(live) = view().filter(|view| !matches!(view.state, RunState::Ended(_))) {
            let failure = match self.orders.get(&key) {
                Some(order) => self.failure(&order.view, &live),
                None => self.open(run).await?,
            };
            match failure {
                Some(reason) => self.at_gateway(move |gateway| gateway.settle(&run, without_program(reason))).await?,
                None if live.known_runner => self.orders.started(&key).await.map_err(unstored)?,
                None => {}
            }
        }
        let view = view();
        let closed = match view.as_ref().map(|view| (&view.state, view.known_runner)) {
            Some((RunState::Ended(end), true)) => {
                let failure = end.reason.as_ref().map(|reason| reason.code.sentence().to_owned());
                self.orders.finished(&key, failure).await
            }
            Some((RunState::Ended(_), false)) | None => {
                self.orders.withdraw(&key, "the task was cancelled or has gone elsewhere").await
            }
            Some(_) => Ok(()),
        };
        closed.map_err(unstored)?;
        Ok(view.map(|view| view.state))
    }

    /// Opens a run's order. Returns a failure instead if the pool has just failed the same task, which the negotiator
    /// forgets in a restart.
    async fn open(&self, run: RunKey) -> Result<Option<Reason>, AdapterError> {
        let request = self.at_gateway(move |gateway| gateway.request(&run)).await?;
        let is_recent_failure = |order: &&std::sync::Arc<Order>| {
            let (view, age) = (&order.view, |at| now().duration_since(at).as_millis());
            matches!(order.key(), OrderKey::Task(earlier) if earlier.task == run.task)
                && matches!(view.state, OrderState::Rejected | OrderState::Overdue)
                && view.times.ended_at.is_some_and(|at| age(at) < i128::from(ORDER_BARRED_MS))
        };
        if let Some(earlier) = self.orders.of_pool(&request.pool).iter().find(is_recent_failure) {
            return Ok(Some(unfulfilled(&earlier.view)));
        }
        let order = NewOrder {
            max_runtime_s: Some(request.max_runtime_ms.div_ceil(1_000)),
            promised_at: lead_times::promise(&self.orders, OrderKind::Task, &request.pool),
            command: Some(self.command(&run).await?),
            ..NewOrder::new(OrderKey::Task(run), request.pool, request.class, request.need)
        };
        self.orders.open_order(order).await.map_err(unstored)?;
        Ok(None)
    }

    /// The command for a run, with the gateway's current address, certificate and runner.
    pub(super) async fn command(&self, run: &RunKey) -> Result<String, AdapterError> {
        let (gateway, program) = self.gateway.as_ref().ok_or_else(|| AdapterError::unsupported("start the runner"))?;
        let unread = |error| AdapterError::passing(ReasonCode::Internal, format!("failed to read the runner: {error}"));
        Ok(command(&gateway.ticket(run), program.digest().await.map_err(unread)?))
    }

    /// Why a run that has not ended must end now.
    fn failure(&self, order: &OrderView, run: &GatewayView) -> Option<Reason> {
        if order.state.has_ended() {
            let reason = unfulfilled(order);
            // Once the program may have run, this counts as an attempt.
            return Some(if run.known_runner { Reason::new(ReasonCode::RunLost, reason.detail) } else { reason });
        }
        let silence = if run.known_runner && !run.attended { run.silent_for } else { return None };
        let lost_after = self.gateway().ok()?.lost_after();
        if run.cancelled && silence > lost_after {
            return Some(Reason::new(ReasonCode::Cancelled, "the runner is not reporting"));
        }
        let detail = || format!("the runner of order {} is not reporting", order.id);
        (silence > lost_after.max(SILENCE_MIN)).then(|| Reason::new(ReasonCode::RunLost, detail()))
    }
}

/// The reason for the requester of an order that ended without being done.
pub(super) fn unfulfilled(order: &OrderView) -> Reason {
    let why = order.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    order_failure(&format!("{} of pool {} was {}{why}", order.id, order.pool, order.state.words()))
}
