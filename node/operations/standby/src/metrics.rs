//! Prometheus gauges for the pair, on both nodes.

use crate::Standby;
use node_telemetry::metrics::Metrics;
use prometheus_client::metrics::gauge::Gauge;

/// Registers the gauges and refreshes them at each scrape.
pub fn watch(metrics: &Metrics, standby: &Standby) {
    let register = |name: &str, help: &str| {
        let gauge: Gauge = Gauge::default();
        metrics.with_registry(|registry| registry.register(name, help, gauge.clone()));
        move |value: u64| {
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        }
    };
    let paired = register("standby_paired", "Whether the region has a second node");
    let active = register("standby_active", "Whether this is the region's active node");
    let in_sync = register("standby_in_sync", "Whether the standby has every acknowledged write");
    let automatic = register("standby_automatic", "Whether the standby would take over by itself");
    let generation = register("standby_generation", "Rises with each change of the active node");
    let backlog = register("standby_backlog_bytes", "Bytes of files that the active node has still to send");
    let standby = standby.clone();
    metrics.on_scrape(move |_| {
        let status = standby.status();
        paired(status.peer.is_some().into());
        active((status.role == "active").into());
        in_sync(status.in_sync.into());
        automatic(status.automatic.into());
        generation(status.generation);
        backlog(status.backlog_bytes);
    });
}
