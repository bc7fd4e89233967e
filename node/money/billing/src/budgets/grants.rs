//! Passes the hard limits and the open runs to placement, which divides the limits into the tasks' grants.

use super::snapshot::Snapshot;
use super::{Budgets, StoredBudgets};
use consensus_billing::estimate::Activity;
use consensus_core::negotiation::grant::{HardLimit, OpenRun};
use consensus_core::negotiation::price_of;
use cpi::run::RunId;
use node_api::problem::ApiError;
use std::collections::BTreeMap;

impl StoredBudgets {
    fn open_runs(&self, snapshot: &Snapshot) -> BTreeMap<RunId, OpenRun> {
        let open = self.runs(snapshot).filter(|(run, _)| run.activity != Activity::Ended);
        let runs = open.map(|(run, task)| {
            let open = OpenRun {
                is_running: run.activity == Activity::Running,
                rest_micro: price_of(run.price_hour_micro, run.left_ms).saturating_add(task.egress_micro(run)),
                stop_micro: task.stop_micro(run, snapshot.at),
                claim_micro: task.claim_micro(run, snapshot.at),
                unchecked_micro: run.unchecked_micro,
            };
            (run.run, open)
        });
        runs.collect()
    }
}

impl Budgets {
    /// Brings the tasks' grants up to date. `hard_limits` are the projects' hard budgets and prepaid balances.
    pub(super) async fn update_grants(
        &self,
        stored: &StoredBudgets,
        snapshot: &Snapshot,
        mut hard_limits: Vec<HardLimit>,
    ) -> Result<(), ApiError> {
        let arrays = self.array_limits(snapshot).await?;
        let array_funds = arrays.iter().filter_map(|limit| Some((limit.array?, limit.left_micro))).collect();
        hard_limits.extend(arrays);

        let runs = stored.open_runs(snapshot);
        self.negotiation.update(move |machine, now| machine.grant(now, hard_limits, &runs)).await?;

        // Elements are released only once the negotiator knows their array's limit.
        self.accounts.store.tasks.set_array_funds(array_funds);
        Ok(())
    }
}
