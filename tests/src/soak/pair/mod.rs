//! The soak test of a region with a standby node: three regions, and seeded faults at both nodes of the first.

mod writes;

use self::writes::Writes;
use super::Options;
use super::links::Links;
use crate::ring::{Network, RingOptions, WAIT_TIMEOUT, until};
use crate::standby::{Api, join, protected};
use anyhow::{Context as _, bail, ensure};
use nix::sys::signal::{Signal, kill};
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Where the two nodes are in the network. The other regions lie between them.
const PAIR: [usize; 2] = [0, 3];
/// Concurrent clients of each node.
const CLIENTS: u32 = 2;

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    /// The node is killed and loses its disk. A new one joins.
    Destroy,
    Stop,
    Pause,
    /// The node reaches no other node. Clients still reach it.
    Isolate,
    CutLink,
    KillBoth,
    Switch,
}

/// Each fault, and whether it hits the active node.
const FAULTS: [(Fault, bool); 13] = [
    (Fault::Kill, true),
    (Fault::Kill, false),
    (Fault::Destroy, true),
    (Fault::Destroy, false),
    (Fault::Stop, true),
    (Fault::Stop, false),
    (Fault::Pause, true),
    (Fault::Pause, false),
    (Fault::Isolate, true),
    (Fault::Isolate, false),
    (Fault::CutLink, true),
    (Fault::KillBoth, true),
    (Fault::Switch, false),
];

struct Region {
    network: Network,
    apis: [Api; 2],
    _links: Links,
}

/// Runs the test inside [`super::isolation::enter`], and returns whether all checks passed.
pub async fn run(options: &Options) -> anyhow::Result<bool> {
    adapter_dial::tls::install_provider();
    let mut region = Region::start(options).await.context("starting the federation")?;
    let writes = Arc::new(Writes::default());
    let mut clients = tokio::task::JoinSet::new();
    let pause = Duration::from_secs(1) * CLIENTS / options.rate;
    for (at, api) in region.apis.iter().enumerate() {
        for _ in 0..CLIENTS {
            clients.spawn(Arc::clone(&writes).run(at, api.clone(), pause));
        }
    }
    let mut checked = region.inject_faults(options, &writes).await;
    clients.shutdown().await;
    if checked.is_ok() {
        checked = region.verify(&writes).await;
    }
    if let Err(error) = &checked {
        println!("FAILED: {error:#}");
    }
    Ok(checked.is_ok())
}

impl Region {
    async fn start(options: &Options) -> anyhow::Result<Self> {
        let ring = RingOptions { nodes: 4, backend: "fake", servers: 64, ..RingOptions::production() };
        let mut network = Network::new(&ring).await?;
        let links = Links::connect(&network).await?;
        let tls = rcgen::generate_simple_self_signed(PAIR.map(Network::address).to_vec())?;
        let (certificate, key) = (network.folder().join("tls.pem"), network.folder().join("tls.key"));
        std::fs::write(&certificate, tls.cert.pem())?;
        std::fs::write(&key, tls.signing_key.serialize_pem())?;
        let template = std::fs::read_to_string(&network.nodes[0].config)?;
        for at in PAIR {
            let (address, node) = (Network::address(at), &network.nodes[at]);
            let http = format!("listen = '{address}:7480'\ntls_cert = {certificate:?}\ntls_key = {key:?}");
            let text = template
                .replace(&format!("/{}/", Network::address(0)), &format!("/{address}/"))
                .replace(&network.nodes[0].data_dir.display().to_string(), &node.data_dir.display().to_string())
                .replace(r#"listen = "127.0.0.1:0""#, &http);
            std::fs::write(&node.config, format!("[standby]\nlisten = '{address}:7483'\n{text}"))?;
        }
        for node in &mut network.nodes {
            node.log = options.folder.join("logs").join(&node.region).with_extension("log");
        }
        network.found().await?;
        network.join(1, 0).await?;
        network.join(2, 0).await?;
        let api = |at: usize| Api::new(&network.nodes[at], Some(tls.cert.pem().as_str()));
        let apis = [api(PAIR[0])?, api(PAIR[1])?];
        let mut region = Self { network, apis, _links: links };
        region.add_standby(0).await?;
        Ok(region)
    }

    async fn add_standby(&mut self, active: usize) -> anyhow::Result<()> {
        let [active, new] = self.network.nodes.get_disjoint_mut([PAIR[active], PAIR[1 - active]])?;
        join(active, new).await
    }

    async fn inject_faults(&mut self, options: &Options, writes: &Writes) -> anyhow::Result<()> {
        let (begin, mut random) = (Instant::now(), ChaCha8Rng::seed_from_u64(options.seed));
        let (mut due, mut active) = (Vec::new(), protected(&self.apis).await?);
        while begin.elapsed() < options.duration {
            if due.is_empty() {
                due = FAULTS.to_vec();
                due.shuffle(&mut random);
            }
            let (fault, hits_active) = due.remove(0);
            let (victim, role) = if hits_active { (active, "active node") } else { (1 - active, "standby") };
            sleep(Duration::from_millis(random.random_range(1_000..3_000))).await;
            // Around the timeouts of both nodes.
            let duration = Duration::from_millis(random.random_range(2_000..10_000));
            let what = format!("{fault:?} at the {role} (r{}) for {duration:.1?}", PAIR[victim]);
            println!("{:>5} s  {what}", begin.elapsed().as_secs());
            self.inject(fault, victim, duration).await.with_context(|| what.clone())?;
            // A takeover or a resynchronisation may still follow from the fault's last moment.
            sleep(Duration::from_secs(1)).await;
            active = protected(&self.apis).await.with_context(|| format!("after {what}"))?;
            writes.check_one_active()?;
            writes.check_new(&self.apis[active]).await.with_context(|| format!("after {what}"))?;
        }
        Ok(())
    }

    async fn inject(&mut self, fault: Fault, victim: usize, duration: Duration) -> anyhow::Result<()> {
        let (at, other) = (PAIR[victim], PAIR[1 - victim]);
        let nodes = &mut self.network.nodes;
        match fault {
            Fault::Kill => nodes[at].kill()?,
            Fault::Stop => nodes[at].stop().await?,
            Fault::KillBoth => {
                nodes[at].kill()?;
                nodes[other].kill()?;
                nodes[other].start()?;
            }
            Fault::Destroy => {
                nodes[at].kill()?;
                std::fs::remove_dir_all(&nodes[at].data_dir)?;
                sleep(duration).await;
                return self.add_standby(1 - victim).await;
            }
            Fault::Pause => {
                let pid = nix::unistd::Pid::from_raw(nodes[at].pid().context("the node is not running")?.try_into()?);
                kill(pid, Signal::SIGSTOP)?;
                sleep(duration).await;
                return Ok(kill(pid, Signal::SIGCONT)?);
            }
            Fault::Isolate => return self.cut(at, &[other, 1, 2], duration).await,
            Fault::CutLink => return self.cut(at, &[other], duration).await,
            Fault::Switch => {
                let api = &self.apis[victim];
                api.promote().await?;
                return until(WAIT_TIMEOUT, || async { api.status().await["role"] == "active" }).await;
            }
        }
        sleep(duration).await;
        nodes[at].start()
    }

    /// For `duration`, drops all packets between node `at` and `others`.
    async fn cut(&self, at: usize, others: &[usize], duration: Duration) -> anyhow::Result<()> {
        let mut ends: Vec<(usize, Vec<usize>)> = others.iter().map(|other| (*other, vec![at])).collect();
        ends.push((at, others.to_vec()));
        for (node, senders) in &ends {
            let senders = senders.iter().copied().map(Network::address).collect::<Vec<_>>().join(",");
            let rule = format!("type filter hook input priority 0; ip saddr {{ {senders} }} counter drop;");
            self.network.run(*node, &format!("nft 'table inet fault {{ chain entering {{ {rule} }}; }}'"))?;
        }
        sleep(duration).await;
        let mut has_dropped = false;
        for (node, _) in &ends {
            let listed = self.network.run(*node, "nft list table inet fault && nft delete table inet fault")?;
            has_dropped |= !listed.contains("packets 0 ");
        }
        ensure!(has_dropped, "no packet was dropped");
        Ok(())
    }

    async fn verify(&self, writes: &Writes) -> anyhow::Result<()> {
        writes.check_one_active()?;
        let summary = writes.check_all(&self.apis[protected(&self.apis).await?]).await?;
        for node in &self.network.nodes {
            let log = String::from_utf8_lossy(&std::fs::read(&node.log)?).into_owned();
            if let Some(line) = log.lines().find(|line| line.contains("panicked") || line.contains("equivocation")) {
                bail!("{}: {line}", node.region);
            }
        }
        println!("{summary}");
        Ok(())
    }
}
