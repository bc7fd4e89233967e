//! The gRPC services `Volumes` and `Exports`, which forward to the adapter.

use super::credentials;
use super::service::{Answer, Service, wrong};
use crate::wire::{WireError, proto, status_of};
use adapter_contract::volume::{ExportRequest, VolumeRequest};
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

#[tonic::async_trait]
impl proto::exports_server::Exports for Service {
    async fn export_volume(&self, request: Request<proto::ExportRequest>) -> Answer<proto::ExportPiece> {
        let proto::ExportRequest { id, stream, offset } = request.into_inner();
        let id = id.parse().map_err(|_| wrong(WireError::new("id", "26 characters of Crockford base32")))?;

        let request = ExportRequest { id, host: None, stream, offset };
        let piece = self.adapter()?.export_volume(request).await.map_err(|error| status_of(&error))?;
        Ok(Response::new(proto::ExportPiece { bytes: piece.bytes, last: piece.is_last }))
    }
}
