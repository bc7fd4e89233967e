//! Folders that outlive a run, such as datasets. Each kind has a [`FolderSource`], which decides what a run may have.

use crate::channel::RunLease;
use crate::job::Done;
use adapter_contract::contract::{Adapter, RunInput, RunKey, RunRequest};
use adapter_contract::job::{FolderParts, RunArchive, RunMount, RunOptions};
use async_trait::async_trait;
use consensus_core::negotiation::RunOutcome;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::is_run_path;
use cpi::task::job::TaskDocument;
use node_artifacts::{ArtifactStore, PinOwner, PutError};
use node_telemetry::spawn::spawn_blocking;
use std::io;
use std::sync::Arc;
use tokio::sync::mpsc;

/// A run whose folders are being staged.
#[derive(Clone)]
pub struct StagingRun {
    /// Its lease.
    pub lease: RunLease,
    /// Its document, which comes from the origin and is not trusted.
    pub spec: Arc<TaskDocument>,
    /// Its backend.
    pub adapter: Arc<dyn Adapter>,
    pub(crate) done: mpsc::UnboundedSender<Done>,
}

impl StagingRun {
    /// A run whose reports are dropped, for the tests of a [`FolderSource`].
    pub fn without_executor(lease: RunLease, spec: Arc<TaskDocument>, adapter: Arc<dyn Adapter>) -> Self {
        Self { lease, spec, adapter, done: mpsc::unbounded_channel().0 }
    }

    /// Adds a line to the task's history.
    pub fn report(&self, text: String) {
        let _ = self.done.send(Done::Progress(self.lease.key, text));
    }
}

/// How a run gets a folder.
#[derive(Debug, Clone)]
pub enum Delivery {
    /// Without a copy.
    Mount(RunMount),
    /// As a copy of its own.
    Copy {
        /// Relative path in the run's folder.
        path: String,
        /// The contents.
        parts: FolderParts,
    },
}

/// Provides one kind of folder to runs.
#[async_trait]
pub trait FolderSource: Send + Sync {
    /// Whether a task has such folders.
    fn is_used_by(&self, spec: &TaskDocument) -> bool;

    /// Prepares a run's folders before it starts, and again after a restart. The future is dropped if the run is cancelled.
    async fn stage(&self, run: &StagingRun) -> Result<Vec<Delivery>, Reason>;

    /// Takes the stored outputs that stay in this region out of a run's outcome. Durable on return; may be repeated.
    async fn keep_outputs(&self, _lease: &RunLease, _spec: &TaskDocument, _outcome: &mut RunOutcome) -> io::Result<()> {
        Ok(())
    }

    /// How many of its folders exist only on the disk of this worker.
    fn kept_on(&self, _worker: &str) -> usize {
        0
    }

    /// Called for every run once it is gone from its backend.
    async fn release(&self, _key: RunKey) {}
}

/// The sources that may keep outputs of an ended run.
pub(crate) struct Keepers {
    pub sources: Vec<Arc<dyn FolderSource>>,
    pub lease: RunLease,
    pub spec: Arc<TaskDocument>,
}

impl Keepers {
    /// Returns `outcome` without the outputs that stay in this region.
    pub async fn keep(&self, mut outcome: RunOutcome) -> Result<RunOutcome, PutError> {
        for source in &self.sources {
            source.keep_outputs(&self.lease, &self.spec, &mut outcome).await.map_err(PutError::disk)?;
        }
        Ok(outcome)
    }
}

/// Stages the folders of a run, and passes them to the executor.
pub(crate) async fn stage(
    sources: &[Arc<dyn FolderSource>],
    run: &StagingRun,
    store: &ArtifactStore,
) -> Result<(), Reason> {
    let (key, store, mut all) = (run.lease.key, store.clone(), Vec::new());
    if sources.is_empty() {
        return Ok(());
    }
    // Without the mark, a restart only places the task again.
    let mark = move || store.pin(PinOwner::Run(key), [], []).and_then(|()| store.mark_unsubmitted(key));
    let _ = spawn_blocking(mark).await;
    for source in sources {
        all.extend(source.stage(run).await?);
    }
    for Delivery::Mount(RunMount { path, .. }) | Delivery::Copy { path, .. } in &all {
        if !is_run_path(path) {
            return Err(Reason::new(ReasonCode::UnsafePath, format!("input {path:?}")));
        }
    }
    let _ = run.done.send(Done::Folders(key, all));
    Ok(())
}

/// Adds staged folders to a submission.
pub(crate) fn add(folders: &[Delivery], request: &mut RunRequest, options: &mut RunOptions) {
    for (number, folder) in folders.iter().enumerate() {
        match folder {
            Delivery::Mount(mount) => options.mounts.push(mount.clone()),
            Delivery::Copy { path, parts } => {
                // The files belong to the cache.
                options.inputs_are_disposable = false;
                let file = |file: &RunInput| RunInput { path: format!("{path}/{}", file.path), ..file.clone() };
                request.inputs.extend(parts.files.iter().map(file));
                for archive in &parts.archives {
                    let input = format!(".causeway/folder-{number}-{}", archive.path);
                    request.inputs.push(RunInput { path: input.clone(), ..archive.clone() });
                    options.archives.push(RunArchive { input, into: path.clone() });
                }
            }
        }
    }
}
