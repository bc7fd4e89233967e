//! Clients that write to both nodes whatever their roles, and the checks of what was acknowledged to them.

use crate::soak::eventually;
use crate::standby::{Api, task};
use anyhow::{Context as _, bail, ensure};
use cpi::ids::ContentDigest;
use reqwest::Method;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// An acknowledged task, with an input that was uploaded for it.
#[derive(Debug, Clone)]
struct Write {
    node: usize,
    /// The generation in which the node was active; `None` if it did not respond afterwards.
    generation: Option<u64>,
    sent: Instant,
    acknowledged: Instant,
    task: String,
    input: Vec<u8>,
}

#[derive(Default)]
pub struct Writes {
    acknowledged: Mutex<Vec<Write>>,
    /// How many of them [`Self::check_new`] has seen.
    checked: AtomicUsize,
}

impl Writes {
    fn list(&self) -> MutexGuard<'_, Vec<Write>> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes to one node for ever.
    pub async fn run(self: Arc<Self>, node: usize, api: Api, pause: Duration) {
        let mut last_active = None;
        loop {
            tokio::time::sleep(pause).await;
            let Ok(mut write) = submit(node, &api).await else { continue };
            let status = api.status().await;
            if status["role"] == "active" {
                last_active = status["generation"].as_u64();
            }
            write.generation = last_active.filter(|_| !status.is_null());
            self.list().push(write);
        }
    }

    /// Checks that no node acknowledged a write that was sent after the other one had acknowledged one in the same or a
    /// later generation.
    pub fn check_one_active(&self) -> anyhow::Result<()> {
        one_active(&self.list())
    }

    /// Checks that the active node has the writes that were acknowledged since the last call, and that there are some.
    pub async fn check_new(&self, active: &Api) -> anyhow::Result<()> {
        let from = self.checked.load(Ordering::Relaxed);
        let new = self.list()[from..].to_vec();
        ensure!(!new.is_empty(), "no write was acknowledged");
        self.checked.store(from + new.len(), Ordering::Relaxed);
        for write in &new {
            kept(active, write).await?;
        }
        Ok(())
    }

    /// Checks that the active node has every write, and that every task succeeds.
    pub async fn check_all(&self, active: &Api) -> anyhow::Result<String> {
        let all = self.list().clone();
        for write in &all {
            kept(active, write).await?;
            let task = eventually(async || {
                let task = active.get(&format!("/v1/tasks/{}", write.task)).await?;
                ensure!(["succeeded", "failed", "cancelled"].iter().any(|end| task["state"] == *end), "open: {task}");
                Ok(task)
            });
            let task = task.await?;
            ensure!(task["state"] == "succeeded", "a task did not succeed: {task}");
        }
        let generations = all.iter().filter_map(|write| write.generation).collect::<BTreeSet<_>>().len();
        Ok(format!(
            "{} tasks and their inputs were acknowledged in {generations} generations; none was lost",
            all.len()
        ))
    }
}

async fn submit(node: usize, api: &Api) -> anyhow::Result<Write> {
    let input = rand::random::<[u8; 32]>().repeat(64);
    let digest = ContentDigest::of(&input).to_string();
    api.call(Method::PUT, &format!("/v1/artifacts/{digest}"), "application/octet-stream", input.clone()).await?;
    let mut document = task(&["r1", "r2"]);
    document["inputs"] = json!([{ "path": "input", "digest": digest, "size_bytes": input.len() }]);
    let sent = Instant::now();
    let task = api.post("/v1/tasks", &document).await?["id"].as_str().context("no task id")?.to_owned();
    Ok(Write { node, generation: None, sent, acknowledged: Instant::now(), task, input })
}

async fn kept(active: &Api, write: &Write) -> anyhow::Result<()> {
    let Write { task, node, generation, input, .. } = write;
    let lost = || format!("task {task}, which node {node} acknowledged in generation {generation:?}, is lost");
    active.get(&format!("/v1/tasks/{task}")).await.with_context(lost)?;
    let path = format!("/v1/artifacts/{}", ContentDigest::of(input));
    let stored = active.call(Method::GET, &path, "", Vec::new()).await;
    ensure!(stored.with_context(|| format!("the input of {}", lost()))? == *input, "the input of {task} has changed");
    Ok(())
}

fn one_active(writes: &[Write]) -> anyhow::Result<()> {
    let mut firsts: Vec<&Write> = writes.iter().filter(|write| write.generation.is_some()).collect();
    firsts.sort_by_key(|write| (write.generation, write.node, write.acknowledged));
    firsts.dedup_by_key(|write| (write.generation, write.node));
    for write in writes.iter().filter(|write| write.generation.is_some()) {
        let mut rivals = firsts.iter().filter(|first| first.node != write.node && first.generation >= write.generation);
        if let Some(rival) = rivals.find(|first| first.acknowledged < write.sent) {
            bail!(
                "node {} acknowledged task {} in generation {:?}, after node {} had acknowledged {} in generation {:?}",
                write.node,
                write.task,
                write.generation,
                rival.node,
                rival.task,
                rival.generation
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_node_may_only_finish_what_was_in_flight() {
        let begin = Instant::now();
        let write = |node, generation, sent, acknowledged| Write {
            node,
            generation: Some(generation),
            sent: begin + Duration::from_secs(sent),
            acknowledged: begin + Duration::from_secs(acknowledged),
            task: String::new(),
            input: Vec::new(),
        };
        let with = |last| one_active(&[write(0, 1, 0, 1), write(1, 2, 5, 6), last]);
        assert!(with(write(0, 1, 2, 9)).is_ok() && with(write(0, 3, 7, 8)).is_ok());
        assert!(with(write(0, 1, 7, 8)).is_err() && with(write(0, 2, 7, 8)).is_err());
    }
}
