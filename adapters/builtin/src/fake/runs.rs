//! The fake backend's runs: their table, and the task that simulates each from its script.

use super::script::{FakeScript, Lie};
use adapter_contract::contract::{
    AdapterError, LogChunk, LogStream, OutputFound, RunEnd, RunEvent, RunKey, RunRequest, RunState, RunStatus, Usage,
};
use adapter_contract::job::{CheckpointFound, RunOptions};
use adapter_contract::sync::lock;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, broadcast};
use tokio::time::Instant;

const EVENTS_KEPT: usize = 8_192;

struct FakeRun {
    state: RunState,
    script: FakeScript,
    lease_until: Instant,
    cancelled: bool,
    changed: Arc<Notify>,
    options: RunOptions,
    checkpoint: Option<CheckpointFound>,
    progress: Option<String>,
}

pub(super) struct Runs {
    runs: Mutex<BTreeMap<RunKey, FakeRun>>,
    /// How many runs were started in all.
    pub submitted: AtomicU64,
    pub events: broadcast::Sender<RunEvent>,
    /// Folder for scripts' output files. Without it, collecting such a file fails.
    files_dir: Option<PathBuf>,
}

impl Runs {
    pub fn new(files_dir: Option<PathBuf>) -> Self {
        Self {
            runs: Mutex::default(),
            submitted: AtomicU64::new(0),
            events: broadcast::channel(EVENTS_KEPT).0,
            files_dir,
        }
    }

    /// Starts a run, unless its key is known.
    pub fn start(
        self: &Arc<Self>,
        request: RunRequest,
        options: RunOptions,
        script: FakeScript,
    ) -> Result<RunStatus, AdapterError> {
        let key = request.key;
        let at_once = script.start_ms == 0 && script.run_ms == 0 && script.lie != Some(Lie::Vanishes);
        let changed = Arc::new(Notify::new());
        let state = if at_once { RunState::Ended(self.end_of(&request, &script, None, 0)) } else { RunState::Starting };
        {
            let mut runs = lock(&self.runs);
            if let Some(run) = runs.get(&key) {
                return Ok(RunStatus { key, state: run.state.clone() });
            }
            let run = FakeRun {
                state: state.clone(),
                script: script.clone(),
                lease_until: Instant::now() + Duration::from_millis(request.lease_ttl_ms),
                cancelled: false,
                changed: Arc::clone(&changed),
                options,
                checkpoint: None,
                progress: None,
            };
            runs.insert(key, run);
        }
        self.submitted.fetch_add(1, Ordering::Relaxed);
        let lie = script.lie;
        if at_once {
            self.broadcast_state(key, state.clone(), lie);
        } else {
            tokio::spawn(simulate_run(Arc::clone(self), request, script, changed));
        }
        if lie == Some(Lie::SubmitLostAnswer) {
            return Err(AdapterError::passing(ReasonCode::AdapterDown, "the response was lost, by script"));
        }
        Ok(RunStatus { key, state })
    }

    pub fn options(&self, key: RunKey) -> Option<RunOptions> {
        lock(&self.runs).get(&key).map(|run| run.options.clone())
    }

    pub fn save_checkpoint(&self, key: RunKey, content: &str) -> std::io::Result<()> {
        let OutputFound { source, digest, size_bytes, .. } = self.write_file(&key, "", content)?;
        let mut runs = lock(&self.runs);
        let run = runs.get_mut(&key).ok_or(std::io::ErrorKind::NotFound)?;
        let sequence = run.checkpoint.as_ref().map_or(1, |last| last.sequence + 1);
        run.checkpoint = Some(CheckpointFound { sequence, source, digest, size_bytes });
        Ok(())
    }

    pub fn set_progress(&self, key: RunKey, progress: Option<String>) {
        if let Some(run) = lock(&self.runs).get_mut(&key) {
            run.progress = progress;
        }
    }

    pub fn lose(&self, key: RunKey) {
        let lost = lock(&self.runs).remove(&key);
        if let Some(run) = lost {
            run.changed.notify_one();
        }
    }

    pub fn logs(
        &self,
        key: RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        let runs = lock(&self.runs);
        let run = runs.get(&key).ok_or_else(|| {
            AdapterError::fatal(ReasonCode::RunLost, format!("unknown run {} {}", key.task, key.fence))
        })?;
        let text = match stream {
            _ if run.state == RunState::Starting => "",
            LogStream::Stdout => &run.script.stdout,
            LogStream::Stderr => &run.script.stderr,
        };
        let from = usize::try_from(offset).unwrap_or(usize::MAX).min(text.len());
        let to = from.saturating_add(bytes_max).min(text.len());
        let end = matches!(run.state, RunState::Ended(_)) && to == text.len();
        Ok(LogChunk { offset, bytes: text.as_bytes()[from..to].to_vec(), end })
    }

    pub fn renew(&self, key: RunKey, ttl_ms: u64) -> Result<(), AdapterError> {
        let mut runs = lock(&self.runs);
        let run = runs.get_mut(&key).ok_or_else(|| {
            AdapterError::fatal(ReasonCode::RunLost, format!("unknown run {} {}", key.task, key.fence))
        })?;
        run.lease_until = Instant::now() + Duration::from_millis(ttl_ms);
        run.changed.notify_one();
        Ok(())
    }

    pub fn cancel(&self, key: RunKey) {
        if let Some(run) = lock(&self.runs).get_mut(&key) {
            run.cancelled = true;
            run.changed.notify_one();
        }
    }

    pub fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        let mut runs = lock(&self.runs);
        match runs.get(&key) {
            Some(run) if !matches!(run.state, RunState::Ended(_)) => {
                Err(AdapterError::fatal(ReasonCode::Internal, "only a run that ended can be removed"))
            }
            _ => {
                runs.remove(&key);
                Ok(())
            }
        }
    }

    pub fn checkpoint(&self, key: RunKey, after: u64) -> Option<CheckpointFound> {
        lock(&self.runs).get(&key).and_then(|run| run.checkpoint.clone()).filter(|last| last.sequence > after)
    }

    pub fn progress(&self, key: RunKey) -> Option<String> {
        lock(&self.runs).get(&key).and_then(|run| run.progress.clone())
    }

    pub fn status(&self, key: RunKey) -> Option<RunStatus> {
        lock(&self.runs).get(&key).map(|run| RunStatus { key, state: run.state.clone() })
    }

    pub fn list(&self) -> Vec<RunStatus> {
        let runs = lock(&self.runs);
        runs.iter().map(|(key, run)| RunStatus { key: *key, state: run.state.clone() }).collect()
    }

    fn broadcast_state(&self, key: RunKey, state: RunState, lie: Option<Lie>) {
        let times = match lie {
            Some(Lie::Silent) => 0,
            Some(Lie::Repeats) => 3,
            _ => 1,
        };
        let ended = matches!(state, RunState::Ended(_));
        for _ in 0..times {
            let _ = self.events.send(RunEvent { key, state: state.clone() });
        }
        if ended && lie == Some(Lie::LateRunning) {
            let _ = self.events.send(RunEvent { key, state: RunState::Running });
        }
    }

    /// Changes a run that has not ended.
    fn set(&self, key: RunKey, state: RunState) {
        let lie = {
            let mut runs = lock(&self.runs);
            let Some(run) = runs.get_mut(&key) else { return };
            if matches!(run.state, RunState::Ended(_)) {
                return;
            }
            run.state = state.clone();
            run.script.lie
        };
        self.broadcast_state(key, state, lie);
    }

    fn end_of(&self, request: &RunRequest, script: &FakeScript, reason: Option<Reason>, wall_ms: u64) -> RunEnd {
        let (mut outputs, mut missing) = (Vec::new(), Vec::new());
        for output in &request.outputs {
            match script.files.get(&output.path).map(|content| self.write_file(&request.key, &output.path, content)) {
                Some(Ok(found)) => outputs.push(found),
                Some(Err(error)) => missing.push(format!("{}: {error}", output.path)),
                None if output.optional => {}
                None => missing.push(output.path.clone()),
            }
        }
        let reason = reason.or_else(|| script.reason.map(Reason::from)).or_else(|| {
            if script.exit_code != 0 {
                Some(Reason::new(ReasonCode::ExitNonzero, format!("exit code {}", script.exit_code)))
            } else if missing.is_empty() {
                None
            } else {
                Some(Reason::new(ReasonCode::OutputMissing, missing.join("; ")))
            }
        });
        let exit_code = reason.as_ref().map_or(Some(0), |reason| {
            matches!(reason.code, ReasonCode::ExitNonzero | ReasonCode::OutputMissing).then_some(script.exit_code)
        });
        RunEnd { exit_code, signal: None, reason, usage: Usage { wall_ms, cpu_ms: 0, memory_peak_bytes: 0 }, outputs }
    }

    fn write_file(&self, key: &RunKey, path: &str, content: &str) -> std::io::Result<OutputFound> {
        let dir = self.files_dir.as_deref().unwrap_or(Path::new("/nonexistent"));
        let digest = ContentDigest::of(content.as_bytes());
        let source = dir.join(format!("{}-{}-{}", key.task, key.fence, digest.hex()));
        std::fs::write(&source, content)?;
        Ok(OutputFound { path: path.to_owned(), source, digest, size_bytes: content.len() as u64 })
    }
}

/// Simulates a run with a non-zero duration.
async fn simulate_run(table: Arc<Runs>, request: RunRequest, script: FakeScript, changed: Arc<Notify>) {
    let key = request.key;
    let begun = Instant::now();
    let limit = begun + Duration::from_millis(request.max_runtime_ms);
    tokio::time::sleep(Duration::from_millis(script.start_ms)).await;
    table.set(key, RunState::Running);
    let mut left = Duration::from_millis(script.run_ms);
    let mut frozen = false;
    if let Some(ms) = script.save_after_ms {
        let table = Arc::clone(&table);
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(ms)).await;
            // The run may be gone by now.
            let _ = table.save_checkpoint(key, &key.fence.to_string());
        });
    }

    let reason = loop {
        let Some((lease_until, cancelled)) = lock(&table.runs)
            .get(&key)
            .map(|run| (run.lease_until, run.cancelled && run.script.lie != Some(Lie::IgnoresCancel)))
        else {
            return;
        };
        if cancelled {
            break Some(Reason::new(ReasonCode::Cancelled, "by its owner"));
        }
        let now = Instant::now();
        if now >= limit {
            break Some(Reason::new(ReasonCode::TimeLimit, format!("{} ms", request.max_runtime_ms)));
        }
        let lapsed = request.freeze_on_lapse && now >= lease_until;
        if lapsed != frozen {
            frozen = lapsed;
            table.set(key, if frozen { RunState::Frozen } else { RunState::Running });
        }
        if !frozen && left.is_zero() {
            break None;
        }
        let lease = if request.freeze_on_lapse && !frozen { lease_until } else { limit };
        let end = if frozen { limit } else { now + left };
        tokio::select! {
            () = tokio::time::sleep_until(end.min(limit).min(lease)) => {}
            () = changed.notified() => {}
        }
        if !frozen {
            left = left.saturating_sub(now.elapsed());
        }
    };
    if script.lie == Some(Lie::Vanishes) {
        lock(&table.runs).remove(&key);
        return;
    }
    let wall_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
    let end = table.end_of(&request, &script, reason, wall_ms);
    table.set(key, RunState::Ended(end));
}
