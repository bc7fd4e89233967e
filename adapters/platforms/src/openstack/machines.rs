//! Machines: Nova servers identified by a tag that the caller chooses.

use super::adapter::OpenStackAdapter;
use super::create::NewServer;
use super::firewall::Ingress;
use super::flavours::Flavour;
use super::nova::{BOOT_GIB, KIND, MIN_RAM_BYTES, NovaServer, POOL, ServerTag};
use super::sizing::{Disk, smallest};
use adapter_contract::contract::AdapterError;
use adapter_contract::resources::{PowerAction, ProvisionRequest, Resource, ResourceState, ResourceTag};
use cpi::reason::ReasonCode;
use cpi::resource::{GIB, Quantity};
use serde_json::json;

/// Value of the `causeway.kind` metadata for machines.
const MACHINE: &str = "machine";

fn tag_of(tag: ResourceTag) -> ServerTag {
    let text = format!("causeway-m-{tag}");
    ServerTag { tag: text.clone(), lookup: text }
}

/// The size that `server` has with `flavour`. A boot volume takes the place of the flavour's root disk.
fn size_with(server: &NovaServer, flavour: &Flavour) -> Quantity {
    let with_volume = |gib: u64| gib.saturating_mul(GIB).saturating_add(flavour.ephemeral_bytes);
    Quantity { storage_bytes: server.number(BOOT_GIB).map_or(flavour.has.storage_bytes, with_volume), ..flavour.has }
}

impl OpenStackAdapter {
    async fn flavour_of(&self, server: &NovaServer) -> Result<Flavour, AdapterError> {
        let flavour = self.flavour_list().await?.convert(&self.cloud, &self.chips, &server.flavor);
        flavour.map_err(|error| AdapterError::fatal(ReasonCode::Internal, error.to_string()))
    }

    async fn resource_of(&self, tag: ResourceTag, server: &NovaServer) -> Result<Resource, AdapterError> {
        let state = match server.states(&self.cloud)?.machine.as_str() {
            "ready" => ResourceState::Ready,
            "stopped" => ResourceState::Stopped,
            "released" => ResourceState::Released,
            "failed" => ResourceState::Failed(server.reason(&self.cloud)),
            _ => ResourceState::Pending,
        };
        let has = size_with(server, &self.flavour_of(server).await?);
        let addresses = server.addresses.values().flatten().map(|address| address.addr.clone()).collect();
        Ok(Resource { tag, state, handle: server.id.clone(), has, addresses })
    }

    pub(super) async fn provision_machine(&self, request: ProvisionRequest) -> Result<Resource, AdapterError> {
        let tag = tag_of(request.tag);
        let _alone = self.locks.hold(&tag.tag).await;
        if let Some(there) = self.cloud.existing(&tag).await.map_err(self.refused())? {
            return self.resource_of(request.tag, &there).await;
        }
        let new = NewServer {
            tag: &tag,
            kind: MACHINE,
            pool: &request.pool,
            class: &request.class,
            need: request.need,
            image: request.image.as_deref(),
            volumes: request.volumes.clone(),
            limit_ms: None,
            ingress: if request.is_worker { Ingress::NodeAndWorkers } else { Ingress::Node },
        };
        let server = self.create(new, |_| request.user_data.clone()).await?;
        self.resource_of(request.tag, &server).await
    }

    async fn live_machine(&self, tag: ResourceTag) -> Result<Option<NovaServer>, AdapterError> {
        let there = self.cloud.server_with(&tag_of(tag)).await.map_err(self.refused())?;
        Ok(there.filter(|server| server.metadata.get(KIND).is_some_and(|kind| kind == MACHINE)))
    }

    async fn machine(&self, tag: ResourceTag) -> Result<NovaServer, AdapterError> {
        let lost = || AdapterError::fatal(ReasonCode::RunLost, format!("machine {tag} not found"));
        self.live_machine(tag).await?.ok_or_else(lost)
    }

    /// Waits until the machine has no operation in progress. `asked` names the intended action in the error.
    async fn idle(&self, tag: ResourceTag, asked: &str) -> Result<NovaServer, AdapterError> {
        let rests =
            |server: &NovaServer| server.task_state.is_none() && !matches!(server.status.as_str(), "BUILD" | "RESIZE");
        let (server, is) = self.until(self.machine(tag).await?, rests).await?;
        let server = self.confirmed(server).await?;
        if is && server.task_state.is_none() && server.status != "VERIFY_RESIZE" {
            return Ok(server);
        }
        let why = format!("the machine is still {:?}, so it cannot be {asked}", server.status);
        Err(AdapterError::passing(ReasonCode::Busy, why))
    }

    /// Confirms a pending resize, including one that another process started.
    async fn confirmed(&self, server: NovaServer) -> Result<NovaServer, AdapterError> {
        if server.status != "VERIFY_RESIZE" || server.task_state.is_some() {
            return Ok(server);
        }
        match self.cloud.act(&server.id, &json!({ "confirmResize": null })).await {
            Ok(_) => {}
            // Another caller confirmed it first.
            Err(error) if error.is_status(409) || error.is_status(400) => {}
            Err(error) => return Err(self.cloud.refusal(&error)),
        }
        self.until(server, |server| server.status != "VERIFY_RESIZE").await.map(|(server, _)| server)
    }

    /// The smallest flavour for `need` that keeps the server's accelerator model and shrinks no disk, which Nova would
    /// roll back.
    async fn resize_target(
        &self,
        server: &NovaServer,
        now: &Flavour,
        need: &Quantity,
    ) -> Result<Flavour, AdapterError> {
        let list = self.flavour_list().await?;
        let hosts = self.inventory.hosts(self.hosts_age()).await.map_err(self.refused())?;
        let pool = server.metadata.get(POOL).map_or("", String::as_str);
        let model = now.model(&self.chips, pool, &hosts.installed);
        let has_right_chips = |flavour: &&Flavour| match need.chip_milli {
            0 => flavour.devices.is_empty(),
            _ => model.is_some() && flavour.model(&self.chips, pool, &hosts.installed) == model,
        };
        // The present flavour may have been deleted or left out of `flavours`.
        let flavours: Vec<&Flavour> = list.flavours.iter().chain([now]).filter(has_right_chips).collect();
        let disk = |flavour: &Flavour| {
            let fits = (server.number(BOOT_GIB).is_some() || flavour.root_bytes >= now.root_bytes)
                && flavour.ephemeral_bytes >= now.ephemeral_bytes
                && size_with(server, flavour).storage_bytes >= need.storage_bytes
                && flavour.has.memory_bytes >= server.number(MIN_RAM_BYTES).unwrap_or(0);
            fits.then_some(Disk::Root)
        };
        let chip = model.as_ref().map_or("the machine's accelerators", |chip| &chip.model);
        let constraint = "without shrinking a disk or growing a boot volume";
        Ok(smallest(&flavours, need, chip, constraint, disk)?.0.clone())
    }

    /// Resizes a machine. The response has the size that the machine will have, even while the resize is pending.
    pub(super) async fn modify_machine(&self, tag: ResourceTag, need: Quantity) -> Result<Resource, AdapterError> {
        let _alone = self.locks.hold(&tag_of(tag).tag).await;
        let server = self.idle(tag, "changed").await?;
        let before = self.flavour_of(&server).await?;
        let target = self.resize_target(&server, &before, &need).await?;
        let has = size_with(&server, &target);
        if has == size_with(&server, &before) {
            return self.resource_of(tag, &server).await;
        }
        self.cloud.act(&server.id, &json!({ "resize": { "flavorRef": target.id } })).await.map_err(self.refused())?;
        // Nova sets the task state before it responds, so a server without one has finished or failed.
        let mut started = server;
        started.status = "RESIZE".to_owned();
        let (server, _) =
            self.until(started, |server| server.task_state.is_none() && server.status != "RESIZE").await?;
        let server = self.confirmed(server).await?;
        if server.status == "ERROR" {
            let reason = server.reason(&self.cloud);
            return Err(AdapterError { retryable: reason.code.is_retryable(), reason });
        }
        let resource = self.resource_of(tag, &server).await?;
        if resource.state != ResourceState::Pending && resource.has != has {
            // Nova silently reverts a resize that no host accepts.
            let why = format!("Nova did not resize the machine to {}; probably no host has the capacity", target.name);
            return Err(AdapterError::passing(ReasonCode::NoCapacityNow, why));
        }
        Ok(Resource { has, ..resource })
    }

    pub(super) async fn power_machine(&self, tag: ResourceTag, action: PowerAction) -> Result<Resource, AdapterError> {
        let _alone = self.locks.hold(&tag_of(tag).tag).await;
        let server = self.idle(tag, "switched").await?;
        let on = server.status == "ACTIVE";
        let asked = match action {
            PowerAction::Start if on => None,
            PowerAction::Stop if server.status == "SHUTOFF" => None,
            // For both, Nova asks the guest first, and cuts the power after its own timeout.
            PowerAction::Stop => Some(json!({ "os-stop": null })),
            PowerAction::Restart if on => Some(json!({ "reboot": { "type": "SOFT" } })),
            PowerAction::Start | PowerAction::Restart => Some(json!({ "os-start": null })),
        };
        if let Some(asked) = asked {
            self.cloud.act(&server.id, &asked).await.map_err(self.refused())?;
        }
        let server = self.machine(tag).await?;
        self.resource_of(tag, &server).await
    }

    pub(super) async fn release_machine(&self, tag: ResourceTag) -> Result<Resource, AdapterError> {
        let _alone = self.locks.hold(&tag_of(tag).tag).await;
        let deleted = match self.live_machine(tag).await? {
            Some(server) => self.cloud.delete_server(&server.id).await.map(|()| Some(server.id)),
            None => self.cloud.purge(&tag_of(tag)).await,
        };
        Ok(match deleted.map_err(self.refused())? {
            Some(id) => Resource { state: ResourceState::Pending, ..released(tag, id) },
            None => released(tag, String::new()),
        })
    }

    pub(super) async fn find_machine(&self, tag: ResourceTag) -> Result<Option<Resource>, AdapterError> {
        if let Some(server) = self.live_machine(tag).await? {
            let server = self.confirmed(server).await?;
            return self.resource_of(tag, &server).await.map(Some);
        }
        let Some(server) = self.cloud.deleted_with(&tag_of(tag)).await.map_err(self.refused())? else {
            return Ok(None);
        };
        // A machine counts as released only once its capacity is free.
        let is_pending = server.leaves() || self.cloud.holds_capacity(&server.id).await.map_err(self.refused())?;
        let state = if is_pending { ResourceState::Pending } else { ResourceState::Released };
        Ok(Some(Resource { state, ..released(tag, server.id) }))
    }
}

fn released(tag: ResourceTag, handle: String) -> Resource {
    Resource { tag, state: ResourceState::Released, handle, has: Quantity::default(), addresses: Vec::new() }
}
