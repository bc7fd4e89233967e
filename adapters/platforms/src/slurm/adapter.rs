//! The `Adapter` implementation for Slurm.

mod deletion;
mod options;

use super::accounts::Accounts;
use super::answers::Job;
use super::avoidance::{Avoidance, Suspects};
use super::chips::Chips;
use super::classes::Layout;
use super::config::SlurmConfig;
use super::console::Console;
use super::convert::Converter;
use super::gatherer::Gatherer;
use super::gres;
use super::health;
use super::images::ImageDigests;
use super::jobs::Jobs;
use super::nodes::Nodes;
use super::profile::{JobSize, Profile, Profiles};
use super::script::Script;
use super::shared::{self, SharedRun};
use super::site::{JobOptions, Site};
use super::submission::{JobSpec, PATH, chip_of};
use super::table::is_live;
use super::timing::{JobTime, grace_ms, has_checkpoint};
use super::transport::Reply;
use super::volumes;
use adapter_contract::chips::devices_per_chip;
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunState, RunStatus,
};
use adapter_contract::isolation::SANDBOX_VARIABLE;
use adapter_contract::job::ORIGIN_VARIABLE;
use adapter_contract::limits::PoolLimits;
use adapter_contract::resources::{Capabilities, InventoryEvent, Reservation, ReserveRequest};
use adapter_contract::run_key::name_of;
use adapter_contract::sync::lock;
use adapter_contract::ticket::{DIR_VARIABLE, PROXY_VARIABLE, RANK_VARIABLE, RELAY_VARIABLE, RunnerTicket};
use adapter_contract::volume::{VolumeAction, VolumeReport, VolumeRequest};
use adapter_contract::{SHARED_DIR_VARIABLE, has_shared_folder};
use async_trait::async_trait;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, PoolSpec, VolumePlace};
use cpi::task::job::JobFeatures;
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{broadcast, mpsc};

/// Maximum age of a job list that counts as current, so that concurrent callers share one request.
const FRESH_AGE: Duration = Duration::from_millis(150);
/// Timeout for creating or releasing a reservation.
const HOLD_TIMEOUT: Duration = Duration::from_secs(7);
/// The longest interval between polls meanwhile.
const HOLD_POLL_MAX: Duration = Duration::from_secs(1);
/// When `open` returns without the first jobs, nodes and limits. The node waits 10 s for it.
const OPEN_TIMEOUT: Duration = Duration::from_secs(4);
/// The interval between reads of the QOS and association limits.
const ACCOUNTING_INTERVAL: Duration = Duration::from_secs(60);
/// The interval between reads of the reservations.
const RESERVATIONS_INTERVAL: Duration = Duration::from_secs(15);
/// In the `env` of a run that starts from a checkpoint.
const RESTORED_VARIABLE: &str = "CAUSEWAY_CHECKPOINT_RESTORED";

/// The default owner, shared by all nodes that have neither a configured owner nor an owner ID.
const DEFAULT_OWNER: &str = "causeway";

/// The adapter for one Slurm cluster.
pub struct SlurmAdapter {
    config: SlurmConfig,
    site: Site,
    accounts: Arc<Accounts>,
    converter: Arc<Converter>,
    jobs: Arc<Jobs>,
    nodes: Arc<Nodes>,
    gatherer: Arc<Gatherer>,
    profiles: Arc<Profiles>,
    pub(super) avoidance: Avoidance,
    console: Console,
    images: ImageDigests,
    /// The runs with a shared folder that this process has submitted.
    shared_runs: Mutex<BTreeMap<RunKey, SharedRun>>,
    /// Current problems with the rule files.
    rule_notes: Arc<Mutex<Vec<String>>>,
}

impl SlurmAdapter {
    /// Connects to slurmrestd. If Slurm is unreachable, the adapter opens all the same and reports that in its health.
    ///
    /// # Errors
    /// If `config` is invalid.
    pub fn open(config: SlurmConfig, pools: Vec<PoolSpec>) -> BoxFuture<'static, Result<Arc<Self>, AdapterError>> {
        let mut site = Site::default();
        (site.defaults.account, site.defaults.qos) = (config.account.clone(), config.qos.clone());
        Box::pin(Self::open_site(config, site, pools))
    }

    pub(super) async fn open_site(
        mut config: SlurmConfig,
        site: Site,
        pools: Vec<PoolSpec>,
    ) -> Result<Arc<Self>, AdapterError> {
        let deadline = tokio::time::Instant::now() + OPEN_TIMEOUT;
        check_pool_names(&config, &site, &pools)?;
        let before = config.owner.is_none().then_some(DEFAULT_OWNER);
        let owner =
            config.owner.take().or_else(adapter_protocol::plugin::owner).unwrap_or_else(|| DEFAULT_OWNER.to_owned());
        config.owner = Some(owner.clone());
        let (converter, problems) = Converter::open(config.rules_dir.as_deref())?;
        let converter = Arc::new(converter);
        let accounts = Arc::new(Accounts::open(&config, &site, &converter)?);
        accounts.keep_credentials();
        let chips = Chips::new(&site.chip_names, &pools)?;
        let layout = Layout { converter: Arc::clone(&converter), config: config.clone(), chips, declared: pools };
        let rule_notes = problems.iter().map(|problem| format!("{}: {}", problem.path.display(), problem.why));
        let nodes = Arc::new(Nodes::new(Arc::clone(&accounts.main), layout));
        let profiles = Profiles::new(config.clone(), Arc::clone(&accounts), Arc::clone(&converter), Arc::clone(&nodes));
        let adapter = Arc::new(Self {
            jobs: Arc::new(Jobs::new(Arc::clone(&accounts), Arc::clone(&converter), &owner, before)),
            nodes,
            profiles: Arc::new(profiles),
            avoidance: Avoidance::default(),
            gatherer: Arc::new(Gatherer::new(Arc::clone(&accounts), Arc::clone(&converter), config.array_max)),
            console: Console::new(&config),
            images: ImageDigests::default(),
            shared_runs: Mutex::default(),
            rule_notes: Arc::new(Mutex::new(rule_notes.collect())),
            config,
            site,
            accounts,
            converter,
        });
        adapter.start(deadline).await;
        Ok(adapter)
    }

    /// Loads the jobs, nodes, limits and profiles until `deadline` at the latest, and keeps them current in the background.
    async fn start(self: &Arc<Self>, deadline: tokio::time::Instant) {
        let this = Arc::clone(self);
        let first = tokio::spawn(async move {
            // Errors are reported in the health. Negotiate first, so that the requests do not each do it.
            let _ = this.accounts.main.version().await;
            let (jobs, nodes) = (this.jobs.poll(Duration::ZERO), this.nodes.cluster(Duration::ZERO));
            let reservations = this.nodes.refresh_reservations(Duration::ZERO);
            let _ = tokio::join!(jobs, nodes, reservations, this.nodes.refresh_accounting());
            this.measure_profiles().await;
        });
        let _ = tokio::time::timeout_at(deadline, first).await;
        self.repeat(|this| async move {
            let every = this.jobs.poller.background_pace(this.poll());
            if this.jobs.poll(every / 2).await.is_ok() && this.nodes.error().is_some() {
                let _ = tokio::join!(this.nodes.cluster(every), this.nodes.refresh_accounting());
            }
            every
        });
        self.repeat(|this| async move {
            this.jobs.poller.list_if_due(Duration::from_millis(this.site.list_timeout_ms)).await;
            this.poll()
        });
        self.repeat(|this| async move {
            // Many sites do not let users read these limits. Slurm then reports them as pending reasons.
            let _ = this.nodes.refresh_accounting().await;
            this.measure_profiles().await;
            ACCOUNTING_INTERVAL.max(this.accounts.main.poll_interval_min() * 40)
        });
        self.repeat(|this| async move {
            this.nodes.refresh_reservations(RESERVATIONS_INTERVAL / 2).await;
            RESERVATIONS_INTERVAL.max(this.accounts.main.poll_interval_min() * 4)
        });
        self.repeat(|this| async move {
            this.accounts.renew_logins().await;
            this.poll()
        });
        self.repeat(|this| async move {
            if !this.avoidance.is_empty()
                && let Ok(cluster) = this.nodes.cluster(this.poll()).await
            {
                this.avoidance.reconsider(&cluster, &this.jobs, &this.accounts).await;
            }
            this.jobs.poller.background_pace(this.poll())
        });
        if self.config.rules_dir.is_some() {
            self.repeat(|this| async move {
                let problems = this.converter.reload();
                let notes = problems.iter().map(|problem| format!("{}: {}", problem.path.display(), problem.why));
                *lock(&this.rule_notes) = notes.collect();
                this.poll()
            });
        }
    }

    /// The configured `srun`, or else the login node's if a job's `PATH` would lack it.
    fn srun(&self) -> String {
        let is_in_path = |path: &String| PATH.split(':').any(|folder| *path == format!("{folder}/srun"));
        let found = self.accounts.main.srun().filter(|path| self.config.srun == "srun" && !is_in_path(path));
        found.unwrap_or_else(|| self.config.srun.clone())
    }

    /// Runs `work` until the adapter is dropped, each time after the pause that it returned.
    fn repeat<F: Future<Output = Duration> + Send + 'static>(self: &Arc<Self>, work: fn(Arc<Self>) -> F) {
        let (adapter, mut pause): (Weak<Self>, _) = (Arc::downgrade(self), self.poll());
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(pause).await;
                let Some(this) = adapter.upgrade() else { return };
                pause = work(this).await;
            }
        });
    }

    fn poll(&self) -> Duration {
        Duration::from_millis(self.config.poll_ms)
    }

    fn options_of(&self, request: &RunRequest) -> JobOptions {
        let mut options = self.site.options(&request.pool, request.env.get(ORIGIN_VARIABLE).map(String::as_str));
        if request.env.contains_key(RESTORED_VARIABLE) && options.resume_qos.is_some() {
            options.qos = options.resume_qos.take();
        }
        options
    }

    /// The URL of the relay, if there is one and it may carry this ticket. The node takes a gateway on loopback for
    /// private, and sends secrets through it without TLS.
    fn relay_for(&self, ticket: &RunnerTicket) -> Result<Option<String>, AdapterError> {
        let relay = self.site.relay_url();
        if relay.is_some() && !ticket.url.starts_with("https://") && !self.config.insecure {
            let why = "the relay would expose the runner gateway without TLS: give it a certificate in \
                       [adapters.desk], or set insecure = true";
            return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why));
        }
        Ok(relay)
    }

    /// Validates a run and builds the input of the `submit` rule for its job.
    async fn source(
        &self,
        request: &RunRequest,
        ticket: &RunnerTicket,
        profile: &Profile,
    ) -> Result<serde_json::Value, AdapterError> {
        if request.command.first().is_none_or(String::is_empty) {
            return Err(AdapterError::fatal(ReasonCode::InvalidTask, "command: expected a program"));
        }
        let cluster = self.nodes.newest(self.poll() * 5).await?;
        let api = self.accounts.main.version().await?;
        let JobSize { class, need } = profile.size_of(request, &cluster);
        let request = &RunRequest { class, need, ..request.clone() };
        let options = self.job_options(&cluster, request, profile);

        let age = if has_checkpoint(request) { Duration::ZERO } else { self.poll() * 2 };
        self.nodes.refresh_reservations(age).await;
        let (limits, minutes_left) = self.nodes.run_limits(&cluster, request, &options);
        let time = if has_checkpoint(request) {
            JobTime::of_part(request, ticket.linger_ms, limits, minutes_left)
        } else {
            JobTime::of_run(request, ticket.linger_ms, limits)?
        };

        let srun = self.srun();
        let script = Script {
            config: &self.config,
            site: &self.site,
            request,
            srun: &srun,
            preamble: options.preamble.as_deref(),
            chip: chip_of(&cluster, &request.pool, &request.class, &request.need).map(|chip| chip.model.as_str()),
            needs_step: has_checkpoint(request) || grace_ms(request).is_some() || request.need.chip_milli > 0,
        };
        let shared_dir = shared::folder_of(self.site.volumes_dir.as_deref(), request);
        let user = self.accounts.of(options.user.as_deref()).user();
        let relay = self.relay_for(ticket)?;
        let sandbox = super::sandbox::describe(&self.site, &cluster, request, &options);
        let sandbox = serde_json::json!(sandbox).to_string();
        let variables = [
            (SANDBOX_VARIABLE, Some(sandbox.as_str())),
            (SHARED_DIR_VARIABLE, shared_dir.as_deref()),
            (DIR_VARIABLE, Some(self.config.run_dir.as_str())),
            ("PATH", Some(PATH)),
            // Login scripts expect it.
            ("USER", options.preamble.as_ref().map(|_| user.as_str())),
            (RANK_VARIABLE, (request.ranks > 1).then_some("SLURM_PROCID")),
            (PROXY_VARIABLE, self.site.proxy.as_deref()),
            (RELAY_VARIABLE, relay.as_deref()),
        ];
        let variables = variables.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())));
        let fabric = self.site.fabric.of_pool(&request.pool).job_variables();
        let suspects = Suspects::of(request, &cluster);
        let job = JobSpec {
            tag: &name_of(&request.key),
            pool: &request.pool,
            class: &request.class,
            need: &request.need,
            program: script.program()?,
            env: fabric.into_iter().chain(ticket.variables_for(request)).chain(variables).collect(),
            time,
            limit_signal: self.site.limit_signal(&self.config),
            avoid: suspects.as_ref().map_or(&[], |suspects| &suspects.names),
            ranks: request.ranks,
            options: &options,
            profile,
            limits,
        };
        let source = job.source(&self.config, &cluster, api)?;

        if let Some(suspects) = suspects {
            let excluded = serde_json::from_value(source["exclude"].clone()).unwrap_or_default();
            self.avoidance.add(name_of(&request.key), suspects, excluded);
        }
        Ok(source)
    }

    /// Submits a run's job. The inner error is a final refusal by Slurm.
    async fn submit_run(&self, request: &RunRequest, ticket: &RunnerTicket, profile: &Profile) -> Reply<()> {
        let name = name_of(&request.key);
        let source = self.source(request, ticket, profile).await?;
        let signal_seconds = source["signal_seconds"].as_u64().unwrap_or(0);
        let document = self.converter.submission(&request.pool, &source)?;
        let hold = hold_name(&request.key);
        let age = self.jobs.poller.background_pace(self.poll()) * 2;
        let user = self.options_of(request).user;
        let pool = request.pool.clone();
        let is_single = request.ranks == 1;

        let jobs = Arc::clone(&self.jobs);
        let gatherer = Arc::clone(&self.gatherer);
        let accounts = Arc::clone(&self.accounts);
        let submission = async move {
            // Cancel the run's placeholder job, so that the run can use the capacity.
            if jobs.named(&hold, age).await?.values().any(is_live) {
                jobs.cancel(&hold).await?;
            }
            let user = user.as_deref();
            let send = async {
                if is_single && let Some(sent) = gatherer.join(&pool, user, source).await {
                    return sent;
                }
                accounts.of(user).submit(&document).await
            };
            jobs.submit(&name, user, signal_seconds, send, age).await
        };

        let outcome = if self.site.commands.is_some() {
            // A slow login node may need longer than the node waits. The node's retry then finds the job.
            let outcome = tokio::spawn(submission).await;
            outcome.map_err(|error| AdapterError::passing(ReasonCode::AdapterDown, error.to_string()))?
        } else {
            submission.await
        };
        match outcome {
            Err(error) if error.retryable => Err(error),
            outcome => Ok(outcome),
        }
    }

    /// Polls the jobs named `name` until `wanted` holds. Returns `false` on timeout.
    async fn until_hold(&self, name: &str, wanted: impl Fn(&BTreeMap<i64, Job>) -> bool) -> Result<bool, AdapterError> {
        let deadline = Instant::now() + HOLD_TIMEOUT;
        loop {
            let jobs = self.jobs.named(name, Duration::ZERO).await?;
            if wanted(&jobs) {
                return Ok(true);
            }
            if Instant::now() >= deadline {
                return Ok(false);
            }
            tokio::time::sleep(self.accounts.main.poll_interval_min().clamp(FRESH_AGE, HOLD_POLL_MAX)).await;
        }
    }
}

/// With a misspelt pool name, the pool's jobs would run outside their reservation or account.
fn check_pool_names(config: &SlurmConfig, site: &Site, pools: &[PoolSpec]) -> Result<(), AdapterError> {
    let named = config.reservations.keys().map(|name| ("reservations", name));
    let mut named = named.chain(site.pools.keys().map(|name| ("pools", name))).filter(|_| !pools.is_empty());
    if let Some((key, name)) = named.find(|(_, name)| pools.iter().all(|pool| pool.name != **name)) {
        let why = format!("config.{key}: unknown pool {name:?}; use one of this adapter's pools");
        return Err(AdapterError::fatal(ReasonCode::InvalidTask, why));
    }
    Ok(())
}

/// The name of a run's placeholder job. It is not a valid tag, so the job is never mistaken for a run.
fn hold_name(key: &RunKey) -> String {
    format!("hold-{}", name_of(key))
}

/// Whether one of `jobs` has its nodes or held them for its full duration, since a short hold may end between polls.
/// The jobs in `earlier` belong to previous holds and are ignored.
fn is_held(jobs: &BTreeMap<i64, Job>, earlier: &BTreeSet<i64>) -> bool {
    let has_nodes = |job: &Job| {
        matches!(
            job.job_state.as_str(),
            "RUNNING" | "SUSPENDED" | "STOPPED" | "RESIZING" | "SIGNALING" | "COMPLETED" | "TIMEOUT"
        )
    };
    jobs.values().any(|job| !earlier.contains(&job.job_id) && has_nodes(job))
}

#[async_trait]
impl Adapter for SlurmAdapter {
    fn describe(&self) -> AdapterDescription {
        let api = self.accounts.main.label().map(|label| format!(" ({label})"));
        AdapterDescription {
            backend: "slurm".to_owned(),
            version: format!("{}{}", env!("CARGO_PKG_VERSION"), api.unwrap_or_default()),
            runs_commands: true,
            runs_images: self.site.images.is_some(),
            stops_on_lapse: true,
            // Other users submit to the same queue.
            firmness: Firmness::Estimate,
        }
    }

    /// Uses the last poll, because a request to Slurm may take longer than a heartbeat allows.
    async fn health(&self) -> AdapterHealth {
        self.accounts.keep_credentials();
        let error = self.accounts.main.outage().or_else(|| self.jobs.poller.error()).or_else(|| self.nodes.error());
        let ready = error.is_none();
        let mut notes: Vec<String> = error.into_iter().map(|error| error.reason.detail).collect();
        notes.extend(self.accounts.notes());
        notes.extend(self.jobs.poller.notes());
        notes.extend(health::warnings(&self.config, &self.site, &self.accounts.main.user()));
        notes.extend(self.nodes.notes());
        notes.extend(self.profiles.notes());
        notes.extend(lock(&self.rule_notes).iter().cloned());
        AdapterHealth { ready, notes }
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        let mut pools = self.nodes.newest(self.poll()).await?.pools.clone();
        for pool in &mut pools {
            "slurm".clone_into(&mut pool.backend);
        }
        Ok(pools)
    }

    async fn dead_servers(&self) -> Result<BTreeMap<String, String>, AdapterError> {
        Ok(self.nodes.newest(self.poll() * 5).await?.dead.clone())
    }

    /// A pool's limits are the loosest over all origins. A job that exceeds its own origin's is refused at submission.
    async fn limits(&self) -> Result<BTreeMap<String, PoolLimits>, AdapterError> {
        let cluster = self.nodes.newest(self.poll() * 5).await?;
        let of_pool = |pool: &PoolSpec| {
            let loosest = self.loosest_limits(&cluster, &pool.name, None);
            let mut limits = PoolLimits {
                runtime_ms_max: loosest.minutes.map(|minutes| minutes.saturating_mul(60_000)),
                ranks_max: loosest.nodes.and_then(|nodes| nodes.try_into().ok()),
                needs_command: true,
                ..Default::default()
            };
            for server in cluster.servers.values().filter(|server| server.pool == pool.name) {
                gres::allow_amounts(&mut limits, server);
            }

            for class in &pool.classes {
                let devices_max = self.loosest_limits(&cluster, &pool.name, Some(&class.name)).devices;
                let dies = class.chip.as_ref().map_or(1, |chip| devices_per_chip(&chip.model));
                if let Some((amounts, devices_max)) = limits.chip_amounts.get_mut(&class.name).zip(devices_max) {
                    amounts.retain(|milli| milli.div_ceil(1000) * u64::from(dies) <= devices_max);
                }
            }
            (pool.name.clone(), limits)
        };
        Ok(cluster.pools.iter().map(of_pool).collect())
    }

    async fn submit(&self, _: RunRequest) -> Result<RunStatus, AdapterError> {
        let why =
            "Slurm jobs execute causeway-runner, which needs the node's runner gateway; configure [adapters.desk]";
        Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why))
    }

    async fn image_digests(&self, key: RunKey) -> Result<Vec<String>, AdapterError> {
        Ok(self.images.of(key))
    }

    async fn submit_by_runner(&self, mut request: RunRequest, ticket: RunnerTicket) -> Result<RunStatus, AdapterError> {
        self.images.pin(&self.site, &mut request).await;
        if has_shared_folder(&request) {
            let origin = request.env.get(ORIGIN_VARIABLE).cloned();
            let run = SharedRun { pool: request.pool.clone(), origin, has_image: request.image.is_some() };
            lock(&self.shared_runs).insert(request.key, run);
        }

        let began = Instant::now();
        let options = self.options_of(&request);
        let profile = self.profiles.of(&request.pool, &options);
        if let Err(refusal) = self.submit_run(&request, &ticket, &profile).await? {
            // The site's rules may have changed.
            let measured = self.profiles.measure(&request.pool, &options, began).await;
            if measured == profile {
                return Err(self.profiles.explain(&request.pool, &options, refusal));
            }
            self.submit_run(&request, &ticket, &measured).await??;
        }

        self.profiles.note_acceptance(&request.pool, options);
        Ok(RunStatus { key: request.key, state: RunState::Starting })
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        let mut status = self.jobs.run_status(&name_of(&key), self.jobs.poller.pace(FRESH_AGE)).await?;
        self.console.explain(status.as_mut_slice(), &self.accounts.main.user()).await;
        Ok(status.map(|status| RunStatus { key, state: status.state }))
    }

    async fn waiting(&self, key: RunKey) -> Result<Option<Reason>, AdapterError> {
        Ok(self
            .jobs
            .run_status(&name_of(&key), self.jobs.poller.pace(self.poll()))
            .await?
            .and_then(|status| status.pending))
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        let mut all = self.jobs.list(self.jobs.poller.pace(FRESH_AGE)).await?;
        self.console.explain(&mut all, &self.accounts.main.user()).await;
        Ok(all.into_iter().map(|status| RunStatus { key: status.key, state: status.state }).collect())
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        self.jobs.events.subscribe()
    }

    async fn logs(&self, _: RunKey, _: LogStream, _: u64, _: usize) -> Result<LogChunk, AdapterError> {
        Err(AdapterError::unsupported("serve logs: runners send them to the runner gateway"))
    }

    async fn renew(&self, _: RunKey, _: u64) -> Result<(), AdapterError> {
        Err(AdapterError::unsupported("renew leases: runners enforce them"))
    }

    async fn cancel(&self, key: RunKey, _: u64) -> Result<(), AdapterError> {
        self.jobs.cancel(&name_of(&key)).await
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        self.images.forget(key);
        self.avoidance.forget(&name_of(&key));
        if let Err(error) = self.delete_shared_folder(&key).await {
            tracing::warn!(task_id = %key.task, %error, "failed to delete a shared folder; a later job will");
        }
        lock(&self.shared_runs).remove(&key);

        // Slurm purges finished jobs itself.
        self.jobs.forget(&name_of(&key)).await
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            reserves: true,
            streams_inventory: true,
            by_runner: true,
            // The runner creates volumes on the compute node, under `run_dir`.
            volumes: VolumePlace::Server,
            gangs: true,
            ..Capabilities::default()
        }
    }

    fn job_features(&self) -> JobFeatures {
        let storage = JobFeatures::LASTING_VOLUMES.with(JobFeatures::SHARED_FOLDER);
        if self.site.volumes_dir.is_some() { storage } else { JobFeatures::NONE }
    }

    async fn manage_volume(&self, request: VolumeRequest) -> Result<VolumeReport, AdapterError> {
        let parent =
            self.site.volumes_dir.as_deref().ok_or_else(|| AdapterError::unsupported("keep lasting volumes"))?;
        let mut report = VolumeReport::default();
        (report.source, report.is_shared) = (volumes::folder(parent, request.id).into(), true);
        report.exists = true;
        if request.action == VolumeAction::Delete {
            report.exists = !self.delete_volume(parent, &request).await?;
        }
        Ok(report)
    }

    async fn servers(&self, follow: bool) -> Result<mpsc::Receiver<InventoryEvent>, AdapterError> {
        self.nodes.stream(follow).await
    }

    /// Holds capacity with a sleeping placeholder job, because a real Slurm reservation needs operator rights. The job
    /// ends after `ttl_ms`; repeating the call does not extend it.
    async fn reserve(&self, request: ReserveRequest) -> Result<Reservation, AdapterError> {
        let name = hold_name(&request.key);
        let seconds = format!("{}.{:03}", request.ttl_ms / 1000, request.ttl_ms % 1000);
        let cluster = self.nodes.newest(self.poll() * 5).await?;
        let options = self.site.options(&request.pool, None);
        let profile = self.profiles.of(&request.pool, &options);
        let need = profile.request_for(&request.need, &cluster, &request.pool, &request.class);
        let size = JobSize { class: request.class.clone(), need };
        let limits = self.nodes.job_limits(&cluster, &request.pool, Some(&size.class), &options.with_profile(&profile));
        let job = JobSpec {
            tag: &name,
            program: vec!["/bin/sleep".to_owned(), seconds],
            ranks: 1,
            ..JobSpec::housekeeping(&request.pool, &size, request.ttl_ms, &options, &profile, limits)
        };
        let source = job.source(&self.config, &cluster, self.accounts.main.version().await?)?;
        let document = self.converter.submission(&request.pool, &source)?;
        // Slurm lists finished jobs for a while, and they may include an earlier hold for this run.
        let earlier = self.jobs.named(&name, Duration::ZERO).await?;
        let earlier: BTreeSet<i64> = earlier.values().filter(|job| !is_live(job)).map(|job| job.job_id).collect();
        let user = options.user.as_deref();
        self.jobs.submit(&name, user, 0, self.accounts.of(user).submit(&document), Duration::ZERO).await?;
        let stands = self.until_hold(&name, |jobs| is_held(jobs, &earlier)).await?;
        if !stands {
            self.jobs.cancel(&name).await?;
            let why = "Slurm did not start the placeholder job in time";
            return Err(AdapterError::passing(ReasonCode::NoCapacityNow, why));
        }
        Ok(Reservation { key: request.key, firmness: Firmness::Reserved, ttl_ms: request.ttl_ms })
    }

    async fn unreserve(&self, key: RunKey) -> Result<(), AdapterError> {
        let name = hold_name(&key);
        self.jobs.cancel(&name).await?;
        let ended = |jobs: &BTreeMap<i64, Job>| !jobs.values().any(is_live);
        self.until_hold(&name, ended).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_job_with_nodes_is_a_hold() {
        let job = |job_id: i64, state: &str| Job {
            job_id,
            name: "hold".to_owned(),
            comment: String::new(),
            job_state: state.to_owned(),
            state_reason: String::new(),
            exit_code: 0,
            submit_time: 0,
            ..Job::default()
        };
        let held = |states: &[(i64, &str)]| {
            let jobs: BTreeMap<i64, Job> = states.iter().map(|(id, state)| (*id, job(*id, state))).collect();
            is_held(&jobs, &BTreeSet::from([1]))
        };
        // Job 1 belongs to a reservation that was released or has expired.
        for over in ["CANCELLED", "COMPLETED", "TIMEOUT"] {
            assert!(!held(&[(1, over), (2, "PENDING")]), "{over}");
            assert!(held(&[(1, over), (2, "RUNNING")]), "{over}");
        }
        for state in ["CONFIGURING", "CANCELLED", "FAILED", "NODE_FAIL", "COMPLETING"] {
            assert!(!held(&[(2, state)]), "{state}");
        }
        assert!(held(&[(2, "COMPLETED")]));
    }
}
