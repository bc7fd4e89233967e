//! Decrypted run inputs for backends: plain files in a private folder that exist from staging until the run has
//! started.

use crate::error::PutError;
use crate::pins::PinOwner;
use crate::plain::PlainCopies;
use crate::store::ArtifactStore;
use adapter_contract::contract::RunKey;
use adapter_files::folder::digest_of;
use cpi::ids::ContentDigest;
use node_storage::encrypted::cipher::PIECE_BYTES;
use std::collections::BTreeSet;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Smaller inputs are decrypted by one thread.
const TWO_THREADS_BYTES_MIN: u64 = 16 << 20;
/// An entry among the inputs of a run that is being staged.
const UNSUBMITTED: &str = ".unsubmitted";

impl ArtifactStore {
    fn inputs_of(&self, key: RunKey) -> PathBuf {
        self.root().join("inputs").join(folder_name(PinOwner::Run(key)))
    }

    /// Path of input `digest` for run `key`, valid after `lay_out`.
    pub fn input_path(&self, key: RunKey, digest: &ContentDigest) -> PathBuf {
        self.inputs_of(key).join(digest.hex())
    }

    /// Decrypts artifacts to plain files for run `key`, which must have pinned them. Blocking.
    ///
    /// The files are not synced. They are always written again here, and a job that requests them after a power cut
    /// verifies their digests.
    ///
    /// # Errors
    /// `PutError::Source` if an artifact is missing or corrupt.
    pub fn lay_out(&self, key: RunKey, digests: &[ContentDigest]) -> Result<(), PutError> {
        self.lay_out_from(key, digests, &PlainCopies::default(), &BTreeSet::new())
    }

    /// Like [`Self::lay_out`], and decrypts only what `copies` lacks. Those in `shared` may be links to the files of other
    /// runs, so they must only be read.
    pub fn lay_out_from(
        &self,
        key: RunKey,
        digests: &[ContentDigest],
        copies: &PlainCopies,
        shared: &BTreeSet<ContentDigest>,
    ) -> Result<(), PutError> {
        let folder = self.inputs_of(key);
        DirBuilder::new().recursive(true).mode(0o700).create(&folder).map_err(PutError::disk)?;
        let distinct: BTreeSet<&ContentDigest> = digests.iter().collect();
        let written = distinct.into_iter().try_for_each(|digest| {
            let path = folder.join(digest.hex());
            let is_shared = shared.contains(digest);
            if is_shared && self.inner.shared_inputs.link(digest, &path) {
                return Ok(());
            }

            self.lay_out_one(&folder, digest, copies)?;
            if is_shared {
                self.inner.shared_inputs.keep(self, *digest, &path);
            }
            Ok(())
        });

        // If the run was unpinned meanwhile, nothing else would remove these files.
        if written.is_err() || self.pins().get(&PinOwner::Run(key)).is_none() {
            self.clear_inputs(key).map_err(PutError::Disk)?;
        }
        written
    }

    fn lay_out_one(&self, folder: &Path, digest: &ContentDigest, copies: &PlainCopies) -> Result<(), PutError> {
        self.check_space()?;
        let content = self.source(digest).inspect_err(|error| self.note_failure(digest, error));
        let content = content.map_err(PutError::Source)?;
        let content = content.ok_or_else(|| PutError::Source(io::ErrorKind::NotFound.into()))?;
        let (draft, begun) = (folder.join(".draft"), copies.take(digest));
        let begun = begun.filter(|copy| std::fs::rename(&copy.path, &draft).is_ok());
        let lacking = begun.as_ref().map_or(content.size_bytes(), |copy| copy.start);
        let file = File::options().write(true).create(true).truncate(begun.is_none()).mode(0o600).open(&draft);
        let file = file.map_err(PutError::disk)?;
        let next = AtomicU64::new(0);
        let copy = || -> Result<(), PutError> {
            loop {
                let at = next.fetch_add(PIECE_BYTES, Ordering::Relaxed);
                if at >= lacking {
                    return Ok(());
                }
                let piece = content.read(at).inspect_err(|error| self.note_failure(digest, error));
                file.write_all_at(&piece.map_err(PutError::Source)?, at).map_err(PutError::disk)?;
            }
        };
        // One thread decrypts while the other writes.
        std::thread::scope(|scope| {
            let second = (lacking >= TWO_THREADS_BYTES_MIN).then(|| scope.spawn(copy));
            copy().and(second.map_or(Ok(()), |thread| thread.join().expect("copying does not panic")))
        })?;

        // Backends check an input by its SHA-256.
        let summary = self.catalog().get(digest).filter(|_| self.is_named_by_manifest(digest));
        if let Some(summary) = summary.filter(|summary| summary.archive_sha256.get().is_none()) {
            let (sha256, _) = File::open(&draft).and_then(digest_of).map_err(PutError::disk)?;
            summary.archive_sha256.get_or_init(|| sha256);
        }
        std::fs::rename(&draft, folder.join(digest.hex())).map_err(PutError::disk)
    }

    /// Marks a pinned run as not yet submitted to its backend, so that its staging can resume after a restart. Blocking.
    pub fn mark_unsubmitted(&self, key: RunKey) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(self.inputs_of(key).join(UNSUBMITTED))?;
        let is_pinned = self.pins().get(&PinOwner::Run(key)).is_some();
        if is_pinned { Ok(()) } else { self.clear_inputs(key) }
    }

    /// Durably removes the mark of [`Self::mark_unsubmitted`]. Call it before the run is submitted. Blocking.
    pub fn mark_submitted(&self, key: RunKey) -> io::Result<()> {
        remove(&self.inputs_of(key).join(UNSUBMITTED))?;
        File::open(self.inputs_of(key))?.sync_all()
    }

    /// Whether a run is known not to have been submitted.
    pub fn is_unsubmitted(&self, key: RunKey) -> bool {
        self.inputs_of(key).join(UNSUBMITTED).exists()
    }

    /// Removes the plain inputs of a run, if there are any. Blocking.
    pub fn clear_inputs(&self, key: RunKey) -> io::Result<()> {
        remove(&self.inputs_of(key))
    }

    /// Removes input folders of runs without a pin, which a crash during cleanup can leave behind.
    pub(super) fn clear_unclaimed_inputs(&self) -> io::Result<()> {
        let claimed = || -> BTreeSet<PathBuf> { self.pins().of_runs().map(|(key, _)| self.inputs_of(key)).collect() };
        let claimed_before = claimed();
        for entry in std::fs::read_dir(self.root().join("inputs"))? {
            let path = entry?.path();
            // The run may have been pinned since.
            if !claimed_before.contains(&path) && !claimed().contains(&path) {
                remove(&path)?;
            }
        }
        Ok(())
    }
}

fn folder_name(owner: PinOwner) -> String {
    owner.file_name().trim_end_matches(".json").to_owned()
}

/// Removes a folder; succeeds if it is already gone.
fn remove(folder: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
