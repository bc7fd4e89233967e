//! Inventory of a large cloud through the `openstack` plugin, with default intervals: time until the pool shows all
//! hosts, time until it shows a change, and memory use. The node and plugin are real; only the OpenStack Placement API
//! is simulated.

use super::plugins::{entry, up};
use crate::ring::{Ring, RingOptions, WAIT_TIMEOUT, binary, items, until};
use adapters::testkit::cloud::{SimulatedCloud, SimulatedHost};
use anyhow::Context as _;
use node_cli::Client;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// A simulated cloud with `hosts` partly used hosts. Every fourth has GPUs.
pub async fn cloud_of(hosts: u64) -> SimulatedCloud {
    let cloud = SimulatedCloud::start(None).await;
    for number in 0..hosts {
        let gpus = if number % 4 == 3 { (8, number % 8) } else { (0, 0) };
        let host = SimulatedHost { vcpus: (256, number % 200), memory_mb: (1_000_000, 1000), gpus };
        cloud.lock().hosts.insert(format!("host-{number}"), host);
    }
    cloud
}

/// Starts one node whose pool `vms` is backed by the plugin `cloud`. The plugin is a child process or, if `remote_port` is
/// set, dials in on that port.
pub async fn node_over(cloud: &SimulatedCloud, remote_port: Option<u16>) -> anyhow::Result<Ring> {
    let config = format!("{{ url = \"{}/v3\", credential = \"cloud\", insecure = true }}", cloud.url);
    let plugin = match remote_port {
        Some(port) => super::plugins::remote_entry("cloud", port, &config),
        None => entry("cloud", &binary("causeway-adapter-openstack")?, &config)?,
    };
    // The plugin fails until its credential is stored.
    let rest = r#"credentials = ["cloud"]
[adapters.host]
backoff_ms_max = 500
flaps_max = 1000
quarantine_ms = 1000
[[pools]]
name = "vms"
backend = "cloud"
class = "GC"
classes = []
firmness = "estimate"
"#;
    let ring =
        Ring::start(RingOptions { nodes: 1, backend: "fake", extra: plugin + rest, ..RingOptions::production() })
            .await?;
    ring.put_secret(0, "cloud", br#"{"application_credential_id": "id", "application_credential_secret": "secret"}"#)?;
    Ok(ring)
}

/// Waits until the node offers exactly the CPUs that are free in the cloud.
pub async fn in_step(client: &Client, cloud: &SimulatedCloud) -> anyhow::Result<()> {
    let free: u64 = cloud.lock().hosts.values().map(|host| (host.vcpus.0 - host.vcpus.1) * 1000).sum();
    let offered = || async {
        let pools = items(&client.get("/v1/pools", vec![("own", Some("true".to_owned()))]).await.unwrap_or_default());
        let classes = pools.iter().filter(|pool| pool["name"] == "vms").filter_map(|pool| pool["classes"].as_array());
        classes.flatten().filter_map(|class| class["free"]["cpu_milli"].as_u64()).sum::<u64>()
    };
    if until(WAIT_TIMEOUT, || async { offered().await == free }).await.is_err() {
        let offered = offered().await;
        anyhow::bail!("the node offers {offered} millicores, but {free} are free");
    }
    Ok(())
}

/// Peak resident memory of a process, in MiB.
fn peak_mib(pid: Option<u64>) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid?)).ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.split_whitespace().next()?;
    Some(kib.parse::<u64>().ok()? / 1024)
}

/// Runs the benchmark. Each change is made as soon as the previous one is visible, that is, just after a poll: the
/// worst case.
pub async fn run(hosts: u64, changes: u64) -> anyhow::Result<Value> {
    let cloud = cloud_of(hosts).await;
    let ring = node_over(&cloud, None).await?;
    let client = ring.client(0)?;
    up(&ring, "cloud").await?;
    let begun = Instant::now();
    in_step(&client, &cloud).await?;
    let all = begun.elapsed();
    let mut seen = Vec::new();
    for _ in 0..changes {
        cloud.lock().hosts.values_mut().next().context("expected at least one host")?.vcpus.1 ^= 1;
        let changed = Instant::now();
        in_step(&client, &cloud).await?;
        seen.push(changed.elapsed());
    }
    seen.sort();
    let shown = client.get("/v1/adapters/cloud", vec![]).await?;
    Ok(json!({
        "hosts": hosts,
        "all_offered_s": all.as_secs_f64(),
        "changes": changes,
        "change_seen_median_s": seen.get(seen.len() / 2).map(Duration::as_secs_f64),
        "change_seen_max_s": seen.last().map(Duration::as_secs_f64),
        "plugin_peak_mib": peak_mib(shown["plugin"]["processes"][0]["pid"].as_u64()).context("the plugin's memory")?,
        "node_peak_mib": peak_mib(ring.nodes[0].pid().map(u64::from)).context("the node's memory")?,
    }))
}
