//! The artifact key file: concatenated raw keys, newest first.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::path::PathBuf;
use zeroize::Zeroizing;

/// Size of one key.
pub const KEY_BYTES: usize = 32;
/// Limit for the current key plus older keys that stored artifacts still need.
const KEYS_MAX: usize = 8;

/// The artifact encryption keys. The first encrypts; any of them can decrypt.
pub struct NodeKeys(Vec<Zeroizing<[u8; KEY_BYTES]>>);

impl std::fmt::Debug for NodeKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeKeys").field("count", &self.0.len()).finish_non_exhaustive()
    }
}

impl NodeKeys {
    /// Reads the key file at `path`, creating it if it is missing. If encrypted artifacts already exist (`is_sealed`),
    /// a missing file is an error: with a new key they would be unreadable and look corrupt.
    pub fn open(path: &Path, is_sealed: bool) -> Result<Self, OpenStoreError> {
        let in_file = |source| OpenStoreError::Key { path: path.to_owned(), source };
        if !path.try_exists().map_err(in_file)? {
            if is_sealed {
                return Err(OpenStoreError::KeyMissing { path: path.to_owned() });
            }
            make(path).map_err(in_file)?;
        }
        let file = File::open(path).map_err(in_file)?;
        let mode = file.metadata().map_err(in_file)?.mode() & 0o777;
        if mode & 0o077 != 0 {
            return Err(OpenStoreError::KeyMode { path: path.to_owned(), mode });
        }
        let bytes_max = KEYS_MAX * KEY_BYTES;
        let mut bytes = Zeroizing::new(Vec::with_capacity(bytes_max + 1));
        file.take(bytes_max as u64 + 1).read_to_end(&mut bytes).map_err(in_file)?;
        let (keys, rest) = bytes.as_chunks::<KEY_BYTES>();
        if keys.is_empty() || !rest.is_empty() {
            return Err(OpenStoreError::KeyLength { path: path.to_owned() });
        }
        Ok(Self(keys.iter().copied().map(Zeroizing::new).collect()))
    }

    /// One key that is stored elsewhere, for other files in the same format.
    pub fn single(key: [u8; KEY_BYTES]) -> Self {
        Self(vec![Zeroizing::new(key)])
    }

    /// The key that encrypts new artifacts.
    pub fn newest(&self) -> &[u8; KEY_BYTES] {
        &self.0[0]
    }

    /// All keys, newest first.
    pub fn all(&self) -> impl Iterator<Item = &[u8; KEY_BYTES]> {
        self.0.iter().map(|key| &**key)
    }
}

/// Atomically creates an owner-only file with one random key.
fn make(path: &Path) -> io::Result<()> {
    let key = Zeroizing::new(rand::random::<[u8; KEY_BYTES]>());
    adapter_contract::vault::replace_file(path, &*key)
}

/// Why the store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenStoreError {
    /// The folder cannot be read or written.
    #[error("the artifact store {path} cannot be used")]
    Folder {
        /// The store's directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The key file cannot be read or created.
    #[error("{path} cannot be used")]
    Key {
        /// The key file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// Encrypted artifacts exist, but the key file is missing.
    #[error(
        "{path} is missing, and the artifacts cannot be decrypted without it: restore it, or delete the `artifacts` directory"
    )]
    KeyMissing {
        /// The key file.
        path: PathBuf,
    },
    /// Others may read the key.
    #[error(
        "{path} can be read by others (mode {mode:o}); expected 600: chmod 600 it, and put a new key before the old one"
    )]
    KeyMode {
        /// The key file.
        path: PathBuf,
        /// Its mode.
        mode: u32,
    },
    /// The key file has an invalid length.
    #[error("{path} is not a valid artifact key file: expected 1 to 8 keys of 32 bytes each")]
    KeyLength {
        /// The key file.
        path: PathBuf,
    },
}
