//! Real nodes in network namespaces of their own, connected only by the veth links that a test adds. Requires root,
//! `ip`, `unshare` and `nsenter`.

use super::options::{MeshPlace, config_text};
use super::{RingOptions, TURNS, Wait, binary, enterprise, kill_runs_below};
use crate::internet::Wire;
use anyhow::{Context as _, ensure};
use node_lab::process::{NodeProcess, Shell};
use serde_json::Value;
use std::io::{BufRead as _, BufReader};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// Nodes in separate network namespaces. Dropping it kills the nodes and removes the namespaces.
pub struct Network {
    /// The nodes. None is started at first.
    pub nodes: Vec<NodeProcess>,
    /// Per node, a process that keeps its namespace alive until its stdin closes.
    holders: Vec<Child>,
    folder: TempDir,
    _turn: tokio::sync::SemaphorePermit<'static>,
}

impl Network {
    /// The port of every node's mesh.
    pub const MESH_PORT: u16 = 7481;

    /// The IP address of node `at`.
    pub fn address(at: usize) -> String {
        format!("10.74.81.{}", at + 1)
    }

    /// Creates the namespaces and the nodes' configs, without any link.
    pub async fn new(options: &RingOptions) -> anyhow::Result<Self> {
        let _turn = TURNS.acquire().await?;
        let folder = tempfile::Builder::new().prefix("causeway-network-").tempdir()?;
        std::fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o711))?;
        let mut network = Self { nodes: Vec::new(), holders: Vec::new(), folder, _turn };
        for at in 0..options.nodes {
            let mut holder = Command::new("unshare");
            holder.args(["--net", "sh", "-c", "echo ready; exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut holder = holder.spawn().context("starting unshare")?;
            let (mut line, pid) = (String::new(), holder.id());
            BufReader::new(holder.stdout.take().context("piped")?).read_line(&mut line)?;
            network.holders.push(holder);
            ensure!(line == "ready\n", "cannot create a network namespace: this test must run as root");
            network.run(at, &format!("ip link set lo up && ip address add {}/32 dev lo", Self::address(at)))?;

            // A child writes the launcher: a file that any thread of this process has open cannot be executed.
            let program = binary(options.program)?;
            let script = format!("#!/bin/sh\nexec nsenter --target {pid} --net '{}' \"$@\"", program.display());
            let mut write = Command::new("sh");
            write.args(["-c", r#"printf '%s\n' "$1" > "$0" && chmod +x "$0""#]).arg(network.launcher(at)).arg(script);
            ensure!(write.status()?.success(), "cannot write the launcher");

            let (name, dir) = (format!("r{at}"), network.folder().join(format!("r{at}")));
            let mut text = config_text(at, &dir, options, &MeshPlace { port: Self::MESH_PORT, dial_map: "" });
            // Runs share their node's namespace, as they do in a federation on loopback.
            super::timers::add_to(&mut text, &[("adapters.local.prefer_outbound", false)]);

            let config = dir.with_extension("toml");
            std::fs::write(&config, text.replace("/ip4/127.0.0.1/", &format!("/ip4/{}/", Self::address(at))))?;
            network.nodes.push(NodeProcess::new(&network.launcher(at), &name, &dir, &config));
        }
        Ok(network)
    }

    /// The directory with all nodes' configs, logs and data.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// A script that runs `causeway` in the namespace of node `at`.
    pub fn launcher(&self, at: usize) -> PathBuf {
        self.folder().join(format!("causeway-r{at}"))
    }

    /// Runs a shell command in the namespace of node `at` and returns its output.
    pub fn run(&self, at: usize, script: &str) -> anyhow::Result<String> {
        let pid = self.holders[at].id().to_string();
        let output = Command::new("nsenter").args(["--target", &pid, "--net", "sh", "-c", script]).output()?;
        ensure!(output.status.success(), "`{script}`: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Connects two nodes. In each namespace, the device is named after the other node, as in `to1`.
    pub fn link(&self, one: usize, other: usize) -> anyhow::Result<()> {
        let pid = self.holders[other].id();
        self.run(one, &format!("ip link add name to{other} type veth peer name to{one} netns {pid}"))?;
        self.bring_up(one, other)
    }

    /// Like [`Self::link`], with a round-trip time, and random loss in each direction. The link lasts as long as the
    /// returned wire. Needs `nft`.
    pub fn long_link(&self, one: usize, other: usize, rtt_ms: u64, loss_per_million: u64) -> anyhow::Result<Wire> {
        let wire = Wire::new(Duration::from_millis(rtt_ms));
        for (from, to) in [(one, other), (other, one)] {
            let namespace = PathBuf::from(format!("/proc/{}/ns/net", self.holders[from].id()));
            let address: Ipv4Addr = Self::address(from).parse()?;
            wire.attach(&namespace, &format!("to{to}"), vec![address.octets().to_vec()])?;

            let loss = format!("iifname to{to} numgen random mod 1000000 < {loss_per_million} drop");
            let table = format!("table inet to{to} {{ chain loss {{ type filter hook input priority 0; {loss}; }}; }}");
            self.run(from, &format!("ip link set to{to} txqueuelen 5000 && nft '{table}'"))?;
        }

        self.bring_up(one, other)?;
        Ok(wire)
    }

    fn bring_up(&self, one: usize, other: usize) -> anyhow::Result<()> {
        for (from, to) in [(one, other), (other, one)] {
            let (local, peer) = (Self::address(from), Self::address(to));
            self.run(from, &format!("ip address add {local} peer {peer} dev to{to} && ip link set dev to{to} up"))?;
        }
        Ok(())
    }

    /// Removes the link between two nodes.
    pub fn unlink(&self, one: usize, other: usize) -> anyhow::Result<()> {
        self.run(one, &format!("ip link delete dev to{other}")).map(drop)
    }

    /// The CLI of node `at`. Its API is reachable only inside its namespace.
    pub fn cli(&self, at: usize) -> Shell {
        Shell::new(&self.launcher(at), &self.nodes[at].data_dir)
    }

    /// Founds the federation at node 0 and starts that node.
    pub async fn found(&mut self) -> anyhow::Result<()> {
        node_lab::found(&self.nodes[0], &enterprise(0))?;
        self.start(0).await
    }

    /// Joins node `at` with an invitation from node `by`, and starts it.
    pub async fn join(&mut self, at: usize, by: usize) -> anyhow::Result<()> {
        let invite = ["member", "invite", "--for", &self.nodes[at].region, "--enterprise", &enterprise(at)];
        let invitation = self.cli(by).json(&invite).await?;
        let token = invitation["token"].as_str().context("no token")?;
        self.nodes[at].run(&["member", "join", token, "--config", &self.nodes[at].config.display().to_string()])?;
        self.start(at).await
    }

    async fn start(&mut self, at: usize) -> anyhow::Result<()> {
        self.nodes[at].start()?;
        self.wait_for_member(at, at, |own| own["connection"] == "self").await
    }

    /// Waits until the JSON output of a command at node `at` satisfies `condition`.
    pub async fn wait_for(
        &self,
        at: usize,
        command: &[&str],
        condition: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<()> {
        let cli = self.cli(at);
        let mut wait = Wait::new(&format!("{command:?} at r{at}"), &self.nodes[at..=at]);
        loop {
            let seen = match cli.json(command).await {
                Ok(value) if condition(&value) => return Ok(()),
                Ok(value) => value.to_string(),
                Err(error) => error.to_string(),
            };
            wait.pause(&seen).await?;
        }
    }

    /// Waits until the view that node `at` has of node `of` satisfies `condition`.
    pub async fn wait_for_member(
        &self,
        at: usize,
        of: usize,
        condition: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<()> {
        let matches = |member: &Value| member["region"] == self.nodes[of].region && condition(member);
        self.wait_for(at, &["member", "list"], |list| super::items(list).iter().any(matches)).await
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.nodes.clear();
        kill_runs_below(self.folder());
        for holder in &mut self.holders {
            let _ = holder.kill();
            let _ = holder.wait();
        }
        if std::thread::panicking() {
            self.folder.disable_cleanup(true);
            eprintln!("the nodes' logs and disks are kept in {}", self.folder().display());
        }
    }
}
