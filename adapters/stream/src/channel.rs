//! One HTTP/2 stream of a carrier, as a byte stream.

use adapter_contract::sync::lock;
use bytes::Bytes;
use futures::FutureExt as _;
use h2::client::ResponseFuture;
use h2::{Reason, RecvStream, SendStream};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(crate) enum Receive {
    Awaited(ResponseFuture),
    Open(RecvStream),
}

pub(crate) struct Channel {
    /// Shared with the future of [`Self::reset`], which must run in the same task as the writes.
    send: Arc<Mutex<SendStream<Bytes>>>,
    receive: Receive,
    unread: Bytes,
    /// Counts the carrier's streams.
    _load: Arc<()>,
}

impl Channel {
    pub fn new(send: SendStream<Bytes>, receive: Receive, load: Arc<()>) -> Self {
        Self { send: Arc::new(Mutex::new(send)), receive, unread: Bytes::new(), _load: load }
    }

    /// Completes when the other side drops the stream, also if nothing is being read or written.
    pub fn reset(&self) -> impl Future<Output = ()> + Send + use<> {
        let send = Arc::clone(&self.send);
        std::future::poll_fn(move |context| lock(&send).poll_reset(context).map(drop))
    }
}

impl AsyncRead for Channel {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let receive = loop {
            match &mut this.receive {
                Receive::Open(receive) => break receive,
                Receive::Awaited(response) => {
                    let response = ready!(response.poll_unpin(context)).map_err(io::Error::other)?;
                    this.receive = Receive::Open(response.into_body());
                }
            }
        };
        while this.unread.is_empty() {
            match ready!(receive.poll_data(context)) {
                Some(Ok(data)) => this.unread = data,
                // The server has sent everything and reads no more.
                Some(Err(error)) if error.is_reset() && error.reason() == Some(Reason::NO_ERROR) => {
                    return Poll::Ready(Ok(()));
                }
                Some(Err(error)) => return Poll::Ready(Err(io::Error::other(error))),
                None => return Poll::Ready(Ok(())),
            }
        }
        let count = this.unread.len().min(buffer.remaining());
        buffer.put_slice(&this.unread.split_to(count));
        let _ = receive.flow_control().release_capacity(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Channel {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let mut send = lock(&self.send);
        send.reserve_capacity(bytes.len());
        while send.capacity() == 0 {
            if !matches!(ready!(send.poll_capacity(context)), Some(Ok(_))) {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
        }
        let count = send.capacity().min(bytes.len());
        let sent = send.send_data(Bytes::copy_from_slice(&bytes[..count]), false);
        Poll::Ready(sent.map(|()| count).map_err(io::Error::other))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let sent = lock(&self.send).send_data(Bytes::new(), true);
        Poll::Ready(sent.map_err(io::Error::other))
    }
}
