//! Unpacks the inputs of an array's elements once. Each element's folder is then an overlay of that copy, which its
//! supervisor mounts, and holds only what the element writes. All calls block.
//!
//! A run that uses a copy has a link to it, [`folder::INPUTS`]. Copies are not synced, so a process shares only those that
//! it has unpacked itself.

use super::known::{Runs, lock};
use super::prepare::{disk_error, make_dir, place_inputs, remove_tree};
use super::{folder, space};
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::job::{ORIGIN_VARIABLE, RunOptions};
use adapter_contract::{gang, has_shared_folder};
use adapter_files::checkpoint::RESTORED_INPUT;
use cpi::ids::ContentDigest;
use cpi::task::job::ARRAY_ID_VARIABLE;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

/// The folder of the copies, next to the run folders.
pub(super) const SHARED_INPUTS: &str = "shared-inputs";
/// Shorter archives are unpacked faster than an overlay is mounted.
const ARCHIVE_BYTES_MIN: u64 = 128 << 10;
/// A copy that no run has is deleted this long after its last use.
const IDLE_MAX: Duration = Duration::from_secs(20);
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// The inputs of one array. Whoever has it keeps it from being deleted.
pub(super) struct SharedCopy {
    pub path: PathBuf,
    /// The disk space that its archives take, once they are unpacked.
    unpacked_bytes: Mutex<Option<u64>>,
}

impl SharedCopy {
    pub fn unpacked_bytes(&self) -> u64 {
        lock(&self.unpacked_bytes).unwrap_or(0)
    }

    /// Whether a folder of the run's own at `path` would hide nothing but folders.
    pub fn allows_folder(&self, path: &str) -> bool {
        let mut existing =
            Path::new(path).ancestors().filter_map(|above| self.path.join(above).symlink_metadata().ok());
        existing.all(|meta| meta.is_dir())
    }
}

/// The copies, by their inputs, with the time of their last use.
#[derive(Default)]
pub(super) struct SharedInputs(Mutex<BTreeMap<ContentDigest, (Arc<SharedCopy>, Instant)>>);

impl SharedInputs {
    /// The unpacked inputs of a run, if an earlier element of its array had the same.
    pub fn obtain(
        &self,
        runs_dir: &Path,
        request: &RunRequest,
        options: &RunOptions,
    ) -> Result<Option<Arc<SharedCopy>>, AdapterError> {
        let Some(copy) = key_of(request, options).and_then(|key| self.second_use(runs_dir, key)) else {
            return Ok(None);
        };

        let mut unpacked_bytes = lock(&copy.unpacked_bytes);
        if unpacked_bytes.is_none() {
            let root = runs_dir.join(SHARED_INPUTS);
            let _ = make_dir(&root, None);
            make_dir(&copy.path, None).map_err(|error| disk_error("the array's inputs", &error))?;

            let placed = place_inputs(&copy.path, None, request, options, None);
            *unpacked_bytes = Some(placed.inspect_err(|_| drop(remove_tree(&copy.path)))?);
        }
        drop(unpacked_bytes);

        Ok(Some(copy))
    }

    /// Elements that each have inputs of their own would gain nothing, so the first use only leaves a note.
    fn second_use(&self, runs_dir: &Path, key: ContentDigest) -> Option<Arc<SharedCopy>> {
        let mut copies = lock(&self.0);
        if let Some((copy, used)) = copies.get_mut(&key) {
            *used = Instant::now();
            return Some(Arc::clone(copy));
        }

        let nanos = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let path = runs_dir.join(SHARED_INPUTS).join(format!("{}-{nanos}", key.hex()));
        copies.insert(key, (Arc::new(SharedCopy { path, unpacked_bytes: Mutex::default() }), Instant::now()));
        None
    }
}

/// Identifies the inputs of a run that may share them. Saves and transfers read its folder by paths while it lasts, so a
/// run with checkpoints or downloads has its own copy.
fn key_of(request: &RunRequest, options: &RunOptions) -> Option<ContentDigest> {
    let array = request.env.get(ARRAY_ID_VARIABLE)?;
    let is_rank = request.env.contains_key(gang::RANKS_VARIABLE) || has_shared_folder(request);
    let is_restored = options.archives.iter().any(|archive| archive.input == RESTORED_INPUT);
    if is_rank || is_restored || options.checkpoint.is_some() || !options.downloads.is_empty() {
        return None;
    }

    let archives = request.inputs.iter().filter(|input| options.archives.iter().any(|it| it.input == input.path));
    let archive_bytes: u64 = archives.filter_map(|input| input.source.metadata().ok()).map(|meta| meta.len()).sum();
    if archive_bytes < ARCHIVE_BYTES_MIN {
        return None;
    }

    let inputs: Vec<_> = request.inputs.iter().map(|input| (&input.path, input.digest, input.executable)).collect();
    let described = serde_json::to_vec(&(request.env.get(ORIGIN_VARIABLE), array, inputs, &options.archives)).ok()?;
    Some(ContentDigest::of(&described))
}

/// Deletes the copies that are idle, and those of an earlier process, unless a run has them.
fn sweep(runs: &Runs) {
    let stored = std::fs::read_dir(runs.config.runs_dir.join(SHARED_INPUTS)).into_iter().flatten().flatten();
    let stored: Vec<PathBuf> = stored.map(|entry| entry.path()).collect();

    // A copy that is in use now is linked or recently used by the time that the links have been read.
    let mut kept = BTreeSet::new();
    let is_busy = |copy: &Arc<SharedCopy>, used: &Instant| Arc::strong_count(copy) > 1 || used.elapsed() < IDLE_MAX;
    let copies = || lock(&runs.shared_inputs.0);
    kept.extend(copies().values().filter(|(copy, used)| is_busy(copy, used)).map(|(copy, _)| copy.path.clone()));

    if stored.iter().any(|path| !kept.contains(path)) {
        let link_of = |name: &String| runs.folder(name).path(folder::INPUTS).canonicalize().ok();
        kept.extend(space::open_runs(runs).iter().filter_map(link_of));
    }

    let mut copies = copies();
    copies.retain(|_, (copy, used)| is_busy(copy, used) || kept.contains(&copy.path));
    kept.extend(copies.values().map(|(copy, _)| copy.path.clone()));
    drop(copies);

    for path in stored.iter().filter(|path| !kept.contains(*path)) {
        if let Err(error) = remove_tree(path) {
            tracing::warn!(folder = %path.display(), %error, "failed to remove an array's inputs");
        }
    }
}

/// Sweeps for ever.
pub(super) async fn keep_swept(runs: Arc<Runs>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;

        let runs = Arc::clone(&runs);
        let _ = tokio::task::spawn_blocking(move || sweep(&runs)).await;
    }
}
