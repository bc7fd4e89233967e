//! Errors of backup and restore.

use consensus_store::StoreError;
use node_identity::IdentityError;
use node_membership::join::MembershipError;
use node_membership::recovery::RecoveryError;
use node_storage::folder::FolderError;
use std::io;
use std::path::{Path, PathBuf};

/// Why a backup was not written or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A file of the node cannot be read or written.
    #[error("cannot access {}", path.display())]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The backup cannot be written.
    #[error("cannot write the backup")]
    Write(#[source] io::Error),
    /// The input is no backup.
    #[error("this is not a Causeway backup; if it is compressed or encrypted, unpack it first")]
    NotABackup,
    /// The backup has a later format.
    #[error("the backup has format {0}, which this release cannot read: use the release that wrote it")]
    Format(u32),
    /// The backup is truncated or was changed.
    #[error("the backup is damaged: {0}")]
    Damaged(String),
    /// The registry on disk is older than the node's admission or key.
    #[error("the stored registry does not list this node yet: start the node, and back up once it is ready")]
    NotInRegistry,
    /// The restore would replace something.
    #[error("{} exists, and a restore replaces nothing: move it or the whole data folder aside", .0.display())]
    Occupied(PathBuf),
    /// The configuration is for another region.
    #[error("the backup is of region {backup}, but the configuration has `region.name` {configured}")]
    OtherRegion {
        /// The backup's region.
        backup: String,
        /// The configured region.
        configured: String,
    },
    /// The data folder is in use or not writable.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// The membership file is missing or unusable.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The keys cannot be read.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A database cannot be read or copied.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The records cannot be converted to the current format.
    #[error(transparent)]
    Migrate(#[from] node_migrate::MigrateError),
    /// The registry cannot be restored.
    #[error(transparent)]
    Registry(#[from] RecoveryError),
    /// The signing counter cannot be advanced.
    #[error(transparent)]
    Signer(#[from] node_identity::SignerError),
    /// The registry cannot take a snapshot.
    #[error("cannot take a snapshot of the registry: {0}")]
    Snapshot(String),
}

pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> BackupError {
    move |source| BackupError::Io { path: path.to_owned(), source }
}
