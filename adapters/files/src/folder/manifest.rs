//! The manifest of an uploaded folder: a JSON artifact that lists the folder's parts. docs/internals/folder-format.md specifies it.

use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The longest manifest.
pub const MANIFEST_BYTES_MAX: u64 = 4 << 20;
/// The most archives and files in one manifest.
pub const PARTS_MAX: usize = 4000;
/// The longest path of a file that is a part.
pub(super) const PATH_BYTES_MAX: usize = 700;
const VERSION: u32 = 1;
/// How every manifest begins, after white space is removed.
const MAGIC: &[u8] = b"{\"causeway_folder\"";

/// The parts of a folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The format's version. It is the first key, which distinguishes a manifest from a tar archive.
    causeway_folder: u32,
    /// Tar archives, unpacked in this order after the files are placed.
    #[serde(default)]
    pub archives: Vec<ArchivePart>,
    /// Files that are artifacts of their own.
    #[serde(default)]
    pub files: Vec<FilePart>,
}

/// A tar archive of some of a folder's entries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ArchivePart {
    /// The artifact.
    pub digest: ContentDigest,
    /// Its length.
    pub size_bytes: u64,
}

/// One large file of a folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FilePart {
    /// Relative path in the folder.
    pub path: String,
    /// The artifact.
    pub digest: ContentDigest,
    /// Its length.
    pub size_bytes: u64,
    /// Whether the file is executable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub executable: bool,
}

/// Why a manifest is refused.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// A file's path leaves the folder.
    #[error("the folder's manifest names {0:?}, which is not a relative path inside the folder")]
    UnsafePath(String),
    /// Anything else.
    #[error("the folder's manifest is invalid: {0}")]
    Invalid(String),
}

impl Manifest {
    /// A manifest of the current version.
    pub fn new(archives: Vec<ArchivePart>, files: Vec<FilePart>) -> Self {
        Self { causeway_folder: VERSION, archives, files }
    }

    /// Whether an artifact that begins with `head` (512 bytes, or all of it) is a manifest. Any other artifact that is
    /// used as a folder is a single tar archive.
    pub fn is_manifest(head: &[u8]) -> bool {
        // A tar header contains NUL, whatever its first file is called.
        !head.contains(&0) && head.iter().filter(|byte| !byte.is_ascii_whitespace()).take(MAGIC.len()).eq(MAGIC)
    }

    /// Parses and validates an untrusted manifest.
    pub fn parse(bytes: &[u8]) -> Result<Self, ManifestError> {
        let invalid = |why: String| Err(ManifestError::Invalid(why));
        if bytes.len() as u64 > MANIFEST_BYTES_MAX {
            return invalid(format!("it is longer than {MANIFEST_BYTES_MAX} bytes"));
        }
        let manifest: Self =
            serde_json::from_slice(bytes).map_err(|error| ManifestError::Invalid(error.to_string()))?;
        if manifest.causeway_folder != VERSION {
            return invalid(format!("its version is {}; this node reads {VERSION}", manifest.causeway_folder));
        }
        if manifest.archives.len() + manifest.files.len() > PARTS_MAX {
            return invalid(format!("it has more than {PARTS_MAX} parts"));
        }
        let mut paths = BTreeSet::new();
        for FilePart { path, .. } in &manifest.files {
            if path.contains('\0') || path.split('/').any(|name| matches!(name, "" | "." | "..")) {
                return Err(ManifestError::UnsafePath(path.chars().take(200).collect()));
            }
            if path.len() > PATH_BYTES_MAX {
                return invalid(format!("a path is longer than {PATH_BYTES_MAX} bytes"));
            }
            if !paths.insert(path.as_str()) {
                return invalid(format!("{path:?} is listed twice"));
            }
        }
        for path in &paths {
            if let Some(above) = path.match_indices('/').map(|(at, _)| &path[..at]).find(|up| paths.contains(up)) {
                return invalid(format!("{above:?} is both a file and a folder"));
            }
        }
        Ok(manifest)
    }

    /// The manifest as an artifact.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a manifest has only plain fields")
    }

    /// The digest and length of every part.
    pub fn parts(&self) -> impl Iterator<Item = (ContentDigest, u64)> + '_ {
        let archives = self.archives.iter().map(|part| (part.digest, part.size_bytes));
        archives.chain(self.files.iter().map(|part| (part.digest, part.size_bytes)))
    }

    /// The same folder with other names for its parts. Its encoding has the same length.
    #[must_use]
    pub fn renamed(mut self, name_of: &dyn Fn(ContentDigest) -> ContentDigest) -> Self {
        let archives = self.archives.iter_mut().map(|part| &mut part.digest);
        for digest in archives.chain(self.files.iter_mut().map(|part| &mut part.digest)) {
            *digest = name_of(*digest);
        }
        self
    }

    /// The total length of the parts.
    pub fn parts_bytes(&self) -> u64 {
        self.parts().map(|(_, size_bytes)| size_bytes).fold(0, u64::saturating_add)
    }
}
