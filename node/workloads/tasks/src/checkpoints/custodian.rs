//! A custodian's side: stores the bound run's checkpoints, and returns the latest to the next run or to a user.

use super::history::{is_selected, not_kept};
use super::protocol::{CheckpointRecord, CopyStatus, CustodianSet, Stage, best_stored};
use super::{ENDPOINT, Reply, Request, TaskCheckpoints, blocking, internal};
use crate::negotiation::TaskEntry;
use crate::run_peers::{RunStatus, not_bound};
use consensus_core::negotiation::{Attempt, CheckpointMark, RunNote, TaskState, read_document};
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::units::ByteSize;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_artifacts::{FetchError, PinOwner};
use node_runs::custodians::Checkpoint;
use node_telemetry::internal::spawn_task;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a request waits for a transfer before it reports that the transfer continues.
const TRANSFER_WAIT: Duration = Duration::from_secs(2);

type Transfer = Shared<BoxFuture<'static, CopyStatus>>;

/// The transfers in flight, at most one per task and sender.
#[derive(Default)]
pub(super) struct Transfers(Mutex<BTreeMap<(TaskId, MemberId), (Checkpoint, Transfer)>>);

impl Transfers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(TaskId, MemberId), (Checkpoint, Transfer)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TaskCheckpoints {
    /// Reads a task's record. An archive that has expired or was deleted does not count as stored.
    pub(super) fn record(&self, task: TaskId) -> Result<CheckpointRecord, String> {
        let mut record = self.records().checkpoints(task).map_err(|error| error.to_string())?;
        let store = self.fetcher.store();
        record.stored = record.stored.filter(|stored| store.has(&stored.digest));
        Ok(record)
    }

    pub(super) async fn write(&self, task: TaskId, record: &CheckpointRecord) -> Result<(), String> {
        self.records().put_checkpoints(task, record).await.map_err(|error| error.to_string())
    }

    async fn offer(
        &self,
        from: MemberId,
        run: Attempt,
        checkpoint: Checkpoint,
        stage: Stage,
    ) -> Result<(CopyStatus, CustodianSet), String> {
        let lock = self.records_lock.lock().await;
        let task = self.peers.task(run.task)?;
        let custodians = CustodianSet::of(&task.custody);
        match RunStatus::of(&task.custody, from, run.fence) {
            RunStatus::Bound => {}
            // Its version is never the newest, so this reveals nothing and changes nothing.
            RunStatus::Superseded => return Ok((CopyStatus::Superseded, CustodianSet::assumed(Vec::new()))),
            RunStatus::Unknown => return Err(not_bound()),
        }
        let has_checkpoints = read_document(&task.record.document).is_ok_and(|spec| spec.job.checkpoint.is_some());
        if !has_checkpoints || checkpoint.fence > run.fence {
            return Err("the task has no such checkpoint".to_owned());
        }
        let before = self.record(run.task)?;
        let mut record = before;
        record.offered(checkpoint, stage);
        if record != before {
            self.write(run.task, &record).await?;
        }
        if record.saved != before.saved {
            self.change_history(run.task, |history| history.failure = None).await?;
        }
        drop(lock);
        // A provider that has restarted offers its last checkpoint again, with a later time.
        let position = |record: CheckpointRecord| record.saved.map(|saved| (saved.fence, saved.sequence));
        if position(record) != position(before) && checkpoint.fence == run.fence {
            let note = RunNote::Checkpoint(format!("saved {}", self.describe(&checkpoint)));
            self.peers.record(&task, from, run, note).await;
            let _ = self.peers.negotiation.update(move |machine, now| machine.note_checkpoint(now, run)).await;
        }
        let status = match record.wants(checkpoint) {
            true => self.transfer(run.task, from, checkpoint, Some(run.fence)).await,
            false => CopyStatus::Stored,
        };
        // The holder may have missed the checkpoint of an earlier run, which the bound one started from.
        if stage >= Stage::Copied || status == CopyStatus::Stored {
            let (of, mark) =
                (Attempt { fence: checkpoint.fence, ..run }, CheckpointMark::new(checkpoint.sequence, checkpoint.at));
            let _ =
                self.peers.negotiation.update(move |machine, now| machine.note_stored_checkpoint(now, of, mark)).await;
        }
        Ok((status, custodians))
    }

    /// Starts or joins a transfer, and waits a short time for it. With `fence`, it counts only while that run is bound.
    async fn transfer(&self, task: TaskId, from: MemberId, checkpoint: Checkpoint, fence: Option<Fence>) -> CopyStatus {
        let start = || {
            let service = self.clone();
            let running = spawn_task(async move {
                let status = service.fetch(task, from, checkpoint, fence).await.unwrap_or_else(CopyStatus::Refused);
                service.transfers.lock().remove(&(task, from));
                status
            });
            let finished = running.map(|status| status.unwrap_or_else(|error| CopyStatus::Refused(error.to_string())));
            (checkpoint, finished.boxed().shared())
        };
        let (current, transfer) = self.transfers.lock().entry((task, from)).or_insert_with(start).clone();
        match tokio::time::timeout(TRANSFER_WAIT, transfer).await {
            Ok(status) if current == checkpoint => status,
            _ => CopyStatus::Fetching,
        }
    }

    async fn fetch(
        &self,
        id: TaskId,
        from: MemberId,
        checkpoint: Checkpoint,
        fence: Option<Fence>,
    ) -> Result<CopyStatus, String> {
        let (store, digest) = (self.fetcher.store().clone(), checkpoint.digest);
        if checkpoint.size_bytes > store.object_bytes_max() {
            return Err(format!(
                "it is larger than `artifacts.object_bytes_max`, {}",
                ByteSize(store.object_bytes_max())
            ));
        }
        match self.fetcher.fetch(from, id, digest, checkpoint.size_bytes).await {
            Ok(_) => {}
            // The next request resumes it.
            Err(FetchError::Unreachable { .. }) => return Ok(CopyStatus::Fetching),
            Err(FetchError::Store(error)) => return Err(error.to_string()),
            Err(error) => return Err(error.to_string()),
        }
        let _lock = self.records_lock.lock().await;
        let (task, mut record) = (self.peers.task(id)?, self.record(id)?);
        if fence.is_some_and(|fence| RunStatus::of(&task.custody, from, fence) != RunStatus::Bound) {
            return Ok(CopyStatus::Superseded);
        }
        if !record.wants(checkpoint) {
            return Ok(CopyStatus::Stored);
        }
        let replaced = record.stored.filter(|old| old.digest != digest);
        // The results of an ended task are in the same pin, and may have the same content.
        let released = replaced.filter(|_| !record.is_shared && task.custody.end.is_none());
        let is_same = record.stored.is_some() && replaced.is_none();
        let here = store.clone();
        let was_pinned = blocking(move || {
            let was_pinned = here.is_pinned_by(PinOwner::Task(id), &digest);
            here.pin(PinOwner::Task(id), [digest], []).map(|()| was_pinned)
        })
        .await?;
        if !store.has(&digest) {
            return Err("the provider replaced it during the transfer".to_owned());
        }
        if !is_same {
            record.is_shared = was_pinned && self.history(id)?.earlier.iter().all(|earlier| earlier.digest != digest);
        }
        record.store(checkpoint);
        self.write(id, &record).await?;
        if let Some(project) = self.project_of(&task) {
            store.count_for(project, digest);
            released.iter().for_each(|old| store.project_bytes().remove(project, &old.digest));
        }
        if let Some(old) = released
            && let Err(error) = self.retire(id, old, checkpoint).await
        {
            tracing::warn!(task_id = %id, error, "failed to delete a replaced checkpoint; it expires with the task's results");
        }
        Ok(CopyStatus::Stored)
    }

    /// The project whose quota the task's files count towards, if this is its origin.
    fn project_of<'a>(&self, task: &'a TaskEntry) -> Option<&'a str> {
        let is_own = !self.peers.negotiation.read_model().is_kept(task.record.task);
        is_own.then(|| Owner::parse(&task.record.principal).project)
    }

    async fn latest(
        &self,
        from: MemberId,
        id: TaskId,
        fence: Option<Fence>,
    ) -> Result<(CheckpointRecord, CustodianSet), String> {
        let _lock = self.records_lock.lock().await;
        let custody = self.peers.task(id)?.custody;
        let may_read = match fence {
            Some(fence) => RunStatus::of(&custody, from, fence) == RunStatus::Bound,
            None => custody.is_seated(from) || custody.origin == from,
        };
        if may_read { Ok((self.record(id)?, CustodianSet::of(&custody))) } else { Err(not_bound()) }
    }

    /// Returns the selected or else the latest checkpoint, once its archive is at this node. `None` if the task never had
    /// one. With `accepts_earlier`, the latest that is available stands in for one that is not.
    ///
    /// # Errors
    /// `busy` while the archive is in transit.
    pub(crate) async fn obtain(
        &self,
        task: &TaskEntry,
        selector: Option<&str>,
        accepts_earlier: bool,
    ) -> Result<Option<Checkpoint>, ApiError> {
        let (id, me, mut custodians) = (task.record.task, self.peers.mesh.me(), CustodianSet::of(&task.custody));
        let mut records = self.read_records(id, None, &mut custodians, false).await;
        records.insert(me, self.record(id).map_err(internal)?);
        let (found, sources) = best_stored(&records);
        if let Some(selector) = selector.filter(|selector| found.is_none_or(|found| !is_selected(&found, selector))) {
            let kept = self.kept(id).map_err(internal)?.into_iter().find(|kept| is_selected(kept, selector));
            return kept.map(Some).ok_or_else(|| not_kept(id, selector));
        }
        let Some(latest) = records.values().filter_map(|record| record.latest).max() else { return Ok(None) };
        let Some(found) = found.filter(|found| *found >= latest || accepts_earlier || selector.is_some()) else {
            let may_return =
                !accepts_earlier && custodians.members().iter().any(|member| !records.contains_key(member));
            let detail = "the task's checkpoint has expired, or no reachable custodian stores it";
            return Err(ApiError::new(if may_return { Code::Unavailable } else { Code::Gone }, detail)
                .hint("Try again later, choose an earlier checkpoint with --at, or retry the task with --fresh."));
        };
        if let Some(source) = sources.first().filter(|_| !sources.contains(&me)) {
            let region = self.peers.members.region(*source);
            match self.transfer(id, *source, found, None).await {
                CopyStatus::Stored => {}
                CopyStatus::Fetching | CopyStatus::Superseded => {
                    return Err(Reason::new(ReasonCode::Busy, format!("fetching the checkpoint from {region}")).into());
                }
                CopyStatus::Refused(why) => {
                    let detail = format!("failed to fetch the checkpoint from {region}: {why}");
                    return Err(ApiError::new(Code::Unavailable, detail));
                }
            }
        }
        Ok(Some(self.record(id).map_err(internal)?.stored.filter(|_| selector.is_none()).unwrap_or(found)))
    }

    async fn respond(&self, from: MemberId, request: Request) -> Result<Reply, String> {
        match request {
            Request::Offer { run, checkpoint, stage } => {
                Ok(Reply::Offer(self.offer(from, run, checkpoint, stage).await?))
            }
            Request::Latest { task, fence } => Ok(Reply::Latest(self.latest(from, task, fence).await?.into())),
            Request::Note { run, note } => {
                let task = self.peers.task(run.task)?;
                let is_bound = RunStatus::of(&task.custody, from, run.fence) == RunStatus::Bound;
                // A run reports its restore before it starts, and only failures after that.
                if let RunNote::Checkpoint(text) = &note
                    && is_bound
                    && task.summary.state == TaskState::Running
                {
                    let (_lock, text) = (self.records_lock.lock().await, format!("{text:.1000}"));
                    self.change_history(run.task, |history| history.failure = Some(text)).await?;
                }
                Ok(Reply::Note(is_bound && self.peers.record(&task, from, run, note).await))
            }
        }
    }
}

node_mesh::released_service!(TaskCheckpoints, ENDPOINT);

#[test]
fn golden_messages() {
    golden::binary::<Request>("messages/checkpoint-request", super::VERSION);
    golden::binary::<(CopyStatus, CustodianSet)>("messages/checkpoint-offered", super::VERSION);
    golden::binary::<(CheckpointRecord, CustodianSet)>("messages/checkpoint-latest", super::VERSION);
}
