//! Replaces the files of a draft with hard links to the identical files of a complete folder. Both are read-only from
//! then on, so a run sees no difference.

use super::tree::on_disk;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

const PIECE_BYTES: u64 = 1 << 20;

/// Returns the disk space that it has saved. A file that cannot be linked stays a copy, as when `earlier` is evicted
/// meanwhile. `scratch` is a free name on the same file system.
pub(super) fn link_identical(draft: &Path, earlier: &Path, scratch: &Path) -> u64 {
    let mut linked_bytes = 0;
    for entry in fs::read_dir(draft).into_iter().flatten().flatten() {
        let new = entry.path();
        let old = earlier.join(entry.file_name());

        // Neither call follows a symbolic link, so nothing outside the two folders is reached.
        let Ok(new_meta) = entry.metadata() else { continue };
        let Ok(old_meta) = old.symlink_metadata() else { continue };

        if new_meta.is_dir() && old_meta.is_dir() {
            linked_bytes += link_identical(&new, &old, scratch);
        } else if may_be_identical(&new_meta, &old_meta)
            && has_same_bytes(&new, &old).unwrap_or(false)
            && replace(&new, &old, scratch).is_ok()
        {
            linked_bytes += on_disk(&old_meta);
        }
    }
    linked_bytes
}

fn may_be_identical(new: &Metadata, old: &Metadata) -> bool {
    let attributes = |meta: &Metadata| (meta.len(), meta.mode() & 0o100, meta.mtime(), meta.mtime_nsec());
    new.is_file() && old.is_file() && new.ino() != old.ino() && attributes(new) == attributes(old)
}

fn has_same_bytes(new: &Path, old: &Path) -> io::Result<bool> {
    let mut files = [File::open(new)?, File::open(old)?];
    let mut pieces = [Vec::new(), Vec::new()];
    loop {
        for (file, piece) in files.iter_mut().zip(&mut pieces) {
            piece.clear();
            file.take(PIECE_BYTES).read_to_end(piece)?;
        }

        if pieces[0] != pieces[1] {
            return Ok(false);
        }
        if pieces[0].is_empty() {
            return Ok(true);
        }
    }
}

fn replace(new: &Path, old: &Path, scratch: &Path) -> io::Result<()> {
    fs::hard_link(old, scratch)?;
    fs::rename(scratch, new).inspect_err(|_| drop(fs::remove_file(scratch)))
}
