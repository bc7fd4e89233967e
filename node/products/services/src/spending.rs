//! What a service costs each day at its most replicas, and the approval of a change that raises that.

use crate::Services;
use crate::service::{Key, absent, failed, name_of};
use cpi::task::TaskDocument;
use node_api::access::Owner;
use node_api::problem::ApiError;
use node_api::spending::{EstimateView, SpendKind};
use node_tasks::service::TaskError;
use node_tasks::spending::{Reservation, Spend};

impl Services {
    /// The task of a version, by default the current one, and the most replicas that the service may have now.
    pub(crate) async fn stored_task(
        &self,
        key: &Key,
        version: Option<u32>,
    ) -> Result<Option<(TaskDocument, u32)>, ApiError> {
        let all = self.all.lock().await;
        let Some(entry) = all.get(key) else { return Ok(None) };
        let state = entry.controller.state();
        let Some(template) = entry.templates.get(&version.unwrap_or(state.current)) else { return Ok(None) };

        let replicas = if state.is_expired { 0 } else { state.max_replicas };
        Ok(Some((serde_json::from_str(&template.document).map_err(failed)?, replicas)))
    }

    /// Refuses `replicas` of `task` if they cost more than the service does now, and lack an approval that they need.
    pub(crate) async fn reserve(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        task: &TaskDocument,
        replicas: u32,
    ) -> Result<Reservation, ApiError> {
        if !self.tasks.spending().requires_approvals(owner.project) {
            return Ok(Reservation::default());
        }

        let spend = self.tasks.price(owner, SpendKind::Service, task, replicas.into()).await?;
        if !self.costs_more(owner, key, task, replicas, &spend).await? {
            return Ok(Reservation::default());
        }

        Ok(self.tasks.spending().reserve(&spend).await.map_err(TaskError::Refused)?)
    }

    /// Whether `spend`, the price of `replicas` of `task`, is more than the service costs now.
    async fn costs_more(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        task: &TaskDocument,
        replicas: u32,
        spend: &Spend,
    ) -> Result<bool, ApiError> {
        let Some((old_task, old_replicas)) = self.stored_task(key, None).await? else { return Ok(true) };
        let old = self.tasks.price(owner, SpendKind::Service, &old_task, old_replicas.into()).await?;
        Ok(!(spend.is_within(&old.costs) || (old_task == *task && replicas <= old_replicas)))
    }

    /// What the service costs with a stored version and at most `replicas`. What is `None` stays as it is.
    pub(crate) async fn estimate_change(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        version: Option<u32>,
        replicas: Option<u32>,
    ) -> Result<EstimateView, ApiError> {
        let missing = || match version {
            Some(version) => ApiError::not_found(format!("version {version} of {}", name_of(key))),
            None => absent(key),
        };
        let (task, present) = self.stored_task(key, version).await?.ok_or_else(missing)?;
        let replicas = replicas.unwrap_or(present);

        let spend = self.tasks.price(owner, SpendKind::Service, &task, replicas.into()).await?;
        let mut estimate = self.tasks.spending().estimate(&spend).await;
        if !self.costs_more(owner, key, &task, replicas, &spend).await? {
            estimate.needs_approval = false;
            estimate.refusal = None;
        }
        Ok(estimate)
    }

    /// Like [`Self::reserve`], for a stored version. What is `None` stays as it is.
    pub(crate) async fn reserve_change(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        version: Option<u32>,
        replicas: Option<u32>,
    ) -> Result<Reservation, ApiError> {
        match self.stored_task(key, version).await? {
            Some((task, present)) => self.reserve(owner, key, &task, replicas.unwrap_or(present)).await,
            // The change itself says what is missing.
            None => Ok(Reservation::default()),
        }
    }

    pub(crate) async fn previous_version(&self, key: &Key) -> Option<u32> {
        self.all.lock().await.get(key)?.controller.previous()
    }

    pub(crate) async fn estimate(
        &self,
        owner: &Owner<'_>,
        task: &TaskDocument,
        replicas: u32,
    ) -> Result<EstimateView, ApiError> {
        let spend = self.tasks.price(owner, SpendKind::Service, task, replicas.into()).await?;
        Ok(self.tasks.spending().estimate(&spend).await)
    }
}
