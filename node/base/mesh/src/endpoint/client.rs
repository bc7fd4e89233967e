//! Calls endpoints of other members.

use super::{Endpoint, MessageError, NOT_STARTED, SERVED, STARTING};
use crate::class::Channel;
use crate::{MeshError, MeshHandle, PeerEvent, StreamClass};
use bytes::Bytes;
use cpi::ids::MemberId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::broadcast::error::TryRecvError;

/// The longest delay before soft state is sent again to a peer that keeps failing.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// Unchanged soft state is repeated after this time, in case a peer's restart went unnoticed.
const REPEAT_AFTER: Duration = Duration::from_secs(600);

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The handler returned an error, or the member is still starting or does not serve the endpoint.
    #[error("{member} returned an error: {message}")]
    Refused { member: MemberId, message: String },
    /// There was no response in time. The member may still have acted on the request.
    #[error("{member} did not respond to the {endpoint} request in time")]
    Timeout { member: MemberId, endpoint: &'static str },
    /// Too many calls are queued or being served.
    #[error("{member} is too busy for the {endpoint} request")]
    Busy { member: MemberId, endpoint: &'static str },
    /// The request or the response is too large or malformed.
    #[error("invalid {endpoint} message to or from {member}: {source}")]
    Codec { member: MemberId, endpoint: &'static str, source: MessageError },
    /// The member cannot be reached.
    #[error(transparent)]
    Mesh(MeshError),
}

fn named(endpoint: &str, request: &[u8]) -> Bytes {
    [&[endpoint.len() as u8], endpoint.as_bytes(), request].concat().into()
}

impl MeshHandle {
    /// Calls `endpoint` at `member`, which may be this node. It does not retry.
    pub async fn call<Q, R>(&self, endpoint: Endpoint<Q, R>, member: MemberId, request: &Q) -> Result<R, CallError> {
        let invalid = |source| CallError::Codec { member, endpoint: endpoint.name, source };
        let request = endpoint.request.encode(request).map_err(invalid)?;
        let response = self.exchange(endpoint.name, endpoint.class, member, &request, endpoint.timeout).await?;
        endpoint.response.decode(&response).map_err(invalid)
    }

    /// Calls `endpoint` at every connected member, without responses. A member that is busy or lacks it misses the call.
    pub fn broadcast<Q>(&self, endpoint: Endpoint<Q, ()>, request: &Q) -> Result<(), MessageError> {
        let frame = named(endpoint.name, &endpoint.request.encode(request)?);
        for link in self.core.links.load().values() {
            let _ = link.lane(Channel::Calls).and_then(|lane| lane.notify(frame.clone(), endpoint.timeout));
        }
        Ok(())
    }

    async fn exchange(
        &self,
        endpoint: &'static str,
        class: Option<StreamClass>,
        member: MemberId,
        request: &[u8],
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let failed = |error| match error {
            MeshError::Remote { message, .. } => CallError::Refused { member, message },
            MeshError::Deadline { .. } => CallError::Timeout { member, endpoint },
            MeshError::Busy { .. } => CallError::Busy { member, endpoint },
            other => CallError::Mesh(other),
        };
        if let Some(class) = class {
            return self.request(member, class, Bytes::copy_from_slice(request), timeout).await.map_err(failed);
        }

        let response =
            self.request_on(member, Channel::Calls, named(endpoint, request), timeout).await.map_err(failed)?;
        let message = match response.first() {
            Some(&SERVED) => return Ok(response.slice(1..)),
            Some(&NOT_STARTED) => STARTING.to_owned(),
            _ => format!("its release does not serve the {endpoint} request"),
        };
        Err(CallError::Refused { member, message })
    }

    /// Distributes soft state until the future is dropped. Polls `current` every `interval`, and sends its value to
    /// each peer when it changes or the peer connects, with exponential backoff after a failure.
    pub async fn keep_updated<Q>(
        &self,
        endpoint: Endpoint<Q, ()>,
        interval: Duration,
        mut current: impl FnMut() -> Option<Q>,
    ) {
        let Endpoint { name, class, timeout, request: codec, .. } = endpoint;
        // When each peer is due, and the delay after its next failure.
        let mut schedule = BTreeMap::<MemberId, (Instant, Duration)>::new();
        let (mut events, mut last) = (self.events(), Vec::new());
        loop {
            node_telemetry::background::pause(interval).await;
            loop {
                match events.try_recv() {
                    Ok(PeerEvent::Connected(member)) => drop(schedule.remove(&member)),
                    Ok(PeerEvent::Disconnected(_)) => {}
                    Err(TryRecvError::Lagged(_)) => schedule.clear(),
                    Err(TryRecvError::Empty | TryRecvError::Closed) => break,
                }
            }
            match current().map(|state| codec.encode(&state)) {
                Some(Ok(message)) if message == last => {}
                Some(Ok(message)) => (last, schedule) = (message, BTreeMap::new()),
                Some(Err(error)) => {
                    tracing::warn!(endpoint = name, %error, "failed to encode an update for the peers");
                    continue;
                }
                None => continue,
            }
            let mut due: Vec<MemberId> = self.core.links.load().keys().copied().collect();
            due.retain(|member| schedule.get(member).is_none_or(|(at, _)| *at <= Instant::now()));
            let calls: Vec<_> = due.iter().map(|member| self.exchange(name, class, *member, &last, timeout)).collect();
            for (member, result) in due.into_iter().zip(futures::future::join_all(calls).await) {
                let delay = schedule.get(&member).map_or(interval, |(_, delay)| *delay);
                let (wait, next) = match result {
                    Ok(_) => (REPEAT_AFTER, interval),
                    Err(error) => {
                        tracing::debug!(endpoint = name, %error, "failed to update a peer; will retry");
                        (delay, (delay * 2).min(RETRY_DELAY_MAX))
                    }
                };
                schedule.insert(member, (Instant::now() + wait, next));
            }
        }
    }
}
