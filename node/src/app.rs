//! The composition root: starts the node's parts in order and stops them in reverse.
//!
//! ```text
//! data folder + lock -> keys, membership -> records -> signer -> mesh (gate closed) -> registry -> roster (gate opens)
//!   -> admission handler -> services -> HTTP -> node.json                                      SIGTERM: the reverse order
//! ```

mod billing;
mod credit;
pub(crate) mod dictionary;
mod disputes;
mod epochs;
pub mod gossip;
mod logging;
mod machine_metrics;
mod orders;
mod parts;
pub mod placement;
mod run_peers;
mod tickets;
mod traces;

pub use epochs::Ended;
pub use logging::start_tracing;
pub use node_storage::folder::{DataFolder, FolderError};

use crate::http::{Extensions, serve_with};
use anyhow::Context as _;
use consensus_core::registry::genesis::FOUNDER_RAFT_ID;
use consensus_raft::{RegistryHandle, RegistryOptions, StartError, TimerFloor};
use consensus_store::Records;
use gossip::GossipRouter;
use node_access::Access;
use node_api::auth::ApiKey;
use node_api::node_file::{NodeFile, Published};
use node_artifacts::projects::ProjectArtifacts;
use node_audit::{Audit, AuditParts};
use node_backup::Checkpoints;
use node_config::NodeConfig;
use node_http::server::HttpServer;
use node_http::state::{AppState, DiskReady, Services};
use node_http::ticket::TicketAuthority;
use node_identity::{Identity, KeyFiles, Signer};
use node_membership::first_start::{self, FirstStart};
use node_membership::join::{AdmissionHandler, Approvals, Invitations, Membership, apply_initial_policy};
use node_membership::location::report_mismatch;
use node_membership::proposals::{ProposalDriver, ProposalParts, VoteRepair};
use node_membership::roster;
use node_membership::roster::Members;
use node_membership::rotation::{KeyRotation, RotationParts};
use node_membership::service::MemberService;
use node_mesh::{
    BulkHandler, FrameHandler, GossipHandler, Handlers, JoinHandler, Late, Mesh, MeshConfig, MeshHandle, MeshSettings,
    StreamClass,
};
use node_registry::client::LiveRegistry;
use node_registry::dictionary::DictionaryService;
use node_registry::identifiers::IdentifierService;
use node_registry::interface::Registry;
use node_registry::pending::{PendingDriver, PendingParts, PendingRepair};
use node_registry::ports::{Dictionaries, RegistryService};
use node_registry::transport::{MeshTransport, RegistryFrames};
use node_storage::ballast::Ballast;
use node_storage::disk::DiskSpace;
use node_supply::plugins::Plugins;
use node_supply::pools::watch::PoolWatch;
use node_tasks::metrics;
use node_tasks::quotas::Quotas;
use node_tasks::readiness::PlacementReady;
use node_tasks::tickets::Tickets;
use node_telemetry::metrics::Metrics;
use placement::PlacementParts;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A running node.
pub struct Node {
    config: NodeConfig,
    mesh: MeshHandle,
    registry: RegistryHandle,
    http: HttpServer,
    ticket_listener: Option<HttpServer>,
    published: Published,
    plugins: Arc<Plugins>,
    stop: CancellationToken,
    /// Cancelled when the node must restart, in a later federation epoch or with new keys.
    again: CancellationToken,
    tasks: TaskTracker,
    /// Held until the process ends: no second process may open this folder.
    _folder: DataFolder,
}

/// Mesh handlers that are installed once their drivers are running.
#[derive(Default)]
struct LateHandlers {
    registry: Arc<RegistryFrames>,
    negotiation: Arc<Late<dyn FrameHandler>>,
    logs: Arc<Late<dyn FrameHandler>>,
    digests: Arc<Late<dyn FrameHandler>>,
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
        frames.insert(StreamClass::Logs, self.logs.clone());
        frames.insert(StreamClass::Digests, self.digests.clone());
        frames.insert(StreamClass::Billing, self.billing.clone());
        Handlers {
            frames,
            bulk: Some(self.bulk.clone()),
            gossip: Some(self.gossip.clone()),
            join: Some(self.join.clone()),
        }
    }
}

impl Node {
    /// Starts all parts in dependency order. The error names the part that failed.
    pub async fn start(config: NodeConfig) -> anyhow::Result<Self> {
        let began = Instant::now();
        let disk = DiskSpace::new(&config.data.dir, config.data.free_bytes_min);
        let ballast = Ballast::new(&config.data.dir, config.data.ballast_bytes, disk.clone());
        let first_start = FirstStart::detect(&config.data.dir);
        // If the disk is full, deleting the ballast frees the space needed to start.
        ballast.look();
        let folder = DataFolder::open(&config.data.dir)?;
        node_membership::recovery::finish(folder.path()).context("installing the replacement registry")?;
        let mut membership = Membership::load(folder.path())?;
        first_start.prepare(&membership).context("recording the Raft id in the data folder")?;
        let identity = Identity::load(&config.keys_dir())?;
        let records = Records::open(&config.records_dir()).context("opening the node's records")?;
        let signer = Signer::open(&identity, membership.federation, records.clone())?;
        let late = LateHandlers::default();
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        tasks.spawn(ballast.keep(stop.clone()));

        let mesh = start_mesh(&config, &identity, &membership, &late).await?;
        let registry = start_registry(&config, &identity, &signer, &mut membership, &mesh).await?;
        first_start.finish().context("removing the first-start marker")?;
        late.registry.serve_registry(registry.clone());
        let metrics = Arc::new(Metrics::new());
        let proposals = ProposalDriver::open(ProposalParts {
            registry: registry.clone(),
            mesh: mesh.clone(),
            signer: signer.clone(),
            records: records.clone(),
            metrics: metrics.clone(),
        })
        .context("reading the votes of members")?;
        late.registry.serve_votes(Arc::new(VoteRepair::new(proposals.clone())));
        tasks.spawn(proposals.clone().run(stop.clone()));
        let members = follow_members(&registry, &mesh, &proposals, &membership, &stop, &tasks);
        tasks.spawn(roster::save(config.data.dir.clone(), mesh.clone(), members.clone(), stop.clone()));
        tasks.spawn(parts::announce(
            membership.member,
            announced(&config, &mesh.listening()),
            registry.clone(),
            signer.clone(),
            members.clone(),
            stop.clone(),
        ));

        apply_initial_policy(folder.path(), &membership, &registry, &signer, &proposals)
            .await
            .context("setting the approvals chosen at `causeway init`")?;
        tasks.spawn(report_mismatch(membership.member, config.region.place(), members.clone(), stop.clone()));
        let invitations = Invitations::open(
            membership.member,
            records.clone(),
            signer.clone(),
            Arc::new(registry.clone()),
            parts::wall,
        );
        let invitations = Arc::new(invitations.context("reading this member's invitations")?);
        let admission = AdmissionHandler::new(
            membership.member,
            membership.genesis.clone(),
            identity.transport_key(),
            signer.clone(),
            Arc::new(registry.clone()),
            parts::wall,
        );
        let admission = Arc::new(admission.with_invitations(invitations.clone()));
        late.join.set(admission.clone());
        let approvals = Arc::new(Approvals::new(admission, mesh.clone()));
        late.registry.serve_admission(approvals.clone());
        tasks.spawn(approvals.clone().run(stop.clone()));

        parts::watch_mesh(&metrics, &mesh);
        let commit_wait = Duration::from_millis(config.registry.commit_wait_ms);
        let pending = PendingDriver::open(PendingParts {
            me: membership.member,
            registry: registry.clone(),
            mesh: mesh.clone(),
            records: records.clone(),
            metrics: metrics.clone(),
        })
        .context("reading pending registrations")?;
        late.registry.serve_repair(Arc::new(PendingRepair::new(pending.clone())));
        parts::watch_refusals(&metrics, &registry);
        tasks.spawn(pending.clone().run(stop.clone()));
        let registry_client = LiveRegistry::new(
            membership.member,
            registry.clone(),
            signer.clone(),
            records.clone(),
            pending.clone(),
            commit_wait,
        );
        tasks.spawn(registry_client.clone().resend(stop.clone()));
        let dictionary = DictionaryService::default();
        // Load the active release first, so that every part starts with it.
        dictionary.follow(&registry.reader()).context("reading the active dictionary release")?;
        tasks.spawn(parts::follow_dictionary(dictionary.clone(), registry.clone(), stop.clone()));
        parts::watch_registry(&metrics, registry_client.clone(), pending.clone());
        let registry_client: Arc<dyn Registry> = Arc::new(registry_client);
        dictionary::publish_requested(folder.path(), &registry_client, &dictionary).await;
        let again =
            epochs::follow(&config, &membership, &late.registry, &registry, &registry_client, &mesh, (&stop, &tasks));
        let rotation = Arc::new(KeyRotation::new(RotationParts {
            me: membership.member,
            files: KeyFiles::new(config.keys_dir()),
            transport_key: identity.transport_key(),
            signer: signer.clone(),
            registry: registry.clone(),
            mesh: mesh.clone(),
            restart: again.clone(),
        }));
        late.registry.serve_keys(rotation.clone());
        tasks.spawn(rotation.clone().run(stop.clone()));
        let member_service =
            MemberService::new(membership.member, registry.clone(), mesh.clone(), proposals.clone(), approvals);
        let member_service = Arc::new(member_service.describing(parts::version(), config.region.place()));
        let active = dictionary.clone();
        let policy = node_scheduling::StoredPolicy::load(&records, &config).context("reading the scheduling policy")?;
        let placement_parts = PlacementParts {
            config: policy.config(),
            me: membership.member,
            federation: membership.federation,
            signing_key: Arc::new(identity.signing_key().clone()),
            records: records.clone(),
            mesh: mesh.clone(),
            registry: registry.clone(),
            members: members.clone(),
            release: dictionary.watch(),
            dictionary: Arc::new(move || active.current()),
            supervisor_exe: std::env::current_exe().context("finding this program's own path")?,
            stop: stop.clone(),
            tasks: tasks.clone(),
        };
        let tracer = node_traces::Tracer::open(&config, &metrics, stop.clone()).map(|(tracer, exporter)| {
            tasks.spawn(exporter);
            tracer
        });
        let (placement, billing) = billing::start_placement(placement_parts, tracer.clone()).await?;
        tasks.spawn(parts::watch_adapters(Arc::clone(&metrics), placement.adapters.clone(), stop.clone()));
        metrics::watch(&metrics, &placement.negotiation, &tasks, stop.clone());
        node_artifacts::metrics::watch(&metrics, &placement.artifacts);
        late.negotiation.set(placement.frames.clone());
        placement.run_services.serve(&late.registry);
        late.logs.set(placement.logs.clone());
        late.digests.set(placement.digests.clone());
        late.bulk.set(placement.bulk.clone());
        late.gossip.set(Arc::new(GossipRouter {
            digests: placement.digests.clone(),
            registrations: pending,
            votes: proposals.clone(),
        }));
        let plugins = Arc::clone(&placement.plugins);
        tasks.spawn(dictionary::task(&config, &plugins, &registry_client, &dictionary, &stop));
        let pools = PoolWatch::default();
        let seen = pools.clone();
        tasks.spawn(pools.run(placement.negotiation.clone(), placement.members.clone(), stop.clone()));
        let audit = AuditParts {
            me: membership.member,
            signing_key: identity.signing_key().clone(),
            records: records.clone(),
            registry: registry.clone(),
            mesh: mesh.clone(),
        };
        let (audit, writer) = Audit::open(&config, audit, &metrics).context("opening the audit log")?;
        late.registry.serve_audit(audit.clone());
        tasks.spawn(audit.clone().run(writer, stop.clone()));
        let checkpoints = Checkpoints::new(&config, records.clone(), registry.clone());
        let access =
            Access::open(config.region.name.as_str(), Some(records.clone())).context("reading users and tokens")?;
        tasks.spawn(access.clone().maintain(stop.clone()));
        let tickets = Arc::new(Tickets::new(placement.tasks.service(), access.authority(), config.tickets.ttl_s));
        late.registry.serve_tickets(tickets.clone());
        let project_artifacts = ProjectArtifacts::new(placement.artifacts.store.clone(), records.clone());
        tasks.spawn(parts::prune_uploads(project_artifacts.clone(), stop.clone()));
        let alerts = node_alerts::Alerts::open(&config, records.clone(), &metrics).context("reading alerts")?;
        tasks.spawn(alerts.clone().run(Arc::clone(plugins.vault()), stop.clone()));
        tasks.spawn(placement::storage::alert_if_full(placement.artifacts.store.clone(), alerts.clone(), stop.clone()));
        let disputes = disputes::open(&placement, &records, &registry_client, &dictionary, &mesh, &alerts)?;
        late.registry.serve_supply(Arc::new(disputes.clone()));
        tasks.spawn(disputes.clone().run(stop.clone()));
        let mailer = node_mail::Mailer::open(&config.mail, records.clone(), &metrics)?;
        tasks.spawn(mailer.clone().run(alerts.clone(), stop.clone()));
        let intake = node_intake::Intake::open(node_intake::IntakeParts {
            region: config.region.name.to_string(),
            records: records.clone(),
            plugins: Arc::clone(&plugins),
            negotiation: placement.negotiation.clone(),
            dictionary: dictionary.clone(),
            alerts: alerts.clone(),
            mailer: mailer.clone(),
        });
        let intake = intake.context("reading pools and partners")?;
        tasks.spawn(intake.clone().run(stop.clone()));
        orders::start(&config, &placement.orders, (&intake, &mailer, &alerts), &metrics, (&stop, &tasks));
        let mut extensions = Extensions::new();
        traces::follow(tracer, &placement, &mut extensions, (&stop, &tasks));
        extensions.insert(placement.orders.clone());
        placement.run_services.install(&mut extensions);
        extensions.insert(mailer);
        let dependencies = billing::Dependencies {
            placement: &placement,
            registry: registry_client.clone(),
            dictionary: dictionary.clone(),
            authority: access.authority(),
            alerts: alerts.clone(),
            intake: intake.clone(),
            metrics: &metrics,
        };
        late.billing.set(billing.start(dependencies, &mut extensions).await);
        let dependencies = credit::Dependencies {
            placement: &placement,
            records: &records,
            mesh: &mesh,
            registry: &registry_client,
            dictionary: &dictionary,
            intake: &intake,
            disputes: &disputes,
            alerts: &alerts,
            metrics: &metrics,
        };
        let credit = credit::open(&config, (&membership, &identity), dependencies, &mut extensions)?;
        late.registry.serve_credit(Arc::new(credit.clone()));
        tasks.spawn(credit.run(stop.clone()));
        let raised = alerts.clone();
        let guard = node_http::guard::Guard::new(&config, records.clone(), move |event| raised.raise(event));
        tasks.spawn(guard.clone().maintain(stop.clone()));
        let (negotiation, store) = (placement.negotiation.clone(), placement.artifacts.store.clone());
        let quotas =
            Quotas::open(negotiation, placement.members.clone(), access.authority(), store, project_artifacts.clone());
        let quotas = quotas.await.context("reading the quotas")?;
        tasks.spawn(quotas.clone().maintain(stop.clone()));
        machine_metrics::watch(&metrics, disk.clone());
        let identifiers = IdentifierService::new(registry_client.clone(), dictionary.clone(), Some(Arc::new(seen)));
        let known_disputes = disputes.clone();
        let services = Services {
            artifacts: Some(placement.artifacts.clone()),
            pools: Some(placement.pools.clone()),
            adapters: Some(placement.adapters.clone()),
            operations: Some(placement.operations.clone()),
            tasks: Some(placement.tasks.clone()),
            identifiers: Some(Arc::new(identifiers.with_disputes(move |record| known_disputes.of(record)))),
            dictionary: Some(Arc::new(Dictionaries { service: dictionary, registry: registry_client.clone() })),
            registry: Some(Arc::new(RegistryService(registry_client))),
            members: Some(member_service.clone()),
            records: Some(records),
            readiness: vec![
                Arc::new(parts::RegistryReady { registry: registry.clone(), members, me: membership.member }),
                Arc::new(PlacementReady(placement.negotiation.clone())),
                Arc::new(DiskReady(disk.clone())),
            ],
            disk: Some(disk),
            audit: Some(audit.log()),
        };
        let key = ApiKey::open_or_create(&config.api_key_file())?;
        access.end_sessions_of_replaced_keys(&key).await.map_err(|error| anyhow::anyhow!(error.detail))?;
        let region = config.region.name.clone();
        let state = AppState::new(region.clone(), region.as_str(), key, config.http.clone(), metrics, services)
            .context("reading the stored responses for idempotency keys")?;
        extensions.insert(audit);
        extensions.insert(config.portal.clone());
        extensions.insert(checkpoints);
        extensions.insert(alerts);
        extensions.insert(intake);
        extensions.insert(disputes);
        extensions.insert(Arc::clone(&plugins));
        extensions.insert(node_supply::additions::Additions::new(Arc::clone(&plugins), placement.negotiation.clone()));
        extensions.insert(guard);
        extensions.insert(member_service);
        extensions.insert(invitations);
        extensions.insert(rotation);
        extensions.insert(placement.tasks.service());
        extensions.insert(placement.operations.clone());
        extensions.insert(tickets.clone());
        extensions.insert::<Arc<dyn TicketAuthority>>(tickets.clone());
        extensions.insert(placement.scheduling(policy));
        extensions.insert(quotas);
        extensions.insert(placement.pools.clone());
        if let Some(sso) = node_access::Sso::new(&config.oidc, &access)? {
            extensions.insert(sso);
        }
        extensions.insert(access.authority());
        extensions.insert(access);
        extensions.insert(project_artifacts);
        let http = serve_with(state.clone(), extensions).await?;
        if let Some(certificate) = http.certificate() {
            machine_metrics::watch_certificate(state.metrics(), certificate.expiry());
        }
        let ca_file = shown_certificate(&config, &http, &stop, &tasks)?;
        let addresses = announced(&config, &mesh.listening());
        let ticket_listener = tickets::serve(&config, &state, &tickets, (&http, ca_file.clone()), addresses).await?;
        let published = publish(&config, &http, &mesh, ca_file)?;
        tracing::info!(
            %region, member = %membership.member, federation = membership.genesis.name, http = http.url(),
            elapsed_ms = began.elapsed().as_millis() as u64, "the node is up"
        );
        Ok(Self {
            config,
            mesh,
            registry,
            http,
            ticket_listener,
            published,
            plugins,
            stop,
            again,
            tasks,
            _folder: folder,
        })
    }

    /// The base URL of the HTTP API.
    pub fn url(&self) -> String {
        self.http.url()
    }

    /// Stops all parts in reverse order. Runs continue under their supervisors.
    pub async fn stop(self) {
        let began = Instant::now();
        drop(self.published);
        let grace = Duration::from_millis(self.config.node.shutdown_grace_ms);
        let tickets = self.ticket_listener.map(|listener| tokio::spawn(listener.stop(grace)));
        self.http.stop(grace).await;
        if let Some(stopping) = tickets {
            let _ = stopping.await;
        }
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.plugins.host().stop().await;
        self.registry.shutdown().await;
        self.mesh.stop().await;
        tracing::info!(elapsed_ms = began.elapsed().as_millis() as u64, "the node has stopped");
    }
}

async fn start_mesh(
    config: &NodeConfig,
    identity: &Identity,
    membership: &Membership,
    late: &LateHandlers,
) -> anyhow::Result<MeshHandle> {
    let mesh = MeshConfig {
        me: membership.member,
        federation: membership.federation,
        settings: MeshSettings { version: parts::version(), ..MeshSettings::try_from(&config.mesh)? },
    };
    Ok(Mesh::start(&identity.transport_seed(), mesh, late.handlers()).await?)
}

async fn start_registry(
    config: &NodeConfig,
    identity: &Identity,
    signer: &Signer,
    membership: &mut Membership,
    mesh: &MeshHandle,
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
            membership.raft_id = parts::renew_raft_id(config, signer, membership, mesh, &transport).await?;
            membership.roster = mesh.roster();
            membership.store(&config.data.dir)?;
            tracing::info!(raft_id = membership.raft_id, "starting an empty replica with a new Raft id");
            RegistryHandle::start(options(membership), transport).await
        }
        other => other,
    };
    started.context("starting the registry")
}

/// Keeps the mesh's roster in sync with the registry. Until the replica has applied its admission, uses the saved one.
fn follow_members(
    registry: &RegistryHandle,
    mesh: &MeshHandle,
    proposals: &ProposalDriver,
    membership: &Membership,
    stop: &CancellationToken,
    tasks: &TaskTracker,
) -> Members {
    if !registry.has_applied_admission() {
        mesh.set_roster(membership.roster.clone());
    }
    let (members, task) = roster::follow(registry.clone(), mesh.clone(), proposals.standings(), stop.clone());
    tasks.spawn(async move { drop(task.await) });
    members
}

/// The addresses that other members dial: `mesh.announce` if set, otherwise the listen addresses, preferring
/// non-loopback ones.
fn announced(config: &NodeConfig, listening: &[String]) -> Vec<String> {
    if !config.mesh.announce.is_empty() {
        return config.mesh.announce.clone();
    }
    let beyond: Vec<String> = listening.iter().filter(|address| !parts::is_loopback(address)).cloned().collect();
    if beyond.is_empty() { listening.to_vec() } else { beyond }
}

fn publish(
    config: &NodeConfig,
    http: &HttpServer,
    mesh: &MeshHandle,
    ca_file: Option<PathBuf>,
) -> anyhow::Result<Published> {
    let tls_cert = ca_file.as_ref().map(|_| std::path::absolute(&config.http.tls_cert)).transpose()?;
    let (vault, vault_key) = config.vault_files();
    let file = NodeFile {
        region: config.region.name.to_string(),
        pid: std::process::id(),
        started_at: jiff::Timestamp::now().to_string(),
        url: http.url(),
        api_key_file: std::path::absolute(config.api_key_file())?,
        ca_file,
        tls_cert,
        mesh: mesh.listening(),
        data_dir: std::path::absolute(&config.data.dir)?,
        vault: std::path::absolute(vault)?,
        vault_key: std::path::absolute(vault_key)?,
        passes_dir: std::path::absolute(config.passes_dir())?,
        plugin_address: config.plugin_address(),
    };
    file.publish().context("writing node.json")
}

/// Maintains a copy of the certificate being served, for local clients. The configured file may already hold one that
/// is not loaded yet or is invalid.
fn shown_certificate(
    config: &NodeConfig,
    http: &HttpServer,
    stop: &CancellationToken,
    tasks: &TaskTracker,
) -> anyhow::Result<Option<PathBuf>> {
    let Some(certificate) = http.certificate() else { return Ok(None) };
    let copy = std::path::absolute(config.data.dir.join("http.pem"))?;
    certificate.copy_to(&copy).context("writing http.pem")?;
    tasks.spawn(certificate.follow(copy.clone(), stop.clone()));
    Ok(Some(copy))
}

/// Runs a node until SIGTERM or SIGINT, or until it must restart.
///
/// # Errors
/// A part cannot start, or a fatal error stops the node.
pub async fn run(config: NodeConfig) -> anyhow::Result<Ended> {
    let mut signals = parts::ShutdownSignals::new()?;
    let node = tokio::select! {
        node = Node::start(config) => node?,
        signal = signals.stopped_by() => {
            tracing::info!(signal, "received shutdown signal during startup");
            return Ok(Ended::Told);
        }
    };
    let (failed, again) = (node.stop.clone(), node.again.clone());
    let signal = tokio::select! {
        signal = signals.stopped_by() => signal,
        () = again.cancelled() => {
            node.stop().await;
            return Ok(Ended::Again);
        }
        () = failed.cancelled() => {
            node.stop().await;
            anyhow::bail!("the node stopped because its records can no longer be written; acknowledged work is recovered on restart");
        }
    };
    tracing::info!(signal, "received shutdown signal");
    node.stop().await;
    Ok(Ended::Told)
}
