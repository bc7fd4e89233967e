//! Says what is wrong with the paths to a member, and what an operator can do about it.

use super::selector::Measurement;
use crate::addresses;
use crate::core::Core;
use crate::link::Link;
use libp2p::Multiaddr;
use node_api::paths::PathTransport;
use std::collections::BTreeSet;
use std::sync::PoisonError;

/// Below this round trip, the congestion control makes little difference.
const FAR_MS: u128 = 10;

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
        } else if let Some(measured) = paths.abandoned_udp {
            remedies.push(format!("UDP to {region} {}, so TCP is used; no action is needed", fault(&measured)));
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

    match addresses::parse_known(&reachability.reachable_addresses).last() {
        Some(address) => format!(
            "let {region} connect to {}, which other members reach: check its firewall and proxy, and this site's \
             rules for its address",
            addresses::describe(address)
        ),
        None => format!(
            "open or forward TCP and UDP port {} here or {} at {region}; the public address is then found by itself",
            ports(&own_addresses(core)),
            ports(&core.addresses_of(link.member)),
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
