//! Transfers of one large input between two regions: against distance, against rsync, after a change, and their effect on
//! decisions. The nodes take their settings from variables such as `CAUSEWAY_TRANSFERS__STREAMS`.

use super::files::write_random;
use super::idle::cpu_seconds;
use super::tails;
use crate::ring::{Network, Ring, RingOptions, WAIT_TIMEOUT, binary, items, shell_task, until};
use anyhow::{Context as _, anyhow};
use node_lab::process::{NodeProcess, Shell};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long rsync may take. Its rate is that of the part that has arrived by then.
const RSYNC_S: u64 = 40;
const SSHD: &str = "/usr/sbin/sshd";

fn write_input(folder: &Path, mib: u64) -> anyhow::Result<()> {
    Ok(write_random(&folder.join("input"), mib << 20)?.sync_all()?)
}

fn edit_input(folder: &Path, mib: u64) -> anyhow::Result<()> {
    let mut old = File::open(folder.join("input"))?;
    let mut new = File::create(folder.join("changed"))?;
    std::io::copy(&mut (&mut old).take((mib << 20) / 3), &mut new)?;
    new.write_all(b"an insertion")?;
    std::io::copy(&mut old, &mut new)?;
    new.sync_all()?;
    Ok(std::fs::rename(folder.join("changed"), folder.join("input"))?)
}

/// Runs a task with the `input` of `folder` in the second region. The rate is that from the binding until the input is
/// verified, stored and decrypted for the run.
async fn stage(cli: &Shell, nodes: &[NodeProcess], folder: &Path, mib: u64) -> anyhow::Result<Value> {
    let mut document = shell_task("transfer", "touch out", &["r1"]);
    document["inputs"] = json!([{ "path": "input", "from": "input" }]);
    document["resources"]["storage"] = json!((mib + 64) << 20);
    let file = folder.join("task.json");
    std::fs::write(&file, document.to_string())?;
    let task = cli.json(&["task", "run", &file.display().to_string()]).await?;
    let cpu = || nodes.iter().filter_map(NodeProcess::pid).map(cpu_seconds).sum::<anyhow::Result<f64>>();
    let (id, cpu_before) = (task["id"].as_str().context("no id")?, cpu()?);
    cli.json(&["task", "wait", id]).await?;
    let events = items(&cli.json(&["task", "events", id]).await?);
    let at = |kind: &str| -> anyhow::Result<jiff::Timestamp> {
        let event = events.iter().find(|event| event["kind"] == kind).with_context(|| format!("no event {kind}"))?;
        Ok(event["at"].as_str().unwrap_or_default().parse()?)
    };
    let seconds = at("staged")?.duration_since(at("bound")?).as_secs_f64();
    Ok(json!({ "seconds": seconds, "mib_per_s": mib as f64 / seconds, "nodes_cpu_s": cpu()? - cpu_before }))
}

async fn ring_at(rtt_ms: u64, extra: &str) -> anyhow::Result<(Ring, Shell)> {
    let (rtt, extra) = (Duration::from_millis(rtt_ms), extra.to_owned());
    let ring = Ring::start(RingOptions { nodes: 2, rtt, extra, ..RingOptions::production() }).await?;
    let cli = Shell::new(&binary("causeway")?, &ring.nodes[0].data_dir);
    Ok((ring, cli))
}

fn rate(result: &Value) -> f64 {
    result["mib_per_s"].as_f64().unwrap_or(f64::NAN)
}

/// The rate through the lab's relay at `rtt_ms`, compared with that on loopback.
pub async fn distance(mib: u64, rtt_ms: u64) -> anyhow::Result<Value> {
    let mut results = Vec::new();
    for rtt_ms in [0, rtt_ms] {
        let (ring, cli) = ring_at(rtt_ms, "").await?;
        write_input(ring.folder(), mib)?;
        results.push(stage(&cli, &ring.nodes, ring.folder(), mib).await?);
    }
    let ratio = rate(&results[1]) / rate(&results[0]);
    Ok(json!({ "mib": mib, "rtt_ms": rtt_ms, "loopback": results[0], "relayed": results[1], "ratio": ratio }))
}

/// The time at `rtt_ms` after an insertion into a file, compared with that of its first transfer.
pub async fn edit(mib: u64, rtt_ms: u64) -> anyhow::Result<Value> {
    let (ring, cli) = ring_at(rtt_ms, "").await?;
    write_input(ring.folder(), mib)?;
    let first = stage(&cli, &ring.nodes, ring.folder(), mib).await?;

    edit_input(ring.folder(), mib)?;
    let second = stage(&cli, &ring.nodes, ring.folder(), mib).await?;

    let ratio = rate(&first) / rate(&second);
    Ok(json!({ "mib": mib, "rtt_ms": rtt_ms, "first": first, "second": second, "time_ratio": ratio }))
}

/// Two nodes, and what `link` returns when it connects them.
async fn pair<T>(link: impl FnOnce(&Network) -> anyhow::Result<T>) -> anyhow::Result<(Network, T)> {
    let mut network = Network::new(&RingOptions { nodes: 2, ..RingOptions::production() }).await?;
    let link = link(&network)?;
    network.found().await?;
    network.join(1, 0).await?;
    network.wait_for_member(0, 1, |member| member["rtt_ms"].is_number()).await?;
    Ok((network, link))
}

/// The rate on a link that delays and loses IP packets, compared with that of rsync over ssh. Needs root, `sshd` and `rsync`.
pub async fn rsync(mib: u64, rtt_ms: u64, loss_per_million: u64) -> anyhow::Result<Value> {
    anyhow::ensure!(Path::new(SSHD).exists(), "{SSHD} is missing: install the package openssh-server");

    let (network, _wire) = pair(|network| network.long_link(0, 1, rtt_ms, loss_per_million)).await?;
    let (folder, address) = (network.folder().display().to_string(), Network::address(1));
    write_input(network.folder(), mib)?;
    let ours = stage(&network.cli(0), &network.nodes, network.folder(), mib).await?;
    let server = format!(
        "cd '{folder}' && mkdir -p /run/sshd && ssh-keygen -q -t ed25519 -N '' -f key && \
         {SSHD} -f /dev/null -h \"$PWD/key\" \
         -o ListenAddress={address}:22 -o AuthorizedKeysFile=\"$PWD/key.pub\" -o StrictModes=no -o PidFile=\"$PWD/sshd.pid\""
    );
    network.run(1, &server)?;
    let ssh = "ssh -F /dev/null -i key -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null";
    let client = format!(
        "cd '{folder}' && timeout {RSYNC_S} rsync --inplace --rsync-path \"$(command -v rsync)\" -e '{ssh}' input \
         {address}:\"$PWD/copy\"; code=$?; kill $(cat sshd.pid); [ $code = 0 ] || [ $code = 124 ]"
    );
    let began = Instant::now();
    network.run(0, &client)?;
    let copied = std::fs::metadata(network.folder().join("copy"))?.len() as f64 / f64::from(1 << 20);
    let theirs = copied / began.elapsed().as_secs_f64();
    Ok(json!({
        "mib": mib,
        "rtt_ms": rtt_ms,
        "loss_per_million": loss_per_million,
        "kernel_congestion_control": network.run(0, "cat /proc/sys/net/ipv4/tcp_congestion_control")?.trim(),
        "ratio": rate(&ours) / theirs,
        "causeway": ours,
        "rsync_mib_per_s": theirs,
    }))
}

/// The bytes on the network after an insertion into a file that was sent before, as the devices count them. Needs root.
pub async fn change(mib: u64) -> anyhow::Result<Value> {
    let (network, ()) = pair(|network| network.link(0, 1)).await?;
    let (cli, folder) = (network.cli(0), network.folder());
    write_input(folder, mib)?;
    let first = stage(&cli, &network.nodes, folder, mib).await?;
    edit_input(folder, mib)?;
    let received = |at: usize, device: &str| -> anyhow::Result<f64> {
        Ok(network.run(at, &format!("awk '$1 == \"{device}:\" {{ print $2 }}' /proc/net/dev"))?.trim().parse()?)
    };
    let before = (received(0, "lo")?, received(1, "to0")?);
    let second = stage(&cli, &network.nodes, folder, mib).await?;
    let percent = |bytes: f64| 100.0 * bytes / (mib << 20) as f64;
    Ok(json!({
        "mib": mib,
        "first": first,
        "second": second,
        "upload_percent": percent(received(0, "lo")? - before.0),
        "between_regions_percent": percent(received(1, "to0")? - before.1),
    }))
}

/// The microseconds of the lease renewals that a node's `log` shows to have been requested within `span`.
fn renewals(log: &str, span: &Range<jiff::Timestamp>) -> Vec<u32> {
    let (mut requested, mut times) = (BTreeMap::new(), Vec::new());
    for line in log.lines().filter(|line| line.contains("lease_renewal")) {
        let at = line.split(' ').next().and_then(|time| time.parse::<jiff::Timestamp>().ok());
        let Some((at, (_, round))) = at.zip(line.split_once(" round=")) else { continue };
        if line.contains("requesting") {
            requested.insert(round, at);
        } else if let Some(sent) = requested.remove(round).filter(|sent| span.contains(sent)) {
            times.push(at.duration_since(sent).as_micros() as u32);
        }
    }
    times
}

fn compared(idle: Vec<u32>, busy: Vec<u32>) -> Value {
    let (idle, busy) = (tails(idle), tails(busy));
    let ratio = busy["p99_ms"].as_f64().zip(idle["p99_ms"].as_f64()).map(|(busy, idle)| busy / idle);
    json!({ "idle": idle, "during": busy, "p99_ratio": ratio })
}

/// The times of a decision that needs the other region's offer, and of the renewal of a lease there, while idle and while
/// that region fetches a file.
pub async fn latency(mib: u64, rtt_ms: u64) -> anyhow::Result<Value> {
    let every_ms = (rtt_ms / 2).max(50);
    let extra = format!("[log]\nlevel = 'info,lease_renewal=debug'\n[negotiation]\nlease_renew_ms = {every_ms}");
    let (ring, cli) = ring_at(rtt_ms, &extra).await?;
    write_input(ring.folder(), mib)?;
    let (client, document) = (ring.client(0)?, shell_task("decision", "true", &["r1"]));
    let mut lessee = shell_task("lessee", "sleep 3600", &["r1"]);
    lessee["max_runtime"] = json!("1h");
    client.post("/v1/tasks", lessee).await.map_err(|error| anyhow!("{error}"))?;
    let running = || client.get("/v1/tasks", vec![("state", Some("running".to_owned()))]);
    until(WAIT_TIMEOUT, || async { running().await.is_ok_and(|page| !items(&page).is_empty()) }).await?;
    let decide = async || {
        tokio::time::sleep(Duration::from_millis(10)).await;
        let began = Instant::now();
        client.post("/v1/plans", document.clone()).await.map_err(|error| anyhow!("{error}"))?;
        anyhow::Ok(began.elapsed().as_micros() as u32)
    };
    let (mut idle, mut busy, began) = (Vec::new(), Vec::new(), Instant::now());
    let (idle_since, mut staging) = (jiff::Timestamp::now(), None::<Range<jiff::Timestamp>>);
    while began.elapsed() < Duration::from_secs(15) {
        idle.push(decide().await?);
    }
    let idle_span = idle_since..jiff::Timestamp::now();
    let sample = async {
        loop {
            let counts = client.get("/v1/tasks", vec![("state", Some("staging".to_owned()))]).await;
            if items(&counts.map_err(|error| anyhow!("{error}"))?).is_empty() {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
            let since = staging.as_ref().map_or_else(jiff::Timestamp::now, |span| span.start);
            for _ in 0..5 {
                busy.push(decide().await?);
                staging = Some(since..jiff::Timestamp::now());
            }
        }
    };
    let transfer: anyhow::Result<Value> = tokio::select! {
        transfer = stage(&cli, &ring.nodes, ring.folder(), mib) => transfer,
        failed = sample => failed,
    };
    let (transfer, log) = (transfer?, std::fs::read_to_string(&ring.nodes[1].log)?);
    let staging = staging.context("the transfer ended before the first sample")?;
    Ok(json!({
        "rtt_ms": rtt_ms,
        "transfer": transfer,
        "decisions": compared(idle, busy),
        "renewals": compared(renewals(&log, &idle_span), renewals(&log, &staging)),
    }))
}
