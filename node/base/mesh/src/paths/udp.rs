//! Measures the UDP path to a QUIC port with a burst of packets that need no connection.
//!
//! libp2p hides quinn's statistics. But a QUIC server responds to a full-sized packet of an unknown version with a
//! Version Negotiation packet that echoes its connection ids (RFC 9000, section 6). That works with every release.

use super::selector::Measurement;
use crate::addresses;
use crate::core::Core;
use crate::link::Link;
use node_api::paths::{PathDirection, PathTransport};
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::Instant;

const PACKETS: u8 = 64;
/// A server ignores smaller ones.
const PACKET_BYTES: usize = 1_200;
/// The packets leave in groups, so that the burst does not overflow the buffer of a good path.
const GROUP: u8 = 8;
const GROUP_INTERVAL: Duration = Duration::from_millis(2);
/// A version that is reserved for forcing a negotiation.
const RESERVED_VERSION: [u8; 4] = [0x1a, 0x2a, 0x3a, 0x4a];
/// A packet without a response after this time is lost.
const TIMEOUT: Duration = Duration::from_millis(1_500);
/// A path is throttled if the burst's last round trips are longer than its shortest by this much.
const QUEUE_MIN: Duration = Duration::from_millis(150);
const ADDRESSES_MAX: usize = 4;

/// The result of a burst that got responses.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Burst {
    pub rtt_ms: f64,
    pub measurement: Measurement,
}

/// Measures the address at which this node has dialled the member over QUIC, or else the best that it announces.
pub(super) async fn measure_member(core: &Core, link: &Link) -> Option<Burst> {
    let control = link.with_paths(|paths| paths.control.clone());
    let dialled = control.filter(|it| it.transport == PathTransport::Quic && it.direction == PathDirection::Outbound);
    let mut known = dialled.map_or_else(|| core.addresses_of(link.member), |control| vec![control.address]);
    known.retain(addresses::is_quic);

    let resolved = core.sockets.resolve(known).await;
    let mut targets: Vec<SocketAddr> = resolved.iter().filter_map(addresses::socket_address).collect();
    // The probes are not authenticated, and another host may respond at a private address.
    if targets.iter().any(|target| !addresses::is_private(target.ip())) {
        targets.retain(|target| !addresses::is_private(target.ip()));
    }
    targets.truncate(ADDRESSES_MAX);

    let bursts = futures::future::join_all(targets.into_iter().map(measure)).await;
    let responding = bursts.into_iter().filter_map(|burst| burst.ok().flatten());
    responding.min_by(|one, other| one.measurement.loss.total_cmp(&other.measurement.loss))
}

async fn measure(target: SocketAddr) -> io::Result<Option<Burst>> {
    let local: SocketAddr =
        if target.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(local).await?;
    socket.connect(target).await?;

    let nonce: [u8; 7] = rand::random();
    let mut sent_at = Vec::new();
    let mut received_at = vec![None; usize::from(PACKETS)];

    while received_at.contains(&None) {
        let first = sent_at.len() as u8;
        for number in first..PACKETS.min(first + GROUP) {
            socket.send(&request(nonce, number)).await?;
            sent_at.push(Instant::now());
        }

        let is_last = sent_at.len() == usize::from(PACKETS);
        let until = Instant::now() + if is_last { TIMEOUT } else { GROUP_INTERVAL };
        let mut packet = [0; 256];
        while received_at.contains(&None)
            && let Ok(length) = tokio::time::timeout_at(until, socket.recv(&mut packet)).await
        {
            if let Some(number) = response(nonce, &packet[..length?]).filter(|number| *number < sent_at.len()) {
                received_at[number].get_or_insert_with(Instant::now);
            }
        }
        if is_last {
            break;
        }
    }

    Ok(summarise(&sent_at, &received_at))
}

/// A long header: flags, version, and both connection ids with their lengths. The rest is padding.
fn request(nonce: [u8; 7], number: u8) -> Vec<u8> {
    let id = [[8].as_slice(), &nonce, &[number]].concat();
    let mut packet = [[0xc0].as_slice(), &RESERVED_VERSION, &id, &id].concat();
    packet.resize(PACKET_BYTES, 0);
    packet
}

/// The number of the request that `packet` responds to.
pub(super) fn response(nonce: [u8; 7], packet: &[u8]) -> Option<usize> {
    let id = packet.get(1..)?.strip_prefix(&[0, 0, 0, 0, 8])?;
    id.strip_prefix(&nonce)?.first().copied().map(usize::from)
}

fn summarise(sent_at: &[Instant], received_at: &[Option<Instant>]) -> Option<Burst> {
    let pairs = sent_at.iter().zip(received_at).filter_map(|(sent, received)| Some((*sent, (*received)?)));
    let (round_trips, arrivals): (Vec<Duration>, Vec<Instant>) =
        pairs.map(|(sent, received)| (received - sent, received)).unzip();

    let shortest = *round_trips.iter().min()?;
    let last_quarter = &round_trips[round_trips.len() * 3 / 4..];
    let is_throttled = last_quarter.iter().all(|rtt| *rtt >= shortest + QUEUE_MIN);

    let spread = *arrivals.iter().max()? - *arrivals.iter().min()?;
    let rate = (arrivals.len() * PACKET_BYTES) as f64 / spread.max(GROUP_INTERVAL).as_secs_f64();

    let loss = 1.0 - arrivals.len() as f64 / sent_at.len() as f64;
    let measurement = Measurement { loss, bytes_per_second: Some(rate as u64), is_throttled };
    Some(Burst { rtt_ms: shortest.as_secs_f64() * 1e3, measurement })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn burst(arrival_ms: impl Fn(u64) -> Option<u64>) -> Option<Measurement> {
        let start = Instant::now();
        let sent_at = vec![start; usize::from(PACKETS)];
        let arrivals = (0..PACKETS.into()).map(|number| arrival_ms(number).map(|ms| start + Duration::from_millis(ms)));
        summarise(&sent_at, &arrivals.collect::<Vec<_>>()).map(|burst| burst.measurement)
    }

    #[test]
    fn loss_and_throttling_are_told_from_distance() {
        assert!(!burst(|_| Some(600)).unwrap().is_bad());
        assert_eq!(burst(|number| (number % 4 != 0).then_some(100)).unwrap().loss, 0.25);
        assert_eq!(burst(|_| None), None);

        let shaped = burst(|number| Some(100 + number * 10)).unwrap();
        assert!(shaped.is_throttled && shaped.loss == 0.0);
        assert!((115_000..130_000).contains(&shaped.bytes_per_second.unwrap()), "{shaped:?}");
    }

    #[test]
    fn foreign_and_truncated_packets_are_ignored() {
        let nonce = [7; 7];
        let packet = [&[0xc5, 0, 0, 0, 0, 8][..], &nonce, &[42]].concat();
        assert_eq!(response(nonce, &packet), Some(42));
        assert_eq!(response([8; 7], &packet), None);
        assert!((0..packet.len()).all(|length| response(nonce, &packet[..length]).is_none()));
    }
}
