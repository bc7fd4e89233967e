//! The `[adapters.*]` sections, and their conversion to backend settings.

use crate::config::Config;
use crate::pool::Pool;
use crate::section::section;
use adapter_contract::Limits;
use adapter_machine::{Destination, DeviceOptions};
use cpi::ids::ContentDigest;
use cpi::resource::PoolSpec;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The `[adapters]` table.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AdaptersSection {
    /// Runs tasks as processes on this machine.
    pub local: LocalSection,
    /// Scripted runs.
    pub fake: FakeConfig,
    /// The plugin host.
    pub host: HostSection,
    /// The runner gateway.
    pub desk: GatewaySection,
    /// The listener for remote plugins.
    pub remote: RemoteSection,
    /// The container engine for plugin images.
    pub containers: ContainersSection,
    /// The `[[adapters.plugin]]` entries.
    pub plugin: Vec<PluginSection>,
}

/// How strictly runs are isolated from the node and from each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Isolation {
    /// Use the strongest isolation available; `adapter list` reports what is missing.
    Auto,
    /// Refuse runs unless separate user ids (or user namespaces) and Landlock are available.
    Required,
}

section! {
    /// The `local` backend runs tasks as processes on this machine.
    pub struct LocalSection {
        /// Whether pools with `backend = "local"` may be declared.
        pub enabled: bool = true,
        /// `auto`: use the strongest isolation available on this machine. `required`: refuse runs unless separate user
        /// ids (or user namespaces) and Landlock are available.
        pub isolation: Isolation = Isolation::Auto,
        /// If true, and this machine cannot enforce the isolation or the CPU, memory and storage limits of runs, `local`
        /// pools decline other regions' tasks and still run this region's. `causeway doctor` names what is missing.
        /// Nor does such a task start on a worker or a Slurm node that cannot isolate it, unless it accepts that.
        pub require_isolation: bool = true,
        /// Whether a `local` pool that sets no `network` gets `outbound`, if this machine can provide that and
        /// `mesh.listen` is not only loopback. Otherwise its runs share this machine's network. The same goes for other
        /// regions' tasks that take part of a worker or of a Slurm node.
        pub prefer_outbound: bool = true,
        /// Whether the system calls of runs are filtered, as in a container. See docs/operate/security.md.
        /// Workers take this key and the next two when they start, unless their own `[local]` differs.
        pub filter_syscalls: bool = true,
        /// Whether `network = "outbound"` also rejects private addresses, except those of the resolver, the mirrors,
        /// the proxy and the store. A `local` pool or a worker that is left without a `network` then refuses runs.
        pub close_private_addresses: bool = false,
        /// What else stays reachable then, as in `["git.example.org:443", "10.1.2.0/24"]`.
        pub private_exceptions: Vec<Destination> = Vec::new(),
        /// First user id for runs if the node runs as root; each concurrent run gets its own. 0 picks a range that no
        /// other node on this machine has claimed. Nothing else may use these ids: runs are killed by user id.
        pub uid_base: u32 = 0,
        /// Size of the user id range, and so the limit on concurrent runs, 1 to 1000000. Only used with `uid_base`.
        pub uid_count: u32 = 65_536,
        /// Parent cgroup of the runs' cgroups. It is outside the node's cgroup, so runs survive when a service manager
        /// clears that one. If no cgroup is writable, limits are enforced with rlimits only.
        pub cgroup: String = "causeway".to_owned(),
        /// Milliseconds between the termination signal and the kill of a run that is cancelled or at its time limit, 0 to
        /// 600000. A task with chips or a checkpoint gets at least 300000. A task's `grace_period` replaces it.
        pub cancel_grace_ms: u64 = 5_000,
        /// Bytes kept of each log stream of a run, 65536 to 1099511627776; a longer one loses its middle. 0: logs count
        /// against the task's `storage`, and are whole while that has room.
        pub log_bytes_max: u64 = 0,
        /// Maximum processes and threads per run, 1 to 1000000. From 4096 up, a run gets at least 512 per core.
        pub processes_max: u32 = 4_096,
        /// Paths that runs may read in addition to system libraries and programs, such as a model directory or /etc/pip.conf.
        pub readable: Vec<PathBuf> = Vec::new(),
        /// Whether to detect NVIDIA, Ascend and AMD accelerators, offer them and assign them to runs. If false, runs
        /// get no device, whatever chips the pools declare. See docs/operate/accelerators.md.
        pub detect_chips: bool = true,
        /// Dictionary codes for detected chips, each as "NAME=CODE" with the name that the vendor's tool reports.
        pub chip_models: Vec<String> = Vec::new(),
        /// Directory of `nvidia-smi`, `npu-smi`, `amd-smi` and `rocm-smi`. Empty: `PATH` and the usual directories.
        pub chip_tools_dir: PathBuf = PathBuf::new(),
        /// Directory of the accelerators' device nodes. Empty: `/dev`.
        pub chip_devices_dir: PathBuf = PathBuf::new(),
        /// The program that pulls container images: `podman`, `docker`, or the absolute path of either. `auto`: podman
        /// if it is installed, otherwise Docker. `off`: tasks with an image are refused. See docs/jobs/images.md.
        pub image_engine: String = "auto".to_owned(),
        /// File with registry logins, as `podman login` or `docker login` writes it. Every task that runs here may
        /// use them. Empty: only a task's `image_pull_secret` is used.
        pub image_auth_file: PathBuf = PathBuf::new(),
        /// The registries that tasks may name, such as "docker.io" or "registry.example:5000". Empty: any.
        pub image_registries: Vec<String> = Vec::new(),
        /// Bytes of unpacked images to keep. The least recently used are deleted first; a larger image is refused.
        pub image_cache_bytes: u64 = 100 << 30,
        section devices: DeviceOptions,
    }
}

section! {
    /// The `fake` backend simulates runs with scripted results, for benchmarks and fault tests.
    pub struct FakeConfig {
        /// Whether pools with `backend = "fake"` may be declared.
        pub enabled: bool = false,
        /// Milliseconds that a fake run lasts. 0 ends it at once.
        pub run_ms: u64 = 0,
    }
}

section! {
    /// The plugin host runs backends as separate processes, listed in `[[adapters.plugin]]` below. See docs/platforms/plugins.md.
    pub struct HostSection {
        /// Directory with one subdirectory per plugin, each with a `plugin.toml`. An `[[adapters.plugin]]` entry
        /// without `path` takes its program from here. Empty: no plugin directory.
        pub plugins_dir: PathBuf = PathBuf::new(),
        /// Encrypted file with the plugins' credentials. `causeway vault put` writes to it, even while the node runs.
        /// Empty: `vault` in `data.dir`.
        pub vault: PathBuf = PathBuf::new(),
        /// The vault's encryption key, readable only by its owner and created at first start. Empty: `keys/vault.key`
        /// in `data.dir`. Keep it on another disk so that a stolen data directory reveals no credentials.
        pub vault_key: PathBuf = PathBuf::new(),
        /// Milliseconds that a new plugin process has to become healthy, 100 to 600000.
        pub start_ms: u64 = 10_000,
        /// Timeout for one plugin call in milliseconds, 100 to 600000.
        pub call_ms: u64 = 10_000,
        /// Milliseconds that a call waits for a plugin that is being started or replaced, 100 to 60000.
        pub wait_ms: u64 = 5_000,
        /// Heartbeat interval in milliseconds, 100 to 60000. A heartbeat that is a full interval late counts as missed.
        /// For workers, it is at least 5 ms times their number.
        pub heartbeat_ms: u64 = 1_000,
        /// Consecutive heartbeats that may be missed before the process is replaced, 1 to 100.
        pub heartbeats_missed_max: u32 = 3,
        /// Initial restart delay in milliseconds, 10 to 60000. It doubles with each restart, with jitter.
        pub backoff_ms_min: u64 = 200,
        /// Maximum restart delay in milliseconds, 100 to 3600000.
        pub backoff_ms_max: u64 = 30_000,
        /// Failures within `flap_window_ms` after which a plugin is quarantined, 1 to 1000.
        pub flaps_max: u32 = 5,
        /// Window for `flaps_max` in milliseconds, 1000 to 3600000.
        pub flap_window_ms: u64 = 60_000,
        /// Milliseconds that a quarantine lasts, 1000 to 86400000; `adapter reset` and `adapter swap` end it.
        pub quarantine_ms: u64 = 600_000,
        /// Milliseconds that an old process may take to finish its calls in a swap, 100 to 600000.
        pub drain_ms: u64 = 30_000,
        /// Milliseconds after a swap during which a failure rolls back to the old version, 0 to 3600000.
        pub probation_ms: u64 = 30_000,
        /// Run events per second that a plugin may send before its process is replaced, 10 to 1000000.
        pub events_per_second_max: u32 = 20_000,
        /// Milliseconds between inventory polls of a plugin's pools, 500 to 600000.
        pub inventory_ms: u64 = 5_000,
        /// Milliseconds that a run may stay pending on a plugin's platform, 1000 to 2592000000, or 0 for no limit. The
        /// run is then cancelled once another pool has room, and its task is placed again without using an attempt.
        /// Image pulls, transfers and outages of the platform do not count.
        pub pending_ms: u64 = 7_200_000,
        /// Overrides of `pending_ms` by plugin name, as in `{ slurm-east = 86400000 }`.
        pub pending_ms_by_plugin: BTreeMap<String, u64> = BTreeMap::new(),
        /// The default of `devices.required` in the `config` of a `causeway-adapter-local` plugin.
        pub require_devices: bool = true,
    }
}

section! {
    /// The runner gateway. The runner is a small program inside Slurm jobs, pods and servers on other platforms. It
    /// connects to this gateway, fetches inputs, runs the command and reports the result.
    pub struct GatewaySection {
        /// Address and port. The port must be fixed, because runners reconnect after a restart. A non-loopback address
        /// needs `tls_cert`, `tls_key` and `tls_ca`, or `insecure`. Empty: no gateway, so backends that need one cannot
        /// run tasks.
        pub listen: String = String::new(),
        /// URL at which the platforms' machines reach the gateway, as `https://HOST:PORT`. Empty: derived from
        /// `listen`.
        pub advertise: String = String::new(),
        /// PEM file with the certificate chain. Renewed files are reloaded within a minute; if they are invalid, the
        /// old certificate stays in use.
        pub tls_cert: PathBuf = PathBuf::new(),
        /// PEM file with the private key of `tls_cert`.
        pub tls_key: PathBuf = PathBuf::new(),
        /// PEM file with the CA certificate that runners trust; they receive it with their job. If you change it,
        /// running jobs keep the old CA, so keep `tls_cert` signed by the old CA until they have ended.
        pub tls_ca: PathBuf = PathBuf::new(),
        /// Allows plain HTTP on a non-loopback address. Tokens, inputs and results can then be read in transit.
        pub insecure: bool = false,
        /// Maximum total size of a run's outputs in bytes, 1048576 to 1125899906842624. The default is 16 TiB.
        pub output_bytes_max: u64 = 1 << 44,
        /// Milliseconds that a runner keeps trying to report after its command ended, 1000 to 86400000.
        pub linger_ms: u64 = 600_000,
        /// Milliseconds after which a disconnected runner may count as lost (docs/jobs/several-servers.md), 1000 to 86400000.
        pub lost_ms: u64 = 60_000,
        /// Folder with static runners for jobs that download theirs, named `causeway-runner-MACHINE` after `uname -m`.
        /// Empty: only the runner that is installed with the node is served, to machines of the node's type.
        pub runners_dir: PathBuf = PathBuf::new(),
    }
}

section! {
    /// The listener for plugins on other machines. They connect over TLS with a client certificate that `causeway
    /// adapter invite` issues.
    pub struct RemoteSection {
        /// Address and port. The port must be fixed, because plugins reconnect after a restart. Empty: no listener.
        pub listen: String = String::new(),
        /// Address at which plugins reach the listener, as `HOST:PORT`; only used in invitations. Empty: `listen`.
        pub advertise: String = String::new(),
    }
}

section! {
    /// The container engine for plugin images (`image` in `[[adapters.plugin]]`): podman, Docker, or another engine
    /// with Docker's API.
    pub struct ContainersSection {
        /// The engine's socket, for example /run/podman/podman.sock. Write access to it gives control of the machine.
        /// Empty: plugin images are disabled.
        pub socket: PathBuf = PathBuf::new(),
        /// Name of the engine's network for the containers, for example `host`. Empty: the engine's default.
        pub network: String = String::new(),
    }
}

/// One `[[adapters.plugin]]` entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PluginSection {
    /// The name that pools use in `backend`.
    pub name: String,
    /// The executable. If absent, the plugin of this name in `adapters.host.plugins_dir` is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<PathBuf>,
    /// A container image to run instead of `path`. The container engine must already have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Host paths mounted into the container at the same path. A `:ro` suffix makes one read-only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<String>,
    /// The program's arguments.
    #[serde(default)]
    pub args: Vec<String>,
    /// The expected hash of the executable, or the image id. Absent for a remote plugin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<ContentDigest>,
    /// Whether the plugin runs on another machine and connects to this node. It then has no executable here.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remote: bool,
    /// Plugin-specific configuration.
    #[serde(default)]
    pub config: serde_json::Map<String, serde_json::Value>,
    /// Names of the vault secrets that are sent with each call.
    #[serde(default)]
    pub credentials: Vec<String>,
    /// How many processes share the calls.
    #[serde(default = "one_replica")]
    pub replicas: u8,
    /// Resource limits for each process.
    #[serde(default)]
    pub limits: Limits,
}

fn one_replica() -> u8 {
    1
}

impl Config {
    /// The pools that `backend` drives.
    pub fn pools_of(&self, backend: &str) -> Vec<PoolSpec> {
        self.pools.iter().filter(|pool| pool.backend == backend).map(Pool::spec).collect()
    }
}
