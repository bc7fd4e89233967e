//! Ends the runs that a former active node has left on its own machine.
//!
//! The other node has placed them again. Frozen, they would keep memory and chips that the pool counts as free after the
//! next takeover.

use adapter_builtin::local::LocalAdapter;
use adapter_contract::contract::{Adapter as _, RunState};
use adapter_contract::run_key::key_of;
use node_config::Config;
use node_standby::Standby;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Whatever remains after this time is left to the executor, which removes orphans when the node is active again.
const ENDING_MAX: Duration = Duration::from_secs(120);

/// Waits until this standby is in sync, because until then it may take the region back with its runs. Cancel-safe.
pub(super) async fn remove(config: &Config, standby: &Standby) {
    let mut entries = std::fs::read_dir(config.runs_dir()).into_iter().flatten().flatten();
    if !entries.any(|entry| entry.file_name().to_str().and_then(key_of).is_some()) {
        return;
    }
    while !standby.is_demoted() || standby.status().state != "in_sync" {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    match end_all(config).await {
        Ok(()) => tracing::info!("removed the runs that this node had when it was active"),
        Err(error) => tracing::warn!(%error, "failed to remove the runs that this node had when it was active"),
    }
}

async fn end_all(config: &Config) -> anyhow::Result<()> {
    let settings = config.local_backend(&std::env::current_exe()?);
    let local = LocalAdapter::new(settings).await?;
    let began = Instant::now();
    loop {
        let runs = local.list().await?;
        if runs.is_empty() {
            return Ok(());
        }
        anyhow::ensure!(began.elapsed() < ENDING_MAX, "{} runs have not ended", runs.len());
        for run in runs {
            if matches!(run.state, RunState::Ended(_)) {
                local.remove(run.key).await?;
            } else {
                local.cancel(run.key, 0).await?;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
