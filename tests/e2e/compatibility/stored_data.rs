//! Three nodes of this build start on the data folders of a release, and show everything that the release showed.

use super::{RELEASES, Release};
use cpi::ids::ContentDigest;
use e2e::ports::Port;
use e2e::ring::{binary, causeway, items, kill_runs_below};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

const REGIONS: [&str; 3] = ["beijing", "dalian", "jinhua"];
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
/// The commands whose lists of names are recorded from 0.3.0 on.
const NAME_LISTS: &[&str] = &[
    "data list",
    "volume list",
    "workspace list",
    "service list",
    "service key list chat",
    "booking list",
    "voucher list",
];

/// Compiles a library into `folder` that sets the wall clock of a process to `time`.
fn shifted_clock(folder: &Path, time: &str) -> PathBuf {
    let offset_s = time.parse::<jiff::Timestamp>().unwrap().as_second() - jiff::Timestamp::now().as_second();
    let (source, library) = (folder.join("shifted_clock.c"), folder.join("shifted_clock.so"));
    std::fs::write(&source, include_str!("shifted_clock.c")).unwrap();
    let mut cc = Command::new("cc");
    cc.args(["-Wall", "-Werror", "-shared", "-fPIC", &format!("-DOFFSET_S={offset_s}"), "-o"])
        .arg(&library)
        .arg(source);
    assert!(cc.status().unwrap().success());
    library
}

struct ReleasedRing {
    folder: tempfile::TempDir,
    nodes: Vec<Child>,
    http: [Port; 3],
    mesh: [Port; 3],
    gateway: Port,
}

impl ReleasedRing {
    fn start(release: Release) -> Self {
        let ports = || REGIONS.map(|_| Port::take().unwrap());
        let mut ring = Self {
            folder: tempfile::tempdir().unwrap(),
            nodes: Vec::new(),
            http: ports(),
            mesh: ports(),
            gateway: Port::take().unwrap(),
        };
        let folder = ring.folder.path();
        // Runs have user ids of their own and must reach their folders.
        std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o755)).unwrap();
        let mut tar = Command::new("tar");
        assert!(
            tar.arg("-xJf")
                .arg(release.file("data.tar.xz"))
                .arg("--no-same-owner")
                .current_dir(folder)
                .status()
                .unwrap()
                .success()
        );

        let config = folder.join("conf/beijing.toml");
        let moved = std::fs::read_to_string(&config).unwrap().replace(":25485", &format!(":{}", ring.gateway.number));
        std::fs::write(config, moved).unwrap();
        let address = |at: usize| format!("/ip4/127.0.0.1/udp/{}/quic-v1", ring.mesh[at].number);
        let clock = shifted_clock(folder, release.recorded_at);
        for (at, region) in REGIONS.iter().enumerate() {
            let peers = REGIONS.iter().enumerate().filter(|(other, _)| *other != at);
            let peers: Vec<String> = peers.map(|(other, name)| format!("{name} = \"{}\"", address(other))).collect();
            let mut node = Command::new(binary("causeway").unwrap());
            node.env("LD_PRELOAD", &clock)
                .args(["node", "--config", &format!("conf/{region}.toml")])
                .args(["--set", &format!("http.listen=127.0.0.1:{}", ring.http[at].number)])
                .args(["--set", &format!("mesh.listen=[\"{}\"]", address(at))])
                .args(["--set", &format!("mesh.dial_map={{ {} }}", peers.join(", "))])
                .env("CAUSEWAY_NODES_DIR", folder.join("nodes"))
                .stderr(std::fs::File::create(folder.join(format!("{region}.log"))).unwrap())
                .current_dir(folder);
            ring.nodes.push(node.spawn().unwrap());
        }
        ring.wait_until("all nodes are ready", || (0..3).all(|at| ring.fetch(at, "/readyz").is_some()));
        ring
    }

    fn wait_until(&self, what: &str, condition: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !condition() {
            let log = || std::fs::read_to_string(self.folder.path().join("beijing.log")).unwrap();
            assert!(Instant::now() < deadline, "timed out waiting until {what}\n{}", log());
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// The body of a successful GET.
    fn fetch(&self, at: usize, path: &str) -> Option<String> {
        self.fetch_as(&format!("ring/{}/api.key", REGIONS[at]), at, path)
    }

    fn fetch_as(&self, key_file: &str, at: usize, path: &str) -> Option<String> {
        let key = std::fs::read_to_string(self.folder.path().join(key_file)).unwrap();
        let _ = rustls::crypto::ring::default_provider().install_default();
        let request = async {
            let client = reqwest::Client::builder().no_proxy().build().unwrap();
            let response = client
                .get(format!("http://127.0.0.1:{}{path}", self.http[at].number))
                .bearer_auth(key.trim())
                .send()
                .await;
            response.ok()?.error_for_status().ok()?.text().await.ok()
        };
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(request)
    }

    fn text(&self, region: &str, arguments: &[&str]) -> String {
        let output = causeway(&self.folder.path().join("ring").join(region), arguments).unwrap();
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn json(&self, region: &str, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.text(region, &[arguments, &["-o", "json"]].concat())).unwrap()
    }

    /// Checks the accounts, money and orders of a release that has them, and takes them out of `stored`.
    fn check_accounts(&self, stored: &mut Value) {
        let mut take = |key: &str| stored.as_object_mut().unwrap().remove(key);
        let Some(lists) = take("lists") else { return };
        let rows = |page: Option<String>| items(&serde_json::from_str(&page.unwrap()).unwrap());
        for (name, released) in lists.as_object().unwrap() {
            let (region, path) = name.split_once(' ').unwrap();
            let at = REGIONS.iter().position(|one| *one == region).unwrap();
            let found = rows(self.fetch(at, &format!("/v1/{path}")));
            for old in released.as_array().unwrap() {
                let closest = found.iter().map(|new| differences(old, new, name)).min_by_key(Vec::len);
                assert_eq!(closest, Some(Vec::new()), "{name}: {old}");
            }
        }
        let mut orders: Vec<Value> = rows(self.fetch(0, "/v1/orders")).iter().map(|one| one["id"].clone()).collect();
        orders.sort_by_key(Value::to_string);
        assert_eq!(take("orders"), Some(orders.into()));
        let visible = rows(self.fetch_as("conf/researcher.token", 0, "/v1/tasks"));
        assert_eq!(take("token sees"), Some(visible.iter().map(|task| task["name"].clone()).collect()));
        let verified = causeway(&self.folder.path().join("ring/beijing"), &["audit", "verify"]).unwrap();
        assert_eq!(take("audit verifies"), Some(verified.status.success().into()));
    }

    /// What the CLI shows of the data, under the keys of `stored` in `expected.json`. Lets the waiting task run.
    fn read_all(&self) -> Value {
        let mut members = items(&self.json("beijing", &["member", "list"]));
        members.sort_by_key(|member| member["region"].to_string());
        let mut found = json!({ "members": members.iter().map(|member| &member["region"]).collect::<Vec<_>>() });
        for region in REGIONS {
            for key in self.text(region, &["id", "search", "--state", "all", "-o", "name"]).lines() {
                found[format!("{region} history {key}")] = self.json(region, &["id", "history", key]);
            }
        }
        let mut tasks = items(&self.json("beijing", &["task", "list"]));
        tasks.sort_by_key(|task| task["name"] == "pending-after");
        for task in tasks {
            let (id, name) = (task["id"].as_str().unwrap(), task["name"].as_str().unwrap());
            let status = || self.json("beijing", &["task", "status", id]);
            // The service and the workspace start and stop their own tasks.
            if name.starts_with("chat") || name.starts_with("lab") {
                continue;
            }
            if name == "sweep" {
                found["array"] = json!([task["state"], self.text("beijing", &["task", "logs", "sweep.2"])]);
                continue;
            }
            if name == "pending-after" {
                self.wait_until("the dependent task succeeds", || status()["state"] == "succeeded");
                found["dependent runs"] = true.into();
                continue;
            }
            if name == "pending" {
                found["waiting state"] = task["state"].clone();
                self.text("jinhua", &["pool", "uncordon", "ascend"]);
                self.wait_until("the waiting task succeeds", || status()["state"] == "succeeded");
                found["waiting task runs"] = status()["state"].clone();
                continue;
            }
            found[format!("task {name}")] = status();
            found[format!("log {name}")] = self.text("beijing", &["task", "logs", id]).into();
            found[format!("events {name}")] = self.json("beijing", &["task", "events", id]);
            if name == "succeeds" {
                let fetched = self.folder.path().join("fetched");
                self.text("beijing", &["task", "artifacts", id, "--output", fetched.to_str().unwrap()]);
                found["output"] = std::fs::read_to_string(fetched.join("out.txt")).unwrap().into();
            }
        }

        if found.get("task saves").is_some() {
            found["files"] = self.read_files();
        }
        found
    }

    /// The kinds of data that 0.3.0 added. Runs a task that reads a checkpoint, a volume and a dataset.
    fn read_files(&self) -> Value {
        let run = |words: &str, rest: &[&str]| {
            let arguments: Vec<&str> = words.split(' ').chain(rest.iter().copied()).collect();
            self.text("beijing", &arguments)
        };

        let mut found = json!({});
        for list in NAME_LISTS {
            let output = run(list, &["-o", "name"]);
            let mut names: Vec<&str> = output.lines().collect();
            names.sort_unstable();
            found[*list] = names.into();
        }

        let corpus = self.folder.path().join("corpus");
        run("data get corpus", &[corpus.to_str().unwrap()]);
        for name in ["large.txt", "small.txt"] {
            let content = std::fs::read(corpus.join(name)).unwrap();
            found["dataset"][name] = ContentDigest::of(&content).hex().into();
        }

        let workdir = self.folder.path().join("empty");
        std::fs::create_dir(&workdir).unwrap();
        let output = run(
            "run -q --resume saves --volume notes:notes --input data:corpus --workdir",
            &[workdir.to_str().unwrap(), "--", "cat", "state/s", "notes/n", "corpus/small.txt"],
        );
        found["a run reads them"] = output.into();
        found
    }
}

impl Drop for ReleasedRing {
    fn drop(&mut self) {
        kill_runs_below(self.folder.path());
        for node in &mut self.nodes {
            let _ = node.wait();
        }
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

fn opens_whole_with_its_metrics(release: Release) -> ReleasedRing {
    let (ring, mut expected) = (ReleasedRing::start(release), release.expected());
    ring.check_accounts(&mut expected["stored"]);
    assert_eq!(differences(&expected["stored"], &ring.read_all(), ""), [""; 0]);
    let log = std::fs::read_to_string(ring.folder.path().join("beijing.log")).unwrap();
    assert!(log.starts_with(&release.recorded_at[..13]), "the nodes' clocks were not shifted: {log}");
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
    let ring = opens_whole_with_its_metrics(RELEASES[0]);
    let owners = |filter: &[&str]| ring.text("beijing", &[&["task", "list", "-o", "name"], filter].concat());
    assert_eq!(owners(&["--project", "default", "--user", "operator"]), owners(&[]));
}

#[test]
fn the_data_of_db17c1c_opens_whole() {
    opens_whole_with_its_metrics(RELEASES[1]);
}

#[test]
fn the_data_of_0d3bb1c_opens_whole() {
    opens_whole_with_its_metrics(RELEASES[2]);
}

#[test]
fn the_comparison_allows_additions_only() {
    let old = json!({ "a": [1, { "b": null }], "detail": "x" });
    assert!(differences(&old, &json!({ "a": [1, { "b": null, "c": 2 }, 3], "detail": "y" }), "").is_empty());
    assert_eq!(differences(&old, &json!({ "a": [2, {}] }), ""), ["/a/0 was 1, and is 2", "/a/1/b is gone"]);
    assert_eq!(differences(&old, &json!({ "a": [1] }), "").len(), 1);
}
