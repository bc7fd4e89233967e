//! Helpers of the Slurm tests.

use super::{Lab, TIMEOUT, end, slurm};
use adapter_contract::contract::{Adapter as _, LogStream, RunKey, RunRequest};
use adapter_contract::resources::{InventoryEvent, Server};
use adapter_contract::run_key::name_of;
use std::path::Path;
use std::time::{Duration, Instant};

/// Reverts a change to the shared cluster on drop, even if the test fails.
pub struct Undo<F: Fn()>(pub F);

impl<F: Fn()> Drop for Undo<F> {
    fn drop(&mut self) {
        // A second panic would abort the whole test process.
        let undone = std::panic::catch_unwind(std::panic::AssertUnwindSafe(&self.0));
        assert!(undone.is_ok() || std::thread::panicking(), "the cluster stays changed");
    }
}

pub async fn eventually(what: &str, holds: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds().await {
        assert!(Instant::now() < deadline, "waited until {what}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

pub async fn servers(lab: &Lab, pool: &str) -> Vec<Server> {
    let (mut events, mut found) = (lab.adapter.servers(false).await.expect("servers"), Vec::new());
    while let Some(InventoryEvent::Server(server)) = events.recv().await {
        found.push(server);
    }
    found.retain(|server| server.pool == pool);
    found
}

/// A field of `squeue` for the job of a run.
pub fn shown(cluster: &Path, key: &RunKey, format: &str) -> String {
    slurm(cluster, "squeue", &["-h", "-t", "all", "-o", format, "-n", &name_of(key)]).trim().to_owned()
}

/// Runs a request that must succeed, and returns its standard output.
pub async fn output_of(lab: &Lab, request: &RunRequest) -> String {
    lab.adapter.submit(request.clone()).await.expect("submitted");
    assert_eq!(end(lab, request.key).await.reason, None);
    stdout(lab, request.key).await
}

pub async fn stdout(lab: &Lab, key: RunKey) -> String {
    let log = lab.adapter.logs(key, LogStream::Stdout, 0, 4096).await.expect("a log");
    String::from_utf8_lossy(&log.bytes).trim().to_owned()
}
