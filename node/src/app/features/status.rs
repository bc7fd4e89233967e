//! Whether the members refuse this node, and the alert if they do.

use crate::app::App;
use node_alerts::{Alerts, Fault};
use node_http::status::StatusHandle;
use node_membership::status::{StatusClient, StatusMonitor};
use node_telemetry::background;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(2);
/// After a restart, the members must be asked again. The alert stays open meanwhile.
const CLOSE_AFTER: Duration = Duration::from_secs(60);

pub(super) async fn start(app: &mut App) -> anyhow::Result<()> {
    let status: StatusHandle = app.get()?;
    let monitor = StatusMonitor {
        client: StatusClient::new(&app.config, &app.membership, &app.identity),
        status: status.clone(),
        registry: app.registry.clone(),
        mesh: app.mesh.clone(),
        members: app.get()?,
        proposals: app.get()?,
    };
    background::spawn_finite("status", app.stop.clone().run_until_cancelled_owned(Box::pin(monitor.run())));

    let alerts: Alerts = app.get()?;
    background::every("status_alert", PERIOD, &app.stop, status, move |status: StatusHandle| {
        let refusal = status.refusals().proven;
        let fault = refusal.map(|it| Fault::new("federation", it.summary().to_owned(), it.next_step(), Vec::new()));
        alerts.observe("node_refused", (Duration::ZERO, CLOSE_AFTER), PERIOD, Vec::from_iter(fault));
        std::future::ready(())
    });
    Ok(())
}
