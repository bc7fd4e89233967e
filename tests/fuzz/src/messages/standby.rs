//! What a standby receives: the stream of records and files, heartbeats, and the registry's records.

use crate::{SEPARATOR, parts, tagged};
use consensus_base::time::Monotonic;
use consensus_registry::pair::{Command, Input, NodeId, Pair, State, Timing};
use node_standby::fuzzing::read_request;
use std::path::{Component, Path};

const HEADERS: [&str; 5] = [
    r#""batch""#,
    r#"{"folder":{"name":"plugins/remote"}}"#,
    r#"{"replace":{"name":"keys/node.key","stamp":{"bytes":7,"modified_ns":1,"mode":384}}}"#,
    r#"{"renamed":{"from":"artifacts/partial/.a","to":"artifacts/b"}}"#,
    r#"{"write":{"name":"audit.log","is_incoming":false,"offset":4096}}"#,
];
/// Files and folders that are the standby's own.
const LOCAL: [&str; 3] = ["records", "standby/records.next", "standby/source"];

fn active_node() -> Pair {
    Pair::new(State::first(NodeId(1)), Timing::default(), Monotonic(0))
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let active = active_node();
    let inputs = [serde_json::to_vec(&active.heartbeat()), serde_json::to_vec(&active.state().first_record())];
    let mut seeds = Vec::from(HEADERS.map(|header| tagged(b'S', header)));
    seeds.push(tagged(b's', HEADERS.map(|header| frame(header.as_bytes(), b"content")).concat()));
    seeds.push(tagged(b'b', inputs.map(|json| json.expect("plain data")).join(SEPARATOR)));
    seeds
}

pub(super) fn frame(header: &[u8], payload: &[u8]) -> Vec<u8> {
    let lengths = [header, payload].map(|part| (part.len() as u32).to_be_bytes());
    [lengths.as_flattened(), header, payload].concat()
}

/// Frames round-trip. None names a path outside the data folder, or one that overlaps the standby's own files.
pub(super) fn stream(mut bytes: &[u8]) -> bool {
    let root = Path::new("data");
    while !bytes.is_empty() {
        let Ok(request) = read_request(&mut bytes, root) else { return false };
        for path in &request.paths {
            let name = path.strip_prefix(root).expect("in the data folder");
            assert!(name.components().all(|part| matches!(part, Component::Normal(_))), "{name:?}");
            assert!(!LOCAL.iter().any(|own| name.starts_with(own) || Path::new(own).starts_with(name)), "{name:?}");
        }
        let written = frame(&request.header, &request.payload);
        assert_eq!(read_request(&mut written.as_slice(), root).expect("its own frame"), request);
    }
    true
}

/// The generation never falls, and a forced promotion always begins a later one.
pub(super) fn heartbeats(input: &[u8]) -> bool {
    let state = State::joining(NodeId(2), &active_node().heartbeat());
    let mut node = Pair::new(state, Timing::default(), Monotonic(0));
    for json in parts(input) {
        let heartbeat = serde_json::from_slice(json).map(Input::Heartbeat);
        let Ok(input) = heartbeat.or_else(|_| serde_json::from_slice(json).map(Input::Witnessed)) else { return false };
        let before = node.state().generation();
        node.handle(Monotonic(0), input);
        assert!(node.state().generation() >= before);
    }
    if !node.state().is_active() {
        let before = node.state().generation();
        node.command(Monotonic(60_000), Command::Promote { force: true }).expect("the active node is silent");
        assert!(node.state().is_active() && node.state().generation() > before);
    }
    true
}
