//! Outputs that become datasets. The provider keeps them as unclaimed copies. Once the task has succeeded, its origin
//! claims those of the run that counts, and adds them to its catalogue. The repair loop then makes a second copy.

use crate::protocol::{AWAITED, CLAIM};
use crate::rows::{COPIES, Content, StoredCopy, Version, WRITERS, Writer, Written};
use crate::{Datasets, failed, id_of};
use adapter_files::folder::{ArchivePart, FilePart, Manifest};
use adapter_files::outputs::is_result_of;
use consensus_core::negotiation::{RunOutcome, TaskState};
use consensus_store::RecordBatch;
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{DatasetRef, TaskDocument};
use node_api::access::Owner;
use node_api::places::Restrictions;
use node_api::time::now_ms;
use node_runs::channel::RunLease;
use node_storage::gate::{self, Action};
use node_tasks::service::datasets::copies_of;

/// A task that is not stored this long after its submission was refused.
const REFUSED_AFTER_MS: u64 = 3_600_000;
/// How long an unclaimed output is kept at least.
const UNCLAIMED_MS: u64 = 7 * 86_400_000;

/// The id of the version that an output of a run may become.
pub(crate) fn output_id(task: TaskId, fence: Fence, index: u32) -> TaskId {
    id_of(&format!("dataset output {task} {fence} {index}"))
}

impl Datasets {
    /// Takes the outputs that become datasets out of `outcome`, and keeps them. A run that has failed returns them.
    pub(crate) async fn keep_written(
        &self,
        home: MemberId,
        lease: &RunLease,
        spec: &TaskDocument,
        outcome: &mut RunOutcome,
    ) -> Result<(), Reason> {
        if !outcome.is_success() {
            return Ok(());
        }
        let run = lease.key;
        for output in &spec.job.dataset_outputs {
            let Some(declared) = spec.outputs.get(output.index).map(|declared| &declared.path) else { continue };
            let Ok(dataset) = output.to.parse::<DatasetRef>() else { continue };
            let Some(at) = outcome.outputs.iter().position(|file| is_result_of(declared, &file.path)) else { continue };
            let file = outcome.outputs.remove(at);
            let (digest, size_bytes) = (file.digest, file.size_bytes);
            let manifest = if file.path == *declared {
                let path = declared.rsplit('/').next().unwrap_or_default().to_owned();
                Manifest::new(Vec::new(), vec![FilePart { path, digest, size_bytes, executable: false }])
            } else {
                Manifest::new(vec![ArchivePart { digest, size_bytes }], Vec::new())
            };
            let stored = self.store().for_results().put_bytes(manifest.to_bytes().into()).await.map_err(failed)?;
            let content = Content { digest: stored.digest, size_bytes: stored.size_bytes + size_bytes };
            let project = if home == self.me { self.project_of(run.task)? } else { None };
            let mut copy = StoredCopy::new(content, format!("data:{dataset}"), project);
            copy.unclaimed = Some(run.task);
            copy.egress = self.quote_egress(home, &lease.pool, content, size_bytes).await?;
            if !self.add_copy(home, output_id(run.task, run.fence, output.index as u32), copy).await? {
                return Err(failed(format!("output {declared} is not in the store")));
            }
        }
        Ok(())
    }

    fn project_of(&self, task: TaskId) -> Result<Option<String>, Reason> {
        let task = self.parts.negotiation.read_model().task(task).map_err(failed)?;
        Ok(task.map(|task| Owner::parse(&task.record.principal).project.to_owned()))
    }

    pub(crate) async fn expect(&self, task: TaskId) -> Result<(), Reason> {
        WRITERS.store(self.records(), &task, &Writer { submitted_ms: now_ms(), result: None }).await.map_err(failed)
    }

    pub(crate) fn awaits(&self, task: TaskId) -> Result<bool, Reason> {
        Ok(self.unreconciled_restore()?.is_some() || WRITERS.contains(self.records(), &task).map_err(failed)?)
    }

    /// Adds the outputs of the tasks that have succeeded to the catalogue. Returns those whose provider did not respond.
    pub(crate) async fn settle(&self) -> Result<Vec<Written>, Reason> {
        let _lock = self.outputs_lock.lock().await;
        let writers: Vec<(TaskId, Writer)> = WRITERS.rows(self.records()).collect::<Result<_, _>>().map_err(failed)?;
        let mut waiting = Vec::new();
        for (task, mut writer) in writers {
            if writer.result.is_none() {
                let state = self.parts.negotiation.read_model().task(task).map_err(failed)?.map(|it| it.summary.state);
                let is_over = state.map_or(now_ms() > writer.submitted_ms + REFUSED_AFTER_MS, TaskState::is_ended);
                if !is_over {
                    continue;
                }
                writer.result = if state == Some(TaskState::Succeeded) { self.written_by(task)? } else { None };
                let kept = writer.result.is_some().then_some(&writer);
                WRITERS.write(self.records(), &task, kept).await.map_err(failed)?;
            }
            waiting.extend(self.claim_all(task, writer).await?);
        }
        Ok(waiting)
    }

    fn written_by(&self, task: TaskId) -> Result<Option<Written>, Reason> {
        let Some((entry, spec)) = self.tasks()?.task_with_document(task).map_err(failed)? else { return Ok(None) };
        let Some(binding) = &entry.custody.binding else { return Ok(None) };
        let Restrictions { residency, classifications } = self.tasks()?.result_restrictions(task).map_err(failed)?;
        let outputs = spec.job.dataset_outputs.iter();
        let outputs = outputs.filter_map(|it| Some((it.index as u32, it.to.parse::<DatasetRef>().ok()?.name)));
        let owner = Owner::parse(&entry.record.principal);
        Ok(Some(Written {
            provider: binding.provider,
            fence: binding.fence,
            project: owner.project.to_owned(),
            user: owner.user.to_owned(),
            outputs: outputs.collect(),
            copies: copies_of(&spec),
            residency,
            classifications,
        }))
    }

    /// Returns what is left to claim.
    async fn claim_all(&self, task: TaskId, writer: Writer) -> Result<Option<Written>, Reason> {
        let Writer { submitted_ms, result: Some(mut written) } = writer else { return Ok(None) };
        while let Some((index, name)) = written.outputs.last().cloned() {
            let (id, provider) = (output_id(task, written.fence, index), written.provider);
            if !self.is_reachable(provider) {
                // Nothing can be claimed from a member that was expelled.
                if self.has_left(provider) {
                    WRITERS.remove(self.records(), &task).await.map_err(failed)?;
                    return Ok(None);
                }
                return Ok(Some(written));
            }
            let Ok(content) = self.parts.mesh.call(CLAIM, provider, &id).await else { return Ok(Some(written)) };
            written.outputs.pop();
            let (mut batch, _lock) = (RecordBatch::default(), self.catalogue_lock.lock().await);
            // An optional output may be missing.
            if content.is_some() {
                let version = Version {
                    residency: written.residency.clone(),
                    classifications: written.classifications.clone(),
                    stored_in: vec![provider],
                    copies: written.copies,
                    task: Some(task),
                    ..Version::new(id, content, &written.user)
                };
                let key = self.append(&mut batch, &written.project, &name, &version)?;
                self.buy(&mut batch, &key, id, provider);
            }
            let rest = Writer { submitted_ms, result: Some(written.clone()) };
            WRITERS.set(&mut batch, &task, (!written.outputs.is_empty()).then_some(&rest));
            self.records().commit(batch).await.map_err(failed)?;
            self.check_copies_in(provider);
        }
        Ok(None)
    }

    /// Fails if a newer version of a dataset than the catalogue's latest waits at an unreachable provider.
    pub(crate) async fn settle_latest(&self, project: &str, name: &str) -> Result<(), Reason> {
        let writes = |it: &Written| it.project == project && it.outputs.iter().any(|(_, to)| to == name);
        let Some(written) = self.settle().await?.into_iter().find(writes) else { return Ok(()) };
        let region = self.region(written.provider);
        let why =
            format!("the latest version of {name} is in {region}, which does not respond; wait, or name a version");
        Err(Reason::new(ReasonCode::PeerUnreachable, why))
    }

    /// Deletes old outputs that their home no longer wants, such as those of a run that was superseded.
    pub(crate) async fn drop_unclaimed(&self) -> Result<(), Reason> {
        let copies: Vec<_> = COPIES.rows(self.records()).collect::<Result<_, _>>().map_err(failed)?;
        for ((home, id), copy) in copies {
            if let Some(task) = copy.unclaimed.filter(|_| now_ms() > copy.made_ms + UNCLAIMED_MS)
                && matches!(self.parts.mesh.call(AWAITED, home, &task).await, Ok(false))
                // The home may have claimed it just before it responded.
                && COPIES.get(self.records(), &(home, id)).map_err(failed)?.is_some_and(|now| now.unclaimed.is_some())
                && gate::allows(Action::ExpireData)
            {
                self.drop_copy(home, id, copy.content).await?;
            }
        }
        Ok(())
    }
}
