//! Starts, stops and restarts machines. The guest is asked first, so that it can write out its data.

use super::adapter::VmwareAdapter;
use super::machine::Machine;
use super::soap::CallError;
use adapter_contract::contract::AdapterError;
use adapter_contract::resources::PowerAction;
use adapter_contract::sync::lock;
use std::time::Duration;
use tokio::time::Instant;

/// How long a guest may take to shut down before its power is cut.
pub(super) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(120);
/// The node repeats a stop much sooner. An older request belongs to an earlier stop.
const SHUTDOWN_FORGOTTEN_AFTER: Duration = Duration::from_secs(900);
/// How long a call waits for a quick guest.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(3);
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl VmwareAdapter {
    pub(super) async fn switch(&self, machine: &Machine, action: PowerAction) -> Result<(), AdapterError> {
        if action != PowerAction::Stop || !machine.on {
            self.forget_shutdown(machine);
        }

        let outcome = match (action, machine.on) {
            (PowerAction::Stop, true) => return self.shut_down(machine).await,
            (PowerAction::Restart, true) => self.reboot(machine).await,
            (PowerAction::Start | PowerAction::Restart, false) => {
                self.soap.task("PowerOnVM_Task", &machine.id, "", self.deadline()).await
            }
            (PowerAction::Stop, false) | (PowerAction::Start, true) => Ok(()),
        };
        match outcome {
            Err(error) if !error.is("InvalidPowerState") => Err(self.refusal(error)),
            _ => Ok(()),
        }
    }

    pub(super) fn forget_shutdown(&self, machine: &Machine) {
        lock(&self.shutdowns).remove(&machine.id);
    }

    /// Asks the guest to shut down, or cuts the power if it was first asked [`SHUTDOWN_TIMEOUT`] ago.
    async fn shut_down(&self, machine: &Machine) -> Result<(), AdapterError> {
        let asked = {
            let mut shutdowns = lock(&self.shutdowns);
            shutdowns.retain(|_, asked| asked.elapsed() < SHUTDOWN_FORGOTTEN_AFTER);
            *shutdowns.entry(machine.id.clone()).or_insert_with(Instant::now)
        };
        if asked.elapsed() >= SHUTDOWN_TIMEOUT {
            return self.power_off(machine).await;
        }

        match self.soap.begin("ShutdownGuest", &machine.id, "").await {
            Ok(_) => {}
            // The guest may be booting, or already shutting down.
            Err(error) if error.is("ToolsUnavailable") || error.is("InvalidPowerState") => return Ok(()),
            Err(error @ CallError::Fault { .. }) => {
                tracing::warn!(tag = machine.tag(), error = %self.refusal(error), "failed to shut down a guest");
                return Ok(());
            }
            Err(error) => {
                // The guest has not had its time.
                self.forget_shutdown(machine);
                return Err(self.refusal(error));
            }
        }

        let deadline = self.deadline().min(Instant::now() + SHUTDOWN_WAIT);
        while self.find(machine.tag()).await?.is_some_and(|now| now.on) && Instant::now() < deadline {
            tokio::time::sleep(SHUTDOWN_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// A guest whose VMware Tools do not run cannot be asked, as when it hangs.
    async fn reboot(&self, machine: &Machine) -> Result<(), CallError> {
        if machine.tools_running {
            match self.soap.begin("RebootGuest", &machine.id, "").await {
                Err(error) if error.is("ToolsUnavailable") => {}
                outcome => return outcome.map(drop),
            }
        }
        self.soap.task("ResetVM_Task", &machine.id, "", self.deadline()).await
    }
}
