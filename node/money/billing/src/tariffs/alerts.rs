//! Alerts about pools that have no price, or soon will have none.

use node_alerts::{Alerts, Fault};
use node_api::prices::PriceProblem;
use node_supply::pools::price_warnings;
use node_tasks::negotiation::NegotiationHandle;
use node_telemetry::background;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const PERIOD: Duration = Duration::from_secs(5);
/// Changing prices takes two commands, between which a tariff has no successor. That opens no alert.
const ENDING_OPENS_AFTER: Duration = Duration::from_secs(60);

/// Opens and closes the alerts until `stop` is cancelled.
pub fn watch(negotiation: &NegotiationHandle, alerts: &Alerts, stop: &CancellationToken) {
    let state = (negotiation.clone(), alerts.clone());
    background::every("price_alerts", PERIOD, stop, state, |(negotiation, alerts)| async move {
        let read = negotiation.inspect(|machine| {
            let pools = machine.provider().capacity().specs();
            pools
                .map(|pool| (pool.name.clone(), price_warnings(machine, pool, crate::inbox::now())))
                .collect::<Vec<_>>()
        });
        // A busy negotiator is no reason to close an alert.
        let Ok(pools) = read.await else { return };
        for (kind, problem, open_after) in [
            ("pool_unpriced", PriceProblem::Unpriced, Duration::ZERO),
            ("tariff_ending", PriceProblem::TariffEndsSoon, ENDING_OPENS_AFTER),
        ] {
            let faults = pools.iter().filter_map(|(pool, warnings)| {
                let warning = warnings.iter().find(|warning| warning.problem == problem)?;
                Some(Fault::new(pool, warning.summary.clone(), &warning.next_step, Vec::new()))
            });
            alerts.observe(kind, (open_after, PERIOD), PERIOD, faults.collect());
        }
    });
}
