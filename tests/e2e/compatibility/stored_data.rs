//! Three nodes of this build start on the data folders of a release, and show everything that the release showed.

use super::Release;
use super::released_ring::{REGIONS, ReleasedRing};
use e2e::ring::binary;
use serde_json::{Value, json};

/// Fields that depend on the time or on the leader, and text for people.
const VOLATILE: &[&str] = &[
    "as_of",
    "freshness",
    "inputs_kept",
    "holder",
    "index",
    "status",
    "age_ms",
    "fence",
    "method",
    "detail",
    "sentence",
    "next_step",
    "text",
    "message",
    "last_used_at",
];

/// Checks the accounts, money and orders of a release that has them, and takes them out of `stored`.
fn check_accounts(ring: &ReleasedRing, stored: &mut Value) {
    let mut take = |key: &str| stored.as_object_mut().unwrap().remove(key);
    let Some(Value::Object(lists)) = take("lists") else { return };
    let found = ring.read_accounts(lists.keys());

    for (name, released) in &lists {
        for old in released.as_array().unwrap() {
            let rows = found["lists"][name].as_array().unwrap();
            let closest = rows.iter().map(|new| differences(old, new, name)).min_by_key(Vec::len);
            assert_eq!(closest, Some(Vec::new()), "{name}: {old}");
        }
    }
    for key in ["orders", "token sees", "audit verifies"] {
        assert_eq!(take(key).as_ref(), found.get(key), "{key}");
    }
}

/// Where `new` lacks or changes something that `old` has. Additions are allowed.
fn differences(old: &Value, new: &Value, path: &str) -> Vec<String> {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let stable = old.iter().filter(|(key, _)| !VOLATILE.contains(&key.as_str()));
            let compare = |(key, old): (&String, &Value)| match new.get(key) {
                Some(new) => differences(old, new, &format!("{path}/{key}")),
                None => vec![format!("{path}/{key} is gone")],
            };
            stable.flat_map(compare).collect()
        }
        (Value::Array(old), Value::Array(new)) if new.len() >= old.len() => old
            .iter()
            .zip(new)
            .enumerate()
            .flat_map(|(at, (old, new))| differences(old, new, &format!("{path}/{at}")))
            .collect(),
        _ if old == new => Vec::new(),
        _ => vec![format!("{path} was {old}, and is {new}")],
    }
}

/// The release left a readable copy of `task` with each of its custodians.
fn wait_for_encrypted_copies(ring: &ReleasedRing, task: &Value) {
    let path = format!("/v1/tasks/{}", task["id"].as_str().unwrap());
    let custodians = task["custodians"].as_array().unwrap();
    assert_eq!(custodians.len(), REGIONS.len(), "{task}");

    for at in 1..REGIONS.len() {
        let is_encrypted = || ring.fetch(at, &path).is_some_and(|copy| copy.contains(r#""name":"{encrypted:"#));
        ring.wait_until("the custodian's copy is encrypted", is_encrypted);
    }
}

fn opens_whole_with_its_metrics(release: &Release) -> ReleasedRing {
    println!("opening the data of {}", release.0);
    let ring = ReleasedRing::start(&binary("causeway").unwrap(), &release.file("data.tar.xz"), release.recorded_at());
    let mut expected = release.expected();

    check_accounts(&ring, &mut expected["stored"]);

    // The volumes get automatic snapshots meanwhile, which sort among the released datasets.
    let mut found = ring.read_all();
    if let Some(released) = expected["stored"]["files"]["data list"].as_array() {
        found["files"]["data list"].as_array_mut().unwrap().sort_by_key(|name| !released.contains(name));
    }
    assert_eq!(differences(&expected["stored"], &found, ""), [""; 0]);

    wait_for_encrypted_copies(&ring, &expected["stored"]["task succeeds"]);

    let log = std::fs::read_to_string(ring.path().join("beijing.log")).unwrap();
    assert!(log.starts_with(&release.recorded_at().to_string()[..13]), "the nodes' clocks were not shifted: {log}");
    // A metric with labels appears with its first value.
    for name in expected["names"]["metrics"].as_array().unwrap() {
        let line = format!("# TYPE {} ", name.as_str().unwrap());
        ring.wait_until(&line, || ring.fetch(0, "/metrics").unwrap().contains(&line));
    }
    for at in 0..REGIONS.len() {
        let storage: Value = serde_json::from_str(&ring.fetch(at, "/v1/storage").unwrap()).unwrap();
        assert_eq!(storage["damaged_rows"], json!({}));
    }
    ring
}

#[test]
fn the_data_of_0_1_0_opens_whole_in_the_default_project() {
    let ring = opens_whole_with_its_metrics(&Release::first());
    let owners = |filter: &[&str]| ring.text("beijing", &[&["task", "list", "-o", "name"], filter].concat());
    assert_eq!(owners(&["--project", "default", "--user", "operator"]), owners(&[]));
}

#[test]
fn the_data_of_every_later_release_opens_whole() {
    for release in Release::all().iter().filter(|release| **release != Release::first()) {
        opens_whole_with_its_metrics(release);
    }
}

#[test]
fn the_comparison_allows_additions_only() {
    let old = json!({ "a": [1, { "b": null }], "detail": "x" });
    assert!(differences(&old, &json!({ "a": [1, { "b": null, "c": 2 }, 3], "detail": "y" }), "").is_empty());
    assert_eq!(differences(&old, &json!({ "a": [2, {}] }), ""), ["/a/0 was 1, and is 2", "/a/1/b is gone"]);
    assert_eq!(differences(&old, &json!({ "a": [1] }), "").len(), 1);
}
