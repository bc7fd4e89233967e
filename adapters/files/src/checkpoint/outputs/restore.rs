//! Moves a rank's outputs from a restored checkpoint back to their places, over the inputs.

use super::burst::later_than;
use super::packing::describe;
use super::{FILES, OVERWRITTEN, RECORD, Record, SAVED_OUTPUTS, Stamp};
use crate::archive::tree::Folder;
use crate::checkpoint::selection::{RESTORED_ASIDE, Selection, remove};
use rustix::fs::{AtFlags, Mode, OFlags};
use serde::de::DeserializeOwned;
use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::io::{self, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::SystemTime;

/// Restores what `rank` gets. `checkpoint` is the checkpoint's folder. Returns lines for the run's log.
pub(super) fn restore(work: &Path, checkpoint: &Path, rank: u32, ranks: u32) -> io::Result<Vec<String>> {
    let root = Folder::root(work).map_err(io::Error::other)?;

    // If the checkpoint is in a shared folder, the other ranks get theirs aside.
    let aside = root.child(RESTORED_ASIDE.as_ref()).ok();
    let parent = aside.clone().or_else(|| root.folder(checkpoint).ok());

    let mut notes = Vec::new();
    if let Some(parent) = parent
        && let Ok(saved) = parent.child(SAVED_OUTPUTS.as_ref())
    {
        let names = saved.list(u64::MAX).map_err(io::Error::other)?;
        let stamps: Vec<Stamp> = names.iter().filter_map(|name| read_json(&saved, name).ok()).collect();

        // With fewer ranks than before, each takes over some of the others' outputs. Its own come last, and win.
        let mut taken: Vec<u32> = names.iter().filter_map(|name| name.to_str()?.parse().ok()).collect();
        taken.retain(|earlier| earlier % ranks == rank);
        taken.sort_unstable();
        for earlier in taken.into_iter().rev() {
            let own = read_json(&saved, format!("{earlier}.json").as_ref()).unwrap_or_default();
            notes.extend(restore_rank(&saved.child(earlier.to_string().as_ref())?, &root, moment_of(own, &stamps))?);
        }
        remove(&parent, SAVED_OUTPUTS.as_ref())?;
    }

    if aside.is_some() {
        remove(&root, RESTORED_ASIDE.as_ref())?;
    }
    Ok(notes)
}

fn read_json<T: DeserializeOwned>(folder: &Folder, name: &OsStr) -> io::Result<T> {
    Ok(serde_json::from_reader(BufReader::new(folder.open(name)?.0))?)
}

/// A rank that has a share in the saves goes back to its own, and any other to the gang's.
fn moment_of(own: Stamp, all: &[Stamp]) -> Option<SystemTime> {
    let saves_max = all.iter().map(|stamp| stamp.saves).max().unwrap_or(0);
    let has_share = own.saves.saturating_mul(2) > saves_max;
    let savers = all.iter().filter(|stamp| stamp.saves > 0 || saves_max == 0);
    if has_share { own.saved_at } else { savers.filter_map(|stamp| stamp.saved_at).max() }
}

fn restore_rank(saved: &Folder, root: &Folder, saved_at: Option<SystemTime>) -> io::Result<Vec<String>> {
    let Record { mut removed, changes, period, mut notes } = match read_json(saved, RECORD.as_ref()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Record::default(),
        read => read?,
    };
    let files = saved.child(FILES.as_ref()).ok();

    // In reverse order, so that a folder is empty when its turn comes.
    let later = later_than(saved_at, &changes.iter().collect::<Vec<_>>(), period).changes;
    let mut overwritten = Vec::new();
    for (path, indices) in later.iter().rev() {
        let has_only_grown = indices.iter().all(|index| changes[*index].is_append);
        match (changes[indices[0]].earlier_bytes, files.as_ref()) {
            (None, Some(files)) => delete(files, path),
            (None, None) => {}
            (Some(length), Some(files)) if has_only_grown => truncate(files, path, length)?,
            (Some(_), _) => overwritten.push(path.as_path()),
        }
    }
    notes.extend(describe(&overwritten, OVERWRITTEN));

    removed.retain(|path| !later.contains_key(path));
    removed.iter().rev().for_each(|path| delete(root, path));
    files.map_or(Ok(()), |files| Selection::default().overlay(&files, root))?;
    Ok(notes)
}

/// Opens the folder that holds `path`, without following a link.
fn parent_of<'a>(top: &Folder, path: &'a Path) -> Option<(Folder, &'a OsStr)> {
    let mut names = path.parent()?.components();
    let parent = names.try_fold(top.clone(), |folder, part| match part {
        std::path::Component::Normal(name) => folder.child(name).ok(),
        _ => None,
    });
    parent.zip(path.file_name())
}

/// Deletes a file, a link or an empty folder, if there is one.
fn delete(top: &Folder, path: &Path) {
    let Some((parent, name)) = parent_of(top, path) else { return };
    if rustix::fs::unlinkat(parent.file(), name, AtFlags::empty()).is_err() {
        let _ = rustix::fs::unlinkat(parent.file(), name, AtFlags::REMOVEDIR);
    }
}

fn truncate(top: &Folder, path: &Path, length: u64) -> io::Result<()> {
    let Some((parent, name)) = parent_of(top, path) else { return Ok(()) };
    let Some((file, meta)) = parent.open(name).ok().filter(|(_, meta)| meta.len() > length) else { return Ok(()) };

    file.set_permissions(Permissions::from_mode(0o600))?;
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    File::from(rustix::fs::openat(parent.file(), name, flags, Mode::empty())?).set_len(length)?;
    file.set_permissions(meta.permissions())
}
