//! Gives every rank and every run of a task the same image, and the same content of its URL inputs.
//!
//! The first run pulls the image by its tag, with its site's mirrors and logins, and its backend reports the digest.
//! The task keeps that digest, and later runs get it in place of the tag. URL inputs have one digest together, which
//! later runs compare with that of their own downloads.

use crate::channel::RunLease;
use crate::job::{Done, Job};
use adapter_contract::contract::{Adapter, RunKey};
use adapter_contract::is_image_digest;
use async_trait::async_trait;
use cpi::reason::{Reason, ReasonCode};
use std::fmt;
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

/// The name under which the digest of a task's URL inputs is pinned. No image can have it.
pub const DOWNLOADS_PIN: &str = "URL inputs";

/// What a run gets by a name whose content may change.
pub(super) enum Subject {
    Image(String),
    Downloads,
}

impl Subject {
    fn name(&self) -> &str {
        match self {
            Self::Image(name) => name,
            Self::Downloads => DOWNLOADS_PIN,
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Image(name) => write!(f, "image {name}"),
            Self::Downloads => f.write_str("the content of the URL inputs"),
        }
    }
}

/// The image or the URL inputs of a run whose document names no digest for them.
pub(super) struct Unpinned {
    pub subject: Subject,
    pins: Arc<dyn ImagePins>,
    lease: RunLease,
    adapter: Arc<dyn Adapter>,
    ranks: usize,
}

impl Unpinned {
    /// Leaves out what the run has got by its task's pin.
    pub fn of(job: &Job, pins: Option<Arc<dyn ImagePins>>) -> Vec<Self> {
        let Some(pins) = pins else { return Vec::new() };
        let bound = job.bound.as_deref();

        let variant = usize::from(job.lease.variant).checked_sub(1).and_then(|index| job.spec.variants.get(index));
        let image = variant.and_then(|variant| variant.image.as_ref()).or(job.spec.image.as_ref());
        let image = image.filter(|name| !name.contains('@') && bound.is_none_or(|bound| bound.image.is_none()));

        let has_urls = job.spec.job.downloads.iter().any(|download| download.digest.is_none());
        let has_urls = has_urls && bound.is_none_or(|bound| bound.downloads_digest.is_none());

        let subjects = image.cloned().map(Subject::Image).into_iter().chain(has_urls.then_some(Subject::Downloads));
        let unpinned = |subject| Self {
            subject,
            pins: Arc::clone(&pins),
            lease: job.lease.clone(),
            adapter: Arc::clone(&job.adapter),
            ranks: job.spec.ranks as usize,
        };
        subjects.map(unpinned).collect()
    }

    /// The digest, if an earlier run has pinned it.
    pub async fn pinned(&self) -> Result<Option<String>, Reason> {
        let digest = self.pins.get(&self.lease, self.subject.name()).await?;
        Ok(digest.filter(|digest| is_image_digest(digest)))
    }

    /// Pins it for a run that was submitted, in the background.
    pub fn start_pinning(self, done: UnboundedSender<Done>) -> Pinning {
        let ended = CancellationToken::new();
        let started = ended.child_token();
        let task = AbortOnDropHandle::new(tokio::spawn(self.pin(started.clone(), ended.clone(), done)));
        Pinning { started, ended, task }
    }

    async fn pin(self, started: CancellationToken, ended: CancellationToken, done: UnboundedSender<Done>) {
        let Self { subject, pins, lease, adapter, ranks } = self;
        let mut pinned = None;

        for poll in 0..POLLS {
            let is_last = ended.is_cancelled();
            let digests = match subject {
                Subject::Image(_) => adapter.image_digests(lease.key).await,
                Subject::Downloads => adapter.download_digests(lease.key).await,
            };
            let mut digests = digests.unwrap_or_default();
            digests.retain(|digest| is_image_digest(digest));

            if let Some(first) = digests.first().filter(|_| pinned.is_none()) {
                // Only the run that sets the pin is ever restarted, so that this cannot repeat.
                if !pins.set(&lease, subject.name(), first).await {
                    return;
                }
                if matches!(subject, Subject::Image(_)) {
                    let _ = done.send(Done::Progress(lease.key, format!("{subject} is pinned to {first}")));
                }
                pinned = Some(first.clone());
            }
            if digests.iter().any(|digest| Some(digest) != pinned.as_ref()) {
                let why = format!("the ranks got different versions of {subject}; all start again with the same");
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

        if pinned.is_none() && pins.get(&lease, subject.name()).await == Ok(None) {
            let text = format!("{subject} is not pinned, because pool {} did not find its digest", lease.pool);
            let _ = done.send(Done::Progress(lease.key, text));
        }
    }
}

/// The background task that pins a run's image or URL inputs. Dropping it stops the task.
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
