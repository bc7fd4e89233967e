//! Adds artifacts to the store from a stream, memory or a file, enforcing size and free-space limits.

use crate::draft::{Draft, Stored};
use crate::error::PutError;
use crate::store::{ArtifactStore, length_of};
use bytes::Bytes;
use cpi::ids::ContentDigest;
use futures::{Stream, StreamExt as _};
use node_telemetry::internal::spawn_blocking;
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::Ordering;

impl ArtifactStore {
    /// Stores a stream of at most `bytes_max` bytes. If `expected` is given, the content digest must match it.
    ///
    /// # Errors
    /// On [`PutError`], no partial data remains.
    pub async fn put<S, E>(
        &self,
        mut content: S,
        expected: Option<ContentDigest>,
        bytes_max: u64,
    ) -> Result<Stored, PutError>
    where
        S: Stream<Item = Result<Bytes, E>> + Unpin + Send,
        E: Into<io::Error>,
    {
        // The channel is bounded, so a slow disk applies backpressure to the sender.
        let (chunks, mut received) = tokio::sync::mpsc::channel::<Bytes>(8);
        let store = self.clone();
        let writer = spawn_blocking(move || {
            let mut draft = store.draft()?;
            while let Some(chunk) = received.blocking_recv() {
                draft.write(&chunk, bytes_max)?;
            }
            Ok::<_, PutError>(draft)
        });
        let mut broken = None;
        while let Some(chunk) = content.next().await {
            let chunk = match chunk {
                Ok(chunk) => chunk,
                Err(error) => {
                    broken = Some(PutError::Source(error.into()));
                    break;
                }
            };
            // A send fails if the writer has failed; its error is returned below.
            if chunks.send(chunk).await.is_err() {
                break;
            }
        }
        drop(chunks);
        let draft = writer.await.map_err(|error| PutError::Disk(io::Error::other(error)))??;
        if let Some(broken) = broken {
            return Err(broken);
        }
        let store = self.clone();
        let finished = spawn_blocking(move || draft.finish(&store, expected));
        finished.await.map_err(|error| PutError::Disk(io::Error::other(error)))?
    }

    /// Stores bytes that are in memory.
    pub async fn put_bytes(&self, bytes: Bytes) -> Result<Stored, PutError> {
        let length = bytes.len() as u64;
        self.put(futures::stream::iter([Ok::<_, io::Error>(bytes)]), None, length).await
    }

    /// Stores a file whose content digest must be `expected`, enforcing the store's size limits. Blocking.
    pub fn put_file(&self, path: &Path, expected: ContentDigest) -> Result<Stored, PutError> {
        let mut file = File::open(path).map_err(PutError::Source)?;
        // Restart the grace period of an existing copy, because the caller pins it only later.
        if self.touch(&expected) {
            // The digest comes from a backend or a runner. Verify it, or a run could claim any stored content.
            let (mut hash, mut size_bytes) = (Sha256::new(), 0);
            each_chunk(&mut file, |chunk| {
                hash.update(chunk);
                size_bytes += chunk.len() as u64;
                Ok(())
            })?;
            let found = ContentDigest(hash.finalize().into());
            if found != expected {
                return Err(PutError::Mismatch { found, expected });
            }
            self.await_standby(&expected)?;
            return Ok(Stored { digest: expected, size_bytes });
        }
        let bytes = file.metadata().map_err(PutError::Source)?.len();
        let object_bytes_max = self.inner.object_bytes_max.load(Ordering::Relaxed);
        if bytes > object_bytes_max {
            return Err(PutError::TooLarge { bytes_max: object_bytes_max });
        }
        self.admit(None, expected, bytes, 0)?;
        let left = self.total_bytes_max().saturating_sub(self.totals().1).max(bytes);
        let mut draft = self.draft()?;
        each_chunk(&mut file, |chunk| draft.write(chunk, object_bytes_max.min(left)))?;
        draft.finish(self, Some(expected))
    }

    /// Blocks until the region's standby, if there is one, has the artifact too.
    pub(super) fn await_standby(&self, digest: &ContentDigest) -> Result<(), PutError> {
        adapter_files::mirror::flush(&self.path(digest)).map_err(PutError::Disk)
    }

    fn draft(&self) -> Result<Draft, PutError> {
        self.check_space()?;
        let number = self.inner.drafts.fetch_add(1, Ordering::Relaxed);
        Draft::begin(self, self.root().join("partial").join(format!(".draft-{number}"))).map(Draft::with_list)
    }

    /// Moves a verified file to its final path. `from` must be in `partial/` and already synced.
    pub(super) fn name(&self, from: &Path, digest: &ContentDigest) -> io::Result<()> {
        let to = self.path(digest);
        let folder = to.parent().expect("an artifact's path has a parent folder");
        if !folder.is_dir() {
            std::fs::create_dir_all(folder)?;
            File::open(self.root().join("sha256"))?.sync_all()?;
        }
        std::fs::set_permissions(from, std::fs::Permissions::from_mode(0o400))?;
        // Under the lock, only the first of two concurrent writers counts the artifact, and the collector cannot delete
        // the new file based on the old one's age.
        let mut pins = self.pins();
        pins.cached.remove(digest);
        let (size, is_new) = (length_of(&to, &std::fs::metadata(from)?), !to.exists());
        std::fs::rename(from, &to)?;
        self.altered().remove(digest);
        if is_new {
            self.inner.count.fetch_add(1, Ordering::Relaxed);
            self.inner.bytes.fetch_add(size, Ordering::Relaxed);
        }
        drop(pins);
        self.note_refusal(None, *digest, None);
        File::open(folder)?.sync_all()
    }
}

/// Passes the rest of `file` to `take` in chunks.
fn each_chunk(file: &mut File, mut take: impl FnMut(&[u8]) -> Result<(), PutError>) -> Result<(), PutError> {
    let mut chunk = vec![0; 256 << 10];
    loop {
        match file.read(&mut chunk).map_err(PutError::Source)? {
            0 => return Ok(()),
            count => take(&chunk[..count])?,
        }
    }
}
