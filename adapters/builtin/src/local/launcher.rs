//! The node's handle to the launcher process: starts it, sends it run folders, and restarts it if it dies.

use super::Network;
use super::folder::Notice;
use super::supervisor::{Confinement, LaunchHello, LaunchSettings};
use adapter_contract::contract::AdapterError;
use adapter_machine::LocalConfig;
use cpi::reason::ReasonCode;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::{OnceLock, PoisonError};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::unix::OwnedWriteHalf;
use tokio::sync::{Mutex, mpsc};

/// A launcher that is started when it is needed.
pub(super) struct Launcher {
    config: LocalConfig,
    /// The current network of each pool that has chosen one. A run takes its own from its record.
    pub networks: std::sync::Mutex<BTreeMap<String, Network>>,
    /// Set once a launcher has enforced all isolation and limits. Pools are offered on that basis, so its replacements
    /// must do the same.
    enforced: OnceLock<()>,
    socket: Mutex<Option<OwnedWriteHalf>>,
    /// Receives the launcher's notices.
    notices: mpsc::UnboundedSender<Notice>,
}

impl Launcher {
    pub fn new(config: LocalConfig, notices: mpsc::UnboundedSender<Notice>) -> Self {
        let networks = std::sync::Mutex::new(config.networks.clone());
        Self { config, networks, enforced: OnceLock::new(), socket: Mutex::new(None), notices }
    }

    /// The network of new runs in `pool`.
    pub fn network_of(&self, pool: &str) -> Network {
        self.chosen_network(pool).unwrap_or_default()
    }

    pub fn chosen_network(&self, pool: &str) -> Option<Network> {
        self.networks.lock().unwrap_or_else(PoisonError::into_inner).get(pool).copied()
    }

    /// Refuses a run that would reach private addresses only because its pool has no `network`.
    pub fn check_network_is_chosen(&self, pool: &str) -> Result<(), AdapterError> {
        let is_chosen = self.chosen_network(pool).is_some();
        match self.config.sandbox.refusal_without_network(pool) {
            Some(refusal) if !is_chosen => Err(AdapterError::fatal(ReasonCode::AdapterDown, refusal.problem)),
            _ => Ok(()),
        }
    }

    /// Starts a launcher and returns its report on how runs are isolated on this machine.
    pub async fn probe(&self) -> io::Result<LaunchHello> {
        let mut socket = self.socket.lock().await;
        let (writer, hello) = self.start().await?;
        *socket = Some(writer);
        Ok(hello)
    }

    /// Asks the launcher to start the run in folder `name`, replacing a dead launcher first.
    pub async fn launch(&self, name: &str) -> io::Result<()> {
        let line = format!("{name}\n");
        let mut socket = self.socket.lock().await;
        if let Some(writer) = socket.as_mut()
            && writer.write_all(line.as_bytes()).await.is_ok()
        {
            return Ok(());
        }
        let (mut writer, _) = self.start().await?;
        writer.write_all(line.as_bytes()).await?;
        *socket = Some(writer);
        Ok(())
    }

    async fn start(&self) -> io::Result<(OwnedWriteHalf, LaunchHello)> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let mut command = super::program::command(&self.config).await;
        let program = command.as_std().get_program().to_owned();
        let mut child = command
            .arg(&self.config.runs_dir)
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .stdout(Stdio::null())
            .stderr(Stdio::inherit())
            .env_clear()
            .spawn()?;
        // It holds the launcher's end of the socket, which would hide the launcher's exit.
        drop(command);

        let (reader, mut writer) = tokio::net::UnixStream::from_std(ours)?.into_split();
        let fabric = &self.config.accelerators.devices.fabric;
        let settings = LaunchSettings {
            cgroup_parent: self.config.cgroup_parent.clone(),
            read_paths: self.config.read_paths.clone(),
            isolation_required: self.config.isolation_required,
            log_bytes_max: self.config.log_bytes_max,
            processes_max: self.config.processes_max,
            time_limit_grace_ms: self.config.time_limit_grace_ms,
            region_free_bytes_min: match self.config.plugin_mounts {
                Some(_) => 0,
                None => adapter_files::space::Ledger::of(&self.config.runs_dir).floor(),
            },
            options: Confinement {
                networks: self.config.networks.clone(),
                hidden_paths: self.config.hidden_paths.clone(),
                fabric_files: fabric.pools.values().chain([fabric]).flat_map(|it| it.files.clone()).collect(),
                images: self.config.images.clone(),
                sandbox: self.config.sandbox.clone(),
            },
        };
        let mut line = serde_json::to_string(&settings).map_err(io::Error::other)?;
        line.push('\n');
        writer.write_all(line.as_bytes()).await?;
        let mut lines = BufReader::new(reader).lines();
        let Some(first) = lines.next_line().await? else {
            let status = child.wait().await?;
            return Err(io::Error::other(format!("{} ended with {status} before it was ready", program.display())));
        };
        let hello: LaunchHello = serde_json::from_str(&first).map_err(io::Error::other)?;
        match hello.gaps.first() {
            None => *self.enforced.get_or_init(|| ()),
            Some(gap) if self.enforced.get().is_some() => {
                return Err(io::Error::other(format!("this machine isolates less than before: {}", gap.problem)));
            }
            Some(_) => {}
        }
        let notices = self.notices.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                if let Ok(notice) = serde_json::from_str(&line)
                    && notices.send(notice).is_err()
                {
                    break;
                }
            }
            let _ = child.wait().await;
        });
        Ok((writer, hello))
    }
}
