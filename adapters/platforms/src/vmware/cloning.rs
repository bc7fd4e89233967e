//! Clones a machine from its class's template, choosing the cluster, size, devices and extra configuration.

use super::adapter::{VmwareAdapter, now_ms};
use super::chips::Chips;
use super::config::Class;
use super::convert::MachineSize;
use super::machine::{
    CHIPS, CLASS, CPU, CUSTOMIZATION, DISKS, LIMIT, MADE, MEMORY, MachineSpec, OWNER, POOL, STORAGE, TAG, uuid_of,
};
use super::vim::{Object, extra};
use super::xml::escaped;
use adapter_contract::contract::AdapterError;
use cpi::reason::ReasonCode;
use cpi::resource::Quantity;
use data_encoding::BASE64;
use tokio::time::Instant;

/// The most virtual sockets of a machine.
const SOCKETS_MAX: u64 = 128;
const METADATA: &str = "guestinfo.metadata";

fn unsupported(why: String) -> AdapterError {
    AdapterError::fatal(ReasonCode::BackendUnsupported, why)
}

/// The elements of a configuration that set processors and memory. The processors must be a multiple of the cores per
/// socket, so the template's number cannot be kept.
pub(super) fn size_elements(size: &MachineSize) -> String {
    let MachineSize { cpus, memory_mb, .. } = *size;
    let cores = (cpus.div_ceil(SOCKETS_MAX).max(1)..cpus).find(|cores| cpus.is_multiple_of(*cores)).unwrap_or(cpus);
    format!("<numCPUs>{cpus}</numCPUs><numCoresPerSocket>{cores}</numCoresPerSocket><memoryMB>{memory_mb}</memoryMB>")
}

/// The size of the 64-bit MMIO window of a clone with `count` chips, in GiB. Only EFI has one.
fn mmio_gib(template: &Object, chips: &Chips, count: u64) -> Result<Option<u64>, AdapterError> {
    match template.text("config.firmware") {
        _ if count == 0 => Ok(None),
        "bios" if chips.needs_efi() => Err(unsupported(format!(
            "template {:?} has BIOS firmware, but chips with more than 16 GB need a template with EFI",
            template.text("name")
        ))),
        "bios" => Ok(None),
        _ => Ok(Some(chips.mmio_gib(count))),
    }
}

/// The metadata for cloud-init. Without it, every clone keeps the host name of its template.
fn metadata(tag: &str) -> String {
    // A tag may be too long for a host name, and contain dots.
    let id = uuid_of(tag);
    serde_json::json!({ "local-hostname": format!("causeway-{}", &id[..13]), "instance-id": id }).to_string()
}

impl VmwareAdapter {
    async fn named(&self, kind: &str, name: &str, properties: &[&str]) -> Result<Object, AdapterError> {
        let all = self.soap.all(kind, properties).await.map_err(|error| self.refusal(error))?;
        let found = all.into_iter().find(|object| object.text("name") == name);
        found.ok_or_else(|| unsupported(format!("config.classes: the vCenter has no {kind} called {name:?}")))
    }

    pub(super) async fn cluster(&self, class: &Class) -> Result<Object, AdapterError> {
        self.named("ClusterComputeResource", &class.cluster, &["name", "resourcePool", "datastore", "host"]).await
    }

    async fn template(&self, name: &str) -> Result<Object, AdapterError> {
        let id = self.named("VirtualMachine", name, &["name"]).await?.id;
        let properties = ["name", "parent", "datastore", "config.firmware", "config.vAppConfig", "config.extraConfig"];
        let found = self.soap.one("VirtualMachine", &id, &properties).await.map_err(|error| self.refusal(error))?;
        found.ok_or_else(|| unsupported(format!("the template {name:?} was deleted")))
    }

    pub(super) fn size(&self, class: &Class, need: &Quantity) -> Result<MachineSize, AdapterError> {
        self.rules.size(&class.pool, need).map_err(unsupported)
    }

    /// The `customization` element of a clone specification. Fetched for every clone, since it may have changed.
    async fn customization(&self, class: &Class) -> Result<String, AdapterError> {
        let Some(name) = &class.customization else { return Ok(String::new()) };
        let found = self.soap.customization(name).await.map_err(|error| self.refusal(error))?;
        found.map(|spec| spec.written("customization")).ok_or_else(|| {
            unsupported(format!("config.classes: the vCenter has no customization called {name:?}: create it first"))
        })
    }

    /// Clones a machine, unless it is known that it could not start. Returns `false` if the clone is still running at
    /// `deadline`.
    pub(super) async fn clone_of(
        &self,
        class: &Class,
        make: &MachineSpec<'_>,
        deadline: Instant,
    ) -> Result<bool, AdapterError> {
        let cluster = self.cluster(class).await?;
        let chips = self.chips(class, &cluster).await?;
        self.ensure_a_host_has(class, &cluster, &chips, &make.need).await?;
        // A provisioned machine gets exactly what was requested.
        let need = if make.limit_ms.is_some() { class.with_guest(make.need) } else { make.need };
        let devices = self.size(class, &need)?.devices;
        chips.device_changes(class, devices.min(1))?;
        let template = self.template(make.template.unwrap_or(&class.template)).await?;
        let mmio_gib = mmio_gib(&template, &chips, devices)?.map(|size| size.to_string());
        let first = |object: &Object| object.list("datastore").first().map(|store| store.text.clone());
        let store = first(&template).or_else(|| first(&cluster)).unwrap_or_default();
        let disks = self.plan_disks(make, &cluster, &template.id, &store).await?;
        let customization = self.customization(class).await?;
        let made = now_ms().to_string();
        let limit = make.limit_ms.map(|limit| limit.to_string());
        let data = BASE64.encode(make.user_data.as_bytes());
        let metadata = BASE64.encode(metadata(make.tag).as_bytes());
        let need = [need.cpu_milli, need.memory_bytes, need.storage_bytes, need.chip_milli].map(|one| one.to_string());
        let mut marks = vec![(TAG, make.tag), (MADE, made.as_str()), (POOL, make.pool), (CLASS, make.class)];
        marks.extend([CPU, MEMORY, STORAGE, CHIPS].into_iter().zip(need.iter().map(String::as_str)));
        marks.extend(limit.as_deref().map(|limit| (LIMIT, limit)));
        marks.extend(self.owner.as_deref().map(|owner| (OWNER, owner)));
        marks.extend(disks.as_deref().map(|disks| (DISKS, disks)));
        marks.extend(class.customization.as_deref().map(|name| (CUSTOMIZATION, name)));
        if let Some(size) = &mmio_gib {
            marks.extend([("pciPassthru.use64bitMMIO", "TRUE"), ("pciPassthru.64bitMMIOSizeGB", size.as_str())]);
        }
        if !data.is_empty() {
            marks.extend([("guestinfo.userdata", data.as_str()), ("guestinfo.userdata.encoding", "base64")]);
        }
        // A customization names the machine itself, and a template's own metadata may configure its network.
        let has_metadata = template.list("config.extraConfig").iter().any(|option| option.text_at("key") == METADATA);
        if !data.is_empty() && class.customization.is_none() && !has_metadata {
            marks.extend([(METADATA, metadata.as_str()), ("guestinfo.metadata.encoding", "base64")]);
        }
        // Up to 24.4, cloud-init ignores the user data of a machine that has an OVF environment. Removing that needs a
        // privilege, so it is requested only where necessary.
        let hides_user_data = !data.is_empty() && !template.list("config.vAppConfig").is_empty();
        let vapp = if hides_user_data { "<vAppConfigRemoved>true</vAppConfigRemoved>" } else { "" };
        let arguments = format!(
            r#"<folder type="Folder">{}</folder><name>{}</name><spec><location><datastore type="Datastore">{}</datastore><pool type="ResourcePool">{}</pool></location><template>false</template><config><instanceUuid>{}</instanceUuid>{}{vapp}</config>{customization}<powerOn>false</powerOn></spec>"#,
            escaped(template.text("parent")),
            escaped(make.tag),
            escaped(&store),
            escaped(cluster.text("resourcePool")),
            uuid_of(make.tag),
            extra(marks),
        );
        match self.step(make.tag, "CloneVM_Task", &template.id, &arguments, deadline).await {
            // A clone is already in progress: another process started it, or the response was lost.
            Err(error) if error.is("DuplicateName") => Ok(false),
            other => other.map_err(|error| self.refusal(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_clone_gets_a_valid_host_name_of_its_own() {
        let [first, second] = ["01-1.m1.1", "01-1.m1.2"].map(|tag| {
            let metadata: serde_json::Value = serde_json::from_str(&metadata(tag)).unwrap();
            metadata["local-hostname"].as_str().unwrap().to_owned()
        });
        assert_ne!(first, second);
        assert!(first.split('-').all(|part| !part.is_empty() && part.chars().all(char::is_alphanumeric)), "{first}");
    }
}
