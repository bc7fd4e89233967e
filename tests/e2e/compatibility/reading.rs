//! What the nodes show of a release's data, under the keys of `stored` in `expected.json`. The same code records those
//! keys and checks them.

use super::released_ring::{REGIONS, ReleasedRing};
use cpi::ids::ContentDigest;
use e2e::ring::items;
use serde_json::{Value, json};

/// Starts the name of a task that was running in Dalian when the nodes stopped.
pub(super) const INTERRUPTED: &str = "interrupted";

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

impl ReleasedRing {
    /// The accounts, money and orders. Each of `lists` is a region and a route, as in `dalian tariffs`.
    pub fn read_accounts<'a>(&self, lists: impl Iterator<Item = &'a String>) -> Value {
        let rows = |page: Option<String>| items(&serde_json::from_str(&page.unwrap()).unwrap());

        let mut found = json!({});
        for name in lists {
            let (region, path) = name.split_once(' ').unwrap();
            let at = REGIONS.iter().position(|one| *one == region).unwrap();
            found["lists"][name] = rows(self.fetch(at, &format!("/v1/{path}"))).into();
        }

        let mut orders: Vec<Value> = rows(self.fetch(0, "/v1/orders")).iter().map(|one| one["id"].clone()).collect();
        orders.sort_by_key(Value::to_string);
        found["orders"] = orders.into();

        let visible = rows(self.fetch_as("conf/researcher.token", 0, "/v1/tasks"));
        found["token sees"] = visible.iter().map(|task| task["name"].clone()).collect();
        found["audit verifies"] = self.run(&["--data-dir", "ring/beijing", "audit", "verify"]).status.success().into();
        found
    }

    /// What the CLI shows of the members, identifiers, tasks and files. Lets the waiting task run.
    pub fn read_all(&self) -> Value {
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
            if name.starts_with("grid") {
                let log = self.text("beijing", &["task", "logs", &format!("{name}.1")]);
                found[format!("sweep {name}")] = json!([status(), log]);
                continue;
            }
            if name.starts_with(INTERRUPTED) {
                found["continued"][name] = self.read_continued(name);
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
                let fetched = self.path().join("fetched");
                self.text("beijing", &["task", "artifacts", id, "--output", fetched.to_str().unwrap()]);
                found["output"] = std::fs::read_to_string(fetched.join("out.txt")).unwrap().into();
            }
        }

        if found.get("task saves").is_some() {
            found["files"] = self.read_files();
        }
        found
    }

    /// Waits until an interrupted task has succeeded, and returns what its last run found in its checkpoint and input.
    pub fn read_continued(&self, name: &str) -> Value {
        self.text("beijing", &["task", "wait", name, "--timeout", "3m"]);
        let task = self.json("beijing", &["task", "status", name]);
        assert_eq!(task["state"], "succeeded", "{task}");

        self.text("beijing", &["task", "artifacts", name, "--output", name]);
        let report = std::fs::read_to_string(self.path().join(name).join("report")).unwrap();
        json!({ "id": task["id"], "runs": task["runs"], "report": report })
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

        let corpus = self.path().join("corpus");
        run("data get corpus", &[corpus.to_str().unwrap()]);
        for name in ["large.txt", "small.txt"] {
            let content = std::fs::read(corpus.join(name)).unwrap();
            found["dataset"][name] = ContentDigest::of(&content).hex().into();
        }

        let workdir = self.path().join("empty");
        std::fs::create_dir(&workdir).unwrap();
        let output = run(
            "run -q --resume saves --volume notes:notes --input data:corpus --workdir",
            &[workdir.to_str().unwrap(), "--", "cat", "state/s", "notes/n", "corpus/small.txt"],
        );
        found["a run reads them"] = output.into();

        if self.path().join("conf/chunk-store").exists() {
            found["chunk store"] = self.read_chunk_store();
        }
        found
    }

    /// The kinds of data that 0.4.0 added: a policy, terms, thresholds, a snapshot, and a folder as an output.
    fn read_chunk_store(&self) -> Value {
        let run = |line: &str| self.text("beijing", &line.split(' ').collect::<Vec<_>>());
        let mut found = json!({
            "policy": self.json("beijing", &["project", "policy", "bank"])["policy"],
            "terms": self.json("dalian", &["booking", "terms", "h800"]),
            "thresholds": self.json("beijing", &["approval", "thresholds"]),
        });

        run("volume create restored --size 64MiB");
        run("volume restore restored volume.notes --yes");
        found["snapshot"] = run("run -q --no-workdir --volume restored:restored -- cat restored/n").into();

        run("task artifacts folder --output folder");
        for name in ["config", "weights"] {
            let content = std::fs::read(self.path().join("folder/model").join(name)).unwrap();
            found["output"][name] = ContentDigest::of(&content).hex().into();
        }
        found
    }
}
