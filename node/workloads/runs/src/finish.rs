//! Stores an ended run's logs, outputs and report in the artifact store. They stay pinned until the origin has them, and
//! custodians may fetch them too. Each is stored on its own, so that one failure does not cost the others.

use crate::delivery::store_output;
use crate::job::figures_of;
use crate::logs::store::{put_logs, put_rank_logs};
use crate::outage::wait_for_backend;
use crate::report;
use adapter_contract::contract::{Adapter, AdapterError, OutputFound, RunEnd, RunKey};
use adapter_files::log::LogLimit;
use adapter_files::outputs::report::NoteKind;
use adapter_files::outputs::{executable_marker, is_result_of};
use adapter_files::store::Naming;
use bytes::Bytes;
use consensus_core::negotiation::{FileRef, RunOutcome};
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::Durability;
use futures::StreamExt as _;
use node_artifacts::{ArtifactStore, PinOwner, PutError, Stored};
use node_telemetry::spawn::spawn_blocking;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio_util::sync::CancellationToken;

/// Maximum outputs kept per run; below the limit for a `RunOutcome`.
const OUTPUTS_MAX: usize = 1000;
/// Attempts to store a file. A lack of space uses up none.
const TRIES: u32 = 5;
const BACK_OFF: Duration = Duration::from_millis(500);
/// Interval between attempts while there is no space.
const SPACE_POLL_INTERVAL: Duration = Duration::from_secs(2);
const CHUNK_BYTES: usize = 1 << 20;

/// Stores the results of one run.
pub(super) struct Finisher {
    pub key: RunKey,
    pub me: MemberId,
    /// Starts with the origin.
    pub readers: Vec<MemberId>,
    pub adapter: Arc<dyn Adapter>,
    pub store: ArtifactStore,
    pub log_bytes_max: u64,
    pub keepers: crate::shared::Keepers,
    /// Ends the wait for space, during which the results stay in the run's backend, and the wait for that backend.
    pub stop: CancellationToken,
    /// Receives a line for the task's history when that wait begins.
    pub on_wait: Box<dyn Fn(String) + Send + Sync>,
}

impl Finisher {
    /// Returns the run's outcome. An output that cannot be stored is named, and fails the run without a retry.
    pub async fn finish(&self, mut end: RunEnd) -> RunOutcome {
        let (store, mut outcome) = (self.store.for_results(), figures_of(&end));
        let (mut report, left_behind) = report::take(&mut end).await;
        let mut executable = Vec::new();
        for output in end.outputs.iter().take(OUTPUTS_MAX) {
            // A run that has stored one output must not wait for the space that this takes up.
            let may_wait = outcome.outputs.is_empty();
            let stored = match self.deliver(&store, output, end.reason.is_none()).await {
                Ok(Some(stored)) => self.retry(|| self.pin_output(&store, stored)).await.map_err(failure),
                Ok(None) => self.retry(|| self.put_output(&store, output, may_wait)).await.map_err(failure),
                Err(error) => Err(error.reason),
            };
            match stored {
                Ok(Stored { digest, size_bytes }) => {
                    outcome.outputs.push(FileRef { path: output.path.clone(), digest, size_bytes });
                    if output.source.metadata().is_ok_and(|meta| meta.permissions().mode() & 0o100 != 0) {
                        executable.push(output.path.clone());
                    }
                }
                Err(reason) => {
                    // An output that went with its machine is the provider's loss, also if a stop cut the wait short.
                    let code = match reason.code {
                        ReasonCode::RunLost | ReasonCode::AdapterDown => ReasonCode::RunLost,
                        _ => ReasonCode::OutputMissing,
                    };
                    let why = format!("the provider failed to store it: {}", reason.detail);
                    report.note(&output.path, NoteKind::NotReturned, &why);
                    outcome.reason.get_or_insert(Reason::new(code, format!("{}: {why}", output.path)));
                }
            }
        }
        for output in end.outputs.iter().skip(OUTPUTS_MAX) {
            let why = format!("a run returns at most {OUTPUTS_MAX} outputs; declare a folder instead");
            report.note(&output.path, NoteKind::NotReturned, &why);
            outcome.reason.get_or_insert(Reason::new(ReasonCode::OutputMissing, format!("{}: {why}", output.path)));
        }
        let kept = self.retry(|| self.keepers.keep(outcome.clone())).await;
        match kept {
            Ok(rest) => outcome = rest,
            Err(error) => {
                let why = format!("failed to keep an output in this region, so it is returned instead: {error}");
                outcome.reason.get_or_insert(Reason::new(ReasonCode::OutputMissing, why));
            }
        }
        let is_executable: Vec<bool> = outcome.outputs.iter().map(|file| executable.contains(&file.path)).collect();
        match self.store_logs(&store).await {
            Ok(logs) => outcome.logs = logs,
            Err(reason) => {
                report.note("stdout and stderr", NoteKind::NotReturned, &reason.detail);

                // If the run's only result went with its machine, the task must run again.
                let spec = &self.keepers.spec;
                if reason.code == ReasonCode::RunLost && spec.outputs.is_empty() && spec.job.uploads.is_empty() {
                    outcome.reason.get_or_insert(reason);
                }
            }
        }
        let ranks = self.keepers.spec.ranks;
        match self.retry(|| put_rank_logs(self.key, ranks, self.adapter.as_ref(), &store, self.log_limit())).await {
            Ok(logs) => outcome.logs.extend(logs),
            Err(error) => report.note("the logs of each rank", NoteKind::NotReturned, &error.to_string()),
        }
        // The marker carries only its name. It refers to an output, so that it adds nothing to fetch.
        let smallest = outcome.outputs.iter().min_by_key(|file| file.size_bytes);
        if let Some((path, file)) = executable_marker(&is_executable).zip(smallest) {
            outcome.logs.push(FileRef { path, ..file.clone() });
        }
        report::keep_left_behind(&mut report, left_behind, self.key, self.adapter.as_ref(), &self.readers, &self.store)
            .await;
        if !report.is_empty() {
            outcome.logs.extend(self.retry(|| report::put(&report, &store)).await.ok());
        }
        match self.retry(|| self.pin(&outcome)).await {
            Ok(()) => {
                self.keep_spare_outputs(&outcome).await;
                outcome
            }
            Err(error) => {
                let reason = Reason::new(ReasonCode::DiskFull, format!("failed to store the run's results: {error}"));
                RunOutcome { reason: Some(reason), ..figures_of(&end) }
            }
        }
    }

    /// Keeps the second copy of the outputs here, if the task has no custodian but its origin and has not chosen that.
    async fn keep_spare_outputs(&self, outcome: &RunOutcome) {
        let spec = &self.keepers.spec;
        let is_wanted = spec.job.copies.map_or(spec.durability != Some(Durability::Local), |copies| copies > 1);
        let &[origin] = self.readers.as_slice() else { return };
        if !is_wanted || origin == self.me || outcome.outputs.is_empty() {
            return;
        }

        let store = self.store.clone();
        let task = self.key.task;
        let digests: Vec<_> = outcome.outputs.iter().map(|file| file.digest).collect();
        if let Err(error) =
            blocking(move || store.keep_spares_for(origin, task, &digests).map_err(PutError::disk)).await
        {
            tracing::warn!(task_id = %task, %error, "failed to keep a second copy of a run's outputs");
        }
    }

    /// Stores an output that is in chunks. Waits for space, and for the worker of a run that has succeeded.
    async fn deliver(
        &self,
        store: &ArtifactStore,
        output: &OutputFound,
        has_succeeded: bool,
    ) -> Result<Option<Stored>, AdapterError> {
        let RunKey { task, fence } = self.key;
        let naming = self.naming_of(output);
        let mut attempts = 0;
        let mut has_waited = false;
        loop {
            let error = match store_output(store, self.adapter.as_ref(), self.key, output, naming).await {
                Err(error) => error,
                stored => return stored,
            };

            let is_full = error.reason.code == ReasonCode::DiskFull;
            let waits = (is_full || (error.retryable && has_succeeded)) && !self.stop.is_cancelled();
            attempts += u32::from(!waits);
            if attempts == TRIES || error.reason.code == ReasonCode::RunLost {
                tracing::warn!(task_id = %task, %fence, %error, "failed to store run results");
                return Err(error);
            }

            if waits && !std::mem::replace(&mut has_waited, true) {
                tracing::error!(task_id = %task, %fence, %error, "cannot store run results yet; keeping them");
                let until = if is_full { "the provider's operator frees space" } else { "they can be stored" };
                (self.on_wait)(format!("the results are kept until {until}: {}", error.reason.detail));
            }
            tokio::time::sleep(SPACE_POLL_INTERVAL).await;
        }
    }

    /// A dataset lists its archives by their SHA-256.
    fn naming_of(&self, output: &OutputFound) -> Naming {
        let spec = &self.keepers.spec;
        let mut datasets = spec.job.dataset_outputs.iter().filter_map(|dataset| spec.outputs.get(dataset.index));
        let is_dataset = datasets.any(|declared| is_result_of(&declared.path, &output.path));
        if is_dataset { Naming::Content } else { Naming::Manifest }
    }

    /// Repeats a write: a few times after an error, and without limit while it lacks space.
    async fn retry<T, F: Future<Output = Result<T, PutError>>>(&self, write: impl Fn() -> F) -> Result<T, PutError> {
        let (RunKey { task, fence }, mut attempt, mut has_waited) = (self.key, 0, false);
        loop {
            let error = match write().await {
                Ok(written) => return Ok(written),
                Err(error) => error,
            };
            if matches!(error, PutError::DiskFull { .. } | PutError::StoreFull { .. }) {
                if self.stop.is_cancelled() && has_waited {
                    return Err(error);
                }
                if !std::mem::replace(&mut has_waited, true) {
                    tracing::error!(task_id = %task, %fence, %error, "no space for run results; keeping them until there is");
                    (self.on_wait)(format!("the results are kept until the provider's operator frees space: {error}"));
                }
                self.stop.run_until_cancelled(tokio::time::sleep(SPACE_POLL_INTERVAL)).await;
                continue;
            }
            attempt += 1;
            tracing::warn!(task_id = %task, %fence, attempt, %error, "failed to store run results");
            if attempt == TRIES {
                return Err(error);
            }
            tokio::time::sleep(BACK_OFF * (1 << (attempt - 1))).await;
        }
    }

    /// The limit on one rank's logs.
    fn log_limit(&self) -> LogLimit {
        LogLimit::new(self.log_bytes_max, self.keepers.lease.need.storage_bytes)
    }

    /// Stores the logs. Fails with `run_lost` if an outage of the backend has cost them.
    async fn store_logs(&self, store: &ArtifactStore) -> Result<Vec<FileRef>, Reason> {
        if let Ok(logs) = self.copy_logs(store).await {
            return Ok(logs);
        }

        let logs = self.retry(|| self.copy_logs(store)).await.map_err(failure)?;
        if !logs.is_empty() {
            return Ok(logs);
        }

        // The logs of a lost run look empty.
        match self.adapter.status(self.key).await {
            Ok(None) => Err(Reason::new(ReasonCode::RunLost, "the backend does not know the run")),
            Err(error) if error.reason.code == ReasonCode::RunLost => Err(error.reason),
            _ => Ok(logs),
        }
    }

    /// Copies the logs. If the backend is unreachable, waits for it before failing, so an outage uses up one attempt.
    async fn copy_logs(&self, store: &ArtifactStore) -> Result<Vec<FileRef>, PutError> {
        let logs = put_logs(self.key, self.keepers.spec.ranks, self.adapter.as_ref(), store, self.log_limit()).await;
        if matches!(logs, Err(PutError::Source(_))) {
            self.stop.run_until_cancelled(wait_for_backend(self.adapter.as_ref(), self.key)).await;
        }
        logs
    }

    async fn put_output(
        &self,
        store: &ArtifactStore,
        output: &OutputFound,
        may_wait: bool,
    ) -> Result<Stored, PutError> {
        let (from, here, digest) = (output.source.clone(), store.clone(), output.digest);
        let stored = match blocking(move || here.put_file(&from, digest)).await {
            // Waiting would not help, or would hold up a cancellation. The store exceeds its limit instead.
            Err(PutError::StoreFull { bytes, bytes_max })
                if !may_wait || bytes > bytes_max || self.stop.is_cancelled() =>
            {
                put_beyond_limit(store, output).await
            }
            // The limit on one object is for uploads: this one has been paid for.
            Err(PutError::TooLarge { .. }) => put_beyond_limit(store, output).await,
            stored => stored,
        };
        self.pin_output(store, stored?).await
    }

    /// The next output or the logs may wait for days, and this one must not be collected meanwhile.
    async fn pin_output(&self, store: &ArtifactStore, stored: Stored) -> Result<Stored, PutError> {
        let here = store.clone();
        let owner = PinOwner::Run(self.key);
        blocking(move || here.pin(owner, [stored.digest], []).map_err(PutError::disk)).await?;
        Ok(stored)
    }

    async fn pin(&self, outcome: &RunOutcome) -> Result<(), PutError> {
        let digests: Vec<_> = outcome.outputs.iter().chain(&outcome.logs).map(|file| file.digest).collect();
        if digests.is_empty() {
            return Ok(());
        }
        let (store, key, readers, outputs) =
            (self.store.clone(), self.key, self.readers.clone(), outcome.outputs.len());
        blocking(move || {
            // The origin's next task may use these outputs as its inputs.
            if let Some(origin) = readers.first() {
                digests.iter().take(outputs).for_each(|digest| store.add_holder(*origin, digest));
            }
            store.pin(PinOwner::Run(key), digests, readers).map_err(PutError::disk)
        })
        .await
    }
}

fn failure(error: PutError) -> Reason {
    Reason::new(ReasonCode::OutputMissing, error.to_string())
}

/// Stores an output as a stream, which only the disk bounds.
async fn put_beyond_limit(store: &ArtifactStore, output: &OutputFound) -> Result<Stored, PutError> {
    let file = tokio::fs::File::open(&output.source).await.map_err(PutError::Source)?;
    let chunks = futures::stream::try_unfold(file, |mut file| async move {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        Ok::<_, io::Error>((file.read_buf(&mut chunk).await? > 0).then(|| (Bytes::from(chunk), file)))
    });
    store.put(chunks.boxed(), Some(output.digest), output.size_bytes).await
}

async fn blocking<T: Send + 'static>(
    write: impl FnOnce() -> Result<T, PutError> + Send + 'static,
) -> Result<T, PutError> {
    spawn_blocking(write).await.map_err(|error| PutError::Disk(io::Error::other(error)))?
}
