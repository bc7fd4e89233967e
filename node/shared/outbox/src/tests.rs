//! A channel whose messages name their own fate.

use super::*;
use node_api::time::timestamp;
use serde::{Deserialize, Serialize};
use std::sync::Mutex;

#[derive(Serialize, Deserialize)]
struct Message {
    queued_at: Timestamp,
    text: String,
}

struct Scripted {
    records: Records,
    ended: Mutex<Vec<String>>,
}

impl Channel for Scripted {
    type Message = Message;

    const TABLE: Table<String, Message> = Table::json(node_storage::tables::MAIL_OUTBOX);
    const GIVE_UP: Duration = Duration::from_hours(1);
    const QUEUES_AT_ONCE: usize = 1;

    fn queued_at(message: &Message) -> Timestamp {
        message.queued_at
    }

    async fn send(&self, rows: &[Row<Message>]) -> Result<usize, Failure> {
        match rows[0].1.text.as_str() {
            "unavailable" | "expired" => Err(Failure::Unavailable(String::new())),
            "refused" => Err(Failure::Refused(String::new())),
            "rejected" => Err(Failure::Rejected(String::new())),
            _ => Ok(1),
        }
    }

    async fn record(
        &self,
        rows: &[Row<Message>],
        outcome: Outcome<'_>,
        delete: impl FnOnce(&mut RecordBatch) + Send,
    ) -> Result<(), StoreError> {
        let mut batch = RecordBatch::default();
        delete(&mut batch);
        self.records.commit(batch).await?;

        let word = match outcome {
            Outcome::Delivered => "delivered",
            Outcome::Dropped(_) => "dropped",
            Outcome::Pending(_) => return Ok(()),
        };
        self.ended.lock().unwrap().extend(rows.iter().map(|(_, message)| format!("{word} {}", message.text)));
        Ok(())
    }
}

#[tokio::test]
async fn no_failing_message_or_queue_blocks_another() {
    let folder = tempfile::tempdir().unwrap();
    let records = Records::open(folder.path()).unwrap();
    let queue = async |name: &str, text: &str, age_s: u64| {
        let mut batch = RecordBatch::default();
        let message = Message { queued_at: timestamp() - Duration::from_secs(age_s), text: text.to_owned() };
        put::<Scripted>(&mut batch, name, &message);
        records.commit(batch).await.unwrap();
    };

    queue("a", "expired", 7200).await;
    queue("a", "rejected", 3).await;
    queue("a", "refused", 2).await;
    queue("a", "last", 1).await;
    queue("b", "unavailable", 0).await;
    queue("bb", "replaced", 0).await;

    let mut batch = RecordBatch::default();
    clear::<Scripted>(&records, &mut batch, "bb").unwrap();
    records.commit(batch).await.unwrap();

    let channel = Scripted { records: records.clone(), ended: Mutex::default() };
    let all_ended = async {
        while channel.ended.lock().unwrap().len() < 3 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        () = deliver(&channel, &records) => unreachable!(),
        () = all_ended => {}
    }

    assert_eq!(*channel.ended.lock().unwrap(), ["dropped expired", "dropped rejected", "delivered last"]);
    let left: Vec<_> = Scripted::TABLE.rows(&records).values().map(|message| message.unwrap().text).collect();
    assert_eq!(left, ["refused", "unavailable"]);
}
