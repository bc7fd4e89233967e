//! The network: a bridge in the soak's own namespace, with a veth to each node.
//!
//! Clients reach the nodes directly. Nodes dial each other through the lab's relay, which has one route for each ordered
//! pair and adds the latency. An nftables chain on the relay's ports drops packets.

use crate::ring::Network;
use anyhow::{Context as _, ensure};
use node_lab::relay::{LineSettings, Relay, Route};
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

/// The bridge's address, in the subnet of [`Network::address`].
const BRIDGE: &str = "10.74.81.254";
/// Round-trip time of a healthy link.
const RTT: Duration = Duration::from_millis(10);

/// The links between all nodes.
pub struct Links {
    relay: Relay,
    /// The dialling and the dialled node of each route.
    pairs: Vec<(usize, usize)>,
}

/// The relay's port at which `dialler` reaches `dialled`.
fn port(dialler: usize, dialled: usize) -> usize {
    8000 + dialler * 10 + dialled
}

fn shell(script: &str) -> anyhow::Result<String> {
    let output = Command::new("sh").args(["-ec", script]).output().context("starting sh")?;
    ensure!(output.status.success(), "`{script}`: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl Links {
    /// Creates the bridge, connects every node to it and starts the relay.
    pub async fn connect(network: &Network) -> anyhow::Result<Self> {
        let interfaces = shell("ip -oneline link show up")?;
        ensure!(interfaces.is_empty(), "this network namespace is in use:\n{interfaces}");
        shell(&format!("ip link add hub type bridge; ip address add {BRIDGE}/24 dev hub; ip link set hub up"))?;
        let (nodes, pid) = (0..network.nodes.len(), std::process::id());
        for at in nodes.clone() {
            network.run(at, &format!("ip link add name uplink type veth peer name node{at} netns {pid}"))?;
            network
                .run(at, &format!("ip address add {}/24 dev uplink && ip link set uplink up", Network::address(at)))?;
            shell(&format!("ip link set dev node{at} master hub up"))?;
        }
        let pairs = nodes.clone().flat_map(|from| nodes.clone().map(move |to| (from, to)));
        let pairs: Vec<(usize, usize)> = pairs.filter(|(from, to)| from != to).collect();
        let mut routes = Vec::new();
        for (from, to) in &pairs {
            let listen: SocketAddr = format!("{BRIDGE}:{}", port(*from, *to)).parse()?;
            let target = format!("{}:{}", Network::address(*to), Network::MESH_PORT).parse()?;
            routes.push(Route { listen, target, line: LineSettings { rtt: RTT, ..LineSettings::default() } });
        }
        // The relay has its own thread, or busy clients would delay the nodes' packets.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let relay = runtime.spawn(async move { Relay::start(&routes).await });
        std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
        Ok(Self { relay: relay.await??, pairs })
    }

    /// The `dial_map` line of node `at`.
    pub fn dial_map(&self, at: usize) -> String {
        let own = self.pairs.iter().filter(|(from, _)| *from == at);
        let entries: Vec<String> =
            own.map(|(_, to)| format!("r{to} = '/ip4/{BRIDGE}/udp/{}/quic-v1'", port(at, *to))).collect();
        format!("dial_map = {{ {} }}", entries.join(", "))
    }

    /// Sets the round-trip time of the links of node `at` to `rtt`, with jitter, for `duration`.
    pub async fn delay(&self, at: usize, rtt: Duration, duration: Duration) {
        let set = |line| {
            for (route, _) in self.pairs.iter().enumerate().filter(|(_, (from, to))| *from == at || *to == at) {
                self.relay.set_line(route, line);
            }
        };
        set(LineSettings { rtt, jitter: rtt / 4, loss_permille: 0 });
        tokio::time::sleep(duration).await;
        set(LineSettings { rtt: RTT, ..LineSettings::default() });
    }

    /// For `duration`, drops `percent` of the packets in each direction for which `affects(sender, receiver)` is true.
    /// Fails if no packet was dropped, because the fault then tested nothing.
    pub async fn drop_packets(
        &self,
        affects: impl Fn(usize, usize) -> bool,
        percent: u32,
        duration: Duration,
    ) -> anyhow::Result<()> {
        let directions = || self.pairs.iter().copied().filter(|(sender, receiver)| affects(*sender, *receiver));
        // Either node may have dialled: the sender's packets enter its own route, or leave the receiver's.
        let entering: Vec<String> = directions().map(|(from, to)| port(from, to).to_string()).collect();
        let leaving: Vec<String> = directions().map(|(from, to)| port(to, from).to_string()).collect();
        let (entering, leaving, below) = (entering.join(","), leaving.join(","), percent - 1);
        let action = format!("numgen random mod 100 <= {below} counter name dropped drop");
        shell(&format!(
            "nft 'table inet fault {{
                counter dropped {{ }}
                chain entering {{ type filter hook input priority 0; udp dport {{ {entering} }} {action}; }}
                chain leaving {{ type filter hook output priority 0; udp sport {{ {leaving} }} {action}; }}
            }}'"
        ))?;
        tokio::time::sleep(duration).await;
        let counter = shell("nft list counter inet fault dropped; nft delete table inet fault")?;
        ensure!(!counter.contains("packets 0 "), "no packet was dropped");
        Ok(())
    }
}
