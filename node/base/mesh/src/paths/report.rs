//! Shows the paths to the other members, and tests them on request.

use super::selector::Measurement;
use super::trial::{self, Candidate, Trial};
use super::{ControlPath, Way, WorkingWay, reachability, remedies, udp};
use crate::core::Core;
use crate::link::Link;
use crate::{CallError, Endpoint, MeshError, MeshHandle, addresses, transport};
use cpi::ids::MemberId;
use futures::future::join_all;
use node_api::paths::{
    NodePathsView, PathDirection, PathTestView, PathTransport, PathView, PeerPathsView, PeerTestView, ReachabilityView,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const PATHS: Endpoint<(), NodePathsView> = Endpoint::new("mesh.paths").bytes_max(64, 2 << 20);
const TRIAL: Trial = Trial { bytes_max: 32 << 20, duration_ms: 2_000 };
/// libp2p offers no other for QUIC.
const QUIC_CONGESTION_CONTROL: &str = "cubic";

impl MeshHandle {
    /// What this node knows of its paths.
    pub fn paths(&self) -> NodePathsView {
        let core = &self.core;
        let links = core.links.load();
        NodePathsView {
            region: core.region_name(core.me),
            reachability: core.reachability.view.borrow().clone(),
            relays: core.relays,
            uses_relays: core.uses_relays,
            peers: links.values().map(|link| view(core, link)).collect(),
        }
    }

    /// What `member` knows of its paths, without the remedies.
    pub async fn paths_of(&self, member: MemberId) -> Result<NodePathsView, CallError> {
        self.call(PATHS, member, &()).await
    }

    /// Asks members to dial this node back.
    pub async fn check_reachability(&self) -> ReachabilityView {
        reachability::check(&self.core).await;
        self.core.reachability.view.borrow().clone()
    }

    /// Follows the results of the checks.
    pub fn watch_reachability(&self) -> watch::Receiver<ReachabilityView> {
        self.core.reachability.view.subscribe()
    }

    /// Tries and measures every path to `member`, one after the other.
    pub async fn test_paths(&self, member: MemberId) -> Result<PeerTestView, MeshError> {
        let core = &self.core;
        let link = core.reach(member, Duration::from_secs(5)).await?;

        let is_connected = *link.connected.borrow();
        let control = link.with_paths(|paths| paths.control.clone()).filter(|_| is_connected);
        let mut paths = match &control {
            Some(control) if control.is_relayed() => {
                let (mut paths, relayed) = tokio::join!(probe_all(core, &link), test_relay(core, &link, control));
                paths.push(relayed);
                paths
            }
            Some(control) => test_direct(core, &link, control).await,
            None => probe_all(core, &link).await,
        };
        mark_bulk(&link, &mut paths);

        let region = core.region_name(member);
        let mut remedies = remedies::of(core, &link);
        if is_connected {
            remedies.extend(remedies::for_member(&region, &paths));
        }
        Ok(PeerTestView { region, is_connected, paths, remedies })
    }
}

pub(crate) fn serve(mesh: &MeshHandle) {
    mesh.serve(PATHS, Arc::downgrade(&mesh.core), |core, _, ()| async move {
        let mut view = MeshHandle::of(&core.upgrade().ok_or("the node is stopping")?).paths();
        // They are written for this region's operator, and may name its proxy.
        view.peers.iter_mut().for_each(|peer| peer.remedy = None);
        Ok(view)
    });
}

fn view(core: &Core, link: &Link) -> PeerPathsView {
    let is_connected = *link.connected.borrow();
    let rtt = link.with_state(|state| state.round_trips.smoothed()).filter(|_| is_connected);
    // A member that nothing has needed yet is not dialled.
    let remedy = link.is_kept().then(|| remedies::of(core, link).into_iter().next()).flatten();

    link.with_paths(|paths| {
        let control = paths.control.as_ref().filter(|_| is_connected);
        PeerPathsView {
            region: core.region_name(link.member),
            control: control.map(|control| control_view(core, control)),
            bulk: control.zip(paths.preferred).map(|(control, working)| way_view(core, control, working)),
            rtt_ms: rtt.map(|rtt| rtt.as_secs_f64() * 1e3),
            loss: control.and(paths.measured).map(|measured| measured.loss),
            bytes_per_second: control.and(paths.received_bytes_per_second),
            congestion_control: paths.congestion_control.clone(),
            remedy,
        }
    })
}

fn control_view(core: &Core, control: &ControlPath) -> PathView {
    let relay = control.relay.map(|relay| core.region_name(relay));
    PathView { transport: control.transport, direction: control.direction, relay }
}

fn way_view(core: &Core, control: &ControlPath, working: WorkingWay) -> PathView {
    let transport = if working.is_proxied { PathTransport::Proxy } else { PathTransport::Tcp };
    match working.way {
        Way::Dial => PathView { transport, direction: PathDirection::Outbound, relay: None },
        Way::Callback => PathView { transport, direction: PathDirection::Inbound, relay: None },
        Way::Forward => control_view(core, control),
    }
}

fn untested(path: PathView) -> PathTestView {
    PathTestView {
        path,
        carries_control: false,
        carries_bulk: false,
        failure: None,
        rtt_ms: None,
        loss: None,
        send_bytes_per_second: None,
        receive_bytes_per_second: None,
        congestion_control: None,
        peer_congestion_control: None,
    }
}

/// Dials each address of a member that has no direct path.
async fn probe_all(core: &Core, link: &Link) -> Vec<PathTestView> {
    let probe = |address: libp2p::Multiaddr| async move {
        let probed = transport::probe(&core.sockets, link.peer, address.clone()).await;
        let transport = match (addresses::is_quic(&address), probed.is_ok() && core.sockets.is_proxied(&address)) {
            (true, _) => PathTransport::Quic,
            (false, true) => PathTransport::Proxy,
            (false, false) => PathTransport::Tcp,
        };

        let mut tested = untested(PathView { transport, direction: PathDirection::Outbound, relay: None });
        tested.failure = probed.err().map(|cause| format!("{}: {cause}", addresses::describe(&address)));
        tested
    };
    join_all(core.addresses_of(link.member).into_iter().map(probe)).await
}

fn control_rtt_ms(link: &Link) -> Option<f64> {
    link.with_state(|state| state.round_trips.minimum()).map(|rtt| rtt.as_secs_f64() * 1e3)
}

async fn test_relay(core: &Arc<Core>, link: &Link, control: &ControlPath) -> PathTestView {
    let mut tested = untested(control_view(core, control));
    tested.carries_control = true;
    tested.rtt_ms = control_rtt_ms(link);

    // The path works even if its relay does not forward, so a failure here only leaves the rates unknown.
    if measure(core, link, Candidate::Direct(Way::Forward), &mut tested).await.is_ok() {
        link.with_paths(|paths| paths.prefer(WorkingWay { way: Way::Forward, is_proxied: false }));
    }
    tested
}

async fn test_direct(core: &Arc<Core>, link: &Link, control: &ControlPath) -> Vec<PathTestView> {
    let mut paths = vec![test_quic(core, link, control).await];

    let ways = link.with_paths(|paths| paths.ways());
    let mut best = None;
    for way in ways {
        let mut working = WorkingWay { way, is_proxied: false };
        let mut tested = untested(way_view(core, control, working));
        match measure(core, link, Candidate::Direct(way), &mut tested).await {
            Ok(is_proxied) => {
                working.is_proxied = is_proxied;
                tested.path = way_view(core, control, working);
                best.get_or_insert(working);
            }
            Err(error) => tested.failure = Some(error.to_string()),
        }
        tested.carries_control = control.transport != PathTransport::Quic && tested.path.direction == control.direction;
        if let Some(loss) = tested.loss.filter(|_| tested.carries_control) {
            link.with_paths(|paths| paths.measured = Some(Measurement { loss, ..Measurement::default() }));
        }
        paths.push(tested);
    }

    if let Some(working) = best {
        link.with_paths(|paths| paths.prefer(working));
    }
    if !paths.iter().any(|path| path.carries_control && path.failure.is_none()) {
        // The control connection works, whatever a new connection does.
        paths.iter_mut().for_each(|path| path.carries_control = false);
        let rtt_ms = control_rtt_ms(link);
        paths.insert(0, PathTestView { carries_control: true, rtt_ms, ..untested(control_view(core, control)) });
    }
    paths
}

async fn test_quic(core: &Arc<Core>, link: &Link, control: &ControlPath) -> PathTestView {
    let carries_control = control.transport == PathTransport::Quic;
    let burst = match control.direction {
        PathDirection::Outbound => udp::measure_member(core, link).await,
        PathDirection::Inbound => trial::request_burst(core, link).await,
    };
    let direction = control.direction;

    let mut tested = untested(PathView { transport: PathTransport::Quic, direction, relay: None });
    tested.carries_control = carries_control;
    if carries_control {
        link.with_paths(|paths| paths.measured = burst.map(|burst| burst.measurement));
        if let Err(error) = measure(core, link, Candidate::Control, &mut tested).await {
            tracing::debug!(member = %link.member, %error, "failed to measure the control connection");
        }
        tested.rtt_ms = control_rtt_ms(link);
        tested.congestion_control = Some(QUIC_CONGESTION_CONTROL.to_owned());
        tested.peer_congestion_control = Some(QUIC_CONGESTION_CONTROL.to_owned());
    } else if burst.is_none() {
        tested.failure = Some(transport::NO_UDP_RESPONSE.to_owned());
    }

    if let Some(burst) = burst {
        tested.rtt_ms = Some(burst.rtt_ms);
        tested.loss = Some(burst.measurement.loss);
        if !burst.measurement.is_bad() {
            link.with_paths(|paths| paths.abandoned_udp = None);
        }
    }
    tested
}

/// Fills in the trials of both directions. Returns whether a proxy carries the path.
async fn measure(
    core: &Arc<Core>,
    link: &Link,
    candidate: Candidate,
    tested: &mut PathTestView,
) -> std::io::Result<bool> {
    let sent = trial::send(core, link, candidate, TRIAL).await?;
    let received = trial::request(core, link, candidate, TRIAL).await?;

    tested.rtt_ms = Some(sent.rtt_ms.min(received.rtt_ms));
    tested.loss = trial::round_trip_loss(&sent, &received);
    tested.send_bytes_per_second = Some(sent.bytes_per_second);
    tested.receive_bytes_per_second = Some(received.bytes_per_second);
    tested.congestion_control = sent.congestion_control;
    tested.peer_congestion_control = received.congestion_control.map(|name| name.chars().take(16).collect());
    Ok(sent.is_proxied)
}

/// Marks the path that transfers take, and remembers its rate.
fn mark_bulk(link: &Link, tested: &mut [PathTestView]) {
    let way = link.with_paths(|paths| paths.preferred.map(|working| working.way));
    let carries_bulk = |path: &&mut PathTestView| {
        let is_tcp = matches!(path.path.transport, PathTransport::Tcp | PathTransport::Proxy);
        match way {
            Some(Way::Dial) => is_tcp && path.path.direction == PathDirection::Outbound,
            Some(Way::Callback) => is_tcp && path.path.direction == PathDirection::Inbound,
            Some(Way::Forward) | None => path.carries_control,
        }
    };

    if let Some(path) = tested.iter_mut().filter(|path| path.failure.is_none()).find(carries_bulk) {
        path.carries_bulk = true;
        link.with_paths(|paths| paths.received_bytes_per_second = path.receive_bytes_per_second);
    }
}

#[cfg(test)]
golden::calls!(PATHS);
