//! The `openstack` plugin process against a simulated cloud: refusals, lost responses, tokens, TLS and drift.

mod chips;
mod outages;
mod sizing;
mod tenants;

use crate::common;
use adapter_contract::contract::{Adapter as _, AdapterError, AdapterHealth, RunKey, RunRequest, RunState, RunVolume};
use adapter_contract::resources::{InventoryEvent, ProvisionRequest, ResourceState, ResourceTag, Server};
use adapter_contract::vault::{Secret, Vault};
use adapter_host::{HostConfig, Limits, PluginAdapter, PluginHost, PluginSpec, ProgramSpec, Timing};
use adapter_runner::{GatewayConfig, RunnerGateway};
use adapters::testkit::cloud::{Fault, PROJECT, SimulatedCloud, SimulatedHost, State, flavour};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Quantity, VolumePlace};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const PLUGIN: &str = env!("CARGO_BIN_EXE_causeway-adapter-openstack");
const CLASS: &str = "c8-m31-d1000";
const GPU_CLASS: &str = "c8-m31-d1000-2xNVA100S80";
const SECRET: &str = r#"{"application_credential_id": "id", "application_credential_secret": "canary-of-the-vault"}"#;

struct Setting {
    cloud: SimulatedCloud,
    host: PluginHost,
    adapter: PluginAdapter,
    vault: Arc<Vault>,
    _dir: tempfile::TempDir,
}

fn vault(dir: &Path) -> Arc<Vault> {
    let vault = Vault::open(&dir.join("vault"), &dir.join("vault.key")).unwrap();
    vault.put("cloud", Secret::new(SECRET.as_bytes().to_vec())).unwrap();
    Arc::new(vault)
}

fn host(dir: &Path, vault: Arc<Vault>) -> PluginHost {
    PluginHost::new(HostConfig {
        plugins_dir: None,
        data_dir: dir.join("host"),
        timing: Timing { wait_ms: 20_000, ..Timing::default() },
        node_version: "test".to_owned(),
        vault: Some(vault),
        knows_chip: Arc::new(|_| true),
    })
    .unwrap()
}

fn add(host: &PluginHost, url: &str, more: Value) -> PluginAdapter {
    let mut config = json!({ "url": format!("{url}/v3"), "credential": "cloud", "image": "debian", "poll_ms": 200 });
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let mut pool = common::pool("openstack");
    pool.classes.clear();
    let spec = PluginSpec {
        name: "cloud".to_owned(),
        launch: ProgramSpec {
            path: PathBuf::from(PLUGIN),
            args: Vec::new(),
            sha256: adapter_machine::hash(PLUGIN.as_ref()).unwrap(),
        }
        .into(),
        config,
        credentials: vec!["cloud".to_owned()],
        replicas: 1,
        limits: Limits::default(),
    };
    host.add(spec, vec![pool]).unwrap()
}

async fn setting() -> Setting {
    setting_with(json!({}), false).await
}

/// A cloud with two hosts.
async fn two_hosts() -> SimulatedCloud {
    let cloud = SimulatedCloud::start(None).await;
    {
        let mut state = cloud.lock();
        let plain = SimulatedHost { vcpus: (8, 0), memory_mb: (32_000, 0), gpus: (0, 0) };
        state.hosts.insert("host-0".to_owned(), plain.clone());
        state.hosts.insert("host-1".to_owned(), SimulatedHost { gpus: (2, 1), ..plain });
    }
    cloud
}

/// A setup with extra config and, if `with_gateway` is set, a runner gateway.
async fn setting_with(more: Value, with_gateway: bool) -> Setting {
    node(two_hosts().await, "", more, with_gateway).await
}

/// A setup on a cloud that `prepare` has changed before the plugin starts.
async fn prepared(prepare: impl FnOnce(&mut State), config: Value) -> Setting {
    let cloud = two_hosts().await;
    prepare(&mut cloud.lock());
    node(cloud, "", config, false).await
}

async fn until_health(adapter: &PluginAdapter, holds: impl Fn(&AdapterHealth) -> bool) -> AdapterHealth {
    timing::until!(Some(adapter.health().await).filter(&holds), "other health than {:?}", adapter.health().await)
}

/// Connects a node named `owner` to the cloud.
async fn node(cloud: SimulatedCloud, owner: &str, more: Value, with_gateway: bool) -> Setting {
    let dir = tempfile::tempdir().unwrap();
    let vault = vault(dir.path());
    let mut host = host(dir.path(), Arc::clone(&vault)).owned_by(owner.to_owned());
    if with_gateway {
        host =
            host.with_desk(Arc::new(RunnerGateway::open(GatewayConfig::new(&dir.path().join("desk"))).await.unwrap()));
    }
    let mut config = json!({ "insecure": true });
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let adapter = add(&host, &cloud.url, config);
    host.start("cloud").await.unwrap();
    Setting { cloud, host, adapter, vault, _dir: dir }
}

impl Setting {
    fn fault(&self, method: &'static str, path: &'static str, fault: Fault) {
        self.cloud.lock().faults.push((method, path, fault));
    }

    fn servers(&self) -> usize {
        self.cloud.lock().servers.len()
    }

    /// Submits a run, and returns the request with which the plugin created its server.
    async fn created_for(&self, request: RunRequest) -> Value {
        self.adapter.submit(request).await.unwrap();
        self.cloud.lock().asked.last().unwrap().clone()
    }

    async fn hosts(&self) -> Vec<Server> {
        let (mut events, mut hosts) = (self.adapter.servers(false).await.unwrap(), Vec::new());
        while let Some(InventoryEvent::Server(server)) = events.recv().await {
            hosts.push(server);
        }
        hosts
    }

    async fn until_note(&self, text: &str) -> AdapterHealth {
        until_health(&self.adapter, |health| health.notes.iter().any(|note| note.contains(text))).await
    }

    async fn until_ready(&self, ready: bool) {
        until_health(&self.adapter, |health| health.ready == ready).await;
    }

    async fn listed(&self) -> Vec<RunKey> {
        self.adapter.list().await.unwrap().into_iter().map(|run| run.key).collect()
    }
}

fn run() -> RunRequest {
    let mut request = common::request(&["true"]);
    request.class = CLASS.to_owned();
    request.need = Quantity { cpu_milli: 500, memory_bytes: 1 << 20, storage_bytes: 0, chip_milli: 0 };
    request
}

fn machine(request: &RunRequest) -> ProvisionRequest {
    ProvisionRequest {
        tag: ResourceTag(request.key.task),
        pool: request.pool.clone(),
        class: request.class.clone(),
        need: request.need,
        image: None,
        user_data: String::new(),
        volumes: Vec::new(),
        is_worker: false,
    }
}

fn is(refused: &AdapterError, code: ReasonCode, retryable: bool) {
    assert_eq!((refused.reason.code, refused.retryable), (code, retryable), "{refused}");
    assert!(!refused.to_string().contains("canary-of-the-vault"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_of_the_platform_become_reasons() {
    let setting = setting().await;
    let servers = "/compute/v2.1/servers";
    for (fault, code, retryable) in [
        (
            Fault::Says(403, "Quota exceeded for cores: Requested 1, but already used 20 of 20 cores"),
            ReasonCode::QuotaExceeded,
            true,
        ),
        (
            Fault::Says(403, "Policy doesn't allow os_compute_api:servers:create to be performed."),
            ReasonCode::NotPermitted,
            false,
        ),
        (Fault::Says(400, "Flavor's disk is too small for requested image."), ReasonCode::BackendUnsupported, false),
        (
            Fault::Says(409, "Multiple possible networks found, use a Network ID to be more specific."),
            ReasonCode::BackendUnsupported,
            false,
        ),
        (
            Fault::Says(403, "Project 5f6 is over a limit for [Resource servers is over limit of 1]"),
            ReasonCode::QuotaExceeded,
            true,
        ),
        (Fault::Says(403, "Maximum number of ports exceeded"), ReasonCode::QuotaExceeded, true),
        (Fault::Says(503, "The server is currently unavailable."), ReasonCode::AdapterDown, true),
        (
            Fault::Breaks("No valid host was found. There are not enough hosts available."),
            ReasonCode::NoCapacityNow,
            true,
        ),
        (Fault::Breaks("Image 5 is unacceptable: the format is not known"), ReasonCode::StartFailed, false),
    ] {
        setting.fault("POST", servers, fault);
        is(&setting.adapter.submit(run()).await.unwrap_err(), code, retryable);
        assert_eq!(setting.servers(), 0, "nothing stays of a run that was refused");
    }
    let mut elsewhere = run();
    elsewhere.class = "there-is-none".to_owned();
    is(&setting.adapter.submit(elsewhere).await.unwrap_err(), ReasonCode::InvalidTask, false);
    let mut large = run();
    large.need.memory_bytes = 1 << 50;
    is(&setting.adapter.submit(large).await.unwrap_err(), ReasonCode::ShapeTooLarge, false);
    let mut part = run();
    (part.class, part.need.chip_milli) = (GPU_CLASS.to_owned(), 143);
    is(&setting.adapter.submit(part).await.unwrap_err(), ReasonCode::BackendUnsupported, false);
    let mut imageless = machine(&run());
    imageless.image = Some("gone".to_owned());
    is(&setting.adapter.provision(imageless).await.unwrap_err(), ReasonCode::StartFailed, false);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_admits_nobody_a_machine_only_the_node_and_a_worker_also_its_peers() {
    let setting = setting_with(json!({ "node_addresses": ["192.0.2.7"] }), false).await;
    let admitted_by_last_server = || {
        let state = setting.cloud.lock();
        let named = state.asked.last().unwrap()["security_groups"].as_array().unwrap().clone();
        let [named] = <[Value; 1]>::try_from(named).unwrap();
        let group = state.security_groups.iter().find(|group| group["id"] == named["name"]).unwrap();

        let source = |rule: &Value| match rule["remote_group_id"] == group["id"] {
            true => "peers".to_owned(),
            false => rule["remote_ip_prefix"].as_str().unwrap().to_owned(),
        };
        let mut sources: Vec<String> = group["security_group_rules"].as_array().unwrap().iter().map(source).collect();
        sources.dedup();
        sources.join(" ")
    };

    setting.adapter.submit(run()).await.unwrap();
    assert_eq!(admitted_by_last_server(), "");
    for (is_worker, expected) in [(false, "192.0.2.7/32"), (true, "192.0.2.7/32 peers"), (false, "192.0.2.7/32")] {
        setting.adapter.provision(ProvisionRequest { is_worker, ..machine(&run()) }).await.unwrap();
        assert_eq!(admitted_by_last_server(), expected);
    }
    assert_eq!(setting.cloud.lock().security_groups.len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volumes_of_a_run_are_made_with_its_server() {
    let mut request = run();
    request.volumes = vec![RunVolume { name: "spill".into(), path: "spill".into(), size_bytes: (2 << 30) + 1 }];
    let config = json!({ "runner": "/usr/local/bin/causeway-runner", "volumes": { "volume_type": "ssd" } });
    let with = setting_with(config, true).await;
    with.adapter.submit(request.clone()).await.unwrap();
    let asked = with.cloud.lock().asked[0].clone();
    let volume = &asked["block_device_mapping_v2"][1];
    assert_eq!((&volume["volume_size"], &volume["volume_type"]), (&json!(3), &json!("ssd")), "{asked}");
    assert_eq!(volume["delete_on_termination"], true);
    // Without Cinder, volumes are directories of the runner, and the server has only its root disk.
    let folders = setting_with(json!({ "runner": "/usr/local/bin/causeway-runner" }), true).await;
    folders.adapter.submit(request.clone()).await.unwrap();
    assert_eq!(folders.adapter.capabilities().volumes, VolumePlace::Server);
    let asked = folders.cloud.lock().asked[0].clone();
    assert!(asked["block_device_mapping_v2"].get(1).is_none(), "{asked}");
    let without = setting().await;
    is(&without.adapter.submit(request).await.unwrap_err(), ReasonCode::BackendUnsupported, false);
    assert_eq!(without.servers(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_create_response_does_not_duplicate_the_server() {
    let setting = setting().await;
    setting.fault("POST", "/compute/v2.1/servers", Fault::Loses);
    let asked = machine(&run());
    let made = setting.adapter.provision(asked.clone()).await.unwrap();
    let again = setting.adapter.provision(asked).await.unwrap();
    assert_eq!((made.handle.as_str(), again.handle.as_str(), setting.servers()), ("s1", "s1", 1));
    assert_eq!(made.state, ResourceState::Ready);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_servers_with_one_tag_the_older_stays() {
    let setting = setting().await;
    let asked = machine(&run());
    // Simulate another process creating a server between the lookup and the create request, by hiding one from the
    // lookup.
    setting.adapter.provision(asked.clone()).await.unwrap();
    let hidden = {
        let mut state = setting.cloud.lock();
        let server = state.servers.get_mut("s1").unwrap();
        std::mem::replace(&mut server["tags"], json!([]))
    };
    setting.fault("POST", "/compute/v2.1/servers", Fault::Loses);
    let second = setting.adapter.provision(asked.clone()).await.unwrap();
    assert_eq!(second.handle, "s2");
    setting.cloud.lock().servers.get_mut("s1").unwrap()["tags"] = hidden;
    assert_eq!(setting.adapter.provision(asked.clone()).await.unwrap().handle, "s1");
    let there = setting.adapter.resource(asked.tag).await.unwrap().unwrap();
    assert_eq!(there.handle, "s1", "both calls name the same server");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_token_is_renewed_and_a_rejected_credential_is_reported() {
    let setting = setting().await;
    // Invalidate all earlier tokens.
    setting.cloud.lock().logins += 1;
    assert!(setting.adapter.list().await.unwrap().is_empty());
    assert!(setting.adapter.health().await.ready);
    {
        let mut state = setting.cloud.lock();
        (state.logins, state.refuses_login) = (state.logins + 1, true);
    }
    is(&setting.adapter.list().await.unwrap_err(), ReasonCode::AdapterDown, true);
    setting.until_ready(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_shuts_off_without_a_result_is_a_lost_run() {
    let setting = setting().await;
    let request = run();
    setting.adapter.submit(request.clone()).await.unwrap();
    setting.cloud.lock().servers.get_mut("s1").unwrap()["status"] = "SHUTOFF".into();
    let RunState::Ended(end) = setting.adapter.status(request.key).await.unwrap().unwrap().state else {
        panic!("it has ended")
    };
    let reason = end.reason.clone().unwrap();
    assert_eq!(reason.code, ReasonCode::RunLost);
    assert!(reason.detail.contains("unknown ending"), "{reason}");
    // The outcome is final, whatever happens later.
    assert_eq!(setting.adapter.list().await.unwrap()[0].state, RunState::Ended(end));
    assert_eq!(setting.host.show("cloud").unwrap().starts, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_deleted_during_a_listing_is_not_an_error() {
    let setting = setting().await;
    let (gone, there) = (run(), run());
    setting.adapter.submit(gone.clone()).await.unwrap();
    setting.adapter.submit(there.clone()).await.unwrap();
    setting.cloud.lock().servers.get_mut("s1").unwrap()["status"] = "SHUTOFF".into();
    // The plugin's own polls may consume a fault, and each fault fires only once.
    for _ in 0..25 {
        let missing = Fault::Says(404, "Instance could not be found.");
        let goes = Fault::Says(409, "Cannot 'update metadata' instance s1 while it is in vm_state deleted");
        setting.fault("POST", "/compute/v2.1/servers/s1/metadata", missing);
        setting.fault("POST", "/compute/v2.1/servers/s1/metadata", goes);
    }
    assert_eq!(setting.listed().await, [there.key]);
    assert_eq!(setting.adapter.status(gone.key).await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_sharing_a_project_ignore_each_others_runs_and_find_legacy_runs_by_key() {
    let cloud = two_hosts().await;
    cloud.lock().keeps_tokens = true;
    let me = node(cloud.clone(), "me", json!({}), false).await;
    let other = node(cloud.clone(), "other", json!({}), false).await;
    let (old, new) = (run(), run());
    me.adapter.submit(old.clone()).await.unwrap();
    {
        // Mimic an older release, which gave all servers the same site tag.
        let mut state = cloud.lock();
        let server = state.servers.get_mut("s1").unwrap();
        assert_eq!(server["tags"][0], "causeway-site-me");
        server["tags"][0] = "causeway-site-causeway".into();
        server["metadata"]["causeway.site"] = "causeway".into();
    }
    me.adapter.submit(new.clone()).await.unwrap();
    assert_eq!((me.listed().await, other.listed().await), (vec![new.key], Vec::new()));
    assert!(other.adapter.status(new.key).await.unwrap().is_none());
    assert_eq!(me.adapter.status(old.key).await.unwrap().unwrap().state, RunState::Running);
    // The run's end is detected without any status request.
    cloud.lock().servers.get_mut("s1").unwrap()["status"] = "SHUTOFF".into();
    timing::until!(cloud.lock().servers["s1"]["metadata"].get("causeway.end").is_some(), "its end is noted");
    assert_eq!(me.listed().await, [new.key]);
    // An explicitly configured site still applies.
    let named = node(cloud, "named", json!({ "site": "causeway" }), false).await;
    assert_eq!(named.listed().await, [old.key]);
    assert!(named.adapter.status(new.key).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_are_selected_by_nova_version_and_pool_and_are_reloaded() {
    let dir = tempfile::tempdir().unwrap();
    let rules = include_str!("../../../configs/rules/openstack.toml");
    let write = |file: &str, more: &str, name: &str| {
        let backend = "backend = \"openstack\"\n";
        let text = rules.replacen(backend, &format!("{backend}{more}\n"), 1).replace("causeway.pool", name);
        std::fs::write(dir.path().join(file), text).unwrap();
    };
    write("newer.toml", "platform = \"2.96\"", "by-version");
    write("older.toml", "platform = \"2.6\"", "by-another-version");
    let setting = setting_with(json!({ "rules_dir": dir.path() }), false).await;
    let names = async || {
        setting.adapter.submit(run()).await.unwrap();
        setting.cloud.lock().asked.last().unwrap()["metadata"].clone()
    };
    assert_eq!(names().await["by-version"], run().pool);
    write("pool.toml", &format!("pools = [\"{}\"]", run().pool), "by-pool");
    timing::until!(names().await.get("by-pool").is_some(), "the new file is used");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn host_changes_are_reported_and_full_hosts_stay_listed() {
    let setting = setting().await;
    let pools = setting.adapter.inventory().await.unwrap();
    let classes: Vec<(&str, u32)> = pools[0].classes.iter().map(|one| (one.name.as_str(), one.servers)).collect();
    assert_eq!(classes, [(CLASS, 1), (GPU_CLASS, 1)]);
    let mut events = setting.adapter.servers(true).await.unwrap();
    let mut next =
        async || tokio::time::timeout(timing::DEADLINE, events.recv()).await.expect("in time").expect("an event");
    for _ in 0..2 {
        let InventoryEvent::Server(server) = next().await else { panic!("a server") };
        assert_eq!(server.topology, ["east", server.id.as_str()]);
        assert!(server.schedulable && (server.free.chip_milli == 0 || server.free.chip_milli == 1000), "{server:?}");
    }
    assert_eq!(next().await, InventoryEvent::Synced);
    // The host has no free CPUs, so Placement no longer lists it as a candidate.
    setting.cloud.lock().hosts.get_mut("host-0").unwrap().vcpus.1 = 8;
    let InventoryEvent::Server(full) = next().await else { panic!("a server") };
    assert_eq!((full.id.as_str(), full.free.cpu_milli, full.total.cpu_milli), ("host-0", 0, 8000));
    setting.cloud.lock().hosts.remove("host-1");
    assert_eq!(next().await, InventoryEvent::Gone("host-1".to_owned()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_http_and_untrusted_certificates_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let plain = SimulatedCloud::start(None).await;
    let other = host(dir.path(), vault(dir.path()));
    add(&other, &plain.url, json!({}));
    let why = format!("{:?}", other.start("cloud").await.unwrap_err());
    assert!(why.contains("insecure"), "{why}");
    assert_eq!(plain.state.lock().unwrap().logins, 0, "no credential was sent");

    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::try_from(signing_key.serialize_der()).unwrap();
    let provider = Arc::new(adapter_dial::tls::provider());
    let server = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![cert.der().clone()], key)
        .unwrap();
    let cloud = SimulatedCloud::start(Some(tokio_rustls::TlsAcceptor::from(Arc::new(server)))).await;
    let dir = tempfile::tempdir().unwrap();
    let untrusting = host(dir.path(), vault(dir.path()));
    let adapter = add(&untrusting, &cloud.url, json!({}));
    untrusting.start("cloud").await.unwrap();
    until_health(&adapter, |health| !health.ready && health.notes.concat().contains("certificate")).await;
    assert_eq!(cloud.lock().logins, 0, "no credential was sent");

    let dir = tempfile::tempdir().unwrap();
    let ca_file = dir.path().join("ca.pem");
    std::fs::write(&ca_file, cert.pem()).unwrap();
    let known = host(dir.path(), vault(dir.path()));
    let adapter = add(&known, &cloud.url, json!({ "ca_file": ca_file }));
    known.start("cloud").await.unwrap();
    assert!(adapter.list().await.unwrap().is_empty());
    assert_eq!(cloud.lock().logins, 1);
}
