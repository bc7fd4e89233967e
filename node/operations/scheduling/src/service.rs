//! Changes the policy: checks the revision, applies the change to the running node, and stores it.

use crate::store::StoredPolicy;
use consensus_base::shared::Shared;
use consensus_core::negotiation::Input;
use node_api::problem::{ApiError, Code};
use node_api::scheduling::{SchedulingPolicy, SchedulingView};
use node_http::audited;
use node_membership::known::KnownMembers;
use node_tasks::negotiation::NegotiationHandle;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Mutex;

/// The running parts that follow the policy.
pub struct SchedulingParts {
    /// The negotiator, which started with [`StoredPolicy::config`].
    pub negotiation: NegotiationHandle,
    /// The executor's limit on a run's inputs.
    pub input_bytes_max: Arc<AtomicU64>,
    /// The current members.
    pub members: KnownMembers,
}

/// The service behind the routes. Cheap to clone.
#[derive(Clone)]
pub struct Scheduling {
    pub(crate) parts: Shared<SchedulingParts>,
    pub(crate) stored: Arc<Mutex<StoredPolicy>>,
}

pub(crate) fn internal(error: impl ToString) -> ApiError {
    ApiError::new(Code::Internal, error.to_string())
}

impl Scheduling {
    /// Creates the service.
    pub fn new(stored: StoredPolicy, parts: SchedulingParts) -> Self {
        Self { parts: Shared::new(parts), stored: Arc::new(Mutex::new(stored)) }
    }

    pub(crate) async fn view(&self) -> SchedulingView {
        self.stored.lock().await.view()
    }

    /// Replaces the policy, with the configured one if `policy` is `None`. The change is in effect and on disk on return.
    pub(crate) async fn set(
        &self,
        user: &str,
        revision: u64,
        policy: Option<SchedulingPolicy>,
    ) -> Result<SchedulingView, ApiError> {
        let mut stored = Arc::clone(&self.stored).lock_owned().await;
        let before = stored.view();
        let policy = policy.unwrap_or(before.configured);
        let revised = stored.revised(&policy, user)?;
        if revision != before.revision {
            let detail = format!("the policy is at revision {}, not {revision}", before.revision);
            return Err(ApiError::new(Code::Conflict, detail).hint("Read the policy again, and repeat your change."));
        }
        audited::note("changed", policy.differences(&before.policy));
        let parts = self.parts.clone();
        // Spawned, so that a caller who disconnects cannot leave the change stored but not applied.
        let change = tokio::spawn(async move {
            let failed = |error| ApiError::new(Code::DiskFull, format!("failed to store the policy: {error}"));
            revised.store().await.map_err(failed)?;
            *stored = revised;
            parts.negotiation.feed(Input::Policy(Box::new(stored.for_negotiator()))).await?;
            parts.input_bytes_max.store(policy.input_bytes_max, Ordering::Relaxed);
            // Submissions have a queue of their own, and must not overtake the input.
            parts.negotiation.inspect(|_| ()).await?;
            Ok::<_, ApiError>(stored.view())
        });
        change.await.map_err(internal)?
    }
}
