//! Key rotation on running nodes.

use crate::durability::custody::release;
use crate::federation::governance::{get, replicated, run};
use e2e::ports::Port;
use e2e::registry::{arrives, commit, voters};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, has, identifier, output, shell_task, submit};
use node_identity::KeyFiles;
use serde_json::{Value, json};

async fn signing_key(ring: &Ring, at: usize) -> Value {
    get(ring, at, "/v1/keys").await["signing_key"].clone()
}

/// Waits until node `at` has replaced the key `old`, and the running nodes accept only the new one.
async fn has_rotated(ring: &Ring, at: usize, old: &Value) {
    let keys = ring.wait_for(at, "/v1/keys", |keys| keys["state"] == "current" && keys["signing_key"] != *old).await;
    let new = &keys["signing_key"];
    for other in (0..ring.nodes.len()).filter(|other| ring.nodes[*other].pid().is_some()) {
        ring.wait_for(other, &format!("/v1/members/r{at}"), has("/signing_keys", json!([new]))).await;
    }
}

pub(crate) async fn rotate(ring: &Ring, at: usize, options: &[&str]) {
    let old = signing_key(ring, at).await;
    run(ring, at, &[&["member", "rotate-keys", "--yes"], options].concat());
    has_rotated(ring, at, &old).await;
}

/// Submits a task at `origin` that runs `script` at `provider`, and returns its id.
async fn start_task(ring: &Ring, origin: usize, provider: usize, name: &str, script: &str) -> String {
    let mut document = shell_task(name, script, &[&format!("r{provider}")]);
    document["max_runtime"] = json!("10m");
    let task = submit(&ring.client(origin).unwrap(), &document, name).await.unwrap();
    task["id"].as_str().unwrap().to_owned()
}

async fn succeeds(ring: &Ring, origin: usize, id: &str) {
    let client = ring.client(origin).unwrap();
    let task = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(task["state"], "succeeded", "{task}");
    assert_eq!(output(&client, &task, "out").await.unwrap(), b"done\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_votes_and_registrations_survive_a_rotation_and_the_old_keys_are_refused() {
    let mut ring = Ring::start(RingOptions::default()).await.unwrap();
    voters(&ring, 0, 3).await.unwrap();
    let earlier = start_task(&ring, 0, 1, "earlier", "echo done > out").await;
    succeeds(&ring, 0, &earlier).await;
    ring.put_secret(0, "token", b"secret").unwrap();
    let keys = ring.nodes[1].data_dir.join("keys");
    let old_files =
        ["transport.key", "signing.key"].map(|name| (keys.join(name), std::fs::read(keys.join(name)).unwrap()));
    let running = start_task(&ring, 0, 1, "running", "until [ -e go ]; do sleep 0.1; done; echo done > out").await;
    ring.wait_for_state(0, &running, "running").await;

    // The provider, and then the origin, which founded the federation.
    for at in [1, 0] {
        rotate(&ring, at, &[]).await;
        ring.all_see_all().await.unwrap();
    }
    release(&ring, 1);
    for id in [&earlier, &running] {
        succeeds(&ring, 0, id).await;
    }
    succeeds(&ring, 1, &start_task(&ring, 1, 0, "later", "echo done > out").await).await;
    run(&ring, 0, &["task", "places", &earlier]);
    assert!(String::from_utf8_lossy(&run(&ring, 0, &["vault", "list"]).stdout).contains("token"));
    commit(&ring, 1, &identifier(1, 100)).await.unwrap();
    arrives(&ring, 2, &identifier(1, 100)).await.unwrap();
    run(&ring, 1, &["member", "policy", "--learners", "3"]);
    ring.wait_for(2, "/v1/policy", has("/learners", 3)).await;

    ring.nodes[1].stop().await.unwrap();
    for (path, content) in old_files {
        std::fs::write(path, content).unwrap();
    }
    let refusals = || std::fs::read_to_string(&ring.nodes[2].log).unwrap().matches("non-member connected").count();
    let before = refusals();
    let log = ring.nodes[2].log.clone();
    ring.nodes[1].start().unwrap();
    let refused = || async { std::fs::read_to_string(&log).unwrap().matches("non-member connected").count() > before };
    ring.wait_until("the old transport key belongs to no member", refused).await;
    ring.wait_for(2, "/v1/members/r1", has("/connection", "away")).await;
    ring.nodes[1].wait_up(WAIT_TIMEOUT).await.unwrap();
    let reported = || async { std::fs::read_to_string(&ring.nodes[1].log).unwrap().contains("keys were retired") };
    ring.wait_until("the node says why it is refused", reported).await;
}

/// The founder is the only voter and cannot dial the other member, which must find its new peer id by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_continues_after_a_crash() {
    let mut ring = Ring::start(RingOptions { nodes: 2, backend: "fake", ..RingOptions::default() }).await.unwrap();
    let closed = Port::take().unwrap();
    let config = std::fs::read_to_string(&ring.nodes[0].config).unwrap();
    let dial_map = format!("[mesh]\ndial_map = {{ r1 = \"/ip4/127.0.0.1/tcp/{}\" }}", closed.number);
    std::fs::write(&ring.nodes[0].config, config.replace("[mesh]", &dial_map)).unwrap();
    ring.wait_for(1, "/v1/registry", has("/ring_version", consensus_registry::command::RING_VERSION_MAX)).await;
    let files = KeyFiles::new(ring.nodes[0].data_dir.join("keys"));
    let old = signing_key(&ring, 0).await;

    // A crash after the keys were staged. The other member is offline, so the rotation stops after registering them.
    ring.nodes[1].stop().await.unwrap();
    for options in [&[][..], &["--force"]] {
        let refused =
            causeway(&ring.nodes[0].data_dir, &[&["member", "rotate-keys", "--yes"], options].concat()).unwrap();
        assert!(String::from_utf8_lossy(&refused.stderr).contains("no response from r1") && !files.is_staged());
    }
    ring.nodes[0].kill().unwrap();
    files.stage().unwrap();
    ring.nodes[0].start().unwrap();
    ring.wait_for(0, "/v1/keys", has("/waiting_for", "r1 to accept the new keys")).await;
    // A crash after they were registered.
    ring.kill_and_restart(0).await.unwrap();
    assert_eq!(signing_key(&ring, 0).await, old);
    ring.nodes[1].start().unwrap();
    has_rotated(&ring, 0, &old).await;
    assert!(!files.is_staged() && !files.is_activated());
    commit(&ring, 1, &identifier(1, 100)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_missed_a_forced_rotation_catches_up() {
    let mut ring = Ring::start(RingOptions { backend: "fake", ..RingOptions::default() }).await.unwrap();
    voters(&ring, 0, 3).await.unwrap();
    replicated(&ring, 0).await;
    ring.nodes[2].stop().await.unwrap();
    let old = signing_key(&ring, 0).await;
    rotate(&ring, 0, &["--force"]).await;
    commit(&ring, 0, &identifier(0, 100)).await.unwrap();
    ring.nodes[2].start().unwrap();
    arrives(&ring, 2, &identifier(0, 100)).await.unwrap();
    has_rotated(&ring, 0, &old).await;
}
