//! The stored chunk lists, and the scopes within which chunks are reused.
//!
//! ```text
//! chunks/<hex>           the encrypted list of an artifact
//! chunks/<scope>/<hex>   a hard link to the list that it had when it entered the scope
//! ```
//!
//! A scope is one project of one origin. Nothing here is synced: a lost list is computed again, and a lost link costs
//! reuse.

use crate::store::ArtifactStore;
use adapter_files::chunks::{ChunkList, Chunker};
use bytes::Bytes;
use cpi::ids::{ContentDigest, TaskId};
use node_storage::encrypted::cipher::{PIECE_BYTES, Seal};
use node_storage::encrypted::content::Source;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::Ordering;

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
        let file = File::open(self.lists_folder(scope).join(digest.hex())).ok()?;
        let source = Source::sealed(file, self.keys(), &list_name(digest)).ok()?;
        ChunkList::parse(read_range(&source, 0, source.size_bytes()).ok()?.concat(), self.size(digest)?).ok()
    }

    /// Reads an artifact's list, or computes it, which reads the whole artifact. Blocking.
    pub(crate) fn list_of(&self, digest: &ContentDigest) -> io::Result<ChunkList> {
        if let Some(list) = self.read_list(digest, None) {
            return Ok(list);
        }
        let (source, mut chunker) = (self.source(digest)?.ok_or(io::ErrorKind::NotFound)?, Chunker::default());
        for at in (0..source.size_bytes()).step_by(PIECE_BYTES as usize) {
            chunker.update(&source.read(at).inspect_err(|error| self.note_failure(digest, error))?);
        }
        let list = chunker.finish();
        self.save_list(digest, &list);
        Ok(list)
    }

    /// Stores a verified list. Blocking.
    pub(crate) fn save_list(&self, digest: &ContentDigest, list: &ChunkList) {
        let number = self.inner.drafts.fetch_add(1, Ordering::Relaxed);
        let draft = self.root().join("partial").join(format!(".list-{number}"));
        let save = || -> io::Result<()> {
            let (seal, mut file) = (Seal::new(self.keys()), File::create(&draft)?);
            file.write_all(&seal.head(&list_name(digest)))?;
            let pieces = list.as_bytes().chunks(PIECE_BYTES as usize);
            let count = pieces.len();
            for (number, piece) in pieces.enumerate() {
                let mut piece = piece.to_vec();
                seal.close(number as u64, number + 1 == count, &mut piece)?;
                file.write_all(&piece)?;
            }
            std::fs::rename(&draft, self.lists_folder(None).join(digest.hex()))
        };
        if let Err(error) = save() {
            let _ = std::fs::remove_file(&draft);
            tracing::warn!(%digest, %error, "failed to store a chunk list");
        }
    }

    /// Lets later transfers in `scope` reuse the artifact's chunks, if it has a list. Blocking.
    pub(crate) fn add_to_scope(&self, scope: Scope, digest: &ContentDigest) {
        let (list, folder) = (self.lists_folder(None).join(digest.hex()), self.lists_folder(Some(scope)));
        if list.exists() {
            let link = folder.join(digest.hex());
            let _ = std::fs::remove_file(&link);
            if let Err(error) = std::fs::create_dir_all(&folder).and_then(|()| std::fs::hard_link(list, link)) {
                tracing::warn!(%digest, %error, "failed to record an artifact for the reuse of its chunks");
            }
        }
    }

    /// The artifacts of `scope`, newest first. Blocking.
    pub(crate) fn artifacts_in(&self, scope: Scope) -> Vec<ContentDigest> {
        let entries = std::fs::read_dir(self.lists_folder(Some(scope))).into_iter().flatten().flatten();
        let dated =
            |entry: std::fs::DirEntry| Some((entry.metadata().ok()?.modified().ok()?, digest_of(&entry.path())?));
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
                } else if digest_of(&path).is_some_and(|digest| self.size(&digest).is_none()) {
                    let _ = std::fs::remove_file(path);
                }
            }
        }
        Ok(())
    }
}

fn digest_of(path: &Path) -> Option<ContentDigest> {
    format!("sha256:{}", path.file_name()?.to_str()?).parse().ok()
}

/// What a list's file is authenticated as, so that it cannot stand in for the artifact or for another list.
fn list_name(digest: &ContentDigest) -> ContentDigest {
    ContentDigest::of(&[b"causeway chunk list".as_slice(), &digest.0[..]].concat())
}

/// Reads `length` bytes at `offset`, in pieces. Blocking.
pub(crate) fn read_range(source: &Source, offset: u64, length: u64) -> io::Result<Vec<Bytes>> {
    let (mut pieces, mut done) = (Vec::new(), 0);
    while done < length {
        let mut piece = source.read(offset + done)?;
        if piece.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        piece.truncate((length - done).min(PIECE_BYTES) as usize);
        done += piece.len() as u64;
        pieces.push(piece);
    }
    Ok(pieces)
}
