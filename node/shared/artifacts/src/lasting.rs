//! Pins that never expire, for datasets and task templates. Each has the id of no task, which must stay secret from other members.

use crate::pins::{Pin, PinOwner};
use crate::projects::ProjectArtifacts;
use crate::store::ArtifactStore;
use bytes::{Buf as _, Bytes};
use cpi::ids::{ContentDigest, TaskId};
use node_api::problem::{ApiError, Code};
use node_storage::encrypted::content::Source;
use std::borrow::Cow;
use std::io::{self, Read};

/// The time of a lasting pin. No release finds it old enough to remove.
const NEVER_MS: u64 = u64::MAX;
/// Begins the ids of the pins of templates. A task's id begins with the time.
const TEMPLATE: [u8; 6] = *b"\x7ftempl";
/// Begins the ids of the pins of workspaces.
const WORKSPACE: [u8; 6] = *b"\x7fworks";

impl ArtifactStore {
    /// Adds `digests` to the lasting pin `id`. Durable on return. Blocking.
    pub fn pin_lasting(&self, id: TaskId, digests: impl IntoIterator<Item = ContentDigest>) -> io::Result<()> {
        let (owner, mut pins) = (PinOwner::Task(id), self.pins());
        let mut pin = pins.get(&owner).map_or_else(|| Pin::made_at(owner, NEVER_MS), Cow::into_owned);
        for digest in digests {
            pins.cached.remove(&digest);
            pins.claimed.remove(&digest);
            pin.digests.insert(digest);
        }
        if pins.get(&owner).as_deref() != Some(&pin) {
            self.write_pin(owner, &pin)?;
            pins.insert(owner, pin);
        }
        Ok(())
    }

    /// A new id for the lasting pin of a document from which tasks are made later.
    pub fn new_template_pin() -> TaskId {
        let mut id: [u8; 16] = rand::random();
        id[..TEMPLATE.len()].copy_from_slice(&TEMPLATE);
        TaskId(id)
    }

    /// The ids of the lasting pins of templates.
    pub fn template_pins(&self) -> Vec<TaskId> {
        self.all_lasting_pins().into_iter().filter(|id| id.0.starts_with(&TEMPLATE)).collect()
    }

    /// A new id for the lasting pin of a workspace's inputs.
    pub fn new_workspace_pin() -> TaskId {
        let mut id = Self::new_template_pin();
        id.0[..WORKSPACE.len()].copy_from_slice(&WORKSPACE);
        id
    }

    /// The ids of the lasting pins of workspaces.
    pub fn workspace_pins(&self) -> Vec<TaskId> {
        self.all_lasting_pins().into_iter().filter(|id| id.0.starts_with(&WORKSPACE)).collect()
    }

    /// The ids of the other lasting pins.
    pub fn lasting_pins(&self) -> Vec<TaskId> {
        self.all_lasting_pins()
            .into_iter()
            .filter(|id| !id.0.starts_with(&TEMPLATE) && !id.0.starts_with(&WORKSPACE))
            .collect()
    }

    fn all_lasting_pins(&self) -> Vec<TaskId> {
        self.pins().tasks_made(|made_ms| made_ms == NEVER_MS)
    }

    /// Removes a lasting pin. Its artifacts stay as cached copies, which are evicted if their space is needed. Blocking.
    pub fn unpin_lasting(&self, id: TaskId) -> io::Result<()> {
        let digests = self.artifacts_of(id);
        self.unpin(PinOwner::Task(id))?;
        let mut pins = self.pins();
        for digest in digests {
            pins.claimed.remove(&digest);
            if !pins.is_pinned(&digest) {
                pins.cached.insert(digest);
            }
        }
        Ok(())
    }

    /// Opens an artifact for blocking reads.
    pub fn reader(&self, digest: &ContentDigest) -> io::Result<impl Read + Send + use<>> {
        let source = self.source(digest).inspect_err(|error| self.note_failure(digest, error))?;
        let source = source.ok_or(io::ErrorKind::NotFound)?;
        Ok(Reader { store: self.clone(), digest: *digest, source, at: 0, piece: Bytes::new() })
    }
}

struct Reader {
    store: ArtifactStore,
    digest: ContentDigest,
    source: Source,
    at: u64,
    piece: Bytes,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty() {
            self.piece = self.source.read(self.at).inspect_err(|error| self.store.note_failure(&self.digest, error))?;
            self.at += self.piece.len() as u64;
        }
        let count = buffer.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

impl ProjectArtifacts {
    /// Forgets that `project` uploaded `digests`, and deletes those that no pin and no other project has. Blocking.
    pub fn forget(&self, project: Option<&str>, digests: &[ContentDigest]) -> Result<(), ApiError> {
        project.map(|project| self.remove(project, digests)).transpose()?;
        for digest in digests {
            if self.uploaders(digest)?.is_empty() {
                let removed = self.store.remove_unused(self.store.pins(), digest);
                removed
                    .map_err(|error| ApiError::new(Code::Internal, format!("failed to delete {digest}: {error}")))?;
            }
        }
        Ok(())
    }
}
