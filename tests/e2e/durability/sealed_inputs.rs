//! The second copy of the inputs that no custodian has.

use super::backup::{back_up, lose, restore, start};
use crate::money::tariffs::prints;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, files_below, input, output, shell_task, submit};
use serde_json::json;
use std::io::Read as _;

const INPUT_BYTES: usize = 65 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_large_input_of_a_waiting_task_returns_from_a_partner_that_cannot_read_it() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let file = back_up(&ring, 1, &[]);
    let client = ring.client(1).unwrap();

    let mut first = shell_task("first", "sleep 600", &["r0"]);
    first["max_runtime"] = "600s".into();
    let first = submit(&client, &first, "first").await.unwrap();

    let mut content = vec![0; INPUT_BYTES];
    std::fs::File::open("/dev/urandom").unwrap().read_exact(&mut content).unwrap();
    let uploaded = input(&client, "in", &content).await.unwrap();
    let mut second = shell_task("second", "tail -c 64 in > out", &["r1"]);
    second["inputs"] = json!([uploaded]);
    second["after_any"] = json!([first["id"]]);
    let second = submit(&client, &second, "second").await.unwrap();
    let id = second["id"].as_str().unwrap();

    ring.wait_for(1, &format!("/v1/tasks/{id}"), |task| task["inputs_kept"] == "copied").await;
    let at_partner = ring.get(0, &format!("/v1/artifacts/{}", uploaded["digest"].as_str().unwrap())).await;
    assert!(at_partner.is_err());
    let chunks = ring.nodes[0].data_dir.join("artifacts/objects");
    assert!(!files_below(&chunks).is_empty());

    // The response waits until the escrow has this, and so the copy's key too.
    prints(&ring, 1, "volume create later --size 64MiB --in r1", 0, "");
    lose(&mut ring, 1);
    restore(&ring, 1, &file);
    start(&mut ring, 1).await;
    ring.wait_for(1, "/v1/restore", |report| report["finished"] == true).await;

    prints(&ring, 1, "task cancel first --yes", 0, "");
    let client = ring.client(1).unwrap();
    let task = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(task["state"], "succeeded", "{task}");
    assert_eq!(output(&client, &task, "out").await.unwrap(), content[INPUT_BYTES - 64..]);

    // This starts the repair loop's next scan.
    prints(&ring, 1, "result verify", 0, "");
    ring.wait_until("the partner has deleted the copy", || async { files_below(&chunks).is_empty() }).await;
}
