//! The life cycle of a pool, with its identifiers and its runs.

use super::{Cli, is_held_back, large_task, ring};
use e2e::ring::{binary, contains, items};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_is_added_changed_deactivated_and_retired_while_the_node_runs() {
    let mut ring = ring(2, String::new()).await;
    let (cli, buyer) = (Cli(&ring, None), ring.client(1).unwrap());
    cli.ok("pool add big --backend local --servers 2 --cores 64 --memory 512G --storage 1T --cpu-model INX8480P --core-price 0");
    cli.fails("pool add big --backend fake --cores 1 --memory 1G", 5, "already exists");
    cli.fails("pool add other --backend absent --cores 1 --memory 1G", 1, "not a backend");
    cli.fails("pool retire main -y", 5, "configuration file");
    let sources = items(&cli.ok("pool definitions"));
    assert_eq!([&sources[0]["source"], &sources[1]["source"]], ["api", "config"]);

    // Another region resolves its identifier and runs a task in it.
    ring.wait_for(1, "/v1/identifiers", contains("-INX8480P-64-512G-1T-2~")).await;
    let key = items(&buyer.get("/v1/identifiers", vec![]).await.unwrap())[0]["key"].clone();
    let identifier = format!("/v1/identifiers/{}", key.as_str().unwrap());
    ring.wait_for(1, "/v1/pools", contains(r#""name":"big""#)).await;
    let long = large_task(&buyer, "long", "sleep 600").await;
    ring.wait_for_state(1, &long, "running").await;
    cli.ok("pool change big --servers 3");
    cli.fails("pool change big --servers 4 --revision 1", 5, "revision 2");
    ring.wait_for(1, &identifier, contains("-1T-3~")).await;

    // An inactive pool keeps its run and gets no other, even after a crash and an `uncordon`.
    cli.ok("pool deactivate big");
    cli.fails("pool retire big -y", 5, "has dependants: task");
    ring.kill_and_restart(0).await.unwrap();
    let (cli, own) = (Cli(&ring, None), ring.client(0).unwrap());
    assert_eq!(cli.ok("pool uncordon big")["cordoned"], true);
    let short = large_task(&own, "short", "true").await;
    is_held_back(&ring, &short).await;
    assert_eq!(items(&cli.ok("pool guests")).len(), 1);
    cli.ok("pool activate big");
    ring.wait_for_state(0, &short, "succeeded").await;

    cli.ok("pool deactivate big --server-class default");
    assert_eq!(cli.ok("pool inventory big")["pool"]["classes"][0]["free"]["cpu_milli"], 0);
    buyer.post(&format!("/v1/tasks/{long}/cancel"), serde_json::json!({})).await.unwrap();
    cli.ok("pool drain big --timeout 3m");
    cli.ok("pool retire big -y");
    ring.wait_for(1, &identifier, contains(r#""state":"retired""#)).await;
    assert_eq!(cli.names("pool list --own"), ["main"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_gets_new_pools_without_losing_a_run() {
    let program = binary("causeway-adapter-local").unwrap();
    let sha256 = std::fs::File::open(&program).and_then(adapter_files::folder::digest_of).unwrap().0;
    let plugin = format!(
        "[[adapters.plugin]]\nname = 'own'\npath = {program:?}\nsha256 = '{sha256}'\nconfig = {{ runs_dir = '{{dir}}/runs', devices.required = false }}"
    );
    let ring = ring(1, plugin).await;
    let (cli, client) = (Cli(&ring, None), ring.client(0).unwrap());
    cli.ok("pool add first --backend own --firmness held --cores 16 --memory 8G --storage 1T");
    let long = large_task(&client, "long", "sleep 600").await;
    ring.wait_for_state(0, &long, "running").await;
    cli.ok("pool add second --backend own --firmness held --cores 16 --memory 8G --storage 1T");
    ring.wait_for_state(0, &large_task(&client, "short", "true").await, "succeeded").await;
    ring.wait_for(0, "/v1/adapters/own", contains("restarted with changed pools")).await;
    assert_eq!(cli.ok("pool inventory first")["runs"][0]["phase"], "started");
}
