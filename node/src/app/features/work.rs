//! Tasks, with their placement, files and limits.

use crate::app::App;
use crate::app::placement::{Placement, PlacementParts, storage};
use anyhow::Context as _;
use consensus_core::negotiation::{HostInput, Input, LeasePhase, Message};
use consensus_registry::Standing;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use node_artifacts::projects::ProjectArtifacts;
use node_billing::Inbox;
use node_billing::budgets::StoredBudgets;
use node_billing::tariffs::StoredTariffs;
use node_config::Config;
use node_guests::{Guests, Trace};
use node_http::task_lookup::TaskLookup;
use node_http::ticket::TicketAuthority;
use node_membership::roster::Members;
use node_registry::dictionary::DictionaryService;
use node_scheduling::StoredPolicy;
use node_tasks::metrics;
use node_tasks::negotiation::NegotiationHandle;
use node_tasks::observer::{RunObserver, SubmitObserver};
use node_tasks::quotas::Quotas;
use node_tasks::readiness::PlacementReady;
use node_tasks::tickets::Tickets;
use node_telemetry::background;
use node_traces::Tracer;
use std::sync::Arc;
use std::time::Duration;

/// The variable that sets how long a stop the node announces, and its default.
const PLANNED_STOP: (&str, Duration) = ("CAUSEWAY_PLANNED_STOP", Duration::from_secs(30 * 60));

/// Starts placement under the stored policy, tariffs and budgets. Billing and the tracer observe it from its first run.
pub(super) async fn placement(app: &mut App) -> anyhow::Result<()> {
    let policy = StoredPolicy::load(&app.records, &app.config).context("reading the scheduling policy")?;
    let policy = app.provide(policy);
    let config = Config { negotiation: policy.config().negotiation, ..app.config.clone() };

    let dictionary: DictionaryService = app.get()?;
    let parts = PlacementParts {
        config,
        me: app.me,
        federation: app.membership.federation,
        signing_key: Arc::new(app.identity.signing_key().clone()),
        records: app.records.clone(),
        mesh: app.mesh.clone(),
        registry: app.registry.clone(),
        members: app.get()?,
        release: dictionary.watch(),
        dictionary: Arc::new(move || dictionary.current()),
        alerts: app.get()?,
        supervisor_exe: std::env::current_exe().context("finding this program's own path")?,
        stop: app.stop.clone(),
        tasks: app.tasks.clone(),
    };
    let inbox = app.provide(Inbox::new(app.me));
    let tariffs = StoredTariffs::load(&app.records, &inbox).context("reading the tariffs")?;
    let budgets = StoredBudgets::load(&app.records).context("reading the budgets")?;
    let settings = [tariffs.settings(), budgets.settings()].concat();
    let funds = budgets.funds();
    app.stored_billing = Some((tariffs, budgets));
    let mut observers = Vec::from_iter(app.config.billing.enabled.then_some(inbox as Arc<dyn RunObserver>));
    if let Some((tracer, exporter)) = Tracer::open(&app.config, &app.metrics, app.stop.clone()) {
        background::spawn("trace_export", exporter);
        observers.push(app.provide::<Arc<Tracer>>(tracer));
    }
    let trace = Arc::new(Trace::new(app.me, app.records.clone()));
    observers.push(trace.clone());

    let placement = Placement::start(parts, Some(Arc::new(observers)), settings).await;
    let placement = app.provide(Arc::new(placement.context("starting task placement and execution")?));
    metrics::watch(&app.metrics, &placement.negotiation, &app.tasks, app.stop.clone());
    placement.negotiation.update(move |machine, _| machine.set_funds(funds)).await?;

    let guests = Guests::open(trace, placement.members.clone(), placement.negotiation.clone()).await;
    app.provide(guests.map_err(|error| anyhow::anyhow!("reading the bans of guests: {}", error.detail))?);

    app.late.negotiation.set(placement.frames.clone());
    // Replies to earlier renewals were dropped, and runs could freeze before the next period.
    placement.negotiation.feed(consensus_core::negotiation::Input::Woke).await?;
    placement.logs.clone().serve_peers(&app.mesh);
    node_runs::logs::ranks::serve(&placement.logs, &app.mesh);
    node_runs::usage::serve(&placement.logs, &app.mesh);
    background::spawn("usage", placement.tasks.clone().keep_usage_sampled(app.stop.clone()));
    app.provide::<Arc<dyn TaskLookup>>(placement.tasks.clone());
    app.provide(placement.tasks.clone());
    let negotiation = app.provide(placement.negotiation.clone());
    app.ready_if(PlacementReady(negotiation));
    Ok(())
}

pub(super) async fn secrets_and_checkpoints(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    let services = &placement.run_services;
    app.provide(services.secrets.secrets().clone());
    services.secrets.clone().serve_peers(&app.mesh);
    services.checkpoints.serve_acknowledgements();
    services.checkpoints.acknowledge_kept_work(&app.stop);
    Arc::new(app.provide(services.checkpoints.clone())).serve_peers(&app.mesh);
    Ok(())
}

pub(super) async fn artifacts(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    node_artifacts::metrics::watch(&app.metrics, &placement.artifacts);
    app.late.bulk.set(placement.bulk.clone());
    app.provide(placement.artifacts.clone());

    let uploads = ProjectArtifacts::new(placement.artifacts.store.clone(), app.records.clone());
    uploads.load_archive_names()?;
    let uploads = app.provide(uploads);
    background::every("upload_owners", storage::COLLECT_EVERY, &app.stop, uploads, storage::prune_uploads);
    Ok(())
}

pub(super) async fn datasets(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    let (datasets, backends) = placement.datasets.clone();
    app.provide(backends);
    node_tasks::copies::watch(placement.tasks.clone(), app.get()?, &app.stop);
    app.provide(datasets).start(&placement.tasks);
    Ok(())
}

pub(super) async fn scheduling(app: &mut App) -> anyhow::Result<()> {
    app.provide(app.placement()?.scheduling(app.get()?));
    let history = node_scheduling::keep_history(app.records.clone(), app.placement()?.negotiation.clone());
    background::spawn("queue_history", app.stop.clone().run_until_cancelled_owned(history));
    Ok(())
}

pub(super) async fn traces(app: &mut App) -> anyhow::Result<()> {
    let Ok(tracer) = app.get::<Arc<Tracer>>() else { return Ok(()) };
    app.provide::<Arc<dyn SubmitObserver>>(tracer.clone());
    let (negotiation, members) = (app.placement()?.negotiation.clone(), app.placement()?.members.clone());
    background::spawn("traces", tracer.follow(negotiation, move |member| members.region(member), app.stop.clone()));
    Ok(())
}

pub(super) async fn tickets(app: &mut App) -> anyhow::Result<()> {
    let tickets = app.provide(Arc::new(Tickets::new(app.get()?, app.get()?, app.config.tickets.ttl_s)));
    tickets.clone().serve_peers(&app.mesh);
    app.provide::<Arc<dyn TicketAuthority>>(tickets);
    Ok(())
}

pub(super) async fn foreign_reads(app: &mut App) -> anyhow::Result<()> {
    let log = app.get()?;
    app.placement()?.tasks.report_reads(log, &app.stop);
    Ok(())
}

pub(super) async fn streams(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    let (members, runs, audit) = (placement.members.clone(), placement.logs.as_ref().clone(), app.get().ok());
    let provider =
        node_streams::Provider::start(&app.mesh, members.clone(), runs, app.get()?, app.records.clone(), audit);
    let provider = app.provide(provider.context("reading the pools that refuse exec")?);
    provider.follow_bans(app.get()?);
    provider.extend_through(placement.negotiation.clone());
    let tasks = Arc::clone(placement.negotiation.read_model());
    let streams = node_streams::Streams::new(app.mesh.clone(), members, tasks, provider);
    let streams = app.provide(streams.with_direct(app.config.transfers.direct));
    app.provide(node_streams::Apps::new(streams, app.config.apps.domain.clone()));
    Ok(())
}

pub(super) async fn gateway(app: &mut App) -> anyhow::Result<()> {
    let config = app.config.gateway.clone();
    let records = app.records.clone();
    let mesh = app.mesh.clone();
    let gateway = node_gateway::Gateway::open(config, records, app.get()?, mesh, &app.metrics, &app.stop);
    app.provide(gateway.context("reading the keys of services")?);
    Ok(())
}

pub(super) async fn workspaces(app: &mut App) -> anyhow::Result<()> {
    let (records, tasks) = (app.records.clone(), app.placement()?.tasks.clone());
    let workspaces = node_workspaces::Workspaces::open(records, tasks, app.get()?, app.get()?, &app.stop);
    app.provide(workspaces);
    Ok(())
}

pub(super) async fn services(app: &mut App) -> anyhow::Result<()> {
    let (records, tasks) = (app.records.clone(), app.placement()?.tasks.clone());
    let services = node_services::Services::open(records, tasks, app.get()?, &app.metrics, &app.stop).await;
    app.provide(services.context("reading the services")?);
    Ok(())
}

pub(super) async fn quotas(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    let (members, store) = (placement.members.clone(), placement.artifacts.store.clone());
    let quotas = Quotas::open(placement.negotiation.clone(), members, app.get()?, store, app.get()?).await;
    background::spawn("quotas", app.provide(quotas.context("reading the quotas")?).maintain(app.stop.clone()));
    Ok(())
}

pub(super) async fn expelled_origins(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    let state = (placement.tasks.clone(), placement.negotiation.clone(), app.get::<Members>()?);
    let period = Duration::from_secs(5);

    background::every("expelled_origins", period, &app.stop, state, |(tasks, negotiation, members)| async move {
        let records = members.borrow().clone();
        let expelled = records.iter().filter(|record| record.standing == Standing::Expelled);
        let expelled: Vec<MemberId> = expelled.map(|record| record.member).collect();

        tasks.cancel_adopted_from(&expelled).await?;
        stop_abandoned_runs(&negotiation, expelled).await
    });
    Ok(())
}

/// Stops the guests' runs whose leases only `expelled` members could renew. Frozen, they would keep their servers for hours.
async fn stop_abandoned_runs(negotiation: &NegotiationHandle, expelled: Vec<MemberId>) -> anyhow::Result<()> {
    if expelled.is_empty() {
        return Ok(());
    }

    let stop = negotiation.update(move |machine, now| {
        let me = machine.me();
        let is_gone = |member: &MemberId| *member != me && expelled.contains(member);
        let leases = machine.provider().leases().map(|lease| &lease.record);
        let abandoned = leases.filter(|lease| is_gone(&lease.origin) && lease.custodians.iter().all(is_gone));
        let runs: Vec<_> = abandoned.map(|lease| (lease.attempt, lease.origin, lease.phase)).collect();

        for (run, origin, phase) in runs {
            if phase == LeasePhase::Ended {
                // A run's files stay until its end is acknowledged, and no member is left to do that.
                machine.handle(now, Input::Message { from: origin, message: Message::EndAck(run) });
            } else {
                let reason = Reason::new(ReasonCode::NotPermitted, "the task's region is no longer a member");
                machine.handle_host(now, HostInput::Displace(run, reason));
            }
        }
    });
    Ok(stop.await?)
}

/// Announces the node's stop, so that runs continue through it.
pub(super) async fn planned_stop(app: &mut App) -> anyhow::Result<()> {
    let (name, default) = PLANNED_STOP;
    let length = match std::env::var(name).ok().as_deref() {
        None => default,
        Some("0") => return Ok(()),
        Some(text) => node_cli::duration(text).map_err(|why| anyhow::anyhow!("{name}={text}: {why}"))?,
    };
    let (negotiation, records) = (app.placement()?.negotiation.clone(), app.records.clone());
    let announce = async move {
        let extended = negotiation.announce_stop(length).await?;
        anyhow::Ok(node_billing::store_extended_leases(&records, extended).await?)
    };
    let announce = app.stop.clone().run_until_cancelled_owned(announce);
    app.before_stop(async move {
        if let Some(Err(error)) = announce.await {
            tracing::warn!(%error, "failed to announce the stop; runs may be frozen until the node is back");
        }
    });
    Ok(())
}
