//! Reports to origins which of their runs must leave, so that they can replace the replicas of services in time.

use super::{Hosts, key_of};
use cpi::ids::{MemberId, TaskId};
use node_api::hosts::HostState;
use node_api::problem::ApiError;
use node_mesh::MeshHandle;
use node_tasks::departures::{DEPARTURES, Departure, DepartureCause};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Hosts {
    /// Serves the endpoint that origins poll.
    pub fn serve_departures(self: &Arc<Self>, mesh: &MeshHandle) {
        mesh.serve(DEPARTURES, Arc::downgrade(self), |hosts, origin, tasks| async move {
            let hosts = hosts.upgrade().ok_or_else(|| "the node is stopping".to_owned())?;
            hosts.departures(origin, &tasks).await.map_err(|error| error.detail)
        });
    }

    async fn departures(&self, origin: MemberId, tasks: &BTreeSet<TaskId>) -> Result<Vec<Departure>, ApiError> {
        let drains = self.drains()?;
        let mut machines = self.machines();
        machines.retain(|machine| machine.is_drained || !self.table.faults_of(&machine.name).is_empty());
        if drains.is_empty() && machines.is_empty() {
            return Ok(Vec::new());
        }

        let mut leases = self.leases().await?;
        leases.retain(|lease| lease.origin == origin && tasks.contains(&lease.attempt.task));

        let mut time_left = BTreeMap::<TaskId, Option<u64>>::new();
        let cordons = self.cordons().await?;
        for drain in &drains {
            for lease in drain.runs(&leases, &cordons, &machines).unwrap_or_default() {
                let left = time_left.entry(lease.attempt.task).or_default();
                *left = left.iter().copied().chain(drain.left_ms()).min();
            }
        }

        let mut departures = Vec::new();
        for lease in &leases {
            let task = lease.attempt.task;
            let mut is_drained = time_left.contains_key(&task);
            let mut is_shut_down = false;

            for machine in machines.iter().filter(|machine| machine.has(lease)) {
                let has_fault = |state: HostState| {
                    self.table.with(&machine.name, |host| host.faults_of(key_of(lease)).any(|it| it.state == state))
                };
                is_drained |= machine.is_drained || has_fault(HostState::Excluded);
                is_shut_down |= has_fault(HostState::ShuttingDown);
            }

            if is_drained || is_shut_down {
                let cause = if is_shut_down { DepartureCause::Shutdown } else { DepartureCause::Drain };
                departures.push(Departure { task, cause, left_ms: time_left.get(&task).copied().flatten() });
            }
        }
        Ok(departures)
    }
}
