//! Shared folders on a worker with a `shared_dir`. See [`adapter_files::shared`].
//!
//! The run's folder gets the link `shared` to its folder there, and on rank 0 its `work` is a link too.

use super::folder::{self, RunFolder, RunRecord};
use super::inputs::archive_failure;
use adapter_contract::contract::{AdapterError, RunKey, RunRequest};
use adapter_contract::gang::RANK_VARIABLE;
use adapter_contract::job::RunMount;
use adapter_contract::{SHARED_FOLDER_VARIABLE, has_shared_folder, shared_name};
use adapter_files::shared::SharedRun;
use cpi::ids::ContentDigest;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

const LINK: &str = "shared";
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);
/// The user ids of runs with a shared folder. They lie just below the ranges that nodes claim.
const UID_FIRST: u32 = 1_900_000_000;
const UID_COUNT: u32 = 100_000_000;

/// The user id of all ranks of a run. Network file systems have no id-mapped mounts, so the ranks must agree on one.
pub(super) fn common_uid(key: &RunKey) -> u32 {
    let [a, b, c, d, ..] = ContentDigest::of(shared_name(key).as_bytes()).0;
    UID_FIRST + u32::from_be_bytes([a, b, c, d]) % UID_COUNT
}

pub(super) fn is_first_rank(request: &RunRequest) -> bool {
    request.env.get(RANK_VARIABLE).is_none_or(|rank| rank == "0")
}

/// Links a run that has a shared folder to its place in `shared_dir`.
pub(super) fn link(draft: &Path, shared_dir: Option<&Path>, request: &RunRequest) -> io::Result<Option<SharedRun>> {
    let Some(parent) = shared_dir.filter(|_| has_shared_folder(request)) else { return Ok(None) };
    let run = SharedRun(parent.join(shared_name(&request.key)));
    std::os::unix::fs::symlink(&run.0, draft.join(LINK))?;
    Ok(Some(run))
}

/// The place on the shared file system of the run in `folder`, if it has one.
pub(super) fn of(folder: &Path) -> Option<SharedRun> {
    folder.join(LINK).read_link().ok().map(SharedRun)
}

/// Creates the folder that the ranks share or, on the other ranks, its mount point. Call this after placing the inputs.
pub(super) fn create_folder(work: &Path, request: &RunRequest, uid: Option<u32>) -> Result<(), AdapterError> {
    let Some(path) = request.env.get(SHARED_FOLDER_VARIABLE) else { return Ok(()) };
    adapter_files::cache::mount_point(work, path, uid).map(drop).map_err(archive_failure)
}

/// The mounts that give a rank's command the shared folder, parents first.
pub(super) fn mounts(folder: &RunFolder, record: &RunRecord) -> io::Result<Vec<RunMount>> {
    let Some(path) = record.request.env.get(SHARED_FOLDER_VARIABLE) else { return Ok(Vec::new()) };
    let work = of(&folder.0).ok_or(io::ErrorKind::NotFound)?.work().canonicalize()?;
    let source = work.join(path);
    if source.canonicalize()? != source {
        return Err(io::Error::other(format!("shared_folder: {path:?} is or passes through a link")));
    }
    if !is_first_rank(&record.request) {
        return Ok(vec![RunMount::writable(path, source)]);
    }

    // A mount point cannot be renamed or deleted, so rank 0's program cannot replace what the other ranks mount.
    let ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
    Ok(ends.map(|end| RunMount::writable(&path[..end], work.join(&path[..end]))).collect())
}

/// The real path of a run's working folder.
pub(super) fn work_of(run: &RunFolder) -> PathBuf {
    let work = run.path(folder::WORK);
    work.read_link().unwrap_or(work)
}

/// Deletes the shared folder of the run in `folder`, if it has one. Any rank does this, because rank 0's worker may be
/// dead. Blocking.
pub(super) fn discard(folder: &Path) {
    let Some(run) = of(folder) else { return };
    if let Err(error) = run.remove() {
        tracing::warn!(folder = %run.0.display(), %error, "failed to remove a shared folder; a later sweep will");
    }
}

/// Deletes abandoned folders in `shared_dir`, for ever.
pub(super) async fn keep_swept(shared_dir: PathBuf) {
    loop {
        let parent = shared_dir.clone();
        let _ = tokio::task::spawn_blocking(move || adapter_files::shared::sweep(&parent)).await;
        tokio::time::sleep(SWEEP_INTERVAL).await;
    }
}
