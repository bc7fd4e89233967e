//! New dictionary releases and identifier versions on a running federation. No request blocks or fails, and nodes store
//! identifiers that they cannot decode.

use cpi::dictionary::{Dictionary, ReleaseDocument};
use cpi::identifier::{Cpi, NewerCpi};
use cpi::ids::StableKey;
use e2e::registry::{arrives, commit, status};
use e2e::ring::{Ring, RingOptions, causeway, enterprise, has, identifier, items};
use node_cli::Client;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A chip that the second release adds.
const CHIP: &str = "NVR300S288";
/// The second node's city, which the second release retires.
const ENDED: &str = "G210200";

/// The second release: adds one chip and retires one city.
fn second_release() -> ReleaseDocument {
    let mut release = Dictionary::first().to_document();
    release.release = 2;
    release.issued = jiff::civil::date(2026, 1, 2);
    let mut chip = release.chips.iter().find(|chip| chip.code.code == "NVB200").expect("it is there").clone();
    (chip.code.code, chip.code.name) = (CHIP.to_owned(), "a chip of tomorrow".to_owned());
    release.chips.push(chip);
    let city = release.cities.iter_mut().find(|city| city.code.code == ENDED).expect("it is there");
    city.code.valid_to = Some(jiff::civil::date(2026, 1, 2));
    release
}

/// The third node has the new chip before the dictionary does.
fn pool_of_tomorrow() -> String {
    let text = identifier(2, 0);
    format!(
        r#"[[pools]]
name = "main"
backend = "fake"
class = "GC"
identifiers = ["{text}"]
firmness = "held"
price = {{ currency = "CNY", cpu_core_hour_micro = 100000, memory_gib_hour_micro = 1000, chip_hour_micro = 1000000 }}
[[pools.classes]]
name = "new-8"
cpu_model = "INX8480P"
chip = {{ model = "{CHIP}", kind = "GPU" }}
servers = 1
per_server = {{ cpu_milli = 8000, memory_bytes = 34359738368, storage_bytes = 214748364800, chip_milli = 8000 }}
"#
    )
}

fn key_of(text: &str) -> StableKey {
    Cpi::parse(text).expect("valid").stable_key()
}

/// Resolves `keys` in turn until `stop` is set. Returns the count and the failures.
async fn resolve_on(client: Arc<Client>, keys: Vec<StableKey>, stop: Arc<AtomicBool>) -> (u64, Vec<String>) {
    let (mut count, mut failures) = (0, Vec::new());
    while !stop.load(Ordering::Relaxed) {
        for key in &keys {
            match client.post("/v1/identifiers:resolve", json!({ "key": key.to_string() })).await {
                Ok(answer) if answer["description"].is_object() => count += 1,
                Ok(answer) => failures.push(answer.to_string()),
                Err(error) => failures.push(error.to_string()),
            }
        }
    }
    (count, failures)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dictionary_release_takes_effect_without_failing_requests() {
    let pools = vec![None, None, Some(pool_of_tomorrow())];
    let options = RingOptions { backend: "fake", pools, ..RingOptions::default() };
    let ring = Ring::start_on_first_dictionary(options).await.expect("starts");
    let (old, ended) = (identifier(0, 100), identifier(1, 101));
    commit(&ring, 0, &old).await.expect("committed");
    commit(&ring, 1, &ended).await.expect("committed");
    let new = identifier(2, 102).replace("NVH800S80", CHIP);
    let new =
        Cpi::seal(new.rsplit_once('~').expect("a checksum").0).expect("it follows the grammar").as_str().to_owned();
    for text in [&old, &ended] {
        arrives(&ring, 1, text).await.expect("replicated");
    }
    let folder = ring.folder().to_owned();
    let (release, task) = (folder.join("release-2.json"), folder.join("task.yaml"));
    std::fs::write(&release, serde_json::to_vec(&second_release()).expect("plain")).expect("ours");
    let need = format!("name: new\ncommand: [\"/bin/true\"]\nresources: {{ chips: {{ model: {CHIP}, count: 1 }} }}\n");
    std::fs::write(&task, need).expect("ours");
    let plan = || causeway(&ring.nodes[0].data_dir, &["task", "plan", &task.display().to_string()]).expect("runs");
    let early = plan();
    assert_eq!(early.status.code(), Some(255), "{early:?}");
    assert!(String::from_utf8_lossy(&early.stderr).contains(CHIP), "it names the chip: {early:?}");
    let client = ring.client(2).expect("runs");
    assert!(client.post("/v1/identifiers", json!({ "cpi": new })).await.is_err(), "no such chip yet");

    // Another node resolves while the first one publishes.
    let watcher = Arc::new(ring.client(1).expect("runs"));
    let stop = Arc::new(AtomicBool::new(false));
    let resolving = tokio::spawn(resolve_on(watcher, vec![key_of(&old), key_of(&ended)], stop.clone()));
    let (data_dir, document) = (ring.nodes[0].data_dir.clone(), release.display().to_string());
    let published = tokio::task::spawn_blocking(move || causeway(&data_dir, &["dict", "publish", &document]));
    let published = published.await.expect("ends").expect("runs");
    assert!(published.status.success(), "{published:?}");
    let is_active = |release: &Value| release["release"] == 2 && release["state"] == "active";
    ring.wait_for(1, "/v1/dictionary/releases", |page| items(page).iter().any(is_active)).await;
    ring.wait_for(1, "/v1/dictionary", has("/release", 2)).await;
    commit(&ring, 2, &new).await.expect("the new code registers");
    arrives(&ring, 1, &new).await.expect("replicated");
    stop.store(true, Ordering::Relaxed);
    let (resolved, failures) = resolving.await.expect("ends");
    assert!(failures.is_empty() && resolved > 0, "{failures:?}");

    // The retired city accepts no new identifiers, but existing ones still resolve.
    let client = ring.client(1).expect("runs");
    assert!(client.post("/v1/identifiers", json!({ "cpi": identifier(1, 103) })).await.is_err());
    let resolved = client.post("/v1/identifiers:resolve", json!({ "cpi": ended })).await.expect("resolves");
    assert_eq!(resolved["identifier"]["cpi"], ended);
    let late = ring.wait_for_value("a plan with an offer", async || plan(), |plan| plan.status.code() == Some(1)).await;
    assert!(String::from_utf8_lossy(&late.stdout).contains("r2"), "the region with the chip offers it: {late:?}");
}

pub(super) async fn identifiers_of_later_versions_are_stored_and_resolved_unchanged(ring: &Ring) {
    // An extension that this release does not know.
    let body = identifier(0, 100);
    let extended = Cpi::seal(&format!("{}~ZZ9", body.rsplit_once('~').expect("a checksum").0)).expect("valid");
    commit(ring, 0, extended.as_str()).await.expect("committed");
    arrives(ring, 2, extended.as_str()).await.expect("the identifier is replicated unchanged");

    // A version that no node can decode.
    let newer = NewerCpi::seal(&format!("cpi:2:{}-New.Field/x", enterprise(0))).expect("the identifier is well formed");
    let key = StableKey([9; 16]).to_string();
    let client = ring.client(0).expect("runs");
    let unnamed = client.post("/v1/identifiers", json!({ "cpi": newer.as_str() })).await;
    assert!(unnamed.is_err(), "no node can derive its stable key: {unnamed:?}");
    let register = ["id", "register", newer.as_str(), "--key", &key];
    let registered = causeway(&ring.nodes[0].data_dir, &register).expect("runs");
    assert!(registered.status.success(), "{registered:?}");
    let other = ring.client(2).expect("runs");
    for query in [json!({ "key": key }), json!({ "cpi": newer.as_str() })] {
        let resolve = || async { other.post("/v1/identifiers:resolve", query.clone()).await.unwrap_or_default() };
        let resolved =
            ring.wait_for_value("a resolution at r2", resolve, |it| it["identifier"]["cpi"] == newer.as_str()).await;
        assert!(resolved["description"].is_null(), "an undecodable identifier has no description");
    }
    // All replicas have the same state, and it passes verification.
    ring.wait_until("one hash", || async {
        let (here, there) = (status(ring, 0).await, status(ring, 2).await);
        here["applied_index"] == there["applied_index"] && here["state_hash"] == there["state_hash"]
    })
    .await;
    let made = client.post("/v1/registry/snapshots", json!({})).await.expect("a snapshot");
    let path = made["path"].as_str().expect("a path");
    let verified = causeway(&ring.nodes[0].data_dir, &["registry", "verify", path]).expect("runs");
    assert!(verified.status.success(), "{verified:?}");
}
