//! A temporary plugin host with its own vault, in which a platform is tested.
//!
//! It has its own owner ID and adapter name. Otherwise it and a registered adapter on the same platform would cancel each
//! other's jobs as orphans.

use super::{relay, with_causes};
use crate::plugins::{Plugins, Registration};
use adapter_contract::contract::{Adapter, RunKey, RunState};
use adapter_contract::vault::{Secret, Vault};
use adapter_host::PluginHost;
use adapter_runner::RunnerGateway;
use cpi::resource::PoolSpec;
use node_api::additions::credential_name;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A plugin that reports a problem for this long is taken to have failed, rather than to be connecting.
const PROBLEM_LASTS: Duration = Duration::from_secs(5);
/// How long a plugin may take to list its pools.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The same, if it must upload its relay first.
const RELAY_TIMEOUT: Duration = Duration::from_secs(600);
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Configuration keys that override the owner ID.
const OWNER_KEYS: [&str; 2] = ["owner", "site"];

pub(super) struct Trial {
    plugins: Arc<Plugins>,
    host: PluginHost,
    /// The plugin's name in this host, and the host's owner ID.
    name: String,
    /// The name that the adapter will have.
    adapter: String,
    /// The job to remove at the end.
    pub(super) job: Option<RunKey>,
}

pub(super) fn folder(plugins: &Plugins) -> PathBuf {
    plugins.current_config().plugins_dir().join("trial")
}

impl Trial {
    pub(super) fn open(plugins: &Arc<Plugins>, adapter: &str, secret: Option<Secret>) -> Result<Self, String> {
        let folder = folder(plugins);
        let _ = std::fs::remove_dir_all(&folder);
        std::fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        // With the key of the node's vault, which may be kept on another disk.
        let key = plugins.current_config().vault_files().1;
        let vault = Vault::open(&folder.join("vault"), &key).map_err(|error| with_causes(&error))?;
        if let Some(secret) = secret {
            vault.put(&credential_name(adapter), secret).map_err(|error| with_causes(&error))?;
        }
        let name = format!("trial-{:08x}", rand::random::<u32>());
        let host = plugins.trial_host(&folder, Arc::new(vault)).map_err(|error| with_causes(&error))?;
        let host = host.owned_by(name.clone());
        Ok(Self { plugins: Arc::clone(plugins), host, name, adapter: adapter.to_owned(), job: None })
    }

    /// Applies to the next [`Self::start`].
    pub(super) fn use_gateway(&self, gateway: Arc<RunnerGateway>) {
        self.host.set_gateway(Some(gateway));
    }

    pub(super) fn adapter(&self) -> Result<adapter_host::PluginAdapter, String> {
        self.host.adapter(&self.name).map_err(|error| error.to_string())
    }

    /// Replaces the trial's name in a message.
    pub(super) fn reword(&self, text: &str) -> String {
        text.replace(&self.name, &self.adapter)
    }

    /// Starts the plugin, in place of an earlier one, and returns its pools and health notes. If pools are declared, it
    /// must also be ready and have servers.
    pub(super) async fn start(&self, registration: &Registration) -> Result<(Vec<PoolSpec>, Vec<String>), String> {
        let _ = self.host.remove(&self.name).await;
        let mut section = registration.plugin.clone();
        (section.name, section.replicas) = (self.name.clone(), 1);
        section.config.retain(|key, _| !OWNER_KEYS.contains(&key.as_str()));
        if let Some(registered) = self.plugins.registration(&self.adapter) {
            relay::avoid_port_of(&registered.plugin.config, &mut section.config);
        }

        let pools = registration.pools.iter().map(|pool| PoolSpec { backend: self.name.clone(), ..pool.clone() });
        let adapter = self.host.add(self.plugins.spec_of(&section), pools.collect()).map_err(|it| with_causes(&it))?;
        self.host.want(&self.name);
        let (began, mut problem_since) = (Instant::now(), None);
        let mut timeout = CONNECT_TIMEOUT;
        loop {
            let plugin = self.host.show(&self.name).map_err(|error| error.to_string())?;
            if plugin.instances.is_empty() {
                if let Some(reason) = plugin.reason {
                    // The sentence of the reason code speaks of a task document.
                    let detail =
                        reason.split_once("(config: ").map(|(_, why)| format!("config: {}", why.trim_end_matches(')')));
                    return Err(self.reword(&detail.unwrap_or(reason)));
                }
            } else {
                let problem = match inspect(&adapter, !registration.pools.is_empty()).await {
                    Ok(found) => return Ok(found),
                    Err(problem) => problem,
                };
                if problem.contains(relay::STARTING_NOTE) && began.elapsed() < RELAY_TIMEOUT {
                    problem_since = None;
                    timeout = began.elapsed() + CONNECT_TIMEOUT;
                } else if problem_since.get_or_insert_with(Instant::now).elapsed() >= PROBLEM_LASTS {
                    return Err(self.reword(&problem));
                }
            }
            if began.elapsed() >= timeout {
                return Err(format!("the plugin did not start within {} s", timeout.as_secs()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Removes the job from the platform, stops the plugin and deletes the files. Fails if the job may be left.
    pub(super) async fn close(self) -> Result<(), String> {
        let mut result = Ok(());
        if let (Some(key), Ok(adapter)) = (self.job, self.adapter()) {
            let mut error = "it did not end".to_owned();
            if tokio::time::timeout(CLEANUP_TIMEOUT, remove_job(&adapter, key, &mut error)).await.is_err() {
                result = Err(format!("the test job {} may be left on the platform: {}", key.task, self.reword(&error)));
            }
        }
        self.host.stop().await;
        let _ = std::fs::remove_dir_all(folder(&self.plugins));
        result
    }
}

async fn inspect(adapter: &dyn Adapter, must_be_ready: bool) -> Result<(Vec<PoolSpec>, Vec<String>), String> {
    let (inventory, health) = (adapter.inventory().await, adapter.health().await);
    let has_servers = |pools: &[PoolSpec]| pools.iter().flat_map(|pool| &pool.classes).any(|class| class.servers > 0);
    let mut problems = match inventory {
        Ok(pools) if has_servers(&pools) && (health.ready || !must_be_ready) => return Ok((pools, health.notes)),
        Ok(_) if !health.ready => vec!["the plugin is not ready".to_owned()],
        Ok(_) => vec!["the platform lists no usable servers".to_owned()],
        Err(error) => vec![error.reason.detail],
    };
    // Plain HTTP, unknown chips and a future expiry are never the cause.
    let is_relevant = |note: &String| !["insecure", "chip_names", " expires "].iter().any(|sign| note.contains(sign));
    for note in health.notes.into_iter().filter(is_relevant) {
        if !problems.iter().any(|known| known.contains(&note) || note.contains(known.as_str())) {
            problems.push(note);
        }
    }
    Err(problems.join("; "))
}

/// Retries until the job is gone. `last_error` explains a timeout.
async fn remove_job(adapter: &dyn Adapter, key: RunKey, last_error: &mut String) {
    loop {
        let attempt = async {
            if adapter.status(key).await?.is_some_and(|run| !matches!(run.state, RunState::Ended(_))) {
                return adapter.cancel(key, 0).await.map(|()| false);
            }
            // An interrupted submission may have created a job that has no status yet.
            let _ = adapter.cancel(key, 0).await;
            adapter.remove(key).await.map(|()| true)
        };
        match attempt.await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => *last_error = error.reason.detail,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
