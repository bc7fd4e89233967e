//! Crash-safe replacement of the registry folder: the new registry is built next to the current one and then swapped
//! in.
//!
//! ```text
//! registry.draft      under construction; ignored after a crash
//! registry.next       complete; installed by the next process that opens the data folder
//! registry.before-N   a replaced registry
//! ```

use super::error::{RecoveryError, io};
use crate::first_start::RAFT_ID_FILE;
use crate::join::Membership;
use adapter_contract::vault::replace_file;
use std::fs::File;
use std::path::{Path, PathBuf};

const DRAFT: &str = "registry.draft";
const NEXT: &str = "registry.next";
const BEFORE: &str = "registry.before-";
const REGISTRY: &str = "registry";
/// Marker file in a replaced registry: nothing in it still needs to be resubmitted.
const RESENT: &str = "resent";

/// The folder of a registry under construction.
#[derive(Debug)]
pub struct Draft {
    data_dir: PathBuf,
    dir: PathBuf,
}

fn sync(folder: &Path) -> std::io::Result<()> {
    File::open(folder)?.sync_all()
}

impl Draft {
    /// Creates an empty draft, deleting any leftover one.
    pub fn begin(data_dir: &Path) -> Result<Self, RecoveryError> {
        let dir = data_dir.join(DRAFT);
        if dir.exists() {
            std::fs::remove_dir_all(&dir).map_err(io(&dir))?;
        }
        std::fs::create_dir(&dir).map_err(io(&dir))?;
        Ok(Self { data_dir: data_dir.to_owned(), dir })
    }

    /// The folder in which to create the databases.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Commits the draft, for [`finish`] to install. `membership` becomes the node's membership, and `raft_id` is the Raft
    /// id that the log belongs to, even if that log is missing.
    ///
    /// # Errors
    /// On [`RecoveryError`], the current registry stays in use.
    pub fn ready(self, membership: &Membership, raft_id: u64) -> Result<(), RecoveryError> {
        membership.store(&self.dir)?;
        replace_file(&self.dir.join(RAFT_ID_FILE), format!("{raft_id}\n").as_bytes()).map_err(io(&self.dir))?;
        let next = self.data_dir.join(NEXT);
        std::fs::rename(&self.dir, &next).and_then(|()| sync(&self.data_dir)).map_err(io(&next))
    }
}

/// Installs a committed draft, if there is one, in place of the current registry, which must not be open. Returns the
/// folder to which the old registry was moved, if any.
///
/// # Errors
/// After [`RecoveryError::Io`], the next process that opens the data folder retries.
pub fn finish(data_dir: &Path) -> Result<Option<PathBuf>, RecoveryError> {
    let (next, registry) = (data_dir.join(NEXT), data_dir.join(REGISTRY));
    if !next.exists() {
        return Ok(None);
    }
    let mut before = None;
    if registry.exists() {
        let number = (1_u32..).find(|number| !data_dir.join(format!("{BEFORE}{number}")).exists()).unwrap_or_default();
        let aside = data_dir.join(format!("{BEFORE}{number}"));
        std::fs::rename(&registry, &aside).and_then(|()| sync(data_dir)).map_err(io(&registry))?;
        before = Some(aside);
    }
    let membership = Membership::path(data_dir);
    let name = membership.file_name().unwrap_or_default();
    for (from, to) in [(next.join(name), membership.clone()), (next.join(RAFT_ID_FILE), data_dir.join(RAFT_ID_FILE))] {
        // Back up these files with the old registry, so that it can be put back.
        if let (Some(aside), Some(file), true) = (&before, to.file_name(), to.exists()) {
            std::fs::copy(&to, aside.join(file)).map_err(io(&to))?;
        }
        std::fs::read(&from).and_then(|bytes| replace_file(&to, &bytes)).map_err(io(&to))?;
    }
    std::fs::rename(&next, &registry).and_then(|()| sync(data_dir)).map_err(io(&registry))?;
    for copied in [name, RAFT_ID_FILE.as_ref()] {
        // These copies are unused inside the registry folder.
        let _ = std::fs::remove_file(registry.join(copied));
    }
    Ok(before)
}

/// Lists the folders of replaced registries, oldest first.
///
/// # Errors
/// The data folder cannot be read.
pub fn replaced(data_dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut numbered = Vec::new();
    for entry in std::fs::read_dir(data_dir)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(BEFORE)?.parse::<u32>().ok());
        numbered.extend(number.map(|number| (number, data_dir.join(&name))));
    }
    numbered.sort();
    Ok(numbered.into_iter().map(|(_, path)| path).collect())
}

/// Whether resubmission from a replaced registry is complete.
pub fn is_resent(before: &Path) -> bool {
    before.join(RESENT).exists()
}

/// Marks resubmission from a replaced registry as complete.
///
/// # Errors
/// Fails if the marker file cannot be written.
pub fn set_resent(before: &Path) -> std::io::Result<()> {
    replace_file(&before.join(RESENT), b"")
}
