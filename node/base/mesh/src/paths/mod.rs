//! The owner of the paths to one member. Control traffic, sessions and bulk data all ask it.
//!
//! A member has one *control connection*, over QUIC, TCP, TCP through a proxy, or a relay. It carries votes, leases and
//! sessions. Transfers, and the sessions of a relayed member, get [direct connections](crate::direct) of their own.
//!
//! | part | decides |
//! |---|---|
//! | `dialer`, `relays` | The first direct path that connects is taken, QUIC with a head start. A relay serves only until one does. |
//! | `ping` | A control connection that delivers no byte for 10 s is closed. QUIC closes its own after 5 s. |
//! | [`selector`] | After late pings, the side that dialled measures the path, and leaves it if the other transport is clearly better. |
//! | [`Paths`] | Which side dials for a direct connection, and how long a way that failed or stalled is left alone. |
//! | [`pacing`] | Direct connections slow down if they build a queue of more than 150 ms. |
//! | [`reachability`] | At which addresses other members can dial this node. |
//!
//! [`monitor`] drives the selector, with the measurements of [`udp`] and [`trial`]. [`report`] shows all of it.
//!
//! A stream of the control connection fails when that is lost or replaced. Direct connections outlast both, unless the
//! *route* changes: to or from a relay, after a loss to another address or through a relay, or by an outage of 20 s.

pub(crate) mod fuzzing;
pub(crate) mod monitor;
pub(crate) mod pacing;
pub(crate) mod reachability;
mod remedies;
pub(crate) mod report;
mod selector;
pub(crate) mod trial;
mod udp;

use crate::addresses;
use cpi::ids::MemberId;
use libp2p::Multiaddr;
use node_api::paths::{PathDirection, PathTransport};
use selector::Measurement;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// How long a way is left alone after its first failure, and after many.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(120);

/// The path of a control connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ControlPath {
    pub transport: PathTransport,
    pub direction: PathDirection,
    /// The remote address.
    pub address: Multiaddr,
    pub relay: Option<MemberId>,
}

impl ControlPath {
    pub fn is_relayed(&self) -> bool {
        self.transport == PathTransport::Relay
    }
}

/// How a direct connection gets its socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Way {
    Dial,
    Callback,
    Forward,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WorkingWay {
    pub way: Way,
    pub is_proxied: bool,
}

/// What a caller that wants a direct connection does.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// Try these, in this order.
    Try(Vec<Way>),
    /// Use the control connection, and try these in the background: they have failed before.
    Retry(Vec<Way>),
    /// Use the control connection.
    None,
}

struct Pause {
    until: Instant,
    length: Duration,
}

/// What this node knows of the paths to one member. It does no IO.
#[derive(Default)]
pub(crate) struct Paths {
    /// The current control connection, or the last one.
    pub control: Option<ControlPath>,
    /// Cancelled when the direct connections that exist now must end.
    pub route_ended: CancellationToken,
    preferred: Option<WorkingWay>,
    failed: HashMap<Way, Pause>,
    /// The last measurement of the control connection's path.
    measured: Option<Measurement>,
    /// The measurement of UDP for which the control connection left QUIC, and when.
    abandoned_udp: Option<(Measurement, Instant)>,
    received_bytes_per_second: Option<u64>,
    /// The algorithm with which the last direct connection sent.
    pub congestion_control: Option<String>,
    /// Why the last dial of a control connection failed.
    pub dial_failure: Option<String>,
}

impl Paths {
    /// Records a new control connection. `replaces` is false if the member was away.
    pub fn connected(&mut self, path: ControlPath, replaces: bool) {
        if let Some(old) = &self.control {
            // Behind a relay, a changed address does not show.
            let may_have_moved = path.is_relayed() || addresses::host(&old.address) != addresses::host(&path.address);
            if old.is_relayed() != path.is_relayed() || old.relay != path.relay || (!replaces && may_have_moved) {
                self.end_route();
            }
        }

        // What failed during an outage says nothing of the time after it.
        self.failed.clear();
        self.measured = None;
        if path.transport == PathTransport::Quic || path.is_relayed() {
            self.abandoned_udp = None;
        }
        if !path.is_relayed() {
            self.dial_failure = None;
        }
        self.control = Some(path);
    }

    /// Ends the direct connections, and forgets how they were made.
    pub fn end_route(&mut self) {
        std::mem::take(&mut self.route_ended).cancel();
        self.preferred = None;
        self.received_bytes_per_second = None;
    }

    /// The ways that suit the control connection, the most promising first.
    fn ways(&self) -> Vec<Way> {
        let Some(control) = &self.control else { return Vec::new() };
        let is_inbound = control.direction == PathDirection::Inbound;
        let prefers_callback = self.preferred.map_or(is_inbound, |preferred| preferred.way == Way::Callback);

        if control.is_relayed() {
            vec![Way::Forward]
        } else if prefers_callback {
            vec![Way::Callback, Way::Dial]
        } else {
            vec![Way::Dial, Way::Callback]
        }
    }

    pub fn choose(&mut self, now: Instant) -> Choice {
        let mut ways = self.ways();
        ways.retain(|way| self.failed.get(way).is_none_or(|pause| pause.until <= now));
        ways.sort_by_key(|way| self.failed.contains_key(way));

        match ways.first() {
            None => Choice::None,
            Some(way) if !self.failed.contains_key(way) => Choice::Try(ways),
            Some(_) => {
                // Only this caller retries.
                for pause in self.failed.values_mut().filter(|pause| pause.until <= now) {
                    pause.length = (pause.length * 2).min(PAUSE_MAX);
                    pause.until = now + pause.length;
                }
                Choice::Retry(ways)
            }
        }
    }

    pub fn succeeded(&mut self, way: Way) {
        self.failed.remove(&way);
    }

    pub fn prefer(&mut self, way: WorkingWay) {
        self.preferred = Some(way);
    }

    /// Pauses `way`. Returns whether this is its first failure in a row.
    pub fn failed(&mut self, now: Instant, way: Way) -> bool {
        self.preferred.take_if(|preferred| preferred.way == way);

        let is_first = !self.failed.contains_key(&way);
        let pause = self.failed.entry(way).or_insert(Pause { until: now, length: PAUSE_MIN });
        pause.until = now + pause.length;
        is_first
    }

    /// Pauses a way that connects and then delivers nothing, as behind a firewall that inspects the traffic.
    pub fn stalled(&mut self, now: Instant, way: Way) {
        self.preferred.take_if(|preferred| preferred.way == way);
        self.failed.insert(way, Pause { until: now + PAUSE_MAX, length: PAUSE_MAX });
    }

    /// Whether transfers are known to have no way of their own.
    fn lacks_way(&self) -> bool {
        self.preferred.is_none() && self.ways().iter().all(|way| self.failed.contains_key(way))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(transport: PathTransport, direction: PathDirection, host: u8) -> ControlPath {
        let relay = (transport == PathTransport::Relay).then_some(MemberId(host.into()));
        ControlPath { transport, direction, address: format!("/ip4/192.0.2.{host}/tcp/1").parse().unwrap(), relay }
    }

    fn connected(transport: PathTransport, direction: PathDirection) -> Paths {
        let mut paths = Paths::default();
        paths.connected(path(transport, direction, 1), false);
        paths
    }

    #[test]
    fn the_side_that_dialled_the_control_connection_dials_first() {
        let now = Instant::now();
        let choice = |transport, direction| connected(transport, direction).choose(now);

        let outbound = PathDirection::Outbound;
        let inbound = PathDirection::Inbound;
        assert_eq!(choice(PathTransport::Quic, outbound), Choice::Try(vec![Way::Dial, Way::Callback]));
        assert_eq!(choice(PathTransport::Quic, inbound), Choice::Try(vec![Way::Callback, Way::Dial]));
        assert_eq!(choice(PathTransport::Relay, inbound), Choice::Try(vec![Way::Forward]));
    }

    #[test]
    fn no_transfer_waits_again_for_ways_that_have_failed() {
        let mut paths = connected(PathTransport::Quic, PathDirection::Outbound);
        let now = Instant::now();
        paths.failed(now, Way::Dial);
        assert_eq!(paths.choose(now), Choice::Try(vec![Way::Callback]));
        assert_eq!(paths.choose(now + PAUSE_MIN), Choice::Try(vec![Way::Callback, Way::Dial]));

        paths.failed(now, Way::Callback);
        assert!(paths.lacks_way());
        assert_eq!(paths.choose(now), Choice::None);
        assert_eq!(paths.choose(now + PAUSE_MIN), Choice::Retry(vec![Way::Dial, Way::Callback]));
        assert_eq!(paths.choose(now + PAUSE_MIN), Choice::None);

        paths.succeeded(Way::Dial);
        assert_eq!(paths.choose(now + PAUSE_MIN), Choice::Try(vec![Way::Dial]));
        paths.stalled(now, Way::Dial);
        assert_eq!(paths.choose(now + PAUSE_MIN), Choice::None);
    }

    #[test]
    fn direct_connections_end_only_if_the_route_changes() {
        use PathTransport::{Quic, Relay, Tcp};
        for (from, to, host, replaces, ends) in [
            (Quic, Tcp, 1, true, false),
            (Quic, Tcp, 2, true, false),
            (Quic, Quic, 1, false, false),
            (Quic, Quic, 2, false, true),
            (Quic, Relay, 1, false, true),
            (Relay, Quic, 1, true, true),
            (Relay, Relay, 1, true, false),
            (Relay, Relay, 1, false, true),
            (Relay, Relay, 2, false, true),
        ] {
            let mut paths = connected(from, PathDirection::Outbound);
            let route = paths.route_ended.clone();
            paths.connected(path(to, PathDirection::Inbound, host), replaces);

            assert_eq!(route.is_cancelled(), ends, "{from:?} to {to:?} at host {host}");
            assert!(!paths.route_ended.is_cancelled());
        }
    }
}
