//! A Causeway machine on a vCenter, and the extra configuration keys ("marks") that hold its state.

use super::config::{Config, DOWNLOAD};
use super::convert::{ConvertedMachine, Converter, MachineRun, MachineState};
use super::disks::RootDisk;
use super::vim::{DEVICES, Object};
use super::xml::printable;
use adapter_contract::bootstrap::fetch_runner_function;
use adapter_contract::contract::{AdapterError, RunEnd, RunState, Usage};
use adapter_contract::resources::VolumeNeed;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use cpi::text::shell_quote;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The machine's tag.
pub(super) const TAG: &str = "causeway.tag";
/// Present once the machine is fully configured and may be powered on.
pub(super) const READY: &str = "causeway.ready";
/// When the clone started, later overwritten with when the machine became ready, in ms since 1970. `LIMIT` is the run
/// time allowed from then.
pub(super) const MADE: &str = "causeway.made_ms";
pub(super) const LIMIT: &str = "causeway.limit_ms";
/// The reason code of a stop request.
pub(super) const STOP: &str = "causeway.stop";
/// The pool and class that the machine was created in.
pub(super) const POOL: &str = "causeway.pool";
pub(super) const CLASS: &str = "causeway.class";
/// The node that created the machine, since several may share a vCenter.
pub(super) const OWNER: &str = "causeway.owner";
/// The size that was ordered, which provisioning applies after the clone. It says nothing about the present size.
pub(super) const CPU: &str = "causeway.cpu_milli";
pub(super) const MEMORY: &str = "causeway.memory_bytes";
pub(super) const STORAGE: &str = "causeway.storage_bytes";
pub(super) const CHIPS: &str = "causeway.chip_milli";
/// The planned disks, as JSON.
pub(super) const DISKS: &str = "causeway.disks";
/// The name of the guest customisation specification.
pub(super) const CUSTOMIZATION: &str = "causeway.customization";

/// The property that shows whether the vCenter can reach a machine.
pub(super) const CONNECTION: &str = "runtime.connectionState";

/// The properties fetched for a machine.
pub(super) const PROPERTIES: [&str; 11] = [
    "name",
    DEVICES,
    CONNECTION,
    "guest.toolsRunningStatus",
    "runtime.powerState",
    "runtime.host",
    "config.extraConfig",
    "config.changeVersion",
    "config.hardware.numCPU",
    "config.hardware.memoryMB",
    "guest.ipAddress",
];

/// A Causeway machine, as reported by the vCenter.
#[derive(Debug, Clone)]
pub(super) struct Machine {
    pub(super) id: String,
    pub(super) on: bool,
    /// The machine's state, followed by the state of its run.
    pub(super) lifecycle: MachineState,
    run: MachineRun,
    pub(super) extra: BTreeMap<String, String>,
    /// The configuration's version, which changes on every reconfiguration.
    pub(super) version: String,
    pub(super) cpu_milli: u64,
    pub(super) memory_bytes: u64,
    pub(super) root_disk: Option<RootDisk>,
    /// The number of its passthrough devices and vGPUs.
    pub(super) chips: u64,
    pub(super) address: String,
    pub(super) tools_running: bool,
    /// Why provisioning failed.
    pub(super) failed: Option<Reason>,
}

/// Fails if the vCenter cannot reach a machine, because its host or datastore is down. Its other properties are then
/// missing or stale.
pub(super) fn ensure_reachable(machine: &Object) -> Result<(), AdapterError> {
    match machine.text(CONNECTION) {
        "" | "connected" => Ok(()),
        state => {
            let why = format!("the vCenter reports machine {} as {}", machine.id, printable(state));
            Err(AdapterError::passing(ReasonCode::AdapterDown, why))
        }
    }
}

impl Machine {
    pub(super) fn of(object: &Object, converter: &Converter) -> Result<Self, AdapterError> {
        let options = object.properties.get("config.extraConfig");
        let pair =
            |option: &super::xml::Element| (option.text_at("key").to_owned(), option.text_at("value").to_owned());
        // If a key appears twice, the later value wins.
        let extra: BTreeMap<String, String> =
            options.map(|options| options.children.iter().map(pair).collect()).unwrap_or_default();
        let ConvertedMachine { on, machine: lifecycle, run, cpu_milli, memory_bytes } =
            converter.machine(object, extra.contains_key(READY), extra.contains_key(STOP))?;
        Ok(Self {
            id: object.id.clone(),
            on,
            lifecycle,
            run,
            extra,
            version: object.text("config.changeVersion").to_owned(),
            cpu_milli,
            memory_bytes,
            root_disk: RootDisk::among(object.list(DEVICES)),
            chips: object.list(DEVICES).iter().filter(|device| device.kind() == "VirtualPCIPassthrough").count() as u64,
            address: object.text("guest.ipAddress").to_owned(),
            tools_running: object.text("guest.toolsRunningStatus") == "guestToolsRunning",
            failed: None,
        })
    }

    /// A placeholder for a machine that is still provisioning or failed to provision.
    pub(super) fn placeholder(tag: &str, failed: Option<Reason>) -> Self {
        let (id, version, address) = (String::new(), String::new(), String::new());
        let extra = BTreeMap::from([(TAG.to_owned(), tag.to_owned())]);
        let (lifecycle, run) = (MachineState::Pending, MachineRun::Starting);
        Self {
            id,
            on: false,
            lifecycle,
            run,
            extra,
            version,
            cpu_milli: 0,
            memory_bytes: 0,
            root_disk: None,
            chips: 0,
            address,
            tools_running: false,
            failed,
        }
    }

    pub(super) fn tag(&self) -> &str {
        self.extra.get(TAG).map_or("", String::as_str)
    }

    pub(super) fn ready(&self) -> bool {
        self.extra.contains_key(READY)
    }

    pub(super) fn mark(&self, name: &str) -> u64 {
        self.extra.get(name).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// Its size, as the vCenter reports it. A vGPU's profile may be a part of a chip, as it was ordered.
    pub(super) fn has(&self) -> Quantity {
        Quantity {
            cpu_milli: self.cpu_milli,
            memory_bytes: self.memory_bytes,
            storage_bytes: self.root_disk.as_ref().map_or(0, RootDisk::bytes),
            chip_milli: self.mark(CHIPS).min(self.chips.saturating_mul(1000)),
        }
    }

    /// The resources requested when the machine was cloned.
    pub(super) fn need(&self) -> Quantity {
        Quantity {
            cpu_milli: self.mark(CPU),
            memory_bytes: self.mark(MEMORY),
            storage_bytes: self.mark(STORAGE),
            chip_milli: self.mark(CHIPS),
        }
    }

    /// The run's state as far as the platform knows. The runner reports the actual result.
    pub(super) fn state(&self) -> RunState {
        let reason = match (&self.failed, self.run) {
            // Report a retryable failure as a lost run, so that the task is retried elsewhere.
            (Some(failed), ..) if failed.code.is_retryable() => {
                Reason::new(ReasonCode::RunLost, format!("failed to provision the machine: {failed}"))
            }
            (Some(failed), ..) => failed.clone(),
            (None, MachineRun::Running) => return RunState::Running,
            (None, MachineRun::Starting) => return RunState::Starting,
            (None, MachineRun::Ended) => {
                let code =
                    self.extra.get(STOP).and_then(|code| ReasonCode::ALL.iter().find(|known| known.code() == code));
                match code {
                    Some(code) => Reason::new(*code, "the machine was switched off"),
                    None => Reason::new(ReasonCode::RunLost, "the machine is off"),
                }
            }
        };
        let (usage, outputs) = (Usage::default(), Vec::new());
        RunState::Ended(RunEnd { exit_code: None, signal: None, reason: Some(reason), usage, outputs })
    }
}

/// This process's record of a machine that is still provisioning.
#[derive(Debug, Clone)]
pub(super) enum Provisioning {
    /// A step is in progress, as this vCenter task.
    Step(String),
    /// A step failed temporarily.
    Interrupted,
    /// The machine is no longer needed and will be deleted as soon as possible.
    Unwanted,
}

/// The specification of a machine to create.
pub(super) struct MachineSpec<'a> {
    pub(super) tag: &'a str,
    pub(super) pool: &'a str,
    pub(super) class: &'a str,
    pub(super) need: Quantity,
    pub(super) template: Option<&'a str>,
    pub(super) user_data: &'a str,
    pub(super) volumes: &'a [VolumeNeed],
    pub(super) limit_ms: Option<u64>,
}

/// A run's user data: a script that starts the runner with its runner gateway ticket and holds nothing else about the
/// run.
pub(super) fn runner_script(tag: &str, config: &Config, ticket: Vec<(String, String)>) -> String {
    let mut script = format!("#!/bin/sh\n# Causeway's run {tag}. The machine powers off at the end.\n");
    for (name, value) in ticket {
        let _ = writeln!(script, "export {name}={}", shell_quote(&value));
    }
    let runner = if config.runner == DOWNLOAD {
        script.push_str(&fetch_runner_function());
        r#"causeway_fetch_runner "$PWD/causeway-runner" && ./causeway-runner"#.to_owned()
    } else {
        shell_quote(&config.runner)
    };
    let parent = shell_quote(&config.run_dir);
    let _ = write!(
        script,
        "mkdir -p {parent} && CAUSEWAY_RUN_DIR=$(mktemp -d {parent}/causeway.XXXXXX) && export CAUSEWAY_RUN_DIR &&\n\
         cd \"$CAUSEWAY_RUN_DIR\" && {runner}\npoweroff\n"
    );
    script
}

/// The instance UUID for a tag: a version 8 UUID derived from its hash.
pub(super) fn uuid_of(tag: &str) -> String {
    let digest = Sha256::digest(format!("causeway {tag}"));
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest[..16]);
    bytes[6] = (bytes[6] & 0x0f) | 0x80;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    let hex = data_encoding::HEXLOWER.encode(&bytes);
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}
