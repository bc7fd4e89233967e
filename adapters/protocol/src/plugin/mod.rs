//! The plugin side of the protocol: serves an [`Adapter`] on the node's Unix socket or over a connection that it dials.
//!
//! A plugin in Rust is a [`Backend`] and one line, `plugin::main(MyBackend)`. Plugins in other languages need the proto file
//! only.

mod chunks;
mod credentials;
mod dial;
mod dictionary;
mod files;
mod folders;
mod host;
mod images;
mod jobs;
mod lineage;
mod nodes;
mod outages;
mod routes;
mod serve;
mod server;
mod service;
mod tunnel;
mod usage;
mod volumes;

pub use credentials::{credential, owner};
pub use dial::{Dial, serve_dialled};
pub use serve::{main, main_with, serve};
pub use server::{ServePluginError, service};

use adapter_contract::contract::{Adapter, AdapterError};
use async_trait::async_trait;
use cpi::resource::PoolSpec;
use std::sync::Arc;

/// Describes a plugin and opens its adapter.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// The backend's kind, for example `slurm`.
    fn kind(&self) -> String;

    /// Its version.
    fn version(&self) -> String {
        env!("CARGO_PKG_VERSION").to_owned()
    }

    /// Whether at most one process may have it open at a time.
    fn exclusive(&self) -> bool {
        false
    }

    /// Whether the plugin starts local processes that outlive it. If so, the node does not put it in its own cgroup.
    fn starts_processes(&self) -> bool {
        false
    }

    /// The lowest and highest supported protocol versions.
    fn protocols(&self) -> (u32, u32) {
        (crate::wire::PROTOCOL_MIN, crate::wire::PROTOCOL_MAX)
    }

    /// JSON Schema of its configuration.
    fn config_schema(&self) -> serde_json::Value;

    /// A folder for the inputs that a remote plugin receives. The default, a temporary folder, is deleted with each
    /// connection, so an interrupted transfer starts again.
    fn spool_dir(&self, config: &serde_json::Value) -> Option<std::path::PathBuf> {
        let _ = config;
        None
    }

    /// For a worker, the file by which its node tells it from copies of its folder.
    fn lineage_file(&self) -> Option<std::path::PathBuf> {
        None
    }

    /// Opens the backend.
    ///
    /// # Errors
    /// Fails if `config` is invalid or the platform is unreachable.
    async fn open(&self, config: serde_json::Value, pools: Vec<PoolSpec>) -> Result<Arc<dyn Adapter>, AdapterError>;
}

/// The TLS server name that plugins verify, whatever address they dial. Each CA signs for one node only.
pub const NODE_NAME: &str = "node.causeway.invalid";
