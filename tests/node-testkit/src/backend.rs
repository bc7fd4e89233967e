//! Each region's only pool, its tariff, and a backend that keeps lasting volumes in memory and runs nothing.

use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunStatus,
};
use adapter_contract::sync::lock;
use adapter_contract::volume::{VolumeAction, VolumeReport, VolumeRequest};
use async_trait::async_trait;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{OwnPool, PriceSchedule, QuoteRequest};
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use cpi::resource::{ComputeClass, Firmness, GIB, PoolSpec, PriceList, Quantity, ServerClass, VolumePlace};
use cpi::task::job::JobFeatures;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::broadcast;

/// The name of the pool, its server class and its backend.
pub const POOL: &str = "main";
/// The price of a run, and of each started GiB of storage: one millionth for each millisecond.
pub const PRICE_HOUR_MICRO: u64 = 3_600_000;

/// The pool with which each region starts.
pub fn pool() -> OwnPool {
    let per_server = Quantity { cpu_milli: 8_000, memory_bytes: 32 * GIB, storage_bytes: 100 * GIB, chip_milli: 0 };
    let spec = PoolSpec {
        name: POOL.into(),
        backend: POOL.into(),
        class: ComputeClass::General,
        identifiers: Vec::new(),
        classes: vec![ServerClass { name: POOL.into(), cpu_model: "X".into(), chip: None, per_server, servers: 1 }],
        firmness: Firmness::Held,
        price: PriceList { currency: "CNY".into(), ..PriceList::default() },
        carbon_g_per_kwh: None,
        cordoned: false,
    };
    OwnPool { spec, commands: true, images: false, volumes: VolumePlace::None, gangs: false, stops_on_lapse: false }
}

/// Charges [`PRICE_HOUR_MICRO`] for storage, and one millionth for each byte of egress.
#[derive(Debug)]
pub(crate) struct FlatTariff(pub PriceList);

impl PriceSchedule for FlatTariff {
    fn currency(&self) -> &str {
        &self.0.currency
    }

    fn rate_at(&self, _: Timestamp) -> (Option<&PriceList>, Timestamp) {
        (Some(&self.0), Timestamp(u64::MAX))
    }

    fn quote(&self, request: &QuoteRequest<'_>) -> u64 {
        request.quantity.storage_bytes.div_ceil(GIB) * PRICE_HOUR_MICRO
    }

    fn egress_gib_micro(&self, _: &str, _: Timestamp) -> u64 {
        GIB
    }
}

/// A backend, which outlasts the restarts of its node.
#[derive(Default)]
pub struct Backend {
    /// The size of each volume.
    pub volumes: Mutex<BTreeMap<TaskId, u64>>,
    is_down: AtomicBool,
}

impl Backend {
    /// While it is down, calls about volumes fail with a retryable error.
    pub fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::Relaxed);
    }

    /// The sizes of its volumes.
    pub fn sizes(&self) -> Vec<u64> {
        lock(&self.volumes).values().copied().collect()
    }
}

#[async_trait]
impl Adapter for Backend {
    fn job_features(&self) -> JobFeatures {
        JobFeatures::LASTING_VOLUMES.with(JobFeatures::MOUNTS)
    }

    async fn manage_volume(&self, request: VolumeRequest) -> Result<VolumeReport, AdapterError> {
        if self.is_down.load(Ordering::Relaxed) {
            return Err(AdapterError::passing(ReasonCode::AdapterDown, "the backend is down"));
        }

        let mut volumes = lock(&self.volumes);
        match request.action {
            VolumeAction::Create => _ = volumes.entry(request.id).or_insert(request.size_bytes),
            VolumeAction::Grow => _ = volumes.entry(request.id).and_modify(|size| *size = request.size_bytes),
            VolumeAction::Delete => _ = volumes.remove(&request.id),
            _ => {}
        }

        let report = VolumeReport { exists: volumes.contains_key(&request.id), ..Default::default() };
        Ok(report)
    }

    fn describe(&self) -> AdapterDescription {
        AdapterDescription {
            backend: POOL.into(),
            version: "1".into(),
            runs_commands: false,
            runs_images: false,
            stops_on_lapse: false,
            firmness: Firmness::Held,
        }
    }

    async fn health(&self) -> AdapterHealth {
        AdapterHealth { ready: !self.is_down.load(Ordering::Relaxed), notes: Vec::new() }
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        Ok(vec![pool().spec])
    }

    async fn submit(&self, _: RunRequest) -> Result<RunStatus, AdapterError> {
        Err(AdapterError::unsupported("run tasks"))
    }

    async fn status(&self, _: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        Ok(None)
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        Ok(Vec::new())
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        broadcast::channel(1).1
    }

    async fn logs(&self, _: RunKey, _: LogStream, _: u64, _: usize) -> Result<LogChunk, AdapterError> {
        Err(AdapterError::unsupported("run tasks"))
    }

    async fn renew(&self, _: RunKey, _: u64) -> Result<(), AdapterError> {
        Ok(())
    }

    async fn cancel(&self, _: RunKey, _: u64) -> Result<(), AdapterError> {
        Ok(())
    }

    async fn remove(&self, _: RunKey) -> Result<(), AdapterError> {
        Ok(())
    }
}
