//! Sends a request to a replica, and to others if that fails or stalls before the first byte.

use crate::call::Call;
use crate::connection::Connection;
use crate::engine_api::Kind;
use crate::failure::{is_failure, status_of};
use crate::health::Suspicion;
use crate::link::Link;
use crate::meter::Meter;
use crate::rejection::Rejection;
use crate::relay::Relayed;
use crate::router::Prompt;
use crate::service::{Lease, Need, Noted, Retry, Served, Service};
use bytes::Bytes;
use cpi::ids::TaskId;
use foldhash::fast::FixedState;
use futures::future::join_all;
use http::{HeaderMap, Method, Response, StatusCode, Uri, header};
use std::hash::BuildHasher as _;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often a request may fail in replicas that are up.
const FAILURES_MAX: u32 = 3;
/// How often it may be sent at all, also to replicas that turn out to be down.
const ATTEMPTS_MAX: usize = 8;
/// While a request has no response, its replica is checked at this interval. A slow model and a lost region look alike.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A request as a replica gets it.
#[derive(Default)]
pub(crate) struct Outgoing {
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub prompt: Prompt,
    /// Set for a model's request, which may be repeated, and whose first byte is that of the body.
    pub kind: Option<Kind>,
    pub model: Option<String>,
    pub is_streamed: bool,
    pub is_metered: bool,
    /// The kept response that it reads or continues.
    pub follows: Option<String>,
}

impl Outgoing {
    fn is_repeatable(&self) -> bool {
        self.kind.is_some() || self.method.is_idempotent()
    }

    fn need<'a>(&'a self, tried: &'a [TaskId]) -> Need<'a> {
        Need { prompt: &self.prompt, model: self.model.as_deref(), is_repeatable: self.can_move(), tried }
    }

    /// Whether another replica could serve it while its own is up.
    fn can_move(&self) -> bool {
        self.is_repeatable() && self.follows.is_none()
    }
}

/// A response whose body has yet to be read.
pub(crate) struct Begun {
    pub connection: Connection,
    pub lease: Lease,
    pub response: Response<()>,
    /// The first bytes of a model's response.
    pub first: Bytes,
}

struct Failure {
    link: Arc<Link>,
    cause: String,
    noted: Noted,
    kind: FailureKind,
}

enum FailureKind {
    /// The replica responded with a server error, which the client gets unless another replica does better.
    Responded(Box<Begun>),
    /// The replica is up, and the connection broke.
    Dropped,
    /// The replica's program ended while it had the request.
    Died(Suspicion),
    Unreachable {
        is_sent: bool,
    },
}

/// The attempts of a request so far.
#[derive(Default)]
struct Trail {
    tried: Vec<TaskId>,
    /// The replicas that are to blame if another one serves the request, each with the cause.
    suspects: Vec<(Arc<Link>, String)>,
    failures: u32,
    /// How many replicas it may have broken.
    victims: u32,
    /// The retries that the budget has paid for.
    charged: u32,
}

impl Trail {
    fn note_failure(&mut self, failure: &Failure) {
        self.failures += u32::from(!matches!(failure.kind, FailureKind::Unreachable { .. }));
        self.victims += u32::from(failure.noted.may_have_broken_it);
        if failure.noted.awaits_blame {
            self.suspects.push((Arc::clone(&failure.link), failure.cause.clone()));
        }
    }

    fn is_exhausted(&self) -> bool {
        self.failures >= FAILURES_MAX || self.tried.len() >= ATTEMPTS_MAX
    }
}

/// Sends the request, and reads the head of the response and the first bytes of a model's.
async fn exchange(
    link: &Link,
    connection: &mut Connection,
    outgoing: &Outgoing,
) -> Result<(Response<()>, Bytes), String> {
    let with_key = link.authorization.clone().map(|key| {
        let mut headers = outgoing.headers.clone();
        headers.insert(header::AUTHORIZATION, key);
        headers
    });
    connection.send(&outgoing.method, &outgoing.uri, with_key.as_ref().unwrap_or(&outgoing.headers), &outgoing.body);

    let response = connection.response(&outgoing.method).await?;
    if outgoing.kind.is_none() {
        return Ok((response, Bytes::new()));
    }

    let first = std::future::poll_fn(|context| connection.poll_data(context)).await?;
    link.note_response(connection);
    Ok((response, first))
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

struct Forwarding<'a> {
    service: &'a Arc<Service>,
    outgoing: &'a Outgoing,
    /// Equal for equal requests.
    fingerprint: u64,
}

impl Forwarding<'_> {
    /// Sends the request to one replica, and records the outcome with its health.
    async fn attempt(&self, lease: Lease) -> Result<Begun, Failure> {
        let link = Arc::clone(&lease.link);
        let sent = Instant::now();
        let mut opened = None;

        let exchanging = async {
            // A request that cannot be repeated is sent only to a replica that has just responded.
            let is_repeatable = self.outgoing.is_repeatable();
            let connection = if is_repeatable { link.connection().await? } else { link.accepted_connection().await? };
            exchange(&link, opened.insert(connection), self.outgoing).await
        };
        let (begun, is_lost) = tokio::select! {
            biased;
            begun = exchanging => (begun, false),
            () = lost(self.service, &link) => (Err("it cannot be reached".to_owned()), true),
        };

        let (cause, connection) = match (begun, opened) {
            (Ok((response, first)), Some(connection)) => {
                return self.judge(Begun { connection, lease, response, first }, sent);
            }
            (begun, connection) => (begun.err().unwrap_or_default(), connection),
        };

        link.close_idle();
        let is_up = !is_lost && Box::pin(is_up(self.service, &link, Instant::now())).await;
        let is_closed = connection.as_ref().is_some_and(Connection::is_closed);

        let mut noted = Noted::default();
        let kind = if is_up && connection.is_some() {
            if is_closed {
                noted = self.service.note_failure(&link, self.fingerprint, &cause);
            }
            FailureKind::Dropped
        } else if is_closed && link.is_region_connected() {
            FailureKind::Died(self.service.note_crash(&link, self.fingerprint, sent))
        } else {
            FailureKind::Unreachable { is_sent: connection.is_some() }
        };
        Err(Failure { link, cause, noted, kind })
    }

    fn judge(&self, mut begun: Begun, sent: Instant) -> Result<Begun, Failure> {
        let status = status_of(begun.response.status(), &begun.first);
        let served =
            Served { fingerprint: self.fingerprint, kind: self.outgoing.kind, is_streamed: self.outgoing.is_streamed };
        begun.lease.note_first_byte((status.as_u16() < 400).then_some(served), sent.elapsed());

        if !is_failure(status, self.outgoing.kind.is_some()) {
            return Ok(begun);
        }

        let link = Arc::clone(&begun.lease.link);
        let cause = format!("it returned {}", status.as_u16());
        let is_overload = status == StatusCode::SERVICE_UNAVAILABLE && self.service.note_unavailable(&link);
        let noted =
            if is_overload { Noted::default() } else { self.service.note_failure(&link, self.fingerprint, &cause) };
        Err(Failure { link, cause, noted, kind: FailureKind::Responded(Box::new(begun)) })
    }

    /// Returns a second replica once the first seems to have stalled.
    async fn second_replica(&self, first: &Arc<Link>, trail: &Trail) -> Retry {
        let sent = Instant::now();
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if self.service.is_overdue(first, sent.elapsed(), self.outgoing.is_streamed)
                && let Some(retry) = self.service.retry(&self.outgoing.need(&trail.tried), first, false)
            {
                return retry;
            }
        }
    }

    /// Like [`Self::attempt`]. A replica that seems to have stalled may only be slow, so it keeps the request while a
    /// second one gets a copy, and the first response wins.
    async fn hedged(&self, lease: Lease, trail: &mut Trail, call: &Call) -> Result<Begun, Failure> {
        let link = Arc::clone(&lease.link);
        trail.tried.push(link.task);

        let mut first = pin!(self.attempt(lease));
        let retry = tokio::select! {
            biased;
            outcome = &mut first => return outcome,
            retry = self.second_replica(&link, trail), if self.outgoing.can_move() => retry,
        };

        call.gateway.0.metrics.retries.inc();
        trail.tried.push(retry.lease.link.task);
        trail.charged += u32::from(retry.is_charged);

        let mut second = Box::pin(self.attempt(retry.lease));
        let (outcome, is_first) = tokio::select! {
            biased;
            outcome = &mut first => (outcome, true),
            outcome = &mut second => (outcome, false),
        };
        match outcome {
            Ok(begun) => {
                if !is_first {
                    self.service.note_overtaken(&link);
                }
                Ok(begun)
            }
            Err(failure) => {
                trail.note_failure(&failure);
                drop(failure);
                if is_first { second.await } else { first.await }
            }
        }
    }

    /// The replica for a request that has got a server error, unless the client is to get that error.
    fn retry_error(&self, failed: &Arc<Link>, trail: &mut Trail) -> Option<Lease> {
        if trail.is_exhausted() || !self.outgoing.can_move() {
            return None;
        }

        let retry = self.service.retry(&self.outgoing.need(&trail.tried), failed, trail.victims > 1)?;
        trail.charged += u32::from(retry.is_charged);
        Some(retry.lease)
    }

    /// Returns once a request without a response may join the queue again.
    async fn retry_broken(&self, kind: FailureKind, trail: &mut Trail, limit: Duration) -> Result<(), GiveUp> {
        let is_sent = !matches!(kind, FailureKind::Unreachable { is_sent: false });
        if trail.is_exhausted() || (is_sent && !self.outgoing.is_repeatable()) {
            return Err(GiveUp::Failed);
        }

        match kind {
            FailureKind::Died(Suspicion::Likely) => return Err(GiveUp::KillsReplicas),
            FailureKind::Died(Suspicion::Possible) => self.service.wait_for_spare(limit).await,
            FailureKind::Dropped => {
                self.service.charge_retry().then_some(()).ok_or(GiveUp::Failed)?;
                trail.charged += 1;
            }
            _ => {}
        }
        Ok(())
    }

    fn note_end(&self, failed: &Arc<Link>, trail: &Trail) {
        if trail.tried.iter().all(|task| *task == failed.task) {
            self.service.note_lone_failure(failed, self.fingerprint);
        }
    }
}

enum GiveUp {
    Failed,
    KillsReplicas,
}

/// Returns the response of the first replica that serves the request, or else the last error. Dropping the future or the
/// response cancels the request.
pub(crate) async fn forward(mut call: Call, outgoing: Outgoing) -> Result<Response<Relayed>, Rejection> {
    let gateway = call.gateway.clone();
    let service = Arc::clone(&call.service);
    let target = outgoing.uri.path_and_query().map(|target| target.as_str());
    let fingerprint = FixedState::default().hash_one((outgoing.method.as_str(), target, &outgoing.body[..]));
    let forwarding = Forwarding { service: &service, outgoing: &outgoing, fingerprint };
    service.admit(fingerprint).map_err(|rejection| call.reject(rejection))?;

    let mut trail = Trail::default();
    let mut next = outgoing.follows.as_deref().and_then(|response| service.lease_home(response, &outgoing.prompt));
    let searches = outgoing.follows.is_some() && next.is_none();
    loop {
        let lease = match next.take() {
            Some(lease) => lease,
            None => {
                let need = outgoing.need(&trail.tried);
                let acquired = service.acquire(&need, &gateway.0.config, &gateway.0.demand).await;
                acquired.map_err(|rejection| call.reject(rejection))?
            }
        };

        call.meter = outgoing.is_metered.then(Meter::default);
        let failure = match forwarding.hedged(lease, &mut trail, &call).await {
            Ok(begun) => {
                let status = begun.response.status();
                if searches && status == StatusCode::NOT_FOUND {
                    next = service.search(&outgoing.need(&trail.tried));
                } else if trail.tried.len() > 1 && status.as_u16() < 400 {
                    service.blame(&trail.suspects, trail.charged);
                }

                if next.is_some() {
                    continue;
                }
                return Ok(Relayed::begin(begun, call, status.is_server_error()));
            }
            Err(failure) => failure,
        };

        call.meter = None;
        trail.note_failure(&failure);
        let Failure { link, cause, kind, .. } = failure;
        if let FailureKind::Responded(begun) = kind {
            next = forwarding.retry_error(&link, &mut trail);
            if next.is_none() {
                forwarding.note_end(&link, &trail);
                return Ok(Relayed::begin(*begun, call, true));
            }
        } else {
            let limit = Duration::from_secs(gateway.0.config.queue_timeout_s);
            if let Err(give_up) = Box::pin(forwarding.retry_broken(kind, &mut trail, limit)).await {
                forwarding.note_end(&link, &trail);
                return Err(call.reject(match give_up {
                    GiveUp::Failed => Rejection::replica_failed(format!("replica {} failed: {cause}", link.task)),
                    GiveUp::KillsReplicas => Rejection::kills_replicas(),
                }));
            }
        }
        gateway.0.metrics.retries.inc();
    }
}
