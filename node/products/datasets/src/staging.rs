//! Gives a run in this region its datasets: from the cache, which is filled from a stored copy here or elsewhere.

use crate::protocol::{OPEN, Open, Opened, cache_key};
use crate::rows::Content;
use crate::transfer::{Unpacked, stored_artifacts};
use crate::{Datasets, failed, random_id};
use adapter_contract::job::RunMount;
use adapter_files::cache::Base;
use async_trait::async_trait;
use consensus_core::negotiation::RunOutcome;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{DatasetInput, DatasetRef, Environment, EnvironmentStage, JobFeatures, TaskDocument};
use cpi::units::{ByteSize, DurationText};
use node_artifacts::ArtifactStore;
use node_runs::cache::{CacheEntry, Draft};
use node_runs::channel::RunLease;
use node_runs::shared::{Delivery, FolderSource, StagingRun};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Bounds of the wait for an unreachable region, which is as long as the staging has taken. The lower one covers a
/// planned stop.
const WAIT_MIN: Duration = Duration::from_secs(40 * 60);
const WAIT_MAX: Duration = Duration::from_secs(12 * 3600);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The interval between reports doubles from the first to the second.
const REPORT_INTERVALS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(600));

/// The pin of the parts that are being fetched and unpacked.
struct TemporaryPin(ArtifactStore, TaskId);

impl Drop for TemporaryPin {
    fn drop(&mut self) {
        // The next start of the node removes a pin that this leaves.
        let (store, pin) = (self.0.clone(), self.1);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn_blocking(move || store.unpin_lasting(pin));
        }
    }
}

/// Decides how long a staging waits for other regions.
struct Outage {
    began: Instant,
    since: Option<Instant>,
}

impl Outage {
    fn new() -> Self {
        Self { began: Instant::now(), since: None }
    }

    /// Pauses before the next attempt, or gives up with `reason`.
    async fn wait(&mut self, run: &StagingRun, reason: Reason) -> Result<(), Reason> {
        let since = *self.since.get_or_insert_with(Instant::now);
        let (waited, limit) = (since.elapsed(), (since - self.began).clamp(WAIT_MIN, WAIT_MAX));
        if reason.code != ReasonCode::PeerUnreachable || waited > limit {
            return Err(reason);
        }
        let pause = (waited / 2).clamp(Duration::from_millis(100), RETRY_PAUSE_MAX);
        if waited < REPORT_INTERVALS.0 && waited + pause >= REPORT_INTERVALS.0 {
            run.report(format!("waiting for a dataset: {}", reason.detail));
        }
        tokio::time::sleep(pause).await;
        Ok(())
    }
}

/// Runs `step`, and reports how many of `total` bytes are `done`.
async fn reporting<T>(run: &StagingRun, what: &str, done: &AtomicU64, total: u64, step: impl Future<Output = T>) -> T {
    let (mut step, mut interval, began) = (std::pin::pin!(step), REPORT_INTERVALS.0, Instant::now());
    loop {
        if let Ok(result) = tokio::time::timeout(interval, &mut step).await {
            return result;
        }
        let done = done.load(Ordering::Relaxed).min(total);
        let rate = done / began.elapsed().as_secs().max(1);
        let left = (total - done).checked_div(rate).map(|seconds| {
            format!(", {}/s, {} left", rounded(rate), DurationText { ms: seconds.max(1).saturating_mul(1000) })
        });
        run.report(format!("{what}: {} of {}{}", rounded(done), rounded(total), left.unwrap_or_default()));
        interval = (interval * 2).min(REPORT_INTERVALS.1);
    }
}

/// Rounds to a whole number of the largest unit that leaves two digits.
pub(crate) fn rounded(bytes: u64) -> ByteSize {
    let unit = [40, 30, 20, 10].into_iter().map(|bits| 1_u64 << bits).find(|unit| bytes >= 10 * unit).unwrap_or(1);
    ByteSize(bytes / unit * unit)
}

impl Datasets {
    /// Asks a dataset's home to let this region read it.
    async fn ask_home(&self, run: &StagingRun, home: MemberId, input: &DatasetInput) -> Result<Opened, Reason> {
        let open = Open { task: run.lease.key.task, origin: run.lease.origin, dataset: input.from.clone() };
        let lost = |why: String| Reason::new(ReasonCode::InputLost, format!("{}: {why}", input.from));
        match self.parts.mesh.call(OPEN, home, &open).await {
            Ok(Opened::Refused(why)) => Err(lost(why)),
            Ok(Opened::Restoring(why)) => {
                Err(Reason::new(ReasonCode::WaitingForInputs, format!("{}: {why}", input.from)))
            }
            Ok(opened) => Ok(opened),
            Err(error) => {
                let detail = format!("{}: its home, {}, did not respond: {error}", input.from, self.region(home));
                Err(Reason::new(ReasonCode::PeerUnreachable, detail))
            }
        }
    }

    async fn ask_until_answered(
        &self,
        run: &StagingRun,
        home: MemberId,
        input: &DatasetInput,
    ) -> Result<Opened, Reason> {
        let mut outage = Outage::new();
        loop {
            match self.ask_home(run, home, input).await {
                Err(reason) => outage.wait(run, reason).await?,
                opened => return opened,
            }
        }
    }

    async fn stage_one(&self, run: &StagingRun, input: &DatasetInput) -> Result<Delivery, Reason> {
        let invalid = |why: &str| Reason::new(ReasonCode::InvalidTask, format!("input {:?}: {why}", input.path));
        let dataset = input.from.parse::<DatasetRef>().map_err(|why| invalid(&why))?;
        let pinned = input.pinned.as_ref().ok_or_else(|| invalid("its version was never pinned"))?;
        let home = pinned.home;
        let content = match pinned.digest {
            // The home needs nobody's permission for its own datasets. One that it has deleted stays cached while an earlier
            // run has it, and is not for new runs.
            Some(digest) if home == run.lease.origin && !self.is_purging(&cache_key(home, &digest))? => {
                Content { digest, size_bytes: pinned.size_bytes }
            }
            _ => match self.ask_until_answered(run, home, input).await? {
                Opened::Granted(access) => access.content,
                Opened::Site(folder, pools) if home == self.me => return site_mount(run, input, folder, &pools),
                _ => return Err(invalid("it never leaves its region")),
            },
        };
        let label = format!("{} of {}", input.from, self.region(home));
        let key = cache_key(home, &content.digest);
        self.end_purge(&key).await?;

        let lineage = environment_lineage(run, input).or_else(|| dataset_lineage(run, home, &dataset));
        let entry = CacheEntry::new(key, label, content.size_bytes).in_lineage(lineage);
        let fill = |draft: Draft| self.fill(run, home, input, content, draft);
        self.parts.cache.deliver(run, &input.path, &entry, fill).await
    }

    /// Fills the cache's draft. If the stored copy turns out to be damaged, it is fetched again from another region.
    async fn fill(
        &self,
        run: &StagingRun,
        home: MemberId,
        input: &DatasetInput,
        content: Content,
        draft: Draft,
    ) -> Result<(), Reason> {
        match self.fill_once(run, home, input, content, draft.clone()).await {
            Err(reason) if reason.code == ReasonCode::InputCorrupt => {
                run.report(format!("fetching {} again: {}", input.from, reason.detail));
                self.fill_once(run, home, input, content, draft).await
            }
            filled => filled,
        }
    }

    async fn fill_once(
        &self,
        run: &StagingRun,
        home: MemberId,
        input: &DatasetInput,
        content: Content,
        draft: Draft,
    ) -> Result<(), Reason> {
        if self.fetch_and_unpack(run, home, input, content, draft.clone()).await? == Unpacked::BaseIsUnusable {
            self.fetch_and_unpack(run, home, input, content, Draft { base: None, ..draft }).await?;
        }
        Ok(())
    }

    async fn fetch_and_unpack(
        &self,
        run: &StagingRun,
        home: MemberId,
        input: &DatasetInput,
        content: Content,
        draft: Draft,
    ) -> Result<Unpacked, Reason> {
        let (pin, done) = (TemporaryPin(self.store().clone(), random_id()), Arc::new(AtomicU64::new(0)));
        let (id, is_stored) = (pin.1, self.stores(home, &content.digest));
        let pin_stored = move |store: &ArtifactStore| -> Result<bool, Reason> {
            let stored = if is_stored { stored_artifacts(store, content)? } else { None };
            let Some(digests) = stored else { return Ok(false) };
            store.pin_lasting(id, digests).map(|()| true).map_err(failed)
        };
        if !self.with_store(pin_stored).await? {
            let mut fetching = std::pin::pin!(self.fetch_for_run(run, home, input, content, id, draft.base.as_ref()));
            // An earlier report could reach the origin before the acceptance, and be ignored.
            match tokio::time::timeout(REPORT_INTERVALS.0, &mut fetching).await {
                Ok(fetched) => fetched?,
                Err(_) => {
                    run.report(format!("fetching {}, {}", input.from, rounded(content.size_bytes)));
                    fetching.await?;
                }
            }
        }
        let unpacking = self.unpack(content, draft, Arc::clone(&done));
        reporting(run, &format!("unpacking {}", input.from), &done, content.size_bytes, unpacking).await
    }

    /// Fetches a dataset, and asks for a new ticket after each interruption.
    async fn fetch_for_run(
        &self,
        run: &StagingRun,
        home: MemberId,
        input: &DatasetInput,
        content: Content,
        pin: TaskId,
        base: Option<&Arc<Base>>,
    ) -> Result<(), Reason> {
        let progress = self.store().progress(run.lease.key.task);
        progress.show_to(run.lease.readers());
        progress.expect(content.size_bytes);
        let mut outage = Outage::new();
        loop {
            let tried = Instant::now();
            let fetched = match self.ask_home(run, home, input).await {
                Ok(Opened::Granted(access)) if access.content == content => {
                    self.fetch(home, &access, pin, &progress, base).await
                }
                Ok(_) => Err(Reason::new(ReasonCode::InputLost, format!("{} has other content", input.from))),
                Err(reason) => Err(reason),
            };
            let Err(reason) = fetched else { return Ok(()) };
            // An attempt that took this long has made progress.
            if tried.elapsed() > REPORT_INTERVALS.1 {
                outage.since = None;
            }
            outage.wait(run, reason).await?;
        }
    }
}

/// The lineage of an input that is an environment. An origin cannot name one of another origin.
fn environment_lineage(run: &StagingRun, input: &DatasetInput) -> Option<ContentDigest> {
    let resolved = run.spec.job.environment.as_ref()?.resolved.as_ref()?;

    // A build's only dataset is the environment before it.
    let is_environment = resolved.stage == EnvironmentStage::Building || input.path == Environment::FOLDER;
    let lineage = resolved.lineage.as_ref().filter(|_| is_environment)?;
    Some(ContentDigest::of(format!("{} {lineage}", run.lease.origin).as_bytes()))
}

/// The versions of a dataset that one user reads. A link shows that two folders have the same file, and this region does
/// not know a dataset's project.
fn dataset_lineage(run: &StagingRun, home: MemberId, dataset: &DatasetRef) -> Option<ContentDigest> {
    let user = run.lease.guest?.pseudonym?;
    Some(ContentDigest::of(format!("{} {user} {home} {}", run.lease.origin, dataset.name).as_bytes()))
}

fn site_mount(run: &StagingRun, input: &DatasetInput, folder: String, pools: &[String]) -> Result<Delivery, Reason> {
    if pools.contains(&run.lease.pool) && run.adapter.job_features().contains(JobFeatures::MOUNTS) {
        return Ok(Delivery::Mount(RunMount::read_only(input.path.clone(), folder)));
    }
    let why = format!("pool {} cannot mount {}, which is a folder of the site", run.lease.pool, input.from);
    Err(Reason::new(ReasonCode::BackendUnsupported, why))
}

#[async_trait]
impl FolderSource for Datasets {
    fn is_used_by(&self, spec: &TaskDocument) -> bool {
        !spec.job.datasets.is_empty() || !spec.job.dataset_outputs.is_empty()
    }

    async fn stage(&self, run: &StagingRun) -> Result<Vec<Delivery>, Reason> {
        if !run.spec.job.dataset_outputs.is_empty() {
            // An output is never refused once it has been paid for.
            self.check_guest_room(home_of(&run.lease), 1)?;
        }
        let mut all = Vec::new();
        for input in &run.spec.job.datasets {
            all.push(self.stage_one(run, input).await?);
        }
        Ok(all)
    }

    async fn keep_outputs(
        &self,
        lease: &RunLease,
        spec: &TaskDocument,
        outcome: &mut RunOutcome,
    ) -> std::io::Result<()> {
        self.keep_written(home_of(lease), lease, spec, outcome).await.map_err(|it| std::io::Error::other(it.detail))
    }
}

/// The region in which a task was submitted. It is the first custodian, also after an adoption.
fn home_of(lease: &RunLease) -> MemberId {
    lease.custodians.first().copied().unwrap_or(lease.origin)
}
