//! A remote plugin or worker whose region has a standby, and several replicas of one plugin.

use super::*;

async fn is_connected(site: &Site) {
    site.wait("far", "it dials in", |view| !view.instances.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_follows_the_standby_and_refuses_the_old_node_also_after_a_restart() {
    let first = Site::new().await;
    first.add("far", serde_json::json!({}));
    let (dir, pass) = (Arc::clone(&first.dir), first.pass("far"));
    let plugin = Plugin::start(FAKE, &[], first.address(), &pass);
    is_connected(&first).await;

    // The standby is added while the plugin is connected.
    let spare = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = [first.address(), spare.local_addr().unwrap()];
    let announce = |site: &Site, generation: u64| {
        site.host.announce(generation, addresses.iter().map(ToString::to_string).collect(), Vec::new());
    };
    announce(&first, 1);
    timing::until!(pass.cert.with_file_name("nodes.json").exists(), "the plugin stores the addresses");
    drop((first, spare));
    let second = Site::at(Arc::clone(&dir), addresses[1]).await;
    announce(&second, 2);
    second.add("far", serde_json::json!({}));
    is_connected(&second).await;

    drop(second);
    plugin.kill();
    let old = Site::at(Arc::clone(&dir), addresses[0]).await;
    announce(&old, 1);
    old.add("far", serde_json::json!({}));
    let is_refused = |view: &PluginView| view.reason.as_ref().is_some_and(|why| why.contains("by generation 2"));
    old.wait("far", "the plugin refuses the old node", is_refused).await;

    let second = Site::at(dir, addresses[1]).await;
    announce(&second, 2);
    second.add("far", serde_json::json!({}));
    is_connected(&second).await;
    assert!(!old.host.show("far").unwrap().history.iter().any(|line| line.contains("is up")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_that_receive_files_get_all_calls_of_a_run_in_one_process() {
    let site = Site::new().await;
    let (far, pass) = (site.add("far", serde_json::json!({})), site.pass("far"));
    let _replicas = [(); 2].map(|()| Plugin::start(FAKE, &[], site.address(), &pass));
    site.wait("far", "both are up", |view| view.instances.len() == 2).await;
    let mut wanted = request(&["true"]);
    let (source, content) = (site.dir.path().join("input"), vec![7; 3 << 20]);
    std::fs::write(&source, &content).unwrap();
    let digest = ContentDigest::of(&content);
    wanted.inputs =
        vec![adapter_contract::contract::RunInput { path: "in".to_owned(), source, digest, executable: false }];
    far.submit(wanted.clone()).await.unwrap();
    for _ in 0..4 {
        assert!(far.status(wanted.key).await.unwrap().is_some());
    }
}
