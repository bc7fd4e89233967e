//! Creates the server of a machine or a run.

use super::adapter::OpenStackAdapter;
use super::cloud::Version;
use super::config::BootVolume;
use super::firewall::Ingress;
use super::flavours::Flavour;
use super::keystone::Service;
use super::names::Image;
use super::nova::{BOOT_GIB, MIN_RAM_BYTES, NovaServer, ServerTag, unmapped};
use super::runs::RUN;
use super::sizing::{Demand, Disk, describe, smallest};
use adapter_contract::contract::AdapterError;
use adapter_contract::resources::VolumeNeed;
use adapter_rules::Direction;
use cpi::reason::ReasonCode;
use cpi::resource::Quantity;
use data_encoding::BASE64;
use serde_json::{Value, json};

/// Nova's limit on user data, after base64 encoding.
const USER_DATA_BYTES_MAX: usize = 65_535;
/// The first Nova microversion that accepts a volume type.
const VOLUME_TYPES_SINCE: Version = Version(2, 67);

/// A request for a server.
pub(super) struct NewServer<'a> {
    pub(super) tag: &'a ServerTag,
    /// `run` or `machine`.
    pub(super) kind: &'static str,
    pub(super) pool: &'a str,
    pub(super) class: &'a str,
    pub(super) need: Quantity,
    pub(super) image: Option<&'a str>,
    pub(super) volumes: Vec<VolumeNeed>,
    pub(super) limit_ms: Option<u64>,
    pub(super) ingress: Ingress,
}

impl OpenStackAdapter {
    /// Creates a server, or finds the one with its tag, and waits briefly until it has a host. `user_data` receives
    /// the location of the storage.
    pub(super) async fn create(
        &self,
        new: NewServer<'_>,
        user_data: impl FnOnce(Disk) -> String,
    ) -> Result<NovaServer, AdapterError> {
        let config = &self.cloud.config;
        let has_cinder = self.cloud.has(Service::Volume).await.map_err(self.refused())?;
        if !has_cinder && (!new.volumes.is_empty() || config.boot_volume == BootVolume::Always) {
            return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, "volumes: the cloud has no Cinder"));
        }
        let boot_volume = if has_cinder { config.boot_volume } else { BootVolume::Never };
        let (flavour, disk, image) = self.size(&new, boot_volume).await?;
        let user_data = BASE64.encode(user_data(disk).as_bytes());
        if user_data.len() > USER_DATA_BYTES_MAX {
            let what = if new.kind == RUN { "command, env" } else { "user_data" };
            let why = format!("{what}: expected at most {} bytes of user data", USER_DATA_BYTES_MAX / 4 * 3);
            return Err(AdapterError::fatal(ReasonCode::InvalidTask, why));
        }
        let volume = |one: &VolumeNeed| json!({ "name": one.name, "class": one.class, "size_bytes": one.size_bytes });
        let network = self.names.network(&self.cloud).await?;
        let source = json!({
            "tag": new.tag.tag, "lookup": new.tag.lookup, "site": self.cloud.site, "kind": new.kind, "pool": new.pool,
            "flavour": flavour.id,
            "image": image.id,
            "network": network,
            "zone": config.availability_zone,
            "user_data_base64": (!user_data.is_empty()).then_some(user_data),
            "limit_ms": new.limit_ms.map(|limit| limit.to_string()),
            "volumes": new.volumes.iter().map(volume).collect::<Vec<_>>(),
        });
        let mut body = self.cloud.rules(new.pool).convert(Direction::South, "server", &source).map_err(unmapped)?;
        // These are added after the rules, so that they also work with an operator's own rule file.
        if image.min_ram_bytes() > 0 {
            body["server"]["metadata"][MIN_RAM_BYTES] = image.min_ram_bytes().to_string().into();
        }
        if let Disk::Volume(gib) = disk {
            boot_from_volume(&mut body["server"], &image, gib, config.boot_volume_type.as_deref());
        }
        self.check_volume_types(&body["server"]).await?;

        // An operator's rules may name groups themselves.
        if body["server"].get("security_groups").is_none() {
            let groups = self.cloud.security_groups(new.ingress).await?;
            if !groups.is_empty() {
                body["server"]["security_groups"] = groups.iter().map(|group| json!({ "name": group })).collect();
            }
        }

        let server = self.cloud.create_once(new.tag, &body).await.map_err(self.refused())?;
        let (server, _) = self.until(server, |server| server.has_host() || server.status != "BUILD").await?;
        Ok(server)
    }

    async fn size(&self, new: &NewServer<'_>, boot_volume: BootVolume) -> Result<(Flavour, Disk, Image), AdapterError> {
        let NewServer { pool, class, need, .. } = *new;
        let hosts = self.inventory.hosts(self.hosts_age()).await.map_err(self.refused())?;
        let found = hosts.pools.iter().find(|known| known.name == pool);
        let found = found.and_then(|pool| pool.classes.iter().find(|known| known.name == class));
        let unknown = || AdapterError::fatal(ReasonCode::InvalidTask, format!("{pool}/{class}: no such server class"));
        let class = found.ok_or_else(unknown)?;
        if !class.per_server.fits(&need) {
            let why = format!("servers of class {} have only {}", class.name, describe(&class.per_server));
            return Err(AdapterError::fatal(ReasonCode::ShapeTooLarge, why));
        }
        let image = self.names.image(&self.cloud, new.image).await?;
        let list = self.flavour_list().await?;
        let has_right_chips = |flavour: &&Flavour| match &class.chip {
            Some(chip) if need.chip_milli > 0 => {
                flavour.model(&self.chips, pool, &hosts.installed).as_ref() == Some(chip)
            }
            _ => flavour.devices.is_empty(),
        };
        let flavours: Vec<&Flavour> = list.flavours.iter().filter(has_right_chips).collect();
        let demand = Demand { need, image: &image, is_run: new.kind == RUN, boot_volume };
        let chip = class.chip.as_ref().map_or("accelerators", |chip| &chip.model);
        let constraint = format!(
            "with an image that needs {} MiB of memory and {} MiB of disk",
            image.min_ram_bytes() >> 20,
            image.min_disk_bytes().div_ceil(1 << 20)
        );
        let (flavour, disk) = smallest(&flavours, &need, chip, &constraint, |flavour| demand.disk(flavour))?;
        Ok((flavour.clone(), disk, image))
    }

    async fn check_volume_types(&self, server: &Value) -> Result<(), AdapterError> {
        let devices = server["block_device_mapping_v2"].as_array();
        let has_type = devices.is_some_and(|devices| devices.iter().any(|device| device.get("volume_type").is_some()));
        match self.cloud.version(Service::Compute).await.map_err(self.refused())? {
            Some(version) if has_type && version < VOLUME_TYPES_SINCE => {
                let why =
                    format!("a volume type needs Nova microversion {VOLUME_TYPES_SINCE}; the cloud has {version}");
                Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why))
            }
            _ => Ok(()),
        }
    }
}

/// Replaces a server's local root disk with a volume that Nova fills from the image and deletes with the server.
fn boot_from_volume(server: &mut Value, image: &Image, gib: u64, volume_type: Option<&str>) {
    let mut root = json!({
        "boot_index": 0, "uuid": image.id, "source_type": "image", "destination_type": "volume",
        "volume_size": gib, "delete_on_termination": true,
    });
    if let Some(volume_type) = volume_type {
        root["volume_type"] = volume_type.into();
    }
    let others = server["block_device_mapping_v2"].as_array().into_iter().flatten();
    let devices: Vec<Value> = [root].into_iter().chain(others.filter(|one| one["boot_index"] != 0).cloned()).collect();
    server["block_device_mapping_v2"] = devices.into();
    server["imageRef"] = "".into();
    server["metadata"][BOOT_GIB] = gib.to_string().into();
}
