//! Why rows were not converted.

use consensus_store::{Format, StoreError};
use std::io;
use std::path::{Path, PathBuf};

/// A failed migration. The records are whole, in the old format or in the new one.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// The copy does not fit.
    #[error(
        "the disk under {} is too full to convert the records; no data is lost: free twice the size of the `records` \
         folder, and try again",
        path.display()
    )]
    DiskFull {
        /// Where the write failed.
        path: PathBuf,
    },
    /// A database cannot be read or written, or has a later format.
    #[error(transparent)]
    Store(StoreError),
    /// A folder cannot be created, moved or removed.
    #[error("cannot {verb} {}", path.display())]
    Folder {
        /// The failed operation.
        verb: &'static str,
        /// The folder.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The folder cannot be renamed.
    #[error(
        "{} is a mount point, so its converted copy cannot replace it: mount the disk elsewhere, move the files into a \
         folder there, and make `records` a symbolic link to that folder",
        path.display()
    )]
    MountPoint {
        /// The records.
        path: PathBuf,
    },
    /// A step has a bug.
    #[error(
        "the conversion wrote an invalid row `{key}` in table {table}, so the records are unchanged: run the previous \
         release, and report this as a bug"
    )]
    InvalidRow {
        /// The table's name.
        table: &'static str,
        /// The escaped key.
        key: String,
    },
    /// An earlier release ran between the two renames of a swap, and created empty records.
    #[error(
        "an interrupted conversion left the records in {}, and an earlier release has since created {}: move the \
         latter aside, and start again",
        original.display(),
        created.display()
    )]
    TwoFolders {
        /// The records from before the migration.
        original: PathBuf,
        /// The folder in their place.
        created: PathBuf,
    },
    /// A later release made the deposit.
    #[error(
        "this region's escrow has format {}, which needs Causeway {} or later: install that release, or restore with \
         --rewind to do without the escrow",
        .0.number,
        .0.release
    )]
    LaterDeposit(Format),
}

impl From<StoreError> for MigrateError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::DiskFull { path } => Self::DiskFull { path },
            other => Self::Store(other),
        }
    }
}

pub(crate) fn cannot(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> MigrateError {
    let path = path.to_owned();
    move |source| match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => MigrateError::DiskFull { path },
        _ => MigrateError::Folder { verb, path, source },
    }
}
