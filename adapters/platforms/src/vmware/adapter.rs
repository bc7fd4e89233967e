//! The `Adapter` implementation for vSphere, and the helpers shared by runs and machines.

use super::chips::CardCache;
use super::config::{Class, Config};
use super::convert::Converter;
use super::machine::{
    CLASS, MADE, Machine, MachineSpec, OWNER, POOL, PROPERTIES, Provisioning, ensure_reachable, runner_script, uuid_of,
};
use super::soap::{CallError, Soap};
use super::xml::printable;
use crate::southbound::{Probe, parse_tag, tag_of};
use adapter_contract::attach::{AttachError, RunStream, Target};
use adapter_contract::chips::ChipCatalog;
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunState, RunStatus,
};
use adapter_contract::isolation::unisolated_note;
use adapter_contract::limits::PoolLimits;
use adapter_contract::resources::{Capabilities, InventoryEvent, PowerAction, ProvisionRequest, Resource, ResourceTag};
use adapter_contract::sync::lock;
use adapter_contract::ticket::RunnerTicket;
use async_trait::async_trait;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, PoolSpec, Quantity, VolumePlace};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, broadcast, mpsc};
use tokio::time::Instant;

/// A machine that is still not ready this long after its clone started is considered abandoned.
const ABANDONED_AFTER_MS: u64 = 86_400_000;
const EVENTS_CAPACITY: usize = 65_536;
const UNISOLATED: &str = "vSphere lets machines on one network reach each other, and `isolates_machines` is not set";

/// The adapter for one vCenter.
pub(super) struct VmwareAdapter {
    pub(super) soap: Soap,
    pub(super) config: Config,
    pub(super) pools: Vec<PoolSpec>,
    pub(super) rules: Converter,
    pub(super) catalog: ChipCatalog,
    pub(super) cards: Mutex<CardCache>,
    /// Problems that the last inventory found, for the operator to fix.
    pub(super) inventory_notes: Mutex<BTreeSet<String>>,
    pub(super) probe: Probe,
    /// This node's owner ID. If `None`, every machine in its pools counts as its own.
    pub(super) owner: Option<String>,
    pub(super) events: broadcast::Sender<RunEvent>,
    /// The last reported state of each run that has a machine.
    pub(super) reported: Mutex<BTreeMap<RunKey, RunState>>,
    /// Results of runs whose machines were deleted externally, with the time this was noticed.
    pub(super) deleted: Mutex<BTreeMap<RunKey, (Instant, RunState)>>,
    locks: Mutex<BTreeMap<String, Arc<AsyncMutex<()>>>>,
    /// Machines being provisioned, by tag.
    pub(super) provisioning: Mutex<BTreeMap<String, Provisioning>>,
    /// When each guest that is being stopped was first asked to shut down, by its machine's ID.
    pub(super) shutdowns: Mutex<BTreeMap<String, Instant>>,
    /// Whether change notifications from the vCenter are currently working.
    pub(super) notifications_work: AtomicBool,
    /// A reference for background tasks that outlive a call.
    pub(super) weak_self: Weak<Self>,
}

pub(super) fn now_ms() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0)
}

impl VmwareAdapter {
    pub(super) fn new(
        soap: Soap,
        config: Config,
        pools: Vec<PoolSpec>,
        rules: Converter,
        catalog: ChipCatalog,
        owner: Option<String>,
        weak_self: Weak<Self>,
    ) -> Self {
        let (events, _) = broadcast::channel(EVENTS_CAPACITY);
        let (reported, locks, provisioning) = (Mutex::default(), Mutex::default(), Mutex::default());
        let notifications_work = AtomicBool::new(false);
        Self {
            soap,
            config,
            pools,
            rules,
            catalog,
            cards: Mutex::default(),
            inventory_notes: Mutex::default(),
            probe: Probe::default(),
            owner,
            events,
            reported,
            deleted: Mutex::default(),
            locks,
            provisioning,
            shutdowns: Mutex::default(),
            notifications_work,
            weak_self,
        }
    }

    /// Checks that the vCenter responds and accepts the session.
    pub(super) fn check(&self) -> impl Future<Output = AdapterHealth> + Send + use<> {
        let this = self.weak_self.upgrade();
        async move {
            let Some(this) = this else { return AdapterHealth { ready: false, notes: Vec::new() } };
            let result = this.soap.ping().await.map_err(|error| this.refusal(error).reason.detail);
            AdapterHealth { ready: result.is_ok(), notes: vec![result.unwrap_or_else(|why| why)] }
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.config.verb_ms)
    }

    /// Maps a failed vCenter call to an adapter error.
    pub(super) fn refusal(&self, error: CallError) -> AdapterError {
        match error {
            CallError::Refused(error) => error,
            CallError::Down(why) | CallError::Late(why) | CallError::Forgotten(why) => {
                AdapterError::passing(ReasonCode::AdapterDown, why)
            }
            CallError::Fault { name, text } => {
                let text = printable(&text);
                match self.rules.fault(&name) {
                    Ok(code) => AdapterError {
                        retryable: code.is_retryable(),
                        reason: Reason::new(code, format!("{name}: {text}")),
                    },
                    Err(why) => AdapterError::passing(ReasonCode::AdapterDown, format!("{name}: {text} ({why})")),
                }
            }
        }
    }

    pub(super) fn tag_mutex(&self, tag: &str) -> Arc<AsyncMutex<()>> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, gate| Arc::strong_count(gate) > 1);
        Arc::clone(locks.entry(tag.to_owned()).or_default())
    }

    pub(super) async fn lock_tag(&self, tag: &str) -> OwnedMutexGuard<()> {
        self.tag_mutex(tag).lock_owned().await
    }

    pub(super) fn class(&self, pool: &str, class: &str) -> Result<&Class, AdapterError> {
        let wrong = |why: String| AdapterError::fatal(ReasonCode::InvalidTask, why);
        if !self.pools.iter().any(|known| known.name == pool) {
            return Err(wrong(format!("pool: unknown pool {pool:?}")));
        }
        let found = self.config.classes.iter().find(|known| known.pool == pool && known.class == class);
        found.ok_or_else(|| wrong(format!("class: config.classes has no class {class:?} for pool {pool:?}")))
    }

    /// The class that a machine was created in.
    pub(super) fn class_of(&self, machine: &Machine) -> Result<&Class, AdapterError> {
        let mark = |name: &str| machine.extra.get(name).map_or("", String::as_str);
        self.class(mark(POOL), mark(CLASS))
    }

    /// Finds the machine with this tag. Fails if it exists but its state is unknown.
    pub(super) async fn find(&self, tag: &str) -> Result<Option<Machine>, AdapterError> {
        let found = async {
            let Some(id) = self.soap.by_uuid(&uuid_of(tag)).await? else { return Ok(None) };
            self.soap.one("VirtualMachine", &id, &PROPERTIES).await
        };
        let Some(object) = found.await.map_err(|error| self.refusal(error))? else { return Ok(None) };
        ensure_reachable(&object)?;
        // A clone in progress has only its name.
        if object.list("config.extraConfig").is_empty() && object.text("name") != tag {
            let why = format!("the vCenter did not return the configuration of machine {}", object.id);
            return Err(AdapterError::passing(ReasonCode::AdapterDown, why));
        }
        Ok(Some(Machine::of(&object, &self.rules)?).filter(|machine| machine.tag() == tag))
    }

    /// The machines that this node created in its pools, and whether each is reachable. Machines without an owner can
    /// only be found by tag.
    pub(super) async fn machines(&self) -> Result<Vec<(Machine, bool)>, AdapterError> {
        // Fetch only names first: the extra configuration of every machine in a vCenter is large.
        let named = self.soap.all("VirtualMachine", &["name"]).await.map_err(|error| self.refusal(error))?;
        let mut machines = Vec::new();
        for object in named.iter().filter(|object| object.text("name").starts_with("causeway-")) {
            let found = self.soap.one("VirtualMachine", &object.id, &PROPERTIES).await;
            if let Some(object) = found.map_err(|error| self.refusal(error))? {
                let machine = Machine::of(&object, &self.rules)?;
                // Other nodes may share the vCenter. Their runs must not be mistaken for orphans.
                let pool = machine.extra.get(POOL);
                let is_ours = pool.is_none_or(|pool| self.pools.iter().any(|own| own.name == *pool));
                let is_ours = is_ours && (self.owner.is_none() || machine.extra.get(OWNER) == self.owner.as_ref());
                if is_ours && !machine.tag().is_empty() {
                    machines.push((machine, ensure_reachable(&object).is_ok()));
                }
            }
        }
        Ok(machines)
    }

    pub(super) async fn reconfigure(&self, id: &str, spec: &str, deadline: Instant) -> Result<(), AdapterError> {
        let arguments = format!("<spec>{spec}</spec>");
        self.soap.task("ReconfigVM_Task", id, &arguments, deadline).await.map_err(|error| self.refusal(error))
    }

    pub(super) async fn power_off(&self, machine: &Machine) -> Result<(), AdapterError> {
        if !machine.on {
            return Ok(());
        }
        match self.soap.task("PowerOffVM_Task", &machine.id, "", self.deadline()).await {
            Err(error) if !error.is("InvalidPowerState") && !error.is("ManagedObjectNotFound") => {
                Err(self.refusal(error))
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn destroy(&self, machine: &Machine) -> Result<(), AdapterError> {
        self.power_off(machine).await?;
        match self.soap.task("Destroy_Task", &machine.id, "", self.deadline()).await {
            Err(error) if !error.is("ManagedObjectNotFound") => Err(self.refusal(error)),
            _ => Ok(()),
        }
    }
}

/// Reloads changed rule files until the adapter is dropped.
pub(super) async fn reload_on(adapter: Weak<VmwareAdapter>) {
    loop {
        let Some(this) = adapter.upgrade() else { return };
        let every = Duration::from_millis(this.config.poll_ms);
        this.rules.reload();
        drop(this);
        tokio::time::sleep(every).await;
    }
}

#[async_trait]
impl Adapter for VmwareAdapter {
    fn describe(&self) -> AdapterDescription {
        AdapterDescription {
            backend: "vmware".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            runs_commands: true,
            runs_images: false,
            stops_on_lapse: true,
            firmness: Firmness::Estimate,
        }
    }

    async fn health(&self) -> AdapterHealth {
        // The check runs outside any call, so it uses the credential from this one.
        let _ = self.soap.credentials.get(&self.config.credential);
        let interval = Duration::from_millis(self.config.poll_ms);
        let AdapterHealth { ready, mut notes } = self.probe.health(interval, self.check());
        notes.extend(self.soap.endpoint.notes.iter().cloned());
        notes.extend(lock(&self.inventory_notes).iter().cloned());
        notes.extend((!self.config.isolates_machines).then(|| unisolated_note(UNISOLATED)));
        let problems = self.rules.problems();
        notes.extend(problems.iter().map(|problem| format!("{}: {}", problem.path.display(), problem.why)));
        AdapterHealth { ready, notes }
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        self.discovered_pools().await
    }

    async fn limits(&self) -> Result<BTreeMap<String, PoolLimits>, AdapterError> {
        if self.config.isolates_machines {
            return Ok(BTreeMap::new());
        }
        Ok(PoolLimits::of_unisolated(&self.pools, UNISOLATED))
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        let _ = request;
        Err(AdapterError::unsupported("run tasks without the node's runner gateway"))
    }

    async fn submit_by_runner(&self, request: RunRequest, ticket: RunnerTicket) -> Result<RunStatus, AdapterError> {
        if request.image.is_some() {
            let why = "image: container images are not supported; machines are cloned from templates";
            return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why));
        }
        if request.command.first().is_none_or(String::is_empty) {
            return Err(AdapterError::fatal(ReasonCode::InvalidTask, "command: expected a program"));
        }
        let tag = tag_of(request.key);
        let _guard = self.lock_tag(&tag).await;
        let user_data = runner_script(&tag, &self.config, ticket.variables_for(&request));
        let machine = self
            .make(&MachineSpec {
                tag: &tag,
                pool: &request.pool,
                class: &request.class,
                need: request.need,
                template: None,
                user_data: &user_data,
                volumes: &[],
                limit_ms: Some(request.max_runtime_ms.saturating_add(ticket.linger_ms)),
            })
            .await?;
        self.settle(request.key, &machine).await
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        match self.find_and_resume(&tag_of(key)).await? {
            Some(machine) => self.settle(key, &machine).await.map(Some),
            None => Ok(self.without_machine(key).await),
        }
    }

    async fn waiting(&self, key: RunKey) -> Result<Option<Reason>, AdapterError> {
        self.why_waiting(&tag_of(key)).await
    }

    /// A run whose machine is unreachable keeps its last state, and does not hide the other runs.
    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        let mut known: Vec<RunKey> = self.reported().keys().copied().collect();
        let mut runs = BTreeMap::new();
        for (machine, is_reachable) in self.machines().await? {
            let made = machine.mark(MADE);
            let is_old = made > 0 && now_ms() > made.saturating_add(ABANDONED_AFTER_MS);
            if is_reachable && !machine.on && !machine.ready() && is_old {
                tracing::info!(tag = machine.tag(), "deleting an abandoned machine that never became ready");
                let _ = self.destroy(&machine).await;
                continue;
            }
            let Some(key) = parse_tag(machine.tag()).filter(|key| !runs.contains_key(key)) else { continue };
            let settled = if is_reachable { Some(self.settle(key, &machine).await) } else { None };
            if let Some(Err(error)) = &settled {
                tracing::warn!(task = %key.task, %error, "failed to stop a machine; will retry");
            }
            runs.insert(key, settled.and_then(Result::ok).unwrap_or_else(|| self.last_status(key)));
        }
        // The remaining runs are provisioning, unreachable or deleted. A status query drops the last kind.
        known.retain(|key| !runs.contains_key(key));
        for key in known {
            if let Err(error) = self.status(key).await {
                tracing::debug!(task = %key.task, %error, "failed to query a run that has no machine");
                runs.insert(key, self.last_status(key));
            }
        }
        Ok(runs.into_values().collect())
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        self.events.subscribe()
    }

    async fn logs(&self, _: RunKey, _: LogStream, _: u64, _: usize) -> Result<LogChunk, AdapterError> {
        Err(AdapterError::unsupported("serve logs: runs report to the node's runner gateway"))
    }

    async fn attach(&self, key: RunKey, _: u32, target: Target) -> Result<RunStream, AttachError> {
        let Target::TimeLimit { limit_ms } = target else { return Err(AttachError::unsupported()) };
        self.raise_limit(key, limit_ms).await?;
        Ok(Box::new(tokio::io::empty()))
    }

    async fn renew(&self, _: RunKey, _: u64) -> Result<(), AdapterError> {
        Err(AdapterError::unsupported("renew leases: runs report to the node's runner gateway"))
    }

    async fn cancel(&self, key: RunKey, _: u64) -> Result<(), AdapterError> {
        let tag = tag_of(key);
        // Wait for any call that is provisioning this machine.
        let _guard = self.lock_tag(&tag).await;
        let Some(machine) = self.find(&tag).await? else {
            // Discard a clone that is still in progress.
            return self.discard(&tag).await.map(drop);
        };
        if !matches!(machine.state(), RunState::Ended(_)) {
            self.stop(&machine, ReasonCode::Cancelled).await?;
        }
        Ok(())
    }

    /// Also removes a machine that is still on, because the runner reports the result before it powers off.
    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        let tag = tag_of(key);
        let _guard = self.lock_tag(&tag).await;
        self.discard(&tag).await?;
        self.reported().remove(&key);
        self.deleted().remove(&key);
        Ok(())
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            provisions: true,
            streams_inventory: true,
            by_runner: true,
            // The runner creates directories on the machine's own disk.
            volumes: VolumePlace::Server,
            ..Capabilities::default()
        }
    }

    async fn servers(&self, follow: bool) -> Result<mpsc::Receiver<InventoryEvent>, AdapterError> {
        self.stream_inventory(follow).await
    }

    async fn provision(&self, request: ProvisionRequest) -> Result<Resource, AdapterError> {
        self.provision_machine(request).await
    }

    async fn modify(&self, tag: ResourceTag, need: Quantity) -> Result<Resource, AdapterError> {
        self.modify_machine(tag, need).await
    }

    async fn power(&self, tag: ResourceTag, action: PowerAction) -> Result<Resource, AdapterError> {
        self.power_machine(tag, action).await
    }

    async fn release(&self, tag: ResourceTag) -> Result<Resource, AdapterError> {
        self.release_machine(tag).await
    }

    async fn resource(&self, tag: ResourceTag) -> Result<Option<Resource>, AdapterError> {
        self.machine_with(tag).await
    }
}
