//! Keeps `causeway-runner relay` running on the login node, for compute nodes that cannot reach the runner gateway.
//!
//! ```text
//!  runner --CONNECT--> relay (login node) --> sshd's forward on loopback ==ssh==> gateway (the node's machine)
//! ```
//!
//! By default sshd forwards only from loopback, which is why the relay exists. Its address comes from the configuration,
//! so runners find it again after a lost login or a restart. It exits when the plugin's heartbeats stop.

use super::settings::RelaySettings;
use super::shell::{Shell, down, last_line};
use super::ssh::Login;
use crate::slurm::config::DOWNLOAD;
use adapter_contract::contract::AdapterError;
use adapter_contract::sync::lock;
use adapter_contract::ticket::RELAY_READY;
use cpi::text::shell_quote;
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin};
use tokio_util::task::AbortOnDropHandle;

/// The relay exits after six times this long without one.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a lost login or relay. Runners wait meanwhile.
const LOST_PAUSE: Duration = Duration::from_secs(2);
/// The pause after a start that failed although the login works.
const FAILED_PAUSE: Duration = Duration::from_secs(30);
const START_TIMEOUT: Duration = Duration::from_secs(30);
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(900);
/// Where uploaded runners are, below the user's home.
const FOLDER: &str = ".cache/causeway";
const RUNNER: &str = "causeway-runner";

/// Dropping it stops the relay.
pub(super) struct Relay {
    /// Why the relay does not listen, if it does not.
    problem: Arc<Mutex<Option<String>>>,
    _task: AbortOnDropHandle<()>,
}

struct Supervisor {
    settings: RelaySettings,
    login: Arc<Login>,
    /// The runner's path on the cluster, if the site has installed it.
    installed: Option<String>,
    problem: Arc<Mutex<Option<String>>>,
}

impl Relay {
    /// `runner` is the configuration's value.
    pub fn start(settings: RelaySettings, login: Arc<Login>, runner: &str) -> Self {
        let problem = Arc::new(Mutex::new(Some("is starting".to_owned())));
        let installed = (runner != DOWNLOAD && settings.program.is_none()).then(|| runner.to_owned());
        let supervisor = Supervisor { settings, login, installed, problem: Arc::clone(&problem) };
        Self { problem, _task: AbortOnDropHandle::new(tokio::spawn(supervisor.run())) }
    }

    pub fn outage(&self) -> Option<AdapterError> {
        lock(&self.problem).as_ref().map(|problem| down(format!("the relay on the login node {problem}")))
    }
}

impl Supervisor {
    async fn run(self) {
        loop {
            // The login reports its own loss, and limits its own attempts.
            while self.login.connect().await.is_err() {
                tokio::time::sleep(LOST_PAUSE).await;
            }

            let (why, pause) = match self.launch().await {
                Ok((child, stdin)) => {
                    *lock(&self.problem) = None;
                    send_heartbeats(child, stdin).await;
                    ("its SSH session has ended".to_owned(), LOST_PAUSE)
                }
                Err(why) => (why, FAILED_PAUSE),
            };
            eprintln!("the relay on the login node is down: {why}");
            *lock(&self.problem) = Some(format!("is down: {why}"));
            tokio::time::sleep(pause).await;
        }
    }

    /// Starts the relay, and returns its session once it listens.
    async fn launch(&self) -> Result<(Child, ChildStdin), String> {
        let runner = match &self.installed {
            Some(path) => shell_quote(path),
            None => self.upload().await?,
        };
        let port = self.login.forward(&self.settings.gateway).await;
        let port = port.map_err(|why| format!("sshd must allow remote forwarding (AllowTcpForwarding): {why}"))?;

        let script = format!("exec {runner} relay {} {port} 2>&1\n", shell_quote(&self.settings.address));
        let _turn = self.login.turn.write().await;
        let started = tokio::time::timeout(START_TIMEOUT, self.until_ready(&script)).await;
        started.map_err(|_| "it did not start in time".to_owned())?.map_err(|error| error.to_string())
    }

    async fn until_ready(&self, script: &str) -> io::Result<(Child, ChildStdin)> {
        let mut child = self.login.session(&["/bin/sh"]).stdin(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (mut stdin, mut stdout) = pipes.ok_or_else(|| io::Error::other("no pipe"))?;
        stdin.write_all(script.as_bytes()).await?;

        // The pipe stays with the child, because ssh would take a closed one for the end of the output.
        let mut lines = BufReader::new(&mut stdout).split(b'\n');
        let mut last = "its SSH session did not start".to_owned();
        while let Some(line) = lines.next_segment().await? {
            let line = String::from_utf8_lossy(&line);
            if line.ends_with(RELAY_READY) {
                child.stdout = Some(stdout);
                return Ok((child, stdin));
            }
            last = last_line(&line);
        }
        Err(io::Error::other(last))
    }

    /// Copies the local runner to the login node, unless it is there. Returns its path as a shell word.
    async fn upload(&self) -> Result<String, String> {
        let local = self.settings.program.clone().or_else(runner_beside_plugin);
        let local = local.ok_or_else(|| format!("found no {RUNNER} to upload: set commands.relay.program"))?;
        let unreadable = |error: io::Error| format!("{}: {error}", local.display());
        let path = local.clone();
        let measured = tokio::task::spawn_blocking(move || digest_and_size(&path)).await;
        let (digest, size) = measured.map_err(|error| error.to_string())?.map_err(unreadable)?;

        let remote = format!("{FOLDER}/runner-{digest}");
        let shell = Shell { login: Some(Arc::clone(&self.login)), sudo: None, setup: String::new() };
        // Sessions start in the home. Other releases' runners are kept for a rollback, and go with cut uploads.
        let check = format!(
            "[ ! -x {remote} ] || exit 0
            umask 077; mkdir -p {FOLDER} && find {FOLDER} -maxdepth 1 -name 'runner-*' \\
                \\( -mtime +30 -o -name '*.*' -mmin +20 \\) -exec rm -f {{}} +
            exit 1"
        );
        if shell.run(&check).await.map_err(|error| error.reason.detail)?.code == 0 {
            return Ok(format!("./{remote}"));
        }

        let part = format!("{remote}.{:08x}", rand::random::<u32>());
        let mut copy = self.login.session(&["dd", "bs=65536", &format!("of={part}")]);
        copy.stdin(File::open(&local).map_err(unreadable)?);
        let turn = self.login.turn.write().await;
        let copied = tokio::time::timeout(UPLOAD_TIMEOUT, copy.output()).await;
        drop(turn);
        let copied = copied.map_err(|_| "the runner's upload timed out".to_owned())?;
        let copied = copied.map_err(|error| format!("ssh: {error}"))?;

        let install = format!(
            "[ $(wc -c <{part}) -eq {size} ] && chmod 700 {part} && mv -f {part} {remote} || {{ rm -f {part}; exit 1; }}"
        );
        if shell.run(&install).await.map_err(|error| error.reason.detail)?.code != 0 {
            let messages = String::from_utf8_lossy(&copied.stderr);
            let why = messages.lines().find(|line| line.starts_with("dd: ")).unwrap_or(&messages);
            return Err(format!("cannot upload the runner to ~/{FOLDER}: {}", last_line(why)));
        }
        Ok(format!("./{remote}"))
    }
}

/// Completes when the session ends.
async fn send_heartbeats(mut child: Child, mut stdin: ChildStdin) {
    let beat = async {
        while stdin.write_all(b"\n").await.is_ok() {
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        }
    };
    tokio::select! {
        _ = child.wait() => {}
        () = beat => {}
    }
}

/// The node executes a copy of the plugin, under the original's name. In a build folder, only `static/` has a static runner.
fn runner_beside_plugin() -> Option<PathBuf> {
    let plugin = PathBuf::from(std::env::args_os().next()?);
    [plugin.with_file_name("static").join(RUNNER), plugin.with_file_name(RUNNER)].into_iter().find(|path| path.exists())
}

fn digest_and_size(path: &Path) -> io::Result<(String, u64)> {
    let mut file = File::open(path)?;
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; 1 << 16];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok((data_encoding::HEXLOWER.encode(&hasher.finalize()[..8]), file.metadata()?.len())),
            count => hasher.update(&buffer[..count]),
        }
    }
}
