//! Hot swap: replaces a plugin's running version without losing a call.

use super::{SwapError, Unit, note};
use crate::config::Launch;
use crate::instance::Instance;
use crate::life::StartFailed;
use adapter_contract::sync::lock;
use cpi::resource::PoolSpec;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

impl Unit {
    /// Starts `version`, routes calls to it, and drains the old version.
    pub async fn swap(self: &Arc<Self>, version: Launch) -> Result<(), SwapError> {
        if self.setting.spec.launch == Launch::Dialled || version == Launch::Dialled {
            return Err(SwapError::Dialled { name: self.setting.spec.name.clone() });
        }
        let _one = self.swapping.try_lock().map_err(|_| SwapError::UnderWay)?;
        self.replace(version, true).await
    }

    /// Stores `pools` and replaces the processes, if any were started, with others of the same version.
    pub async fn set_pools(self: &Arc<Self>, pools: Vec<PoolSpec>) -> Result<(), SwapError> {
        *lock(&self.setting.pools) = pools;
        if self.setting.spec.launch == Launch::Dialled {
            // A remote plugin connects again, and is then configured again.
            for instance in self.live.borrow().iter().flatten() {
                instance.stop("its pools changed");
            }
            return Ok(());
        }
        if !self.wanted.load(Ordering::Acquire) {
            return Ok(());
        }
        let _one = self.swapping.lock().await;
        self.replace(self.current(), false).await
    }

    /// The caller holds `swapping`. Only an upgrade can be rolled back.
    async fn replace(self: &Arc<Self>, version: Launch, is_upgrade: bool) -> Result<(), SwapError> {
        self.want();
        let replicas = self.live.borrow().len();
        let unhealthy = |failure: StartFailed| SwapError::Unhealthy { why: failure.why };
        let mut new = Vec::with_capacity(replicas);
        for _ in 0..replicas {
            new.push(Instance::start(&self.setting, &version, self.next_number()).await.map_err(unhealthy)?);
        }
        let exclusive = new.iter().any(|instance| instance.hello.exclusive);
        if exclusive && replicas > 1 {
            return Err(SwapError::Unhealthy { why: "its backend allows one process at a time".to_owned() });
        }
        // If the platform is down, readiness says nothing about the new version.
        let is_outage = self.live().iter().any(|old| !old.is_gone()) && !self.is_ready();
        // On an early return, dropping the new instances stops them.
        let closed = if exclusive { Some(self.quiet().await?) } else { None };
        for instance in &new {
            let opened = if is_outage { instance.open().await } else { instance.open_ready().await };
            if let Err(failure) = opened {
                if closed.is_some() {
                    // The new process may have taken an exclusive resource from the old one, so restart the old
                    // version.
                    for old in self.live.borrow().iter().flatten() {
                        old.stop("its backend was opened by a version that failed");
                    }
                }
                let why = failure.why.clone();
                note(&mut lock(&self.state), format!("the swap to {version} failed: {why}"));
                return Err(unhealthy(failure));
            }
        }
        {
            let mut state = lock(&self.state);
            if is_upgrade {
                note(&mut state, format!("swapped to {version}"));
                state.previous = state.current.replace(version);
                state.probation_until = Some(Instant::now() + Duration::from_millis(self.timing.probation_ms));
            } else {
                note(&mut state, "restarted with changed pools".to_owned());
            }
            state.failures.clear();
            state.quarantine = None;
        }
        let handovers = lock(&self.handovers).clone();
        for (slot, (instance, handover)) in new.into_iter().zip(handovers).enumerate() {
            // Publish immediately, without waiting for the supervisor.
            self.publish(slot, Some(&instance));
            // The supervisor is gone only if the node is shutting down.
            let _ = handover.send(instance).await;
        }
        drop(closed);
        Ok(())
    }

    /// Blocks new calls and waits for those in flight.
    async fn quiet(&self) -> Result<tokio::sync::RwLockWriteGuard<'_, ()>, SwapError> {
        let waited_ms = self.timing.wait_ms / 2;
        let quiet = async {
            let closed = self.gate.write().await;
            let old: Vec<Arc<Instance>> = self.live.borrow().iter().flatten().cloned().collect();
            for instance in &old {
                instance.calls.close();
                instance.calls.wait().await;
            }
            closed
        };
        let closed = tokio::time::timeout(Duration::from_millis(waited_ms), quiet).await;
        closed.map_err(|_| {
            for instance in self.live.borrow().iter().flatten() {
                instance.calls.reopen();
            }
            SwapError::Busy { waited_ms }
        })
    }

    /// Goes back to the version before the last swap.
    pub async fn rollback(self: &Arc<Self>) -> Result<(), SwapError> {
        let previous = lock(&self.state).previous.clone().ok_or(SwapError::NoPrevious)?;
        self.swap(previous).await
    }
}
