//! Shows where a task's results and checkpoint are stored, by asking the regions.

use super::{RepairError, Subject};
use crate::checkpoints::internal;
use crate::service::TaskService;
use consensus_base::time::Timestamp;
use cpi::ids::{MemberId, TaskId};
use node_api::problem::ApiError;
use node_api::storage::ResultsView;
use node_api::time::rfc3339;

impl TaskService {
    /// For an array, only the expiry is shown.
    pub(crate) async fn results_view(&self, id: TaskId) -> Result<ResultsView, ApiError> {
        self.get(id)?;

        let mut view = ResultsView { task: id.to_string(), ..Default::default() };
        if !self.parts.store.is_deleted(id) {
            self.fill_results_view(id, &mut view).await.map_err(internal)?;
        }
        Ok(view)
    }

    async fn fill_results_view(&self, id: TaskId, view: &mut ResultsView) -> Result<(), RepairError> {
        let records = self.read_model().records();
        let time = |ms: u64| rfc3339(Timestamp(ms));
        let Some(task) = self.read_model().task(id)? else {
            let end = self.read_model().deferred().end_of_parent(id).flatten();
            let usual_ms = end.map(|end| end.0.saturating_add(self.parts.results_ms));
            view.expires_at = usual_ms.max(records.kept_until_ms(id)?).map(time);
            return Ok(());
        };

        view.expires_at = self.expiry_ms(&task)?.map(time);
        view.fetched = task.custody.closed && self.is_fetched(&task)?;
        view.copies_charged = task.custody.facts.checkpoint_egress_run.is_some();

        let regions = |members: Vec<MemberId>| members.into_iter().map(|it| self.parts.members.region(it)).collect();
        let survey = self.survey(&task.custody).await?;
        view.copied_bytes = survey.0.iter().map(|(_, holding)| holding.received_bytes).fold(0, u64::saturating_add);
        view.outputs_in = regions(self.output_holders(&task.custody, &survey).await?);
        if let Some(latest) = records.checkpoints(id)?.latest {
            view.checkpoint_in = regions(self.checkpoint_holders(id, latest, &survey).await?);
        }

        self.read_model().repairs().request(Subject::Task(id));
        Ok(())
    }
}
