//! The outbox: one JSON row for each recipient, oldest first, until the relay accepts or rejects it.

use crate::relay::{Relay, SendError, SetupError, is_address};
use consensus_store::{RecordBatch, Records, StoreError};
use jiff::{SignedDuration, Timestamp};
use node_alerts::{Alerts, NewAlert};
use node_api::time::timestamp;
use node_config::MailSection;
use node_storage::{Table, tables};
use node_telemetry::metrics::Metrics;
use node_webhook::Backoff;
use prometheus_client::metrics::{counter::Counter, family::Family};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const OUTBOX: Table<String, Queued> = Table::json(tables::MAIL_OUTBOX).skipping_damaged();
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A failing mail raises an alert from this age.
const ALERT_AFTER: SignedDuration = SignedDuration::from_mins(15);
/// A failing mail is dropped from this age, as RFC 5321 suggests.
const GIVE_UP: SignedDuration = SignedDuration::from_hours(5 * 24);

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
    /// The row's key, and the local part of the `Message-ID`.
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

/// When to try again. It is not stored: after a restart, everything is tried at once.
#[derive(Default)]
struct Retries {
    relay: Backoff,
    deferred: BTreeMap<String, (Backoff, Instant)>,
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
            let row = Queued::new(to, &mail.subject, &mail.body);
            OUTBOX.put(batch, &row.id, &row);
        }
    }

    /// Sends queued mail until `stop` is cancelled. Failures that need an operator go to `alerts`.
    pub async fn run(self, alerts: Alerts, stop: CancellationToken) {
        let Some(relay) = &self.relay else { return };
        let mut retries = Retries::default();
        let send = async {
            loop {
                let delay = self.send_due(relay, &alerts, &mut retries).await.unwrap_or_else(|error| {
                    tracing::warn!(%error, "failed to access the mail outbox; will retry");
                    retries.relay.next_delay()
                });
                tokio::time::sleep(delay).await;
            }
        };
        stop.run_until_cancelled(send).await;
    }

    /// Tries each mail that is due, and returns the delay before the next pass.
    async fn send_due(&self, relay: &Relay, alerts: &Alerts, retries: &mut Retries) -> Result<Duration, StoreError> {
        let mut key = String::new();
        loop {
            let Some((next, mail)) = OUTBOX.rows(&self.records).after(&key).page(1)?.pop() else { break };
            key = next;
            if retries.deferred.get(&mail.id).is_some_and(|(_, at)| *at > Instant::now()) {
                continue;
            }
            match self.attempt(relay, alerts, &mail).await {
                Ok(()) => {
                    retries.relay = Backoff::default();
                    retries.deferred.remove(&mail.id);
                    OUTBOX.remove(&self.records, &key).await?;
                }
                Err(SendError::Relay(_)) => return Ok(retries.relay.next_delay()),
                Err(_) => {
                    let (backoff, at) = retries.deferred.entry(mail.id).or_insert((Backoff::default(), Instant::now()));
                    *at = Instant::now() + backoff.next_delay();
                }
            }
        }
        Ok(POLL_INTERVAL)
    }

    /// Sends a mail once. Returns an error only if it must be tried again.
    async fn attempt(&self, relay: &Relay, alerts: &Alerts, mail: &Queued) -> Result<(), SendError> {
        let count = |outcome| self.attempts.get_or_create(&[("outcome", outcome)]).inc();
        let Err(error) = relay.send(mail).await else {
            count("sent");
            return Ok(());
        };
        let age = timestamp().duration_since(mail.queued_at);
        let to = &mail.to;
        let next_step = format!("Check the address and `[mail]`, then run `causeway mail test {to}`.");
        if matches!(error, SendError::Rejected(_)) || age > GIVE_UP {
            count("dropped");
            let summary = format!("a mail to {to} was not delivered: {error}");
            alerts.raise(NewAlert {
                kind: "mail_dropped",
                subject: to.clone(),
                summary,
                next_step,
                ..NewAlert::default()
            });
            return Ok(());
        }
        count("failed");
        tracing::warn!(relay = relay.name(), to, %error, "failed to send a mail; will retry");
        if age > ALERT_AFTER {
            let summary = format!("mail has been waiting for {} minutes: {error}", age.as_mins());
            alerts.raise(NewAlert {
                kind: "mail_delayed",
                subject: relay.name(),
                summary,
                next_step,
                ..NewAlert::default()
            });
        }
        Err(error)
    }
}

node_storage::stored_tables!(json: OUTBOX);
