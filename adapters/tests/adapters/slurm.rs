//! The `slurm` plugin against a real Slurm, which `make backends BACKENDS=slurm` starts.

mod features;
mod large_cluster;
mod limits;
mod site;
mod support;

use crate::common;
use adapter_contract::contract::{Adapter as _, RunEnd, RunKey, RunRequest, RunState};
use adapter_contract::vault::{Secret, Vault};
use adapter_host::conformance::results::BackendResults;
use adapter_host::conformance::{Behaviour, Options};
use adapter_host::{HostConfig, Limits, PluginAdapter, PluginHost, PluginSpec, ProgramSpec, Timing, conformance};
use adapter_runner::{GatewayConfig, RunnerGateway};
use cpi::reason::ReasonCode;
use cpi::resource::ChipKind;
use futures::FutureExt as _;
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);

/// The cluster's unprivileged user.
const USER: &str = "daemon";
/// The same on the cluster behind SSH.
const SSH_USER: &str = "causeway";

/// The cluster's directory.
fn cluster() -> PathBuf {
    std::env::var_os("CAUSEWAY_SLURM")
        .map(PathBuf::from)
        .expect("CAUSEWAY_SLURM is not set: run scripts/backends/slurm.sh")
}

fn program(path: &str) -> ProgramSpec {
    let sha256 = adapter_machine::hash(path.as_ref()).expect("the program");
    ProgramSpec { path: PathBuf::from(path), args: Vec::new(), sha256 }
}

struct Lab {
    dir: tempfile::TempDir,
    host: Arc<PluginHost>,
    adapter: PluginAdapter,
}

/// ssh's configuration, if the cluster is that of `slurm-ssh.sh`.
fn ssh_config(cluster: &Path) -> Option<PathBuf> {
    Some(cluster.join("ssh/config")).filter(|file| file.exists())
}

/// The URL of slurmrestd's TCP port, which needs a token.
fn tcp_url() -> String {
    let port: u16 = std::env::var("CAUSEWAY_SLURM_PORT").ok().and_then(|port| port.parse().ok()).unwrap_or(26_817);
    format!("http://127.0.0.1:{}", port + 1)
}

/// A host with the plugin, connected through the Unix socket as root or, with `by_token`, over TCP as [`USER`] with a
/// token from the vault.
async fn lab(cluster: &Path, owner: &str, by_token: bool) -> Lab {
    lab_with(cluster, owner, by_token, serde_json::json!({})).await
}

/// Like `lab`, with `more` keys in the plugin's config.
async fn lab_with(cluster: &Path, owner: &str, by_token: bool, more: serde_json::Value) -> Lab {
    let dir = tempfile::tempdir().expect("a folder");
    let runs = dir.path().join("runs");
    std::fs::create_dir(&runs).expect("a folder");
    for (folder, mode) in [(dir.path(), 0o755), (runs.as_path(), 0o1777)] {
        std::fs::set_permissions(folder, std::fs::Permissions::from_mode(mode)).expect("permitted");
    }
    let runner = cluster.join("shared/causeway-runner").canonicalize().expect("the script installs the runner");
    let mut gateway = GatewayConfig::new(&dir.path().join("desk"));
    gateway.lost_ms = 5_000;
    let gateway = Arc::new(RunnerGateway::open(gateway).await.expect("the gateway opens"));
    let download = dir.path().join(format!("causeway-runner-{}", std::env::consts::ARCH));
    std::os::unix::fs::symlink(&runner, download).expect("a link");
    gateway.serve_runners_from(dir.path());
    let vault = by_token.then(|| {
        let vault = Vault::open(&dir.path().join("vault"), &dir.path().join("key")).expect("a vault");
        let token = std::fs::read(cluster.join("run/user.jwt")).expect("a token");
        vault.put("slurm-token", Secret::new(token)).expect("kept");
        Arc::new(vault)
    });
    let host = PluginHost::new(HostConfig {
        plugins_dir: None,
        data_dir: dir.path().join("host"),
        timing: Timing { wait_ms: 20_000, ..Timing::default() },
        node_version: "test".to_owned(),
        vault,
        knows_chip: Arc::new(|_| true),
    });
    let host = Arc::new(host.expect("a host").with_desk(Arc::clone(&gateway)));
    let url = if by_token { tcp_url() } else { format!("unix:{}", cluster.join("run/rest.sock").display()) };
    let mut config = serde_json::json!({
        "url": url, "owner": owner, "runner": runner, "run_dir": runs, "poll_ms": 300,
        "job_output": runs.join("job-%j"), "cpu_model": "INX8480P",
    });
    for (key, value) in more.as_object().expect("keys") {
        config[key] = value.clone();
    }
    if let Some(file) = ssh_config(cluster) {
        let socket = dir.path().join("ssh/%r");
        config.as_object_mut().expect("keys").remove("url");
        config["commands"] = serde_json::json!({
            "ssh": format!("{SSH_USER}@login"), "ssh_options": ["-F", file], "control_path": socket,
        });
    }
    if by_token {
        config["credential"] = "slurm-token".into();
        config["user"] = USER.into();
        config["insecure"] = true.into();
    }
    let spec = PluginSpec {
        name: "cluster".to_owned(),
        launch: program(env!("CARGO_BIN_EXE_causeway-adapter-slurm")).into(),
        config,
        credentials: if by_token { vec!["slurm-token".to_owned()] } else { Vec::new() },
        replicas: 1,
        limits: Limits { files: 0, ..Limits::default() },
    };
    let adapter = host.add(spec, Vec::new()).expect("added");
    host.start("cluster").await.expect("it comes up");
    Lab { dir, host, adapter }
}

fn options() -> Options {
    let shell = |script: String| (vec!["sh".to_owned(), "-c".to_owned(), script], BTreeMap::new());
    Options {
        pool: "main".to_owned(),
        class: "cpu-64".to_owned(),
        chips: vec![ChipKind::Gpu, ChipKind::Npu, ChipKind::Fpg],
        program: Box::new(move |behaviour| match behaviour {
            Behaviour::Exit(code) => shell(format!("exit {code}")),
            // A single argument is limited to 128 KiB.
            Behaviour::Print(text) if text.len() > 100_000 => {
                let lines = text.lines().count();
                shell(format!("i=0; while [ $i -lt {lines} ]; do echo \"line $i 数据\"; i=$((i+1)); done"))
            }
            Behaviour::Print(text) => (vec!["printf".to_owned(), "%s".to_owned(), text.clone()], BTreeMap::new()),
            Behaviour::Sleep(ms) => shell(format!("sleep {}.{:03}", ms / 1000, ms % 1000)),
            Behaviour::Write { path, content } => shell(format!("printf %s '{content}' > '{path}'")),
        }),
        patience: TIMEOUT,
    }
}

fn request(command: &[&str]) -> RunRequest {
    let mut request = common::request(command);
    request.pool = "main".to_owned();
    request.class = "cpu-64".to_owned();
    request.need.chip_milli = 0;
    request.need.cpu_milli = 1000;
    request
}

async fn until<T>(lab: &Lab, key: RunKey, what: &str, wanted: impl Fn(&RunState) -> Option<T>) -> T {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        let state = lab.adapter.status(key).await.map(|status| status.map(|status| status.state));
        if let Ok(Some(state)) = &state
            && let Some(found) = wanted(state)
        {
            return found;
        }
        assert!(tokio::time::Instant::now() < deadline, "waited for {what}, still {state:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn end(lab: &Lab, key: RunKey) -> RunEnd {
    let ended = |state: &RunState| match state {
        RunState::Ended(end) => Some(end.clone()),
        _ => None,
    };
    until(lab, key, "the end", ended).await
}

fn slurm(cluster: &Path, command: &str, arguments: &[&str]) -> String {
    let output = Command::new(command).args(arguments).env("SLURM_CONF", cluster.join("slurm.conf")).output();
    let output = output.expect("Slurm's commands are installed");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Whether the cluster has accounting, which quotas require.
fn has_accounting(cluster: &Path) -> bool {
    cluster.join("shared/slurmdbd.conf").exists()
}

/// Sets the users' job limit; -1 means unlimited.
fn limit_jobs(cluster: &Path, most: i32) {
    slurm(
        cluster,
        "sacctmgr",
        &["-i", "modify", "user", &format!("root,{USER},{SSH_USER}"), "set", &format!("MaxSubmitJobs={most}")],
    );
}

/// IDs and states of a run's jobs, according to `squeue`.
fn jobs(cluster: &Path, key: &RunKey) -> Vec<(String, String)> {
    let name = adapter_contract::run_key::name_of(key);
    let shown = slurm(cluster, "squeue", &["-h", "-t", "all", "-o", "%i %T", "-n", &name]);
    shown.lines().filter_map(|line| line.trim().split_once(' ')).map(|(id, state)| (id.into(), state.into())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn a_slurm_conforms() {
    let cluster = cluster();
    let by_token = ssh_config(&cluster).is_none();
    let lab = lab(&cluster, "suite", by_token).await;
    let place = cluster.clone();
    let lose = move |key: RunKey| {
        slurm(&place, "scancel", &["--name", &adapter_contract::run_key::name_of(&key)]);
        std::future::ready(()).boxed()
    };
    let place = cluster.clone();
    let quota: conformance::Staged<bool> = Box::new(move |full| {
        limit_jobs(&place, if full { 0 } else { -1 });
        std::future::ready(()).boxed()
    });
    let disturbances = conformance::Disturbances {
        quota: has_accounting(&cluster).then_some(quota),
        lose: Some(Box::new(lose)),
        ..conformance::Disturbances::of_process(&lab.host, "cluster")
    };
    let results = conformance::run_disturbed(&lab.adapter, &options(), &disturbances).await;
    let version = slurm(&cluster, "sinfo", &["-V"]);
    let about = lab.adapter.describe().version;
    let api = about.split(['(', ')']).nth(1).expect("the version of the API").to_owned();
    let transport = if by_token { format!("by slurmrestd {api}") } else { "by its commands over SSH".to_owned() };
    let platform = format!(
        "{} {transport}, eight slurmd on one machine, jobs executed as an unprivileged user, accelerators are null devices",
        version.trim().replace("slurm-wlm", "Slurm")
    );
    // Each Slurm release has its own section in the matrix.
    let backend = std::env::var("CAUSEWAY_BACKEND").unwrap_or_else(|_| "slurm".to_owned());
    let today =
        String::from_utf8_lossy(&Command::new("date").arg("+%F").output().expect("a date").stdout).trim().to_owned();
    let report = BackendResults::new(&backend, &platform, &today, &results);
    if let Some(folder) = std::env::var_os("CAUSEWAY_RESULTS_DIR") {
        report.write(Path::new(&folder)).expect("written");
    }
    for result in &results {
        if let Some(failure) = &result.failure {
            println!("{} {:?}: {failure}", result.case, result.chip);
        }
    }
    println!("{:#?}", lab.host.logs("cluster", 20));
    common::nothing_to_complain(&report);
    let substituted: Vec<_> = results.iter().filter_map(|result| result.instead).collect();
    assert_eq!(substituted.len(), usize::from(!has_accounting(&cluster)), "{substituted:?}");
    assert_eq!(lab.host.show("cluster").expect("there").starts, 2, "one kill, one new process");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn b_tcp_with_a_token_from_the_vault() {
    let cluster = cluster();
    let lab = lab(&cluster, "token", true).await;
    let asked = request(&["echo", "by token"]);
    lab.adapter.submit(asked.clone()).await.expect("submitted");
    assert_eq!(end(&lab, asked.key).await.exit_code, Some(0));
    let shown = slurm(&cluster, "scontrol", &["show", "job", &jobs(&cluster, &asked.key)[0].0]);
    assert!(shown.contains("Comment=causeway:token"), "{shown}");
    assert!(shown.contains(&format!("UserId={USER}(")) && shown.contains("Requeue=0"), "{shown}");
    drop(lab.dir);
}

/// No job is created twice, and jobs that ran while the plugin was down are found.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn c_the_plugin_is_killed_while_jobs_run() {
    let cluster = cluster();
    let lab = lab(&cluster, "killed", false).await;
    let asked: Vec<RunRequest> = (0..5).map(|_| request(&["sleep", "3"])).collect();
    for request in &asked {
        lab.adapter.submit(request.clone()).await.expect("submitted");
    }
    let before = lab.host.show("cluster").expect("there").instances[0].pid;
    let killed = std::time::Instant::now();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(before as i32), nix::sys::signal::Signal::SIGKILL)
        .expect("killed");
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while lab.host.show("cluster").expect("there").instances.first().is_none_or(|instance| instance.pid == before) {
        assert!(tokio::time::Instant::now() < deadline, "no new process");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    println!("a new process took calls {} ms after the kill", killed.elapsed().as_millis());
    for request in &asked {
        // Resubmit, as a node does after a lost response.
        lab.adapter.submit(request.clone()).await.expect("submitted");
    }
    for request in &asked {
        assert_eq!(end(&lab, request.key).await.exit_code, Some(0));
        assert_eq!(jobs(&cluster, &request.key).len(), 1);
    }
}

/// While slurmctld is down, slurmrestd returns an empty list and an error. That must not be read as "no jobs".
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn d_jobs_are_not_lost_while_the_controller_is_down() {
    let cluster = cluster();
    let lab = lab(&cluster, "away", false).await;
    let (running, waiting) = (request(&["sleep", "50"]), request(&["true"]));
    lab.adapter.submit(running.clone()).await.expect("submitted");
    until(&lab, running.key, "running", |state| (*state == RunState::Running).then_some(())).await;
    slurm(&cluster, "scontrol", &["update", "PartitionName=main", "State=DOWN"]);
    lab.adapter.submit(waiting.clone()).await.expect("submitted");
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        let why = lab.adapter.waiting(waiting.key).await.expect("asked");
        if why.as_ref().is_some_and(|why| why.code == ReasonCode::PoolCordoned) {
            break;
        }
        assert!(tokio::time::Instant::now() < deadline, "{why:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    controller(&cluster, "stop");
    let down = support::Undo(|| {
        controller(&cluster, "start");
        slurm(&cluster, "scontrol", &["update", "PartitionName=main", "State=UP"]);
    });
    // The last poll is served for a moment.
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let mut refused = lab.adapter.status(waiting.key).await;
    while refused.as_ref().is_ok_and(|run| run.as_ref().is_some_and(|run| run.state == RunState::Starting)) {
        assert!(tokio::time::Instant::now() < deadline, "the outage is not noticed");
        tokio::time::sleep(Duration::from_millis(100)).await;
        refused = lab.adapter.status(waiting.key).await;
    }
    assert!(
        refused.as_ref().is_err_and(|error| error.reason.code == ReasonCode::AdapterDown && error.retryable),
        "{refused:?}"
    );
    // The runner reports the run's state independently of the controller.
    assert_eq!(lab.adapter.status(running.key).await.expect("a response").expect("known").state, RunState::Running);
    drop(down);
    assert_eq!(end(&lab, waiting.key).await.exit_code, Some(0));
    lab.adapter.cancel(running.key, 0).await.expect("cancelled");
    assert_eq!(end(&lab, running.key).await.reason.map(|why| why.code), Some(ReasonCode::Cancelled));
}

/// A controller restored from old state forgets running jobs and revives cancelled ones. Both cases converge.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn e_a_controller_restored_from_old_state_converges() {
    let cluster = cluster();
    let lab = lab(&cluster, "amnesia", false).await;
    let mark = lab.dir.path().join("revived");
    let mark_text = mark.display().to_string();
    slurm(&cluster, "scontrol", &["update", "PartitionName=main", "State=DOWN"]);
    let revived = request(&["touch", &mark_text]);
    lab.adapter.submit(revived.clone()).await.expect("submitted");
    // Save the controller's state while the job is pending.
    let saved = lab.dir.path().join("state");
    controller(&cluster, "stop");
    copy(&cluster.join("state"), &saved);
    controller(&cluster, "start");
    lab.adapter.cancel(revived.key, 0).await.expect("cancelled");
    assert_eq!(end(&lab, revived.key).await.reason.map(|why| why.code), Some(ReasonCode::Cancelled));
    slurm(&cluster, "scontrol", &["update", "PartitionName=main", "State=UP"]);
    let running = request(&["sh", "-c", "sleep 4; echo whole"]);
    lab.adapter.submit(running.clone()).await.expect("submitted");
    until(&lab, running.key, "running", |state| (*state == RunState::Running).then_some(())).await;
    let forgotten: u32 = jobs(&cluster, &running.key)[0].0.parse().expect("a number");
    controller(&cluster, "kill");
    std::fs::remove_dir_all(cluster.join("state")).expect("removed");
    copy(&saved, &cluster.join("state"));
    controller(&cluster, "start");
    slurm(&cluster, "scontrol", &["update", "PartitionName=main", "State=UP"]);
    // The cancelled job reappears and is ended again without running anything.
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        let shown = jobs(&cluster, &revived.key);
        if !shown.is_empty()
            && shown.iter().all(|(_, state)| state != "PENDING" && state != "RUNNING" && state != "COMPLETING")
        {
            break;
        }
        assert!(tokio::time::Instant::now() < deadline, "{shown:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert!(!mark.exists(), "the cancelled command ran");
    assert_eq!(end(&lab, revived.key).await.reason.map(|why| why.code), Some(ReasonCode::Cancelled));
    // The forgotten job ends exactly once: with its runner's result, or as lost if Slurm killed it.
    let end = end(&lab, running.key).await;
    let code = end.reason.as_ref().map(|why| why.code);
    assert!(matches!(code, None | Some(ReasonCode::RunLost)), "{end:?}");
    println!("the forgotten job: {end:?}");
    // The nodes never released the forgotten job and would drain if its ID were reused, so use up that ID.
    loop {
        let held =
            slurm(&cluster, "sbatch", &["--parsable", "--hold", "-p", "main", "-o", "/dev/null", "--wrap", "true"]);
        let number: u32 = held.trim().parse().expect("a number");
        slurm(&cluster, "scancel", &[held.trim()]);
        if number >= forgotten {
            break;
        }
    }
    slurm(&cluster, "scontrol", &["update", "NodeName=n[1-8]", "State=RESUME"]);
}

/// Swaps the plugin's binary while jobs run and calls arrive.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn f_a_hot_swap_under_running_jobs() {
    let cluster = cluster();
    let lab = Arc::new(lab(&cluster, "swap", false).await);
    let count: usize = std::env::var("CAUSEWAY_SWAP_RUNS").ok().and_then(|text| text.parse().ok()).unwrap_or(60);
    let mut asked = Vec::new();
    for _ in 0..count {
        let mut one = request(&["sleep", "15"]);
        // Each of these classes has 64 cores.
        one.class = ["cpu-64", "nvh100s80-8", "hwa910b1-8", "xlu280-8"][asked.len() % 4].to_owned();
        one.need = cpi::resource::Quantity { cpu_milli: 1000, memory_bytes: 64 << 20, storage_bytes: 0, chip_milli: 0 };
        asked.push(one);
    }
    for one in &asked {
        lab.adapter.submit(one.clone()).await.expect("submitted");
    }
    // Make 50 calls per second and record the longest wait.
    let stop = tokio_util::sync::CancellationToken::new();
    let caller = tokio::spawn({
        let (lab, stop, keys) = (Arc::clone(&lab), stop.clone(), asked.iter().map(|one| one.key).collect::<Vec<_>>());
        async move {
            let (mut slowest, mut calls) = (Duration::ZERO, 0_u32);
            let mut ticks = tokio::time::interval(Duration::from_millis(20));
            for key in keys.iter().cycle() {
                tokio::select! {
                    _ = ticks.tick() => {}
                    () = stop.cancelled() => break,
                }
                let began = std::time::Instant::now();
                lab.adapter.inventory().await.expect("an inventory");
                lab.adapter.status(*key).await.expect("a status").expect("known");
                slowest = slowest.max(began.elapsed());
                calls += 2;
            }
            (slowest, calls)
        }
    });
    // The same program with a different hash.
    let other = lab.dir.path().join("other");
    let mut bytes = std::fs::read(env!("CARGO_BIN_EXE_causeway-adapter-slurm")).expect("the program");
    bytes.push(0);
    std::fs::write(&other, bytes).expect("written");
    std::fs::set_permissions(&other, std::fs::Permissions::from_mode(0o700)).expect("executable");
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        lab.host.swap("cluster", program(other.to_str().expect("text"))).await.expect("known").expect("swapped");
        tokio::time::sleep(Duration::from_secs(1)).await;
        lab.host.rollback("cluster").await.expect("known").expect("back");
    }
    for one in &asked {
        let end = end(&lab, one.key).await;
        assert_eq!((end.exit_code, &end.reason), (Some(0), &None), "{end:?}");
        assert_eq!(jobs(&cluster, &one.key).len(), 1);
    }
    stop.cancel();
    let (slowest, calls) = caller.await.expect("the caller ends");
    println!("{count} jobs, 4 swaps, {calls} calls, the slowest pair took {} ms", slowest.as_millis());
    assert!(calls > 0, "no call was made during the swaps");
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").arg(from).arg(to).status().expect("cp");
    assert!(status.success());
}

/// Stops, kills or starts slurmctld.
fn controller(cluster: &Path, verb: &str) {
    let file = cluster.join("run/slurmctld.pid");
    if verb == "start" {
        let config = cluster.join("slurm.conf").canonicalize().expect("the configuration");
        let status = Command::new("slurmctld").arg("-f").arg(&config).env("SLURM_CONF", &config).status();
        assert!(status.expect("slurmctld").success());
        let deadline = std::time::Instant::now() + TIMEOUT;
        while !slurm(cluster, "scontrol", &["ping"]).contains("UP") {
            assert!(std::time::Instant::now() < deadline, "slurmctld does not come up");
            std::thread::sleep(Duration::from_millis(100));
        }
        return;
    }
    let pid = std::fs::read_to_string(&file).expect("a pid").trim().parse().expect("a number");
    let signal = if verb == "kill" { nix::sys::signal::Signal::SIGKILL } else { nix::sys::signal::Signal::SIGTERM };
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), signal).expect("signalled");
    let deadline = std::time::Instant::now() + TIMEOUT;
    while Path::new("/proc").join(pid.to_string()).exists() {
        assert!(std::time::Instant::now() < deadline, "slurmctld does not end");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Benchmark: short tasks through the plugin and through `sbatch` in turn, `CAUSEWAY_SLURM_RATE` (default 1000) of
/// each.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: make bench-platforms"]
async fn g_short_tasks_beside_sbatch() {
    const ROUNDS: usize = 4;
    const AT_ONCE: usize = 8;
    let cluster = cluster();
    let count: usize = std::env::var("CAUSEWAY_SLURM_RATE").map_or(1000, |text| text.parse().expect("a number"));
    let lab = Arc::new(lab(&cluster, "rate", false).await);
    let (mut ours, mut theirs) = (Duration::ZERO, Duration::ZERO);
    for round in 0..ROUNDS {
        let began = std::time::Instant::now();
        let name = format!("direct-{}-{round}", std::process::id());
        let submit = |_| {
            let mut command = tokio::process::Command::new("sbatch");
            command.args([
                "--parsable",
                "-p",
                "main",
                "-C",
                "cpu-64",
                "-n",
                "1",
                "--mem=64",
                "-t",
                "12",
                "-o",
                "/dev/null",
            ]);
            command.args(["-J", &name, "--wrap", "true"]).env("SLURM_CONF", cluster.join("slurm.conf"));
            async move { assert!(command.output().await.expect("sbatch").status.success()) }
        };
        futures::StreamExt::for_each_concurrent(futures::stream::iter(0..count / ROUNDS), AT_ONCE, submit).await;
        let deadline = std::time::Instant::now() + Duration::from_secs(300);
        while !slurm(&cluster, "squeue", &["-h", "-o", "%i", "-n", &name]).trim().is_empty() {
            assert!(std::time::Instant::now() < deadline, "sbatch's jobs do not end");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        theirs += began.elapsed();
        let began = std::time::Instant::now();
        let mut events = lab.adapter.watch();
        let asked: Vec<RunRequest> = (0..count / ROUNDS)
            .map(|_| {
                let mut one = request(&["true"]);
                one.need.memory_bytes = 64 << 20;
                one
            })
            .collect();
        let mut left: std::collections::BTreeSet<RunKey> = asked.iter().map(|one| one.key).collect();
        let submitting = tokio::spawn({
            let lab = Arc::clone(&lab);
            let submit = move |one: RunRequest| {
                let lab = Arc::clone(&lab);
                async move { drop(lab.adapter.submit(one).await.expect("submitted")) }
            };
            futures::StreamExt::for_each_concurrent(futures::stream::iter(asked.clone()), AT_ONCE, submit)
        });
        while !left.is_empty() {
            let event = tokio::time::timeout(Duration::from_secs(300), events.recv())
                .await
                .expect("in time")
                .expect("a response");
            if let RunState::Ended(end) = event.state {
                assert_eq!((end.exit_code, &end.reason), (Some(0), &None), "{end:?}");
                left.remove(&event.key);
            }
        }
        submitting.await.expect("submitted");
        ours += began.elapsed();
        let remove = |one: RunRequest| {
            let lab = Arc::clone(&lab);
            async move { lab.adapter.remove(one.key).await.expect("removed") }
        };
        futures::StreamExt::for_each_concurrent(futures::stream::iter(asked), AT_ONCE, remove).await;
        println!("round {round}: sbatch {theirs:.1?}, through the plugin {ours:.1?} so far");
    }
    let rate = |taken: Duration| count as f64 / taken.as_secs_f64();
    println!(
        "{count} tasks each in {ROUNDS} rounds: sbatch {:.1}/s, through the plugin {:.1}/s, {:.2} of it",
        rate(theirs),
        rate(ours),
        theirs.as_secs_f64() / ours.as_secs_f64()
    );
}
