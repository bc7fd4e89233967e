//! The gRPC service `Images`, which forwards to the adapter.

use super::service::{Answer, Service, key};
use crate::wire::{proto, status_of};
use tonic::{Request, Response};

#[tonic::async_trait]
impl proto::images_server::Images for Service {
    async fn get_image_digests(&self, request: Request<proto::RunKey>) -> Answer<proto::ImageDigests> {
        let key = key(Some(request.into_inner()))?;
        let digests = self.adapter()?.image_digests(key).await.map_err(|error| status_of(&error))?;
        let download_digests = self.adapter()?.download_digests(key).await.map_err(|error| status_of(&error))?;
        Ok(Response::new(proto::ImageDigests { digests, download_digests }))
    }
}
