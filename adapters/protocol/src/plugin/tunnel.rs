//! The gRPC service `Tunnel`, which connects the node's streams to the adapter's runs.

use super::service::{Answer, Service};
use crate::wire::proto;
use crate::wire::tunnel::{self, Pieces, PluginStream};
use std::sync::Arc;
use tonic::{Request, Response, Streaming};

#[tonic::async_trait]
impl proto::tunnel_server::Tunnel for Service {
    type CarryStream = Pieces;

    async fn carry(&self, request: Request<Streaming<proto::TunnelPiece>>) -> Answer<Pieces> {
        let adapter = Arc::clone(self.adapter()?);
        let (connection, pieces) = tunnel::accept(request.into_inner());
        tokio::spawn(adapter_stream::serve(connection, move |(key, rank, target): PluginStream| {
            let adapter = Arc::clone(&adapter);
            async move { adapter.attach(key, rank, target).await }
        }));
        Ok(Response::new(self.until_stop(pieces)))
    }
}
