//! The digest driver: one task that publishes this region's catalogue and feeds members, round-trip times, peers'
//! catalogues and identifiers to the negotiator.

use super::exchange::Exchange;
use crate::pools::PoolService;
use async_trait::async_trait;
use consensus_core::catalogue::Update;
use consensus_core::negotiation::{Digest, DigestPace, Input};
use cpi::identifier::Cpi;
use cpi::ids::{MemberId, StableKey};
use node_membership::known::KnownMembers;
use node_mesh::{MeshHandle, PeerEvent};
use node_tasks::negotiation::NegotiationHandle;
use node_telemetry::background;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Interval for polling round-trip times, and for resending what the negotiator did not accept.
const RTT_EVERY: Duration = Duration::from_secs(2);
/// Interval for rechecking the identifiers listed in digests, if the registry has changed.
const DESCRIBE_EVERY: Duration = Duration::from_secs(1);
/// Interval for checking whether this region's first digest exists.
const FIRST_RETRY: Duration = Duration::from_millis(100);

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
    /// Handle to the peer-to-peer mesh.
    pub mesh: MeshHandle,
    /// The current member list.
    pub members: KnownMembers,
    /// Delivers inputs to the negotiator.
    pub news: Arc<dyn News>,
    /// Watch on this region's capacity digest.
    pub own: watch::Receiver<Option<Digest>>,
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

/// Spawns the driver.
pub fn start(parts: DigestParts, pools: Arc<PoolService>) -> tokio::task::JoinHandle<()> {
    let driver = Driver {
        exchange: Exchange::new(parts.mesh.clone(), pools),
        named: BTreeMap::new(),
        sent_members: BTreeMap::new(),
        rtts: BTreeMap::new(),
        has_published: false,
        parts,
    };
    background::spawn_critical("digests", driver.run())
}

struct Driver {
    parts: DigestParts,
    exchange: Exchange,
    /// Per member, the identifiers that its digest lists, with the text last sent to the negotiator.
    named: BTreeMap<MemberId, BTreeMap<StableKey, Option<Cpi>>>,
    sent_members: BTreeMap<MemberId, (cpi::resource::RegionPlace, bool)>,
    rtts: BTreeMap<MemberId, Option<u32>>,
    has_published: bool,
}

impl Driver {
    async fn run(mut self) {
        let stop = self.parts.stop.clone();
        let mut events = self.parts.mesh.events();
        let mut applied = self.parts.applied.clone();
        let mut members = self.parts.members.changes();
        let mut greeted = self.parts.mesh.watch_greeted();
        let mut rtt_poll = background::interval(RTT_EVERY);
        let mut describe = background::interval(DESCRIBE_EVERY);
        let mut publish_at = Instant::now();
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                // A task that names a region fails permanently if the negotiator does not know that region yet.
                Ok(()) = members.changed() => self.sync_members().await,
                Ok(()) = greeted.changed() => self.sync_members().await,
                event = events.recv() => {
                    match event {
                        Err(RecvError::Closed) => return,
                        // The peer may have just restarted: our copy of its catalogue may be stale.
                        Ok(PeerEvent::Connected(member)) => self.exchange.reconnected(member),
                        Ok(PeerEvent::Disconnected(_)) | Err(RecvError::Lagged(_)) => {}
                    }
                    self.sync_members().await;
                }
                _ = rtt_poll.tick() => self.sync_members().await,
                () = sleep_until(Some(publish_at)) => {
                    let pace = self.parts.pace.among(self.parts.members.load().len());
                    self.publish(pace).await;
                    let pause = if self.has_published { Duration::from_millis(pace.interval_ms) } else { FIRST_RETRY };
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
                update = self.exchange.next() => self.apply(update).await,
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
                self.exchange.remove(member);
            }
        }
        for peer in self.parts.mesh.peers() {
            if members.contains_key(&peer.member) {
                self.exchange.check_peer(peer.member);
            }

            let measured = self.parts.mesh.rtt(peer.member).map_or(1, |rtt| rtt.as_millis().min(60_000) as u32);
            let rtt_ms = peer.connected.then_some(measured);
            let changed = self.sent_members.contains_key(&peer.member) && self.rtts.get(&peer.member) != Some(&rtt_ms);
            if changed && self.deliver(Input::Rtt { member: peer.member, rtt_ms }).await {
                self.rtts.insert(peer.member, rtt_ms);
            }
        }
    }

    /// Sends another region's listing to the negotiator, preceded by its identifiers.
    async fn apply(&mut self, update: Update) {
        if let Update::Listed(listing) = &update {
            self.describe(&listing.digest).await;
        }
        self.exchange.deliver(update).await;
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

    /// Publishes this region's catalogue if it has changed or is due for a refresh.
    async fn publish(&mut self, pace: DigestPace) {
        let (has_changed, digest) = {
            let own = self.parts.own.borrow_and_update();
            (own.has_changed(), own.clone())
        };
        let Some(digest) = digest else { return };
        if !self.sent_members.contains_key(&self.parts.me) {
            self.sync_members().await;
        }
        self.describe(&digest).await;
        self.exchange.publish(digest.incarnation, has_changed, pace).await;
        self.has_published = true;
    }
}

pub(super) async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}
