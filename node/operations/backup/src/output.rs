//! Writes users' files: into the archive, or into the shared folder with a reference in the archive.

use crate::archive::{Contents, Writer};
use crate::error::BackupError;
use crate::shared::SharedWriter;
use cpi::ids::ContentDigest;
use std::io::{Read, Write};
use std::path::Path;
use tokio_util::sync::CancellationToken;

/// The warnings that a backup keeps. A volume may have millions of unreadable files.
const WARNINGS_MAX: usize = 10;

/// One of users' files.
pub(crate) struct Item<'a> {
    /// Its name in the archive.
    pub name: &'a Path,
    /// Items with the same key can stand in for each other.
    pub key: ContentDigest,
    pub size: u64,
}

pub(crate) struct Output<'a> {
    pub writer: Writer<&'a mut dyn Write>,
    pub contents: Contents,
    pub shared: Option<&'a SharedWriter>,
    pub stop: &'a CancellationToken,
    /// Whether the backup is complete without the files that are being written.
    pub is_optional: bool,
}

impl Output<'_> {
    /// Adds an item without its content, if an earlier backup has stored that.
    pub fn reuse(&mut self, item: &Item<'_>) -> Result<bool, BackupError> {
        if self.stop.is_cancelled() {
            return Err(BackupError::Interrupted);
        }

        let Some(shared) = self.shared.filter(|shared| shared.has(&item.key, item.size)) else { return Ok(false) };
        self.writer.add_reference(item.name, &shared.files.name_of(&item.key), item.size).map(|()| true)
    }

    /// Returns false if the shared folder has no room for it.
    pub fn add(&mut self, item: &Item<'_>, mut content: impl Read) -> Result<bool, BackupError> {
        let Some(shared) = self.shared else {
            return self.writer.add(item.name, item.size, 0o600, content, item.name).map(|()| true);
        };

        let is_stored = shared.put(&item.key, item.size, &mut content, item.name)?;
        if is_stored {
            self.writer.add_reference(item.name, &shared.files.name_of(&item.key), item.size)?;
        } else {
            self.note_no_room();
        }
        Ok(is_stored)
    }

    pub fn note_no_room(&mut self) {
        self.note_gap("`backup.dir` has no room for all of users' files".to_owned());
    }

    pub fn note_gap(&mut self, gap: String) {
        if !self.is_optional && !self.contents.gaps.contains(&gap) {
            self.contents.gaps.push(gap);
        }
    }

    pub fn warn(&mut self, warning: String) {
        if self.contents.warnings.len() < WARNINGS_MAX {
            self.contents.warnings.push(warning);
        }
    }
}
