//! Distinguishes a node's first start from a start after its Raft log was lost.
//!
//! An empty log looks the same in both cases. On its first start a founder creates the registry and a joiner votes under
//! its initial Raft id; doing either again would split the federation or elect two leaders. `init` and `member join`
//! therefore leave a one-time marker file. Without it, a missing log counts as lost.

use crate::join::Membership;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// The marker file in the data folder.
pub const MARKER: &str = "first-start";
/// The file in the data folder that names the Raft id that has started a log.
pub const RAFT_ID_FILE: &str = "seat";

/// Permits one start with an empty log.
pub(crate) fn permit(data_dir: &Path) -> io::Result<()> {
    File::create(data_dir.join(MARKER))?;
    File::open(data_dir)?.sync_all()
}

/// The state of a data folder before the node opened it.
#[derive(Debug)]
pub struct FirstStart {
    data_dir: PathBuf,
    unused: bool,
}

impl FirstStart {
    /// Inspects the folder. Call it before anything is created there.
    pub fn detect(data_dir: &Path) -> Self {
        let has = |name: &str| data_dir.join(name).exists();
        // Release 0.1.0 left no marker. Its `init` and `member join` left the lock, and none of what a node creates.
        let unused = has("lock") && !has("records") && !has("registry") && !has("keys/artifacts.key");
        Self { data_dir: data_dir.to_owned(), unused }
    }

    /// Unless this is the first start, records that the member's Raft id has had a log, so that the registry reports an
    /// empty one as lost. The folder must be locked.
    pub fn prepare(&self, membership: &Membership) -> io::Result<()> {
        let marker = self.data_dir.join(RAFT_ID_FILE);
        if marker.exists() || self.data_dir.join(MARKER).exists() {
            return Ok(());
        }
        if self.unused {
            return permit(&self.data_dir);
        }
        let mut file = tempfile::Builder::new().prefix(".seat").tempfile_in(&self.data_dir)?;
        writeln!(file, "{}", membership.raft_id)?;
        file.as_file().sync_all()?;
        file.persist(marker)?;
        File::open(&self.data_dir)?.sync_all()
    }

    /// Removes the marker if the replica has started its log.
    pub fn finish(self) -> io::Result<()> {
        let marker = self.data_dir.join(MARKER);
        if marker.exists() && self.data_dir.join(RAFT_ID_FILE).exists() {
            std::fs::remove_file(marker)?;
        }
        Ok(())
    }
}
