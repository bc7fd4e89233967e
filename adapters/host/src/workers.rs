//! The host's part in workers: plain machines that run the `local` plugin and dial in, each as a plugin of its own.

use crate::authority::Authority;
use crate::config::{Launch, Limits, PluginSpec};
use crate::enrolment::{Enrolment, worker_plugin};
use crate::plugins::{PluginHost, UnknownPlugin};
use crate::remote::PluginAdapter;
use adapter_contract::contract::{Adapter as _, RunEvent, RunKey};
use adapter_contract::sync::lock;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{broadcast, mpsc};

/// Maximum number of workers per node.
pub const WORKERS_MAX: usize = 200;
/// The name of the only pool, and of the only class, that a worker reports and that its runs name.
pub const WORKER_POOL: &str = "worker";

impl PluginHost {
    /// Accepts connections from the worker `name`. Its run events go to `events`.
    pub fn add_worker(&self, name: &str, events: broadcast::Sender<RunEvent>) -> PluginAdapter {
        let spec = PluginSpec {
            name: worker_plugin(name),
            launch: Launch::Dialled,
            // A worker has its own configuration.
            config: serde_json::json!({}),
            credentials: Vec::new(),
            replicas: 1,
            limits: Limits::default(),
        };
        let adapter = self.new_plugin(spec, Vec::new(), None, events);
        lock(&self.units).insert(worker_plugin(name), Arc::clone(&adapter.unit));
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
    /// The number of a process or connection that takes calls. A reconnection gets a new number.
    pub fn connection(&self) -> Option<u64> {
        self.unit.live().iter().find(|instance| !instance.is_gone()).map(|instance| instance.number)
    }
}
