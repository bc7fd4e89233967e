//! Compares this region's volumes with those that other regions keep for it. They differ after a restore without the escrow.
//!
//! If this region was restored, it adopts an unknown volume, whose files may be valuable. If the other one was, it has
//! forgotten a deletion, which is repeated.

use crate::protocol::{MANAGE, Order, Request, Status};
use crate::{Volumes, failed};
use consensus_base::time::Timestamp;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use node_api::time::now;
use node_api::volumes::VolumeState;
use node_mesh::Endpoint;
use node_storage::gate::{self, Action};
use node_storage::restore;
use node_telemetry::background::{self, Ticks};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// A page of the volumes that the region keeps for the caller, after the given one.
const INVENTORY: Endpoint<Option<TaskId>, Vec<(TaskId, Status)>> =
    Endpoint::new("volumes.inventory").bytes_max(1 << 10, 2 << 20);
const PAGE_VOLUMES: usize = 200;
const PAGES_MAX: usize = 500;
const POLL_PERIOD: Duration = Duration::from_secs(5);
/// A region is asked when it connects, and then at this interval.
const COMPARE_EVERY_MS: u64 = 600_000;

/// A volume's id begins with the time at which its owner ordered it.
fn ordered_at(id: TaskId) -> Timestamp {
    Timestamp((u128::from_be_bytes(id.0) >> 80) as u64)
}

impl Volumes {
    pub(crate) fn watch_orphans(&self, stop: &CancellationToken) {
        self.parts.mesh.serve(INVENTORY, self.clone(), |this, from, after| async move {
            this.inventory(from, after).map_err(|reason| reason.detail)
        });

        let this = self.clone();
        let mut ticks = Ticks::delayed(POLL_PERIOD, stop);
        let rounds = async move {
            let mut compared = BTreeMap::new();
            while ticks.next().await {
                if !restore::is_catching_up(&this.parts.records) {
                    this.compare_due(&mut compared).await;
                }
            }
        };
        background::spawn("volume_orphans", stop.clone().run_until_cancelled_owned(rounds));
    }

    fn inventory(&self, owner: MemberId, after: Option<TaskId>) -> Result<Vec<(TaskId, Status)>, Reason> {
        let mut kept = self.hosting.all()?;
        kept.retain(|(id, hosted)| hosted.owner == owner && hosted.status.is_kept() && Some(*id) > after);
        Ok(kept.into_iter().take(PAGE_VOLUMES).map(|(id, hosted)| (id, hosted.status)).collect())
    }

    async fn compare_due(&self, compared: &mut BTreeMap<MemberId, Timestamp>) {
        let mesh = &self.parts.mesh;
        compared.retain(|member, at| mesh.is_connected(*member) && now().0.abs_diff(at.0) < COMPARE_EVERY_MS);

        let mut due: Vec<MemberId> = self.parts.members.load().keys().copied().collect();
        due.retain(|member| *member != mesh.me() && mesh.is_connected(*member) && !compared.contains_key(member));
        for member in due {
            match self.compare_with(member).await {
                Ok(()) => compared.extend([(member, now())]),
                Err(reason) => tracing::debug!(%member, %reason, "failed to compare volumes; will retry"),
            }
        }
    }

    async fn compare_with(&self, member: MemberId) -> Result<(), Reason> {
        let mut after = None;
        for _ in 0..PAGES_MAX {
            let page = self.parts.mesh.call(INVENTORY, member, &after).await.map_err(failed)?;
            let Some((last, _)) = page.last() else { break };
            after = Some(*last);

            // A volume is stored here before it is ordered, and until its deletion is confirmed.
            let known: BTreeSet<TaskId> = self.all()?.iter().map(|(_, owned)| owned.id).collect();
            for (id, status) in page {
                if !known.contains(&id) {
                    self.settle_orphan(member, id, status).await?;
                }
            }
        }
        Ok(())
    }

    async fn settle_orphan(&self, member: MemberId, id: TaskId, listed: Status) -> Result<(), Reason> {
        // With a period, this only checks that the files exist.
        let periods = listed.period.unwrap_or(1);
        let order = Order { id, size_bytes: listed.size_bytes, pool: Some(listed.pool), host: listed.host, periods };
        let status = self.parts.mesh.call(MANAGE, member, &Request::Keep(order)).await.map_err(failed)??;

        // No other volume can have been forgotten, so no other is paid for.
        let last = restore::last(&self.parts.records).map_err(failed)?;
        let may_be_forgotten = last.is_some_and(|restore| ordered_at(id).0 <= restore.restored_at_ms);
        match status.state {
            VolumeState::Ready if may_be_forgotten => self.adopt(member, id, status, ordered_at(id)).await,
            VolumeState::Lost if gate::allows(Action::RemoveOrphans) => {
                self.parts.mesh.call(MANAGE, member, &Request::Delete(id)).await.map_err(failed)?.map(drop)
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
golden::calls!(INVENTORY);
