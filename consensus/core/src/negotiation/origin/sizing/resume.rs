//! Counts what a resume needs. Every server of a gang restores the whole checkpoint, which may be many times the
//! `storage` in which one rank wrote its shard.

use super::with_bases;
use crate::negotiation::Negotiator;
use crate::negotiation::need::VariantNeed;
use crate::negotiation::origin::{Origin, ranking_request};
use consensus_base::time::Now;
use cpi::ids::TaskId;

impl Origin {
    /// Raises the storage that a task asks for to the size of its checkpoint. If no server offers that much, it asks
    /// for what it did before: a disk may be larger than its offer, and its ledger decides.
    pub(super) fn add_storage_for_resume(&mut self, now: Now, id: TaskId) {
        let Some(task) = self.tasks.get(&id) else { return };
        let Some(bytes) = task.custody.facts.resume_bytes else { return };
        let request = ranking_request(&self.directory, &self.config, self.me, task, now, false);
        let project = &self.projects.all[task.charge.project];

        let base_of = |way: &VariantNeed| {
            // Billing derives the size of scratch volumes from the document's `storage`.
            if way.base.storage_bytes >= bytes || way.volume_bytes > 0 {
                return way.base;
            }

            let mut larger = way.clone();
            larger.base.storage_bytes = bytes;
            let classes =
                self.suitable(&request, (&larger, task.features), Some(project), |(_, why)| why.code.is_retryable());
            let is_offered = classes.iter().any(|it| it.class.per_server.storage_bytes >= bytes);
            if is_offered { larger.base } else { way.base }
        };
        let need = with_bases(&task.need, task.need.variants.iter().map(base_of));

        if let Some(task) = self.tasks.get_mut(&id) {
            task.set_need(need);
        }
    }
}

impl Negotiator {
    /// Notes what each server of a held task needs to restore its latest checkpoint. The task's next write includes it.
    pub fn note_resume_bytes(&mut self, id: TaskId, bytes: u64) {
        if let Some(task) = self.origin.tasks.get_mut(&id) {
            task.custody.facts_mut().resume_bytes = Some(bytes);
        }
    }
}
