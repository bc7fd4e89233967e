//! Lists backends, manages plugins and runs the conformance suite.

pub mod conformance;

use crate::plugins::{Platform, Plugins, RegisterError, Registration};
use adapter_contract::contract::Adapter;
use adapter_host::{ImageSpec, Launch, PluginState, PluginView, ProgramSpec};
use conformance::AdapterTests;
use cpi::ids::ContentDigest;
use cpi::resource::{Firmness, StatedPrice};
use node_api::adapters::{
    AdapterDetail, AdapterLog, AdapterTestView, AdapterView, PluginDetail, PluginProcess, RegisterPlugin, SwapPlugin,
    TestPlugin,
};
use node_api::platforms::{ServerView, VolumeView};
use node_api::problem::{ApiError, Code, FieldError};
use node_config::PluginSection;
use node_tasks::negotiation::{HandleError, NegotiationHandle};
use node_telemetry::spawn::spawn_task;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The backends of this node with the pools that they drive.
pub struct Adapters {
    plugins: Arc<Plugins>,
    negotiation: NegotiationHandle,
    tests: AdapterTests,
}

impl Adapters {
    /// Creates the service for all of this node's backends.
    pub fn new(plugins: Arc<Plugins>, negotiation: NegotiationHandle) -> Self {
        Self { plugins, negotiation, tests: AdapterTests::default() }
    }

    /// Name, kind and readiness of each backend.
    pub async fn readiness(&self) -> Vec<(String, String, bool)> {
        let plugins = self.plugins.host().last_health();
        let mut all = Vec::new();
        for (name, adapter) in self.plugins.backends().all() {
            let ready = match plugins.get(&name) {
                Some(health) => health.is_ok(),
                None => adapter.health().await.ready,
            };
            let kind = kind(&name, self.plugins.host().show(&name).ok().as_ref());
            all.push((name, kind, ready));
        }
        all
    }

    fn adapter(&self, name: &str) -> Result<Arc<dyn Adapter>, ApiError> {
        let found = self.plugins.backends().get(name);
        found.ok_or_else(|| {
            let known: Vec<String> = self.plugins.backends().all().into_iter().map(|(name, _)| name).collect();
            let known = if known.is_empty() { "there are none".to_owned() } else { known.join(", ") };
            ApiError::not_found(format!("adapter {name:?}; the adapters are {known}"))
        })
    }

    /// Looks up a plugin; fails for a built-in adapter.
    fn plugin(&self, name: &str) -> Result<PluginView, ApiError> {
        self.adapter(name)?;
        self.plugins.host().show(name).map_err(|_| {
            ApiError::new(
                Code::Conflict,
                format!("adapter {name:?} is built in: only plugins have processes of their own"),
            )
        })
    }

    async fn view(&self, name: String, adapter: &Arc<dyn Adapter>, plugin: Option<&PluginView>) -> AdapterView {
        let (about, health, can) = (adapter.describe(), adapter.health().await, adapter.capabilities());
        let origin = match plugin {
            None => "built_in",
            Some(_) if self.plugins.is_registered(&name) => "registered",
            Some(_) => "configured",
        };
        let state = plugin.map(|plugin| match plugin.state {
            PluginState::Idle => "idle",
            PluginState::Starting => "starting",
            PluginState::Running => "running",
            PluginState::Quarantined => "quarantined",
        });
        AdapterView {
            lists_servers: can.streams_inventory,
            backend: kind(&name, plugin),
            pools: self.plugins.backends().pools_of(&name),
            name,
            version: about.version,
            origin: origin.to_owned(),
            state: state.map(str::to_owned),
            ready: health.ready,
            runs_commands: about.runs_commands,
            runs_images: about.runs_images,
            stops_on_lapse: about.stops_on_lapse,
            reserves: can.reserves,
            provisions: can.provisions,
            volumes: can.volumes.as_str().to_owned(),
            gangs: can.gangs,
            firmness: firmness(about.firmness).to_owned(),
            notes: health.notes,
        }
    }

    /// Returns the folder that programs named through the API must be in.
    fn folder(&self) -> Result<PathBuf, ApiError> {
        self.plugins.plugins_dir().ok_or_else(|| {
            ApiError::new(
                Code::Denied,
                "plugins cannot be registered or swapped through the API: `adapters.host.plugins_dir` is not set",
            )
            .hint("Set `adapters.host.plugins_dir`; the API can only start programs in that folder.")
        })
    }

    /// Resolves `path` and checks that it is a file inside the operator's plugin folder.
    fn allowed(&self, path: &Path) -> Result<PathBuf, ApiError> {
        let wrong = |why: String| ApiError::field(FieldError::new("path", why));
        let folder = self.folder()?;
        let folder = folder.canonicalize().map_err(|error| wrong(format!("{}: {error}", folder.display())))?;
        let path = folder.join(path);
        let path = path.canonicalize().map_err(|error| wrong(format!("{}: {error}", path.display())))?;
        if !path.starts_with(&folder) || !path.is_file() {
            let expected = format!("{} is not allowed: expected a file below {}", path.display(), folder.display());
            return Err(wrong(expected));
        }
        Ok(path)
    }
}

/// Returns a backend's kind: the one that its plugin reports, or else its name.
fn kind(name: &str, plugin: Option<&PluginView>) -> String {
    let process = plugin.and_then(|plugin| plugin.instances.first());
    process.map_or_else(|| name.to_owned(), |process| process.backend.clone())
}

/// An image's name without its tag or digest.
fn repository(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or_default();
    match name.rsplit_once(':') {
        // A colon followed by a slash introduces a registry port, not a tag.
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => name,
    }
}

/// Runs a plugin change to completion even if the caller disconnects or times out. An interrupted change could leave
/// calls routed to an unsupervised process, or a backend that nothing has open.
pub(crate) async fn to_its_end<T: Send + 'static>(
    change: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    match spawn_task(change).await {
        Ok(changed) => changed,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Err(ApiError::new(Code::Unavailable, "the node is shutting down")),
        },
    }
}

fn digest(text: &str) -> Result<ContentDigest, ApiError> {
    text.parse().map_err(|_| ApiError::field(FieldError::new("sha256", "expected `sha256:` and 64 hexadecimal digits")))
}

impl Adapters {
    /// All adapters with their health.
    pub async fn list(&self) -> Vec<AdapterView> {
        let all = self.plugins.backends().all();
        let views = all.into_iter().map(|(name, adapter)| async move {
            let plugin = self.plugins.host().show(&name).ok();
            self.view(name, &adapter, plugin.as_ref()).await
        });
        futures::future::join_all(views).await
    }

    /// Returns one adapter with the state of its plugin.
    pub async fn show(&self, name: &str) -> Result<AdapterDetail, ApiError> {
        let adapter = self.adapter(name)?;
        let plugin = self.plugins.host().show(name).ok();
        let view = self.view(name.to_owned(), &adapter, plugin.as_ref()).await;
        Ok(AdapterDetail { adapter: view, plugin: plugin.map(detail), tested: self.tests.get(name).is_some() })
    }

    /// Registers a plugin with its pools.
    pub async fn register(
        &self,
        mut request: RegisterPlugin,
        prices: BTreeMap<String, StatedPrice>,
    ) -> Result<AdapterDetail, ApiError> {
        if !request.remote {
            adapter_host::restrict_config(&mut request.config);
        }
        let path = match &request.path {
            Some(path) => Some(self.allowed(path)?),
            None if request.remote => None,
            None => {
                self.folder()?;
                None
            }
        };
        let name = request.name.clone();
        let plugin = PluginSection {
            name: request.name,
            path,
            // Images and host mounts can be set only in the configuration file.
            image: None,
            mounts: Vec::new(),
            args: request.args,
            sha256: request.sha256.as_deref().map(digest).transpose()?,
            remote: request.remote,
            config: request.config,
            credentials: request.credentials,
            replicas: request.replicas.unwrap_or(1),
            limits: request.limits,
        };
        let registration = Registration { plugin, pools: request.pools, prices };
        let (plugins, negotiation) = (Arc::clone(&self.plugins), self.negotiation.clone());
        to_its_end(async move { Ok(plugins.register(registration, &negotiation).await?) }).await?;
        self.show(&name).await
    }

    /// Removes a registered plugin.
    pub async fn remove(&self, name: &str) -> Result<(), ApiError> {
        let (plugins, negotiation) = (Arc::clone(&self.plugins), self.negotiation.clone());
        let name = name.to_owned();
        to_its_end(async move { Ok(plugins.uninstall(&name, &negotiation).await?) }).await
    }

    /// Replaces the plugin's running executable.
    pub async fn swap(&self, name: &str, request: SwapPlugin) -> Result<AdapterDetail, ApiError> {
        self.plugin(name)?;
        let (args, sha256) = (request.args, digest(&request.sha256)?);
        let version: Launch = match (self.plugins.image_of(name), request.path, request.image) {
            (Some(now), None, Some(image)) if repository(&image) == repository(&now.image) => {
                ImageSpec { image, args, sha256, mounts: now.mounts }.into()
            }
            (Some(now), _, _) => {
                let expected =
                    format!("expected an image from {}, the repository in the configuration", repository(&now.image));
                return Err(ApiError::field(FieldError::new("image", expected)));
            }
            (None, Some(path), None) => ProgramSpec { path: self.allowed(&path)?, args, sha256 }.into(),
            (None, _, _) => {
                return Err(ApiError::field(FieldError::new("path", "expected a program path and no image")));
            }
        };
        let (plugins, plugin) = (Arc::clone(&self.plugins), name.to_owned());
        to_its_end(async move {
            plugins.host().swap(&plugin, version).await??;
            Ok(plugins.keep_versions(&plugin).await?)
        })
        .await?;
        self.show(name).await
    }

    /// Restores the executable from before the last swap.
    pub async fn rollback(&self, name: &str) -> Result<AdapterDetail, ApiError> {
        self.plugin(name)?;
        let (plugins, plugin) = (Arc::clone(&self.plugins), name.to_owned());
        to_its_end(async move {
            plugins.host().rollback(&plugin).await??;
            Ok(plugins.keep_versions(&plugin).await?)
        })
        .await?;
        self.show(name).await
    }

    /// Ends a quarantine.
    pub async fn reset(&self, name: &str) -> Result<AdapterDetail, ApiError> {
        self.plugin(name)?;
        self.plugins.host().reset(name)?;
        self.show(name).await
    }

    /// The newest lines that a plugin wrote.
    pub fn logs(&self, name: &str, lines_max: usize) -> Result<AdapterLog, ApiError> {
        self.plugin(name)?;
        Ok(AdapterLog { lines: self.plugins.host().logs(name, lines_max)? })
    }

    /// The servers and volumes on an adapter's platform, each sorted by name.
    pub async fn platform(&self, name: &str) -> Result<(Vec<ServerView>, Vec<VolumeView>), ApiError> {
        let adapter = self.adapter(name)?;
        let Platform { servers, volumes } = Platform::of(adapter.as_ref()).await.map_err(|error| {
            let code = if error.retryable { Code::Unavailable } else { Code::Conflict };
            ApiError::new(code, format!("adapter {name:?}: {error}")).reason(error.reason.code)
        })?;
        let servers = servers.into_values().map(ServerView::from).collect();
        Ok((servers, volumes.into_values().map(VolumeView::from).collect()))
    }

    /// Starts the conformance suite in one of an adapter's pools.
    pub async fn begin_test(&self, name: &str, request: TestPlugin) -> Result<AdapterTestView, ApiError> {
        let adapter = self.adapter(name)?;
        if !request.starts_runs {
            return Err(ApiError::field(FieldError::new("starts_runs", "expected true: the suite starts real runs")));
        }
        let own = self.negotiation.own_pools().await?;
        let drives = self.plugins.own_pools().into_iter().map(|pool| pool.spec).filter(|pool| pool.backend == name);
        let drives: Vec<_> = drives.collect();
        let names = || drives.iter().map(|pool| pool.name.as_str()).collect::<Vec<_>>().join(", ");
        let pool = match (&request.pool, drives.as_slice()) {
            (Some(wanted), pools) => pools.iter().find(|pool| pool.name == *wanted),
            (None, [only]) => Some(only),
            (None, _) => None,
        };
        let pool = pool.ok_or_else(|| {
            ApiError::field(FieldError::new("pool", format!("expected one of the adapter's pools: {}", names())))
        })?;
        let without_chips = pool.classes.iter().find(|class| class.chip.is_none());
        let class = match &request.class {
            Some(wanted) => pool.classes.iter().find(|class| class.name == *wanted),
            None => without_chips.or_else(|| pool.classes.first()),
        };
        let class = class.ok_or_else(|| ApiError::field(FieldError::new("class", "expected a class of the pool")))?;
        let state = own.iter().find(|one| one.backend.is_some() && one.digest.name == pool.name);
        let free = state.is_some_and(|state| (state.digest.cordoned || state.draining) && state.runs == Some(0));
        if !free {
            let detail = format!("pool {} accepts new work or has runs: the suite would compete with them", pool.name);
            return Err(
                ApiError::new(Code::Conflict, detail).hint(format!("Run `causeway pool drain {}` first.", pool.name))
            );
        }
        let kind = kind(name, self.plugins.host().show(name).ok().as_ref());
        let begun = self.tests.begin(name, &kind, adapter, pool, &class.name);
        begun.ok_or_else(|| ApiError::new(Code::Conflict, format!("the suite is already running for adapter {name:?}")))
    }

    /// Returns the adapter's latest conformance run.
    pub fn test(&self, name: &str) -> Result<AdapterTestView, ApiError> {
        self.adapter(name)?;
        self.tests
            .get(name)
            .ok_or_else(|| ApiError::not_found(format!("suite run for adapter {name:?} since the node started")))
    }
}

fn detail(view: PluginView) -> PluginDetail {
    let processes = view.instances.into_iter().map(|process| PluginProcess {
        number: process.number,
        pid: process.pid,
        place: process.place,
        version: process.version,
        protocol: process.protocol,
        up_ms: process.up_ms,
        calls: process.calls as u64,
        answers: process.answers,
        ready: process.ready,
        notes: process.notes,
    });
    PluginDetail {
        sha256: view.sha256.map(|sha256| sha256.to_string()),
        previous_sha256: view.previous_sha256.map(|sha256| sha256.to_string()),
        processes: processes.collect(),
        starts: view.starts,
        failures: view.failures,
        reason: view.reason,
        history: view.history,
        config_schema: view.config_schema,
    }
}

fn firmness(firmness: Firmness) -> &'static str {
    match firmness {
        Firmness::Held => "held",
        Firmness::Reserved => "reserved",
        Firmness::Estimate => "estimate",
    }
}

impl From<RegisterError> for ApiError {
    fn from(error: RegisterError) -> Self {
        let detail = error.to_string();
        match error {
            RegisterError::Invalid(problems) => {
                let named: Vec<String> = problems.iter().map(|one| format!("`{}`: {}", one.key, one.message)).collect();
                let mut refused = Self::new(Code::Invalid, format!("{detail}: {}", named.join("; ")));
                refused.field_errors = problems.into_iter().map(|one| FieldError::new(one.key, one.message)).collect();
                refused
            }
            RegisterError::Add(_) => Self::new(Code::Invalid, detail),
            RegisterError::Unknown(_) => Self::new(Code::NotFound, detail),
            RegisterError::Configured(_) | RegisterError::InUse { .. } | RegisterError::HasPools { .. } => {
                Self::new(Code::Conflict, detail)
            }
            RegisterError::Store(_) => Self::new(Code::DiskFull, detail),
            RegisterError::Negotiation(HandleError::Busy) => Self::new(Code::Busy, detail),
            RegisterError::Negotiation(HandleError::Stopped) => Self::new(Code::Unavailable, detail),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_change_completes_after_its_caller_disconnects() {
        let (go_on, resumed) = tokio::sync::oneshot::channel::<()>();
        let (whole, is_whole) = tokio::sync::oneshot::channel::<()>();
        let change = to_its_end(async move {
            let _ = resumed.await;
            Ok(whole.send(()).is_ok())
        });
        tokio::time::timeout(std::time::Duration::ZERO, change).await.expect_err("the caller left");
        go_on.send(()).expect("the change is still running");
        is_whole.await.expect("the change completed");
    }

    #[test]
    fn the_repository_excludes_tag_and_digest() {
        for image in ["host:5000/a/b", "host:5000/a/b:2", "host:5000/a/b@sha256:00", "host:5000/a/b:2@sha256:00"] {
            assert_eq!(repository(image), "host:5000/a/b", "{image}");
        }
    }
}
