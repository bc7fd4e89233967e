//! Chooses whether a file travels as it is or as a bundle. A custodian is never asked for a plain digest, which would let
//! it test guesses of the content.

use super::{Bundle, BundledInput};
use crate::error::PutError;
use crate::fetch::{ArtifactFetcher, FetchError, Wanted, broken_task};
use crate::protocol::Transfer;
use crate::store::ArtifactStore;
use adapter_contract::sync::lock;
use adapter_files::sealed::{SealKey, is_encrypted_name};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_telemetry::spawn::spawn_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};

/// Enough for the tasks that are being staged at once.
const TASKS_MAX: usize = 1024;

/// The folders that were opened lately. Their parts are requested next, and need no transfer.
#[derive(Default)]
pub(crate) struct OpenedBundles {
    parts: Mutex<BTreeMap<TaskId, BTreeSet<ContentDigest>>>,
    /// Held while a bundle is made, or fetched and opened.
    locks: Mutex<BTreeMap<ContentDigest, Weak<tokio::sync::Mutex<()>>>>,
}

impl OpenedBundles {
    async fn lock(&self, name: ContentDigest) -> tokio::sync::OwnedMutexGuard<()> {
        let turn = {
            let mut locks = lock(&self.locks);
            locks.retain(|_, turn| turn.strong_count() > 0);
            let turn = locks.get(&name).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(name, Arc::downgrade(&turn));
            turn
        };
        turn.lock_owned().await
    }

    fn note(&self, task: TaskId, digests: Vec<ContentDigest>) {
        let mut parts = lock(&self.parts);
        if parts.len() >= TASKS_MAX {
            parts.pop_first();
        }
        parts.entry(task).or_default().extend(digests);
    }

    fn has(&self, task: TaskId, digest: &ContentDigest) -> bool {
        lock(&self.parts).get(&task).is_some_and(|parts| parts.contains(digest))
    }
}

/// A bundle to fetch and open.
struct Target {
    name: ContentDigest,
    index_key: SealKey,
    size_bytes_max: u64,
}

impl ArtifactStore {
    /// The bundle that has a wanted file. `None` if this node has no key. Blocking.
    fn bundle_with(&self, wanted: &Wanted) -> Option<Target> {
        let keys = self.task_keys()?;
        let key = keys.key(wanted.task)?;
        let inputs = keys.inputs(wanted.task);

        let has_part = |input: &&BundledInput| {
            let manifest = input.folder().and_then(|folder| self.folder_parts(&folder).ok());
            manifest.is_some_and(|manifest| manifest.parts().any(|(part, _)| part == wanted.digest))
        };
        let input = inputs.iter().find(|input| input.digest == wanted.digest).or_else(|| inputs.iter().find(has_part));

        Some(match input.cloned() {
            Some(BundledInput { name, index_key, folder_bytes, .. }) => {
                Target { name, index_key, size_bytes_max: folder_bytes.unwrap_or(wanted.size_bytes_max) }
            }
            None => Target::of_result(&key, wanted),
        })
    }
}

impl Target {
    fn of_result(key: &SealKey, wanted: &Wanted) -> Self {
        let name = key.encrypted_name(&wanted.digest);
        Self { name, index_key: key.index_key(&name), size_bytes_max: wanted.size_bytes_max }
    }
}

fn is_absent<T>(result: &Result<T, FetchError>) -> bool {
    matches!(result, Err(FetchError::Missing { .. } | FetchError::Denied { .. }))
}

impl ArtifactFetcher {
    /// Like [`Self::fetch_for`], with further sources and options.
    pub async fn fetch_wanted(
        &self,
        origin: MemberId,
        member: MemberId,
        wanted: &Wanted,
    ) -> Result<Transfer, FetchError> {
        let task = wanted.task;
        let Some(keys) = self.store.task_keys().filter(|keys| keys.key(task).is_some()) else {
            return self.fetch_as_named(origin, member, wanted).await;
        };
        if is_encrypted_name(&wanted.digest) {
            return self.fetch_bundle(origin, member, wanted).await;
        }

        if !keys.is_reader(member, task) {
            return self.fetch_in_bundle(origin, member, wanted).await;
        }

        let mut from_readers = wanted.clone();
        from_readers.also_from.retain(|helper| keys.is_reader(*helper, task));
        let plain = self.fetch_as_named(origin, member, &from_readers).await;
        if !is_absent(&plain) {
            return plain;
        }

        // A provider that is also a custodian keeps only the bundle.
        let bundled = self.fetch_in_bundle(origin, member, wanted).await;
        if is_absent(&bundled) { plain } else { bundled }
    }

    /// Like [`Self::fetch_wanted`], for a checkpoint that may be known only by its encrypted name. Also returns its digest.
    pub async fn fetch_plain(
        &self,
        origin: MemberId,
        member: MemberId,
        wanted: &Wanted,
    ) -> Result<(Transfer, ContentDigest), FetchError> {
        match self.store.task_keys().and_then(|keys| keys.key(wanted.task)) {
            Some(key) if is_encrypted_name(&wanted.digest) => {
                let target = Target::of_result(&key, wanted);
                let _turn = self.opened.lock(target.name).await;
                let (transfer, digests) = self.fetch_and_open(origin, member, wanted, target).await?;
                Ok((transfer, digests[0]))
            }
            _ => Ok((self.fetch_wanted(origin, member, wanted).await?, wanted.digest)),
        }
    }

    /// Gets a bundle to keep. One whose plain file is here needs no transfer.
    async fn fetch_bundle(&self, origin: MemberId, member: MemberId, wanted: &Wanted) -> Result<Transfer, FetchError> {
        let Wanted { task, digest: name, .. } = *wanted;
        let store = self.store.clone();
        let make = move || -> Result<bool, PutError> {
            let file = store.plain_file(task, &name).filter(|file| store.names(task, &file.digest));
            let Some(bundle) = file.and_then(|file| Bundle::open(&store, &name, &file).ok()) else { return Ok(false) };
            if !store.touch(&name) {
                store.check_limit(bundle.size_bytes())?;
                bundle.store_as(name)?;
            }
            Ok(true)
        };

        let _turn = self.opened.lock(name).await;
        match spawn_blocking(make).await.map_err(broken_task)? {
            Ok(true) => Ok(Transfer::default()),
            Ok(false) | Err(PutError::Source(_)) => self.fetch_as_named(origin, member, wanted).await,
            Err(error) => Err(error.into()),
        }
    }

    /// Gets a plain file from the bundle that `member` has.
    async fn fetch_in_bundle(
        &self,
        origin: MemberId,
        member: MemberId,
        wanted: &Wanted,
    ) -> Result<Transfer, FetchError> {
        let Wanted { task, digest, .. } = *wanted;
        let is_here = async || {
            let store = self.store.clone();
            let was_opened = self.opened.has(task, &digest);
            let touch = move || (was_opened || store.names(task, &digest)) && store.touch(&digest);
            spawn_blocking(touch).await.unwrap_or(false)
        };
        if is_here().await {
            return Ok(Transfer::default());
        }

        let store = self.store.clone();
        let sought = wanted.clone();
        let target = spawn_blocking(move || store.bundle_with(&sought)).await.map_err(broken_task)?;
        let target = target.ok_or(FetchError::Missing { member, digest })?;

        // Another part of the same folder may have brought it.
        let _turn = self.opened.lock(target.name).await;
        if is_here().await {
            return Ok(Transfer::default());
        }

        let (transfer, digests) = self.fetch_and_open(origin, member, wanted, target).await?;
        if !digests.contains(&digest) {
            return Err(FetchError::Corrupt { member, digest });
        }
        self.opened.note(task, digests);
        Ok(transfer)
    }

    /// Deletes the bundle afterwards, unless it is pinned.
    async fn fetch_and_open(
        &self,
        origin: MemberId,
        member: MemberId,
        wanted: &Wanted,
        target: Target,
    ) -> Result<(Transfer, Vec<ContentDigest>), FetchError> {
        let Target { name, index_key, size_bytes_max } = target;
        let mut bundle = wanted.clone();
        bundle.digest = name;
        bundle.size_bytes_max = size_bytes_max;
        bundle.plain = None;

        // A custodian's own copy is as good as any: the key authenticates it.
        let is_kept = self.store.names(wanted.task, &name) && self.store.has(&name);
        let transfer = if is_kept { Transfer::default() } else { self.fetch_as_named(origin, member, &bundle).await? };

        let store = self.store.clone();
        let open = move || {
            let opened = store.open_bundle(&name, &index_key);
            if let Err(PutError::Source(error)) = &opened {
                store.note_failure(&name, error);
            }
            store.purging().remove_unpinned(store.pins(), &name).map_err(PutError::disk)?;
            opened
        };

        match spawn_blocking(open).await.map_err(broken_task)? {
            Ok(digests) => Ok((transfer, digests)),
            Err(PutError::Source(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
                tracing::warn!(%member, %name, %error, "failed to open an encrypted copy");
                Err(FetchError::Corrupt { member, digest: wanted.digest })
            }
            Err(error) => Err(error.into()),
        }
    }
}
