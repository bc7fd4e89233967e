//! After a restore, fetches the inputs of running tasks back from their providers. No custodian has those of a service's
//! replica or of another `local` task, and the next run needs them.

use super::TaskService;
use super::inputs::{InputArtifact, named_inputs};
use consensus_core::negotiation::{FileRef, LeasePhase};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::ReasonCode;
use node_mesh::Endpoint;
use node_storage::restore;
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;
use std::time::Duration;

/// Lets the caller fetch the inputs of its task's run.
const RETURN_INPUTS: Endpoint<TaskId, ()> = Endpoint::new("restore.inputs");
/// The delay between attempts doubles within these bounds.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(300);

type Failure = Box<dyn std::error::Error + Send + Sync>;

impl TaskService {
    /// Returns inputs to the origins that ask for them.
    pub fn serve_restored_origins(self: &Arc<Self>) {
        self.parts.mesh.serve(RETURN_INPUTS, self.clone(), |this, from, task| async move {
            let returned = spawn_blocking(move || this.return_inputs(from, task)).await;
            returned.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
        });
    }

    fn return_inputs(&self, origin: MemberId, task: TaskId) -> Result<(), Failure> {
        for lease in self.read_model().records().leases_of(task)? {
            let run = cpi::run::RunId { task, fence: lease.fence() };
            let has_started = lease.phase == LeasePhase::Started && !self.parts.store.is_unsubmitted(run);
            if has_started && (lease.origin == origin || lease.custodians.first() == Some(&origin)) {
                self.parts.store.return_inputs(run, origin)?;
            }
        }
        Ok(())
    }

    /// Returns once no provider has any more to return. It does nothing on a node that was never restored.
    pub async fn recover_inputs(self: Arc<Self>) {
        if !matches!(restore::last(self.read_model().records().records()), Ok(Some(_))) {
            return;
        }

        let mut tasks = self.read_model().ids_before(|state| !state.is_ended(), None, usize::MAX);
        let mut delay = RETRY_MIN;
        while !tasks.is_empty() {
            for task in std::mem::take(&mut tasks) {
                tokio::task::coop::consume_budget().await;
                if let Err(error) = self.recover_inputs_of(task).await {
                    tracing::debug!(task_id = %task, %error, "failed to recover a task's inputs; will retry");
                    tasks.push(task);
                }
            }
            tokio::time::sleep(delay).await;
            delay = (2 * delay).min(RETRY_MAX);
        }
    }

    async fn recover_inputs_of(&self, id: TaskId) -> Result<(), Failure> {
        let Some((task, spec)) = self.task_with_document(id)? else { return Ok(()) };
        let Some(provider) = task.custody.binding.as_ref().map(|binding| binding.provider) else { return Ok(()) };
        if task.custody.end.is_some() || provider == self.parts.mesh.me() || self.find_inputs(&spec).is_ok() {
            return Ok(());
        }

        self.parts.mesh.call(RETURN_INPUTS, provider, &id).await?;

        // The manifests of folders name their parts.
        let bytes_max = task.record.need.input_bytes;
        if self.fetch_inputs(id, provider, &named_inputs(&spec), bytes_max).await? {
            let parts = self.folder_parts(&spec)?;
            self.fetch_inputs(id, provider, &parts, bytes_max).await?;
        }
        Ok(())
    }

    /// Returns false if the provider does not have them.
    async fn fetch_inputs(
        &self,
        task: TaskId,
        provider: MemberId,
        inputs: &[InputArtifact<'_>],
        bytes_max: u64,
    ) -> Result<bool, Failure> {
        for input in inputs {
            let size_bytes = input.size_bytes.unwrap_or(bytes_max);
            let file = FileRef { path: input.path.to_owned(), digest: input.digest, size_bytes };
            match self.parts.arrivals.fetcher.fetch_results(task, provider, vec![file]).await {
                Ok(_) => {}
                Err(reason) if reason.code == ReasonCode::RunLost => return Ok(false),
                Err(reason) => return Err(reason.to_string().into()),
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
golden::calls!(RETURN_INPUTS);
