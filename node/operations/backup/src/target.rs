//! Writes a backup to a file. If users' files do not fit or cannot be copied, it still saves as much as it can.

use crate::create::{Plan, Scope, Sources, Summary};
use crate::error::{BackupError, at};
use crate::shared::SharedWriter;
use node_storage::disk::DiskSpace;
use std::fs::File;
use std::io::BufWriter;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Room for the files that grow during a backup, besides a hundredth of its size.
const SPARE_BYTES: u64 = 1 << 20;
/// The references to shared files take at most about this fraction of their size.
const REFERENCES_DIVISOR: u64 = 1024;

/// The part of a schedule's folder that a backup uses.
#[derive(Clone, Copy)]
pub(crate) struct Scheduled<'a> {
    pub shared: &'a SharedWriter,
    /// Users' files must leave room for the records of this many backups.
    pub coming_backups: u64,
}

pub(crate) fn free_bytes(folder: &Path) -> Result<u64, BackupError> {
    DiskSpace::new(folder, 0).free_bytes().map_err(at(folder))
}

pub(crate) fn is_same_disk(one: &Path, other: &Path) -> Result<bool, BackupError> {
    let device = |path: &Path| path.metadata().map(|it| it.dev()).map_err(at(path));
    Ok(device(one)? == device(other)?)
}

fn folder_of(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Writes a backup atomically to a file that only its owner can read. A backup with gaps never replaces `file`, which
/// may have what it lacks: it goes to `NAME.incomplete.tar`. Blocking.
pub fn create_file(sources: &Sources, file: &Path) -> Result<Summary, BackupError> {
    let (draft, summary) = write_draft(sources, file, None)?;
    let file = if summary.contents.gaps.is_empty() { file.to_owned() } else { file.with_extension("incomplete.tar") };
    publish(draft, summary, file)
}

/// Tries one scope after the other. The first failure to take needed files is a gap of the backup that succeeds.
pub(crate) fn write_draft(
    sources: &Sources,
    file: &Path,
    scheduled: Option<Scheduled<'_>>,
) -> Result<(NamedTempFile, Summary), BackupError> {
    let mut failure: Option<BackupError> = None;
    for scope in Scope::in_order(sources) {
        let attempt = Plan::new(sources, scope).and_then(|mut plan| {
            plan.contents.gaps.extend(failure.as_ref().map(BackupError::with_causes));
            write_plan(sources, plan, file, scheduled)
        });

        match attempt {
            Ok(written) => return Ok(written),
            Err(BackupError::Interrupted) => return Err(BackupError::Interrupted),
            Err(_) if scope.copied => {}
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    Err(failure.expect("there is at least one scope"))
}

fn write_plan(
    sources: &Sources,
    plan: Plan<'_>,
    file: &Path,
    scheduled: Option<Scheduled<'_>>,
) -> Result<(NamedTempFile, Summary), BackupError> {
    let draft = new_draft(file)?;
    let folder = folder_of(file);

    // The node needs room on its own disk, and would soon need as much again for what its users add.
    let is_data_disk = is_same_disk(folder, &sources.data_dir)?;
    let node_bytes = if is_data_disk { sources.free_bytes_min } else { 0 };

    if let Some(Scheduled { shared, coming_backups }) = scheduled {
        let archive_bytes = plan.own_bytes + plan.users_bytes / REFERENCES_DIVISOR;
        let growth_bytes = if is_data_disk { plan.users_bytes } else { 0 };
        shared.begin(plan.users_bytes, archive_bytes * coming_backups + SPARE_BYTES + node_bytes + growth_bytes);
    } else if plan.users_bytes > 0 {
        let size_bytes = plan.own_bytes + plan.users_bytes;
        let needed_bytes = size_bytes + size_bytes / 100 + SPARE_BYTES + node_bytes;
        let free_bytes = free_bytes(folder)?;
        if free_bytes < needed_bytes {
            return Err(BackupError::NoRoom { folder: folder.to_owned(), free_bytes, needed_bytes });
        }
    }

    let shared = scheduled.map(|scheduled| scheduled.shared);
    let summary = match &sources.encryption {
        Some(encryption) => encryption.encrypt(&mut BufWriter::new(draft.as_file()), |out| plan.write(out, shared))?,
        None => plan.write(&mut BufWriter::new(draft.as_file()), shared)?,
    };
    shared.map(SharedWriter::sync).transpose()?;
    draft.as_file().sync_all().map_err(BackupError::Write)?;
    Ok((draft, summary))
}

/// A hidden file that is locked while it is written. Removes those that killed backups have left.
pub(crate) fn new_draft(file: &Path) -> Result<NamedTempFile, BackupError> {
    let folder = folder_of(file);
    let prefix = format!(".{}.partial-", file.file_name().unwrap_or_default().to_string_lossy());

    for entry in folder.read_dir().into_iter().flatten().flatten() {
        let is_draft = entry.file_name().to_string_lossy().starts_with(&prefix);
        let is_file = || entry.file_type().is_ok_and(|kind| kind.is_file());
        if is_draft && is_file() && File::open(entry.path()).is_ok_and(|draft| draft.try_lock_shared().is_ok()) {
            let _ = std::fs::remove_file(entry.path());
        }
    }

    let draft = tempfile::Builder::new().prefix(&prefix).tempfile_in(folder).map_err(at(folder))?;
    let _ = draft.as_file().try_lock();
    Ok(draft)
}

/// Gives a draft its name, durably.
pub(crate) fn publish(draft: NamedTempFile, summary: Summary, file: PathBuf) -> Result<Summary, BackupError> {
    draft.persist(&file).map_err(|failure| at(&file)(failure.error))?;
    sync_folder(folder_of(&file))?;
    Ok(Summary { file: Some(file), ..summary })
}

pub(crate) fn sync_folder(folder: &Path) -> Result<(), BackupError> {
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(at(folder))
}
