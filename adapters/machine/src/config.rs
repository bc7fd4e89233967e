//! Configuration of the `local` backend.

use crate::accelerators::AcceleratorOptions;
use crate::images::ImageOptions;
use crate::network::Network;
use crate::sandbox::SandboxOptions;
use cpi::resource::PoolSpec;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

/// User ids that runs get, one each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UidRange {
    /// The first user id.
    pub first: u32,
    /// The number of user ids.
    pub count: u32,
}

/// Settings of the `local` backend.
#[derive(Debug, Clone)]
pub struct LocalConfig {
    /// Parent of the run folders; created with mode 0700.
    pub runs_dir: PathBuf,
    /// The executable that contains `adapter_builtin::local::supervisor::main`.
    pub supervisor_exe: PathBuf,
    /// Arguments that precede the runs folder on its command line, for example `run-supervisor`.
    pub supervisor_args: Vec<OsString>,
    /// The declared pools.
    pub pools: Vec<PoolSpec>,
    /// User ids for runs if the node is root. `None` claims a range of 65,536 ids, from 2,000,000,000 up, that no other
    /// node on this machine uses. Two nodes must never share a range, because runs are killed by user id.
    pub uids: Option<UidRange>,
    /// Parent of the runs' cgroups. Default `causeway`. It is outside the node's own cgroup, so a service manager that
    /// kills the node's cgroup leaves runs alone.
    pub cgroup_parent: String,
    /// Folders that runs may read in addition to the system's libraries and programs, such as model stores. Default
    /// none.
    pub read_paths: Vec<PathBuf>,
    /// Refuse runs unless both a dedicated user id (or user namespace) and Landlock are available. Default false: one
    /// of the two is enough.
    pub isolation_required: bool,
    /// Maximum bytes kept of each of a run's two streams. Default 0: they are whole while the task's storage has room.
    pub log_bytes_max: u64,
    /// Maximum processes and threads per run. Default 4,096. From that value up, a run gets at least 512 per core.
    pub processes_max: u32,
    /// How long a run over its time limit may take to end by itself before it is killed, in ms. Default 5,000. A run
    /// with chips or a checkpoint gets at least 5 minutes.
    pub time_limit_grace_ms: u64,
    /// The network of each pool's runs, by pool name. Default [`Network::Host`].
    pub networks: BTreeMap<String, Network>,
    /// Whether to warn of a pool that is not in `networks`, because it is meant to isolate other regions' tasks.
    pub expects_networks: bool,
    /// Folders that runs must not see even if they lie in a readable folder, such as the node's data folder. The runs
    /// folder is always hidden.
    pub hidden_paths: Vec<PathBuf>,
    /// How accelerators are found. Default: not at all.
    pub accelerators: AcceleratorOptions,
    /// How container images are pulled. Default: tasks with an image are refused.
    pub images: ImageOptions,
    /// Set outside the node's process.
    pub plugin_mounts: Option<PluginMounts>,
    /// A folder that all workers of a pool have in common, for tasks' shared folders.
    pub shared_dir: Option<PathBuf>,
    /// The system call filter, and what the `outbound` network closes.
    pub sandbox: SandboxOptions,
}

impl LocalConfig {
    /// The defaults.
    pub fn new(runs_dir: impl Into<PathBuf>, supervisor_exe: impl Into<PathBuf>, pools: Vec<PoolSpec>) -> Self {
        Self {
            runs_dir: runs_dir.into(),
            supervisor_exe: supervisor_exe.into(),
            supervisor_args: vec!["run-supervisor".into()],
            pools,
            uids: None,
            cgroup_parent: "causeway".into(),
            read_paths: Vec::new(),
            isolation_required: false,
            log_bytes_max: 0,
            processes_max: 4096,
            time_limit_grace_ms: 5000,
            networks: BTreeMap::new(),
            expects_networks: false,
            hidden_paths: Vec::new(),
            accelerators: AcceleratorOptions::default(),
            images: ImageOptions::default(),
            plugin_mounts: None,
            shared_dir: None,
            sandbox: SandboxOptions::default(),
        }
    }
}

/// The settings of a backend that runs outside the node's process, such as a worker's.
#[derive(Debug, Clone, Default)]
pub struct PluginMounts {
    /// The folders in which the node may name mounts.
    pub mountable: Vec<PathBuf>,
    /// The size of the cache. Default: half of the disk.
    pub cache_bytes: Option<u64>,
}
