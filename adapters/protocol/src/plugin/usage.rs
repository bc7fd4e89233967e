//! The gRPC service `LiveUsage`, which forwards to the adapter.

use super::service::{Answer, Service, key};
use crate::wire::{proto, status_of};
use tonic::{Request, Response};

#[tonic::async_trait]
impl proto::live_usage_server::LiveUsage for Service {
    async fn get_usage(&self, request: Request<proto::RunKey>) -> Answer<proto::GetUsageReply> {
        let (adapter, key) = (self.adapter()?, key(Some(request.into_inner()))?);
        let samples = adapter.usage(key).await.map_err(|error| status_of(&error))?;
        Ok(Response::new(proto::GetUsageReply { samples: samples.into_iter().map(Into::into).collect() }))
    }
}
