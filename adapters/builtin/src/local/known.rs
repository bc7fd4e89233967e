//! The in-memory table of runs, updated from supervisors' notices and, as a fallback, by polling the run folders.

use super::container::{EngineState, IMAGES};
use super::disk::DiskCheck;
use super::firewall::Firewall;
use super::folder::{Notice, NoticeState, RunFolder, RunRecord};
use super::group::Controllers;
use super::launcher::Launcher;
use super::pids::{Descent, RunPids};
use super::prepare::remove_tree;
use super::supervisor::LaunchHello;
use super::uids::UidPool;
use super::{clock, folder};
use adapter_contract::contract::{RunEnd, RunEvent, RunKey, RunState, Usage};
use adapter_contract::job::RunSecrets;
use adapter_machine::{Accelerators, LocalConfig};
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{broadcast, mpsc};

/// Interval for checking the locks of active runs, to detect supervisors that died without reporting.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the launcher may take to start a run before it is asked again.
const UNSTARTED_MS: u64 = 3000;

/// A run as it is known in memory.
#[derive(Debug, Clone)]
pub(super) struct Known {
    pub(super) key: RunKey,
    pub(super) state: RunState,
    pub(super) uid: Option<u32>,
    /// Held until the supervisor fetches them.
    pub(super) secrets: Option<RunSecrets>,
    /// Thousandths of each device that it holds until it ends.
    pub(super) shares: BTreeMap<String, u64>,
}

pub(super) struct Runs {
    pub(super) resume: Arc<super::chunks::ResumeFolders>,
    pub(super) exports: super::exports::Exports,
    pub(super) space: super::space::Space,
    pub(super) config: LocalConfig,
    /// The current pools; at first those of `config`.
    pub(super) pools: Mutex<Vec<cpi::resource::PoolSpec>>,
    /// The runs folder, held open so that sockets in it have short names.
    pub(super) runs_dir: File,
    pub(super) runs: Mutex<BTreeMap<String, Known>>,
    pub(super) uids: Mutex<Option<UidPool>>,
    /// `None` without root, like `uids`.
    pub(super) firewall: Option<Firewall>,
    pub(super) controllers: Controllers,
    pub(super) accelerators: Accelerators,
    pub(super) disk: DiskCheck,
    pub(super) check: super::check::OperatorCheck,
    pub(super) cache: Option<super::mounts::OwnCache>,
    pub(super) shared_inputs: super::shared_inputs::SharedInputs,
    pub(super) engine: EngineState,
    pub(super) launcher: Launcher,
    pub(super) hello: Mutex<Result<LaunchHello, String>>,
    pub(super) events: broadcast::Sender<RunEvent>,
    pub(super) socket: UnixDatagram,
}

impl Runs {
    pub(super) fn folder(&self, name: &str) -> RunFolder {
        RunFolder(self.config.runs_dir.join(name))
    }

    /// Loads all run folders. Returns the names of runs that were submitted but never started and may still start.
    pub(super) fn scan(&self) -> io::Result<Vec<String>> {
        let mut unstarted = Vec::new();
        for entry in std::fs::read_dir(&self.config.runs_dir)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            if !entry.file_type()?.is_dir() || name == folder::ETC || name == IMAGES || name == super::mounts::CACHE {
                continue;
            }
            if [super::volumes::VOLUMES, super::chunks::RESUME, super::shared_inputs::SHARED_INPUTS].contains(&&*name) {
                continue;
            }
            // Partly created or partly removed when the node died, or not yet on the disk at a power cut.
            let is_torn = entry.path().join(folder::REQUEST).metadata().is_ok_and(|request| request.len() == 0);
            if name.starts_with('.') || is_torn {
                if let Err(error) = remove_tree(&entry.path()) {
                    tracing::warn!(folder = name, %error, "failed to remove a leftover folder");
                }
                continue;
            }
            let folder = RunFolder(entry.path());
            let record = match folder.read_record() {
                Ok(record) => record,
                Err(error) => {
                    tracing::warn!(run = name, %error, "skipping a run folder with an unreadable request");
                    continue;
                }
            };
            if let (Some(uid), Some(pool)) = (record.uid, lock(&self.uids).as_mut()) {
                pool.note(uid);
            }
            if let Some((uid, firewall)) = record.uid.zip(self.firewall.as_ref()).filter(|_| record.has_closed_ports) {
                firewall.note(uid, record.options.rank_hosts.clone());
            }
            let state = match folder.read_end() {
                Ok(Some(end)) => RunState::Ended(end),
                Ok(None) if folder.is_supervised() => folder.supervised_state(),
                Ok(None) if folder.supervisor().is_none() && is_fresh(&record) => {
                    unstarted.push(name.clone());
                    RunState::Starting
                }
                Ok(None) => {
                    self.mark_lost(&name, &record, "its supervisor is gone").map_or(RunState::Running, RunState::Ended)
                }
                Err(error) => {
                    tracing::warn!(run = name, %error, "failed to read a run's result");
                    self.mark_lost(&name, &record, "its result cannot be read")
                        .map_or(RunState::Running, RunState::Ended)
                }
            };
            lock(&self.runs).insert(
                name,
                Known { key: record.request.key, state, uid: record.uid, secrets: None, shares: record.grant.shares },
            );
        }
        Ok(unstarted)
    }

    /// Kills the remains of a run without a supervisor and records it as lost. Returns `None` if a supervisor has
    /// started it meanwhile.
    pub(super) fn mark_lost(&self, name: &str, record: &RunRecord, why: &str) -> Option<RunEnd> {
        // Hold the lock until the result is written, so that a late supervisor starts before this or never.
        let _lock = match self.folder(name).claim() {
            Ok(lock) => lock,
            Err(error) => {
                tracing::info!(run = name, %error, "not abandoning a run that may still have a supervisor");
                return None;
            }
        };
        if let Ok(Some(end)) = self.folder(name).read_end() {
            return Some(end);
        }
        let mut group = self.controllers.group_of(&record.group_name());
        if let Some(group) = group.as_mut() {
            group.adopt_freezer();
        }
        // After a reboot this run has no processes left, and its user id may belong to a new run.
        if record.boot_id == clock::boot_id() {
            let descent = Descent::Marked(&record.request.key);
            RunPids { group: group.as_ref(), uid: record.uid, descent }.kill_all();
            if let Some(group) = &group {
                group.delete();
            }
        }
        let end = RunEnd {
            exit_code: None,
            signal: None,
            reason: Some(Reason::new(ReasonCode::RunLost, why)),
            usage: Usage::default(),
            outputs: Vec::new(),
        };
        if let Err(error) = self.folder(name).write_end(&end) {
            tracing::warn!(run = name, %error, "failed to write the result of a lost run");
        }
        Some(end)
    }

    /// Applies a notice from a supervisor or the launcher. The folder is authoritative, so late or repeated notices are
    /// harmless.
    pub(super) fn note(&self, notice: &Notice) {
        let state = match notice.state {
            NoticeState::Running => RunState::Running,
            NoticeState::Frozen => RunState::Frozen,
            NoticeState::Ended => match self.folder(&notice.run).read_end() {
                Ok(Some(end)) => RunState::Ended(end),
                Ok(None) => return,
                Err(error) => {
                    tracing::warn!(run = notice.run, %error, "failed to read a run's result");
                    return;
                }
            },
            NoticeState::Gone => return self.check_run(&notice.run),
        };
        self.change(&notice.run, state);
    }

    pub(super) fn change(&self, name: &str, state: RunState) {
        let mut runs = lock(&self.runs);
        let Some(known) = runs.get_mut(name) else { return };
        if matches!(known.state, RunState::Ended(_)) || known.state == state {
            return;
        }
        known.state = state.clone();
        known.secrets.take_if(|_| matches!(state, RunState::Ended(_)));
        let key = known.key;
        drop(runs);
        // Having no subscribers is not an error.
        let _ = self.events.send(RunEvent { key, state });
    }

    /// Checks the locks of all active runs. Returns the runs to launch again because the launcher died before starting
    /// them.
    fn check_locks(&self) -> Vec<String> {
        let living: Vec<(String, bool)> = lock(&self.runs)
            .iter()
            .filter(|(_, known)| !matches!(known.state, RunState::Ended(_)))
            .map(|(name, known)| (name.clone(), known.state == RunState::Starting))
            .collect();
        let mut unstarted = Vec::new();
        for (name, starting) in living {
            let folder = self.folder(&name);
            if folder.is_supervised() {
                if starting && folder.supervised_state() == RunState::Running {
                    self.change(&name, RunState::Running);
                }
            } else if !starting || folder.supervisor().is_some() {
                self.check_run(&name);
            } else if let Ok(record) = folder.read_record() {
                // A run without a record is skipped: its folder is still being prepared.
                let waited_ms = clock::boot_ms().saturating_sub(record.submitted_ms);
                if !is_fresh(&record) {
                    if let Some(end) = self.mark_lost(&name, &record, "the run could not be started within its lease") {
                        self.change(&name, RunState::Ended(end));
                    }
                } else if waited_ms > UNSTARTED_MS {
                    unstarted.push(name);
                }
            }
        }
        unstarted
    }

    async fn check_and_relaunch(&self) {
        for name in self.check_locks() {
            if let Err(error) = self.launcher.launch(&name).await {
                tracing::warn!(run = name, %error, "failed to launch a submitted run; will retry");
            }
        }
    }

    /// Checks a run whose supervisor appears to be gone.
    pub(super) fn check_run(&self, name: &str) {
        let folder = self.folder(name);
        match folder.read_end() {
            Ok(Some(end)) => self.change(name, RunState::Ended(end)),
            Ok(None) if !folder.is_supervised() => {
                // The supervisor may have written the result between the two checks.
                let end = match folder.read_end() {
                    Ok(Some(end)) => end,
                    _ => {
                        let Ok(record) = folder.read_record() else { return };
                        let Some(end) = self.mark_lost(name, &record, "its supervisor died") else { return };
                        end
                    }
                };
                self.change(name, RunState::Ended(end));
            }
            _ => {}
        }
    }

    pub(super) fn state_of(&self, name: &str) -> Option<RunState> {
        lock(&self.runs).get(name).map(|known| known.state.clone())
    }

    /// Lets a later run have the user id of one that is gone. Blocking.
    pub(super) fn free_uid(&self, uid: Option<u32>) {
        let Some(uid) = uid else { return };

        if let Some(firewall) = &self.firewall {
            firewall.remove(uid);
        }
        if let Some(pool) = lock(&self.uids).as_mut() {
            pool.free(uid);
        }
    }
}

/// Binds the notice socket through the folder's descriptor, because socket paths are limited to 107 bytes.
pub(super) fn listen(runs_dir: &File) -> io::Result<UnixDatagram> {
    let path = PathBuf::from(format!("/proc/self/fd/{}/{}", runs_dir.as_raw_fd(), folder::EVENTS));
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let socket = UnixDatagram::bind(&path)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Receives notices, and polls for runs whose supervisor has died.
pub(super) async fn watch(inner: Arc<Runs>, mut notices: mpsc::UnboundedReceiver<Notice>) {
    let socket = match inner.socket.try_clone().and_then(tokio::net::UnixDatagram::from_std) {
        Ok(socket) => socket,
        Err(error) => {
            tracing::error!(%error, "cannot receive run notices; falling back to polling every second");
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                inner.check_and_relaunch().await;
            }
        }
    };
    let mut poll_timer = tokio::time::interval(POLL_INTERVAL);
    poll_timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut buffer = [0; 1024];
    loop {
        tokio::select! {
            received = socket.recv(&mut buffer) => {
                let notice = received.ok().and_then(|count| serde_json::from_slice::<Notice>(&buffer[..count]).ok());
                if let Some(notice) = notice {
                    inner.note(&notice);
                }
            }
            Some(notice) = notices.recv() => inner.note(&notice),
            _ = poll_timer.tick() => inner.check_and_relaunch().await,
        }
    }
}

/// Whether a run that was submitted and not started may start now: in this boot, and within its lease.
fn is_fresh(record: &RunRecord) -> bool {
    record.boot_id == clock::boot_id()
        && clock::boot_ms().saturating_sub(record.submitted_ms) <= record.request.lease_ttl_ms
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
