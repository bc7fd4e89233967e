//! The node's handle to its pair: starts the threads when they are needed, invites and removes a standby, and reports.

use crate::addresses::{Addresses, Local, host_text};
use crate::control::{self, Message};
use crate::driver::Driver;
use crate::layout::Layout;
use crate::link::{Link, Purpose, Secret};
use crate::listener::{self, Inbound};
use crate::stored::Stored;
use crate::stream::send::{self, Report};
use crate::{join, registry_copy};
use adapter_contract::sync::lock;
use consensus_base::shared::Shared;
use consensus_base::time::Monotonic;
use consensus_raft::RegistryHandle;
use consensus_registry::pair::{Command, CommandError, Input, Mode, NodeId, Pair, State, Timing};
use consensus_store::{Format, Records, StoreError};
use node_api::audit::AuditEntry;
use node_api::problem::{ApiError, Code};
use node_api::standby::{StandbyInvitation, StandbyPeer, StandbyStatus};
use node_api::time::timestamp;
use node_config::Config;
use node_dependencies::Dependencies;
use node_http::audit::AuditLog;
use node_membership::witness::COPY;
use node_telemetry::spawn::spawn_blocking;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) const REMOVED: &str = "this node was removed as the region's standby. Delete its data folder, which holds \
    the region's keys, or join again with `causeway standby join`";
const RECONNECT_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a stream that failed before it was in sync doubles up to this, because each attempt sends all rows.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The shortest time between two copies of the registry's state that no request waits for.
const REGISTRY_INTERVAL: Duration = Duration::from_secs(2);
/// With fewer voters, no other region can give the registry back.
const VOTERS_MIN: usize = 3;

/// What the pair needs from the running region.
pub struct Region {
    /// The registry.
    pub registry: RegistryHandle,
    /// The audit log.
    pub audit: Option<AuditLog>,
    /// Knows what depends on this machine's pools, which a switch leaves behind.
    pub dependencies: Arc<Dependencies>,
    /// This machine's address, for a token if `[standby]` names none.
    pub ip: Option<IpAddr>,
    /// The region's runtime.
    pub runtime: tokio::runtime::Handle,
}

/// This node's part in its region's pair. Cheap to clone.
#[derive(Clone)]
pub struct Standby(pub(crate) Shared<Inner>);

pub(crate) struct Inner {
    pub driver: Arc<Driver>,
    pub inbound: Inbound,
    pub records: OnceLock<Records>,
    pub region: OnceLock<Region>,
    pub switch: CancellationToken,
    pub backlog_bytes: AtomicU64,
    pub has_taken_over: AtomicBool,
    /// Whether no new stream may begin.
    pub is_suspended: AtomicBool,
    /// Held while a copy of the registry is published.
    pub publishing: Mutex<()>,
    /// The registry's index in the latest copy.
    published_index: AtomicU64,
    is_listening: Mutex<bool>,
    is_replicating: Mutex<bool>,
}

pub(crate) fn conflict(detail: impl Into<String>) -> ApiError {
    ApiError::new(Code::Conflict, detail)
}

pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    spawn_blocking(work).await.map_err(|error| ApiError::new(Code::Internal, error.to_string()))
}

/// A node with unusable records must send no heartbeat: it would keep the other node from taking over, or replace that
/// node's records with its own.
fn check_records(config: &Config, stored: &Stored) -> io::Result<()> {
    let may_reseed = Pair::new(stored.state.clone(), Timing::default(), Monotonic(0)).may_reseed();
    if stored.peer.is_none() || may_reseed {
        return Ok(());
    }
    let cause = match config.records_dir() {
        folder if !folder.exists() => format!("{} is missing", folder.display()),
        folder => match open_in_own_format(&folder) {
            Ok(_) => return Ok(()),
            Err(error) => error.to_string(),
        },
    };
    Err(io::Error::other(format!(
        "this node's records are unusable: {cause}. If that cannot be repaired, let the other node be the active one, and \
         join it with an empty data folder"
    )))
}

/// Records of an earlier format are usable: they are migrated when the region starts here.
fn open_in_own_format(folder: &std::path::Path) -> Result<Records, StoreError> {
    Records::open_in(folder, &Format::of(folder)?.unwrap_or(Format::CURRENT))
}

impl Standby {
    /// Keeps the other node from replacing the records while the guard lives, even if this node is demoted. Blocking.
    pub fn exclude_streams(&self) -> std::sync::MutexGuard<'_, ()> {
        lock(&self.0.inbound.applying)
    }

    /// Whether the data folder belongs to a pair, or did. Its region must then start only after [`Standby::until_active`].
    pub fn is_paired(config: &Config) -> io::Result<bool> {
        Ok(Stored::load(&Layout::of(config))?.is_some())
    }

    /// Reads the pair's state, and starts talking to the other node if there is one. The data folder must be locked.
    pub fn open(config: &Config, version: String) -> io::Result<Self> {
        let layout = Layout::of(config);
        let loaded = Stored::load(&layout)?;
        let is_saved = loaded.is_some();
        let stored = loaded.unwrap_or_else(|| Stored::new(State::first(NodeId(rand::random()))));
        if stored.is_removed {
            return Err(io::Error::other(REMOVED));
        }
        check_records(config, &stored)?;
        let has_secret = join::standing_secret(&config.standby)?.is_some();
        let must_listen = has_secret || stored.peer.is_some() || stored.valid_invitation().is_some();
        let standby = Self(Shared::new(Inner {
            driver: Arc::new(Driver::new(Local::new(config, version), layout, stored, is_saved)),
            inbound: Inbound::default(),
            records: OnceLock::new(),
            region: OnceLock::new(),
            switch: CancellationToken::new(),
            backlog_bytes: AtomicU64::new(0),
            has_taken_over: AtomicBool::new(false),
            is_suspended: AtomicBool::new(false),
            publishing: Mutex::new(()),
            published_index: AtomicU64::new(0),
            is_listening: Mutex::new(false),
            is_replicating: Mutex::new(false),
        }));
        if must_listen {
            standby.listen()?;
        }
        standby.0.driver.drive(|_, _| ());
        Ok(standby)
    }

    fn listen(&self) -> io::Result<()> {
        let (mut is_listening, driver) = (lock(&self.0.is_listening), &self.0.driver);
        if *is_listening {
            return Ok(());
        }
        let address = &driver.local.config.standby.listen;
        let socket = TcpListener::bind(address.as_str())
            .map_err(|error| io::Error::other(format!("cannot listen on {address} (`standby.listen`): {error}")))?;
        let bound = socket.local_addr()?;
        driver.local.bound.get_or_init(|| bound);
        let (this, timers, sender) = (self.clone(), driver.clone(), driver.clone());
        driver.supervise("standby-listener", move || listener::run(&this, &socket))?;
        driver.supervise("standby-driver", move || timers.run())?;
        driver.supervise("standby-control", move || sender.outbox.run(&sender))?;
        *is_listening = true;
        Ok(())
    }

    pub(crate) fn secret_for(&self, purpose: Purpose) -> Option<Secret> {
        match purpose {
            Purpose::Control | Purpose::Stream => self.0.driver.core().stored.secret.clone(),
            Purpose::Invited => self.0.driver.core().stored.valid_invitation(),
            Purpose::Unattended => join::standing_secret(&self.0.driver.local.config.standby).ok().flatten(),
        }
    }

    /// Call it before the region's first write. With a standby, writes then complete as the pair's mode permits.
    pub fn attach(&self, records: &Records) -> io::Result<()> {
        self.0.records.get_or_init(|| records.clone());
        if self.0.driver.peer().is_some() { self.replicate() } else { Ok(()) }
    }

    /// Call it once the region's features have started.
    pub fn set_region(&self, region: Region) {
        self.0.region.get_or_init(|| region);
        if let Some((former, _)) = self.0.driver.peer().filter(|_| self.0.has_taken_over.load(Ordering::Relaxed)) {
            self.audit("took_over", &former);
        }
    }

    /// Records the address that the HTTP API has bound.
    pub fn set_http_address(&self, address: SocketAddr) {
        *lock(&self.0.driver.local.http) = Some(address);
        self.0.driver.drive(|_, _| ());
    }

    /// Passes on whether the registry can be the witness.
    pub fn set_automatic(&self, is_automatic: bool) {
        self.0.driver.handle(Input::Automatic(is_automatic));
    }

    pub(crate) fn audit(&self, event: &str, other_node: &str) {
        let Some(log) = self.0.region.get().and_then(|region| region.audit.as_ref()) else { return };
        let mut entry = AuditEntry { event: Some(event.to_owned()), time: timestamp(), ..Default::default() };
        let (origin, generation) = self.0.driver.state().tenure();
        entry.detail.insert("other_node".to_owned(), other_node.into());
        entry.detail.insert("generation".to_owned(), generation.into());
        entry.detail.insert("active_by".to_owned(), serde_json::json!(origin));
        log.push(entry);
    }

    /// Puts the gate in front of all writes, and keeps a stream to the standby from now on.
    pub(crate) fn replicate(&self) -> io::Result<()> {
        let (mut is_replicating, driver) = (lock(&self.0.is_replicating), &self.0.driver);
        let Some(records) = self.0.records.get().filter(|_| !*is_replicating).cloned() else { return Ok(()) };
        records.replicate_to(driver.gate.clone());
        let (gate, layout, this) = (driver.gate.clone(), driver.layout.clone(), self.clone());
        adapter_files::mirror::install(Arc::new(move |path: &std::path::Path| gate.flush_path(&layout, path)));
        driver.supervise("standby-stream", move || this.keep_streaming(&records))?;
        *is_replicating = true;
        Ok(())
    }

    fn keep_streaming(&self, records: &Records) -> io::Result<()> {
        let (driver, mut pause) = (&self.0.driver, RECONNECT_INTERVAL);
        loop {
            std::thread::sleep(pause);
            let status = driver.status();
            let is_heard = status.peer_silent_ms.is_some_and(|ms| ms < Timing::default().alone_after_ms);
            // The first stream carries a copy of the registry, so that a standby in sync always has one.
            let is_ready =
                self.0.published_index.load(Ordering::Relaxed) > 0 && !self.0.is_suspended.load(Ordering::Relaxed);
            let Some((address, secret)) = driver.peer().filter(|_| status.mode == Mode::Alone && is_heard && is_ready)
            else {
                pause = RECONNECT_INTERVAL;
                continue;
            };
            let was_synced = AtomicBool::new(false);
            let report = |report: Report| match report {
                Report::BacklogBytes(bytes) => self.0.backlog_bytes.store(bytes, Ordering::Relaxed),
                Report::Input(input) => {
                    was_synced.store(input == Input::Synced, Ordering::Relaxed);
                    *lock(&driver.last_error) = None;
                    driver.handle(input);
                }
            };
            let link = Link::dial(&address, Purpose::Stream, &secret);
            let parts = (&driver.layout, records, &*driver.gate);
            let ended = link.and_then(|link| send::run(link, status.generation, parts, report));
            driver.gate.end_stream();
            driver.handle(Input::StreamBroken);
            if let Err(error) = ended {
                driver.note_error(format!("the copy to the standby at {address} ended: {error}"));
            }
            let was_synced = was_synced.load(Ordering::Relaxed);
            pause = if was_synced { RECONNECT_INTERVAL } else { RETRY_INTERVAL_MAX.min(2 * pause) };
        }
    }

    /// Keeps the standby's copy of the registry's state recent. Spends at most a tenth of the time on it.
    pub async fn copy_registry(self, registry: RegistryHandle) {
        let mut applied = registry.watch_applied();
        loop {
            let began = Instant::now();
            applied.mark_unchanged();
            if let Err(error) = self.publish_registry().await {
                self.0.driver.note_error(format!("failed to copy the registry: {}", error.detail));
                applied.mark_changed();
            }
            let is_first = self.0.published_index.load(Ordering::Relaxed) == 0;
            let pause = if is_first { RECONNECT_INTERVAL } else { REGISTRY_INTERVAL.max(10 * began.elapsed()) };
            tokio::time::sleep(pause).await;
            if !is_first && applied.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns once the standby has the registry's state as it is now.
    async fn publish_registry(&self) -> Result<(), ApiError> {
        let this = self.clone();
        let publish = move || -> io::Result<()> {
            let Some(region) = this.0.region.get() else { return Ok(()) };
            let (driver, applied) = (&this.0.driver, *region.registry.watch_applied().borrow());
            let _one = lock(&this.0.publishing);
            if this.0.published_index.load(Ordering::Relaxed) < applied {
                let snapshot = region.runtime.block_on(region.registry.snapshot());
                let (folder, _) = snapshot.map_err(|error| io::Error::other(error.to_string()))?;
                registry_copy::publish(&driver.layout, &driver.gate, COPY, &folder)?;
                this.0.published_index.store(applied, Ordering::Relaxed);
            }
            Ok(())
        };
        blocking(publish).await?.map_err(|error| ApiError::new(Code::Unavailable, error.to_string()))
    }

    pub(crate) fn applied_index(&self) -> Option<u64> {
        self.0.region.get().map(|region| *region.registry.watch_applied().borrow())
    }

    /// Returns once a request that began at `applied_index` may be acknowledged: its files are on the standby, and so is
    /// the registry if no other region holds it.
    pub(crate) async fn barrier(&self, applied_index: Option<u64>) -> Result<(), ApiError> {
        let has_few_voters = |region: &Region| region.registry.status().voters.len() < VOTERS_MIN;
        if self.applied_index() != applied_index && self.0.region.get().is_some_and(has_few_voters) {
            self.publish_registry().await?;
        }
        let Some(records) = self.0.records.get() else { return Ok(()) };
        match records.write(consensus_store::RecordBatch::default()).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(ApiError::new(
                Code::Unavailable,
                "this node is no longer active; the request may have had an effect",
            )),
        }
    }

    /// The generation and both nodes' addresses.
    pub fn subscribe(&self) -> watch::Receiver<Addresses> {
        self.0.driver.addresses.subscribe()
    }

    /// Resolves when the region must stop here, because the other node is active or the pair has failed.
    pub async fn demoted(&self) {
        let _ = self.0.driver.mode.subscribe().wait_for(|mode| *mode == Mode::Standby).await;
    }

    /// Whether this process began as the standby, and has replaced the other node.
    pub fn has_taken_over(&self) -> bool {
        self.0.has_taken_over.load(Ordering::Relaxed)
    }

    /// Whether this node is the standby, or must become it.
    pub fn is_demoted(&self) -> bool {
        self.0.driver.current_mode() == Mode::Standby
    }

    /// Fails if the node must end: its pair's state cannot be written, or it was removed.
    pub fn check(&self) -> io::Result<()> {
        self.0.driver.failure.get().map_or(Ok(()), |cause| Err(io::Error::other(cause.clone())))
    }

    /// This node's view of the pair.
    pub fn status(&self) -> StandbyStatus {
        let (driver, status) = (&self.0.driver, self.0.driver.status());
        let peer = driver.core().stored.peer.clone().map(|peer| StandbyPeer {
            address: peer.address,
            url: peer.url,
            version: peer.version,
            silent_ms: status.peer_silent_ms,
        });
        let state = match (status.mode, status.peer_silent_ms) {
            _ if peer.is_none() => "none",
            (Mode::Blocked, _) => "blocked",
            (_, silent_ms) if silent_ms.is_none_or(|ms| ms >= Timing::default().alone_after_ms) => "unreachable",
            _ if status.in_sync => "in_sync",
            _ => "catching_up",
        };
        StandbyStatus {
            role: if status.mode == Mode::Standby { "standby" } else { "active" }.to_owned(),
            state: state.to_owned(),
            generation: status.generation,
            in_sync: status.in_sync,
            automatic: status.automatic,
            backlog_bytes: if peer.is_some() { self.0.backlog_bytes.load(Ordering::Relaxed) } else { 0 },
            last_error: lock(&driver.last_error).clone().filter(|_| !matches!(state, "none" | "in_sync")),
            peer,
        }
    }

    /// Issues a token, in place of any unused one. Blocking.
    pub(crate) fn invite(&self, ttl: Duration) -> Result<StandbyInvitation, ApiError> {
        let driver = &self.0.driver;
        if driver.peer().is_some() {
            return Err(conflict(CommandError::HasStandby.to_string()).hint("Run `causeway standby remove`."));
        }
        self.listen().map_err(|error| conflict(error.to_string()))?;
        let ip = self.0.region.get().and_then(|region| region.ip);
        let address = driver.local.info(&ip.map_or_else(|| "localhost".to_owned(), host_text)).address;
        let secret = Secret::random();
        let expires_at = timestamp() + ttl;
        let token = join::token(&address, &secret);
        driver.drive(|core, _| {
            core.stored.invitation = Some((secret, expires_at));
            driver.save(core);
        });
        Ok(StandbyInvitation { token, address, expires_at })
    }

    /// Forgets the standby, or an unused invitation. Blocking.
    pub(crate) fn remove(&self) -> Result<(), ApiError> {
        let (driver, began) = (&self.0.driver, Instant::now());
        let peer = driver.peer();
        if peer.is_none() && driver.core().stored.valid_invitation().is_none() {
            return Err(ApiError::not_found("standby"));
        }
        let forget = || {
            driver.drive(|core, now| {
                core.pair.command(now, Command::Remove)?;
                core.stored = Stored::new(core.pair.state().clone());
                driver.save(core);
                Ok::<(), CommandError>(())
            })
        };
        loop {
            match forget() {
                Ok(()) => break,
                Err(CommandError::MayTakeOver) if began.elapsed() < Duration::from_secs(8) => {
                    std::thread::sleep(Duration::from_millis(20));
                }
                Err(error) => return Err(conflict(error.to_string())),
            }
        }
        driver.gate.end_stream();
        if let Some(Err(error)) = peer.map(|peer| control::call(&peer, &Message::Removed)) {
            tracing::warn!(%error, "failed to notify the removed standby; stop it, and delete its data folder");
        }
        Ok(())
    }
}
