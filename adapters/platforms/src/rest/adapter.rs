//! The `Adapter` implementation for REST APIs.

use super::api::{Api, Verb};
use super::by_runner::{Runner, without_token};
use super::chips::Chips;
use super::classes::Classes;
use super::client::{Answer, Payload, Sink};
use super::failure::{Failure, Retry};
use super::machines;
use super::model::{ReportedRun, submission};
use super::runs::Runs;
use crate::southbound::{Probe, tag_of};
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunState, RunStatus,
};
use adapter_contract::isolation::unisolated_note;
use adapter_contract::limits::PoolLimits;
use adapter_contract::resources::{
    Capabilities, InventoryEvent, PowerAction, ProvisionRequest, Reservation, ReserveRequest, Resource, ResourceTag,
};
use adapter_contract::ticket::RunnerTicket;
use adapter_rules::Direction;
use async_trait::async_trait;
use cpi::reason::ReasonCode;
use cpi::resource::{PoolSpec, Quantity, VolumePlace};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, broadcast, mpsc};
use tokio::time::Instant;

/// Interval for polling a job whose runner has already reported the result.
const END_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The least time between two requests of the `health` verb.
const HEALTH_INTERVAL: Duration = Duration::from_secs(1);

/// The rule file, with its modification time and size when last read.
pub(super) struct RuleSource {
    pub(super) path: PathBuf,
    pub(super) seen: Mutex<(Option<SystemTime>, u64)>,
    pub(super) last_error: Mutex<Option<String>>,
}

impl RuleSource {
    pub(super) fn stamp(&self) -> (Option<SystemTime>, u64) {
        std::fs::metadata(&self.path).map_or((None, 0), |meta| (meta.modified().ok(), meta.len()))
    }
}

fn why_unisolated(api: &Api) -> Option<&'static str> {
    (api.has("provision") && !api.isolates_machines)
        .then_some("the platform's rule file has `isolates_machines = false`")
}

/// The adapter for a platform with an HTTP API.
pub(super) struct RestAdapter {
    pub(super) runs: Arc<Runs>,
    pub(super) classes: Arc<Classes>,
    pub(super) chips: Arc<Chips>,
    pub(super) probe: Probe,
    pub(super) source: RuleSource,
    /// The runner that jobs execute, if they report to the node's runner gateway.
    pub(super) runner: Option<Runner>,
    /// Per-tag locks that serialize the creation of a run or machine.
    pub(super) submitting: Mutex<BTreeMap<String, Arc<AsyncMutex<()>>>>,
    pub(super) poller: tokio::task::JoinHandle<()>,
}

impl Drop for RestAdapter {
    fn drop(&mut self) {
        self.poller.abort();
    }
}

fn lost(key: RunKey) -> AdapterError {
    AdapterError::fatal(ReasonCode::RunLost, format!("run {} {} not found on the platform", key.task, key.fence))
}

fn down(why: impl Into<String>) -> AdapterError {
    AdapterError::passing(ReasonCode::AdapterDown, why)
}

impl RestAdapter {
    /// Reloads the rules if their file changed. An invalid file is reported and the last valid rules stay in use.
    fn reload(&self) {
        let stamp = self.source.stamp();
        let mut seen = self.source.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if *seen == stamp {
            return;
        }
        *seen = stamp;
        let problem = match Api::read(&self.source.path) {
            Ok(api) => {
                tracing::info!(rules = api.rules.name(), "rules reloaded");
                self.runs.set_api(Arc::new(api));
                None
            }
            Err(error) => Some(format!("failed to reload the rules; keeping the previous ones: {error}")),
        };
        *self.source.last_error.lock().unwrap_or_else(PoisonError::into_inner) = problem;
    }

    async fn alone(&self, tag: String) -> OwnedMutexGuard<()> {
        let gate = {
            let mut submitting = self.submitting.lock().unwrap_or_else(PoisonError::into_inner);
            submitting.retain(|_, gate| Arc::strong_count(gate) > 1);
            Arc::clone(submitting.entry(tag).or_default())
        };
        gate.lock_owned().await
    }

    /// Parses the run from a submit response. Returns `None` if the run must be looked up instead.
    fn submitted_run(api: &Api, key: RunKey, response: &Answer) -> Result<Option<ReportedRun>, AdapterError> {
        let Answer::Json(body) = response else { return Ok(None) };
        if !api.rules.has(Direction::North, "submit") {
            return Ok(None);
        }
        let run: ReportedRun = api.read_answer("submit", body)?;
        if run.tag != tag_of(key) || run.handle.is_empty() {
            return Err(down(format!(
                "submit: the response is about another run: {:?}",
                super::fault::shown(&run.tag)
            )));
        }
        // If the run has already ended, a lookup gives the full result.
        Ok(run.active_state().is_some().then_some(run))
    }

    /// Rejects a request that would not fit even an empty server of the class.
    async fn check(&self, pool: &str, class: &str, need: &Quantity) -> Result<(), AdapterError> {
        let wrong = |why: &str| AdapterError::fatal(ReasonCode::InvalidTask, why);
        let known = self.classes.declared.iter().find(|known| known.name == pool);
        let known = known.ok_or_else(|| wrong("pool: no such pool"))?;
        let api = self.runs.api();

        // A process that has just started has not listed the servers yet.
        let is_declared = known.classes.iter().any(|known| known.name == class);
        if api.has("servers") && !is_declared && !self.classes.is_listed(pool, class) {
            machines::servers(&self.runs, &self.chips, &self.classes).await?;
        }

        match known.classes.iter().find(|known| known.name == class) {
            Some(known) if !known.per_server.fits(need) => {
                Err(AdapterError::fatal(ReasonCode::ShapeTooLarge, "need: no server of the class is large enough"))
            }
            // An undeclared class is allowed if the platform reports its own classes.
            None if !api.has("classes") && !self.classes.is_listed(pool, class) => {
                Err(wrong("class: no such server class"))
            }
            _ => Ok(()),
        }
    }

    async fn create(&self, api: &Arc<Api>, run: &RunRequest, deadline: Instant) -> Result<ReportedRun, AdapterError> {
        let key = run.key;
        let verb = api.verb("submit")?;
        let uploads = api.has("upload");
        let chip = self.classes.chip(&run.pool, &run.class);
        let what = submission(run, chip.as_ref(), !uploads, api.limits.inline_bytes_max).await?;
        let parts = api.request(verb, &what)?;
        if uploads {
            self.runs.files.upload(api, &self.runs.client, &tag_of(key), &run.inputs, deadline).await?;
        }
        let mut tries = 0;
        loop {
            let sent = self.runs.client.send(api, verb, &parts, Payload::Rules, &Sink::Json, deadline).await;
            let failure = match sent {
                // The run may exist even if the response is unusable.
                Ok(response) => match Self::submitted_run(api, key, &response) {
                    Ok(Some(reported)) => return Ok(reported),
                    Ok(None) => down("submit: the platform accepted the run but does not list it"),
                    Err(error) => error,
                },
                Err(Failure { error, retry: Retry::Unsure, .. }) => error,
                Err(failure) => return Err(failure.into()),
            };
            // The response was lost or unusable, so look for the run before resending.
            if let Some(reported) = self.runs.find(api, key).await? {
                return Ok(reported);
            }
            tries += 1;
            if tries > api.limits.retries_max.min(2) || !failure.retryable || Instant::now() >= deadline {
                return Err(failure);
            }
        }
    }

    /// Starts a run, or returns the status of the existing one.
    async fn start(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        self.check(&request.pool, &request.class, &request.need).await?;
        let key = request.key;
        let api = self.runs.api();
        let deadline = Runs::deadline(&api);
        let _alone = self.alone(tag_of(key)).await;
        if let Some((_, state)) = self.fetch_run(&api, key).await? {
            return Ok(RunStatus { key, state });
        }
        let asked = Instant::now();
        let run = self.create(&api, &request, deadline).await?;
        let state = self.runs.state(&api, key, &run, asked).await;
        self.runs.stale(key);
        Ok(RunStatus { key, state })
    }

    /// Cancels those of `runs` that are still active.
    async fn end(&self, api: &Api, key: RunKey, runs: &[ReportedRun], grace_ms: u64) -> Result<(), AdapterError> {
        for run in runs.iter().filter(|run| run.active_state().is_some()) {
            let what = json!({ "tag": tag_of(key), "handle": run.handle, "grace_ms": grace_ms });
            self.runs.ask(api, "cancel", &what, Runs::deadline(api)).await?;
        }
        Ok(())
    }

    /// Returns all of the platform's jobs for a run that has ended.
    ///
    /// With a runner, the runner gateway learns of the end shortly before the platform does. A job that then fails to
    /// exit is an orphan and is cancelled.
    async fn over(&self, api: &Api, key: RunKey) -> Result<Vec<ReportedRun>, AdapterError> {
        let began = Instant::now();
        let within = Duration::from_millis(api.limits.verb_ms);
        let mut cancelled = false;
        loop {
            let runs = self.runs.all(api, key).await?;
            if runs.iter().all(|run| run.active_state().is_none()) {
                return Ok(runs);
            }
            if self.runner.is_none() {
                return Err(AdapterError::fatal(ReasonCode::Internal, "cannot remove a run that has not ended"));
            }
            if began.elapsed() >= within / 2 {
                return Err(AdapterError::passing(ReasonCode::Busy, "the platform is still stopping the run's job"));
            }
            if !cancelled && began.elapsed() >= within / 4 {
                self.end(api, key, &runs, 0).await?;
                cancelled = true;
            }
            tokio::time::sleep(END_POLL_INTERVAL).await;
        }
    }

    /// Fetches the run and its state from the platform.
    async fn fetch_run(&self, api: &Arc<Api>, key: RunKey) -> Result<Option<(ReportedRun, RunState)>, AdapterError> {
        let asked = Instant::now();
        match self.runs.find(api, key).await? {
            Some(run) => {
                let state = self.runs.state(api, key, &run, asked).await;
                Ok(Some((run, state)))
            }
            None => {
                self.runs.forget(key);
                Ok(None)
            }
        }
    }

    async fn log_bytes(
        &self,
        api: &Api,
        verb: &Verb,
        what: &Value,
        (offset, bytes_max): (u64, usize),
    ) -> Result<Vec<u8>, AdapterError> {
        let deadline = Runs::deadline(api);
        let parts = api.request(verb, what)?;
        let sink = match (&verb.text, verb.ranged) {
            (Some(_), _) => Sink::Json,
            (None, true) => Sink::Beginning(bytes_max),
            (None, false) => Sink::Beginning(api.limits.log_bytes_max),
        };
        let whole = match self.runs.client.send(api, verb, &parts, Payload::Rules, &sink, deadline).await? {
            Answer::Raw(bytes) => bytes,
            Answer::Json(body) => {
                let text = verb.text.as_ref().map(|text| text.run([("body", &body)])).transpose().map_err(down)?;
                match text {
                    Some(Value::String(text)) => text.into_bytes(),
                    Some(Value::Null) | None => Vec::new(),
                    Some(other) => return Err(down(format!("logs: `text` returned {other}: expected text"))),
                }
            }
            // The log is empty, or has nothing beyond this offset.
            Answer::Absent | Answer::Done | Answer::File(..) => Vec::new(),
        };
        let from = if verb.ranged { 0 } else { usize::try_from(offset).unwrap_or(usize::MAX).min(whole.len()) };
        Ok(whole[from..from.saturating_add(bytes_max).min(whole.len())].to_vec())
    }
}

#[async_trait]
impl Adapter for RestAdapter {
    fn describe(&self) -> AdapterDescription {
        let api = self.runs.api();
        AdapterDescription {
            backend: "rest".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            runs_commands: true,
            runs_images: api.runs_images,
            // The runner enforces the lease.
            stops_on_lapse: self.runner.is_some(),
            firmness: api.firmness,
        }
    }

    async fn health(&self) -> AdapterHealth {
        self.reload();
        let api = self.runs.api();
        let mut notes = vec![format!("rules {}", api.rules.name())];
        notes.extend(self.runs.client.endpoint.notes.iter().cloned());
        notes.extend(self.source.last_error.lock().unwrap_or_else(PoisonError::into_inner).clone());
        notes.extend(self.runs.last_error());
        notes.extend(self.runs.files.last_error());
        if let Some(wait) = self.runs.client.asked_to_wait() {
            notes.push(format!("the platform requested a backoff of {} ms", wait.as_millis()));
        }
        notes.extend(self.chips.notes());
        notes.extend(self.classes.notes(&api));
        notes.extend(why_unisolated(&api).map(unisolated_note));
        // The check runs outside any call, so it uses the credentials from this one.
        self.runs.client.remember(&api);
        let check = self.probe.health(HEALTH_INTERVAL, Arc::clone(&self.runs).check());
        notes.extend(check.notes);
        AdapterHealth { ready: check.ready, notes }
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        let pools = machines::pools(&self.runs, &self.chips, &self.classes.declared).await;
        pools.map_err(|error| down(error.reason.detail))
    }

    async fn limits(&self) -> Result<BTreeMap<String, PoolLimits>, AdapterError> {
        let declare = |why| PoolLimits::of_unisolated(&self.classes.declared, why);
        Ok(why_unisolated(&self.runs.api()).map(declare).unwrap_or_default())
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        if request.command.first().is_none_or(String::is_empty) && request.image.is_none() {
            return Err(AdapterError::fatal(ReasonCode::InvalidTask, "command: expected a program"));
        }
        if self.runner.is_some() {
            let why = "config.runner: the node has no runner gateway; configure [adapters.desk]";
            return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why));
        }
        self.start(request).await
    }

    async fn submit_by_runner(&self, request: RunRequest, ticket: RunnerTicket) -> Result<RunStatus, AdapterError> {
        let Some(runner) = &self.runner else { return Err(AdapterError::unsupported("start the runner")) };
        // The runner does not know the image's entrypoint.
        if request.command.first().is_none_or(String::is_empty) {
            return Err(AdapterError::fatal(ReasonCode::InvalidTask, "command: expected a program"));
        }
        self.start(runner.job(request, &ticket)).await.map_err(|error| without_token(error, &ticket))
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        self.runs.status(key).await
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        self.runs.list().await
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        self.runs.watch()
    }

    async fn logs(
        &self,
        key: RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        let api = self.runs.api();
        // Read the state first: if the run had already ended, the log read afterwards is complete.
        let (run, state) = self.fetch_run(&api, key).await?.ok_or_else(|| lost(key))?;
        let ended = matches!(state, RunState::Ended(_));
        let name = match stream {
            LogStream::Stdout => "stdout",
            LogStream::Stderr => "stderr",
        };
        let verb = api.verb("logs")?;
        let has_stream = verb.streams.as_ref().is_none_or(|streams| streams.iter().any(|known| known == name));
        if !has_stream || bytes_max == 0 {
            return Ok(LogChunk { offset, bytes: Vec::new(), end: ended && !has_stream });
        }
        let what = json!({ "tag": tag_of(key), "handle": run.handle, "stream": name, "offset": offset,
            "bytes_max": bytes_max });
        let bytes = self.log_bytes(&api, verb, &what, (offset, bytes_max)).await?;
        let end = ended && bytes.len() < bytes_max;
        Ok(LogChunk { offset, bytes, end })
    }

    async fn renew(&self, key: RunKey, ttl_ms: u64) -> Result<(), AdapterError> {
        let api = self.runs.api();
        let (run, state) = self.fetch_run(&api, key).await?.ok_or_else(|| lost(key))?;
        if api.has("renew") && !matches!(state, RunState::Ended(_)) {
            let what = json!({ "tag": tag_of(key), "handle": run.handle, "ttl_ms": ttl_ms });
            self.runs.ask(&api, "renew", &what, Runs::deadline(&api)).await?;
        }
        Ok(())
    }

    async fn cancel(&self, key: RunKey, grace_ms: u64) -> Result<(), AdapterError> {
        let api = self.runs.api();
        if self.runner.is_some() {
            // Cancel every job with the tag, since any of them may be running the command.
            let runs = self.runs.all(&api, key).await?;
            self.end(&api, key, &runs, grace_ms).await?;
            self.runs.stale(key);
            return Ok(());
        }
        let Some((run, state)) = self.fetch_run(&api, key).await? else { return Ok(()) };
        if matches!(state, RunState::Ended(_)) {
            return Ok(());
        }
        let what = json!({ "tag": tag_of(key), "handle": run.handle, "grace_ms": grace_ms });
        self.runs.ask(&api, "cancel", &what, Runs::deadline(&api)).await?;
        self.runs.stale(key);
        Ok(())
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        let api = self.runs.api();
        // Remove every job with the tag, including duplicates.
        for run in self.over(&api, key).await? {
            let what = json!({ "tag": tag_of(key), "handle": run.handle });
            self.runs.ask(&api, "remove", &what, Runs::deadline(&api)).await?;
        }
        self.runs.forget(key);
        self.runs
            .files
            .remove(&tag_of(key))
            .await
            .map_err(|error| AdapterError::passing(ReasonCode::DiskFull, format!("cannot remove the outputs: {error}")))
    }

    fn capabilities(&self) -> Capabilities {
        let api = self.runs.api();
        Capabilities {
            reserves: api.has("reserve"),
            provisions: api.has("provision"),
            streams_inventory: api.has("servers"),
            by_runner: self.runner.is_some(),
            // The runner creates volumes as directories.
            volumes: if self.runner.is_some() { VolumePlace::Server } else { VolumePlace::None },
            ..Capabilities::default()
        }
    }

    async fn servers(&self, follow: bool) -> Result<mpsc::Receiver<InventoryEvent>, AdapterError> {
        machines::stream_inventory(Arc::clone(&self.runs), Arc::clone(&self.chips), Arc::clone(&self.classes), follow)
            .await
    }

    async fn reserve(&self, request: ReserveRequest) -> Result<Reservation, AdapterError> {
        self.check(&request.pool, &request.class, &request.need).await?;
        machines::reserve(&self.runs, &self.classes, request).await
    }

    async fn unreserve(&self, key: RunKey) -> Result<(), AdapterError> {
        machines::unreserve(&self.runs, key).await
    }

    async fn provision(&self, request: ProvisionRequest) -> Result<Resource, AdapterError> {
        self.check(&request.pool, &request.class, &request.need).await?;
        let _alone = self.alone(request.tag.to_string()).await;
        machines::provision(&self.runs, &self.classes, request).await
    }

    async fn modify(&self, tag: ResourceTag, need: Quantity) -> Result<Resource, AdapterError> {
        machines::modify(&self.runs, tag, need).await
    }

    async fn power(&self, tag: ResourceTag, action: PowerAction) -> Result<Resource, AdapterError> {
        machines::power(&self.runs, tag, action).await
    }

    async fn release(&self, tag: ResourceTag) -> Result<Resource, AdapterError> {
        machines::release(&self.runs, tag).await
    }

    async fn resource(&self, tag: ResourceTag) -> Result<Option<Resource>, AdapterError> {
        machines::resource(&self.runs, tag).await
    }
}
