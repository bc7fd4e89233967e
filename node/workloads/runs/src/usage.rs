//! Serves what this region's runs are using, to the members that may read their logs. It keeps no state.

use crate::logs::LogService;
use crate::table::RunTable;
use adapter_contract::contract::RunKey;
use adapter_contract::usage::Sample;
use cpi::ids::MemberId;
use node_mesh::{CallError, Endpoint, MeshHandle};
use std::time::Duration;

/// The most runs in one request.
pub const RUNS_MAX: usize = 32;
/// A slow backend must not hold up the other runs of a request.
const BACKEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The response has the samples of each run in turn.
const USAGE: Endpoint<Vec<RunKey>, Vec<Vec<Sample>>> =
    Endpoint::new("runs.usage").bytes_max(16 << 10, 2 << 20).timeout(Duration::from_secs(8));

/// Serves the usage of the runs whose logs `logs` serves.
pub fn serve(logs: &LogService, mesh: &MeshHandle) {
    mesh.serve(USAGE, logs.table.clone(), |table: RunTable, from, mut keys: Vec<RunKey>| async move {
        keys.truncate(RUNS_MAX);
        let mut samples = Vec::new();
        for key in keys {
            samples.push(sample(table.clone(), from, key));
        }
        Ok(futures::future::join_all(samples).await)
    });
}

async fn sample(table: RunTable, from: MemberId, key: RunKey) -> Vec<Sample> {
    let adapter = table.get(&key).filter(|run| run.readers.contains(&from)).and_then(|run| run.adapter);
    let Some(adapter) = adapter else { return Vec::new() };
    let sampled = tokio::time::timeout(BACKEND_TIMEOUT, adapter.usage(key)).await;
    sampled.ok().and_then(Result::ok).unwrap_or_default()
}

/// Asks `provider`, which may be this node, for the samples of each run. A run that is not measured has none.
pub async fn read(mesh: &MeshHandle, provider: MemberId, keys: Vec<RunKey>) -> Result<Vec<Vec<Sample>>, CallError> {
    mesh.call(USAGE, provider, &keys).await
}

#[cfg(test)]
golden::calls!(USAGE);
