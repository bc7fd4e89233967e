//! Moves the unsent notices of work orders into the outbox. Releases before 0.3.0 had a queue of their own for them.

use super::convert_each;
use super::outbox::{Message, chat_text};
use consensus_store::{Records, StoreError};
use node_api::orders::OrderNotice;
use node_storage::{Table, tables};

/// Oldest first.
const UNSENT: Table<String, OrderNotice> = Table::json(tables::ORDERS).under(b"h");

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    let mut number = 0;

    convert_each(records, UNSENT, |batch, key, notice| {
        let OrderNotice { region, order, event, .. } = &notice;
        let text = format!("Work order {} ({}, {}): {}", order.id, order.kind.words(), order.pool, event.event.name());

        let message = Message {
            webhook: "orders".to_owned(),
            queued_at: event.at,
            text: chat_text(region, &text),
            json: serde_json::to_string(&notice).expect("a notice has only plain fields"),
            alert: None,
        };
        number += 1;
        message.queue(batch, number);

        UNSENT.delete(batch, &key);
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::outbox::OUTBOX;
    use crate::steps::testing::{open, put, recorded};

    #[test]
    fn unsent_notices_move_to_the_outbox_in_their_order() {
        let (_folder, records) = open();
        let mut expected = Vec::new();
        for (number, row) in recorded("WEBHOOK_ROWS").into_iter().enumerate() {
            let notice: OrderNotice = serde_json::from_value(row.into()).unwrap();
            put(&records, UNSENT, &format!("{number:04}"), &notice);
            expected.push(serde_json::to_string(&notice).unwrap());
        }

        run(&records).unwrap();

        let (keys, messages): (Vec<_>, Vec<_>) = OUTBOX.rows(&records).map(Result::unwrap).unzip();
        assert!(keys.iter().all(|key| key.starts_with("orders\n")));
        assert_eq!(messages[0].text, "[Causeway text3] Work order text8 (machine, text14): checked");
        assert_eq!(Vec::from_iter(messages.into_iter().map(|message| message.json)), expected);
        assert!(UNSENT.rows(&records).next().is_none());
    }
}
