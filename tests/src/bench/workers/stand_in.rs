//! A worker that speaks the real protocol and starts no process. Its runs last until they are cancelled.

use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEnd, RunEvent, RunKey,
    RunRequest, RunState, RunStatus, Usage,
};
use adapter_contract::host::{ChipReport, HostReport, HostRequest};
use adapter_contract::sync::lock;
use adapter_contract::usage::Sample;
use adapter_protocol::plugin::Backend;
use async_trait::async_trait;
use cpi::reason::ReasonCode;
use cpi::resource::{Firmness, PoolSpec};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::broadcast;

/// What happened at all stand-ins.
#[derive(Default)]
pub(super) struct Counts {
    pub connections: AtomicU64,
    pub starts: AtomicU64,
    pub renewals: AtomicU64,
    /// Renewals that came after the lease had expired. A real worker would have frozen the run.
    pub late_renewals: AtomicU64,
}

/// Clones share their runs.
#[derive(Clone)]
pub(super) struct StandIn {
    pool: PoolSpec,
    /// The state of each run, and the end of its lease.
    runs: Arc<Mutex<BTreeMap<RunKey, (RunState, Instant)>>>,
    events: broadcast::Sender<RunEvent>,
    counts: Arc<Counts>,
}

impl StandIn {
    pub fn new(pool: PoolSpec, counts: Arc<Counts>) -> Self {
        Self { pool, runs: Arc::default(), events: broadcast::channel(64).0, counts }
    }

    /// The runs whose lease has not expired.
    pub fn leased(&self) -> u64 {
        let is_leased = |(state, until): &&(RunState, Instant)| *state == RunState::Running && *until > Instant::now();
        lock(&self.runs).values().filter(is_leased).count() as u64
    }
}

#[async_trait]
impl Backend for StandIn {
    fn kind(&self) -> String {
        "local".to_owned()
    }

    fn exclusive(&self) -> bool {
        true
    }

    fn config_schema(&self) -> Value {
        json!({ "type": "object" })
    }

    async fn open(&self, _: Value, _: Vec<PoolSpec>) -> Result<Arc<dyn Adapter>, AdapterError> {
        self.counts.connections.fetch_add(1, Ordering::Relaxed);
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Adapter for StandIn {
    fn describe(&self) -> AdapterDescription {
        AdapterDescription {
            backend: "local".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            runs_commands: true,
            runs_images: false,
            stops_on_lapse: true,
            firmness: Firmness::Held,
        }
    }

    async fn health(&self) -> AdapterHealth {
        AdapterHealth { ready: true, notes: Vec::new() }
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        Ok(vec![self.pool.clone()])
    }

    async fn check_host(&self, _: HostRequest) -> Result<HostReport, AdapterError> {
        let mut report = HostReport::default();
        for class in &self.pool.classes {
            let Some(model) = &class.chip else { continue };
            for number in 0..class.per_server.chip_milli / 1000 {
                let mut chip = ChipReport { id: number.to_string(), ..Default::default() };
                chip.model.clone_from(&model.model);
                report.chips.push(chip);
            }
        }
        Ok(report)
    }

    async fn usage(&self, _: RunKey) -> Result<Vec<Sample>, AdapterError> {
        let mut sample = Sample::default();
        (sample.cpu_milli, sample.memory_bytes, sample.disk_bytes) = (Some(900), Some(1 << 25), Some(1 << 19));
        Ok(vec![sample])
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        let (key, until) = (request.key, Instant::now() + Duration::from_millis(request.lease_ttl_ms));
        let start = || {
            self.counts.starts.fetch_add(1, Ordering::Relaxed);
            let _ = self.events.send(RunEvent { key, state: RunState::Running });
            (RunState::Running, until)
        };
        let state = lock(&self.runs).entry(key).or_insert_with(start).0.clone();
        Ok(RunStatus { key, state })
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        Ok(lock(&self.runs).get(&key).map(|(state, _)| RunStatus { key, state: state.clone() }))
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        Ok(lock(&self.runs).iter().map(|(key, (state, _))| RunStatus { key: *key, state: state.clone() }).collect())
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        self.events.subscribe()
    }

    async fn logs(&self, _: RunKey, _: LogStream, offset: u64, _: usize) -> Result<LogChunk, AdapterError> {
        Ok(LogChunk { offset, bytes: Vec::new(), end: false })
    }

    async fn renew(&self, key: RunKey, ttl_ms: u64) -> Result<(), AdapterError> {
        if let Some((_, until)) = lock(&self.runs).get_mut(&key) {
            self.counts.renewals.fetch_add(1, Ordering::Relaxed);
            self.counts.late_renewals.fetch_add(u64::from(*until < Instant::now()), Ordering::Relaxed);
            *until = Instant::now() + Duration::from_millis(ttl_ms);
        }
        Ok(())
    }

    async fn cancel(&self, key: RunKey, _: u64) -> Result<(), AdapterError> {
        if let Some((state, _)) = lock(&self.runs).get_mut(&key) {
            let (reason, usage) =
                (Some(ReasonCode::Cancelled.into()), Usage { wall_ms: 0, cpu_ms: 0, memory_peak_bytes: 0 });
            *state = RunState::Ended(RunEnd { exit_code: None, signal: None, reason, usage, outputs: Vec::new() });
            let _ = self.events.send(RunEvent { key, state: state.clone() });
        }
        Ok(())
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        lock(&self.runs).remove(&key);
        Ok(())
    }
}
