//! Converts a copy of the `records` folder, and swaps the two.
//!
//! ```text
//! records --checkpoint--> records.migration/new --steps, check, sync--> swap --> remove records.migration
//! ```
//!
//! The checkpoint shares the original's files through hard links, so only rewritten rows need space. The swap is one
//! atomic exchange of the two names, and is the commit point. A file system without that operation, such as NFS, takes
//! two renames, the first to `records.migration/old`. After a crash [`recover`] undoes a half-done swap and removes the
//! work folder, and the format of `records` then says whether the work must be repeated.

use crate::check::check;
use crate::defaults::{self, Configured};
use crate::deposit::convert_baseline;
use crate::error::{MigrateError, cannot};
use crate::history::{LAST, Migration};
use crate::steps::{self, STEPS, Step};
use consensus_base::time::Timestamp;
use consensus_store::{Format, RecordBatch, Records, StoreError};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// A finished migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Migrated {
    /// The format that the records had.
    pub from_format: u32,
    /// The rows that they have now.
    pub rows: u64,
    /// Those of them that cannot be decoded, and were kept as they were.
    pub damaged_rows: u64,
}

/// Brings the records in the folder `records` to the current format. Returns `None` if they have it, or do not exist.
///
/// The data folder must be locked, and the records closed. It reads every row, and blocks for that long.
pub fn migrate(records: &Path, now: Timestamp, configured: Configured) -> Result<Option<Migrated>, MigrateError> {
    Migrator { steps: STEPS, configured, exchange, reached: &|_| {} }.run(records, now)
}

/// Refuses records of a later format, and otherwise clears up after an interrupted migration. Call it as soon as the data
/// folder is locked, before anything is changed there. It converts nothing.
pub fn recover(records: &Path) -> Result<(), MigrateError> {
    // Unreadable records are reported by whoever opens them. A standby just replaces them.
    if let Ok(Some(format)) = Format::of(records)
        && format.is_later()
    {
        return Err(StoreError::LaterFormat { path: records.to_owned(), format }.into());
    }
    Folders::of(records).clear_up()
}

/// The points between which the folders change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Copied,
    Marked,
    Converted,
    Synced,
    /// Between the two renames of a swap that is not atomic.
    MovedAside,
    Swapped,
}

/// A migration, with the parts that tests replace.
pub(crate) struct Migrator<'a> {
    pub steps: &'a [Step],
    pub configured: Configured,
    pub exchange: fn(&Path, &Path) -> io::Result<()>,
    pub reached: &'a dyn Fn(Stage),
}

impl Migrator<'_> {
    pub fn run(&self, records: &Path, now: Timestamp) -> Result<Option<Migrated>, MigrateError> {
        recover(records)?;
        let Some(format) = Format::of(records)?.filter(|format| *format != Format::CURRENT) else { return Ok(None) };
        tracing::info!(from_format = format.number, to_format = Format::CURRENT.number, "migrating the records");

        let folders = Folders::of(records);
        let result = self.convert(&folders, &format, now).and_then(|migrated| {
            if migrated.rows > 0 {
                defaults::keep(records, &format, self.configured)?;
            }
            self.swap(&folders).map(|()| migrated)
        });

        // After a failure this frees the copy's space, which matters most if the disk is full.
        let cleared = folders.clear_up();
        let migrated = result?;
        cleared?;

        tracing::info!(rows = migrated.rows, damaged_rows = migrated.damaged_rows, "migrated the records");
        Ok(Some(migrated))
    }

    /// Leaves the converted records in `folders.new`, closed and on disk.
    fn convert(&self, folders: &Folders, format: &Format, now: Timestamp) -> Result<Migrated, MigrateError> {
        let original = Records::open_in(&folders.records, format)?;
        folders.create_work()?;
        original.checkpoint(&folders.new)?;
        (self.reached)(Stage::Copied);

        Format::CURRENT.mark(&folders.new)?;
        (self.reached)(Stage::Marked);

        let copy = Records::open(&folders.new)?;
        steps::run(self.steps, format.number, &copy)?;
        convert_baseline(&original, &copy)?;
        (self.reached)(Stage::Converted);

        let checked = check(&copy, |table, key| original.get(table, key))?;

        // Records without any row are from a first start that crashed before it had marked them.
        let mut batch = RecordBatch::default();
        if checked.rows > 0 {
            LAST.put(&mut batch, &(), &Migration { from_format: format.number, at: now });
        }
        copy.write_blocking(batch)?;
        drop(copy);

        sync(&folders.new)?;
        sync(&folders.work)?;
        sync(folders.parent())?;
        (self.reached)(Stage::Synced);
        Ok(Migrated { from_format: format.number, rows: checked.rows, damaged_rows: checked.damaged })
    }

    fn swap(&self, folders: &Folders) -> Result<(), MigrateError> {
        match (self.exchange)(&folders.new, &folders.records) {
            Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => {
                fs::rename(&folders.records, &folders.old).map_err(cannot("move", &folders.records))?;
                sync(&folders.work)?;
                (self.reached)(Stage::MovedAside);

                fs::rename(&folders.new, &folders.records).map_err(cannot("move", &folders.new))?;
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::CrossesDevices | io::ErrorKind::ResourceBusy) => {
                return Err(MigrateError::MountPoint { path: folders.records.clone() });
            }
            exchanged => exchanged.map_err(cannot("replace", &folders.records))?,
        }

        (self.reached)(Stage::Swapped);
        Ok(())
    }
}

pub(crate) fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
}

/// The records, and the work folder next to them.
pub(crate) struct Folders {
    records: PathBuf,
    work: PathBuf,
    /// The copy. After an exchange it holds the original.
    pub new: PathBuf,
    old: PathBuf,
}

impl Folders {
    pub fn of(records: &Path) -> Self {
        // Hard links and renames stay within one file system, so follow a link to another disk. It dangles during a
        // swap by two renames.
        let records = match fs::read_link(records) {
            Ok(target) => records.with_file_name("").join(target),
            Err(_) => records.to_owned(),
        };
        let records: PathBuf = records.components().collect();

        let work = records.with_added_extension("migration");
        Self { new: work.join("new"), old: work.join("old"), work, records }
    }

    fn parent(&self) -> &Path {
        self.records.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    pub fn create_work(&self) -> Result<(), MigrateError> {
        DirBuilder::new().mode(0o700).create(&self.work).map_err(cannot("create", &self.work))
    }

    /// Removes the work folder, after moving the original back if a swap is half done.
    pub fn clear_up(&self) -> Result<(), MigrateError> {
        if !self.work.exists() {
            return Ok(());
        }

        // Only between the two renames do both exist.
        let exists = |path: &Path| path.try_exists().map_err(cannot("read", path));
        if exists(&self.old)? && exists(&self.new)? {
            if exists(&self.records)? {
                return Err(MigrateError::TwoFolders { original: self.old.clone(), created: self.records.clone() });
            }
            fs::rename(&self.old, &self.records).map_err(cannot("move", &self.old))?;
        }

        // The new name must be on disk before the files under the other one are deleted.
        sync(self.parent())?;
        fs::remove_dir_all(&self.work).map_err(cannot("remove", &self.work))
    }
}

fn sync(folder: &Path) -> Result<(), MigrateError> {
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(cannot("sync", folder))
}
