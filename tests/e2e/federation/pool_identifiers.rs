//! Automatic identifiers of pools, in a federation that starts with dictionary release 1.

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, has, identifier, items, until};
use serde_json::{Value, json};
use std::time::Duration;

fn pool(cpu_model: &str, servers: u32) -> String {
    format!(
        "[[pools]]\nname = \"derived\"\nbackend = \"fake\"\nclass = \"GC\"\nfirmness = \"held\"\n[[pools.classes]]\n\
         name = \"c\"\ncpu_model = \"{cpu_model}\"\nservers = {servers}\n\
         per_server = {{ cpu_milli = 8000, memory_bytes = 34359738368, storage_bytes = 0, chip_milli = 0 }}\n"
    )
}

/// Restarts the first node with automatic identifiers and one more pool than `original` has.
async fn reconfigure(ring: &mut Ring, original: &str, pool: &str) {
    let node = &mut ring.nodes[0];
    node.kill().unwrap();
    let automatic = original.replace("automatic = false", "automatic = true\nsettle_ms = 0");
    std::fs::write(&node.config, format!("{automatic}\n{pool}\n")).unwrap();
    node.start().unwrap();
    node.wait_up(WAIT_TIMEOUT).await.unwrap();
}

/// Waits until the first node lists an active identifier that contains `part`, and returns it. Skips the further
/// identifier that the derived pool has for its machines.
async fn registered(ring: &Ring, part: &str) -> Value {
    let is_match = |text: &str| text.contains(part) && !(text.contains("-VM-") && text.contains("~PNAUTO"));
    let is_wanted = |one: &Value| one["state"] == "active" && is_match(one["cpi"].as_str().unwrap());
    let page = ring.wait_for(0, "/v1/identifiers", |page| items(page).iter().any(is_wanted)).await;
    items(&page).into_iter().find(is_wanted).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn identifiers_follow_the_pools_with_one_write_for_each_change() {
    let mut ring =
        Ring::start_on_first_dictionary(RingOptions { backend: "fake", ..RingOptions::default() }).await.unwrap();
    let original = std::fs::read_to_string(&ring.nodes[0].config).unwrap();
    let get = async |ring: &Ring, path: &str| ring.client(0).unwrap().get(path, vec![]).await.unwrap();
    assert_eq!(get(&ring, "/v1/registry").await["identifiers"], 0, "nothing is automatic yet");

    // The explicit identifier is registered. The unknown CPU needs the generic code of release 2.
    reconfigure(&mut ring, &original, &pool("MYOWNCPU", 2)).await;
    registered(&ring, &identifier(0, 0)).await;
    assert!(std::fs::read_to_string(&ring.nodes[0].log).unwrap().contains("causeway dict upgrade"));
    for _ in 0..2 {
        let upgraded = causeway(&ring.nodes[0].data_dir, &["dict", "upgrade"]).unwrap();
        assert!(upgraded.status.success(), "{upgraded:?}");
    }
    assert_eq!(get(&ring, "/v1/dictionary").await["release"], 2);
    let first = registered(&ring, "-GENCPU-8-32G-U-2~").await;
    let key = first["key"].as_str().unwrap();

    // Any slow command is stored as pending, and its removal becomes durable only with a later write.
    ring.wait_for(0, "/v1/registry", has("/pending", 0)).await;
    ring.client(0).unwrap().post("/v1/users", json!({ "name": "ann" })).await.unwrap();

    // Changes without a quorum queue nothing, and only the last one is written.
    e2e::registry::voters(&ring, 0, 3).await.unwrap();
    for node in &mut ring.nodes[1..] {
        node.kill().unwrap();
    }
    for servers in [3, 4] {
        reconfigure(&mut ring, &original, &pool("MYOWNCPU", servers)).await;
        let is_queued = || async { get(&ring, "/v1/registry").await["pending"] != 0 };
        until(Duration::from_secs(2), is_queued).await.expect_err("nothing is queued");
    }
    for node in &mut ring.nodes[1..] {
        node.start().unwrap();
    }
    let revised = registered(&ring, "-GENCPU-8-32G-U-4~").await;
    assert_eq!((&revised["key"], &revised["revision"]), (&first["key"], &2.into()));

    // Other hardware is another resource. If the first returns, it needs a new key, because its own is retired.
    reconfigure(&mut ring, &original, &pool("AMEP9554", 4)).await;
    let successor = registered(&ring, "-AMEP9554-").await;
    let retired = ring.wait_for(0, &format!("/v1/identifiers/{key}"), has("/state", "retired")).await;
    assert_eq!(retired["successor"], successor["key"]);
    reconfigure(&mut ring, &original, &pool("MYOWNCPU", 4)).await;
    assert_ne!(registered(&ring, "-GENCPU-").await["key"], key);
    assert_eq!(registered(&ring, &identifier(0, 0)).await["revision"], 1);
}
