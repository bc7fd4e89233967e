//! A user who keeps an `exec` session open, or keeps calling a service, and the record of how long they waited.

use crate::mix::objects::Object;
use crate::mix::text;
use anyhow::{Context as _, ensure};
use node_cli::Client;
use serde_json::json;
use std::fmt;
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio_util::task::AbortOnDropHandle;

/// The pause before the next request, and before the next session.
const INTERVAL: Duration = Duration::from_secs(1);

/// Dropping it stops the user.
pub struct Traffic {
    record: Record,
    _user: AbortOnDropHandle<()>,
}

/// What a user has seen. Output and errors both end a silence.
#[derive(Clone)]
pub struct Summary {
    silent_since: Instant,
    longest_silence: Duration,
    last_success: Option<Instant>,
    errors: Vec<String>,
    /// A result that is wrong whatever the network does.
    defect: Option<String>,
}

#[derive(Clone)]
struct Record(Arc<Mutex<Summary>>);

impl Record {
    fn new() -> Self {
        Self(Arc::new(Mutex::new(Summary {
            silent_since: Instant::now(),
            longest_silence: Duration::ZERO,
            last_success: None,
            errors: Vec::new(),
            defect: None,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Summary> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, outcome: anyhow::Result<()>) {
        let mut summary = self.lock();
        summary.end_silence();
        match outcome {
            Ok(()) => summary.last_success = Some(Instant::now()),
            Err(error) => summary.errors.push(format!("{error:#}")),
        }
    }
}

impl Traffic {
    /// Runs `command`, which prints a line each second without end, and runs it again whenever it fails.
    pub fn session(command: std::process::Command) -> Self {
        let mut command = Command::from(command);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);

        Self::spawn(|record| async move {
            loop {
                match follow_session(&mut command, &record).await {
                    Ok(message) => record.add(Err(anyhow::anyhow!(message))),
                    Err(defect) => record.lock().defect = Some(format!("{defect:#}")),
                }
                tokio::time::sleep(INTERVAL).await;
            }
        })
    }

    /// Sends one request after another.
    pub fn requests(client: Client, service: &Object) -> Self {
        let service = service.clone();
        Self::spawn(|record| async move {
            loop {
                record.add(request(&client, &service).await);
                tokio::time::sleep(INTERVAL).await;
            }
        })
    }

    fn spawn<F: Future<Output = ()> + Send + 'static>(user: impl FnOnce(Record) -> F) -> Self {
        let record = Record::new();
        Self { _user: AbortOnDropHandle::new(tokio::spawn(user(record.clone()))), record }
    }

    /// Fails unless something has arrived after `since`.
    pub fn check_progress(&self, since: Instant) -> anyhow::Result<()> {
        let summary = self.record.lock();
        ensure!(summary.last_success.is_some_and(|at| at > since), "nothing arrives; so far, {summary}");
        Ok(())
    }

    pub fn finish(self) -> Summary {
        let mut summary = self.record.lock().clone();
        summary.end_silence();
        summary
    }
}

/// Returns the error message with which the session ends. Fails if it ends without one.
async fn follow_session(command: &mut Command, record: &Record) -> anyhow::Result<String> {
    let mut child = command.spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("no pipe")?).lines();
    while lines.next_line().await?.is_some() {
        record.add(Ok(()));
    }

    let output = child.wait_with_output().await?;
    let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    ensure!(!output.status.success() && !message.is_empty(), "it ended without an error, with {}", output.status);
    Ok(message)
}

pub async fn request(client: &Client, service: &Object) -> anyhow::Result<()> {
    let response = client.post("/openai/v1/completions", json!({ "model": service.name, "prompt": "?" })).await?;
    ensure!(text(&response, "id") == service.content(), "the response is {response}");
    Ok(())
}

impl Summary {
    fn end_silence(&mut self) {
        self.longest_silence = self.longest_silence.max(self.silent_since.elapsed());
        self.silent_since = Instant::now();
    }

    pub fn check(&self, silence_max: Duration) -> anyhow::Result<()> {
        if let Some(defect) = &self.defect {
            anyhow::bail!("{defect}");
        }
        let silence = self.longest_silence;
        ensure!(silence <= silence_max, "it hung for {silence:.0?}, and {silence_max:.0?} are allowed");
        Ok(())
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "longest silence {:.1?}, errors: {}", self.longest_silence, self.errors.len())?;
        match self.errors.last() {
            Some(error) => write!(formatter, ", last: {}", error.replace('\n', " ")),
            None => Ok(()),
        }
    }
}
