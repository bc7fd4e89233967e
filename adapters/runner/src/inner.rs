//! State shared by the gateway's handle and its runner connections: all runs and their transitions.

use crate::certificate::Certificate;
use crate::config::GatewayConfig;
use crate::gang::Gathering;
use crate::proto;
use crate::record::GatewayFolder;
use crate::run::Run;
use adapter_contract::contract::{RunEnd, RunEvent, RunKey, RunState};
use adapter_contract::sync::lock;
use adapter_protocol::failover::Announcement;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, broadcast, watch};
use tokio_util::sync::CancellationToken;

const SAVING_POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Inner {
    pub config: GatewayConfig,
    pub secret: Vec<u8>,
    pub runs: Mutex<BTreeMap<RunKey, Run>>,
    pub tunnels: crate::tunnels::Tunnels,
    pub events: broadcast::Sender<(String, RunEvent)>,
    /// Notified when a runner connects or disconnects, or a run ends.
    pub moved: Notify,
    pub stop: CancellationToken,
    pub certificate: Option<Arc<Certificate>>,
    pub url: String,
    pub announcement: watch::Sender<Announcement>,
    /// The folder with a runner for each machine type.
    pub runners_dir: Mutex<Option<PathBuf>>,
    /// Folders to delete.
    pub left: Sender<PathBuf>,
}

impl Inner {
    pub fn folder(&self, key: &RunKey) -> GatewayFolder {
        GatewayFolder::of(&self.config.folder, key)
    }

    /// Sets the state of a run that has not ended, and notifies subscribers.
    pub fn set(&self, key: &RunKey, state: RunState) {
        let mut runs = lock(&self.runs);
        let Some(run) = runs.get_mut(key) else { return };
        if matches!(run.state, RunState::Ended(_)) || run.state == state {
            return;
        }
        run.state = state.clone();
        self.publish(run, *key, state);
    }

    /// Persists the run's result unless it already has one. Syncs to disk, blocking only this run.
    pub fn end(&self, key: &RunKey, end: RunEnd) -> io::Result<()> {
        let Some(writing) = self.writing(key) else { return Ok(()) };
        let _one = lock(&writing);
        let end = match lock(&self.runs).get(key) {
            // A rank's failure is the cause of whatever happened while the others were saving.
            Some(run) if !matches!(run.state, RunState::Ended(_)) => run.gang.whole().unwrap_or(end),
            _ => return Ok(()),
        };
        self.folder(key).write_end(&end)?;
        let mut runs = lock(&self.runs);
        let Some(run) = runs.get_mut(key) else { return Ok(()) };
        (run.state, run.secrets, run.progress) = (RunState::Ended(end), None, None);
        run.control.send_modify(|count| *count += 1);
        let state = run.state.clone();
        self.publish(run, *key, state);
        self.moved.notify_waiters();
        Ok(())
    }

    /// Records a rank's result. A gang ends when a rank fails or the last one finishes. With `saving_ms`, a failure
    /// instead stops the others with that grace period; call [`Self::end_after_saving`] then.
    pub fn end_rank(&self, key: &RunKey, rank: u32, end: RunEnd, saving_ms: Option<u64>) -> io::Result<()> {
        if lock(&self.runs).get(key).is_none_or(|run| run.gang.is_one()) {
            return self.end(key, end);
        }
        self.folder(key).rank(rank).write_rank_end(&end)?;
        let whole = lock(&self.runs).get_mut(key).and_then(|run| run.gang.ended(rank, end));
        let Some(whole) = whole else { return Ok(()) };
        if let Some(grace_ms) = saving_ms
            && let Some(run) = lock(&self.runs).get_mut(key).filter(|run| run.gang.has_running_rank())
        {
            run.cancel.get_or_insert(grace_ms);
            run.control.send_modify(|count| *count += 1);
            return Ok(());
        }
        self.end(key, whole).inspect_err(|_| {
            // The runner will reconnect and report it again.
            if let Some(run) = lock(&self.runs).get_mut(key) {
                run.gang.reopen(rank);
            }
        })
    }

    /// If a rank has failed, waits up to `within` for the others to end or disconnect, and then ends the run. The failed
    /// rank's runner must not exit before, because the platform would then kill the others.
    pub async fn end_after_saving(self: Arc<Self>, key: RunKey, within: Duration) -> io::Result<()> {
        let began = Instant::now();
        let whole = loop {
            let (whole, is_saving) = match lock(&self.runs).get(&key) {
                Some(run) if !matches!(run.state, RunState::Ended(_)) => {
                    (run.gang.whole(), run.gang.has_running_rank())
                }
                _ => return Ok(()),
            };
            let Some(whole) = whole else { return Ok(()) };
            if !is_saving || began.elapsed() >= within {
                break whole;
            }
            let _ = tokio::time::timeout(SAVING_POLL_INTERVAL, self.moved.notified()).await;
        };
        tokio::task::spawn_blocking(move || self.end(&key, whole)).await.unwrap_or_else(|error| Err(error.into()))
    }

    /// Whether the ranks of a run may begin; `None` if the run has ended or was removed.
    pub fn gathering(&self, key: &RunKey) -> Option<Gathering> {
        let runs = lock(&self.runs);
        let run = runs.get(key).filter(|run| !matches!(run.state, RunState::Ended(_)))?;
        Some(run.gang.gathering(Duration::from_millis(self.config.gather_ms)))
    }

    fn publish(&self, run: &Run, key: RunKey, state: RunState) {
        // Having no subscribers is not an error.
        let _ = self.events.send((run.adapter.clone(), RunEvent { key, state }));
    }

    /// Attaches a connection to the run. `Err` is the reason for a permanent rejection.
    pub fn attach(&self, key: &RunKey, hello: &proto::Hello, connection: u64) -> Result<Attachment, &'static str> {
        let mut runs = lock(&self.runs);
        let run = runs.get_mut(key).ok_or("the gateway does not know the run")?;
        if matches!(run.state, RunState::Ended(_)) {
            return Err("the run has ended");
        }
        if hello.rank as usize >= run.gang.ranks.len().max(1) {
            return Err("the run has no such rank");
        }
        let bound = if run.gang.is_one() {
            match &run.runner {
                Some(owner) if *owner != hello.instance => return Err("another runner owns the run"),
                Some(_) => {}
                None => run.runner = Some(hello.instance.clone()),
            }
            run.attended = Some(connection);
            run.bound
        } else {
            run.gang.attach(hello, connection)?
        };
        run.seen = Instant::now();
        let lease_left = run.renewed.map(|(at, ttl_ms)| {
            ttl_ms.saturating_sub(u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX)).max(1)
        });
        self.moved.notify_waiters();
        Ok(Attachment { control: run.control.subscribe(), lease_ttl_ms: lease_left.unwrap_or(0), bound })
    }

    fn writing(&self, key: &RunKey) -> Option<Arc<Mutex<()>>> {
        lock(&self.runs).get(key).map(|run| Arc::clone(&run.writing))
    }

    /// Persists the owner of the run or rank, and marks a gang as begun once all ranks are connected.
    pub fn bind(&self, key: &RunKey, hello: &proto::Hello) -> io::Result<()> {
        let Some(writing) = self.writing(key) else { return Ok(()) };
        let _one = lock(&writing);
        let folder = self.folder(key);
        folder.make_rank(hello.rank)?.bind(&hello.instance)?;
        let address = {
            let mut runs = lock(&self.runs);
            let Some(run) = runs.get_mut(key) else { return Ok(()) };
            if run.gang.is_one() {
                run.bound = run.runner.as_ref() == Some(&hello.instance);
                return Ok(());
            }
            let ended = matches!(run.state, RunState::Ended(_));
            match run.gang.bind(hello.rank) {
                Some(address) if !ended => address,
                _ => return Ok(()),
            }
        };
        folder.mark_begun(&address)?;
        if let Some(run) = lock(&self.runs).get_mut(key) {
            run.gang.begun = true;
            // Wake the waiting ranks.
            run.control.send_modify(|count| *count += 1);
        }
        Ok(())
    }

    pub fn detach(&self, key: &RunKey, connection: u64) {
        if let Some(run) = lock(&self.runs).get_mut(key)
            && (run.attended == Some(connection) || run.gang.detach(connection))
        {
            (run.attended, run.renewed_when_seen) = (None, run.renewed);
            run.seen = Instant::now();
        }
        self.moved.notify_waiters();
    }
}

/// The result of attaching a connection to a run.
pub(super) struct Attachment {
    pub control: watch::Receiver<u64>,
    /// Remaining lease time; 0 if unknown.
    pub lease_ttl_ms: u64,
    /// Whether the runner's ownership is already on disk.
    pub bound: bool,
}
