//! Structural rules of the repository: which crate may depend on which, where large libraries may be used, what the pure
//! crates may not touch, and how long a file may be. ARCHITECTURE.md gives the reasons.

use crate::{fail_on, root};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Top-level folder, and the other top-level folders whose crates its crates may depend on.
const LAYERS: &[(&str, &[&str])] = &[
    ("cpi", &[]),
    ("consensus", &["cpi"]),
    ("adapters", &["cpi"]),
    ("node", &["cpi", "consensus", "adapters"]),
    ("netsim", &["cpi", "consensus"]),
    ("tests", &["cpi", "consensus", "adapters", "node", "netsim"]),
];

/// The one crate of `consensus` that adapters may use. It depends only on `cpi`.
const GANG: &str = "consensus-gang";

/// The folders of `node/`, from the bottom. A crate may depend on those of its own folder and of earlier ones.
const NODE_LAYERS: &[&str] = &[
    "base",
    "migrate",
    "federation",
    "shared",
    "workloads",
    "capacity",
    "money",
    "products",
    "operations",
    "interfaces",
];

/// The crates that build the programs. Only the tests depend on them, or an edit to one crate would rebuild everything.
const PROGRAMS: &[&str] = &["adapters", "node"];

/// The sandbox and the SSH server inside it. The plugin host and the runner depend on them.
const SANDBOX: &[&str] = &["adapter-builtin", "adapter-entry"];

/// Crate, and what it must build without.
const BUILDS_WITHOUT: &[(&str, &[&str])] = &[
    ("cpi", &["rocksdb", "openraft", "tokio"]),
    ("consensus-core", &["consensus-registry", "rocksdb", "openraft", "tokio"]),
    ("consensus-registry", &["consensus-core", "rocksdb", "openraft", "tokio"]),
    ("consensus-raft", &["consensus-core"]),
    ("consensus-billing", &["rocksdb", "openraft", "tokio"]),
    ("consensus-credit", &["rocksdb", "openraft", "tokio"]),
    (GANG, &["consensus-core", "rocksdb", "openraft", "tokio"]),
    ("netsim", &["rocksdb", "openraft", "tokio"]),
    ("node-import", &["rocksdb", "openraft", "tokio"]),
    ("node-api", SANDBOX),
    ("node-config", SANDBOX),
    ("node-tasks", SANDBOX),
    ("node-client", SANDBOX),
    ("node-lab", SANDBOX),
    ("node-client", &["rocksdb", "openraft", "libp2p"]),
    ("node-cli", &["rocksdb", "openraft", "libp2p"]),
    ("node", &["kube", "adapter-kubernetes", "adapter-platforms"]),
    ("e2e", &["node", "node-tasks", "node-registry"]),
    ("causeway-adapter-skeleton", &["cpi"]),
];

/// Library, as it is named in code, and the only paths that may name it.
const CONFINED: &[(&str, &[&str])] = &[
    ("libp2p", &["node/base/mesh/"]),
    ("libp2p_stream", &["node/base/mesh/"]),
    ("openraft", &["consensus/raft/"]),
    ("rocksdb", &["consensus/store/"]),
    // The two caches are local files that can be rebuilt, and that exceed the codec's limit.
    (
        "bincode",
        &[
            "consensus/base/src/codec.rs",
            "tests/golden/",
            "adapters/files/src/cache/versions.rs",
            "adapters/files/src/folder/digest_cache.rs",
        ],
    ),
    ("landlock", &["adapters/builtin/src/local/"]),
    ("seccompiler", &["adapters/builtin/src/local/"]),
    (
        "axum",
        &[
            "node/base/http/",
            "node/src/http/",
            "node/base/api/src/problem.rs",
            "/routes/",
            "/routes.rs",
            "node/federation/access/src/sso/tests/",
            "node/interfaces/commands/src/machines/tests.rs",
            "node/interfaces/commands/src/tests/",
            "node/workloads/tasks/src/negotiation/tests/",
        ],
    ),
    ("clap_complete", &["node/src/cli/", "node/interfaces/client/"]),
];

/// The folders of pure code.
const PURE: &[&str] = &[
    "cpi/src/",
    "consensus/base/src/",
    "consensus/registry/src/",
    "consensus/core/src/",
    "consensus/billing/src/",
    "consensus/credit/src/",
    "consensus/gang/src/",
];
/// Reads the clocks for the Raft driver. The simulator constructs its `Moment`s without doing so.
const READS_CLOCKS: &str = "consensus/registry/src/freshness/moment.rs";
/// What pure code may not name, and why.
const BANNED: &[(&str, &str)] = &[
    ("Instant::now", "the caller passes the time"),
    ("SystemTime::now", "the caller passes the time"),
    ("Timestamp::now", "the caller passes the time"),
    ("Moment::now", "the caller passes the time"),
    ("HashMap", "its order differs from run to run; use BTreeMap"),
    ("HashSet", "its order differs from run to run; use BTreeSet"),
    ("rand::rng", "the caller passes a seed"),
    ("thread_rng", "the caller passes a seed"),
    ("StdRng", "it changes between releases of rand; use rand_chacha"),
    ("std::fs", "only drivers use the disk"),
    ("std::net::Tcp", "only drivers use sockets"),
    ("tokio::", "only drivers are async"),
    ("println!", "state machines return actions instead"),
];

/// What reads the system's clock, which may be wrong.
const SYSTEM_CLOCK: &[&str] =
    &["SystemTime::now", "Timestamp::now", "Zoned::now", "UNIX_EPOCH.elapsed", "modified()?.elapsed"];
/// The paths below `node/` that may read it.
const READS_SYSTEM_CLOCK: &[&str] = &[
    "base/api/src/time.rs",
    // Clients have no guard.
    "interfaces/",
    "src/cli/",
    // These seed a counter with microseconds, so that it exceeds that of a process which has just ended.
    "base/identity/src/signer.rs",
    "workloads/tasks/src/negotiation/read_model.rs",
];

/// Files below `node/` with unsupervised spawns, and how many. Each lasts for one request, run or connection, except
/// the HTTP listener, whose failure `/readyz` could not report.
const SHORT_LIVED_SPAWNS: &str = "
    shared/artifacts/src/usage.rs:1 money/billing/src/rows.rs:1 money/credit/src/routes.rs:1 base/http/src/server.rs:2 base/http/src/stream.rs:1
    capacity/intake/src/disputes/mod.rs:1 capacity/intake/src/service.rs:1 base/mesh/src/bulk/mod.rs:1 base/mesh/src/inbound.rs:2 base/mesh/src/join.rs:1
    base/mesh/src/link.rs:2 base/mesh/src/ping.rs:1 base/mesh/src/core.rs:1 base/mesh/src/tunnel.rs:1 capacity/orders/src/service.rs:1 workloads/runs/src/activity.rs:1 workloads/runs/src/custodians.rs:2
    workloads/runs/src/events.rs:1 workloads/runs/src/ending.rs:2 workloads/runs/src/housekeeping.rs:6 workloads/runs/src/resupply.rs:1
    products/streams/src/apps/links.rs:1 products/streams/src/routes/extend.rs:1 products/streams/src/routes/app_proxy.rs:2 products/datasets/src/settings.rs:1
    operations/scheduling/src/service.rs:1 capacity/supply/src/adapters/conformance.rs:1 capacity/supply/src/adapters/mod.rs:1
    capacity/supply/src/hosts/driver.rs:1 base/telemetry/src/spawn.rs:1 capacity/supply/src/workers/gang/driver.rs:1
    workloads/runs/src/images.rs:1 workloads/runs/src/opening.rs:1 workloads/runs/src/renewal.rs:2 workloads/runs/src/starting.rs:3 workloads/runs/src/stall/mod.rs:1
    products/gateway/src/service/models.rs:1 products/gateway/src/service/review.rs:2 products/services/src/polling.rs:1
    products/gateway/src/link.rs:1 products/gateway/src/routes/listener.rs:1 capacity/supply/src/workers/gang/mod.rs:1
    capacity/guests/src/bans.rs:1 shared/artifacts/src/routes.rs:1
    capacity/supply/src/additions/mod.rs:1 capacity/supply/src/operations/driver.rs:2
    capacity/supply/src/workers/backend.rs:2 capacity/supply/src/workers/monitor.rs:1 workloads/tasks/src/checkpoints/custodian.rs:2
    workloads/tasks/src/negotiation/copies.rs:1 workloads/tasks/src/negotiation/performing.rs:1 workloads/tasks/src/quotas/mod.rs:1
    workloads/tasks/src/routes/retry.rs:1 workloads/tasks/src/service/arrivals.rs:1 workloads/tasks/src/service/deferred/driver.rs:1
    workloads/tasks/src/service/submit/mod.rs:1 workloads/tasks/src/service/storage.rs:1 workloads/tasks/src/checkpoints/archives.rs:1
    workloads/tasks/src/copies/sealed/keeper.rs:1";

/// A longer file has more than one job.
const LINES_MAX: usize = 700;

pub(crate) struct Source {
    pub path: String,
    pub text: String,
}

impl Source {
    /// The text without comments, string literals and `#[cfg(test)]` items. Relies on rustfmt's indentation.
    fn code(&self) -> String {
        let mut out = String::new();
        let mut lines = self.text.lines();
        while let Some(line) = lines.next() {
            if let Some(indent) = line.strip_suffix("#[cfg(test)]").filter(|indent| indent.trim().is_empty()) {
                let is_last = |line: &&str| {
                    line.strip_prefix(indent)
                        .is_some_and(|rest| !rest.starts_with([' ', '/']) && rest.ends_with([';', '}', ',']))
                };
                lines.find(is_last);
                continue;
            }
            let code = line.split("//").next().unwrap_or_default();
            let outside: String = code.split('"').step_by(2).collect::<Vec<_>>().join("\"\"");
            out.push_str(&outside);
            out.push('\n');
        }
        out
    }

    pub fn is_test(&self) -> bool {
        self.path.contains("/tests/") || self.path.ends_with("/tests.rs") || self.path.contains("/benches/")
    }
}

pub(crate) fn sources() -> Vec<Source> {
    let root = root();
    let mut folders: Vec<PathBuf> = LAYERS.iter().map(|(folder, _)| root.join(folder)).collect();
    let mut out = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).expect("a folder of sources").flatten() {
            let path = entry.path();
            let name = entry.file_name();
            if path.is_dir() {
                if name != "target" && name != "generated" {
                    folders.push(path);
                }
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = std::fs::read_to_string(&path).expect("a source is text");
                let path = path.strip_prefix(&root).expect("below the root").display().to_string();
                out.push(Source { path, text });
            }
        }
    }
    out.sort_by(|a, b| a.path.cmp(&b.path));
    assert!(out.len() > 50, "the sources were not found");
    out
}

/// Whether `code` names the crate `library`: as a path or in a `use`.
fn names(code: &str, library: &str) -> bool {
    code.match_indices(library).any(|(at, _)| {
        let before = code[..at].chars().next_back();
        let after = &code[at + library.len()..];
        let begins = before.is_none_or(|c| !c.is_alphanumeric() && c != '_' && c != ':' && c != '.');
        begins && (after.starts_with("::") || after.starts_with(';'))
    })
}

/// The workspace's packages, from `cargo metadata`.
fn packages() -> Vec<serde_json::Value> {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    let output = Command::new(cargo)
        .args(["metadata", "--no-deps", "--format-version", "1", "--offline"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).expect("cargo prints JSON");
    metadata["packages"].as_array().expect("packages").clone()
}

fn name(value: &serde_json::Value) -> &str {
    value["name"].as_str().expect("a name")
}

fn dependencies(package: &serde_json::Value) -> impl Iterator<Item = &serde_json::Value> {
    package["dependencies"].as_array().expect("dependencies").iter()
}

#[test]
fn dependencies_follow_the_layers() {
    let (packages, root) = (packages(), root());
    let layer = |package: &serde_json::Value| {
        let manifest = Path::new(package["manifest_path"].as_str().expect("a path")).canonicalize().expect("exists");
        let found = LAYERS.iter().find(|(folder, _)| manifest.starts_with(root.join(folder)));
        found.unwrap_or_else(|| panic!("{} is in none of the top-level folders", name(package)))
    };
    let layers: BTreeMap<&str, &str> = packages.iter().map(|package| (name(package), layer(package).0)).collect();
    let mut problems = Vec::new();
    for package in &packages {
        let (own, may_use) = layer(package);
        for other in dependencies(package)
            .filter(|one| !["golden", "node-testkit", "timing"].contains(&name(one)) || one["kind"] != "dev")
            .map(name)
        {
            let Some(theirs) = layers.get(other) else { continue };
            let is_allowed = theirs == own || may_use.contains(theirs) || (*own == "adapters" && other == GANG);
            if !is_allowed || (PROGRAMS.contains(&other) && *own != "tests") {
                problems.push(format!("{} must not depend on {other}", name(package)));
            }
        }
    }
    fail_on(problems);
}

/// The position in [`NODE_LAYERS`] of a crate in a folder of `node/`. `None` for other crates, and for the program.
fn node_layer(package: &serde_json::Value) -> Option<usize> {
    let manifest = Path::new(package["manifest_path"].as_str().expect("a path")).canonicalize().expect("exists");
    let folder = manifest.parent()?.strip_prefix(root().join("node")).ok()?.iter().next()?;

    let position = NODE_LAYERS.iter().position(|layer| folder == *layer);
    assert!(position.is_some(), "{} is in none of the node's layers", name(package));
    position
}

#[test]
fn no_crate_of_the_node_depends_on_a_higher_layer() {
    let packages = packages();
    let layers: BTreeMap<&str, usize> =
        packages.iter().filter_map(|package| Some((name(package), node_layer(package)?))).collect();
    assert!(layers.len() > NODE_LAYERS.len(), "the node's crates were not found");

    let mut problems = Vec::new();
    for package in &packages {
        let Some(&own) = layers.get(name(package)) else { continue };
        for other in dependencies(package).map(name) {
            if let Some(&theirs) = layers.get(other).filter(|theirs| **theirs > own) {
                let [own, theirs] = [own, theirs].map(|layer| NODE_LAYERS[layer]);
                problems.push(format!("{} in node/{own} must not depend on {other} in node/{theirs}", name(package)));
            }
        }
    }
    fail_on(problems);
}

#[test]
fn crates_build_without_what_they_do_not_need() {
    let packages = packages();
    let mut problems = Vec::new();
    for (root, unwanted) in BUILDS_WITHOUT {
        assert!(packages.iter().any(|package| name(package) == *root), "there is no crate {root}");
        let (mut reached, mut queue) = (BTreeSet::new(), vec![*root]);
        while let Some(next) = queue.pop() {
            let ours = packages.iter().filter(|package| name(package) == next);
            let needed = ours.flat_map(dependencies).filter(|dependency| dependency["kind"] != "dev").map(name);
            queue.extend(needed.filter(|other| reached.insert(*other)));
        }
        problems.extend(unwanted.iter().filter(|one| reached.contains(*one)).map(|one| format!("{root} needs {one}")));
    }
    fail_on(problems);
}

/// Only tests inject bugs: no other source names a `Flaw` or calls `plant`.
#[test]
fn only_tests_inject_bugs() {
    let (mut problems, mut in_tests) = (Vec::new(), 0);
    for source in sources() {
        let code = source.code();
        let plants = code.contains("Flaw::") || code.contains("plant(");
        let defines = source.path.ends_with("/flaw.rs");
        if ["tests/", "netsim/tests/", "node/src/flaw.rs"].iter().any(|path| source.path.starts_with(path)) {
            in_tests += usize::from(plants);
        } else if plants && !defines {
            problems.push(format!("{} injects a bug outside the tests", source.path));
        }
    }
    assert!(in_tests > 1, "no test injects a bug; was `Flaw` renamed?");
    fail_on(problems);
}

#[test]
fn large_libraries_stay_in_their_modules() {
    let mut problems = Vec::new();
    for source in sources() {
        let code = source.code();
        for (library, paths) in CONFINED {
            if names(&code, library) && !paths.iter().any(|path| source.path.contains(path)) {
                problems.push(format!("{} names {library}, which belongs in {}", source.path, paths.join(", ")));
            }
        }
    }
    fail_on(problems);
}

#[test]
fn pure_code_uses_no_clock_io_or_global_randomness() {
    let mut problems = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        let pure = PURE.iter().any(|folder| source.path.starts_with(folder)) && source.path != READS_CLOCKS;
        if !pure {
            continue;
        }
        let code = source.code();
        for (word, why) in BANNED.iter().filter(|(word, _)| code.contains(word)) {
            problems.push(format!("{} names {word}: {why}", source.path));
        }
    }
    fail_on(problems);
}

#[test]
fn the_node_reads_one_clock() {
    let mut problems = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        let Some(path) = source.path.strip_prefix("node/") else { continue };
        if READS_SYSTEM_CLOCK.iter().any(|exempt| path.starts_with(exempt)) {
            continue;
        }

        let code = source.code();
        for call in SYSTEM_CLOCK.iter().filter(|call| code.contains(**call)) {
            problems.push(format!("{} names {call}: read the time from node_api::time", source.path));
        }
    }
    fail_on(problems);
}

#[test]
fn only_the_wording_module_parses_a_detail() {
    let is_protocol = |source: &&Source| {
        ["cpi/", "consensus/", "node/"].iter().any(|folder| source.path.starts_with(folder))
            && ![
                "node/interfaces/cli/",
                "node/interfaces/commands/",
                "negotiation/wording.rs",
                "node/migrate/",
                "cpi/src/outcome.rs",
            ]
            .iter()
            .any(|exempt| source.path.contains(exempt))
            && !source.is_test()
    };
    let parses = |source: &&Source| {
        let code = source.code();
        ["starts_with(", "ends_with(", "contains(", "strip_", "split"]
            .iter()
            .any(|call| code.contains(&format!("detail.{call}")))
    };
    let problem = |source: &Source| format!("{}: use a typed field instead of parsing a detail", source.path);
    fail_on(sources().iter().filter(is_protocol).filter(parses).map(problem).collect());
}

/// The OpenAPI document names a schema after its type or `as`, and silently keeps only one of each name.
#[test]
fn no_two_api_schemas_share_a_name() {
    let (mut paths, mut problems) = (BTreeMap::new(), Vec::new());
    for source in sources().iter().filter(|source| source.path.starts_with("node/") && !source.is_test()) {
        for item in source.code().split("ToSchema)]").skip(1) {
            let words = item.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
            let name = words.skip_while(|word| !["as", "struct", "enum"].contains(word)).nth(1).unwrap_or_default();
            // Within one file, only `as` can repeat a name: a new type replaces a released one in the document.
            if let Some(other) =
                paths.insert(name.to_owned(), source.path.clone()).filter(|other| *other != source.path)
            {
                problems.push(format!("{name} is a schema in both {other} and {}", source.path));
            }
        }
    }
    assert!(paths.contains_key("TaskView"), "the schemas were not found");
    fail_on(problems);
}

#[test]
fn background_tasks_are_supervised_and_routes_declare_permissions() {
    let allowed: BTreeMap<_, _> = SHORT_LIVED_SPAWNS.split_whitespace().filter_map(|one| one.split_once(':')).collect();
    let mut problems = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        let in_daemon = |path: &&str| {
            !["interfaces/cli/", "interfaces/commands/", "interfaces/lab/"].iter().any(|tool| path.starts_with(tool))
        };
        let Some(path) = source.path.strip_prefix("node/").filter(in_daemon) else { continue };
        let code = source.code();
        let spawns =
            ["tokio::spawn(", "spawn_task(", "task::spawn(", "tasks.spawn(", "clone().spawn(", "runtime.spawn("];
        let is_bare = |line: &&str| spawns.iter().any(|spawn| line.contains(spawn)) && !line.contains("supervise(");
        if code.lines().filter(is_bare).count() > allowed.get(path).map_or(0, |count| count.parse().unwrap()) {
            problems.push(format!("{path}: spawn through node_telemetry::background, or see SHORT_LIVED_SPAWNS"));
        }
        if code.contains(".routes(") && path != "base/http/src/authorize.rs" {
            problems.push(format!("{path}: register routes with node_http::routes!"));
        }
    }
    fail_on(problems);
}

#[test]
fn every_file_has_a_module_header() {
    let silent = sources().into_iter().filter(|source| !source.text.starts_with("//!"));
    fail_on(silent.map(|source| format!("{} does not open with //!", source.path)).collect());
}

#[test]
fn no_file_is_too_long() {
    let mut problems = Vec::new();
    for source in sources() {
        let lines = source.text.lines().count();
        if lines > LINES_MAX {
            problems
                .push(format!("{} has {lines} lines, more than {LINES_MAX}: split it by responsibility", source.path));
        }
    }
    fail_on(problems);
}

#[test]
fn the_rules_match_code_only() {
    assert!(names("use rocksdb::DB;", "rocksdb"));
    assert!(names("let x = rocksdb::DB::open();", "rocksdb"));
    assert!(!names("let rocksdb_options = 1;", "rocksdb"));
    assert!(!names("self.rocksdb::x", "rocksdb"));
    let source = Source { path: "x.rs".to_owned(), text: "// rocksdb::DB\nlet a = \"rocksdb::DB\";\n".to_owned() };
    assert!(!names(&source.code(), "rocksdb"));
}

#[test]
fn code_after_a_test_item_is_checked() {
    let text = "#[cfg(test)]\nmod tests;\nuse a::A;\nimpl B {\n    #[cfg(test)]\n    fn f() {\n        b::g();\n    }\n    fn h() { c::g() }\n}\n";
    let code = Source { path: "x.rs".to_owned(), text: text.to_owned() }.code();
    assert_eq!(["a", "b", "c"].map(|library| names(&code, library)), [true, false, true]);
}

/// Raw access needs a table's id, so an id may appear only in the declaration of a typed table.
#[test]
fn features_access_records_only_through_typed_tables() {
    // The escrow copies other features' tables as bytes, without decoding a row. The migration knows their old shapes.
    let untyped = ["node/base/storage/", "node/migrate/", "node/operations/backup/src/escrow/"];
    let is_feature = |source: &&Source| {
        let is_untyped = untyped.iter().any(|folder| source.path.starts_with(folder));
        source.path.starts_with("node/") && !is_untyped && !source.is_test()
    };
    let mut problems = Vec::new();
    for source in sources().iter().filter(is_feature) {
        for statement in source.code().split(";\n") {
            let is_id = |rest: &str| rest.starts_with(|c: char| c.is_ascii_uppercase() || "{*".contains(c));
            let names_id = statement.split("tables::").skip(1).any(is_id);
            let is_typed = ["versioned", "bincode", "json", "plain", "custom"]
                .iter()
                .any(|format| statement.contains(&format!("Table::{format}")));
            let makes_id = statement.contains("consensus_store::") && statement.contains("Table");
            if (names_id && !is_typed) || makes_id {
                problems.push(format!(
                    "{}: declare a node_storage::Table instead of `{}`",
                    source.path,
                    statement.trim()
                ));
            }
        }
    }
    fail_on(problems);
}
