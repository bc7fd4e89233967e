//! Prometheus gauges for the size of the artifact store.

use crate::Artifacts;
use node_telemetry::metrics::Metrics;
use prometheus_client::metrics::gauge::Gauge;

/// Registers the gauges and refreshes them at each scrape.
pub fn watch(metrics: &Metrics, artifacts: &Artifacts) {
    let register = |name: &str, help: &str| {
        let gauge: Gauge = Gauge::default();
        metrics.with_registry(|registry| registry.register(name, help, gauge.clone()));
        move |value: u64| {
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        }
    };
    let count = register("artifacts", "Stored inputs, outputs and logs");
    let bytes = register("artifacts_bytes", "Total size of the stored artifacts");
    register("artifacts_limit_bytes", "Limit on the total size of the stored artifacts")(artifacts.total_bytes_max);
    let store = artifacts.store.clone();
    metrics.on_scrape(move |_| {
        let (stored, stored_bytes) = store.totals();
        count(stored);
        bytes(stored_bytes);
    });
}

/// Registers the storage engine's counter, which stays zero without an engine.
pub fn watch_engine(metrics: &Metrics, engine: Option<&crate::engine::Engine>) {
    let counter = engine.map(|engine| engine.transferred_bytes.clone()).unwrap_or_default();
    let help = "Bytes that the node itself has read from or written to the storage engine";
    metrics.with_registry(|registry| registry.register("storage_engine_bytes", help, counter));
}
