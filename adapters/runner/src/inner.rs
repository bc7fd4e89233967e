//! State shared by the gateway's handle and its runner connections: all runs and their transitions.

use crate::certificate::Certificate;
use crate::config::GatewayConfig;
use crate::gang::Gang;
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
use std::time::Instant;
use tokio::sync::{Notify, broadcast, watch};
use tokio_util::sync::CancellationToken;

pub(super) struct Inner {
    pub config: GatewayConfig,
    pub secret: Vec<u8>,
    pub runs: Mutex<BTreeMap<RunKey, Run>>,
    /// By adapter, when a runner last connected or delivered its result.
    pub last_contacts: Mutex<BTreeMap<String, Instant>>,
    pub stores: Mutex<BTreeMap<RunKey, std::sync::Weak<dyn adapter_contract::chunks::StoreLink>>>,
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

    /// Persists the run's result unless it already has one. Syncs to disk, blocking only this run.
    pub fn end(&self, key: &RunKey, end: RunEnd) -> io::Result<()> {
        let Some(writing) = self.writing(key) else { return Ok(()) };
        let _one = lock(&writing);
        self.write_end(key, end)
    }

    /// Like [`Self::end`], for a caller that holds the run's `writing`.
    pub fn write_end(&self, key: &RunKey, end: RunEnd) -> io::Result<()> {
        if lock(&self.runs).get(key).is_none_or(Run::has_ended) {
            return Ok(());
        }
        self.folder(key).write_end(&end)?;
        let mut runs = lock(&self.runs);
        let Some(run) = runs.get_mut(key) else { return Ok(()) };
        run.state = RunState::Ended(end);
        run.secrets = None;
        run.control.send_modify(|count| *count += 1);
        let state = run.state.clone();
        self.publish(run, *key, state);
        self.moved.notify_waiters();
        Ok(())
    }

    /// Reads the gang of a run; `None` if the run has ended or was removed.
    pub fn with_live_gang<T>(&self, key: &RunKey, read: impl FnOnce(&Gang) -> T) -> Option<T> {
        lock(&self.runs).get(key).filter(|run| !run.has_ended()).map(|run| read(&run.gang))
    }

    pub fn publish(&self, run: &Run, key: RunKey, state: RunState) {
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
        let bound = run.gang.attach(hello, connection)?;
        self.note_contact(&run.adapter);
        run.seen = Instant::now();
        let lease_left = run.renewed.map(|(at, ttl_ms)| {
            ttl_ms.saturating_sub(u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX)).max(1)
        });
        self.moved.notify_waiters();
        Ok(Attachment { control: run.control.subscribe(), lease_ttl_ms: lease_left.unwrap_or(0), bound })
    }

    pub fn writing(&self, key: &RunKey) -> Option<Arc<Mutex<()>>> {
        lock(&self.runs).get(key).map(|run| Arc::clone(&run.writing))
    }

    /// Persists the owner of a rank.
    pub fn bind(&self, key: &RunKey, hello: &proto::Hello) -> io::Result<()> {
        let Some(writing) = self.writing(key) else { return Ok(()) };
        let _one = lock(&writing);
        let folder = self.folder(key);
        folder.make_rank(hello.rank)?.bind(&hello.instance)?;
        if let Some(rank) = lock(&self.runs).get_mut(key).and_then(|run| run.gang.ranks.get_mut(hello.rank as usize)) {
            rank.bound = rank.runner.as_ref() == Some(&hello.instance);
        }
        Ok(())
    }

    pub fn detach(&self, key: &RunKey, connection: u64) {
        if let Some(run) = lock(&self.runs).get_mut(key)
            && run.gang.detach(connection)
        {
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
