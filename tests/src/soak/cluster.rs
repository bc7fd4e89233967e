//! The federation under test: each node has a network namespace, a tmpfs, a cgroup for its runs and an HTTPS API.

use super::isolation::remove_cgroup;
use super::links::Links;
use super::{EVENTUALLY, MEMBERS, eventually};
use crate::ring::{Disk, Network, RingOptions, kill_runs_below};
use anyhow::{Context as _, bail, ensure};
use node_cli::{Client, Target};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Index of the node that joins and leaves. It has no pool and no clients.
pub const GUEST: usize = MEMBERS;
/// Size of a disk while it is not full. A tmpfs takes only the memory that its files need.
pub const DISK_MIB: u32 = 2048;
const API_PORT: u16 = 7480;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The nodes and what they run on. Dropping it kills and removes everything.
pub struct Cluster {
    /// By node. Declared before `network`, whose folder can be removed only after they are unmounted.
    pub disks: Vec<Disk>,
    /// The members, and then the guest.
    pub network: Network,
    /// The links between the nodes.
    pub links: Links,
    /// By node, how often its machine was destroyed.
    pub wipes: [u64; GUEST + 1],
    cgroups: Vec<String>,
}

/// The names of the permanent members.
pub fn regions() -> Vec<String> {
    (0..MEMBERS).map(|at| format!("r{at}")).collect()
}

/// Where the nodes' APIs are. The addresses and the certificate stay the same across restarts.
pub struct Endpoints {
    certificate: PathBuf,
}

impl Endpoints {
    /// A client that presents `credential` to node `at`.
    pub fn client(&self, at: usize, credential: &str) -> anyhow::Result<Client> {
        let url = format!("https://{}:{API_PORT}", Network::address(at));
        let (key, ca_file) = (Some(credential.to_owned().into()), Some(self.certificate.clone()));
        Ok(Client::new(Target { url, key, ca_file, node: None }, REQUEST_TIMEOUT)?)
    }
}

impl Cluster {
    /// Forms the federation of the permanent members. Their logs go to the folder `logs`.
    pub async fn start(logs: &Path) -> anyhow::Result<Self> {
        let id: u32 = rand::random();
        let cgroups: Vec<String> = (0..=GUEST).map(|at| format!("causeway-soak-{id:08x}-r{at}")).collect();
        // Leases expire and tasks are adopted within the duration of a fault.
        let extra = format!(
            "[negotiation]\nlease_ttl_ms = 6000\nlease_renew_ms = 1500\nretry_ms_max = 2000\n\
             custody_orphan_after_ms = 4000\ncustody_return_after_ms = 2000\ncustodian_regions = {:?}\n\
             [billing]\ninterim_every_s = 2\n",
            regions()
        );
        let options = RingOptions {
            nodes: GUEST + 1,
            disk_mib: Some(DISK_MIB),
            extra,
            each: cgroups.iter().map(|name| format!("[adapters.local]\ncgroup = '{name}'")).collect(),
            pools: (0..=GUEST).map(|at| (at == GUEST).then(String::new)).collect(),
            ..RingOptions::production()
        };
        let network = Network::new(&options).await?;
        let links = Links::connect(&network).await?;
        let mut cluster = Self { disks: Vec::new(), network, links, wipes: Default::default(), cgroups };

        let tls = rcgen::generate_simple_self_signed((0..=GUEST).map(Network::address).collect::<Vec<_>>())?;
        let (certificate, key) = (cluster.endpoints().certificate, cluster.network.folder().join("tls.key"));
        std::fs::write(&certificate, tls.cert.pem())?;
        std::fs::write(&key, tls.signing_key.serialize_pem())?;
        for (at, node) in cluster.network.nodes.iter_mut().enumerate() {
            let address = Network::address(at);
            let http = format!("listen = '{address}:{API_PORT}'\ntls_cert = {certificate:?}\ntls_key = {key:?}");
            let config = std::fs::read_to_string(&node.config)?.replace(r#"listen = "127.0.0.1:0""#, &http);
            std::fs::write(&node.config, config.replace("[mesh]", &format!("[mesh]\n{}", cluster.links.dial_map(at))))?;
            node.log = logs.join(&node.region).with_extension("log");
            cluster.disks.push(Disk::mount(&node.data_dir, DISK_MIB)?);
        }
        cluster.network.found().await?;
        for at in 1..MEMBERS {
            cluster.network.join(at, 0).await?;
        }
        cluster.all_ready().await?;
        Ok(cluster)
    }

    /// Where clients reach the nodes.
    pub fn endpoints(&self) -> Endpoints {
        Endpoints { certificate: self.network.folder().join("tls.pem") }
    }

    /// A client with the API key of node `at`, which must be running.
    pub fn admin(&self, at: usize) -> anyhow::Result<Client> {
        self.network.nodes[at].client(REQUEST_TIMEOUT)
    }

    /// Waits until every member is ready. Fails at once if one has exited.
    pub async fn all_ready(&mut self) -> anyhow::Result<()> {
        for at in 0..MEMBERS {
            self.ready(at).await?;
        }
        Ok(())
    }

    /// Waits until node `at` is ready. Fails at once if it has exited.
    pub async fn ready(&mut self, at: usize) -> anyhow::Result<()> {
        let begin = Instant::now();
        loop {
            let node = &mut self.network.nodes[at];
            if let Some(status) = node.ended()? {
                bail!("r{at} has exited ({status}):\n{}", node.last_words());
            }
            let state = async { anyhow::Ok(self.admin(at)?.readiness().await?) }.await;
            if state.as_ref().is_ok_and(|state| state["ready"] == true) {
                return Ok(());
            }
            ensure!(begin.elapsed() < EVENTUALLY, "r{at} is not ready after {EVENTUALLY:?}: {state:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// The member that leads the registry.
    pub async fn leader(&self) -> anyhow::Result<usize> {
        eventually(async || {
            let status = self.admin(0)?.get("/v1/registry", vec![]).await?;
            let leader = regions().iter().position(|region| status["leader_region"] == *region);
            leader.with_context(|| format!("the registry has no leader: {status}"))
        })
        .await
    }

    /// Destroys the machine of node `at`: its process, its runs and its disk. It gets an empty disk.
    pub fn wipe(&mut self, at: usize) -> anyhow::Result<()> {
        self.kill_machine(at);
        self.wipes[at] += 1;
        drop(self.disks.remove(at));
        self.disks.insert(at, Disk::mount(&self.network.nodes[at].data_dir, DISK_MIB)?);
        Ok(())
    }

    /// Kills the nodes and copies their data folders into `folder`.
    pub fn save_data(mut self, folder: &Path) -> anyhow::Result<()> {
        (0..=GUEST).for_each(|at| self.kill_machine(at));
        let mut copy = std::process::Command::new("cp");
        copy.args(["--archive", "--sparse=always"]).arg(self.network.folder()).arg(folder);
        ensure!(copy.status()?.success(), "cannot copy the nodes' data to {}", folder.display());
        Ok(())
    }

    fn kill_machine(&mut self, at: usize) {
        let _ = self.network.nodes[at].kill();
        kill_runs_below(&self.network.nodes[at].data_dir);
        remove_cgroup(&self.cgroups[at]);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..=GUEST).for_each(|at| self.kill_machine(at));
    }
}
