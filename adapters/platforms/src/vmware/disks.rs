//! Grows a machine's own disk, and maps its volumes to further disks, choosing a datastore and controller for each. The
//! vCenter deletes them with the machine.

use super::adapter::VmwareAdapter;
use super::machine::{DISKS, Machine, MachineSpec};
use super::soap::CallError;
use super::vim::{DEVICES, Object};
use super::xml::{Element, escaped};
use adapter_contract::contract::AdapterError;
use adapter_contract::resources::VolumeNeed;
use cpi::reason::ReasonCode;
use serde::Deserialize;
use serde_json::json;
use std::fmt::Write as _;

/// The largest virtual disk. Source: vSphere's configuration maximums.
const DISK_BYTES_MAX: u64 = 62 << 40;
/// Units available on every kind of SCSI controller, and the unit that the controller itself uses.
const UNITS: u32 = 16;
const CONTROLLER_UNIT: u32 = 7;
/// New devices have negative keys. Disks start here to stay clear of the chips' keys.
const FIRST_KEY: u32 = 10_000;

/// A planned disk, as stored in the machine's extra configuration.
#[derive(Deserialize)]
struct Disk {
    store: String,
    bytes: u64,
}

/// The disk that a machine boots from, as the vCenter describes it.
#[derive(Debug, Clone)]
pub(super) struct RootDisk(Element);

impl RootDisk {
    /// The first disk of the first controller.
    pub(super) fn among(devices: &[Element]) -> Option<Self> {
        let number = |disk: &Element, name: &str| disk.text_at(name).parse::<i64>().unwrap_or(0);
        let disks = devices.iter().filter(|device| device.kind() == "VirtualDisk");
        disks.min_by_key(|disk| (number(disk, "controllerKey"), number(disk, "unitNumber"))).cloned().map(Self)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.text_at("capacityInKB").parse::<u64>().unwrap_or(0).saturating_mul(1024)
    }
}

/// Removes a disk's references to datastores, which are optional in a request and which [`Element::written`] cannot write.
fn remove_references(element: &mut Element) {
    element.children.retain(|child| child.name != "datastore");
    element.children.iter_mut().for_each(remove_references);
}

/// The device change that grows a machine's own disk to at least `bytes`. Empty if it is that large, since none can shrink.
pub(super) fn growth(machine: &Machine, bytes: u64) -> Result<String, AdapterError> {
    if bytes <= machine.has().storage_bytes {
        return Ok(String::new());
    }
    let Some(RootDisk(mut disk)) = machine.root_disk.clone() else {
        return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, "storage: the machine's template has no disk"));
    };

    // An edit replaces the device's whole description.
    remove_references(&mut disk);
    let bytes = bytes.div_ceil(1 << 20).saturating_mul(1 << 20);
    for field in &mut disk.children {
        match field.name.as_str() {
            "capacityInKB" => field.text = (bytes >> 10).to_string(),
            "capacityInBytes" => field.text = bytes.to_string(),
            _ => {}
        }
    }
    Ok(format!("<deviceChange><operation>edit</operation>{}</deviceChange>", disk.written("device")))
}

/// A datastore that the machine can access.
struct Store {
    name: String,
    class: String,
    size_bytes: u64,
    free_bytes: u64,
}

/// Allocates a volume, in whole MiB, on the matching datastore with the most free space.
fn place(volume: &VolumeNeed, stores: &mut [Store]) -> Result<Disk, AdapterError> {
    let VolumeNeed { name, class, size_bytes } = volume;
    let why = |what: &str| format!("volumes: {name:?}: {what}");
    if !(1..=DISK_BYTES_MAX).contains(size_bytes) {
        return Err(AdapterError::fatal(ReasonCode::InvalidTask, why("expected a size from 1 byte to 62 TiB")));
    }
    let bytes = size_bytes.next_multiple_of(1 << 20);
    let is_meant = |store: &Store| class.is_empty() || store.class == *class || store.name == *class;
    if !stores.iter().any(is_meant) {
        let known: Vec<String> = stores.iter().map(|store| format!("{} ({})", store.name, store.class)).collect();
        let what = format!("class {class:?}: expected the name or kind of one of the datastores {known:?}");
        return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why(&what)));
    }
    let large = stores.iter_mut().filter(|store| is_meant(store) && store.size_bytes >= bytes);
    let Some(store) = large.max_by_key(|store| store.free_bytes) else {
        return Err(AdapterError::fatal(ReasonCode::ShapeTooLarge, why("no datastore is large enough: request less")));
    };
    let full = || AdapterError::passing(ReasonCode::NoCapacityNow, why("no datastore has enough free space"));
    store.free_bytes = store.free_bytes.checked_sub(bytes).ok_or_else(full)?;
    Ok(Disk { store: store.name.clone(), bytes })
}

/// The unused units, as controller key and unit number, in the order of `devices`.
fn free_units(devices: &[Element]) -> Vec<(String, u32)> {
    let is_taken = |key: &str, unit: u32| {
        devices.iter().any(|one| one.text_at("controllerKey") == key && one.text_at("unitNumber").parse() == Ok(unit))
    };
    // Only SCSI controllers have `sharedBus`.
    let controllers = devices.iter().filter(|device| device.text_at("sharedBus") == "noSharing");
    controllers
        .flat_map(|controller| (0..UNITS).map(|unit| (controller.text_at("key").to_owned(), unit)))
        .filter(|(key, unit)| *unit != CONTROLLER_UNIT && !is_taken(key, *unit))
        .collect()
}

impl VmwareAdapter {
    /// Plans the disks for a clone of `template` on the datastore `home`, as JSON for its extra configuration. Fails if
    /// they do not fit.
    pub(super) async fn plan_disks(
        &self,
        make: &MachineSpec<'_>,
        cluster: &Object,
        template: &str,
        home: &str,
    ) -> Result<Option<String>, AdapterError> {
        if make.volumes.is_empty() {
            return Ok(None);
        }
        self.units(template, make.volumes.len()).await.map_err(|error| self.refusal(error))?;
        let properties =
            ["name", "host", "summary.type", "summary.capacity", "summary.freeSpace", "summary.accessible"];
        let mut stores = Vec::new();
        for store in self.soap.all("Datastore", &properties).await.map_err(|error| self.refusal(error))? {
            // The vCenter chooses the host, so every host must mount the datastore.
            let mounts = |host: &Element| store.list("host").iter().any(|mount| mount.text_at("key") == host.text);
            if store.id == home || cluster.list("host").iter().all(mounts) {
                let converted = self.rules.store(make.pool, &store)?;
                let free_bytes = if store.text("summary.accessible") == "true" { converted.free_bytes } else { 0 };
                let name = store.text("name").to_owned();
                stores.push(Store { name, class: converted.class, size_bytes: converted.size_bytes, free_bytes });
            }
        }
        let mut disks = Vec::new();
        for volume in make.volumes {
            let Disk { store, bytes } = place(volume, &mut stores)?;
            disks.push(json!({ "name": volume.name, "store": store, "bytes": bytes }));
        }
        Ok(Some(json!(disks).to_string()))
    }

    /// The device changes that add a machine's planned disks. They are thick-provisioned, so datastores account for
    /// them immediately.
    pub(super) async fn disk_changes(&self, machine: &Machine) -> Result<String, CallError> {
        let mut changes = String::new();
        let Some(mark) = machine.extra.get(DISKS) else { return Ok(changes) };
        let disks: Vec<Disk> = serde_json::from_str(mark).map_err(|error| {
            let why =
                format!("the machine's {DISKS} was modified ({error}): release the machine and provision another");
            CallError::Refused(AdapterError::fatal(ReasonCode::InvalidTask, why))
        })?;
        let units = self.units(&machine.id, disks.len()).await?;
        for ((disk, (controller, unit)), key) in disks.iter().zip(units).zip(FIRST_KEY..) {
            let _ = write!(
                changes,
                r#"<deviceChange><operation>add</operation><fileOperation>create</fileOperation><device xsi:type="VirtualDisk"><key>-{key}</key><backing xsi:type="VirtualDiskFlatVer2BackingInfo"><fileName>[{}]</fileName><diskMode>persistent</diskMode><thinProvisioned>false</thinProvisioned></backing><controllerKey>{}</controllerKey><unitNumber>{unit}</unitNumber><capacityInKB>{}</capacityInKB></device></deviceChange>"#,
                escaped(&disk.store),
                escaped(&controller),
                disk.bytes >> 10,
            );
        }
        Ok(changes)
    }

    /// A machine's unused units. Fails if there are fewer than `count`.
    async fn units(&self, machine: &str, count: usize) -> Result<Vec<(String, u32)>, CallError> {
        let found = self.soap.one("VirtualMachine", machine, &[DEVICES]).await?;
        let units = free_units(found.ok_or_else(|| CallError::Down(format!("{machine} is gone")))?.list(DEVICES));
        if units.len() < count {
            let why = format!("volumes: expected at most {}: give the template another SCSI controller", units.len());
            return Err(CallError::Refused(AdapterError::fatal(ReasonCode::BackendUnsupported, why)));
        }
        Ok(units)
    }
}
