//! Staging: fetches a run's inputs from its origin into the local store, then writes them as plain files for the
//! backend.

use crate::channel::RunLease;
use crate::shared::StagingRun;
use adapter_contract::contract::{RunInput, RunOutput, RunRequest, RunVolume};
use adapter_contract::job::{
    ARGS_VARIABLE, CHECKPOINT_PATHS_VARIABLE, GRACE_VARIABLE, ORIGIN_VARIABLE, RunCheckpoint, RunOptions, USER_VARIABLE,
};
use adapter_contract::volume::{HOME_VARIABLE, VOLUME_IDS_VARIABLE, WORKSPACE_STORAGE_VARIABLE, WORKSPACE_VARIABLE};
use adapter_contract::{CONFINED_CHIPS_VARIABLE, SHARED_FOLDER_VARIABLE};
use adapter_files::checkpoint::Selection;
use adapter_files::folder::{Manifest, digest_of};
use adapter_files::store::ReadFault;
use consensus_core::admission::RunKind;
use consensus_core::negotiation::Confinement;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{ARRAY_ID_VARIABLE, TaskDocument};
use cpi::task::{InputFile, ScratchVolume, is_run_path, is_volume_name};
use futures::{StreamExt as _, TryStreamExt as _};
use node_artifacts::{ArtifactFetcher, ArtifactStore, FetchError, PinOwner, PlainCopies, PutError, Wanted, reads};
use node_telemetry::spawn::spawn_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum concurrent input fetches per run.
const INPUTS_AT_ONCE: usize = 6;
/// A round of fetches that takes longer than this has made progress, so its failure begins a new outage.
const STALLED_ROUND_MAX: Duration = Duration::from_secs(600);
/// Bounds of the wait for an unreachable origin. The lower one covers a planned stop.
const ORIGIN_WAIT_MIN: Duration = Duration::from_secs(40 * 60);
const ORIGIN_WAIT_MAX: Duration = Duration::from_secs(12 * 3600);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The backends besides the runner that keep an input only for its run.
const OWN_BACKENDS: [&str; 2] = ["local", "workers"];

/// The interval between checkpoints. The origin checked the minimum, but is not trusted.
pub(super) fn interval_ms(checkpoint: &cpi::task::job::Checkpoint, job: &cpi::task::job::JobOptions) -> u64 {
    // A save shows that the run has not stalled only once it is packed.
    let noticed_ms = job.stall_timeout.map_or(u64::MAX, |timeout| timeout.ms / 2);
    checkpoint.every.ms.min(noticed_ms).max(1000)
}

/// Parses the task document of a lease.
pub(super) fn read_document(lease: &RunLease) -> Result<TaskDocument, Reason> {
    let mut spec = consensus_core::negotiation::read_document(&lease.document).map_err(|error| {
        Reason::new(ReasonCode::InvalidTask, format!("the lease's task document is invalid: {error}"))
    })?;
    // The origin is not trusted to have validated it, and neither a time limit nor a cancellation ends a grace period.
    if let Some(grace) = &mut spec.job.grace_period {
        grace.ms = grace.ms.min(cpi::task::GRACE_PERIOD_MS_MAX);
    }
    Ok(spec)
}

fn digest(input: &InputFile) -> Result<ContentDigest, Reason> {
    input.digest.ok_or_else(|| Reason::new(ReasonCode::InvalidTask, format!("input {} was never uploaded", input.path)))
}

/// Fetches and pins all inputs of a run. Enforces `bytes_max` on their total size, which cannot be checked earlier if
/// the document declares no sizes. Returns the manifests of its folders.
pub(super) async fn stage(
    lease: &RunLease,
    spec: &TaskDocument,
    fetcher: &ArtifactFetcher,
    bytes_max: u64,
) -> Result<Vec<Manifest>, Reason> {
    // A copy that is found damaged counts as absent, so the next round fetches it. A manifest and a part take one each.
    for _ in 0..2 {
        match stage_once(lease, spec, fetcher, bytes_max).await {
            Err(reason) if reason.code == ReasonCode::InputCorrupt => {}
            staged => return staged,
        }
    }
    stage_once(lease, spec, fetcher, bytes_max).await
}

async fn stage_once(
    lease: &RunLease,
    spec: &TaskDocument,
    fetcher: &ArtifactFetcher,
    bytes_max: u64,
) -> Result<Vec<Manifest>, Reason> {
    // Limit each input to its declared size.
    let wanted = |input: &InputFile| Ok::<_, Reason>((digest(input)?, input.size_bytes.unwrap_or(bytes_max)));
    let mut wanted: Vec<(ContentDigest, u64)> = spec.inputs.iter().map(wanted).collect::<Result<_, _>>()?;
    let too_large =
        || Reason::new(ReasonCode::StagingFull, format!("the inputs exceed this region's limit of {bytes_max} bytes"));
    let undeclared: BTreeSet<_> =
        spec.inputs.iter().filter(|input| input.size_bytes.is_none()).filter_map(|input| input.digest).collect();
    let progress = fetcher.progress(lease.key.task);
    progress.show_to(lease.readers());
    let copies = PlainCopies::default();
    let mut manifests = Vec::new();
    if !spec.job.folders.is_empty() {
        let folders = spec.job.folders.clone();
        if folders.iter().map(|folder| folder.size_bytes).fold(0, u64::saturating_add) > bytes_max {
            return Err(too_large());
        }
        let heads = folders.iter().map(|folder| (folder.digest, folder.size_bytes)).collect();
        fetch_all(lease, fetcher, heads, &copies).await?;
        let store = fetcher.store().clone();
        let read = spawn_blocking(move || crate::folders::manifests(&folders, &store)).await;
        manifests = read.map_err(|error| Reason::new(ReasonCode::Internal, error.to_string()))??;
        wanted.extend(manifests.iter().flat_map(Manifest::parts));
    }
    if wanted.is_empty() {
        return Ok(manifests);
    }
    let (key, digests) = (lease.key, wanted.iter().map(|(digest, _)| *digest).collect::<Vec<_>>());
    let sizes: BTreeMap<_, _> = wanted.iter().copied().filter(|(digest, _)| !undeclared.contains(digest)).collect();
    let (store, origin, total) =
        (fetcher.store().clone(), lease.origin, sizes.values().copied().fold(0, u64::saturating_add));
    progress.expect(total);
    // The decrypted copies need as much again. The pin keeps this check from evicting the inputs themselves.
    pin(lease, fetcher, digests.clone()).await?;
    spawn_blocking(move || store.check_room_for(origin, &sizes, total))
        .await
        .map_err(|error| Reason::new(ReasonCode::Internal, error.to_string()))?
        .map_err(|error| reason_of(&FetchError::Store(error)))?;
    fetch_all(lease, fetcher, wanted, &copies).await?;
    if digests.iter().filter_map(|digest| fetcher.store().size(digest)).fold(0, u64::saturating_add) > bytes_max {
        return Err(too_large());
    }
    let store = fetcher.store().clone();
    let shared = shared_archives(spec, &manifests);
    let lay_out = move || match store.lay_out_from(key, &digests, &copies, &shared) {
        Ok(()) => Ok(manifests),
        Err(PutError::Source(source)) => {
            let error = reads::classify(&source);
            if error.fault == ReadFault::Lost {
                // Find all damaged inputs, so that one round replaces them.
                digests.iter().for_each(|digest| drop(store.verify(digest)));
            }
            Err(reads::reason(&error))
        }
        Err(error) => Err(reason_of(&FetchError::Store(error))),
    };
    spawn_blocking(lay_out).await.map_err(|error| Reason::new(ReasonCode::Internal, error.to_string()))?
}

/// The inputs of an array's element that backends only unpack. They may give any other file to the run itself.
fn shared_archives(spec: &TaskDocument, manifests: &[Manifest]) -> BTreeSet<ContentDigest> {
    if !spec.env.contains_key(ARRAY_ID_VARIABLE) {
        return BTreeSet::new();
    }

    let mut archives: BTreeSet<_> = manifests.iter().flat_map(|it| &it.archives).map(|part| part.digest).collect();
    let large_files = manifests.iter().flat_map(|it| &it.files).map(|file| file.digest);
    for digest in large_files.chain(spec.inputs.iter().filter_map(|input| input.digest)) {
        archives.remove(&digest);
    }
    archives
}

/// Hashes the staged inputs that have list names, unless their backend is known not to trust a digest. Another might keep
/// files by their digests, and so give one run's bytes to a run that has stated a false SHA-256.
pub(super) async fn check_stated_digests(
    run: &StagingRun,
    manifests: &[Manifest],
    store: &ArtifactStore,
) -> Result<(), Reason> {
    let files = run.spec.inputs.iter().filter_map(|input| input.digest);
    let inputs = files.chain(manifests.iter().flat_map(Manifest::parts).map(|(digest, _)| digest));
    let stated: BTreeMap<_, _> = inputs.filter_map(|name| Some((name, store.stated_sha256(&name)?))).collect();
    if stated.is_empty() || run.adapter.capabilities().by_runner {
        return Ok(());
    }
    if OWN_BACKENDS.contains(&run.adapter.describe().backend.as_str()) {
        return Ok(());
    }

    let key = run.lease.key;
    let store = store.clone();
    let check = move || {
        for (name, sha256) in stated {
            let hashed = std::fs::File::open(store.input_path(key, &name)).and_then(digest_of);
            let (found, _) = hashed.map_err(|error| Reason::new(ReasonCode::InputLost, format!("{name}: {error}")))?;
            if found != sha256 {
                let why = format!("the input {name} has the SHA-256 {found}, but its upload stated {sha256}");
                return Err(Reason::new(ReasonCode::InvalidTask, why));
            }
        }
        Ok(())
    };
    spawn_blocking(check).await.map_err(|error| Reason::new(ReasonCode::Internal, error.to_string()))?
}

/// Pins inputs before they are fetched, so the garbage collector cannot remove one that has just arrived. The pin has no
/// readers, so it gives nobody access to an input that turns out not to be the origin's.
async fn pin(lease: &RunLease, fetcher: &ArtifactFetcher, pinned: Vec<ContentDigest>) -> Result<(), Reason> {
    let (store, key) = (fetcher.store().clone(), lease.key);
    spawn_blocking(move || store.pin(PinOwner::Run(key), pinned, []).and_then(|()| store.mark_unsubmitted(key)))
        .await
        .map_err(|error| Reason::new(ReasonCode::Internal, error.to_string()))?
        .map_err(|error| Reason::new(ReasonCode::DiskFull, format!("failed to pin the inputs: {error}")))
}

/// Pins and fetches artifacts, each of at most the given length.
async fn fetch_all(
    lease: &RunLease,
    fetcher: &ArtifactFetcher,
    wanted: Vec<(ContentDigest, u64)>,
    copies: &PlainCopies,
) -> Result<(), Reason> {
    pin(lease, fetcher, wanted.iter().map(|(digest, _)| *digest).collect()).await?;
    let began = Instant::now();
    futures::stream::iter(wanted)
        .map(|(digest, size_bytes_max)| async move {
            let wanted = Wanted::new(lease.key.task, digest, size_bytes_max).also_from(lease.readers());
            fetch_from_any(lease, fetcher, wanted.decrypting_into(copies), began).await
        })
        .buffer_unordered(INPUTS_AT_ONCE)
        .try_collect()
        .await
}

/// Fetches an input from the origin, falling back to the custodians, which may have a copy. An unreachable origin is
/// waited for as long as the staging has taken since it `began`, within bounds.
async fn fetch_from_any(
    lease: &RunLease,
    fetcher: &ArtifactFetcher,
    wanted: Wanted,
    began: Instant,
) -> Result<(), Reason> {
    let mut give_up_at = None;
    loop {
        let (mut first, mut is_origin_away, tried) = (None, false, Instant::now());
        let mut outage = None;
        for member in lease.readers() {
            match fetcher.fetch_wanted(lease.origin, member, &wanted).await {
                Ok(_) => return Ok(()),
                Err(error) if reads::outage(&error).is_some() => outage = reads::outage(&error),
                Err(
                    error @ (FetchError::Unreachable { .. } | FetchError::Missing { .. } | FetchError::Denied { .. }),
                ) => {
                    // After an adoption, the lease's origin is not the region that has the inputs.
                    let is_origin = member == lease.origin || lease.custodians.first() == Some(&member);
                    is_origin_away |= is_origin && matches!(error, FetchError::Unreachable { .. });
                    first.get_or_insert_with(|| reason_of(&error));
                }
                Err(error) => return Err(reason_of(&error)),
            }
        }
        if let Some(outage) = outage {
            return Err(outage);
        }
        if tried.elapsed() > STALLED_ROUND_MAX {
            give_up_at = None;
        }
        let wait = began.elapsed().clamp(ORIGIN_WAIT_MIN, ORIGIN_WAIT_MAX);
        if !is_origin_away || Instant::now() >= *give_up_at.get_or_insert(Instant::now() + wait) {
            return Err(first.unwrap_or_else(|| ReasonCode::InputLost.into()));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

fn reason_of(error: &FetchError) -> Reason {
    let code = match error {
        FetchError::Missing { .. } | FetchError::Denied { .. } => ReasonCode::InputLost,
        FetchError::Corrupt { .. } => ReasonCode::InputCorrupt,
        FetchError::Unreachable { .. } => ReasonCode::PeerUnreachable,
        FetchError::Store(PutError::DiskFull { .. } | PutError::StoreFull { .. }) => ReasonCode::StagingFull,
        FetchError::Store(_) => ReasonCode::DiskFull,
    };
    let detail = match std::error::Error::source(error) {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    };
    Reason::new(code, detail)
}

/// Builds the backend request for a staged run. `origin` is the name of the lease's origin.
pub(super) fn request(
    lease: &RunLease,
    spec: &TaskDocument,
    kind: RunKind,
    origin: String,
    store: &ArtifactStore,
) -> Result<RunRequest, Reason> {
    let variant =
        match lease.variant {
            0 => None,
            number => Some(spec.variants.get(usize::from(number) - 1).ok_or_else(|| {
                Reason::new(ReasonCode::InvalidTask, format!("the document has no variant {number}"))
            })?),
        };
    let command =
        variant.map(|variant| &variant.command).filter(|command| !command.is_empty()).unwrap_or(&spec.command);
    let image = variant.and_then(|variant| variant.image.clone()).or_else(|| spec.image.clone());
    let input = |input: &InputFile| -> Result<RunInput, Reason> {
        let digest = digest(input)?;
        let source = store.input_path(lease.key, &digest);
        Ok(RunInput {
            path: input.path.clone(),
            source,
            digest: store.expected_sha256(digest),
            executable: input.executable,
        })
    };
    let inputs: Vec<RunInput> = spec.inputs.iter().map(input).collect::<Result<_, _>>()?;
    let outputs = spec.outputs.iter().map(|output| RunOutput { path: output.path.clone(), optional: output.optional });
    let volume = |volume: &ScratchVolume| {
        let ScratchVolume { name, size, path } = volume.clone();
        // Validate again: the origin checked this, but is not trusted.
        if !is_volume_name(&name) || !is_run_path(&path) {
            let why = format!("volume {name:?} at {path:?} has an invalid name or path");
            return Err(Reason::new(ReasonCode::InvalidTask, why));
        }
        Ok(RunVolume { name, path, size_bytes: size.0 })
    };
    let volumes: Vec<RunVolume> = spec.volumes.iter().map(volume).collect::<Result<_, _>>()?;
    // Backends choose accounts and kill delays by these, so the document must not set them.
    let mut env = spec.env.clone();
    crate::environment::activate(spec, &mut env);
    env.insert(ORIGIN_VARIABLE.to_owned(), origin);
    if let Some((own, first)) = env.get_mut(ARRAY_ID_VARIABLE).zip(lease.job.and_then(|job| job.array)) {
        *own = first.to_string();
    }
    env.remove(GRACE_VARIABLE);
    env.remove(adapter_contract::chunks::CHUNKS_VARIABLE);
    env.remove(adapter_contract::gang::RANKS_VARIABLE);
    env.extend(spec.job.grace_period.map(|grace| (GRACE_VARIABLE.to_owned(), grace.ms.to_string())));
    env.remove(ARGS_VARIABLE);
    env.extend(spec.job.args.as_ref().map(|args| (ARGS_VARIABLE.to_owned(), serde_json::json!(args).to_string())));
    env.remove(CHECKPOINT_PATHS_VARIABLE);
    env.extend(Selection::variable_of(spec).map(|json| (CHECKPOINT_PATHS_VARIABLE.to_owned(), json)));
    env.remove(USER_VARIABLE);
    env.extend(spec.job.user.map(|_| (USER_VARIABLE.to_owned(), "root".to_owned())));
    let lasting = &spec.job.lasting_volumes;
    // Backends take the first for the home, if there is one.
    let home_first = lasting.iter().filter(|volume| volume.home).chain(lasting.iter().filter(|volume| !volume.home));
    let ids: Vec<String> = home_first.filter_map(|volume| Some(volume.site.as_ref()?.id.to_string())).collect();
    env.remove(VOLUME_IDS_VARIABLE);
    env.extend((!ids.is_empty()).then(|| (VOLUME_IDS_VARIABLE.to_owned(), ids.join(","))));
    env.remove(CONFINED_CHIPS_VARIABLE);
    let confinement = Confinement::of(spec).filter(|confinement| !confinement.chips.is_empty());
    env.extend(confinement.map(|confinement| (CONFINED_CHIPS_VARIABLE.to_owned(), confinement.chips.join(","))));
    env.remove(SHARED_FOLDER_VARIABLE);
    if let Some(path) = &spec.job.shared_folder {
        if !is_run_path(path) {
            return Err(Reason::new(ReasonCode::InvalidTask, format!("shared_folder {path:?} is not a valid path")));
        }
        env.insert(SHARED_FOLDER_VARIABLE.to_owned(), path.clone());
    }
    env.remove(HOME_VARIABLE);
    env.extend(lasting.iter().find(|volume| volume.home).map(|home| (HOME_VARIABLE.to_owned(), home.path.clone())));
    env.remove(WORKSPACE_VARIABLE);
    if kind == RunKind::Workspace {
        env.insert(WORKSPACE_VARIABLE.to_owned(), spec.name.clone());
        env.insert(WORKSPACE_STORAGE_VARIABLE.to_owned(), lease.need.storage_bytes.to_string());
    }
    Ok(RunRequest {
        key: lease.key,
        pool: lease.pool.clone(),
        class: lease.class.clone(),
        need: lease.need,
        ranks: spec.ranks,
        command: command.clone(),
        image,
        env,
        inputs,
        outputs: outputs.collect(),
        volumes,
        max_runtime_ms: spec.max_runtime.ms,
        lease_ttl_ms: lease.lease_ttl_ms,
        freeze_on_lapse: lease.freeze_on_lapse,
        role: crate::environment::role_of(kind, spec),
        first_task: lease.job.map(|job| job.task),
    })
}

/// Builds the options of a run that follow from its document.
pub(super) fn options(spec: &TaskDocument) -> RunOptions {
    let (job, mut options) = (&spec.job, RunOptions::default());
    options.grace_ms = job.grace_period.map(|grace| grace.ms);
    options.inputs_are_disposable = true;
    options.downloads.clone_from(&job.downloads);
    options.uploads.clone_from(&job.uploads);
    options.checkpoint = job
        .checkpoint
        .as_ref()
        .map(|saved| RunCheckpoint { path: saved.path.clone(), every_ms: interval_ms(saved, job) });
    options
}
