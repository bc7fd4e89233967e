//! Says what is wrong with the paths to a member, and what an operator can do about it.

use super::selector::Measurement;
use crate::addresses;
use crate::core::Core;
use crate::link::Link;
use libp2p::Multiaddr;
use node_api::paths::{PathTestView, PathTransport};
use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::Duration;

/// Below this round trip, the congestion control makes little difference.
const FAR_MS: u128 = 10;
/// How long the move from QUIC to TCP is reported, unless a test finds UDP well again.
const MOVE_SHOWN: Duration = Duration::from_secs(3600);

/// The remedies that follow from what the link knows, the most important first.
pub(super) fn of(core: &Core, link: &Link) -> Vec<String> {
    let region = core.region_name(link.member);
    let is_connected = *link.connected.borrow();
    let control = link.with_paths(|paths| paths.control.clone()).filter(|_| is_connected);

    let Some(control) = control else {
        let failure = link.with_paths(|paths| paths.dial_failure.clone());
        let cause = failure.map(|failure| format!(" ({failure})")).unwrap_or_default();
        return vec![format!("no path to {region} works{cause}. If its node runs, {}", open_a_port(core, link))];
    };
    if addresses::is_loopback(&control.address) {
        return Vec::new();
    }

    let mut remedies = Vec::new();
    if control.is_relayed() {
        let relay = control.relay.map_or_else(|| "another member".to_owned(), |relay| core.region_name(relay));
        remedies.push(format!("neither side can dial the other, so {relay} relays; {}", open_a_port(core, link)));
    }

    link.with_paths(|paths| {
        if paths.lacks_way() && control.is_relayed() {
            remedies.push("transfers share the relayed connection with leases; upgrade the relay's node".to_owned());
        } else if paths.lacks_way() {
            remedies.push(format!(
                "TCP passes in neither direction, so transfers are slow on a long link; open TCP port {} here or {} at \
                 {region}",
                ports(&own_addresses(core)),
                ports(&core.addresses_of(link.member)),
            ));
        }

        if let Some(measured) = paths.measured.filter(Measurement::is_bad) {
            let transport = if control.transport == PathTransport::Quic { "UDP" } else { "TCP" };
            remedies.push(format!("{transport} to {region} {}; ask the carrier", fault(&measured)));
        } else if let Some((measured, _)) = paths.abandoned_udp.filter(|(_, at)| at.elapsed() < MOVE_SHOWN) {
            remedies.push(format!("UDP to {region} {}, so TCP is used instead; ask the carrier", fault(&measured)));
        }
    });

    let is_far = link.with_state(|state| state.round_trips.minimum()).is_some_and(|rtt| rtt.as_millis() >= FAR_MS);
    let actual = link.with_paths(|paths| paths.congestion_control.clone());
    if let (Some(wanted), Some(actual)) = (core.sockets.congestion_control.get(), actual)
        && is_far
        && *wanted != actual
    {
        remedies.push(format!(
            "the kernel refuses {wanted}, so this node sends with {actual}, which loss slows down far more; run \
             `modprobe tcp_{wanted}`, and add {wanted} to the sysctl net.ipv4.tcp_allowed_congestion_control"
        ));
    }
    remedies
}

/// What the other member could change, according to a test.
pub(super) fn for_member(region: &str, paths: &[PathTestView]) -> Option<String> {
    let bulk = paths.iter().find(|path| path.carries_bulk)?;
    let is_far = bulk.rtt_ms.is_some_and(|rtt_ms| rtt_ms >= FAR_MS as f64);
    let theirs = bulk.peer_congestion_control.as_ref().filter(|name| !name.starts_with("bbr"))?;
    (is_far && bulk.path.transport != PathTransport::Quic)
        .then(|| format!("{region} sends with {theirs}, which loss slows down far more than bbr; ask it to enable bbr"))
}

fn fault(measured: &Measurement) -> String {
    match measured.bytes_per_second {
        Some(rate) if measured.is_throttled => format!("is held to about {:.1} Mbit/s", rate as f64 * 8.0 / 1e6),
        _ => format!("loses {:.0} % of its round trips", measured.loss * 100.0),
    }
}

/// The advice for two members without a direct path. It does not ask for a port that is known to be open.
fn open_a_port(core: &Core, link: &Link) -> String {
    let region = core.region_name(link.member);
    let reachability = core.reachability.view.borrow().clone();

    let theirs = core.addresses_of(link.member);
    let is_public = |address: &&Multiaddr| {
        !addresses::is_quic(address)
            && addresses::socket_address(address).is_none_or(|it| !addresses::is_private(it.ip()))
    };
    let public = theirs.iter().find(is_public).and_then(addresses::target);

    match (addresses::parse_known(&reachability.reachable_addresses).last(), public) {
        (Some(address), _) => format!(
            "let {region} connect to {}, which other members reach: check its firewall and proxy, and this site's \
             rules for its address",
            addresses::describe(address)
        ),
        (None, Some(target)) if core.sockets.dialler.proxy_for(&target).is_some() => {
            format!("let the proxy connect to {target}, or ask {region} to accept connections on port 443")
        }
        (None, Some(target)) => format!(
            "check that this site may connect to {target} and that {region} accepts that, or open or forward TCP and \
             UDP port {} here",
            ports(&own_addresses(core)),
        ),
        (None, None) => format!(
            "open or forward TCP and UDP port {} here or {} at {region}; the public address is then found by itself",
            ports(&own_addresses(core)),
            ports(&theirs),
        ),
    }
}

fn own_addresses(core: &Core) -> Vec<Multiaddr> {
    let announced = core.announced_by(core.me);
    if announced.is_empty() { core.listening.lock().unwrap_or_else(PoisonError::into_inner).clone() } else { announced }
}

fn ports(addresses: &[Multiaddr]) -> String {
    let ports: BTreeSet<u16> = addresses.iter().filter_map(addresses::port).collect();
    let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
    if ports.is_empty() { "of the mesh".to_owned() } else { ports.join(", ") }
}
