//! What an interrupted run costs, with real nodes and checkpoints.

use e2e::ring::{Ring, RingOptions, causeway, items, shell_task, submit, timers};
use serde_json::{Value, json};

fn cli(ring: &Ring, at: usize, arguments: &[&str]) -> String {
    let output = causeway(&ring.nodes[at].data_dir, arguments).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Waits until node `at` shows a receipt of the task's first run that satisfies `wanted`.
async fn first_receipt(ring: &Ring, at: usize, task: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    let is_wanted = |page: &Value| items(page).last().is_some_and(&wanted);
    items(&ring.wait_for(at, &format!("/v1/receipts?task={task}"), is_wanted).await).pop().unwrap()
}

/// Starts a task of r0 in r1 that saves one checkpoint after a metered second, and waits until both have signed for two
/// more seconds.
async fn start(ring: &Ring, name: &str) -> (String, u64) {
    let script = "until [ -e go ]; do sleep 0.05; done; mkdir -p state; echo 1 > state/step; sleep 600";
    let mut document = shell_task(name, script, &["r1"]);
    (document["max_runtime"], document["durability"]) = (json!("1h"), json!("local"));
    document["checkpoint"] = json!({ "path": "state", "every": "1s" });
    let client = ring.client(0).unwrap();
    let task = submit(&client, &document, name).await.unwrap()["id"].as_str().unwrap().to_owned();

    // The meter starts when the node hears of the run, which is a little after the program has started.
    let billed_ms = |receipt: &Value| receipt["billed_ms"].as_u64().unwrap_or(0);
    let interim = first_receipt(ring, 1, &task, |receipt| billed_ms(receipt) > 1_000).await;
    let run_folder = ring.nodes[1].data_dir.join("runs").join(interim["id"].as_str().unwrap());
    std::fs::write(run_folder.join("work/go"), "").unwrap();

    ring.wait_for_output(0, &format!("task events {task}"), "saved checkpoint 1").await;
    let saved_ms = billed_ms(&first_receipt(ring, 1, &task, |receipt| receipt["state"] == "interim").await);
    let later = first_receipt(ring, 0, &task, |receipt| billed_ms(receipt) > saved_ms + 2_000).await;
    (task, billed_ms(&later))
}

/// Returns the time that both have signed, and the buyer's `receipt show`.
async fn confirmed(ring: &Ring, task: &str) -> (u64, String) {
    let is_confirmed = |receipt: &Value| receipt["state"] == "confirmed";
    let (sold, bought) =
        (first_receipt(ring, 1, task, is_confirmed).await, first_receipt(ring, 0, task, is_confirmed).await);
    assert!(sold["amount_micro"] == bought["amount_micro"] && bought["amount_micro"] != 0, "{sold} {bought}");
    let id = bought["id"].as_str().unwrap();
    for verb in ["show", "agreement"] {
        let (saved, file) =
            (cli(ring, 0, &["receipt", verb, id, "-o", "json"]), tempfile::NamedTempFile::new().unwrap());
        assert!(saved.contains("egress_gib_micro"), "{saved}");
        std::fs::write(file.path(), saved).unwrap();
        cli(ring, 0, &["receipt", "verify", file.path().to_str().unwrap()]);
    }
    (bought["billed_ms"].as_u64().unwrap(), cli(ring, 0, &["receipt", "show", id]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_evicted_run_is_charged_up_to_its_checkpoint_and_one_that_its_buyer_lost_in_full() {
    let extra = "[negotiation]\nfrozen_ms_max = 1000\n".to_owned();
    let timers = &[timers::RECEIPTS, timers::LEASES];
    let mut ring = Ring::start(RingOptions { nodes: 2, extra, timers, ..RingOptions::default() }).await.unwrap();
    let ((evicted, evicted_ms), (lost, lost_ms)) = tokio::join!(start(&ring, "evicted"), start(&ring, "lost"));

    cli(&ring, 1, &["pool", "evict", &evicted, "-y"]);
    let (billed_ms, shown) = confirmed(&ring, &evicted).await;
    assert!((1_000..evicted_ms).contains(&billed_ms) && shown.contains("up to the last saved checkpoint"), "{shown}");

    ring.nodes[0].kill().unwrap();
    first_receipt(&ring, 1, &lost, |receipt| receipt["state"] == "unconfirmed").await;
    ring.nodes[0].start().unwrap();
    ring.ready(0).await.unwrap();
    let (billed_ms, shown) = confirmed(&ring, &lost).await;
    assert!(billed_ms >= lost_ms && shown.contains("the buyer's side ended the run"), "{shown}");
    assert!(shown.contains("frozen"), "{shown}");
}
