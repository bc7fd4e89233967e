//! Reads and revises one identifier through the API, and records the calls.

use super::Operation;
use anyhow::{Context as _, ensure};
use cpi::identifier::Cpi;
use node_cli::{CliError, Client, Extra};
use serde_json::json;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The history of one identifier, shared by concurrent clients. Its calls may be cancelled at any point.
#[derive(Debug)]
pub struct Recorder {
    unsealed: String,
    path: String,
    begin: Instant,
    history: Mutex<Vec<Operation>>,
    /// The highest revision that was read or committed.
    latest: AtomicU64,
}

impl Recorder {
    /// Starts the history of `text`, which is from [`crate::ring::identifier`] and is committed as revision 1.
    pub fn new(text: &str) -> anyhow::Result<Self> {
        let time = Duration::ZERO;
        let first = Operation { revision: 1, text: text.to_owned(), writes: true, begun: time, ended: Some(time) };
        Ok(Self {
            unsealed: text.split_once('~').context("the identifier has no check")?.0.to_owned(),
            path: format!("/v1/identifiers/{}", Cpi::parse(text)?.stable_key()),
            begin: Instant::now(),
            history: Mutex::new(vec![first]),
            latest: AtomicU64::new(1),
        })
    }

    /// The calls so far.
    pub fn history(&self) -> MutexGuard<'_, Vec<Operation>> {
        self.history.lock().expect("never poisoned")
    }

    /// Reads the identifier with `consistency=linearizable`.
    pub async fn read(&self, client: &Client) -> anyhow::Result<()> {
        let begun = self.begin.elapsed();
        let view = client.get(&self.path, vec![("consistency", Some("linearizable".to_owned()))]).await;
        let (revision, text) = match view {
            Ok(view) => (view["revision"].as_u64().unwrap_or(0), view["cpi"].as_str().unwrap_or_default().to_owned()),
            // A lost identifier is a result for the checker to reject, not a failed call.
            Err(CliError::Problem(problem)) if problem.status == 404 => (0, String::new()),
            Err(error) => return Err(error.into()),
        };
        self.history().push(Operation { revision, text, writes: false, begun, ended: Some(self.begin.elapsed()) });
        self.latest.fetch_max(revision, Ordering::Relaxed);
        Ok(())
    }

    /// Replaces the latest known revision with a unique text. `client` must be the owner's. Succeeds if the registry
    /// commits the write, or refuses it because another one came first.
    pub async fn write(&self, client: &Client) -> anyhow::Result<()> {
        let replaced = self.latest.load(Ordering::Relaxed);
        let (index, text) = {
            let mut history = self.history();
            let index = history.len();
            // The chip count makes the text unique.
            let text = Cpi::seal(&self.unsealed.replace("_1024.", &format!("_{}.", 2_000 + index)))?;
            let (revision, begun) = (replaced + 1, self.begin.elapsed());
            history.push(Operation { revision, text: text.as_str().to_owned(), writes: true, begun, ended: None });
            (index, text)
        };
        let headers = vec![("if-match", format!("\"{replaced}\""))];
        let extra = Extra { body: Some(json!({ "cpi": text.as_str() })), headers, ..Extra::default() };
        match client.call(reqwest::Method::PUT, &self.path, extra).await {
            Ok(view) => ensure!(view["state"] == "active", "the write is {}", view["state"]),
            Err(CliError::Problem(problem)) if problem.status == 412 => return Ok(()),
            Err(error) => return Err(error.into()),
        }
        self.history()[index].ended = Some(self.begin.elapsed());
        self.latest.fetch_max(replaced + 1, Ordering::Relaxed);
        Ok(())
    }
}
