//! Resumable provisioning. A clone may outlast any call, so it continues as a vCenter task and the next call for the
//! machine resumes the work. Everything needed to resume is in the machine's extra configuration.

use super::adapter::{VmwareAdapter, now_ms};
use super::cloning::size_elements;
use super::config::Class;
use super::disks::growth;
use super::machine::{CONNECTION, LIMIT, MADE, Machine, MachineSpec, Provisioning, READY, STOP, ensure_reachable};
use super::soap::CallError;
use super::vim::extra;
use super::xml::escaped;
use adapter_contract::contract::AdapterError;
use cpi::reason::ReasonCode;
use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The largest user data, before base64.
const USER_DATA_BYTES_MAX: usize = 48 << 10;
const RESERVE_ALL_MEMORY: &str = "<memoryReservationLockedToMax>true</memoryReservationLockedToMax>";

impl VmwareAdapter {
    pub(super) fn provisioning(&self) -> MutexGuard<'_, BTreeMap<String, Provisioning>> {
        self.provisioning.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates a machine and powers it on, or resumes doing so. [`Self::find_and_resume`] completes any steps left at the
    /// deadline.
    pub(super) async fn make(&self, make: &MachineSpec<'_>) -> Result<Machine, AdapterError> {
        let class = self.class(make.pool, make.class)?;
        let deadline = self.deadline();
        let pending = Machine::placeholder(make.tag, None);
        if !self.wait_until_idle(make.tag, deadline).await.map_err(|error| self.refusal(error))? {
            return Ok(pending);
        }
        let machine = match self.find(make.tag).await? {
            Some(machine) => machine,
            None => {
                if make.user_data.len() > USER_DATA_BYTES_MAX {
                    let why = format!("user data: expected at most {USER_DATA_BYTES_MAX} bytes");
                    return Err(AdapterError::fatal(ReasonCode::InvalidTask, why));
                }
                let cloned = self.clone_of(class, make, deadline).await;
                match (cloned, self.find(make.tag).await?) {
                    (Ok(false), _) => return Ok(pending),
                    (_, Some(machine)) => machine,
                    (Err(error), None) => return Err(error),
                    (Ok(true), None) => {
                        return Err(AdapterError::passing(
                            ReasonCode::AdapterDown,
                            "the clone finished but the machine was not found",
                        ));
                    }
                }
            }
        };
        if !self.finish(&machine, deadline).await.map_err(|error| self.refusal(error))? {
            return Ok(pending);
        }
        let lost = || AdapterError::passing(ReasonCode::RunLost, "the machine was deleted during provisioning");
        self.find(make.tag).await?.ok_or_else(lost)
    }

    /// Finds the machine with this tag, and resumes provisioning if an earlier call left it unfinished.
    pub(super) async fn find_and_resume(&self, tag: &str) -> Result<Option<Machine>, AdapterError> {
        let deadline = self.deadline();
        let pending = Machine::placeholder(tag, None);
        let Ok(_guard) = self.tag_mutex(tag).try_lock_owned() else {
            // Another call is working on this machine.
            return Ok(Some(self.find(tag).await?.filter(|machine| machine.on).unwrap_or(pending)));
        };
        let unfinished = self.provisioning().contains_key(tag);
        let mut found = self.find(tag).await?;
        if unfinished {
            match self.wait_until_idle(tag, Instant::now()).await {
                Ok(true) => found = self.find(tag).await?,
                Ok(false) => return Ok(Some(pending)),
                Err(error) => return self.on_provision_error(tag, error).map(Some),
            }
        }
        let Some(machine) = found else { return Ok(self.is_cloned(tag).await?.then_some(pending)) };
        if machine.on || machine.extra.contains_key(STOP) || (machine.ready() && !unfinished) {
            return Ok(Some(machine));
        }
        match self.finish(&machine, deadline).await {
            Ok(true) => self.find(tag).await,
            Ok(false) => Ok(Some(pending)),
            Err(error) => self.on_provision_error(tag, error).map(Some),
        }
    }

    /// Deletes the machine with this tag. Returns `false` if it is still provisioning; it is then deleted in the
    /// background.
    pub(super) async fn discard(&self, tag: &str) -> Result<bool, AdapterError> {
        let unfinished = self.provisioning().get(tag).cloned();
        let task = match unfinished {
            Some(Provisioning::Unwanted) => return Ok(false),
            Some(Provisioning::Step(task)) => Some(task),
            Some(Provisioning::Interrupted) | None => None,
        };
        let mut found = self.find(tag).await?;
        if task.is_some() {
            match self.wait_until_idle(tag, Instant::now()).await {
                Ok(false) => {
                    self.sweep(tag, task);
                    return Ok(false);
                }
                // A failed step has finished too.
                Ok(true) | Err(CallError::Fault { .. }) => found = self.find(tag).await?,
                Err(error) => return Err(self.refusal(error)),
            }
        }
        if let Some(machine) = found {
            self.destroy(&machine).await?;
        } else if self.is_cloned(tag).await? {
            self.sweep(tag, None);
            return Ok(false);
        }
        self.provisioning().remove(tag);
        Ok(true)
    }

    /// Runs one provisioning step. Returns `false` if it is still running at `deadline`.
    pub(super) async fn step(
        &self,
        tag: &str,
        method: &str,
        machine: &str,
        arguments: &str,
        deadline: Instant,
    ) -> Result<bool, CallError> {
        let task = self.soap.begin(method, machine, arguments).await?;
        self.provisioning().insert(tag.to_owned(), Provisioning::Step(task));
        self.wait_until_idle(tag, deadline).await
    }

    /// Waits until no step is running; returns `false` if one still is at `deadline`. Fails if the step failed or the
    /// vCenter is unreachable.
    async fn wait_until_idle(&self, tag: &str, deadline: Instant) -> Result<bool, CallError> {
        let unfinished = self.provisioning().get(tag).cloned();
        let task = match unfinished {
            Some(Provisioning::Step(task)) => task,
            Some(Provisioning::Unwanted) => return Ok(false),
            Some(Provisioning::Interrupted) | None => {
                self.provisioning().remove(tag);
                return Ok(true);
            }
        };
        match self.soap.ended(&task, deadline).await {
            Err(CallError::Late(_)) => return Ok(false),
            Err(error @ (CallError::Down(_) | CallError::Refused(_))) => return Err(error),
            // If the vCenter has forgotten the task, the machine's state shows its outcome.
            Ok(()) | Err(CallError::Forgotten(_)) => {}
            Err(fault @ CallError::Fault { .. }) => {
                self.provisioning().remove(tag);
                return Err(fault);
            }
        }
        self.provisioning().remove(tag);
        Ok(true)
    }

    /// Sizes a cloned machine and powers it on. Returns `false` if a step is still running at `deadline`.
    async fn finish(&self, machine: &Machine, deadline: Instant) -> Result<bool, CallError> {
        if !machine.ready() {
            let class = self.class_of(machine).map_err(CallError::Refused)?;
            let size = self.size(class, &machine.need()).map_err(CallError::Refused)?;
            let devices = self.device_changes(class, size.devices).await.map_err(CallError::Refused)?;
            // A machine with a passthrough device or a vGPU starts only if all of its memory is reserved.
            let reserve = if devices.is_empty() { "" } else { RESERVE_ALL_MEMORY };
            let size = size_elements(&size);
            // A run works on the template's disk.
            let disk_bytes = if machine.extra.contains_key(LIMIT) { 0 } else { machine.need().storage_bytes };
            let disks = growth(machine, disk_bytes).map_err(CallError::Refused)? + &self.disk_changes(machine).await?;
            // `changeVersion` stops two concurrent processes from adding chips and disks twice.
            let version = match machine.version.as_str() {
                "" => String::new(),
                version => format!("<changeVersion>{}</changeVersion>", escaped(version)),
            };
            let annotation = escaped(&format!("Causeway: {}", machine.tag()));
            // Start the run's clock here, because cloning may have taken longer than the time limit.
            let now = now_ms().to_string();
            let ready = extra([(READY, "1"), (MADE, now.as_str())]);
            let spec = format!(
                "<spec>{version}<annotation>{annotation}</annotation>{size}{devices}{disks}{ready}{reserve}</spec>"
            );
            if !self.step(machine.tag(), "ReconfigVM_Task", &machine.id, &spec, deadline).await? {
                return Ok(false);
            }
        }
        if machine.on || machine.extra.contains_key(STOP) {
            return Ok(true);
        }
        match self.step(machine.tag(), "PowerOnVM_Task", &machine.id, "", deadline).await {
            Err(error) if error.is("InvalidPowerState") => Ok(true),
            other => other,
        }
    }

    async fn device_changes(&self, class: &Class, count: u64) -> Result<String, AdapterError> {
        if count == 0 {
            return Ok(String::new());
        }
        self.chips(class, &self.cluster(class).await?).await?.device_changes(class, count)
    }

    /// Handles a provisioning error. A transient error fails only this call, and the next call resumes. Any other error
    /// yields a failed machine.
    fn on_provision_error(&self, tag: &str, error: CallError) -> Result<Machine, AdapterError> {
        let outcome_unknown = match &error {
            CallError::Down(_) | CallError::Late(_) | CallError::Forgotten(_) => true,
            CallError::Refused(error) => error.retryable,
            CallError::Fault { .. } => false,
        };
        let error = self.refusal(error);
        if outcome_unknown || error.reason.code == ReasonCode::Busy {
            self.provisioning().entry(tag.to_owned()).or_insert(Provisioning::Interrupted);
            return Err(error);
        }
        tracing::warn!(tag, %error, "failed to provision a machine");
        Ok(Machine::placeholder(tag, Some(error.reason)))
    }

    /// For a tag that [`Self::find`] did not find: whether another process is cloning its machine, whose name appears
    /// before its other properties. Fails if the machine exists but is unreachable.
    pub(super) async fn is_cloned(&self, tag: &str) -> Result<bool, AdapterError> {
        let all = self.soap.all("VirtualMachine", &["name", CONNECTION]).await.map_err(|error| self.refusal(error))?;
        // An inaccessible machine may be named after its configuration file.
        let file = format!("{tag}.vmx");
        let found = all.iter().find(|object| object.text("name") == tag || object.text("name").ends_with(&file));
        found.map_or(Ok(false), |object| ensure_reachable(object).map(|()| true))
    }

    /// Deletes a machine in the background once its provisioning step has finished.
    fn sweep(&self, tag: &str, task: Option<String>) {
        let Some(this) = self.weak_self.upgrade() else { return };
        let tag = tag.to_owned();
        self.provisioning().insert(tag.clone(), Provisioning::Unwanted);
        tokio::spawn(async move {
            if let Some(task) = &task {
                // A task that cannot be cancelled runs to completion.
                let _ = this.soap.cancel(task).await;
            }
            while !this.is_swept(&tag, task.as_deref()).await {
                tokio::time::sleep(Duration::from_millis(this.config.poll_ms)).await;
            }
            this.provisioning().remove(&tag);
        });
    }

    async fn is_swept(&self, tag: &str, task: Option<&str>) -> bool {
        if let Some(task) = task
            && let Err(CallError::Late(_) | CallError::Down(_) | CallError::Refused(_)) =
                self.soap.ended(task, Instant::now()).await
        {
            return false;
        }
        match self.find(tag).await {
            Ok(Some(machine)) => self.destroy(&machine).await.is_ok(),
            Ok(None) => matches!(self.is_cloned(tag).await, Ok(false)),
            Err(_) => false,
        }
    }
}
