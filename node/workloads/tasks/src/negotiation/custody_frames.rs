//! Outgoing custody messages, batched per peer and tick. A message that depends on a write waits until that write is
//! durable.

use super::PeerSender;
use super::replicas::Replicas;
use consensus_core::custody::{Message, seal_frames};
use consensus_core::negotiation::PersistId;
use cpi::ids::MemberId;
use node_mesh::StreamClass;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

/// Unsent messages to custodians.
#[derive(Default)]
pub struct CustodyFrames {
    ready: BTreeMap<MemberId, Vec<Message>>,
    held: VecDeque<(PersistId, MemberId, Message)>,
}

impl CustodyFrames {
    /// Queues a message. If `after` is set, the message waits until that write is durable.
    pub fn push(&mut self, to: MemberId, message: Message, after: Option<PersistId>) {
        match after {
            Some(after) => self.held.push_back((after, to, message)),
            None => self.ready.entry(to).or_default().push(message),
        }
    }

    /// Releases the messages that were waiting for writes up to and including `up_to`.
    pub fn on_disk(&mut self, up_to: PersistId) {
        while self.held.front().is_some_and(|(after, ..)| *after <= up_to) {
            let Some((_, to, message)) = self.held.pop_front() else { return };
            self.ready.entry(to).or_default().push(message);
        }
    }

    /// Passes the ready writes to `replicas`, and takes back those that are due.
    pub(super) fn batch_writes(&mut self, now: Instant, replicas: &mut Replicas) {
        self.ready.retain(|to, messages| {
            *messages = std::mem::take(messages).into_iter().filter_map(|it| replicas.push(now, *to, it)).collect();
            !messages.is_empty()
        });
        for (to, writes) in replicas.take_due(now) {
            self.ready.entry(to).or_default().extend(writes);
        }
    }

    /// Sends all ready messages. A frame that cannot be queued is dropped; the protocol's timers resend its messages.
    pub fn flush(&mut self, peers: &dyn PeerSender) {
        for (to, messages) in std::mem::take(&mut self.ready) {
            let mut frames = seal_frames(&messages).into_iter();
            if let Err(error) = frames.try_for_each(|frame| peers.send_frame(to, StreamClass::Custody, frame.into())) {
                tracing::debug!(member = %to, %error, "failed to send custody frame");
            }
        }
    }
}
