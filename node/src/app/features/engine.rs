//! The storage engine's background tasks and its alerts.

use crate::app::App;
use node_alerts::{Alerts, Fault, NewAlert};
use node_api::storage::{ENGINE_ADVICE, NOT_OWNER_ADVICE};
use node_artifacts::Engine;
use node_standby::Standby;
use node_storage::gate;
use node_telemetry::background;
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(5);
const ALERT_AFTER: Duration = Duration::from_secs(30);

const ROLLBACK_ADVICE: &str = "The node checks all chunks, and repairs files from other regions. What has no other copy \
    gets an alert of its own. If the newer state of the store still exists, put its objects back.";

pub(super) async fn start(app: &mut App) -> anyhow::Result<()> {
    let engine = app.placement()?.engine.clone();
    node_artifacts::metrics::watch_engine(&app.metrics, engine.as_deref());

    // Runs without an engine too, to close the alerts of one that has been removed.
    let alerts: Alerts = app.get()?;
    background::every("engine_alert", PERIOD, &app.stop, (engine.clone(), alerts.clone()), |(engine, alerts)| {
        observe(engine.as_deref(), &alerts);
        std::future::ready(())
    });

    let Some(engine) = engine else { return Ok(()) };
    app.provide(Arc::clone(&engine));
    if app.get::<Standby>()?.has_taken_over() {
        engine.take_over();
    }

    // A failing store does not fail these tasks: the node stays ready, and uses its disk. An earlier store that hangs
    // must not delay the probe of the current one.
    let probes = [("engine_probe", Engine::probe as fn(&Engine)), ("engine_earlier", Engine::probe_earlier)];
    for (name, probe) in probes {
        background::every(name, PERIOD, &app.stop, (Arc::clone(&engine), alerts.clone()), move |(engine, alerts)| {
            spawn_blocking(move || {
                probe(&engine);
                report(&engine, &alerts);
            })
        });
    }

    let stop = app.stop.clone();
    background::every("engine_move", PERIOD, &app.stop, engine, move |engine: Arc<Engine>| {
        let stop = stop.clone();
        spawn_blocking(move || engine.move_earlier_stores(&|| stop.is_cancelled()))
    });
    Ok(())
}

/// Passes on what a probe has found.
fn report(engine: &Engine, alerts: &Alerts) {
    gate::set_owner(engine.is_owner());

    for url in engine.take_rollbacks() {
        alerts.raise(NewAlert {
            kind: "storage_rolled_back",
            summary: format!("the storage engine {url} has returned to an earlier state, and may have lost chunks"),
            subject: url,
            next_step: ROLLBACK_ADVICE.to_owned(),
            ..NewAlert::default()
        });
    }
}

fn observe(engine: Option<&Engine>, alerts: &Alerts) {
    let status = engine.map(Engine::status).unwrap_or_default();

    let failure = status.problem.map(|problem| Fault::new("storage", problem, ENGINE_ADVICE, Vec::new()));
    alerts.observe("storage_engine_failed", (ALERT_AFTER, PERIOD), PERIOD, Vec::from_iter(failure));

    let other = status.other_owner.map(|owner| Fault::new("storage", owner.to_string(), NOT_OWNER_ADVICE, Vec::new()));
    alerts.observe("storage_not_owned", (PERIOD, PERIOD), PERIOD, Vec::from_iter(other));
}
