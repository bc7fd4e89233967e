//! Operations on standalone machines: provision, resize, power and release.

use super::adapter::VmwareAdapter;
use super::cloning::size_elements;
use super::convert::{MachineSize, MachineState};
use super::disks::growth;
use super::machine::{CHIPS, Machine, MachineSpec};
use super::vim::Object;
use adapter_contract::contract::AdapterError;
use adapter_contract::resources::{PowerAction, ProvisionRequest, Resource, ResourceState, ResourceTag};
use cpi::reason::ReasonCode;
use cpi::resource::Quantity;
use std::cmp::Ordering;

const CPUS: &str = "config.hardware.numCPU";
const MEMORY_MB: &str = "config.hardware.memoryMB";
const POWER: &str = "runtime.powerState";
const CPU_HOT_ADD: &str = "config.cpuHotAddEnabled";
const MEMORY_HOT_ADD: &str = "config.memoryHotAddEnabled";

fn machine_tag(tag: ResourceTag) -> String {
    format!("causeway-{tag}")
}

/// The elements that resize a machine, or `None` if it must be powered off first. A running machine can only grow, and
/// only with hot add.
fn resize_elements(machine: &Object, size: &MachineSize) -> Option<String> {
    if machine.text(POWER) == "poweredOff" {
        return Some(size_elements(size));
    }
    let change = |element: &str, wanted: u64, property: &str, hot_add: &str| match wanted.cmp(&machine.number(property))
    {
        Ordering::Equal => Some(String::new()),
        Ordering::Greater if machine.text(POWER) == "poweredOn" && machine.text(hot_add) == "true" => {
            Some(format!("<{element}>{wanted}</{element}>"))
        }
        _ => None,
    };
    let cpus = change("numCPUs", size.cpus, CPUS, CPU_HOT_ADD)?;
    Some(cpus + &change("memoryMB", size.memory_mb, MEMORY_MB, MEMORY_HOT_ADD)?)
}

impl VmwareAdapter {
    fn resource_of(tag: ResourceTag, machine: &Machine) -> Resource {
        let state = match (&machine.failed, machine.lifecycle) {
            (Some(reason), _) => ResourceState::Failed(reason.clone()),
            (None, MachineState::Pending) => ResourceState::Pending,
            (None, MachineState::Ready) => ResourceState::Ready,
            (None, MachineState::Stopped) => ResourceState::Stopped,
        };
        Resource {
            tag,
            state,
            handle: machine.id.clone(),
            has: machine.has(),
            addresses: Some(machine.address.clone()).filter(|address| !address.is_empty()).into_iter().collect(),
        }
    }

    pub(super) async fn machine_with(&self, tag: ResourceTag) -> Result<Option<Resource>, AdapterError> {
        let Some(machine) = self.find_and_resume(&machine_tag(tag)).await? else { return Ok(None) };
        if !machine.on {
            self.forget_shutdown(&machine);
        }
        Ok(Some(Self::resource_of(tag, &machine)))
    }

    async fn existing_machine(&self, tag: ResourceTag) -> Result<Machine, AdapterError> {
        let text = machine_tag(tag);
        match self.find(&text).await? {
            Some(machine) => Ok(machine),
            None if self.is_cloned(&text).await? => {
                Err(AdapterError::passing(ReasonCode::Busy, format!("machine {tag} is still being cloned")))
            }
            None => Err(AdapterError::fatal(ReasonCode::RunLost, format!("machine {tag} not found on the platform"))),
        }
    }

    pub(super) async fn provision_machine(&self, request: ProvisionRequest) -> Result<Resource, AdapterError> {
        let tag = machine_tag(request.tag);
        let _guard = self.lock_tag(&tag).await;
        let made = self
            .make(&MachineSpec {
                tag: &tag,
                pool: &request.pool,
                class: &request.class,
                need: request.need,
                template: request.image.as_deref(),
                user_data: &request.user_data,
                volumes: &request.volumes,
                limit_ms: None,
            })
            .await?;
        Ok(Self::resource_of(request.tag, &made))
    }

    /// Returns the machine with its new size, which is rounded up to what vSphere can give.
    pub(super) async fn modify_machine(&self, tag: ResourceTag, need: Quantity) -> Result<Resource, AdapterError> {
        let machine = self.existing_machine(tag).await?;
        if need.chip_milli != machine.mark(CHIPS) {
            return Err(AdapterError::unsupported("change the chips of a machine"));
        }
        let class = self.class_of(&machine)?;
        let cluster = self.cluster(class).await?;
        let disk = growth(&machine, need.storage_bytes)?;
        // A template's disk may be larger than what the class offers.
        let checked = if disk.is_empty() { Quantity { storage_bytes: 0, ..need } } else { need };
        self.ensure_a_host_has(class, &cluster, &self.chips(class, &cluster).await?, &checked).await?;

        let properties = [CPUS, MEMORY_MB, POWER, CPU_HOT_ADD, MEMORY_HOT_ADD];
        let found = self.soap.one("VirtualMachine", &machine.id, &properties).await;
        let deleted = || AdapterError::fatal(ReasonCode::RunLost, format!("machine {tag} was deleted"));
        let found = found.map_err(|error| self.refusal(error))?.ok_or_else(deleted)?;
        let size = resize_elements(&found, &self.size(class, &need)?).ok_or_else(|| {
            let why =
                "stop the machine first: while it runs it can only grow, and only if its template enables hot add";
            AdapterError::fatal(ReasonCode::BackendUnsupported, why)
        })?;
        self.reconfigure(&machine.id, &format!("{size}{disk}"), self.deadline()).await?;
        Ok(Self::resource_of(tag, &self.existing_machine(tag).await?))
    }

    pub(super) async fn power_machine(&self, tag: ResourceTag, action: PowerAction) -> Result<Resource, AdapterError> {
        self.switch(&self.existing_machine(tag).await?, action).await?;
        Ok(Self::resource_of(tag, &self.existing_machine(tag).await?))
    }

    pub(super) async fn release_machine(&self, tag: ResourceTag) -> Result<Resource, AdapterError> {
        let text = machine_tag(tag);
        let _guard = self.lock_tag(&text).await;
        let state = if self.discard(&text).await? { ResourceState::Released } else { ResourceState::Pending };
        Ok(Resource { tag, state, handle: String::new(), has: Quantity::default(), addresses: Vec::new() })
    }
}
