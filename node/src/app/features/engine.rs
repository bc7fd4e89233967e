//! The storage engine's background tasks and its alert.

use crate::app::App;
use node_alerts::{Alerts, Fault};
use node_api::storage::ENGINE_ADVICE;
use node_artifacts::internal::Engine;
use node_telemetry::background;
use node_telemetry::internal::spawn_blocking;
use std::sync::Arc;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(5);
const ALERT_AFTER: Duration = Duration::from_secs(30);

pub(super) async fn start(app: &mut App) -> anyhow::Result<()> {
    let engine = app.placement()?.engine.clone();
    node_artifacts::metrics::watch_engine(&app.metrics, engine.as_deref());

    // Runs without an engine too, to close the alert of one that has been removed.
    let alerts: Alerts = app.get()?;
    background::every("engine_alert", PERIOD, &app.stop, engine.clone(), move |engine| {
        let problem = engine.and_then(|engine| engine.status().problem);
        let fault = problem.map(|problem| Fault::new("storage", problem, ENGINE_ADVICE, Vec::new()));
        alerts.observe("storage_engine_failed", (ALERT_AFTER, PERIOD), PERIOD, Vec::from_iter(fault));
        std::future::ready(())
    });

    let Some(engine) = engine else { return Ok(()) };
    app.provide(Arc::clone(&engine));

    // A failing store does not fail these tasks: the node stays ready, and uses its disk.
    background::every("engine_probe", PERIOD, &app.stop, Arc::clone(&engine), |engine: Arc<Engine>| {
        spawn_blocking(move || engine.probe())
    });
    let stop = app.stop.clone();
    background::every("engine_move", PERIOD, &app.stop, engine, move |engine: Arc<Engine>| {
        let stop = stop.clone();
        spawn_blocking(move || engine.empty_earlier_stores(&|| stop.is_cancelled()))
    });
    Ok(())
}
