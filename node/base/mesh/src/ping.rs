//! Measures round trips with libp2p's ping protocol, and closes a connection that delivers nothing.
//!
//! libp2p's own behaviour pings at a fixed interval, and each ping wakes every protocol of the connection at both ends.
//! Among 30 members that is half of an idle node's work. Here a ping wakes only its stream's task, and the interval
//! grows while the round trip is steady.
//!
//! A ping may wait behind other data, so a late one only makes the paths' monitor look. Any received byte counts as life.

use crate::core::{Command, Core};
use crate::link::Link;
use futures::StreamExt as _;
use futures::io::{AsyncReadExt as _, AsyncWriteExt as _};
use libp2p::ping::PROTOCOL_NAME;
use libp2p::{PeerId, Stream};
use libp2p_stream::{Control, IncomingStreams, OpenStreamError};
use node_api::paths::PathTransport;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The protocol's message: random bytes, which the peer echoes.
type Payload = [u8; 32];

/// With steady round trips, a node sends about this many pings per configured interval, however many peers it has.
const PINGS_PER_INTERVAL: u32 = 4;
/// The interval grows no further, unless the configured one is longer.
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The connection is closed if a ping is outstanding and no byte arrives for this many halves of the timeout.
const SILENT_HALVES_MAX: u32 = 4;
/// The delay before a stream that the peer dropped is opened again.
const REOPEN_DELAY: Duration = Duration::from_millis(200);

/// Sends the pings of all links.
pub(super) struct Pinger {
    /// Not the lanes' control, which opens one stream at a time and would delay the first measurement.
    pub control: Control,
    /// The shortest interval.
    pub interval: Duration,
    pub timeout: Duration,
}

impl Pinger {
    /// Doubles `interval`, up to the limit for a node with `peers`.
    fn longer(&self, interval: Duration, peers: usize) -> Duration {
        let shared = self.interval.saturating_mul(u32::try_from(peers).unwrap_or(u32::MAX)) / PINGS_PER_INTERVAL;
        (interval * 2).min(shared).min(INTERVAL_MAX).max(self.interval)
    }

    /// Sends one ping on `stream`, which it opens if needed and keeps only if the peer responds.
    async fn ping(&self, peer: PeerId, stream: &mut Option<Stream>) -> io::Result<Duration> {
        let mut open = match stream.take() {
            Some(open) => open,
            None => self.control.clone().open_stream(peer, PROTOCOL_NAME).await.map_err(|error| match error {
                OpenStreamError::Io(error) => error,
                _ => io::ErrorKind::Unsupported.into(),
            })?,
        };
        let (sent, mut received, begin): (Payload, Payload, _) = (rand::random(), Payload::default(), Instant::now());
        let exchange = async {
            open.write_all(&sent).await?;
            open.flush().await?;
            open.read_exact(&mut received).await
        };
        tokio::time::timeout(self.timeout, exchange).await??;
        if received != sent {
            return Err(io::ErrorKind::InvalidData.into());
        }
        *stream = Some(open);
        Ok(begin.elapsed())
    }
}

/// Pings the member on each of its connections, until the link is cancelled.
pub(super) async fn measure(core: Arc<Core>, link: Arc<Link>) {
    let mut connected = link.connected.subscribe();
    let connections = async {
        while connected.wait_for(|connected| *connected).await.is_ok() {
            tokio::select! {
                biased;
                _ = connected.changed() => continue,
                () = ping_while_responsive(&core, &link) => {}
            }
            let _ = core.commands.send(Command::Unresponsive(link.peer));
            let _ = connected.changed().await;
        }
    };
    link.cancel.run_until_cancelled(connections).await;
}

async fn ping_while_responsive(core: &Core, link: &Link) {
    let pinger = &core.pinger;
    let mut stream = None;
    let mut interval = pinger.interval;
    let mut reopen_delay = REOPEN_DELAY;

    loop {
        let outcome = tokio::select! {
            biased;
            outcome = ping_until_answered(pinger, link, &mut stream) => outcome,
            () = silence(link, pinger.timeout) => return,
        };

        match outcome {
            Ok(rtt) => {
                let (is_steady, is_late) = link.with_state(|state| {
                    let verdict = (state.round_trips.is_expected(rtt), state.round_trips.is_late(rtt));
                    state.round_trips.record(rtt);
                    state.last_seen = Some(Instant::now());
                    verdict
                });
                if is_late {
                    link.late_ping.notify_one();
                }
                let _ = core.commands.send(Command::Rescore(link.peer));

                // QUIC detects a dead peer by itself. Over TCP only pings do.
                let transport = link.with_paths(|paths| paths.control.as_ref().map(|path| path.transport));
                let may_slow_down = is_steady && transport == Some(PathTransport::Quic);
                interval =
                    if may_slow_down { pinger.longer(interval, core.links.load().len()) } else { pinger.interval };
                reopen_delay = REOPEN_DELAY;
                sleep(interval).await;
            }
            Err(error) => {
                tracing::debug!(member = %link.member, %error, "ping failed");
                interval = pinger.interval;
                sleep(reopen_delay).await;
                reopen_delay = (reopen_delay * 2).min(INTERVAL_MAX);
            }
        }
    }
}

/// Repeats a ping that times out.
async fn ping_until_answered(pinger: &Pinger, link: &Link, stream: &mut Option<Stream>) -> io::Result<Duration> {
    loop {
        match pinger.ping(link.peer, stream).await {
            Err(error) if error.kind() == io::ErrorKind::TimedOut => link.late_ping.notify_one(),
            outcome => return outcome,
        }
    }
}

/// Completes once the connection has delivered nothing for twice `timeout`. It counts steps and not elapsed time, so a
/// pause of this process is not taken for silence.
async fn silence(link: &Link, timeout: Duration) {
    let mut silent_halves = 0;
    while silent_halves < SILENT_HALVES_MAX {
        let before = link.received_bytes.load(Ordering::Relaxed);
        sleep(timeout / 2).await;

        if link.received_bytes.load(Ordering::Relaxed) == before {
            silent_halves += 1;
        } else {
            silent_halves = 0;
            link.with_state(|state| state.last_seen = Some(Instant::now()));
        }
    }
}

/// Echoes the members' pings until the mesh stops. Each member has one stream: a new one replaces it.
pub(super) async fn serve(core: Arc<Core>, mut incoming: IncomingStreams) {
    while let Some(Some((peer, stream))) = core.stop.run_until_cancelled(incoming.next()).await {
        if let Some(link) = core.link_of_peer(&peer) {
            core.tasks.spawn(link.replace_pings().run_until_cancelled_owned(echo(stream)));
        }
    }
}

async fn echo(mut stream: Stream) -> io::Result<()> {
    let mut payload = Payload::default();
    loop {
        stream.read_exact(&mut payload).await?;
        stream.write_all(&payload).await?;
        stream.flush().await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_grows_only_in_a_large_federation() {
        let intervals_s = |configured_s, peers| {
            let (control, interval) =
                (libp2p_stream::Behaviour::new().new_control(), Duration::from_secs(configured_s));
            let pinger = Pinger { control, interval, timeout: interval };
            let all = std::iter::successors(Some(interval), |last| Some(pinger.longer(*last, peers)));
            all.take(6).map(|interval| interval.as_secs()).collect::<Vec<_>>()
        };
        assert_eq!(intervals_s(2, 4), [2; 6]);
        assert_eq!(intervals_s(2, 28), [2, 4, 8, 14, 14, 14]);
        assert_eq!(intervals_s(2, 500), [2, 4, 8, 16, 30, 30]);
        assert_eq!(intervals_s(60, 500), [60; 6]);
    }
}
