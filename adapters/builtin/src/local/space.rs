//! The backend's part in the ledger of its disk: images give way, volumes keep their space, and runs get headroom.

use super::container::{IMAGES, UnusedImages};
use super::folder::{self, RunFolder};
use super::known::{Runs, lock};
use super::volumes::{PromisedSpace, VOLUMES};
use adapter_contract::contract::{AdapterError, RunInput, RunRequest, RunState};
use adapter_contract::job::RunOptions;
use adapter_contract::usage::Sample;
use adapter_files::space::{Claim, Ledger, Occupant};
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Caches leave free what the runs may still write, up to this. It is several seconds of the fastest disks, and spares
/// a cached terabyte when a run asks for storage that it does not use.
const HEADROOM_BYTES_MAX: u64 = 16 << 30;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// For this long, a task whose run has filled the disk starts here only if that much fits.
const OVERFLOW_REMEMBERED: Duration = Duration::from_secs(3600);

/// What a run held when it ended for a full disk.
#[derive(Clone, Copy)]
struct Overflow {
    bytes: u64,
    at: Instant,
}

pub(super) struct Space {
    pub runs: Ledger,
    /// The volumes' folder may be on another disk.
    pub volumes: Ledger,
    overflows: Mutex<BTreeMap<TaskId, Overflow>>,
    _occupants: [Arc<dyn Occupant>; 2],
}

impl Space {
    pub fn open(runs_dir: &Path) -> Self {
        let images: Arc<dyn Occupant> = Arc::new(UnusedImages(runs_dir.to_owned()));
        Ledger::of(&runs_dir.join(IMAGES)).register(Arc::downgrade(&images));

        let promised: Arc<dyn Occupant> = Arc::new(PromisedSpace(runs_dir.join(VOLUMES)));
        let volumes = Ledger::of(&runs_dir.join(VOLUMES));
        volumes.register(Arc::downgrade(&promised));

        Self { runs: Ledger::of(runs_dir), volumes, overflows: Mutex::default(), _occupants: [images, promised] }
    }

    /// Call this before removing an ended run. Without it, each attempt of a task would close the region again. Blocking.
    pub fn note_end(&self, task: TaskId, run: &RunFolder) {
        let reason = run.read_end().ok().flatten().and_then(|end| end.reason);
        if reason.is_some_and(|reason| reason.code == ReasonCode::DiskFull) {
            let overflow = Overflow { bytes: used_bytes(run), at: Instant::now() };
            lock(&self.overflows).insert(task, overflow);
        }
    }

    fn check_overflow(&self, task: TaskId) -> Result<(), AdapterError> {
        let mut overflows = lock(&self.overflows);
        overflows.retain(|_, overflow| overflow.at.elapsed() < OVERFLOW_REMEMBERED);
        let Some(overflow) = overflows.get(&task).copied() else { return Ok(()) };
        drop(overflows);

        self.runs.check(overflow.bytes).map_err(|error| {
            AdapterError::passing(ReasonCode::DiskFull, format!("what the task's last run wrote does not fit: {error}"))
        })
    }

    /// Claims what a run's inputs will take in its folder `draft`, and makes headroom for its program. Blocking.
    pub fn admit(
        &self,
        draft: &Path,
        request: &RunRequest,
        options: &RunOptions,
    ) -> Result<Option<Claim>, AdapterError> {
        self.check_overflow(request.key.task)?;

        let is_copied = |input: &&RunInput| {
            !options.inputs_are_disposable || options.archives.iter().any(|archive| archive.input == input.path)
        };
        let copied = request.inputs.iter().filter(is_copied).filter_map(|input| input.source.metadata().ok());
        let bytes = copied.map(|metadata| metadata.len()).fold(0, u64::saturating_add);

        let claim = (bytes > 0).then(|| self.runs.reserve(bytes)).transpose();
        let claim =
            claim.map_err(|error| AdapterError::passing(ReasonCode::DiskFull, format!("the inputs: {error}")))?;
        if let Some(claim) = &claim {
            claim.follow(draft);
        }

        self.runs.make_headroom(request.need.storage_bytes.min(HEADROOM_BYTES_MAX));
        Ok(claim)
    }
}

/// Evicts from the caches as the runs fill the disk, for ever.
pub(super) async fn keep_headroom(runs: Arc<Runs>) {
    loop {
        let mut events = runs.events.subscribe();
        let names = open_runs(&runs);
        if names.is_empty() {
            // A run that downloads its inputs has sent no event yet.
            let _ = tokio::time::timeout(IDLE_INTERVAL, events.recv()).await;
        } else {
            let runs = Arc::clone(&runs);
            let _ = tokio::task::spawn_blocking(move || make_headroom(&runs, &names)).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// What a run's files took at its last sample.
fn used_bytes(run: &RunFolder) -> u64 {
    let sample = folder::read_json::<Sample>(&run.path(folder::USAGE)).ok();
    sample.and_then(|sample| sample.disk_bytes).unwrap_or(0)
}

pub(super) fn open_runs(runs: &Runs) -> Vec<String> {
    let known = lock(&runs.runs);
    known.iter().filter(|(_, run)| !matches!(run.state, RunState::Ended(_))).map(|(name, _)| name.clone()).collect()
}

fn make_headroom(runs: &Runs, names: &[String]) {
    let ledger = &runs.space.runs;
    ledger.make_inode_headroom();
    if ledger.free_bytes().is_ok_and(|free| free.saturating_sub(ledger.floor()) >= HEADROOM_BYTES_MAX) {
        return;
    }

    let mut bytes = 0_u64;
    for run in names.iter().map(|name| runs.folder(name)) {
        let Ok(record) = run.read_record() else { continue };
        let allowed_bytes = record.request.need.storage_bytes.saturating_add(record.unpacked_bytes);
        let volumes = record.options.mounts.iter().filter_map(|mount| mount.size_bytes);
        bytes = volumes.chain([allowed_bytes.saturating_sub(used_bytes(&run))]).fold(bytes, u64::saturating_add);
    }
    ledger.make_headroom(bytes.min(HEADROOM_BYTES_MAX));
}
