//! Waits until files of the data folder are also on the disk of the region's standby node.
//!
//! The standby's mirror notices changes by itself, and small ones arrive before any later write of the records completes.
//! Call [`flush`] after writing a large file, or before an acknowledgement that follows no such write.

use std::io;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};

/// Blocks until the file or folder is mirrored. Returns at once for a path that is not.
pub type Flush = Arc<dyn Fn(&Path) -> io::Result<()> + Send + Sync>;

static MIRROR: RwLock<Option<Flush>> = RwLock::new(None);

/// Sets this process's mirror.
pub fn install(flush: Flush) {
    *MIRROR.write().unwrap_or_else(PoisonError::into_inner) = Some(flush);
}

/// Blocks until the standby has synced the file or folder `path` as it is now. Without a standby it does nothing.
///
/// # Errors
/// This node is no longer the active one, and must not acknowledge the change.
pub fn flush(path: &Path) -> io::Result<()> {
    let mirror = MIRROR.read().unwrap_or_else(PoisonError::into_inner).clone();
    mirror.map_or(Ok(()), |flush| flush(path))
}
