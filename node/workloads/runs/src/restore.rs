//! Stages the checkpoint that a run starts from: as chunks on its servers, or as an archive for a backend without chunks.

use crate::delivery::{blocking, moves_chunks, transfer_all};
use crate::store_wait::Waiter;
use adapter_contract::chunks::{Restore, Transfer};
use adapter_contract::contract::{Adapter, AdapterError, RunInput, RunKey};
use adapter_contract::shares_checkpoint;
use adapter_files::checkpoint::RESTORED_INPUT;
use adapter_files::delivery::restore::disk_bytes;
use adapter_files::delivery::{Descriptor, Header, Kind, Outage, writers_of};
use adapter_files::store::{Content, Entry, FolderManifest, FolderWriter, Naming};
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::TaskDocument;
use node_artifacts::{ArtifactStore, PinOwner, reads};
use node_telemetry::spawn::spawn_blocking;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long failures may last that are due to a worker, and to a transfer from a store that is available.
const WORKER_OUTAGE_MAX: Duration = Duration::from_secs(15);
const TRANSFER_OUTAGE_MAX: Duration = Duration::from_secs(3600);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Stages a checkpoint that the run has pinned, and returns the input that stands for it.
pub(super) async fn stage(
    store: &ArtifactStore,
    adapter: &dyn Adapter,
    waiter: &Waiter,
    spec: &TaskDocument,
    digest: ContentDigest,
) -> Result<RunInput, Reason> {
    let key = waiter.key;
    let here = store.clone();
    let failed = |code, error: AdapterError| {
        Reason::new(code, format!("failed to stage the checkpoint: {}", error.reason.detail))
    };

    let is_shared = shares_checkpoint(spec.job.shared_folder.as_ref(), &crate::stage::options(spec));
    let restore = Restore { digest, ranks: spec.ranks.max(1), own_shards: spec.job.own_shards, is_shared };
    let in_chunks = moves_chunks(adapter, key).await;
    let prepared = blocking(move || match prepare(&here, key, restore, in_chunks) {
        Ok(prepared) => Ok(Ok(prepared)),
        Err(error) => reads::outage(&error).map(Err).ok_or(error),
    });
    let (input, restore) = prepared.await.map_err(|error| failed(ReasonCode::StagingFull, error))??;
    let Some(restore) = restore else { return Ok(input) };

    let transfers: Vec<Transfer> = (0..restore.ranks).map(|rank| Transfer::Restore(rank, restore)).collect();
    let mut outage = Outage::default();
    let mut began = Instant::now();
    while let Err(error) = transfer_all(store, adapter, key, transfers.clone()).await {
        if !error.retryable {
            return Err(failed(error.reason.code, error));
        }

        let is_transfer = error.reason.code == ReasonCode::TransferFailed;
        let limit = if is_transfer { TRANSFER_OUTAGE_MAX } else { WORKER_OUTAGE_MAX };
        if outage.note_failure(began.into_std(), Instant::now().into_std(), limit) > limit {
            let wait = if is_transfer { store_outage(store, digest).await } else { None };
            return Err(wait.unwrap_or_else(|| failed(error.reason.code, error)));
        }

        if is_transfer {
            waiter.report(format!("failed to read the checkpoint: {}", error.reason.detail));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        began = Instant::now();
    }
    Ok(input)
}

/// The reason to go on waiting, if the node cannot read the checkpoint either. A rank's error does not show that.
async fn store_outage(store: &ArtifactStore, digest: ContentDigest) -> Option<Reason> {
    let store = store.clone();
    let verified = spawn_blocking(move || store.verify(&digest)).await.ok()?;
    reads::outage(&verified.err()?)
}

/// Writes the input. Also returns what the ranks must fetch, unless the input is an archive. Blocking.
fn prepare(
    store: &ArtifactStore,
    key: RunKey,
    mut restore: Restore,
    in_chunks: bool,
) -> io::Result<(RunInput, Option<Restore>)> {
    let mut manifest = if in_chunks { store.share_with_run(key, &restore.digest)? } else { None };
    if manifest.is_none() && in_chunks && restore.own_shards {
        let (digest, cut) = cut_archive(store, key, &restore.digest)?;
        restore.digest = digest;
        manifest = Some(Arc::new(cut));
    }

    let path = RESTORED_INPUT.to_owned();
    let Some(manifest) = manifest else {
        store.lay_out(key, &[restore.digest]).map_err(io::Error::other)?;
        let source = store.input_path(key, &restore.digest);
        let digest = store.expected_sha256(restore.digest);
        return Ok((RunInput { path, source, digest, executable: false }, None));
    };

    // This creates the folder of the run's inputs.
    store.lay_out(key, &[]).map_err(io::Error::other)?;
    let source = store.input_path(key, &restore.digest).with_file_name("restored-checkpoint");
    let kind = Kind::Restored { restore, writers: writers_of(&manifest) };
    let header = Header { kind, size_bytes: disk_bytes(&manifest), ..Header::default() };
    let (digest, _) = Descriptor { header, ..Descriptor::default() }.write(&source)?;
    Ok((RunInput { path, source, digest, executable: false }, Some(restore)))
}

/// Makes a folder of a checkpoint that is stored as an archive, as a small one from another region is.
fn cut_archive(
    store: &ArtifactStore,
    key: RunKey,
    digest: &ContentDigest,
) -> io::Result<(ContentDigest, FolderManifest)> {
    let run = store.run_store(key);
    let mut writer = FolderWriter::new(run.as_ref(), 1);
    writer.add_archive(&mut store.reader(digest)?)?;
    let mut manifest = writer.finish()?;

    // Without another entry, a small folder would get the digest of the archive.
    manifest.push(&Entry::new(".".into(), 0o700, 0, Content::Folder))?;
    let (digest, _) = run.commit_folder(&manifest, Naming::Manifest)?;
    store.pin(PinOwner::Run(key), [digest], [])?;
    Ok((digest, manifest))
}
