//! Gives a run its lasting volumes, and counts their files while it runs.

use super::idmap;
use super::scratch::Scratch;
use crate::local::folder::RunRecord;
use crate::local::volumes::Volume;
use adapter_files::space::InodeWatch;
use adapter_files::volume::{Allowance, too_full, used_bytes};
use cpi::reason::{Reason, ReasonCode};
use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;
use std::time::{Duration, Instant};

/// The pause after a complete count.
const COUNT_EVERY: Duration = Duration::from_secs(3);
/// How long the count after the run may take.
const LAST_COUNT_TIME: Duration = Duration::from_millis(500);

/// A volume of a run.
pub(super) struct RunVolume {
    volume: Volume,
    /// Its path in the run's folder.
    path: String,
    count: Scratch,
    count_at: Instant,
    allowance: Allowance,
    pub inodes: InodeWatch,
    /// Shared, unless the files themselves belong to this run's user.
    _lock: File,
}

/// Gives everything below `folder` to `id`, and the folder itself last. No run may be using it.
fn give(folder: &Path, id: u32) -> io::Result<()> {
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        for entry in next.read_dir()? {
            let entry = entry?;
            lchown(entry.path(), Some(id), Some(id))?;
            if entry.file_type()?.is_dir() {
                folders.push(entry.path());
            }
        }
    }
    lchown(folder, Some(id), Some(id))
}

/// Makes a volume's files the property of the run's user `uid`: through an id-mapped mount if the file system has them,
/// and otherwise by changing their owner, which is possible for one run at a time.
fn claim(files: &Path, uid: Option<u32>) -> io::Result<File> {
    let lock = File::open(files.parent().unwrap_or(files))?;
    let owner = uid.map(|uid| if idmap::can_lend(files, uid) { 0 } else { uid });
    let is_owned = files.metadata()?.uid() == owner.unwrap_or(0);
    match owner {
        Some(owner) if owner != 0 || !is_owned => {
            let busy = "another run uses it, and this machine cannot share it (id-mapped mounts need Linux 5.12 and a local disk)";
            lock.try_lock().map_err(|_| io::Error::new(io::ErrorKind::WouldBlock, busy))?;
            give(files, owner)?;
            if owner == 0 {
                lock.lock_shared()?;
            }
        }
        _ => lock.lock_shared()?,
    }
    Ok(lock)
}

impl RunVolume {
    /// Prepares the volumes among a run's mounts.
    pub fn all(record: &RunRecord) -> Result<Vec<Self>, Reason> {
        let mut all = Vec::new();
        for mount in &record.options.mounts {
            let (Some(volume), path) = (Volume::of(mount), mount.path.clone()) else { continue };
            let size = volume.size().unwrap_or(0);
            let allowance = Allowance::starting_at(volume.used(), size);
            let allowance = allowance.ok_or_else(|| Reason::new(ReasonCode::StartFailed, too_full(&path, size)))?;
            let _lock = claim(&volume.files(), record.uid).map_err(|error| {
                let is_busy = error.kind() == io::ErrorKind::WouldBlock;
                let code = if is_busy { ReasonCode::Busy } else { ReasonCode::AdapterDown };
                Reason::new(code, format!("the volume at {path}: {error}"))
            })?;
            let count = Scratch::of_folder(volume.files());
            volume.keep_spare_inodes();
            let inodes = InodeWatch::new(&volume.files(), vec![volume.files()]);
            all.push(Self { volume, path, count, count_at: Instant::now(), allowance, inodes, _lock });
        }
        Ok(all)
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    /// Call this after a run has used up the inodes, so that a later one can start and delete files.
    pub fn release_spare_inodes(&self) {
        self.volume.release_spare_inodes();
    }

    /// Performs one counting step. Returns a message if the volume is too full.
    pub fn count_step(&mut self) -> Option<String> {
        let (bytes, size) = self.take_count()?;
        self.allowance.is_exceeded(bytes, size).then(|| too_full(&self.path, size))
    }

    /// Performs one counting step. Returns the used bytes and the size once the count is complete.
    pub fn take_count(&mut self) -> Option<(u64, u64)> {
        if Instant::now() < self.count_at {
            return None;
        }
        self.count.count_step(Vec::new);
        let (bytes, size) = (self.count.take_total()?, self.volume.size()?);
        self.volume.note_used(bytes);
        self.count_at = Instant::now() + COUNT_EVERY;
        Some((bytes, size))
    }

    /// Counts the volume once more after the run, if that is quick. Returns a message if it exceeds its size.
    pub fn count_finally(&self) -> Option<String> {
        let until = Instant::now() + LAST_COUNT_TIME;
        let (bytes, size) = (used_bytes(&self.volume.files(), || Instant::now() < until)?, self.volume.size()?);
        self.volume.note_used(bytes);
        (bytes > size).then(|| too_full(&self.path, size))
    }
}
