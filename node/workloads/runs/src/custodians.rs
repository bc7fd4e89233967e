//! What a run gets from its task's custodians once it is bound, and what it sends them: secrets and checkpoints.
//!
//! `node-tasks`, which depends on this crate, implements the two protocols.

use crate::channel::RunLease;
use crate::executor::RunExecutor;
use crate::images::{Subject, Unpinned};
use crate::job::{Done, Phase};
use crate::judging::Judging;
use crate::store_wait::Waiter;
use adapter_contract::contract::{Adapter, RunInput, RunKey, RunRequest};
use adapter_contract::job::{DOWNLOADS_DIGEST_VARIABLE, RunArchive, RunOptions, RunSecrets};
use adapter_files::checkpoint::{RESTORED_ASIDE, RESTORED_INPUT};
use async_trait::async_trait;
use bytes::Bytes;
use consensus_base::time::Timestamp;
use cpi::ids::{ContentDigest, Fence, MemberId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::TaskDocument;
use node_artifacts::ArtifactStore;
use node_telemetry::spawn::{spawn_blocking, spawn_task};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// A checkpoint in the artifact store. Checkpoints are ordered by fence, then by sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The run that saved it.
    pub fence: Fence,
    /// Its number, which rises across the task's runs.
    pub sequence: u64,
    /// The region of that run.
    pub provider: MemberId,
    /// The tar archive.
    pub digest: ContentDigest,
    /// Size of the archive, in bytes.
    pub size_bytes: u64,
    /// When the provider took it from the backend, by the provider's clock.
    pub at: Timestamp,
}

/// Fetches secrets from a task's origin.
#[async_trait]
pub trait SecretSource: Send + Sync {
    /// Returns the secrets of a bound run. Waits a bounded time for the origin.
    async fn fetch(&self, lease: &RunLease) -> Result<RunSecrets, Reason>;
}

/// Fetches what a lease's outline leaves out.
#[async_trait]
pub trait DocumentSource: Send + Sync {
    /// Returns the whole document once the run is bound. Waits a bounded time for the origin or two custodians.
    async fn fetch(&self, lease: &RunLease) -> Result<Bytes, Reason>;
}

/// Moves checkpoints between a run and its task's custodians.
#[async_trait]
pub trait CheckpointTransfer: Send + Sync {
    /// Fetches the task's latest checkpoint, if it has one, and pins it for the run.
    async fn restore(&self, lease: &RunLease) -> Result<Option<Checkpoint>, Reason>;

    /// Copies each checkpoint of a run to the custodians. Returns after the run has ended and its last one is copied.
    async fn save(&self, run: SavingRun);

    /// Like `save`, and keeps the number of the backend's latest checkpoint in `latest`.
    async fn save_observed(&self, run: SavingRun, latest: Arc<AtomicU64>) {
        let _ = latest;
        self.save(run).await;
    }
}

/// A run whose checkpoints are copied.
pub struct SavingRun {
    /// Its lease.
    pub lease: RunLease,
    /// Its backend.
    pub adapter: Arc<dyn Adapter>,
    /// The interval at which the backend saves.
    pub every: Duration,
    /// The checkpoint that it started from.
    pub restored: Option<Checkpoint>,
    /// Cancelled when it has ended.
    pub ended: CancellationToken,
}

/// The executor's connection to the custodians of its runs' tasks.
#[derive(Clone)]
pub struct Custodians {
    pub documents: Arc<dyn DocumentSource>,
    /// Provides secrets.
    pub secrets: Arc<dyn SecretSource>,
    /// Restores and saves checkpoints.
    pub checkpoints: Arc<dyn CheckpointTransfer>,
}

/// Inputs that only a task's bound run may receive: its secrets, its pinned image and the restored checkpoint.
#[derive(Debug, Default)]
pub(super) struct BoundInputs {
    secrets: RunSecrets,
    pub image: Option<String>,
    pub downloads_digest: Option<String>,
    pub restored: Option<Checkpoint>,
    restored_input: Option<RunInput>,
}

pub(super) fn needs_secrets(spec: &TaskDocument) -> bool {
    let job = &spec.job;
    let mut urls = job.downloads.iter().map(|input| &input.from).chain(job.uploads.iter().map(|output| &output.to));
    !job.secrets.is_empty() || job.image_pull_secret.is_some() || urls.any(|url| url.starts_with("s3://"))
}

impl RunExecutor {
    /// Stages what the custodians give only to a bound run.
    pub(super) fn stage_bound(&mut self, key: RunKey) {
        let Some(job) = self.jobs.get_mut(&key) else { return };
        job.phase = Phase::Staging;
        let (lease, spec, stop) = (job.lease.clone(), Arc::clone(&job.spec), job.stop.clone());
        let unpinned = Unpinned::of(job, self.backends.image_pins());
        let (custodians, store, done) = (self.custodians.clone(), self.fetcher.store().clone(), self.done.clone());
        let adapter = Arc::clone(&job.adapter);
        let judging = Judging::of(job, &self.backends);
        spawn_task(async move {
            if spec.job.checkpoint.is_some() {
                let (store, run) = (store.clone(), node_artifacts::PinOwner::Run(key));
                // Without the mark, a restart only places the task again.
                let mark = move || store.pin(run, [], []).and_then(|()| store.mark_unsubmitted(key));
                let _ = spawn_blocking(mark).await;
            }
            let waiter = Waiter { key, done: done.clone() };
            let fetching = BoundInputs::fetch(custodians, &lease, &spec, unpinned, store, adapter.as_ref(), &waiter);
            let fetching = lease.trace.scope(fetching);
            if let Some(inputs) = stop.run_until_cancelled(fetching).await {
                // A worker may have refused the checkpoint.
                if let Some(reason) = inputs.as_ref().err().filter(|_| adapter.verdict(key).is_some()) {
                    judging.conclude_staging(reason.clone()).await;
                }
                let _ = done.send(Done::StagedBound(key, inputs.map(Box::new)));
            }
        });
    }
}

impl BoundInputs {
    /// Whether a task has any.
    pub fn are_needed(spec: &TaskDocument) -> bool {
        needs_secrets(spec) || spec.job.checkpoint.is_some()
    }

    /// Fetches them, and stages the checkpoint for the backend.
    pub async fn fetch(
        custodians: Option<Custodians>,
        lease: &RunLease,
        spec: &TaskDocument,
        unpinned: Vec<Unpinned>,
        store: ArtifactStore,
        adapter: &dyn Adapter,
        waiter: &Waiter,
    ) -> Result<Self, Reason> {
        let unsupported =
            || Reason::new(ReasonCode::BackendUnsupported, "this region handles no secrets or checkpoints");
        let (custodians, mut inputs) = (custodians.ok_or_else(unsupported)?, Self::default());
        for one in unpinned {
            let digest = one.pinned().await?;
            match one.subject {
                Subject::Image(name) => {
                    inputs.image = digest.map(|digest| adapter_contract::pinned_image(&name, &digest))
                }
                Subject::Downloads => inputs.downloads_digest = digest,
            }
        }
        if needs_secrets(spec) {
            inputs.secrets = custodians.secrets.fetch(lease).await?;
        }
        let mut has_found_damage = false;
        while spec.job.checkpoint.is_some() && inputs.restored_input.is_none() {
            inputs.restored = custodians.checkpoints.restore(lease).await?;
            let Some(Checkpoint { digest, .. }) = inputs.restored else { break };

            match waiter.outlast(|| crate::restore::stage(&store, adapter, waiter, spec, digest)).await {
                // This region's copy is damaged. Find all bad chunks, so that another region replaces them at once.
                Err(_) if !store.has(&digest) && !has_found_damage => {
                    has_found_damage = true;
                    let store = store.clone();
                    let _ = spawn_blocking(move || store.verify(&digest)).await;
                }
                staged => inputs.restored_input = Some(staged?),
            }
        }
        Ok(inputs)
    }

    /// Adds them to a submission. The secrets are moved, so that the executor keeps no copy.
    pub fn add_to(&mut self, request: &mut RunRequest, options: &mut RunOptions) {
        options.secrets = std::mem::take(&mut self.secrets);
        request.image = self.image.clone().or(request.image.take());
        request.env.extend(self.downloads_digest.clone().map(|digest| (DOWNLOADS_DIGEST_VARIABLE.to_owned(), digest)));
        // A backend may give a resumed run priority, so the document must not claim to be one.
        request.env.remove("CAUSEWAY_CHECKPOINT_RESTORED");
        let (Some(input), Some(folder)) = (&self.restored_input, &options.checkpoint) else { return };
        request.inputs.push(input.clone());
        request.env.insert("CAUSEWAY_CHECKPOINT_RESTORED".to_owned(), "1".to_owned());
        let into = if folder.path == "." { RESTORED_ASIDE.to_owned() } else { folder.path.clone() };
        // Backends of earlier releases would fetch these over the checkpoint.
        options.downloads.retain(|download| !std::path::Path::new(&download.path).starts_with(&into));
        options.archives.push(RunArchive { input: RESTORED_INPUT.to_owned(), into });
    }
}

/// The background task that copies a run's checkpoints. Dropping it stops the task.
pub(super) struct Saver {
    /// The number of the backend's latest checkpoint.
    pub latest: Arc<AtomicU64>,
    ended: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl Saver {
    /// Starts copying, if the job has checkpoints.
    pub fn start(custodians: Option<&Custodians>, job: &crate::job::Job) -> Option<Self> {
        let every = Duration::from_millis(crate::stage::interval_ms(job.spec.job.checkpoint.as_ref()?, &job.spec.job));
        let (checkpoints, ended) = (Arc::clone(&custodians?.checkpoints), CancellationToken::new());
        let run = SavingRun {
            lease: job.lease.clone(),
            adapter: Arc::clone(&job.adapter),
            every,
            restored: job.bound.as_ref().and_then(|inputs| inputs.restored),
            ended: ended.clone(),
        };
        let latest = Arc::new(AtomicU64::new(0));
        let observed = Arc::clone(&latest);
        let task = tokio::spawn(async move { checkpoints.save_observed(run, observed).await });
        Some(Self { latest, ended, task: AbortOnDropHandle::new(task) })
    }

    /// Waits until the last checkpoint of an ended run is copied, or cannot be.
    pub async fn finish(self) {
        self.ended.cancel();
        if let Err(error) = self.task.await {
            tracing::error!(%error, "the task that copies checkpoints failed");
        }
    }
}
