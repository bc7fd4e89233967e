//! Describes the outputs of an ended task as a folder, so that they become a dataset without being copied.

use super::driver::stored_document;
use super::gather::{Part, PartKind};
use super::invalid;
use crate::service::datasets::ResultFolder;
use crate::service::names::Scope;
use crate::service::{TaskError, TaskService};
use adapter_files::folder::{ArchivePart, FilePart, Manifest};
use consensus_core::negotiation::TaskState;
use cpi::ids::{ContentDigest, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::TaskDocument;
use cpi::task::job::{DATASET_SCHEME, DatasetRef, TaskInput};
use node_api::access::Owner;
use node_api::places::Restrictions;
use node_artifacts::downloads::Receipt;
use node_artifacts::names::DOWNLOAD_WAIT;
use node_artifacts::reads;
use tokio::sync::{Mutex, MutexGuard};

/// Held by a request that may undo its promotions, so that it deletes no dataset which another has just begun to use.
static PROMOTING: Mutex<()> = Mutex::const_new(());

/// The datasets that checking a template is about to create. Dropping this keeps them.
#[derive(Default)]
pub struct Promotions {
    project: String,
    datasets: Vec<DatasetRef>,
    _turn: Option<MutexGuard<'static, ()>>,
}

impl TaskService {
    /// Stores a manifest of one output of a task, or of all if `output` is empty. It is not pinned. The task must have
    /// succeeded, unless the user accepts a result that `is_partial`.
    pub async fn result_folder(
        &self,
        owner: Owner<'_>,
        task: &str,
        output: &str,
        is_partial: bool,
    ) -> Result<ResultFolder, TaskError> {
        let id = self.resolve(task, Scope::of_owner(owner)).await?;
        let view = self.get(id)?;
        if view.ended_at.is_none() {
            return Err(invalid("from", format!("task {id} has not ended: it is {}", view.state)));
        }
        if view.state != TaskState::Succeeded.as_str() && !is_partial {
            let why = format!(
                "task {:?} ({id}) ended as {}, so its outputs may be incomplete: name a task that succeeded, or make a \
                 dataset of them with `causeway data put NAME task:{id}/{output} --partial`",
                view.name, view.state
            );
            return Err(invalid("from", why));
        }

        let input = TaskInput { path: "from".to_owned(), task: id.to_string(), output: output.to_owned() };
        self.check_declared(&input, &[])?;
        let mut parts = self.parts_of(id, &input, is_partial).await?;
        match parts.as_mut_slice() {
            [] => return Err(invalid("from", format!("task {id} returned no outputs"))),
            [Part { path, kind: PartKind::File { .. }, .. }] if *path == "." => {
                output.rsplit('/').next().unwrap_or_default().clone_into(path);
            }
            _ => {}
        }

        // A dataset lists its archives by their SHA-256.
        for part in parts.iter_mut().filter(|part| self.parts.store.is_named_by_manifest(&part.digest)) {
            let archive = self.parts.store.archive_within(part.digest, DOWNLOAD_WAIT).await;
            let archive = archive.map_err(|error| TaskError::Refused(reads::reason(&error)))?;
            let busy = || TaskError::Refused(Reason::new(ReasonCode::Busy, "preparing the output's archive"));
            part.digest = archive.ok_or_else(busy)?.digest;
        }

        let (digest, size_bytes) = match manifest_of(&parts) {
            Some(manifest) => {
                let stored = self.parts.store.put_bytes(manifest.to_bytes().into()).await?;
                (stored.digest, stored.size_bytes + parts.iter().map(|part| part.size_bytes).sum::<u64>())
            }
            None => self.gather(parts).await?,
        };

        let spec = stored_document(&self.document(id)?)?;
        let Restrictions { residency, classifications } = self.result_restrictions(id)?;
        let copies = crate::service::datasets::copies_of(&spec);
        Ok(ResultFolder {
            task: id,
            user: Owner::parse(&view.principal).user.to_owned(),
            digest,
            size_bytes,
            residency,
            classifications,
            copies,
        })
    }

    /// Records that the outputs which [`Self::result_folder`] described have become a dataset, and so may expire.
    pub async fn note_promoted(&self, id: TaskId, output: &str) -> Result<(), TaskError> {
        let input = TaskInput { path: "from".to_owned(), task: id.to_string(), output: output.to_owned() };
        let digests: Vec<_> = self.parts_of(id, &input, true).await?.iter().map(|part| part.digest).collect();

        let principal = self.get(id)?.principal;
        let receipt =
            Receipt { user: Owner::parse(&principal).user, ticket_task: None, at_ms: node_api::time::now_ms() };
        let noted = self.parts.store.note_received(self.read_model().records().records(), &digests, receipt).await;
        Ok(noted.map_err(crate::records::TaskRecordsError::from)?)
    }

    /// The task that an input names, and the dataset that the input becomes.
    async fn promoted_name(&self, owner: Owner<'_>, input: &TaskInput) -> Result<(TaskId, DatasetRef), TaskError> {
        // A full id still names the dataset once the task is forgotten.
        let id = match input.task.parse() {
            Ok(id) => id,
            Err(_) => self.resolve(&input.task, Scope::of_owner(owner)).await?,
        };

        let output = ContentDigest::of(input.output.trim_end_matches('/').as_bytes()).hex();
        let name = format!("result-{id}-{}", &output[..6]).to_lowercase();
        Ok((id, name.parse().map_err(|why: String| invalid("inputs", why))?))
    }

    /// Call this before [`Self::check_template`], and [`Self::undo_promotions`] if the request is refused at any step.
    pub async fn begin_promotions(&self, owner: Owner<'_>, spec: &TaskDocument) -> Promotions {
        let project = owner.project;
        if spec.job.task_inputs.is_empty() {
            return Promotions::default();
        }
        let turn = PROMOTING.lock().await;

        // The check reports an input that names nothing.
        let mut datasets = Vec::new();
        for input in &spec.job.task_inputs {
            let Ok((_, dataset)) = self.promoted_name(owner, input).await else { continue };
            let Ok(catalogue) = self.catalogue() else { continue };
            if matches!(catalogue.resolve(project, &dataset).await, Ok(None)) {
                datasets.push(dataset);
            }
        }
        Promotions { project: project.to_owned(), datasets, _turn: Some(turn) }
    }

    /// Deletes the datasets that were made for a refused request. The tasks keep their results.
    pub async fn undo_promotions(&self, promotions: Promotions) {
        let Ok(catalogue) = self.catalogue() else { return };
        for dataset in &promotions.datasets {
            if let Err(reason) = catalogue.remove(&promotions.project, dataset).await {
                tracing::warn!(%dataset, %reason, "failed to delete the dataset of a refused request");
            }
        }
    }

    /// Replaces the inputs that a template takes from other tasks by datasets, which do not expire.
    pub(crate) async fn promote_task_inputs(&self, owner: Owner<'_>, spec: &mut TaskDocument) -> Result<(), TaskError> {
        let project = owner.project;
        for input in std::mem::take(&mut spec.job.task_inputs) {
            let (id, dataset) = self.promoted_name(owner, &input).await?;

            let catalogue = self.catalogue()?;
            if catalogue.resolve(project, &dataset).await.map_err(TaskError::Refused)?.is_none() {
                let folder = self.result_folder(owner, &id.to_string(), &input.output, false).await?;
                catalogue.add_result(project, &dataset, folder).await.map_err(TaskError::Refused)?;
            }

            let entry = serde_json::json!({ "path": input.path, "from": format!("{DATASET_SCHEME}{}", dataset.name) });
            spec.job.datasets.push(serde_json::from_value(entry).map_err(std::io::Error::other)?);
        }
        Ok(())
    }
}

/// `None` if an archive belongs in a subfolder, which a manifest cannot express.
fn manifest_of(parts: &[Part]) -> Option<Manifest> {
    let mut archives = Vec::new();
    let mut files = Vec::new();
    for &Part { ref path, digest, size_bytes, kind } in parts {
        match kind {
            PartKind::Archive if path == "." => archives.push(ArchivePart { digest, size_bytes }),
            PartKind::Archive => return None,
            PartKind::File { executable } => {
                files.push(FilePart { path: path.clone(), digest, size_bytes, executable })
            }
        }
    }
    Some(Manifest::new(archives, files))
}
