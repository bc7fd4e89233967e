//! Verifies incoming capacity digests before they are forwarded, and serves this region's digest on request.

use bytes::Bytes;
use consensus_base::envelope::{Envelope, Federation, OpenError, StatementKind};
use consensus_core::negotiation::{DIGEST_BYTES_MAX, Digest};
use cpi::ids::MemberId;
use node_membership::known::KnownMembers;
use node_mesh::{Codec, Endpoint, GossipVerdict, Route, StreamClass};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};

/// Capacity of the queue to the driver. Only each region's newest digest matters.
const WAITING_MAX: usize = 1_024;
/// How many digests of one region are forwarded within their time to live. An unchanged one is published three times.
const FORWARDS_PER_TTL: u32 = 4;

/// The result of validating a capacity digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Judgement {
    /// Valid and newer than the known digest; queued for the driver.
    New,
    /// Valid, but not newer than the known digest.
    Known,
    /// Not accepted for now: its signer or epoch is unknown here, or the queue is full.
    NotYet,
    /// Invalid regardless of local state.
    Wrong,
}

/// The driver's end of the gate.
pub struct Received {
    /// Other regions' digests.
    pub(super) digests: mpsc::Receiver<Digest>,
    /// This region's signed digest, served to peers that request it.
    pub(super) own: watch::Sender<Option<Bytes>>,
}

/// What is remembered of a region's digests.
#[derive(Default)]
struct Newest {
    /// The incarnation and sequence number of the newest.
    version: (u64, u64),
    ttl: Duration,
    forwarded_at: Option<Instant>,
}

/// Verifies incoming digests and responds to requests for this region's digest.
pub struct DigestGate {
    federation: Federation,
    members: KnownMembers,
    newest: Mutex<BTreeMap<MemberId, Newest>>,
    waiting: mpsc::Sender<Digest>,
    own: watch::Receiver<Option<Bytes>>,
}

/// Creates the gate and the driver's end of it.
pub fn gate(federation: Federation, members: KnownMembers) -> (Arc<DigestGate>, Received) {
    let (waiting, digests) = mpsc::channel(WAITING_MAX);
    let (own, own_out) = watch::channel(None);
    let gate = DigestGate { federation, members, newest: Mutex::default(), waiting, own: own_out };
    (Arc::new(gate), Received { digests, own })
}

impl DigestGate {
    /// Validates a digest attributed to `author`, and queues it for the driver if it is new.
    pub fn take(&self, author: MemberId, payload: &[u8]) -> Judgement {
        if payload.len() > DIGEST_BYTES_MAX {
            return Judgement::Wrong;
        }
        let envelope = match Envelope::open(payload, StatementKind::Digest, &self.federation) {
            Ok(envelope) => envelope,
            // The sender may be in an epoch that we have not learned of yet.
            Err(OpenError::Federation) => return Judgement::NotYet,
            Err(_) => return Judgement::Wrong,
        };
        let Ok(digest) = Digest::from_bytes(&envelope.body) else { return Judgement::Wrong };
        if digest.member != author {
            return Judgement::Wrong;
        }
        if !self.members.may_sign(author, &envelope.key) {
            return Judgement::NotYet;
        }
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        let known = newest.entry(author).or_default();
        let this = (digest.incarnation, digest.sequence);
        if this <= known.version {
            return Judgement::Known;
        }
        let ttl = Duration::from_millis(digest.ttl_ms);
        // Dropping is safe: the next digest supersedes this one, or its author is polled.
        if self.waiting.try_send(digest).is_err() {
            return Judgement::NotYet;
        }
        (known.version, known.ttl) = (this, ttl);
        Judgement::New
    }

    /// Whether to forward the newest digest of `author`, who sent it to all members directly. Copies only help a member
    /// whose link to the author is broken, and each costs a signature check, so just enough are forwarded to keep the
    /// author's digest from expiring there.
    pub fn should_forward(&self, author: MemberId, now: Instant) -> bool {
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(known) = newest.get_mut(&author) else { return true };
        let is_due = known.forwarded_at.is_none_or(|at| now.duration_since(at) >= known.ttl / FORWARDS_PER_TTL);
        if is_due {
            known.forwarded_at = Some(now);
        }
        is_due
    }

    /// Validates a gossiped digest before it is forwarded. Ignores it if the failure may be due to stale local state;
    /// rejects it if it is invalid regardless.
    pub fn on_digest(&self, author: MemberId, payload: &[u8]) -> GossipVerdict {
        match self.take(author, payload) {
            Judgement::New => GossipVerdict::Accept,
            Judgement::Known | Judgement::NotYet => GossipVerdict::Ignore,
            Judgement::Wrong => GossipVerdict::Reject,
        }
    }

    async fn respond(&self, from: MemberId, frame: Bytes) -> Result<Bytes, String> {
        if !frame.is_empty() && self.take(from, &frame) == Judgement::Wrong {
            tracing::warn!(member = %from, "received an invalid capacity digest");
            return Err("the capacity digest in the request is invalid".to_owned());
        }
        let mut own = self.own.clone();
        let known = own.wait_for(Option::is_some).await.map_err(|_| "the node is stopping".to_owned())?;
        Ok(known.clone().unwrap_or_default())
    }
}

/// A request carries the requester's digest, or is empty if it has none yet. The response is this region's signed
/// digest.
pub(super) const ENDPOINT: Endpoint<Bytes, Bytes> =
    Endpoint::released("digests", Route::Class(StreamClass::Digests), Codec::RAW, Codec::RAW);

node_mesh::released_service!(DigestGate, ENDPOINT);
