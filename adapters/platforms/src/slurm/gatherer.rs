//! Batches concurrent submissions of the same shape into one job array. No caller gets a response before Slurm has
//! responded, so a crash here loses nothing that was acknowledged.

use super::accounts::Accounts;
use super::answers::Handle;
use super::array;
use super::array::{Element, TAGS_BYTES_MAX};
use super::convert::Converter;
use super::transport::SubmitOutcome;
use adapter_contract::sync::lock;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;

/// How long the first run of a shape waits for others. Small compared with the second that Slurm takes to start a job.
const WINDOW: Duration = Duration::from_millis(50);

/// A run and its caller's reply channel. If the channel is dropped, the caller submits the run on its own.
type Waiting = (Element, oneshot::Sender<SubmitOutcome>);

/// What the runs of one array have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Batch {
    pool: String,
    user: Option<String>,
    shape: String,
}

pub(super) struct Gatherer {
    accounts: Arc<Accounts>,
    converter: Arc<Converter>,
    elements_max: usize,
    /// The submissions of the current [`WINDOW`].
    waiting: Mutex<BTreeMap<Batch, Vec<Waiting>>>,
}

impl Gatherer {
    pub fn new(accounts: Arc<Accounts>, converter: Arc<Converter>, elements_max: usize) -> Self {
        Self { accounts, converter, elements_max, waiting: Mutex::default() }
    }

    /// Submits a run as part of an array. Returns `None` if it must be submitted on its own: arrays are disabled, no
    /// other run arrived, or Slurm rejected the array.
    pub async fn join(self: &Arc<Self>, pool: &str, user: Option<&str>, mut source: Value) -> Option<SubmitOutcome> {
        if self.elements_max < 2 {
            return None;
        }
        // The array is sent outside any call, so store this call's token.
        self.accounts.keep_credentials();
        let element = Element::take(&mut source)?;
        let key = Batch { pool: pool.to_owned(), user: user.map(str::to_owned), shape: source.to_string() };
        let (caller, response) = oneshot::channel();
        {
            let mut waiting = lock(&self.waiting);
            let alike = waiting.entry(key.clone()).or_default();
            if alike.is_empty() {
                // Use a separate task, because the first caller may be cancelled.
                tokio::spawn(Arc::clone(self).gather(key, source));
            }
            alike.push((element, caller));
        }
        response.await.ok()
    }

    async fn gather(self: Arc<Self>, key: Batch, shape: Value) {
        tokio::time::sleep(WINDOW).await;
        let mut alike = lock(&self.waiting).remove(&key).unwrap_or_default();
        alike.retain(|(_, caller)| !caller.is_closed());
        let longest = alike.iter().map(|(element, _)| element.tag.len()).max().unwrap_or(0);
        let each = (TAGS_BYTES_MAX / (longest + 1)).clamp(1, self.elements_max);
        let mut arrays = Vec::new();
        while alike.len() > 1 {
            let runs = alike.drain(..each.min(alike.len())).collect();
            arrays.push(self.send(&key, shape.clone(), runs));
        }
        drop(alike);
        futures::future::join_all(arrays).await;
    }

    async fn send(&self, batch: &Batch, shape: Value, runs: Vec<Waiting>) {
        let (elements, callers): (Vec<_>, Vec<_>) = runs.into_iter().unzip();
        let sent = match self.converter.submission(&batch.pool, &array::source(shape, &elements)) {
            Ok(document) => self.accounts.of(batch.user.as_deref()).submit(&document).await,
            Err(unmapped) => Ok(Err(unmapped)),
        };
        // A quota may still admit some of the runs, or the cluster may not allow arrays.
        if let Ok(Err(refused)) = &sent {
            eprintln!("job array of {} runs was rejected; submitting them individually: {refused}", elements.len());
            return;
        }
        for (index, caller) in callers.into_iter().enumerate() {
            let own = sent.clone().map(|taken| taken.map(|array| Handle { element: Some(index), ..array }));
            // A caller that has gone away will find the job by its tag.
            let _ = caller.send(own);
        }
    }
}
