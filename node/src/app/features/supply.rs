//! Pools, with their identifiers, partners and work orders.

use crate::app::App;
use crate::app::gossip::GossipRouter;
use anyhow::Context as _;
use node_intake::disputes::{DisputeParts, Disputes};
use node_intake::{Intake, IntakeParts};
use node_orders::Notifier;
use node_registry::identifiers::IdentifierService;
use node_supply::additions::Additions;
use node_supply::elastic::{Elastic, ElasticParts};
use node_supply::hosts::Hosts;
use node_supply::identifiers::{IdentifierDriver, IdentifierGuard};
use node_supply::pools::watch::PoolWatch;
use node_telemetry::background;
use std::sync::Arc;
use std::time::Duration;

/// Adapter health is polled instead of checked per scrape, because a backend may respond slowly.
const ADAPTERS_EVERY: Duration = Duration::from_secs(5);

pub(super) async fn pools(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    app.late.gossip.set(Arc::new(GossipRouter { registrations: app.get()?, votes: app.get()? }));
    let plugins = app.provide(placement.plugins.clone());
    app.provide(Additions::new(plugins, placement.negotiation.clone()));
    app.provide(placement.pools.clone());
    app.provide(placement.operations.clone());
    app.provide(placement.adapters.clone());
    let state = (app.metrics.clone(), placement.adapters.clone());
    background::every("adapter_metrics", ADAPTERS_EVERY, &app.stop, state, |(metrics, adapters)| async move {
        for (adapter, backend, ready) in adapters.readiness().await {
            let labels = node_telemetry::metrics::AdapterBackend { adapter, backend };
            metrics.adapter_up.get_or_create(&labels).set(i64::from(ready));
        }
    });
    Ok(())
}

pub(super) async fn hosts(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    let hosts = Hosts::start(placement.plugins.clone(), placement.negotiation.clone(), &app.metrics, &app.stop);
    hosts.serve_departures(&app.mesh);
    let alerts = app.get::<node_alerts::Alerts>()?;
    placement.plugins.watch_worker_copies(Box::new(move |alert| alerts.raise(alert)), &app.stop);
    app.provide(hosts);
    Ok(())
}

pub(super) async fn elastic(app: &mut App) -> anyhow::Result<()> {
    let (placement, alerts) = (app.placement()?, app.get::<node_alerts::Alerts>()?);
    let parts = ElasticParts {
        records: app.records.clone(),
        operations: placement.operations.clone(),
        negotiation: placement.negotiation.clone(),
        alert: Box::new(move |alert| alerts.raise(alert)),
    };
    let elastic = Elastic::open(parts, &app.metrics).context("reading the elastic pools")?;
    background::spawn("elastic_pools", app.provide(elastic).run(app.stop.clone()));
    Ok(())
}

pub(super) async fn disputes(app: &mut App) -> anyhow::Result<()> {
    let parts = DisputeParts {
        records: app.records.clone(),
        registry: app.get()?,
        dictionary: app.get()?,
        members: app.placement()?.members.clone(),
        mesh: app.mesh.clone(),
        plugins: app.get()?,
        pools: app.get()?,
        alerts: app.get()?,
    };
    let disputes = app.provide(Disputes::open(parts).context("reading the disputes of identifiers")?);
    Arc::new(disputes.clone()).serve_peers(&app.mesh);
    background::spawn("disputes", disputes.run(app.stop.clone()));
    Ok(())
}

pub(super) async fn identifiers(app: &mut App) -> anyhow::Result<()> {
    let (placement, disputes, pools) = (app.placement()?, app.get::<Disputes>()?, PoolWatch::default());
    let driver = IdentifierDriver::new(app.config.identifiers.clone(), app.get()?, app.get()?, app.get()?);
    background::spawn("pool_identifiers", app.stop.clone().run_until_cancelled_owned(driver.run()));
    let watch = pools.clone().run(placement.negotiation.clone(), placement.members.clone(), app.stop.clone());
    background::spawn("pool_status", watch);
    let service = IdentifierService::new(app.get()?, app.get()?, Some(Arc::new(pools)));
    let guard = IdentifierGuard::new(app.config.identifiers.automatic, app.get()?);
    let service = service.with_guard(move |change| guard.check(change));
    app.provide(Arc::new(service.with_disputes(move |record| disputes.of(record))));
    Ok(())
}

pub(super) async fn intake(app: &mut App) -> anyhow::Result<()> {
    let intake = Intake::open(IntakeParts {
        region: app.config.region.name.to_string(),
        records: app.records.clone(),
        plugins: app.get()?,
        negotiation: app.get()?,
        dictionary: app.get()?,
        alerts: app.get()?,
        mailer: app.get()?,
    });
    background::spawn("intake", app.provide(intake.context("reading pools and partners")?).run(app.stop.clone()));
    Ok(())
}

pub(super) async fn orders(app: &mut App) -> anyhow::Result<()> {
    let orders = app.provide(app.placement()?.orders.clone());
    let notifier = Notifier::new(&app.config.orders, orders.clone(), app.get()?, app.get()?, app.get()?, &app.metrics);
    background::spawn("order_notices", notifier.run(app.stop.clone()));
    background::spawn("order_partners", orders.clone().follow_partners(app.get()?, app.stop.clone()));
    background::spawn("order_timers", orders.run_timers(app.config.orders.retention_days, app.stop.clone()));
    Ok(())
}
