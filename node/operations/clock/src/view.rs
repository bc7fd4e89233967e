//! The guard's verdict for people: the API's view and the alert.

use crate::guard::{Guard, agree};
use jiff::Timestamp;
use node_alerts::Fault;
use node_api::clock::{CLOCK_ADVICE, ClockState, ClockView, PeerClockView, offset_in_words};
use node_mesh::MeshHandle;

pub(crate) fn view(guard: &Guard, mesh: &MeshHandle) -> ClockView {
    let mut peers = Vec::new();
    for entry in mesh.roster() {
        let Some(sample) = guard.samples().get(&entry.member) else { continue };
        let offset_ms = sample.origin_ms - guard.anchor().origin_ms;
        peers.push(PeerClockView { region: entry.region.to_string(), offset_ms, doubted: sample.is_doubted() });
    }

    let report = guard.report();
    ClockView {
        state: guard.state(),
        summary: summary(guard, &peers),
        node_time: rfc3339(report.node_ms),
        system_time: rfc3339(report.system_ms),
        offset_ms: report.system_ms - report.node_ms,
        accepted_in_s: guard.accepted_in_ms().map(|left_ms| left_ms.div_ceil(1000)),
        peers,
    }
}

/// The fault to report, if the clock is doubted.
pub(crate) fn fault(guard: &Guard, mesh: &MeshHandle) -> Option<Fault> {
    if !guard.state().is_doubted() {
        return None;
    }

    // An open alert keeps its text, so a departure of another size needs its own.
    let subject = match guard.departure() {
        Some(departure) => format!("{} the expected time", offset_in_words(departure.size_ms)),
        None => "peers".to_owned(),
    };
    Some(Fault::new(&subject, view(guard, mesh).summary, CLOCK_ADVICE, Vec::new()))
}

fn summary(guard: &Guard, peers: &[PeerClockView]) -> String {
    let report = guard.report();
    let system_time = rfc3339(report.system_ms);
    let node_time = rfc3339(report.node_ms);
    let departure = offset_in_words(guard.departure().map_or(0, |departure| departure.size_ms));

    match guard.state() {
        ClockState::Credible => "the clock is credible".to_owned(),
        ClockState::Starting => "the node has just started, and waits a few seconds for a peer's time".to_owned(),
        ClockState::Jumped => {
            format!("the system's clock jumped to {system_time}, {departure} the node's time, {node_time}")
        }
        ClockState::LongAbsence => {
            let known_time = rfc3339(guard.stored().time_ms);
            format!("the system's clock shows {system_time}, {departure} the last certain time, {known_time}")
        }
        ClockState::Disputed => {
            let differing = peers.iter().filter(|peer| !agree(peer.offset_ms, 0));
            let Some(peer) = differing.min_by_key(|peer| peer.doubted) else {
                return format!("the node's time, {node_time}, differed from its peers', which no longer respond");
            };

            let offset = offset_in_words(-peer.offset_ms);
            let peer_time = rfc3339(report.node_ms + peer.offset_ms);
            format!("the node's time, {node_time}, is {offset} that of {}, {peer_time}", peer.region)
        }
    }
}

fn rfc3339(time_ms: i64) -> String {
    format!("{:.0}", Timestamp::from_millisecond(time_ms).unwrap_or(Timestamp::MAX))
}
