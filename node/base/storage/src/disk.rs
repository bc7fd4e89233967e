//! Checks free disk space against `data.free_bytes_min`, so that callers can refuse work that needs more space.

use cpi::reason::ReasonCode;
use node_api::problem::{ApiError, Code};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long a successful check is cached, to avoid thousands of `statvfs` calls per second.
const CHECK_CACHE_TTL: Duration = Duration::from_millis(20);

/// Free space is below the configured minimum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the disk is full: {free_bytes} bytes are free and {free_bytes_min} must stay free (`data.free_bytes_min`)")]
pub struct DiskFullError {
    /// Free space in bytes.
    pub free_bytes: u64,
    /// The configured minimum in bytes.
    pub free_bytes_min: u64,
}

/// Checks the free space of the file system that holds a directory.
#[derive(Debug, Clone)]
pub struct DiskSpace {
    folder: PathBuf,
    free_bytes_min: u64,
    /// The time of the last successful check.
    had_room: Arc<Mutex<Option<Instant>>>,
}

impl DiskSpace {
    /// Creates a checker that requires `free_bytes_min` free bytes on the file system of `folder`.
    pub fn new(folder: &Path, free_bytes_min: u64) -> Self {
        Self { folder: folder.to_owned(), free_bytes_min, had_room: Arc::default() }
    }

    /// Returns the bytes available to unprivileged users, uncached.
    pub fn free_bytes(&self) -> io::Result<u64> {
        let disk = nix::sys::statvfs::statvfs(&self.folder)?;
        Ok(disk.blocks_available().saturating_mul(disk.fragment_size()))
    }

    /// Fails if free space is below the minimum or cannot be determined.
    pub fn check(&self) -> Result<(), DiskFullError> {
        let mut had_room = self.had_room.lock().unwrap_or_else(PoisonError::into_inner);
        if had_room.is_some_and(|at| at.elapsed() < CHECK_CACHE_TTL) {
            return Ok(());
        }
        *had_room = None;
        let free_bytes = self.free_bytes().unwrap_or(0);
        if free_bytes >= self.free_bytes_min {
            *had_room = Some(Instant::now());
            return Ok(());
        }
        Err(DiskFullError { free_bytes, free_bytes_min: self.free_bytes_min })
    }

    /// The configured minimum of free bytes.
    pub fn free_bytes_min(&self) -> u64 {
        self.free_bytes_min
    }
}

impl From<DiskFullError> for ApiError {
    fn from(error: DiskFullError) -> Self {
        Self::new(Code::DiskFull, error.to_string()).reason(ReasonCode::DiskFull)
    }
}
