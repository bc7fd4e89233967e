//! The record of what depends on what, and the watches that tell owners of their losses.

use crate::app::App;
use consensus_registry::Standing;
use cpi::ids::MemberId;
use node_alerts::{Alerts, Fault};
use node_billing::{Bookings, Reservations};
use node_dependencies::{Dependencies, Source};
use node_membership::roster::Members;
use node_services::Services;
use node_telemetry::background;
use node_volumes::Volumes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(2);
/// The search for orphans reads every object.
const ORPHANS_EVERY: Duration = Duration::from_secs(600);

pub(super) async fn record(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    let sources: Vec<Arc<dyn Source>> = vec![
        placement.tasks.clone(),
        placement.datasets.0.clone(),
        placement.plugins.clone(),
        app.get::<Arc<node_supply::elastic::Elastic>>()?,
        Arc::new(placement.members.clone()),
        Arc::new(app.get::<node_secrets::Secrets>()?),
        Arc::new(app.get::<node_gateway::Gateway>()?),
        Arc::new(app.get::<node_workspaces::Workspaces>()?),
        Arc::new(app.get::<Services>()?),
        Arc::new(app.get::<Volumes>()?),
        Arc::new(app.get::<Bookings>()?),
        Arc::new(app.get::<node_machines::Machines>()?),
        Arc::new(Reservations { accounts: app.get()?, operations: app.get()? }),
        // Last, so that an object of a project that is created meanwhile does not count as an orphan.
        Arc::new(app.get::<node_access::Access>()?),
    ];

    let alerts: Alerts = app.get()?;
    let record = Dependencies::new(sources, Box::new(move |project, alert| alerts.raise_for(project, alert)));
    let record = app.provide(Arc::new(record));
    app.get::<node_intake::Intake>()?.consult(&record);
    app.placement()?.tasks.keep_holdings(record.clone(), &app.stop);

    let state = (record.clone(), app.get::<Members>()?, app.me);
    background::every("former_members", PERIOD, &app.stop, state, |(record, members, me)| async move {
        let gone = former_partners(&members, me);
        if !gone.is_empty() {
            record.forget_members(&gone).await;
        }
    });
    watch_losses(app, record)
}

/// The members that were expelled or, if this one was, all others. An unknown member may only be missing from a replica
/// that is behind.
fn former_partners(members: &Members, me: MemberId) -> Vec<MemberId> {
    let records = members.borrow();
    let has_left = records.iter().any(|record| record.member == me && record.standing == Standing::Expelled);
    let others = records.iter().filter(|record| record.member != me);
    others.filter(|record| has_left || record.standing == Standing::Expelled).map(|record| record.member).collect()
}

fn watch_losses(app: &App, record: Arc<Dependencies>) -> anyhow::Result<()> {
    let alerts: Alerts = app.get()?;
    let delay = Duration::from_millis(app.config.negotiation.lease_ttl_ms.min(30_000));

    app.get::<Volumes>()?.watch_losses(record.clone(), alerts.clone(), &app.stop);
    app.get::<Bookings>()?.watch_delivery(app.get()?, alerts.clone(), delay, &app.stop);

    let state = (app.get::<Services>()?, alerts.clone());
    background::every("service_alerts", PERIOD, &app.stop, state, move |(services, alerts)| async move {
        alerts.observe("service_down", (delay, delay), PERIOD, services.faults().await);
    });
    background::every("orphans", ORPHANS_EVERY, &app.stop, (record, alerts), report_orphans);
    Ok(())
}

/// Orphans hold users' work, so the operator decides about them.
async fn report_orphans((record, alerts): (Arc<Dependencies>, Alerts)) {
    let orphans = match record.orphans().await {
        Ok(orphans) => orphans,
        Err(error) => return tracing::warn!(error = error.detail, "failed to search for orphans; will retry"),
    };

    let mut by_project = BTreeMap::<String, Vec<String>>::new();
    for id in orphans {
        by_project.entry(id.project.clone().unwrap_or_default()).or_default().push(id.to_string());
    }

    let mut faults = Vec::new();
    for (project, names) in by_project {
        let summary = format!("project {project} does not exist, but still has {:.300}", names.join(", "));
        let next_step = format!("Run `causeway project create {project} --reuse`, and remove it with --cascade.");
        faults.push(Fault::new(&project, summary, &next_step, Vec::new()));
    }
    alerts.observe("objects_orphaned", (Duration::ZERO, Duration::ZERO), ORPHANS_EVERY, faults);
}
