//! Regions without a route to each other, and a region behind a slow link, in network namespaces.

use e2e::ring::{Network, RingOptions, identifier, items, shell_task};
use serde_json::{Value, json};

/// Waits until r0 and r2 are connected to each other through `relay`, or directly if that is null.
async fn connected_through(network: &Network, relay: Value) {
    for (at, of) in [(0, 2), (2, 0)] {
        let connected = |member: &Value| member["connection"] == "connected" && member["relay"] == relay;
        network.wait_for_member(at, of, connected).await.unwrap();
    }
}

/// Runs a task from `origin` in `provider` that returns its input of `bytes` bytes.
async fn copy_by_task(network: &Network, origin: usize, provider: &str, bytes: usize) {
    let cli = network.cli(origin);
    let offered = |pools: &Value| items(pools).iter().any(|pool| pool["region"] == provider && pool["stale"] != true);
    network.wait_for(origin, &["pool", "list"], offered).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let content: Vec<u8> = (0..bytes).map(|_| rand::random()).collect();
    std::fs::write(path("in"), &content).unwrap();
    // The output differs from the input, so that it has to travel too.
    let mut task = shell_task("copy", "cat in in > out", &[provider]);
    task["inputs"] = json!([{ "path": "in", "from": path("in") }]);
    task["resources"]["storage"] = json!("64 MiB");
    std::fs::write(path("task.json"), task.to_string()).unwrap();
    let run = ["task", "run", &path("task.json"), "--wait", "--timeout", "3m", "--output", &path("result")];
    let ran = cli.output(&run).await.unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    assert!(std::fs::read(path("result/out")).unwrap() == content.repeat(2), "the output differs");
}

/// Enters a run in `provider` with exec and OpenSSH, while another stream is not being read.
fn enter_a_run(network: &Network, origin: usize, provider: &str) {
    let (launcher, folder) = (network.launcher(origin), network.folder().display());
    let script = format!(
        r#"set -ex; cd '{folder}'; export XDG_CONFIG_HOME=$PWD XDG_STATE_HOME=$PWD
        causeway() {{ timeout 100 '{}' --data-dir r{origin} "$@"; }}
        causeway run --name entered --no-workdir --detach --max-runtime 5m --in {provider} -- sleep 300
        causeway exec entered -- true
        trap 'touch finished' EXIT
        causeway exec entered -- cat /dev/zero | {{ head -c 1 > began; until test -e finished; do sleep 0.2; done; }} &
        until test -e began; do sleep 0.2; done
        head -c 3000000 /dev/urandom > data
        causeway exec entered -- cat < data | cmp - data
        causeway ssh entered -- -F /dev/null cat < data | cmp - data
        causeway cancel entered --yes"#,
        launcher.display()
    );
    network.run(origin, &script).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_regions_without_a_route_work_through_a_third_and_prefer_a_direct_link() {
    // r0 - r1 - r2. As the only voter, r0 always leads.
    let mut network = Network::new(&RingOptions::default()).await.unwrap();
    network.link(0, 1).unwrap();
    network.link(1, 2).unwrap();
    network.found().await.unwrap();
    network.cli(0).json(&["member", "policy", "--voters", "1"]).await.unwrap();
    network.join(1, 0).await.unwrap();
    network.join(2, 1).await.unwrap();
    connected_through(&network, json!("r1")).await;

    let doctor = network.cli(2).output(&["doctor"]).await.unwrap();
    let report = String::from_utf8_lossy(&doctor.stdout);
    assert!(report.contains("r0 through r1"), "{report}");
    assert!(report.contains("r1 is the only relay between r0 and r2"), "{report}");

    let text = identifier(2, 1);
    network.wait_for(2, &["id", "register", &text], |registered| registered["state"] == "active").await.unwrap();
    copy_by_task(&network, 0, "r2", 4 << 20).await;
    tokio::task::block_in_place(|| enter_a_run(&network, 0, "r2"));

    network.link(0, 2).unwrap();
    connected_through(&network, Value::Null).await;
    network.unlink(0, 2).unwrap();
    connected_through(&network, json!("r1")).await;
    copy_by_task(&network, 2, "r0", 1 << 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes a minute and needs tc and curl: make trial-slow-link"]
async fn a_region_joins_over_a_link_of_500_kbit() {
    let mut network = Network::new(&RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    network.link(0, 1).unwrap();
    network.run(0, "tc qdisc add dev to1 root tbf rate 500kbit burst 8k latency 300ms").unwrap();
    network.found().await.unwrap();
    let dir = &network.nodes[0].data_dir;
    let node: Value = serde_json::from_slice(&std::fs::read(dir.join("node.json")).unwrap()).unwrap();
    let (key, url) = (node["api_key_file"].as_str().unwrap(), node["url"].as_str().unwrap());
    for batch in 0..20 {
        let texts: Vec<String> = (1..=500).map(|n| identifier(0, batch * 500 + n)).collect();
        let body = network.folder().join("batch.json");
        std::fs::write(&body, json!({ "cpis": texts }).to_string()).unwrap();
        let body = body.display();
        let post = format!(
            "curl -fsS --noproxy '*' -H \"authorization: Bearer $(cat {key})\" --json @{body} {url}/v1/identifiers:register"
        );
        network.run(0, &post).unwrap();
    }
    network.join(1, 0).await.unwrap();
}
