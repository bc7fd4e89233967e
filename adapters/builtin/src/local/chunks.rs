//! Moves the chunks of this machine's runs, and keeps checkpoint folders between a task's runs.
//!
//! ```text
//! resume/<task>-<fence>/   a checkpoint that is staged for a run
//! resume/<task>.spare/     the checkpoint folder of an interrupted run; it gives way to any other use of the disk
//! ```

use super::folder::{self, name_of};
use super::known::{Runs, lock};
use super::prepare::remove_tree;
use adapter_contract::chunks::{ChunkBackend, PartName, Restore, StoreLink, Transfer};
use adapter_contract::contract::{AdapterError, RunKey, RunState};
use adapter_files::delivery::{self, Interruptible, restore};
use adapter_files::space::{Ledger, Occupant};
use async_trait::async_trait;
use cpi::ids::TaskId;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Next to the run folders.
pub(super) const RESUME: &str = "resume";
const SPARE: &str = "spare";
/// A file in a spare folder, with the length of its files.
const SIZE: &str = "size";
const SPARE_KEPT: Duration = Duration::from_secs(3600);
/// For a run that is neither submitted nor removed.
const STAGED_KEPT: Duration = Duration::from_secs(24 * 3600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The folder [`RESUME`].
pub(super) struct ResumeFolders(PathBuf);

impl ResumeFolders {
    pub fn open(runs_dir: &Path) -> Arc<Self> {
        let folders = Arc::new(Self(runs_dir.join(RESUME)));
        let occupant: Weak<Self> = Arc::downgrade(&folders);
        Ledger::of(runs_dir).register(occupant);
        folders
    }

    pub fn staged(&self, key: &RunKey) -> PathBuf {
        self.0.join(name_of(key))
    }

    fn spare(&self, task: TaskId) -> PathBuf {
        self.0.join(format!("{task}.{SPARE}"))
    }

    fn all(&self) -> impl Iterator<Item = PathBuf> {
        self.0.read_dir().into_iter().flatten().flatten().map(|entry| entry.path())
    }

    pub async fn keep_swept(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let folders = Arc::clone(&self);
            let _ = tokio::task::spawn_blocking(move || folders.sweep()).await;
        }
    }

    fn sweep(&self) {
        for path in self.all() {
            let age = path.metadata().and_then(|meta| meta.modified()).ok().and_then(|at| at.elapsed().ok());
            if age > Some(if is_spare(&path) { SPARE_KEPT } else { STAGED_KEPT }) {
                discard(&path);
            }
        }
    }
}

fn is_spare(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == SPARE)
}

fn spare_bytes(path: &Path) -> u64 {
    folder::read_json(&path.join(SIZE)).unwrap_or(0)
}

/// Renames a folder first, so that no restore takes it over while it is deleted.
fn discard(path: &Path) {
    let gone = path.with_extension(format!("gone.{SPARE}"));
    if std::fs::rename(path, &gone).is_ok() {
        let _ = remove_tree(&gone);
    }
}

impl Occupant for ResumeFolders {
    fn reclaimable_bytes(&self) -> u64 {
        self.all().filter(|path| is_spare(path)).map(|path| spare_bytes(&path)).sum()
    }

    fn reclaim(&self, mut bytes: u64) {
        for path in self.all().filter(|path| is_spare(path)) {
            if bytes > 0 {
                bytes = bytes.saturating_sub(spare_bytes(&path));
                discard(&path);
            }
        }
    }

    fn reclaim_folders(&self, must_go: &dyn Fn(&Path) -> bool) {
        self.all().filter(|path| is_spare(path) && must_go(path)).for_each(|path| discard(&path));
    }

    fn is_cache(&self) -> bool {
        true
    }
}

impl Runs {
    /// Keeps the checkpoint folder of an ended run that did not succeed, for the task's next run. Blocking.
    pub(super) fn set_aside(&self, key: RunKey) -> io::Result<()> {
        let run = self.folder(&name_of(&key));
        if run.read_end()?.is_none_or(|end| end.reason.is_none()) {
            return Ok(());
        }

        let record = run.read_record()?;
        let Some(checkpoint) = record.options.checkpoint.as_ref().filter(|_| record.moves_chunks()) else {
            return Ok(());
        };

        let work = run.path(folder::WORK);
        let bytes = adapter_files::checkpoint::reusable_bytes(&work, checkpoint)?;
        if bytes == 0 {
            return Ok(());
        }

        let spare = self.resume.spare(key.task);
        discard(&spare);
        std::fs::create_dir_all(&spare)?;
        restore::set_aside(&work, &checkpoint.path, &spare)?;
        folder::write_json(&spare, SIZE, &bytes)
    }

    /// Deletes the checkpoint that was staged for a run which did not take it.
    pub(super) async fn unstage(&self, key: RunKey) {
        let staged = self.resume.staged(&key);
        if staged.exists() {
            let _ = tokio::task::spawn_blocking(move || discard(&staged)).await;
        }
    }

    fn restore(&self, key: RunKey, rank: u32, checkpoint: &Restore, link: &dyn StoreLink) -> io::Result<()> {
        let earlier: Vec<RunKey> = lock(&self.runs)
            .values()
            .filter(|run| run.key.task == key.task && run.key.fence < key.fence)
            .filter_map(|run| matches!(run.state, RunState::Ended(_)).then_some(run.key))
            .collect();
        for run in earlier {
            // What cannot be reused is fetched.
            let _ = self.set_aside(run);
        }

        let staged = self.resume.staged(&key);
        if !staged.exists() && std::fs::rename(self.resume.spare(key.task), &staged).is_err() {
            std::fs::create_dir_all(&staged)?;
        }

        // An interrupted attempt may still be writing.
        let turn = File::create(staged.join(folder::LOCK))?;
        turn.lock()?;
        restore::stage(&staged, rank, checkpoint, link)
    }

    fn transfer_blocking(&self, key: RunKey, transfer: Transfer, link: &dyn StoreLink) -> io::Result<()> {
        let run = self.folder(&name_of(&key));
        match transfer {
            Transfer::Restore(rank, checkpoint) => self.restore(key, rank, &checkpoint, link),
            Transfer::Deliver(part) if matches!(part.name, PartName::Checkpoint(_)) => {
                delivery::send(&run.0, part, link)
            }
            Transfer::Deliver(part) => delivery::send(&run.path(folder::OUTPUTS), part, link),
        }
    }
}

/// Ends a transfer whose caller has gone.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[async_trait]
impl ChunkBackend for super::adapter::LocalAdapter {
    async fn transfer(&self, key: RunKey, transfer: Transfer, store: Arc<dyn StoreLink>) -> Result<(), AdapterError> {
        let cancel = CancelOnDrop(Arc::default());
        let link = Interruptible { link: store, is_cancelled: Arc::clone(&cancel.0) };
        let runs = Arc::clone(&self.inner);

        let done = tokio::task::spawn_blocking(move || runs.transfer_blocking(key, transfer, &link)).await;
        done.unwrap_or_else(|error| Err(error.into())).map_err(delivery::adapter_error)
    }
}
