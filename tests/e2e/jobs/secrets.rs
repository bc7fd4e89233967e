//! A project's secrets reach its runs, and appear nowhere else.

use cpi::ids::ContentDigest;
use e2e::ring::{
    Ring, RingOptions, WAIT_TIMEOUT, command, ended, files_below, history, holds, output, shell_task, submit, timers,
};
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::Stdio;

const TOKEN: &str = "hf_canary-5c1e9a70 口令";
const KEY: &str = "-----BEGIN KEY-----\ncanary-83d2b6f4\n-----END KEY-----\n";
const CANARIES: [&str; 3] = ["canary-5c1e9a70", "canary-83d2b6f4", "canary-unused"];

/// Three regions whose leases expire, and whose tasks are adopted, within seconds.
pub(super) fn impatient_ring() -> RingOptions {
    RingOptions { nodes: 3, timers: &[timers::LEASES, timers::ADOPTION, timers::CAPACITY], ..RingOptions::default() }
}

/// Runs a command line at a node. Returns its exit code, and both of its output streams.
fn run(ring: &Ring, at: usize, line: &str, input: &str) -> (i32, String) {
    let mut command = command(&ring.nodes[at].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
    command.env("UNUSED", CANARIES[2]).current_dir(ring.folder());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // Most commands exit without reading it.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!CANARIES.iter().any(|canary| text.contains(canary)), "{line}: {text}");
    (output.status.code().unwrap(), text)
}

#[track_caller]
pub(super) fn ok(ring: &Ring, at: usize, line: &str) -> String {
    let (code, text) = run(ring, at, line, "");
    assert_eq!(code, 0, "{line}: {text}");
    text
}

/// A task that prints its secrets, and returns their digest.
fn task(name: &str, region: &str) -> Value {
    let script = r#"echo "token=$HF_TOKEN"; echo "$KEY" >&2; printf %s "$HF_TOKEN$KEY$UNUSED" | sha256sum > out"#;
    let mut task = shell_task(name, script, &[region]);
    task["secrets"] = json!(["HF_TOKEN", "KEY"]);
    task
}

async fn start(ring: &Ring, task: &Value) -> String {
    let accepted = submit(&ring.client(0).unwrap(), task, task["name"].as_str().unwrap()).await.unwrap();
    accepted["id"].as_str().unwrap().to_owned()
}

async fn assert_got_secrets(ring: &Ring, id: &str) {
    let client = ring.client(0).unwrap();
    let done = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(done["state"], "succeeded", "{done}\n{:?}", history(&client, id).await);
    ring.wait_until("the output arrives", || async { output(&client, &done, "out").await.is_ok() }).await;
    let expected = ContentDigest::of(format!("{TOKEN}{KEY}").as_bytes()).hex();
    assert_eq!(output(&client, &done, "out").await.unwrap(), format!("{expected}  -\n").as_bytes());
    assert!(ok(ring, 0, &format!("task logs {id}")).contains("token="));
    ok(ring, 0, &format!("task logs {id} --stderr"));
    for at in 0..3 {
        ok(ring, at, &format!("task events {id} -o json"));
    }
}

fn assert_no_file_has_a_value(ring: &Ring) {
    let files = files_below(ring.folder());
    assert!(files.iter().any(|file| file.ends_with("audit.log")) && files.contains(&ring.nodes[1].log));
    for file in files {
        let bytes = std::fs::read(&file).unwrap_or_default();
        assert!(!CANARIES.iter().any(|canary| holds(&bytes, canary)), "{}", file.display());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_reach_only_the_run_and_wait_for_their_origin() {
    let mut ring = Ring::start(impatient_ring()).await.unwrap();
    let set_token = |ring: &Ring| run(ring, 0, "secret set HF_TOKEN", &format!("\u{feff}{TOKEN}\r\n"));
    assert_eq!(set_token(&ring).0, 0);
    assert_eq!(run(&ring, 0, "secret set KEY --from-file -", &KEY.replace('\n', "\r\n")).0, 0);
    ok(&ring, 0, "secret set UNUSED --from-env");
    assert_eq!(ok(&ring, 0, "secret list -o name"), "HF_TOKEN\nKEY\nUNUSED\n");
    for line in ["secret set A canary-unused", "secret set A=canary-unused", "secret set A --from-env canary-unused"] {
        assert_eq!(run(&ring, 0, line, "").0, 2, "{line}");
    }

    // Another project has none of them, and loses its own when it is removed.
    ok(&ring, 0, "project create vision");
    ok(&ring, 0, "secret set KEY --from-env UNUSED --project vision");
    std::fs::write(ring.folder().join("task.json"), task("refused", "r1").to_string()).unwrap();
    let (code, text) = run(&ring, 0, "task run task.json --project vision", "");
    assert!(code != 0 && text.contains("`causeway secret set HF_TOKEN --project vision`"), "{text}");
    ok(&ring, 0, "project remove vision --yes");
    ok(&ring, 0, "project create vision --reuse");
    assert_eq!(ok(&ring, 0, "secret list --project vision -o name"), "");

    for region in ["r1", "r0"] {
        assert_got_secrets(&ring, &start(&ring, &task(region, region)).await).await;
    }
    let mut lasting = task("lasting", "r1");
    lasting["command"][2] = json!(r#"echo "token=$HF_TOKEN"; sleep 600"#);
    let lasting = start(&ring, &lasting).await;
    ring.wait_until("the run has printed", || async {
        ok(&ring, 0, &format!("task logs {lasting}")).contains("token=")
    })
    .await;
    assert_no_file_has_a_value(&ring);
    ok(&ring, 0, &format!("task cancel {lasting} --yes"));

    // A secret is deleted while its task waits.
    ok(&ring, 1, "pool cordon main");
    let late = start(&ring, &task("late", "r1")).await;
    let (code, text) = run(&ring, 0, "secret delete HF_TOKEN --yes", "");
    assert!(code == 5 && text.contains(&late), "{text}");
    ok(&ring, 0, "secret delete HF_TOKEN --force --yes");
    ok(&ring, 1, "pool uncordon main");
    let failed = ended(&ring.client(0).unwrap(), &late, WAIT_TIMEOUT).await.unwrap();
    assert_eq!((&failed["reason"]["code"], &failed["runs"]), (&json!("secret_missing"), &json!(1)), "{failed}");

    // A custodian adopts a task and places it. The run waits until the origin is back.
    assert_eq!(set_token(&ring).0, 0);
    ok(&ring, 1, "pool cordon main");
    let adopted = start(&ring, &task("adopted", "r1")).await;
    ring.nodes[0].kill().unwrap();
    ok(&ring, 1, "pool uncordon main");
    let waits = |task: &Value| task["state"] == "staging" && task["reason"]["code"] == "origin_unreachable";
    ring.wait_for(2, &format!("/v1/tasks/{adopted}"), waits).await;
    ring.nodes[0].start().unwrap();
    ring.ready(0).await.unwrap();
    assert_got_secrets(&ring, &adopted).await;

    assert!(ok(&ring, 0, "audit list --all -o json").contains("/v1/secrets/HF_TOKEN"));
    assert_no_file_has_a_value(&ring);
}
