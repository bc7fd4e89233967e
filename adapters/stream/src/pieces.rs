//! A byte stream over a pair of message streams, such as those of a gRPC call.

use adapter_contract::attach::RunStream;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use std::io;
use tokio::io::DuplexStream;
use tokio_util::io::{ReaderStream, StreamReader};

const PIECE_BYTES_MAX: usize = 64 << 10;

/// The sending half of a byte stream whose receiving half does not exist yet.
pub struct PieceWriter(DuplexStream);

impl PieceWriter {
    /// Also returns the pieces to send. They end when the byte stream is shut down or dropped.
    pub fn create() -> (Self, BoxStream<'static, Bytes>) {
        let (writer, reader) = tokio::io::duplex(PIECE_BYTES_MAX);
        let pieces = ReaderStream::with_capacity(reader, PIECE_BYTES_MAX);
        (Self(writer), pieces.filter_map(|piece| std::future::ready(piece.ok())).boxed())
    }

    /// Completes the byte stream with the pieces that are received.
    pub fn join(self, received: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> RunStream {
        Box::new(tokio::io::join(StreamReader::new(received.boxed()), self.0))
    }
}
