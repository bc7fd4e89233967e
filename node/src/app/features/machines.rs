//! Rented machines.

use crate::app::App;
use node_machines::{MachineParts, Machines};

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

    let started = Machines::start(parts, &app.get()?, app.is_first_start, &app.stop).await;
    let machines = started.map_err(|reason| anyhow::anyhow!("reading the machines: {reason}"))?;
    app.provide(machines.gate());
    app.provide(machines);
    Ok(())
}
