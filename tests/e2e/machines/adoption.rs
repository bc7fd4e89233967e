//! A data folder from before rented machines has only the operations that made its machines.

use super::{Federation, GIB, PROVIDER, request};
use crate::durability::backup::start;
use crate::money::tariffs::prints;
use consensus_store::{RecordBatch, Records};
use e2e::hypervisor::POOL;
use e2e::ring::has;
use node_cli::Extra;
use node_storage::tables;
use reqwest::Method;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_earlier_machine_is_adopted_and_its_pool_takes_guests_only_once_that_is_allowed() {
    let mut federation = Federation::start().await;
    let need = json!({ "cpu_milli": 1000, "memory_bytes": GIB, "storage_bytes": 0, "chip_milli": 0 });
    let provision = json!({ "adapter": POOL, "verb": "provision", "pool": POOL, "class": "host", "need": need });
    let operation = federation.provider().post("/v1/operations", provision).await.unwrap();

    let id = operation["resource"].as_str().unwrap();
    let machine = format!("/v1/machines/{id}");
    federation.ring.wait_for(PROVIDER, &machine, has("/state", "ready")).await;

    // The rows of operations have their released format, and these tables are newer.
    federation.ring.nodes[PROVIDER].stop().await.unwrap();
    let mut batch = RecordBatch::default();
    for table in [tables::MACHINES, tables::HOSTED_MACHINES, tables::POOL_MACHINE_TERMS] {
        batch.delete_range(table, &[], &[0xff; 32]);
    }
    let records = federation.ring.nodes[PROVIDER].data_dir.join("records");
    Records::open(&records).unwrap().write_blocking(batch).unwrap();
    start(&mut federation.ring, PROVIDER).await;

    let ring = &federation.ring;
    let adopted = ring.wait_for(PROVIDER, &machine, has("/state", "ready")).await;
    assert_eq!(adopted["name"], id);

    let offer = async || federation.origin().post("/v1/machines?dry_run=true", request("guest")).await;
    let refusal = async || offer().await.expect_err("the pool takes no guests").to_string();
    ring.wait_for_value("the refusal", refusal, |refusal| refusal.contains("rents no machines to other regions")).await;
    prints(ring, PROVIDER, "pool machines vms --guests yes", 0, "");
    federation.offer(&request("guest")).await;

    prints(ring, PROVIDER, &format!("machine stop {id}"), 0, "");
    assert!(!federation.platform.machines()[id].is_running);

    federation.provider().call(Method::DELETE, &machine, Extra::default()).await.unwrap();
    federation.wait_until_gone(&federation.provider(), id).await;
    assert!(federation.platform.machines().is_empty());
}
