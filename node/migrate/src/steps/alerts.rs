//! Puts the unsent alerts of releases before 0.3.0 into the outbox. Those releases sent them from the alerts' own rows.

use super::convert_each;
use super::outbox::{Message, chat_text};
use consensus_store::{Records, StoreError};
use node_api::alerts::{AlertDelivery, AlertDetails, AlertView};
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};

/// Ids are far below 2^56, so their keys begin with a zero byte. The prefix leaves out the row of the last id.
const ALERTS: Table<[u8; 7], Row> = Table::json(tables::ALERTS).under(&[0]);

#[derive(Serialize, Deserialize)]
struct Row {
    alert: AlertView,
    /// Whether the outbox has its message. Today's code ignores the field.
    #[serde(default)]
    was_queued: bool,
}

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    convert_each(records, ALERTS, |batch, _, Row { alert, was_queued }| {
        if was_queued || alert.delivery != Some(AlertDelivery::Pending) {
            return Ok(());
        }

        let AlertView { id, kind, summary, next_step, first_at, .. } = &alert;
        let text = format!("Alert {id} ({kind}), at {first_at}: {summary}\n{next_step}\ncauseway alert show {id}");
        let details = AlertDetails { alert: alert.clone(), ..AlertDetails::default() };

        let message = Message {
            webhook: "alerts".to_owned(),
            queued_at: first_at.parse().unwrap_or_default(),
            text: chat_text(&alert.region, &text),
            json: serde_json::to_string(&details).expect("an alert has only plain fields"),
            alert: Some(*id),
        };
        message.queue(batch, *id);
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::Fields;
    use crate::steps::outbox::OUTBOX;
    use crate::steps::testing::{open, put, recorded};

    const STORED: Table<u64, Fields> = Table::json(tables::ALERTS);

    fn messages_from(rows: Vec<Fields>) -> Vec<Message> {
        let (_folder, records) = open();
        for (id, row) in (1..).zip(&rows) {
            put(&records, STORED, &id, row);
        }

        run(&records).unwrap();
        OUTBOX.rows(&records).values().map(Result::unwrap).collect()
    }

    #[test]
    fn only_a_pending_alert_that_the_outbox_lacks_is_queued() {
        let mut rows = recorded("ALERTS");
        assert!(messages_from(rows.clone()).is_empty());

        // The samples share one id, which real alerts do not.
        for (id, row) in (1_u64..).zip(&mut rows) {
            row.remove("was_queued");
            row["alert"]["id"] = id.into();
            row["alert"]["summary"] = "wrong passwords for <@all>".into();
        }
        let messages = messages_from(rows);

        assert_eq!(Vec::from_iter(messages.iter().map(|message| message.alert)), [Some(3), Some(7)]);
        assert!(
            messages[0].text.starts_with("[Causeway text5] Alert 3 (text6), at text13: wrong passwords for ‹＠all›")
        );
    }
}
