//! The service: raises, stores, acknowledges and removes alerts.

use crate::table::Table;
use crate::webhooks::Transport;
use crate::{Fault, OwnerChannels, Webhook};
use adapter_contract::vault::Vault;
use consensus_base::shared::Shared;
use consensus_store::{RecordBatch, Records, StoreError};
use node_api::alerts::{AlertDelivery, AlertDetails, AlertState, AlertView, NewAlert};
use node_api::problem::{ApiError, Code};
use node_api::time::timestamp;
use node_config::Config;
use node_telemetry::metrics::Metrics;
use node_webhook::Notify;
use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Interval at which the counts of repeats are stored. A crash loses the latest repeats.
const FLUSH_EVERY: Duration = Duration::from_secs(5);

/// The node's alerts. Cheap to clone.
#[derive(Clone)]
pub struct Alerts(pub(crate) Shared<Inner>);

pub(crate) struct Inner {
    pub region: String,
    /// The URL is empty if there is none.
    pub webhook: Notify,
    pub orders_webhook: Notify,
    pub transport: OnceLock<Transport>,
    pub owner_channels: OnceLock<OwnerChannels>,
    pub records: Records,
    table: Mutex<Table>,
    raised: Family<[(&'static str, &'static str); 1], Counter>,
    faults: Family<[(&'static str, &'static str); 1], Gauge>,
}

/// The text for a chat.
pub(crate) fn text_of(AlertDetails { alert, tasks, closed_at, .. }: &AlertDetails) -> String {
    let AlertView { id, kind, summary, next_step, first_at, .. } = alert;
    if let Some(at) = closed_at {
        return format!("Resolved: alert {id} ({kind}), from {first_at} to {at}\nIt was: {summary}");
    }
    let mut lines = vec![format!("Alert {id} ({kind}), at {first_at}: {summary}"), next_step.clone()];
    lines.extend(tasks.iter().take(5).map(|task| format!("Task {task}")));
    lines.push(format!("causeway alert show {id}"));
    lines.join("\n")
}

pub(crate) fn missing(id: u64) -> ApiError {
    ApiError::not_found(format!("alert {id}"))
}

impl Alerts {
    /// Loads the stored alerts and registers their metrics.
    pub fn open(config: &Config, records: Records, metrics: &Metrics) -> Result<Self, StoreError> {
        let notify = |url: &str, secret: &str| Notify { url: url.to_owned(), secret: secret.to_owned() };
        let table = Table::load(&records)?;
        let alerts = Self(Shared::new(Inner {
            region: config.region.name.to_string(),
            webhook: notify(&config.alerts.webhook_url, &config.alerts.webhook_secret),
            orders_webhook: notify(&config.orders.webhook_url, &config.orders.webhook_secret),
            transport: OnceLock::new(),
            table: Mutex::new(table),
            records,
            raised: Family::default(),
            faults: Family::default(),
            owner_channels: OnceLock::new(),
        }));
        let (open, scraped) = (Gauge::<i64>::default(), alerts.clone());
        metrics.with_registry(|registry| {
            registry.register("alerts", "Alerts raised, by kind", alerts.0.raised.clone());
            registry.register("faults", "Current faults, by the kind of their alert", alerts.0.faults.clone());
            registry.register("alerts_open", "Alerts that are not acknowledged", open.clone());
        });
        metrics.on_scrape(move |_| {
            open.set(scraped.table().all().filter(|row| row.alert.state == AlertState::Open).count() as i64);
        });
        Ok(alerts)
    }

    /// Reads the stored alerts again, after a restore has merged the escrow into them.
    pub fn reload(&self) -> Result<(), StoreError> {
        let mut table = self.table();
        *table = Table::load(&self.0.records)?;
        Ok(())
    }

    /// Reports an event. It waits for neither the disk nor the webhook, and a repeat only updates memory.
    pub fn raise(&self, event: NewAlert) {
        let (kind, mut table) = (event.kind, self.table());
        let AlertView { id, count, .. } = *table.record(event, timestamp());
        if count == 1 {
            self.report(&mut table, kind, id);
        }
    }

    /// Reports all current faults of `kind`; call it every `period`. An alert opens once its fault has lasted for the
    /// first of `delays`, and closes once it has been over for the second.
    pub fn observe(&self, kind: &'static str, delays: (Duration, Duration), period: Duration, faults: Vec<Fault>) {
        self.0.faults.get_or_create(&[("kind", kind)]).set(faults.len() as i64);

        let mut table = self.table();
        for id in table.observe(kind, delays, faults, period, timestamp()) {
            self.report(&mut table, kind, id);
        }
    }

    /// Logs, counts and publishes an alert that has opened or closed.
    pub(crate) fn report(&self, table: &mut Table, kind: &'static str, id: u64) {
        let Some(AlertView { state, summary, address, .. }) = table.get(id).cloned() else { return };
        if state == AlertState::Open {
            tracing::warn!(id, kind, summary, address, "alert raised");
            self.0.raised.get_or_create(&[("kind", kind)]).inc();
        } else {
            tracing::info!(id, kind, "alert closed");
        }
        self.publish(table, id);
    }

    /// Stores an alert in one write with its message.
    fn publish(&self, table: &mut Table, id: u64) {
        let Some(row) = table.row_mut(id) else { return };
        (row.alert.region, row.alert.delivery, row.delivery_error) = (self.0.region.clone(), None, None);
        let (alert, mut batch) = (row.details(), RecordBatch::default());
        if !self.0.webhook.url.is_empty() {
            row.alert.delivery = Some(AlertDelivery::Pending);
            self.queue_for(Some(id), &mut batch, Webhook::Alerts, &text_of(&alert), &alert);
        }
        self.queue_for_owner(&mut batch, &alert);
        table.write(&mut batch, id);
        drop(self.0.records.commit(batch));
    }

    /// Stores repeats and delivers webhooks, which are signed with a secret from `vault`, until `stop` is cancelled.
    pub async fn run(self, vault: Arc<Vault>, stop: CancellationToken) {
        self.use_vault(&vault);
        if let Some(error) = self.check_webhook(&Webhook::Alerts).err().filter(|_| !self.0.webhook.url.is_empty()) {
            tracing::warn!(%error, "alerts cannot be delivered until `causeway vault put` stores `alerts.webhook_secret`");
        }
        let flush = async {
            while !stop.is_cancelled() {
                stop.run_until_cancelled(node_telemetry::background::pause(FLUSH_EVERY)).await;
                if let Err(error) = self.change(|_| Ok(())).await {
                    tracing::warn!(error = error.detail, "failed to store alerts");
                }
            }
        };
        let webhooks = crate::outbox::Webhooks(self.clone());
        let deliver = stop.run_until_cancelled(node_outbox::deliver(&webhooks, &self.0.records));
        tokio::join!(flush, deliver);
    }

    pub(crate) fn table(&self) -> MutexGuard<'_, Table> {
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the table, and returns once all changes are on disk.
    pub(crate) async fn change<T>(&self, act: impl FnOnce(&mut Table) -> Result<T, ApiError>) -> Result<T, ApiError> {
        let (result, written) = {
            let mut table = self.table();
            (act(&mut table)?, self.0.records.commit(table.take_changes()))
        };
        written.await.map_err(|error| ApiError::new(Code::DiskFull, format!("failed to store the alert: {error}")))?;
        Ok(result)
    }

    /// Acknowledges an alert. The first acknowledgement is kept.
    pub(crate) async fn acknowledge(&self, id: u64, user: &str) -> Result<AlertDetails, ApiError> {
        self.change(|table| {
            let alert = table.get_mut(id).ok_or_else(|| missing(id))?;
            alert.state = AlertState::Acknowledged;
            alert.acknowledged_by.get_or_insert_with(|| user.to_owned());
            alert.acknowledged_at.get_or_insert_with(|| format!("{:.0}", timestamp()));
            table.details(id).ok_or_else(|| missing(id))
        })
        .await
    }
}
