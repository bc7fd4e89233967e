//! Combines the outputs of an ended gang's workers in the background.

use crate::workers::Workers;
use adapter_contract::contract::{RunEnd, RunEvent, RunKey, RunState};
use adapter_files::outputs::gang::combine;
use node_telemetry::spawn::spawn_blocking;
use std::sync::{Arc, OnceLock};

impl Workers {
    /// The gang's result `end`, with the outputs of all `ranks`. `None` while they are being combined; an event follows.
    pub(super) fn with_all_outputs(
        &self,
        key: RunKey,
        names: &[String],
        end: RunEnd,
        ranks: &[Option<&RunEnd>],
    ) -> Option<RunEnd> {
        let ranks: Vec<Option<RunEnd>> = ranks.iter().map(|end| end.cloned()).collect();
        let has_parts = ranks.iter().skip(1).flatten().any(|end| !end.outputs.is_empty());
        let worker = names.iter().find_map(|name| self.get(name)).filter(|_| has_parts);
        let Some(folder) = worker.map(|worker| worker.adapter.files_folder(&key)) else {
            return Some(self.with_gang(key, |gang| gang.end.get_or_insert(end).clone()));
        };
        let events = self.worker_events.clone();
        self.with_gang(key, |gang| {
            match gang.combined.as_ref().map(|result| result.get().cloned()) {
                Some(Some(Some(end))) => return Some(gang.end.get_or_insert(end).clone()),
                Some(None) => return None,
                // It has not begun, or has failed.
                None | Some(Some(None)) => {}
            }
            let result = Arc::clone(gang.combined.insert(Arc::new(OnceLock::new())));
            spawn_blocking(move || {
                let end = combine(end, &ranks, &folder).inspect_err(|error| {
                    tracing::warn!(task_id = %key.task, %error, "failed to combine the outputs of a gang; will retry");
                });
                if result.get_or_init(|| end.ok()).is_some() {
                    let _ = events.send(RunEvent { key, state: RunState::Running });
                }
            });
            None
        })
    }
}
