//! All plugins of a node.

pub use adapter_contract::{PLUGINS_MAX, UnknownPlugin};

use crate::authority::Authority;
use crate::config::{Launch, PluginSpec, Timing, Versions, is_name};
use crate::credentials::Credentials;
use crate::engine::{Containers, ContainersConfig};
use crate::enrolment::WORKER_PREFIX;
use crate::group::Groups;
use crate::listener::{ListenerView, OpenListenerError, PluginListener};
use crate::output::Output;
use crate::remote::PluginAdapter;
use crate::setting::{GatewayLink, Setting};
use crate::unit::{SwapError, Unit, Units};
use crate::view::PluginView;
use adapter_contract::contract::{Adapter as _, RunEvent};
use adapter_contract::sync::lock;
use adapter_contract::vault::Vault;
use adapter_machine::{FoundPlugin, discover};
use adapter_protocol::failover::Announcement;
use adapter_runner::RunnerGateway;
use cpi::resource::{ChipModel, PoolSpec};
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{broadcast, mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Capacity of a plugin's reconciliation queue. Dropped hints are caught by the next listing.
const HINTS_MAX: usize = 4096;
/// Number of events that a slow subscriber may lag behind before it must list the runs again.
const EVENTS_KEPT: usize = 16_384;

/// Configuration of the plugin host.
pub struct HostConfig {
    /// Folder to search for plugins; each has its own subfolder with a `plugin.toml`.
    pub plugins_dir: Option<PathBuf>,
    /// Copies of programs, and the plugins' logs.
    pub data_dir: PathBuf,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// This node's version.
    pub node_version: String,
    /// The source of credentials; without it plugins get none.
    pub vault: Option<Arc<Vault>>,
    /// Whether a chip model is in the current dictionary.
    pub knows_chip: Arc<dyn Fn(&ChipModel) -> bool + Send + Sync>,
}

/// Why a plugin cannot be added.
#[derive(Debug, thiserror::Error)]
pub enum AddPluginError {
    /// The name is invalid or already in use.
    #[error("plugin name {name:?}: expected 1 to 32 of a-z, 0-9 and '-', and not one that is taken")]
    Name {
        /// The rejected name.
        name: String,
    },
    /// A field's value is invalid.
    #[error("plugin {name}: {field}: expected {expected}")]
    Field {
        /// The plugin.
        name: String,
        /// The field.
        field: &'static str,
        /// The allowed values.
        expected: &'static str,
    },
    /// The node has reached its plugin limit.
    #[error("a node has at most {PLUGINS_MAX} plugins")]
    TooMany,
    /// One of the host's folders cannot be created.
    #[error("the folder {path} cannot be used")]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
}

/// A node's plugins. Dropping the host stops them; the work that they started on their platforms continues.
pub struct PluginHost {
    config: HostConfig,
    /// A private temporary folder for sockets, whose paths must be short.
    sockets: tempfile::TempDir,
    pub(super) units: Units,
    /// How many of the units are workers.
    pub(super) workers: Arc<std::sync::atomic::AtomicUsize>,
    pub(super) worker_settings: crate::workers::WorkerSettings,
    pub(super) listener: Option<PluginListener>,
    stop: CancellationToken,
    gateway: std::sync::Mutex<Option<Arc<RunnerGateway>>>,
    containers: Option<Arc<Containers>>,
    groups: Option<Arc<Groups>>,
    owner: String,
    requires_devices: bool,
    to_plugins: watch::Sender<Announcement>,
    /// Kept for a gateway that is set later.
    to_runners: std::sync::Mutex<Announcement>,
}

impl Drop for PluginHost {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl PluginHost {
    /// Creates a host without plugins. Requires a tokio runtime.
    pub fn new(config: HostConfig) -> Result<Self, AddPluginError> {
        let folder = |path: PathBuf| move |source| AddPluginError::Folder { path, source };
        for name in ["programs", "logs"] {
            let path = config.data_dir.join(name);
            std::fs::create_dir_all(&path).map_err(folder(path))?;
        }
        let private = <std::fs::Permissions as std::os::unix::fs::PermissionsExt>::from_mode(0o700);
        let sockets = tempfile::Builder::new()
            .prefix("causeway-plugins-")
            .permissions(private.clone())
            .tempdir()
            .map_err(folder(std::env::temp_dir()))?;
        std::fs::set_permissions(&config.data_dir, private).map_err(folder(config.data_dir.clone()))?;
        Ok(Self {
            config,
            sockets,
            units: Units::default(),
            workers: Arc::default(),
            worker_settings: Default::default(),
            listener: None,
            stop: CancellationToken::new(),
            gateway: std::sync::Mutex::default(),
            containers: None,
            groups: None,
            owner: String::new(),
            requires_devices: true,
            to_plugins: watch::channel(Announcement::default()).0,
            to_runners: std::sync::Mutex::default(),
        })
    }

    /// Sets the owner ID sent to plugins, so that nodes that share a platform ignore each other's work: 1 to 32 of a-z,
    /// 0-9 and '-', stable across restarts. Applies to plugins added afterwards.
    #[must_use]
    pub fn owned_by(mut self, owner: String) -> Self {
        self.owner = owner;
        self
    }

    /// Sets the default of `devices.required` for the `local` plugins that are added afterwards.
    #[must_use]
    pub fn requiring_devices(mut self, requires_devices: bool) -> Self {
        self.requires_devices = requires_devices;
        self
    }

    /// The engine for plugins that are images. Without one they do not start.
    #[must_use]
    pub fn with_containers(mut self, engine: ContainersConfig) -> Self {
        self.containers = Some(Arc::new(Containers::new(engine, &self.config.data_dir)));
        self
    }

    /// Confines plugin processes to cgroups under `parent`, if that is writable.
    #[must_use]
    pub fn with_groups(mut self, parent: &str) -> Self {
        self.groups = Groups::detect(parent, &self.config.data_dir).map(Arc::new);
        self
    }

    /// Sets the runner gateway. Without one, `by_runner` plugins cannot run anything.
    #[must_use]
    pub fn with_desk(self, gateway: Arc<RunnerGateway>) -> Self {
        self.set_gateway(Some(gateway));
        self
    }

    /// Replaces the runner gateway for the plugins that are added afterwards.
    pub fn set_gateway(&self, gateway: Option<Arc<RunnerGateway>>) {
        let announcement = lock(&self.to_runners);
        if let Some(gateway) = &gateway {
            gateway.announce(announcement.clone());
        }
        *lock(&self.gateway) = gateway;
    }

    /// Sends the region's generation to remote plugins, workers and runners, with the addresses of both nodes' plugin
    /// listeners and the URLs of their runner gateways. The lists are empty without a standby. Those programs refuse a
    /// lower generation than they have seen, except for 0.
    pub fn announce(&self, generation: u64, plugin_listeners: Vec<String>, gateways: Vec<String>) {
        let mut announcement = lock(&self.to_runners);
        *announcement = Announcement { generation, addresses: gateways };
        self.to_plugins.send_replace(Announcement { generation, addresses: plugin_listeners });
        if let Some(gateway) = lock(&self.gateway).as_ref() {
            gateway.announce(announcement.clone());
        }
    }

    /// Starts the plugin listener on `listen`, accepting client certificates from `authority`.
    pub fn with_door(
        mut self,
        listen: SocketAddr,
        authority: Arc<Authority>,
    ) -> BoxFuture<'static, Result<Self, OpenListenerError>> {
        Box::pin(async move {
            let listener =
                PluginListener::open(listen, authority, Arc::clone(&self.units), self.stop.child_token()).await?;
            self.listener = Some(listener);
            Ok(self)
        })
    }

    /// The plugin listener's bound address.
    pub fn listener_address(&self) -> Option<SocketAddr> {
        self.listener.as_ref().map(PluginListener::address)
    }

    /// The plugin listener's connection statistics.
    pub fn listener_stats(&self) -> Option<ListenerView> {
        self.listener.as_ref().map(PluginListener::view)
    }

    /// Adds a plugin, at any time. Its processes start on the first call or with [`Self::start`].
    pub fn add(&self, spec: PluginSpec, pools: Vec<PoolSpec>) -> Result<PluginAdapter, AddPluginError> {
        let mut units = lock(&self.units);
        let name = spec.name.clone();
        if !is_name(&name) || units.contains_key(&name) {
            return Err(AddPluginError::Name { name: name.chars().take(64).collect() });
        }
        let wrong = |field, expected| AddPluginError::Field { name: name.clone(), field, expected };
        if !(1..=8).contains(&spec.replicas) {
            return Err(wrong("replicas", "1 to 8"));
        }
        if !spec.config.is_object() {
            return Err(wrong("config", "a table"));
        }
        if units.keys().filter(|name| !name.starts_with(WORKER_PREFIX)).count() >= PLUGINS_MAX {
            return Err(AddPluginError::TooMany);
        }
        let adapter = self.new_plugin(spec, pools, lock(&self.gateway).as_ref(), broadcast::channel(EVENTS_KEPT).0);
        units.insert(name, Arc::clone(&adapter.unit));
        Ok(adapter)
    }

    pub(super) fn new_plugin(
        &self,
        spec: PluginSpec,
        pools: Vec<PoolSpec>,
        gateway: Option<&Arc<RunnerGateway>>,
        events: broadcast::Sender<RunEvent>,
    ) -> PluginAdapter {
        let name = spec.name.clone();
        let secrets = self.config.vault.clone().map(|vault| (vault, spec.credentials.clone()));
        let output = Output::new(self.config.data_dir.join("logs").join(format!("{name}.log")), secrets);
        let mut setting = Setting {
            credentials: Credentials::new(self.config.vault.clone(), spec.credentials.clone()),
            spec: Arc::new(spec),
            pools: Arc::new(pools.into()),
            timing: self.config.timing,
            programs_dir: self.config.data_dir.join("programs"),
            files_dir: self.config.data_dir.join("files").join(&name),
            sockets_dir: self.sockets.path().to_owned(),
            output: Arc::new(output),
            node_version: self.config.node_version.clone(),
            owner: self.owner.clone(),
            requires_devices: self.requires_devices,
            announcements: self.to_plugins.subscribe(),
            gateway: None,
            traffic: Arc::default(),
            containers: self.containers.clone(),
            groups: self.groups.clone(),
            workers: name.starts_with(crate::enrolment::WORKER_PREFIX).then(|| Arc::clone(&self.workers)),
        };
        let mut hints = None;
        if let Some(gateway) = gateway {
            let (sender, receiver) = mpsc::channel(HINTS_MAX);
            setting.gateway = Some(GatewayLink { gateway: Arc::clone(gateway), hints: sender });
            hints = Some((Arc::clone(gateway), receiver));
        }
        let unit = Unit::new(setting, events, self.stop.child_token());
        let adapter = PluginAdapter::new(unit, Arc::clone(&self.config.knows_chip));
        if let Some((gateway, receiver)) = hints {
            tokio::spawn(adapter.clone().watch_gateway(gateway, receiver));
        }
        adapter
    }

    /// Removes a plugin and waits for its processes to exit. Its work on the platform continues.
    pub fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), UnknownPlugin>> {
        Box::pin(async move {
            let unit = lock(&self.units).remove(name).ok_or_else(|| UnknownPlugin { name: name.to_owned() })?;
            unit.end().await;
            Ok(())
        })
    }

    /// Stops all plugins and waits for their processes to exit. Their work on the platforms continues.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.stop.cancel();
            let units: Vec<Arc<Unit>> = std::mem::take(&mut *lock(&self.units)).into_values().collect();
            futures::future::join_all(units.iter().map(|unit| unit.end())).await;
        })
    }

    fn unit(&self, name: &str) -> Result<Arc<Unit>, UnknownPlugin> {
        lock(&self.units).get(name).cloned().ok_or_else(|| UnknownPlugin { name: name.to_owned() })
    }

    /// Returns a plugin's adapter.
    pub fn adapter(&self, name: &str) -> Result<PluginAdapter, UnknownPlugin> {
        Ok(PluginAdapter::new(self.unit(name)?, Arc::clone(&self.config.knows_chip)))
    }

    /// Starts a plugin and waits until it takes calls.
    ///
    /// # Errors
    /// The reason why the plugin did not start. The host keeps retrying in the background.
    pub fn start<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let unit = self.unit(name).map_err(|error| error.to_string())?;
            unit.take(None).await.map(drop).map_err(|error| error.to_string())
        })
    }

    /// Starts a plugin in the background, unless it is already started.
    pub fn want(&self, name: &str) {
        if let Ok(unit) = self.unit(name) {
            unit.want();
        }
    }

    /// Returns each plugin's last known health, without calling any plugin.
    pub fn last_health(&self) -> BTreeMap<String, Result<(), String>> {
        lock(&self.units).iter().map(|(name, unit)| (name.clone(), unit.last_health())).collect()
    }

    /// All plugins.
    pub fn list(&self) -> Vec<PluginView> {
        let units: Vec<Arc<Unit>> = lock(&self.units).values().cloned().collect();
        units.iter().map(|unit| unit.view()).collect()
    }

    /// Returns the state of one plugin.
    pub fn show(&self, name: &str) -> Result<PluginView, UnknownPlugin> {
        Ok(self.unit(name)?.view())
    }

    /// Returns a plugin's most recent output lines, oldest first.
    pub fn logs(&self, name: &str, lines_max: usize) -> Result<Vec<String>, UnknownPlugin> {
        Ok(self.unit(name)?.setting.output.tail(lines_max))
    }

    /// Replaces the running version without interrupting calls.
    ///
    /// # Errors
    /// [`UnknownPlugin`], or an inner [`SwapError`], after which the old version keeps running.
    pub fn swap<'a>(
        &'a self,
        name: &'a str,
        version: impl Into<Launch>,
    ) -> BoxFuture<'a, Result<Result<(), SwapError>, UnknownPlugin>> {
        self.swap_to(name, version.into())
    }

    fn swap_to<'a>(
        &'a self,
        name: &'a str,
        version: Launch,
    ) -> BoxFuture<'a, Result<Result<(), SwapError>, UnknownPlugin>> {
        Box::pin(async move { Ok(self.unit(name)?.swap(version).await) })
    }

    /// Replaces a plugin's pools. A plugin receives its pools when it starts, so its processes are replaced as in a swap.
    ///
    /// # Errors
    /// As for [`Self::swap`]. After a [`SwapError`], the old processes keep running with the old pools, and the next ones
    /// get the new pools.
    pub fn set_pools<'a>(
        &'a self,
        name: &'a str,
        pools: Vec<PoolSpec>,
    ) -> BoxFuture<'a, Result<Result<(), SwapError>, UnknownPlugin>> {
        Box::pin(async move { Ok(self.unit(name)?.set_pools(pools).await) })
    }

    /// Goes back to the program before the last swap.
    ///
    /// # Errors
    /// As for [`Self::swap`].
    pub fn rollback<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Result<(), SwapError>, UnknownPlugin>> {
        Box::pin(async move { Ok(self.unit(name)?.rollback().await) })
    }

    /// Returns a plugin's current and previous versions. Persist them for [`Self::restore`].
    pub fn versions(&self, name: &str) -> Result<Versions, UnknownPlugin> {
        Ok(self.unit(name)?.versions())
    }

    /// Restores the versions from before a node restart. Call this before the plugin starts.
    pub fn restore(&self, name: &str, versions: Versions) -> Result<(), UnknownPlugin> {
        self.unit(name)?.restore(versions);
        Ok(())
    }

    /// Deletes program copies that are not a configured, current or previous version of any plugin.
    pub fn forget_programs(&self) {
        let units: Vec<Arc<Unit>> = lock(&self.units).values().cloned().collect();
        let mut wanted = BTreeSet::new();
        for unit in units {
            let Versions { current, previous } = unit.versions();
            let all = [Some(&unit.spec().launch), Some(&current), previous.as_ref()];
            wanted.extend(all.into_iter().flatten().filter_map(Launch::digest).map(|digest| digest.hex()));
        }
        for copy in std::fs::read_dir(self.config.data_dir.join("programs")).into_iter().flatten().flatten() {
            if copy.file_name().to_str().is_some_and(|name| !wanted.contains(name)) {
                let _ = std::fs::remove_file(copy.path());
            }
        }
    }

    /// Ends a plugin's quarantine.
    pub fn reset(&self, name: &str) -> Result<(), UnknownPlugin> {
        self.unit(name)?.reset();
        Ok(())
    }

    /// Scans the plugins folder.
    pub fn found(&self) -> (Vec<FoundPlugin>, Vec<(PathBuf, String)>) {
        self.config.plugins_dir.as_deref().map(discover).unwrap_or_default()
    }

    /// Returns each plugin's last known description, by name.
    pub fn described(&self) -> BTreeMap<String, adapter_contract::contract::AdapterDescription> {
        let units: Vec<Arc<Unit>> = lock(&self.units).values().cloned().collect();
        let known = units.into_iter().map(|unit| {
            let name = unit.spec().name.clone();
            (name, PluginAdapter::new(unit, Arc::clone(&self.config.knows_chip)).describe())
        });
        known.collect()
    }
}
