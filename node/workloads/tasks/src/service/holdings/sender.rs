//! Sends the stored removals to their regions, and brings home first what only those still have.

use super::receiver::{CACHED_MAX, CAN_PURGE, REMOVE, RemovalRequest};
use crate::checkpoints::position;
use crate::copies::{RepairError, Subject};
use crate::negotiation::TaskEntry;
use crate::negotiation::copies::uploaded_inputs;
use crate::places::Policy;
use crate::records::holdings::{CLEARED, REMOVALS, Removal};
use crate::service::TaskService;
use consensus_store::RecordBatch;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use futures::StreamExt as _;
use futures::future::join_all;
use node_api::storage::PurgeView;
use node_api::time::now_ms;
use node_storage::gate;
use node_storage::gate::Action;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// The calls to one region that run at once.
const CALLS_AT_ONCE: usize = 4;
/// By then a region's copies have expired, even if they were kept for the longest time.
const REPEATED_MS: u64 = 400 * 86_400_000;

/// What became of a removal.
enum Progress {
    Confirmed,
    /// It is no longer needed.
    Dropped,
    Waiting,
    /// The region does not respond.
    Unreachable,
}

impl TaskService {
    /// Finds those of `members` that cannot purge their copies now.
    pub async fn purge_view(&self, mut members: BTreeSet<MemberId>) -> PurgeView {
        let mesh = &self.parts.mesh;
        members.remove(&mesh.me());
        let calls: Vec<_> = members.iter().map(|member| mesh.call(CAN_PURGE, *member, &())).collect();

        let mut view = PurgeView::default();
        for (member, response) in members.iter().zip(join_all(calls).await) {
            if response.is_err() {
                view.unreachable.push(self.parts.members.region(*member));
            }
        }
        view
    }

    pub(super) async fn send_removals(&self) -> Result<(), RepairError> {
        let mut by_member = BTreeMap::<MemberId, Vec<TaskId>>::new();
        for key in REMOVALS.rows(self.store_of_records()).keys() {
            let (member, id) = key?;
            by_member.entry(member).or_default().push(id);
        }

        // Two regions of one task change the same row.
        let writing = tokio::sync::Mutex::new(());
        let sent: Vec<_> = by_member.into_iter().map(|(member, ids)| self.send_to(member, ids, &writing)).collect();
        join_all(sent).await.into_iter().collect()
    }

    async fn send_to(
        &self,
        member: MemberId,
        ids: Vec<TaskId>,
        writing: &tokio::sync::Mutex<()>,
    ) -> Result<(), RepairError> {
        let steps: Vec<_> = ids.into_iter().map(|id| self.advance_removal(member, id, writing)).collect();
        let mut steps = futures::stream::iter(steps).buffer_unordered(CALLS_AT_ONCE);

        // One removal that fails must not hold up the others.
        let mut result = Ok(());
        while let Some(step) = steps.next().await {
            match step {
                Ok(Progress::Unreachable) => break,
                Ok(_) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    async fn advance_removal(
        &self,
        member: MemberId,
        id: TaskId,
        writing: &tokio::sync::Mutex<()>,
    ) -> Result<Progress, RepairError> {
        let records = self.store_of_records();
        let key = (member, id);
        let Some(removal) = REMOVALS.get(records, &key)? else { return Ok(Progress::Dropped) };
        let progress = self.send_removal(member, id, &removal).await?;

        // A later request may have replaced the row.
        let _writing = writing.lock().await;
        if REMOVALS.get(records, &key)?.as_ref() != Some(&removal) {
            return Ok(Progress::Waiting);
        }

        let mut batch = RecordBatch::default();
        match progress {
            Progress::Confirmed if removal.is_purge && self.read_model().task(id)?.is_some() => {
                let mut cleared = CLEARED.get(records, &id)?.unwrap_or_default();
                cleared.push(member);
                CLEARED.put(&mut batch, &id, &cleared);
                REMOVALS.delete(&mut batch, &key);
            }
            Progress::Confirmed | Progress::Dropped => REMOVALS.delete(&mut batch, &key),
            Progress::Waiting | Progress::Unreachable => return Ok(progress),
        }
        records.commit(batch).await?;
        Ok(progress)
    }

    async fn send_removal(&self, member: MemberId, id: TaskId, removal: &Removal) -> Result<Progress, RepairError> {
        let mesh = &self.parts.mesh;
        let store = &self.parts.store;
        if now_ms().saturating_sub(removal.since_ms) > REPEATED_MS && gate::allows(Action::ExpireRecords) {
            return Ok(Progress::Dropped);
        }

        // The policy may have been relaxed since.
        let is_for_policy = removal.is_for_policy
            && !Policy::of(self.store_of_records(), &self.parts.members, &removal.project)?.allows_storage(member);
        if removal.is_for_policy && !is_for_policy && !store.is_deleted(id) {
            return Ok(Progress::Dropped);
        }
        if !mesh.is_connected(member) {
            return Ok(Progress::Unreachable);
        }

        let mut request = RemovalRequest {
            task: id,
            is_purge: removal.is_purge,
            missing: Vec::new(),
            cached: removal.deleted.clone(),
        };
        if is_for_policy && let Some(task) = self.read_model().task(id)? {
            // A node that may be a copy of the real one is no proof that the files are at home.
            if !task.custody.closed || !gate::allows(Action::DeleteChunks) {
                return Ok(Progress::Waiting);
            }
            request.missing = self.bring_home(&task, member).await?;
            request.cached.extend(store.artifacts_of(id));
        }

        request.missing = self.read_model().names_for(member, id, request.missing);
        request.cached = self.read_model().names_for(member, id, request.cached);
        request.cached.truncate(CACHED_MAX);

        Ok(match mesh.call(REMOVE, member, &request).await {
            Ok(true) => Progress::Confirmed,
            Ok(false) => Progress::Waiting,
            Err(error) => {
                tracing::debug!(%member, task_id = %id, %error, "removal not confirmed; will retry");
                if mesh.is_connected(member) && matches!(mesh.call(CAN_PURGE, member, &()).await, Ok(())) {
                    Progress::Waiting
                } else {
                    Progress::Unreachable
                }
            }
        })
    }

    /// Starts to fetch the files of a task that this node lacks, and returns their digests.
    pub(super) async fn bring_home(&self, task: &TaskEntry, from: MemberId) -> Result<Vec<ContentDigest>, RepairError> {
        let id = task.record.task;
        let store = &self.parts.store;
        let records = self.read_model().records();
        if store.is_deleted(id) || records.has_expired(&task.custody, self.parts.results_ms)? {
            return Ok(Vec::new());
        }

        let mut files = Vec::new();
        if let Some(outcome) = task.custody.end.as_ref().and_then(|end| end.outcome.as_ref()) {
            files.extend(outcome.outputs.iter().chain(&outcome.logs).map(|file| file.digest));
        }
        if task.custody.is_seated(from) {
            files.extend(uploaded_inputs(&task.record).into_iter().flatten().map(|file| file.digest));
        }
        files.retain(|digest| !((store.names(id, digest) && store.has(digest)) || store.is_discarded(id, digest)));
        if !files.is_empty() {
            self.read_model().repairs().request(Subject::Task(id));
        }

        if let Some(latest) = records.checkpoints(id)?.latest.filter(|latest| !store.is_discarded(id, &latest.digest)) {
            let checkpoints = self.checkpoints()?;
            let kept = checkpoints.kept(id).map_err(io::Error::other)?;
            if !kept.into_iter().any(|checkpoint| position(checkpoint) >= position(latest)) {
                // The transfer continues in the background.
                let _ = checkpoints.transfer(id, from, latest, None).await;
                files.push(latest.digest);
            }
        }
        Ok(files)
    }
}
