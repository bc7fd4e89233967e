//! Records acknowledged writes and tasks, and verifies that none is lost.

use crate::ring::{Ring, WAIT_TIMEOUT, ended, items, output, until};
use anyhow::{Context as _, anyhow, bail};
use node_cli::{Client, Extra};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// An identifier that was acknowledged.
pub struct Registered {
    /// Index of the registering node.
    pub owner: usize,
    /// The texts that were sent, the oldest first.
    pub texts: Vec<String>,
    /// Length of the prefix of `texts` that ends with the last acknowledged text.
    pub certain: usize,
    /// The revision that was acknowledged last.
    pub revision: u64,
}

/// A task that was acknowledged.
pub struct SubmittedTask {
    /// Index of the node that accepted the task.
    pub origin: usize,
    /// The task ID.
    pub id: String,
    /// Its name and idempotency key.
    pub name: String,
    /// Expected prefix of the result. The run's fence follows it.
    pub content: Vec<u8>,
    /// When the submission started.
    pub begun: jiff::Timestamp,
}

/// Everything acknowledged so far.
#[derive(Default)]
pub struct Promises {
    /// By stable key.
    pub registered: BTreeMap<String, Registered>,
    /// Tasks whose end was not checked yet.
    pub tasks: Vec<SubmittedTask>,
    /// The elapsed time of each checked task's collected run, by task ID.
    pub elapsed_ms: BTreeMap<String, i64>,
}

/// One event of a task.
pub struct TaskEvent {
    /// The event's kind, such as `started`.
    pub kind: String,
    /// The event's timestamp.
    pub at: jiff::Timestamp,
    /// The fence, or empty.
    pub fence: String,
    /// The whole event, formatted for failure messages.
    pub line: String,
}

impl Promises {
    /// Checks that, for each of `keys`, every node has committed the last acknowledged text or a later one.
    pub async fn check_registered(
        &self,
        ring: &Ring,
        keys: impl Iterator<Item = &String> + Clone,
    ) -> anyhow::Result<()> {
        for at in 0..ring.nodes.len() {
            let client = ring.client(at)?;
            for key in keys.clone() {
                let Some(Registered { owner, texts, certain, .. }) = self.registered.get(key) else { continue };
                let path = format!("/v1/identifiers/{key}");
                let known = until(WAIT_TIMEOUT, || async {
                    let Ok(answer) = client.get(&path, vec![]).await else { return false };
                    let text = answer["cpi"].as_str().unwrap_or_default();
                    answer["state"] == "active" && texts[certain - 1..].iter().any(|sent| sent == text)
                });
                if known.await.is_err() {
                    let response = client.get(&path, vec![]).await;
                    bail!(
                        "r{at} does not have {}, which r{owner} acknowledged; it returned {response:?}",
                        texts[certain - 1]
                    );
                }
            }
        }
        Ok(())
    }

    /// Waits for all open tasks and checks that each succeeded, ended once, and has the correct result from the one
    /// collected attempt. Returns their histories.
    pub async fn check_tasks(&mut self, ring: &Ring) -> anyhow::Result<Vec<(SubmittedTask, Vec<TaskEvent>)>> {
        let mut histories = Vec::new();
        for task in std::mem::take(&mut self.tasks) {
            let client = ring.client(task.origin)?;
            let done = ended(&client, &task.id, WAIT_TIMEOUT).await?;
            let events = events(&client, &task.id).await?;
            check_task(&client, &task, &done, &events).await.with_context(|| {
                let lines: Vec<&str> = events.iter().map(|event| event.line.as_str()).collect();
                format!("task {} ({}) of r{}:\n{}", task.id, task.name, task.origin, lines.join("\n"))
            })?;
            let elapsed_ms = done["usage"]["wall_ms"].as_i64().with_context(|| format!("no elapsed time in {done}"))?;
            self.elapsed_ms.insert(task.id.clone(), elapsed_ms);
            histories.push((task, events));
        }
        Ok(histories)
    }
}

async fn check_task(client: &Client, task: &SubmittedTask, done: &Value, events: &[TaskEvent]) -> anyhow::Result<()> {
    if done["state"] != "succeeded" {
        bail!("the task ended as {}: {}", done["state"], done["reason"]);
    }
    let ends = events.iter().filter(|event| event.kind == "ended").count();
    if ends != 1 {
        bail!("the task has {ends} `ended` events instead of one");
    }
    let result = output(client, done, "out").await?;
    let fence = result.strip_prefix(&*task.content).map(String::from_utf8_lossy);
    let Some(fence) = fence else { bail!("unexpected result {:?}", String::from_utf8_lossy(&result)) };
    let collected: BTreeSet<&str> = events.iter().filter(|e| e.kind == "collected").map(|e| e.fence.as_str()).collect();
    if collected != BTreeSet::from([&*fence]) {
        bail!("results were collected for fences {collected:?}, but the served result is from fence {fence}");
    }
    Ok(())
}

/// The history of a task.
pub async fn events(client: &Client, id: &str) -> anyhow::Result<Vec<TaskEvent>> {
    let extra = Extra { query: vec![("limit", Some("1000".to_owned()))], ..Extra::default() };
    let path = format!("/v1/tasks/{id}/events");
    let page = client.call(reqwest::Method::GET, &path, extra).await.map_err(|error| anyhow!("{error}"))?;
    Ok(items(&page)
        .iter()
        .map(|event| {
            let text = |name: &str| event[name].as_str().unwrap_or_default().to_owned();
            let (kind, at, fence) = (text("kind"), text("at").parse()?, text("fence"));
            let reason = event["reason"]["code"].as_str().unwrap_or_default();
            let line = format!("{at} {kind} {} {fence} {reason} {}", text("region"), text("detail"));
            Ok(TaskEvent { kind, at, fence, line })
        })
        .collect::<Result<_, jiff::Error>>()?)
}
