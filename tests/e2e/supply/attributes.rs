//! The fields of a pool's identifiers come from its definition, its attributes and its backend.

use super::{Cli, ring};
use e2e::ring::{Ring, has, items};
use serde_json::{Value, json};

const SERVERS: &str = "--servers 2 --cores 64 --memory 512G --storage 1T --cpu-model INX8480P";

/// Waits until exactly one active identifier matches `filter`, and returns it.
async fn only_match(ring: &Ring, filter: &str) -> Value {
    let path = format!("/v1/identifiers?filter={}", node_cli::encode(filter));
    let page = ring.wait_for(0, &path, |page| items(page).len() == 1).await;
    items(&page).remove(0)
}

fn key(identifier: &Value) -> &str {
    identifier["key"].as_str().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn identifiers_follow_the_attributes_and_the_pool_counts_once() {
    let ring = ring(1, String::new()).await;
    let cli = Cli(&ring, None);
    let client = ring.client(0).unwrap();
    cli.fails(&format!("pool add cloud --backend fake {SERVERS} --bandwidth fast"), 1, "not a bandwidth");
    cli.fails(&format!("pool add cloud --backend fake {SERVERS} --network none"), 1, "cannot enforce");

    // The backend provisions machines.
    cli.ok(&format!("pool add cloud --backend fake {SERVERS}"));
    let jobs = only_match(&ring, "service = JB").await;
    let machines = only_match(&ring, "service in (VM, BM)").await;
    let totals = items(&client.get("/v1/identifiers:statistics", vec![]).await.unwrap());
    assert_eq!([&totals[0]["identifiers"], &totals[0]["servers"]], [2, 2]);

    // A revision by hand is refused with the command that makes it last.
    let decoded = client.post("/v1/identifiers:decode", json!({ "cpi": jobs["cpi"] })).await.unwrap();
    let mut fields = decoded["fields"].clone();
    fields["bandwidth"] = "400G".into();
    let wanted = client.post("/v1/identifiers:encode", fields).await.unwrap();
    let revise = format!("id revise {} {}", key(&jobs), wanted["cpi"].as_str().unwrap());
    cli.fails(&revise, 5, "pool change cloud --bandwidth 400G");

    cli.ok("pool change cloud --bandwidth 400G --address NHALL3 --service BM");
    let revised = only_match(&ring, "service = JB and bandwidth >= 400 Gbps and address = NHALL3").await;
    assert_eq!(key(&revised), key(&jobs));
    only_match(&ring, "service = BM").await;
    ring.wait_for(0, &format!("/v1/identifiers/{}", key(&machines)), has("/state", "retired")).await;

    // Other hardware gets a new identifier, which the old one names.
    cli.ok("pool change cloud --cpu-model AMEP9554");
    let successor = only_match(&ring, "service = JB and cpu_model = AMEP9554").await;
    let path = format!("/v1/identifiers/{}", key(&jobs));
    ring.wait_for(0, &path, |old| old["successor"] == successor["key"]).await;

    // The portal's form states attributes too, and a search takes an ordinary address.
    let class = json!({ "servers": "1", "cores": "8", "memory": "32G" });
    let form = json!({ "pool": "hall", "backend": "fake", "classes": [class] });
    client.post("/v1/pool-form?services=JB&address=192.0.2.1", form).await.unwrap();
    only_match(&ring, "address = 192.0.2.1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_network_of_a_pool_survives_a_restart() {
    let mut ring = ring(1, String::new()).await;
    Cli(&ring, None).ok(&format!("pool add closed --backend local {SERVERS} --network none"));
    ring.kill_and_restart(0).await.unwrap();

    let path = "/v1/pool-definitions/closed/attributes";
    ring.wait_for(0, path, has("/network", "none")).await;
    Cli(&ring, None).ok("pool change closed --network host");
    ring.wait_for(0, path, has("/network", "host")).await;
}
