//! A test federation of real nodes, each with its own directory, keys and ports, formed with the operators' commands.
//!
//! Tests wait for conditions with [`Ring::wait_for`] and its relatives, never for a fixed time. If a test fails, the
//! directory with the nodes' logs is kept and its path is printed.

mod files;
mod namespaces;
mod options;
mod programs;
mod sharing;
mod tasks;
pub mod timers;
mod wait;

pub use self::files::{Disk, files_below, holds};
pub use self::namespaces::Network;
pub use self::options::{RingOptions, enterprise, identifier, identifier_of};
pub(crate) use self::programs::with_descendants;
pub use self::programs::{binary, causeway, command, kill_runs_below, processes_below};
pub use self::sharing::run_cases;
pub use self::tasks::{ended, history, input, output, shell_task, submit, task_key};
pub use self::wait::{WAIT_TIMEOUT, Wait, contains, has, poll_promptly, until};

use self::options::{MeshPlace, config_text, detours};
use crate::ports::Port;
use anyhow::anyhow;
use futures::future::BoxFuture;
use node_cli::Client;
use node_lab::process::NodeProcess;
use node_lab::relay::Relay;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

/// A test federation. Dropping it kills its nodes.
#[derive(Debug)]
pub struct Ring {
    /// The nodes, in join order.
    pub nodes: Vec<NodeProcess>,
    disks: Vec<Disk>,
    folder: Option<TempDir>,
    _relay: Option<Relay>,
    _ports: Vec<Port>,
    _turn: Option<tokio::sync::SemaphorePermit<'static>>,
}

/// Limits concurrent federations in this process. More would make timeouts flaky.
static TURNS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(2);

impl Ring {
    /// Starts a federation and waits until it is ready.
    ///
    /// # Errors
    /// Fails if a node does not start or join. The error includes the tail of its log.
    pub fn start(options: RingOptions) -> BoxFuture<'static, anyhow::Result<Self>> {
        Self::launch(options, false)
    }

    /// Like [`Self::start`], with dictionary release 1, on which earlier versions founded a federation.
    pub fn start_on_first_dictionary(options: RingOptions) -> BoxFuture<'static, anyhow::Result<Self>> {
        Self::launch(options, true)
    }

    fn launch(options: RingOptions, keeps_first_dictionary: bool) -> BoxFuture<'static, anyhow::Result<Self>> {
        Box::pin(async move {
            // Two rustls crypto providers are linked. Another test may have installed one already.
            adapter_dial::tls::install_provider();
            let folder = tempfile::Builder::new().prefix("causeway-ring-").tempdir()?;
            let turn = TURNS.acquire().await?;
            // Runs with their own user IDs must be able to traverse the directory.
            std::fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o711))?;
            let binary = binary(options.program)?;
            let ports = (0..options.nodes).map(|_| Port::take()).collect::<anyhow::Result<Vec<_>>>()?;
            let (relay, detours) = detours(&ports, &options).await?;
            let mut ring = Self {
                nodes: Vec::new(),
                disks: Vec::new(),
                folder: None,
                _relay: relay,
                _ports: Vec::new(),
                _turn: Some(turn),
            };
            for at in 0..options.nodes {
                let name = format!("r{at}");
                let dir = folder.path().join(&name);
                let config = dir.with_extension("toml");
                let mesh = MeshPlace { port: ports[at].number, dial_map: &detours[at] };
                std::fs::write(&config, config_text(at, &dir, &options, &mesh))?;
                if let Some(mib) = options.disk_mib {
                    ring.disks.push(Disk::mount(&dir, mib)?);
                }
                ring.nodes.push(NodeProcess::new(&binary, &name, &dir, &config));
            }
            ring.folder = Some(folder);
            ring._ports = ports;
            node_lab::found(&ring.nodes[0], &enterprise(0))?;
            if keeps_first_dictionary {
                std::fs::remove_file(ring.nodes[0].data_dir.join("upgrade-dictionary"))?;
            }
            ring.nodes[0].start()?;
            ring.ready(0).await?;
            for at in 1..ring.nodes.len() {
                ring.join(at, 0).await?;
            }
            ring.all_see_all().await?;
            Ok(ring)
        })
    }

    /// Writes the config of one more node, without simulated latency, and returns its index. The node has not joined.
    pub fn add_node(&mut self, options: &RingOptions) -> anyhow::Result<usize> {
        let (at, port) = (self.nodes.len(), Port::take()?);
        let name = format!("r{at}");
        let dir = self.folder().join(&name);
        let config = dir.with_extension("toml");
        std::fs::write(&config, config_text(at, &dir, options, &MeshPlace { port: port.number, dial_map: "" }))?;
        self.nodes.push(NodeProcess::new(&binary(options.program)?, &name, &dir, &config));
        self._ports.push(port);
        Ok(at)
    }

    /// Joins node `at` with an invitation from node `by`, starts it and waits until it is ready.
    pub fn join(&mut self, at: usize, by: usize) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            self.admit(at, by).await?;
            self.ready(at).await
        })
    }

    /// Like [`Self::join`], but does not wait for the node.
    pub fn admit(&mut self, at: usize, by: usize) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            let shell = node_lab::process::Shell::new(&binary("causeway")?, &self.nodes[by].data_dir);
            let spec = node_lab::ring::RegionSpec {
                name: format!("r{at}").parse()?,
                title: String::new(),
                config: self.nodes[at].config.clone(),
                enterprise: enterprise(at),
                latitude: 0.0,
                longitude: 0.0,
            };
            node_lab::join(&shell, &self.nodes[at], &spec).await?;
            self.nodes[at].start()
        })
    }

    /// Waits until a node reports ready. Fails on timeout or if the node exits.
    pub fn ready(&mut self, at: usize) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            let client = self.nodes[at].wait_up(WAIT_TIMEOUT).await?;

            let mut wait = self.wait_at(at, "readiness");
            loop {
                let state = client.readiness().await.unwrap_or_default();
                if state["ready"] == true {
                    return Ok(());
                }
                wait.pause(&state.to_string()).await?;
            }
        })
    }

    /// Waits until every node is connected to every other and knows its pools.
    pub fn all_see_all(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            let wanted = self.nodes.len();
            for at in 0..wanted {
                let client = self.client(at)?;
                let mut wait = self.wait_at(at, "all members and their pools");
                loop {
                    // The default page size is 50.
                    let members = client.get("/v1/members?limit=1000", vec![]).await.unwrap_or_default();
                    let pools = client.get("/v1/pools?limit=1000", vec![]).await.unwrap_or_default();

                    let near =
                        items(&members).iter().filter(|m| m["connection"] != "away" && m["state"] == "active").count();
                    let current = items(&pools).iter().filter(|pool| pool["stale"] != true).count();
                    if near >= wanted && current >= wanted {
                        break;
                    }
                    wait.pause(&format!("{near} members and {current} pools of {wanted}")).await?;
                }
            }
            Ok(())
        })
    }

    /// An API client for node `at`, which must be running.
    pub fn client(&self, at: usize) -> anyhow::Result<Client> {
        self.nodes[at].client(WAIT_TIMEOUT)
    }

    /// The response of node `at` to `GET path`.
    pub async fn get(&self, at: usize, path: &str) -> anyhow::Result<Value> {
        self.client(at)?.get(path, vec![]).await.map_err(|error| anyhow!("{error}"))
    }

    /// Begins a wait that needs only node `at`.
    pub(crate) fn wait_at(&self, at: usize, what: &str) -> Wait<'_> {
        Wait::new(&format!("{what} at r{at}"), &self.nodes[at..=at])
    }

    /// Stores a secret in a node's vault through the CLI.
    pub fn put_secret(&self, at: usize, name: &str, secret: &[u8]) -> anyhow::Result<()> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, secret)?;
        let mut put = command(&self.nodes[at].data_dir, &["vault", "put", name, "--trim", "--file"])?;
        let stored = put.arg(file.path()).output()?;
        anyhow::ensure!(stored.status.success(), "{name}: {}", String::from_utf8_lossy(&stored.stderr));
        Ok(())
    }

    /// Kills a node with SIGKILL, restarts it and waits until it is ready and has reconnected to its running peers.
    pub fn kill_and_restart(&mut self, at: usize) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            self.nodes[at].kill()?;
            self.nodes[at].start()?;
            self.ready(at).await?;
            self.reconnected(at).await
        })
    }

    /// Waits until every active member whose node runs has responded to node `at` since it started. [`Self::ready`]
    /// does not imply this, because a restarted node remembers the registry's leader.
    pub fn reconnected(&self, at: usize) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            let node = &self.nodes[at];
            let running = self.nodes.iter().filter(|peer| peer.region != node.region && peer.pid().is_some());
            let peers: Vec<String> = running.map(|peer| format!("/v1/members/{}", peer.region)).collect();

            for path in peers {
                let mut wait = self.wait_at(at, &format!("a connection in {path}"));
                loop {
                    let member = self.get(at, &path).await.unwrap_or_default();

                    // A measured round trip shows that the peer has kept the new connection.
                    let has_responded = member["connection"] == "connected" && member["rtt_ms"].is_number();
                    let is_inactive = member["state"].as_str().is_some_and(|state| state != "active");
                    if has_responded || is_inactive {
                        break;
                    }
                    wait.pause(&member.to_string()).await?;
                }
            }
            Ok(())
        })
    }

    /// Waits until a running node reports a running registry leader, and returns the leader's index.
    pub fn leader(&self) -> BoxFuture<'_, anyhow::Result<usize>> {
        Box::pin(async move {
            let mut wait = Wait::new("a leader of the registry", &[]);
            loop {
                for node in self.nodes.iter().filter(|node| node.pid().is_some()) {
                    let Ok(client) = node.client(Duration::from_secs(2)) else { continue };
                    let status = client.get("/v1/registry", vec![]).await.unwrap_or_default();
                    let leader = status["leader_region"].as_str().unwrap_or_default();
                    let found = self.nodes.iter().position(|node| node.region == leader && node.pid().is_some());
                    if let Some(at) = found {
                        return Ok(at);
                    }
                }
                wait.pause("none that runs").await?;
            }
        })
    }

    /// The directory with all nodes' configs, logs and data.
    pub fn folder(&self) -> &Path {
        self.folder.as_ref().expect("kept until dropped").path()
    }

    /// Prevents the directory from being deleted and returns its path.
    pub fn keep(&mut self) -> PathBuf {
        let path = self.folder().to_owned();
        if let Some(folder) = self.folder.take() {
            let kept = folder.keep();
            self.folder = tempfile::tempdir().ok();
            return kept;
        }
        path
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            let _ = node.kill();
        }
        if let Some(folder) = &self.folder {
            kill_runs_below(folder.path());
        }
        self.disks.clear();
        if std::thread::panicking()
            && let Some(folder) = self.folder.take()
        {
            eprintln!("the nodes' logs and disks are kept in {}", folder.keep().display());
        }
    }
}

/// The items of a paged response.
pub fn items(page: &Value) -> Vec<Value> {
    page["items"].as_array().cloned().unwrap_or_default()
}
