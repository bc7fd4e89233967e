//! Regions with a thousand pools.

use super::{Cli, ring};
use e2e::ring::{Ring, RingOptions, causeway, has, identifier, items, shell_task, submit};
use serde_json::json;
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_region_lists_filters_and_places_on_a_thousand_pools() {
    let mut ring = ring(2, String::new()).await;
    let row = |n: u32| {
        format!(
            "p{n:03},1,INX8480P,64,512G,1T,{},8,CNY,0,{}\n",
            if n == 999 { "NVA100P40" } else { "NVA100S80" },
            n + 1
        )
    };
    let (file, rows) = (ring.folder().join("pools.csv"), (0..1_000).map(row).collect::<String>());
    std::fs::write(
        &file,
        format!("pool,servers,cpu_model,cores,memory,storage,chip,chips,currency,core_price,chip_price\n{rows}"),
    )
    .unwrap();
    let imported =
        causeway(&ring.nodes[1].data_dir, &["pool", "import", file.to_str().unwrap(), "--backend", "fake"]).unwrap();
    assert!(imported.status.success(), "{imported:?}");
    ring.wait_for(0, "/v1/pools", has("/total", 1_002)).await;
    let pools = items(&Cli(&ring, None).ok("pool list --all"));
    assert_eq!([&pools[1_001]["name"], &pools[1_001]["access_mode"]], ["p999", "deep_integration"]);
    assert_eq!(Cli(&ring, None).ok("gpus NVA100P40")["items"][0]["chip_price"], "1000.00");

    // Each task is submitted while identifiers or the catalogue may still be missing.
    for (origin, filter, pool) in
        [(0, "chip = NVA100P40", "p999"), (1, "pool = p998", "p998"), (0, "pool = p500", "p500")]
    {
        if pool != "p999" {
            // Submit without waiting for the peer's connection, which brings the catalogue.
            ring.nodes[origin].kill().unwrap();
            ring.nodes[origin].start().unwrap();
            ring.ready(origin).await.unwrap();
        }
        let (client, mut document) = (ring.client(origin).unwrap(), shell_task(pool, "true", &[]));
        (document["placement"], document["outputs"]) = (json!({ "filter": filter }), json!([]));
        let id = submit(&client, &document, pool).await.unwrap()["id"].as_str().unwrap().to_owned();
        assert_eq!(ring.wait_for_state(origin, &id, "succeeded").await["place"]["pool"], pool);
    }
}

fn configured_pools(at: usize, count: usize) -> String {
    let pool = |number: usize| {
        format!(
            "[[pools]]\nname = 'p{number}'\nbackend = 'fake'\nclass = 'IC'\nfirmness = 'held'\nidentifiers = ['{}']\n\
             [[pools.classes]]\nname = 'c'\ncpu_model = 'INX8480P'\nservers = 4\nchip = {{ model = 'NVH800S80', kind = 'GPU' }}\n\
             per_server = {{ cpu_milli = 64000, memory_bytes = 549755813888, storage_bytes = 549755813888, chip_milli = 8000 }}\n",
            identifier(at, number as u64)
        )
    };
    (0..count).map(pool).collect()
}

fn loopback_bytes() -> u64 {
    let devices = std::fs::read_to_string("/proc/self/net/dev").unwrap();
    devices.split_once("lo:").unwrap().1.split_whitespace().next().unwrap().parse().unwrap()
}

/// Counts every packet between the nodes with its headers, which bounds the gossip from above. The first region has 1,000
/// pools, and each other has `POOLS`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "starts 30 nodes and needs a network namespace of its own: make idle-traffic"]
async fn idle_traffic_of_thirty_regions_is_within_20_kb_a_second() {
    let each = std::env::var("POOLS").map_or(20, |pools| pools.parse().unwrap());
    let nodes = 30;
    let pools = (0..nodes).map(|at| Some(configured_pools(at, if at == 0 { 1_000 } else { each }))).collect();
    let options = RingOptions { nodes, backend: "fake", pools, ..RingOptions::default() };
    let ring = Ring::start(options).await.unwrap();
    for at in 0..nodes {
        ring.wait_for(at, "/v1/pools", has("/total", 1_000 + (nodes - 1) * each)).await;
    }
    tokio::time::sleep(Duration::from_secs(10)).await;
    let (before, began) = (loopback_bytes(), Instant::now());
    tokio::time::sleep(Duration::from_secs(30)).await;
    let rate = (loopback_bytes() - before) as f64 / began.elapsed().as_secs_f64() / 30.0;
    println!("each node receives {:.1} kB/s on average", rate / 1000.0);
    for at in [1, 29] {
        let pools =
            ring.client(at).unwrap().list("/v1/pools", vec![("limit", Some("1000".to_owned()))], true).await.unwrap();
        let current =
            items(&pools).into_iter().filter(|pool| pool["stale"] != true).map(|pool| pool["region"].to_string());
        assert_eq!(current.collect::<std::collections::BTreeSet<_>>().len(), 30);
    }
    assert!(rate <= 20_000.0);
}
