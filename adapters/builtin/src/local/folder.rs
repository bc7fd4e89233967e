//! A run's folder, and the records that the node and the supervisor exchange through it.
//!
//! ```text
//! <task>-<fence>/      0700, owned by the node
//!   request.json       the request; written before anything runs
//!   lock               held by the supervisor; contains its identity
//!   control.sock       renewals and cancellations
//!   entry.sock         streams into the run; a command that ends at once gets neither socket
//!   cancel             a cancellation that arrived before the supervisor was listening
//!   renewed            likewise a renewal: the end of the lease, in ms on the boot clock
//!   interrupted        the cancellation came from the machine's shutdown
//!   stdout stderr      the logs (`adapter_files::log`)
//!   preparing          exists until the command starts, if slow steps come before it
//!   progress           what such a step is doing
//!   usage.json         the latest sample of its cores, memory and disk
//!   barrier released   a rank of a gang is ready for its command; all ranks are
//!   checkpoint*        saved checkpoints
//!   outputs/           archives and spools of outputs
//!   image.json overlay/  the id of the run's image, and its changes to it
//!   layers/            what it has written beside its datasets and models
//!   inputs             a link to the inputs of its array, if `work` is an overlay of those
//!   exit.json          the result; written once, by rename
//!   work/ tmp/ var-tmp/  owned by the run
//! ```

use super::clock;
use adapter_contract::contract::{RunEnd, RunKey, RunRequest, RunState};
use adapter_contract::job::RunOptions;
use adapter_contract::role::reserved_variable;
use adapter_machine::Grant;
use cpi::reason::{Reason, ReasonCode};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

pub(crate) const REQUEST: &str = "request.json";
pub(crate) const LOCK: &str = "lock";
pub(crate) const CONTROL: &str = "control.sock";
pub(crate) const ENTRY: &str = "entry.sock";
pub(crate) const CANCEL: &str = "cancel";
pub(crate) const RENEWED: &str = "renewed";
pub(crate) const INTERRUPTED: &str = "interrupted";
pub(crate) const EXIT: &str = "exit.json";
pub(crate) const WORK: &str = "work";
pub(crate) const INPUTS: &str = "inputs";
pub(crate) const TMP: &str = "tmp";
pub(crate) const VAR_TMP: &str = "var-tmp";
pub(crate) const OUTPUTS: &str = "outputs";
pub(crate) const PREPARING: &str = "preparing";
pub(crate) const BARRIER: &str = "barrier";
pub(crate) const RELEASED: &str = "released";
/// Exists while the run is frozen because its lease has lapsed.
pub(crate) const LAPSED: &str = "lapsed";
/// The command's time limit in ms, once it has been raised.
pub(crate) const TIME_LIMIT: &str = "time-limit";
pub(crate) const PROGRESS: &str = "progress";
/// The digest of the run's downloads, once they are complete.
pub(crate) const DOWNLOAD_DIGEST: &str = "download-digest.json";
pub(crate) const USAGE: &str = "usage.json";
/// Attempts, 1 ms apart, to take a lock that another process may be probing briefly.
const CLAIM_TRIES: u32 = 100;
/// The node's socket for notices, next to the run folders.
pub(crate) const EVENTS: &str = "events.sock";
/// The node's socket for secrets, and the `/etc` of all runs, in the same place.
pub(crate) const SECRETS: &str = "secrets.sock";
pub(crate) const ETC: &str = "etc";

/// The content of `request.json`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RunRecord {
    /// Format; 1.
    pub version: u8,
    #[serde(deserialize_with = "reserved_variable::deserialize_request")]
    pub request: RunRequest,
    /// The run's user id; `None` if the node is not root.
    pub uid: Option<u32>,
    /// The boot ID at submission; `submitted_ms` is on that boot's clock.
    pub boot_id: String,
    pub submitted_ms: u64,
    #[serde(default)]
    pub options: RunOptions,
    /// Whether the supervisor must fetch secrets from the node.
    #[serde(default)]
    pub has_secrets: bool,
    /// The disk space that the unpacked archives take.
    #[serde(default)]
    pub unpacked_bytes: u64,
    /// The run's accelerators.
    #[serde(default)]
    pub grant: Grant,
    /// The network of the run's pool at submission. Records of releases before 0.5.0 have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool_network: Option<super::Network>,
    /// Whether the machine's firewall closes its ports to all machines but its `rank_hosts`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_closed_ports: bool,
}

impl RunRecord {
    /// The network of the run's pool.
    pub(crate) fn pool_network(&self, options: &super::supervisor::Confinement) -> super::Network {
        self.pool_network.or_else(|| options.networks.get(&self.request.pool).copied()).unwrap_or_default()
    }

    /// Whether steps that report progress come before the command.
    pub fn is_slow_to_start(&self) -> bool {
        !self.options.downloads.is_empty() || self.request.image.is_some() || self.is_rank()
    }

    /// Whether it is one rank of a gang.
    pub fn is_rank(&self) -> bool {
        self.request.env.contains_key(adapter_contract::gang::RANKS_VARIABLE)
    }

    /// Whether its checkpoints and outputs leave as chunks.
    pub fn moves_chunks(&self) -> bool {
        self.request.env.contains_key(adapter_contract::chunks::CHUNKS_VARIABLE)
    }

    /// Its number in its gang.
    pub fn rank(&self) -> Option<u32> {
        self.request.env.get(adapter_contract::gang::RANK_VARIABLE).filter(|_| self.is_rank())?.parse().ok()
    }

    /// The name of its cgroup. The ranks of a gang have the same key, and their workers may share a machine.
    pub fn group_name(&self) -> String {
        let rank = self.request.env.get(adapter_contract::gang::RANK_VARIABLE).and_then(|it| it.parse::<u32>().ok());
        name_of(&self.request.key) + &rank.map_or_else(String::new, |rank| format!("-{rank}"))
    }
}

/// Identifies the process that holds the lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SupervisorId {
    pub boot_id: String,
    pub pid: i32,
    pub start_ticks: u64,
}

impl SupervisorId {
    /// This process.
    pub fn own() -> Self {
        let pid = nix::unistd::getpid().as_raw();
        Self { boot_id: clock::boot_id().to_owned(), pid, start_ticks: clock::start_ticks(pid).unwrap_or(0) }
    }

    /// Whether the process still exists, allowing for PID reuse.
    pub fn is_alive(&self) -> bool {
        self.boot_id == clock::boot_id() && clock::start_ticks(self.pid) == Some(self.start_ticks)
    }
}

/// A message from the node to a supervisor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "verb", rename_all = "snake_case")]
pub(crate) enum Control {
    Renew {
        ttl_ms: u64,
    },
    Cancel {
        grace_ms: u64,
    },
    /// Raises the time limit. The supervisor confirms by writing [`TIME_LIMIT`].
    Extend {
        limit_ms: u64,
    },
    /// The node has written [`RELEASED`].
    Release,
}

/// A message from a supervisor to the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notice {
    /// The folder's name.
    pub run: String,
    pub state: NoticeState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NoticeState {
    Running,
    Frozen,
    /// `exit.json` has been written.
    Ended,
    /// The supervisor died without writing a result. Sent by the launcher.
    Gone,
}

/// The folder's name: the tag of the run.
pub(crate) fn name_of(key: &RunKey) -> String {
    format!("{}-{}", key.task, key.fence)
}

/// A run folder by its path.
#[derive(Debug, Clone)]
pub(crate) struct RunFolder(pub PathBuf);

impl RunFolder {
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub fn read_record(&self) -> io::Result<RunRecord> {
        read_json(&self.path(REQUEST))
    }

    /// The result, if written.
    pub fn read_end(&self) -> io::Result<Option<RunEnd>> {
        match read_json::<RunEnd>(&self.path(EXIT)) {
            Ok(mut end) => {
                // `cancelled` would end the task.
                if let Some(reason) = end.reason.as_mut().filter(|reason| reason.code == ReasonCode::Cancelled)
                    && self.path(INTERRUPTED).exists()
                {
                    *reason = Reason::new(ReasonCode::RunLost, "its machine was shut down");
                }
                Ok(Some(end))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The state of a run whose supervisor is alive, unless it is frozen.
    pub fn supervised_state(&self) -> RunState {
        if self.path(PREPARING).exists() {
            RunState::Starting
        } else if self.path(LAPSED).exists() {
            RunState::Frozen
        } else {
            RunState::Running
        }
    }

    pub fn write_end(&self, end: &RunEnd) -> io::Result<()> {
        write_json(&self.0, EXIT, end)
    }

    /// The run's current or former supervisor, if any.
    pub fn supervisor(&self) -> Option<SupervisorId> {
        read_json(&self.path(LOCK)).ok()
    }

    /// Takes the run's lock in order to abandon it. No supervisor can start the run while the lock is held, or after
    /// the result is written. Returns `None` if no supervisor could start it anyway.
    ///
    /// # Errors
    /// Fails if a supervisor is alive or the lock cannot be checked now.
    pub fn claim(&self) -> io::Result<Option<File>> {
        let path = self.path(LOCK);
        let opened = match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                File::options().create(true).append(true).open(&path)
            }
            opened => opened,
        };
        let lock = match opened {
            Ok(lock) => lock,
            // A supervisor could not write its identity there either.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::StorageFull
                ) =>
            {
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        for _ in 0..CLAIM_TRIES {
            match lock.try_lock() {
                Ok(()) => return Ok(Some(lock)),
                Err(std::fs::TryLockError::WouldBlock) => {
                    // A dead supervisor's children may still hold the lock, but a run whose lock names one is never
                    // restarted.
                    if self.supervisor().is_some_and(|id| !id.is_alive()) {
                        return Ok(None);
                    }
                    std::thread::sleep(std::time::Duration::from_millis(1));
                }
                Err(std::fs::TryLockError::Error(_)) => return Ok(None),
            }
        }
        Err(io::ErrorKind::WouldBlock.into())
    }

    /// Whether the supervisor is alive: the lock is held, and the process that it names exists.
    pub fn is_supervised(&self) -> bool {
        let Ok(lock) = File::open(self.path(LOCK)) else { return false };
        match lock.try_lock_shared() {
            Ok(()) => false,
            Err(std::fs::TryLockError::WouldBlock) => {
                // A supervisor that has not written its identity yet also counts.
                self.supervisor().is_none_or(|id| id.is_alive())
            }
            Err(std::fs::TryLockError::Error(_)) => self.supervisor().is_some_and(|id| id.is_alive()),
        }
    }
}

fn invalid(error: serde_json::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

pub(crate) fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> io::Result<T> {
    serde_json::from_slice(&std::fs::read(path)?).map_err(invalid)
}

/// Atomically writes `value` as JSON to the file `name`.
pub(crate) fn write_json<T: Serialize>(folder: &Path, name: &str, value: &T) -> io::Result<()> {
    let draft = folder.join(format!(".{name}.draft"));
    let mut file = File::create(&draft)?;
    file.write_all(&serde_json::to_vec(value).map_err(invalid)?)?;
    drop(file);
    std::fs::rename(&draft, folder.join(name))
}

/// Whether `path` stays inside the folder that it is relative to: 1 to 1,024 bytes, no root, no `..`, no `.` alone.
pub fn is_inside(path: &str) -> bool {
    use std::path::Component;
    let mut named = false;
    let plain = Path::new(path).components().all(|part| {
        named |= matches!(part, Component::Normal(_));
        matches!(part, Component::Normal(_) | Component::CurDir)
    });
    plain && named && path.len() <= 1024 && !path.contains('\0')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_that_leave_the_folder_are_detected() {
        for good in ["a", "a/b", "./a", "数据/输入.csv"] {
            assert!(is_inside(good), "{good}");
        }
        for bad in ["", ".", "/", "/etc/passwd", "../a", "a/../../b", "a\0b"] {
            assert!(!is_inside(bad), "{bad}");
        }
    }
}
