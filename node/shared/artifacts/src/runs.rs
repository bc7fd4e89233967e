//! The store as one run sees it. A run learns of, reuses and reads only the chunks that it has sent, and those of the
//! artifacts that were shared with it.

use crate::draft::Stored;
use crate::layout::{Folder, Form, Layout};
use crate::objects::{Hold, ObjectId, Objects, Salt};
use crate::pins::PinOwner;
use crate::room::Promise;
use crate::store::ArtifactStore;
use adapter_contract::contract::RunKey;
use adapter_contract::sync::lock;
use adapter_files::chunks::CHUNKED_BYTES_MIN;
use adapter_files::store::{Chunk, ChunkKey, ChunkSink, ChunkSource, Direct, FolderManifest, Naming, RunStore};
use cpi::ids::ContentDigest;
use node_api::time::system_time;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

/// A chunk that is not committed is given up this long after the run last named it.
const UNCOMMITTED_MAX: Duration = Duration::from_secs(24 * 3600);
/// A missing chunk loses its reserved space after this long, and a run without a pin its session.
const IDLE_MAX: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(crate) struct Sessions(Mutex<BTreeMap<RunKey, Arc<Mutex<Session>>>>);

impl std::fmt::Debug for Sessions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sessions")
    }
}

struct Session {
    /// The chunks that the run is entitled to. Their objects may have been deleted.
    known: HashMap<Chunk, ObjectId>,
    /// The objects in `hold`, each with the time when the run last named it.
    uncommitted: HashMap<ObjectId, SystemTime>,
    hold: Hold,
    /// Missing chunks, with their space and the time when they were offered.
    awaited: HashMap<Chunk, (Arc<Promise>, SystemTime)>,
    committed: BTreeSet<ContentDigest>,
    used: SystemTime,
}

impl Session {
    fn keep(&mut self, id: ObjectId, chunk: &Chunk) {
        self.hold.add(id, chunk.size_bytes);
        self.uncommitted.insert(id, self.used);
    }

    /// Keeps the object of `chunk`, if the run has one.
    fn reuse(&mut self, objects: &Objects, chunk: &Chunk) -> Option<ObjectId> {
        let id = *self.known.get(chunk)?;
        self.keep(id, chunk);
        objects.has(id, chunk).then_some(id)
    }

    fn received(&mut self, id: ObjectId, chunk: &Chunk) {
        self.keep(id, chunk);
        self.known.insert(*chunk, id);
        self.awaited.remove(chunk);
    }

    fn release(&mut self, id: ObjectId) {
        self.uncommitted.remove(&id);
        self.hold.remove(id);
    }

    /// Gives up the remains of saves that were never completed, and forgets what was deleted.
    fn expire(&mut self, store: &ArtifactStore, now: SystemTime) {
        self.awaited.retain(|_, (_, offered)| *offered + IDLE_MAX >= now);
        for (id, _) in self.uncommitted.extract_if(|_, named| *named + UNCOMMITTED_MAX < now) {
            self.hold.remove(id);
        }

        self.known.retain(|_, id| store.objects().is_indexed(*id));
        self.committed.retain(|digest| store.find(digest).is_some());
    }
}

impl ArtifactStore {
    /// The store for the ranks of one run. All handles of a run share their state, until the run is unpinned.
    pub fn run_store(&self, key: RunKey) -> Arc<dyn RunStore> {
        Arc::new(RunChunks { store: self.clone(), key, salt: self.objects().keys.salt_of(key) })
    }

    /// Lets a run read and reuse the chunks of an artifact until the node restarts. Returns the manifest if it is a
    /// folder. The caller has checked the run's right to it. Blocking.
    pub fn share_with_run(&self, key: RunKey, digest: &ContentDigest) -> io::Result<Option<Arc<FolderManifest>>> {
        let Some(view) = self.view(digest)? else { return Ok(None) };
        let session = self.session(key);
        lock(&session).known.extend(view.layout.table.rows.iter().copied());
        Ok(view.layout.manifest.clone())
    }

    fn session(&self, key: RunKey) -> Arc<Mutex<Session>> {
        let sessions = &self.inner.runs.0;
        let found = lock(sessions).get(&key).cloned();
        let session = found.unwrap_or_else(|| {
            let resumed = Arc::new(Mutex::new(self.resume_session(key)));
            Arc::clone(lock(sessions).entry(key).or_insert(resumed))
        });
        lock(&session).used = system_time();
        session
    }

    /// A session that knows the folders which the run saved before a restart of the node.
    fn resume_session(&self, key: RunKey) -> Session {
        let own_salt = self.objects().keys.salt_of(key);
        let is_own = |digest: &ContentDigest| {
            self.catalog().get(digest).is_some_and(|it| matches!(it.form, Form::Folder(_, salt) if salt == own_salt))
        };
        let pinned: Vec<_> = self.pins().of_task(key.task).flat_map(|pin| pin.into_owned().digests).collect();
        let committed: BTreeSet<ContentDigest> = pinned.into_iter().filter(is_own).collect();

        let tables = committed.iter().filter_map(|digest| self.read_table(digest).ok());
        Session {
            known: tables.flat_map(|table| table.rows).collect(),
            uncommitted: HashMap::new(),
            hold: self.objects().hold(),
            awaited: HashMap::new(),
            committed,
            used: system_time(),
        }
    }

    /// Frees what a run has not committed. Blocking.
    pub(crate) fn end_session(&self, key: RunKey) {
        self.drop_parts(key);
        let session = lock(&self.inner.runs.0).remove(&key);
        if let Some(session) = session {
            drop(session);
            self.objects().purge();
        }
    }

    /// Also ends the sessions that a late call has opened after their run's end. Blocking.
    pub(crate) fn expire_sessions(&self, now: SystemTime) {
        let sessions = lock(&self.inner.runs.0).clone();
        for (key, session) in sessions {
            lock(&session).expire(self, now);
            let is_idle = lock(&session).used + IDLE_MAX < now;
            if is_idle && self.pins().get(&PinOwner::Run(key)).is_none() {
                self.end_session(key);
            }
        }
    }
}

struct RunChunks {
    store: ArtifactStore,
    key: RunKey,
    salt: Salt,
}

impl std::fmt::Debug for RunChunks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RunChunks").field("key", &self.key).finish_non_exhaustive()
    }
}

fn absent(chunk: &Chunk) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("the store has no chunk {} of this run", chunk.digest))
}

fn validate(chunks: &[Chunk]) -> io::Result<()> {
    if chunks.iter().all(Chunk::is_valid) {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::InvalidInput, "a chunk is empty or longer than 4 MiB"))
}

impl RunChunks {
    fn with_session<T>(&self, work: impl FnOnce(&mut Session) -> T) -> T {
        let session = self.store.session(self.key);
        work(&mut lock(&session))
    }

    fn id_of(&self, chunk: &Chunk) -> Option<ObjectId> {
        self.with_session(|session| session.known.get(chunk).copied())
    }

    /// Adds the objects of an artifact's chunks to `hold`. The store's limits were checked before they were sent.
    fn prepare(&self, chunks: &[Chunk], hold: &Hold) -> io::Result<Vec<(Chunk, ObjectId)>> {
        self.with_session(|session| {
            let mut rows = Vec::with_capacity(chunks.len());
            for chunk in chunks {
                let id = session.reuse(self.store.objects(), chunk).ok_or_else(|| absent(chunk))?;
                hold.add(id, chunk.size_bytes);
                rows.push((*chunk, id));
            }
            Ok(rows)
        })
    }

    /// Leaves the objects to the artifact. If that was stored before in another form, the session keeps them.
    fn committed(&self, stored: Stored) -> (ContentDigest, u64) {
        let rows = self.store.read_table(&stored.digest).map(|table| table.rows).unwrap_or_default();
        self.with_session(|session| {
            session.committed.insert(stored.digest);
            rows.into_iter().for_each(|(_, id)| session.release(id));
        });
        (stored.digest, stored.size_bytes)
    }
}

impl ChunkSink for RunChunks {
    fn put(&self, chunk: &Chunk, bytes: &[u8]) -> io::Result<()> {
        self.put_owned(chunk, adapter_files::buffers::copy_of(bytes))
    }
}

impl ChunkSource for RunChunks {
    fn get(&self, chunk: &Chunk) -> io::Result<Vec<u8>> {
        let objects = self.store.objects();
        let id = self.id_of(chunk).filter(|id| objects.is_indexed(*id)).ok_or_else(|| absent(chunk))?;

        let hold = objects.hold();
        hold.add(id, chunk.size_bytes);
        objects.read(id, chunk)
    }
}

impl RunStore for RunChunks {
    fn put_owned(&self, chunk: &Chunk, bytes: Vec<u8>) -> io::Result<()> {
        validate(&[*chunk])?;
        chunk.verify(&bytes)?;

        let space = match self.with_session(|session| session.awaited.get(chunk).cloned()) {
            Some((space, _)) => space,
            None => Arc::new(self.store.promise_as_needed()),
        };
        let hold = self.store.objects().hold();
        let id = self.store.objects().write_consuming(chunk, bytes.into(), &hold, &space)?;
        self.with_session(|session| session.received(id, chunk));
        Ok(())
    }

    fn offer(&self, chunks: &[Chunk]) -> io::Result<Vec<Chunk>> {
        validate(chunks)?;
        let objects = self.store.objects();

        self.with_session(|session| {
            let mut listed = HashSet::new();
            let distinct = chunks.iter().copied().filter(|chunk| listed.insert(*chunk));
            let missing: Vec<Chunk> = distinct.filter(|chunk| session.reuse(objects, chunk).is_none()).collect();

            let unreserved = missing.iter().filter(|chunk| !session.awaited.contains_key(*chunk));
            let bytes = unreserved.map(|chunk| chunk.size_bytes).sum();
            let space = Arc::new(self.store.promise(bytes)?);
            for chunk in &missing {
                session.awaited.entry(*chunk).or_insert_with(|| (Arc::clone(&space), session.used));
            }
            Ok(missing)
        })
    }

    fn upload_addresses(&self, chunks: &[Chunk]) -> io::Result<Vec<Option<Direct>>> {
        validate(chunks)?;
        let objects = self.store.objects();
        let address = |chunk: &Chunk| {
            objects.active_engine()?;
            let id = objects.keys.private_id(self.salt, chunk);
            self.with_session(|session| session.keep(id, chunk));
            objects.upload_address(id, chunk)
        };
        Ok(chunks.iter().map(address).collect())
    }

    fn confirm(&self, chunks: &[Chunk]) -> io::Result<()> {
        let objects = self.store.objects();
        self.with_session(|session| {
            for chunk in chunks {
                let id = objects.keys.private_id(self.salt, chunk);
                if session.uncommitted.contains_key(&id) {
                    objects.confirm(id);
                    session.received(id, chunk);
                } else if session.reuse(objects, chunk).is_none() {
                    // It was not held all the time, and may have been deleted.
                    return Err(absent(chunk));
                }
            }
            Ok(())
        })
    }

    fn download_addresses(&self, chunks: &[Chunk]) -> io::Result<Vec<Option<Direct>>> {
        Ok(chunks.iter().map(|chunk| self.store.objects().download_address(self.id_of(chunk)?)).collect())
    }

    fn get_object(&self, chunk: &Chunk) -> Option<(Vec<u8>, ChunkKey)> {
        self.store.objects().read_encrypted(self.id_of(chunk)?, chunk)
    }

    fn commit_folder(&self, manifest: &FolderManifest, naming: Naming) -> io::Result<(ContentDigest, u64)> {
        let hold = self.store.objects().hold();
        let rows = self.prepare(&manifest.chunks(), &hold)?;

        // A small artifact travels whole, and is verified by its SHA-256. Its archive must then have all that is restored.
        let is_small = manifest.archive_bytes() < CHUNKED_BYTES_MIN;
        let manifest = if naming == Naming::Manifest && is_small {
            manifest.with_attributes_in_headers()?
        } else {
            manifest.clone()
        };
        let folder = Folder { salt: self.salt, manifest: Arc::new(manifest) };

        let stored = if naming == Naming::Manifest && !is_small {
            self.store.add_layout(folder.digest(), &Layout::folder(&folder, Naming::Manifest, rows))?
        } else {
            self.store.add_by_content(&Layout::folder(&folder, Naming::Content, rows))?
        };
        Ok(self.committed(stored))
    }

    fn commit_file(&self, chunks: &[Chunk]) -> io::Result<(ContentDigest, u64)> {
        validate(chunks)?;
        let hold = self.store.objects().hold();
        let rows = self.prepare(chunks, &hold)?;
        Ok(self.committed(self.store.add_by_content(&Layout::file(rows))?))
    }

    fn has_committed(&self, digest: &ContentDigest) -> bool {
        self.with_session(|session| session.committed.contains(digest)) && self.store.has(digest)
    }

    fn discard(&self, chunks: &[Chunk]) {
        self.with_session(|session| {
            for chunk in chunks {
                session.awaited.remove(chunk);
                session.release(self.store.objects().keys.private_id(self.salt, chunk));
                if let Some(id) = session.known.get(chunk).copied() {
                    session.release(id);
                }
            }
        });
        self.store.objects().purge();
    }
}
