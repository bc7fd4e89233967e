//! A custodian's side: stores the bound run's checkpoints, and returns the latest to the next run or to a user.

use super::history::not_kept;
use super::protocol::{CheckpointRecord, CopyStatus, CustodianSet, Reach, Stage, advance, best_stored, position};
use super::{ENDPOINT, Offer, OfferReply, Reply, Request, TaskCheckpoints, blocking, internal, not_ready};
use crate::copies::Subject;
use crate::negotiation::TaskEntry;
use crate::records::TaskRecordsError;
use crate::records::copies::CopyState;
use crate::run_peers::{RunStatus, not_bound};
use consensus_core::negotiation::{Attempt, CheckpointMark, RunNote, TaskState, read_document};
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::units::ByteSize;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_artifacts::{FetchError, PinOwner, Wanted};
use node_mesh::MeshHandle;
use node_runs::custodians::Checkpoint;
use node_telemetry::spawn::spawn_task;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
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

impl CopyState {
    pub(crate) fn note_newest(&mut self, checkpoint: Checkpoint) {
        let earlier = self.newest.filter(|it| it.fence == checkpoint.fence && it.sequence < checkpoint.sequence);
        let gap_ms = earlier.map(|earlier| checkpoint.at.0.saturating_sub(earlier.at.0));

        self.longest_gap_ms = self.longest_gap_ms.max(gap_ms);
        advance(&mut self.newest, checkpoint);
    }

    pub(crate) fn note_copy(&mut self, checkpoint: Checkpoint, region: MemberId) {
        let known = self.copied.map(|(known, _)| known);
        if region != checkpoint.provider && position(checkpoint) >= position(known) {
            self.copied = Some((checkpoint, region));
        }
    }

    fn charged_bytes(&self, fence: Fence) -> u64 {
        self.charged.filter(|(run, _)| *run == fence).map_or(0, |(_, bytes)| bytes)
    }
}

impl TaskCheckpoints {
    /// Reads a task's record. An archive that has expired, was deleted or is damaged does not count as stored.
    pub(crate) fn record(&self, task: TaskId) -> Result<CheckpointRecord, String> {
        let mut record = self.written_record(task)?;
        let store = self.fetcher.store();
        record.stored = record.stored.filter(|stored| store.has(&stored.digest));
        Ok(record)
    }

    /// The record as it is on disk. Changes start from this, so that a damaged checkpoint is released in its turn.
    fn written_record(&self, task: TaskId) -> Result<CheckpointRecord, String> {
        self.records().checkpoints(task).map_err(|error| error.to_string())
    }

    pub(super) async fn write(&self, task: TaskId, record: &CheckpointRecord) -> Result<(), String> {
        self.records().put_checkpoints(task, record).await.map_err(|error| error.to_string())
    }

    pub(super) async fn offer(&self, from: MemberId, offer: Offer) -> Result<OfferReply, String> {
        let Offer { run, checkpoint, stage, reach, .. } = offer;
        let lock = self.records_lock.lock().await;
        let task = self.peers.task(run.task)?;
        match RunStatus::of(&task.custody, from, run.fence) {
            RunStatus::Bound => {}
            RunStatus::Superseded => {
                // Its version is never the newest, so this reveals nothing and changes nothing.
                let custodians = CustodianSet::assumed(Vec::new());
                return Ok(OfferReply { status: Some(CopyStatus::Superseded), custodians, charged_bytes: 0 });
            }
            RunStatus::Unknown => return Err(not_bound()),
        }

        let spec = read_document(&task.record.document).ok();
        let has_checkpoints = spec.as_ref().is_some_and(|spec| spec.job.checkpoint.is_some());
        if !has_checkpoints || checkpoint.fence.max(offer.newest.fence) > run.fence {
            return Err("the task has no such checkpoint".to_owned());
        }
        let is_newly_saved = self.record_offer(offer).await?;
        drop(lock);

        if is_newly_saved && spec.is_some_and(|spec| spec.ranks > 1 && !spec.job.own_shards) {
            let bytes = checkpoint.size_bytes;
            let _ = self.peers.negotiation.update(move |machine, _| machine.note_resume_bytes(run.task, bytes)).await;
        }

        if is_newly_saved && checkpoint.fence == run.fence {
            let place = if reach == Reach::OtherRegion { "" } else { ", in that region only" };
            let note = RunNote::Checkpoint(format!("saved {}{place}", self.describe(&checkpoint)));
            self.peers.record(&task, from, run, note).await;

            // A lost provider is awaited in proportion to the work that only it has.
            if reach == Reach::OtherRegion {
                let _ = self.peers.negotiation.update(move |machine, now| machine.note_checkpoint(now, run)).await;
            }
        }

        let status = if !self.record(run.task)?.wants(checkpoint) {
            Some(CopyStatus::Stored)
        } else if offer.wants_copy {
            Some(self.transfer(run.task, from, checkpoint, Some(run.fence)).await)
        } else {
            None
        };

        // The holder may have missed the checkpoint of an earlier run, which the bound one started from.
        let is_copied_here = status == Some(CopyStatus::Stored) && from != self.peers.mesh.me();
        if stage >= Stage::Copied || is_copied_here {
            let of = Attempt { fence: checkpoint.fence, ..run };
            let mark = CheckpointMark::new(checkpoint.sequence, checkpoint.at);
            let _ =
                self.peers.negotiation.update(move |machine, now| machine.note_stored_checkpoint(now, of, mark)).await;
        }

        let state = self.records().copy_state(run.task).map_err(|error| error.to_string())?;
        Ok(OfferReply {
            status,
            custodians: CustodianSet::of(&task.custody),
            charged_bytes: state.charged_bytes(run.fence),
        })
    }

    /// Returns whether this is the first offer in which the checkpoint is saved. The caller holds the lock of the records.
    async fn record_offer(&self, offer: Offer) -> Result<bool, String> {
        let Offer { run: Attempt { task, .. }, checkpoint, stage, .. } = offer;
        let is_handed_over = offer.reach == Reach::HandedOver && stage == Stage::Saved;

        let before = self.written_record(task)?;
        let mut record = before;
        record.offered(checkpoint, if is_handed_over { Stage::Copied } else { stage });
        if record != before {
            self.write(task, &record).await?;
        }

        let noted = self.change_copies(task, |state| {
            state.note_newest(offer.newest);
            if let Some(region) = offer.stored_at {
                state.note_copy(checkpoint, region);
            }
            if is_handed_over {
                state.handed_over = Some(checkpoint);
            }
        });
        let earlier = noted.await.map_err(|error| error.to_string())?;
        if is_handed_over && earlier.handed_over != Some(checkpoint) {
            self.peers.negotiation.read_model().repairs().request(Subject::Task(task));
            return Ok(true);
        }
        if record.saved == before.saved {
            return Ok(false);
        }

        // Two other regions have a later one, so the copy of a former keeper may give way.
        let is_outdated = offer.stored_at.is_some() && record.wants(checkpoint) && !record.is_shared;
        if let Some(old) = record.stored.filter(|_| is_outdated) {
            let store = self.fetcher.store().clone();
            blocking(move || store.mark_expendable(PinOwner::Task(task), &old.digest)).await?;
        }
        self.change_history(task, |history| history.failure = None).await?;
        Ok(true)
    }

    /// Starts or joins a transfer, and waits a short time for it. With `fence`, it counts only while that run is bound.
    pub(crate) async fn transfer(
        &self,
        task: TaskId,
        from: MemberId,
        checkpoint: Checkpoint,
        fence: Option<Fence>,
    ) -> CopyStatus {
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
        let store = self.fetcher.store().clone();
        if checkpoint.size_bytes > store.object_bytes_max() {
            return Err(format!(
                "it is larger than `artifacts.object_bytes_max`, {}",
                ByteSize(store.object_bytes_max())
            ));
        }

        // The origin's users read what it stores. Any other custodian keeps a checkpoint as it was named.
        let wanted = Wanted::new(id, checkpoint.digest, checkpoint.size_bytes);
        let fetched = match self.peers.task(id)?.custody.origin == self.peers.mesh.me() {
            true => self.fetcher.fetch_plain(from, from, &wanted).await,
            false => self.fetcher.fetch_wanted(from, from, &wanted).await.map(|moved| (moved, checkpoint.digest)),
        };
        let (moved, digest) = match fetched {
            Ok(fetched) => fetched,
            // A client is waiting, and needs the cause.
            Err(error) if fence.is_none() && node_artifacts::reads::outage(&error).is_some() => {
                return Err("a store that it needs is unavailable; nothing is lost".to_owned());
            }
            // The next request resumes it.
            Err(FetchError::Unreachable { .. }) => return Ok(CopyStatus::Fetching),
            Err(FetchError::Store(error)) => return Err(error.to_string()),
            Err(error) => return Err(error.to_string()),
        };
        let checkpoint = Checkpoint { digest, ..checkpoint };
        self.meter(id, from, fence, moved.bytes).await.map_err(|error| error.to_string())?;

        let _lock = self.records_lock.lock().await;
        let task = self.peers.task(id)?;
        let mut record = self.written_record(id)?;

        // The copy of a recorded checkpoint, or of an earlier one, may outlast its run.
        let is_unrecorded = position(checkpoint) > position(record.latest);
        if is_unrecorded && fence.is_some_and(|fence| RunStatus::of(&task.custody, from, fence) != RunStatus::Bound) {
            return Ok(CopyStatus::Superseded);
        }
        if !self.record(id)?.wants(checkpoint) && record.stored != Some(checkpoint) {
            return Ok(CopyStatus::Stored);
        }
        let start = record.stored.filter(|old| old.fence != checkpoint.fence && !record.is_shared);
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
        let me = self.peers.mesh.me();
        self.change_copies(id, |state| state.note_copy(checkpoint, me)).await.map_err(|error| error.to_string())?;
        if let Some(project) = self.project_of(&task) {
            store.count_for(project, digest);
            released.iter().for_each(|old| store.project_bytes().remove(project, &old.digest));
        }
        if let Some(start) = start {
            self.note_start(id, start).await?;
        }
        if let Some(old) = released
            && let Err(error) = self.retire(id, old, checkpoint).await
        {
            tracing::warn!(task_id = %id, error, "failed to delete a replaced checkpoint; it expires with the task's results");
        }
        Ok(CopyStatus::Stored)
    }

    /// Counts received bytes. The origin pays for those of a run whose signed terms count checkpoints as egress.
    async fn meter(
        &self,
        task: TaskId,
        from: MemberId,
        fence: Option<Fence>,
        bytes: u64,
    ) -> Result<(), TaskRecordsError> {
        let Some(custody) = self.records().custody(task)? else { return Ok(()) };
        let charged = fence.filter(|fence| {
            custody.facts.checkpoint_egress_run == Some(*fence)
                && custody.origin == self.peers.mesh.me()
                && RunStatus::of(&custody, from, *fence) == RunStatus::Bound
        });

        if let Some((observer, fence)) = self.records().observer.as_ref().zip(charged) {
            observer.bought_copy(Attempt { task, fence }, bytes);
        }
        let count = |state: &mut CopyState| {
            state.received_bytes += bytes;
            if let Some(fence) = charged {
                state.charged = Some((fence, state.charged_bytes(fence) + bytes));
            }
        };
        self.change_copies(task, count).await.map(drop)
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
        let lock = self.records_lock.lock().await;
        let custody = self.peers.task(id)?.custody;
        let may_read = match fence {
            Some(fence) => RunStatus::of(&custody, from, fence) == RunStatus::Bound,
            None => custody.is_seated(from) || custody.origin == from,
        };
        if !may_read {
            return Err(not_bound());
        }
        let mut record = self.record(id)?;
        drop(lock);

        if let Some(latest) =
            record.latest.filter(|latest| record.wants(*latest) && !custody.is_seated(latest.provider))
        {
            // The last provider may have the only copy, and does not know the next one. The caller asks again if it is early.
            let this = self.clone();
            spawn_task(async move { this.is_kept_at(latest.provider, id, vec![latest.digest], from).await });
        }

        record.checkpoints_mut().for_each(|checkpoint| *checkpoint = self.named_for(from, id, *checkpoint));
        Ok((record, CustodianSet::of(&custody)))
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
        let (mut found, mut sources) = best_stored(&records);
        let latest = records.values().filter_map(|record| record.latest).max();
        if let Some(latest) = latest.filter(|latest| position(*latest) > position(found))
            && self.is_kept_at(latest.provider, id, vec![latest.digest], me).await
        {
            found = Some(latest);
            sources = vec![latest.provider];
        }

        if let Some(selector) = selector.filter(|selector| found.is_none_or(|found| !self.is_selected(found, selector)))
        {
            let kept = self.kept(id).map_err(internal)?.into_iter().find(|kept| self.is_selected(*kept, selector));
            return kept.map(Some).ok_or_else(|| not_kept(id, selector));
        }
        let Some(latest) = latest else { return Ok(None) };
        let Some(found) =
            found.filter(|found| position(*found) >= position(latest) || accepts_earlier || selector.is_some())
        else {
            let may_return =
                !accepts_earlier && custodians.members().iter().any(|member| !records.contains_key(member));
            let detail = "the task's checkpoint has expired, or no reachable custodian stores it undamaged";
            return Err(ApiError::new(if may_return { Code::Unavailable } else { Code::Gone }, detail)
                .hint("Try again later, choose an earlier checkpoint with --at, or retry the task with --fresh."));
        };
        if let Some(source) = sources.first().filter(|_| records[&me].wants(found)) {
            let region = self.peers.members.region(*source);
            match self.transfer(id, *source, found, None).await {
                CopyStatus::Stored => {}
                CopyStatus::Fetching | CopyStatus::Superseded => {
                    return Err(not_ready(format!("fetching the checkpoint from {region}")));
                }
                CopyStatus::Refused(why) => {
                    let detail = format!("failed to fetch the checkpoint from {region}: {why}");
                    return Err(ApiError::new(Code::Unavailable, detail));
                }
            }
        }
        Ok(Some(
            self.record(id)
                .map_err(internal)?
                .stored
                .filter(|stored| selector.is_none() || position(*stored) == position(found))
                .unwrap_or(found),
        ))
    }

    /// Serves the other members' calls.
    pub fn serve_peers(self: Arc<Self>, mesh: &MeshHandle) {
        mesh.serve(ENDPOINT, self, |this, from, request| async move { this.respond(from, request).await });
    }

    async fn respond(&self, from: MemberId, request: Request) -> Result<Reply, String> {
        match request {
            Request::Reserved => Err("unknown request".to_owned()),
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

#[test]
fn golden_messages() {
    golden::binary::<Request>("messages/checkpoint-request", super::VERSION);
    golden::binary::<(CheckpointRecord, CustodianSet)>("messages/checkpoint-latest", super::VERSION);
}
