//! File transfers with a remote plugin, which does not share the node's disk.
//!
//! Inputs are sent before the run is submitted. When a run ends, its outputs are fetched in the background, and the run
//! is reported as running until they are complete. All transfers resume, and every fetched file is verified.

use crate::client::send_job;
use crate::remote::PluginAdapter;
use adapter_contract::contract::{AdapterError, OutputFound, RunEnd, RunEvent, RunInput, RunKey, RunState, RunStatus};
use adapter_contract::job::CheckpointFound;
use adapter_contract::run_key::name_of;
use adapter_contract::sync::lock;
use adapter_files::cache::InputReader;
use adapter_files::space::{Claim, Ledger};
use adapter_protocol::wire::{FILE_PIECE_BYTES_MAX, proto};
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use tokio::fs::{self, File};
use tokio::io::AsyncWriteExt as _;
use tokio_util::sync::CancellationToken;

/// As in the store, a result below this size may use the disk's reserve down to that floor, so that its run can end.
const SMALL_RESULT_BYTES: u64 = 8 << 20;
const SMALL_RESULT_FLOOR: u64 = 32 << 20;

/// The files that were fetched from one plugin.
pub(super) struct Fetched {
    folder: PathBuf,
    runs: Mutex<BTreeMap<RunKey, RunFiles>>,
}

#[derive(Default)]
struct RunFiles {
    is_fetching_outputs: bool,
    /// The result with the outputs' paths on this machine, once they are fetched.
    end: Option<RunEnd>,
    /// Held while a checkpoint is fetched.
    checkpoint: Arc<tokio::sync::Mutex<()>>,
    removed: CancellationToken,
}

impl Fetched {
    pub(super) fn new(folder: PathBuf) -> Self {
        Self { folder, runs: Mutex::default() }
    }

    fn folder(&self, key: &RunKey) -> PathBuf {
        self.folder.join(name_of(key))
    }

    /// Stops a run's transfers and deletes its files.
    pub(super) async fn remove(&self, key: &RunKey) {
        if let Some(run) = lock(&self.runs).remove(key) {
            run.removed.cancel();
        }
        let _ = fs::remove_dir_all(self.folder(key)).await;
    }
}

impl PluginAdapter {
    /// The folder on this machine for the files of a run on a remote plugin. It is deleted with the run.
    pub fn files_folder(&self, key: &RunKey) -> PathBuf {
        self.unit.fetched.folder(key)
    }

    /// Sends the parts of the inputs that the plugin does not have yet.
    pub(super) async fn write_inputs(&self, run: RunKey, inputs: &[RunInput]) -> Result<(), AdapterError> {
        for input in inputs {
            let lost = |error| AdapterError::passing(ReasonCode::InputLost, format!("input {}: {error}", input.path));
            let mut reader = InputReader::open(&input.source).map_err(lost)?;
            let size = reader.size_bytes();
            let mut offset = 0;
            loop {
                let (returned, bytes) = reader.piece(offset, FILE_PIECE_BYTES_MAX).await.map_err(lost)?;
                reader = returned;

                let (key, digest) = (Some(run.into()), input.digest.0.to_vec());
                let piece = proto::WriteInputRequest { key, digest, offset, bytes };
                let stored = self.call("write_input", piece, send_job!(write_input)).await?.stored;
                if stored >= size {
                    break;
                }
                if stored <= offset {
                    return Err(self.unit.down(&format!("it lost the received part of input {}", input.path)));
                }
                offset = stored;
            }
        }
        Ok(())
    }

    /// Replaces the paths of an ended run's outputs with those of local copies. If there are none yet, starts to fetch
    /// them and reports the run as running; an event follows.
    pub(super) fn with_local_outputs(&self, status: RunStatus) -> RunStatus {
        let key = status.key;
        let end = match status.state {
            RunState::Ended(end) if !end.outputs.is_empty() && self.unit.transfers_files() => end,
            state => return RunStatus { key, state },
        };
        let mut runs = lock(&self.unit.fetched.runs);
        let run = runs.entry(key).or_default();
        if let Some(end) = &run.end {
            return RunStatus { key, state: RunState::Ended(end.clone()) };
        }
        if !std::mem::replace(&mut run.is_fetching_outputs, true) {
            tokio::spawn(run.removed.clone().run_until_cancelled_owned(self.clone().fetch_outputs(key, end)));
        }
        RunStatus { key, state: RunState::Running }
    }

    async fn fetch_outputs(self, key: RunKey, mut end: RunEnd) {
        let mut is_complete = true;
        for (index, mut output) in std::mem::take(&mut end.outputs).into_iter().enumerate() {
            output.source = self.unit.fetched.folder(&key).join(format!("{index}-{}", output.digest.hex()));
            match self.fetch(key, &output).await {
                Ok(()) => end.outputs.push(output),
                Err(error) if error.retryable => {
                    // The next status call resumes the transfer.
                    tracing::warn!(task_id = %key.task, %error, "failed to fetch an output from a plugin; will retry");
                    is_complete = false;
                    break;
                }
                Err(error) => {
                    let why = format!("{}: {}", output.path, error.reason.detail);
                    end.reason.get_or_insert(Reason::new(ReasonCode::OutputMissing, why));
                }
            }
        }
        let mut runs = lock(&self.unit.fetched.runs);
        let Some(run) = runs.get_mut(&key) else { return };
        run.is_fetching_outputs = false;
        if is_complete {
            run.end = Some(end.clone());
            let _ = self.unit.events.send(RunEvent { key, state: RunState::Ended(end) });
        }
    }

    /// Fetches a checkpoint and deletes the earlier ones. Returns its path on this machine.
    pub(super) async fn fetch_checkpoint(&self, key: RunKey, found: &CheckpointFound) -> Result<PathBuf, AdapterError> {
        let turn = Arc::clone(&lock(&self.unit.fetched.runs).entry(key).or_default().checkpoint);
        let _one = turn.lock().await;
        let folder = self.unit.fetched.folder(&key).join("checkpoints");
        let path = folder.join(found.digest.hex());
        for entry in std::fs::read_dir(&folder).into_iter().flatten().flatten() {
            if entry.path().with_extension("") != path {
                let _ = fs::remove_file(entry.path()).await;
            }
        }
        // A newer checkpoint may have replaced this one, so no failure is final.
        let file =
            OutputFound { path: String::new(), source: path, digest: found.digest, size_bytes: found.size_bytes };
        self.fetch(key, &file).await.map(|()| file.source).map_err(|error| AdapterError { retryable: true, ..error })
    }

    /// Copies a file of the run to its `source`, which exists only once it is complete and verified.
    async fn fetch(&self, key: RunKey, wanted: &OutputFound) -> Result<(), AdapterError> {
        let (path, digest) = (wanted.source.as_path(), wanted.digest);
        if path.exists() {
            return Ok(());
        }
        let disk = |error| AdapterError::passing(ReasonCode::DiskFull, format!("{}: {error}", path.display()));
        let part = path.with_extension("part");
        fs::create_dir_all(path.parent().unwrap_or(path)).await.map_err(disk)?;
        let mut file = File::options().create(true).append(true).open(&part).await.map_err(disk)?;
        let mut offset = file.metadata().await.map_err(disk)?.len();
        let claim = reserve(part.clone(), wanted.size_bytes.saturating_sub(offset)).await.map_err(disk)?;
        let executable = loop {
            let (key, output) = (Some(key.into()), wanted.path.clone());
            let request = proto::ReadFileRequest { key, digest: digest.0.to_vec(), offset, output };
            let piece = self.call("read_file", request, send_job!(read_file)).await?;
            file.write_all(&piece.bytes).await.map_err(disk)?;
            claim.written(piece.bytes.len() as u64);
            offset += piece.bytes.len() as u64;
            if piece.bytes.is_empty() || offset >= wanted.size_bytes {
                break piece.executable;
            }
        };
        let mode = std::fs::Permissions::from_mode(if executable { 0o700 } else { 0o600 });
        file.set_permissions(mode).await.map_err(disk)?;
        file.flush().await.map_err(disk)?;
        if digest_of(part.clone()).await.map_err(disk)? != digest {
            let _ = fs::remove_file(&part).await;
            return Err(AdapterError::fatal(ReasonCode::OutputMissing, "the content does not match its digest"));
        }
        fs::rename(&part, path).await.map_err(disk)
    }
}

async fn reserve(path: PathBuf, bytes: u64) -> io::Result<Claim> {
    let mut ledger = Ledger::of(&path);
    if bytes < SMALL_RESULT_BYTES {
        ledger = ledger.keeping(ledger.floor().min(SMALL_RESULT_FLOOR));
    }
    Ok(tokio::task::spawn_blocking(move || ledger.reserve(bytes)).await??)
}

async fn digest_of(path: PathBuf) -> io::Result<ContentDigest> {
    let hashed = tokio::task::spawn_blocking(move || adapter_files::folder::digest_of(std::fs::File::open(path)?));
    hashed.await?.map(|(digest, _)| digest)
}
