//! A run through planned stops and a crash of its nodes, in a federation of two.

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, items, output, shell_task, submit, timers};
use serde_json::{Value, json};

/// Steps of at least 0.1 s, which together outlast a lease.
const STEPS_PER_LEASE: usize = 55;

struct Case {
    ring: Ring,
    id: String,
}

impl Case {
    /// Starts a task of r0 in r1, with one attempt. It counts its steps until it finds the file `done`.
    async fn start() -> Self {
        let ring =
            Ring::start(RingOptions { nodes: 2, timers: &[timers::LEASES], ..RingOptions::default() }).await.unwrap();
        let mut document = shell_task("long", "until [ -e done ]; do printf x >> out; sleep 0.1; done", &["r1"]);
        (document["max_runtime"], document["retry"]) = (json!("1h"), json!({ "max_attempts": 1 }));
        let task = submit(&ring.client(0).unwrap(), &document, "long").await.unwrap();
        let case = Self { ring, id: task["id"].as_str().unwrap().to_owned() };
        case.shows(|task| task["state"] == "running").await;
        case
    }

    async fn shows(&self, expected: impl Fn(&Value) -> bool) {
        self.ring.wait_for(0, &format!("/v1/tasks/{}", self.id), expected).await;
    }

    fn work_folder(&self) -> std::path::PathBuf {
        let runs = std::fs::read_dir(self.ring.nodes[1].data_dir.join("runs")).unwrap().flatten();
        runs.map(|run| run.path().join("work")).find(|work| work.is_dir()).unwrap()
    }

    fn steps(&self) -> usize {
        std::fs::read(self.work_folder().join("out")).map_or(0, |steps| steps.len())
    }

    async fn restart(&mut self, node: usize) {
        self.ring.nodes[node].start().unwrap();
        self.ring.ready(node).await.unwrap();
        self.ring.reconnected(node).await.unwrap();
        self.shows(|task| task["state"] == "running" && task["reason"].is_null()).await;
    }

    /// Ends the run, checks that it was the only one, and returns its confirmed receipt.
    async fn finish(self) -> Value {
        let (client, steps) = (self.ring.client(0).unwrap(), self.steps());
        std::fs::write(self.work_folder().join("done"), "").unwrap();
        let task = ended(&client, &self.id, WAIT_TIMEOUT).await.unwrap();
        assert_eq!((&task["state"], &task["runs"]), (&json!("succeeded"), &json!(1)), "{task}");
        assert!(output(&client, &task, "out").await.unwrap().len() >= steps);

        let is_confirmed = |page: &Value| items(page).last().is_some_and(|receipt| receipt["state"] == "confirmed");
        items(&self.ring.wait_for(0, &format!("/v1/receipts?task={}", self.id), is_confirmed).await).pop().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_continues_and_is_paid_through_planned_stops_of_its_provider_and_its_origin() {
    let mut case = Case::start().await;
    for node in [1, 0] {
        case.ring.nodes[node].stop().await.unwrap();
        let goal = case.steps() + STEPS_PER_LEASE;
        case.ring.wait_until("the run is not frozen", || async { case.steps() > goal }).await;
        case.restart(node).await;
    }
    let receipt = case.finish().await;
    assert!(!receipt.to_string().contains("unmetered"), "{receipt}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_that_was_not_replaced_is_resumed_after_a_crash() {
    let mut case = Case::start().await;
    case.ring.nodes[1].kill().unwrap();
    case.shows(|task| task["state"] == "pending").await;
    case.restart(1).await;
    case.finish().await;
}
