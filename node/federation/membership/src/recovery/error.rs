//! Errors of registry restore and recovery.

use crate::join::MembershipError;
use consensus_raft::RecoverError;
use consensus_store::StoreError;
use cpi::ids::MemberId;
use node_identity::IdentityError;
use std::path::{Path, PathBuf};

/// Why a registry was not restored or recovered. The existing registry is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The membership file is missing or unusable.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The node's keys cannot be read.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A database operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The next epoch cannot begin.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// The snapshot belongs to another federation.
    #[error("the snapshot belongs to a different federation than this node")]
    OtherFederation,
    /// The snapshot predates the current epoch.
    #[error(
        "the snapshot is from epoch {found}, but the federation is in epoch {epoch}: use a snapshot from the current epoch"
    )]
    OlderEpoch {
        /// The snapshot's epoch.
        found: u64,
        /// The node's epoch.
        epoch: u64,
    },
    /// The snapshot does not list this node as a member.
    #[error(
        "the snapshot does not list this node's key as member {member}: it predates the node's admission or its key"
    )]
    NoMember {
        /// This node's member id.
        member: MemberId,
    },
    /// The folder holds no snapshot.
    #[error("{path} holds no registry state", path = path.display())]
    Empty {
        /// The snapshot folder.
        path: PathBuf,
    },
    /// A file operation failed.
    #[error("{path} cannot be written or moved", path = path.display())]
    Io {
        /// The affected file or folder.
        path: PathBuf,
        /// The IO error.
        #[source]
        source: std::io::Error,
    },
}

pub(super) fn io(path: &Path) -> impl Fn(std::io::Error) -> RecoveryError {
    move |source| RecoveryError::Io { path: path.to_owned(), source }
}
