//! Cancels the orders that a partner may no longer start.

use crate::order::Order;
use crate::service::{Orders, now};
use node_api::partners::PartnerState;
use node_api::problem::ApiError;
use node_intake::Intake;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const RETRY_AFTER: Duration = Duration::from_secs(1);

impl Orders {
    /// Checks all orders at once, and after each change of an order or a partner's state, until `stop` is cancelled.
    pub async fn follow_partners(self, intake: Intake, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let (mut changes, states) = (self.subscribe(), intake.partner_states());
            let applied = self.apply_partner_states(&states).await;
            if let Err(error) = &applied {
                tracing::warn!(error = error.detail, "failed to cancel a partner's work orders; will retry");
            }
            tokio::select! {
                () = stop.cancelled() => {}
                () = intake.partner_states_changed(&states) => {}
                _ = changes.recv() => {}
                () = tokio::time::sleep(RETRY_AFTER), if applied.is_err() => {}
            }
        }
    }

    async fn apply_partner_states(&self, states: &BTreeMap<String, PartnerState>) -> Result<(), ApiError> {
        let mut draft = self.draft().await;
        for order in self.all().iter().filter(|order| order.view.state.is_waiting()) {
            if let Some(state) = order.view.partner.as_ref().and_then(|partner| states.get(partner)) {
                let mut order = Order::clone(order);
                order.apply_partner_state(now(), *state);
                draft.orders.push(order);
            }
        }
        self.commit(draft).await
    }
}
