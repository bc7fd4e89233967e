//! Lists the scheduled backups in a folder, and deletes old ones with the shared files that only they need.

use crate::archive::{CONTENTS, Contents, Reader};
use crate::error::{BackupError, at};
use crate::restore::read_manifest;
use crate::shared::SharedWriter;
use crate::target::sync_folder;
use cpi::ids::ContentDigest;
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

pub(crate) const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

pub(crate) struct ScheduledFile {
    pub path: PathBuf,
    pub time: Timestamp,
    /// Whether it was being written.
    pub is_draft: bool,
}

impl ScheduledFile {
    fn parse(path: PathBuf, region: &str) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let is_draft = name.starts_with('.');
        let (time, rest) = name.trim_start_matches('.').strip_prefix(region)?.strip_prefix('-')?.split_once(".tar")?;
        if !is_draft && !rest.is_empty() {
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
pub(crate) fn rotate(folder: &Path, region: &str, newest: &Path, keep: u32) -> Result<(), BackupError> {
    let is_whole = |file: &Path| scan(file, &mut |_| {}).is_ok_and(|contents| contents.gaps.is_empty());
    let mut has_whole = is_whole(newest);

    let older = list(folder, region)?.into_iter().filter(|file| file.path != newest);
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
pub(crate) fn collect(folder: &Path, region: &str, shared: &SharedWriter) -> Result<(), BackupError> {
    // Otherwise a power cut could bring back a backup without its files.
    sync_folder(folder)?;

    let mut keys = BTreeSet::new();
    for entry in std::fs::read_dir(folder).map_err(at(folder))? {
        let path = entry.map_err(at(folder))?.path();
        let is_scheduled = ScheduledFile::parse(path.clone(), region).is_some();
        if is_scheduled || is_renamed_backup(&path, region) {
            let unreadable = |source| BackupError::Scan { path: path.clone(), source: Box::new(source) };
            scan(&path, &mut |key| keys.extend([key])).map_err(unreadable)?;
        }
    }
    shared.keep_only(&keys)
}

fn is_renamed_backup(path: &Path, region: &str) -> bool {
    let manifest = || read_manifest(&mut Reader::new(File::open(path).ok()?)).ok();
    path.is_file() && manifest().is_some_and(|it| it.region == region && it.shared_folder.is_some())
}

/// Reads only a backup's headers and its list of contents. Calls `refers_to` with the key of each shared file.
fn scan(file: &Path, refers_to: &mut dyn FnMut(ContentDigest)) -> Result<Contents, BackupError> {
    let mut reader = Reader::new(BufReader::new(File::open(file).map_err(at(file))?));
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
