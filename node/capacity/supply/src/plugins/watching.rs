//! Polls the health and inventory of pools and reports changes to the negotiator.

use super::dead_servers::summarise;
use super::inventory_state::{own_pools, shared_pools};
use super::manager::{Plugins, lock};
use super::manual::{NO_GATEWAY, is_manual};
use super::platform::Platform;
use super::registering::RegisterError;
use super::worker_pools::is_workers;
use adapter_contract::contract::{Adapter as _, AdapterError};
use consensus_core::negotiation::Input;
use node_tasks::negotiation::NegotiationHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Interval for checking which plugins are up. The check reads the host's state and calls no plugin.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The interval if there are no plugins; built-in backends' capabilities rarely change.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(5);

impl Plugins {
    /// Starts the plugins that pools name, and reports their state to the negotiator until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, negotiation: NegotiationHandle, stop: CancellationToken) {
        self.workers.start(negotiation.clone(), &stop);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                polled = self.poll_pools(&negotiation) => if polled.is_err() && stop.is_cancelled() { return },
            }
            let plugins = self.host.last_health().len();
            let is_idle = plugins == 0 && lock(&self.seen).worker_slots.is_empty();
            // A poll compares every pool and worker, so with hundreds of them it runs less often.
            let scaled = Duration::from_millis((self.shared_own_pools().len() + plugins) as u64);
            let pause = if is_idle { IDLE_POLL_INTERVAL } else { scaled.clamp(POLL_INTERVAL, IDLE_POLL_INTERVAL) };
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.registered.notified() => {}
                () = node_telemetry::background::pause(pause) => {}
            }
        }
    }

    /// Reports pools that went down or recovered, starts due inventory polls, and reports changed inventories.
    async fn poll_pools(self: &Arc<Self>, negotiation: &NegotiationHandle) -> Result<(), RegisterError> {
        let config = lock(&self.config).clone();
        let health = self.host.last_health();
        let every = Duration::from_millis(config.adapters.host.inventory_ms);
        for pool in &config.pools {
            let why = match pool.backend.as_str() {
                "local" | "fake" => None,
                // Tasks wait for an offline worker as they do for a busy one.
                name if is_workers(&config, name) => None,
                name if is_manual(&config, name) => self.gateway.is_none().then(|| NO_GATEWAY.to_owned()),
                name => match health.get(name) {
                    None => Some(format!(
                        "plugin {name} has no [[adapters.plugin]] with its sha256 (or remote = true) in the configuration"
                    )),
                    Some(health) => {
                        self.host.want(name);
                        health.as_ref().err().map(|why| format!("plugin {name}: {why}"))
                    }
                },
            };
            let changed = lock(&self.seen).down.get(&pool.name) != why.as_ref();
            if !changed {
                continue;
            }
            match &why {
                Some(why) => tracing::warn!(adapter = %pool.backend, pool = %pool.name, why, "pool is down"),
                None => tracing::info!(adapter = %pool.backend, pool = %pool.name, "pool is up"),
            }
            negotiation.feed(Input::PoolDown { pool: pool.name.clone(), why: why.clone() }).await?;
            let mut seen = lock(&self.seen);
            match why {
                Some(why) => {
                    seen.down.insert(pool.name.clone(), why);
                    seen.confirmed.remove(&pool.backend);
                }
                None => {
                    seen.down.remove(&pool.name);
                    seen.inventories.hasten(&pool.backend);
                }
            }
        }
        // Not all of `health`, which also has each worker.
        for name in config.adapters.plugin.iter().map(|plugin| &plugin.name) {
            // The host may have rolled back a plugin that failed soon after a swap.
            if let Err(error) = self.keep_versions(name).await {
                tracing::warn!(adapter = %name, %error, "failed to persist plugin version; will retry");
            }
        }
        for (name, _) in health.iter().filter(|(_, health)| health.is_ok()) {
            if config.pools.iter().any(|pool| pool.backend == *name) {
                // Poll in the background, so a slow plugin does not delay the others.
                let poll = Arc::clone(self).poll_inventory(name.clone(), negotiation.clone());
                lock(&self.seen).inventories.begin(name, every, poll);
            }
        }
        self.send_pools(negotiation).await
    }

    /// Polls a plugin's inventory. Logs when polling starts to fail and when it recovers.
    async fn poll_inventory(self: Arc<Self>, name: String, negotiation: NegotiationHandle) {
        let taken = self.take_inventory(&name, &negotiation).await;
        let changed = lock(&self.seen).inventories.ended(&name, taken.is_err());
        match taken {
            Err(error) if changed => {
                tracing::warn!(adapter = name, %error, "failed to read plugin inventory; keeping the previous one");
            }
            Err(error) => tracing::debug!(adapter = name, %error, "still failing to read plugin inventory"),
            Ok(()) if changed => tracing::info!(adapter = name, "plugin inventory is available again"),
            Ok(()) => {}
        }
    }

    async fn take_inventory(&self, name: &str, negotiation: &NegotiationHandle) -> Result<(), AdapterError> {
        let Ok(adapter) = self.host.adapter(name) else { return Ok(()) };
        let reported = adapter.inventory().await.inspect_err(|_| drop(lock(&self.seen).confirmed.take(name)))?;
        let own = self.backends.pools_of(name);
        let limits = adapter.limits().await;

        match adapter.dead_servers().await {
            Ok(servers) => drop(lock(&self.seen).dead_servers.insert(name.to_owned(), summarise(name, &servers))),
            Err(error) => tracing::debug!(adapter = name, %error, "failed to list dead servers; keeping the last list"),
        }

        let capabilities = adapter.capabilities();
        let listed = if capabilities.streams_inventory { Platform::of(&adapter).await.map(Some) } else { Ok(None) };
        {
            // Stored together, so that discovered servers are never offered without their limits.
            let mut seen = lock(&self.seen);
            let platform = listed.as_ref().ok().and_then(Option::as_ref);
            seen.take(name, &own, reported, platform, capabilities.provisions);
            if listed.is_err() {
                seen.confirmed.remove(name);
            }
            match limits {
                Ok(limits) => drop(seen.limits.insert(name.to_owned(), limits)),
                Err(error) => {
                    tracing::debug!(adapter = name, %error, "failed to read limits; keeping the previous ones")
                }
            }
        }
        let Some(mut platform) = listed? else { return Ok(()) };

        let declared = lock(&self.config).pool_specs();
        let pools = shared_pools(&declared, &self.backends, &lock(&self.seen), name);
        if pools.is_empty() {
            return Ok(());
        }
        {
            let offers = &lock(&self.seen).offers;
            platform.servers.retain(|id, server| offers.get(&server.pool).is_none_or(|it| !it.left_out.contains(id)));
        }

        // Read our runs after the platform, so that every run of ours that it shows is recognized.
        let Ok(runs) = negotiation.runs().await else { return Ok(()) };
        let changes = lock(&self.others).update(name, &pools, &platform, runs);
        for change in changes {
            if negotiation.feed(change).await.is_err() {
                lock(&self.others).force_resend();
                break;
            }
        }
        Ok(())
    }

    /// Sends the pools and their restrictions to the negotiator if they have changed.
    pub(super) async fn send_pools(&self, negotiation: &NegotiationHandle) -> Result<(), RegisterError> {
        let _one = self.sending.lock().await;
        let (declared, restrictions) = self.pools_and_restrictions().await;
        // Sent first, so that a new pool is never taken for one that will have no identifiers.
        let details = self.pool_details();
        if details != lock(&self.seen).details {
            let sent = details.clone();
            negotiation.update(move |machine, _| machine.set_pool_details(sent)).await?;
            lock(&self.seen).details = details;
        }
        let (pools, mut interim) = {
            let seen = lock(&self.seen);
            let pools = own_pools(&declared, &self.backends, &seen);
            let is_changed = pools != *self.shared_own_pools();
            if !is_changed && restrictions == seen.restrictions {
                return Ok(());
            }
            (is_changed.then_some(pools), seen.restrictions.clone())
        };
        if let Some(pools) = pools {
            tracing::info!(pools = pools.len(), "pool inventory changed");
            // A closed pool that is being added or removed must not be open in between.
            interim.extend(restrictions.clone());
            negotiation.feed(Input::Restrict(interim.clone())).await?;
            lock(&self.seen).restrictions = interim;
            negotiation.feed(Input::Pools(pools.clone())).await?;
            self.sent_pools.store(Arc::new(pools));
        }
        negotiation.feed(Input::Restrict(restrictions.clone())).await?;
        lock(&self.seen).restrictions = restrictions;
        Ok(())
    }
}
