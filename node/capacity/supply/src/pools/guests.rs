//! Lists and evicts the runs of other regions' tasks in this region's pools.

use super::{PoolService, phase_name};
use consensus_core::negotiation::{Input, LeasePhase};
use cpi::ids::TaskId;
use node_api::pools::GuestView;
use node_api::problem::{ApiError, Code, FieldError};

/// Maximum length of an eviction's reason. With the region's name, it must fit a reason's detail.
const REASON_CHARS_MAX: usize = 300;

impl PoolService {
    /// Lists the guests' runs that have not ended, in all pools or in `pool`.
    pub async fn guests(&self, pool: Option<&str>) -> Result<Vec<GuestView>, ApiError> {
        if let Some(pool) = pool {
            self.own(pool).await?;
        }
        let mut runs = self.negotiation.runs().await?;
        runs.retain(|run| run.origin != self.me && run.phase != LeasePhase::Ended);
        runs.retain(|run| pool.is_none_or(|pool| run.pool == pool));
        let views = runs.into_iter().map(|run| GuestView {
            task: run.attempt.task.to_string(),
            fence: run.attempt.fence.to_string(),
            origin: self.members.region(run.origin),
            pool: run.pool,
            phase: phase_name(run.phase).to_owned(),
            class: run.class,
            server: run.server,
            quantity: run.quantity.into(),
        });
        Ok(views.collect())
    }

    /// Starts evicting a guest's run, and returns the run as it was. The run ends within its backend's grace period.
    pub async fn evict(&self, task: TaskId, why: String) -> Result<GuestView, ApiError> {
        if why.chars().count() > REASON_CHARS_MAX || why.chars().any(char::is_control) {
            let message = format!("expected at most {REASON_CHARS_MAX} characters, and no control characters");
            return Err(ApiError::field(FieldError::new("reason", message)));
        }
        let id = task.to_string();
        let Some(guest) = self.guests(None).await?.into_iter().rfind(|guest| guest.task == id) else {
            let hint =
                "`causeway pool guests` lists the guests. Stop this region's own tasks with `causeway task cancel`.";
            return Err(ApiError::new(Code::NotFound, format!("task {id} is not a guest in this region")).hint(hint));
        };

        let stored = self.negotiation.read_model().records().store_eviction(task, &why).await;
        stored.map_err(|error| ApiError::new(Code::DiskFull, format!("failed to store the eviction: {error}")))?;
        self.negotiation.feed(Input::Evict { task, why }).await?;
        Ok(guest)
    }
}
