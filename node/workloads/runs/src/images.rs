//! Gives every rank and every run of a task the same image.
//!
//! The first run pulls the image by its tag, with its site's mirrors and logins, and its backend reports the digest.
//! The task keeps that digest, and later runs get it in place of the tag.

use crate::channel::RunLease;
use crate::job::{Done, Job};
use adapter_contract::contract::{Adapter, RunKey};
use adapter_contract::{is_image_digest, pinned_image};
use async_trait::async_trait;
use cpi::reason::{Reason, ReasonCode};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// How often a backend is asked for the digests of all ranks. The pause doubles each time.
const POLLS: u32 = 8;
/// How long the end of a run waits for its image to be pinned.
const END_WAIT: Duration = Duration::from_secs(10);

/// The pins of tasks, which their holders keep.
#[async_trait]
pub trait ImagePins: Send + Sync {
    /// Returns the digest to which the task's `image` is pinned. Waits a bounded time for the holder.
    async fn get(&self, lease: &RunLease, image: &str) -> Result<Option<String>, Reason>;

    /// Pins `image`, and returns whether this call did so. Waits for the holder without a limit.
    async fn set(&self, lease: &RunLease, image: &str, digest: &str) -> bool;

    /// Stops a run, so that its task is placed again without using an attempt.
    async fn restart(&self, key: RunKey, reason: Reason);
}

/// The image of a run whose document names no digest.
pub(super) struct TaggedImage {
    pins: Arc<dyn ImagePins>,
    lease: RunLease,
    adapter: Arc<dyn Adapter>,
    name: String,
    ranks: usize,
}

impl TaggedImage {
    /// `None` also once the run has got its task's pin.
    pub fn of(job: &Job, pins: Option<Arc<dyn ImagePins>>) -> Option<Self> {
        let variant = usize::from(job.lease.variant).checked_sub(1).and_then(|index| job.spec.variants.get(index));
        let name = variant.and_then(|variant| variant.image.as_ref()).or(job.spec.image.as_ref())?;
        if name.contains('@') || job.bound.as_ref().is_some_and(|bound| bound.image.is_some()) {
            return None;
        }

        Some(Self {
            pins: pins?,
            lease: job.lease.clone(),
            adapter: Arc::clone(&job.adapter),
            name: name.clone(),
            ranks: job.spec.ranks as usize,
        })
    }

    /// The image by its digest, if an earlier run has pinned it.
    pub async fn pinned(&self) -> Result<Option<String>, Reason> {
        let digest = self.pins.get(&self.lease, &self.name).await?;
        Ok(digest.filter(|digest| is_image_digest(digest)).map(|digest| pinned_image(&self.name, &digest)))
    }

    /// Pins the image of a run that was submitted, in the background.
    pub fn start_pinning(self, done: UnboundedSender<Done>) -> Pinning {
        let ended = CancellationToken::new();
        let started = ended.child_token();
        let task = AbortOnDropHandle::new(tokio::spawn(self.pin(started.clone(), ended.clone(), done)));
        Pinning { started, ended, task }
    }

    async fn pin(self, started: CancellationToken, ended: CancellationToken, done: UnboundedSender<Done>) {
        let Self { pins, lease, adapter, name, ranks } = self;
        let mut pinned = None;

        for poll in 0..POLLS {
            let is_last = ended.is_cancelled();
            let mut digests = adapter.image_digests(lease.key).await.unwrap_or_default();
            digests.retain(|digest| is_image_digest(digest));

            if let Some(first) = digests.first().filter(|_| pinned.is_none()) {
                // Only the run that sets the pin is ever restarted, so that this cannot repeat.
                if !pins.set(&lease, &name, first).await {
                    return;
                }
                let _ = done.send(Done::Progress(lease.key, format!("image {name} is pinned to {first}")));
                pinned = Some(first.clone());
            }
            if digests.iter().any(|digest| Some(digest) != pinned.as_ref()) {
                let why = format!("the ranks got different versions of image {name}; all start again with the same");
                return pins.restart(lease.key, Reason::new(ReasonCode::RunLost, why)).await;
            }
            if is_last || digests.len() >= ranks {
                return;
            }

            // Some backends know the digest at submission, and the others once the command starts.
            if poll > 0 {
                let _ = tokio::time::timeout(Duration::from_secs(1 << poll), ended.cancelled()).await;
            }
            started.cancelled().await;
        }

        if pinned.is_none() && pins.get(&lease, &name).await == Ok(None) {
            let text = format!("image {name} is not pinned, because pool {} did not find its digest", lease.pool);
            let _ = done.send(Done::Progress(lease.key, text));
        }
    }
}

/// The background task that pins a run's image. Dropping it stops the task.
pub(super) struct Pinning {
    started: CancellationToken,
    ended: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl Pinning {
    pub fn note_start(&self) {
        self.started.cancel();
    }

    /// Call this before the run's end is reported: only the bound run can pin its task's image.
    pub async fn finish(self) {
        self.ended.cancel();
        let _ = tokio::time::timeout(END_WAIT, self.task).await;
    }
}
