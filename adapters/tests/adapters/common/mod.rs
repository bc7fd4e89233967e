//! Helpers shared by the tests that start real runs.

pub mod training;

use adapter_builtin::local::{LocalAdapter, LocalConfig};
use adapter_contract::contract::{Adapter as _, RunEnd, RunKey, RunRequest, RunState};
use adapter_contract::role::RunRole;
use adapter_host::conformance::CaseResult;
use adapter_host::conformance::results::{BackendResults, Exceptions, complaints};
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use cpi::resource::{ComputeClass, Firmness, PoolSpec, PriceList, Quantity, ServerClass};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The timeout of each step of the conformance suite, which polls at up to a hundredth of it.
pub const TIMEOUT: Duration = Duration::from_secs(60);

pub fn pool(backend: &str) -> PoolSpec {
    PoolSpec {
        name: "pool".to_owned(),
        backend: backend.to_owned(),
        class: ComputeClass::General,
        identifiers: Vec::new(),
        classes: vec![ServerClass {
            name: "node".to_owned(),
            cpu_model: "INX8480P".to_owned(),
            per_server: Quantity { cpu_milli: 64_000, memory_bytes: 256 << 30, storage_bytes: 1 << 40, chip_milli: 0 },
            servers: 1,
            chip: None,
        }],
        firmness: Firmness::Held,
        price: PriceList::default(),
        carbon_g_per_kwh: None,
        cordoned: false,
    }
}

/// The runner binary for jobs on real platforms. `CAUSEWAY_RUNNER` can select the static build from `make runner`.
#[allow(dead_code, reason = "not every test program uses it")]
pub fn runner() -> String {
    std::env::var("CAUSEWAY_RUNNER").unwrap_or_else(|_| env!("CARGO_BIN_EXE_causeway-runner").to_owned())
}

/// Writes conformance results for the matrix of `make backends`. Does nothing unless `CAUSEWAY_RESULTS_DIR` is set.
#[allow(dead_code, reason = "not every test program uses it")]
pub fn keep_results(backend: &str, platform: &str, results: &[CaseResult]) {
    let Some(folder) = std::env::var_os("CAUSEWAY_RESULTS_DIR") else { return };
    let taken = jiff::Timestamp::now().strftime("%Y-%m-%d").to_string();
    BackendResults::new(backend, platform, &taken, results).write(Path::new(&folder)).expect("the results are written");
}

/// Asserts that every case passed or is listed in `conformance-exceptions.toml`.
#[allow(dead_code, reason = "not every test program uses it")]
pub fn nothing_to_complain(results: &BackendResults) {
    let exceptions = Exceptions::parse(include_str!("../../../conformance-exceptions.toml")).expect("a list");
    let complaints = complaints(results, &exceptions);
    assert!(complaints.is_empty(), "{complaints:#?}");
}

/// The same check for results that are not written to the matrix.
#[allow(dead_code, reason = "not every test program uses it")]
pub fn held_or_excused(backend: &str, results: &[CaseResult]) {
    nothing_to_complain(&BackendResults::new(backend, "", "", results));
}

#[allow(dead_code, reason = "not every test program uses it")]
pub fn config(runs_dir: &Path) -> LocalConfig {
    let mut config = LocalConfig::new(runs_dir, env!("CARGO_BIN_EXE_causeway-run-supervisor"), vec![pool("local")]);
    config.supervisor_args = Vec::new();
    // The pool declares chips that the machine lacks.
    config.accelerators.devices.required = false;
    config
}

#[allow(dead_code, reason = "not every test program uses it")]
pub async fn open(runs_dir: &Path) -> LocalAdapter {
    LocalAdapter::new(config(runs_dir)).await.expect("the backend opens")
}

#[allow(dead_code, reason = "not every test program uses it")]
pub fn request(command: &[&str]) -> RunRequest {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let mut id = [0; 16];
    id[..8].copy_from_slice(&(u64::from(std::process::id()) & 0xffff).to_be_bytes());
    id[8..].copy_from_slice(&NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes());
    RunRequest {
        key: RunKey { task: TaskId(id), fence: Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 } },
        pool: "pool".to_owned(),
        class: "node".to_owned(),
        need: Quantity { cpu_milli: 2000, memory_bytes: 256 << 20, storage_bytes: 1 << 30, chip_milli: 8000 },
        ranks: 1,
        command: command.iter().map(|part| (*part).to_owned()).collect(),
        image: None,
        env: BTreeMap::new(),
        inputs: Vec::new(),
        outputs: Vec::new(),
        volumes: Vec::new(),
        max_runtime_ms: 60_000,
        lease_ttl_ms: 60_000,
        freeze_on_lapse: true,
        role: RunRole::Batch,
        first_task: None,
    }
}

#[allow(dead_code, reason = "not every test program uses it")]
pub async fn until<T>(adapter: &LocalAdapter, key: RunKey, what: &str, wanted: impl Fn(&RunState) -> Option<T>) -> T {
    let state = async || adapter.status(key).await.expect("a status").expect("the run is known").state;
    timing::until!(wanted(&state().await), "{what}, still {:?}", state().await)
}

#[allow(dead_code, reason = "not every test program uses it")]
pub async fn end(adapter: &LocalAdapter, key: RunKey) -> RunEnd {
    let ended = |state: &RunState| match state {
        RunState::Ended(end) => Some(end.clone()),
        _ => None,
    };
    until(adapter, key, "the end", ended).await
}

/// Submits and waits for the end.
#[allow(dead_code, reason = "not every test program uses it")]
pub async fn run(adapter: &LocalAdapter, request: RunRequest) -> RunEnd {
    let key = request.key;
    adapter.submit(request).await.expect("submitted");
    end(adapter, key).await
}

#[allow(dead_code, reason = "not every test program uses it")]
pub async fn is(adapter: &LocalAdapter, key: RunKey, wanted: RunState) {
    until(adapter, key, &format!("{wanted:?}"), |state| (*state == wanted).then_some(())).await;
}

/// Delays the packing of a run's outputs, which begins by reading `outputs/inputs`. That file must be the FIFO `fifo`.
/// Returns the time from `submitted` to the packing in ms, rounded up. The delay is longer than that.
pub async fn delay_packing(fifo: &Path, submitted: std::time::Instant) -> u64 {
    let _writer = timing::until!(tokio::net::unix::pipe::OpenOptions::new().open_sender(fifo), "the packing begins");

    let before_ms = submitted.elapsed().as_millis() as u64 + 1;
    tokio::time::sleep(Duration::from_millis(before_ms + 1)).await;
    before_ms
}
