//! The entry points that were released with [`NodeConfig`], which lacks some keys.

use super::placement::{Placement, PlacementParts, StartPlacementError};
use super::{Ended, Node};
use node_config::NodeConfig;
use node_config::internal::Config;
use node_standby::Standby;
use node_telemetry::background::Supervisor;

/// Runs a node until SIGTERM or SIGINT, or until it must restart.
///
/// The keys that `config` has no field for, such as `[standby]` and `[transfers]`, are read from `config.source_file`
/// and the environment. If that file is not set or not valid, the node logs a warning and starts without it.
///
/// # Errors
/// A part cannot start, or a fatal error stops the node.
pub async fn run(config: NodeConfig) -> anyhow::Result<Ended> {
    super::run_with(complete(&config)).await
}

impl Node {
    /// Starts all parts in dependency order. The error names the part that failed. Completes `config` as [`run`] does.
    pub async fn start(config: NodeConfig) -> anyhow::Result<Self> {
        anyhow::ensure!(
            !Standby::is_paired(&config)?,
            "this data folder belongs to a pair of nodes; use `causeway node`"
        );
        Self::start_with(complete(&config), None).await
    }
}

impl Placement {
    /// Starts all parts and spawns their background tasks. Completes `parts.config` as [`run`] does.
    pub async fn start(parts: PlacementParts) -> Result<Self, StartPlacementError> {
        let config = complete(&parts.config);
        let supervisor = Supervisor::new(parts.stop.clone(), parts.tasks.clone());
        supervisor.scope(Self::start_observed(parts, &config, None, Vec::new())).await
    }
}

fn complete(config: &NodeConfig) -> Config {
    if config.source_file.is_none() {
        tracing::warn!("`source_file` is not set; keys that `NodeConfig` lacks come only from variables and defaults");
    }

    // This is no error, because `source_file` may be a file in the calling program's own format.
    Config::complete(config).unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to read the keys that `NodeConfig` lacks; using their defaults");
        Config::from_released(config)
    })
}
