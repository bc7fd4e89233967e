//! Finds out how other members can dial this node, as Tailscale's `netcheck` and libp2p's AutoNAT do.
//!
//! The node names its ports. A member dials them back at the IP address that it sees, and at the addresses in the
//! registry. It dials nothing else, so the request cannot aim it at a third party.

use crate::core::Core;
use crate::link::Link;
use crate::{Endpoint, MeshHandle, addresses, transport};
use futures::future::join_all;
use libp2p::Multiaddr;
use node_api::paths::{PathDirection, PathTransport, ReachabilityView};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// Members that are asked at once. One is not enough, because its own firewall may stop it.
const CHECKERS: usize = 3;
const PORTS_MAX: usize = 4;
/// The registry refuses a member with more addresses.
const ANNOUNCED_MAX: usize = 16;
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);
/// The delay after a new connection, which lets others come up too.
const SETTLE: Duration = Duration::from_secs(1);
/// The least and the most time between two checks, and the most if no member responded to the last.
const GAP_MIN: Duration = Duration::from_secs(15);
const GAP_MAX: Duration = Duration::from_secs(1_800);
const GAP_UNANSWERED: Duration = Duration::from_secs(15);

const DIAL_BACK: Endpoint<Request, Response> = Endpoint::new("mesh.dial_back").timeout(Duration::from_secs(8));

#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    udp_ports: BTreeSet<u16>,
    tcp_ports: BTreeSet<u16>,
}

impl Request {
    /// The addresses that a member dials for a node which it sees at `observed`.
    fn candidates(&self, announced: &[Multiaddr], observed: Option<IpAddr>) -> BTreeSet<Multiaddr> {
        let mut candidates: BTreeSet<Multiaddr> = announced.iter().cloned().collect();
        if let Some(ip) = observed {
            candidates.extend(self.udp_ports.iter().take(PORTS_MAX).map(|port| addresses::quic(ip, *port)));
            candidates.extend(self.tcp_ports.iter().take(PORTS_MAX).map(|port| addresses::tcp(ip, *port)));
        }
        candidates
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Response {
    observed: Option<IpAddr>,
    /// Multiaddresses.
    reached: Vec<String>,
}

#[derive(Default)]
pub(crate) struct Reachability {
    pub view: watch::Sender<ReachabilityView>,
    /// Held during a check.
    checking: tokio::sync::Mutex<()>,
    pub new_connection: tokio::sync::Notify,
}

impl Reachability {
    /// Whether connections of non-members are expected now.
    pub fn is_checking(&self) -> bool {
        self.checking.try_lock().is_err()
    }
}

pub(crate) fn serve(mesh: &MeshHandle) {
    mesh.serve(DIAL_BACK, Arc::downgrade(&mesh.core), |core, from, request| async move {
        let (core, link) = Core::caller(&core, from)?;
        let _permit = link.trial_permits.acquire().await;
        Ok(dial_back(&core, &link, &request).await)
    });
}

async fn dial_back(core: &Core, link: &Link, request: &Request) -> Response {
    let control = link.with_paths(|paths| paths.control.clone()).filter(|control| !control.is_relayed());
    let observed = control.and_then(|control| addresses::socket_address(&control.address));
    let observed = observed.map(|address| address.ip().to_canonical());

    let candidates = request.candidates(&core.announced_by(link.member), observed);

    let probe = |address: Multiaddr| async move {
        let probed = tokio::time::timeout(PROBE_TIMEOUT, transport::probe(&core.sockets, link.peer, address.clone()));
        matches!(probed.await, Ok(Ok(()))).then(|| address.to_string())
    };
    let reached = join_all(candidates.into_iter().map(probe)).await.into_iter().flatten().collect();
    Response { observed, reached }
}

/// Checks after new connections, because a changed address ends the old ones, and now and then.
pub(crate) async fn keep_checking(core: Arc<Core>) {
    let checks = async {
        core.reachability.new_connection.notified().await;
        loop {
            tokio::time::sleep(SETTLE).await;
            let is_unanswered = !listening(&core).iter().all(addresses::is_loopback) && !check(&core).await;

            tokio::time::sleep(GAP_MIN).await;
            let gap = if is_unanswered { GAP_UNANSWERED } else { GAP_MAX };
            let _ = tokio::time::timeout(gap, core.reachability.new_connection.notified()).await;
        }
    };
    core.stop.run_until_cancelled(checks).await;
}

fn listening(core: &Core) -> Vec<Multiaddr> {
    core.listening.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Asks members to dial back, and returns whether any responded. If none did, the last result stays.
pub(super) async fn check(core: &Arc<Core>) -> bool {
    let _checking = core.reachability.checking.lock().await;

    let mut request = Request { udp_ports: BTreeSet::new(), tcp_ports: BTreeSet::new() };
    for address in listening(core).iter().chain(&core.announced_by(core.me)) {
        let ports = if addresses::is_quic(address) { &mut request.udp_ports } else { &mut request.tcp_ports };
        ports.extend(addresses::port(address));
    }

    let mesh = MeshHandle::of(core);
    for group in checkers(core).chunks(CHECKERS) {
        let responses = join_all(group.iter().map(|link| mesh.call(DIAL_BACK, link.member, &request))).await;

        let mut view = ReachabilityView::default();
        for (link, response) in group.iter().zip(responses) {
            let Ok(response) = response else { continue };
            view.checked_by.push(core.region_name(link.member));
            record(&mut view, &request, &response, &core.announced_by(core.me));
        }
        if !view.checked_by.is_empty() {
            core.reachability.view.send_if_modified(|known| std::mem::replace(known, view.clone()) != view);
            return true;
        }
    }
    false
}

/// The directly connected members, those with the best view first: outside this site, able to send UDP, and not behind
/// a firewall.
fn checkers(core: &Core) -> Vec<Arc<Link>> {
    let mut ranked = Vec::new();
    for link in core.links.load().values().filter(|link| *link.connected.borrow()) {
        let Some(control) = link.with_paths(|paths| paths.control.clone()) else { continue };
        if control.transport != PathTransport::Relay {
            let is_near = addresses::socket_address(&control.address).is_some_and(|it| addresses::is_private(it.ip()));
            let may_lack_udp = control.transport != PathTransport::Quic;
            ranked.push(((is_near, may_lack_udp, control.direction == PathDirection::Inbound), Arc::clone(link)));
        }
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, link)| link).collect()
}

/// Adds one member's response, without the addresses that it was not asked to dial.
pub(super) fn record(view: &mut ReachabilityView, request: &Request, response: &Response, announced: &[Multiaddr]) {
    let add = |list: &mut Vec<String>, text: String| {
        if let Err(position) = list.binary_search(&text) {
            list.insert(position, text);
        }
    };
    if let Some(ip) = response.observed {
        add(&mut view.observed_addresses, ip.to_string());
    }

    let candidates = request.candidates(announced, response.observed);
    for address in addresses::parse_known(&response.reached).into_iter().filter(|it| candidates.contains(it)) {
        let is_quic = addresses::is_quic(&address);
        view.udp |= is_quic;
        view.tcp |= !is_quic;
        add(&mut view.reachable_addresses, address.to_string());
    }
}

/// The addresses to announce: those at which members have reached this node, followed by `configured`.
///
/// Nothing is added if a configured name or public address works. An added address in `announced` stays for as long as
/// members see this node at its IP address, so that one lost probe does not withdraw it.
pub fn addresses_to_announce(configured: &[String], announced: &[String], view: &ReachabilityView) -> Vec<String> {
    let is_public = |address: &Multiaddr| {
        addresses::socket_address(address).is_none_or(|address| !addresses::is_private(address.ip()))
    };
    let working = addresses::parse_known(configured.iter().filter(|it| view.reachable_addresses.contains(it)));
    if working.iter().any(is_public) {
        return configured.to_vec();
    }

    let ports: Vec<_> = addresses::parse_known(configured).iter().map(addresses::port).collect();
    let is_still_observed = |address: &Multiaddr| {
        addresses::host(address).is_some_and(|host| view.observed_addresses.contains(&host))
            && ports.contains(&addresses::port(address))
    };
    let kept = addresses::parse_known(announced).into_iter().filter(is_still_observed);
    let found = addresses::parse_known(&view.reachable_addresses).into_iter();
    let found = found.filter(|it| addresses::host(it).is_some_and(|host| view.observed_addresses.contains(&host)));

    let added: BTreeSet<String> =
        found.chain(kept).filter(|address| !addresses::is_loopback(address)).map(|it| it.to_string()).collect();
    let room = ANNOUNCED_MAX.saturating_sub(configured.len());
    let added = added.into_iter().filter(|address| !configured.contains(address)).take(room);
    added.chain(configured.iter().cloned()).collect()
}

/// The host at which users outside this site reach this machine, if its announced host is `host`. `None` if that is
/// private, and members outside have found no way in.
pub fn public_host(host: &str, view: &ReachabilityView) -> Option<String> {
    let is_private = |host: &str| host.parse().is_ok_and(addresses::is_private);
    let is_seen_outside = view.observed_addresses.iter().any(|observed| !is_private(observed));
    if !is_private(host) || !is_seen_outside {
        return Some(host.to_owned());
    }

    let reachable = addresses::parse_known(&view.reachable_addresses);
    reachable.iter().filter_map(addresses::host).find(|host| !is_private(host))
}

#[cfg(test)]
golden::calls!(DIAL_BACK);

#[cfg(test)]
mod tests {
    use super::*;

    const PRIVATE: &str = "/ip4/10.0.0.2/tcp/7481";
    const MAPPED: &str = "/ip4/203.0.113.5/tcp/7481";
    const NAMED: &str = "/dns4/node.example.org/tcp/7481";

    fn announce(configured: &[&str], announced: &[&str], observed: &str, reachable: &[&str]) -> Vec<String> {
        let texts = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let view = ReachabilityView {
            observed_addresses: vec![observed.to_owned()],
            reachable_addresses: texts(reachable),
            ..ReachabilityView::default()
        };
        addresses_to_announce(&texts(configured), &texts(announced), &view)
    }

    #[test]
    fn a_mapped_address_is_announced_only_once_a_member_has_reached_it() {
        assert_eq!(announce(&[PRIVATE], &[PRIVATE], "203.0.113.5", &[]), [PRIVATE]);
        assert_eq!(announce(&[PRIVATE], &[PRIVATE], "203.0.113.5", &[MAPPED]), [MAPPED, PRIVATE]);
        assert_eq!(announce(&[PRIVATE], &[PRIVATE], "203.0.113.5", &[MAPPED, PRIVATE]), [MAPPED, PRIVATE]);
        assert_eq!(announce(&[NAMED], &[NAMED], "203.0.113.5", &[MAPPED, NAMED]), [NAMED]);
    }

    #[test]
    fn it_outlasts_a_lost_probe_but_not_a_new_address_or_port() {
        assert_eq!(announce(&[PRIVATE], &[MAPPED, PRIVATE], "203.0.113.5", &[]), [MAPPED, PRIVATE]);
        assert_eq!(announce(&[PRIVATE], &[MAPPED, PRIVATE], "203.0.113.6", &[]), [PRIVATE]);

        let moved = "/ip4/10.0.0.2/tcp/443";
        assert_eq!(announce(&[moved], &[MAPPED, PRIVATE], "203.0.113.5", &[]), [moved]);
    }

    #[test]
    fn a_member_cannot_add_addresses_that_it_was_not_asked_to_dial() {
        let request = Request { udp_ports: BTreeSet::new(), tcp_ports: [7481].into() };
        let reached = [
            MAPPED.to_owned(),
            format!("{MAPPED}/p2p/{}", libp2p::PeerId::random()),
            "/dns4/203.0.113.5/tcp/7481".to_owned(),
            "/ip4/203.0.113.5/tcp/22".to_owned(),
        ];
        let response = Response { observed: Some([203, 0, 113, 5].into()), reached: reached.into() };

        let mut view = ReachabilityView::default();
        record(&mut view, &request, &response, &[]);
        assert_eq!(view.reachable_addresses, [MAPPED]);
    }

    #[test]
    fn a_private_host_is_replaced_or_withheld_only_if_members_see_another() {
        let view = |observed: &str, reachable: &[&str]| ReachabilityView {
            observed_addresses: vec![observed.to_owned()],
            reachable_addresses: reachable.iter().map(|address| (*address).to_owned()).collect(),
            ..ReachabilityView::default()
        };
        assert_eq!(public_host("10.0.0.2", &view("203.0.113.5", &[MAPPED])).unwrap(), "203.0.113.5");
        assert_eq!(public_host("10.0.0.2", &view("203.0.113.5", &[])), None);
        assert_eq!(public_host("10.0.0.2", &view("10.0.0.2", &[])).unwrap(), "10.0.0.2");
        assert_eq!(public_host("node.example.org", &view("203.0.113.5", &[])).unwrap(), "node.example.org");
    }
}
