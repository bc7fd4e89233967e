//! Keeps the projects' stored bytes up to date: adds results as tasks end, and recounts to notice what has expired.

use crate::negotiation::{TaskEntry, TaskReadModel};
use crate::records::TaskRecordsError;
use consensus_core::negotiation::EventKind;
use node_api::access::Owner;
use node_artifacts::ArtifactStore;
use node_artifacts::projects::ProjectArtifacts;
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Notify, OnceCell};

/// Interval between recounts. Expired artifacts are deleted at the same interval.
const RECOUNT_EVERY: Duration = Duration::from_secs(600);
/// Minimum pause between recounts, if events were missed.
const RECOUNT_PAUSE: Duration = Duration::from_secs(30);

pub(super) struct Counter {
    read_model: Arc<TaskReadModel>,
    store: ArtifactStore,
    uploads: ProjectArtifacts,
    counted: OnceCell<()>,
}

/// The project of a task that was submitted to this node.
fn project_of<'a>(read_model: &TaskReadModel, task: &'a TaskEntry) -> Option<&'a str> {
    (!read_model.is_kept(task.record.task)).then(|| Owner::parse(&task.record.principal).project)
}

impl Counter {
    pub fn new(read_model: Arc<TaskReadModel>, store: ArtifactStore, uploads: ProjectArtifacts) -> Self {
        Self { read_model, store, uploads, counted: OnceCell::new() }
    }

    /// Returns once the first count is complete.
    pub async fn count_once(&self) {
        self.counted.get_or_init(|| self.recount()).await;
    }

    async fn recount(&self) {
        let (read_model, store, uploads) = (Arc::clone(&self.read_model), self.store.clone(), self.uploads.clone());
        let counted = spawn_blocking(move || {
            store.project_bytes().recount(|| {
                uploads.count_uploads()?;
                for id in store.tasks_pinned_before(u64::MAX) {
                    let of_deferred = || read_model.deferred().read(id, |task| task.row.principal.as_str().into());
                    if let Some(principal) = read_model.principal(id).or_else(of_deferred) {
                        store.count_task(id, Owner::parse(&principal).project);
                    }
                }
                Ok::<_, TaskRecordsError>(())
            })
        });
        if let Ok(Err(error)) = counted.await {
            tracing::warn!(%error, "failed to count the bytes that projects store");
        }
    }

    /// Follows the tasks' ends and recounts periodically. Never returns.
    pub async fn follow(&self) {
        let (mut events, missed) = (self.read_model.watch(), Notify::new());
        let add_results = async {
            loop {
                match events.recv().await {
                    Ok((_, event)) if event.kind == EventKind::Ended => {
                        if let Ok(Some(task)) = self.read_model.task(event.task) {
                            self.add_results(&task);
                        }
                    }
                    Ok(_) => {}
                    Err(RecvError::Lagged(_)) => missed.notify_one(),
                    Err(RecvError::Closed) => return,
                }
            }
        };
        let recount = async {
            self.count_once().await;
            loop {
                tokio::time::sleep(RECOUNT_PAUSE).await;
                let _ = tokio::time::timeout(RECOUNT_EVERY - RECOUNT_PAUSE, missed.notified()).await;
                self.recount().await;
            }
        };
        futures::future::join(add_results, recount).await;
    }

    fn add_results(&self, task: &TaskEntry) {
        let Some(project) = project_of(&self.read_model, task) else { return };
        if self.store.is_deleted(task.record.task) {
            return;
        }
        let outcome = task.custody.end.iter().filter_map(|end| end.outcome.as_ref());
        let earlier = task.past_runs.iter().flat_map(|run| run.logs.iter().flatten());
        for file in outcome.flat_map(|outcome| outcome.outputs.iter().chain(&outcome.logs)).chain(earlier) {
            self.store.count_for(project, file.digest);
        }
    }
}
