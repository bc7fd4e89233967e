//! Callbacks for inbound traffic. Drivers implement them, so the mesh does not depend on any driver.

use crate::{BulkStream, StreamClass, Topic};
use async_trait::async_trait;
use bytes::Bytes;
use cpi::ids::MemberId;

/// Serves the frames of a class.
#[async_trait]
pub trait FrameHandler: Send + Sync {
    /// Handles a request. Requests from one peer and class start in the order sent. The future is dropped when the
    /// request's deadline passes. An `Err` reaches the caller as [`crate::MeshError::Remote`].
    async fn on_request(&self, from: MemberId, class: StreamClass, frame: Bytes) -> Result<Bytes, String>;

    /// Handles a one-way frame, in the order sent. Must not block, because it runs in the stream's reader.
    fn on_frame(&self, from: MemberId, class: StreamClass, frame: Bytes);
}

/// Serves bulk streams.
#[async_trait]
pub trait BulkHandler: Send + Sync {
    /// Takes over a stream that `from` opened with `header`. The stream closes when it is dropped.
    async fn on_bulk(&self, from: MemberId, header: Bytes, stream: BulkStream);
}

/// What to do with a gossip message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GossipVerdict {
    /// Valid: forward it.
    Accept,
    /// Validity depends on local state that may lag: do not forward it, and penalise nobody.
    Ignore,
    /// Invalid regardless of state: do not forward it, and lower the score of the peer that sent it.
    Reject,
}

/// Validates gossip before it is forwarded.
pub trait GossipHandler: Send + Sync {
    /// Handles a message from the authenticated `author`. Runs on the gossip task, so a slow call delays later
    /// messages.
    fn on_gossip(&self, author: MemberId, topic: Topic, payload: Bytes) -> GossipVerdict;

    /// Whether to forward the message that was just accepted, although its author is meant to be connected to every
    /// member and has sent it to each.
    fn should_forward(&self, _author: MemberId, _topic: Topic) -> bool {
        true
    }
}

/// Validates the messages of one topic before they are forwarded.
pub trait TopicHandler: Send + Sync {
    /// As [`GossipHandler::on_gossip`].
    fn on_message(&self, author: MemberId, payload: Bytes) -> GossipVerdict;

    /// As [`GossipHandler::should_forward`].
    fn should_forward(&self, _author: MemberId) -> bool {
        true
    }
}

/// Passes one of the built-in topics to [`Handlers::gossip`].
pub(super) struct BuiltInTopic(pub Topic, pub Option<std::sync::Arc<dyn GossipHandler>>);

impl TopicHandler for BuiltInTopic {
    fn on_message(&self, author: MemberId, payload: Bytes) -> GossipVerdict {
        self.1.as_ref().map_or(GossipVerdict::Ignore, |handler| handler.on_gossip(author, self.0, payload))
    }

    fn should_forward(&self, author: MemberId) -> bool {
        self.1.as_ref().is_none_or(|handler| handler.should_forward(author, self.0))
    }
}

/// The remote end of a join request.
#[derive(Clone, Debug)]
pub struct JoinPeer {
    /// The ed25519 key that the connection authenticated.
    pub transport_key: [u8; 32],
}

/// Handles requests from nodes that are not yet members.
#[async_trait]
pub trait JoinHandler: Send + Sync {
    /// Handles one join protocol request.
    async fn on_join(&self, peer: JoinPeer, frame: Bytes) -> Result<Bytes, String>;
}

/// The handlers for all inbound traffic.
#[derive(Clone, Default)]
pub struct Handlers {
    /// By class; a class without a handler refuses its frames.
    pub frames: std::collections::BTreeMap<StreamClass, std::sync::Arc<dyn FrameHandler>>,
    /// For bulk streams.
    pub bulk: Option<std::sync::Arc<dyn BulkHandler>>,
    /// For gossip; without it all gossip is ignored.
    pub gossip: Option<std::sync::Arc<dyn GossipHandler>>,
    /// For the join protocol; without it joiners are refused.
    pub join: Option<std::sync::Arc<dyn JoinHandler>>,
    /// For members of the previous release.
    pub retired: crate::Retired,
}

/// A handler that is installed after the mesh starts, because drivers need the mesh's handle first. The gate admits no
/// connection until a roster is set.
pub struct Late<H: ?Sized>(std::sync::OnceLock<std::sync::Arc<H>>);

impl<H: ?Sized> Default for Late<H> {
    fn default() -> Self {
        Self(std::sync::OnceLock::new())
    }
}

impl<H: ?Sized> Late<H> {
    /// Installs the handler. Later calls have no effect.
    pub fn set(&self, handler: std::sync::Arc<H>) {
        let _ = self.0.set(handler);
    }
}

#[async_trait]
impl FrameHandler for Late<dyn FrameHandler> {
    async fn on_request(&self, from: MemberId, class: StreamClass, frame: Bytes) -> Result<Bytes, String> {
        match self.0.get() {
            Some(handler) => handler.on_request(from, class, frame).await,
            None => Err("the node is starting".to_owned()),
        }
    }

    fn on_frame(&self, from: MemberId, class: StreamClass, frame: Bytes) {
        if let Some(handler) = self.0.get() {
            handler.on_frame(from, class, frame);
        }
    }
}

#[async_trait]
impl BulkHandler for Late<dyn BulkHandler> {
    async fn on_bulk(&self, from: MemberId, header: Bytes, stream: BulkStream) {
        if let Some(handler) = self.0.get() {
            handler.on_bulk(from, header, stream).await;
        }
    }
}

impl GossipHandler for Late<dyn GossipHandler> {
    fn on_gossip(&self, author: MemberId, topic: Topic, payload: Bytes) -> GossipVerdict {
        self.0.get().map_or(GossipVerdict::Ignore, |handler| handler.on_gossip(author, topic, payload))
    }

    fn should_forward(&self, author: MemberId, topic: Topic) -> bool {
        self.0.get().is_none_or(|handler| handler.should_forward(author, topic))
    }
}

#[async_trait]
impl JoinHandler for Late<dyn JoinHandler> {
    async fn on_join(&self, peer: JoinPeer, frame: Bytes) -> Result<Bytes, String> {
        match self.0.get() {
            Some(handler) => handler.on_join(peer, frame).await,
            None => Err("the node is starting: ask again".to_owned()),
        }
    }
}
