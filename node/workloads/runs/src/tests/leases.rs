//! Tests of lease expiry and renewal.

use super::*;
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunRequest, RunStatus,
};
use tokio::sync::broadcast;

/// The fake backend, except that `renew` never returns.
struct Stuck(FakeAdapter);

#[async_trait]
impl Adapter for Stuck {
    fn describe(&self) -> AdapterDescription {
        self.0.describe()
    }

    async fn health(&self) -> AdapterHealth {
        self.0.health().await
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        self.0.inventory().await
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        self.0.submit(request).await
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        self.0.status(key).await
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        self.0.list().await
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        self.0.watch()
    }

    async fn logs(&self, key: RunKey, log: LogStream, offset: u64, max: usize) -> Result<LogChunk, AdapterError> {
        self.0.logs(key, log, offset, max).await
    }

    async fn renew(&self, _: RunKey, _: u64) -> Result<(), AdapterError> {
        std::future::pending().await
    }

    async fn cancel(&self, key: RunKey, grace_ms: u64) -> Result<(), AdapterError> {
        self.0.cancel(key, grace_ms).await
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        self.0.remove(key).await
    }
}

fn later() -> tokio::time::Instant {
    tokio::time::Instant::now() + std::time::Duration::from_secs(30)
}

#[tokio::test(start_paused = true)]
async fn an_expired_lease_freezes_the_run_and_a_renewal_resumes_it() {
    let mut region = Region::new();
    let mut short = lease(1, PLAIN);
    short.lease_ttl_ms = 100;
    region.fake.script(short.key.task, FakeScript { run_ms: 500, ..writes() });
    region.send(RunCommand::Prepare(Box::new(short.clone()))).await;
    region.send(start(short.key)).await;
    for expected in [RunReportState::Staged, RunReportState::Started, RunReportState::Frozen] {
        assert_eq!(region.next().await, expected);
    }
    region.send(RunCommand::Renew { keys: vec![short.key], until: later() }).await;
    assert_eq!(region.next().await, RunReportState::Started);
    assert!(region.ended().await.is_success());
}

#[tokio::test(start_paused = true)]
async fn a_stuck_backend_does_not_block_renewals_on_other_backends() {
    let mut region = Region::new();
    let other = PoolSpec { name: "stuck".into(), backend: "stuck".into(), ..pool() };
    let silent = FakeAdapter::new(vec![other.clone()]);
    region.backends.set_pools(vec![pool(), other]);
    region.backends.insert("stuck", Arc::new(Stuck(silent.clone())));
    let (mut stuck, mut short) = (lease(1, PLAIN), lease(2, PLAIN));
    stuck.pool = "stuck".into();
    stuck.lease_ttl_ms = 1_000_000;
    short.lease_ttl_ms = 100;
    silent.script(stuck.key.task, FakeScript { run_ms: 1_000_000, ..FakeScript::default() });
    region.fake.script(short.key.task, FakeScript { run_ms: 500, ..writes() });
    region.send(RunCommand::Prepare(Box::new(stuck.clone()))).await;
    region.send(start(stuck.key)).await;
    for expected in [RunReportState::Staged, RunReportState::Started] {
        assert_eq!(region.next().await, expected);
    }
    region.send(RunCommand::Prepare(Box::new(short.clone()))).await;
    region.send(start(short.key)).await;
    for expected in [RunReportState::Staged, RunReportState::Started, RunReportState::Frozen] {
        assert_eq!(region.next().await, expected);
    }
    region.send(RunCommand::Renew { keys: vec![stuck.key, short.key], until: later() }).await;
    assert_eq!(region.next().await, RunReportState::Started);
    assert!(region.ended().await.is_success());
}

#[tokio::test(start_paused = true)]
async fn a_failure_soon_after_a_long_freeze_is_an_interruption() {
    use cpi::reason::ReasonCode::{ExitNonzero, RunLost};

    for (frozen_s, restarts, code) in [(1, false, ExitNonzero), (60, false, RunLost), (60, true, RunLost)] {
        let mut region = Region::new();
        let short = RunLease { lease_ttl_ms: 100, ..lease(1, PLAIN) };
        region.fake.script(short.key.task, FakeScript { run_ms: 500, exit_code: 1, ..writes() });
        region.send(RunCommand::Prepare(Box::new(short.clone()))).await;
        region.send(start(short.key)).await;
        while region.next().await != RunReportState::Frozen {}

        tokio::time::sleep(Duration::from_secs(frozen_s)).await;
        if restarts {
            region = region.restarted();
            region.send(RunCommand::Reattach(Box::new(short.clone()))).await;
        }
        region.send(RunCommand::Renew { keys: vec![short.key], until: later() }).await;

        let outcome = region.ended().await;
        assert_eq!((outcome.exit_code, outcome.reason.unwrap().code), (Some(1), code));
    }
}
