//! Counts the hosts and their faults at each scrape.

use super::Hosts;
use node_api::hosts::{HostPart, HostState};
use node_telemetry::metrics::Metrics;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::sync::Weak;

pub(super) fn register(metrics: &Metrics, hosts: Weak<Hosts>) {
    let (total, faults) = (Gauge::<i64>::default(), Family::<[(&'static str, &'static str); 2], Gauge>::default());
    metrics.with_registry(|registry| {
        registry.register("hosts", "Workers, and the node's machine if it has local pools", total.clone());
        registry.register("host_faults", "Machines, disks and chips that are out of service", faults.clone());
    });
    metrics.on_scrape(move |_| {
        let Some(hosts) = hosts.upgrade() else { return };
        total.set(hosts.machines().len() as i64);
        let all = hosts.table.faults();
        let of_any = [HostState::Quarantined, HostState::Excluded, HostState::Unavailable];
        let series = [HostPart::Machine, HostPart::Disk, HostPart::Chip]
            .into_iter()
            .flat_map(|part| of_any.map(|state| (part, state)));
        for (part, state) in
            series.chain([HostState::Offline, HostState::ShuttingDown].map(|state| (HostPart::Machine, state)))
        {
            let count = all.iter().filter(|fault| fault.part == part && fault.state == state).count();
            faults.get_or_create(&[("part", part.name()), ("state", state.name())]).set(count as i64);
        }
    });
}
