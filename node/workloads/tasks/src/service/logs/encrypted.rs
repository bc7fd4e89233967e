//! The logs of a task at a custodian that cannot read them. It passes the provider's frames on to the ticket's holder.

use crate::service::{TaskError, TaskService};
use adapter_contract::contract::{LogStream, RunKey};
use cpi::ids::TaskId;
use node_api::problem::{ApiError, Code};
use node_api::tasks::LogEvent;
use node_runs::logs::ReadLogError;

const READ_BYTES: usize = 128 << 10;

impl TaskService {
    pub(super) fn is_outline(&self, id: TaskId) -> bool {
        self.read_model().task(id).ok().flatten().is_some_and(|task| task.record.admission.privacy.is_outline())
    }

    /// Fails if this node has the task's logs only encrypted.
    pub(crate) fn check_logs_are_plain(&self, id: TaskId) -> Result<(), ApiError> {
        if !self.is_outline(id) {
            return Ok(());
        }

        let origin = self.parts.members.region(self.find(id)?.custody.origin);
        let detail = format!("this region is a custodian of the task, and has its logs only encrypted; ask {origin}");
        Err(ApiError::new(Code::Conflict, detail)
            .hint("`causeway task logs` decrypts them with the task's ticket, if that has the permissions `logs` and `outputs`."))
    }

    /// Reads the next frame of the active run's log. It is empty if there is nothing new, or no such run.
    pub(crate) async fn encrypted_log(&self, id: TaskId, stream: LogStream, offset: u64) -> Result<LogEvent, ApiError> {
        if !self.is_outline(id) {
            return Err(ApiError::new(Code::Conflict, "this region can read the task's logs").hint("Use `/logs`."));
        }

        let parts = &self.parts;
        let mut event =
            LogEvent { offset, base64: String::new(), region: parts.members.region(parts.mesh.me()), fence: None };
        let Some(binding) = self.find(id)?.custody.binding.clone() else { return Ok(event) };
        event.region = parts.members.region(binding.provider);
        event.fence = Some(binding.fence.to_string());

        let run = RunKey { task: id, fence: binding.fence };
        match parts.logs.read(&parts.mesh, binding.provider, run, stream, offset, READ_BYTES, 0).await {
            Ok(chunk) => {
                event.offset = chunk.offset.max(offset);
                event.base64 = data_encoding::BASE64.encode(&chunk.bytes);
            }
            // The provider does not know the run yet, or no longer does.
            Err(ReadLogError::Refused(_)) => {}
            Err(error) => return Err(TaskError::from(error).into()),
        }
        Ok(event)
    }
}
