//! Stores an artifact chunk by chunk, in order, from received chunks and from those that other artifacts have. All
//! methods block. Discard an assembly after an error.

use super::hashing::BackgroundHasher;
use super::lists::Scope;
use super::partial::{JOURNAL, Journal};
use super::plan::{Place, Plan};
use crate::error::PutError;
use crate::fetch::TransferLock;
use crate::layout::{Layout, Name};
use crate::objects::{Loan, ObjectId, THREADS, is_chunk_lost};
use crate::plain::PlainCopy;
use crate::room::Promise;
use crate::sealed::UNSTATED;
use crate::store::ArtifactStore;
use crate::verify::READ_FOR_REUSE_BYTES;
use adapter_contract::sync::lock;
use adapter_files::buffers;
use adapter_files::chunks::{Chunk, ChunkList};
use adapter_files::store::{Naming, for_each};
use bytes::Bytes;
use cpi::ids::{ContentDigest, TaskId};
use std::borrow::Cow;
use std::io;
use std::sync::{Arc, Mutex, OnceLock};

/// Whose artifact is assembled.
pub(crate) struct Receiver<'a> {
    /// Names the journal. An owner has one for each artifact.
    pub owner: String,
    /// A journal is resumed only with the same value.
    pub behalf: u64,
    /// Chunks are reused from the artifacts of this scope and this task.
    pub scope: Option<Scope>,
    pub task: Option<TaskId>,
    /// Which of those the sender is entitled to.
    pub may_reuse: &'a dyn Fn(&ContentDigest) -> bool,
    pub turn: Option<TransferLock>,
    /// If it covers the list, the caller has checked that.
    pub name: Name,
}

impl<'a> Receiver<'a> {
    pub fn new(owner: String, may_reuse: &'a dyn Fn(&ContentDigest) -> bool) -> Self {
        Self { owner, behalf: 0, scope: None, task: None, may_reuse, turn: None, name: Name::Content }
    }
}

/// A chunk of the batch. It begins with its bytes or with its object.
struct Step {
    listed: Chunk,
    offset: u64,
    /// Given up when they are written, unless the whole is hashed.
    bytes: Mutex<Option<Bytes>>,
    row: OnceLock<(Chunk, ObjectId)>,
}

pub(crate) struct Assembly {
    store: ArtifactStore,
    digest: ContentDigest,
    owner: String,
    scope: Option<Scope>,
    name: Name,
    /// Whether reused chunks are read even if nothing needs their bytes, which finds damage.
    checks_reused: bool,
    journal: Arc<Journal>,
    space: Promise,
    /// Chunks that are read or written together, in parallel.
    batch: Vec<Step>,
    /// Lets the batch be longer than [`THREADS`].
    loan: Option<Loan>,
    /// The chunks before the batch, and the hash of their bytes if the name covers those.
    rows: Vec<(Chunk, ObjectId)>,
    hasher: BackgroundHasher,
    pub plan: Arc<Plan>,
    /// Gets the chunks that are copied. Whoever verifies a missing chunk writes it there.
    pub plain: Option<Arc<PlainCopy>>,
    /// The index and offset of the next chunk.
    pub next: usize,
    pub offset: u64,
    _turn: Option<TransferLock>,
}

impl Assembly {
    /// Resumes or starts an artifact. Resuming reads what was written, unless it is known to be intact and needs no hashing.
    pub fn open(
        store: &ArtifactStore,
        digest: ContentDigest,
        list: ChunkList,
        receiver: Receiver<'_>,
    ) -> Result<Self, PutError> {
        let binding = [&ContentDigest::of(list.as_bytes()).0[..], &receiver.behalf.to_be_bytes()[..]].concat();
        let name = format!("{}-{}.{}.{JOURNAL}", digest.hex(), receiver.owner, ContentDigest::of(&binding).hex());
        let path = store.root().join("partial").join(name);
        for partial in store.partials_of(&receiver.owner) {
            if partial.digest == digest && partial.path != path {
                store.remove_partial(&partial.path);
            }
        }

        let size_bytes: u64 = list.iter().map(|chunk| chunk.size_bytes).sum();
        let checks_reused =
            matches!(receiver.name, Name::List(_) | Name::Aliases) && size_bytes <= READ_FOR_REUSE_BYTES;
        let plan = Arc::new(Plan::new(store, digest, list, &receiver));
        let mut assembly = Self {
            store: store.clone(),
            digest,
            owner: receiver.owner,
            scope: receiver.scope,
            name: receiver.name,
            checks_reused,
            journal: store.journal(path),
            space: store.promise_as_needed(),
            batch: Vec::new(),
            loan: None,
            rows: Vec::new(),
            hasher: BackgroundHasher::default(),
            plan,
            plain: None,
            next: 0,
            offset: 0,
            _turn: receiver.turn,
        };
        assembly.replay()?;
        Ok(assembly)
    }

    /// Takes over the journal's chunks, up to the first that a crash has torn.
    fn replay(&mut self) -> Result<(), PutError> {
        for records in self.journal.records().chunks(THREADS) {
            for (id, _) in records {
                let Some(chunk) = self.journalled_chunk(*id) else { break };
                self.enqueue(None, OnceLock::from((chunk, *id)));
            }

            let batch = std::mem::take(&mut self.batch);
            let read = for_each(&batch, THREADS, &|step| match self.read(step) {
                Err(error) if is_chunk_lost(&error) => Ok(()),
                other => other,
            });
            read.map_err(PutError::Source)?;

            let intact = batch.iter().take_while(|step| !self.needs_reading(step)).count();
            self.accept(&batch[..intact]);
            if intact < records.len() {
                break;
            }
        }

        self.next = self.rows.len();
        self.offset = self.rows.iter().map(|(chunk, _)| chunk.size_bytes).sum();
        self.journal.truncate(self.next, self.offset).map_err(PutError::disk)
    }

    /// The next chunk, which the journal has as the object `id`. Only that object tells what an alias stands for.
    fn journalled_chunk(&self, id: ObjectId) -> Option<Chunk> {
        let listed = self.chunk()?;
        match (&self.name, self.plan.place(&listed)) {
            (Name::Aliases, Some(Place::Object(chunk, reused))) if reused == id => Some(chunk),
            (Name::Aliases, _) => self.store.objects().identify(id).filter(|it| it.size_bytes == listed.size_bytes),
            _ => Some(listed),
        }
    }

    /// Sets aside the space for the chunks that are left to write.
    pub fn reserve(&mut self) -> Result<(), PutError> {
        let left = self.plan.list.iter().skip(self.next);
        let new = left.filter(|chunk| !matches!(self.plan.place(chunk), Some(Place::Object(..))));
        self.space = self.store.promise(new.map(|chunk| chunk.size_bytes).sum()).map_err(PutError::no_space)?;
        Ok(())
    }

    /// Writes the batch, and gives up the reserved space.
    pub fn pause(&mut self) -> Result<(), PutError> {
        self.flush()?;
        self.hasher.pause();
        self.space = self.store.promise_as_needed();
        Ok(())
    }

    /// Begins a plain copy, unless the chunks are a folder's.
    pub fn with_plain_copy(mut self) -> Self {
        if !matches!(self.name, Name::Manifest(_)) {
            self.plain = PlainCopy::create(&self.store, self.offset).map(Arc::new);
        }
        self
    }

    /// The chunk to add next.
    pub fn chunk(&self) -> Option<Chunk> {
        self.plan.list.get(self.next)
    }

    /// Adds the next chunk, which the caller has verified unless it has an alias. Fails like [`Self::flush`].
    pub fn push(&mut self, bytes: Bytes) -> Result<(), PutError> {
        self.enqueue(Some(bytes), OnceLock::new());
        self.flush_if_full()
    }

    /// Adds the next chunk, which must not be missing, from its place. Fails like [`Self::flush`].
    pub fn copy(&mut self, chunk: &Chunk) -> Result<(), PutError> {
        match self.plan.place(chunk).expect("the chunk is not missing") {
            Place::Object(chunk, id) => {
                self.enqueue(None, OnceLock::from((chunk, id)));
                self.flush_if_full()
            }
            Place::Range { base, offset } => {
                let (digest, source) = &self.plan.bases[base];
                let read = source.read_range(offset, chunk.size_bytes);
                let read = read.and_then(|bytes| chunk.verify(&bytes).map(|()| bytes));
                let bytes =
                    read.inspect_err(|error| self.store.note_failure(digest, error)).map_err(PutError::Source)?;

                if let Some(plain) = &self.plain {
                    plain.write(&bytes, self.offset);
                }
                self.push(bytes)
            }
        }
    }

    fn enqueue(&mut self, bytes: Option<Bytes>, row: OnceLock<(Chunk, ObjectId)>) {
        let Some(listed) = self.chunk() else { return };
        self.batch.push(Step { listed, offset: self.offset, bytes: Mutex::new(bytes), row });
        self.next += 1;
        self.offset += listed.size_bytes;
    }

    fn flush_if_full(&mut self) -> Result<(), PutError> {
        let loan = self.loan.get_or_insert_with(|| self.store.objects().window.borrow(1));
        if self.batch.len() >= THREADS + loan.extra { self.flush() } else { Ok(()) }
    }

    /// Call this before waiting for a chunk. For a distant engine, a full batch saves more time than an early one.
    pub fn flush_unless_distant(&mut self) -> Result<(), PutError> {
        if self.loan.as_ref().is_some_and(|loan| loan.extra > 0) { Ok(()) } else { self.flush() }
    }

    /// Writes the batch.
    ///
    /// # Errors
    /// `PutError::Source` if a reused chunk is damaged. A new assembly does not use it.
    pub fn flush(&mut self) -> Result<(), PutError> {
        let _loan = self.loan.take();
        let batch = std::mem::take(&mut self.batch);
        if batch.is_empty() {
            return Ok(());
        }

        let unread: Vec<&Step> = batch.iter().filter(|step| self.needs_reading(step)).collect();
        for_each(&unread, batch.len(), &|step| self.read(step)).map_err(PutError::Source)?;

        let unwritten: Vec<&Step> = batch.iter().filter(|step| step.row.get().is_none()).collect();
        let written = for_each(&unwritten, batch.len(), &|step| self.write(step));
        let recorded = written.and_then(|()| {
            let first = self.rows.len();
            self.accept(&batch);
            self.journal.append(&self.rows[first..])
        });

        // Keeping the chunks would keep a full disk full.
        recorded.inspect_err(|_| self.store.remove_partial(&self.journal.path)).map_err(PutError::disk)
    }

    /// Only a SHA-256 covers all bytes. The other names cover the digests of the chunks.
    fn needs_reading(&self, step: &Step) -> bool {
        let is_stored = || step.row.get().is_some_and(|(chunk, id)| self.store.objects().has(*id, chunk));
        let needs_bytes = matches!(self.name, Name::Content) || self.plain.is_some() || self.checks_reused;
        lock(&step.bytes).is_none() && (needs_bytes || !is_stored())
    }

    fn read(&self, step: &Step) -> io::Result<()> {
        let Some((chunk, id)) = step.row.get().filter(|_| self.needs_reading(step)) else { return Ok(()) };
        let bytes = self.store.objects().read(*id, chunk)?;
        if let Some(plain) = &self.plain {
            plain.write(&bytes, step.offset);
        }
        *lock(&step.bytes) = Some(buffers::share(bytes));
        Ok(())
    }

    fn write(&self, step: &Step) -> io::Result<()> {
        let objects = self.store.objects();
        let hold = &self.journal.hold;
        let mut held = lock(&step.bytes);
        let bytes = held.take().expect("a step without an object has bytes");
        let chunk = if matches!(self.name, Name::Aliases) { Chunk::of(&bytes) } else { step.listed };

        let id = if matches!(self.name, Name::Content) {
            objects.write(&chunk, held.insert(buffers::share(bytes.into())), hold, &self.space)?
        } else {
            objects.write_consuming(&chunk, Cow::Owned(bytes.into()), hold, &self.space)?
        };
        step.row.get_or_init(|| (chunk, id));
        Ok(())
    }

    fn accept(&mut self, steps: &[Step]) {
        for step in steps {
            if matches!(self.name, Name::Content) {
                self.hasher.update(lock(&step.bytes).as_ref().expect("the chunk was read"));
            }
            self.rows.push(*step.row.get().expect("the chunk was written"));
        }
    }

    /// Verifies the whole content and stores it.
    pub fn finish(mut self) -> Result<(), PutError> {
        let layout = self.verified_layout()?;
        let stored = self.store.add_layout(self.digest, &layout);
        self.store.remove_partial(&self.journal.path);
        stored.map_err(PutError::disk)?;

        match self.name {
            Name::Content => self.store.save_list(&self.digest, &self.plan.list),
            Name::Aliases => self.store.save_aliases(&self.digest, &self.owner, &layout.table.rows, &self.plan.list),
            Name::List(_) | Name::Manifest(_) => {}
        }
        if let Some(scope) = self.scope {
            self.store.add_to_scope(scope, &self.digest);
        }
        Ok(())
    }

    /// Like [`Self::finish`], in place of the artifact's whole file, unless that was deleted meanwhile.
    pub fn replace_whole(mut self) -> Result<(), PutError> {
        let layout = self.verified_layout()?;
        if self.store.find(&self.digest).is_some() {
            self.store.replace_by_layout(self.digest, &layout).map_err(PutError::disk)?;
        }
        self.store.remove_partial(&self.journal.path);
        Ok(())
    }

    fn verified_layout(&mut self) -> Result<Arc<Layout>, PutError> {
        self.flush()?;
        let rows = std::mem::take(&mut self.rows);
        match &self.name {
            Name::Manifest(folder) => return Ok(Layout::folder(folder, Naming::Manifest, rows)),
            Name::List(sha256) => return Ok(Layout::listed(*sha256, rows)),
            Name::Aliases => return Ok(Layout::listed(UNSTATED, rows)),
            Name::Content => {}
        }

        let found = std::mem::take(&mut self.hasher).finish();
        if found != self.digest {
            self.store.remove_partial(&self.journal.path);
            return Err(PutError::Mismatch { found, expected: self.digest });
        }
        Ok(Layout::file(rows))
    }
}
