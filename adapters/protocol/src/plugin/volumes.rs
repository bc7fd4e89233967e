//! The gRPC service `Volumes`, which forwards to the adapter.

use super::credentials;
use super::service::{Answer, Service, wrong};
use crate::wire::{proto, status_of};
use adapter_contract::volume::VolumeRequest;
use tonic::{Request, Response};

#[tonic::async_trait]
impl proto::volumes_server::Volumes for Service {
    async fn manage_volume(&self, request: Request<proto::VolumeRequest>) -> Answer<proto::VolumeReport> {
        let adapter = self.adapter()?;
        let (headers, _, wire) = request.into_parts();
        let request = VolumeRequest::try_from(wire).map_err(wrong)?;
        credentials::with(&headers, async {
            let report = adapter.manage_volume(request).await.map_err(|error| status_of(&error))?;
            Ok(Response::new(report.into()))
        })
        .await
    }
}
