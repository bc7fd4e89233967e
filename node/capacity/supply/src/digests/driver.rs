//! The capacity digest driver: one task that publishes this region's digest and feeds members, round-trip times, peers'
//! digests and identifiers to the negotiator.

use super::asking::RequestSchedule;
use super::exchange::Exchange;
use super::gate::{DigestGate, ENDPOINT, Judgement, Received};
use crate::pools::PoolService;
use async_trait::async_trait;
use bytes::Bytes;
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_core::catalogue::Update;
use consensus_core::negotiation::{Digest, DigestPace, Input};
use cpi::identifier::Cpi;
use cpi::ids::{MemberId, StableKey};
use ed25519_dalek::SigningKey;
use node_membership::known::KnownMembers;
use node_mesh::{CallError, MeshHandle, PeerEvent, Topic};
use node_tasks::negotiation::NegotiationHandle;
use node_telemetry::background;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Interval for polling round-trip times, and for resending what the negotiator did not accept.
const RTT_EVERY: Duration = Duration::from_secs(2);
/// Interval for rechecking the identifiers listed in digests, if the registry has changed.
const DESCRIBE_EVERY: Duration = Duration::from_secs(1);
/// Interval for checking whether this region's first digest exists.
const FIRST_RETRY: Duration = Duration::from_millis(100);
/// Timeout for a digest request; it is retried later.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum concurrent digest requests.
const ASKED_MAX: usize = 16;

/// Looks up identifiers by key. Implemented by the local registry replica.
pub trait IdentifierLookup: Send + Sync {
    /// Returns the current identifier for `key`.
    fn identifier(&self, key: StableKey) -> Option<Cpi>;
}

/// Receives the inputs that the digest driver produces.
#[async_trait]
pub trait News: Send + Sync {
    /// Delivers one input. Returns false if it was not accepted and must be resent.
    async fn tell(&self, input: Input) -> bool;
}

#[async_trait]
impl News for NegotiationHandle {
    async fn tell(&self, input: Input) -> bool {
        self.feed(input)
            .await
            .inspect_err(|error| tracing::debug!(%error, "failed to send input to the negotiation driver"))
            .is_ok()
    }
}

/// Dependencies and settings of the digest driver.
pub struct DigestParts {
    /// This member.
    pub me: MemberId,
    /// The federation that digests are signed for.
    pub federation: Federation,
    /// Signs digests.
    pub signing_key: Arc<SigningKey>,
    /// Handle to the peer-to-peer mesh.
    pub mesh: MeshHandle,
    /// The current member list.
    pub members: KnownMembers,
    /// Delivers inputs to the negotiator.
    pub news: Arc<dyn News>,
    /// Watch on this region's capacity digest.
    pub own: watch::Receiver<Option<Digest>>,
    /// Validates incoming digests.
    pub gate: Arc<DigestGate>,
    /// Digests that the gate accepted.
    pub received: Received,
    /// Resolves the identifier keys in digests.
    pub identifiers: Arc<dyn IdentifierLookup>,
    /// Changes with each entry that the registry applies.
    pub applied: watch::Receiver<u64>,
    /// Publishing interval and TTL for a small federation; scaled up for larger ones. A peer that is silent for half
    /// the TTL is polled.
    pub pace: DigestPace,
    /// Stops the driver.
    pub stop: CancellationToken,
}

/// Spawns a driver that only gossips capacity digests, like releases before 0.3.0.
pub fn start(parts: DigestParts) -> tokio::task::JoinHandle<()> {
    spawn(parts, None)
}

/// Spawns a driver that exchanges catalogues, and sends capacity digests only to older peers.
pub fn start_with_catalogue(parts: DigestParts, pools: Arc<PoolService>) -> tokio::task::JoinHandle<()> {
    let exchange = Exchange::new(parts.mesh.clone(), pools);
    spawn(parts, Some(exchange))
}

fn spawn(parts: DigestParts, exchange: Option<Exchange>) -> tokio::task::JoinHandle<()> {
    let silence = Duration::from_millis(parts.pace.ttl_ms / 2);
    let driver = Driver {
        schedule: RequestSchedule::new(silence, 2 * ASK_TIMEOUT),
        exchange,
        requests: JoinSet::new(),
        named: BTreeMap::new(),
        sent_members: BTreeMap::new(),
        rtts: BTreeMap::new(),
        published: None,
        sequence: consensus_core::negotiation::JOBS_SEQUENCE,
        parts,
    };
    background::spawn_critical("digests", driver.run())
}

type Response = (MemberId, Result<Bytes, CallError>);

struct Driver {
    parts: DigestParts,
    exchange: Option<Exchange>,
    schedule: RequestSchedule,
    requests: JoinSet<Response>,
    /// Per member, the identifiers that its digest lists, with the text last sent to the negotiator.
    named: BTreeMap<MemberId, BTreeMap<StableKey, Option<Cpi>>>,
    sent_members: BTreeMap<MemberId, (cpi::resource::RegionPlace, bool)>,
    rtts: BTreeMap<MemberId, Option<u32>>,
    published: Option<(Instant, Digest)>,
    sequence: u64,
}

impl Driver {
    async fn run(mut self) {
        let stop = self.parts.stop.clone();
        let mut events = self.parts.mesh.events();
        let mut applied = self.parts.applied.clone();
        let mut members = self.parts.members.changes();
        let mut capabilities = self.parts.mesh.watch_capabilities();
        let mut rtt_poll = background::interval(RTT_EVERY);
        let mut describe = background::interval(DESCRIBE_EVERY);
        let mut publish_at = Instant::now();
        loop {
            let ask_at = self.schedule.next_at().filter(|_| self.requests.len() < ASKED_MAX);
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                // A task that names a region fails permanently if the negotiator does not know that region yet.
                Ok(()) = members.changed() => self.sync_members().await,
                Ok(()) = capabilities.changed() => self.sync_members().await,
                Some(digest) = self.parts.received.digests.recv() => self.learn(digest).await,
                event = events.recv() => {
                    match event {
                        Err(RecvError::Closed) => return,
                        // The peer may have just restarted: it lacks our digest, and our copy of its digest may be
                        // stale.
                        Ok(PeerEvent::Connected(member)) => {
                            self.schedule.connected(member, Instant::now());
                            self.exchange.iter_mut().for_each(|exchange| exchange.reconnected(member));
                        }
                        Ok(PeerEvent::Disconnected(_)) | Err(RecvError::Lagged(_)) => {}
                    }
                    self.sync_members().await;
                }
                Some(Ok((member, response))) = self.requests.join_next() => self.handle_response(member, response),
                () = sleep_until(ask_at) => self.ask(),
                _ = rtt_poll.tick() => self.sync_members().await,
                () = sleep_until(Some(publish_at)) => {
                    let pace = self.parts.pace.among(self.parts.members.load().len());
                    self.schedule.set_silence(Duration::from_millis(pace.ttl_ms / 2));
                    self.publish(pace).await;
                    let pause = if self.published.is_some() { Duration::from_millis(pace.interval_ms) } else { FIRST_RETRY };
                    publish_at = Instant::now() + pause;
                }
                _ = describe.tick() => {
                    if applied.has_changed().unwrap_or(false) {
                        applied.mark_unchanged();
                        let began = Instant::now();
                        self.describe_again().await;
                        // With thousands of identifiers, check less often.
                        describe.reset_after(DESCRIBE_EVERY.max(began.elapsed() * 10));
                    }
                }
                update = next_update(self.exchange.as_mut()) => self.apply(update).await,
            }
        }
    }

    /// Requests digests from the peers that are due, sending ours in the request.
    fn ask(&mut self) {
        let room = ASKED_MAX - self.requests.len();
        for member in self.schedule.take_due(room, Instant::now()) {
            let mesh = self.parts.mesh.clone();
            let own = self.parts.received.own.borrow().clone().unwrap_or_default();
            self.requests.spawn(async move { (member, mesh.call(ENDPOINT.timeout(ASK_TIMEOUT), member, &own).await) });
        }
    }

    fn handle_response(&mut self, member: MemberId, response: Result<Bytes, CallError>) {
        let now = Instant::now();
        match response.map(|payload| self.parts.gate.take(member, &payload)) {
            Ok(Judgement::New | Judgement::Known) => self.schedule.refreshed(member, now),
            Ok(Judgement::NotYet) => self.schedule.failed(member, now),
            Ok(Judgement::Wrong) => {
                tracing::warn!(%member, "received an invalid capacity digest");
                self.schedule.failed(member, now);
            }
            Err(error) => {
                tracing::debug!(%member, %error, "capacity digest request failed");
                self.schedule.failed(member, now);
            }
        }
    }

    async fn deliver(&self, input: Input) -> bool {
        self.parts.news.tell(input).await
    }

    /// Sends changed members and round-trip times to the negotiator.
    pub async fn sync_members(&mut self) {
        let members = self.parts.members.load();
        for (member, known) in members.iter() {
            let now = (known.place.clone(), known.active);
            if self.sent_members.get(member) != Some(&now) {
                let input = Input::Member { member: *member, place: now.0.clone(), active: now.1 };
                if !self.deliver(input).await {
                    return;
                }
                self.sent_members.insert(*member, now);
                if *member == self.parts.me {
                    self.deliver(Input::Rtt { member: *member, rtt_ms: Some(0) }).await;
                }
            }
        }
        let gone: Vec<MemberId> = self.sent_members.keys().filter(|m| !members.contains_key(m)).copied().collect();
        for member in gone {
            if self.deliver(Input::MemberGone(member)).await {
                self.sent_members.remove(&member);
                self.rtts.remove(&member);
                self.named.remove(&member);
                self.exchange.iter_mut().for_each(|exchange| exchange.remove(member));
            }
        }
        let peers = self.parts.mesh.peers();
        let older = peers.iter().filter(|peer| match &mut self.exchange {
            Some(exchange) => members.contains_key(&peer.member) && exchange.check_peer(peer.member),
            None => peer.connected,
        });
        self.schedule.keep(older.map(|peer| peer.member), Instant::now());
        for peer in peers {
            let measured = self.parts.mesh.rtt(peer.member).map_or(1, |rtt| rtt.as_millis().min(60_000) as u32);
            let rtt_ms = peer.connected.then_some(measured);
            let changed = self.sent_members.contains_key(&peer.member) && self.rtts.get(&peer.member) != Some(&rtt_ms);
            if changed && self.deliver(Input::Rtt { member: peer.member, rtt_ms }).await {
                self.rtts.insert(peer.member, rtt_ms);
            }
        }
    }

    /// Sends another region's digest to the negotiator, preceded by the identifiers that it lists.
    async fn learn(&mut self, digest: Digest) {
        let member = digest.member;
        if !self.sent_members.contains_key(&member) {
            self.sync_members().await;
        }
        self.describe(&digest).await;
        if self.deliver(Input::Digest(Arc::new(digest))).await {
            self.schedule.refreshed(member, Instant::now());
        }
    }

    /// Like [`Self::learn`], for a region that has a catalogue.
    async fn apply(&mut self, update: Update) {
        if let Update::Listed(listing) = &update {
            self.describe(&listing.digest).await;
        }
        if let Some(exchange) = &mut self.exchange {
            exchange.deliver(update).await;
        }
    }

    /// Sends the negotiator the identifiers of a digest that it does not have yet.
    async fn describe(&mut self, digest: &Digest) {
        let keys: BTreeSet<StableKey> = digest.pools.iter().flat_map(|pool| &pool.identifiers).copied().collect();
        let named = self.named.entry(digest.member).or_default();
        if !named.keys().eq(&keys) {
            *named = keys.into_iter().map(|key| (key, named.remove(&key).flatten())).collect();
        }
        self.describe_member(digest.member, false).await;
    }

    /// Sends identifiers that changed in the registry: revised ones, and those registered after a digest listed them.
    async fn describe_again(&mut self) {
        let members: Vec<MemberId> = self.named.keys().copied().collect();
        for member in members {
            self.describe_member(member, true).await;
        }
    }

    async fn describe_member(&mut self, member: MemberId, rechecks_known: bool) {
        let Some(named) = self.named.get(&member) else { return };
        let mut found = Vec::new();
        for (key, sent) in named.iter().filter(|(_, sent)| rechecks_known || sent.is_none()) {
            let current = self.parts.identifiers.identifier(*key);
            if let Some(cpi) = current.filter(|cpi| sent.as_ref() != Some(cpi)) {
                found.push((*key, cpi));
            }
        }
        if !found.is_empty() && self.deliver(Input::Identifiers { member, identifiers: found.clone() }).await {
            let named = self.named.entry(member).or_default();
            named.extend(found.into_iter().map(|(key, cpi)| (key, Some(cpi))));
        }
    }

    /// Publishes this region's digest if it has changed or is due for a refresh.
    async fn publish(&mut self, pace: DigestPace) {
        let (has_changed, digest) = {
            let own = self.parts.own.borrow_and_update();
            (own.has_changed(), own.clone())
        };
        let Some(mut digest) = digest else { return };
        if !self.sent_members.contains_key(&self.parts.me) {
            self.sync_members().await;
        }
        self.describe(&digest).await;
        if let Some(exchange) = &mut self.exchange {
            exchange.publish(digest.incarnation, has_changed, pace).await;
        }
        let fresh = Duration::from_millis(pace.refresh_ms());
        if let Some((at, last)) = &self.published {
            let same = last.pools == digest.pools && last.draining == digest.draining;
            if same && at.elapsed() < fresh {
                return;
            }
        }
        self.sequence += 1;
        digest.sequence = self.sequence;
        digest.ttl_ms = pace.ttl_ms;
        let body = digest.to_bytes();
        let sequence = digest.incarnation << 32 | self.sequence;
        let envelope =
            Envelope::seal(StatementKind::Digest, self.parts.federation, &self.parts.signing_key, sequence, body);
        let envelope = Bytes::from(envelope.to_bytes());
        self.parts.received.own.send_replace(Some(envelope.clone()));
        if self.exchange.is_some() {
            // Gossip would also carry it, several times over, to every peer that has the catalogue.
            self.schedule.hasten(Instant::now());
            self.published = Some((Instant::now(), digest));
            self.ask();
            return;
        }
        match self.parts.mesh.publish(Topic::Digests, envelope) {
            Ok(()) => self.published = Some((Instant::now(), digest)),
            Err(error) => tracing::debug!(%error, "failed to publish capacity digest"),
        }
    }
}

async fn next_update(exchange: Option<&mut Exchange>) -> Update {
    match exchange {
        Some(exchange) => exchange.next().await,
        None => std::future::pending().await,
    }
}

pub(super) async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}
