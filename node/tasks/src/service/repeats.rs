//! Recognises a repeated submission whose files differ only in their times, as after a fresh checkout.

use super::TaskService;
use cpi::ids::TaskId;
use cpi::task::job::TaskDocument;

impl TaskService {
    /// Whether `spec` is the document of `task`, apart from their file indexes.
    pub(super) fn repeats(&self, task: TaskId, spec: &TaskDocument) -> bool {
        let without_index = |mut spec: TaskDocument| {
            spec.job.folders.pop_if(|folder| self.parts.store.is_file_index(folder));
            spec.job.notify = None;
            spec.job.unpin_models_and_volumes();
            serde_json::to_value(spec).ok()
        };
        let earlier = self.document(task).ok().and_then(|document| serde_json::from_slice(&document).ok());
        earlier.is_some_and(|earlier| without_index(earlier) == without_index(spec.clone()))
    }
}
