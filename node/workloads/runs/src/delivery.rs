//! Turns a backend's checkpoints and outputs into artifacts. For a descriptor, all ranks deliver their chunks in
//! parallel and the manifest is committed. Any other file is copied.

use adapter_contract::chunks::Transfer;
use adapter_contract::contract::{Adapter, AdapterError, OutputFound, RunKey};
use adapter_contract::job::CheckpointFound;
use adapter_files::checkpoint::{archive_has_work, has_work};
use adapter_files::delivery::{Descriptor, Kind, adapter_error};
use adapter_files::store::Naming;
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use node_artifacts::{ArtifactStore, Stored};
use node_telemetry::spawn::spawn_blocking;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

/// A checkpoint in the provider's store. It is not pinned yet.
#[derive(Debug, Clone, Copy)]
pub struct StoredCheckpoint {
    /// The artifact.
    pub digest: ContentDigest,
    /// Its length as a tar archive.
    pub size_bytes: u64,
    /// The time since the program wrote it or, if the backend does not report that, since it was found.
    pub age: Duration,
    /// How often the run has saved files other than logs, if the backend reports that.
    pub saves: Option<u64>,
    /// Whether it has more than logs and settings.
    pub has_work: bool,
}

/// Stores a checkpoint that `adapter` has reported.
pub async fn store_checkpoint(
    store: &ArtifactStore,
    adapter: &dyn Adapter,
    key: RunKey,
    found: CheckpointFound,
) -> Result<StoredCheckpoint, AdapterError> {
    let began = Instant::now();
    let here = store.clone();
    let Some(descriptor) = read_descriptor(adapter, &found.source).await? else {
        let stored = blocking(move || here.put_file(&found.source, found.digest).map_err(io::Error::other)).await?;
        let Stored { digest, size_bytes } = stored;
        let has_work = checkpoint_has_work(store, key, digest).await;
        return Ok(StoredCheckpoint { digest, size_bytes, age: began.elapsed(), saves: None, has_work });
    };

    let header = descriptor.header.clone();
    let has_work = header.saves > 0 && has_work(&descriptor.manifest);
    let bytes_max = store.object_bytes_max();
    if header.size_bytes > bytes_max {
        let why = format!("it has {} bytes, and `artifacts.object_bytes_max` is {bytes_max}", header.size_bytes);
        return Err(AdapterError::fatal(ReasonCode::StagingFull, why));
    }

    if header.parts.len() > 1 {
        let store = store.clone();
        let steps = header.deleted_steps.clone();
        let _ = spawn_blocking(move || store.note_deleted_steps(key, steps)).await;
    }

    let Stored { digest, size_bytes } = commit(store, adapter, key, descriptor, Naming::Manifest).await?;
    let age = blocking(move || {
        here.release_parts_before(key, &header.parts)?;
        Ok(here.age_of_parts(key, &header.parts))
    })
    .await?;
    Ok(StoredCheckpoint {
        digest,
        size_bytes,
        age: age.unwrap_or(began.elapsed()),
        saves: Some(header.saves),
        has_work,
    })
}

/// Whether a checkpoint that the run `key` has saved or restored has more than logs and settings. One that cannot be
/// read is assumed to.
pub async fn checkpoint_has_work(store: &ArtifactStore, key: RunKey, digest: ContentDigest) -> bool {
    let store = store.clone();
    let found = blocking(move || match store.share_with_run(key, &digest)? {
        Some(manifest) => Ok(has_work(&manifest)),
        None => archive_has_work(&mut store.reader(&digest)?),
    });
    found.await.unwrap_or(true)
}

/// Stores an output if it is a descriptor. It is not pinned yet.
pub(crate) async fn store_output(
    store: &ArtifactStore,
    adapter: &dyn Adapter,
    key: RunKey,
    output: &OutputFound,
    naming: Naming,
) -> Result<Option<Stored>, AdapterError> {
    // Copying the file reports why it cannot be read.
    let Ok(Some(descriptor)) = read_descriptor(adapter, &output.source).await else { return Ok(None) };
    commit(store, adapter, key, descriptor, naming).await.map(Some)
}

async fn read_descriptor(adapter: &dyn Adapter, path: &Path) -> Result<Option<Descriptor>, AdapterError> {
    if adapter.chunks().is_none() {
        return Ok(None);
    }
    let path = path.to_owned();
    blocking(move || Descriptor::read(&path)).await
}

async fn commit(
    store: &ArtifactStore,
    adapter: &dyn Adapter,
    key: RunKey,
    Descriptor { header, manifest }: Descriptor,
    naming: Naming,
) -> Result<Stored, AdapterError> {
    let transfers = header.parts.iter().copied().map(Transfer::Deliver).collect();
    if let Err(error) = transfer_all(store, adapter, key, transfers).await {
        // If one rank is refused, the others need no space either.
        if !error.retryable {
            let store = store.clone();
            let _ = spawn_blocking(move || store.abandon_parts(key, &header.parts)).await;
        }
        return Err(error);
    }

    let run = store.run_store(key);
    let (digest, size_bytes) = blocking(move || match header.kind {
        Kind::File => run.commit_file(manifest.entries().next().ok_or(io::ErrorKind::InvalidData)?.content.chunks()),
        _ => run.commit_folder(&manifest, naming),
    })
    .await?;
    Ok(Stored { digest, size_bytes })
}

/// Carries out transfers in parallel. The first failure ends the others, which a later call resumes.
pub(crate) async fn transfer_all(
    store: &ArtifactStore,
    adapter: &dyn Adapter,
    key: RunKey,
    transfers: Vec<Transfer>,
) -> Result<(), AdapterError> {
    let backend = adapter.chunks().ok_or_else(|| AdapterError::unsupported("move chunks"))?;
    let mut calls = futures::stream::FuturesUnordered::new();
    for transfer in transfers {
        calls.push(backend.transfer(key, transfer, store.link_for(key)));
    }

    while let Some(done) = futures::StreamExt::next(&mut calls).await {
        done?;
    }
    Ok(())
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, AdapterError> {
    spawn_blocking(work).await.unwrap_or_else(|error| Err(error.into())).map_err(adapter_error)
}

/// Whether a run that is not submitted yet moves its files as chunks.
pub(crate) async fn moves_chunks(adapter: &dyn Adapter, key: RunKey) -> bool {
    match adapter.chunks() {
        Some(backend) => backend.moves_chunks(key).await,
        None => false,
    }
}
