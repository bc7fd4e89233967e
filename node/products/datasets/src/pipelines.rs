//! Versions that the home makes from stored files: the merged outputs of an array, and the latest version with one folder
//! added or replaced.

use crate::catalogue::{Entry, reference};
use crate::rows::{Content, ORDERS, OUTPUTS_BY_FILE, StoredCopy, Version};
use crate::{Datasets, failed, id_of};
use consensus_store::RecordBatch;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{DATASET_SCHEME, DatasetRef, FolderInput};
use node_api::problem::{ApiError, Code};
use node_artifacts::projects::ProjectArtifacts;
use node_artifacts::trees::{StoredFolder, Tree, TreeEntry, TreeError};
use node_tasks::service::datasets::MergedOutputs;
use node_telemetry::spawn::spawn_blocking;

/// Where new content goes in a dataset.
#[derive(Debug, Clone)]
pub(crate) struct Placement {
    pub path: String,
    /// The content is one file, which gets the path itself.
    pub as_file: bool,
}

/// Stores `base` with `added` in place of what it has at the placement's path. Blocking.
fn place(
    artifacts: &ProjectArtifacts,
    base: Option<&FolderInput>,
    added: &FolderInput,
    Placement { path, as_file }: &Placement,
) -> Result<StoredFolder, TreeError> {
    let mut tree = base.map_or_else(|| Ok(Tree::default()), |base| artifacts.read_tree(base))?;
    let added = artifacts.read_tree(added)?;

    let placed = match Vec::from_iter(added.files())[..] {
        _ if !as_file => tree.replace(path, &added),
        [(_, file)] => {
            tree.remove(path);
            tree.insert(path, TreeEntry::File(*file))
        }
        _ => Err(TreeError::Entry { path: path.clone(), problem: "can take only one file" }),
    };
    placed.map_err(|error| match error {
        TreeError::Clash { path } => TreeError::Entry { path, problem: "is not a folder in the latest version" },
        other => other,
    })?;
    artifacts.write_tree(&tree)
}

impl Datasets {
    /// The folder of a version that this region stores. Otherwise it fails with `busy`, and orders a copy for `buyer`.
    pub(crate) async fn stored_folder(&self, entry: &Entry, buyer: Option<&str>) -> Result<FolderInput, Reason> {
        let (key, version) = entry;
        let name = reference(key);
        let Some(content) = version.content else {
            let why = format!("{name} is a folder of the site, which can be used only as a whole");
            return Err(Reason::new(ReasonCode::InvalidTask, why));
        };

        self.check_loan(key, version)?;
        if let Some(user) = buyer {
            self.confirm_read(entry, user, 0).await?;
        }

        if version.stored_in.contains(&self.me) {
            return Ok(content.as_folder(&name));
        }
        if version.stored_in.iter().all(|member| self.has_left(*member)) {
            return Err(Reason::new(ReasonCode::InputLost, format!("no region has a whole copy of {name} any more")));
        }

        let order = ORDERS.get(self.records(), &(version.id, self.me)).map_err(failed)?;
        let is_ordered = order.as_ref().is_some_and(|order| order.failure.is_none());
        if !is_ordered && buyer.is_some() {
            let ordered = self.place_order(entry, self.me, None, buyer).await;
            ordered.map_err(|error| Reason::new(ReasonCode::PolicyRefused, error.detail))?;
        }

        let here = self.region(self.me);
        let failure = order.and_then(|order| order.failure).map(|why| format!(" (the last attempt failed: {why})"));
        let why = format!(
            "{name} must first be copied to {here}{}; `causeway data copy {name} --to {here}` waits for that",
            failure.unwrap_or_default()
        );
        Err(Reason::new(ReasonCode::Busy, why))
    }

    /// The entries of a version that this region stores.
    pub(crate) async fn tree_of(&self, entry: &Entry) -> Result<Tree, ApiError> {
        let folder = self.stored_folder(entry, None).await?;
        let artifacts = self.uploads();
        Ok(spawn_blocking(move || artifacts.read_tree(&folder)).await.map_err(failed)??)
    }

    /// Turns `added` into the whole next version: `base` with that content at the placement's path. It keeps the
    /// restrictions of both.
    pub(crate) async fn placed_in(
        &self,
        base: Option<&Entry>,
        mut added: Version,
        placement: &Placement,
    ) -> Result<Version, ApiError> {
        let mut base_folder = None;
        if let Some(entry) = base {
            // The new version would keep the files after the share has ended.
            if entry.1.loan.is_some() {
                let why = format!(
                    "{} belongs to another region's project, so nothing can be added to it",
                    reference(&entry.0)
                );
                return Err(ApiError::new(Code::Conflict, why));
            }

            let both = added.restrictions().and(&entry.1.restrictions());
            added.restrict_to(both.map_err(|conflict| ApiError::new(Code::Conflict, conflict.to_string()))?);
            base_folder = Some(self.stored_folder(entry, Some(&added.created_by)).await?);
        }

        let no_content = || ApiError::new(Code::Conflict, "a folder of the site cannot be a part of a dataset");
        let folder = added.content.ok_or_else(no_content)?.as_folder(&placement.path);

        let artifacts = self.uploads();
        let placement = placement.clone();
        let step = move || place(&artifacts, base_folder.as_ref(), &folder, &placement);
        let StoredFolder { digest, size_bytes, files } = spawn_blocking(step).await.map_err(failed)??;

        // No one task's recipe makes the whole version.
        Ok(Version { content: Some(Content { digest, size_bytes }), files: Some(files), task: None, ..added })
    }

    /// Adds the merged outputs of an array as the next version, even if they equal the latest: the array's chain reads
    /// the version that it wrote.
    pub(crate) async fn add_outputs(
        &self,
        project: &str,
        dataset: &DatasetRef,
        MergedOutputs { folder, files, by_file }: MergedOutputs,
    ) -> Result<(), Reason> {
        let content = Content { digest: folder.digest, size_bytes: folder.size_bytes };

        // After a crash, the same id finds the copy that was recorded before it.
        let id = id_of(&format!("merged outputs {} {dataset} {}", folder.task, content.digest));
        let mut version = Version { id, files: Some(files), ..Version::of_result(folder) };

        let refused = |error: ApiError| Reason::new(ReasonCode::PolicyRefused, error.detail);
        self.check_admits(&dataset.name, &version, self.me).map_err(refused)?;

        let _lock = self.catalogue_lock.lock().await;
        let copy = StoredCopy::new(content, format!("{DATASET_SCHEME}{dataset}"), Some(project.to_owned()));
        if !self.add_copy(self.me, id, copy).await? {
            return Err(Reason::new(ReasonCode::InputLost, "a part of the merged outputs is no longer stored"));
        }
        version.note_stored(self.me);

        let mut batch = RecordBatch::default();
        let key = self.append(&mut batch, project, &dataset.name, &version)?;
        OUTPUTS_BY_FILE.set(&mut batch, &id, by_file.as_ref());
        self.records().commit(batch).await.map_err(failed)?;

        self.check_new_version(&key, id);
        Ok(())
    }
}
