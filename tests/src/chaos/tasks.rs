//! Tasks that are submitted and run while nodes are killed.

use super::World;
use super::point::{Point, Stage};
use super::promises::{SubmittedTask, TaskEvent, events};
use crate::ring::{WAIT_TIMEOUT, shell_task, submit};
use anyhow::{Context as _, anyhow, bail};
use cpi::ids::ContentDigest;
use node_cli::{CliError, Client};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Polling interval for task events. Stages last only a few milliseconds.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

impl World {
    /// Runs one undisturbed task from each node to calibrate the event timings.
    pub(super) async fn calibrate(&mut self) -> anyhow::Result<()> {
        for origin in 0..self.ring.nodes.len() {
            let provider = (origin + 1) % self.ring.nodes.len();
            let mut prepared = self.prepare(&format!("aim-{origin}"), origin, Some(provider)).await?;
            prepared.submission.begun = jiff::Timestamp::now();
            let answer = submit(&prepared.client, &prepared.document, &prepared.submission.name).await;
            prepared.submission.id = id_of(&answer.map_err(|error| anyhow!("{error}"))?)?;
            self.remember(prepared.submission);
        }
        for (task, events) in self.promises.check_tasks(&self.ring).await? {
            self.learn_offsets(&task, &events, jiff::Timestamp::MAX);
        }
        Ok(())
    }

    /// Updates the event timings from a task's history, using only events before the kill at `until`.
    pub(super) fn learn_offsets(&mut self, task: &SubmittedTask, events: &[TaskEvent], until: jiff::Timestamp) {
        for event in events.iter().filter(|event| event.at < until) {
            let took = Duration::try_from(event.at.duration_since(task.begun)).unwrap_or_default();
            let known = self.offsets.entry((task.origin, event.kind.clone())).or_insert(took);
            *known = (*known * 3 + took) / 4;
        }
    }

    /// Submits a task and kills the victims at the point's stage. Returns the time of the kill.
    pub(super) async fn task_while_killing(
        &mut self,
        point: &Point,
        victims: &BTreeSet<usize>,
    ) -> anyhow::Result<jiff::Timestamp> {
        let Point { number, origin, provider, .. } = *point;
        let companion = (origin + 1) % self.ring.nodes.len();
        let mut background = self.prepare(&format!("beside-{number}"), companion, None).await?;
        background.submission.begun = jiff::Timestamp::now();
        let answer = submit(&background.client, &background.document, &background.submission.name).await;
        let answer = answer.map_err(|error| anyhow!("{error}"))?;
        background.submission.id = id_of(&answer)?;
        self.remember(background.submission);

        let Prepared { client, document, mut submission } =
            self.prepare(&format!("point-{number}"), origin, Some(provider)).await?;
        let key = submission.name.clone();
        let (answer, killed_at) = match point.stage {
            Stage::After(event) => {
                submission.begun = jiff::Timestamp::now();
                let answer = submit(&client, &document, &key).await;
                if let Ok(task) = &answer {
                    wait_for_event(&client, &id_of(task)?, event).await;
                    tokio::time::sleep(point.delay).await;
                }
                (answer, self.kill(victims)?)
            }
            stage => {
                let aimed = match stage {
                    Stage::Aim(event) => self.offsets.get(&(origin, event.to_owned())).copied().unwrap_or_default(),
                    _ => Duration::ZERO,
                };
                submission.begun = jiff::Timestamp::now();
                let submitting = {
                    let (client, document, key) = (client.clone(), document.clone(), key.clone());
                    async move { submit(&client, &document, &key).await }
                };
                self.kill_during(victims, aimed + point.delay / 3, submitting).await?
            }
        };
        let task = match answer {
            Ok(task) => task,
            // Not acknowledged. A retry with the same key must yield one task, whether or not the first request
            // arrived.
            Err(_) => {
                self.bring_back(victims).await?;
                let task = retry(&self.ring.client(origin)?, &document, &key).await?;
                self.kill(victims)?;
                task
            }
        };
        submission.id = id_of(&task)?;
        self.remember(submission);
        Ok(killed_at)
    }

    /// Builds a task document and uploads its input.
    async fn prepare(&self, name: &str, origin: usize, provider: Option<usize>) -> anyhow::Result<Prepared> {
        let client = self.ring.client(origin)?;
        let content = format!("the input of {name}, fence ").into_bytes();
        let digest = upload(&client, &content).await?;
        let regions: Vec<String> = provider.map(|at| format!("r{at}")).into_iter().collect();
        let regions: Vec<&str> = regions.iter().map(String::as_str).collect();
        // The script fails if it is started twice in one directory, which fails the point.
        let script =
            "[ -e begun ] && exit 9; : > begun; cat in > out; printf %s \"$CAUSEWAY_FENCE\" >> out; sleep 0.15";
        let mut document = shell_task(name, script, &regions);
        document["inputs"] = json!([{ "path": "in", "digest": digest.to_string(), "size_bytes": content.len() }]);
        let begun = jiff::Timestamp::now();
        let submission = SubmittedTask { origin, id: String::new(), name: name.to_owned(), content, begun };
        Ok(Prepared { client, document, submission })
    }

    fn remember(&mut self, task: SubmittedTask) {
        self.tally.tasks += 1;
        self.promises.tasks.push(task);
    }
}

struct Prepared {
    client: Client,
    document: Value,
    submission: SubmittedTask,
}

fn id_of(task: &Value) -> anyhow::Result<String> {
    Ok(task["id"].as_str().with_context(|| format!("an acknowledged task has an id: {task}"))?.to_owned())
}

/// Retries a submission until it is acknowledged.
async fn retry(client: &Client, document: &Value, key: &str) -> anyhow::Result<Value> {
    let begin = Instant::now();
    loop {
        match submit(client, document, key).await {
            Ok(task) => return Ok(task),
            Err(error) if begin.elapsed() > WAIT_TIMEOUT => bail!("the submission was never acknowledged: {error}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Uploads a small input.
async fn upload(client: &Client, content: &[u8]) -> anyhow::Result<ContentDigest> {
    let digest = ContentDigest::of(content);
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), content)?;
    client.upload(digest, file.path(), |_| {}).await.map_err(|error: CliError| anyhow!("{error}"))?;
    Ok(digest)
}

/// Waits until the task has an event of `kind` or has ended. Missing the stage is harmless: the kill lands later, and
/// the tally records the actual stage from the history.
async fn wait_for_event(client: &Client, id: &str, kind: &str) {
    let begin = Instant::now();
    while begin.elapsed() < Duration::from_secs(10) {
        let events = events(client, id).await.unwrap_or_default();
        if events.iter().any(|event| event.kind == kind || event.kind == "ended") {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
