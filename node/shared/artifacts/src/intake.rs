//! Adds artifacts to the store from a stream, memory or a file, enforcing size and free-space limits.

use crate::draft::Stored;
use crate::error::PutError;
use crate::layout::{Layout, Summary};
use crate::objects::{Hold, THREADS, if_found, remove_file, sync_path};
use crate::room::Promise;
use crate::store::{ArtifactStore, length_of};
use adapter_files::chunks::{CHUNKED_BYTES_MIN, ChunkList};
use adapter_files::store::{Chunk, ChunkSink, Cutter, Hasher};
use bytes::Bytes;
use cpi::ids::ContentDigest;
use futures::{Stream, StreamExt as _};
use node_telemetry::spawn::spawn_blocking;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The name under which a stream is stored.
#[derive(Debug, Clone, Copy)]
pub enum StreamName {
    /// Its SHA-256, which must be this one if one is given.
    Sha256(Option<ContentDigest>),
    /// Its list name, which other nodes check without hashing it as a whole. Below 8 MiB, its SHA-256.
    Listed,
}

impl ArtifactStore {
    /// Stores a stream of at most `bytes_max` bytes. If `expected` is given, the content digest must match it.
    ///
    /// # Errors
    /// On [`PutError`], no partial data remains.
    pub async fn put<S, E>(
        &self,
        content: S,
        expected: Option<ContentDigest>,
        bytes_max: u64,
    ) -> Result<Stored, PutError>
    where
        S: Stream<Item = Result<Bytes, E>> + Unpin + Send,
        E: Into<io::Error>,
    {
        self.put_as(&mut content.map(|piece| piece.map_err(Into::into)), StreamName::Sha256(expected), bytes_max).await
    }

    pub(crate) async fn put_as(
        &self,
        content: &mut (dyn Stream<Item = io::Result<Bytes>> + Unpin + Send),
        name: StreamName,
        bytes_max: u64,
    ) -> Result<Stored, PutError> {
        // The channel is bounded, so a slow disk applies backpressure to the sender.
        let (chunks, mut received) = tokio::sync::mpsc::channel::<Bytes>(8);
        let store = self.clone();
        let writer = spawn_blocking(move || {
            let mut draft = Intake::new(&store, store.promise_as_needed())?;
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
                    broken = Some(PutError::Source(error));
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
        let finished = spawn_blocking(move || draft.finish(name));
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
        if self.touch_verified(&expected) {
            // The digest comes from a backend or a runner. Verify it, or a run could claim any stored content.
            let (mut hash, mut size_bytes) = (Hasher::default(), 0);
            each_chunk(&mut file, |chunk| {
                hash.update(chunk);
                size_bytes += chunk.len() as u64;
                Ok(())
            })?;
            let found = hash.finish();
            if found != expected {
                return Err(PutError::Mismatch { found, expected });
            }
            self.await_standby(&expected).map_err(PutError::Disk)?;
            return Ok(Stored { digest: expected, size_bytes });
        }
        let bytes = file.metadata().map_err(PutError::Source)?.len();
        let object_bytes_max = self.inner.object_bytes_max.load(Ordering::Relaxed);
        if bytes > object_bytes_max {
            return Err(PutError::TooLarge { bytes_max: object_bytes_max });
        }
        self.admit(None, expected, bytes, 0)?;
        let left = self.total_bytes_max().saturating_sub(self.totals().1).max(bytes);
        let mut draft = Intake::new(self, self.promise(bytes).map_err(PutError::no_space)?)?;
        each_chunk(&mut file, |chunk| draft.write(chunk, object_bytes_max.min(left)))?;
        draft.finish(StreamName::Sha256(Some(expected)))
    }

    /// Stores all of `content`, enforcing the store's size limits. Blocking.
    pub fn put_reader(&self, content: &mut dyn Read) -> Result<Stored, PutError> {
        let mut intake = Intake::new(self, self.promise_as_needed())?;
        each_chunk(content, |bytes| {
            intake.write(bytes, self.object_bytes_max())?;
            self.check_limit(intake.size_bytes)
        })?;
        intake.finish(StreamName::Sha256(None))
    }

    /// Blocks until the region's standby, if there is one, has the artifact too.
    pub(super) fn await_standby(&self, digest: &ContentDigest) -> io::Result<()> {
        self.find(digest).map_or(Ok(()), |path| adapter_files::mirror::flush(&path))
    }

    /// Moves a verified file to its final path, in place of whatever the artifact had, and waits for the standby. `from`
    /// must be in `partial/` and already synced. With a `summary`, it is a layout.
    pub(super) fn name(&self, from: &Path, digest: &ContentDigest, summary: Option<Arc<Summary>>) -> io::Result<()> {
        let (to, size_bytes) = match &summary {
            Some(summary) => (self.layout_path(digest), summary.size_bytes),
            None => (self.path(digest), length_of(&self.path(digest), &from.metadata()?)),
        };
        let folder = to.parent().expect("an artifact's path has a parent folder");
        if !folder.is_dir() {
            std::fs::create_dir_all(folder)?;
            sync_path(&self.root().join("sha256"))?;
        }
        // The collector compares this with the node's time, which the kernel's clock may differ from.
        File::open(from)?.set_modified(node_api::time::system_time())?;
        std::fs::set_permissions(from, std::fs::Permissions::from_mode(0o400))?;

        // Under the lock, only the first of two concurrent writers counts the artifact, and the collector cannot delete
        // the new file based on the old one's age.
        let mut pins = self.pins();
        pins.cached.remove(digest);
        let previous = self.find(digest);
        std::fs::rename(from, &to)?;
        // The previous layout keeps its objects until this one is durable.
        let replaced = self.catalog().replace(digest, summary);
        let was_altered = self.altered().remove(digest);
        if previous.is_none() {
            self.inner.count.fetch_add(1, Ordering::Relaxed);
            self.inner.bytes.fetch_add(size_bytes, Ordering::Relaxed);
        }
        drop(pins);

        // A backup may have the previous layout.
        if let Some(replaced) = &replaced {
            self.objects().keep_waiting(&replaced.hold);
        }
        if was_altered || replaced.is_some() {
            self.note_damage();
        }

        self.note_refusal(None, *digest, None);
        sync_path(folder)?;
        adapter_files::mirror::flush(&to)?;

        if let Some(previous) = previous.filter(|previous| *previous != to) {
            // The blocks are freed when the file is closed, after the lock is released.
            let _open = if_found(File::open(&previous))?;
            let pins = self.pins();
            if self.find(digest).as_ref() != Some(&previous) {
                remove_file(&previous)?;
            }
            drop(pins);
            sync_path(folder)?;
        }
        Ok(())
    }
}

/// Content of unknown length. It is stored whole if it turns out to be small, and in chunks otherwise.
struct Intake {
    sink: ObjectSink,
    size_bytes: u64,
    /// All of it, while it is small.
    start: Vec<u8>,
    cutter: Cutter,
    hasher: Hasher,
}

struct ObjectSink {
    store: ArtifactStore,
    hold: Hold,
    space: Promise,
}

impl ChunkSink for ObjectSink {
    fn put(&self, chunk: &Chunk, bytes: &[u8]) -> io::Result<()> {
        self.store.objects().write(chunk, bytes, &self.hold, &self.space).map(drop)
    }
}

impl Intake {
    fn new(store: &ArtifactStore, space: Promise) -> Result<Self, PutError> {
        store.check_space()?;
        let threads = if store.objects().active_engine().is_some() { THREADS } else { 2 };
        Ok(Self {
            sink: ObjectSink { store: store.clone(), hold: store.objects().hold(), space },
            size_bytes: 0,
            start: Vec::new(),
            cutter: Cutter::new(threads),
            hasher: Hasher::default(),
        })
    }

    /// Appends `bytes`, up to a total of `bytes_max`.
    fn write(&mut self, bytes: &[u8], bytes_max: u64) -> Result<(), PutError> {
        self.size_bytes += bytes.len() as u64;
        if self.size_bytes > bytes_max {
            return Err(PutError::TooLarge { bytes_max });
        }
        if self.size_bytes < CHUNKED_BYTES_MIN {
            self.start.extend_from_slice(bytes);
            return Ok(());
        }

        let start = std::mem::take(&mut self.start);
        for part in [start.as_slice(), bytes] {
            self.hasher.update(part);
            self.cutter.write(part, &self.sink).map_err(PutError::disk)?;
        }
        Ok(())
    }

    fn finish(self, name: StreamName) -> Result<Stored, PutError> {
        let expected = match name {
            StreamName::Sha256(expected) => expected,
            StreamName::Listed => None,
        };
        let store = &self.sink.store;
        if self.size_bytes < CHUNKED_BYTES_MIN {
            drop(self.sink.space);
            store.check_space_for(self.size_bytes)?;
            return store.put_whole(&self.start, expected);
        }

        let found = self.hasher.finish();
        if let Some(expected) = expected.filter(|expected| *expected != found) {
            return Err(PutError::Mismatch { found, expected });
        }

        let chunks = self.cutter.finish(&self.sink).map_err(PutError::disk)?;
        let rows = chunks.iter().map(|chunk| (*chunk, store.objects().keys.shared_id(chunk))).collect();
        let list = ChunkList::of(&chunks);
        let (digest, layout) = match name {
            StreamName::Sha256(_) => (found, Layout::file(rows)),
            StreamName::Listed => (list.name(found), Layout::listed(found, rows)),
        };

        let stored = store.add_layout(digest, &layout).map_err(PutError::disk)?;
        store.save_list(&digest, &list);
        Ok(stored)
    }
}

/// Passes the rest of `file` to `take` in chunks.
fn each_chunk(file: &mut dyn Read, mut take: impl FnMut(&[u8]) -> Result<(), PutError>) -> Result<(), PutError> {
    let mut chunk = vec![0; 256 << 10];
    loop {
        match file.read(&mut chunk).map_err(PutError::Source)? {
            0 => return Ok(()),
            count => take(&chunk[..count])?,
        }
    }
}
