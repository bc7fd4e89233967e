//! Metrics of the node's process, its disk and its TLS certificate. They are read at each scrape.

use node_storage::disk::DiskSpace;
use node_telemetry::metrics::Metrics;
use procfs::process::Process;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

fn gauge(metrics: &Metrics, name: &str, help: &str) -> impl Fn(u64) + Send + Sync + use<> {
    let gauge = Gauge::<i64>::default();
    metrics.with_registry(|registry| registry.register(name, help, gauge.clone()));
    move |value| {
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
    }
}

/// Exports the process's resource use and the free space on the data folder's disk.
pub(super) fn watch(metrics: &Metrics, disk: DiskSpace) {
    gauge(metrics, "disk_free_min_bytes", "Free space below which the node takes no new work")(disk.free_bytes_min());
    let started = node_api::time::now_ms() / 1000;
    gauge(metrics, "process_start_time_seconds", "Start of the node, in Unix time")(started);
    let free = gauge(metrics, "disk_free_bytes", "Free space on the data folder's disk");
    let resident = gauge(metrics, "process_resident_memory_bytes", "Resident memory");
    let threads = gauge(metrics, "process_threads", "Threads");
    let open_fds = gauge(metrics, "process_open_fds", "Open file descriptors");
    let max_fds = gauge(metrics, "process_max_fds", "Limit of open file descriptors");
    let cpu = Counter::<f64, AtomicU64>::default();
    metrics.with_registry(|registry| registry.register("process_cpu_seconds", "User and system CPU time", cpu.clone()));
    metrics.on_scrape(move |_| {
        if let Ok(bytes) = disk.free_bytes() {
            free(bytes);
        }
        let Ok(process) = Process::myself() else { return };
        if let Ok(stat) = process.stat() {
            resident(stat.rss * procfs::page_size());
            threads(stat.num_threads.unsigned_abs());
            let seconds = (stat.utime + stat.stime) as f64 / procfs::ticks_per_second() as f64;
            cpu.inner().store(seconds.to_bits(), Ordering::Relaxed);
        }
        if let Ok(count) = process.fd_count() {
            open_fds(count as u64);
        }
        if let Ok(procfs::process::LimitValue::Value(limit)) = process.limits().map(|all| all.max_open_files.soft_limit)
        {
            max_fds(limit);
        }
    });
}

/// Exports the expiry of the certificate that the HTTP server currently serves.
pub(super) fn watch_certificate(metrics: &Metrics, expiry: Arc<AtomicI64>) {
    let set =
        gauge(metrics, "http_certificate_expiry_timestamp_seconds", "Expiry of the TLS certificate, in Unix time");
    metrics.on_scrape(move |_| set(u64::try_from(expiry.load(Ordering::Relaxed)).unwrap_or_default()));
}

pub(super) fn watch_records(metrics: &Metrics, records: consensus_store::Records) {
    let set = gauge(metrics, "records_damaged_rows", "Stored rows that could not be decoded");
    metrics.on_scrape(move |_| set(records.damaged_rows().len() as u64));
}
