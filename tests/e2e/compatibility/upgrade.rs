//! The upgrade from the last release, with its real programs. Run it with `make upgrade-test`.

mod runner;
mod runs;

use crate::federation::governance::{get, replicated, run};
use consensus_registry::command::{RING_VERSION_BASELINE, RING_VERSION_MAX};
use e2e::registry::{arrives, status, voters};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, binary, ended, has, identifier, items, output, shell_task, submit};
use node_lab::process::NodeProcess;
use serde_json::{Value, json};

const NODES: usize = 3;

/// The absolute path of the last release's `causeway`. Its other programs are in the same folder.
pub fn old_program() -> &'static str {
    std::env::var("CAUSEWAY_OLD").expect("CAUSEWAY_OLD is the absolute path of the old `causeway`").leak()
}

/// Starts a stopped node with this build's program.
async fn start_upgraded(ring: &mut Ring, at: usize) {
    let old = &mut ring.nodes[at];
    *old = NodeProcess::new(&binary("causeway").unwrap(), &old.region, &old.data_dir, &old.config);
    old.start().unwrap();
    ring.ready(at).await.unwrap();
}

/// What the nodes have acknowledged.
#[derive(Default)]
struct Acknowledged {
    /// Each task's origin, id and name. A task writes its name to its output.
    tasks: Vec<(usize, String, String)>,
    identifiers: Vec<String>,
}

impl Acknowledged {
    /// Registers an identifier at every node, and submits a task from every node to every region.
    async fn add_work(&mut self, ring: &Ring, stage: usize) {
        for origin in 0..NODES {
            let client = ring.client(origin).unwrap();
            let text = identifier(origin, 100 + stage as u64);
            client.post("/v1/identifiers", json!({ "cpi": text })).await.unwrap();
            for replica in 0..NODES {
                arrives(ring, replica, &text).await.unwrap();
            }
            self.identifiers.push(text);

            for provider in 0..NODES {
                let name = format!("task-{stage}-{origin}-{provider}");
                let document = shell_task(&name, &format!("sleep 3; echo {name} > out"), &[&format!("r{provider}")]);
                let task = submit(&client, &document, &name).await.unwrap();
                self.tasks.push((origin, task["id"].as_str().unwrap().to_owned(), name));
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release's programs: run `make upgrade-test`"]
async fn the_registry_stays_one_and_no_submission_is_lost() {
    let options = RingOptions { nodes: NODES, program: old_program(), ..RingOptions::default() };
    let mut ring = Ring::start(options).await.unwrap();
    voters(&ring, 0, NODES).await.unwrap();
    let invitation = ring.client(0).unwrap().post("/v1/members/invitations", json!({})).await.unwrap();

    let mut acknowledged = Acknowledged::default();
    for at in 0..NODES {
        acknowledged.add_work(&ring, at).await;
        let version = status(&ring, 0).await["ring_version"].as_u64().unwrap();
        assert!(version <= u64::from(RING_VERSION_BASELINE), "r{at} is not upgraded yet");

        ring.nodes[at].stop().await.unwrap();
        start_upgraded(&mut ring, at).await;
        // A vote of each release is applied by the replicas of both.
        run(&ring, 1, &["member", "policy", "--learners", &at.to_string()]);
    }
    for at in 0..NODES {
        ring.wait_for(at, "/v1/registry", has("/ring_version", RING_VERSION_MAX)).await;
    }
    acknowledged.add_work(&ring, NODES).await;

    for (origin, id, name) in &acknowledged.tasks {
        let client = ring.client(*origin).unwrap();
        let task = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
        assert_eq!(task["state"], "succeeded", "{task}");
        assert_eq!(output(&client, &task, "out").await.unwrap(), format!("{name}\n").as_bytes());
    }

    replicated(&ring, 0).await;
    for at in 0..NODES {
        for text in &acknowledged.identifiers {
            arrives(&ring, at, text).await.unwrap();
        }
        // A replica whose state hash differs from the leader's is not ready.
        ring.ready(at).await.unwrap();
        assert_eq!(get(&ring, at, "/v1/storage").await["damaged_rows"], json!({}));
    }

    let versions: Vec<Value> =
        items(&get(&ring, 0, "/v1/members").await).iter().map(|m| m["version"].clone()).collect();
    assert!(versions.iter().all(|version| *version == versions[0]), "{versions:?}");
    run(&ring, 0, &["member", "revoke", invitation["token"].as_str().unwrap()]);
    run(&ring, 0, &["member", "policy", "--approvals", "majority"]);
    ring.wait_for(2, "/v1/policy", has("/majority", true)).await;
}
