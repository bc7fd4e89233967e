//! Shows where a task's results and checkpoint are stored, by asking the regions.

use super::alerts::{CHECKPOINT_LOST, RESULTS_LOST};
use super::{RepairError, Subject};
use crate::checkpoints::internal;
use crate::service::TaskService;
use crate::service::retention::Fetch;
use consensus_base::time::Timestamp;
use cpi::ids::{MemberId, TaskId};
use node_api::problem::ApiError;
use node_api::storage::{ResultKind, ResultPartView, ResultsView};
use node_api::time::rfc3339;
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;

impl TaskService {
    /// For an array, only the expiry is shown.
    pub(crate) async fn results_view(self: &Arc<Self>, id: TaskId) -> Result<ResultsView, ApiError> {
        self.get(id)?;

        let mut view = ResultsView { task: id.to_string(), ..Default::default() };
        if !self.parts.store.is_deleted(id) {
            self.fill_results_view(id, &mut view).await.map_err(internal)?;
        }
        Ok(view)
    }

    /// The expiry of all files, and of each kind of results. Blocking.
    fn expiries(&self, id: TaskId) -> Result<(Option<String>, Vec<ResultPartView>), RepairError> {
        let results = self.results();
        let ended_ms = self.ended_ms(id)?;
        let fetches = results.until(id, |_| false)?;
        let expires_at = |fetch| results.expiry_ms(id, ended_ms, fetch).map(|ms| ms.map(|ms| rfc3339(Timestamp(ms))));

        let mut parts = Vec::new();
        for kind in ResultKind::ALL.into_iter().filter(|kind| fetches.of(*kind) != Fetch::Nothing) {
            let fetch = fetches.of(kind);
            let fetched = fetch != Fetch::Awaited;
            parts.push(ResultPartView { kind, fetched, lost: self.is_lost(id, kind), expires_at: expires_at(fetch)? });
        }
        Ok((expires_at(fetches.all())?, parts))
    }

    fn is_lost(&self, id: TaskId, kind: ResultKind) -> bool {
        let has_fault = |fault| self.read_model().repairs().has_fault(Subject::Task(id), fault);
        match kind {
            ResultKind::Outputs => has_fault(RESULTS_LOST),
            ResultKind::Checkpoint => has_fault(CHECKPOINT_LOST),
            ResultKind::LeftBehind => false,
        }
    }

    async fn fill_results_view(self: &Arc<Self>, id: TaskId, view: &mut ResultsView) -> Result<(), RepairError> {
        let this = Arc::clone(self);
        (view.expires_at, view.parts) = spawn_blocking(move || this.expiries(id)).await??;

        let records = self.read_model().records();
        let Some(task) = self.read_model().task(id)? else {
            view.fetched = view.expires_at.is_some() && view.parts.iter().all(|part| part.fetched);
            return Ok(());
        };

        view.fetched = task.custody.closed && self.is_fetched(&task)?;
        view.copies_charged = task.custody.facts.checkpoint_egress_run.is_some();

        let regions = |members: Vec<MemberId>| members.into_iter().map(|it| self.parts.members.region(it)).collect();
        let survey = self.survey(&task.custody).await?;
        view.copied_bytes = survey.0.iter().map(|(_, holding)| holding.received_bytes).fold(0, u64::saturating_add);
        view.outputs_in = regions(self.output_holders(&task.custody, &survey).await?);
        if let Some(latest) =
            records.checkpoints(id)?.latest.filter(|it| !self.parts.store.is_discarded(id, &it.digest))
        {
            view.checkpoint_in = regions(self.checkpoint_holders(id, latest, &survey).await?);
        }

        self.read_model().repairs().request(Subject::Task(id));
        Ok(())
    }
}
