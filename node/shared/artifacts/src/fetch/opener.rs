//! The streams that a fetch needs from the mesh.

use async_trait::async_trait;
use bytes::Bytes;
use cpi::ids::MemberId;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};

/// A bidirectional byte stream.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// Opens streams to members. Implemented by the mesh and by test doubles.
#[async_trait]
pub trait StreamOpener: Send + Sync {
    /// Opens a bulk stream to `to`; `header` identifies the request.
    async fn open_stream(&self, to: MemberId, header: Bytes) -> io::Result<Box<dyn ByteStream>>;

    /// Opens one of the parallel streams of a large transfer. Also returns whether it has a connection of its own, which
    /// is tried if `_direct` is set.
    async fn open_parallel(
        &self,
        to: MemberId,
        header: Bytes,
        _direct: bool,
    ) -> io::Result<(Box<dyn ByteStream>, bool)> {
        Ok((self.open_stream(to, header).await?, false))
    }

    /// Opens the only stream of a transfer, with a connection of its own if `_direct` is set and there is a way.
    async fn open_transfer(&self, to: MemberId, header: Bytes, _direct: bool) -> io::Result<Box<dyn ByteStream>> {
        self.open_stream(to, header).await
    }

    /// Opens a stream only if it gets a connection of its own, so that it takes nothing from other transfers.
    async fn open_direct(&self, _to: MemberId, _header: Bytes, _direct: bool) -> Option<Box<dyn ByteStream>> {
        None
    }
}

#[async_trait]
impl StreamOpener for node_mesh::MeshHandle {
    async fn open_stream(&self, to: MemberId, header: Bytes) -> io::Result<Box<dyn ByteStream>> {
        Ok(Box::new(self.open_bulk(to, header).await.map_err(io::Error::other)?))
    }

    async fn open_parallel(
        &self,
        to: MemberId,
        header: Bytes,
        direct: bool,
    ) -> io::Result<(Box<dyn ByteStream>, bool)> {
        let stream = node_mesh::MeshHandle::open_parallel(self, to, header, direct).await.map_err(io::Error::other)?;
        let is_direct = stream.is_direct();
        let stream: Box<dyn ByteStream> = Box::new(stream);
        Ok((stream, is_direct))
    }

    async fn open_transfer(&self, to: MemberId, header: Bytes, direct: bool) -> io::Result<Box<dyn ByteStream>> {
        Ok(Box::new(node_mesh::MeshHandle::open_transfer(self, to, header, direct).await.map_err(io::Error::other)?))
    }

    async fn open_direct(&self, to: MemberId, header: Bytes, direct: bool) -> Option<Box<dyn ByteStream>> {
        let stream = node_mesh::MeshHandle::open_direct(self, to, header, direct).await.ok()??;
        Some(Box::new(stream))
    }
}
