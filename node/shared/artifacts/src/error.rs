//! Errors from storing an artifact.

use adapter_files::space::NoSpace;
use cpi::ids::ContentDigest;
use std::io;

/// Why an artifact was not stored. No partial data remains.
#[derive(Debug, thiserror::Error)]
pub enum PutError {
    /// The disk is full, or free space is below the configured minimum.
    #[error(
        "the disk is full: {free_bytes} bytes are free and {free_bytes_min} must stay free (`data.free_bytes_min`), which \
        leaves too little for this write and those in flight"
    )]
    DiskFull {
        /// Bytes currently free.
        free_bytes: u64,
        /// Bytes that must stay free.
        free_bytes_min: u64,
    },
    /// The store's total size limit would be exceeded.
    #[error("{bytes} more bytes would exceed the artifact store's limit of {bytes_max} (`artifacts.total_bytes_max`)")]
    StoreFull {
        /// Size of the new artifact.
        bytes: u64,
        /// Limit for all artifacts together.
        bytes_max: u64,
    },
    /// The artifact exceeds the caller's size limit.
    #[error("the content is longer than {bytes_max} bytes")]
    TooLarge {
        /// The size limit.
        bytes_max: u64,
    },
    /// The content digest differs from the expected one.
    #[error("the content has digest {found}, expected {expected}")]
    Mismatch {
        /// Digest of the received bytes.
        found: ContentDigest,
        /// Digest given by the caller.
        expected: ContentDigest,
    },
    /// Reading from the source failed.
    #[error("the content was not received in full")]
    Source(#[source] io::Error),
    /// Writing to disk failed.
    #[error("failed to write the content to disk")]
    Disk(#[source] io::Error),
}

impl PutError {
    pub(crate) fn no_space(refusal: NoSpace) -> Self {
        Self::DiskFull { free_bytes: refusal.free_bytes, free_bytes_min: refusal.free_bytes_min }
    }

    /// Classifies a failed write.
    pub fn disk(error: io::Error) -> Self {
        if let Some(refusal) = error.get_ref().and_then(|cause| cause.downcast_ref::<NoSpace>()) {
            return Self::no_space(*refusal);
        }
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Self::DiskFull { free_bytes: 0, free_bytes_min: 0 }
            }
            _ => Self::Disk(error),
        }
    }
}
