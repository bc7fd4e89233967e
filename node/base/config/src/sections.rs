//! The configuration sections other than `[negotiation]` and `[adapters]`, which have their own files.
//!
//! Operators read these doc comments: `causeway config print` generates `configs/node.toml` from them.

use crate::section::section;
use cpi::ids::RegionName;
use cpi::resource::RegionPlace;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

section! {
    /// This region's name and location. Other regions see them and use them for data residency.
    pub struct RegionConfig {
        /// The region's name: 1 to 32 lower-case letters, digits and hyphens, starting with a letter. It must be unique
        /// in the federation and cannot change after the node has joined.
        pub name: RegionName = "local".parse().expect("a valid region name"),
        /// City code, as in identifiers: G and six digits (GB/T 2260), or U and a UN/LOCODE. A task's custodians are
        /// spread over cities, and `placement.cities` matches this code.
        pub city: String = "G110100".to_owned(),
        /// ISO 3166 country code, two capital letters. `placement.residency` matches it. If absent, it is the country
        /// of `city`. A region cannot found or join a federation with any other.
        pub country: String = "CN".to_owned(),
    }
}

impl RegionConfig {
    /// The region's name and location as published to peers.
    pub fn place(&self) -> RegionPlace {
        RegionPlace { region: self.name.clone(), city: self.city.clone(), country: self.country.clone() }
    }
}

section! {
    /// The node process.
    pub struct NodeSection {
        /// Worker threads of the async runtime, 0 to 512. 0 means one per core.
        pub worker_threads: usize = 0,
        /// Milliseconds that a stopping node waits for requests in flight, 0 to 600000. Runs continue under their
        /// supervisors regardless.
        pub shutdown_grace_ms: u64 = 5_000,
    }
}

section! {
    /// Storage and retention. All acknowledged data is stored under `dir`.
    pub struct DataConfig {
        /// The data directory, readable only by its owner. It holds `keys/` (transport, signing, encryption),
        /// `api.key`, `registry/log`, `registry/state/<generation>`, `records/` (tasks, leases, events), `artifacts/`,
        /// `runs/`, `node.json` (addresses of the running node), `ballast` and `lock`. Never start a second node from a
        /// copy of it: both would have the same identity.
        pub dir: PathBuf = PathBuf::from("/var/lib/causeway"),
        /// Minimum free disk space in bytes. Below it, `/readyz` fails and the node refuses submissions and uploads, and
        /// the region takes no new tasks from any origin. Runs that have started continue, and their results may use
        /// this reserve down to 32 MiB; below that, they are kept until there is space.
        pub free_bytes_min: u64 = 256 << 20,
        /// Size in bytes of the ballast file, 0 to 17179869184; 0 for none. If the disk fills up despite
        /// `free_bytes_min`, the node deletes this file to make space for essential writes, and recreates it later.
        pub ballast_bytes: u64 = 64 << 20,
        /// Seconds that a finished task and its history are kept, 3600 to 315360000; at least `http.idempotency_ttl_s`.
        /// They count from the last download of its results, and it stays while its owner has not downloaded them.
        pub task_ttl_s: u64 = 7_776_000,
        /// Maximum number of finished tasks kept, 1000 to 10000000. Above it, the earliest submitted are deleted early.
        /// Their idempotency keys are still kept for `http.idempotency_ttl_s`. The same limit applies separately to the
        /// tasks that this node keeps as a custodian for other regions. Own tasks whose results wait for their owner's
        /// download stay, and do not count.
        pub ended_tasks_max: usize = 200_000,
        /// Whether records are synced to disk before they are acknowledged. Use `false` only for benchmarks: a power
        /// failure then loses acknowledged work.
        pub sync: bool = true,
    }
}

section! {
    /// The HTTP API (`/v1`), used by the CLI and other clients.
    pub struct HttpConfig {
        /// Address and port; port 0 picks a free one. A non-loopback address needs `tls_cert` and `tls_key`.
        pub listen: String = "127.0.0.1:7480".to_owned(),
        /// PEM file with the certificate chain. Empty: no TLS, which is allowed only on a loopback address. A renewed
        /// certificate and key are reloaded within a minute; if they are invalid, the old certificate stays in use.
        pub tls_cert: PathBuf = PathBuf::new(),
        /// PEM file with the private key of `tls_cert`.
        pub tls_key: PathBuf = PathBuf::new(),
        /// Largest JSON body in bytes, 1024 to 67108864. Larger ones get 413.
        pub body_bytes_max: usize = 4 << 20,
        /// Milliseconds until a request times out with 503, 100 to 600000. Streams (watch, log following, transfers)
        /// are exempt.
        pub request_timeout_ms: u64 = 30_000,
        /// Maximum concurrent requests, 1 to 1000000. Further requests immediately get 503 with `Retry-After`.
        pub concurrency_max: usize = 4_096,
        /// Maximum open streams (watch, log following), 1 to 100000. Further streams get 429.
        pub streams_max: usize = 512,
        /// Mutating requests per second of all callers, 1 to 1000000. Further requests get 429 with `Retry-After`.
        pub writes_per_second: u32 = 20_000,
        /// Seconds for which an `Idempotency-Key` is remembered, 60 to 604800. Afterwards the same key is a new request.
        pub idempotency_ttl_s: u64 = 86_400,
    }
}

impl HttpConfig {
    /// Whether TLS is configured.
    pub fn tls(&self) -> bool {
        !self.tls_cert.as_os_str().is_empty()
    }
}

section! {
    /// The peer-to-peer network. Only admitted members can be peers. The transport is authenticated and encrypted.
    pub struct MeshConfig {
        /// Multiaddresses to listen on, QUIC and TCP; port 0 picks a free one. To federate with other machines, use
        /// `/ip4/0.0.0.0/...` or a public address. The transport is always encrypted and accepts only members.
        pub listen: Vec<String> = vec!["/ip4/127.0.0.1/udp/7481/quic-v1".to_owned(), "/ip4/127.0.0.1/tcp/7481".to_owned()],
        /// Multiaddresses that other regions dial. Empty: the listen addresses that are not wildcards.
        pub announce: Vec<String> = Vec::new(),
        /// Addresses to dial instead of those that a region announces (region = multiaddress), for regions behind a NAT
        /// or a proxy.
        pub dial_map: BTreeMap<String, String> = BTreeMap::new(),
        /// Forward connections between members that cannot dial each other. Their traffic is encrypted end to end and
        /// uses this region's bandwidth.
        pub relay: bool = true,
        /// Connect through another member if no direct connection to a region is possible. If false, this region
        /// neither dials nor accepts relayed connections.
        pub use_relays: bool = true,
        /// Milliseconds between round-trip measurements to a peer, 200 to 60000. Ranking and Raft's timers use the
        /// results. With more than four peers, a steady round trip over QUIC is measured less often, at least every 30 s.
        pub ping_interval_ms: u64 = 2_000,
        /// Initial delay in milliseconds before redialling a lost peer, 50 to 60000. It doubles up to `redial_ms_max`.
        pub redial_ms_min: u64 = 200,
        /// Maximum delay in milliseconds between attempts to redial a lost peer, 1000 to 600000.
        pub redial_ms_max: u64 = 10_000,
        /// Milliseconds without traffic after which a connection counts as broken, 1000 to 60000. Allow several round
        /// trips. The smaller of the two peers' values applies.
        pub idle_timeout_ms: u64 = 5_000,
        /// Maximum frames queued per peer and traffic class, 16 to 1000000. If a queue is full, sending fails with
        /// `busy` instead of waiting for the slow peer.
        pub queue_frames_max: usize = 16_384,
    }
}

section! {
    /// The replicated registry of members and identifiers.
    pub struct RegistryConfig {
        /// Minimum interval between leader heartbeats in milliseconds, 20 to 5000. At run time it grows to twice the
        /// voters' round-trip time, up to 2000.
        pub heartbeat_ms_min: u64 = 320,
        /// Minimum election timeout in milliseconds; at least three heartbeat intervals. It grows to six times the
        /// voters' round-trip time. If the leader fails, writes stop for about three times this long.
        pub election_ms_min: u64 = 960,
        /// Log size in bytes that triggers a snapshot, 1 MiB to 16 GiB. An hour after the last snapshot, any new entry
        /// triggers one.
        pub snapshot_log_bytes: u64 = 64 << 20,
        /// Log entries kept after a snapshot, for replicas that lag a little. 0 to 10000000.
        pub log_entries_kept: u64 = 10_000,
        /// Milliseconds that a write waits for its commit, 100 to 60000. After that the client gets 202 and the write
        /// continues in the background.
        pub commit_wait_ms: u64 = 2_000,
        /// Size in MiB of the registry's state cache, 8 to 1048576. A row cache for point reads uses the same amount
        /// again.
        pub cache_mib: u64 = 32,
    }
}

section! {
    /// Content-addressed storage for task inputs and outputs. Artifacts are encrypted with the key in
    /// `keys/artifacts.key` and cannot be read without it. `docs/operate/security.md` explains how to rotate the key.
    pub struct ArtifactsConfig {
        /// Largest single artifact in bytes. The default, 1 PiB, leaves the limit to the disk.
        pub object_bytes_max: u64 = 1 << 50,
        /// Maximum total size of all artifacts in bytes. Beyond it, uploads and inputs are refused and results wait.
        /// The default, 1 PiB, leaves the limit to the disk.
        pub total_bytes_max: u64 = 1 << 50,
        /// Seconds that an uploaded artifact is kept if no task refers to it, 60 to 31536000.
        pub unused_ttl_s: u64 = 86_400,
        /// Seconds that a task's outputs, last checkpoint and files left behind are kept after its owner has downloaded
        /// them, 60 to 31536000. Its inputs and logs go with the last of these, and at least this long after its end.
        pub fetched_ttl_s: u64 = 7 * 86_400,
        /// If not 0, all files of a task are deleted this many seconds after its end, even if nobody has downloaded
        /// them; 60 to 31536000. It then replaces `fetched_ttl_s`. A provider keeps a run this long, and at least 7
        /// days, after its origin last responded; with 0, for a year.
        pub result_ttl_s: u64 = 0,
    }
}

/// How log lines are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

section! {
    /// The node's own log, on standard error.
    pub struct LogConfig {
        /// `text` or `json`.
        pub format: LogFormat = LogFormat::Text,
        /// Log level, or levels per module as in `info,node_mesh=debug`. The default turns down two verbose libraries.
        pub level: String = "info,openraft=warn,libp2p_swarm=warn".to_owned(),
    }
}
