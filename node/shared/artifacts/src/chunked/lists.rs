//! The chunk lists by which artifacts travel, and the scopes within which chunks are reused. A list differs from the
//! artifact's layout if that is a folder, or if clients with different boundaries have sent it.
//!
//! ```text
//! chunks/<hex>           the encrypted list of an artifact, or the aliases of a bundle
//! chunks/<scope>/<hex>   a hard link to the list that it had when it entered the scope; empty if it had none
//! ```
//!
//! A scope is one project of one origin. Nothing here is synced: a lost list is computed again, and a lost link costs
//! reuse.

use crate::store::{ArtifactStore, digest_at};
use crate::upkeep::Proceed;
use adapter_files::chunks::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, Chunk, ChunkList, Chunker};
use adapter_files::store::{FolderManifest, encode_chunks};
use cpi::ids::{ContentDigest, TaskId};
use node_storage::encrypted::cipher::{PIECE_BYTES, Seal};
use node_storage::encrypted::content::Source;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Larger content is cut into the longest chunks, because its list might otherwise exceed [`ChunkList::bytes_max`].
const COARSE_BYTES_MIN: u64 = 4 << 40;

type ProjectOf = dyn Fn(TaskId) -> Option<String> + Send + Sync;

/// Finds the project of a task.
#[derive(Default)]
pub(crate) struct TaskProjects(OnceLock<Box<ProjectOf>>);

impl std::fmt::Debug for TaskProjects {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TaskProjects")
    }
}

/// A keyed hash of a scope's name. It may be sent to other members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Scope(pub ContentDigest);

impl ArtifactStore {
    /// Lets transfers for a task reuse the chunks of its project. `project_of` may block. It returns the name of a
    /// project of this region, or a name with a `/` that is unique to another region's project. Only the first call counts.
    pub fn set_task_projects(&self, project_of: impl Fn(TaskId) -> Option<String> + Send + Sync + 'static) {
        let _ = self.inner.task_projects.0.set(Box::new(project_of));
    }

    pub(crate) fn scope(&self, name: &str) -> Scope {
        let inner = ContentDigest::of(name.as_bytes()).0;
        Scope(ContentDigest::of(&[b"causeway chunk scope".as_slice(), &self.keys().newest()[..], &inner[..]].concat()))
    }

    /// `None` if this node does not store the task. Blocking.
    pub(crate) fn scope_of_task(&self, task: TaskId) -> Option<Scope> {
        let project_of = self.inner.task_projects.0.get()?;
        Some(self.scope(&project_of(task)?))
    }

    fn lists_folder(&self, scope: Option<Scope>) -> PathBuf {
        let all = self.root().join("chunks");
        scope.map_or(all.clone(), |scope| all.join(scope.0.hex()))
    }

    /// Reads an artifact's list, or the one that it has in `scope`. Blocking.
    pub(crate) fn read_list(&self, digest: &ContentDigest, scope: Option<Scope>) -> Option<ChunkList> {
        self.read_list_as(digest, scope, &list_name(digest))
    }

    /// `None` unless the list was saved as `name`. Blocking.
    pub(super) fn read_list_as(
        &self,
        digest: &ContentDigest,
        scope: Option<Scope>,
        name: &ContentDigest,
    ) -> Option<ChunkList> {
        let file = File::open(self.lists_folder(scope).join(digest.hex())).ok()?;
        let source = Source::sealed(file, self.keys(), name).ok()?;
        ChunkList::parse(source.read_range(0, source.size_bytes()).ok()?.into(), self.size(digest)?).ok()
    }

    /// An artifact's list, if that needs no reading of its content. Blocking.
    pub(crate) fn known_list(&self, digest: &ContentDigest) -> Option<ChunkList> {
        self.read_list(digest, None).or_else(|| {
            let table = self.read_table(digest).ok().filter(|table| table.form.is_file())?;
            ChunkList::parse(encode_chunks(&table.chunks()), table.size_bytes).ok()
        })
    }

    /// The list by which a client verifies a download, and skips what it has. Reads no content. Blocking.
    pub(crate) fn list_for_client(&self, digest: &ContentDigest) -> io::Result<ChunkList> {
        let folder = self.view(digest)?.and_then(|view| view.layout.named_folder());
        Ok(folder.map_or_else(|| self.known_list(digest).unwrap_or_default(), |it| archive_list(&it.manifest)))
    }

    /// Reads an artifact's list, or computes it, which reads the whole artifact. Blocking.
    pub(crate) fn list_of(&self, digest: &ContentDigest, proceed: Proceed<'_>) -> io::Result<ChunkList> {
        let size_bytes = self.size(digest).ok_or(io::ErrorKind::NotFound)?;
        let is_accepted = |list: &ChunkList| list.as_bytes().len() as u64 <= ChunkList::bytes_max(size_bytes);
        if let Some(list) = self.known_list(digest).filter(is_accepted) {
            return Ok(list);
        }

        let source = self.source(digest)?.ok_or(io::ErrorKind::NotFound)?;
        let mut chunker =
            if size_bytes < COARSE_BYTES_MIN { Chunker::default() } else { Chunker::with_average(CHUNK_BYTES_MAX) };
        for at in (0..source.size_bytes()).step_by(PIECE_BYTES as usize) {
            proceed()?;
            chunker.update(&source.read(at).inspect_err(|error| self.note_failure(digest, error))?);
        }
        let list = chunker.finish();
        self.save_list(digest, &list);
        Ok(list)
    }

    /// Stores a verified list. Blocking.
    pub(crate) fn save_list(&self, digest: &ContentDigest, list: &ChunkList) {
        self.save_list_as(digest, &list_name(digest), list);
    }

    /// Stores a list that is authenticated as `name`. Blocking.
    pub(super) fn save_list_as(&self, digest: &ContentDigest, name: &ContentDigest, list: &ChunkList) {
        let draft = self.draft_path("list");
        let written = self.write_encrypted(&draft, name, &[list.as_bytes()]);
        if let Err(error) = written.and_then(|_| std::fs::rename(&draft, self.lists_folder(None).join(digest.hex()))) {
            let _ = std::fs::remove_file(&draft);
            tracing::warn!(%digest, %error, "failed to store a chunk list");
        }
    }

    /// Writes `parts` end to end to a file that [`Source::sealed`] opens as `name`. Does not sync. Blocking.
    pub(crate) fn write_encrypted(&self, path: &Path, name: &ContentDigest, parts: &[&[u8]]) -> io::Result<File> {
        let seal = Seal::new(self.keys());
        let mut file = File::create(path)?;
        file.write_all(&seal.head(name))?;

        let mut parts = parts.to_vec();
        let count = parts.iter().map(|part| part.len() as u64).sum::<u64>().div_ceil(PIECE_BYTES).max(1);
        for number in 0..count {
            let mut piece = Vec::new();
            for part in &mut parts {
                let (taken, rest) = part.split_at(part.len().min(PIECE_BYTES as usize - piece.len()));
                piece.extend_from_slice(taken);
                *part = rest;
            }
            seal.close(number, number + 1 == count, &mut piece)?;
            file.write_all(&piece)?;
        }
        Ok(file)
    }

    /// Lets later transfers in `scope` reuse the artifact's chunks, if it has any. Blocking.
    pub(crate) fn add_to_scope(&self, scope: Scope, digest: &ContentDigest) {
        let list = self.lists_folder(None).join(digest.hex());
        if !list.exists() && self.catalog().get(digest).is_none() {
            return;
        }

        let folder = self.lists_folder(Some(scope));
        let link = folder.join(digest.hex());
        let _ = std::fs::remove_file(&link);
        let create =
            || if list.exists() { std::fs::hard_link(&list, &link) } else { File::create_new(&link).map(drop) };
        if let Err(error) = std::fs::create_dir_all(&folder).and_then(|()| create()) {
            tracing::warn!(%digest, %error, "failed to record an artifact for the reuse of its chunks");
        }
    }

    /// The artifacts of `scope`, newest first. Blocking.
    pub(crate) fn artifacts_in(&self, scope: Scope) -> Vec<ContentDigest> {
        let entries = std::fs::read_dir(self.lists_folder(Some(scope))).into_iter().flatten().flatten();
        let dated =
            |entry: std::fs::DirEntry| Some((entry.metadata().ok()?.modified().ok()?, digest_at(&entry.path())?));
        let mut found: Vec<_> = entries.filter_map(dated).collect();
        found.sort_unstable();
        found.into_iter().rev().map(|(_, digest)| digest).collect()
    }

    /// Removes the lists of artifacts that are no longer stored. Blocking.
    pub(crate) fn clear_stale_lists(&self) -> io::Result<()> {
        let mut folders = vec![self.lists_folder(None)];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder)? {
                let path = entry?.path();
                if path.is_dir() {
                    // This removes only an empty folder.
                    folders.extend(std::fs::remove_dir(&path).is_err().then_some(path));
                } else if digest_at(&path).is_some_and(|digest| self.size(&digest).is_none()) {
                    let _ = std::fs::remove_file(path);
                }
            }
        }
        Ok(())
    }
}

/// Cuts a folder's tar archive at its files: each chunk is one of a file's own, or the padding and headers between them.
fn archive_list(manifest: &FolderManifest) -> ChunkList {
    let mut chunks = Vec::new();
    let mut between = Vec::new();
    let mut entry_bytes = 0;

    for entry in manifest.entries() {
        between.extend(entry.tar_header());
        entry_bytes += entry.archive_bytes();

        let parts = entry.content.parts().unwrap_or_default();
        if !parts.is_empty() || between.len() >= CHUNK_BYTES_MIN {
            chunks.push(Chunk::of(&between));
            chunks.extend(parts);

            let padding = entry.archive_bytes() - entry.header_bytes() - entry.content.size_bytes();
            between = vec![0; padding as usize];
        }
    }

    let end_bytes = manifest.archive_bytes() - entry_bytes;
    between.resize(between.len() + end_bytes as usize, 0);
    chunks.push(Chunk::of(&between));
    ChunkList::of(&chunks)
}

/// What a list's file is authenticated as, so that it cannot stand in for the artifact or for another list.
fn list_name(digest: &ContentDigest) -> ContentDigest {
    ContentDigest::of(&[b"causeway chunk list".as_slice(), &digest.0[..]].concat())
}
