//! The platform: replace this with yours, keeping each method's contract. This one runs local processes, so the plugin
//! works out of the box. It forgets its runs on exit; yours should find them again by their tag.

use crate::proto::*;
use crate::refuse;
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::{FileExt as _, PermissionsExt};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};
use tokio::sync::{broadcast, watch};
use tonic::Status;

/// JSON Schema of the plugin's configuration.
pub const CONFIG_SCHEMA: &str = r#"{ "type": "object", "additionalProperties": false, "properties": {
    "folder": { "type": "string", "description": "Where runs have their files. Default: a new one in /tmp." } } }"#;

struct Run {
    status: RunStatus,
    /// The grace period in ms, set on cancellation.
    cancel: watch::Sender<Option<u64>>,
}

pub struct Platform {
    /// The pools that the operator declared. A platform that can discover its capacity should report that instead.
    pub pools: Vec<Pool>,
    pub changes: broadcast::Sender<RunStatus>,
    folder: PathBuf,
    runs: Mutex<HashMap<String, Run>>,
}

/// The run's name on the platform, from its task and fence. The platform must be able to find the run by it.
fn tag(key: &RunKey) -> String {
    let fence = key.fence.unwrap_or_default();
    format!("{}-{}-{}-{}", key.task, fence.epoch_counter, fence.epoch_member, fence.attempt)
}

impl Platform {
    /// Opens the platform. An error here quarantines the plugin until its configuration is changed.
    pub fn open(request: ConfigureRequest) -> Result<Arc<Self>, Status> {
        let config = serde_json::from_str::<serde_json::Value>(&request.config_json);
        let config = config.map_err(|why| refuse("invalid_task", why))?;
        let new = || std::env::temp_dir().join(format!("skeleton-{}", std::process::id()));
        let folder = config["folder"].as_str().map_or_else(new, PathBuf::from);
        let (pools, runs, changes) = (request.pools, Mutex::default(), broadcast::channel(1024).0);
        Ok(Arc::new(Self { pools, changes, folder, runs }))
    }

    fn runs(&self) -> MutexGuard<'_, HashMap<String, Run>> {
        self.runs.lock().expect("no thread panics while holding the lock")
    }

    /// Lists the platform's problems; empty while it is healthy. Called every second, so it must return immediately.
    pub fn trouble(&self) -> Vec<String> {
        Vec::new()
    }

    /// Starts a run, or finds the one that has this key.
    pub fn submit(self: &Arc<Self>, request: SubmitRequest) -> Result<RunStatus, Status> {
        let tag = tag(&request.key.clone().unwrap_or_default());
        let mut runs = self.runs();
        if let Some(run) = runs.get(&tag) {
            return Ok(run.status.clone());
        }
        if request.command.is_empty() {
            return Err(refuse("invalid_task", "the command is empty"));
        }
        let child = start(&self.folder.join(&tag), &request).map_err(|why| refuse("start_failed", why))?;
        let status = RunStatus { key: request.key.clone(), state: RunState::Running.into(), end: None };
        let (cancel, cancelled) = watch::channel(None);
        runs.insert(tag.clone(), Run { status: status.clone(), cancel });
        let _ = self.changes.send(status.clone());
        let platform = Arc::clone(self);
        tokio::spawn(async move {
            let end = end_of(child, &request, &platform.folder.join(&tag).join("work"), cancelled).await;
            let status = RunStatus { key: request.key, state: RunState::Ended.into(), end: Some(end) };
            if let Some(run) = platform.runs().get_mut(&tag) {
                run.status = status.clone();
            }
            let _ = platform.changes.send(status);
        });
        Ok(status)
    }

    pub fn status(&self, key: &RunKey) -> Option<RunStatus> {
        self.runs().get(&tag(key)).map(|run| run.status.clone())
    }

    /// All runs that are known, ended ones too.
    pub fn list(&self) -> Vec<RunStatus> {
        self.runs().values().map(|run| run.status.clone()).collect()
    }

    pub fn known(&self, key: &RunKey) -> Result<RunStatus, Status> {
        self.status(key).ok_or_else(|| refuse("run_lost", "no such run"))
    }

    pub fn log(&self, request: &ReadLogRequest) -> Result<LogChunk, Status> {
        let key = request.key.clone().unwrap_or_default();
        let run = self.known(&key)?;
        let name = if request.stream() == LogStream::Stderr { "stderr" } else { "stdout" };
        let mut bytes = vec![0; request.bytes_max.min(1 << 20) as usize];
        let mut read = || {
            let file = File::open(self.folder.join(tag(&key)).join(name))?;
            Ok((file.read_at(&mut bytes, request.offset)?, file.metadata()?.len()))
        };
        let (count, size) = read().map_err(|why: std::io::Error| refuse("internal", why))?;
        bytes.truncate(count);
        let end = run.state() == RunState::Ended && request.offset + count as u64 >= size;
        Ok(LogChunk { offset: request.offset, bytes, end })
    }

    /// Cancels a run. Does nothing if the run is unknown or has ended.
    pub fn cancel(&self, key: &RunKey, grace_ms: u64) {
        if let Some(run) = self.runs().get(&tag(key)) {
            run.cancel.send_replace(Some(grace_ms));
        }
    }

    pub fn remove(&self, key: &RunKey) -> Result<(), Status> {
        if self.status(key).is_some_and(|run| run.state() != RunState::Ended) {
            return Err(refuse("invalid_task", "the run is not over"));
        }
        self.runs().remove(&tag(key));
        let _ = std::fs::remove_dir_all(self.folder.join(tag(key)));
        Ok(())
    }
}

fn start(folder: &Path, request: &SubmitRequest) -> std::io::Result<Child> {
    let work = folder.join("work");
    std::fs::create_dir_all(&work)?;
    for input in &request.inputs {
        let to = work.join(&input.path);
        std::fs::create_dir_all(to.parent().unwrap_or(&work))?;
        std::fs::copy(&input.source, &to)?;
        std::fs::set_permissions(&to, PermissionsExt::from_mode(0o755))?;
    }
    // commands may write outputs without making their folders first
    for output in &request.outputs {
        std::fs::create_dir_all(work.join(&output.path).parent().unwrap_or(&work))?;
    }
    let mut command = Command::new(&request.command[0]);
    command.args(&request.command[1..]).envs(&request.env).current_dir(&work).stdin(Stdio::null());
    command.stdout(File::create(folder.join("stdout"))?).stderr(File::create(folder.join("stderr"))?);
    // Use a new process group, so that the command's children can be killed with it.
    command.process_group(0).spawn()
}

/// Waits for a run to end, stopping it on cancellation or at its time limit.
async fn end_of(
    mut child: Child,
    request: &SubmitRequest,
    work: &Path,
    mut cancelled: watch::Receiver<Option<u64>>,
) -> RunEnd {
    let (begun, limit) = (Instant::now(), Duration::from_millis(request.max_runtime_ms));
    let cancel = async { cancelled.wait_for(Option::is_some).await.ok().and_then(|grace_ms| *grace_ms) };
    let (ended, why) = tokio::select! {
        ended = child.wait() => (ended, None),
        grace_ms = cancel => (stop(&mut child, grace_ms.unwrap_or_default()).await, Some("cancelled")),
        () = tokio::time::sleep(limit) => (stop(&mut child, 0).await, Some("time_limit")),
    };
    let ended = ended.unwrap_or_default();
    let why = why.or(match ended.code() {
        Some(0) => None,
        Some(_) => Some("exit_nonzero"),
        None => Some("killed_by_signal"),
    });
    let reason = |code: &str, detail: String| Some(Reason { code: code.to_owned(), detail });
    let mut end = RunEnd { exit_code: ended.code(), signal: ended.signal(), ..Default::default() };
    end.wall_ms = begun.elapsed().as_millis() as u64;
    end.reason = why.and_then(|code| reason(code, ended.to_string()));
    for Output { path, optional } in &request.outputs {
        let source = work.join(path);
        match std::fs::read(&source) {
            Ok(bytes) => end.outputs.push(OutputFound {
                path: path.clone(),
                source: source.display().to_string(),
                digest: Sha256::digest(&bytes).to_vec(),
                size_bytes: bytes.len() as u64,
            }),
            Err(_) if *optional || end.reason.is_some() => {}
            Err(error) => end.reason = reason("output_missing", format!("{path}: {error}")),
        }
    }
    end
}

/// Sends SIGTERM to the run's process group, then SIGKILL after `grace_ms`.
async fn stop(child: &mut Child, grace_ms: u64) -> std::io::Result<ExitStatus> {
    let group = format!("-{}", child.id().unwrap_or_default());
    for (signal, wait_ms) in [("-TERM", grace_ms), ("-KILL", 10_000)] {
        let _ = Command::new("kill").args([signal, "--", &group]).stderr(Stdio::null()).status().await;
        let _ = tokio::time::timeout(Duration::from_millis(wait_ms), child.wait()).await;
    }
    child.wait().await
}
