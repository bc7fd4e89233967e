//! Passes a replica's response to the client, and meters it on the way.

use crate::call::{Call, Outcome};
use crate::connection::Connection;
use crate::forward::Begun;
use crate::link::Link;
use crate::meter::Meter;
use crate::rejection::Rejection;
use crate::service::{Home, Lease};
use adapter_contract::attach::RunStream;
use bytes::Bytes;
use cpi::ids::TaskId;
use http::Response;
use hyper::body::{Body, Frame};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The body of a replica's response.
pub(crate) struct Relayed {
    first: Bytes,
    /// Until the body has ended.
    held: Option<(Connection, Lease)>,
    is_failure: bool,
    task: TaskId,
    /// The engine works on it after this response, so its counts come with a later one.
    pub is_background: bool,
    pub call: Call,
}

impl Relayed {
    pub fn begin(begun: Begun, mut call: Call, is_failure: bool) -> Response<Self> {
        let Begun { connection, lease, response, first } = begun;
        call.note_first_byte();

        let task = lease.link.task;
        response.map(|()| Self { first, held: Some((connection, lease)), is_failure, task, is_background: false, call })
    }

    pub fn link(&self) -> Option<&Link> {
        self.held.as_ref().map(|(_, lease)| &*lease.link)
    }

    /// Completes the request if nothing remains to be read. The server does not poll a body that it knows to be empty.
    pub fn finish_if_empty(&mut self) {
        if self.first.is_empty() && self.held.as_ref().is_some_and(|(connection, _)| connection.is_ended()) {
            self.finish();
        }
    }

    /// The replica's stream after a switch of protocols. The request is in flight until the lease is dropped.
    pub fn upgrade(&mut self) -> Option<(RunStream, Lease)> {
        self.held.take().map(|(connection, lease)| (connection.upgrade(), lease))
    }

    fn finish(&mut self) {
        self.call.outcome = if self.is_failure { Outcome::Failed } else { Outcome::Served };
        if let Some(meter) = &mut self.call.meter {
            meter.note_end();
        }
        if let Some((connection, lease)) = self.held.take() {
            lease.link.put_idle(connection);
        }
    }

    /// A model's stream ends with an error event, which the official clients raise. Any other body is aborted.
    fn fail(&mut self, message: String) -> io::Result<Frame<Bytes>> {
        self.call.outcome = Outcome::Failed;
        self.held = None;

        let Some(meter) = self.call.meter.as_ref().filter(|meter| meter.is_events) else {
            return Err(io::Error::other(message));
        };
        let name = if meter.names_events() { "event: error\n" } else { "" };
        Ok(Frame::data(format!("\n{name}data: {}\n\n", Rejection::replica_failed(message).json()).into()))
    }

    /// Returns what the client gets of a piece.
    fn meter(&mut self, piece: Bytes, is_last: bool) -> Bytes {
        let Some(meter) = &mut self.call.meter else { return piece };
        let piece = meter.pass(piece);

        // Before the client has the id, so that no follow-up can overtake this.
        if let Some(id) = meter.take_response_id() {
            let is_unmetered = self.is_background && !meter.has_completion();
            self.call.service.set_home(id, Home { task: self.task, is_unmetered });
        }

        let rest = if is_last { meter.take_rest() } else { Bytes::new() };
        if rest.is_empty() { piece } else { Bytes::from([&piece[..], &rest[..]].concat()) }
    }

    /// Records what the piece that was just metered shows of the replica.
    fn note_health(&mut self, is_last: bool) {
        let Some((_, lease)) = &mut self.held else { return };
        let meter = self.call.meter.as_ref();

        if is_last || !meter.is_some_and(Meter::is_opening) {
            lease.link.note_progress();
        }

        if meter.is_some_and(Meter::has_failed) {
            lease.note_cut(Some("it reported an error during a response"));
            self.is_failure = true;
            self.call.outcome = Outcome::Failed;
        }
    }
}

impl Body for Relayed {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        while let Some((connection, lease)) = &mut this.held {
            if this.call.key.as_ref().is_some_and(|key| key.revoked.is_cancelled()) {
                return Poll::Ready(Some(this.fail("the key was revoked".to_owned())));
            }
            let next = match std::mem::take(&mut this.first) {
                first if first.is_empty() => connection.poll_data(context),
                first => Poll::Ready(Ok(first)),
            };
            lease.set_awaiting(next.is_pending());

            let piece = match next {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok(piece)) => piece,
                Poll::Ready(Err(cause)) => {
                    lease.note_cut(connection.is_closed().then_some("it closed the connection during a response"));
                    return Poll::Ready(Some(this.fail(format!("the replica failed during its response: {cause}"))));
                }
            };

            let is_last = connection.is_ended();
            let piece = this.meter(piece, is_last);
            this.note_health(is_last);
            this.finish_if_empty();
            if !piece.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(piece))));
            }
        }
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        self.held.is_none()
    }
}
