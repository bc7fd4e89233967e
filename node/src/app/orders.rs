//! Starts work orders: their store before the backends, which open them, and their timers and notifications later.

use consensus_store::Records;
use node_alerts::Alerts;
use node_config::NodeConfig;
use node_intake::Intake;
use node_mail::Mailer;
use node_orders::{Notifier, OpenError, Orders, OrdersParts};
use node_supply::plugins::Plugins;
use node_telemetry::metrics::Metrics;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(super) fn open(config: &NodeConfig, records: &Records, plugins: &Arc<Plugins>) -> Result<Orders, OpenError> {
    // A backend holds the orders, so a strong reference would keep the records open after the node has stopped.
    let pools = Arc::downgrade(plugins);
    Orders::open(OrdersParts {
        region: config.region.name.to_string(),
        records: records.clone(),
        vault: Arc::clone(plugins.vault()),
        stored_pools: Arc::new(move || pools.upgrade().map(|plugins| plugins.stored()).unwrap_or_default()),
    })
}

pub(super) fn start(
    config: &NodeConfig,
    orders: &Orders,
    (intake, mailer, alerts): (&Intake, &Mailer, &Alerts),
    metrics: &Metrics,
    (stop, tasks): (&CancellationToken, &TaskTracker),
) {
    let notifier =
        Notifier::new(&config.orders, orders.clone(), intake.clone(), mailer.clone(), alerts.clone(), metrics);
    tasks.spawn(notifier.run(stop.clone()));
    tasks.spawn(orders.clone().follow_partners(intake.clone(), stop.clone()));
    tasks.spawn(orders.clone().run_timers(config.orders.retention_days, stop.clone()));
}
