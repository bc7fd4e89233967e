//! The gRPC services `Host` and `Checks`, which forward to the adapter.

use super::service::{Answer, Service, key};
use crate::wire::{proto, status_of};
use adapter_contract::gang::RankCheckpoint;
use tonic::{Request, Response};

#[tonic::async_trait]
impl proto::checks_server::Checks for Service {
    async fn get_checks(&self, request: Request<proto::ChecksRequest>) -> Answer<proto::ChecksReport> {
        let report = self.adapter()?.check_host(request.into_inner().into()).await;
        Ok(Response::new(report.map_err(|error| status_of(&error))?.into()))
    }
}

#[tonic::async_trait]
impl proto::host_server::Host for Service {
    async fn check_host(&self, request: Request<proto::HostRequest>) -> Answer<proto::HostReport> {
        let report = self.adapter()?.check_host(request.into_inner().into()).await;
        Ok(Response::new(report.map_err(|error| status_of(&error))?.into()))
    }

    async fn barrier(&self, request: Request<proto::BarrierRequest>) -> Answer<proto::BarrierReply> {
        let (adapter, asked) = (self.adapter()?, request.into_inner());
        let key = key(asked.key)?;
        let reached = adapter.barrier(key, asked.release).await.map_err(|error| status_of(&error))?;
        Ok(Response::new(proto::BarrierReply { reached }))
    }

    async fn renew_runs(&self, request: Request<proto::RenewRunsRequest>) -> Answer<proto::RenewRunsReply> {
        let (adapter, asked) = (self.adapter()?, request.into_inner());
        let mut renewals = Vec::new();
        for wire in asked.keys {
            renewals.push(adapter.renew(key(Some(wire))?, asked.ttl_ms));
        }
        let renewed = futures::future::join_all(renewals).await.iter().map(Result::is_ok).collect();
        Ok(Response::new(proto::RenewRunsReply { renewed }))
    }

    async fn get_rank_checkpoint(&self, request: Request<proto::RunKey>) -> Answer<proto::RankCheckpoint> {
        let (adapter, key) = (self.adapter()?, key(Some(request.into_inner()))?);
        let RankCheckpoint {
            sequence, saves, is_behind, has_ended, extra_parts, saved_at_ms, outputs_until_ms, ..
        } = adapter.rank_checkpoint(key).await.map_err(|error| status_of(&error))?;
        Ok(Response::new(proto::RankCheckpoint {
            sequence,
            saves,
            is_behind,
            has_ended,
            extra_parts,
            saved_at_ms,
            outputs_until_ms,
        }))
    }
}
