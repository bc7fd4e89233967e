//! Configuration and startup errors of the runner gateway.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// A runner connects only once its image is there, so this covers one machine's cold pull.
const GATHER_MS: u64 = 3_600_000;

/// The gateway's TLS files, in PEM. They are reloaded when they change.
#[derive(Debug, Clone)]
pub struct GatewayTls {
    /// The certificate and any intermediates.
    pub cert: PathBuf,
    /// The private key.
    pub key: PathBuf,
    /// The CA certificate, which runners receive in their ticket.
    pub ca: PathBuf,
}

/// Configuration of the runner gateway.
#[derive(Clone)]
pub struct GatewayConfig {
    /// Folder for the records, logs and outputs of all runs until they are removed.
    pub folder: PathBuf,
    /// Listen address. A non-loopback address requires `tls` or `insecure`.
    pub listen: SocketAddr,
    /// The URL at which the platforms' machines reach the gateway; defaults to the listen address.
    pub advertise: Option<String>,
    /// Certificates; absent for plain HTTP.
    pub tls: Option<GatewayTls>,
    /// Allows plain HTTP on a non-loopback address, which exposes tokens and data on the network.
    pub insecure: bool,
    /// Bytes that are kept of each log stream. 0: logs are whole while the task's storage has room.
    pub log_bytes_max: u64,
    /// Maximum total size of a run's outputs, in bytes.
    pub output_bytes_max: u64,
    /// Maximum number of stored runs, including ended ones.
    pub runs_max: usize,
    /// How long a runner tries to report after its command ended, in ms.
    pub linger_ms: u64,
    /// The least time for which a runner may be disconnected before its run is given up, in ms.
    pub lost_ms: u64,
    /// How long the ranks of a run on several servers wait for each other, in ms. The run then ends with `no_capacity_now`.
    pub gather_ms: u64,
}

impl GatewayConfig {
    /// The defaults: plain HTTP on a free loopback port.
    pub fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            advertise: None,
            tls: None,
            insecure: false,
            log_bytes_max: 0,
            output_bytes_max: 1 << 44,
            runs_max: 100_000,
            linger_ms: 600_000,
            lost_ms: 60_000,
            gather_ms: GATHER_MS,
        }
    }
}

/// Why the runner gateway cannot start.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// Plain HTTP was configured on a non-loopback address.
    #[error("desk.listen {listen}: expected a loopback address, or tls, or insecure = true")]
    Insecure {
        /// The listen address.
        listen: SocketAddr,
    },
    /// Binding the address failed.
    #[error("desk.listen: failed to bind {listen}")]
    Listen {
        /// The listen address.
        listen: SocketAddr,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The folder cannot be used.
    #[error("the runner gateway's folder {path} cannot be used")]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The certificates cannot be used.
    #[error("desk.tls: {why}")]
    Tls {
        /// The file, if known, and the cause.
        why: String,
    },
}
