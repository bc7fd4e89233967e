//! The driver of one link's [`Selector`] and [`pacing`]. It also ends the direct connections of a member that stays away.

use super::selector::{Action, Measurement, Selector, Transport};
use super::trial::{self, Candidate, Trial};
use super::{Way, pacing, udp};
use crate::addresses;
use crate::core::{Command, Core};
use crate::link::Link;
use node_api::paths::{PathDirection, PathTransport};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Keepalive probes end a direct connection after the same time, but they reach only as far as a proxy or a relay.
const OUTAGE_MAX: Duration = Duration::from_secs(20);
/// Enough segments to tell a loss of 5 % from one of 1 %, and enough round trips to outrun a throttled path.
const SHORT_TRIAL: Trial = Trial { bytes_max: 1 << 20, duration_ms: 1_000 };

/// Runs until the link is cancelled.
pub(crate) async fn run(core: Arc<Core>, link: Arc<Link>) {
    let mut connected = link.connected.subscribe();
    let mut selector = Selector::new(Instant::now());

    let connections = async {
        loop {
            let is_connected = *connected.borrow_and_update();
            selector.connected(Instant::now(), movable_transport(&link).filter(|_| is_connected));

            let watch = async {
                if !is_connected {
                    tokio::time::sleep(OUTAGE_MAX).await;
                    link.with_paths(super::Paths::end_route);
                }
                select(&core, &link, &mut selector).await;
            };
            tokio::select! {
                biased;
                _ = connected.changed() => {}
                () = watch => {}
            }
        }
    };
    link.cancel.run_until_cancelled(futures::future::join(connections, pacing::run(&link))).await;
}

/// The side that dialled knows an address that works, and if only that side decides, the two cannot disagree.
fn movable_transport(link: &Link) -> Option<Transport> {
    let control = link.with_paths(|paths| paths.control.clone())?;
    if control.direction == PathDirection::Inbound || addresses::is_loopback(&control.address) {
        return None;
    }
    match control.transport {
        PathTransport::Quic => Some(Transport::Quic),
        PathTransport::Tcp | PathTransport::Proxy => Some(Transport::Tcp),
        PathTransport::Relay => None,
    }
}

/// Performs the selector's actions, for as long as the connection lasts.
async fn select(core: &Arc<Core>, link: &Link, selector: &mut Selector) {
    loop {
        match selector.poll_action(Instant::now()) {
            Some(Action::Measure(transport)) => {
                let measurement = match transport {
                    Transport::Quic => udp::measure_member(core, link).await.map(|burst| burst.measurement),
                    Transport::Tcp => measure_tcp(core, link).await,
                };
                tracing::debug!(member = %link.member, ?transport, ?measurement, "measured a path");

                if movable_transport(link) == Some(transport) {
                    link.with_paths(|paths| paths.measured = measurement);
                }
                selector.measured(Instant::now(), measurement);
            }
            Some(Action::Switch(to, measured)) => {
                let Measurement { loss, is_throttled, .. } = measured;
                tracing::info!(member = %link.member, ?to, loss, is_throttled, "leaving a bad path");

                let to_quic = to == Transport::Quic;
                link.with_paths(|paths| paths.abandoned_udp = (!to_quic).then_some((measured, Instant::now())));
                let _ = core.commands.send(Command::Switch { peer: link.peer, to_quic });
            }
            None => tokio::select! {
                () = link.late_ping.notified() => selector.suspect(Instant::now()),
                () = crate::swarm::sleep_until(selector.poll_timeout()) => {}
            },
        }
    }
}

async fn measure_tcp(core: &Arc<Core>, link: &Link) -> Option<Measurement> {
    let candidate = Candidate::Direct(Way::Dial);
    let sent = trial::send(core, link, candidate, SHORT_TRIAL);
    let received = trial::request(core, link, candidate, SHORT_TRIAL);
    let (sent, received) = tokio::try_join!(sent, received).ok()?;

    Some(Measurement {
        loss: trial::round_trip_loss(&sent, &received).unwrap_or_default(),
        bytes_per_second: Some(sent.bytes_per_second.min(received.bytes_per_second)),
        is_throttled: false,
    })
}
