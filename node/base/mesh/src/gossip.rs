//! Gossipsub with strict signing, validation before forwarding, per-author rate limits and peer scoring.
//!
//! The swarm task queues messages for one validation task, which returns verdicts as commands. A message that may fail
//! only because the roster lags is ignored, never rejected: rejection would penalise the honest peer that forwarded it.

use crate::core::{Command, Core};
use crate::gate::GOSSIP_PROTOCOL;
use crate::stats::add;
use crate::{GossipTopic, GossipVerdict, Topic, TopicHandler};
use bytes::Bytes;
use consensus_registry::membership::PEERS_MAX;
use cpi::ids::MemberId;
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use libp2p::gossipsub::{
    self, ConfigBuilder, IdentTopic, MessageAcceptance, MessageAuthenticity, MessageId, PeerScoreParams,
    PeerScoreThresholds, TopicHash, TopicScoreParams, ValidationMode, Version,
};
use libp2p::{PeerId, identity};
use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Capacity of the validation queue; further messages are ignored.
pub(super) const VALIDATION_QUEUE_MAX: usize = 1024;
/// Allowance for a message's author, sequence number, signature and topic.
const MESSAGE_OVERHEAD_BYTES: usize = 512;
/// Members that may share one IP address (behind a NAT) without a colocation penalty.
const COLOCATED_MAX: f64 = 64.0;
/// Size of a message id in a control message: a peer id and a sequence number as text, and their framing.
const MESSAGE_ID_BYTES: usize = 52 + 20 + 2;
/// Maximum message ids in one IHAVE or IWANT. A receiver closes the stream on an oversized control message, and after
/// five streams gossipsub disables itself for the connection.
const MESSAGE_IDS_MAX: usize = 200;
const _: () = assert!(MESSAGE_IDS_MAX * MESSAGE_ID_BYTES + MESSAGE_OVERHEAD_BYTES <= 16 << 10);
/// Maximum size of a received RPC, and of its control part. Gossipsub allows 5,000 ids at once. It
/// compares this with its whole read buffer, so it must also exceed the largest message by a wide margin.
pub(super) const RPC_BYTES_MAX: usize = 512 << 10;
const _: () =
    assert!(5_000 * MESSAGE_ID_BYTES < RPC_BYTES_MAX && Topic::Registrations.bytes_max() < RPC_BYTES_MAX * 3 / 4);

/// A message that awaits validation.
pub(super) struct InboundGossip {
    pub id: MessageId,
    pub source: PeerId,
    pub author: Option<PeerId>,
    pub topic: TopicHash,
    pub payload: Vec<u8>,
}

fn ident(topic: Topic) -> IdentTopic {
    IdentTopic::new(topic.name())
}

/// The gossipsub behaviour, without subscriptions.
pub(super) fn behaviour(key: &identity::Keypair) -> Result<gossipsub::Behaviour, String> {
    let mut config = ConfigBuilder::default();
    config
        .protocol_id(GOSSIP_PROTOCOL, Version::V1_1)
        .validation_mode(ValidationMode::Strict)
        .validate_messages()
        // Longer than any honest propagation delay, so that each message is validated once.
        .duplicate_cache_time(Duration::from_secs(120))
        .max_control_messages_sent(MESSAGE_IDS_MAX)
        .max_control_message_size(RPC_BYTES_MAX)
        .max_transmit_size(RPC_BYTES_MAX);
    for topic in Topic::ALL {
        config.max_transmit_size_for_topic(topic.bytes_max() + MESSAGE_OVERHEAD_BYTES, ident(topic).hash());
    }
    // Keep gossipsub's default message id (author and sequence number), because two regions may publish the same
    // content.
    let config = config.build().map_err(|error| error.to_string())?;
    let mut gossip = gossipsub::Behaviour::new(MessageAuthenticity::Signed(key.clone()), config)?;
    let (params, thresholds) = scoring();
    gossip.with_peer_score(params, thresholds)?;
    Ok(gossip)
}

/// Joins a topic. Traffic is sparse and bursty, so the penalties for too few deliveries are disabled.
pub(super) fn subscribe(gossip: &mut gossipsub::Behaviour, name: &str) -> Result<(), String> {
    let params = TopicScoreParams {
        topic_weight: 1.0,
        time_in_mesh_weight: 0.01,
        time_in_mesh_quantum: Duration::from_secs(1),
        time_in_mesh_cap: 300.0,
        first_message_deliveries_weight: 0.1,
        first_message_deliveries_decay: 0.9,
        first_message_deliveries_cap: 50.0,
        mesh_message_deliveries_weight: 0.0,
        mesh_failure_penalty_weight: 0.0,
        // Three invalid messages within a few seconds bring a neighbour under the graylist threshold.
        invalid_message_deliveries_weight: -10.0,
        invalid_message_deliveries_decay: 0.9,
        ..TopicScoreParams::default()
    };
    gossip.set_topic_params(IdentTopic::new(name), params)?;
    gossip.subscribe(&IdentTopic::new(name)).map(drop).map_err(|error| error.to_string())
}

fn scoring() -> (PeerScoreParams, PeerScoreThresholds) {
    let loopback: HashSet<IpAddr> = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()].into();
    let params = PeerScoreParams {
        topic_score_cap: 20.0,
        app_specific_weight: 1.0,
        ip_colocation_factor_threshold: COLOCATED_MAX,
        ip_colocation_factor_whitelist: loopback,
        retain_score: Duration::from_secs(600),
        ..PeerScoreParams::default()
    };
    (params, PeerScoreThresholds::default())
}

pub(super) struct Subscription {
    topic: GossipTopic,
    budget: DefaultKeyedRateLimiter<MemberId>,
    handler: Arc<dyn TopicHandler>,
}

impl Subscription {
    pub fn new(topic: GossipTopic, handler: Arc<dyn TopicHandler>) -> Arc<Self> {
        let (per_second, burst) = topic.author_budget;
        let nonzero = |n| NonZeroU32::new(n).expect("budgets are positive constants");
        let budget = RateLimiter::keyed(Quota::per_second(nonzero(per_second)).allow_burst(nonzero(burst)));
        Arc::new(Self { topic, budget, handler })
    }
}

/// Validates messages in order until the mesh stops.
pub(super) async fn judge(core: Arc<Core>, mut waiting: mpsc::Receiver<InboundGossip>) {
    loop {
        let message = tokio::select! {
            () = core.stop.cancelled() => return,
            message = waiting.recv() => message,
        };
        let Some(message) = message else { return };
        let acceptance = decide(&core, &message);
        let _ = core.commands.send(Command::Verdict { id: message.id, source: message.source, acceptance });
    }
}

fn decide(core: &Core, message: &InboundGossip) -> MessageAcceptance {
    add(&core.stats.gossip_in, 1);
    let subscriptions = core.subscriptions.load();
    let subscription = subscriptions.iter().find(|it| it.topic.name == message.topic.as_str());
    let Some(Subscription { topic, budget, handler }) = subscription.map(Arc::as_ref) else {
        return MessageAcceptance::Reject;
    };
    let Some(author) = message.author.as_ref().and_then(|author| core.roster.load().member_of(author)) else {
        add(&core.stats.gossip_ignored, 1);
        tracing::debug!(source = %message.source, "ignored gossip from an author that is not in the roster");
        return MessageAcceptance::Ignore;
    };
    if message.payload.len() > topic.bytes_max {
        add(&core.stats.gossip_rejected, 1);
        return MessageAcceptance::Reject;
    }
    if budget.check_key(&author).is_err() {
        add(&core.stats.gossip_over_budget, 1);
        tracing::debug!(member = %author, topic = topic.name, "ignored gossip over its author's rate limit");
        return MessageAcceptance::Ignore;
    }
    match handler.on_message(author, Bytes::copy_from_slice(&message.payload)) {
        GossipVerdict::Accept => {
            let is_sent_to_all =
                message.author == Some(message.source) && core.roster.load().members.len() <= PEERS_MAX;
            if !is_sent_to_all || handler.should_forward(author) {
                MessageAcceptance::Accept
            } else {
                MessageAcceptance::Ignore
            }
        }
        GossipVerdict::Ignore => {
            add(&core.stats.gossip_ignored, 1);
            MessageAcceptance::Ignore
        }
        GossipVerdict::Reject => {
            add(&core.stats.gossip_rejected, 1);
            tracing::warn!(member = %author, source = %message.source, topic = topic.name, "gossip rejected");
            MessageAcceptance::Reject
        }
    }
}
