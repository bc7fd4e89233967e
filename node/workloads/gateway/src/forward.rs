//! Sends a request to a replica, and to others if that fails before the first byte. Then relays the response.

use crate::call::{Call, Outcome};
use crate::connection::Connection;
use crate::link::Link;
use crate::meter::Meter;
use crate::rejection::Rejection;
use crate::router::Prompt;
use crate::service::{Lease, Service};
use adapter_contract::attach::RunStream;
use bytes::Bytes;
use futures::future::join_all;
use http::{HeaderMap, Method, Response, Uri};
use hyper::body::{Body, Frame};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

/// Bounds the damage of a request that crashes its engine.
const ATTEMPTS_MAX: usize = 3;
/// While a request has no response, its replica is checked at this interval. A slow model and a lost region look alike.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A request as a replica gets it.
pub(crate) struct Outgoing {
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub prompt: Prompt,
    /// A model's request may be repeated, its tokens are counted, and its first byte is that of the body.
    pub is_for_model: bool,
}

impl Outgoing {
    fn is_repeatable(&self) -> bool {
        self.is_for_model || self.method.is_idempotent()
    }
}

struct Begun {
    connection: Connection,
    response: Response<()>,
    /// The first bytes of a model's response.
    first: Bytes,
}

async fn exchange(link: &Arc<Link>, outgoing: &Outgoing, is_sent: &mut bool) -> Result<Begun, String> {
    // A request that cannot be repeated is sent only to a replica that has just responded.
    let mut connection =
        if outgoing.is_repeatable() { link.connection().await? } else { link.accepted_connection().await? };
    *is_sent = true;
    connection.send(&outgoing.method, &outgoing.uri, &outgoing.headers, &outgoing.body);
    let (response, mut first) = (connection.response(&outgoing.method).await?, Bytes::new());
    if outgoing.is_for_model {
        first = std::future::poll_fn(|context| connection.poll_data(context)).await?;
        link.note_response(&connection);
    }
    Ok(Begun { connection, response, first })
}

/// Checks a replica. If it is down, checks the others of its region too, so that a lost region costs one attempt.
async fn is_up(service: &Service, link: &Link, since: Instant) -> bool {
    if link.check(since).await {
        return true;
    }
    let (region, links) = (link.region(), service.links());
    let mut checks = Vec::new();
    for other in &links {
        if !other.is_down() && other.region() == region {
            checks.push(other.check(since));
        }
    }
    join_all(checks).await;
    false
}

/// Returns once the replica is down, and the request has a better place to go.
async fn lost(service: &Service, link: &Arc<Link>) {
    loop {
        let since = Instant::now();
        tokio::time::sleep(CHECK_EVERY).await;
        if !Box::pin(is_up(service, link, since)).await && service.should_leave(link) {
            return;
        }
    }
}

/// Returns the response of the first replica that begins one. Dropping the future or the response cancels the request.
pub(crate) async fn forward(mut call: Call, outgoing: Outgoing) -> Result<Response<Relayed>, Rejection> {
    let (gateway, service) = (call.gateway.clone(), Arc::clone(&call.service));
    let mut attempts = 0;
    loop {
        let acquired = service.acquire(&outgoing.prompt, attempts > 0, &gateway.0.config, &gateway.0.demand).await;
        let mut lease = acquired.map_err(|rejection| call.reject(rejection))?;
        let (link, mut is_sent) = (Arc::clone(&lease.link), false);
        call.meter = outgoing.is_for_model.then(Meter::default);
        let (begun, is_checked) = tokio::select! {
            biased;
            begun = exchange(&link, &outgoing, &mut is_sent) => (begun, false),
            () = lost(&service, &link) => (Err("it cannot be reached".to_owned()), true),
        };
        let cause = match begun {
            Ok(Begun { connection, response, first }) => {
                lease.note_first_byte();
                call.note_first_byte();
                let is_failure = response.status().is_server_error();
                let held = Some((connection, lease));
                return Ok(response.map(|()| Relayed { first, held, is_failure, call }));
            }
            Err(cause) => cause,
        };
        (attempts, call.meter) = (attempts + 1, None);
        link.close_idle();
        if !is_checked {
            Box::pin(is_up(&service, &link, Instant::now())).await;
        }
        if attempts == ATTEMPTS_MAX || (is_sent && !outgoing.is_repeatable()) {
            return Err(call.reject(Rejection::replica_failed(format!("replica {} failed: {cause}", link.task))));
        }
        gateway.0.metrics.retries.inc();
    }
}

/// The body of a replica's response.
pub(crate) struct Relayed {
    first: Bytes,
    /// Until the body has ended.
    held: Option<(Connection, Lease)>,
    is_failure: bool,
    pub call: Call,
}

impl Relayed {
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
        if let Some((connection, lease)) = self.held.take() {
            lease.link.put_idle(connection);
        }
    }

    /// A model's stream ends with an error event, which OpenAI's clients raise. Any other body is aborted.
    fn fail(&mut self, message: String) -> io::Result<Frame<Bytes>> {
        (self.call.outcome, self.held) = (Outcome::Failed, None);
        if self.call.meter.as_ref().is_some_and(|meter| meter.is_events) {
            return Ok(Frame::data(format!("\ndata: {}\n\n", Rejection::replica_failed(message).json()).into()));
        }
        Err(io::Error::other(message))
    }
}

impl Body for Relayed {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        while let Some((connection, _)) = &mut this.held {
            if this.call.key.as_ref().is_some_and(|key| key.revoked.is_cancelled()) {
                return Poll::Ready(Some(this.fail("the key was revoked".to_owned())));
            }
            let next = match std::mem::take(&mut this.first) {
                first if first.is_empty() => ready!(connection.poll_data(context)),
                first => Ok(first),
            };
            let mut piece = match next {
                Ok(piece) => piece,
                Err(cause) => {
                    return Poll::Ready(Some(this.fail(format!("the replica failed during its response: {cause}"))));
                }
            };
            this.finish_if_empty();
            if let Some(meter) = &mut this.call.meter {
                piece = meter.pass(piece);
                let rest = if this.held.is_none() { meter.take_rest() } else { Bytes::new() };
                if !rest.is_empty() {
                    piece = Bytes::from([&piece[..], &rest[..]].concat());
                }
            }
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
