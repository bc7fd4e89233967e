//! Mail as a channel of the outbox. Each recipient has a queue, and the relay gets one mail at a time.

use crate::relay::{Relay, SetupError, is_address};
use consensus_store::{RecordBatch, Records, StoreError};
use jiff::{SignedDuration, Timestamp};
use node_alerts::{Alerts, NewAlert};
use node_api::time::timestamp;
use node_config::MailSection;
use node_outbox::{Channel, Failure, Outcome, Row};
use node_storage::{Table, tables};
use node_telemetry::metrics::Metrics;
use prometheus_client::metrics::{counter::Counter, family::Family};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const OUTBOX: Table<String, Queued> = Table::json(tables::MAIL_OUTBOX).skipping_damaged();
/// A failing mail raises an alert from this age.
const ALERT_AFTER: SignedDuration = SignedDuration::from_mins(15);

/// A plain-text mail. Each recipient gets a copy of their own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mail {
    /// The recipients. Invalid addresses are skipped.
    pub to: Vec<String>,
    /// The subject. Control characters become spaces.
    pub subject: String,
    /// The text.
    pub body: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Queued {
    /// The local part of the `Message-ID`.
    pub(crate) id: String,
    pub(crate) queued_at: Timestamp,
    pub(crate) to: String,
    pub(crate) subject: String,
    pub(crate) body: String,
}

impl Queued {
    pub(crate) fn new(to: &str, subject: &str, body: &str) -> Self {
        let queued_at = timestamp();
        let id = format!("{:018}.{:016x}", queued_at.as_microsecond(), rand::random::<u64>());
        Self { id, queued_at, to: to.to_owned(), subject: subject.to_owned(), body: body.to_owned() }
    }
}

/// The node's outgoing mail. Cheap to clone.
#[derive(Clone)]
pub struct Mailer {
    pub(crate) relay: Option<Arc<Relay>>,
    records: Records,
    attempts: Family<[(&'static str, &'static str); 1], Counter>,
}

impl Mailer {
    /// Checks the configuration without contacting the relay, and registers the metric.
    pub fn open(config: &MailSection, records: Records, metrics: &Metrics) -> Result<Self, SetupError> {
        let relay = (!config.relay.is_empty()).then(|| Relay::new(config).map(Arc::new)).transpose()?;
        let mailer = Self { relay, records, attempts: Family::default() };
        let help = "Attempts to hand a mail to the relay, by outcome";
        metrics.with_registry(|registry| registry.register("mail_attempts", help, mailer.attempts.clone()));
        Ok(mailer)
    }

    /// Whether a relay is configured.
    pub fn has_relay(&self) -> bool {
        self.relay.is_some()
    }

    /// Adds `mail` to `batch`; it is sent once that is written. Does nothing if no relay is configured.
    pub fn queue(&self, batch: &mut RecordBatch, mail: &Mail) {
        for to in mail.to.iter().filter(|_| self.relay.is_some()).map(|to| to.trim()).collect::<BTreeSet<_>>() {
            if !is_address(to) {
                tracing::warn!(to, "skipping an invalid mail address");
                continue;
            }
            node_outbox::put::<Delivery<'_>>(batch, to, &Queued::new(to, &mail.subject, &mail.body));
        }
    }

    /// Sends queued mail until `stop` is cancelled. Failures that need an operator go to `alerts`.
    pub async fn run(self, alerts: Alerts, stop: CancellationToken) {
        let Some(relay) = &self.relay else { return };
        let delivery = Delivery { mailer: &self, relay, alerts };
        stop.run_until_cancelled(node_outbox::deliver(&delivery, &self.records)).await;
    }
}

struct Delivery<'a> {
    mailer: &'a Mailer,
    relay: &'a Relay,
    alerts: Alerts,
}

impl Delivery<'_> {
    fn raise(&self, kind: &'static str, subject: String, summary: String, to: &str) {
        let next_step = format!("Check the address and `[mail]`, then run `causeway mail test {to}`.");
        self.alerts.raise(NewAlert { kind, subject, summary, next_step, ..NewAlert::default() });
    }
}

impl Channel for Delivery<'_> {
    type Message = Queued;

    const TABLE: Table<String, Queued> = OUTBOX;
    /// As RFC 5321 suggests.
    const GIVE_UP: Duration = Duration::from_hours(5 * 24);
    const QUEUES_AT_ONCE: usize = 1;

    fn queued_at(mail: &Queued) -> Timestamp {
        mail.queued_at
    }

    async fn send(&self, rows: &[Row<Queued>]) -> Result<usize, Failure> {
        self.relay.send(&rows[0].1).await.map(|_| 1)
    }

    async fn record(
        &self,
        rows: &[Row<Queued>],
        outcome: Outcome<'_>,
        delete: impl FnOnce(&mut RecordBatch) + Send,
    ) -> Result<(), StoreError> {
        let Queued { to, queued_at, .. } = &rows[0].1;
        let count = |outcome, mails: usize| {
            self.mailer.attempts.get_or_create(&[("outcome", outcome)]).inc_by(mails as u64);
        };

        match outcome {
            Outcome::Delivered => count("sent", 1),
            Outcome::Dropped(error) => {
                count("dropped", rows.len());
                self.raise("mail_dropped", to.clone(), format!("a mail to {to} was not delivered: {error}"), to);
            }
            Outcome::Pending(error) => {
                count("failed", 1);
                tracing::warn!(relay = self.relay.name(), to, %error, "failed to send a mail; will retry");

                let age = timestamp().duration_since(*queued_at);
                if age > ALERT_AFTER {
                    let summary = format!("mail has been waiting for {} minutes: {error}", age.as_mins());
                    self.raise("mail_delayed", self.relay.name(), summary, to);
                }
                return Ok(());
            }
        }

        let mut batch = RecordBatch::default();
        delete(&mut batch);
        self.mailer.records.commit(batch).await
    }
}

node_storage::stored_tables!(json: OUTBOX);
