//! What an operator runs a node with: accounts, the audit log, alerts, mail and backups.

use crate::app::App;
use crate::app::health::{HealthMonitor, PERIOD};
use anyhow::Context as _;
use node_access::Access;
use node_alerts::Alerts;
use node_audit::{Audit, AuditParts};
use node_backup::Checkpoints;
use node_http::state::DiskReady;
use node_mail::Mailer;
use node_tasks::service::TaskNotifier;
use node_telemetry::background;
use std::sync::Arc;
use std::time::Duration;

pub(super) async fn audit(app: &mut App) -> anyhow::Result<()> {
    let parts = AuditParts {
        me: app.me,
        signing_key: app.identity.signing_key().clone(),
        records: app.records.clone(),
        registry: app.registry.clone(),
        mesh: app.mesh.clone(),
    };
    let (audit, writer) = Audit::open(&app.config, parts, &app.metrics).context("opening the audit log")?;
    audit.clone().serve_peers(&app.mesh);
    app.provide(audit.log());
    background::spawn("audit", app.provide(audit).run(writer, app.stop.clone()));
    Ok(())
}

pub(super) async fn backup(app: &mut App) -> anyhow::Result<()> {
    let store = app.placement()?.artifacts.store.clone();
    let mesh = app.mesh.clone();
    app.provide(Checkpoints::new(app.config.clone(), app.records.clone(), app.registry.clone(), store, mesh));
    Ok(())
}

pub(super) async fn access(app: &mut App) -> anyhow::Result<()> {
    let access = Access::open(app.config.region.name.as_str(), Some(app.records.clone()));
    let access = app.provide(access.context("reading users and tokens")?);
    let limited = access.limit_sessions(&app.config.sessions).await;
    limited.map_err(|error| anyhow::anyhow!("applying `sessions` to the stored logins: {}", error.detail))?;
    app.provide(access.authority());
    app.placement()?.tasks.check_users_with(access.authority());
    if let Some(sso) = node_access::Sso::new(&app.config.oidc, &access)? {
        let vault = Arc::clone(app.placement()?.plugins.vault());
        let alerts: Alerts = app.get()?;
        sso.send_alerts_to(Box::new(move |alert| alerts.raise(alert)));
        let sso = app.provide(sso);
        background::spawn("sso", sso.renew_sessions(vault, app.stop.clone()));
    }
    background::spawn("tokens", access.maintain(app.stop.clone()));
    Ok(())
}

pub(super) async fn alerts(app: &mut App) -> anyhow::Result<()> {
    app.provide(Alerts::open(&app.config, app.records.clone(), &app.metrics).context("reading alerts")?);
    Ok(())
}

pub(super) async fn webhooks(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    let alerts: Alerts = app.get()?;
    alerts.use_vault(placement.plugins.vault());
    background::spawn("alerts", alerts.run(Arc::clone(placement.plugins.vault()), app.stop.clone()));
    Ok(())
}

pub(super) async fn health_alerts(app: &mut App) -> anyhow::Result<()> {
    let monitor = HealthMonitor {
        alerts: app.get()?,
        placement: app.placement()?,
        mesh: app.mesh.clone(),
        registry: app.registry.clone(),
        records: app.records.clone(),
        disk: app.disk.clone(),
        supervisor: app.supervisor.clone(),
        status: app.get()?,
        delay: Duration::from_millis(app.config.negotiation.lease_ttl_ms.min(30_000)),
    };
    background::every("health_alerts", PERIOD, &app.stop, monitor, HealthMonitor::poll);
    Ok(())
}

pub(super) async fn task_messages(app: &mut App) -> anyhow::Result<()> {
    let notifier = TaskNotifier::new(app.placement()?.tasks.clone(), app.get()?, app.get()?);
    background::spawn("task_messages", app.provide(notifier).run(app.stop.clone()));
    Ok(())
}

pub(super) async fn mail(app: &mut App) -> anyhow::Result<()> {
    let mailer = app.provide(Mailer::open(&app.config.mail, app.records.clone(), &app.metrics)?);
    // It returns at once if no relay is configured.
    background::spawn_finite("mail", mailer.run(app.get()?, app.stop.clone()));
    Ok(())
}

pub(super) async fn guard(app: &mut App) -> anyhow::Result<()> {
    let alerts: Alerts = app.get()?;
    let guard = node_http::guard::Guard::new(&app.config, app.records.clone(), move |event| alerts.raise(event));
    background::spawn("known_networks", app.provide(guard).maintain(app.stop.clone()));
    Ok(())
}

pub(super) async fn health(app: &mut App) -> anyhow::Result<()> {
    crate::app::machine_metrics::watch(&app.metrics, app.disk.clone());
    crate::app::machine_metrics::watch_records(&app.metrics, app.records.clone());
    app.supervisor.register(&app.metrics);
    app.ready_if(DiskReady(app.disk.clone()));
    app.ready_if(app.supervisor.clone());
    Ok(())
}

pub(super) async fn portal(app: &mut App) -> anyhow::Result<()> {
    app.provide(app.config.portal.clone());
    Ok(())
}
