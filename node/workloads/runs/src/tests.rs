//! Executor tests, using the fake backend and a temporary artifact store.

use super::*;
use crate::backends::Backends;
use crate::channel::{RunCommand, RunLease, RunReport, RunReportState};
use adapter_builtin::fake::{FakeAdapter, FakeScript};
use adapter_contract::contract::RunKey;
use async_trait::async_trait;
use bytes::Bytes;
use consensus_core::negotiation::RunOutcome;
use cpi::ids::{Epoch, Fence, LeaseId, MemberId, TaskId};
use cpi::resource::{ComputeClass, Firmness, PoolSpec, PriceList, Quantity};
use node_artifacts::{ArtifactFetcher, ArtifactStore, ByteStream, StreamOpener};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

mod failures;
mod leases;
mod life;
mod pending;
mod restarts;
mod stalls;

const ORIGIN: MemberId = MemberId(1);
const HERE: MemberId = MemberId(2);
const PENDING_LIMIT: Duration = Duration::from_secs(100);

struct NoPeers;

#[async_trait]
impl StreamOpener for NoPeers {
    async fn open_stream(&self, _: MemberId, _: Bytes) -> io::Result<Box<dyn ByteStream>> {
        Err(io::ErrorKind::ConnectionRefused.into())
    }
}

struct Region {
    fake: FakeAdapter,
    backends: Backends,
    store: ArtifactStore,
    table: RunTable,
    commands: mpsc::Sender<RunCommand>,
    reports: mpsc::Receiver<RunReport>,
    _stop: DropGuard,
    dir: tempfile::TempDir,
}

fn pool() -> PoolSpec {
    PoolSpec {
        name: "pool".into(),
        backend: "fake".into(),
        class: ComputeClass::General,
        identifiers: Vec::new(),
        classes: Vec::new(),
        firmness: Firmness::Held,
        price: PriceList::default(),
        carbon_g_per_kwh: None,
        cordoned: false,
    }
}

impl Region {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("files")).unwrap();
        let fake = FakeAdapter::with_files(vec![pool()], Some(dir.path().join("files")));
        Self::with(dir, fake)
    }

    fn with(dir: tempfile::TempDir, fake: FakeAdapter) -> Self {
        let store = ArtifactStore::open(dir.path().join("artifacts"), &dir.path().join("artifacts.key"), 0).unwrap();
        let (commands, commands_in) = mpsc::channel(64);
        let (reports_out, reports) = mpsc::channel(64);
        let (stop, table) = (CancellationToken::new(), RunTable::default());
        let backends = Backends::new(vec![pool()]);
        backends.insert("fake", Arc::new(fake.clone()));
        let parts = ExecutorParts {
            backends: backends.clone(),
            fetcher: ArtifactFetcher::new(HERE, store.clone(), Arc::new(NoPeers)),
            table: table.clone(),
            commands: commands_in,
            reports: reports_out,
            cancel_grace_ms: 1000,
            input_bytes_max: 100,
            log_bytes_max: 2 << 20,
            stop: stop.clone(),
        };
        let settings =
            ExecutorSettings { pending_limit: Box::new(|_| Some(PENDING_LIMIT)), ..ExecutorSettings::default() };
        RunExecutor::spawn(parts, None, settings);
        Self { fake, backends, store, table, commands, reports, _stop: stop.drop_guard(), dir }
    }

    /// Simulates a node restart: memory is lost, while the backend and the disk keep their state.
    fn restarted(self) -> Self {
        let Self { fake, dir, .. } = self;
        Self::with(dir, fake)
    }

    async fn send(&self, command: RunCommand) {
        self.commands.send(command).await.unwrap();
    }

    /// The next report that is not about waiting for the platform.
    async fn next(&mut self) -> RunReportState {
        loop {
            let report = tokio::time::timeout(Duration::from_secs(120), self.reports.recv()).await;
            match report.expect("a report in time").unwrap().state {
                RunReportState::Waiting(_) => {}
                state => return state,
            }
        }
    }

    async fn ended(&mut self) -> RunOutcome {
        loop {
            match self.next().await {
                RunReportState::Ended(outcome) | RunReportState::NotStarted(outcome, _) => return *outcome,
                RunReportState::Staged
                | RunReportState::Started
                | RunReportState::Frozen
                | RunReportState::Activity(_) => {}
                other => panic!("{other:?}"),
            }
        }
    }
}

/// Starts a run under the lease that it was prepared with.
fn start(key: RunKey) -> RunCommand {
    RunCommand::Start { key, until: tokio::time::Instant::now() }
}

fn lease(number: u8, document: &str) -> RunLease {
    RunLease {
        is_outline: false,
        trace: node_telemetry::trace::TraceId::NONE,
        key: RunKey {
            task: TaskId([number; 16]),
            fence: Fence { epoch: Epoch { counter: 1, member: ORIGIN }, attempt: 1 },
        },
        lease: LeaseId([number; 16]),
        origin: ORIGIN,
        custodians: vec![ORIGIN],
        pool: "pool".into(),
        class: "class".into(),
        variant: 0,
        need: Quantity::default(),
        document: Bytes::copy_from_slice(document.as_bytes()),
        lease_ttl_ms: 30_000,
        freeze_on_lapse: true,
        job: None,
        guest: None,
    }
}

const PLAIN: &str = r#"{"name":"t","command":["x"],"outputs":[{"path":"out"}]}"#;

fn writes() -> FakeScript {
    FakeScript {
        stdout: "said".into(),
        files: [("out".to_owned(), "result".to_owned())].into(),
        ..FakeScript::default()
    }
}
