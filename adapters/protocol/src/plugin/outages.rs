//! The gRPC service `Outages`, which forwards to the adapter.

use super::service::{Answer, Service};
use crate::wire::{proto, status_of};
use tonic::{Request, Response};

#[tonic::async_trait]
impl proto::outages_server::Outages for Service {
    async fn list_dead_servers(&self, _: Request<proto::DeadServersRequest>) -> Answer<proto::DeadServersReply> {
        let servers = self.adapter()?.dead_servers().await.map_err(|error| status_of(&error))?;
        Ok(Response::new(proto::DeadServersReply { servers: servers.into_iter().collect() }))
    }
}
