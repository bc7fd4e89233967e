//! Delivers an alert about an object of a project to that project's receivers, and to those of the affected tasks.

use crate::service::text_of;
use crate::{Alerts, NewAlert, Webhook};
use consensus_store::RecordBatch;
use node_api::alerts::{AffectedTask, AlertDetails};
use node_api::time::timestamp;
use std::collections::BTreeSet;

/// The secrets of a project that hold its webhook and its mail addresses.
const WEBHOOK_SECRET: &str = "ALERTS";
const MAIL_SECRET: &str = "ALERTS_MAIL";
const ADDRESSES_MAX: usize = 20;

type Recipients = dyn Fn(&AffectedTask) -> Vec<String> + Send + Sync;
type QueueMail = dyn Fn(&mut RecordBatch, Vec<String>, String) + Send + Sync;

/// What delivery needs from the features that depend on this crate. Neither function may raise an alert.
pub struct OwnerChannels {
    /// Returns the mail addresses and webhook names in a task's `notify`.
    pub recipients_of: Box<Recipients>,
    /// Adds a mail with these addresses and this text to a batch.
    pub queue_mail: Box<QueueMail>,
}

/// Events of different projects must not be merged.
fn subject_in(project: &str, subject: &str) -> String {
    format!("{project}/{subject}")
}

impl Alerts {
    /// Lets alerts reach owners by mail, and through their tasks.
    pub fn reach_owners_with(&self, channels: OwnerChannels) {
        let _ = self.0.owner_channels.set(channels);
    }

    /// Like [`Self::raise`], for an event that concerns an object of `project`.
    pub fn raise_for(&self, project: &str, mut event: NewAlert) {
        event.subject = subject_in(project, &event.subject);
        let kind = event.kind;

        let mut table = self.table();
        let id = table.record(event, timestamp()).id;
        if let Some(row) = table.row_mut(id).filter(|row| row.alert.count == 1) {
            row.project = Some(project.to_owned());
            self.report(&mut table, kind, id);
        }
    }

    /// Acknowledges an alert of [`Self::raise_for`], if it still exists, because `user` has done what it asked for.
    pub async fn acknowledge_for(&self, project: &str, kind: &str, subject: &str, user: &str) {
        let newest = self.table().newest_of(kind, &subject_in(project, subject)).map(|row| row.alert.id);
        let Some(id) = newest else { return };

        if let Err(error) = self.acknowledge(id, user).await {
            tracing::warn!(id, ?error, "failed to acknowledge an alert");
        }
    }

    pub(crate) fn queue_for_owner(&self, batch: &mut RecordBatch, alert: &AlertDetails) {
        let Some(project) = &alert.project else { return };
        let channels = self.0.owner_channels.get();
        let text = text_of(alert);

        let mut recipients = BTreeSet::from([WEBHOOK_SECRET.to_owned()]);
        recipients.extend(self.addresses_of(project));
        if let Some(channels) = channels {
            recipients.extend(alert.tasks.iter().flat_map(&channels.recipients_of));
        }
        let (addresses, webhooks): (Vec<String>, Vec<String>) = recipients.into_iter().partition(|to| to.contains('@'));

        for name in webhooks {
            let webhook = Webhook::Named(project.clone(), name);
            if self.check_webhook(&webhook).is_ok() {
                self.queue(batch, webhook, &text, alert);
            }
        }
        if let Some(channels) = channels {
            (channels.queue_mail)(batch, addresses, self.headed(&text));
        }
    }

    fn addresses_of(&self, project: &str) -> Vec<String> {
        let secret = self.0.transport.get().and_then(|transport| transport.secrets.value(project, MAIL_SECRET).ok()?);
        let Some(secret) = secret else { return Vec::new() };

        let text = String::from_utf8_lossy(secret.expose());
        let words = text.split(|c: char| c == ',' || c.is_whitespace());
        words.filter(|word| word.contains('@')).take(ADDRESSES_MAX).map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fault;
    use consensus_store::Records;
    use cpi::ids::TaskId;
    use node_config::Config;
    use node_telemetry::metrics::Metrics;
    use std::time::Duration;

    #[tokio::test]
    async fn an_owner_is_mailed_once_when_a_fault_opens_and_once_when_it_closes() {
        let folder = tempfile::tempdir().unwrap();
        let records = Records::open(folder.path()).unwrap();
        let alerts = Alerts::open(&Config::default(), records, &Metrics::new()).unwrap();
        let (sender, mails) = std::sync::mpsc::channel();
        alerts.reach_owners_with(OwnerChannels {
            recipients_of: Box::new(|_| vec!["ana@example.org".to_owned()]),
            queue_mail: Box::new(move |_, to, text| sender.send((to.join(","), text.contains("Resolved"))).unwrap()),
        });

        let tasks = vec![AffectedTask::new(TaskId([1; 16]), None)];
        let unowned = Fault::new("w1", "offline".to_owned(), "", tasks.clone());
        let owned = Fault::new("p/home", "lost".to_owned(), "", tasks).owned_by("p", Some("ana"));
        for faults in [vec![owned.clone(), unowned], vec![owned], Vec::new()] {
            alerts.observe("kind", (Duration::ZERO, Duration::ZERO), Duration::from_secs(1), faults);
        }

        let expected = [false, true].map(|is_resolved| ("ana@example.org".to_owned(), is_resolved));
        assert_eq!(mails.try_iter().collect::<Vec<_>>(), expected);
    }
}
