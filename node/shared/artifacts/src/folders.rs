//! Reads the artifact of a folder input, which is either a manifest or a single tar archive.

use crate::reads;
use crate::store::ArtifactStore;
use adapter_files::folder::{ArchivePart, FileIndex, MANIFEST_BYTES_MAX, Manifest, ManifestError};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::FolderInput;
use std::io;

/// Why the parts of a folder input are not known.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// The artifact is not stored.
    #[error("it is not stored here")]
    Missing,
    /// The artifact cannot be read.
    #[error("failed to read it: {0}")]
    Read(#[from] io::Error),
    /// The manifest is invalid.
    #[error("{0}")]
    Manifest(#[from] ManifestError),
    /// The document states another size.
    #[error("its `size_bytes` is {stated}, but the folder and its parts have {found} bytes")]
    Size {
        /// In the document.
        stated: u64,
        /// According to the artifact.
        found: u64,
    },
}

impl FolderError {
    /// The reason to refuse a task, or fail a run, that has `folder` as an input.
    pub fn reason(&self, folder: &FolderInput) -> Reason {
        let code = match self {
            Self::Missing => ReasonCode::InputLost,
            Self::Read(error) => reads::reason(&reads::classify(error)).code,
            Self::Manifest(ManifestError::UnsafePath(_)) => ReasonCode::UnsafePath,
            Self::Manifest(ManifestError::Invalid(_)) | Self::Size { .. } => ReasonCode::InvalidTask,
        };
        Reason::new(code, format!("input {:?}: {self}", folder.path))
    }
}

impl ArtifactStore {
    /// Whether a folder input is a stored [`FileIndex`]. Blocking.
    pub fn is_file_index(&self, folder: &FolderInput) -> bool {
        let source = self.source(&folder.digest).ok().flatten();
        source.is_some_and(|source| source.read(0).is_ok_and(|head| FileIndex::is_index(&head)))
    }

    /// Returns the validated parts of a stored folder input. A tar archive is its own only part. The parts need not be
    /// stored, and together are no longer than the input's `size_bytes`. Blocking.
    pub fn folder_parts(&self, folder: &FolderInput) -> Result<Manifest, FolderError> {
        let source = self.source(&folder.digest).inspect_err(|error| self.note_failure(&folder.digest, error))?;
        let source = source.ok_or(FolderError::Missing)?;
        let read = |at: usize| source.read(at as u64).inspect_err(|error| self.note_failure(&folder.digest, error));
        let size_bytes = source.size_bytes();
        let mut bytes = read(0)?.to_vec();
        let (manifest, found) = if Manifest::is_manifest(&bytes[..bytes.len().min(512)]) {
            while (bytes.len() as u64) < size_bytes.min(MANIFEST_BYTES_MAX + 1) {
                let piece = read(bytes.len())?;
                bytes.extend_from_slice(&piece);
            }
            let manifest = Manifest::parse(&bytes)?;
            let found = manifest.parts_bytes().saturating_add(size_bytes);
            (manifest, found)
        } else {
            (Manifest::new(vec![ArchivePart { digest: folder.digest, size_bytes }], Vec::new()), size_bytes)
        };
        if found == folder.size_bytes {
            Ok(manifest)
        } else {
            Err(FolderError::Size { stated: folder.size_bytes, found })
        }
    }
}
