//! Records a release's data and names with the release's own program, for `make record-release`.
//!
//! Its data is that of the release before it, which its program opens and adds to. So one archive has every kind of
//! object, in each format that the program leaves behind.

use super::Release;
use super::released_ring::ReleasedRing;
use super::upgrade::old_program;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Writes objects in the release's own formats. A feature that stores a new kind of object creates one here, and reads
/// it in `reading.rs`.
fn add_data(ring: &ReleasedRing, time: Timestamp) {
    let run = |line: &str, rest: &[&str]| ring.text("beijing", &[&line.split(' ').collect::<Vec<_>>(), rest].concat());

    run("data get corpus corpus", &[]);
    std::fs::write(ring.path().join("corpus/small.txt"), format!("written at {time}\n")).unwrap();
    run("data put corpus corpus", &[]);

    let name = format!("written-{}", time.as_second());
    let script = "mkdir -p model state && seq 100000 > model/weights && date > state/s && wc -l model/weights";
    run(
        "run -q --no-workdir --fetch model --output fetched-model --checkpoint state --name",
        &[&name, "--", "sh", "-c", script],
    );
}

fn stored(ring: &ReleasedRing, last: &Release) -> Value {
    let mut stored = ring.read_accounts(last.expected()["stored"]["lists"].as_object().unwrap().keys());

    // An open statement and a volume's rent keep growing.
    let lists = &mut stored["lists"];
    lists["beijing statements"].as_array_mut().unwrap().retain(|row| row["state"] == "agreed");
    for receipts in ["beijing receipts", "dalian receipts"] {
        lists[receipts].as_array_mut().unwrap().retain(|row| row["kind"] != "volume");
    }

    stored.as_object_mut().unwrap().append(ring.read_all().as_object_mut().unwrap());
    stored
}

/// Adds the verb at `path` with its flags, and then the verbs below it.
fn add_verbs(ring: &ReleasedRing, path: &[&str], verbs: &mut Map<String, Value>) {
    let help = String::from_utf8(ring.run(&[path, &["--help"]].concat()).stdout).unwrap();

    // A flag begins in the third or seventh column. Its description, which may name other flags, is indented further.
    let flags = help.lines().filter_map(|line| {
        let (start, flag) = line.split_at_checked(6)?;
        let is_flag = flag.starts_with("--") && (start == "      " || start.starts_with("  -"));
        flag.split([' ', '[', '=', '.']).next().filter(|_| is_flag)
    });
    verbs.insert(path.join(" "), json!(flags.collect::<BTreeSet<_>>()));

    for name in listed_verbs(&help) {
        if !["", "help"].contains(&name) {
            add_verbs(ring, &[path, &[name]].concat(), verbs);
        }
    }
}

/// The verbs that a help lists: one to a line, or in the top-level help several after the title of their group.
fn listed_verbs(help: &str) -> Vec<&str> {
    let section = |heading: &'static str| {
        let lines = help.lines().skip_while(move |line| !line.starts_with(heading)).skip(1);
        lines.take_while(|line| !line.is_empty()).filter_map(|line| line.strip_prefix("  "))
    };

    let single = section("Commands:").chain(section("Run jobs:")).filter_map(|line| line.split(' ').next());
    let groups = section("More commands").filter_map(|line| line.rsplit("  ").next());
    single.chain(groups.flat_map(|names| names.split(", "))).collect()
}

/// Every operation, parameter and schema field of the OpenAPI document.
fn api_names(document: &Value) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            names.insert(format!("{method} {path}"));
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                names.insert(format!("{method} {path} ?{}", parameter["name"].as_str().unwrap()));
            }
        }
    }

    for (schema, description) in document["components"]["schemas"].as_object().unwrap() {
        for (field, _) in description["properties"].as_object().into_iter().flatten() {
            names.insert(format!("{schema}.{field}"));
        }
    }
    names
}

fn names(ring: &ReleasedRing) -> Value {
    let mut verbs = Map::new();
    add_verbs(ring, &[], &mut verbs);

    let document = serde_json::from_str(&ring.fetch(0, "/v1/openapi.json").unwrap()).unwrap();
    let metrics = ring.fetch(0, "/metrics").unwrap();
    let metrics: BTreeSet<_> =
        metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect();

    json!({ "verbs": verbs, "api": api_names(&document), "metrics": metrics })
}

/// Writes into the folder `CAUSEWAY_RECORD`. If that has `data.tar.xz` and `recorded-at` already, they are kept.
#[test]
#[ignore = "writes a release's files: make record-release"]
fn record_the_release() {
    let folder = PathBuf::from(std::env::var_os("CAUSEWAY_RECORD").expect("CAUSEWAY_RECORD names a folder"));
    let program = Path::new(old_program());
    let archive = folder.join("data.tar.xz");
    let last = Release::last();

    if !archive.exists() {
        let ring = ReleasedRing::start(program, &last.file("data.tar.xz"), last.recorded_at());
        add_data(&ring, last.recorded_at());
        ring.archive(&archive);

        let later = last.recorded_at() + SignedDuration::from_hours(1);
        std::fs::write(folder.join("recorded-at"), format!("{later}\n")).unwrap();
    }

    let time = std::fs::read_to_string(folder.join("recorded-at")).unwrap().trim().parse().unwrap();
    let ring = ReleasedRing::start(program, &archive, time);
    let expected = json!({ "stored": stored(&ring, &last), "names": names(&ring) });
    std::fs::write(folder.join("expected.json"), format!("{expected:#}\n")).unwrap();

    let config = ring.run(&["config", "print"]);
    assert!(config.status.success(), "{}", String::from_utf8_lossy(&config.stderr));
    std::fs::write(folder.join("node.toml"), config.stdout).unwrap();
}
