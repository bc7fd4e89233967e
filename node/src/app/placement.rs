//! Assembles task placement and execution: adapters, executor, artifacts, negotiation, capacity digests and services.
//!
//! [`Placement::start`] needs a running mesh, the registry handle and a watch of the members. It returns the HTTP
//! services and the mesh handlers: `frames` for the `Negotiation`, `Custody` and `RunEvents` classes, `logs` for
//! `Logs`, and `bulk` for bulk streams.

pub(super) mod storage;

use super::run_peers::RunServices;
use adapter_builtin::local::OpenLocalError;
use adapter_contract::isolation::GuestIsolation;
use consensus_base::envelope::Federation;
use consensus_core::custody::CustodyConfig;
use consensus_core::negotiation::{CreditPolicy, DigestPace, Input, NegotiationConfig, ProviderPolicy};
use consensus_core::operation::OperationConfig;
use consensus_raft::RegistryHandle;
use consensus_registry::{MemberRecord, Standing};
use consensus_store::Records;
use cpi::dictionary::Dictionary;
use cpi::identifier::Cpi;
use cpi::ids::{ContentDigest, MemberId, StableKey};
use ed25519_dalek::SigningKey;
use node_api::workers::WORKERS_BACKEND;
use node_artifacts::Artifacts;
use node_artifacts::{ArtifactFetcher, ArtifactServer, ArtifactStore, Engine, Retention};
use node_config::{AwardMode, Config, NegotiationSection};
use node_credit::EvidenceQueue;
use node_datasets::{DatasetParts, Datasets};
use node_intake::RestoreError;
use node_membership::known::{KnownMember, KnownMembers};
use node_mesh::MeshHandle;
use node_models::{ModelParts, Models};
use node_runs::backends::Backends;
use node_runs::cache::RegionCache;
use node_runs::logs::LogService;
use node_runs::{ExecutorParts, ExecutorSettings, IsolationOf, RunExecutor, RunTable};
use node_scheduling::{Scheduling, SchedulingParts, StoredPolicy};
use node_storage::encrypted::keys::OpenStoreError;
use node_supply::adapters::Adapters;
use node_supply::digests::{DigestParts, IdentifierLookup};
use node_supply::operations::service::OperationService;
use node_supply::operations::{OperationParts, OperationRows, OperationRowsError};
use node_supply::plugins::{Plugins, PluginsError, StoredPoolsError};
use node_supply::pools::PoolService;
use node_supply::{digests, operations};
use node_tasks::negotiation;
use node_tasks::negotiation::{
    Inbox, NegotiationHandle, NegotiationParts, Scorer, connections, disk_watch, roster_age,
};
use node_tasks::observer::RunObserver;
use node_tasks::records::{TaskRecords, TaskRecordsError};
use node_tasks::run_peers::RunPeers;
use node_tasks::service::arrivals::Arrivals;
use node_tasks::service::holdings::is_excluded;
use node_tasks::service::retention::TaskRetention;
use node_tasks::service::storage::chunk_project;
use node_tasks::service::{TaskParts, TaskService};
use node_telemetry::background;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Capacity of the command and report channels between negotiation and the executor.
const RUNS_WAITING_MAX: usize = 4_096;

/// Why the parts could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartPlacementError {
    /// The stored tasks cannot be read.
    #[error("failed to read the stored tasks")]
    Records(#[from] TaskRecordsError),
    /// The artifacts cannot be opened.
    #[error("failed to open the artifact store")]
    Artifacts(#[from] OpenStoreError),
    /// The `local` backend cannot be opened.
    #[error("failed to open the local backend")]
    Local(#[from] OpenLocalError),
    /// The plugins cannot be set up.
    #[error(transparent)]
    Plugins(#[from] PluginsError),
    /// The pools that were defined at run time cannot be restored.
    #[error("failed to restore the stored pools")]
    Pools(#[source] RestoreError),
    /// The stored work orders cannot be read.
    #[error("failed to read the stored work orders")]
    Orders(#[from] node_orders::OpenError),
    /// The stored credit scores cannot be read.
    #[error("{0}")]
    Credit(String),
    /// The stored operations cannot be read.
    #[error("failed to read the stored operations")]
    Operations(#[from] OperationRowsError),
}

/// The dependencies of `Placement`.
pub struct PlacementParts {
    /// The node's configuration.
    pub config: Config,
    /// This member.
    pub me: MemberId,
    /// Its federation.
    pub federation: Federation,
    /// Signs statements.
    pub signing_key: Arc<SigningKey>,
    /// The node's records.
    pub records: Records,
    /// The mesh, running.
    pub mesh: MeshHandle,
    /// The registry.
    pub registry: RegistryHandle,
    /// The registry's current member list.
    pub members: watch::Receiver<Arc<Vec<MemberRecord>>>,
    /// Returns the active dictionary.
    pub dictionary: Arc<dyn Fn() -> Arc<Dictionary> + Send + Sync>,
    /// The active dictionary release number.
    pub release: watch::Receiver<u32>,
    /// Has the outbox of webhooks.
    pub alerts: node_alerts::Alerts,
    /// This program, which is also the runs' supervisor.
    pub supervisor_exe: PathBuf,
    /// Stops everything.
    pub stop: CancellationToken,
    /// Tracks the background tasks for shutdown.
    pub tasks: TaskTracker,
}

/// The running services and mesh handlers.
pub struct Placement {
    /// Backs the task routes.
    pub tasks: Arc<TaskService>,
    /// Backs the pool routes.
    pub pools: Arc<PoolService>,
    /// Backs the adapter routes.
    pub adapters: Arc<Adapters>,
    /// Backs the artifact routes.
    pub artifacts: Arc<Artifacts>,
    /// Serves `Negotiation`, `Custody` and `RunEvents`.
    pub frames: Arc<Inbox>,
    /// Serves `Logs`.
    pub logs: Arc<LogService>,
    /// Serves bulk streams.
    pub bulk: Arc<ArtifactServer>,
    /// Backs the operation routes.
    pub operations: Arc<OperationService>,
    /// The plugins; stopped after everything that calls them.
    pub plugins: Arc<Plugins>,
    /// The work orders.
    pub orders: node_orders::Orders,
    /// For metrics and readiness.
    pub negotiation: NegotiationHandle,
    /// Derives credit evidence from the stored runs.
    pub evidence: Arc<EvidenceQueue>,
    /// The current members.
    pub members: KnownMembers,
    /// The datasets, and the backends whose pools they name.
    pub(super) datasets: (Arc<Datasets>, Backends),
    /// The storage engine, if the region has one.
    pub(super) engine: Option<Arc<Engine>>,
    /// Secrets and checkpoints.
    pub(super) run_services: RunServices,
    /// The executor's limit on a run's inputs.
    input_bytes_max: Arc<std::sync::atomic::AtomicU64>,
}

/// The owner label for this node's work on platforms shared by several nodes. It is stable across key rotation,
/// renaming and registry recovery.
pub(crate) fn owner_of(federation: Federation, me: MemberId) -> String {
    node_artifacts::engine_owner(&federation.id, me)
}

/// A lease names this region as its origin if it has adopted another's task, so the task's record decides too.
fn guest_isolation(config: &Config, me: MemberId, region: String, negotiation: NegotiationHandle) -> IsolationOf {
    let is_required = config.adapters.local.require_isolation;
    let wants_own_network = config.prefers_outbound();

    Box::new(move |lease, task| {
        let is_own = lease.origin == me
            && matches!(negotiation.read_model().task(lease.key.task), Ok(task) if task.as_ref().is_none_or(|task| task.custody.origin == me));
        let is_accepted = task.placement.accept_unisolated.iter().any(|accepted| accepted.as_str() == region);
        (!is_own).then_some(GuestIsolation { is_required: is_required && !is_accepted, wants_own_network })
    })
}

impl Placement {
    /// The service that changes `policy`, with which the parts were started.
    pub(super) fn scheduling(&self, policy: StoredPolicy) -> Scheduling {
        let (negotiation, members) = (self.negotiation.clone(), self.members.clone());
        Scheduling::new(policy, SchedulingParts { negotiation, input_bytes_max: self.input_bytes_max.clone(), members })
    }

    /// Starts all parts and spawns their background tasks. Leases and tasks are reported to `observer`, and the
    /// negotiator starts with `settings`.
    pub(crate) async fn start(
        parts: PlacementParts,
        observer: Option<Arc<dyn RunObserver>>,
        mut settings: Vec<Input>,
    ) -> Result<Self, StartPlacementError> {
        let PlacementParts { config, me, mesh, stop, .. } = &parts;

        // Backends resolve the models in their configuration when they open.
        adapter_contract::dictionary::activate((parts.dictionary)());

        let backends = Backends::new(config.pool_specs());
        backends.offer(Models::features(&config.models));
        backends.add_folder_source(Arc::new(node_volumes::Mounts::new(parts.records.clone())));
        let (dictionary, owner) = (Arc::clone(&parts.dictionary), owner_of(parts.federation, *me));
        let plugins = Plugins::open(config, parts.records.clone(), dictionary, backends.clone(), owner).await?;
        backends.set_mirrors(config.environments.variables());
        backends.set_build_proxy(config.environments.proxy_variables(|name| std::env::var(name).ok()));
        let orders = super::orders::open(config, &parts.records, &plugins)?;
        let manual = node_orders::backend::Manual::install(orders.clone(), &plugins);
        plugins.set_supervisor(parts.supervisor_exe.clone()).await;
        node_intake::restore(&parts.records, &plugins).await.map_err(|error| match error {
            RestoreError::Backend(StoredPoolsError::Local(error)) => StartPlacementError::Local(error),
            error => StartPlacementError::Pools(error),
        })?;
        let members_charge = plugins.restore_price_terms().await.map_err(TaskRecordsError::from)?;
        let restrictions = plugins.initial_restrictions().await;
        let store =
            ArtifactStore::open(config.artifacts_dir(), &config.artifacts_key_file(), config.data.free_bytes_min)?
                .bounded(config.artifacts.object_bytes_max, config.artifacts.total_bytes_max);
        let vault = Arc::clone(plugins.vault());
        let engine = Engine::open(&config.artifacts_dir(), &config.storage, &owner_of(parts.federation, *me), vault)
            .map_err(|source| OpenStoreError::Folder { path: config.artifacts_dir(), source })?;
        if let Some(engine) = &engine {
            store.set_engine(engine.clone());
            store.set_keep_deleted_ms(config.storage.keep_deleted_s * 1000);
        }
        node_storage::gate::set_owner(engine.as_ref().is_none_or(|engine| engine.is_owner()));
        let fetcher =
            ArtifactFetcher::new(*me, store.clone(), Arc::new(mesh.clone())).bounded(config.artifacts.total_bytes_max);
        store.set_transfers(config.transfers.clone());
        store.serve_progress(mesh);
        let keeps_unfetched = config.artifacts.result_ttl_s == 0;
        let results_s = if keeps_unfetched { config.artifacts.fetched_ttl_s } else { config.artifacts.result_ttl_s };
        let results_ms = results_s.saturating_mul(1000);
        store.set_results_ms(results_ms);

        // A plugin of that name replaces the built-in backend.
        let has_workers = config.adapters.plugin.iter().all(|plugin| plugin.name != WORKERS_BACKEND);
        let cache_dir = config.data.dir.join("cache");
        let cache = RegionCache::open(&cache_dir, config.data.free_bytes_min)
            .map_err(|source| OpenStoreError::Folder { path: cache_dir, source })?
            .with_workers_backend(has_workers.then_some(WORKERS_BACKEND));
        backends.add_folder_source(Arc::new(cache.clone()));
        let table = RunTable::sparing(TaskRecords::new(parts.records.clone()).awaited()?);
        let egress = observer.clone();
        let note_egress = move |run, bytes| egress.iter().for_each(|observer| observer.sent(run, bytes));
        let members = follow_members(&parts);

        let (frames, queues) = negotiation::inbox(*me, parts.federation, members.clone());
        let billed = parts.records.clone();
        frames.decline_settled(move |run| node_billing::is_settled_sale(&billed, run));

        let (runs, runs_in) = mpsc::channel(RUNS_WAITING_MAX);
        let (reports, reports_in) = mpsc::channel(RUNS_WAITING_MAX);
        let section = &config.negotiation;
        let mut negotiator = negotiation_config(section);
        let provider = &mut negotiator.provider;
        provider.result_ms_max = results_ms.max(provider.result_ms_max);
        provider.unclaimed_ms_max = if keeps_unfetched { UNCLAIMED_MS_MAX } else { provider.result_ms_max };
        // Read once; `follow_dictionary` sends later releases to the negotiator.
        let dictionary = (parts.dictionary)();
        let evidence = EvidenceQueue::new(*me, Arc::clone(&plugins));
        let scores = node_credit::stored_scores(&parts.records, (*me, &parts.federation.id), &members, &plugins);
        settings.push(scores.map_err(|error| StartPlacementError::Credit(error.detail))?);
        let negotiation_parts = NegotiationParts {
            me: *me,
            is_billed: config.billing.enabled,
            federation: parts.federation,
            signing_key: Arc::clone(&parts.signing_key),
            config: negotiator,
            dictionary,
            records: TaskRecords::new(parts.records.clone()).observed_by(observer).with_write_hook(evidence.hook()),
            members: members.clone(),
            peers: Arc::new(mesh.clone()),
            queues,
            runs,
            reports: reports_in,
            results: Arc::new(fetcher.clone()),
            pools: plugins.own_pools(),
            digest_ttl_ms: section.digest_ttl_ms,
            seed: rand::random(),
            stop: stop.clone(),
        };
        settings.push(Input::Restrict(restrictions));
        settings.push(Input::CreditPolicy(CreditPolicy { weight: section.weights.credit, min: section.credit_min }));
        let restore_bookings = node_billing::restore_bookings(&parts.records).map_err(TaskRecordsError::from)?;
        let restore_history = node_scheduling::restore_history(&parts.records);
        let restore_series = plugins.restore_series().map_err(TaskRecordsError::from)?;
        let (negotiation, own_digests, _) = negotiation::start_prepared(negotiation_parts, settings, |machine| {
            restore_bookings(machine);
            restore_history(machine);
            restore_series(machine);
            if members_charge {
                machine.restore_members_charge();
            }
            machine.set_pool_details(plugins.pool_details());
        })?;
        let negotiation = negotiation.scored_by(Scorer::new(&section.scorer, members.clone()));
        let keys = Arc::clone(negotiation.read_model());
        let logs = LogService::new(table.clone())
            .noting_egress(note_egress.clone())
            .encrypting(move |member, task| keys.key_for(member, task));
        let (operations, _) = operations::start(OperationParts {
            rows: OperationRows::new(parts.records.clone()),
            backends: backends.clone(),
            vault: Arc::clone(plugins.vault()),
            alerts: parts.alerts.clone(),
            config: OperationConfig::default(),
            stop: stop.clone(),
        })?;
        let peers = RunPeers { mesh: mesh.clone(), members: members.clone(), negotiation: negotiation.clone() };
        let run_services = RunServices::new(&parts, peers, &plugins, fetcher.clone());
        let model_parts = ModelParts {
            me: *me,
            records: parts.records.clone(),
            store: fetcher.store().clone(),
            cache: cache.clone(),
            secrets: Arc::clone(&run_services.secrets),
            negotiation: negotiation.clone(),
        };
        let models = Arc::new(Models::new(&config.models, model_parts));
        let cached = cache.clone();
        backends.add_folder_source(models.clone());
        frames.report_held(Arc::new(move |_: MemberId, digest: &ContentDigest| cached.contains(digest)));
        let prune = |models: Arc<Models>| async move { models.prune().await };
        background::every("model_snapshots", Duration::from_secs(86_400), stop, Arc::clone(&models), prune);
        let data_dir = config.data.dir.clone();
        let datasets = Datasets::open(DatasetParts {
            backends: backends.clone(),
            records: parts.records.clone(),
            mesh: mesh.clone(),
            members: members.clone(),
            negotiation: negotiation.clone(),
            fetcher: fetcher.clone(),
            cache: cache.clone(),
            runs: table.clone(),
            data_dir: config.data.dir.clone(),
            custodian_regions: config.negotiation.custodian_regions.clone(),
            federation: parts.federation,
            signing_key: Arc::clone(&parts.signing_key),
            has_backup_elsewhere: Arc::new(move || node_backup::LastBackup::is_elsewhere(&data_dir)),
            stop: stop.clone(),
        });
        backends.add_folder_source(datasets.clone());
        let held = Arc::downgrade(&datasets);
        frames.report_held(Arc::new(move |origin: MemberId, digest: &ContentDigest| {
            held.upgrade().is_some_and(|datasets| datasets.holds(origin, digest))
        }));
        let datasets = (datasets, backends.clone());
        let leases = negotiation.read_model().records().clone();
        let records = leases.clone();
        backends.read_progress_with(move |run| records.run_progress(run));
        backends.read_kinds_with(move |run| leases.run_kind(run));
        let executor = ExecutorParts {
            backends,
            fetcher: fetcher.clone(),
            table,
            commands: runs_in,
            reports,
            cancel_grace_ms: config.adapters.local.cancel_grace_ms,
            input_bytes_max: negotiation_config(section).provider.input_bytes_max,
            log_bytes_max: config.adapters.local.log_bytes_max,
            stop: stop.clone(),
        };
        background::spawn(
            "fetch_reports",
            storage::forward_fetches(executor.backends.report_fetches(), negotiation.clone(), stop.clone()),
        );
        let (regions, limits) = (members.clone(), Arc::clone(&plugins));
        let lookups = ExecutorSettings {
            region_of: Box::new(move |member| regions.region(member)),
            pending_limit: Box::new(move |pool| limits.pending_limit(pool)),
            isolation_of: guest_isolation(config, *me, members.region(*me), negotiation.clone()),
        };
        let (_, input_bytes_max) = RunExecutor::spawn(executor, Some(run_services.custodians()), lookups);
        let pools = Arc::new(PoolService::new(*me, negotiation.clone(), members.clone()).with_plugins(&plugins));
        let digest_parts = DigestParts {
            me: *me,
            mesh: mesh.clone(),
            members: members.clone(),
            news: Arc::new(negotiation.clone()),
            own: own_digests,
            identifiers: Arc::new(Lookup::new(config, parts.registry.clone())),
            applied: parts.registry.watch_applied(),
            pace: digest_pace(section),
            stop: stop.clone(),
        };
        digests::start(digest_parts, Arc::clone(&pools));
        background::spawn_critical("pools", Arc::clone(&plugins).run(negotiation.clone(), stop.clone()));
        background::spawn_critical("manual_backend", manual.run(negotiation.clone(), operations.clone(), stop.clone()));
        let age_max = Duration::from_millis(section.roster_age_ms_max);
        background::spawn(
            "roster_age",
            roster_age::watch(parts.registry.clone(), negotiation.clone(), age_max, stop.clone()),
        );
        background::spawn("reconnections", connections::watch(mesh.clone(), negotiation.clone(), stop.clone()));
        background::spawn("disk_watch", disk_watch::watch(store.clone(), negotiation.clone(), stop.clone()));
        let retention = Retention {
            unpinned: Duration::from_secs(config.artifacts.unused_ttl_s),
            results: Duration::from_secs(results_s),
        };
        let collected = (store.clone(), Arc::clone(negotiation.read_model()), retention);
        background::every("artifact_collection", storage::COLLECT_EVERY, stop, collected, storage::collect);
        storage::keep_chunks(&store, &parts.records, stop);
        let kept = TaskRetention {
            results_ms,
            keeps_unfetched,
            tasks_ms: config.data.task_ttl_s.saturating_mul(1000),
            tasks_max: config.data.ended_tasks_max,
            keys_ms: config.http.idempotency_ttl_s.saturating_mul(1000),
        };
        let (dictionary, release) = (Arc::clone(&parts.dictionary), parts.release.clone());
        background::spawn(
            "negotiation_dictionary",
            follow_dictionary(dictionary, release, negotiation.clone(), stop.clone()),
        );

        let (read_model, copies) = (Arc::clone(negotiation.read_model()), Arc::clone(negotiation.read_model()));
        let (leases, learner) = (Arc::clone(negotiation.read_model()), negotiation.clone());
        let (projects, own) = (Arc::clone(negotiation.read_model()), *me);
        store.set_task_projects(move |task| chunk_project(&projects, own, task));
        let policies = Arc::clone(negotiation.read_model());
        let regions = members.clone();
        let bulk = ArtifactServer::new(store.clone(), move |member, task| read_model.takes_part(member, task))
            .excluding(move |member, task| is_excluded(&policies, &regions, own, member, task))
            .with_deciders(move |member, run| leases.decides(member, run))
            .noting_copies(move |member, task| copies.note_copy(member, task))
            .noting_egress(note_egress)
            .noting_transfers(move |member, transfer| learner.note_transfer(member, transfer));
        let fetcher = Arc::new(fetcher);
        let service = TaskService::new(TaskParts {
            negotiation: negotiation.clone(),
            members: members.clone(),
            mesh: mesh.clone(),
            federation: parts.federation,
            signing_key: Arc::clone(&parts.signing_key),
            logs: logs.clone(),
            store: store.clone(),
            arrivals: Arrivals::new(fetcher),
            results_ms,
            keeps_unfetched,
            dictionary: Arc::clone(&parts.dictionary),
            idempotency_ttl_ms: config.http.idempotency_ttl_s.saturating_mul(1000),
            classifications: config.negotiation.classifications.clone(),
            submits_max: config.http.concurrency_max,
            is_billed: config.billing.enabled,
        });
        let service = Arc::new(service.with_checkpoints(run_services.checkpoints.clone()));
        service.resolve_with(models);
        node_tasks::service::retention::start(&service, kept, stop);
        let dataset_repair = datasets.0.repairer();
        let copy_settings = node_tasks::copies::CopySettings {
            durability: config.negotiation.durability,
            custodian_regions: config.negotiation.custodian_regions.clone(),
        };
        node_tasks::copies::start(&service, run_services.checkpoints.clone(), dataset_repair, copy_settings, stop);
        background::spawn("log_copies", Arc::clone(&service).keep_logs_copied(stop.clone()));
        service.spawn_background_tasks(stop);
        Ok(Self {
            tasks: service,
            pools,
            adapters: Arc::new(Adapters::new(Arc::clone(&plugins), negotiation.clone())),
            artifacts: Arc::new(Artifacts {
                store,
                object_bytes_max: config.artifacts.object_bytes_max,
                total_bytes_max: config.artifacts.total_bytes_max,
            }),
            frames,
            logs: Arc::new(logs),
            bulk: Arc::new(bulk),
            operations: Arc::new(OperationService { handle: operations, plugins: Arc::clone(&plugins) }),
            orders,
            plugins,
            negotiation,
            evidence,
            members,
            datasets,
            engine,
            run_services,
            input_bytes_max,
        })
    }
}

/// How long a provider keeps the results of a run for an origin that does not respond.
const UNCLAIMED_MS_MAX: u64 = 365 * 86_400_000;

/// Converts the `[negotiation]` section to the negotiator's configuration.
pub fn negotiation_config(section: &NegotiationSection) -> NegotiationConfig {
    let defaults = NegotiationConfig::default();

    // The negotiator waits for a region's usual response time, within two bounds. A longer timeout raises the lower
    // one too, or it would not help a region that is only sometimes slow.
    let scaled_ms = section.ask_timeout_ms.saturating_mul(defaults.ask_deadline_ms_min) / defaults.ask_deadline_ms_max;
    let shortest_wait_ms = scaled_ms.max(defaults.ask_deadline_ms_min);

    NegotiationConfig {
        wave_size: section.wave_size,
        ask_deadline_ms_min: shortest_wait_ms.min(section.ask_timeout_ms),
        ask_deadline_ms_max: section.ask_timeout_ms,
        hold_ttl_ms: section.hold_ttl_ms,
        plan_ttl_ms: section.plan_hold_ttl_ms,
        lease_ttl_ms: section.lease_ttl_ms,
        renew_every_ms: section.lease_renew_ms,
        backoff_ms_min: section.retry_ms_min,
        backoff_ms_max: section.retry_ms_max,
        tasks_max: section.tasks_open_max,
        tie_permille: section.tie_permille,
        commit_if: section.mode == AwardMode::CommitIf,
        own_permille: section.own_share_permille,
        dearer_permille_max: section.dearer_permille_max,
        egress_gib_micro: section.egress_gib_micro,
        digest_age_ms_max: section.digest_ttl_ms,
        custody: CustodyConfig {
            durability: section.durability,
            beat_every_ms: (section.custody_orphan_after_ms / 7).min(2_000),
            orphan_after_ms: section.custody_orphan_after_ms,
            return_after_ms: section.custody_return_after_ms,
            replace_after_ms: section.custody_replace_after_ms,
            regions: section.custodian_regions.clone(),
            ..defaults.custody.clone()
        },
        provider: ProviderPolicy {
            refuse_regions: section.refuse_regions.clone(),
            serve_regions: section.serve_regions.clone(),
            accept_countries: section.accept_countries.clone(),
            runtime_ms_max: section.runtime_ms_max,
            input_bytes_max: section.input_bytes_max,
            holds_per_origin_max: u32::try_from(section.holds_per_origin_max).unwrap_or(u32::MAX),
            leases_per_origin_max: u32::try_from(section.leases_per_origin_max).unwrap_or(u32::MAX),
            leases_max: section.leases_max,
            discount_permille_max: section.discount_permille_max,
            frozen_ms_max: section.frozen_ms_max,
            ..defaults.provider.clone()
        },
        weights: node_scheduling::ranking_weights(&section.weights),
        ..defaults
    }
}

fn digest_pace(section: &NegotiationSection) -> DigestPace {
    DigestPace { interval_ms: section.digest_interval_ms, ttl_ms: section.digest_ttl_ms }
}

/// Keeps the drivers' snapshot of the members up to date.
fn follow_members(parts: &PlacementParts) -> KnownMembers {
    let known = KnownMembers::default();
    let mut members = parts.members.clone();
    let me = parts.mesh.me();
    known.set(snapshot(me, &members.borrow_and_update()));
    let (follower, stop) = (known.clone(), parts.stop.clone());
    background::spawn("known_members", async move {
        while let Some(Ok(())) = stop.run_until_cancelled(members.changed()).await {
            follower.set(snapshot(me, &members.borrow_and_update()));
        }
    });
    known
}

/// A region that has left stays active in its own view, so that it keeps its name and can run its own tasks.
fn snapshot(me: MemberId, records: &[MemberRecord]) -> BTreeMap<MemberId, KnownMember> {
    let in_ring = records.iter().filter(|record| record.member == me || record.standing != Standing::Expelled);
    let known = in_ring.map(|record| {
        let keys = record.signing_keys.iter().filter(|span| span.until.is_none()).map(|span| span.key);
        let active = matches!(record.standing, Standing::Active | Standing::Expelled);
        (record.member, KnownMember { place: record.place.clone(), active, signing_keys: keys.collect() })
    });
    known.collect()
}

/// Sends each new dictionary to the backends and the negotiator, which started with one at least as new as when
/// `release` was subscribed.
async fn follow_dictionary(
    dictionary: Arc<dyn Fn() -> Arc<Dictionary> + Send + Sync>,
    mut release: watch::Receiver<u32>,
    negotiation: NegotiationHandle,
    stop: CancellationToken,
) {
    while let Some(Ok(())) = stop.run_until_cancelled(release.changed()).await {
        adapter_contract::dictionary::activate(dictionary());
        if negotiation.feed(Input::Dictionary(dictionary())).await.is_err() {
            return;
        }
    }
}

/// Looks up identifiers in the replica, and falls back to those of this node's configured pools.
struct Lookup {
    own: BTreeMap<StableKey, Cpi>,
    registry: RegistryHandle,
}

impl Lookup {
    fn new(config: &Config, registry: RegistryHandle) -> Self {
        let texts = config.pools.iter().flat_map(|pool| &pool.identifiers);
        let own = texts.filter_map(|text| Cpi::parse(text).ok()).map(|cpi| (cpi.stable_key(), cpi)).collect();
        Self { own, registry }
    }
}

impl IdentifierLookup for Lookup {
    fn identifier(&self, key: StableKey) -> Option<Cpi> {
        let registered = self.registry.reader().identifier(&key).and_then(|record| Cpi::parse(&record.text).ok());
        registered.or_else(|| self.own.get(&key).cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_core::negotiation::Weights;
    use node_config::WeightsSection;

    #[test]
    fn the_owner_label_is_unique_per_member_and_survives_a_recovery() {
        let owner = |federation, epoch, me| owner_of(Federation { id: [federation; 32], epoch }, MemberId(me));
        assert_eq!(owner(1, 0, 1), owner(1, 5, 1));
        assert!(owner(1, 0, 1) != owner(1, 0, 2) && owner(1, 0, 1) != owner(2, 0, 1));
        assert_eq!(owner(1, 0, 1).len(), 32);
    }

    #[test]
    fn the_simulator_has_the_defaults_of_a_node() {
        let section = NegotiationSection::default();
        assert_eq!(negotiation_config(&section), NegotiationConfig::default());
        assert_eq!(digest_pace(&section), DigestPace::default());
    }

    #[test]
    fn a_longer_ask_timeout_also_lengthens_the_shortest_wait() {
        for (ask_timeout_ms, shortest_ms) in [(50, 50), (1_000, 150), (2_000, 150), (40_000, 3_000)] {
            let section = NegotiationSection { ask_timeout_ms, ..NegotiationSection::default() };
            assert_eq!(negotiation_config(&section).ask_deadline_ms_min, shortest_ms);
        }
    }

    #[test]
    fn policy_and_weights_reach_the_negotiator() {
        let section = NegotiationSection {
            refuse_regions: vec!["east".parse().expect("a region's name")],
            serve_regions: vec!["west".parse().expect("a region's name")],
            runtime_ms_max: 60_000,
            input_bytes_max: 7,
            leases_max: 3,
            weights: WeightsSection { carbon: 900, ..WeightsSection::default() },
            ..NegotiationSection::default()
        };
        let config = negotiation_config(&section);
        assert_eq!(config.weights, Weights { carbon: 900, ..Weights::default() });
        let provider = config.provider;
        assert_eq!((provider.refuse_regions, provider.serve_regions), (section.refuse_regions, section.serve_regions));
        assert_eq!((provider.runtime_ms_max, provider.input_bytes_max, provider.leases_max), (60_000, 7, 3));
    }
}
