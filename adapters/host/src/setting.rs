//! Settings shared by all processes of a plugin.

use crate::config::{PluginSpec, Timing};
use crate::credentials::Credentials;
use crate::engine::Containers;
use crate::group::Groups;
use crate::output::Output;
use crate::traffic::Traffic;
use adapter_contract::contract::RunKey;
use adapter_protocol::failover::Announcement;
use adapter_runner::RunnerGateway;
use cpi::resource::PoolSpec;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// With hundreds of workers, the interval between the heartbeats of one is this much for each.
const HEARTBEAT_PER_WORKER: Duration = Duration::from_millis(5);

/// Everything needed to start a plugin process.
#[derive(Clone)]
pub(super) struct Setting {
    pub(super) spec: Arc<PluginSpec>,
    pub(super) pools: Arc<Mutex<Vec<PoolSpec>>>,
    pub(super) timing: Timing,
    pub(super) programs_dir: PathBuf,
    /// Outputs and checkpoints that were fetched from a remote plugin.
    pub(super) files_dir: PathBuf,
    pub(super) sockets_dir: PathBuf,
    pub(super) output: Arc<Output>,
    pub(super) node_version: String,
    /// This node's owner ID on shared platforms.
    pub(super) owner: String,
    /// The default of `devices.required`, if it is a `local` plugin.
    pub(super) requires_devices: bool,
    pub(super) credentials: Credentials,
    /// What remote plugins learn about the region's nodes.
    pub(super) announcements: watch::Receiver<Announcement>,
    /// The runner gateway, if the node has one.
    pub(super) gateway: Option<GatewayLink>,
    /// The engine for plugins in containers.
    pub(super) containers: Option<Arc<Containers>>,
    /// The parent of the processes' cgroups.
    pub(super) groups: Option<Arc<Groups>>,
    /// For a worker: how many workers the node has.
    pub(super) workers: Option<Arc<AtomicUsize>>,
    pub(super) traffic: Arc<Traffic>,
}

impl Setting {
    /// The interval between heartbeats, and the time limit of each.
    pub(super) fn heartbeat(&self) -> Duration {
        let workers = self.workers.as_ref().map_or(0, |count| count.load(Ordering::Relaxed));
        self.timing.heartbeat().max(HEARTBEAT_PER_WORKER * workers as u32)
    }
}

/// A plugin's connection to the runner gateway.
#[derive(Clone)]
pub(super) struct GatewayLink {
    pub(super) gateway: Arc<RunnerGateway>,
    /// Queue of platform changes to reconcile.
    pub(super) hints: mpsc::Sender<Hint>,
}

/// A platform change that disagrees with the gateway. It may concern an earlier job with the same tag, so it is only a
/// hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hint {
    /// The job is alive, but its run has ended.
    OrphanedJob(RunKey),
    /// The job of a live run has ended, or was requeued, suspended or resumed.
    Changed(RunKey),
}
