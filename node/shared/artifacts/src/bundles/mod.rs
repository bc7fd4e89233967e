//! The files of a task at custodians that must not read them.
//!
//! Such a custodian knows each file only by an encrypted name, and stores its *bundle* (`adapter_files::sealed`) under that
//! name like any artifact. So it pins, verifies, repairs and expires a task's files without a key.
//!
//! A region that may read the task stores no bundle for others. It encrypts what a peer requests (`bundle`). If it needs a
//! file that only a custodian has, it fetches the bundle and decrypts it (`fetching`, `opening`).

mod bundle;
mod fetching;
mod opening;

pub(crate) use bundle::Bundle;
pub(crate) use fetching::OpenedBundles;

use crate::store::ArtifactStore;
use adapter_files::sealed::{SealKey, is_encrypted_name};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::task::job::FolderInput;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};

/// A bundle of this size travels as chunks. That of a folder changes with any of its files, so it is less than for a file.
pub(crate) const CHUNKED_BUNDLE_BYTES_MIN: u64 = 2 << 20;

/// What this node may read of each task. Its methods may block.
pub trait TaskKeys: Send + Sync {
    /// The secret of a task's results and checkpoints. `None` unless its custodians get bundles and this node may read it.
    fn key(&self, task: TaskId) -> Option<SealKey>;

    /// Whether `member` may have the plain files of a task that has a key.
    fn is_reader(&self, member: MemberId, task: TaskId) -> bool;

    /// The secret of its inputs, which only the origin has. The tasks of a project share it, and so share their bundles.
    fn input_secret(&self, task: TaskId) -> Option<SealKey>;

    /// The uploaded inputs of a task that has a key.
    fn inputs(&self, task: TaskId) -> Arc<[BundledInput]>;
}

/// What opens the bundle of an uploaded file or folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundledInput {
    pub digest: ContentDigest,
    pub name: ContentDigest,
    pub index_key: SealKey,
    /// For a folder, the size of its manifest and parts, all of which the bundle has.
    pub folder_bytes: Option<u64>,
}

impl BundledInput {
    pub fn new(secret: &SealKey, digest: ContentDigest, folder_bytes: Option<u64>) -> Self {
        let name = secret.encrypted_name(&digest);
        Self { digest, name, index_key: secret.index_key(&name), folder_bytes }
    }

    fn folder(&self) -> Option<FolderInput> {
        self.folder_bytes.map(|size_bytes| FolderInput { path: String::new(), digest: self.digest, size_bytes })
    }
}

/// The keys that were given to a store.
#[derive(Default)]
pub(crate) struct KeySource(OnceLock<Arc<dyn TaskKeys>>);

impl std::fmt::Debug for KeySource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KeySource")
    }
}

/// The plain file behind an encrypted name.
pub(crate) struct PlainFile {
    pub digest: ContentDigest,
    secret: SealKey,
    folder: Option<FolderInput>,
}

impl ArtifactStore {
    /// Only the first call counts. Without it, all files are plain.
    pub fn set_task_keys(&self, keys: Arc<dyn TaskKeys>) {
        let _ = self.inner.task_keys.0.set(keys);
    }

    fn task_keys(&self) -> Option<&Arc<dyn TaskKeys>> {
        self.inner.task_keys.0.get()
    }

    /// Whether `member` may get the plain files of `task` that its pins allow. Blocking.
    pub(crate) fn may_have_plain(&self, member: MemberId, task: TaskId) -> bool {
        self.task_keys().is_none_or(|keys| keys.key(task).is_none() || keys.is_reader(member, task))
    }

    /// Finds the file of `task` whose bundle is `name`, if this node can make that. Blocking.
    pub(crate) fn plain_file(&self, task: TaskId, name: &ContentDigest) -> Option<PlainFile> {
        let keys = self.task_keys().filter(|_| is_encrypted_name(name))?;
        let key = keys.key(task)?;

        if let Some(secret) = keys.input_secret(task)
            && let Some(input) = keys.inputs(task).iter().find(|input| input.name == *name)
        {
            return Some(PlainFile { digest: input.digest, secret, folder: input.folder() });
        }

        let pinned: Vec<_> = self.pins().of_task(task).flat_map(|pin| pin.digests.clone()).collect();
        let digest =
            pinned.into_iter().find(|digest| !is_encrypted_name(digest) && key.encrypted_name(digest) == *name)?;
        Some(PlainFile { digest, secret: key, folder: None })
    }

    /// The digest of the pinned file of `task` that has the encrypted name `name`, or else `name`. Blocking.
    pub fn plain_digest(&self, task: TaskId, name: ContentDigest) -> ContentDigest {
        self.plain_file(task, &name).map_or(name, |file| file.digest)
    }

    /// Whether a pin of `task`, or of one of its runs, exists.
    pub fn has_pins(&self, task: TaskId) -> bool {
        self.pins().of_task(task).next().is_some()
    }
}
