//! Adopts the machines that other regions provide to this one, and that a restore without the escrow has lost.

use super::{Machines, Owned};
use crate::failed;
use crate::protocol::{INVENTORY, Status, ordered_at};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use node_api::access::Owner;
use node_api::backups::RESTORED_PROJECT;
use node_api::machines::MachineState;
use node_storage::restore;
use node_telemetry::background::{self, Ticks};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const PERIOD: Duration = Duration::from_secs(5);
const PAGES_MAX: usize = 500;

impl Machines {
    /// In a node that was ever restored, asks each member once after each start, and again after it has reconnected.
    pub(super) fn watch_orphans(&self, stop: &CancellationToken) {
        let Ok(Some(last)) = restore::last(&self.parts.records) else { return };

        let this = self.clone();
        let mut ticks = Ticks::new(PERIOD, stop);
        let rounds = async move {
            let mut compared = BTreeSet::new();
            while ticks.next().await {
                if !restore::is_catching_up(&this.parts.records) {
                    this.compare_due(&mut compared, last.restored_at_ms).await;
                }
            }
        };
        background::spawn("machine_orphans", stop.clone().run_until_cancelled_owned(rounds));
    }

    async fn compare_due(&self, compared: &mut BTreeSet<MemberId>, restored_at_ms: u64) {
        let mesh = &self.parts.mesh;
        compared.retain(|member| mesh.is_connected(*member));

        let mut due: Vec<MemberId> = self.parts.members.load().keys().copied().collect();
        due.retain(|member| *member != mesh.me() && mesh.is_connected(*member) && !compared.contains(member));
        for member in due {
            match self.compare_with(member, restored_at_ms).await {
                Ok(()) => compared.extend([member]),
                Err(reason) => tracing::debug!(%member, %reason, "failed to compare machines; will retry"),
            }
        }
    }

    async fn compare_with(&self, member: MemberId, restored_at_ms: u64) -> Result<(), Reason> {
        let mut after = None;
        for _ in 0..PAGES_MAX {
            let page = self.parts.mesh.call(INVENTORY, member, &after).await.map_err(failed)?;
            let Some((last, _)) = page.last() else { break };
            after = Some(*last);

            // No later machine can have been forgotten, so no later one is paid for.
            for (id, status) in page {
                if ordered_at(id).0 <= restored_at_ms && status.state != MachineState::Deleting {
                    self.adopt_orphan(member, id, status).await?;
                }
            }
        }
        Ok(())
    }

    async fn adopt_orphan(&self, member: MemberId, id: TaskId, status: Status) -> Result<(), Reason> {
        let _turn = self.owned.turn(id).await;
        if self.owned.get(id).is_some() {
            return Ok(());
        }

        let name = format!("machine-{:08x}", u128::from_be_bytes(id.0) as u32);
        tracing::warn!(machine = %id, %member, name, project = RESTORED_PROJECT, "adopted a machine that the backup lacks");

        let owner = Owner { user: "unknown", project: RESTORED_PROJECT };
        let mut owned = Owned::new(id, &owner, &name, member, status, ordered_at(id));
        self.label(&owned).await.map_err(|error| failed(error.detail))?;
        self.save(&mut owned).await
    }
}
