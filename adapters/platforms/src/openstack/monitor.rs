//! Background polling, and the health report that results from it. Health never waits for the cloud.

use super::adapter::OpenStackAdapter;
use super::keystone::Service;
use super::names::automatic_networks;
use adapter_contract::contract::{AdapterError, AdapterHealth};
use adapter_contract::sync::lock;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

/// A poll that takes longer than this, or than a third of `request_ms`, is reported as slow.
const SLOW: Duration = Duration::from_secs(10);
/// How often the flavours, the image and the network are checked.
const SETUP_INTERVAL: Duration = Duration::from_secs(60);
/// How long opening waits for the first poll.
const OPEN_WAIT: Duration = Duration::from_secs(3);

/// What the background tasks last found.
#[derive(Default)]
pub(super) struct Monitor {
    state: Mutex<State>,
    first_poll: tokio::sync::Notify,
}

#[derive(Default)]
struct State {
    /// Notes on single runs, or why the poll failed. `None` before the first poll ends.
    last_poll: Option<Result<Vec<String>, String>>,
    last_duration: Duration,
    polling_since: Option<Instant>,
    setup_notes: Vec<String>,
}

impl OpenStackAdapter {
    /// Starts the background tasks, which end when the adapter is dropped, and waits briefly for the first poll.
    pub(super) async fn start_monitor(self: &Arc<Self>) {
        tokio::spawn(poll_runs(Arc::downgrade(self)));
        tokio::spawn(check_setup(Arc::downgrade(self)));
        let _ = tokio::time::timeout(OPEN_WAIT, self.monitor.first_poll.notified()).await;
    }

    pub(super) fn cached_health(&self) -> AdapterHealth {
        let (config, state) = (&self.cloud.config, lock(&self.monitor.state));
        let (failure, run_notes) = match &state.last_poll {
            None => (Some(format!("no response from {} yet", config.url)), Vec::new()),
            Some(Err(why)) => (Some(why.clone()), Vec::new()),
            Some(Ok(notes)) => (self.inventory.failure(), notes.clone()),
        };
        let ready = failure.is_none();
        let mut notes: Vec<String> = failure.into_iter().collect();
        let duration = state.polling_since.map(|since| since.elapsed()).unwrap_or_default().max(state.last_duration);
        if duration > SLOW.min(Duration::from_millis(config.request_ms / 3)) {
            notes.push(format!("the cloud is slow: polling the runs takes {:.1} s", duration.as_secs_f64()));
        }
        if config.insecure {
            notes.push("plain HTTP is allowed: insecure = true".to_owned());
        }
        notes.extend(self.cloud.rule_notes());
        notes.extend(run_notes);
        if ready {
            notes.extend(self.inventory.notes());
            notes.extend(state.setup_notes.iter().cloned());
        }
        AdapterHealth { ready, notes }
    }

    /// What would make requests fail, and which flavours are not used.
    async fn setup_notes(&self) -> Result<Vec<String>, AdapterError> {
        let (cloud, mut notes) = (&self.cloud, Vec::new());
        let hosts = self.inventory.hosts(self.hosts_age()).await.map_err(self.refused())?;
        let image = self.names.image(cloud, None).await.err();
        for error in image.into_iter().chain(self.names.network(cloud).await.err()) {
            if error.retryable {
                return Err(error);
            }
            notes.push(error.reason.detail);
        }
        if cloud.config.network == "auto" && cloud.has(Service::Network).await.map_err(self.refused())? {
            let names = automatic_networks(cloud).await.map_err(self.refused())?;
            if names.len() > 1 {
                notes.push(format!("no server can start until `network` names one of {}", names.join(", ")));
            }
        }
        match cloud.update_security_groups().await {
            Err(error) if !error.is_status(404) => notes.push(format!("cannot update the security groups: {error}")),
            _ => {}
        }
        notes.extend(self.flavour_list().await?.notes(&self.chips, &hosts.pools, &hosts.installed));
        Ok(notes)
    }
}

/// Polls all runs and broadcasts their changes.
async fn poll_runs(adapter: Weak<OpenStackAdapter>) {
    while let Some(adapter) = adapter.upgrade() {
        let interval = Duration::from_millis(adapter.cloud.config.poll_ms);
        adapter.cloud.reload_rules();
        let started = Instant::now();
        lock(&adapter.monitor.state).polling_since = Some(started);
        let result = adapter.poll_runs().await.map(|poll| poll.notes).map_err(|error| error.reason.detail);
        {
            let mut state = lock(&adapter.monitor.state);
            if let (Err(why), None | Some(Ok(_))) = (&result, &state.last_poll) {
                tracing::warn!(why, "failed to poll runs; will retry");
            }
            (state.last_poll, state.last_duration, state.polling_since) = (Some(result), started.elapsed(), None);
        }
        adapter.monitor.first_poll.notify_one();
        drop(adapter);
        tokio::time::sleep(interval).await;
    }
}

/// Checks the setup every minute, and at every poll while that or the inventory fails.
async fn check_setup(adapter: Weak<OpenStackAdapter>) {
    let mut due = Instant::now();
    while let Some(adapter) = adapter.upgrade() {
        let interval = Duration::from_millis(adapter.cloud.config.poll_ms);
        if Instant::now() >= due || adapter.inventory.failure().is_some() {
            let notes = match adapter.setup_notes().await {
                Ok(notes) => {
                    due = Instant::now() + SETUP_INTERVAL;
                    notes
                }
                Err(error) => vec![error.reason.detail],
            };
            lock(&adapter.monitor.state).setup_notes = notes;
        }
        drop(adapter);
        tokio::time::sleep(interval).await;
    }
}
