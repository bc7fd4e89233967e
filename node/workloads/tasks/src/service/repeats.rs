//! Recognises a repeated submission whose files differ only in their times, as after a fresh checkout.

use super::TaskService;
use cpi::ids::TaskId;
use cpi::task::job::TaskDocument;

/// Undoes the pinning of the datasets of `earlier`, where `spec` could have led to it.
fn unpin_like(earlier: &mut TaskDocument, spec: &TaskDocument) {
    for (stored, written) in earlier.job.datasets.iter_mut().zip(&spec.job.datasets) {
        stored.pinned = None;
        if stored.from.split('@').next() == Some(written.from.trim_end_matches("@latest")) {
            stored.from.clone_from(&written.from);
        }
    }
    if !spec.job.dataset_outputs.is_empty() {
        earlier.placement.residency.retain(|_| !spec.placement.residency.is_empty());
        earlier.placement.classification.take_if(|_| spec.placement.classification.is_none());
    }
}

impl TaskService {
    /// Whether `spec` is the document of `task`, apart from their file indexes and what was pinned at submission.
    pub(super) fn repeats(&self, task: TaskId, spec: &TaskDocument) -> bool {
        let without_index = |mut spec: TaskDocument| {
            spec.job.folders.pop_if(|folder| self.parts.store.is_file_index(folder));
            spec.job.notify = None;
            spec.job.unpin_models_and_volumes();
            serde_json::to_value(spec).ok()
        };
        let earlier = self.document(task).ok().and_then(|document| serde_json::from_slice(&document).ok());
        earlier.is_some_and(|mut earlier: TaskDocument| {
            super::environments::attachment::detach(&mut earlier);
            unpin_like(&mut earlier, spec);
            without_index(earlier) == without_index(spec.clone())
        })
    }
}
