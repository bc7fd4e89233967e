//! Reads task logs, during and after a run, and fetches and pins outputs.

use super::TaskService;
use super::error::TaskError;
use crate::negotiation::{ResultFetcher, TaskEntry, sources};
use adapter_contract::contract::LogStream;
use adapter_files::log::name;
use adapter_files::store::ReadFault;
use async_trait::async_trait;
use bytes::Bytes;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::{FileRef, TaskState};
use cpi::ids::{ContentDigest, Fence, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::FolderInput;
use node_api::artifacts::TransferView;
use node_api::tasks::{LogPiece, LogSizes};
use node_artifacts::reads;
use node_artifacts::{ArtifactFetcher, ArtifactStore, FetchError, PinOwner, PutError, TIMED_BYTES_MIN, Transfer};
use node_telemetry::spawn::spawn_blocking;

/// Before a file of this size is fetched, the earlier ones are pinned, as they could expire during its transfer.
const LONG_TRANSFER_BYTES: u64 = 64 << 20;

/// The logs of an ended run.
pub(super) struct StoredLogs {
    pub files: Vec<FileRef>,
    pub fence: Option<Fence>,
}

impl TaskService {
    /// Waits for the outputs of a task that another custodian closed. Such a task shows as ended before its outputs
    /// arrive.
    ///
    /// # Errors
    /// A retryable [`TaskError`] while the transfer is in flight.
    pub async fn await_results(&self, id: TaskId) -> Result<(), TaskError> {
        if self.deferred().contains(id) {
            return Ok(());
        }
        let custody = self.find(id)?.custody;
        let outcome = custody.end.as_ref().and_then(|end| end.outcome.as_ref());
        self.ensure_fetched(&custody, outcome.map_or(&[], |outcome| &outcome.outputs)).await
    }

    /// The progress of what the task's provider is fetching before the start, or else of what this node is fetching.
    pub(crate) async fn transfer(&self, id: TaskId) -> Result<TransferView, TaskError> {
        if self.deferred().contains(id) {
            return Ok(TransferView::default());
        }
        let (task, me) = (self.find(id)?, self.parts.mesh.me());
        let provider = task.custody.binding.as_ref().map(|binding| binding.provider);
        let receiver = provider.filter(|_| task.summary.state == TaskState::Staging).unwrap_or(me);
        let view = if receiver == me {
            self.parts.store.current_progress(id).map(|progress| progress.view())
        } else {
            node_artifacts::ask_progress(&self.parts.mesh, receiver, id).await
        };
        let Some(mut view) = view.filter(|view| view.total_bytes > 0) else { return Ok(TransferView::default()) };
        view.region = Some(self.parts.members.region(receiver));
        Ok(view)
    }

    /// Fails if all files of a task have expired. They may be stored a while longer.
    pub(crate) fn check_retention(&self, id: TaskId) -> Result<(), TaskError> {
        if self.read_model().records().has_expired(&self.find(id)?.custody, self.parts.results_ms)? {
            return Err(TaskError::Expired { kept: cpi::units::DurationText { ms: self.parts.results_ms } });
        }
        Ok(())
    }

    /// Fetches results from the custodian that closed the task, falling back to the others. Does nothing if the results
    /// have expired.
    async fn ensure_fetched(&self, custody: &CustodyRecord, files: &[FileRef]) -> Result<(), TaskError> {
        let has_expired = self.read_model().records().has_expired(custody, self.parts.results_ms)?;
        if !custody.closed || has_expired || self.parts.store.is_deleted(custody.task) {
            return Ok(());
        }
        let sources = sources(custody, self.parts.mesh.me());
        self.parts.arrivals.ensure_fetched(custody.task, sources, files).await.map_err(TaskError::Refused)
    }

    /// Reads part of a log: from the provider during the run, and from the local store afterwards. `run` counts from 1
    /// and defaults to the current run, or the one whose result counts.
    pub async fn logs(
        &self,
        id: TaskId,
        run: Option<u32>,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogPiece, TaskError> {
        if self.deferred().contains(id) {
            return self.logs_as_written(id, run, stream, offset, bytes_max).await;
        }
        let task = self.find(id)?;
        if let Some(piece) = self.read_lost_log(&task, run, stream, offset, bytes_max).await? {
            return Ok(piece);
        }
        let Some(StoredLogs { files, fence }) = self.stored_logs(&task, run)? else {
            return self.logs_as_written(id, run, stream, offset, bytes_max).await;
        };
        let bytes = self.read_stored(&task.custody, &files, name(stream), offset, bytes_max).await?;
        let size = files.iter().find(|file| file.path == name(stream)).map_or(0, |file| file.size_bytes);
        let (end, region) =
            (offset.saturating_add(bytes.len() as u64) >= size, self.parts.members.region(self.parts.mesh.me()));
        Ok(LogPiece { offset, bytes, end, region, fence: fence.map(|fence| fence.to_string()) })
    }

    /// Returns the sizes of a run's logs. `run` is as in [`Self::logs`].
    pub(crate) async fn log_sizes(&self, id: TaskId, run: Option<u32>) -> Result<LogSizes, TaskError> {
        if let Some(complete) = self.deferred_log_end(id)? {
            return Ok(LogSizes { stdout_bytes: 0, stderr_bytes: 0, complete, fence: None });
        }
        let task = self.find(id)?;
        if let Some(sizes) = self.lost_log_sizes(&task, run).await {
            return Ok(sizes);
        }
        if let Some(StoredLogs { files, fence }) = self.stored_logs(&task, run)? {
            let size = |name| files.iter().find(|file| file.path == name).map_or(0, |file| file.size_bytes);
            let fence = fence.map(|fence| fence.to_string());
            return Ok(LogSizes { stdout_bytes: size("stdout"), stderr_bytes: size("stderr"), complete: true, fence });
        }
        let log = self.open_log(id, run).await?;
        let ([stdout_bytes, stderr_bytes], fence) = (log.lengths([true; 2]).await?, log.fence);
        Ok(LogSizes { stdout_bytes, stderr_bytes, complete: false, fence })
    }

    /// Finds the logs of an ended run. Returns `None` if the run is active or has not begun.
    pub(super) fn stored_logs(&self, task: &TaskEntry, run: Option<u32>) -> Result<Option<StoredLogs>, TaskError> {
        let is_ended = task.summary.state.is_ended();
        if is_ended {
            self.check_not_deleted(task.record.task)?;
        }
        if let Some(run) = run {
            let runs = task.custody.runs;
            if run == 0 || run > runs {
                return Err(TaskError::Run { run, runs });
            }
            // Take the newest run with this number: a run given up during a partition may share it.
            if let Some(ended) = task.ended_runs().into_iter().rfind(|ended| ended.run == run) {
                let lost = || TaskError::NoLog { run, lost_in: Some(self.parts.members.region(ended.provider)) };
                return Ok(Some(StoredLogs { files: ended.logs.clone().ok_or_else(lost)?, fence: Some(ended.fence) }));
            }
            if run < runs || is_ended || task.custody.binding.is_none() {
                return Err(TaskError::NoLog { run, lost_in: None });
            }
        }
        // A result can be read once enough custodians hold its digest.
        Ok(task.custody.end.as_ref().filter(|_| is_ended).map(|end| StoredLogs {
            files: end.outcome.as_ref().map(|outcome| outcome.logs.clone()).unwrap_or_default(),
            fence: end.fence,
        }))
    }

    /// Reads part of the file `name` of an ended run's `logs`, fetching it first if necessary. Returns nothing if there
    /// is no such file, or beyond its end.
    pub(super) async fn read_stored(
        &self,
        custody: &CustodyRecord,
        logs: &[FileRef],
        name: &str,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Bytes, TaskError> {
        let Some(file) = logs.iter().find(|file| file.path == name).filter(|file| offset < file.size_bytes) else {
            return Ok(Bytes::new());
        };
        self.ensure_fetched(custody, std::slice::from_ref(file)).await?;
        match self.read_file(custody, file, offset, bytes_max).await {
            Err(TaskError::Disk(error)) if reads::classify(&error).fault == ReadFault::Lost => {
                // This marks the copy as damaged, so that another custodian's replaces it.
                let store = self.parts.store.clone();
                let digest = file.digest;
                let _ = spawn_blocking(move || store.verify(&digest)).await;

                self.ensure_fetched(custody, std::slice::from_ref(file)).await?;
                self.read_file(custody, file, offset, bytes_max).await
            }
            read => read,
        }
    }

    async fn read_file(
        &self,
        custody: &CustodyRecord,
        file: &FileRef,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Bytes, TaskError> {
        // Another origin could name any digest as its task's log, and read it with a ticket.
        let belongs = custody.origin == self.parts.mesh.me() || self.parts.store.names(custody.task, &file.digest);
        let typed = |error: std::io::Error| std::io::Error::from(reads::classify(&error));
        let opened = if belongs { self.parts.store.open_content(&file.digest).await.map_err(typed)? } else { None };
        let Some(mut content) = opened else {
            self.check_retention(custody.task)?;
            return Err(TaskError::Unnamed(format!("{} is no longer kept", file.path)));
        };
        content.skip_to(offset);
        let bytes_max = bytes_max.clamp(1, 4 << 20);
        let mut bytes = Vec::new();
        while bytes.len() < bytes_max
            && let Some(piece) = content.read().await.map_err(typed)?
        {
            bytes.extend_from_slice(&piece[..piece.len().min(bytes_max - bytes.len())]);
        }
        Ok(bytes.into())
    }
}

/// Fetches results and pins them for their task.
#[async_trait]
impl ResultFetcher for ArtifactFetcher {
    fn has(&self, content: &ContentDigest) -> bool {
        self.store().has(content)
    }

    fn has_for(&self, member: MemberId, content: &ContentDigest) -> bool {
        self.store().has_for(member, content)
    }

    fn keeps(&self, task: TaskId, content: &ContentDigest) -> bool {
        self.store().has(content) && self.store().names(task, content)
    }

    async fn fetch_results(&self, task: TaskId, from: MemberId, mut files: Vec<FileRef>) -> Result<Transfer, Reason> {
        // Smallest first, so that a file that does not fit holds back neither the log nor other outputs.
        files.sort_by_key(|file| file.size_bytes);
        let progress = self.progress(task);
        progress.expect(files.iter().map(|file| file.size_bytes).fold(0, u64::saturating_add));
        let (mut all, mut arrived, mut failure) = (Transfer::default(), Vec::new(), None);
        for file in files.iter().filter(|file| !self.store().is_discarded(task, &file.digest)) {
            if file.size_bytes >= LONG_TRANSFER_BYTES {
                pin_results(self.store(), task, std::mem::take(&mut arrived)).await?;
            }
            match self.fetch_result(from, task, file.digest, file.size_bytes).await {
                Ok(one) => {
                    arrived.push(file.digest);
                    // Small transfers measure latency, not bandwidth, so exclude them however many there are.
                    if one.bytes >= TIMED_BYTES_MIN {
                        all.bytes += one.bytes;
                        all.took += one.took;
                    }
                }
                Err(error) => {
                    failure = Some(why_not_fetched(&error, &file.path));
                    if !matches!(error, FetchError::Store(_)) {
                        break;
                    }
                }
            }
        }
        pin_results(self.store(), task, arrived).await?;
        failure.map_or(Ok(all), Err)
    }

    async fn folder_parts(&self, folder: FolderInput) -> Result<Vec<FileRef>, Reason> {
        let store = self.store().clone();
        let read = move || {
            let manifest = store.folder_parts(&folder).map_err(|error| error.reason(&folder))?;
            let part = |(digest, size_bytes)| FileRef { path: folder.path.clone(), digest, size_bytes };
            Ok(manifest.parts().map(part).collect())
        };
        spawn_blocking(read).await.map_err(|error| Reason::new(ReasonCode::Internal, error.to_string()))?
    }

    async fn confirm_copy(&self, task: TaskId, to: MemberId) -> bool {
        self.send_receipt(to, task).await
    }
}

async fn pin_results(store: &ArtifactStore, task: TaskId, digests: Vec<ContentDigest>) -> Result<(), Reason> {
    if digests.is_empty() {
        return Ok(());
    }
    let store = store.clone();
    let pinned = spawn_blocking(move || {
        let pinned = store.pin(PinOwner::Task(task), digests.iter().copied(), []);
        pinned.map(|()| digests.iter().all(|digest| store.has(digest)))
    });
    match pinned.await {
        Ok(Ok(true)) => Ok(()),
        Ok(Ok(false)) => {
            Err(Reason::new(ReasonCode::Busy, "a result was deleted with another task that had the same content"))
        }
        Ok(Err(error)) => Err(Reason::new(ReasonCode::DiskFull, error.to_string())),
        Err(error) => Err(Reason::new(ReasonCode::Internal, error.to_string())),
    }
}

fn why_not_fetched(error: &FetchError, path: &str) -> Reason {
    // An origin waits for results that are out of reach, and does not run the task again.
    if let Some(outage) = reads::outage(error) {
        return Reason::new(ReasonCode::PeerUnreachable, format!("{path}: {}", outage.detail));
    }

    let code = match error {
        // The provider no longer has the result; only a new run can reproduce it.
        FetchError::Missing { .. } | FetchError::Denied { .. } => ReasonCode::RunLost,
        FetchError::Corrupt { .. } => ReasonCode::InputCorrupt,
        FetchError::Unreachable { .. } => ReasonCode::PeerUnreachable,
        FetchError::Store(PutError::DiskFull { .. } | PutError::StoreFull { .. } | PutError::Disk(_)) => {
            ReasonCode::DiskFull
        }
        FetchError::Store(_) => ReasonCode::Internal,
    };
    match error {
        FetchError::Store(cause) => Reason::new(code, format!("{path}: {cause}")),
        _ => Reason::new(code, format!("{path}: {error}")),
    }
}
