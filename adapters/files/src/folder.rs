//! Folders as inputs. The artifact of a folder input is either a [`Manifest`] that lists parts, or a single tar archive
//! of the folder's contents, such as an output of an earlier task.

mod digest_cache;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod digest_tests;
mod dvc;
mod hashing;
mod index;
mod manifest;
mod parts;
mod pattern;
mod reading;
mod rules;
mod scan;
#[cfg(test)]
mod tests;
mod version;
mod withheld;

pub use digest_cache::DigestCache;
pub use hashing::Hasher;
pub use hashing::{Hashing, digest_of};
pub use index::FileIndex;
pub(crate) use index::link_digest;
pub use manifest::{ArchivePart, FilePart, MANIFEST_BYTES_MAX, Manifest, ManifestError, PARTS_MAX};
pub use parts::{ArchiveChunks, Content, Entry, EntryKind, Part, SourceFile, split};
pub use pattern::{Pattern, Position, is_pattern, matches_path, split_pattern};
pub use scan::list_dataset;
pub use scan::{IGNORE_FILE, Listing, Scan, Selection, list, list_up_to, scan};

/// The folder of a checkpoint that has the run's outputs. It is no part of what the program saved.
pub const SAVED_OUTPUTS: &str = ".causeway-outputs";
