//! The lasting volumes and homes on the node's own machine, in a backup.
//!
//! A volume becomes one stream of frames, which is cut into chunks by its content and encrypted. So unchanged parts give
//! the same chunks in each backup. The chunks are the archive's entries `volumes/ID/0`, `volumes/ID/1` and so on.
//!
//! ```text
//! frame    kind: u8, length: u32, that many bytes; numbers are big-endian
//! folder   FOLDER, its entries in the order of their names, FOLDER_END
//! file     FILE, DATA for each block that has more than zeros, FILE_END or FILE_DROP
//! ```
//!
//! A volume's content belongs to users, who may change it at any moment. Both directions therefore work with single
//! names relative to an open folder, and follow no link.

mod pack;
#[cfg(test)]
mod tests;
mod unpack;

pub(crate) use pack::pack;
pub(crate) use unpack::VolumeUnpacker;

use crate::error::{BackupError, at};
use adapter_files::store::ChunkKey;
use cpi::ids::{ContentDigest, TaskId};
use node_storage::encrypted::keys::NodeKeys;
use node_storage::layout::VOLUMES_FOLDER;
use rustix::fs::OFlags;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// These have a [`Header`].
const FOLDER: u8 = 1;
const FILE: u8 = 2;
const SYMLINK: u8 = 3;
/// A further name of the file that has the same `inode`.
const HARD_LINK: u8 = 4;
/// An offset, and the bytes there.
const DATA: u8 = 5;
/// The file's size.
const FILE_END: u8 = 6;
/// The file has changed and follows again, or cannot be read.
const FILE_DROP: u8 = 7;
const FOLDER_END: u8 = 8;

const FRAME_HEAD_BYTES: usize = 5;
const BLOCK_BYTES: usize = 1 << 20;
/// Each level holds a file descriptor.
const DEPTH_MAX: usize = 256;
const OPEN_FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Header {
    mode: u32,
    modified_s: i64,
    modified_ns: u32,
    /// Identifies a file that has several names; otherwise 0.
    inode: u128,
    name: Vec<u8>,
    /// Of a symbolic link.
    target: Vec<u8>,
}

impl Header {
    fn encode(&self) -> Vec<u8> {
        let parts: [&[u8]; 7] = [
            &self.mode.to_be_bytes(),
            &self.modified_s.to_be_bytes(),
            &self.modified_ns.to_be_bytes(),
            &self.inode.to_be_bytes(),
            &self.name,
            &[0],
            &self.target,
        ];
        parts.concat()
    }

    /// Refuses a name that could lead out of its folder.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (mode, rest) = bytes.split_first_chunk()?;
        let (modified_s, rest) = rest.split_first_chunk()?;
        let (modified_ns, rest) = rest.split_first_chunk()?;
        let (inode, rest) = rest.split_first_chunk()?;
        let (name, target) = rest.split_at(rest.iter().position(|byte| *byte == 0)?);

        let is_plain = !matches!(name, b"" | b"." | b"..") && !name.contains(&b'/');
        is_plain.then(|| Self {
            mode: u32::from_be_bytes(*mode),
            modified_s: i64::from_be_bytes(*modified_s),
            modified_ns: u32::from_be_bytes(*modified_ns),
            inode: u128::from_be_bytes(*inode),
            name: name.to_vec(),
            target: target[1..].to_vec(),
        })
    }

    fn name(&self) -> &OsStr {
        OsStr::from_bytes(&self.name)
    }
}

/// Derived from the key of the artifact store.
struct Keys {
    cipher: ChunkKey,
    naming: [u8; 32],
}

impl Keys {
    fn load(data_dir: &Path) -> io::Result<Self> {
        let keys = NodeKeys::open(&crate::artifacts_key(data_dir), true).map_err(io::Error::other)?;
        let derive = |label: &[u8]| ContentDigest::of(&[label, &keys.newest()[..]].concat()).0;
        Ok(Self {
            cipher: ChunkKey(derive(b"causeway volume backup key")),
            naming: derive(b"causeway volume backup name"),
        })
    }

    /// The key of a chunk among the shared files. It reveals nothing about the content.
    fn name_of(&self, chunk: &[u8]) -> ContentDigest {
        ContentDigest::of(&[self.naming, ContentDigest::of(chunk).0].concat())
    }
}

fn folder_of(data_dir: &Path, id: TaskId) -> PathBuf {
    data_dir.join(VOLUMES_FOLDER).join(id.to_string())
}

/// The backend writes `size` last, and deletes it first.
fn is_volume(folder: &Path) -> bool {
    folder.join("size").is_file() && folder.join("files").is_dir()
}

/// The volumes on the node's machine.
pub(crate) fn list(data_dir: &Path) -> Result<Vec<TaskId>, BackupError> {
    let folder = data_dir.join(VOLUMES_FOLDER);
    let entries = match folder.read_dir() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(at(&folder))?,
    };

    let mut ids: Vec<TaskId> = entries.iter().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    ids.retain(|id| is_volume(&folder_of(data_dir, *id)));
    ids.sort();
    Ok(ids)
}

/// Estimates a volume's size in a backup.
pub(crate) fn measure(data_dir: &Path, id: TaskId) -> u64 {
    adapter_files::volume::used_bytes(&folder_of(data_dir, id).join("files"), || true).unwrap_or(0)
}
