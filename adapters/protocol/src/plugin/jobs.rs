//! The gRPC service `Jobs`: validates each call and forwards it to the adapter or to the file transfers.

use super::credentials;
use super::service::{Answer, Service, key, wrong};
use crate::wire::proto::jobs_server;
use crate::wire::{LOG_CHUNK_BYTES_MAX, MOUNTS_VARIABLE, WireError, digest, proto, read_mounts, status_of};
use adapter_contract::chunks::CHUNKS_FEATURE;
use adapter_contract::contract::{RunRequest, RunState};
use adapter_contract::job::RunOptions;
use cpi::reason::ReasonCode;
use tonic::{Request, Response};

#[tonic::async_trait]
impl jobs_server::Jobs for Service {
    async fn describe_jobs(&self, _: Request<proto::DescribeRequest>) -> Answer<proto::JobSupport> {
        let adapter = self.adapter()?;
        let own = adapter.job_features().without(CHUNKS_FEATURE);
        let features = if adapter.chunks().is_some() { own.with(CHUNKS_FEATURE) } else { own };
        Ok(Response::new(proto::JobSupport { features: features.0, transfers_files: true }))
    }

    async fn get_limits(&self, request: Request<proto::GetLimitsRequest>) -> Answer<proto::GetLimitsReply> {
        let adapter = self.adapter()?;
        let (headers, _, _) = request.into_parts();
        credentials::with(&headers, async {
            let limits = adapter.limits().await.map_err(|e| status_of(&e))?;
            let pools = limits.into_iter().map(|(pool, limits)| (pool, limits.into())).collect();
            Ok(Response::new(proto::GetLimitsReply { pools }))
        })
        .await
    }

    async fn submit_job(&self, request: Request<proto::SubmitJobRequest>) -> Answer<proto::RunStatus> {
        let (adapter, files) = (self.adapter()?, self.files()?);
        let (headers, _, job) = request.into_parts();
        let run = job.run.ok_or_else(|| wrong(WireError { field: "run", expected: "a value" }))?;
        let mut run = RunRequest::try_from(run).map_err(wrong)?;
        let mut options = RunOptions::try_from(job.options.unwrap_or_default()).map_err(wrong)?;
        options.mounts = read_mounts(run.env.remove(MOUNTS_VARIABLE)).map_err(wrong)?;
        let key = run.key;
        if job.inputs_written {
            run.inputs.iter_mut().for_each(|input| input.source = files.input(&key, &input.digest));
            (options.inputs_are_disposable, options.inputs_need_verifying) = (true, true);
        }
        credentials::with(&headers, async {
            let submitted = adapter.submit_job(run, options).await;
            let needs_inputs = match &submitted {
                Ok(status) => status.state == RunState::Starting,
                Err(error) => error.retryable && error.reason.code != ReasonCode::InputCorrupt,
            };
            if !needs_inputs {
                files.clear_inputs(&key).await;
            }
            Ok(Response::new(submitted.map_err(|e| status_of(&e))?.into()))
        })
        .await
    }

    async fn get_checkpoint(&self, request: Request<proto::GetCheckpointRequest>) -> Answer<proto::GetCheckpointReply> {
        let adapter = self.adapter()?;
        let (headers, _, asked) = request.into_parts();
        let key = key(asked.key)?;
        credentials::with(&headers, async {
            let found = adapter.checkpoint(key, asked.after).await.map_err(|e| status_of(&e))?;
            Ok(Response::new(proto::GetCheckpointReply { checkpoint: found.map(Into::into) }))
        })
        .await
    }

    async fn get_progress(&self, request: Request<proto::RunKey>) -> Answer<proto::GetProgressReply> {
        let adapter = self.adapter()?;
        let (headers, _, asked) = request.into_parts();
        let key = key(Some(asked))?;
        credentials::with(&headers, async {
            let text = adapter.progress(key).await.map_err(|e| status_of(&e))?;
            Ok(Response::new(proto::GetProgressReply { text }))
        })
        .await
    }

    async fn read_log_index(&self, request: Request<proto::ReadLogRequest>) -> Answer<proto::LogChunk> {
        let adapter = self.adapter()?;
        let (headers, _, asked) = request.into_parts();
        let key = key(asked.key)?;
        let bytes_max = (asked.bytes_max as usize).min(LOG_CHUNK_BYTES_MAX);
        credentials::with(&headers, async {
            let chunk = adapter.log_index(key, asked.offset, bytes_max).await.map_err(|e| status_of(&e))?;
            Ok(Response::new(chunk.into()))
        })
        .await
    }

    async fn write_input(&self, request: Request<proto::WriteInputRequest>) -> Answer<proto::WriteInputReply> {
        let piece = request.into_inner();
        let (key, digest) = (key(piece.key)?, digest("digest", &piece.digest).map_err(wrong)?);
        let stored = self.files()?.write(key, digest, piece.offset, piece.bytes).await.map_err(|e| status_of(&e))?;
        Ok(Response::new(proto::WriteInputReply { stored }))
    }

    async fn read_file(&self, request: Request<proto::ReadFileRequest>) -> Answer<proto::ReadFileReply> {
        let (adapter, files) = (self.adapter()?, self.files()?);
        let (headers, _, asked) = request.into_parts();
        let (key, digest) = (key(asked.key)?, digest("digest", &asked.digest).map_err(wrong)?);
        credentials::with(&headers, async {
            let read = files.read(adapter.as_ref(), key, digest, &asked.output, asked.offset).await;
            Ok(Response::new(read.map_err(|e| status_of(&e))?))
        })
        .await
    }
}
