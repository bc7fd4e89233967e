//! The stored layouts. One is written only after its objects are durable, and they are deleted only after it is.

use super::{Form, Layout, Table, View};
use crate::draft::Stored;
use crate::objects::{Hold, ObjectId, Objects, if_found};
use crate::store::ArtifactStore;
use adapter_contract::sync::lock;
use adapter_files::chunks::{BackgroundChunker, CHUNKED_BYTES_MIN};
use adapter_files::store::{Hasher, Naming, ReadError};
use cpi::ids::ContentDigest;
use node_storage::encrypted::cipher::PIECE_BYTES;
use node_storage::encrypted::content::Source;
use node_storage::encrypted::keys::NodeKeys;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex, OnceLock, Weak};

/// What stays in memory of a stored layout.
#[derive(Debug)]
pub(crate) struct Summary {
    pub form: Form,
    pub size_bytes: u64,
    /// The length of its distinct chunks.
    pub chunk_bytes: u64,
    pub hold: Arc<Hold>,
    /// Shared by all who have the artifact open.
    loaded: Mutex<Weak<Layout>>,
    /// Held while the artifact is read to get its second name. Has the failure of a read that no caller waited for.
    pub naming: Arc<tokio::sync::Mutex<Option<ReadError>>>,
    /// The SHA-256 of a folder's archive, once that has been written out for a run.
    pub archive_sha256: OnceLock<ContentDigest>,
    /// The digest of its first bytes, once it has been compared with another (`twins`).
    pub head: OnceLock<ContentDigest>,
}

impl Summary {
    fn new(objects: &Objects, table: &Table) -> Arc<Self> {
        let hold = Arc::new(objects.hold());
        table.rows.iter().for_each(|(chunk, id)| hold.add(*id, chunk.size_bytes));

        let distinct: BTreeSet<_> = table.rows.iter().map(|(chunk, _)| chunk).collect();
        let chunk_bytes = distinct.iter().map(|chunk| chunk.size_bytes).sum();
        Arc::new(Self {
            form: table.form,
            size_bytes: table.size_bytes,
            chunk_bytes,
            hold,
            loaded: Mutex::default(),
            naming: Arc::default(),
            archive_sha256: OnceLock::new(),
            head: OnceLock::new(),
        })
    }
}

#[derive(Default)]
pub(crate) struct Catalog {
    /// Changes together with the files, under the lock of the pins.
    summaries: Mutex<BTreeMap<ContentDigest, Arc<Summary>>>,
    /// Layouts that could not be read at startup. Their objects are unknown.
    unreadable: Mutex<BTreeSet<ContentDigest>>,
    /// Kept for a few seconds, because a client requests one range after the other.
    latest: Mutex<Option<Arc<Layout>>>,
    /// The second names: the SHA-256 of artifacts that are named by a manifest or a list, once they have been read.
    archives: Mutex<BTreeMap<ContentDigest, Stored>>,
}

impl std::fmt::Debug for Catalog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Catalog")
    }
}

impl Catalog {
    pub fn get(&self, digest: &ContentDigest) -> Option<Arc<Summary>> {
        lock(&self.summaries).get(digest).cloned()
    }

    /// Returns the previous summary, which holds its objects until it is dropped.
    pub fn replace(&self, digest: &ContentDigest, summary: Option<Arc<Summary>>) -> Option<Arc<Summary>> {
        lock(&self.unreadable).remove(digest);
        let mut summaries = lock(&self.summaries);
        match summary {
            Some(summary) => summaries.insert(*digest, summary),
            None => summaries.remove(digest),
        }
    }

    pub fn digests(&self) -> Vec<ContentDigest> {
        lock(&self.summaries).keys().copied().collect()
    }

    pub fn matching(&self, is_wanted: impl Fn(&Summary) -> bool) -> Vec<(ContentDigest, Arc<Summary>)> {
        let summaries = lock(&self.summaries);
        summaries.iter().filter(|(_, it)| is_wanted(it)).map(|(digest, it)| (*digest, Arc::clone(it))).collect()
    }

    pub fn is_complete(&self) -> bool {
        lock(&self.unreadable).is_empty()
    }

    pub fn drop_cache(&self) {
        lock(&self.latest).take();
    }

    pub fn add_archive(&self, name: ContentDigest, archive: Stored) {
        lock(&self.archives).insert(name, archive);
    }

    pub fn take_archive(&self, folder: &ContentDigest) -> Option<ContentDigest> {
        lock(&self.archives).remove(folder).map(|archive| archive.digest)
    }

    /// The artifacts that [`ArtifactStore::as_archive`] has given the second name `digest`.
    pub fn first_names(&self, digest: &ContentDigest) -> Vec<ContentDigest> {
        let archives = lock(&self.archives);
        archives.iter().filter(|(_, archive)| archive.digest == *digest).map(|(folder, _)| *folder).collect()
    }
}

/// What a layout's file is authenticated as, so that it cannot stand in for the artifact or for another layout.
fn layout_name(digest: &ContentDigest) -> ContentDigest {
    ContentDigest::of(&[b"causeway layout".as_slice(), &digest.0[..]].concat())
}

impl Table {
    /// Reads the file of the layout of `digest`. Blocking.
    pub fn of_file(file: File, keys: &NodeKeys, digest: &ContentDigest) -> io::Result<Self> {
        Self::read(&Source::sealed(file, keys, &layout_name(digest))?)
    }
}

impl ArtifactStore {
    /// Adds a stored layout to the catalog, at startup.
    pub(crate) fn load_layout(&self, digest: &ContentDigest) {
        match self.read_table(digest) {
            Ok(table) => {
                let summary = Summary::new(self.objects(), &table);
                table.rows.iter().for_each(|(_, id)| self.objects().confirm(*id));
                self.catalog().replace(digest, Some(summary));
            }
            Err(error) => {
                tracing::warn!(%digest, %error, "failed to read the list of an artifact's chunks");
                lock(&self.catalog().unreadable).insert(*digest);
                self.altered().insert(*digest);
            }
        }
    }

    /// Blocking.
    pub(crate) fn open_layout(&self, digest: &ContentDigest) -> io::Result<Source> {
        Source::sealed(File::open(self.layout_path(digest))?, self.keys(), &layout_name(digest))
    }

    /// The objects are not held. Blocking.
    pub(crate) fn read_table(&self, digest: &ContentDigest) -> io::Result<Table> {
        Table::of_file(File::open(self.layout_path(digest))?, self.keys(), digest)
    }

    /// Opens an artifact, or returns `None` unless it is stored in chunks. Blocking.
    pub(crate) fn view(&self, digest: &ContentDigest) -> io::Result<Option<View>> {
        if self.catalog().get(digest).is_none() {
            return Ok(None);
        }

        // The summary and the file belong together only under this lock, which may be held for a sync.
        let pins = self.pins();
        let Some(summary) = self.catalog().get(digest) else { return Ok(None) };
        let Some(file) = if_found(File::open(self.layout_path(digest)))? else { return Ok(None) };
        drop(pins);

        let mut loaded = lock(&summary.loaded);
        let layout = match loaded.upgrade() {
            Some(layout) => layout,
            None => Source::sealed(file, self.keys(), &layout_name(digest))
                .and_then(|source| Layout::read(&source))
                .inspect_err(|error| self.note_failure(digest, error))?,
        };
        *loaded = Arc::downgrade(&layout);
        *lock(&self.catalog().latest) = Some(Arc::clone(&layout));
        Ok(Some(View::new(self.objects(), layout, Arc::clone(&summary.hold))))
    }

    /// Stores a layout under its verified digest, unless that artifact is stored and intact. The caller holds its
    /// objects. Blocking.
    pub(crate) fn add_layout(&self, digest: ContentDigest, layout: &Layout) -> io::Result<Stored> {
        let is_duplicate = match self.has_layout(&digest, layout) {
            true => self.touch(&digest),
            false => self.touch_verified(&digest),
        };

        if is_duplicate {
            // The caller may have repaired some of its objects.
            self.sync_objects(layout)?;
            self.await_standby(&digest)?;
        } else {
            self.replace_by_layout(digest, layout)?;
        }
        Ok(Stored { digest, size_bytes: layout.table.size_bytes })
    }

    /// Whether the stored layout can be read whole, and has the same objects.
    fn has_layout(&self, digest: &ContentDigest, layout: &Layout) -> bool {
        let stored = self.open_layout(digest).and_then(|source| Layout::read(&source));
        stored.is_ok_and(|stored| stored.table.rows == layout.table.rows)
    }

    /// Like [`Self::add_layout`], in place of whatever is stored.
    pub(crate) fn replace_by_layout(&self, digest: ContentDigest, layout: &Layout) -> io::Result<()> {
        let summary = Summary::new(self.objects(), &layout.table);
        self.sync_objects(layout)?;
        if !summary.hold.is_intact() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "a chunk was lost before the artifact was complete"));
        }

        let table = layout.table.encode();
        let manifest = layout.manifest.as_ref().map_or(&[][..], |manifest| manifest.as_bytes());

        // A small layout may use the floor, as a small result does.
        let layout_bytes = (table.len() + manifest.len()) as u64;
        let _claim =
            (layout_bytes >= CHUNKED_BYTES_MIN).then(|| self.inner.ledger.reserve(layout_bytes)).transpose()?;

        let draft = self.draft_path("layout");
        self.write_encrypted(&draft, &layout_name(&digest), &[table.as_slice(), manifest])
            .and_then(|file| file.sync_all())
            .and_then(|()| self.name(&draft, &digest, Some(summary)))
            .inspect_err(|_| drop(std::fs::remove_file(&draft)))
    }

    fn sync_objects(&self, layout: &Layout) -> io::Result<()> {
        let ids: Vec<ObjectId> = layout.table.rows.iter().map(|(_, id)| *id).collect();
        self.objects().sync(&ids)
    }

    /// Reads the content of a layout, and stores it under its SHA-256. Blocking.
    pub(crate) fn add_by_content(&self, layout: &Arc<Layout>) -> io::Result<Stored> {
        let summary = Summary::new(self.objects(), &layout.table);
        let source = View::new(self.objects(), Arc::clone(layout), Arc::clone(&summary.hold)).into_content();

        // Peers and clients get a folder as one file, whose chunks include the headers.
        let mut chunker = BackgroundChunker::default();
        let mut hasher = Hasher::default();
        for at in (0..source.size_bytes()).step_by(PIECE_BYTES as usize) {
            let piece = source.read(at)?;
            hasher.update(&piece);
            if layout.manifest.is_some() {
                chunker.update(&piece)?;
            }
        }

        let stored = self.add_layout(hasher.finish(), layout)?;
        if let Some(list) = chunker.finish() {
            self.save_list(&stored.digest, &list);
        }
        Ok(stored)
    }

    /// Whether `digest` names a folder by its manifest, and not by the SHA-256 of its archive.
    pub fn is_named_by_manifest(&self, digest: &ContentDigest) -> bool {
        self.catalog().get(digest).is_some_and(|summary| matches!(summary.form, Form::Folder(Naming::Manifest, _)))
    }

    /// The artifact under the SHA-256 of its bytes, which clients verify. One that is named by a manifest or a
    /// list is read once, and gets a second name. Unless that is pinned, it is deleted with the first. Blocking.
    pub fn as_archive(&self, digest: &ContentDigest) -> io::Result<Stored> {
        if let Some(archive) = self.known_archive(digest) {
            return Ok(archive);
        }

        let view = self.view(digest)?.ok_or(io::ErrorKind::NotFound)?;
        let rows = view.layout.table.rows.clone();
        let layout = match view.layout.named_folder() {
            Some(folder) => Layout::folder(&folder, Naming::Content, rows),
            None => Layout::file(rows),
        };
        let archive = self.add_by_content(&layout)?;
        self.catalog().add_archive(*digest, archive);

        // A later save may have replaced the folder while it was read.
        let mut pins = self.pins();
        if self.catalog().get(digest).is_none() {
            self.catalog().take_archive(digest);
            pins.cached.insert(archive.digest);
        }
        Ok(archive)
    }

    /// [`Self::as_archive`], if that needs to read nothing.
    pub fn known_archive(&self, digest: &ContentDigest) -> Option<Stored> {
        let is_bundle = adapter_files::sealed::is_encrypted_name(digest);
        if is_bundle || self.catalog().get(digest).is_none_or(|summary| summary.form.is_named_by_content()) {
            return Some(Stored { digest: *digest, size_bytes: self.size(digest)? });
        }
        let archive = lock(&self.catalog().archives).get(digest).copied();
        archive.filter(|archive| self.has(&archive.digest))
    }
}
