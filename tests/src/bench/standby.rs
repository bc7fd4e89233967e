//! What a standby node costs in submissions per second, and how long a takeover and a planned switch take.

use super::compare;
use super::http::{Load, drive, request};
use super::resolve::api_endpoint;
use crate::ports::Port;
use crate::ring::{Ring, RingOptions, WAIT_TIMEOUT, binary, until};
use crate::standby::{Api, join, protected, task};
use anyhow::{Context as _, ensure};
use node_lab::process::NodeProcess;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const CONNECTIONS: usize = 64;
/// Where the two nodes of the first region are in the ring.
const PAIR: [usize; 2] = [0, 3];

/// Three regions, of which the first has a second node that has not joined.
struct Federation {
    ring: Ring,
    apis: [Api; 2],
    _ports: [Port; 3],
}

impl Federation {
    async fn start() -> anyhow::Result<Self> {
        let ports = [Port::take()?, Port::take()?, Port::take()?];
        let link = |port: &Port| format!("[standby]\nlisten = '127.0.0.1:{}'\n", port.number);
        let extra = "[rate_limits]\naddress_per_second = 1000000\n".to_owned();
        let each = vec![link(&ports[0])];
        let options = RingOptions { backend: "fake", servers: 64, extra, each, ..RingOptions::production() };
        let mut ring = Ring::start(options).await?;
        let (first, dir) = (&ring.nodes[0], ring.folder().join("standby"));
        let text = std::fs::read_to_string(&first.config)?;
        let mesh = text.lines().find(|line| line.starts_with("listen = [")).context("no mesh.listen")?;
        let text = text
            .replace(mesh, &format!("listen = ['/ip4/127.0.0.1/udp/{}/quic-v1']", ports[2].number))
            .replace(&link(&ports[0]), &link(&ports[1]))
            .replace(&first.data_dir.display().to_string(), &dir.display().to_string());
        let config = dir.with_extension("toml");
        std::fs::write(&config, text)?;
        let second = NodeProcess::new(&binary("causeway")?, "standby", &dir, &config);
        let apis = [Api::new(first, None)?, Api::new(&second, None)?];
        ring.nodes.push(second);
        Ok(Self { ring, apis, _ports: ports })
    }

    /// Joins the other node as the standby of node `active` of the pair.
    async fn add_standby(&mut self, active: usize) -> anyhow::Result<()> {
        let [active, new] = self.ring.nodes.get_disjoint_mut([PAIR[active], PAIR[1 - active]])?;
        join(active, new).await?;
        protected(&self.apis).await.map(drop)
    }

    async fn submissions_per_second(&self, count: u64) -> anyhow::Result<f64> {
        let ((address, key), body) = (api_endpoint(&self.ring, 0)?, task(&[]).to_string());
        let make = move |connection: usize, sent: u64| {
            let number = sent * CONNECTIONS as u64 + connection as u64;
            let idempotency = format!("standby-{number}");
            (number < count).then(|| request("POST", "/v1/tasks", &key, &[("idempotency-key", &idempotency)], &body))
        };
        let load = Load { connections: CONNECTIONS, time: Duration::from_secs(600), rate: None };
        let submitted = drive(address, load, make).await?;
        ensure!(submitted.errors == 0, "{} submissions failed: {:?}", submitted.errors, submitted.example);
        Ok(submitted.per_second())
    }

    /// The seconds from `begin` until node `at` of the pair has acknowledged a submission.
    async fn serves_after(&self, at: usize, begin: Instant) -> anyhow::Result<f64> {
        let (api, document) = (&self.apis[at], task(&[]));
        let serves = until(WAIT_TIMEOUT, || async { api.post("/v1/tasks", &document).await.is_ok() }).await;
        serves.with_context(|| self.ring.nodes[PAIR[at]].last_words())?;
        Ok(begin.elapsed().as_secs_f64())
    }
}

/// Measures `rounds` pairs of bursts of `count` submissions, each in a new federation. Then measures as many planned
/// switches and takeovers, in a region that holds `count` tasks.
pub async fn run(count: u64, rounds: usize) -> anyhow::Result<Value> {
    let mut rates = vec![[0.0; 2]; rounds];
    for (round, side) in (0..rounds).flat_map(|round| [(round, round % 2), (round, 1 - round % 2)]) {
        let mut federation = Federation::start().await?;
        if side == 1 {
            federation.add_standby(0).await?;
        }
        rates[round][side] = federation.submissions_per_second(count).await?;
        let status = federation.apis[0].status().await;
        ensure!(side == 0 || status["in_sync"] == true, "the standby fell out of sync under the load: {status}");
    }

    let mut federation = Federation::start().await?;
    federation.submissions_per_second(count).await?;
    federation.add_standby(0).await?;
    let (mut switches, mut takeovers) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let standby = 1 - protected(&federation.apis).await?;
        let begin = Instant::now();
        let (promoted, seconds) =
            tokio::join!(federation.apis[standby].promote(), federation.serves_after(standby, begin));
        promoted?;
        switches.push(seconds?);
    }
    for _ in 0..rounds {
        let active = protected(&federation.apis).await?;
        let last = federation.apis[active].post("/v1/tasks", &task(&[])).await?;
        let (begin, node) = (Instant::now(), &mut federation.ring.nodes[PAIR[active]]);
        node.kill()?;
        std::fs::remove_dir_all(&node.data_dir)?;
        takeovers.push(federation.serves_after(1 - active, begin).await?);
        let path = format!("/v1/tasks/{}", last["id"].as_str().context("no task id")?);
        federation.apis[1 - active].get(&path).await.context("the last task before the kill")?;
        federation.add_standby(1 - active).await?;
    }
    Ok(json!({
        "tasks": count,
        "rounds": rounds,
        "submissions": compare(&rates, ["alone_per_second", "with_standby_per_second"]),
        "planned_switch_s": switches,
        "takeover_s": takeovers,
    }))
}
