//! `causeway lab up`: starts the ring, runs the demo job and shuts down cleanly.

use crate::job::{JobFolder, TaskOutcome};
use crate::leftovers::{is_node_of, processes_of};
use crate::partner::{self, PartnerDemo, PartnerSpec};
use crate::process::{NodeProcess, RingLock, Shell};
use crate::ring::RingSpec;
use crate::{activity, founding, job, relays, report, shipped};
use anyhow::{Context as _, bail};
use clap::{Args, Subcommand, ValueEnum};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use node_api::node_file::NodeFile;
use node_commands::client::Client;
use serde_json::Value;
use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Timeout for each startup step, generous enough for slow machines.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long processes that end by themselves may outlive their node.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
/// Polling interval during startup.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether the ring stays up after the job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Keep {
    /// Keep running if stdout is a terminal.
    Auto,
    /// Stop after the job.
    #[value(name = "0")]
    No,
    /// Keep running until `Ctrl-C`.
    #[value(name = "1")]
    Yes,
}

/// Subcommands of `causeway lab`.
#[derive(Debug, Clone, Subcommand)]
pub enum LabCommand {
    /// Start a five-region demo federation on this machine and run three real tasks across it.
    #[command(
        after_help = "Examples:\n  causeway lab up --delay 0 --keep 0 --data /tmp/ring\n  causeway lab up --regions 3\n\n\
        Exit code: 0 if all checks passed, 1 if one failed or the demo was interrupted before the job finished."
    )]
    Up(UpArgs),
}

/// Arguments of `lab up`.
#[derive(Debug, Clone, Args)]
pub struct UpArgs {
    /// Ring file that lists the regions, their distances and the job. Default: `configs/lab/ring.toml` if it exists,
    /// otherwise the built-in ring, whose files are written to the data directory.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Start only the first N regions, and run only the tasks that they can take. Default: all.
    #[arg(long, value_name = "N")]
    pub regions: Option<usize>,
    /// Simulate the network latency between the regions' cities (1) or add none (0).
    #[arg(long, env = "DELAY", value_name = "0|1", default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=1))]
    pub delay: u8,
    /// Keep the ring running after the job: 1 yes, 0 no, auto only in a terminal.
    #[arg(long, env = "KEEP", value_enum, default_value_t = Keep::Auto, num_args = 0..=1, default_missing_value = "1")]
    pub keep: Keep,
    /// Directory for the nodes' data. A later start resumes from it.
    #[arg(long, value_name = "DIR", default_value = "ring")]
    pub data: PathBuf,
    /// Start the ring without running the job.
    #[arg(long)]
    pub no_job: bool,
}

/// Starts the ring and runs the job. Returns whether all checks passed and the shutdown was clean.
///
/// # Errors
/// Fails if the ring cannot be started. Any processes that were started are stopped first.
pub async fn up(arguments: UpArgs) -> anyhow::Result<bool> {
    std::fs::create_dir_all(&arguments.data).with_context(|| format!("creating {}", arguments.data.display()))?;
    let data = arguments.data.canonicalize()?;
    let config = match arguments.config {
        Some(file) => file,
        None if Path::new(shipped::RING).is_file() => shipped::RING.into(),
        None => shipped::lay_out(&data)?,
    };
    let ring = RingSpec::read(&config)?;
    let ring = match arguments.regions {
        Some(count) => ring.first(count)?,
        None => ring,
    };
    let job = !arguments.no_job && !ring.job.tasks.is_empty();
    let _lock = RingLock::take(&data)?;
    let keep = match arguments.keep {
        Keep::Auto => std::io::stdout().is_terminal(),
        Keep::No => false,
        Keep::Yes => true,
    };
    let mut lab = Lab::new(ring, data, arguments.delay == 1)?;
    let outcome = tokio::select! {
        outcome = lab.live(keep, job) => outcome,
        () = interrupted() => {
            lab.print("stopping");
            Ok(())
        }
    };
    let stopped = lab.stop().await;
    outcome?;
    Ok(stopped? && lab.held)
}

/// Resolves on SIGINT, SIGTERM or SIGHUP.
async fn interrupted() {
    use tokio::signal::unix::{SignalKind, signal};
    let (Ok(mut interrupt), Ok(mut terminate), Ok(mut hang_up)) =
        (signal(SignalKind::interrupt()), signal(SignalKind::terminate()), signal(SignalKind::hangup()))
    else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hang_up.recv() => {}
    }
}

struct Lab {
    ring: RingSpec,
    partner: Option<PartnerSpec>,
    data: PathBuf,
    binary: PathBuf,
    delay: bool,
    nodes: Vec<NodeProcess>,
    /// The relays between the nodes, while they run.
    relays: Option<relays::Relays>,
    begin: Instant,
    /// Whether nodes were started, so that there is something to stop.
    started: bool,
    /// True once the ring has started and its job, if any, has passed.
    held: bool,
}

impl Lab {
    fn new(ring: RingSpec, data: PathBuf, delay: bool) -> anyhow::Result<Self> {
        let binary = std::env::current_exe().context("finding the running program")?;
        let nodes = ring
            .regions
            .iter()
            .map(|region| {
                let dir = data.join(region.name.as_str());
                NodeProcess::new(&binary, region.name.as_str(), &dir, &dir.with_extension("toml"))
            })
            .collect();
        let is_sponsored = |partner: &PartnerSpec| ring.regions.iter().any(|region| region.name == partner.sponsor);
        let partner = PartnerSpec::read(&ring.folder)?.filter(is_sponsored);
        Ok(Self {
            ring,
            partner,
            data,
            binary,
            delay,
            nodes,
            relays: None,
            begin: Instant::now(),
            started: false,
            held: false,
        })
    }

    fn print(&self, text: &str) {
        let mut out = std::io::stdout().lock();
        let _ = writeln!(out, "[{:5.1} s] {text}", self.begin.elapsed().as_secs_f64());
        let _ = out.flush();
    }

    fn shell(&self, region: &str) -> Shell {
        Shell::new(&self.binary, &self.data.join(region))
    }

    fn origin(&self) -> Shell {
        self.shell(self.ring.job.origin.as_str())
    }

    async fn live(&mut self, keep: bool, job: bool) -> anyhow::Result<()> {
        self.stop_leftovers().await?;
        self.write_configs().await?;
        self.bring_up().await?;
        self.register().await?;
        self.held = !job || self.run_job().await?;
        if keep {
            if job {
                self.add_activity().await;
            }
            self.print_next_steps().await;
            std::future::pending::<()>().await;
        }
        Ok(())
    }

    /// Stops nodes that an earlier, killed lab left running in these directories.
    async fn stop_leftovers(&self) -> anyhow::Result<()> {
        let left: Vec<NodeFile> = self
            .nodes
            .iter()
            .filter_map(|node| NodeFile::read(&node.data_dir.join("node.json")).ok())
            .filter(|file| is_node_of(file.pid, &self.data))
            .collect();
        if left.is_empty() {
            return Ok(());
        }
        self.print(&format!("stopping {} nodes left over from an earlier start", left.len()));
        for file in &left {
            let _ = kill(Pid::from_raw(file.pid as i32), Signal::SIGTERM);
        }
        let begin = Instant::now();
        while left.iter().any(|file| is_node_of(file.pid, &self.data)) {
            if begin.elapsed() > Duration::from_secs(20) {
                bail!(
                    "nodes from an earlier start did not stop; kill them and retry (PIDs {:?})",
                    left.iter().map(|f| f.pid).collect::<Vec<_>>()
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Writes each region's effective config next to its data directory.
    async fn write_configs(&mut self) -> anyhow::Result<()> {
        let configs = self.ring.configs()?;
        let relays = if self.delay { Some(relays::Relays::start(&self.ring, &configs).await?) } else { None };
        for (region, node) in self.ring.regions.iter().zip(&self.nodes) {
            let source = self.ring.folder.join(&region.config);
            let text = std::fs::read_to_string(&source)?;
            let mut table: toml::Table = text.parse().with_context(|| format!("reading {}", source.display()))?;
            set(&mut table, "data", "dir", toml::Value::String(node.data_dir.display().to_string()));
            if let Some(relays) = &relays {
                set(&mut table, "mesh", "dial_map", toml::Value::Table(relays.dial_map(&region.name)));
            }
            let has_gateway = !configs[&region.name].adapters.desk.listen.is_empty();
            if self.partner.as_ref().is_some_and(|partner| partner.sponsor == region.name && !has_gateway) {
                let gateway = toml::Table::from_iter([("listen".to_owned(), partner::gateway_address()?.into())]);
                set(&mut table, "adapters", "desk", gateway.into());
            }
            let head =
                format!("# Generated by `causeway lab up` from {}; edit that file instead.\n\n", source.display());
            std::fs::write(&node.config, head + &toml::to_string(&table)?)
                .with_context(|| format!("writing {}", node.config.display()))?;
        }
        self.relays = relays;
        Ok(())
    }

    async fn bring_up(&mut self) -> anyhow::Result<()> {
        self.begin = Instant::now();
        let far = if self.delay { "with simulated latency between their cities" } else { "without simulated latency" };
        self.print(&format!("starting {} regions in {}, {far}", self.nodes.len(), self.data.display()));
        self.started = true;
        let first = self.shell(self.ring.regions[0].name.as_str());
        if self.nodes.iter().all(NodeProcess::is_founded) {
            self.print("reusing the identities and data of an earlier start");
            for node in &mut self.nodes {
                node.start()?;
            }
        } else {
            for at in 0..self.nodes.len() {
                let region = self.ring.regions[at].clone();
                if at == 0 {
                    if founding::found(&self.nodes[0], &region.enterprise)? {
                        self.print(&format!("{}: created the federation", region.title));
                    }
                } else if founding::join(&first, &self.nodes[at], &region).await? {
                    self.print(&format!("{}: joined the federation", region.title));
                }
                self.nodes[at].start()?;
                if at == 0 {
                    self.nodes[0].wait_up(READY_TIMEOUT).await?;
                    self.wait_ready(&[0]).await?;
                }
            }
        }
        let all: Vec<usize> = (0..self.nodes.len()).collect();
        self.wait_ready(&all).await?;
        self.wait_for_full_mesh().await?;
        self.print("the ring is ready: all nodes are connected, the registry has a quorum, and all pools are visible");
        Ok(())
    }

    /// Waits until `readyz` reports ready on each of these nodes.
    async fn wait_ready(&mut self, which: &[usize]) -> anyhow::Result<()> {
        let begin = Instant::now();
        for &at in which {
            let client = self.nodes[at].wait_up(READY_TIMEOUT).await?;
            loop {
                let state = client.readiness().await.unwrap_or_default();
                if state["ready"] == true {
                    break;
                }
                if let Some(status) = self.nodes[at].ended()? {
                    let node = &self.nodes[at];
                    bail!("node {} exited ({status}):\n{}", node.region, node.last_words());
                }
                if begin.elapsed() > READY_TIMEOUT {
                    bail!("{} is not ready: {state}\n{}", self.nodes[at].region, self.nodes[at].last_words());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Waits until every node is connected to all members and knows the pools of all regions.
    async fn wait_for_full_mesh(&mut self) -> anyhow::Result<()> {
        let begin = Instant::now();
        let wanted = self.nodes.len();
        let clients: Vec<Client> =
            self.nodes.iter().map(|node| node.client(Duration::from_secs(10))).collect::<anyhow::Result<_>>()?;
        for (client, node) in clients.iter().zip(&self.nodes) {
            loop {
                let members = client.get("/v1/members", vec![]).await.unwrap_or_default();
                let pools = client.list("/v1/pools", vec![], true).await.unwrap_or_default();
                let connected = items(&members).iter().filter(|m| m["state"] == "active" && is_near(m)).count();
                let known: std::collections::BTreeSet<_> = items(&pools)
                    .iter()
                    .filter(|pool| pool["stale"] != true)
                    .filter_map(|pool| pool["region"].as_str().map(str::to_owned))
                    .collect();
                if connected >= wanted && known.len() >= wanted {
                    break;
                }
                if begin.elapsed() > READY_TIMEOUT {
                    bail!(
                        "timed out: {} is connected to {connected} of {wanted} members and knows the pools of {known:?}",
                        node.region
                    );
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Registers each region's identifiers at its own node, and waits until the origin resolves them all.
    async fn register(&self) -> anyhow::Result<()> {
        let configs = self.ring.configs()?;
        let mut all = Vec::new();
        for region in &self.ring.regions {
            let shell = self.shell(region.name.as_str());
            for text in configs[&region.name].pools.iter().flat_map(|pool| pool.identifiers.clone()) {
                let known = shell.output(&["id", "resolve", &text, "-o", "json"]).await?.status.success();
                if known {
                    self.print(&format!("{}: {} is already registered", region.title, short(&text)));
                } else {
                    shell.json(&["id", "register", &text]).await?;
                    self.print(&format!("{}: registered {}", region.title, short(&text)));
                }
                all.push(text);
            }
        }
        let origin = self.origin();
        let begin = Instant::now();
        for text in &all {
            while !origin.output(&["id", "resolve", text, "-o", "json"]).await?.status.success() {
                if begin.elapsed() > READY_TIMEOUT {
                    bail!("timed out waiting for {} to resolve {text}", self.ring.job.origin);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        self.print(&format!("all {} identifiers resolve in {}", all.len(), self.ring.job.origin));
        Ok(())
    }

    async fn run_job(&self) -> anyhow::Result<bool> {
        let folder = JobFolder::prepare(&self.ring, &self.data, &self.binary)?;
        let shell = self.origin();
        let print = |text: &str| self.print(text);
        let (found, mut held) = job::recheck_finished(&folder, &shell, &print).await?;
        let mut outcomes: Vec<TaskOutcome> = Vec::new();
        for task in &self.ring.job.tasks {
            println!();
            outcomes.push(job::run_task(&self.ring, task, &folder, &shell, &print).await?);
        }
        held &= outcomes.iter().all(TaskOutcome::holds);
        println!("\n{}", report::task_outcomes(&outcomes));
        println!(
            "\"round trip\" is between {} and the region that ran the task{}. A placement decision takes at least one round trip.",
            self.ring.job.origin,
            if self.delay { "" } else { " (not applied: --delay 0)" }
        );
        println!(
            "The accelerators are only declared in the regions' config files; the tasks ran on this machine's CPU."
        );
        held &= crate::costs::show(&outcomes, &shell, |region| self.shell(region)).await;
        if let Some(spec) = &self.partner {
            // Another region submits the task, if there is one.
            let buyer = self.ring.regions.iter().map(|region| &region.name).find(|name| **name != spec.sponsor);
            let [origin, sponsor] =
                [buyer.unwrap_or(&spec.sponsor), &spec.sponsor].map(|name| self.shell(name.as_str()));
            held &= PartnerDemo { spec, origin, sponsor, data: &self.data, binary: &self.binary, print: &print }
                .run()
                .await;
        }
        let partner = if self.partner.is_some() { ", and one more at the partner" } else { "" };
        let earlier =
            if found > 0 { format!("; {found} results from earlier starts were rechecked") } else { String::new() };
        self.print(&if held {
            format!(
                "all checks passed: {} tasks ran in the expected regions with correct results{partner}{earlier}",
                outcomes.len()
            )
        } else {
            "some checks FAILED: see above".to_owned()
        });
        Ok(held)
    }

    /// Gives the portal something to show. A failure is reported, and leaves the ring usable.
    async fn add_activity(&self) {
        println!();
        match activity::add(&self.ring, &self.nodes).await {
            Ok(true) => self.print("added sample projects, users, tasks, budgets and invoices for the portal"),
            Ok(false) => {}
            Err(error) => self.print(&format!("failed to add the portal's sample activity: {error:#}")),
        }
    }

    async fn print_next_steps(&self) {
        println!("\nThe ring stays up until Ctrl-C.");
        for (region, node) in self.ring.regions.iter().zip(&self.nodes) {
            if let Ok(file) = NodeFile::read(&node.data_dir.join("node.json")) {
                println!("  {:<12} {}  (log: {})", region.name.to_string(), file.url, node.log.display());
            }
        }
        let origin = &self.ring.job.origin;
        let document = self.ring.job.tasks.last().and_then(|task| task.document.file_name());
        let document = document.map(|name| self.data.join("job").join(name)).filter(|path| path.is_file());
        let program = self.binary.display();
        let far = self.ring.regions.last().map_or(origin, |region| &region.name);
        println!("\nThree commands to try next, in another terminal:");
        println!("  {program} --region {origin} member list");
        match document {
            Some(document) => println!("  {program} --region {far} task run {} --wait --logs", document.display()),
            None => println!("  {program} --region {far} pool list"),
        }
        println!("  {program} --region {origin} id search --filter 'class = \"IC\"'");
        match self.origin().json(&["portal", "--ttl", "12h"]).await {
            Ok(link) => {
                println!(
                    "\nThe portal; this link logs you in once, and `causeway --region {origin} portal` makes another:"
                );
                println!("  {}", link["url"].as_str().unwrap_or_default());
            }
            Err(error) => println!("\nThere is no link to the portal: {error:#}"),
        }
        let _ = std::io::stdout().flush();
    }

    /// Stops runs, then nodes, then kills any leftover processes. Returns `true` if nothing had to be killed.
    async fn stop(&mut self) -> anyhow::Result<bool> {
        if !self.started {
            return Ok(true);
        }
        for at in 0..self.nodes.len() {
            if self.nodes[at].pid().is_some() {
                self.cancel_open(&self.shell(&self.nodes[at].region)).await;
            }
        }
        self.nodes.iter().for_each(NodeProcess::ask_to_stop);
        let mut polite = true;
        for node in &mut self.nodes {
            if let Err(error) = node.stop().await {
                polite = false;
                println!("{error:#}");
            }
        }
        self.relays = None;
        let begin = Instant::now();
        while !processes_of(&self.data).is_empty() && begin.elapsed() < EXIT_TIMEOUT {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let left = processes_of(&self.data);
        if !left.is_empty() {
            polite = false;
            self.print(&format!("killing {} leftover task processes", left.len()));
            for pid in left {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
        self.print("all nodes stopped; their data is kept for the next start");
        Ok(polite)
    }

    /// Cancels a node's open tasks, so that no run outlives the lab.
    async fn cancel_open(&self, shell: &Shell) {
        let Ok(Ok(page)) =
            tokio::time::timeout(Duration::from_secs(3), shell.json(&["task", "list", "--state", "open"])).await
        else {
            return;
        };
        for task in items_of(&page, "tasks") {
            if let Some(id) = task["id"].as_str() {
                let cancel = ["task", "cancel", id, "--yes", "--wait", "--timeout", "10s"];
                let _ = tokio::time::timeout(Duration::from_secs(12), shell.output(&cancel)).await;
            }
        }
    }
}

/// Whether a member is connected or is the queried node itself.
fn is_near(member: &Value) -> bool {
    let connection = member["connection"].as_str().unwrap_or_default();
    member["connected"] == true || member["self"] == true || matches!(connection, "connected" | "self")
}

fn items(page: &Value) -> Vec<Value> {
    items_of(page, "items")
}

/// Extracts the list from a paged response, whichever key holds it.
fn items_of(page: &Value, name: &str) -> Vec<Value> {
    let lists = [name, "items", "members", "pools", "tasks"];
    let found = lists.iter().find_map(|name| page[*name].as_array()).or(page.as_array());
    found.cloned().unwrap_or_default()
}

fn set(table: &mut toml::Table, section: &str, key: &str, value: toml::Value) {
    let entry = table.entry(section).or_insert_with(|| toml::Value::Table(toml::Table::new()));
    if let toml::Value::Table(section) = entry {
        section.insert(key.to_owned(), value);
    }
}

/// Truncates an identifier for display.
fn short(identifier: &str) -> String {
    identifier.chars().take(48).chain("…".chars()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_set_in_sections_that_may_be_missing() {
        let mut table = toml::Table::new();
        set(&mut table, "data", "dir", toml::Value::String("/x".to_owned()));
        assert_eq!(table["data"]["dir"].as_str(), Some("/x"));
    }
}
