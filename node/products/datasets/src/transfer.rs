//! Fetches the parts of a dataset into the artifact store, and unpacks them into a folder.

use crate::protocol::Access;
use crate::rows::{Content, EncryptedCopy};
use crate::{Datasets, failed};
use adapter_files::archive::ArchiveError;
use adapter_files::cache::{Base, BuildError, PartSource, build};
use adapter_files::folder::Manifest;
use adapter_files::store::ReadError;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use futures::{StreamExt as _, TryStreamExt as _};
use node_artifacts::{ArtifactStore, FetchError, Progress, SealedPart, UnsealError, Wanted, reads};
use node_runs::cache::Draft;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const PARTS_AT_ONCE: usize = 4;
/// How often, and at which interval, the opening of an encrypted copy looks for a lost keeper.
const KEEPER_POLLS: u32 = 1200;
const KEEPER_POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Reads a stored manifest. Blocking.
pub(crate) fn manifest_of(store: &ArtifactStore, content: Content, label: &str) -> Result<Manifest, Reason> {
    let folder = content.as_folder(label);
    store.folder_parts(&folder).map_err(|error| error.reason(&folder))
}

/// The manifest and the parts of a dataset, if all are stored. Fails if the store is unavailable. Blocking.
pub(crate) fn stored_artifacts(store: &ArtifactStore, content: Content) -> Result<Option<Vec<ContentDigest>>, Reason> {
    let manifest = match manifest_of(store, content, "dataset") {
        Ok(manifest) => manifest,
        Err(reason) if reads::is_outage(&reason) => return Err(reason),
        Err(_) => return Ok(None),
    };
    let is_whole = manifest.parts().all(|(digest, size)| store.has(&digest) && store.size(&digest) == Some(size));
    Ok(is_whole.then(|| manifest.parts().map(|(digest, _)| digest).chain([content.digest]).collect()))
}

/// A stored dataset's manifest with the stated SHA-256 of each part in place of its list name, for clients that verify
/// those. `None` if no part has a list name. Blocking.
pub(crate) fn sha256_manifest(store: &ArtifactStore, content: Content) -> Result<Option<Vec<u8>>, Reason> {
    let manifest = manifest_of(store, content, "dataset")?;
    let is_one_archive = manifest.parts().any(|(digest, _)| digest == content.digest);
    if manifest.parts().all(|(digest, _)| store.stated_sha256(&digest).is_none()) || is_one_archive {
        return Ok(None);
    }
    Ok(Some(manifest.renamed(&|digest| store.expected_sha256(digest)).to_bytes()))
}

impl Datasets {
    /// Fetches a dataset of `home` under the lasting pin `pin`. A call after a failure resumes. The parts that the
    /// cache has in `base` are left out.
    ///
    /// The reason is `peer_unreachable` if a new [`Access`] may help.
    pub(crate) async fn fetch(
        &self,
        home: MemberId,
        access: &Access,
        pin: TaskId,
        progress: &Progress,
        base: Option<&Arc<Base>>,
    ) -> Result<(), Reason> {
        if let Some(copy) = access.encrypted.as_ref().filter(|_| home == self.me) {
            return self.fetch_encrypted(access, copy, pin, progress).await;
        }

        let content = access.content;
        self.with_store(move |store| store.pin_lasting(pin, [content.digest]).map_err(failed)).await?;
        self.fetch_part(home, access, content.digest, content.size_bytes, progress).await?;
        let cache = self.parts.cache.own().clone();
        let base = base.cloned();
        let shown = progress.clone();
        let prepare = move |store: &ArtifactStore| -> Result<Vec<(ContentDigest, u64)>, Reason> {
            let manifest = manifest_of(store, content, "dataset")?;
            let lacking = base.map(|base| base.lacking(&manifest));
            let is_needed = |(digest, _): &(ContentDigest, u64)| lacking.as_ref().is_none_or(|it| it.contains(digest));
            let (parts, cached): (Vec<_>, Vec<_>) = manifest.parts().partition(is_needed);
            cached.into_iter().for_each(|(digest, size)| shown.set(digest, size, size));

            store.pin_lasting(pin, parts.iter().map(|(digest, _)| *digest)).map_err(failed)?;
            let missing = parts.iter().filter(|(digest, _)| !store.has(digest)).map(|(_, size)| *size);
            // The store shares its disk with the cache, which this evicts from if necessary.
            cache.reserve(missing.fold(0, u64::saturating_add)).map_err(|error| error.reason("the dataset"))?;
            Ok(parts)
        };
        let parts = self.with_store(prepare).await?;
        let fetch = |(digest, size): (ContentDigest, u64)| self.fetch_part(home, access, digest, size, progress);
        let fetches: Vec<_> = parts.into_iter().map(fetch).collect();
        futures::stream::iter(fetches).buffer_unordered(PARTS_AT_ONCE).try_collect::<()>().await?;

        self.report_fetched(access).await;
        Ok(())
    }

    /// At the home: restores what it lacks of a dataset from a keeper's copy.
    async fn fetch_encrypted(
        &self,
        access: &Access,
        copy: &EncryptedCopy,
        pin: TaskId,
        progress: &Progress,
    ) -> Result<(), Reason> {
        let folder = copy.content;
        self.fetch_part(self.me, access, folder.digest, folder.size_bytes, progress).await?;
        let manifest = self.with_store(move |store| manifest_of(store, folder, "dataset")).await?;
        let parts: Vec<_> = manifest.parts().map(|(digest, size_bytes)| SealedPart { digest, size_bytes }).collect();

        let cache = self.parts.cache.own().clone();
        let pin_all = move |store: &ArtifactStore, digests: Vec<ContentDigest>| {
            let stored = digests.iter().filter_map(|digest| store.size(digest)).fold(0, u64::saturating_add);
            store.pin_lasting(pin, digests)?;

            // The store shares its disk with the cache, which this evicts from if necessary.
            let reserved = cache.reserve(folder.size_bytes.saturating_sub(stored));
            reserved.map(drop).map_err(|error| io::Error::other(error.reason("the dataset").detail))
        };

        // A failure would lose the earlier parts of a file that has several, so a lost link is waited for here.
        let fetch = |part: SealedPart| async move {
            let is_cut_off = || !access.sources.iter().any(|source| self.is_reachable(*source));
            for _ in 0..KEEPER_POLLS {
                match self.fetch_part(self.me, access, part.digest, part.size_bytes, progress).await {
                    Err(_) if is_cut_off() => tokio::time::sleep(KEEPER_POLL_INTERVAL).await,
                    fetched => return fetched,
                }
            }
            Err(Reason::new(ReasonCode::PeerUnreachable, "the region with its encrypted copy cannot be reached"))
        };

        self.store().unseal(copy.key.clone(), &parts, pin_all, fetch).await.map_err(|error| match error {
            UnsealError::Fetch(reason) => reason,
            UnsealError::Open(cause) if cause.kind() == io::ErrorKind::InvalidData => {
                Reason::new(ReasonCode::InputCorrupt, format!("failed to open its encrypted copy: {cause}"))
            }
            UnsealError::Open(cause) => {
                reads::outage(&cause).unwrap_or_else(|| Reason::new(ReasonCode::StagingFull, cause.to_string()))
            }
        })
    }

    async fn fetch_part(
        &self,
        home: MemberId,
        access: &Access,
        digest: ContentDigest,
        size: u64,
        progress: &Progress,
    ) -> Result<(), Reason> {
        let project = if home == self.me { access.project.clone() } else { format!("{home}/{}", access.project) };
        let wanted = Wanted::new(access.ticket, digest, size).also_from(access.sources.clone());
        let wanted = wanted.in_project(project).reporting(progress);
        let mut failure = Reason::new(ReasonCode::PeerUnreachable, "no region that stores it can be reached");
        let mut outage = None;
        for source in access.sources.clone() {
            match self.parts.fetcher.fetch_wanted(home, source, &wanted).await {
                Ok(transfer) => {
                    // A resumed transfer does not make its sender a holder, so the next version would travel whole.
                    if transfer.bytes > 0 && access.sources.len() == 1 {
                        self.with_store(move |store| {
                            store.add_holder(source, &digest);
                            Ok(())
                        })
                        .await?;
                    }
                    return Ok(());
                }
                Err(error) if reads::outage(&error).is_some() => outage = reads::outage(&error),
                Err(FetchError::Store(error)) => return Err(Reason::new(ReasonCode::StagingFull, error.to_string())),
                Err(error @ FetchError::Corrupt { .. }) => {
                    failure = Reason::new(ReasonCode::InputCorrupt, error.to_string());
                }
                Err(error) => {
                    failure = Reason::new(ReasonCode::PeerUnreachable, format!("{}: {error}", self.region(source)));
                }
            }
        }
        Err(outage.unwrap_or(failure))
    }

    /// Replaces the contents of `draft` with a stored dataset, and counts its bytes in `done`.
    pub(crate) async fn unpack(
        &self,
        content: Content,
        draft: Draft,
        done: Arc<AtomicU64>,
    ) -> Result<Unpacked, Reason> {
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        done.store(0, Ordering::Relaxed);
        self.with_store(move |store| {
            let unpacked = unpack(&StoredParts { store, done: &done, cancel: &cancel }, content, &draft);
            if unpacked.as_ref().is_err_and(|reason| reason.code == ReasonCode::InputCorrupt) {
                // Find all damaged parts, so that one fetch replaces them.
                for (digest, _) in manifest_of(store, content, "dataset")?.parts() {
                    let _ = store.verify(&digest);
                }
            }
            unpacked
        })
        .await
    }
}

/// Counts the bytes that are read, and fails once it is cancelled.
struct Counted<'a, R>(R, &'a AtomicU64, &'a CancellationToken);

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.2.is_cancelled() {
            return Err(io::Error::other("cancelled"));
        }
        let count = self.0.read(buffer).map_err(|error| reads::classify(&error))?;
        self.1.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

/// How an unpacking has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unpacked {
    Complete,
    /// The draft must be filled again, from all of the parts.
    BaseIsUnusable,
}

struct StoredParts<'a> {
    store: &'a ArtifactStore,
    done: &'a AtomicU64,
    cancel: &'a CancellationToken,
}

impl PartSource for StoredParts<'_> {
    fn open(&self, digest: &ContentDigest) -> io::Result<Box<dyn Read + '_>> {
        self.store.check_space().map_err(|error| io::Error::new(io::ErrorKind::StorageFull, error.to_string()))?;
        Ok(Box::new(Counted(self.store.reader(digest)?, self.done, self.cancel)))
    }

    fn sha256(&self, digest: &ContentDigest) -> ContentDigest {
        self.store.expected_sha256(*digest)
    }
}

fn unpack(parts: &StoredParts<'_>, content: Content, draft: &Draft) -> Result<Unpacked, Reason> {
    let manifest = manifest_of(parts.store, content, "dataset")?;
    let unreadable = |error: io::Error| reads::reason(&reads::classify(&error));

    match build(&draft.path, &manifest, draft.base.as_deref(), parts) {
        Ok(()) => Ok(Unpacked::Complete),
        Err(BuildError::Base(error)) => {
            tracing::debug!(%error, "failed to build a dataset from its earlier version");
            Ok(Unpacked::BaseIsUnusable)
        }
        Err(BuildError::Source(error)) if error.kind() == io::ErrorKind::StorageFull => {
            Err(Reason::new(ReasonCode::StagingFull, error.to_string()))
        }
        Err(BuildError::Source(error)) => Err(unreadable(error)),
        Err(BuildError::Archive(ArchiveError::Malformed(error))) if ReadError::find(&error).is_some() => {
            Err(unreadable(error))
        }
        Err(BuildError::Archive(error)) => Err(error.reason()),
    }
}
