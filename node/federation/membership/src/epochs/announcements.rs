//! Epoch announcements: a member of a newer epoch sends its recovery records, and the receiver verifies the votes and
//! follows.
//!
//! Streams from an older epoch are refused, so the member of the newer epoch must open the stream.

use super::superseded;
use crate::join::{Membership, RosterSeed};
use crate::recovery::Draft;
use consensus_raft::RegistryHandle;
use consensus_registry::Recovery;
use cpi::ids::MemberId;
use node_mesh::{Codec, Endpoint, MeshHandle};
use node_telemetry::spawn::spawn_blocking;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// Format version of an announcement.
const VERSION: u8 = 1;
/// The receiver may snapshot its registry before it responds.
const ENDPOINT: Endpoint<Vec<Recovery>, ()> =
    Endpoint::binary("membership.epoch", Codec::bincode::<VERSION>(), Codec::EMPTY)
        .bytes_max(1 << 20, 0)
        .timeout(Duration::from_secs(30));
/// Interval for checking which connected members still need the announcement.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The registry counts as healthy if a leader was in contact within this time.
const LEADER_CONTACT_MAX: Duration = Duration::from_secs(10);

/// Maximum tolerated clock skew between members.
const AHEAD_MS_MAX: u64 = 24 * 3_600 * 1_000;

/// Announces this epoch's recovery records to every member that connects, until `stop` is cancelled.
pub async fn announce_epoch(registry: RegistryHandle, mesh: MeshHandle, stop: CancellationToken) {
    let recoveries = || Some(registry.reader().recoveries()).filter(|recoveries| !recoveries.is_empty());
    stop.run_until_cancelled(mesh.keep_updated(ENDPOINT, POLL_INTERVAL, recoveries)).await;
}

/// Handles announcements of a newer epoch.
pub struct EpochAnnouncements {
    registry: RegistryHandle,
    membership: Membership,
    data_dir: PathBuf,
    /// Cancelled when this node must restart in a new epoch.
    again: CancellationToken,
    following: Mutex<()>,
}

impl EpochAnnouncements {
    /// Creates the handler for the node in `data_dir`. It cancels `again` when the node must restart.
    pub fn new(registry: RegistryHandle, membership: Membership, data_dir: PathBuf, again: CancellationToken) -> Self {
        Self { registry, membership, data_dir, again, following: Mutex::default() }
    }

    /// Whether the local registry is healthy, in which case no recovery can have been necessary.
    fn is_registry_healthy(&self) -> bool {
        self.registry.freshness().age_ms.is_some_and(|age| u128::from(age) < LEADER_CONTACT_MAX.as_millis())
    }

    /// Serves the other members' calls.
    pub fn serve_peers(self: Arc<Self>, mesh: &MeshHandle) {
        mesh.serve(ENDPOINT, self, |this, from, request| async move { this.respond(from, request).await });
    }

    /// Prepares a switch to the newer epoch, if enough locally known members voted for it.
    async fn respond(&self, from: MemberId, recoveries: Vec<Recovery>) -> Result<(), String> {
        let _alone = self.following.lock().await;
        let epoch = self.registry.federation().epoch;
        if superseded::is_superseded(&self.registry, self.membership.member, &recoveries) {
            tracing::error!(%from, "another node of this region has recovered the registry; stopping");
            superseded::mark(&self.data_dir, epoch).map_err(|error| error.to_string())?;
            self.again.cancel();
            return Ok(());
        }

        let later: Vec<Recovery> = recoveries.into_iter().filter(|recovery| recovery.epoch > epoch).collect();
        let (Some(first), Some(last)) = (later.first(), later.last()) else { return Ok(()) };
        if self.again.is_cancelled() {
            return Ok(());
        }
        let reader = self.registry.reader();
        for (recovery, epoch) in later.iter().zip(epoch + 1..) {
            let checked = reader.check_recovery(recovery).map_err(|refusal| refusal.to_string());
            let next = if recovery.epoch == epoch { checked } else { Err(format!("epoch {epoch} is missing")) };
            if let Err(error) = next {
                tracing::warn!(%from, epoch, error, "rejected registry recovery announcement");
                return Err(error);
            }
        }
        let clock = node_api::time::now_ms();
        if last.at.0 > clock.saturating_add(AHEAD_MS_MAX) {
            return Err("the recovery is dated more than a day ahead of this node's clock".to_owned());
        }
        if self.is_registry_healthy() {
            tracing::error!(
                %from, founder = %first.founder, epoch = first.epoch,
                "the registry was recovered elsewhere but is still healthy here; not following, see docs/operate/backup.md"
            );
            return Err("the registry is still healthy at this member".to_owned());
        }
        // The snapshot persists all applied state, so our entries can be resubmitted if the new registry lacks them.
        self.registry.snapshot().await.map_err(|error| error.to_string())?;
        let mut membership = self.membership.clone();
        membership.federation.epoch = last.epoch;
        membership.roster = reader.roster().iter().filter_map(RosterSeed::of).collect();
        let data_dir = self.data_dir.clone();
        let made = spawn_blocking(move || {
            let raft_id = membership.raft_id;
            Draft::begin(&data_dir)?.ready(&membership, raft_id)
        });
        made.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        tracing::warn!(%from, founder = %last.founder, epoch = last.epoch, "the registry was recovered; restarting in the new epoch");
        self.again.cancel();
        Ok(())
    }
}

#[test]
fn golden_messages() {
    golden::binary::<Vec<Recovery>>("messages/epoch-announcement", VERSION);
}
