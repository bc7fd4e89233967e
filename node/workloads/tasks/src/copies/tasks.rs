//! Keeps a task's large inputs, large results and latest checkpoint in two regions. Small files go to all custodians.
//!
//! Each custodian asks the others what they have, and all apply the same rule: the first ones that lack the files and
//! have not failed to store them make the missing copies. So no region has to be up to give orders.

use super::alerts::{ONE_COPY, fault_of};
use super::{Outcome, RepairError, Repairer, Subject, inputs, losses, wants_second_copy};
use crate::checkpoints::{CopyStatus, TaskCheckpoints, position};
use crate::negotiation::copies::{has_large_results, outputs_of};
use crate::negotiation::{CopyRepair, ResultFetcher as _, TaskEntry};
use crate::records::TaskRecords;
use crate::records::copies::KEPT_UNTIL;
use crate::records::holdings::EXCLUDED;
use crate::run_peers::not_bound;
use crate::service::TaskService;
use adapter_contract::sync::lock;
use async_trait::async_trait;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::{FileRef, TaskRecord, TaskState, read_document};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::Durability;
use futures::future::join_all;
use node_api::time::now_ms;
use node_artifacts::PinOwner;
use node_mesh::Endpoint;
use node_runs::custodians::Checkpoint;
use node_telemetry::spawn::spawn_blocking;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Between the custodians of a task.
const HOLDING: Endpoint<HoldingRequest, Holding> = Endpoint::new("tasks.holding").timeout(Duration::from_secs(5));
const SCAN_INTERVAL: Duration = Duration::from_secs(3600);
const COPIES: usize = 2;
/// The results of a shorter run are cheap to make again.
const LONG_RUN_MS: u64 = 3_600_000;

#[derive(Debug, Serialize, Deserialize)]
struct HoldingRequest {
    task: TaskId,
    /// From the origin: for how much longer the owner keeps the results.
    kept_for_ms: Option<u64>,
    /// From the origin: the positions of the outputs that a user gave up.
    abandoned: Vec<usize>,
    /// From the origin: the custodians that its project's policy no longer allows to get copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    excluded: Option<Vec<MemberId>>,
}

/// What one custodian has of a task.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Holding {
    pub has_outputs: bool,
    /// Whether it has all the large inputs of an open task.
    #[serde(default)]
    has_inputs: bool,
    pub checkpoint: Option<Checkpoint>,
    /// Whether its last attempt to make a copy failed.
    has_failed: bool,
    pub received_bytes: u64,
    /// Whether its outputs have expired.
    #[serde(default)]
    pub has_expired: bool,
}

/// The custodians that responded, the origin first.
pub(super) struct Survey(pub Vec<(MemberId, Holding)>);

impl Survey {
    fn holders(&self, has: impl Fn(&Holding) -> bool) -> Vec<MemberId> {
        self.0.iter().filter(|(_, holding)| has(holding)).map(|(member, _)| *member).collect()
    }

    /// The newest checkpoint and its holder, if it is later than `known`.
    fn checkpoint_after(&self, known: Checkpoint) -> Option<(MemberId, Checkpoint)> {
        let stored = self.0.iter().filter_map(|(member, holding)| Some((*member, holding.checkpoint?)));
        stored.filter(|(_, it)| position(*it) > position(known)).max_by_key(|(_, it)| position(*it))
    }

    /// Whether `me` is to make a copy of what `holders` have. It keeps trying until another region has stood in for it.
    fn is_turn_of(&self, me: MemberId, holders: &[MemberId]) -> bool {
        let able = self.0.iter().filter(|(member, it)| !holders.contains(member) && (*member == me || !it.has_failed));
        !holders.is_empty() && able.take(COPIES.saturating_sub(holders.len())).any(|(member, _)| *member == me)
    }
}

impl TaskService {
    /// Asks the reachable custodians, this one included, what they have.
    pub(super) async fn survey(&self, custody: &CustodyRecord) -> Result<Survey, RepairError> {
        let mesh = &self.parts.mesh;
        let task = custody.task;
        let kept_until_ms = self.read_model().records().kept_until_ms(task)?;
        let outputs = outputs_of(custody);
        let request = HoldingRequest {
            task,
            kept_for_ms: kept_until_ms.map(|until_ms| until_ms.saturating_sub(now_ms())),
            abandoned: (0..outputs.len())
                .filter(|at| self.parts.store.is_discarded(task, &outputs[*at].digest))
                .collect(),
            excluded: self.excluded_custodians(custody)?,
        };

        let mut members = vec![custody.origin];
        members.extend(custody.seats().filter(|member| *member != custody.origin));
        members.retain(|member| *member == mesh.me() || mesh.is_connected(*member));

        let calls: Vec<_> = members.iter().map(|member| mesh.call(HOLDING, *member, &request)).collect();
        let responses = join_all(calls).await;
        Ok(Survey(members.into_iter().zip(responses).filter_map(|(member, it)| Some((member, it.ok()?))).collect()))
    }

    /// The regions with all outputs. The provider keeps them for a task that has no other custodian than its origin.
    pub(super) async fn output_holders(
        &self,
        custody: &CustodyRecord,
        survey: &Survey,
    ) -> Result<Vec<MemberId>, RepairError> {
        let mut holders = survey.holders(|holding| holding.has_outputs);
        let digests: Vec<_> = outputs_of(custody).iter().map(|file| file.digest).collect();
        if let Some(provider) = custody.binding.as_ref().map(|binding| binding.provider)
            && !custody.is_seated(provider)
            && !digests.is_empty()
            && self.checkpoints()?.is_kept_at(provider, custody.task, digests, self.parts.mesh.me()).await
        {
            holders.push(provider);
        }
        Ok(holders)
    }

    /// The regions that store `latest`, which may include the one that saved it.
    pub(super) async fn checkpoint_holders(
        &self,
        task: TaskId,
        latest: Checkpoint,
        survey: &Survey,
    ) -> Result<Vec<MemberId>, RepairError> {
        let mut holders = survey.holders(|holding| position(holding.checkpoint) >= position(latest));
        if !holders.contains(&latest.provider)
            && self.checkpoints()?.is_kept_at(latest.provider, task, vec![latest.digest], self.parts.mesh.me()).await
        {
            holders.push(latest.provider);
        }
        Ok(holders)
    }
}

/// Whether the copies of a task's results are counted. Small ones reach all custodians, which is no help if there is one.
fn has_counted_results(custody: &CustodyRecord) -> bool {
    let run = custody.binding.as_ref().zip(custody.end.as_ref());
    let is_long = run.is_some_and(|(binding, end)| end.at.0.saturating_sub(binding.at.0) >= LONG_RUN_MS);
    has_large_results(custody) || (is_long && custody.seats().count() <= 1 && !outputs_of(custody).is_empty())
}

pub(super) struct TaskFiles {
    me: MemberId,
    service: Arc<TaskService>,
    checkpoints: TaskCheckpoints,
    /// Repairs what this node has in any case.
    own: CopyRepair,
    /// The tasks of which this node has failed to make a second copy.
    failed: Mutex<BTreeSet<TaskId>>,
    /// The tasks whose outputs this node is copying. A copy is reported only when its bytes are counted.
    copying: Mutex<BTreeSet<TaskId>>,
}

impl TaskFiles {
    pub fn serve(service: &Arc<TaskService>, checkpoints: TaskCheckpoints) -> Arc<Self> {
        let parts = &service.parts;
        let me = parts.mesh.me();
        let fetcher = Arc::new(checkpoints.fetcher().clone());
        let own = CopyRepair::new(me, Arc::clone(parts.negotiation.read_model()), fetcher, parts.results_ms);

        let files = Arc::new(Self {
            me,
            service: Arc::clone(service),
            checkpoints,
            own,
            failed: Mutex::default(),
            copying: Mutex::default(),
        });
        parts.mesh.serve(HOLDING, Arc::clone(&files), |this, from, request| async move {
            this.holding(from, request).await.map_err(|error| error.to_string())?.ok_or_else(not_bound)
        });
        files
    }

    fn records(&self) -> &TaskRecords {
        self.service.read_model().records()
    }

    /// `None` unless `from` is a custodian of the task.
    async fn holding(&self, from: MemberId, request: HoldingRequest) -> Result<Option<Holding>, RepairError> {
        let task = request.task;
        let custody = self.records().custody(task)?.filter(|custody| custody.origin == from || custody.is_seated(from));
        let Some(custody) = custody else { return Ok(None) };

        if from == custody.origin && request.excluded.is_some() && self.records().excluded(task)? != request.excluded {
            EXCLUDED.write(self.records().records(), &task, request.excluded.as_ref()).await?;
        }
        if from == custody.origin && from != self.me {
            if let Some(ms) = request.kept_for_ms {
                let until_ms = now_ms() + ms.min(super::expiry::KEPT_MS_MAX);
                KEPT_UNTIL.store(self.records().records(), &task, &until_ms).await?;
            }

            let outputs = outputs_of(&custody);
            let abandoned: Vec<_> = request.abandoned.iter().filter_map(|at| Some(outputs.get(*at)?.digest)).collect();
            if !abandoned.is_empty() {
                let store = self.service.parts.store.clone();
                spawn_blocking(move || store.abandon(task, &abandoned)).await??;
            }
        }

        let is_deleted = self.service.parts.store.is_deleted(task);
        let checkpoint = self.checkpoints.record(task).map_err(io::Error::other)?.stored;
        let has_any_output =
            outputs_of(&custody).iter().any(|it| !self.service.parts.store.is_discarded(task, &it.digest));
        let has_all_outputs = has_any_output && self.missing_outputs(&custody).is_empty();
        let has_inputs = match self.with_large_inputs(&custody)? {
            Some(record) => inputs::missing(self.checkpoints.fetcher(), &record).await.is_ok_and(|it| it.is_empty()),
            None => false,
        };
        Ok(Some(Holding {
            has_inputs,
            has_outputs: !is_deleted && has_all_outputs && !lock(&self.copying).contains(&task),
            checkpoint: checkpoint.filter(|_| !is_deleted).map(|it| self.checkpoints.named_for(from, task, it)),
            has_failed: lock(&self.failed).contains(&task) || self.is_excluded(task)?,
            received_bytes: self.records().copy_state(task)?.received_bytes,
            has_expired: !has_any_output || self.records().expired_at_ms(task)?.is_some(),
        }))
    }

    fn missing_outputs(&self, custody: &CustodyRecord) -> Vec<FileRef> {
        let fetcher = self.checkpoints.fetcher();
        let is_missing = |file: &&FileRef| {
            !fetcher.keeps(custody.task, &file.digest) && !fetcher.store().is_discarded(custody.task, &file.digest)
        };
        outputs_of(custody).iter().filter(is_missing).cloned().collect()
    }

    /// The task, if it needs a second copy of its large inputs.
    fn with_large_inputs(&self, custody: &CustodyRecord) -> Result<Option<Arc<TaskRecord>>, RepairError> {
        let task = if custody.end.is_none() { self.service.read_model().task(custody.task)? } else { None };
        Ok(task.map(|task| task.record).filter(|record| inputs::is_wanted(record, custody)))
    }

    /// Whether the origin has reported that this node may get no more copies of a task's files.
    fn is_excluded(&self, task: TaskId) -> Result<bool, RepairError> {
        Ok(self.records().excluded(task)?.is_some_and(|excluded| excluded.contains(&self.me)))
    }

    /// Whether this node is responsible for the files of a task.
    fn is_responsible(&self, custody: &CustodyRecord) -> Result<bool, RepairError> {
        Ok((custody.origin == self.me || custody.is_seated(self.me))
            && !self.is_excluded(custody.task)?
            && !self.records().has_expired(custody, self.service.parts.results_ms)?
            && !self.service.parts.store.is_deleted(custody.task))
    }

    /// The latest checkpoint, unless a run is taking care of its copy.
    fn resting_checkpoint(&self, custody: &CustodyRecord) -> Result<Option<Checkpoint>, RepairError> {
        let Some(latest) = self.records().checkpoints(custody.task)?.latest else { return Ok(None) };
        if self.service.parts.store.is_discarded(custody.task, &latest.digest) {
            return Ok(None);
        }

        let handed_over = self.records().copy_state(custody.task)?.handed_over;
        Ok((custody.state != TaskState::Running || position(handed_over) == position(latest)).then_some(latest))
    }

    fn needs_survey(&self, custody: &CustodyRecord) -> Result<bool, RepairError> {
        Ok(has_counted_results(custody)
            || (custody.origin == self.me && self.service.excluded_custodians(custody)?.is_some())
            || self.resting_checkpoint(custody)?.is_some()
            || self.with_large_inputs(custody)?.is_some()
            || self.records().kept_until_ms(custody.task)?.is_some())
    }

    /// Whether the owner of a task without other custodians relies on a second copy. Nobody does in a single region.
    fn expects_second_copy(&self, task: &TaskEntry) -> Result<bool, RepairError> {
        let has_declined = read_document(&task.record.document)
            .is_ok_and(|spec| spec.job.copies.is_none() && spec.durability == Some(Durability::Local));
        let has_other_regions = self.service.parts.members.load().values().filter(|member| member.active).count() > 1;
        Ok(has_other_regions && !has_declined && !self.service.is_fetched(task)?)
    }

    /// Makes the copies that are this node's turn. Returns the fewest copies that any of the task's files had before.
    async fn make_copies(&self, task: &TaskEntry, survey: &Survey) -> Result<usize, RepairError> {
        let custody = &task.custody;
        let mut fewest = COPIES;
        let mut result = Ok(());

        let is_stored =
            |file: &FileRef| file.size_bytes > 0 && !self.service.parts.store.is_discarded(custody.task, &file.digest);
        if has_counted_results(custody) && outputs_of(custody).iter().any(is_stored) {
            let holders = self.service.output_holders(custody, survey).await?;
            fewest = holders.len();
            if custody.origin != self.me && survey.is_turn_of(self.me, &holders) {
                lock(&self.copying).insert(custody.task);
                result = self.copy_outputs(custody, holders[0]).await;
                lock(&self.copying).remove(&custody.task);
            }
        }

        if let Some(latest) = self.resting_checkpoint(custody)? {
            // An origin that was away has missed the later ones. The transfer continues in the background.
            if let Some((holder, later)) = survey.checkpoint_after(latest).filter(|_| custody.origin == self.me) {
                self.checkpoints.transfer(custody.task, holder, later, None).await;
            }

            let holders = self.service.checkpoint_holders(custody.task, latest, survey).await?;
            fewest = fewest.min(holders.len());
            if let Some(other) = holders.iter().copied().find(|holder| *holder != latest.provider) {
                self.checkpoints.change_copies(custody.task, |state| state.note_copy(latest, other)).await?;
            }
            if survey.is_turn_of(self.me, &holders) {
                let theirs =
                    survey.0.iter().find(|(member, _)| *member == holders[0]).and_then(|(_, it)| it.checkpoint);
                let checkpoint = theirs.filter(|theirs| position(*theirs) >= position(latest)).unwrap_or(latest);
                // A transfer continues in the background.
                if let CopyStatus::Refused(why) =
                    self.checkpoints.transfer(custody.task, holders[0], checkpoint, None).await
                {
                    result = Err(Reason::new(ReasonCode::StagingFull, why).into());
                }
            }
        }

        if inputs::is_wanted(&task.record, custody) {
            let holders = survey.holders(|holding| holding.has_inputs);
            fewest = fewest.min(holders.len());
            self.service.read_model().set_copies(custody.task, &holders);
            if custody.origin != self.me && survey.is_turn_of(self.me, &holders) {
                result = inputs::copy(&self.checkpoints, self.records(), &task.record, holders[0]).await.and(result);
            }
        }

        lock(&self.failed).remove(&custody.task);
        if let Err(error) = result {
            tracing::debug!(task_id = %custody.task, %error, "failed to make a second copy; another custodian will");
            lock(&self.failed).insert(custody.task);
        }
        Ok(fewest)
    }

    /// Stores the large outputs of another region's task. They give way to this region's own files.
    async fn copy_outputs(&self, custody: &CustodyRecord, from: MemberId) -> Result<(), RepairError> {
        let task = custody.task;
        let fetcher = self.checkpoints.fetcher();
        let missing = self.missing_outputs(custody);

        // Otherwise the copies in a full store would evict each other for ever.
        let is_unpinned = missing.iter().any(|file| !fetcher.store().is_pinned_by(PinOwner::Task(task), &file.digest));
        if is_unpinned && self.records().copy_state(task)?.has_made_spare {
            return Err(Reason::new(ReasonCode::DiskFull, "its space was needed").into());
        }

        for file in missing {
            let moved_bytes = inputs::fetch_spare(fetcher, task, from, &file).await?;
            self.checkpoints.change_copies(task, |state| state.received_bytes += moved_bytes).await?;
        }
        self.checkpoints.change_copies(task, |state| state.has_made_spare = true).await?;
        Ok(())
    }
}

#[async_trait]
impl Repairer for TaskFiles {
    fn owns(&self, subject: Subject) -> bool {
        matches!(subject, Subject::Task(_))
    }

    fn interval(&self) -> Duration {
        SCAN_INTERVAL
    }

    fn subjects(&self) -> Result<Vec<Subject>, RepairError> {
        let mut subjects = Vec::new();
        for custody in self.records().custody_records() {
            let custody = custody?;
            if self.is_responsible(&custody)?
                && (self.service.may_have_left_behind(&custody)?
                    || self.needs_survey(&custody)?
                    || self.own.may_lack_files(&custody)?)
            {
                subjects.push(Subject::Task(custody.task));
            }
        }

        self.checkpoints.tidy_ended_runs()?;
        Ok(subjects)
    }

    async fn repair(&self, subject: Subject) -> Result<Outcome, RepairError> {
        let mut outcome = Outcome::default();
        let Subject::Task(id) = subject else { return Ok(outcome) };

        // The read model may be a moment behind the write that requested this.
        let task = match (self.service.read_model().task(id)?, self.records().custody(id)?) {
            (Some(task), Some(custody)) if self.is_responsible(&custody)? => {
                TaskEntry { custody: Arc::new(custody), ..task }
            }
            _ => {
                lock(&self.failed).remove(&id);
                outcome.faults.extend(losses::find_deferred(&self.service, id));
                return Ok(outcome);
            }
        };
        let custody = &task.custody;
        let is_origin = custody.origin == self.me;

        if let Err(error) = self.own.fetch_missing(id).await {
            tracing::debug!(task_id = %id, %error, "failed to repair a copy of task files; will retry");
            outcome.is_pending = true;
        }
        if is_origin {
            outcome.faults = losses::find(&self.service, &task, !outcome.is_pending).await?;
            outcome.is_pending |= !self.service.collect_left_behind(&task).await?;
        }

        if self.needs_survey(custody)? {
            let survey = self.service.survey(custody).await?;
            if is_origin && let Some(excluded) = self.service.excluded_custodians(custody)? {
                // A custodian that has missed the survey would still send files to the excluded ones.
                let has_responded = |member: MemberId| survey.0.iter().any(|(other, _)| *other == member);
                let mut allowed = custody.seats().filter(|member| !excluded.contains(member));
                outcome.is_pending |= !excluded.is_empty() && !allowed.all(has_responded);
            }
            if !wants_second_copy(&task.record.document) {
                return Ok(outcome);
            }

            let copies = self.make_copies(&task, &survey).await?;
            let has_peers = custody.seats().count() > 1;
            outcome.is_pending |= copies < COPIES && (has_peers || lock(&self.failed).contains(&id));
            if is_origin && copies == 1 && (has_peers || self.expects_second_copy(&task)?) {
                let next_step = "Download them. `causeway result show TASK` lists the copies; a task may have no other custodians, or they may be full or away.";
                outcome
                    .faults
                    .push((ONE_COPY, fault_of(&task, "inputs, results or checkpoints have only one copy", next_step)));
            }
        }
        Ok(outcome)
    }
}

#[cfg(test)]
golden::calls!(HOLDING);

#[cfg(test)]
mod tests {
    use super::*;

    /// The members that make a copy, if 1 to 3 respond.
    fn copiers(holders: &[u64], failed: &[u64]) -> Vec<u64> {
        let holding =
            |member| (MemberId(member), Holding { has_failed: failed.contains(&member), ..Holding::default() });
        let survey = Survey((1..=3).map(holding).collect());
        let holders: Vec<_> = holders.iter().copied().map(MemberId).collect();
        (1..=3).filter(|member| survey.is_turn_of(MemberId(*member), &holders)).collect()
    }

    #[test]
    fn one_custodian_makes_the_second_copy_and_the_next_stands_in_for_it() {
        assert_eq!(copiers(&[1], &[]), [2]);
        assert_eq!(copiers(&[4], &[]), [1]);
        assert_eq!(copiers(&[1], &[2]), [2, 3]);
        assert!(copiers(&[1, 3], &[2]).is_empty());
        assert!(copiers(&[], &[]).is_empty());
    }
}
