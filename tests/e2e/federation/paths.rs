//! `member test` and `/v1/paths` on loopback. `relaying` covers relays.

use e2e::ring::{Ring, causeway, items};
use serde_json::{Value, json};

fn regions(views: &[Value]) -> Vec<&str> {
    let mut regions: Vec<&str> = views.iter().map(|view| view["region"].as_str().unwrap()).collect();
    regions.sort_unstable();
    regions
}

pub(super) async fn member_test_measures_the_paths_that_the_nodes_report(ring: &Ring) {
    let run = |arguments: &[&str]| causeway(&ring.nodes[0].data_dir, arguments).unwrap();

    let all = run(&["member", "test", "-o", "json"]);
    assert!(all.status.success(), "{all:?}");
    let report: Value = serde_json::from_slice(&all.stdout).unwrap();
    assert_eq!(regions(&items(&report)), ["r1", "r2"]);
    assert_eq!(report["reachability"]["udp"], true, "{report}");
    for test in items(&report) {
        let control = test["paths"].as_array().unwrap().iter().find(|path| path["carries_control"] == true);
        let control = control.unwrap_or_else(|| panic!("no path carries control: {test}"));
        assert!(control["rtt_ms"].is_number() && control["send_bytes_per_second"].as_u64() > Some(0), "{test}");
    }

    let one = String::from_utf8(run(&["member", "test", "r2"]).stdout).unwrap();
    assert!(one.contains("r2: connected") && one.contains("B/s") && !one.contains("r1: "), "{one}");
    assert_eq!(run(&["member", "test", "nowhere"]).status.code(), Some(3));

    let client = ring.client(0).unwrap();
    for (member, exit) in [("nowhere", node_cli::Exit::NotFound), ("r0", node_cli::Exit::Conflict)] {
        let refused = client.post(&format!("/v1/members/{member}/test"), json!({})).await.unwrap_err();
        assert_eq!(refused.exit(), exit, "{refused}");
    }

    let own = items(&ring.get(0, "/v1/paths").await.unwrap());
    assert_eq!(regions(&own), ["r0"]);
    assert_eq!(regions(own[0]["peers"].as_array().unwrap()), ["r1", "r2"]);
    ring.wait_for(0, "/v1/paths?members=true", |page| regions(&items(page)) == ["r0", "r1", "r2"]).await;
}
