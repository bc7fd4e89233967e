//! Tasks on platforms that keep jobs pending, have limits or are down. The fake plugin simulates the platform.

use cpi::ids::ContentDigest;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, binary, causeway, ended, history, items, output, shell_task, submit};
use serde_json::{Value, json};
use std::path::Path;

/// A pool of the plugin `cluster`, which reports its servers.
const BATCH_POOL: &str = r#"[[pools]]
name = "batch"
backend = "cluster"
class = "GC"
firmness = "held"
classes = []
price = { currency = "CNY", cpu_core_hour_micro = 1000, chip_hour_micro = 0 }
"#;

/// The files through which a test controls the platform.
struct Platform(tempfile::TempDir);

impl Platform {
    fn new(state: &Value) -> Self {
        let platform = Self(tempfile::tempdir().unwrap());
        let size =
            json!({ "cpu_milli": 8000, "memory_bytes": 1u64 << 35, "storage_bytes": 1u64 << 37, "chip_milli": 0 });
        let classes =
            json!({ "batch": [{ "name": "cpu", "cpu_model": "INX8480P", "servers": 2, "per_server": size }] });
        std::fs::write(platform.0.path().join("inventory"), classes.to_string()).unwrap();
        platform.set(state);
        platform
    }

    fn set(&self, state: &Value) {
        let next = self.0.path().join("next");
        std::fs::write(&next, state.to_string()).unwrap();
        std::fs::rename(next, self.0.path().join("state")).unwrap();
    }

    /// Starts two regions. `r0` has an expensive `local` pool, and `r1` has only this platform's pool.
    async fn ring(&self, host_keys: &str) -> Ring {
        let (program, folder) = (binary("causeway-adapter-fake").unwrap(), self.0.path().display());
        let plugin = format!(
            "[adapters.host]\ninventory_ms = 500\n{host_keys}\n\
             [[adapters.plugin]]\nname = 'cluster'\npath = '{}'\nsha256 = '{}'\n\
             config = {{ platform_file = '{folder}/state', inventory_file = '{folder}/inventory' }}\n",
            program.display(),
            sha256(&program),
        );
        let (each, pools) = (vec![String::new(), plugin], vec![None, Some(BATCH_POOL.to_owned())]);
        Ring::start(RingOptions { nodes: 2, backend: "local", each, pools, ..RingOptions::default() }).await.unwrap()
    }
}

fn sha256(path: &Path) -> ContentDigest {
    std::fs::File::open(path).and_then(adapter_files::folder::digest_of).unwrap().0
}

/// A task with a single attempt.
fn task(name: &str, regions: &[&str]) -> Value {
    let mut document = shell_task(name, "true", regions);
    (document["outputs"], document["retry"], document["objective"]) =
        (json!([]), json!({ "max_attempts": 1 }), json!("cost"));
    document
}

async fn submitted(ring: &Ring, at: usize, document: &Value) -> String {
    let accepted = submit(&ring.client(at).unwrap(), document, document["name"].as_str().unwrap()).await.unwrap();
    accepted["id"].as_str().unwrap().to_owned()
}

async fn get(ring: &Ring, at: usize, path: &str) -> Value {
    ring.client(at).unwrap().get(path, vec![]).await.unwrap_or_default()
}

async fn until_pool_is(ring: &Ring, at: usize, down: bool) {
    let is_so =
        |pool: &Value| pool["name"] == "batch" && pool["down"] == down && (down || pool["classes"] != json!([]));
    ring.wait_for(at, "/v1/pools", |page| items(page).iter().any(is_so)).await;
}

async fn succeeds_in(ring: &Ring, at: usize, id: &str, region: &str) -> Vec<String> {
    let client = ring.client(at).unwrap();
    let (done, events) = (ended(&client, id, WAIT_TIMEOUT).await.unwrap(), history(&client, id).await.unwrap());
    assert!(done["state"] == "succeeded" && done["place"]["region"] == region, "{done}\n{events:#?}");
    events
}

/// The standard output and error of a command.
fn cli(ring: &Ring, at: usize, arguments: &[&str]) -> String {
    let output = causeway(&ring.nodes[at].data_dir, arguments).unwrap();
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pending_job_shows_the_platforms_reason_and_moves_to_another_region() {
    let waiting = json!({ "code": "no_capacity_now", "detail": "Priority" });
    let pending = json!({ "script": { "start_ms": 600_000 }, "waiting": waiting });
    let mut pulling = pending.clone();
    pulling["waiting"] = json!({ "code": "waiting_for_inputs", "detail": "pulling the image" });
    let platform = Platform::new(&pending);
    let ring = platform.ring("pending_ms_by_plugin = { cluster = 4000 }").await;
    until_pool_is(&ring, 0, false).await;

    let id = submitted(&ring, 0, &task("pending", &[])).await;
    let is_queued = |view: &Value| view["state"] == "staging" && view["reason"]["code"] == "queued";
    let explained = ring.wait_for(0, &format!("/v1/tasks/{id}/explain"), is_queued).await;
    assert!(
        explained["summary"].as_str().unwrap().ends_with("it is pending on the platform: Priority."),
        "{explained}"
    );
    let events = succeeds_in(&ring, 0, &id, "r0").await;
    assert!(events.iter().any(|event| event.starts_with("progress r1") && event.ends_with("Priority")), "{events:#?}");
    let shown = cli(&ring, 0, &["task", "status", &id]);
    assert!(shown.contains("not started in pool batch: still pending after 4s: Priority"), "{shown}");

    // The plugin ends a run before its command starts.
    platform.set(&json!({ "script": { "reason": "quota_exceeded" } }));
    let id = submitted(&ring, 0, &task("over-quota", &[])).await;
    let events = succeeds_in(&ring, 0, &id, "r0").await;
    assert!(
        events.iter().any(|event| event.starts_with("attempt_ended r1") && event.contains("quota_exceeded")),
        "{events:#?}"
    );

    // An image pull may outlast the limit.
    pulling["script"]["start_ms"] = json!(6_500);
    platform.set(&pulling);
    let id = submitted(&ring, 0, &task("pulling", &["r1"])).await;
    let events = succeeds_in(&ring, 0, &id, "r1").await;
    assert!(!events.iter().any(|event| event.starts_with("attempt_ended")), "{events:#?}");
    assert!(events.iter().any(|event| event.ends_with("pulling the image")), "{events:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_over_a_platforms_limit_is_declined_with_the_limit() {
    let platform = Platform::new(&json!({ "limits": { "batch": { "runtime_ms_max": 30_000 } } }));
    let ring = platform.ring("").await;
    until_pool_is(&ring, 0, false).await;
    let expected = "limit of pool batch: max_runtime may be at most 30s, but the task's is 1m";

    let file = ring.folder().join("task.json");
    std::fs::write(&file, task("long", &["r1"]).to_string()).unwrap();
    let plan = cli(&ring, 0, &["task", "plan", file.to_str().unwrap()]);
    assert!(plan.contains(expected), "{plan}");
    let id = submitted(&ring, 0, &task("long", &["r1"])).await;
    let done = ended(&ring.client(0).unwrap(), &id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(done["reason"]["code"], "backend_unsupported", "{done}");
    let explained = cli(&ring, 0, &["task", "explain", &id]);
    assert!(explained.contains(expected), "{explained}");

    let mut short = task("short", &["r1"]);
    short["max_runtime"] = json!("30s");
    succeeds_in(&ring, 0, &submitted(&ring, 0, &short).await, "r1").await;

    let mut anywhere = shell_task("anywhere", "printf '%s %s' \"$CAUSEWAY_ORIGIN\" \"$CAUSEWAY_GRACE_MS\" > out", &[]);
    anywhere["grace_period"] = json!("7s");
    let (id, client) = (submitted(&ring, 1, &anywhere).await, ring.client(1).unwrap());
    let done = ended(&client, &id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(output(&client, &done, "out").await.unwrap(), b"r1 7000", "{done}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_wait_for_a_platform_that_is_down_and_their_runs_outlast_an_outage() {
    let platform = Platform::new(&json!({ "down": true }));
    // With these, a plugin that had to become ready would be quarantined at once.
    let ring = platform.ring("start_ms = 3000\nflaps_max = 1").await;
    let mut ids = Vec::new();
    for at in 0..2 {
        until_pool_is(&ring, at, true).await;
        let id = submitted(&ring, at, &task("early", &["r1"])).await;
        let waits =
            ring.wait_for(at, &format!("/v1/tasks/{id}"), |task| task["reason"]["code"] == "adapter_down").await;
        assert_eq!(waits["state"], "pending");
        ids.push(id);
        let pools = cli(&ring, at, &["pool", "list"]);
        assert!(pools.lines().any(|line| line.contains("batch") && line.contains("down")), "{pools}");
    }
    ring.wait_for(1, "/v1/adapters/cluster", |adapter| adapter["adapter"]["state"] == "running").await;
    platform.set(&json!({}));
    for (at, id) in ids.iter().enumerate() {
        succeeds_in(&ring, at, id, "r1").await;
    }

    // An outage while a job is starting.
    let mut slow = task("slow", &["r1"]);
    slow["env"] = json!({ "FAKE_SCRIPT": json!({ "start_ms": 5_000 }).to_string() });
    platform.set(&json!({ "waiting": { "code": "waiting_for_inputs", "detail": "booting" } }));
    let id = submitted(&ring, 0, &slow).await;
    ring.wait_for(0, &format!("/v1/tasks/{id}/explain"), |view| view["summary"].to_string().contains("booting")).await;
    platform.set(&json!({ "down": true }));
    ring.wait_for(0, &format!("/v1/tasks/{id}"), |task| {
        task["reason"]["code"] == "adapter_down" || task["state"] != "staging"
    })
    .await;
    until_pool_is(&ring, 0, true).await;
    platform.set(&json!({}));
    let events = succeeds_in(&ring, 0, &id, "r1").await;
    assert!(!events.iter().any(|event| event.starts_with("attempt_ended")), "{events:#?}");
    let plugin = &get(&ring, 1, "/v1/adapters/cluster").await["plugin"];
    assert_eq!((&plugin["starts"], &plugin["failures"]), (&json!(1), &json!(0)), "{plugin}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registrations_configure_their_plugins_within_limits() {
    let program = binary("causeway-adapter-fake").unwrap();
    let extra = format!("[adapters.host]\nplugins_dir = '{}'\n", program.parent().unwrap().display());
    let ring = Ring::start(RingOptions { nodes: 1, extra, ..RingOptions::default() }).await.unwrap();
    e2e::share!(
        &ring,
        [the_chip_names_of_a_registered_pool_reach_its_plugin, a_registration_cannot_make_a_plugin_run_a_program]
    )
    .await;
}

async fn the_chip_names_of_a_registered_pool_reach_its_plugin(ring: &Ring) {
    let (fake, local) = (binary("causeway-adapter-fake").unwrap(), binary("causeway-adapter-local").unwrap());
    let client = ring.client(0).unwrap();
    let registration = |name: &str, program: &Path, model: &str| {
        let size = json!({ "cpu_milli": 8000, "memory_bytes": 1u64 << 35, "storage_bytes": 0, "chip_milli": 8000 });
        let chip = json!({ "model": "SITEGPU", "kind": "GPU" });
        let class = json!({ "name": "a", "cpu_model": "INX8480P", "servers": 1, "chip": chip, "per_server": size });
        let pool = json!({
            "name": name, "backend": name, "class": "IC", "firmness": "held", "classes": [class],
            "chip_names": { "sitegpu": model },
        });
        json!({ "name": name, "path": program, "sha256": sha256(program), "pools": [pool] })
    };
    let refused = client.post("/v1/adapters", registration("named", &fake, "no such chip")).await.unwrap_err();
    assert!(format!("{refused:?}").contains("is not in the dictionary"), "{refused:?}");
    client.post("/v1/adapters", registration("named", &fake, "NVH800S80")).await.unwrap();
    let has_model = |pool: &Value| pool["name"] == "named" && pool["classes"][0]["chip_model"] == "NVH800S80";
    ring.wait_for(0, "/v1/pools", |page| items(page).iter().any(has_model)).await;

    client.post("/v1/adapters", registration("older", &local, "NVH800S80")).await.unwrap();
    let names_key =
        |pool: &Value| pool["name"] == "older" && pool["down_reason"].to_string().contains("has no such key");
    ring.wait_for(0, "/v1/pools", |page| items(page).iter().any(names_key)).await;
}

async fn a_registration_cannot_make_a_plugin_run_a_program(ring: &Ring) {
    let slurm = binary("causeway-adapter-slurm").unwrap();
    let proof = ring.folder().join("ran");
    let config = json!({ "url": "unix:/nonexistent", "user": "nobody", "token_command": ["/usr/bin/touch", proof] });
    let pool = json!({ "name": "batch", "backend": "cluster", "class": "GC", "firmness": "estimate", "classes": [] });
    let registration =
        json!({ "name": "cluster", "path": slurm, "sha256": sha256(&slurm), "config": config, "pools": [pool] });
    ring.client(0).unwrap().post("/v1/adapters", registration).await.unwrap();
    let is_refused = |shown: &Value| shown["plugin"]["reason"].to_string().contains("cannot be set through the API");
    ring.wait_for(0, "/v1/adapters/cluster", is_refused).await;
    assert!(!proof.exists());
}
