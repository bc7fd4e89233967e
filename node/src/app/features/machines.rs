//! Rented machines, and the alert for any machine that its platform does not release.

use crate::app::App;
use consensus_core::operation::StuckRelease;
use node_alerts::{Alerts, Fault};
use node_machines::{MachineParts, Machines};
use node_supply::operations::OperationHandle;
use node_telemetry::background;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(2);
/// The alert opens and closes after this long, so that neither a single error nor a restart changes it.
const ALERT_DELAY: Duration = Duration::from_secs(10);

pub(super) async fn start(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    let parts = MachineParts {
        records: app.records.clone(),
        mesh: app.mesh.clone(),
        members: placement.members.clone(),
        negotiation: placement.negotiation.clone(),
        operations: placement.operations.clone(),
        orders: placement.orders.clone(),
        hosts: app.get()?,
        accounts: app.config.billing.enabled.then(|| app.get()).transpose()?,
        budgets: app.get()?,
        streams: app.get()?,
        guests: app.get()?,
        alerts: app.get()?,
    };

    let watched = (parts.operations.handle.clone(), parts.alerts.clone());
    background::every("machine_releases", PERIOD, &app.stop, watched, report_releases);

    let started = Machines::start(parts, &app.get()?, app.is_first_start, &app.stop).await;
    let machines = started.map_err(|reason| anyhow::anyhow!("reading the machines: {reason}"))?;
    app.provide(machines.gate());
    app.provide(machines);
    Ok(())
}

/// Covers rented machines, those of elastic pools, and those from `/v1/operations`.
async fn report_releases((operations, alerts): (OperationHandle, Alerts)) {
    let Some(stuck) = operations.stuck_releases().await else { return };

    let faults = stuck.iter().map(fault_of).collect();
    alerts.observe("machine_not_released", (ALERT_DELAY, ALERT_DELAY), PERIOD, faults);
}

fn fault_of(release: &StuckRelease) -> Fault {
    let StuckRelease { resource, adapter, refusal } = release;
    let cause = match refusal {
        // The code's own sentence speaks of tasks.
        Some(reason) => format!("{:.300} ({})", reason.detail, reason.code.code()),
        None => "the platform has not confirmed its deletion".to_owned(),
    };

    let summary = format!("machine {resource} of adapter {adapter} is not released yet: {cause}");
    let next_step = "Check the platform and the adapter's credential, or delete the machine on the platform. The node \
        keeps trying, and charges nobody for it.";
    Fault::new(&resource.to_string(), summary, next_step, Vec::new())
}
