//! Tests of lease expiry and renewal.

use super::*;
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunRequest, RunState,
    RunStatus,
};
use tokio::sync::broadcast;

/// The fake backend, except that some renewals are slow.
struct Slow {
    fake: FakeAdapter,
    /// How long a renewal for this many ms takes. `None` if it never returns.
    delay: fn(u64) -> Option<Duration>,
}

#[async_trait]
impl Adapter for Slow {
    fn describe(&self) -> AdapterDescription {
        self.fake.describe()
    }

    async fn health(&self) -> AdapterHealth {
        self.fake.health().await
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        self.fake.inventory().await
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        self.fake.submit(request).await
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        self.fake.status(key).await
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        self.fake.list().await
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        self.fake.watch()
    }

    async fn logs(&self, key: RunKey, log: LogStream, offset: u64, max: usize) -> Result<LogChunk, AdapterError> {
        self.fake.logs(key, log, offset, max).await
    }

    async fn renew(&self, key: RunKey, ttl_ms: u64) -> Result<(), AdapterError> {
        let Some(delay) = (self.delay)(ttl_ms) else { return std::future::pending().await };
        tokio::time::sleep(delay).await;
        self.fake.renew(key, ttl_ms).await
    }

    async fn cancel(&self, key: RunKey, grace_ms: u64) -> Result<(), AdapterError> {
        self.fake.cancel(key, grace_ms).await
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        self.fake.remove(key).await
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
    region.backends.insert("stuck", Arc::new(Slow { fake: silent.clone(), delay: |_| None }));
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
async fn a_planned_stops_extension_is_kept_when_an_earlier_renewal_ends_after_it() {
    let mut region = Region::new();
    let other = PoolSpec { name: "slow".into(), backend: "slow".into(), ..pool() };
    let fake = FakeAdapter::new(vec![other.clone()]);
    let delay = |ttl_ms: u64| Some(Duration::from_secs(if ttl_ms <= 30_000 { 5 } else { 0 }));
    region.backends.set_pools(vec![pool(), other]);
    region.backends.insert("slow", Arc::new(Slow { fake: fake.clone(), delay }));

    let run = RunLease { pool: "slow".into(), ..lease(1, PLAIN) };
    fake.script(run.key.task, FakeScript { run_ms: 1_000_000, ..FakeScript::default() });
    region.send(RunCommand::Prepare(Box::new(run.clone()))).await;
    region.send(start(run.key)).await;
    for expected in [RunReportState::Staged, RunReportState::Started] {
        assert_eq!(region.next().await, expected);
    }

    // The ordinary renewal reaches the backend 4 s after the extension.
    region.send(RunCommand::Renew { keys: vec![run.key], until: later() }).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let until = tokio::time::Instant::now() + Duration::from_secs(600);
    region.send(RunCommand::Renew { keys: vec![run.key], until }).await;

    tokio::time::sleep(Duration::from_secs(50)).await;
    assert_eq!(fake.status(run.key).await.unwrap().unwrap().state, RunState::Running);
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
