//! The host's part in workers: plain machines that run the `local` plugin and dial in, each as a plugin of its own.

use crate::authority::Authority;
use crate::client::Client;
use crate::config::{Launch, Limits, PluginSpec};
use crate::copies::{CopyGuard, Lineage};
use crate::enrolment::{Enrolment, worker_plugin};
use crate::plugins::{PluginHost, UnknownPlugin};
use crate::remote::PluginAdapter;
use adapter_contract::contract::{Adapter as _, RunEvent, RunKey};
use adapter_contract::sync::lock;
use adapter_machine::SandboxOptions;
use adapter_protocol::wire::proto;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{broadcast, mpsc};
use tokio::time::Instant;

/// Maximum number of workers per node.
pub const WORKERS_MAX: usize = 2_000;
/// The name of the only pool, and of the only class, that a worker reports and that its runs name.
pub const WORKER_POOL: &str = "worker";
/// The most runs in one `RenewRuns` call.
const RENEWALS_MAX: usize = 1024;

/// What a node sends to its workers as their plugin configuration. A worker's own configuration takes precedence.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkerSettings {
    /// Whether the system calls of runs are filtered.
    pub filter_syscalls: bool,
    /// Whether the `outbound` network rejects private addresses.
    pub close_private_addresses: bool,
    /// What stays reachable then, besides the worker's own exceptions. It is text, so that a later form can be skipped.
    pub private_exceptions: Vec<String>,
}

impl From<SandboxOptions> for WorkerSettings {
    fn from(of_node: SandboxOptions) -> Self {
        Self {
            filter_syscalls: of_node.filter_syscalls,
            close_private_addresses: of_node.close_private_addresses,
            private_exceptions: of_node.private_exceptions.into_iter().map(String::from).collect(),
        }
    }
}

impl PluginHost {
    /// Applies to workers that are added afterwards. A worker reads its settings once after it starts.
    #[must_use]
    pub fn with_worker_settings(mut self, settings: WorkerSettings) -> Self {
        self.worker_settings = settings;
        self
    }

    /// Accepts connections from the worker `name`, and refuses the copies of its folder that `lineage` gives away. Its run
    /// events go to `events`.
    pub fn add_known_worker(&self, name: &str, lineage: Lineage, events: broadcast::Sender<RunEvent>) -> PluginAdapter {
        let spec = PluginSpec {
            name: worker_plugin(name),
            launch: Launch::Dialled,
            config: serde_json::json!(self.worker_settings),
            credentials: Vec::new(),
            replicas: 1,
            limits: Limits::default(),
        };
        let adapter = self.new_plugin(spec, Vec::new(), None, events);
        adapter.copies().set_lineage(lineage);
        if lock(&self.units).insert(worker_plugin(name), Arc::clone(&adapter.unit)).is_none() {
            self.workers.fetch_add(1, Ordering::Relaxed);
        }
        adapter
    }

    /// Kills a worker's `runs` if it is connected, disconnects it, and deletes the files that were fetched from it. The
    /// ends of those runs are not reported: they are lost, and their owners did not cancel them.
    pub async fn remove_worker(&self, name: &str, runs: &[RunKey]) -> Result<(), UnknownPlugin> {
        let plugin = worker_plugin(name);
        let adapter = self.adapter(&plugin)?;
        adapter.unit.is_muted.store(true, Ordering::Release);
        if adapter.connection().is_some() {
            futures::future::join_all(runs.iter().map(|key| adapter.cancel(*key, 0))).await;
        }
        self.remove(&plugin).await?;
        self.workers.fetch_sub(1, Ordering::Relaxed);
        let _ = tokio::fs::remove_dir_all(&adapter.unit.setting.files_dir).await;
        Ok(())
    }

    /// The certificate authority of the plugin listener, if there is one.
    pub fn authority(&self) -> Option<Arc<Authority>> {
        self.listener.as_ref().map(|listener| listener.authority())
    }

    /// The requests of machines to enrol. `None` without a listener, and on any call but the first.
    pub fn enrolments(&self) -> Option<mpsc::Receiver<Enrolment>> {
        self.listener.as_ref()?.enrolments()
    }
}

impl PluginAdapter {
    /// What tells a worker from the copies of its folder.
    pub fn copies(&self) -> &CopyGuard {
        &self.unit.copies
    }

    /// Renews the leases of a worker's runs to `until`. Returns those that it renewed.
    pub async fn renew_on_worker(&self, keys: &[RunKey], until: Instant) -> Vec<RunKey> {
        let ttl_ms = || (until.saturating_duration_since(Instant::now()).as_millis() as u64).max(1);
        let mut renewed = Vec::new();
        for keys in keys.chunks(RENEWALS_MAX) {
            let wire: Vec<proto::RunKey> = keys.iter().copied().map(proto::RunKey::from).collect();
            let request = proto::RenewRunsRequest { keys: wire, ttl_ms: ttl_ms() };
            let call = |mut client: Client, request| async move {
                client.host.renew_runs(request).await.map(tonic::Response::into_inner)
            };
            let reply: proto::RenewRunsReply = match self.call("renew_runs", request, call).await {
                Ok(reply) => reply,
                Err(error) => {
                    tracing::debug!(%error, "failed to renew the leases of a worker's runs");
                    continue;
                }
            };
            renewed.extend(keys.iter().zip(reply.renewed).filter_map(|(key, is_renewed)| is_renewed.then_some(*key)));
        }
        renewed
    }

    /// The number of a process or connection that takes calls. A reconnection gets a new number.
    pub fn connection(&self) -> Option<u64> {
        self.unit.live().iter().find(|instance| !instance.is_gone()).map(|instance| instance.number)
    }
}
