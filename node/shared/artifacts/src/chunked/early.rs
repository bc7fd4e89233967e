//! The first stream of a transfer, which opens while the list travels. That saves the round trips of its handshake.

use crate::fetch::{ByteStream, STALL, StreamOpener};
use crate::protocol::{Answer, Chunked};
use cpi::ids::MemberId;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// An older stream is not used, because the sender has counted its idle time as that of the transfer.
const AGE_MAX: Duration = Duration::from_secs(5);

/// A stream for ranges, and the sender's first response on it.
pub(super) struct OpenedStream {
    pub stream: Box<dyn ByteStream>,
    pub is_direct: bool,
    pub answer: Answer,
    /// How long it took to open.
    pub took: Duration,
}

/// A stream that is being opened in the background. Dropping this closes it.
pub(super) struct EarlyStream {
    begun: Instant,
    opening: JoinSet<Option<OpenedStream>>,
}

impl EarlyStream {
    pub fn open(opener: Arc<dyn StreamOpener>, member: MemberId, request: Chunked, allows_tcp: bool) -> Self {
        let begun = Instant::now();
        let mut opening = JoinSet::new();
        opening.spawn(async move {
            let mut stream = opener.open_direct(member, request.to_header(), allows_tcp).await?;
            let answer = timeout(STALL, Answer::read(&mut stream)).await.ok()?.ok()?;

            // The artifact may be there by the time that the list is requested.
            let is_here = matches!(answer, Answer::Here { .. });
            is_here.then(|| OpenedStream { stream, is_direct: true, answer, took: begun.elapsed() })
        });

        Self { begun, opening }
    }

    /// Waits for the stream. `None` if it could not be opened, or is too old.
    pub async fn take(mut self) -> Option<OpenedStream> {
        if self.begun.elapsed() > AGE_MAX {
            return None;
        }
        self.opening.join_next().await?.ok()?
    }
}
