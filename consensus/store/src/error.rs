//! Errors from opening, reading or writing a database.

use crate::Format;
use std::path::PathBuf;

/// A failure of a database under the data folder.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The folder cannot be created or written.
    #[error(
        "cannot use the folder {path}: {cause} (check that it exists, that this user owns it, and that the disk has free space)"
    )]
    Folder {
        /// The database folder.
        path: PathBuf,
        /// The operating system's error message.
        cause: String,
    },
    /// Another process has the database open.
    #[error("{path} is in use by another process")]
    InUse {
        /// The database folder.
        path: PathBuf,
    },
    /// The disk is full.
    #[error("the disk under {path} is full")]
    DiskFull {
        /// The database folder.
        path: PathBuf,
    },
    /// The data on disk is corrupt.
    #[error("{path} is damaged: {cause}")]
    Damaged {
        /// The corrupt folder or file.
        path: PathBuf,
        /// The underlying error message.
        cause: String,
    },
    /// A later release has written the records.
    #[error(
        "{path} has format {}, which needs Causeway {} or later: install that release, or restore an earlier backup",
        format.number,
        format.release
    )]
    LaterFormat {
        /// The database folder.
        path: PathBuf,
        /// Its format.
        format: Format,
    },
    /// The records have not been migrated.
    #[error("{path} has format {found}, not {expected}: start the node once with this release, which converts it")]
    OtherFormat {
        /// The database folder.
        path: PathBuf,
        /// Its format's number.
        found: u32,
        /// The number that the caller reads.
        expected: u32,
    },
    /// A write or sync failed. After a failed sync, all writes are refused until the node restarts.
    #[error("a write to {path} failed: {cause}")]
    Write {
        /// The database folder.
        path: PathBuf,
        /// RocksDB's error message.
        cause: String,
    },
    /// An earlier write or sync failed, or the database is closing.
    #[error("the database was stopped by an earlier failure, or is closing")]
    Stopped,
}

impl StoreError {
    pub(super) fn rocks(path: &std::path::Path, error: &rocksdb::Error) -> Self {
        let cause = error.to_string();
        let path = path.to_owned();
        match error.kind() {
            rocksdb::ErrorKind::Corruption => Self::Damaged { path, cause },
            _ if cause.contains("No space left") => Self::DiskFull { path },
            _ if cause.contains("lock ") || cause.contains("LOCK") => Self::InUse { path },
            _ => Self::Write { path, cause },
        }
    }

    pub(super) fn folder(path: &std::path::Path, error: &std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::StorageFull {
            return Self::DiskFull { path: path.to_owned() };
        }
        Self::Folder { path: path.to_owned(), cause: error.to_string() }
    }
}

impl From<StoreError> for std::io::Error {
    fn from(error: StoreError) -> Self {
        let kind = match error {
            StoreError::DiskFull { .. } => std::io::ErrorKind::StorageFull,
            _ => std::io::ErrorKind::Other,
        };
        std::io::Error::new(kind, error)
    }
}
