//! Errors of backup and restore.

use crate::encryption::KeyError;
use consensus_store::StoreError;
use cpi::ids::TaskId;
use cpi::units::ByteSize;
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
    /// The destination is too small.
    #[error(
        "{} has {} free, and a backup with users' files needs {}",
        folder.display(),
        ByteSize(free_bytes >> 20 << 20),
        ByteSize(needed_bytes.next_multiple_of(1 << 20))
    )]
    NoRoom {
        /// The backup's folder.
        folder: PathBuf,
        /// Its free space.
        free_bytes: u64,
        /// The estimated size, with what must stay free.
        needed_bytes: u64,
    },
    /// One of users' files cannot be read. The backup continues without it.
    #[error("cannot read a file")]
    Unreadable(#[source] io::Error),
    /// The node is stopping.
    #[error("the backup was interrupted")]
    Interrupted,
    /// Another node is writing a backup of the same region to the same folder.
    #[error("another node is writing to {}", .0.display())]
    Busy(PathBuf),
    /// A file that a scheduled backup shares with others is missing or damaged.
    #[error("cannot read {}, which this backup shares with others", path.display())]
    SharedFile {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// It is unknown which shared files a backup needs.
    #[error("no shared file is deleted while {} cannot be read", path.display())]
    Scan {
        /// The backup.
        path: PathBuf,
        /// The cause.
        #[source]
        source: Box<BackupError>,
    },
    /// An earlier backup stays as it was, unencrypted or for a former recipient.
    #[error("cannot encrypt {} to `backup.recipient`; remove the cause, or delete that backup", path.display())]
    Reencrypt {
        /// The backup.
        path: PathBuf,
        /// The cause.
        #[source]
        source: Box<BackupError>,
    },
    /// A new schedule has no key to encrypt to.
    #[error(
        "`backup.dir` needs `backup.recipient`, the key that its backups are encrypted to: run `causeway backup --new-key \
         --config FILE` with this node's configuration"
    )]
    NoRecipient,
    /// The configured recipient cannot be decoded.
    #[error("`backup.recipient` is not valid")]
    Recipient(#[source] KeyError),
    /// The backup is encrypted, and no key was given.
    #[error("the backup is encrypted")]
    Encrypted,
    /// The backup is encrypted to another key.
    #[error("the backup is encrypted to another key")]
    WrongIdentity,
    /// A volume cannot be decrypted or written.
    #[error("cannot restore volume {id}")]
    Volume {
        /// The volume.
        id: TaskId,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The input is no backup.
    #[error("this is not a Causeway backup; if it is compressed, or encrypted by another tool, unpack it first")]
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

impl BackupError {
    pub(crate) fn with_causes(&self) -> String {
        let chain = std::iter::successors(Some(self as &dyn std::error::Error), |error| error.source());
        Vec::from_iter(chain.map(ToString::to_string)).join(": ")
    }
}

pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> BackupError {
    move |source| BackupError::Io { path: path.to_owned(), source }
}
