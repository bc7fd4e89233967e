//! The byte stream of a call of the service `Tunnel`.

use super::proto::TunnelPiece;
use super::proto::tunnel_client::TunnelClient;
use adapter_contract::attach::{RunStream, Target};
use adapter_contract::contract::RunKey;
use adapter_stream::PieceWriter;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use prost::bytes::Bytes;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

/// The request of a stream from a node to a plugin: the run, its rank and the target.
pub type PluginStream = (RunKey, u32, Target);
/// The response of `Carry`.
pub type Pieces = BoxStream<'static, Result<TunnelPiece, Status>>;

/// Calls `Carry`.
pub async fn dial(mut client: TunnelClient<Channel>, metadata: MetadataMap) -> Result<RunStream, Status> {
    let (writer, sent) = create();
    let mut request = Request::new(sent);
    *request.metadata_mut() = metadata;
    let received = client.carry(request).await?.into_inner();
    Ok(join(writer, received))
}

/// Accepts a call of `Carry`.
pub fn accept(received: Streaming<TunnelPiece>) -> (RunStream, Pieces) {
    let (writer, sent) = create();
    (join(writer, received), sent.map(Ok).boxed())
}

fn create() -> (PieceWriter, Outgoing) {
    let (writer, sent) = PieceWriter::create();
    (writer, Outgoing(sent))
}

fn join(writer: PieceWriter, received: Streaming<TunnelPiece>) -> RunStream {
    writer.join(received.map(|piece| piece.map(|piece| Bytes::from(piece.bytes)).map_err(std::io::Error::other)))
}

/// A named type, because the compiler cannot prove a gRPC call with a trait object as its argument to be `Send`.
struct Outgoing(BoxStream<'static, Bytes>);

impl futures::Stream for Outgoing {
    type Item = TunnelPiece;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<TunnelPiece>> {
        self.0.poll_next_unpin(context).map(|piece| piece.map(|bytes| TunnelPiece { bytes: bytes.to_vec() }))
    }
}
