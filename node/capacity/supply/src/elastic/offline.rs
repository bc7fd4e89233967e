//! Machines that have joined and are offline, while their runs are still leased.
//!
//! Only a run's origin decides how long to wait for it, and it lists no such task in this region's calendar. So the pool
//! keeps room for those runs, and gives them up only if the platform no longer has their machine.

use super::Elastic;
use super::state::{Phase, Pool};
use crate::workers::Member;
use adapter_contract::resources::{ResourceState, ResourceTag};
use consensus_core::negotiation::LeasePhase;
use node_api::problem::ApiError;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A worker that is offline for less than this, and than its pool's join timeout, may only be reconnecting.
const LOST_AFTER: Duration = Duration::from_secs(60);
const PLATFORM_TIMEOUT: Duration = Duration::from_secs(5);

/// The names of a pool's machines that are offline for longer than that.
fn lost(pool: &Pool, members: &BTreeMap<String, Member>) -> Vec<String> {
    let limit = LOST_AFTER.min(Duration::from_millis(pool.join_timeout_ms));
    let is_lost = |name: &String| members.get(name).and_then(|it| it.offline_for).is_some_and(|it| it >= limit);
    let joined = pool.machines.iter().filter(|(name, machine)| machine.phase == Phase::Joined && is_lost(name));
    joined.map(|(name, _)| name.clone()).collect()
}

impl Elastic {
    /// How many unused machines would let the runs on lost machines start again.
    pub(super) async fn spare_machines(
        &self,
        (name, pool): (&str, &Pool),
        members: &BTreeMap<String, Member>,
    ) -> Result<u32, ApiError> {
        let slots: Vec<(String, u32)> =
            lost(pool, members).iter().filter_map(|name| members.get(name)?.slot.clone()).collect();
        if slots.is_empty() {
            return Ok(0);
        }
        let (name, max) = (name.to_owned(), pool.max as usize);
        let count = self.parts.negotiation.inspect(move |machine| {
            let mut servers: BTreeSet<u32> = BTreeSet::new();
            // A superseded run's task has been placed again.
            for lease in machine.provider().leases().filter(|lease| !lease.superseded) {
                let (record, ranks) = (&lease.record, lease.record.servers().count());
                let is_lost =
                    |server: u32| slots.iter().any(|it| record.target.class == it.0.as_str() && it.1 == server);
                let is_here = record.phase != LeasePhase::Ended && record.target.pool == name.as_str();
                // A gang's other ranks keep their machines, so it needs as many again.
                if is_here && 2 * ranks <= max && record.servers().any(is_lost) {
                    servers.extend(record.servers());
                }
            }
            servers.len() as u32
        });
        Ok(count.await?)
    }

    /// Removes the workers of lost machines that their platform has deleted, so that their tasks are placed again.
    pub(super) async fn give_up_deleted(&self, pool: &Pool, members: &BTreeMap<String, Member>) {
        let mut checks = Vec::new();
        for name in lost(pool, members) {
            let machine = &pool.machines[&name];
            let Some(adapter) = self.plugins().backends().get(&machine.adapter) else { continue };
            let tag = ResourceTag(machine.id);
            checks.push(async move {
                let found = tokio::time::timeout(PLATFORM_TIMEOUT, adapter.resource(tag)).await.ok()?.ok()?;
                found.is_none_or(|found| found.state == ResourceState::Released).then_some(name)
            });
        }
        for name in futures::future::join_all(checks).await.into_iter().flatten() {
            tracing::warn!(machine = name, "the platform has deleted a machine of an elastic pool");
            if let Err(error) = self.plugins().workers().expel(&name, true).await {
                tracing::warn!(machine = name, error = error.detail, "failed to remove its worker; will retry");
            }
        }
    }
}
