//! Changes of role that an operator asks for: the planned switch, promotion by hand, and stopping either node.

use crate::control::{self, Message};
use crate::registry_copy;
use crate::service::{Standby, blocking, conflict};
use consensus_registry::pair::{Command, CommandError, Input, Mode, Timing};
use consensus_store::Replica as _;
use node_api::problem::{ApiError, Code};
use node_dependencies::Kind;
use node_membership::join::Membership;
use node_membership::witness::{self, MOVED};
use node_telemetry::spawn::spawn_blocking;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// With more to copy, a switch would keep the region stopped for too long.
const BACKLOG_BYTES_MAX: u64 = 64 << 20;
/// How long a stop waits for the other node or the registry.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

impl Standby {
    /// Makes the standby active: by a planned switch if both nodes run, and otherwise by hand. Returns once that has begun.
    pub(crate) async fn promote(&self, force: bool) -> Result<(), ApiError> {
        let driver = self.0.driver.clone();
        match driver.current_mode() {
            Mode::Alone | Mode::Both => return self.switch(force).await.map_err(conflict),
            Mode::Blocked if !force => {
                return Err(conflict("this node cannot reach the standby or the registry's quorum").hint(
                    "If the standby is certainly not active, `causeway standby promote --force` continues alone.",
                ));
            }
            Mode::Blocked | Mode::Standby => {}
        }
        let root = &driver.layout.root;
        if !root.join("records").exists() || !Membership::path(root).exists() {
            return Err(conflict("this standby has not received the region's data yet"));
        }
        blocking(move || match (driver.command(Command::Promote { force }), driver.peer()) {
            (Ok(()), _) => {
                tracing::warn!(force, "an operator has made this node active");
                Ok(())
            }
            (Err(CommandError::ActiveAlive), Some(peer)) => match control::call(&peer, &Message::Switch { force }) {
                Ok(refusal) => refusal.map_or(Ok(()), |refusal| Err(conflict(refusal))),
                Err(error) => {
                    let detail = format!("{}, and does not respond now: {error}", CommandError::ActiveAlive);
                    Err(ApiError::new(Code::Timeout, detail).hint("Retry in a few seconds."))
                }
            },
            (Err(error), _) => Err(conflict(error.to_string())
                .hint("If the other node is certainly stopped, `causeway standby promote --force` promotes this one.")),
        })
        .await?
    }

    /// Why the region cannot move to the standby now, if it cannot.
    async fn obstacle(&self, force: bool) -> Option<String> {
        let (status, backlog) = (self.0.driver.status(), self.0.backlog_bytes.load(Ordering::Relaxed));
        if self.0.driver.peer().is_none() {
            return Some("the region has no standby".to_owned());
        }
        if self.0.region.get().is_none() {
            return Some("the active node is starting".to_owned());
        }
        if status.mode != Mode::Both || !status.in_sync {
            let state = self.status().state.replace('_', " ");
            return Some(format!("the standby is not in sync: it is {state}; see `causeway standby status`"));
        }
        if backlog > BACKLOG_BYTES_MAX && !force {
            return Some(format!("{} MiB of files are still being copied; retry, or use --force", backlog >> 20));
        }
        if force { None } else { self.losses().await }
    }

    /// What a switch would cost, if anything. The `local` pools stay with this machine, so for the region it is their removal.
    async fn losses(&self) -> Option<String> {
        let dependencies = &self.0.region.get()?.dependencies;
        match dependencies.describe_losses(&[Kind::Adapter.named("local")]).await {
            Ok(list) => list.map(|list| {
                format!(
                    "a switch would interrupt or lose what depends on the active node's own machine: {list}. Drain its \
                    `local` pools and move their volumes, or use --force"
                )
            }),
            Err(error) => Some(format!("cannot check what depends on the active node's own machine: {}", error.detail)),
        }
    }

    async fn switch(&self, force: bool) -> Result<(), String> {
        self.obstacle(force).await.map_or(Ok(()), Err)?;
        self.0.switch.cancel();
        Ok(())
    }

    /// For a request from the standby. Call it outside the runtime.
    pub(crate) fn switch_blocking(&self, force: bool) -> Result<(), String> {
        let region = self.0.region.get().ok_or("the active node is starting")?;
        region.runtime.block_on(self.switch(force))
    }

    /// Resolves when an operator has asked for a planned switch.
    pub async fn switch_requested(&self) {
        self.0.switch.cancelled().await;
    }

    /// Call it before the region stops on a signal. Returns whether to hand the region over. If not, the standby gives up
    /// its right to take over, so that the runs and volumes on this machine survive a restart.
    pub async fn prepare_stop(&self) -> bool {
        if self.0.driver.peer().is_none() {
            return false;
        }
        if !self.0.driver.status().in_sync {
            return false;
        }
        let Some(obstacle) = self.losses().await else { return true };

        tracing::warn!(%obstacle, "stopping without a switch to the standby");
        self.0.is_suspended.store(true, Ordering::Relaxed);
        self.0.driver.handle(Input::StreamBroken);
        let mut mode = self.0.driver.mode.subscribe();
        let _ = tokio::time::timeout(STOP_TIMEOUT, mode.wait_for(|mode| *mode != Mode::Blocked)).await.map(drop);
        false
    }

    /// Stops the region with `stop`, and makes the standby active. If that fails, this node stays the active one.
    pub async fn hand_over(&self, stop: impl Future<Output = ()>) {
        if let Some(region) = self.0.region.get() {
            witness::prepare_switch(&region.registry).await;
        }
        self.stop_region(stop).await;
        let this = self.clone();
        let handed_over = spawn_blocking(move || -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
            let driver = &this.0.driver;
            let _one = adapter_contract::sync::lock(&this.0.publishing);
            registry_copy::publish(&driver.layout, &driver.gate, MOVED, &driver.local.config.registry_dir())?;
            // The standby has every acknowledged file. The others are not worth a long stop.
            if this.0.backlog_bytes.load(Ordering::Relaxed) <= BACKLOG_BYTES_MAX {
                driver.gate.flush("")?;
            }
            driver.gate.wait(driver.gate.request())?;
            driver.command(Command::HandOver)?;
            driver.outbox.flush();
            Ok(())
        });
        match self.unless_blocked(handed_over).await.unwrap_or_else(|error| Err(error.into())) {
            Ok(()) => tracing::info!("handed the region over to the standby"),
            Err(error) => tracing::warn!(%error, "failed to hand the region over to the standby"),
        }
    }

    /// Awaits `stop`, which stops the region. Writes that can get no decision are failed, so that it ends.
    pub async fn stop_region(&self, stop: impl Future<Output = ()>) {
        self.unless_blocked(stop).await;
    }

    async fn unless_blocked<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            match tokio::time::timeout(STOP_TIMEOUT, &mut work).await {
                Ok(output) => return output,
                Err(_) if self.0.driver.current_mode() == Mode::Blocked => self.0.driver.gate.set_mode(Mode::Standby),
                Err(_) => {}
            }
        }
    }

    /// Stops a region that has failed. If the standby can take over, it gets the time for that, which a prompt restart of
    /// this node would deny it.
    pub async fn stop_failed_region(&self, stop: impl Future<Output = ()>) {
        let yields = !self.is_demoted() && self.0.driver.status().automatic;
        if yields {
            self.0.driver.fail("the region failed on this node, which has left it to the standby".to_owned());
        }
        self.stop_region(stop).await;
        if yields {
            tokio::time::sleep(Duration::from_millis(2 * Timing::default().takeover_after_ms)).await;
        }
    }

    /// Call it when a node that is not active stops, so that the active one continues at once.
    pub async fn leave(&self) {
        let driver = self.0.driver.clone();
        let leave = move || {
            if driver.command(Command::Leave).is_ok() {
                driver.outbox.flush();
            }
        };
        let _ = spawn_blocking(leave).await;
    }
}
