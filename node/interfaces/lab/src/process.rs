//! Runs nodes as local processes: start, wait until reachable, stop gracefully, or kill.

use anyhow::{Context as _, anyhow, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use node_api::auth::read_key;
use node_api::node_file::NodeFile;
use node_api::system::START_CHECK;
use node_commands::client::Client;
use node_commands::find::Target;
use serde_json::Value;
use std::fs::{File, OpenOptions};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// Polling interval while waiting for a node to start or stop.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Grace period between SIGTERM and SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// A node's files and, while it runs, its process.
#[derive(Debug)]
pub struct NodeProcess {
    /// Name of the node's region.
    pub region: String,
    /// The node's data directory.
    pub data_dir: PathBuf,
    /// Path of the node's config file.
    pub config: PathBuf,
    /// Path of the log file. A restart appends to it.
    pub log: PathBuf,
    binary: PathBuf,
    child: Option<Child>,
}

impl NodeProcess {
    /// Describes a node without starting it. `binary` is the path of `causeway`.
    pub fn new(binary: &Path, region: &str, data_dir: &Path, config: &Path) -> Self {
        Self {
            region: region.to_owned(),
            data_dir: data_dir.to_owned(),
            config: config.to_owned(),
            log: data_dir.with_extension("log"),
            binary: binary.to_owned(),
            child: None,
        }
    }

    /// Builds a `causeway` command that does not talk to the running node, such as `init` or `member join`.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(arguments).env_remove("CAUSEWAY_ADDR").env_remove("CAUSEWAY_TOKEN").env_remove("CAUSEWAY_CONTEXT");
        command
    }

    /// Runs such a command to completion and returns its stdout.
    ///
    /// # Errors
    /// Fails if the command cannot start or exits with an error. The error includes its stderr.
    pub fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = self.command(arguments);
        let output = command
            .env("XDG_CONFIG_HOME", &self.data_dir)
            .stdin(Stdio::null())
            .output()
            .context("starting causeway")?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let words = String::from_utf8_lossy(&output.stderr);
        bail!("`causeway {}` failed in {}: {}", arguments.join(" "), self.region, words.trim())
    }

    /// Starts the node in its own process group, so that `Ctrl-C` in a terminal reaches only the parent.
    pub fn start(&mut self) -> anyhow::Result<()> {
        if let Some(parent) = self.log.parent() {
            std::fs::create_dir_all(parent)?;
        }
        let log = OpenOptions::new().create(true).append(true).open(&self.log).context("opening the node's log")?;
        let _ = std::fs::remove_file(self.data_dir.join("node.json"));
        let config = self.config.display().to_string();
        let child = self
            .command(&["node", "--config", &config])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()
            .with_context(|| format!("starting the node of {}", self.region))?;
        self.child = Some(child);
        Ok(())
    }

    /// The PID, while the node runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// The exit status, if the process has exited.
    pub fn ended(&mut self) -> std::io::Result<Option<ExitStatus>> {
        match &mut self.child {
            Some(child) => child.try_wait(),
            None => Ok(None),
        }
    }

    /// Creates an API client that uses the node's key.
    ///
    /// # Errors
    /// Fails if the node has not written `node.json` yet.
    pub fn client(&self, timeout: Duration) -> anyhow::Result<Client> {
        let file = NodeFile::read(&self.data_dir.join("node.json"))?;
        let key = read_key(&file.api_key_file)?;
        let target = Target { url: file.url.clone(), key: Some(key), ca_file: file.ca_file.clone(), node: Some(file) };
        Client::new(target, timeout).map_err(|error| anyhow!("{error}"))
    }

    /// Waits until the node's API is up. It may not be ready yet.
    ///
    /// # Errors
    /// Fails if the node exits or `limit` passes. The error includes the tail of its log.
    pub async fn wait_up(&mut self, limit: Duration) -> anyhow::Result<Client> {
        let begin = Instant::now();
        loop {
            if let Ok(client) = self.client(Duration::from_secs(30))
                && client.readiness().await.is_ok_and(|state| state["checks"][0]["name"] != START_CHECK)
            {
                return Ok(client);
            }
            if let Some(status) = self.ended()? {
                bail!("node {} exited during startup ({status}):\n{}", self.region, self.last_words());
            }
            if begin.elapsed() > limit {
                bail!("node {} is not responding after {limit:?}:\n{}", self.region, self.last_words());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The last 12 lines of the node's log.
    pub fn last_words(&self) -> String {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(12)..].join("\n")
    }

    /// Sends SIGTERM. Idempotent.
    pub fn ask_to_stop(&self) {
        if let Some(pid) = self.pid() {
            let _ = kill(Pid::from_raw(pid as i32), Signal::SIGTERM);
        }
    }

    /// Sends SIGTERM, then SIGKILL after the grace period. Runs continue under their supervisors.
    ///
    /// # Errors
    /// Fails if the node had to be killed.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        self.ask_to_stop();
        let begin = Instant::now();
        while self.child.is_some() {
            if self.ended()?.is_some() {
                self.child = None;
            } else if begin.elapsed() > STOP_TIMEOUT {
                self.kill()?;
                bail!("node {} did not stop within {STOP_TIMEOUT:?} and was killed", self.region);
            } else {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Sends SIGKILL and reaps the process.
    pub fn kill(&mut self) -> std::io::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// Whether the node already has an identity and belongs to a federation.
    pub fn is_founded(&self) -> bool {
        self.data_dir.join("membership.json").is_file()
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // A panicking test must not leave nodes behind.
        let _ = self.kill();
    }
}

/// Runs CLI commands against one node.
#[derive(Debug, Clone)]
pub struct Shell {
    binary: PathBuf,
    data_dir: PathBuf,
}

impl Shell {
    /// Targets the node that uses `data_dir`.
    pub fn new(binary: &Path, data_dir: &Path) -> Self {
        Self { binary: binary.to_owned(), data_dir: data_dir.to_owned() }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.arg("--data-dir").arg(&self.data_dir).args(arguments).stdin(Stdio::null());
        // The lab acts with its nodes' keys, regardless of the user's saved contexts.
        command.env("XDG_CONFIG_HOME", &self.data_dir);
        // The lab's tickets are removed with its data.
        command.env("XDG_STATE_HOME", self.data_dir.join("state"));
        for name in ["CAUSEWAY_ADDR", "CAUSEWAY_TOKEN", "CAUSEWAY_CONTEXT"] {
            command.env_remove(name);
        }
        command
    }

    /// Runs a command with inherited stdout and stderr. A non-zero exit code is not an error.
    pub async fn show(&self, arguments: &[&str]) -> anyhow::Result<ExitStatus> {
        let mut command = tokio::process::Command::from(self.command(arguments));
        command.kill_on_drop(true).process_group(0);
        command.status().await.context("starting causeway")
    }

    /// Runs a command and captures its output. A non-zero exit code is not an error.
    pub async fn output(&self, arguments: &[&str]) -> anyhow::Result<std::process::Output> {
        let mut command = tokio::process::Command::from(self.command(arguments));
        command.kill_on_drop(true).process_group(0);
        command.output().await.context("starting causeway")
    }

    /// Runs a command with `-o json` and returns the value.
    ///
    /// # Errors
    /// Fails if the command fails (the error includes its stderr) or prints invalid JSON. Exit code 1 from `task plan`
    /// is a success.
    pub async fn json(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        let mut all = arguments.to_vec();
        all.extend(["-o", "json"]);
        let output = self.output(&all).await?;
        let plans = arguments.starts_with(&["task", "plan"]) && output.status.code() == Some(1);
        if !output.status.success() && !plans {
            bail!("`causeway {}`: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
        }
        serde_json::from_slice(&output.stdout).with_context(|| format!("parsing the output of {arguments:?}"))
    }
}

/// Exclusive lock on a ring's directory. Two labs in one directory would run two nodes with the same identity.
#[derive(Debug)]
pub struct RingLock(#[allow(dead_code, reason = "held until dropped")] nix::fcntl::Flock<File>);

impl RingLock {
    /// Takes the lock.
    ///
    /// # Errors
    /// Fails if another lab holds the lock or the directory is not writable.
    pub fn take(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join("lab.lock");
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
        let file = file.with_context(|| format!("opening {}", path.display()))?;
        nix::fcntl::Flock::lock(file, nix::fcntl::FlockArg::LockExclusiveNonblock)
            .map(Self)
            .map_err(|_| anyhow!("a ring is already running in {}; stop it first", folder.display()))
    }
}
