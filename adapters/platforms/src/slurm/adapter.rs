//! The `Adapter` implementation for Slurm.

use super::answers::Job;
use super::config::SlurmConfig;
use super::console::Console;
use super::convert::Converter;
use super::gatherer::Gatherer;
use super::gres;
use super::jobs::{Jobs, is_live};
use super::nodes::{Cluster, Nodes};
use super::rest::Rest;
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunState, RunStatus, has_servers,
};
use adapter_contract::resources::{Capabilities, InventoryEvent, Reservation, ReserveRequest};
use adapter_contract::run_key::name_of;
use adapter_contract::sync::lock;
use adapter_contract::ticket::{DIR_VARIABLE, GATHER_MS, RANK_VARIABLE, RunnerTicket};
use async_trait::async_trait;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, PoolSpec, Quantity, VolumePlace};
use futures::future::BoxFuture;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{broadcast, mpsc};

/// Maximum age of a job list that counts as current, so that concurrent callers share one request.
const FRESH_AGE: Duration = Duration::from_millis(150);
/// Timeout for creating or releasing a reservation.
const HOLD_TIMEOUT: Duration = Duration::from_secs(7);
/// The `PATH` of a job.
const PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// The default owner, shared by all nodes that have neither a configured owner nor an owner ID.
const DEFAULT_OWNER: &str = "causeway";

/// The adapter for one Slurm cluster.
pub struct SlurmAdapter {
    config: SlurmConfig,
    rest: Arc<Rest>,
    converter: Arc<Converter>,
    jobs: Arc<Jobs>,
    nodes: Arc<Nodes>,
    gatherer: Arc<Gatherer>,
    console: Console,
    /// Current problems with the rule files.
    rule_notes: Arc<Mutex<Vec<String>>>,
}

impl SlurmAdapter {
    /// Connects to slurmrestd and fetches the current jobs and nodes.
    ///
    /// # Errors
    /// If `config` is invalid or Slurm is unreachable.
    pub fn open(mut config: SlurmConfig, pools: Vec<PoolSpec>) -> BoxFuture<'static, Result<Arc<Self>, AdapterError>> {
        Box::pin(async move {
            // With a misspelt pool name, the pool's jobs would run outside their reservation.
            let unknown = config.reservations.keys().find(|name| pools.iter().all(|pool| pool.name != **name));
            if let Some(name) = unknown.filter(|_| !pools.is_empty()) {
                let why = format!("config.reservations: unknown pool {name:?}; use one of this adapter's pools");
                return Err(AdapterError::fatal(ReasonCode::InvalidTask, why));
            }
            let before = config.owner.is_none().then_some(DEFAULT_OWNER);
            let owner = config
                .owner
                .take()
                .or_else(adapter_protocol::plugin::owner)
                .unwrap_or_else(|| DEFAULT_OWNER.to_owned());
            config.owner = Some(owner.clone());
            let (converter, problems) = Converter::open(config.rules_dir.as_deref())?;
            let converter = Arc::new(converter);
            let rest = Arc::new(Rest::open(&config, Arc::clone(&converter)).await?);
            let jobs = Arc::new(Jobs::new(Arc::clone(&rest), Arc::clone(&converter), &owner, before));
            let nodes = Arc::new(Nodes::new(Arc::clone(&rest), Arc::clone(&converter), config.clone(), pools));
            // Load the existing jobs before submitting any.
            tokio::try_join!(jobs.poll(Duration::ZERO), nodes.cluster(Duration::ZERO))?;
            let rule_notes =
                problems.iter().map(|problem| format!("{}: {}", problem.path.display(), problem.why)).collect();
            let rule_notes = Arc::new(Mutex::new(rule_notes));
            let gatherer = Arc::new(Gatherer::new(Arc::clone(&rest), Arc::clone(&converter), config.array_max));
            let console = Console::new(&config);
            let adapter = Arc::new(Self { config, rest, converter, jobs, nodes, gatherer, console, rule_notes });
            tokio::spawn(poll_until_dropped(Arc::downgrade(&adapter)));
            if adapter.config.rules_dir.is_some() {
                tokio::spawn(reload_on(Arc::downgrade(&adapter)));
            }
            Ok(adapter)
        })
    }

    fn poll(&self) -> Duration {
        Duration::from_millis(self.config.poll_ms)
    }

    /// The maximum of each resource over a class's servers, and whether a Slurm feature selects the class.
    fn largest(cluster: &Cluster, pool: &str, class: &str) -> Result<(Quantity, bool), AdapterError> {
        let invalid = |why: String| AdapterError::fatal(ReasonCode::InvalidTask, why);
        let spec = cluster.pools.iter().find(|spec| spec.name == pool);
        let spec = spec.ok_or_else(|| invalid(format!("pool: unknown pool {pool:?}")))?;
        if !spec.classes.iter().any(|known| known.name == class) {
            return Err(invalid(format!("class: pool {pool} has no class {class:?}")));
        }
        let of_class = cluster.servers.values().filter(|server| server.pool == pool && server.class == class);
        let largest = of_class.map(|server| server.total).reduce(|a, b| Quantity {
            cpu_milli: a.cpu_milli.max(b.cpu_milli),
            memory_bytes: a.memory_bytes.max(b.memory_bytes),
            storage_bytes: a.storage_bytes.max(b.storage_bytes),
            chip_milli: a.chip_milli.max(b.chip_milli),
        });
        let named = cluster.features.contains(&(pool.to_owned(), class.to_owned()));
        Ok((largest.unwrap_or_default(), named))
    }

    /// Validates a job request and builds the input of the `submit` rule.
    async fn source(&self, wanted: &JobSpec<'_>) -> Result<serde_json::Value, AdapterError> {
        let cluster = self.nodes.newest(self.poll() * 5).await?;
        if let Some(why) = cluster.closed.get(wanted.pool) {
            return Err(AdapterError::passing(ReasonCode::PoolCordoned, why.clone()));
        }
        let (largest, by_feature) = Self::largest(&cluster, wanted.pool, wanted.class)?;
        let need = wanted.need;
        if !(largest.cpu_milli >= need.cpu_milli
            && largest.memory_bytes >= need.memory_bytes
            && largest.chip_milli >= need.chip_milli)
        {
            let why = format!("the largest server of class {} has {} cores", wanted.class, largest.cpu_milli / 1000);
            return Err(AdapterError::fatal(ReasonCode::ShapeTooLarge, why));
        }
        let servers = || cluster.servers.values().filter(|one| one.pool == wanted.pool && one.class == wanted.class);
        has_servers(wanted.class, u32::try_from(servers().count()).unwrap_or(u32::MAX), wanted.ranks)?;
        let class = cluster
            .pools
            .iter()
            .filter(|pool| pool.name == wanted.pool)
            .flat_map(|pool| &pool.classes)
            .find(|class| class.name == wanted.class);
        let chip = class.and_then(|class| class.chip.as_ref());
        let mut source = json!({
            "api": self.rest.api(),
            "tag": wanted.tag,
            "owner": self.config.owner,
            "partition": self.nodes.partition(wanted.pool),
            "account": self.config.account,
            "qos": self.config.qos,
            "class": wanted.class,
            "feature": by_feature.then_some(wanted.class),
            "need": need,
            "chip": chip.filter(|_| need.chip_milli > 0),
            "program": wanted.program,
            "env": wanted.env,
            "max_runtime_ms": wanted.max_runtime_ms,
            "linger_ms": wanted.linger_ms,
            "folder": self.config.run_dir,
            "output": self.config.job_output,
        });
        if wanted.ranks > 1 {
            source["ranks"] = json!(wanted.ranks);
        }
        if let Some(reservation) = self.config.reservations.get(wanted.pool) {
            source["reservation"] = json!(reservation);
        }
        if need.chip_milli > 0 && !servers().any(|server| gres::has_whole(server, need.chip_milli)) {
            let parts = || servers().flat_map(|server| &server.partitions);
            let (count, profile) = gres::fewest(parts(), need.chip_milli).ok_or_else(|| {
                let sizes: BTreeSet<u32> = parts().map(|part| part.chip_milli).collect();
                let has =
                    if sizes.is_empty() { "whole chips only".to_owned() } else { format!("equal parts of {sizes:?}") };
                let why = format!(
                    "cannot allocate {} thousandths of a chip: class {} has {has}",
                    need.chip_milli, wanted.class
                );
                AdapterError::fatal(ReasonCode::BackendUnsupported, why)
            })?;
            source["parts"] = json!({ "profile": profile, "count": count });
        }
        Ok(source)
    }

    /// The job's command: the runner, started on each node through `srun` for a gang.
    fn program(&self, request: &RunRequest) -> Vec<String> {
        let runner = self.config.runner.clone();
        if request.ranks == 1 {
            return vec![runner];
        }
        // Newer versions of `srun` do not inherit the job's core count, and some end a step soon after its first rank
        // exits.
        let (ranks, cores) = (request.ranks, request.need.cpu_milli.div_ceil(1000).max(1));
        let options = [
            format!("--nodes={ranks}"),
            format!("--ntasks={ranks}"),
            format!("--cpus-per-task={cores}"),
            "--kill-on-bad-exit=1".to_owned(),
            "--wait=0".to_owned(),
        ];
        std::iter::once(self.config.srun.clone()).chain(options).chain([runner]).collect()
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
            tokio::time::sleep(FRESH_AGE).await;
        }
    }
}

/// The parameters of a job to submit.
struct JobSpec<'a> {
    tag: &'a str,
    pool: &'a str,
    class: &'a str,
    need: &'a Quantity,
    program: &'a [String],
    env: BTreeMap<String, String>,
    max_runtime_ms: u64,
    linger_ms: u64,
    /// Number of nodes. Each gets the whole of `need`.
    ranks: u32,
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

/// Polls the jobs until the adapter is dropped.
async fn poll_until_dropped(adapter: Weak<SlurmAdapter>) {
    loop {
        let Some(this) = adapter.upgrade() else { return };
        let every = this.jobs.unasked_pace(this.poll());
        // Errors are reported in the health notes.
        let _ = this.jobs.poll(every / 2).await;
        drop(this);
        tokio::time::sleep(every).await;
    }
}

/// Reloads changed rule files until the adapter is dropped.
async fn reload_on(adapter: Weak<SlurmAdapter>) {
    loop {
        let Some(this) = adapter.upgrade() else { return };
        let every = this.poll();
        let problems = this.converter.reload();
        let notes = problems.iter().map(|problem| format!("{}: {}", problem.path.display(), problem.why));
        *lock(&this.rule_notes) = notes.collect();
        drop(this);
        tokio::time::sleep(every).await;
    }
}

#[async_trait]
impl Adapter for SlurmAdapter {
    fn describe(&self) -> AdapterDescription {
        AdapterDescription {
            backend: "slurm".to_owned(),
            version: format!("{} (v0.0.{})", env!("CARGO_PKG_VERSION"), self.rest.api()),
            runs_commands: true,
            runs_images: false,
            stops_on_lapse: true,
            // Other users submit to the same queue.
            firmness: Firmness::Estimate,
        }
    }

    /// Uses the last poll, because a request to Slurm may take longer than a heartbeat allows.
    async fn health(&self) -> AdapterHealth {
        self.rest.keep_token();
        let last_error = self.jobs.last_error();
        let ready = last_error.is_none();
        let mut notes: Vec<String> = last_error.into_iter().collect();
        if self.config.insecure {
            notes.push("plain HTTP is allowed: insecure = true".to_owned());
        }
        notes.extend(self.nodes.notes());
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

    async fn submit(&self, _: RunRequest) -> Result<RunStatus, AdapterError> {
        let why =
            "Slurm jobs execute causeway-runner, which needs the node's runner gateway; configure [adapters.desk]";
        Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why))
    }

    async fn submit_by_runner(&self, request: RunRequest, ticket: RunnerTicket) -> Result<RunStatus, AdapterError> {
        if request.command.first().is_none_or(String::is_empty) {
            return Err(AdapterError::fatal(ReasonCode::InvalidTask, "command: expected a program"));
        }
        if request.image.is_some() {
            return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, "Slurm runs commands, not images"));
        }
        let name = name_of(&request.key);
        let mut env: BTreeMap<String, String> = ticket.variables().into_iter().collect();
        env.insert(DIR_VARIABLE.to_owned(), self.config.run_dir.clone());
        env.insert("PATH".to_owned(), PATH.to_owned());
        let mut max_runtime_ms = request.max_runtime_ms;
        if request.ranks > 1 {
            env.insert(RANK_VARIABLE.to_owned(), "SLURM_PROCID".to_owned());
            max_runtime_ms = max_runtime_ms.saturating_add(GATHER_MS);
        }
        let source = self
            .source(&JobSpec {
                tag: &name,
                pool: &request.pool,
                class: &request.class,
                need: &request.need,
                program: &self.program(&request),
                env,
                max_runtime_ms,
                linger_ms: ticket.linger_ms,
                ranks: request.ranks,
            })
            .await?;
        let document = self.converter.submission(&request.pool, &source)?;
        // Cancel the run's placeholder job, so that the run can use the capacity.
        let hold = hold_name(&request.key);
        let age = self.jobs.unasked_pace(self.poll()) * 2;
        if self.jobs.named(&hold, age).await?.values().any(is_live) {
            self.jobs.cancel(&hold).await?;
        }
        let send = async {
            if request.ranks == 1
                && let Some(sent) = self.gatherer.join(&request.pool, source).await
            {
                return sent;
            }
            self.rest.submit(&document).await
        };
        self.jobs.submit(&name, send, age).await?;
        Ok(RunStatus { key: request.key, state: RunState::Starting })
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        let mut status = self.jobs.run_status(&name_of(&key), self.jobs.pace(FRESH_AGE)).await?;
        self.console.explain(status.as_mut_slice()).await;
        Ok(status.map(|status| RunStatus { key, state: status.state }))
    }

    async fn waiting(&self, key: RunKey) -> Result<Option<Reason>, AdapterError> {
        Ok(self.jobs.run_status(&name_of(&key), self.jobs.pace(self.poll())).await?.and_then(|status| status.pending))
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        let mut all = self.jobs.list(self.jobs.pace(FRESH_AGE)).await?;
        self.console.explain(&mut all).await;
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
        // Slurm purges finished jobs itself, and the runner gateway refuses to remove an active run.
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

    async fn servers(&self, follow: bool) -> Result<mpsc::Receiver<InventoryEvent>, AdapterError> {
        self.nodes.stream(follow).await
    }

    /// Holds capacity with a sleeping placeholder job, because a real Slurm reservation needs operator rights. The job
    /// ends after `ttl_ms`; repeating the call does not extend it.
    async fn reserve(&self, request: ReserveRequest) -> Result<Reservation, AdapterError> {
        let name = hold_name(&request.key);
        let seconds = format!("{}.{:03}", request.ttl_ms / 1000, request.ttl_ms % 1000);
        let source = self
            .source(&JobSpec {
                tag: &name,
                pool: &request.pool,
                class: &request.class,
                need: &request.need,
                program: &["/bin/sleep".to_owned(), seconds],
                env: BTreeMap::from([("PATH".to_owned(), PATH.to_owned())]),
                max_runtime_ms: request.ttl_ms,
                linger_ms: 0,
                ranks: 1,
            })
            .await?;
        let document = self.converter.submission(&request.pool, &source)?;
        // Slurm lists finished jobs for a while, and they may include an earlier hold for this run.
        let earlier = self.jobs.named(&name, Duration::ZERO).await?;
        let earlier: BTreeSet<i64> = earlier.values().filter(|job| !is_live(job)).map(|job| job.job_id).collect();
        self.jobs.submit(&name, self.rest.submit(&document), Duration::ZERO).await?;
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
