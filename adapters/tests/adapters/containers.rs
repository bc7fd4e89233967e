//! Plugins in containers on a real engine. `make backends BACKENDS=containers` starts the engine, builds the images and
//! runs these tests.

use crate::common;
use crate::common::{TIMEOUT, pool, request};
use adapter_contract::contract::Adapter as _;
use adapter_host::conformance::{Disturbances, Options, programs};
use adapter_host::{
    ContainersConfig, HostConfig, ImageSpec, Limits, PluginAdapter, PluginHost, PluginSpec, PluginState, SwapError,
    Timing, conformance,
};
use cpi::resource::{ChipKind, ChipModel};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

fn socket() -> PathBuf {
    let given = std::env::var_os("CAUSEWAY_ENGINE_SOCKET");
    given.expect("CAUSEWAY_ENGINE_SOCKET is not set: run scripts/backends/containers.sh test").into()
}

/// Runs `podman` and returns its stdout.
fn podman(arguments: &[&str]) -> String {
    let url = format!("unix://{}", socket().display());
    let output = Command::new("podman").args(["--url", &url]).args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Containers of a plugin, running or not.
fn containers(plugin: &str) -> Vec<String> {
    let filter = format!("label=network.causeway.plugin={plugin}");
    podman(&["ps", "--all", "--quiet", "--no-trunc", "--filter", &filter]).lines().map(str::to_owned).collect()
}

fn image(name: &str, args: &[&str], mounts: &[&Path]) -> ImageSpec {
    let id = podman(&["image", "inspect", "--format", "{{.Id}}", name]);
    ImageSpec {
        image: name.to_owned(),
        args: args.iter().map(|arg| (*arg).to_owned()).collect(),
        sha256: format!("sha256:{}", id.trim_start_matches("sha256:")).parse().unwrap(),
        mounts: mounts.iter().map(|mount| mount.display().to_string()).collect(),
    }
}

fn host(dir: &Path) -> PluginHost {
    let timing = Timing {
        heartbeat_ms: 500,
        backoff_ms_min: 50,
        backoff_ms_max: 500,
        start_ms: 30_000,
        wait_ms: 20_000,
        ..Timing::default()
    };
    let config = HostConfig {
        plugins_dir: None,
        data_dir: dir.join("host"),
        timing,
        node_version: "test".to_owned(),
        vault: None,
        knows_chip: Arc::new(|_| true),
    };
    let engine = ContainersConfig { socket: socket(), network: "host".to_owned() };
    PluginHost::new(config).unwrap().with_containers(engine)
}

fn add(host: &PluginHost, name: &str, image: ImageSpec, config: serde_json::Value) -> PluginAdapter {
    let mut pool = pool(name);
    for (kind, model) in [(ChipKind::Gpu, "NVA100S80"), (ChipKind::Npu, "HWASC910B"), (ChipKind::Fpg, "XLALVU280")] {
        let mut class = pool.classes[0].clone();
        class.name = kind.code().to_lowercase();
        class.per_server.chip_milli = 8000;
        class.chip = Some(ChipModel { model: model.to_owned(), kind });
        pool.classes.push(class);
    }
    let spec = PluginSpec {
        name: name.to_owned(),
        launch: image.into(),
        config,
        credentials: Vec::new(),
        replicas: 1,
        limits: Limits::default(),
    };
    host.add(spec, vec![pool]).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a container engine: make backends BACKENDS=containers"]
async fn a_plugin_in_a_container_passes_the_suite_and_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let files = dir.path().join("files");
    std::fs::create_dir(&files).unwrap();
    let host = Arc::new(host(dir.path()));
    let image = image("localhost/causeway-fake:1", &[], &[&files]);
    let adapter = add(&host, "suite", image, serde_json::json!({ "files_dir": files }));
    host.start("suite").await.unwrap();
    let place = host.show("suite").unwrap().instances[0].place.clone();
    let id = containers("suite").remove(0);
    assert_eq!(place, format!("container {}", &id[..12]));
    // The kernel enforces the limits that were passed to the engine.
    let pid = podman(&["inspect", "--format", "{{.State.Pid}}", &id]);
    let limits = std::fs::read_to_string(format!("/proc/{pid}/limits")).unwrap();
    let limit = |name: &str| {
        let line = limits.lines().find(|line| line.starts_with(name)).unwrap();
        line[name.len()..].split_whitespace().next().unwrap().to_owned()
    };
    assert_eq!((limit("Max open files"), limit("Max core file size")), ("1024".to_owned(), "1".to_owned()));
    let inspected = podman(&["inspect", "--format", "{{.HostConfig.Memory}} {{.HostConfig.NanoCpus}}", &id]);
    assert_eq!(inspected, format!("{} 2000000000", 256 << 20));

    let options = Options {
        pool: "pool".to_owned(),
        class: "node".to_owned(),
        chips: vec![ChipKind::Gpu, ChipKind::Npu, ChipKind::Fpg],
        program: Box::new(programs::played),
        patience: TIMEOUT,
    };
    // Simulated runs die with their plugin, so skip the kill cases.
    let results = conformance::run_disturbed(&adapter, &options, &Disturbances::default()).await;
    let failed: Vec<_> = results.iter().filter(|result| result.failure.is_some()).collect();
    assert!(failed.is_empty() && results.len() >= 60, "{failed:#?}");
    common::held_or_excused("containers", &results);

    let killed = Instant::now();
    podman(&["kill", "--signal", "KILL", &id]);
    timing::until!(host.show("suite").unwrap().starts == 2, "the next one is up");
    adapter.inventory().await.unwrap();
    println!("answers again {:?} after a kill", killed.elapsed());
    assert!(host.show("suite").unwrap().history.join("\n").contains("its process ended: exit status: 137"));
    host.stop().await;
    assert_eq!(containers("suite"), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a container engine: make backends BACKENDS=containers"]
async fn a_plugin_over_its_memory_limit_is_oom_killed_and_its_output_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let host = host(dir.path());
    let hog = add(&host, "hog", image("localhost/causeway-rogue:1", &["hog"], &[]), serde_json::json!({}));
    hog.inventory().await.unwrap();
    timing::until!(host.show("hog").unwrap().failures >= 1, "it is replaced");
    let history = host.show("hog").unwrap().history.join("\n");
    // Not every engine reports an OOM kill. The history then lists it as one of two possible causes.
    assert!(history.contains("for exceeding its memory limit: limits.memory_bytes allows 256 MiB"), "{history}");

    let talker = add(&host, "talker", image("localhost/causeway-rogue:1", &["flood-log"], &[]), serde_json::json!({}));
    talker.inventory().await.unwrap();
    timing::until!(!host.logs("talker", 1).unwrap().is_empty(), "its output comes");
    assert!(host.logs("talker", 1).unwrap()[0].contains("#1 stdout: all work and no play"));
    for _ in 0..50 {
        talker.inventory().await.unwrap();
    }
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a container engine: make backends BACKENDS=containers"]
async fn images_are_swapped_and_checked_and_leftover_containers_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (first, second) = (image("localhost/causeway-fake:1", &[], &[]), image("localhost/causeway-fake:2", &[], &[]));
    // Simulate a node crash: drop its runtime without any cleanup.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (folder, spec) = (dir.path().to_owned(), first.clone());
    let left = runtime.spawn(async move {
        let host = host(&folder);
        add(&host, "swapped", spec, serde_json::json!({})).inventory().await.unwrap();
        std::mem::forget(host);
        containers("swapped")
    });
    let left = left.await.unwrap();
    assert_eq!(left.len(), 1);
    runtime.shutdown_background();
    let running = || podman(&["inspect", "--format", "{{.State.Running}}", &left[0]]);
    timing::until!(running() == "false", "the plugin sees that its node is gone");

    let host = host(dir.path());
    let adapter = add(&host, "swapped", first.clone(), serde_json::json!({}));
    adapter.submit(request(&["played"])).await.unwrap();
    let now = containers("swapped");
    assert!(now.len() == 1 && now != left, "{now:?} and {left:?}");

    host.swap("swapped", second.clone()).await.unwrap().unwrap();
    assert_eq!(host.show("swapped").unwrap().sha256, Some(second.sha256));
    let broken = image("localhost/causeway-fake:broken", &[], &[]);
    let refused = host.swap("swapped", broken).await.unwrap().unwrap_err();
    assert!(matches!(&refused, SwapError::Unhealthy { why } if why.contains("no licence was found")), "{refused}");
    adapter.submit(request(&["played"])).await.unwrap();
    assert_eq!(host.show("swapped").unwrap().sha256, Some(second.sha256));
    host.rollback("swapped").await.unwrap().unwrap();
    assert_eq!(host.show("swapped").unwrap().sha256, Some(first.sha256));

    for (name, image, expected) in [
        ("other", ImageSpec { sha256: second.sha256, ..first.clone() }, "change sha256"),
        ("none", ImageSpec { image: "localhost/nothing:1".to_owned(), ..first }, "has no image localhost/nothing:1"),
    ] {
        let why = add(&host, name, image, serde_json::json!({})).inventory().await.unwrap_err().to_string();
        assert!(why.contains(expected), "{why}");
        assert_eq!(host.show(name).unwrap().state, PluginState::Quarantined);
    }
    host.stop().await;
    timing::until!(containers("swapped").is_empty(), "nothing is left");
}
