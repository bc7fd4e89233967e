//! Options for a test federation, and the node configs generated from them.

use super::timers::{self, Timer};
use crate::ports::Port;
use node_lab::relay::{LineSettings, Relay, Route};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

/// GB/T 2260 codes that put consecutive nodes in different cities.
const CITIES: [&str; 7] = ["G110100", "G210200", "G330700", "G440100", "G310100", "G510100", "G420100"];

/// Where a test federation differs from the defaults, unless its options set the key.
const SETTINGS: &[(&str, &str)] = &[
    // The pools declare chips that the machine lacks.
    ("adapters.local.devices.required", "false"),
    // Tests also run where runs cannot be confined fully. Those of the sandbox turn these on.
    ("adapters.local.require_isolation", "false"),
    ("adapters.local.filter_syscalls", "false"),
    // Tests count the registry's writes, and register identifiers themselves.
    ("identifiers.automatic", "false"),
    // Tests compute days and months in UTC.
    ("billing.time_zone", "\"UTC\""),
    // Tests book whole pools, and set the fees that they check.
    ("bookings.share_percent", "100"),
    ("bookings.allow_unpriced", "true"),
    ("bookings.notice_s", "0"),
    ("bookings.late_fee_percent", "0"),
    ("bookings.fee_percent", "0"),
];

/// Options for a test federation.
#[derive(Debug, Clone)]
pub struct RingOptions {
    /// Number of nodes.
    pub nodes: usize,
    /// The workspace binary that the nodes run, or an absolute path.
    pub program: &'static str,
    /// The backend of the pools: `local`, `fake`, or a plugin that `extra` names.
    pub backend: &'static str,
    /// Servers in each node's pool, each with 8 cores.
    pub servers: u32,
    /// Mounts a tmpfs of this many MiB as each node's data directory. Requires the privilege to mount.
    pub disk_mib: Option<u32>,
    /// Gives the first node no chips, so tasks that need one must run elsewhere.
    pub first_without_chips: bool,
    /// Extra TOML for every node, for sections that the template does not set. `{dir}` expands to the data directory.
    pub extra: String,
    /// Like `extra`, but per node.
    pub each: Vec<String>,
    /// Per-node pool sections that replace the default pool.
    pub pools: Vec<Option<String>>,
    /// Simulated round-trip time between any two nodes. Zero disables the relay.
    pub rtt: Duration,
    /// Matrix of round-trip times by node index. Overrides `rtt`.
    pub distances: Vec<Vec<Duration>>,
    /// The short [`timers`] that the test waits for.
    pub timers: &'static [&'static [Timer]],
    /// Leaves out [`timers::ALWAYS`].
    pub keeps_default_timers: bool,
}

impl RingOptions {
    /// With the product's own timers: for benchmarks, trials and the tests of those timers.
    pub fn production() -> Self {
        Self { keeps_default_timers: true, ..Self::default() }
    }
}

impl Default for RingOptions {
    fn default() -> Self {
        Self {
            nodes: 3,
            program: "causeway",
            backend: "local",
            servers: 4,
            disk_mib: None,
            first_without_chips: false,
            extra: String::new(),
            each: Vec::new(),
            pools: Vec::new(),
            rtt: Duration::ZERO,
            distances: Vec::new(),
            timers: &[],
            keeps_default_timers: false,
        }
    }
}

/// The enterprise code of node `at`.
pub fn enterprise(at: usize) -> String {
    format!("PTESTR{at:03}")
}

/// The `number`th identifier of node `at`: a GPU with its own serial number.
pub fn identifier(at: usize, number: u64) -> String {
    identifier_of(at, number, 1010)
}

/// Like [`identifier`], with the given FP16 capacity in PFLOPS.
pub fn identifier_of(at: usize, number: u64, petaflops: u32) -> String {
    let text = format!(
        "cpi:1:{}-GI6450-{}-B01.IC-CT-{petaflops}PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-128/N0A{at}/GPU/NVH800S80/S{number:012}",
        enterprise(at),
        CITIES[at % CITIES.len()]
    );
    cpi::identifier::Cpi::seal(&text).expect("it follows the grammar").as_str().to_owned()
}

/// A node's mesh port and `dial_map` config line.
pub(super) struct MeshPlace<'a> {
    pub(super) port: u16,
    pub(super) dial_map: &'a str,
}

/// Starts a relay route for each ordered pair of nodes and returns each node's `dial_map` line. Starts nothing if no
/// latency is configured.
pub(super) async fn detours(ports: &[Port], options: &RingOptions) -> anyhow::Result<(Option<Relay>, Vec<String>)> {
    if options.rtt.is_zero() && options.distances.is_empty() {
        return Ok((None, vec![String::new(); ports.len()]));
    }
    let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let (mut routes, mut pairs) = (Vec::new(), Vec::new());
    for (dialler, _) in ports.iter().enumerate() {
        for (dialled, port) in ports.iter().enumerate().filter(|(dialled, _)| *dialled != dialler) {
            let rtt = options.distances.get(dialler).and_then(|row| row.get(dialled)).copied().unwrap_or(options.rtt);
            let line = LineSettings { rtt, ..LineSettings::default() };
            routes.push(Route { listen: at(0), target: at(port.number), line });
            pairs.push((dialler, dialled));
        }
    }
    let relay = Relay::start(&routes).await?;
    let mut maps = vec![Vec::new(); ports.len()];
    for ((dialler, dialled), address) in pairs.into_iter().zip(relay.addresses()) {
        maps[dialler].push(format!("r{dialled} = \"/ip4/127.0.0.1/udp/{}/quic-v1\"", address.port()));
    }
    Ok((Some(relay), maps.into_iter().map(|entries| format!("dial_map = {{ {} }}", entries.join(", "))).collect()))
}

pub(super) fn config_text(at: usize, dir: &Path, options: &RingOptions, mesh: &MeshPlace) -> String {
    let MeshPlace { port, dial_map } = mesh;
    let RingOptions { backend, servers, extra, each, .. } = options;
    let chips = !(options.first_without_chips && at == 0);
    let chip = if chips { "chip = { model = \"NVH800S80\", kind = \"GPU\" }" } else { "" };
    let chip_milli = if chips { 8000 } else { 0 };
    let own = each.get(at).map_or("", String::as_str).replace("{dir}", &dir.display().to_string());
    let extra = extra.replace("{dir}", &dir.display().to_string());
    let pools = match options.pools.get(at).cloned().flatten() {
        Some(pools) => pools,
        None => format!(
            r#"[[pools]]
name = "main"
backend = "{backend}"
class = "GC"
identifiers = ["{identifier}"]
firmness = "held"
price = {{ currency = "CNY", cpu_core_hour_micro = 100000, memory_gib_hour_micro = 1000, chip_hour_micro = 1000000 }}
[[pools.classes]]
name = "std-8"
cpu_model = "INX8480P"
{chip}
servers = {servers}
per_server = {{ cpu_milli = 8000, memory_bytes = 34359738368, storage_bytes = 214748364800, chip_milli = {chip_milli} }}
"#,
            identifier = identifier(at, 0),
        ),
    };
    let mut config = format!(
        r#"{extra}
{own}
[region]
name = "r{at}"
city = "{city}"
country = "CN"
[node]
worker_threads = 2
[data]
dir = "{dir}"
free_bytes_min = 1048576
ballast_bytes = {ballast}
[http]
listen = "127.0.0.1:0"
[mesh]
listen = ["/ip4/127.0.0.1/udp/{port}/quic-v1", "/ip4/127.0.0.1/tcp/{port}"]
{dial_map}
[adapters.fake]
enabled = true
{pools}"#,
        city = CITIES[at % CITIES.len()],
        dir = dir.display(),
        ballast = if options.disk_mib.is_some() { 32 << 20 } else { 0 },
    );

    timers::add_to(&mut config, SETTINGS);
    timers::add_to(&mut config, &options.timers.concat());
    if !options.keeps_default_timers {
        timers::add_to(&mut config, timers::ALWAYS);
    }
    config
}
