//! Checks the local copy of an artifact by reading all of it.

use crate::objects::{ChunkLost, THREADS};
use crate::store::ArtifactStore;
use adapter_files::store::{Hasher, for_each};
use cpi::ids::ContentDigest;
use node_storage::encrypted::cipher::PIECE_BYTES;
use node_storage::encrypted::content::Source;
use std::io;

type Pace<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

impl ArtifactStore {
    /// Whether the artifact is stored and intact. If it is damaged, it counts as absent until a fetch or an upload has
    /// replaced the damaged chunks. Blocking.
    ///
    /// # Errors
    /// It cannot be checked now, as when the storage engine is down.
    #[doc(hidden)]
    pub fn verify(&self, digest: &ContentDigest) -> io::Result<bool> {
        self.verify_paced(digest, &mut |_| Ok(()))
    }

    /// Like [`Self::verify`], and calls `pace` with the length of each read. That may sleep, or fail to end the check.
    #[doc(hidden)]
    pub fn verify_paced(&self, digest: &ContentDigest, pace: Pace<'_>) -> io::Result<bool> {
        // A slow reader would keep the space of a deleted artifact for hours.
        let mut while_stored = |bytes: u64| -> io::Result<()> {
            self.find(digest).ok_or(io::ErrorKind::NotFound)?;
            pace(bytes)
        };

        match self.read_through(digest, &mut while_stored) {
            Ok(()) => Ok(self.has(digest)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error)
                if error.kind() == io::ErrorKind::InvalidData || error.raw_os_error() == Some(nix::libc::EIO) =>
            {
                tracing::warn!(%digest, %error, "an artifact is damaged");
                self.altered().insert(*digest);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Lost chunks are recorded and skipped, so that one fetch can replace them all.
    fn read_through(&self, digest: &ContentDigest, pace: Pace<'_>) -> io::Result<()> {
        let Some(view) = self.view(digest)? else {
            let source = self.source(digest)?.ok_or(io::ErrorKind::NotFound)?;
            if digest_of(&source, pace)? != *digest {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "its content does not match its digest"));
            }
            return Ok(());
        };

        // The layout may have come from memory.
        digest_of(&self.open_layout(digest)?, pace)?;

        let threads = if self.objects().engine.get().is_some() { THREADS } else { 1 };
        for rows in view.layout.table.rows.chunks(threads) {
            for_each(rows, threads, &|(chunk, id)| match self.objects().read(*id, chunk) {
                // Whatever its kind, this is no fault of the layout.
                Err(error) if !ChunkLost::is_cause_of(&error) => Err(io::Error::other(error)),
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
