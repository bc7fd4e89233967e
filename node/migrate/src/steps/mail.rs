//! Moves each unsent mail into the queue of its recipient.

use super::{Fields, convert_each};
use consensus_store::{Records, StoreError};
use node_storage::{Table, tables};

const OUTBOX: Table<String, Fields> = Table::json(tables::MAIL_OUTBOX);

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    convert_each(records, OUTBOX, |batch, key, mail| {
        // An old key is the time in microseconds, and sorts before the later ones, which are in nanoseconds.
        if let Some(to) = mail.get("to").and_then(|to| to.as_str()).filter(|_| !key.contains('\n')) {
            OUTBOX.delete(batch, &key);
            OUTBOX.put(batch, &format!("{to}\n{key}"), &mail);
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::testing::{fields, open, put};

    #[test]
    fn an_unsent_mail_keeps_its_content_in_its_recipients_queue() {
        let (_folder, records) = open();
        let mail = fields(serde_json::json!({ "id": "001700000000000000.1", "to": "ann@example.com", "body": "text" }));
        put(&records, OUTBOX, &"001700000000000000.1".to_owned(), &mail);

        run(&records).unwrap();

        let rows: Vec<_> = OUTBOX.rows(&records).map(Result::unwrap).collect();
        assert_eq!(rows, [("ann@example.com\n001700000000000000.1".to_owned(), mail)]);
    }
}
