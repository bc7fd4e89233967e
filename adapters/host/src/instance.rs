//! One plugin process (child, container or remote): handshake, health monitoring and shutdown.

use crate::client::{Client, breaks_protocol, status_text};
use crate::config::Launch;
use crate::dictionary::DictionarySender;
use crate::group::Confined;
use crate::jobs::JobSupport;
use crate::life::{Lifecycle, StartFailed};
use crate::link::Link;
use crate::setting::Setting;
use crate::{announce, container, link, process};
use adapter_contract::contract::{AdapterDescription, AdapterHealth};
use adapter_contract::resources::Capabilities;
use adapter_contract::sync::lock;
use adapter_protocol::wire::{PROTOCOL_MACHINES, PROTOCOL_MAX, PROTOCOL_MIN, agree, fault_of, proto, status_of};
use cpi::reason::ReasonCode;
use cpi::resource::VolumePlace;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio_util::task::TaskTracker;
use tonic::Status;

/// The first pause between health polls of a backend that is not ready. It doubles, up to the heartbeat interval.
const FIRST_POLL_PAUSE: Duration = Duration::from_millis(250);
/// How long calls are held back from a newly opened backend that is not ready yet.
const WARM_UP: Duration = Duration::from_secs(2);
/// Consecutive protocol violations after which the process is replaced.
const STRIKES_MAX: u32 = 3;
/// Maximum number of health notes kept.
const NOTES_MAX: usize = 16;

/// The plugin's handshake reply.
#[derive(Debug, Clone)]
pub(super) struct Hello {
    pub(super) protocol: u32,
    pub(super) backend: String,
    pub(super) version: String,
    pub(super) exclusive: bool,
    pub(super) starts_processes: bool,
    pub(super) config_schema: serde_json::Value,
}

/// Where it runs.
#[derive(Debug, Clone)]
pub(super) enum Place {
    /// A child process.
    Process(u32),
    /// A container of this machine, by its id.
    Container(String),
    /// A remote plugin, by its peer address.
    Peer(SocketAddr),
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Process(pid) => write!(f, "process {pid}"),
            Self::Container(id) => write!(f, "container {id}"),
            Self::Peer(peer) => write!(f, "dialled in from {peer}"),
        }
    }
}

impl Place {
    /// Returns 0 unless the plugin is a child process.
    pub(super) fn pid(&self) -> u32 {
        match self {
            Self::Process(pid) => *pid,
            Self::Container(_) | Self::Peer(_) => 0,
        }
    }
}

pub(super) struct Instance {
    pub(super) number: u64,
    pub(super) place: Place,
    pub(super) hello: Hello,
    pub(super) started: Instant,
    /// Tracks in-flight calls.
    pub(super) calls: TaskTracker,
    client: Client,
    dictionary: DictionarySender,
    setting: Setting,
    about: OnceLock<(AdapterDescription, Capabilities)>,
    jobs: OnceLock<Option<JobSupport>>,
    health: Mutex<AdapterHealth>,
    missed: AtomicU32,
    unready: AtomicU32,
    was_ready: AtomicBool,
    strikes: AtomicU32,
    answers: AtomicU64,
    lifecycle: Arc<Lifecycle>,
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.lifecycle.stop.cancel();
    }
}

impl Instance {
    /// Starts the process and agrees on a protocol. The backend is not open yet.
    pub(super) async fn start(setting: &Setting, launch: &Launch, number: u64) -> Result<Arc<Self>, StartFailed> {
        let (place, socket, lifecycle) = match launch {
            Launch::Program(program) => {
                let (pid, socket, lifecycle) = process::start(setting, program, number).await?;
                (Place::Process(pid), socket, lifecycle)
            }
            Launch::Container(image) => {
                let (id, socket, lifecycle) = container::start(setting, image, number).await?;
                (Place::Container(id), socket, lifecycle)
            }
            Launch::Dialled => return Err(StartFailed::permanent("a remote plugin cannot be started by the node")),
        };
        // The deadline excludes the time to hash the program or create the container.
        let deadline = tokio::time::Instant::now() + setting.timing.start();
        let connected = {
            let (lifecycle, output) = (Arc::clone(&lifecycle), Arc::clone(&setting.output));
            async move { process::connect(&socket, &lifecycle, &output).await }
        };
        Self::greet(setting, number, place, lifecycle, deadline, connected).await
    }

    /// Agrees on a protocol with a plugin that dialled in.
    pub(super) async fn welcome(setting: &Setting, link: Link, number: u64) -> Result<Arc<Self>, StartFailed> {
        let deadline = tokio::time::Instant::now() + setting.timing.start();
        let place = Place::Peer(link.peer);
        let opened = tokio::time::timeout_at(deadline, link::open(link)).await;
        let (client, lifecycle) = opened.map_err(|_| StartFailed::passing("its connection does not answer"))??;
        let announced = announce::begin(client.clone(), setting.announcements.clone(), lifecycle.gone.clone());
        Self::greet(setting, number, place, lifecycle, deadline, async { announced.await.map(|()| client) }).await
    }

    async fn greet(
        setting: &Setting,
        number: u64,
        place: Place,
        lifecycle: Arc<Lifecycle>,
        deadline: tokio::time::Instant,
        connected: impl Future<Output = Result<Client, StartFailed>>,
    ) -> Result<Arc<Self>, StartFailed> {
        // Stops the process if the start fails or is cancelled.
        let guard = lifecycle.stop.clone().drop_guard();
        let greeted = async {
            let client = connected.await?;
            let hello = handshake(client.clone(), setting, number).await?;
            Ok((client, hello))
        };
        let (client, hello) = tokio::select! {
            greeted = tokio::time::timeout_at(deadline, greeted) => greeted.map_err(|_| {
                StartFailed::passing(format!("the handshake timed out after {} ms", setting.timing.start_ms))
            })??,
            () = lifecycle.gone.cancelled() => return Err(StartFailed::passing(lifecycle.exit_reason(&setting.output))),
        };
        let _ = guard.disarm();
        if let Place::Process(pid) = place
            && !hello.starts_processes
        {
            process::confine(setting, number, pid, &lifecycle).await;
        }
        Ok(Arc::new(Self {
            number,
            place,
            hello,
            started: Instant::now(),
            calls: TaskTracker::new(),
            dictionary: DictionarySender::new(client.clone()),
            client,
            setting: setting.clone(),
            about: OnceLock::new(),
            jobs: OnceLock::new(),
            health: Mutex::new(AdapterHealth { ready: false, notes: vec!["not open yet".to_owned()] }),
            missed: AtomicU32::new(0),
            unready: AtomicU32::new(0),
            was_ready: AtomicBool::new(false),
            strikes: AtomicU32::new(0),
            answers: AtomicU64::new(0),
            lifecycle,
        }))
    }

    /// Opens the backend. It need not become ready, because its platform may be down.
    pub(super) async fn open(&self) -> Result<(), StartFailed> {
        let opened = async {
            let configured = tokio::time::timeout(self.setting.timing.start(), self.configure()).await;
            let within = self.setting.timing.start_ms;
            configured.map_err(|_| StartFailed::passing(format!("it did not open within {within} ms")))??;
            self.until_ready(WARM_UP.min(self.setting.timing.start())).await;
            Ok(())
        };
        tokio::select! {
            opened = opened => opened,
            () = self.gone() => Err(StartFailed::passing(self.why())),
        }
    }

    /// Like [`Self::open`], but fails unless the backend becomes ready.
    pub(super) async fn open_ready(&self) -> Result<(), StartFailed> {
        let (begun, timing) = (Instant::now(), &self.setting.timing);
        self.open().await?;
        tokio::select! {
            () = self.until_ready(timing.start().saturating_sub(begun.elapsed())) => {}
            () = self.gone() => return Err(StartFailed::passing(self.why())),
        }
        match self.health() {
            AdapterHealth { ready: true, .. } => Ok(()),
            AdapterHealth { notes, .. } => {
                let (within, notes) = (timing.start_ms, notes.join("; "));
                Err(StartFailed::passing(format!("it was not healthy within {within} ms: {notes}")))
            }
        }
    }

    /// Polls the health until the backend is ready, for at most `within`.
    async fn until_ready(&self, within: Duration) {
        let polling = async {
            let mut pause = FIRST_POLL_PAUSE;
            while !self.health().ready {
                tokio::time::sleep(pause.min(self.setting.timing.heartbeat())).await;
                pause = pause.saturating_mul(2);
                // The heartbeats deal with a plugin that does not respond.
                let _ = self.ask_health().await;
            }
        };
        let _ = tokio::time::timeout(within, polling).await;
    }

    async fn configure(&self) -> Result<(), StartFailed> {
        let call_error = |verb: &'static str| {
            move |status: Status| match fault_of(&status) {
                // Plugins reject their configuration with this code, whose sentence is about task documents.
                Some(error) if !error.retryable && error.reason.code == ReasonCode::InvalidTask => {
                    StartFailed::permanent(format!("{verb}: invalid configuration: {}", error.reason.detail))
                }
                // Restarting would repeat a refused login, which can lock the account.
                Some(error) if !error.retryable || error.reason.code == ReasonCode::NotPermitted => {
                    StartFailed::permanent(format!("{verb}: {error}"))
                }
                Some(error) if error.reason.code == ReasonCode::AdapterDown => {
                    StartFailed::outage(format!("{verb}: {error}"))
                }
                Some(error) => StartFailed::passing(format!("{verb}: {error}")),
                None => StartFailed::passing(format!("{verb}: {}", status_text(&status))),
            }
        };
        if self.setting.spec.config.get("chip_names").is_some()
            && self.hello.config_schema.pointer("/properties/chip_names").is_none()
        {
            return Err(StartFailed::permanent(format!(
                "`chip_names` is set for it or one of its pools, but the {} plugin {} has no such key: remove the key, \
                 or upgrade the plugin",
                self.hello.backend, self.hello.version
            )));
        }
        let mut config = crate::privileged::checked_config(&self.setting.spec.config, &self.hello.config_schema)
            .map_err(StartFailed::permanent)?;

        // A worker has its own configuration.
        if !self.setting.requires_devices && self.hello.backend == "local" && self.setting.workers.is_none() {
            crate::declared_chips::allow_by_default(&mut config, &self.hello.config_schema);
        }

        // The configuration may name chips that only the federation has. `follow_dictionary` repeats a failed call.
        self.dictionary.send_active(&self.setting.spec.name).await;

        let mut client = self.client();
        let pools = adapter_contract::sync::lock(&self.setting.pools).clone();
        let request = proto::ConfigureRequest {
            config_json: config.to_string(),
            pools: pools.into_iter().map(Into::into).collect(),
            owner: self.setting.owner.clone(),
        };
        let request =
            self.setting.credentials.attach(request).map_err(|why| StartFailed::passing(why.reason.detail))?;
        client.adapter.configure(request).await.map_err(call_error("configure"))?;
        let about =
            client.adapter.describe(proto::DescribeRequest {}).await.map_err(call_error("describe"))?.into_inner();
        let wrong = |error: adapter_protocol::wire::WireError| StartFailed::permanent(format!("describe: {error}"));
        let machines = self.hello.protocol >= PROTOCOL_MACHINES;
        let can = Capabilities {
            reserves: machines && about.reserves,
            provisions: machines && about.provisions,
            streams_inventory: machines && about.streams_inventory,
            exclusive: self.hello.exclusive,
            by_runner: machines && about.by_runner,
            volumes: if machines { about.volumes().into() } else { VolumePlace::None },
            gangs: machines && about.gangs,
        };
        let mut about = AdapterDescription::try_from(&about).map_err(wrong)?;
        // Pools refer to the plugin's name, not its backend kind.
        about.backend.clone_from(&self.setting.spec.name);
        let _ = self.about.set((about, can));
        let support = client.jobs.describe_jobs(proto::DescribeRequest {}).await;
        let _ = self.jobs.set(JobSupport::of(support, matches!(self.place, Place::Peer(_)) && !can.by_runner)?);
        self.ask_health().await.map(drop).map_err(call_error("health"))
    }

    pub(super) fn client(&self) -> Client {
        self.client.clone()
    }

    pub(super) fn about(&self) -> Option<&(AdapterDescription, Capabilities)> {
        self.about.get()
    }

    pub(super) fn jobs(&self) -> Option<JobSupport> {
        self.jobs.get().copied().flatten()
    }

    pub(super) fn health(&self) -> AdapterHealth {
        lock(&self.health).clone()
    }

    /// Whether its last heartbeat was in time.
    pub(super) fn is_steady(&self) -> bool {
        self.missed.load(Ordering::Relaxed) == 0
    }

    /// Consecutive heartbeats at which the plugin reported not ready.
    pub(super) fn unready(&self) -> u32 {
        self.unready.load(Ordering::Relaxed)
    }

    /// Whether the backend has ever reported ready.
    pub(super) fn was_ready(&self) -> bool {
        self.was_ready.load(Ordering::Relaxed)
    }

    pub(super) fn is_gone(&self) -> bool {
        self.lifecycle.gone.is_cancelled()
    }

    /// Returns once the process is gone.
    pub(super) async fn gone(&self) {
        self.lifecycle.gone.cancelled().await;
    }

    /// Why the process exited.
    pub(super) fn why(&self) -> String {
        self.lifecycle.exit_reason(&self.setting.output)
    }

    /// Stops the process gracefully.
    pub(super) fn stop(&self, why: &str) {
        let _ = self.lifecycle.why.set(why.to_owned());
        self.lifecycle.stop.cancel();
    }

    /// Kills the process because of a failure.
    pub(super) fn fail(&self, why: String) {
        let _ = self.lifecycle.why.set(why);
        self.lifecycle.kill.cancel();
    }

    /// Records a valid response, which resets the strike count.
    pub(super) fn answered(&self) {
        self.answers.fetch_add(1, Ordering::Relaxed);
        self.strikes.store(0, Ordering::Relaxed);
    }

    /// Number of valid responses.
    pub(super) fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }

    /// Records a protocol violation.
    pub(super) fn record_violation(&self, what: &str) {
        if self.strikes.fetch_add(1, Ordering::Relaxed) + 1 >= STRIKES_MAX {
            self.fail(format!("it broke the protocol {STRIKES_MAX} times in a row: {what}"));
        }
    }

    async fn ask_health(&self) -> Result<AdapterHealth, Status> {
        let request = self.setting.credentials.attach(proto::HealthRequest {}).map_err(|error| status_of(&error))?;
        let mut health = match self.client().adapter.health(request).await {
            Ok(reply) => AdapterHealth::try_from(reply.into_inner())
                .map_err(|error| Status::internal(format!("health: {error}")))?,
            // A plugin that reports an error is alive.
            Err(status) => AdapterHealth { ready: false, notes: vec![fault_of(&status).ok_or(status)?.to_string()] },
        };
        self.was_ready.fetch_or(health.ready, Ordering::Relaxed);
        health.notes.truncate(NOTES_MAX);
        lock(&self.health).clone_from(&health);
        let unready = if health.ready { 0 } else { self.unready() + 1 };
        self.unready.store(unready, Ordering::Relaxed);
        Ok(health)
    }

    /// Describes an exceeded limit, if any. Checks child processes only; containers and remote plugins are limited
    /// elsewhere.
    fn over_limits(&self, used: &mut VecDeque<(Instant, u64)>) -> Option<String> {
        let Place::Process(pid) = self.place else { return None };
        let mut limits = self.setting.spec.limits;
        if self.lifecycle.group.get().is_some_and(|Confined { cpu, .. }| *cpu) {
            // The kernel throttles the process, so running at the limit is not a failure.
            limits.cpu_milli = 0;
        }
        process::over_limits(pid, limits, used)
    }

    /// Sends each new dictionary release until the process exits.
    pub(super) async fn follow_dictionary(&self) {
        tokio::select! {
            () = self.dictionary.follow(&self.setting.spec.name) => {}
            () = self.gone() => {}
        }
    }

    /// Sends heartbeats and checks limits until the process exits.
    pub(super) async fn monitor(&self) {
        let timing = &self.setting.timing;
        let (mut due, mut used) = (tokio::time::Instant::now(), VecDeque::new());
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(due) => {}
                () = self.gone() => return,
            }
            due = tokio::time::Instant::now() + self.setting.heartbeat();
            match tokio::time::timeout_at(due, self.ask_health()).await {
                Ok(Ok(_)) => self.missed.store(0, Ordering::Relaxed),
                Ok(Err(status)) if breaks_protocol(&status) => {
                    self.record_violation(&format!("health: {}", status_text(&status)));
                }
                Err(_) if self.setting.traffic.is_moving(Instant::now()) => self.missed.store(0, Ordering::Relaxed),
                _ => {
                    let missed = self.missed.fetch_add(1, Ordering::Relaxed) + 1;
                    if missed >= timing.heartbeats_missed_max.max(1) {
                        self.fail(format!("{missed} heartbeats in a row were missed: it hangs"));
                    }
                }
            }
            if let Some(why) = self.over_limits(&mut used) {
                self.fail(why);
            }
        }
    }
}

async fn handshake(mut client: Client, setting: &Setting, number: u64) -> Result<Hello, StartFailed> {
    let request = proto::HandshakeRequest {
        protocol_min: PROTOCOL_MIN,
        protocol_max: PROTOCOL_MAX,
        node_version: setting.node_version.clone(),
        instance: format!("{}#{number}", setting.spec.name),
    };
    let reply = client
        .adapter
        .handshake(request)
        .await
        .map_err(|status| StartFailed::passing(format!("handshake: {}", status_text(&status))))?
        .into_inner();
    let ours = (PROTOCOL_MIN, PROTOCOL_MAX);
    let common = agree(ours, (reply.protocol_min, reply.protocol_max));
    let Some(protocol) = common.filter(|protocol| *protocol == reply.protocol) else {
        return Err(StartFailed::permanent(format!(
            "it speaks plugin protocol {} to {} (and chose {}), this node {PROTOCOL_MIN} to {PROTOCOL_MAX}: install a \
             plugin of this release",
            reply.protocol_min, reply.protocol_max, reply.protocol
        )));
    };
    let config_schema = serde_json::from_str(&reply.config_schema_json)
        .map_err(|error| StartFailed::permanent(format!("handshake: config_schema_json is not JSON: {error}")))?;
    let short = |text: String| text.chars().filter(|c| !c.is_control()).take(64).collect();
    Ok(Hello {
        protocol,
        backend: short(reply.backend),
        version: short(reply.version),
        exclusive: reply.exclusive,
        starts_processes: reply.starts_processes,
        config_schema,
    })
}
