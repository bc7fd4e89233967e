//! What the plugin must handle on a production cloud, as far as the real control plane can show it.

use super::*;
use adapter_contract::contract::{LogStream, RunEnd, RunRequest, RunState};
use cpi::reason::ReasonCode;
use cpi::resource::GIB;

const GPU_CLASS: &str = "c256-m63-d4096-8xNVA100S80";

fn task(script: &str) -> RunRequest {
    let need = Quantity { cpu_milli: 1000, memory_bytes: 64 << 20, storage_bytes: GIB, chip_milli: 0 };
    RunRequest { class: CLASS.to_owned(), need, max_runtime_ms: 600_000, ..common::request(&["sh", "-c", script]) }
}

/// Polls until `found` returns a value.
async fn eventually<T>(what: &str, found: impl AsyncFn() -> Option<T>) -> T {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(120);
    loop {
        if let Some(value) = found().await {
            return value;
        }
        assert!(tokio::time::Instant::now() < deadline, "waited for {what}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

async fn end(adapter: &PluginAdapter, key: RunKey) -> RunEnd {
    eventually("the run's end", async || match adapter.status(key).await.unwrap().unwrap().state {
        RunState::Ended(end) => Some(end),
        _ => None,
    })
    .await
}

async fn start(adapter: &PluginAdapter, request: RunRequest) -> RunKey {
    let key = adapter.submit(request).await.unwrap().key;
    let is_active = async || (Cloud::sign_in().await.server_of(key).await["status"] == "ACTIVE").then_some(());
    eventually("the server's start", is_active).await;
    key
}

async fn hosts(adapter: &PluginAdapter) -> BTreeMap<String, adapter_contract::resources::Server> {
    let (mut events, mut hosts) = (adapter.servers(false).await.unwrap(), BTreeMap::new());
    while let Some(event) = events.recv().await {
        if let InventoryEvent::Server(server) = event {
            hosts.insert(server.id.clone(), server);
        }
    }
    hosts
}

async fn until_note(adapter: &PluginAdapter, text: &str) {
    eventually(text, async || adapter.health().await.notes.iter().any(|note| note.contains(text)).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an OpenStack: make backends BACKENDS=openstack"]
async fn a_small_task_gets_a_plain_flavour_that_fits_the_projects_own_image() {
    let dir = tempfile::tempdir().unwrap();
    let config = json!({ "site": "small", "runner": "download", "network": "causeway" });
    let (_host, adapter) = plugin(dir.path(), "CAUSEWAY_OPENSTACK_CREDENTIAL", config).await;
    let key = adapter.submit(task("pwd")).await.unwrap().key;
    assert_eq!(end(&adapter, key).await.reason, None);
    let log = adapter.logs(key, LogStream::Stdout, 0, 1000).await.unwrap().bytes;
    assert!(log.starts_with(dir.path().join("runs").to_str().unwrap().as_bytes()), "{log:?}");
    let cloud = Cloud::sign_in().await;
    let server = cloud.server_of(key).await;
    assert_eq!(server["flavor"]["original_name"], "m1.small");
    assert!(server["addresses"]["causeway"][0]["addr"].as_str().unwrap().starts_with("10.77."), "{server}");
    let image = format!("/v2/images/{}", server["image"]["id"].as_str().unwrap());
    assert_eq!(cloud.ask(Method::GET, "image", &image, None).await["owner"], cloud.session["token"]["project"]["id"]);

    // The cloud has soft delete.
    adapter.remove(key).await.unwrap();
    let path = format!("/allocations/{}", server["id"].as_str().unwrap());
    let is_free =
        async || (cloud.ask(Method::GET, "placement", &path, None).await["allocations"] == json!({})).then_some(());
    eventually("the release of its capacity", is_free).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an OpenStack: make backends BACKENDS=openstack"]
async fn without_a_runner_the_console_has_the_log_and_the_time_limit() {
    let dir = tempfile::tempdir().unwrap();
    let config = json!({ "site": "console", "runner": null });
    let (_host, adapter) = plugin(dir.path(), "CAUSEWAY_OPENSTACK_CREDENTIAL", config).await;
    let request = RunRequest { max_runtime_ms: 2000, ..task("trap '' TERM; echo 数据; sleep 600") };
    let key = adapter.submit(request).await.unwrap().key;
    assert_eq!(end(&adapter, key).await.reason.unwrap().code, ReasonCode::TimeLimit);
    assert_eq!(adapter.logs(key, LogStream::Stdout, 0, 1000).await.unwrap().bytes, "数据\n".as_bytes());
    adapter.remove(key).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an OpenStack: make backends BACKENDS=openstack"]
async fn gpus_by_alias_are_counted_and_a_shelved_run_ends_alone() {
    let dir = tempfile::tempdir().unwrap();
    let config = json!({ "site": "alias", "runner": null, "availability_zone": "gpus" });
    let (_host, adapter) = plugin(dir.path(), "CAUSEWAY_OPENSTACK_CREDENTIAL", config).await;
    assert_eq!(hosts(&adapter).await.into_keys().collect::<Vec<_>>(), ["pci-0"]);
    let mut request = RunRequest { class: GPU_CLASS.to_owned(), ..task("sleep 600") };
    request.need.chip_milli = 2000;
    let key = start(&adapter, request).await;
    eventually("two GPUs in use", async || (hosts(&adapter).await["pci-0"].free.chip_milli == 6000).then_some(()))
        .await;

    let cloud = Cloud::sign_in().await;
    cloud.act(key, json!({ "shelve": null })).await;
    let is_shelved = async || (cloud.server_of(key).await["status"] == "SHELVED_OFFLOADED").then_some(());
    eventually("the shelving", is_shelved).await;
    assert_eq!(end(&adapter, key).await.reason.unwrap().code, ReasonCode::RunLost);
    assert_eq!(adapter.list().await.unwrap().len(), 1);
    assert!(adapter.health().await.ready);
    adapter.remove(key).await.unwrap();

    let services = cloud.ask(Method::GET, "compute", "/os-services?host=pci-0", None).await;
    let path = format!("/os-services/{}", services["services"][0]["id"].as_str().unwrap());
    for is_down in [true, false] {
        cloud.ask(Method::PUT, "compute", &path, Some(json!({ "forced_down": is_down }))).await;
        eventually("the host's state", async || (hosts(&adapter).await["pci-0"].schedulable != is_down).then_some(()))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an OpenStack: make backends BACKENDS=openstack"]
async fn a_resize_keeps_the_disk_and_a_flavour_without_one_boots_from_a_volume() {
    let dir = tempfile::tempdir().unwrap();
    let (_host, adapter) = plugin(dir.path(), "CAUSEWAY_OPENSTACK_CREDENTIAL", json!({ "site": "disks" })).await;
    let cores = |cores: u64| Quantity { cpu_milli: cores * 1000, ..Quantity::default() };
    let provision = async |need| {
        let (tag, pool, class) = (ResourceTag(TaskId(rand::random())), "pool".to_owned(), CLASS.to_owned());
        let request = ProvisionRequest {
            tag,
            pool,
            class,
            need,
            image: None,
            user_data: String::new(),
            volumes: Vec::new(),
            is_worker: false,
        };
        adapter.provision(request).await.unwrap();
        until(&adapter, tag, ResourceState::Ready).await
    };
    let small = provision(cores(1)).await;
    // c1.small has two cores and a smaller disk.
    let medium = Quantity { memory_bytes: 2 * GIB, storage_bytes: 10 * GIB, ..cores(2) };
    assert_eq!(adapter.modify(small.tag, cores(2)).await.unwrap().has, medium);
    assert_eq!(until(&adapter, small.tag, ResourceState::Ready).await.has, medium);

    let diskless = provision(Quantity { storage_bytes: 5 * GIB, ..cores(4) }).await;
    assert_eq!(diskless.has, Quantity { memory_bytes: 4 * GIB, storage_bytes: 5 * GIB, ..cores(4) });
    assert_eq!(volumes().await, [("in-use".to_owned(), 1)]);
    for tag in [small.tag, diskless.tag] {
        adapter.release(tag).await.unwrap();
        until(&adapter, tag, ResourceState::Released).await;
    }
    eventually("the deletion of the volume", async || volumes().await.is_empty().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an OpenStack: make backends BACKENDS=openstack"]
async fn an_ambiguous_network_and_a_wrong_password_show_in_the_health() {
    let dir = tempfile::tempdir().unwrap();
    // The URL has no version, as in many a clouds.yaml.
    let config =
        json!({ "site": "setup", "network": "auto", "url": given("CAUSEWAY_OPENSTACK_URL").replace("/v3", "") });
    let (_host, adapter) = plugin(dir.path(), "CAUSEWAY_OPENSTACK_PASSWORD", config.clone()).await;
    until_note(&adapter, "`network` names one of causeway, campus").await;
    let error = adapter.submit(task("true")).await.unwrap_err();
    assert!(!error.retryable && error.reason.detail.contains("Set `network`"), "{error}");

    let dir = tempfile::tempdir().unwrap();
    let wrong = json!({ "username": "admin", "password": "wrong", "project_name": "admin" });
    let (_host, adapter) = plugin_with_secret(dir.path(), wrong.to_string().into_bytes(), config).await;
    until_note(&adapter, "Keystone refused the credential").await;
    assert_eq!(adapter.inventory().await.unwrap_err().reason.code, ReasonCode::AdapterDown);
}
