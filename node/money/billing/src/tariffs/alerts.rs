//! Alerts about pools that have no price, soon will have none, or are given away since an upgrade.

use node_alerts::{Alerts, Fault};
use node_api::prices::PriceProblem;
use node_supply::plugins::Plugins;
use node_supply::pools::{how_to_price, is_given_away, price_warnings};
use node_tasks::negotiation::NegotiationHandle;
use node_telemetry::background;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const PERIOD: Duration = Duration::from_secs(5);
/// Changing prices takes two commands, between which a tariff has no successor. That opens no alert.
const ENDING_OPENS_AFTER: Duration = Duration::from_secs(60);

/// Opens and closes the alerts until `stop` is cancelled. It also stores that members charge, once the negotiator knows.
pub fn watch(negotiation: &NegotiationHandle, plugins: &Arc<Plugins>, alerts: &Alerts, stop: &CancellationToken) {
    let state = (negotiation.clone(), Arc::clone(plugins), alerts.clone());
    background::every("price_alerts", PERIOD, stop, state, |(negotiation, plugins, alerts)| async move {
        let members_charge = negotiation.inspect(|machine| machine.provider().members_charge()).await.unwrap_or(false);
        if members_charge && let Err(error) = plugins.store_members_charge().await {
            tracing::warn!(%error, "failed to store that members charge; will retry");
        }
        report_given_away(&negotiation, &plugins, &alerts).await;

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

/// Keeps an alert open for each pool that has kept its terms through an upgrade, and is free in whole or in part.
async fn report_given_away(negotiation: &NegotiationHandle, plugins: &Plugins, alerts: &Alerts) {
    let kept = plugins.pools_with_kept_terms();
    let read = negotiation.inspect(move |machine| {
        let pools = machine.provider().capacity().specs().filter(|pool| kept.contains(&pool.name));
        let free = pools.filter(|pool| is_given_away(machine, pool, crate::inbox::now()));
        free.map(|pool| (pool.name.clone(), how_to_price(machine, pool))).collect::<Vec<_>>()
    });
    let Ok(pools) = read.await else { return };

    let faults = pools.iter().map(|(pool, next_step)| {
        let summary = format!("other regions can use cores or chips of pool {pool} for nothing, as before the upgrade");
        Fault::new(pool, summary, next_step, Vec::new())
    });
    alerts.observe("pool_given_away", (Duration::ZERO, PERIOD), PERIOD, faults.collect());
}
