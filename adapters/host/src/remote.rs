//! The node's view of a plugin: one [`Adapter`] in front of all its processes.

use crate::by_runner;
use crate::client::{Client, or_default, send, status_text};
use crate::supervisor::runs_max;
use crate::unit::Unit;
use adapter_contract::attach::{AttachError, RunStream, Target};
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunState, RunStatus, on_one_server,
};
use adapter_contract::dictionary;
use adapter_contract::gang::RankCheckpoint;
use adapter_contract::host::{HostReport, HostRequest, RECHECK_TIMEOUT};
use adapter_contract::job::{CheckpointFound, FolderHold, RunOptions, image_features};
use adapter_contract::limits::PoolLimits;
use adapter_contract::resources::{
    Capabilities, InventoryEvent, PowerAction, ProvisionRequest, Reservation, ReserveRequest, Resource, ResourceTag,
};
use adapter_contract::volume::{ExportPiece, ExportRequest, VolumeReport, VolumeRequest};
use adapter_protocol::wire::{
    LOG_CHUNK_BYTES_MAX, PROTOCOL_MACHINES, proto, reason_from_wire, resource_of, write_mounts,
};
use async_trait::async_trait;
use cpi::dictionary::generic_model;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{ChipModel, Firmness, PoolSpec, Quantity, VolumePlace};
use cpi::task::job::JobFeatures;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{broadcast, mpsc};
use tonic::Status;

/// The version reported for a plugin that has never started.
pub const NOT_STARTED: &str = "not started yet";
/// Capacity of the inventory channel.
const INVENTORY_QUEUE: usize = 64;
/// Maximum servers and volumes in one listing.
const INVENTORY_MAX: usize = 1_000_000;

/// The node's adapter for one plugin.
#[derive(Clone)]
pub struct PluginAdapter {
    pub(super) unit: Arc<Unit>,
    pub(super) carriers: Arc<adapter_stream::Carriers>,
    knows_chip: Arc<dyn Fn(&ChipModel) -> bool + Send + Sync>,
}

impl PluginAdapter {
    pub(super) fn new(unit: Arc<Unit>, knows_chip: Arc<dyn Fn(&ChipModel) -> bool + Send + Sync>) -> Self {
        Self { unit, carriers: Arc::default(), knows_chip }
    }

    fn machine(&self, verb: &str, tag: ResourceTag, response: proto::Resource) -> Result<Resource, AdapterError> {
        resource_of(tag, response).map_err(|error| self.broken(verb, &error))
    }

    /// Gives each chip that no dictionary knows the generic model of its kind, and returns a note for each.
    fn known_pools(&self, mut pools: Vec<PoolSpec>) -> (Vec<PoolSpec>, Vec<String>) {
        let mut notes = Vec::new();
        for pool in &mut pools {
            for class in &mut pool.classes {
                let Some(chip) = &mut class.chip else { continue };
                if let Some(model) = make_known(chip, self.knows_chip.as_ref()) {
                    notes.push(format!(
                        "pool {}: class {} has chip {model}, which is not in the dictionary, and is offered as {}: \
                         add it with `causeway dict add chip`, or name its model in the pool's `chip_names`",
                        pool.name, class.name, chip.model
                    ));
                }
            }
            // Pools refer to the plugin's name.
            pool.backend.clone_from(&self.unit.spec().name);
        }
        (pools, notes)
    }
}

/// Replaces an unknown model with the generic one of its kind, and returns it. The active dictionary counts too,
/// because it has the built-in chips that the federation's release may lack.
fn make_known(chip: &mut ChipModel, knows_chip: &(dyn Fn(&ChipModel) -> bool + Send + Sync)) -> Option<String> {
    let generic = generic_model(chip.kind);
    let is_known = chip.model == generic || knows_chip(chip) || dictionary::active().chips.get(&chip.model).is_some();
    (!is_known).then(|| std::mem::replace(&mut chip.model, generic))
}

#[async_trait]
impl Adapter for PluginAdapter {
    /// Returns the last known description, or one without features if the plugin has never started.
    fn describe(&self) -> AdapterDescription {
        self.unit.about().map_or_else(
            || AdapterDescription {
                backend: self.unit.spec().name.clone(),
                version: NOT_STARTED.to_owned(),
                runs_commands: false,
                runs_images: false,
                stops_on_lapse: false,
                firmness: Firmness::Estimate,
            },
            |(about, _)| about,
        )
    }

    async fn health(&self) -> AdapterHealth {
        let live = self.unit.live();
        let mut notes: Vec<String> = Vec::new();
        let mut ready = false;
        for instance in &live {
            let health = instance.health();
            ready |= health.ready && instance.is_steady();
            notes.extend(health.notes);
        }
        if live.is_empty() {
            notes.push(self.unit.last_failure().unwrap_or_else(|| "it is not started".to_owned()));
        } else if ready && let Ok(reply) = self.call("list_pools", proto::ListPoolsRequest {}, send!(list_pools)).await
        {
            let pools: Result<Vec<PoolSpec>, _> = reply.pools.into_iter().map(TryInto::try_into).collect();
            match pools {
                Ok(pools) => notes.extend(self.known_pools(pools).1),
                Err(error) => notes.push(format!("its pools cannot be read: {error}")),
            }
        }
        notes.dedup();
        AdapterHealth { ready, notes }
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        let reply = self.call("list_pools", proto::ListPoolsRequest {}, send!(list_pools)).await?;
        let pools: Result<Vec<PoolSpec>, _> = reply.pools.into_iter().map(TryInto::try_into).collect();
        Ok(self.known_pools(pools.map_err(|error| self.broken("list_pools", &error))?).0)
    }

    async fn limits(&self) -> Result<BTreeMap<String, PoolLimits>, AdapterError> {
        self.plugin_limits().await
    }

    async fn dead_servers(&self) -> Result<BTreeMap<String, String>, AdapterError> {
        let list =
            |mut client: Client, request| async move { or_default(client.outages.list_dead_servers(request).await) };
        let reply = self.call("list_dead_servers", proto::DeadServersRequest {}, list).await?;

        Ok(reply.servers.into_iter().collect())
    }

    async fn check_host(&self, request: HostRequest) -> Result<HostReport, AdapterError> {
        let extra_ms = RECHECK_TIMEOUT.as_millis() as u64;
        let get = |mut client: Client, request| async move { or_default(client.checks.get_checks(request).await) };
        let mut report =
            self.call_slowly("check_host", extra_ms, proto::ChecksRequest::from(request.clone()), get).await?;

        // A plugin may have only the service `Host`.
        if report.host.is_none() {
            let get = |mut client: Client, request| async move { or_default(client.host.check_host(request).await) };
            report.host = Some(self.call_slowly("check_host", extra_ms, proto::HostRequest::from(request), get).await?);
        }
        self.checked("check_host", report)
    }

    async fn image_digests(&self, key: RunKey) -> Result<Vec<String>, AdapterError> {
        let get =
            |mut client: Client, request| async move { or_default(client.images.get_image_digests(request).await) };
        Ok(self.call("get_image_digests", proto::RunKey::from(key), get).await?.digests)
    }

    async fn download_digests(&self, key: RunKey) -> Result<Vec<String>, AdapterError> {
        if let Some((gateway, _)) = self.gateway_view(&key) {
            return Ok(gateway.download_digests(&key));
        }
        let get =
            |mut client: Client, request| async move { or_default(client.images.get_image_digests(request).await) };
        Ok(self.call("get_image_digests", proto::RunKey::from(key), get).await?.download_digests)
    }

    async fn usage(&self, key: RunKey) -> Result<Vec<adapter_contract::usage::Sample>, AdapterError> {
        if let Some((gateway, _)) = self.gateway_view(&key) {
            return Ok(gateway.usage(&key));
        }
        let get = |mut client: Client, request| async move { or_default(client.usage.get_usage(request).await) };
        let reply = self.call("get_usage", proto::RunKey::from(key), get).await?;
        Ok(reply.samples.into_iter().map(Into::into).collect())
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        self.submit_job(request, RunOptions::default()).await
    }

    fn job_features(&self) -> JobFeatures {
        let own = self.unit.jobs().map_or(JobFeatures::NONE, |jobs| jobs.features);
        match self.unit.runners() {
            // The runner provides the rest, but only the platform has storage.
            Some(link) => {
                let of_platform = JobFeatures::LASTING_VOLUMES.with(JobFeatures::SHARED_FOLDER);
                link.gateway.job_features().with(JobFeatures(own.0 & of_platform.0))
            }
            None => own,
        }
    }

    async fn export_volume(&self, request: ExportRequest) -> Result<ExportPiece, AdapterError> {
        let export = |mut client: Client, request| async move {
            or_default(client.exports.export_volume(request).await.map(|response| response.map(Some)))
        };
        let wire = proto::ExportRequest { id: request.id.to_string(), stream: request.stream, offset: request.offset };

        let piece: Option<proto::ExportPiece> = self.call("export_volume", wire, export).await?;
        let piece = piece.ok_or_else(|| AdapterError::unsupported("export volumes"))?;
        Ok(ExportPiece { bytes: piece.bytes, is_last: piece.last })
    }

    async fn manage_volume(&self, request: VolumeRequest) -> Result<VolumeReport, AdapterError> {
        self.can().await?;
        if !self.job_features().contains(JobFeatures::LASTING_VOLUMES) {
            return Err(AdapterError::unsupported("keep lasting volumes"));
        }
        let manage =
            |mut client: Client, request| async move { Ok(client.volumes.manage_volume(request).await?.into_inner()) };
        self.checked("manage_volume", self.call("manage_volume", proto::VolumeRequest::from(request), manage).await?)
    }

    async fn hold_folder(&self, key: RunKey, folder: FolderHold) -> Result<bool, AdapterError> {
        self.plugin_hold_folder(key, folder).await
    }

    async fn purge_folders(&self, folders: Vec<ContentDigest>) -> Result<Vec<ContentDigest>, AdapterError> {
        self.plugin_purge_folders(folders).await
    }

    async fn submit_job(&self, mut request: RunRequest, options: RunOptions) -> Result<RunStatus, AdapterError> {
        write_mounts(&options.mounts, &mut request.env)
            .map_err(|error| AdapterError::fatal(ReasonCode::Internal, error.to_string()))?;
        if request.inputs.iter().any(|input| input.source.to_str().is_none()) {
            return Err(AdapterError::fatal(ReasonCode::Internal, "an input path is not UTF-8"));
        }
        // Capabilities are unknown until the plugin has started once.
        if self.unit.about().is_none() {
            drop(self.unit.take(None).await?);
        }
        let can = self.capabilities();
        // A plugin without volumes and ranks would ignore them, and run the task anyway.
        if !request.volumes.is_empty() && can.volumes == VolumePlace::None {
            return Err(AdapterError::unsupported("provide volumes to runs"));
        }
        let lacking = image_features(&request.env).without(self.job_features()).names();
        if !lacking.is_empty() {
            return Err(AdapterError::unsupported(&format!("use {}", lacking.join(", "))));
        }
        adapter_contract::check_shared_folder(&request, self.job_features())?;
        if !can.gangs {
            on_one_server(&request)?;
        }
        if can.by_runner {
            return self.submit_via_gateway(request, options).await;
        }
        self.submit_directly(request, options).await
    }

    fn chunks(&self) -> Option<&dyn adapter_contract::chunks::ChunkBackend> {
        Some(self)
    }

    async fn checkpoint(&self, key: RunKey, after: u64) -> Result<Option<CheckpointFound>, AdapterError> {
        if let Some((gateway, _)) = self.gateway_view(&key) {
            return gateway.whole_checkpoint(key, after).await;
        }
        self.plugin_checkpoint(key, after).await
    }

    async fn barrier(&self, key: RunKey, release: bool) -> Result<bool, AdapterError> {
        let call = |mut client: Client, request| async move { or_default(client.host.barrier(request).await) };
        let reply: proto::BarrierReply =
            self.call("barrier", proto::BarrierRequest { key: Some(key.into()), release }, call).await?;
        Ok(reply.reached)
    }

    async fn rank_checkpoint(&self, key: RunKey) -> Result<RankCheckpoint, AdapterError> {
        let call = |mut client: Client, request| async move {
            client.host.get_rank_checkpoint(request).await.map(tonic::Response::into_inner)
        };
        let reply: proto::RankCheckpoint = self.call("get_rank_checkpoint", proto::RunKey::from(key), call).await?;
        let mut rank = RankCheckpoint::default();
        (rank.sequence, rank.saves) = (reply.sequence, reply.saves);
        (rank.is_behind, rank.has_ended) = (reply.is_behind, reply.has_ended);
        rank.extra_parts = reply.extra_parts;
        rank.saved_at_ms = reply.saved_at_ms;
        rank.outputs_until_ms = reply.outputs_until_ms;
        Ok(rank)
    }

    async fn progress(&self, key: RunKey) -> Result<Option<String>, AdapterError> {
        if let Some((gateway, _)) = self.gateway_view(&key) {
            return Ok(gateway.progress(&key));
        }
        self.plugin_progress(key).await
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        if let Some((gateway, view)) = self.gateway_view(&key) {
            return self.status_via_gateway(key, &gateway, view).await;
        }
        let status = self.platform_status(key).await?;
        // A platform keeps showing the jobs of removed runs for a while.
        Ok(status.filter(|_| self.unit.runners().is_none()).map(|status| self.with_local_outputs(status)))
    }

    fn verdict(&self, key: RunKey) -> Option<consensus_gang::Verdict> {
        self.gateway_view(&key)?.0.verdict(&key)
    }

    async fn waiting(&self, key: RunKey) -> Result<Option<Reason>, AdapterError> {
        self.can().await?;
        let mut reason = None;
        // Protocol version 1 lacks this call.
        if self.unit.live().iter().all(|instance| instance.hello.protocol >= PROTOCOL_MACHINES) {
            let get =
                |mut client: Client, request| async move { or_default(client.adapter.get_waiting(request).await) };
            reason = self.call("get_waiting", proto::RunKey::from(key), get).await?.reason.map(reason_from_wire);
        }
        self.unit.check_ready()?;
        let Some((_, view)) = self.gateway_view(&key) else {
            return Ok(reason);
        };
        let preparing = || Reason::new(ReasonCode::WaitingForInputs, "the runner is preparing the run");
        Ok(match view.state {
            // The platform has started the job if its runner is connected.
            RunState::Starting if view.attended => Some(preparing()),
            RunState::Starting => reason,
            _ => None,
        })
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        let list = |mut client: Client, request| async move {
            let mut stream = client.adapter.list_runs(request).await?.into_inner();
            let mut runs = Vec::new();
            while let Some(run) = stream.message().await? {
                if runs.len() >= runs_max() {
                    return Err(Status::internal(format!("it lists more than {} runs", runs_max())));
                }
                runs.push(run);
            }
            Ok(runs)
        };
        let runs = self.call("list_runs", proto::ListRunsRequest {}, list).await?;
        let runs: Result<Vec<RunStatus>, _> = runs.into_iter().map(|run| self.checked("list_runs", run)).collect();
        match self.unit.runners() {
            Some(link) => self.list_via_gateway(&link.gateway, runs?).await,
            None => Ok(runs?.into_iter().map(|run| self.with_local_outputs(run)).collect()),
        }
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        self.unit.events.subscribe()
    }

    async fn logs(
        &self,
        key: RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        if let Some((gateway, _)) = self.gateway_view(&key) {
            return gateway.logs(&key, stream, offset, bytes_max.min(LOG_CHUNK_BYTES_MAX));
        }
        let bytes_max = u32::try_from(bytes_max.min(LOG_CHUNK_BYTES_MAX)).unwrap_or(u32::MAX);
        let stream = proto::LogStream::from(stream).into();
        let request = proto::ReadLogRequest { key: Some(key.into()), stream, offset, bytes_max };
        self.checked_chunk("read_log", self.call("read_log", request, send!(read_log)).await?, offset, bytes_max)
    }

    async fn attach(&self, key: RunKey, rank: u32, target: Target) -> Result<RunStream, AttachError> {
        self.open_stream(key, rank, target).await
    }

    async fn rank_log(
        &self,
        key: RunKey,
        rank: u32,
        stream: Option<LogStream>,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        match self.gateway_view(&key) {
            Some((gateway, _)) => gateway.rank_log(&key, rank, stream, offset, bytes_max.min(LOG_CHUNK_BYTES_MAX)),
            None if self.can().await?.by_runner => Ok(LogChunk { offset, bytes: Vec::new(), end: false }),
            None => Err(AdapterError::unsupported("read the log of one rank")),
        }
    }

    fn is_silence_expected(&self, key: RunKey) -> bool {
        self.gateway_view(&key).is_some_and(|(gateway, _)| gateway.is_silence_expected(&key))
    }

    async fn log_index(&self, key: RunKey, offset: u64, bytes_max: usize) -> Result<LogChunk, AdapterError> {
        if let Some((gateway, _)) = self.gateway_view(&key) {
            return gateway.log_index(&key, offset, bytes_max.min(LOG_CHUNK_BYTES_MAX));
        }
        self.plugin_log_index(key, offset, bytes_max).await
    }

    async fn renew(&self, key: RunKey, ttl_ms: u64) -> Result<(), AdapterError> {
        if let Some((gateway, _)) = self.gateway_view(&key) {
            gateway.renew(&key, ttl_ms);
            return Ok(());
        }
        let request = proto::RenewRequest { key: Some(key.into()), ttl_ms };
        self.call("renew", request, send!(renew)).await.map(drop)
    }

    async fn cancel(&self, key: RunKey, grace_ms: u64) -> Result<(), AdapterError> {
        if let Some((gateway, view)) = self.gateway_view(&key) {
            return self.cancel_via_gateway(key, grace_ms, &gateway, &view).await;
        }
        self.platform_cancel(key, grace_ms).await
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        if let Some((gateway, view)) = self.gateway_view(&key) {
            if !view.submitted && !view.known_runner {
                // The platform never confirmed the job and may be down for a long time. A job that appears later is an
                // orphan.
                by_runner::remove(&gateway, key).await?;
                return self.call("remove", proto::RunKey::from(key), send!(remove)).await.map(drop);
            }
            if let Some(RunStatus { state, .. }) = self.status_via_gateway(key, &gateway, view).await?
                && !matches!(state, RunState::Ended(_))
            {
                return Err(AdapterError::fatal(ReasonCode::InvalidTask, "the run has not ended: cancel it first"));
            }
            self.call("remove", proto::RunKey::from(key), send!(remove)).await?;
            return by_runner::remove(&gateway, key).await;
        }
        let removed = self.call("remove", proto::RunKey::from(key), send!(remove)).await;
        // The node has no further use for its copies, even if the plugin is unreachable.
        if self.unit.spec().launch == crate::Launch::Dialled {
            self.unit.fetched.remove(&key).await;
        }
        removed.map(drop)
    }

    fn capabilities(&self) -> Capabilities {
        self.unit.about().map(|(_, can)| can).unwrap_or_default()
    }

    async fn servers(&self, follow: bool) -> Result<mpsc::Receiver<InventoryEvent>, AdapterError> {
        if !self.can().await?.streams_inventory {
            return Err(AdapterError::unsupported("list individual servers"));
        }
        let mut stream = self.call("inventory", proto::InventoryRequest { follow }, send!(inventory)).await?;
        let (sender, receiver) = mpsc::channel(INVENTORY_QUEUE);
        let name = self.unit.spec().name.clone();
        let knows_chip = Arc::clone(&self.knows_chip);
        tokio::spawn(async move {
            let mut count = 0;
            let why = loop {
                let event = tokio::select! {
                    event = stream.message() => event,
                    () = sender.closed() => return,
                };
                let event = match event {
                    Ok(Some(event)) => InventoryEvent::try_from(event),
                    Ok(None) => return,
                    Err(status) => break status_text(&status),
                };
                count += 1;
                match event {
                    Ok(_) if !follow && count > INVENTORY_MAX => break "too many inventory items".to_owned(),
                    Ok(mut event) => {
                        if let InventoryEvent::Server(server) = &mut event
                            && let Some(chip) = &mut server.chip
                        {
                            make_known(chip, knows_chip.as_ref());
                        }
                        if sender.send(event).await.is_err() {
                            return;
                        }
                    }
                    Err(error) => break error.to_string(),
                }
            };
            tracing::warn!(adapter = %name, why, "an inventory ended early");
        });
        Ok(receiver)
    }

    async fn reserve(&self, request: ReserveRequest) -> Result<Reservation, AdapterError> {
        if !self.can().await?.reserves {
            return Err(AdapterError::unsupported("reserve capacity"));
        }
        self.checked("reserve", self.call("reserve", proto::ReserveRequest::from(request), send!(reserve)).await?)
    }

    async fn unreserve(&self, key: RunKey) -> Result<(), AdapterError> {
        if !self.can().await?.reserves {
            return Err(AdapterError::unsupported("reserve capacity"));
        }
        self.call("unreserve", proto::RunKey::from(key), send!(unreserve)).await.map(drop)
    }

    async fn provision(&self, request: ProvisionRequest) -> Result<Resource, AdapterError> {
        self.provisions().await?;
        let tag = request.tag;
        let request = proto::ProvisionRequest::from(request);
        self.machine("provision", tag, self.call("provision", request, send!(provision)).await?)
    }

    async fn modify(&self, tag: ResourceTag, need: Quantity) -> Result<Resource, AdapterError> {
        self.provisions().await?;
        let request = proto::ModifyRequest { tag: Some(tag.into()), need: Some(need.into()) };
        self.machine("modify", tag, self.call("modify", request, send!(modify)).await?)
    }

    async fn power(&self, tag: ResourceTag, action: PowerAction) -> Result<Resource, AdapterError> {
        self.provisions().await?;
        let action = proto::PowerAction::from(action).into();
        let request = proto::PowerRequest { tag: Some(tag.into()), action };
        self.machine("power", tag, self.call("power", request, send!(power)).await?)
    }

    async fn release(&self, tag: ResourceTag) -> Result<Resource, AdapterError> {
        self.provisions().await?;
        let released = self.call("release", proto::ResourceTag::from(tag), send!(release)).await;
        // A plugin that cannot see its platform must not end the release.
        let retry = |error: AdapterError| AdapterError { retryable: error.retryable || !self.unit.is_ready(), ..error };
        self.machine("release", tag, released.map_err(retry)?)
    }

    async fn resource(&self, tag: ResourceTag) -> Result<Option<Resource>, AdapterError> {
        self.provisions().await?;
        let reply = self.call("get_resource", proto::ResourceTag::from(tag), send!(get_resource)).await;
        let resource = self.unless_blind(reply.map(|reply| reply.resource))?;
        resource.map(|resource| self.machine("get_resource", tag, resource)).transpose()
    }
}

impl PluginAdapter {
    /// Returns the capabilities, first waiting for the plugin if it has never started.
    pub(super) async fn can(&self) -> Result<Capabilities, AdapterError> {
        if let Some((_, can)) = self.unit.about() {
            return Ok(can);
        }
        drop(self.unit.take(None).await?);
        Ok(self.capabilities())
    }

    async fn provisions(&self) -> Result<(), AdapterError> {
        if self.can().await?.provisions { Ok(()) } else { Err(AdapterError::unsupported("make machines")) }
    }
}
