//! The composition root: starts the node's parts in order and stops them in reverse.
//!
//! ```text
//! data folder + lock -> clock -> listener, node.json -> keys, membership -> records -> signer -> mesh (gate closed)
//!   -> registry -> features (the first opens the gate) -> API                           SIGTERM: the reverse order
//! ```
//!
//! `App` exists only during the start. It has what all features build on, and is passed to each function that
//! `features` lists. A feature publishes its service by type with `provide`, and a later one takes it with `get`. The
//! list is thus the order of dependencies, and a wrong order fails the start. HTTP handlers get the same services.
//!
//! The mesh needs handlers, and the drivers behind them need the mesh. `LateHandlers` breaks this cycle: the mesh
//! starts with empty slots, which are filled as the drivers start. Background tasks run under one `Supervisor`, and a
//! start that fails or is abandoned cancels them.
//!
//! `Node` is the result. It keeps what shutdown needs, including the lock of the data folder. `stop` first runs the
//! `before_stop` hooks, while the API, the mesh and the drivers still work. Runs continue under their supervisors.

mod abandoned_runs;
pub(crate) mod dictionary;
pub(crate) mod features;
pub mod gossip;
mod health;
mod listener;
mod logging;
mod machine_metrics;
mod orders;
mod parts;
pub mod placement;
mod run_peers;
mod standby;
mod systemd;
mod tickets;

pub use logging::start_tracing;
pub use node_storage::folder::{DataFolder, FolderError};
pub(crate) use parts::version;

use crate::http::Extensions;
use anyhow::Context as _;
use consensus_raft::{RegistryHandle, RegistryOptions, StartError, TimerFloor};
use consensus_registry::genesis::FOUNDER_RAFT_ID;
use consensus_store::Records;
use cpi::ids::MemberId;
use listener::Listener;
use node_access::Access;
use node_api::auth::ApiKey;
use node_api::node_file::{NodeFile, Published};
use node_api::time::timestamp;
use node_billing::budgets::StoredBudgets;
use node_billing::tariffs::StoredTariffs;
use node_clock::Clock;
use node_config::{Config, Loaded};
use node_http::server::HttpServer;
use node_http::state::ReadinessCheck;
use node_http::state::{AppState, ReadinessChecks};
use node_http::status::{StartWait, StatusHandle};
use node_identity::{Identity, Signer};
use node_membership::first_start::{self, FirstStart};
use node_membership::join::Membership;
use node_mesh::{
    BulkHandler, FrameHandler, GossipHandler, Handlers, JoinHandler, Late, Mesh, MeshConfig, MeshHandle, MeshSettings,
    StreamClass,
};
use node_registry::transport::{MeshTransport, RegistryFrames};
use node_standby::Standby;
use node_storage::ballast::Ballast;
use node_storage::disk::DiskSpace;
use node_supply::plugins::Plugins;
use node_tasks::tickets::Tickets;
use node_telemetry::background::{self, Supervisor};
use node_telemetry::metrics::Metrics;
use placement::Placement;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Why a node stopped without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// It received a shutdown signal.
    Told,
    /// It must restart to install a replacement registry or new keys, which requires all users of the old ones to have
    /// stopped.
    Again,
}

type StopHook = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A running node.
pub struct Node {
    config: Config,
    mesh: MeshHandle,
    registry: RegistryHandle,
    http: HttpServer,
    ticket_listener: Option<HttpServer>,
    service_listener: Option<HttpServer>,
    published: Published,
    plugins: Arc<Plugins>,
    stop: CancellationToken,
    /// Cancelled when the node must restart, in a later federation epoch or with new keys.
    again: CancellationToken,
    tasks: TaskTracker,
    /// The mutex only keeps the node `Sync`.
    before_stop: Mutex<Vec<StopHook>>,
    /// Held until the process ends: no second process may open this folder.
    _folder: Arc<DataFolder>,
    standby: Standby,
}

/// How long requests in flight may take when the other node is about to become active, or has.
const SWITCH_GRACE: Duration = Duration::from_millis(200);

const MIGRATION_SHOWN_AFTER: Duration = Duration::from_secs(10);
const MIGRATION: StartWait = StartWait {
    name: "migration",
    subject: "the conversion of its records from an earlier release",
    next_step: "Let it finish. The node's log shows its progress.",
};

/// A starting node: what every feature builds on, and what the features before it have added.
struct App {
    config: Config,
    me: MemberId,
    membership: Membership,
    identity: Identity,
    signer: Signer,
    records: Records,
    disk: DiskSpace,
    mesh: MeshHandle,
    late: LateHandlers,
    registry: RegistryHandle,
    metrics: Arc<Metrics>,
    supervisor: Supervisor,
    tasks: TaskTracker,
    stop: CancellationToken,
    /// Cancelling it restarts the node.
    restart: CancellationToken,
    readiness: ReadinessChecks,
    extensions: Extensions,
    before_stop: Vec<StopHook>,
    /// Whether this data folder has never had a node.
    is_first_start: bool,
    /// Loaded before placement, which must start with them, and taken by billing.
    stored_billing: Option<(StoredTariffs, StoredBudgets)>,
}

impl App {
    /// Makes `service` available by its type, to later features and to handlers.
    fn provide<T: Clone + Send + Sync + 'static>(&mut self, service: T) -> T {
        self.extensions.insert(service.clone());
        service
    }

    /// A service that an earlier feature provided.
    fn get<T: Clone + Send + Sync + 'static>(&self) -> anyhow::Result<T> {
        self.extensions.get().cloned().with_context(|| format!("{} has not started", std::any::type_name::<T>()))
    }

    fn placement(&self) -> anyhow::Result<Arc<Placement>> {
        self.get()
    }

    /// Adds a condition to `/readyz`.
    fn ready_if(&mut self, check: impl ReadinessCheck + 'static) {
        self.readiness.push(Arc::new(check));
    }

    /// Runs `hook` at the start of shutdown, while the API, the mesh and the drivers still work. It must bound its time.
    fn before_stop(&mut self, hook: impl Future<Output = ()> + Send + 'static) {
        self.before_stop.push(Box::pin(hook));
    }
}

/// Mesh handlers that are installed once their drivers are running.
#[derive(Default)]
struct LateHandlers {
    registry: Arc<RegistryFrames>,
    negotiation: Arc<Late<dyn FrameHandler>>,
    billing: Arc<Late<dyn FrameHandler>>,
    bulk: Arc<Late<dyn BulkHandler>>,
    gossip: Arc<Late<dyn GossipHandler>>,
    join: Arc<Late<dyn JoinHandler>>,
}

impl LateHandlers {
    fn handlers(&self) -> Handlers {
        let mut frames: BTreeMap<StreamClass, Arc<dyn FrameHandler>> = BTreeMap::new();
        for class in [StreamClass::RaftControl, StreamClass::RaftLog, StreamClass::RaftSnapshot, StreamClass::Registry]
        {
            frames.insert(class, self.registry.clone());
        }
        frames.insert(StreamClass::Negotiation, self.negotiation.clone());
        frames.insert(StreamClass::Custody, self.negotiation.clone());
        frames.insert(StreamClass::RunEvents, self.negotiation.clone());
        frames.insert(StreamClass::Billing, self.billing.clone());
        Handlers {
            frames,
            bulk: Some(self.bulk.clone()),
            gossip: Some(self.gossip.clone()),
            join: Some(self.join.clone()),
            retired: node_migrate::boundary::RETIRED,
        }
    }
}

impl Node {
    /// Starts all parts in dependency order. A node of a pair has locked its folder and opened its part before.
    async fn start(loaded: Loaded, paired: Option<(Arc<DataFolder>, Standby)>) -> anyhow::Result<Self> {
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let supervisor = Supervisor::new(stop.clone(), tasks.clone());
        let start = Self::start_supervised(loaded, paired, supervisor.clone(), stop, tasks);
        supervisor.scope(Box::pin(start)).await
    }

    async fn start_supervised(
        loaded: Loaded,
        paired: Option<(Arc<DataFolder>, Standby)>,
        supervisor: Supervisor,
        stop: CancellationToken,
        tasks: TaskTracker,
    ) -> anyhow::Result<Self> {
        let began = Instant::now();
        let config = &loaded.config;
        adapter_files::space::manage(Some(config.data.free_bytes_min));
        let disk = DiskSpace::new(&config.data.dir, config.data.free_bytes_min);
        let ballast = Ballast::new(&config.data.dir, config.data.ballast_bytes, disk.clone());
        let first_start = FirstStart::detect(&config.data.dir);
        // If the disk is full, deleting the ballast frees the space needed to start.
        ballast.look();
        let is_paired = paired.is_some();
        let (folder, standby) = match paired {
            Some(paired) => paired,
            None => open_folder(config)?,
        };
        let clock = open_clock(&folder);

        // If the start fails or is abandoned, the tasks that already run must end.
        let abandoned = stop.clone().drop_guard();

        // A folder that holds no node gets no files.
        Membership::load(folder.path())?;
        let status = StatusHandle::default();
        let listener = Listener::open(config, status.clone(), is_paired, &stop).await?;
        migrate_records(config, &folder, &standby, &status).await?;

        // Only now does the folder have the defaults that a migration keeps, here or at the pair's other node.
        let config = loaded.with_kept_defaults()?.config;
        if config != loaded.config {
            tracing::info!(file = %config.kept_defaults_file().display(), "keeping the defaults of an earlier release");
        }

        // A takeover must not fail for this. The schedule then raises an alert.
        if !is_paired {
            node_backup::check_schedule(&config.backup)?;
        }

        node_membership::recovery::finish(folder.path()).context("installing the replacement registry")?;
        if folder.path().join(node_http::audit::RESTORE_MARKER).exists()
            && let Err(error) = Box::pin(node_membership::follow_recoveries(&config)).await
        {
            tracing::warn!(%error, "failed to follow the registry into a later epoch");
        }
        let mut membership = Membership::load(folder.path())?;
        node_membership::check_not_superseded(folder.path(), &membership)?;
        first_start.prepare(&membership).context("recording the Raft id in the data folder")?;
        let is_first_start = !config.records_dir().exists();
        let identity = Identity::load(&config.keys_dir())?;
        let records = Records::open(&config.records_dir()).context("opening the node's records")?;
        standby.attach(&records).context("starting the copy to the standby")?;
        let signer = Signer::open(&identity, membership.federation, records.clone())?;
        let late = LateHandlers::default();
        background::spawn("ballast", ballast.keep(stop.clone()));

        let mesh = start_mesh(&config, &identity, &membership, &late).await?;
        let registry = start_registry(&config, &identity, &signer, &mut membership, &mesh, &status).await?;
        first_start.finish().context("removing the first-start marker")?;
        late.registry.serve_registry(registry.clone());
        let mut app = App {
            me: membership.member,
            readiness: Vec::new(),
            config,
            membership,
            identity,
            signer,
            records,
            disk,
            mesh,
            late,
            registry,
            supervisor,
            tasks,
            stop,
            metrics: Arc::new(Metrics::new()),
            restart: CancellationToken::new(),
            extensions: Extensions::new(),
            before_stop: Vec::new(),
            is_first_start,
            stored_billing: None,
        };
        app.provide(status);
        app.provide(clock);
        app.provide(app.disk.clone());
        app.provide(standby.clone());
        features::start(&mut app).await?;
        app.provide(app.readiness.clone());
        app.mesh.finish_start();

        let (access, tickets, plugins) = (app.get::<Access>()?, app.get::<Arc<Tickets>>()?, app.get()?);
        let gateway = app.get()?;
        let gateway_listen = app.config.gateway.listen.clone();
        let App { config, membership, mesh, registry, metrics, records, stop, restart: again, tasks, .. } = app;
        let key = ApiKey::open_or_create(&config.api_key_file())?;
        access.end_sessions_of_replaced_keys(&key).await.map_err(|error| anyhow::anyhow!(error.detail))?;
        let region = config.region.name.clone();
        let state = AppState::new(region.clone(), region.as_str(), key, config.http.clone(), metrics, Some(records))
            .context("reading the stored responses for idempotency keys")?;
        state.set_extensions(app.extensions);
        let api = node_standby::routes::guard(crate::http::router(state.clone()), standby.clone());
        let http = &listener.http;
        standby.set_http_address(http.address());
        if let Some(certificate) = http.certificate() {
            machine_metrics::watch_certificate(state.metrics(), certificate.expiry());
        }
        let addresses = announced(&config, &mesh.listening());
        let served = (http, listener.ca_file.clone());
        let ticket_listener = tickets::serve(&config, &state, &tickets, served, addresses, &mesh).await?;
        let service_listener = serve_services(&gateway_listen, gateway, http)?;
        let (http, published) = listener.finish(&config, mesh.listening(), Box::new(api))?;
        tracing::info!(
            %region, member = %membership.member, federation = membership.genesis.name, http = http.url(),
            elapsed_ms = began.elapsed().as_millis() as u64, "the node is up"
        );
        abandoned.disarm();
        Ok(Self {
            config,
            mesh,
            registry,
            http,
            ticket_listener,
            service_listener,
            published,
            plugins,
            stop,
            again,
            tasks,
            before_stop: Mutex::new(app.before_stop),
            _folder: folder,
            standby,
        })
    }

    /// The base URL of the HTTP API.
    pub fn url(&self) -> String {
        self.http.url()
    }

    /// Stops all parts in reverse order. Runs continue under their supervisors.
    pub async fn stop(self) {
        let grace = Duration::from_millis(self.config.node.shutdown_grace_ms);
        self.stop_within(grace).await;
    }

    /// Stops the region, and makes the standby active.
    async fn hand_over(self) {
        let (_folder, standby) = (self._folder.clone(), self.standby.clone());
        standby.hand_over(self.stop_within(SWITCH_GRACE)).await;
    }

    async fn stop_within(self, grace: Duration) {
        let began = Instant::now();
        for hook in self.before_stop.into_inner() {
            hook.await;
        }
        drop(self.published);
        let mut stopping = vec![self.http.stop(grace)];
        for listener in [self.ticket_listener, self.service_listener].into_iter().flatten() {
            stopping.push(listener.stop(grace));
        }
        futures::future::join_all(stopping).await;
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.plugins.host().stop().await;
        self.registry.shutdown().await;
        self.mesh.stop().await;
        tracing::info!(elapsed_ms = began.elapsed().as_millis() as u64, "the node has stopped");
    }
}

/// Sets the node's time. Call it as soon as the folder is locked, before anything reads the time.
fn open_clock(folder: &DataFolder) -> Clock {
    consensus_raft::use_clock(node_api::time::now_ms);
    adapter_host::use_clock(node_api::time::now_ms);
    Clock::open(folder.path())
}

fn open_folder(config: &Config) -> anyhow::Result<(Arc<DataFolder>, Standby)> {
    let folder = Arc::new(DataFolder::open(&config.data.dir)?);
    node_migrate::recover(&config.records_dir())?;
    Ok((folder, Standby::open(config, parts::version())?))
}

/// Converts records of an earlier format. That has a thread of its own, so that systemd is notified in time and signals
/// are handled.
async fn migrate_records(
    config: &Config,
    folder: &Arc<DataFolder>,
    standby: &Standby,
    status: &StatusHandle,
) -> anyhow::Result<()> {
    let records = config.records_dir();
    let lock = Arc::clone(folder);
    let standby = standby.clone();
    let configured = node_migrate::Configured { has_unencrypted_schedule: config.backup.lacks_recipient() };

    let mut migrated = node_telemetry::spawn::spawn_blocking(move || {
        // The thread outlives a start that is abandoned.
        let _lock = lock;
        let _no_stream = standby.exclude_streams();
        node_migrate::migrate(&records, node_api::time::now(), configured)
    });

    // Records that need no conversion are only opened.
    let migrated = match tokio::time::timeout(MIGRATION_SHOWN_AFTER, &mut migrated).await {
        Ok(migrated) => migrated,
        Err(_) => status.during(MIGRATION, migrated).await,
    };
    migrated?.context("migrating the node's records")?;
    Ok(())
}

/// Starts the listener for services without a model, if one is configured.
fn serve_services(
    listen: &str,
    gateway: node_gateway::Gateway,
    api: &HttpServer,
) -> anyhow::Result<Option<HttpServer>> {
    if listen.is_empty() {
        return Ok(None);
    }
    let listener = api.serve_also(listen, node_gateway::routes::listener(gateway.clone()));
    let listener = listener.context("starting the listener of `gateway.listen`")?;
    tracing::info!(url = listener.url(), "serving services");
    gateway.announce_listener(listener.url());
    Ok(Some(listener))
}

async fn start_mesh(
    config: &Config,
    identity: &Identity,
    membership: &Membership,
    late: &LateHandlers,
) -> anyhow::Result<MeshHandle> {
    let mesh = MeshConfig {
        me: membership.member,
        federation: membership.federation,
        settings: MeshSettings { version: parts::version(), ..MeshSettings::try_from(&config.mesh)? },
    };
    let mesh = Mesh::start(&identity.transport_seed(), mesh, late.handlers()).await?;
    mesh.set_congestion_control(&config.transfers.congestion_control);
    Ok(mesh)
}

async fn start_registry(
    config: &Config,
    identity: &Identity,
    signer: &Signer,
    membership: &mut Membership,
    mesh: &MeshHandle,
    status: &StatusHandle,
) -> anyhow::Result<RegistryHandle> {
    let transport = Arc::new(MeshTransport::new(mesh.clone()));
    let options = |membership: &Membership| RegistryOptions {
        dir: config.registry_dir(),
        seat: config.data.dir.join(first_start::RAFT_ID_FILE),
        member: membership.member,
        raft_id: membership.raft_id,
        federation: membership.federation,
        signing_key: identity.signing_key().clone(),
        floor: TimerFloor {
            heartbeat_ms: config.registry.heartbeat_ms_min,
            election_ms: config.registry.election_ms_min,
        },
        snapshot_log_bytes: config.registry.snapshot_log_bytes,
        log_entries_kept: config.registry.log_entries_kept,
        cache_bytes: usize::try_from(config.registry.cache_mib << 20).unwrap_or(usize::MAX),
        // A founder that lost its log has a new Raft id and catches up like any other member.
        found: (membership.is_founder() && membership.raft_id == FOUNDER_RAFT_ID).then(|| membership.genesis.clone()),
    };
    let started = match RegistryHandle::start(options(membership), transport.clone()).await {
        Err(StartError::LogLost { raft_id, dir }) => {
            tracing::warn!(raft_id, dir = %dir.display(), "the Raft log is lost; requesting a new Raft id");
            // The records may come from a backup.
            signer.skip_used_sequences()?;
            let renewal = parts::renew_raft_id(config, identity, signer, membership, mesh, &transport, status);
            membership.raft_id = Box::pin(renewal).await?;
            membership.roster = mesh.roster();
            membership.store(&config.data.dir)?;
            tracing::info!(raft_id = membership.raft_id, "starting an empty replica with a new Raft id");
            RegistryHandle::start(options(membership), transport).await
        }
        other => other,
    };
    started.context("starting the registry")
}

/// The addresses that other members dial: `mesh.announce` if set, otherwise the listen addresses, preferring
/// non-loopback ones.
fn announced(config: &Config, listening: &[String]) -> Vec<String> {
    if !config.mesh.announce.is_empty() {
        return config.mesh.announce.clone();
    }
    let beyond: Vec<String> = listening.iter().filter(|address| !parts::is_loopback(address)).cloned().collect();
    if beyond.is_empty() { listening.to_vec() } else { beyond }
}

fn node_file(
    config: &Config,
    http: &HttpServer,
    mesh: Vec<String>,
    ca_file: Option<PathBuf>,
) -> anyhow::Result<NodeFile> {
    let tls_cert = ca_file.as_ref().map(|_| std::path::absolute(&config.http.tls_cert)).transpose()?;
    let (vault, vault_key) = config.vault_files();
    Ok(NodeFile {
        region: config.region.name.to_string(),
        pid: std::process::id(),
        started_at: timestamp().to_string(),
        url: http.url(),
        api_key_file: std::path::absolute(config.api_key_file())?,
        ca_file,
        tls_cert,
        mesh,
        data_dir: std::path::absolute(&config.data.dir)?,
        vault: std::path::absolute(vault)?,
        vault_key: std::path::absolute(vault_key)?,
        passes_dir: std::path::absolute(config.passes_dir())?,
        plugin_address: config.plugin_address(),
    })
}

/// Maintains a copy of the certificate being served, for local clients. The configured file may already hold one that
/// is not loaded yet or is invalid.
fn shown_certificate(config: &Config, http: &HttpServer, stop: &CancellationToken) -> anyhow::Result<Option<PathBuf>> {
    let Some(certificate) = http.certificate() else { return Ok(None) };
    let copy = std::path::absolute(config.data.dir.join("http.pem"))?;
    certificate.copy_to(&copy).context("writing http.pem")?;
    background::spawn("certificate", certificate.follow(copy.clone(), stop.clone()));
    Ok(Some(copy))
}

/// Runs a node until SIGTERM or SIGINT, or until it must restart.
pub async fn run(loaded: Loaded) -> anyhow::Result<Ended> {
    let config = &loaded.config;
    let mut signals = parts::ShutdownSignals::new()?;
    let mut paired = None;
    if Standby::is_paired(config)? {
        let disk = DiskSpace::new(&config.data.dir, config.data.free_bytes_min);
        Ballast::new(&config.data.dir, config.data.ballast_bytes, disk).look();
        let (folder, standby) = open_folder(config)?;
        tokio::select! {
            active = Box::pin(standby::until_active(config, &standby)) => active?,
            signal = signals.stopped_by() => {
                tracing::info!(signal, "received shutdown signal");
                standby.leave().await;
                return Ok(Ended::Told);
            }
        }
        paired = Some((folder, standby));
    }
    let standby = paired.as_ref().map(|(_, standby)| standby.clone());
    let demoted = async {
        match &standby {
            Some(standby) => standby.demoted().await,
            None => std::future::pending().await,
        }
    };
    let started = tokio::select! {
        node = systemd::notify_after(Box::pin(Node::start(loaded, paired))) => node,
        () = demoted => Err(anyhow::anyhow!("the other node has taken over")),
        signal = signals.stopped_by() => {
            tracing::info!(signal, "received shutdown signal during startup");
            return Ok(Ended::Told);
        }
    };
    match (started, standby.filter(Standby::is_demoted)) {
        (Ok(node), _) => run_started(node, signals).await,
        (Err(_), Some(standby)) => step_down(&standby),
        (Err(error), None) => Err(error),
    }
}

async fn run_started(mut node: Node, mut signals: parts::ShutdownSignals) -> anyhow::Result<Ended> {
    let (failed, again, standby) = (node.stop.clone(), node.again.clone(), node.standby.clone());
    let signal = tokio::select! {
        biased;
        () = standby.demoted() => {
            // The peers must not hear from this node that the region is stopping.
            node.before_stop.get_mut().clear();
            node.stop_within(SWITCH_GRACE).await;
            return step_down(&standby);
        }
        signal = signals.stopped_by() => signal,
        () = standby.switch_requested() => {
            Box::pin(node.hand_over()).await;
            return Ok(Ended::Again);
        }
        () = again.cancelled() => {
            standby.stop_region(node.stop()).await;
            return Ok(Ended::Again);
        }
        () = failed.cancelled() => {
            standby.stop_failed_region(node.stop()).await;
            if standby.is_demoted() {
                return step_down(&standby);
            }
            anyhow::bail!("the node stopped because a driver failed or its records can no longer be written; acknowledged work is recovered on restart");
        }
    };
    tracing::info!(signal, "received shutdown signal");
    if standby.prepare_stop().await {
        Box::pin(node.hand_over()).await;
        standby.leave().await;
    } else {
        standby.stop_region(node.stop()).await;
    }
    Ok(Ended::Told)
}

/// Restarts the node as the standby, unless its part of the pair has failed.
fn step_down(standby: &Standby) -> anyhow::Result<Ended> {
    standby.check()?;
    tracing::warn!("the other node has taken over; restarting as the standby");
    Ok(Ended::Again)
}
