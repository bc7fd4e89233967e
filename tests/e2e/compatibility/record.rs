//! Records a release's data and names with the release's own program, for `make record-release`.
//!
//! Its data is that of the release before it, which its program opens and adds to. So one archive has every kind of
//! object, in each format that the program leaves behind.

use super::Release;
use super::reading::INTERRUPTED;
use super::recovery::AFTER_BACKUP;
use super::released_ring::{BACKUP, ReleasedRing, STANDBY};
use super::upgrade::old_program;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// FastCDC finds a boundary at this line. A file that repeats it consists of equal chunks of the least size, which a
/// store keeps once.
const REPEATED_LINE: &str = "a repeated line 1311599\n";
const LINES_IN_A_CHUNK: usize = 10_925;

/// The first run saves a checkpoint and never ends. Only a run that starts from that checkpoint succeeds.
const INTERRUPTED_SCRIPT: &str = r#"
if [ -z "$CAUSEWAY_CHECKPOINT_RESTORED" ]; then
    mkdir -p state && echo step-1 > state/s && exec sleep 86400
fi
cat state/s > report && cksum repeated.txt >> report
"#;

/// Runs a command in Beijing. `line` is split at spaces, and `rest` is not.
fn run(ring: &ReleasedRing, line: &str, rest: &[&str]) {
    ring.text("beijing", &[&line.split(' ').collect::<Vec<_>>(), rest].concat());
}

/// Writes objects in the release's own formats. A feature that stores a new kind of object creates one here, and reads
/// it in `reading.rs`. Keep them small: stored files are encrypted, and up to three regions have a copy.
fn add_data(ring: &mut ReleasedRing, time: Timestamp) {
    let suffix = time.as_second();

    // This raises the ring to version 8, at which large uploads get list names.
    run(ring, "member policy --notice-period 365d", &[]);

    std::fs::create_dir(ring.path().join("remarks")).unwrap();
    std::fs::write(ring.path().join("remarks/small.txt"), format!("written at {time}\n")).unwrap();
    run(ring, "data put remarks remarks", &[]);

    let script = "mkdir -p model state && seq 1000 > model/weights && date > state/s && wc -l model/weights";
    let options = "--no-workdir --fetch model --output fetched-model --checkpoint state";
    run(ring, &format!("run -q --name written-{suffix} {options} -- sh -c"), &[script]);
    run(ring, &format!("run -q --name grid-{suffix} --no-workdir --sweep lr=0.1,0.01 -- echo {{lr}}"), &[]);

    ring.start_standby();
    add_backup_and_escrow(ring, suffix);
    add_running_task(ring, suffix);

    ring.wait_until("the standby would take over", || {
        let output = ring.run(&["--data-dir", &format!("ring/{STANDBY}"), "standby", "status", "-o", "json"]);
        let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        status["in_sync"] == true && status["automatic"] == true
    });
}

fn add_backup_and_escrow(ring: &ReleasedRing, suffix: i64) {
    run(ring, &format!("backup {BACKUP}"), &[]);

    run(ring, &format!("user create {AFTER_BACKUP}-{suffix}"), &[]);
    // The response waits until the escrow has the volume, and so the user too.
    run(ring, &format!("volume create {AFTER_BACKUP}-{suffix} --size 64MiB"), &[]);
}

/// Leaves a task running in Dalian, with a checkpoint and a list-named input.
fn add_running_task(ring: &ReleasedRing, suffix: i64) {
    std::fs::write(ring.path().join("repeated.txt"), REPEATED_LINE.repeat(32 * LINES_IN_A_CHUNK)).unwrap();

    let name = format!("{INTERRUPTED}-{suffix}");
    let options = "--in dalian --max-runtime 1d --no-workdir --input repeated.txt --checkpoint state --fetch report";
    run(ring, &format!("run -q --detach --name {name} {options} -- sh -c"), &[INTERRUPTED_SCRIPT]);

    ring.wait_until("the running task has a checkpoint", || {
        let task = ring.json("beijing", &["task", "status", &name]);
        task["state"] == "running" && task["checkpoint"].is_object()
    });
}

fn stored(ring: &ReleasedRing, last: &Release, time: Timestamp) -> Value {
    let mut stored = ring.read_accounts(last.expected()["stored"]["lists"].as_object().unwrap().keys());

    // An open statement, a volume's rent and the cost of the interrupted task keep growing.
    let lists = &mut stored["lists"];
    for statements in ["beijing statements", "dalian statements"] {
        lists[statements].as_array_mut().unwrap().retain(|row| row["state"] == "agreed");
    }
    let running =
        ring.json("beijing", &["task", "status", &format!("{INTERRUPTED}-{}", last.recorded_at().as_second())]);
    for receipts in ["beijing receipts", "dalian receipts"] {
        lists[receipts].as_array_mut().unwrap().retain(|row| row["kind"] != "volume" && row["task"] != running["id"]);
    }

    // Entries that are written after the start differ each time.
    for entries in ["beijing ledger/entries", "dalian ledger/entries"] {
        let is_archived = |row: &Value| row["written_at"].as_str().unwrap().parse::<Timestamp>().unwrap() < time;
        lists[entries].as_array_mut().unwrap().retain(is_archived);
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
        let mut ring = ReleasedRing::start(program, &last.file("data.tar.xz"), last.recorded_at());
        add_data(&mut ring, last.recorded_at());
        ring.archive(&last, &archive);

        let later = last.recorded_at() + SignedDuration::from_hours(1);
        std::fs::write(folder.join("recorded-at"), format!("{later}\n")).unwrap();
    }

    let time = std::fs::read_to_string(folder.join("recorded-at")).unwrap().trim().parse().unwrap();
    let ring = ReleasedRing::start(program, &archive, time);
    let expected = json!({ "stored": stored(&ring, &last, time), "names": names(&ring) });
    std::fs::write(folder.join("expected.json"), format!("{expected:#}\n")).unwrap();

    let config = ring.run(&["config", "print"]);
    assert!(config.status.success(), "{}", String::from_utf8_lossy(&config.stderr));
    std::fs::write(folder.join("node.toml"), config.stdout).unwrap();
}
