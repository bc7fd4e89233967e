//! Checks the local copy of an artifact by reading all of it.

use crate::objects::{THREADS, is_chunk_lost};
use crate::store::ArtifactStore;
use adapter_files::sealed::is_encrypted_name;
use adapter_files::store::{Hasher, for_each};
use cpi::ids::ContentDigest;
use node_storage::encrypted::cipher::PIECE_BYTES;
use node_storage::encrypted::content::Source;
use std::io;
use std::time::{Duration, Instant};

/// Up to this much stored content is read before it stands in for content that is not sent.
pub(crate) const READ_FOR_REUSE_BYTES: u64 = 128 << 20;

type Pace<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

/// How much one request may read to verify what a client wants to reuse without sending it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadBudget {
    bytes: u64,
    until: Option<Instant>,
}

impl ReadBudget {
    /// For a client that is sending the bytes anyway.
    pub fn unlimited() -> Self {
        Self { bytes: u64::MAX, until: None }
    }
}

impl Default for ReadBudget {
    fn default() -> Self {
        Self { bytes: READ_FOR_REUSE_BYTES, until: Some(Instant::now() + Duration::from_secs(3)) }
    }
}

impl ArtifactStore {
    /// Like [`Self::touch`], for a caller that has the bytes and drops them only if the stored ones are intact.
    pub(crate) fn touch_verified(&self, digest: &ContentDigest) -> bool {
        self.touch(digest) && self.verify(digest).unwrap_or(false)
    }

    /// Whether the artifact can stand in for content that is not sent, as far as is known without reading it.
    pub(crate) fn is_reusable(&self, digest: &ContentDigest) -> bool {
        let objects = self.objects();
        if objects.engine.get().is_none() || self.catalog().get(digest).is_none() {
            return self.has(digest);
        }

        let rows = self.read_table(digest).map(|table| table.rows);
        self.has(digest) && rows.is_ok_and(|rows| rows.iter().all(|(chunk, id)| objects.can_read(*id, chunk)))
    }

    /// Like [`Self::is_reusable`], and reads the artifact too if `budget` allows. Blocking.
    pub(crate) fn verify_for_reuse(&self, digest: &ContentDigest, budget: &mut ReadBudget) -> bool {
        if !self.is_reusable(digest) {
            return false;
        }
        let Some(left) = budget.bytes.checked_sub(self.size(digest).unwrap_or(0)) else { return true };
        budget.bytes = left;

        let is_late = || budget.until.is_some_and(|until| Instant::now() > until);
        let mut pace = |_| if is_late() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) };
        is_late() || self.verify_paced(digest, &mut pace).unwrap_or_else(|_| is_late() && self.has(digest))
    }

    /// Whether the artifact is stored and intact. If it is damaged, it counts as absent until a fetch or an upload has
    /// replaced the damaged chunks. Blocking.
    ///
    /// # Errors
    /// It cannot be checked now, as when the storage engine is down.
    pub fn verify(&self, digest: &ContentDigest) -> io::Result<bool> {
        self.verify_paced(digest, &mut |_| Ok(()))
    }

    /// Like [`Self::verify`], and calls `pace` with the length of each read. That may sleep, or fail to end the check.
    pub fn verify_paced(&self, digest: &ContentDigest, pace: Pace<'_>) -> io::Result<bool> {
        // A slow reader would keep the space of a deleted artifact for hours.
        let mut while_stored = |bytes: u64| -> io::Result<()> {
            self.find(digest).ok_or(io::ErrorKind::NotFound)?;
            pace(bytes)
        };

        let verdict = match self.read_through(digest, &mut while_stored) {
            Ok(()) => {
                self.altered().remove(digest);
                Ok(self.has(digest))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error)
                if error.kind() == io::ErrorKind::InvalidData || error.raw_os_error() == Some(nix::libc::EIO) =>
            {
                tracing::warn!(%digest, %error, "an artifact is damaged");
                self.altered().insert(*digest);
                Ok(false)
            }
            Err(error) => Err(error),
        };

        self.note_damage();
        verdict
    }

    /// Lost chunks are recorded and skipped, so that one fetch can replace them all.
    fn read_through(&self, digest: &ContentDigest, pace: Pace<'_>) -> io::Result<()> {
        let Some(view) = self.view(digest)? else {
            let source = self.source(digest)?.ok_or(io::ErrorKind::NotFound)?;
            if digest_of(&source, pace)? != *digest && !is_encrypted_name(digest) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "its content does not match its digest"));
            }
            return Ok(());
        };

        // The layout may have come from memory.
        digest_of(&self.open_layout(digest)?, pace)?;

        let threads = if self.objects().engine.get().is_some() { THREADS } else { 1 };
        for rows in view.layout.table.rows.chunks(threads) {
            for_each(rows, threads, &|(chunk, id)| match self.objects().read(*id, chunk) {
                Err(error) if !is_chunk_lost(&error) => Err(error),
                _ => Ok(()),
            })?;
            pace(rows.iter().map(|(chunk, _)| chunk.size_bytes).sum())?;
        }
        Ok(())
    }
}

fn digest_of(source: &Source, pace: Pace<'_>) -> io::Result<ContentDigest> {
    let mut hasher = Hasher::default();
    for at in (0..source.size_bytes()).step_by(PIECE_BYTES as usize) {
        let piece = source.read(at)?;
        hasher.update(&piece);
        pace(piece.len() as u64)?;
    }
    Ok(hasher.finish())
}
