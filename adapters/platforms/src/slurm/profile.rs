//! The form in which a site accepts jobs: how they ask for memory, which account and QOS they name, and how small they may be.
//!
//! A site's rules are code in its controller, so they can only be measured. Trial jobs come from the same builder as real
//! ones, and never start. They are small, so that a refusal for a task's size is not mistaken for one of its form.

use super::accounts::Accounts;
use super::classes::Cluster;
use super::config::SlurmConfig;
use super::convert::Converter;
use super::limits::Accounting;
use super::nodes::Nodes;
use super::site::JobOptions;
use super::submission::JobSpec;
use super::transport::{Reply, final_unless_transient};
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::role::RunRole;
use adapter_contract::sync::lock;
use cpi::reason::ReasonCode;
use cpi::resource::Quantity;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The name of a trial job. It is not a valid tag, so the job is never mistaken for a run.
const TRIAL_NAME: &str = "causeway-trial";
const TRIAL_MS: u64 = 600_000;
/// The least that a job asks for.
const TINY: Quantity = Quantity { cpu_milli: 1000, memory_bytes: 256 << 20, storage_bytes: 0, chip_milli: 0 };
/// The cores to try if the site refuses a job for having too few.
const CORES_TRIED: [u64; 2] = [4, 16];
/// Each trial is a request to Slurm's controller.
const ACCOUNTS_TRIED_MAX: usize = 4;
const QOS_TRIED_MAX: usize = 6;
const QOS_WORDS: &[&str] = &["qos", "quality of service"];
/// The most refusals with different texts that the operator is shown.
const REFUSALS_SHOWN_MAX: usize = 6;
const SEPARATOR: &str = "; in another form: ";
/// The pause after a measurement in which the site refused every trial.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);
const CLUSTER_AGE_MAX: Duration = Duration::from_secs(60);

/// How a job asks for memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum MemoryForm {
    #[default]
    PerNode,
    PerCore {
        /// The most that a core may have, if there is a known limit.
        max_mib: Option<u64>,
    },
    /// It does not, because the site assigns memory itself.
    Assigned {
        /// What each core brings, if that is known.
        per_core_mib: Option<u64>,
    },
}

/// What one node of a job has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct JobSize {
    pub class: String,
    pub need: Quantity,
}

/// The default suits a site without rules of its own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Profile {
    pub memory: MemoryForm,
    /// The account to name, if none is configured and Slurm accepts no job without one.
    pub account: Option<String>,
    /// The same for the QOS.
    pub qos: Option<String>,
    /// If no QOS is configured: those for jobs that are too long for the usual one, the shortest first.
    pub longer_qos: Vec<String>,
    /// The cores that every job asks for on each node, if Slurm refuses a job with one.
    pub cores_min: Option<u64>,
    /// The smallest job that Slurm accepts, if more cores alone do not suffice.
    pub smallest: Option<JobSize>,
}

impl Profile {
    /// The size of a job that only does some housekeeping.
    pub fn smallest(&self, cluster: &Cluster, pool: &str) -> JobSize {
        let size = self.smallest.clone().unwrap_or_else(|| sizes(cluster, pool).swap_remove(0));
        JobSize { need: self.request_for(&size.need, cluster, pool, &size.class), ..size }
    }

    /// The size of a run's job. A snapshot is housekeeping, which must not fail for being too small.
    pub fn size_of(&self, run: &RunRequest, cluster: &Cluster) -> JobSize {
        match &self.smallest {
            Some(JobSize { class, need }) if matches!(run.role, RunRole::Snapshot { .. }) => {
                let memory_bytes = need.memory_bytes.max(run.need.memory_bytes);
                let need = Quantity { memory_bytes, storage_bytes: run.need.storage_bytes, ..*need };
                JobSize { class: class.clone(), need }
            }
            _ => {
                JobSize { class: run.class.clone(), need: self.request_for(&run.need, cluster, &run.pool, &run.class) }
            }
        }
    }

    /// What a job asks for in order to have `need`. If memory comes with cores, it takes as many as its memory needs.
    pub fn request_for(&self, need: &Quantity, cluster: &Cluster, pool: &str, class: &str) -> Quantity {
        let for_memory = match self.memory {
            MemoryForm::Assigned { per_core_mib: Some(mib @ 1..) }
            | MemoryForm::PerCore { max_mib: Some(mib @ 1..) } => {
                need.memory_bytes.div_ceil(mib.saturating_mul(1 << 20))
            }
            _ => 0,
        };

        let servers = cluster.servers.values().filter(|server| server.pool == pool && server.class == class);
        let cpu_milli_max = servers.map(|server| server.total.cpu_milli).max().unwrap_or(0);
        let cpu_milli = for_memory.max(self.cores_min.unwrap_or(0)).saturating_mul(1000);
        Quantity { cpu_milli: need.cpu_milli.max(cpu_milli.min(cpu_milli_max)), ..*need }
    }
}

/// The sizes to try, smallest first: a tiny job, one chip with its share of a server, and a whole server.
fn sizes(cluster: &Cluster, pool: &str) -> Vec<JobSize> {
    let classes = || cluster.pools.iter().filter(|spec| spec.name == pool).flat_map(|spec| &spec.classes);
    let plain = classes().min_by_key(|class| class.per_server.chip_milli);
    let with_chips = classes().filter(|class| class.per_server.chip_milli >= 1000);
    let with_chips = with_chips.min_by_key(|class| class.per_server.chip_milli);

    let mut sizes = vec![JobSize { class: plain.map(|class| class.name.clone()).unwrap_or_default(), need: TINY }];
    let Some(class) = with_chips.or(plain) else { return sizes };

    // Slurm keeps some of a node's memory for itself.
    let whole = Quantity { memory_bytes: class.per_server.memory_bytes / 2, storage_bytes: 0, ..class.per_server };
    let chips = whole.chip_milli / 1000;
    if chips > 1 {
        let cpu_milli = (whole.cpu_milli / 1000 / chips).max(1) * 1000;
        let need = Quantity { cpu_milli, memory_bytes: whole.memory_bytes / chips, chip_milli: 1000, ..whole };
        sizes.push(JobSize { class: class.name.clone(), need });
    }
    sizes.push(JobSize { class: class.name.clone(), need: whole });
    sizes
}

fn mentions(refusal: &AdapterError, words: &[&str]) -> bool {
    let text = refusal.reason.detail.to_lowercase();
    words.iter().any(|word| text.contains(word))
}

/// Adds the text of a later trial's refusal. The first may be about a form that the site forbids, and hide the real cause.
fn add_refusal(first: &mut AdapterError, later: &AdapterError) {
    let detail = &mut first.reason.detail;
    for text in later.reason.detail.split(SEPARATOR) {
        if !detail.contains(text) && detail.split(SEPARATOR).count() < REFUSALS_SHOWN_MAX {
            detail.push_str(SEPARATOR);
            detail.push_str(text);
        }
    }
}

/// What one measurement is about.
#[derive(Clone, Copy)]
struct Target<'a> {
    cluster: &'a Cluster,
    pool: &'a str,
    options: &'a JobOptions,
    /// That of the jobs' user.
    accounting: &'a Accounting,
}

#[derive(Clone)]
struct Measurement {
    /// The last one under which a trial was accepted.
    profile: Profile,
    began: Instant,
    ended: Instant,
    /// Slurm's responses to the first trials, if it refused all.
    refusal: Option<String>,
}

/// The profile of each pool, for each set of options with which its jobs are submitted.
pub(super) struct Profiles {
    config: SlurmConfig,
    accounts: Arc<Accounts>,
    converter: Arc<Converter>,
    nodes: Arc<Nodes>,
    measured: Mutex<BTreeMap<(String, JobOptions), Measurement>>,
    /// Held during a measurement. Other callers then use its result.
    measuring: tokio::sync::Mutex<()>,
}

impl Profiles {
    pub fn new(config: SlurmConfig, accounts: Arc<Accounts>, converter: Arc<Converter>, nodes: Arc<Nodes>) -> Self {
        Self { config, accounts, converter, nodes, measured: Mutex::default(), measuring: Default::default() }
    }

    fn last(&self, pool: &str, options: &JobOptions) -> Option<Measurement> {
        lock(&self.measured).get(&(pool.to_owned(), options.clone())).cloned()
    }

    pub fn is_measured(&self, pool: &str, options: &JobOptions) -> bool {
        self.last(pool, options).is_some()
    }

    /// The current profile, without a request to Slurm.
    pub fn of(&self, pool: &str, options: &JobOptions) -> Profile {
        self.last(pool, options).map(|last| last.profile).unwrap_or_default()
    }

    /// If Slurm has refused every trial, adds what it said about the other forms to its `refusal` of a job.
    pub fn explain(&self, pool: &str, options: &JobOptions, mut refusal: AdapterError) -> AdapterError {
        let of_trials = self.last(pool, options).and_then(|last| last.refusal).unwrap_or_default();
        if let Some(start) = of_trials.find(SEPARATOR) {
            refusal.reason.detail.push_str(&of_trials[start..]);
        }
        refusal
    }

    /// Notes that Slurm has accepted a job, so an earlier refusal of all trials no longer applies.
    pub fn note_acceptance(&self, pool: &str, options: JobOptions) {
        if let Some(last) = lock(&self.measured).get_mut(&(pool.to_owned(), options)) {
            last.refusal = None;
        }
    }

    /// Returns the profile as of `since` or later. If the measurement fails, that is the last one.
    pub async fn measure(self: &Arc<Self>, pool: &str, options: &JobOptions, since: Instant) -> Profile {
        self.accounts.keep_credentials();
        let this = Arc::clone(self);
        let key = (pool.to_owned(), options.clone());

        // It may take longer than the caller waits.
        let _ = tokio::spawn(async move { this.measure_if_due(key.0, key.1, since).await }).await;
        self.of(pool, options)
    }

    async fn measure_if_due(&self, pool: String, options: JobOptions, since: Instant) {
        let _measuring = self.measuring.lock().await;
        let last = self.last(&pool, &options);
        let is_current = |last: &Measurement| {
            last.began >= since || (last.refusal.is_some() && last.ended.elapsed() < REFUSED_PAUSE)
        };
        if last.as_ref().is_some_and(is_current) {
            return;
        }

        let began = Instant::now();
        let measurement = match self.search(&pool, &options, last.is_none()).await {
            Ok(Ok(profile)) => Measurement { profile, began, ended: Instant::now(), refusal: None },
            Ok(Err(refusal)) => {
                let profile = last.map(|last| last.profile).unwrap_or_default();
                Measurement { profile, began, ended: Instant::now(), refusal: Some(refusal.reason.detail) }
            }
            Err(error) => return eprintln!("failed to try a job in pool {pool}: {error}"),
        };
        lock(&self.measured).insert((pool, options), measurement);
    }

    /// The first profile under which Slurm accepts a trial, or its refusal of the first trials.
    async fn search(&self, pool: &str, options: &JobOptions, is_first: bool) -> Reply<Profile> {
        let cluster = self.nodes.newest(CLUSTER_AGE_MAX).await?;
        let accounting = self.accounts.of(options.user.as_deref()).accounting().await.unwrap_or_default();
        let target = Target { cluster: &cluster, pool, options, accounting: &accounting };

        let mut profile = match self.search_accounts(target, is_first).await? {
            Ok(profile) => profile,
            // A transient refusal says nothing about the site's rules.
            Err(refusal) if refusal.retryable => return Err(refusal),
            Err(refusal) => return Ok(Err(refusal)),
        };
        if options.qos.is_none() {
            profile.longer_qos = self.search_longer_qos(target, &profile).await?;
        }
        Ok(Ok(profile))
    }

    async fn search_accounts(&self, target: Target<'_>, is_first: bool) -> Reply<Profile> {
        let refusal = match self.search_qos(target, None).await? {
            Ok(profile) => return Ok(Ok(profile)),
            Err(refusal) => refusal,
        };

        // Some sites close the default account with a quota of no jobs.
        let may_be_closed = is_first && refusal.reason.code == ReasonCode::QuotaExceeded;
        if target.options.account.is_none() && (!refusal.retryable || may_be_closed) {
            for account in target.accounting.accounts().into_iter().take(ACCOUNTS_TRIED_MAX) {
                if let Ok(profile) = self.search_qos(target, Some(account)).await? {
                    return Ok(Ok(profile));
                }
            }
        }
        Ok(Err(refusal))
    }

    /// Names a QOS only if the refusal mentions one, because the trials multiply.
    async fn search_qos(&self, target: Target<'_>, account: Option<&str>) -> Reply<Profile> {
        let base = Profile { account: account.map(str::to_owned), ..Profile::default() };
        let mut refusal = match self.search_forms(target, &base).await? {
            Ok(profile) => return Ok(Ok(profile)),
            Err(refusal) => refusal,
        };

        if target.options.qos.is_some() || refusal.retryable || !mentions(&refusal, QOS_WORDS) {
            return Ok(Err(refusal));
        }

        let account = account.or(target.options.account.as_deref());
        for qos in target.accounting.ordinary_qos(account).into_iter().take(QOS_TRIED_MAX) {
            match self.search_forms(target, &Profile { qos: Some(qos.to_owned()), ..base.clone() }).await? {
                Ok(profile) => return Ok(Ok(profile)),
                Err(other) => add_refusal(&mut refusal, &other),
            }
        }
        Ok(Err(refusal))
    }

    /// Tries each size before it gives up a way to ask for memory.
    async fn search_forms(&self, target: Target<'_>, base: &Profile) -> Reply<Profile> {
        let mut refusal = match self.search_sizes(target, base).await? {
            Err(refusal) if !refusal.retryable => refusal,
            outcome => return Ok(outcome),
        };
        if mentions(&refusal, QOS_WORDS) && !mentions(&refusal, &["mem"]) {
            return Ok(Err(refusal));
        }

        let core = self.accounts.main.core_memory(self.config.partition(target.pool)).await?;
        for memory in
            [MemoryForm::PerCore { max_mib: core.max_mib }, MemoryForm::Assigned { per_core_mib: core.default_mib }]
        {
            match self.search_sizes(target, &Profile { memory, ..base.clone() }).await? {
                Ok(profile) => return Ok(Ok(profile)),
                Err(other) if other.retryable => break,
                Err(other) => add_refusal(&mut refusal, &other),
            }
        }
        Ok(Err(refusal))
    }

    async fn search_sizes(&self, target: Target<'_>, base: &Profile) -> Reply<Profile> {
        let mut first_refusal: Option<AdapterError> = None;
        for (index, size) in sizes(target.cluster, target.pool).into_iter().enumerate() {
            let profile = Profile { smallest: (index > 0).then_some(size), ..base.clone() };
            let Err(refusal) = self.try_job(target, &profile, TRIAL_MS).await? else { return Ok(Ok(profile)) };

            let first = first_refusal.get_or_insert_with(|| refusal.clone());
            if refusal.retryable {
                break;
            }
            add_refusal(first, &refusal);

            let may_need_cores = index == 0 && mentions(&refusal, &["cpu", "core"]) && !mentions(&refusal, &["mem"]);
            for cores in CORES_TRIED.into_iter().filter(|_| may_need_cores) {
                let profile = Profile { cores_min: Some(cores), ..base.clone() };
                if self.try_job(target, &profile, TRIAL_MS).await?.is_ok() {
                    return Ok(Ok(profile));
                }
            }
        }
        Ok(Err(first_refusal.unwrap_or_else(|| AdapterError::unsupported("try a job"))))
    }

    /// The QOS in which Slurm accepts a job that is too long for all before them. The site charges the same for each, so
    /// choosing one spends no more of the operator's allocation.
    async fn search_longer_qos(&self, target: Target<'_>, profile: &Profile) -> Result<Vec<String>, AdapterError> {
        let usual = target.options.with_profile(profile);
        let minutes = |options: &JobOptions| {
            self.nodes.job_limits(target.cluster, target.pool, None, options).minutes.unwrap_or(u64::MAX)
        };
        let mut candidates = target.accounting.equally_charged_qos(&usual);
        candidates.retain(|qos| minutes(&usual.with_qos(qos)) > minutes(&usual));
        candidates.sort_by_key(|qos| minutes(&usual.with_qos(qos)));

        let mut found = Vec::new();
        let mut longest = minutes(&usual);
        for qos in candidates.into_iter().take(QOS_TRIED_MAX) {
            let limit = minutes(&usual.with_qos(qos));
            let trial = Profile { qos: Some(qos.to_owned()), ..profile.clone() };
            if limit > longest && self.try_job(target, &trial, longest.saturating_mul(60_000)).await?.is_ok() {
                found.push(qos.to_owned());
                longest = limit;
            }
        }
        Ok(found)
    }

    /// The job asks for a minute more than `runtime_ms`.
    async fn try_job(&self, target: Target<'_>, profile: &Profile, runtime_ms: u64) -> Reply<()> {
        let Target { cluster, pool, options, .. } = target;
        let size = profile.smallest(cluster, pool);
        let limits = self.nodes.job_limits(cluster, pool, Some(&size.class), &options.with_profile(profile));
        let job = JobSpec {
            tag: TRIAL_NAME,
            program: vec!["/bin/true".to_owned()],
            ..JobSpec::housekeeping(pool, &size, runtime_ms, options, profile, limits)
        };

        let source = job.source(&self.config, cluster, self.accounts.main.version().await?);
        match source.and_then(|source| self.converter.submission(pool, &source)) {
            Ok(document) => {
                let reply = self.accounts.of(options.user.as_deref()).try_job(&document).await?;
                Ok(reply.map_err(final_unless_transient))
            }
            Err(unfit) => Ok(Err(unfit)),
        }
    }

    /// Health notes on each pool that needs more than the default profile.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for ((pool, options), Measurement { profile, refusal, .. }) in lock(&self.measured).iter() {
            let of_user = options.user.as_ref().map(|user| format!(" of {user}")).unwrap_or_default();
            let jobs = format!("jobs{of_user} in pool {pool}");

            if let Some(refusal) = refusal {
                notes.push(format!(
                    "warning: jobs: even small {jobs} are refused: {refusal}; to fix: ask the site, set account or qos, or \
                     leave out the pool"
                ));
            }
            if let Some(account) = &profile.account {
                notes.push(format!("{jobs} name the account {account}, because Slurm refuses them without one"));
            }
            if let Some(qos) = &profile.qos {
                notes.push(format!("{jobs} name the QOS {qos}, because Slurm refuses them without it"));
            }
            if !profile.longer_qos.is_empty() {
                let names = profile.longer_qos.join(" or ");
                notes.push(format!("long {jobs} name the QOS {names}, which the site charges like the usual one"));
            }
            match profile.memory {
                MemoryForm::PerNode => {}
                MemoryForm::PerCore { .. } => {
                    notes.push(format!("{jobs} ask for memory per core, because Slurm refuses --mem"))
                }
                MemoryForm::Assigned { .. } => {
                    notes.push(format!("{jobs} get the memory that the site assigns, because Slurm refuses --mem"))
                }
            }
            if let Some(cores) = profile.cores_min {
                notes.push(format!("{jobs} ask for at least {cores} cores, because Slurm refuses them with one"));
            }
            if let Some(JobSize { need, .. }) = &profile.smallest {
                let size = format!("{} cores and {} chips", need.cpu_milli / 1000, need.chip_milli / 1000);
                notes.push(format!("Slurm refuses small {jobs}, so those that copy or delete volumes ask for {size}"));
            }
        }
        notes.dedup();
        notes
    }
}
