//! A stream that can be written before the other side has accepted it.

use crate::handshake;
use adapter_contract::attach::{AttachError, RunStream};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};

/// The reading half, which first reads the handshake's response.
enum Reader {
    Waiting(BoxFuture<'static, Result<RunStream, AttachError>>),
    Accepted(RunStream),
    Refused(AttachError),
}

/// Wraps a stream whose handshake request has been sent. A refusal becomes the error of every read.
pub(crate) fn pipelined(stream: RunStream) -> RunStream {
    let (reader, writer) = tokio::io::split(stream);
    let reader: RunStream = Box::new(tokio::io::join(reader, tokio::io::sink()));
    Box::new(tokio::io::join(Reader::Waiting(handshake::read_response(reader).boxed()), writer))
}

impl AsyncRead for Reader {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            *this = match this {
                Self::Waiting(response) => {
                    ready!(response.poll_unpin(context)).map_or_else(Self::Refused, Self::Accepted)
                }
                Self::Accepted(stream) => return Pin::new(stream).poll_read(context, buffer),
                Self::Refused(error) => return Poll::Ready(Err(io::Error::other(error.clone()))),
            };
        }
    }
}
