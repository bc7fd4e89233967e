//! Reacts to changes of orders and of runs, and reports the machines' capacity to the negotiator.

use super::machines::{Sizes, pack};
use super::{Manual, unstored};
use crate::{Order, OrderKey};
use adapter_contract::contract::{AdapterError, RunEvent};
use consensus_core::negotiation::Input;
use node_api::orders::OrderEventKind::{Attached, Commented, Detached};
use node_api::orders::{OrderKind, OrderState};
use node_supply::operations::OperationHandle;
use node_supply::plugins::MANUAL;
use node_tasks::negotiation::NegotiationHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::{Receiver, error::RecvError};
use tokio_util::sync::CancellationToken;

/// Interval of the full pass, which makes up for lost events and failed writes and picks up a renewed certificate.
const PASS_INTERVAL: Duration = Duration::from_secs(60);

impl Manual {
    /// Follows orders and runs until `stop` is cancelled.
    pub async fn run(
        self: Arc<Self>,
        negotiation: NegotiationHandle,
        operations: OperationHandle,
        stop: CancellationToken,
    ) {
        let mut orders = self.orders.subscribe();
        let mut runs = self.gateway().ok().map(|gateway| gateway.watch());
        let mut passes = tokio::time::interval(PASS_INTERVAL);
        passes.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut reported = Sizes::new();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = passes.tick() => {
                    for order in self.orders.all().iter().filter(|order| !order.view.state.has_ended()) {
                        log(self.follow(order, &operations).await);
                    }
                }
                order = orders.recv() => match order {
                    Ok(order) => log(self.follow(&order, &operations).await),
                    Err(_) => passes.reset_immediately(),
                },
                () = self.orders.templates_changed.notified() => {}
                event = next_event(&mut runs) => {
                    let key = event.key;
                    let _ = self.events.send(event);
                    log(self.reconcile(key).await.map(drop));
                    continue;
                }
            }
            self.report_machines(&negotiation, &mut reported).await;
            self.plugins.upgrade().inspect(|plugins| plugins.refresh_lead_times());
        }
    }

    async fn follow(&self, order: &Order, operations: &OperationHandle) -> Result<(), AdapterError> {
        match order.key() {
            OrderKey::Task(run) => {
                if self.reconcile(run).await?.is_some() && order.view.state.is_waiting() {
                    self.orders.set_command(&order.key(), &self.command(&run).await?).await.map_err(unstored)?;
                }
            }
            OrderKey::Machine(tag) => {
                // A hint for a released machine would reopen its operation.
                let is_by_user = order.view.history.last().is_some_and(|event| {
                    let is_remark = matches!(event.event, Commented | Attached | Detached);
                    event.user.is_some() && !(is_remark && order.view.state.has_ended())
                });
                let state = order.view.state;
                if state == OrderState::Overdue
                    || order.was_cancelled_for_partner()
                    || (is_by_user && state != OrderState::Done)
                {
                    operations.hint(tag.0).await;
                }
            }
            OrderKey::TearDown(_) | OrderKey::TaskTearDown(_) => {}
        }
        Ok(())
    }

    /// Takes the machines' capacity off the market. `reported` holds the classes that had machines the last time.
    async fn report_machines(&self, negotiation: &NegotiationHandle, reported: &mut Sizes) {
        let Some(plugins) = self.plugins.upgrade() else { return };
        let current = self.sizes(&[OrderKind::Machine]);
        reported.values_mut().for_each(Vec::clear);
        reported.extend(current);
        for ((pool, class), sizes) in &*reported {
            let taken = plugins.server_class(pool, class).map(|(_, servers)| pack(&servers, sizes.clone()));
            let usage = Input::Others { pool: pool.clone(), class: class.clone(), taken: taken.unwrap_or_default() };
            if negotiation.feed(usage).await.is_err() {
                return;
            }
        }
        reported.retain(|_, sizes| !sizes.is_empty());
    }
}

/// The next change of one of this backend's runs. The executor's polls make up for lost ones.
async fn next_event(runs: &mut Option<Receiver<(String, RunEvent)>>) -> RunEvent {
    while let Some(runs) = runs {
        match runs.recv().await {
            Ok((adapter, event)) if adapter == MANUAL => return event,
            Ok(_) | Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => break,
        }
    }
    std::future::pending().await
}

fn log(step: Result<(), AdapterError>) {
    if let Err(error) = step {
        tracing::warn!(%error, "failed to update a work order; will retry");
    }
}
