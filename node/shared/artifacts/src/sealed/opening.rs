//! Takes the artifacts of a copy back into the store. Each is verified against its name, because the region that made
//! the copy may be another one.

use super::index::{Body, Frame, INDEX_BYTES_MAX, Index};
use super::invalid;
use super::sealing::SealedPart;
use crate::objects::{Hold, ObjectId};
use crate::store::ArtifactStore;
use adapter_files::sealed::SealKey;
use adapter_files::store::Chunk;
use cpi::ids::ContentDigest;
use node_storage::encrypted::content::Source;
use node_telemetry::spawn::spawn_blocking;
use std::io;

/// Why a copy was not opened.
#[derive(Debug, thiserror::Error)]
pub enum UnsealError<E> {
    #[error("failed to fetch a part of the encrypted copy")]
    Fetch(E),
    #[error("failed to open the encrypted copy: {0}")]
    Open(#[from] io::Error),
}

struct Unsealer {
    store: ArtifactStore,
    key: SealKey,
    index: Index,
    /// For each artifact of the index, whether the store lacked it.
    is_missing: Vec<bool>,
    /// The chunks of an artifact that continues in the next part.
    rows: Vec<(Chunk, ObjectId)>,
    hold: Hold,
}

impl ArtifactStore {
    /// Stores those artifacts of a copy that are missing or damaged here.
    ///
    /// It calls `fetch` for each of `parts` that has any, and deletes the part once it is read. Before that, it calls
    /// `pin` with the names of all artifacts.
    pub async fn unseal<E, F: Future<Output = Result<(), E>>>(
        &self,
        key: SealKey,
        parts: &[SealedPart],
        pin: impl FnOnce(&Self, Vec<ContentDigest>) -> io::Result<()> + Send + 'static,
        fetch: impl Fn(SealedPart) -> F,
    ) -> Result<(), UnsealError<E>> {
        let (&first, others) = parts.split_first().ok_or_else(|| invalid("the copy has no index"))?;
        if first.size_bytes > INDEX_BYTES_MAX {
            return Err(invalid("the index of the copy is too long").into());
        }
        fetch(first).await.map_err(UnsealError::Fetch)?;

        let store = self.clone();
        let mut unsealer = blocking(move || Unsealer::begin(store, key, first, pin)).await?;
        let frames = unsealer.index.parts();
        if frames.len() != others.len() {
            return Err(invalid("the index describes another number of parts").into());
        }

        for (&part, mut frames) in others.iter().zip(frames) {
            frames.retain(|frame| unsealer.is_missing[frame.artifact]);
            if !frames.is_empty() {
                fetch(part).await.map_err(UnsealError::Fetch)?;
                unsealer = blocking(move || unsealer.open_part(part, &frames).map(|()| unsealer)).await?;
            }
        }
        Ok(())
    }

    /// Calls `read` with a fetched part, and deletes it.
    fn consume<T>(&self, part: SealedPart, read: impl FnOnce(&Source) -> io::Result<T>) -> io::Result<T> {
        let source = self.source(&part.digest)?.ok_or(io::ErrorKind::NotFound)?;
        let result = read(&source);
        drop(source);

        self.purging().remove_unpinned(self.pins(), &part.digest)?;
        result
    }
}

async fn blocking<T: Send + 'static>(step: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(step).await?
}

impl Unsealer {
    fn begin(
        store: ArtifactStore,
        key: SealKey,
        first: SealedPart,
        pin: impl FnOnce(&ArtifactStore, Vec<ContentDigest>) -> io::Result<()>,
    ) -> io::Result<Self> {
        let frame = store.consume(first, |source| source.read_range(0, source.size_bytes()))?;
        let index = Index::decode(&key.decrypt(frame.into())?)?;
        pin(&store, index.artifacts.iter().map(|(digest, _)| *digest).collect())?;

        let is_missing = index.artifacts.iter().map(|(digest, _)| !store.has(digest)).collect();
        let mut unsealer = Self { hold: store.objects().hold(), store, key, index, is_missing, rows: Vec::new() };

        // A folder without bytes has no frame.
        for artifact in 0..unsealer.index.artifacts.len() {
            unsealer.store_if_complete(artifact)?;
        }
        Ok(unsealer)
    }

    fn open_part(&mut self, part: SealedPart, frames: &[Frame]) -> io::Result<()> {
        let store = self.store.clone();
        let space = store.promise_as_needed();

        store.consume(part, |source| {
            for frame in frames {
                let content = self.key.decrypt(source.read_range(frame.offset, frame.size_bytes())?.into())?;
                if let (digest, Body::Whole { .. }) = &self.index.artifacts[frame.artifact] {
                    store.put_whole(&content, Some(*digest)).map_err(io::Error::other)?;
                    continue;
                }

                frame.chunk.verify(&content)?;
                self.rows.push((frame.chunk, store.objects().write(&frame.chunk, &content, &self.hold, &space)?));
                self.store_if_complete(frame.artifact)?;
            }
            Ok(())
        })
    }

    fn store_if_complete(&mut self, artifact: usize) -> io::Result<()> {
        let (digest, Body::Chunked(layout)) = &self.index.artifacts[artifact] else { return Ok(()) };
        if self.rows.len() < layout.table.rows.len() {
            return Ok(());
        }

        let layout = layout.with_rows(std::mem::take(&mut self.rows));
        let stored = match layout.table.form.is_named_by_content() {
            true => self.store.add_by_content(&layout)?,
            false => self.store.add_layout(*digest, &layout)?,
        };

        self.hold = self.store.objects().hold();
        if stored.digest == *digest { Ok(()) } else { Err(invalid("an artifact of the copy does not match its name")) }
    }
}
