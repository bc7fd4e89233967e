//! Runs the conformance suite on the `local` and `fake` backends, both in-process and as plugins.

use crate::common;
use adapter_builtin::fake::FakeAdapter;
use adapter_host::conformance::{Behaviour, CaseResult, Disturbances, Options, Pace, programs};
use adapter_host::{HostConfig, Limits, PluginHost, PluginSpec, ProgramSpec, Timing, conformance};
use cpi::resource::{ChipKind, ChipModel, PoolSpec};
use futures::FutureExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A pool with a CPU-only class, a two-server class, and one class per accelerator kind.
fn pool(backend: &str) -> PoolSpec {
    let mut pool = common::pool(backend);
    for (kind, model) in [(ChipKind::Gpu, "NVA100S80"), (ChipKind::Npu, "HWASC910B"), (ChipKind::Fpg, "XLALVU280")] {
        let mut class = pool.classes[0].clone();
        class.name = kind.code().to_lowercase();
        class.per_server.chip_milli = 8000;
        class.chip = Some(ChipModel { model: model.to_owned(), kind });
        pool.classes.push(class);
    }
    let mut pair = pool.classes[0].clone();
    (pair.name, pair.servers) = ("pair".to_owned(), 2);
    pool.classes.push(pair);
    pool
}

fn options(program: impl Fn(&Behaviour) -> conformance::Program + Send + Sync + 'static) -> Options {
    Options {
        pool: "pool".to_owned(),
        class: "node".to_owned(),
        chips: vec![ChipKind::Gpu, ChipKind::Npu, ChipKind::Fpg],
        program: Box::new(program),
        patience: common::TIMEOUT,
    }
}

/// Behaviours as shell commands.
fn real() -> Options {
    options(programs::shell)
}

/// Behaviours as scripts of the fake backend.
fn fake_options() -> Options {
    options(programs::played)
}

/// Faults that the fake backend can inject on demand.
fn on_command(adapter: &FakeAdapter) -> Disturbances {
    let (stalling, filling, losing) = (adapter.clone(), adapter.clone(), adapter.clone());
    Disturbances {
        stall: Some(Box::new(move |stalled| stalling.set_stalled(stalled))),
        quota: Some(Box::new(move |full| {
            filling.set_full(full);
            std::future::ready(()).boxed()
        })),
        lose: Some(Box::new(move |key| {
            losing.lose(key);
            std::future::ready(()).boxed()
        })),
        ..Disturbances::default()
    }
}

fn report(results: &[CaseResult]) {
    let failed: Vec<_> = results.iter().filter(|result| result.failure.is_some()).collect();
    assert!(failed.is_empty(), "{failed:#?}");
    assert!(results.len() >= 60, "{} cases", results.len());
}

fn host(dir: &Path) -> PluginHost {
    PluginHost::new(HostConfig {
        plugins_dir: None,
        data_dir: dir.join("host"),
        timing: Timing { wait_ms: 20_000, ..Timing::default() },
        node_version: "test".to_owned(),
        vault: None,
        knows_chip: Arc::new(|_| true),
    })
    .expect("a host")
}

fn plugin(name: &str, program: &str, config: serde_json::Value) -> PluginSpec {
    PluginSpec {
        name: name.to_owned(),
        launch: ProgramSpec {
            path: PathBuf::from(program),
            args: Vec::new(),
            sha256: adapter_machine::hash(program.as_ref()).expect("the program"),
        }
        .into(),
        config,
        credentials: Vec::new(),
        replicas: 1,
        limits: Limits { files: 0, ..Limits::default() },
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_conforms() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut config = common::config(&dir.path().join("runs"));
    config.pools = vec![pool("local")];
    let adapter = adapter_builtin::local::LocalAdapter::new(config).await.expect("the backend opens");
    let results = conformance::run(&adapter, &real()).await;
    report(&results);
    assert!(results.iter().any(|result| result.case == "folders_are_unpacked_and_returned" && result.offered));
    let substituted: Vec<_> =
        results.iter().filter(|result| result.instead.is_some()).map(|result| result.case).collect();
    assert_eq!(substituted, ["a_refusal_by_quota_leaves_nothing_behind"]);
}

#[tokio::test]
async fn fake_conforms() {
    let dir = tempfile::tempdir().expect("a folder");
    let adapter = FakeAdapter::with_files(vec![pool("fake")], Some(dir.path().to_owned()));
    // Concurrent cases must not interfere with each other.
    let pace = Pace { at_once: 4, ..Pace::default() };
    let results = conformance::run_paced(&adapter, &fake_options(), &on_command(&adapter), &pace).await;
    common::keep_results("fake", "simulated runs: nothing is executed", &results);
    report(&results);
    common::held_or_excused("fake", &results);
    // Optional features that the backend supports are reported as offered.
    for case in [
        "a_machine_is_changed_and_switched",
        "a_gang_runs_whole_or_not_at_all",
        "a_backend_that_stalls_loses_and_doubles_nothing",
        "a_run_that_its_platform_lost_does_not_run_for_ever",
    ] {
        assert!(results.iter().any(|result| result.case == case && result.offered), "{case}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_conforms_as_a_plugin() {
    let dir = tempfile::tempdir().expect("a folder");
    let host = host(dir.path());
    let config = serde_json::json!({ "runs_dir": dir.path().join("runs"), "devices": { "required": false } });
    let spec = plugin("here", env!("CARGO_BIN_EXE_causeway-adapter-local"), config);
    let adapter = host.add(spec, vec![pool("here")]).expect("added");
    host.start("here").await.expect("it comes up");
    let host = Arc::new(host);
    let disturbances = Disturbances::of_process(&host, "here");
    let results = conformance::run_disturbed(&adapter, &real(), &disturbances).await;
    common::keep_results(
        "local",
        "real processes of one machine, through the plugin; accelerators are declared",
        &results,
    );
    report(&results);
    common::held_or_excused("local", &results);
    assert!(results.iter().any(|result| result.case == "work_is_found_again_after_a_kill" && result.offered));
    // The suite killed the plugin once, and it never exited by itself.
    assert_eq!(host.show("here").expect("it is there").starts, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fake_conforms_as_a_plugin() {
    let dir = tempfile::tempdir().expect("a folder");
    let host = host(dir.path());
    let config = serde_json::json!({ "files_dir": dir.path() });
    let spec = plugin("played", env!("CARGO_BIN_EXE_causeway-adapter-fake"), config);
    let adapter = host.add(spec, vec![pool("played")]).expect("added");
    host.start("played").await.expect("it comes up");
    report(&conformance::run(&adapter, &fake_options()).await);
    assert_eq!(host.show("played").expect("it is there").starts, 1);
}
