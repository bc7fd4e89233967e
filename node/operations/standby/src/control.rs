//! Heartbeats and requests between the two nodes. Each node dials the other, and each message is acknowledged, so that a
//! dead connection is replaced within seconds. Messages may be lost.

use crate::addresses::NodeInfo;
use crate::driver::Driver;
use crate::link::{Link, Purpose, Secret};
use adapter_contract::sync::lock;
use consensus_registry::pair::Heartbeat;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Message {
    Heartbeat {
        heartbeat: Heartbeat,
        node: NodeInfo,
    },
    /// The standby asks for a planned switch.
    Switch {
        force: bool,
    },
    /// The active node has removed the standby.
    Removed,
}

/// The response to any message: why it was refused, if it was.
pub(crate) type Refusal = Option<String>;

enum Item {
    Message(Message),
    /// Dropped once the messages before it have been tried.
    Flush(SyncSender<()>),
}

pub(crate) struct Outbox {
    sender: SyncSender<Item>,
    receiver: Mutex<Receiver<Item>>,
}

impl Outbox {
    pub fn new() -> Self {
        let (sender, receiver) = sync_channel(64);
        Self { sender, receiver: Mutex::new(receiver) }
    }

    pub fn send(&self, message: Message) {
        let _ = self.sender.try_send(Item::Message(message));
    }

    /// Blocks until the queued messages have been tried, for at most a second.
    pub fn flush(&self) {
        let (done, waiting) = sync_channel(1);
        let _ = self.sender.try_send(Item::Flush(done));
        let _ = waiting.recv_timeout(Duration::from_secs(1));
    }

    /// Sends the queued messages, on this thread and for good.
    pub fn run(&self, driver: &Driver) -> io::Result<()> {
        let (receiver, mut connection) = (lock(&self.receiver), None);
        while let Ok(first) = receiver.recv() {
            // A heartbeat has the sender's whole state, so only the newest matters.
            let (mut newest, mut flushes) = (None, Vec::new());
            for item in std::iter::once(first).chain(receiver.try_iter()) {
                match item {
                    Item::Message(message) => newest = Some(message),
                    Item::Flush(done) => flushes.push(done),
                }
            }
            if let Some((message, peer)) = newest.zip(driver.peer()) {
                let open = connection.take().filter(|(to, _): &((String, Secret), Link)| *to == peer);
                let deliver = |mut link: Link| link.call::<Refusal>(&message).map(|_| link);
                let delivered = match open.map(|(_, link)| deliver(link)) {
                    Some(Ok(link)) => Ok(link),
                    _ => Link::dial(&peer.0, Purpose::Control, &peer.1).and_then(deliver).inspect(|_| {
                        *lock(&driver.last_error) = None;
                    }),
                };
                match delivered {
                    Ok(link) => connection = Some((peer, link)),
                    Err(error) => driver.note_error(format!("failed to reach the other node at {}: {error}", peer.0)),
                }
            }
            drop(flushes);
        }
        Ok(())
    }
}

/// Sends one message on a connection of its own. Blocking.
pub(crate) fn call((address, secret): &(String, Secret), message: &Message) -> io::Result<Refusal> {
    let mut link = Link::dial(address, Purpose::Control, secret)?;
    link.set_timeout(Duration::from_secs(10))?;
    link.call(message)
}
