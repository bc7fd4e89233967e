//! Adapter calls for job features. They go to the plugin's `Jobs` service.

use crate::client::{Client, or_default, send, send_job, status_text};
use crate::life::StartFailed;
use crate::remote::PluginAdapter;
use adapter_contract::chunks::CHUNKS_FEATURE;
use adapter_contract::contract::{AdapterError, LogChunk, RunInput, RunKey, RunRequest, RunStatus};
use adapter_contract::job::{CheckpointFound, FolderHold, RunOptions};
use adapter_contract::limits::PoolLimits;
use adapter_files::cache::InputReader;
use adapter_files::checkpoint::RESTORED_INPUT;
use adapter_files::delivery::content_bytes;
use adapter_protocol::wire::{LOG_CHUNK_BYTES_MAX, WireError, features_of, proto};
use cpi::ids::ContentDigest;
use cpi::reason::Reason;
use cpi::task::job::JobFeatures;
use std::collections::BTreeMap;
use std::time::Instant;
use tonic::{Code, Response, Status};

/// The slowest rate at which a plugin is expected to copy inputs into a run's folder, in bytes per ms.
const PLACING_BYTES_PER_MS: u64 = 10_000;
/// The time for deleting other folders, and for creating many small files, when a plugin caches a folder.
pub(super) const HOLDING_MS: u64 = 3_600_000;
/// The same for deleting cached folders, which may have millions of files.
const PURGING_MS: u64 = 600_000;

/// What a plugin's `Jobs` service offers.
#[derive(Debug, Clone, Copy)]
pub(super) struct JobSupport {
    pub(super) features: JobFeatures,
    /// Files travel over the connection, because the plugin does not share the node's disk.
    pub(super) transfers_files: bool,
    pub(super) moves_chunks: bool,
}

impl JobSupport {
    /// Interprets the response to `DescribeJobs`. `None` if the plugin lacks the service.
    pub(super) fn of(
        response: Result<Response<proto::JobSupport>, Status>,
        is_remote: bool,
    ) -> Result<Option<Self>, StartFailed> {
        match response.map(Response::into_inner) {
            Ok(support) => {
                let transfers_files = is_remote && support.transfers_files;
                let features = JobFeatures(support.features);
                let moves_chunks = features.contains(CHUNKS_FEATURE);
                Ok(Some(Self { features: features.without(CHUNKS_FEATURE), transfers_files, moves_chunks }))
            }
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            Err(status) => Err(StartFailed::passing(format!("describe_jobs: {}", status_text(&status)))),
        }
    }
}

/// The length of an input, or the disk space of the checkpoint that it stands for.
pub(super) fn input_bytes(input: &RunInput) -> Option<u64> {
    let restored = (input.path == RESTORED_INPUT).then(|| content_bytes(&input.source)).flatten();
    restored.or_else(|| Some(InputReader::open(&input.source).ok()?.size_bytes()))
}

/// Refuses options that need more than the `supported` features.
fn check_options(options: &RunOptions, supported: JobFeatures) -> Result<(), AdapterError> {
    let lacking = features_of(options).without(supported).names();
    if lacking.is_empty() { Ok(()) } else { Err(AdapterError::unsupported(&format!("use {}", lacking.join(", ")))) }
}

impl PluginAdapter {
    /// Submits a run to a plugin that does not use the runner.
    pub(super) async fn submit_directly(
        &self,
        mut request: RunRequest,
        options: RunOptions,
    ) -> Result<RunStatus, AdapterError> {
        let (key, support) = (request.key, self.unit.jobs());
        check_options(&options, support.map_or(JobFeatures::NONE, |support| support.features))?;
        let inputs_written = self.unit.transfers_files() && !request.inputs.is_empty();
        if inputs_written && self.platform_status(key).await?.is_none() {
            let began = Instant::now();
            self.write_inputs(key, &request.inputs).await?;
            // The lease runs during the transfer.
            request.lease_ttl_ms = request.lease_ttl_ms.saturating_sub(began.elapsed().as_millis() as u64).max(1);
        }
        let status = if options.is_empty() && options.guest.is_none() && !inputs_written || support.is_none() {
            self.call("submit", proto::SubmitRequest::from(request), send!(submit)).await?
        } else {
            let sizes = request.inputs.iter().filter_map(input_bytes);
            let placing_ms = sizes.sum::<u64>() / PLACING_BYTES_PER_MS;
            let (run, options) = (Some(request.into()), Some(options.into()));
            let job = proto::SubmitJobRequest { run, options, inputs_written };
            self.call_slowly("submit_job", placing_ms, job, send_job!(submit_job)).await?
        };
        let status: RunStatus = self.checked("submit", status)?;
        if status.key != key {
            return Err(self.broken("submit", &WireError { field: "key", expected: "the key of the request" }));
        }
        Ok(self.with_local_outputs(status))
    }

    /// Sends the folder's parts, if it has any, and asks the plugin to keep it.
    pub(super) async fn plugin_hold_folder(&self, key: RunKey, folder: FolderHold) -> Result<bool, AdapterError> {
        let inputs_written = self.unit.transfers_files() && folder.parts.is_some();
        if let Some(parts) = folder.parts.as_ref().filter(|_| inputs_written) {
            if self.stream_folder(key, &folder, parts).await? {
                return Ok(true);
            }
            self.write_inputs(key, &parts.files).await?;
            self.write_inputs(key, &parts.archives).await?;
        }
        let request = proto::HoldFolderRequest {
            run: Some(key.into()),
            folder: folder.key.0.to_vec(),
            size_bytes: folder.size_bytes,
            parts: folder.parts.map(Into::into),
            inputs_written,
        };
        let hold = |mut client: Client, request| async move {
            client.folders.hold_folder(request).await.map(Response::into_inner)
        };
        let extra_ms = HOLDING_MS.saturating_add(request.size_bytes / PLACING_BYTES_PER_MS);
        let reply: proto::HoldFolderReply = self.call_slowly("hold_folder", extra_ms, request, hold).await?;
        Ok(reply.complete)
    }

    /// A plugin that cannot purge keeps all of them.
    pub(super) async fn plugin_purge_folders(
        &self,
        mut folders: Vec<ContentDigest>,
    ) -> Result<Vec<ContentDigest>, AdapterError> {
        let request = proto::PurgeRequest { folders: folders.iter().map(|folder| folder.0.to_vec()).collect() };
        let purge = |mut client: Client, request| async move {
            or_default(client.purges.purge_folders(request).await.map(|response| response.map(Some)))
        };

        let reply: Option<proto::PurgeReply> = self.call_slowly("purge_folders", PURGING_MS, request, purge).await?;
        if let Some(reply) = reply {
            folders.retain(|folder| reply.remaining.iter().any(|bytes| bytes[..] == folder.0[..]));
        }
        Ok(folders)
    }

    pub(super) async fn plugin_limits(&self) -> Result<BTreeMap<String, PoolLimits>, AdapterError> {
        self.can().await?;
        if self.unit.jobs().is_none() {
            return Ok(BTreeMap::new());
        }
        let get = |mut client: Client, request| async move { or_default(client.jobs.get_limits(request).await) };
        let reply = self.call("get_limits", proto::GetLimitsRequest {}, get).await?;
        Ok(reply.pools.into_iter().map(|(pool, limits)| (pool, limits.into())).collect())
    }

    pub(super) async fn plugin_checkpoint(
        &self,
        key: RunKey,
        after: u64,
    ) -> Result<Option<CheckpointFound>, AdapterError> {
        if !self.has_jobs_service().await? {
            return Ok(None);
        }
        let request = proto::GetCheckpointRequest { key: Some(key.into()), after };
        let reply = self.call("get_checkpoint", request, send_job!(get_checkpoint)).await?;
        let Some(found) = reply.checkpoint else { return Ok(None) };
        let mut found: CheckpointFound = self.checked("get_checkpoint", found)?;
        if self.unit.transfers_files() {
            found.source = self.fetch_checkpoint(key, &found).await?;
        }
        Ok(Some(found))
    }

    pub(super) async fn plugin_progress(&self, key: RunKey) -> Result<Option<String>, AdapterError> {
        if !self.has_jobs_service().await? {
            return Ok(None);
        }
        let reply = self.call("get_progress", proto::RunKey::from(key), send_job!(get_progress)).await?;
        let printable =
            |text: String| text.chars().filter(|c| !c.is_control()).take(Reason::DETAIL_CHARS_MAX).collect();
        Ok(reply.text.map(printable))
    }

    pub(super) async fn plugin_log_index(
        &self,
        key: RunKey,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        if let Some((gateway, _)) = self.gateway_view(&key) {
            return gateway.log_index(&key, offset, bytes_max.min(LOG_CHUNK_BYTES_MAX));
        }
        if !self.has_jobs_service().await? {
            return Ok(LogChunk { offset, bytes: Vec::new(), end: true });
        }
        let bytes_max = bytes_max.min(LOG_CHUNK_BYTES_MAX) as u32;
        let request = proto::ReadLogRequest { key: Some(key.into()), stream: 0, offset, bytes_max };
        let chunk = self.call("read_log_index", request, send_job!(read_log_index)).await?;
        self.checked_chunk("read_log_index", chunk, offset, bytes_max)
    }

    /// A chunk may start later than requested, because a long log leaves out its middle.
    pub(super) fn checked_chunk(
        &self,
        verb: &str,
        chunk: proto::LogChunk,
        offset: u64,
        bytes_max: u32,
    ) -> Result<LogChunk, AdapterError> {
        let chunk: LogChunk = self.checked(verb, chunk)?;
        if chunk.offset < offset || chunk.bytes.len() > bytes_max as usize {
            let error = WireError { field: "bytes", expected: "the offset and at most the length asked for" };
            return Err(self.broken(verb, &error));
        }
        Ok(chunk)
    }

    async fn has_jobs_service(&self) -> Result<bool, AdapterError> {
        Ok(!self.can().await?.by_runner && self.unit.jobs().is_some())
    }
}
