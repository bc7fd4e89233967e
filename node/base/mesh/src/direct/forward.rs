//! Gets a socket to a relayed member: the relay joins a stream from the caller to one that it opens to the member.
//!
//! A circuit carries everything in one ordered stream, so a transfer in it would delay renewals and votes. Here each
//! transfer has legs of its own, each as fast as the relay's own transfers. The TLS inside them is from end to end, so
//! the relay cannot read it.

use super::{Options, Purpose};
use crate::bulk::{self, BulkStream};
use crate::core::Core;
use crate::link::Link;
use crate::transport;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};

/// The relay's buffer for each direction.
const BUFFER_BYTES: usize = 64 << 10;

/// The header of both legs.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Forward {
    to: MemberId,
    is_tunnel: bool,
}

impl Forward {
    pub(super) fn tune(self, leg: &BulkStream) {
        leg.tcp().into_iter().filter(|_| self.is_tunnel).for_each(transport::limit_unacknowledged);
    }
}

/// Opens the first leg, to the relay of the member's control connection.
pub(super) async fn request(core: &Arc<Core>, link: &Link, options: Options) -> io::Result<BulkStream> {
    let relay = link.relay().ok_or_else(|| io::Error::other("it is not relayed"))?;
    let forward = Forward { to: link.member, is_tunnel: options.is_tunnel };
    open_leg(core, relay, Purpose::Forward(forward), options).await
}

/// As the relay, opens the second leg and copies until both directions have ended.
pub(super) async fn relay(core: &Arc<Core>, from: &Link, forward: Forward, first: BulkStream) {
    if !core.relays {
        return;
    }
    forward.tune(&first);

    let options = Options { allows_tcp: true, is_tunnel: forward.is_tunnel };
    let copied = async {
        let second = open_leg(core, forward.to, Purpose::Forwarded(forward), options).await?;
        join(first, second).await
    };
    if let Err(error) = copied.await {
        tracing::debug!(from = %from.member, to = %forward.to, %error, "a forwarded connection broke");
    }
}

/// Copies each direction to its own end. A member that has sent everything may close its leg, and the failure to write
/// to it must not discard what is still on its way to the other.
async fn join(first: BulkStream, second: BulkStream) -> io::Result<()> {
    let (from_first, to_first) = tokio::io::split(first);
    let (from_second, to_second) = tokio::io::split(second);

    let (there, back) = tokio::join!(copy(from_first, to_second), copy(from_second, to_first));
    there.and(back)
}

/// Also ends `to` after a failure. The TLS inside shows its reader that the content is cut off.
async fn copy(mut from: ReadHalf<BulkStream>, mut to: WriteHalf<BulkStream>) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    let copied: io::Result<()> = async {
        loop {
            let count = from.read(&mut buffer).await?;
            if count == 0 {
                return Ok(());
            }
            to.write_all(&buffer[..count]).await?;
            to.flush().await?;
        }
    }
    .await;

    let ended = to.shutdown().await;
    copied.and(ended)
}

async fn open_leg(core: &Arc<Core>, to: MemberId, purpose: Purpose, options: Options) -> io::Result<BulkStream> {
    let link = core.link(to).map_err(io::Error::other)?;
    if link.relay().is_some() {
        return Err(io::Error::other("the relay is not connected directly"));
    }

    let header = purpose.to_header();
    match super::open(core, &link, &header, options).await {
        // A leg is idle for as long as its transfer is, which says nothing of the way.
        Some(leg) => Ok(leg.ignoring_stalls()),
        None => bulk::open(core, to, header).await.map_err(io::Error::other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_response_arrives_whole_after_its_sender_has_closed_its_leg() {
        let (mut caller, first) = BulkStream::local_pair();
        let (second, mut member) = BulkStream::local_pair();
        caller.write_all(b"never read").await.unwrap();
        member.write_all(b"response").await.unwrap();
        drop(member);

        let relay = tokio::spawn(join(first, second));
        let mut response = Vec::new();
        caller.read_to_end(&mut response).await.unwrap();

        assert_eq!(response, b"response");
        assert_eq!(relay.await.unwrap().unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
