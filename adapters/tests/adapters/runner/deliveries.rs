//! The ranks of a gang send the checkpoint that the node requests.

use super::{OWNER, end, gang, open_gateway, start_rank};
use adapter_contract::chunks::{CHUNKS_VARIABLE, Part, PartName, StoreLink, StoreMessage};
use adapter_contract::contract::RunKey;
use adapter_contract::job::{RunCheckpoint, RunOptions};
use adapter_runner::RunnerGateway;
use cpi::reason::ReasonCode;
use futures::FutureExt as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const ACCEPTED: &str = r#"{"Ok":{}}"#;
const FULL: &str = r#"{"Err":{"full":"no space"}}"#;
const UNAVAILABLE: &str = r#"{"Err":{"unavailable":"busy"}}"#;

/// A store that gives the same response to every request.
struct Store(Mutex<&'static str>);

impl Store {
    fn respond_with(&self, head: &'static str) {
        *self.0.lock().expect("no thread has panicked") = head;
    }
}

impl StoreLink for Store {
    fn call(&self, _: StoreMessage) -> std::io::Result<StoreMessage> {
        let head = self.0.lock().expect("no thread has panicked").as_bytes().to_vec();
        Ok(StoreMessage { head, body: Vec::new() })
    }
}

fn part(rank: u32, sequence: u64) -> Part {
    Part { rank, name: PartName::Checkpoint(sequence) }
}

/// Waits for the checkpoint in which both ranks have saved `saves` times.
async fn until_combined(gateway: &RunnerGateway, key: RunKey, saves: u64) {
    let latest = async || gateway.whole_checkpoint(key, 0).await.expect("the saves can be combined");
    timing::until!(latest().await.is_some_and(|found| found.sequence >= 2 * saves), "save {saves} of both ranks");
}

#[tokio::test]
async fn a_rank_that_lags_by_a_whole_save_delivers_the_same_one_as_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let mut asked = gang(&format!(
        "mkdir state; for step in 1 2; do echo $step > next; mv next state/shard-$CAUSEWAY_RANK; \
        until [ -e {}/after-$step ]; do sleep 0.1; done; done",
        dir.path().display()
    ));
    asked.env.insert(CHUNKS_VARIABLE.to_owned(), "run".to_owned());
    let options = RunOptions {
        checkpoint: Some(RunCheckpoint { path: "state".to_owned(), every_ms: 1_000 }),
        ..Default::default()
    };
    gateway.accept_job(OWNER, &asked, &options).unwrap();

    let key = asked.key;
    let store = Arc::new(Store(Mutex::new(FULL)));
    let link: Arc<dyn StoreLink> = store.clone();
    gateway.attach_store(key, &link);
    let _ranks = [0, 1].map(|rank| start_rank(&gateway, &key, dir.path(), rank));

    let scenario = async {
        // A refusal reaches the node, which may request the part again.
        until_combined(&gateway, key, 1).await;
        assert_eq!(gateway.deliver(key, part(0, 1)).await.unwrap_err().reason.code, ReasonCode::DiskFull);
        store.respond_with(ACCEPTED);
        gateway.deliver(key, part(0, 1)).await.unwrap();

        // Rank 1 is still sending its first save when both have made their second.
        store.respond_with(UNAVAILABLE);
        let mut lagging = std::pin::pin!(gateway.deliver(key, part(1, 1)));
        assert!(lagging.as_mut().now_or_never().is_none());
        std::fs::write(dir.path().join("after-1"), "").unwrap();
        until_combined(&gateway, key, 2).await;
        store.respond_with(ACCEPTED);
        lagging.await.unwrap();

        // The last save needs no request.
        std::fs::write(dir.path().join("after-2"), "").unwrap();
        assert_eq!(end(&gateway, &key).await.reason, None);
        for rank in [0, 1] {
            gateway.deliver(key, part(rank, 2)).await.unwrap();
        }
        assert_eq!(gateway.deliver(key, part(1, 9)).await.unwrap_err().reason.code, ReasonCode::RunLost);
    };
    tokio::time::timeout(Duration::from_secs(120), scenario).await.unwrap();
}
