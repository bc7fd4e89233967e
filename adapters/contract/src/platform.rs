//! Private files on each operating system, for the code that the client links too.
//!
//! Windows has no modes. There, such files are below the user's profile, from which they inherit their access list.

pub use system::{create_mode, create_private_folder, is_root, shared_mode, sync_folder};

#[cfg(unix)]
mod system {
    use std::fs::{DirBuilder, File, Metadata, OpenOptions};
    use std::io;
    use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
    use std::path::Path;

    /// Options with which a new file gets `mode`.
    pub fn create_mode(mode: u32) -> OpenOptions {
        let mut options = OpenOptions::new();
        options.mode(mode);
        options
    }

    /// Creates a folder, and those above it, for their owner alone.
    pub fn create_private_folder(path: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)
    }

    /// The mode of a file, if other users than its owner have access to it.
    pub fn shared_mode(metadata: &Metadata) -> Option<u32> {
        Some(metadata.mode() & 0o777).filter(|mode| mode & 0o077 != 0)
    }

    /// Makes the names in a folder durable.
    pub fn sync_folder(path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    /// Whether this process runs as root.
    pub fn is_root() -> bool {
        nix::unistd::geteuid().is_root()
    }
}

#[cfg(windows)]
mod system {
    use std::fs::{Metadata, OpenOptions};
    use std::io;
    use std::path::Path;

    pub fn create_mode(_: u32) -> OpenOptions {
        OpenOptions::new()
    }

    pub fn create_private_folder(path: &Path) -> io::Result<()> {
        std::fs::create_dir_all(path)
    }

    pub fn shared_mode(_: &Metadata) -> Option<u32> {
        None
    }

    pub fn sync_folder(_: &Path) -> io::Result<()> {
        Ok(())
    }

    pub fn is_root() -> bool {
        false
    }
}
