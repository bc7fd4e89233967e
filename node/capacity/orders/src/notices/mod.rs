//! Turns the stored events of orders into mail, alerts and webhook requests, each at least once.
//!
//! One write removes an event and queues its mail and its webhook request, so a crash loses none.

mod messages;

use crate::metrics::{self, EventCounter};
use crate::service::Orders;
use crate::store::{NOTICE_ROWS, OpenError};
use consensus_store::RecordBatch;
use node_alerts::{Alerts, Webhook};
use node_api::orders::OrderNotice;
use node_config::OrdersSection;
use node_intake::Intake;
use node_mail::Mailer;
use node_telemetry::metrics::Metrics;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Events in one write.
const BATCH_MAX: usize = 64;
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Sends the notifications of all orders.
pub struct Notifier {
    orders: Orders,
    intake: Intake,
    mailer: Mailer,
    alerts: Alerts,
    has_webhook: bool,
    events: EventCounter,
}

impl Notifier {
    /// Registers the metrics of orders. `intake` supplies the partners' contacts.
    pub fn new(
        config: &OrdersSection,
        orders: Orders,
        intake: Intake,
        mailer: Mailer,
        alerts: Alerts,
        metrics: &Metrics,
    ) -> Self {
        let events = metrics::register(metrics, orders.clone());
        Self { orders, intake, mailer, alerts, has_webhook: !config.webhook_url.is_empty(), events }
    }

    /// Runs until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let dispatch = async {
            let mut changes = self.orders.subscribe();
            loop {
                match self.dispatch().await {
                    Ok(0) => drop(changes.recv().await),
                    Ok(_) => {}
                    Err(error) => {
                        tracing::warn!(%error, "failed to queue the notifications of work orders; will retry");
                        tokio::time::sleep(RETRY_AFTER).await;
                    }
                }
            }
        };
        stop.run_until_cancelled(dispatch).await;
    }

    /// Handles the oldest events, and returns their number.
    async fn dispatch(&self) -> Result<usize, OpenError> {
        let (records, mut batch) = (&self.orders.parts.records, RecordBatch::default());
        let notices = NOTICE_ROWS.rows(records).page(BATCH_MAX)?;
        for (name, notice) in &notices {
            let order = &notice.order;
            let contacts =
                order.partner.as_ref().map(|partner| self.intake.mail_addresses(partner)).unwrap_or_default();
            if let Some(mail) = messages::mail(notice, &self.orders.template(order.kind, &order.pool), contacts) {
                self.mailer.queue(&mut batch, &mail);
            }
            // The alert's write precedes this batch, so it is on disk before the event is gone.
            if let Some(alert) = messages::alert(notice) {
                self.alerts.raise(alert);
            }
            self.post(&mut batch, notice);
            NOTICE_ROWS.delete(&mut batch, name);
            self.events.get_or_create(&[("kind", order.kind.name()), ("event", notice.event.event.name())]).inc();
        }
        records.commit(batch).await?;
        Ok(notices.len())
    }

    fn post(&self, batch: &mut RecordBatch, notice: &OrderNotice) {
        if self.has_webhook {
            let OrderNotice { order, event, .. } = notice;
            let text =
                format!("Work order {} ({}, {}): {}", order.id, order.kind.words(), order.pool, event.event.name());
            self.alerts.queue(batch, Webhook::Orders, &text, notice);
        }
    }
}
