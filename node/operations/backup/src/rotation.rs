//! Lists the scheduled backups in a folder, and deletes old ones with the shared files that only they need.
//!
//! A backup that none of the node's keys opens is left alone, and so are its shared files. It may be the operator's own
//! encrypted copy, or newer than the backup from which this node was restored.

use crate::archive::{CONTENTS, Contents, Manifest, Reader};
use crate::encryption::Identities;
use crate::error::{BackupError, at};
use crate::restore::read_manifest;
use crate::shared::SharedWriter;
use crate::target::sync_folder;
use cpi::ids::ContentDigest;
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(crate) const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

pub(crate) struct ScheduledFile {
    pub path: PathBuf,
    pub time: Timestamp,
    /// Whether it was being written.
    pub is_draft: bool,
}

impl ScheduledFile {
    pub fn parse(path: PathBuf, region: &str) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let is_draft = name.starts_with('.');
        let (time, rest) = name.trim_start_matches('.').strip_prefix(region)?.strip_prefix('-')?.split_once(".tar")?;
        if !is_draft && !["", ".age"].contains(&rest) {
            return None;
        }

        let time = jiff::civil::DateTime::strptime(TIME_FORMAT, time).ok()?;
        let time = jiff::tz::Offset::UTC.to_timestamp(time).ok()?;
        Some(Self { path, time, is_draft })
    }
}

/// The files that the schedule of `region` has written to `folder`, newest first.
pub(crate) fn list(folder: &Path, region: &str) -> Result<Vec<ScheduledFile>, BackupError> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(at(folder))? {
        files.extend(ScheduledFile::parse(entry.map_err(at(folder))?.path(), region));
    }
    files.sort_by_key(|file| std::cmp::Reverse(file.time));
    Ok(files)
}

/// Deletes the backups beyond `keep`, except the newest one without gaps.
pub(crate) fn rotate(
    folder: &Path,
    region: &str,
    identities: &Identities,
    newest: &Path,
    keep: u32,
) -> Result<(), BackupError> {
    let is_foreign = |file: &Path| matches!(identities.open_file(file), Err(BackupError::WrongIdentity));
    let is_whole = |file: &Path| scan(file, identities, &mut |_| {}).is_ok_and(|contents| contents.gaps.is_empty());
    let mut has_whole = is_whole(newest);

    let older = list(folder, region)?.into_iter().filter(|file| file.path != newest && !is_foreign(&file.path));
    for (position, old) in (1..).zip(older) {
        if !has_whole && is_whole(&old.path) {
            has_whole = true;
        } else if position >= keep {
            std::fs::remove_file(&old.path).map_err(at(&old.path))?;
        }
    }
    Ok(())
}

/// Deletes the shared files to which no backup in `folder` refers, whatever its name. Deletes nothing if a backup
/// cannot be read.
pub(crate) fn collect(
    folder: &Path,
    region: &str,
    identities: &Identities,
    shared: &SharedWriter,
) -> Result<(), BackupError> {
    // Otherwise a power cut could bring back a backup without its files.
    sync_folder(folder)?;

    let mut names = BTreeSet::new();
    for entry in std::fs::read_dir(folder).map_err(at(folder))? {
        let path = entry.map_err(at(folder))?.path();
        let is_renamed = |manifest: Manifest| manifest.region == region && manifest.shared_folder.is_some();
        let is_scheduled = ScheduledFile::parse(path.clone(), region).is_some();
        if !is_scheduled && !manifest_of(&path, identities).is_some_and(is_renamed) {
            continue;
        }

        match scan(&path, identities, &mut |name| names.extend([name])) {
            Ok(_) | Err(BackupError::WrongIdentity) => {}
            Err(source) => return Err(BackupError::Scan { path, source: Box::new(source) }),
        }
    }
    shared.keep_only(&identities.shared_keys(), &names)
}

/// `None` unless `path` is a backup that `identities` can read.
pub(crate) fn manifest_of(path: &Path, identities: &Identities) -> Option<Manifest> {
    let archive = path.is_file().then(|| identities.open_file(path))?.ok()?;
    read_manifest(&mut Reader::new(archive)).ok()
}

/// Reads only a backup's headers and its list of contents. Calls `refers_to` with the name of each shared file.
fn scan(
    file: &Path,
    identities: &Identities,
    refers_to: &mut dyn FnMut(ContentDigest),
) -> Result<Contents, BackupError> {
    let mut reader = Reader::new(identities.open_file(file)?);
    let mut contents = Contents::default();

    while let Some(entry) = reader.next_header()? {
        if entry.name == Path::new(CONTENTS) {
            contents = reader.contents(&entry)?;
            continue;
        }
        entry.shared.into_iter().for_each(&mut *refers_to);
        reader.skip(&entry)?;
    }
    Ok(contents)
}
