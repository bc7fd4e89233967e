//! Federation epochs. If the registry was recovered on another member, this node restarts in the new epoch.

use consensus_raft::RegistryHandle;
use node_config::NodeConfig;
use node_membership::epochs::{EpochAnnouncements, announce_epoch, resend};
use node_membership::join::Membership;
use node_mesh::MeshHandle;
use node_registry::interface::Registry;
use node_registry::ring_version::raise;
use node_registry::transport::RegistryFrames;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Why a node stopped without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// It received a shutdown signal.
    Told,
    /// It must restart to install a replacement registry or new keys, which requires all users of the old ones to have
    /// stopped.
    Again,
}

/// Starts the epoch tasks: notify members that are in an older epoch, listen for a newer one, resubmit entries from a
/// replaced registry, and raise the ring version. The returned token is cancelled when the node must restart.
pub(super) fn follow(
    config: &NodeConfig,
    membership: &Membership,
    frames: &RegistryFrames,
    registry: &RegistryHandle,
    client: &Arc<dyn Registry>,
    mesh: &MeshHandle,
    (stop, tasks): (&CancellationToken, &TaskTracker),
) -> CancellationToken {
    let (again, data_dir) = (CancellationToken::new(), config.data.dir.clone());
    let announcements = EpochAnnouncements::new(registry.clone(), membership.clone(), data_dir.clone(), again.clone());
    frames.serve_epoch(Arc::new(announcements));
    tasks.spawn(announce_epoch(registry.clone(), mesh.clone(), stop.clone()));
    tasks.spawn(resend(data_dir, Arc::clone(client), stop.clone()));
    tasks.spawn(raise(registry.clone(), Arc::clone(client), stop.clone()));
    again
}
