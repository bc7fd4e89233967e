//! The runner as a real process against a real runner gateway, including restarts and failures on either side.

mod deliveries;
mod entering;
mod environment;
mod guests;
mod jobs;
mod network;
mod silence;
mod slurm_job;
mod streamed;
mod takeover;

use crate::common;
use adapter_contract::contract::{LogStream, RunEnd, RunInput, RunKey, RunOutput, RunRequest, RunState, RunVolume};
use adapter_runner::{GatewayConfig, GatewayTls, RunnerGateway};
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

const OWNER: &str = "here";

async fn open_gateway(folder: &Path) -> RunnerGateway {
    RunnerGateway::open(GatewayConfig::new(&folder.join("desk"))).await.expect("the gateway opens")
}

/// Starts the runner with its ticket, as a platform would.
fn start(gateway: &RunnerGateway, key: &RunKey, folder: &Path) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_causeway-runner"));
    command
        .envs(gateway.ticket(key).variables())
        .env("CAUSEWAY_RUN_DIR", folder)
        .stderr(Stdio::null())
        .kill_on_drop(true);
    command.spawn().expect("the runner starts")
}

fn accept(gateway: &RunnerGateway, request: &RunRequest) {
    gateway.accept(OWNER, request).expect("accepted");
}

fn request(command: &[&str]) -> RunRequest {
    let mut request = common::request(command);
    request.need.memory_bytes = 0;
    request
}

async fn until<T>(gateway: &RunnerGateway, key: &RunKey, what: &str, wanted: impl Fn(&RunState) -> Option<T>) -> T {
    let state = || gateway.view(OWNER, key).expect("the gateway knows the run").state;
    timing::until!(wanted(&state()), "{what}, still {:?}", state())
}

async fn end(gateway: &RunnerGateway, key: &RunKey) -> RunEnd {
    let ended = |state: &RunState| match state {
        RunState::Ended(end) => Some(end.clone()),
        _ => None,
    };
    until(gateway, key, "the end", ended).await
}

async fn is(gateway: &RunnerGateway, key: &RunKey, wanted: RunState) {
    until(gateway, key, &format!("{wanted:?}"), |state| (*state == wanted).then_some(())).await;
}

fn log(gateway: &RunnerGateway, key: &RunKey, stream: LogStream) -> String {
    let (mut bytes, mut offset) = (Vec::new(), 0);
    loop {
        let chunk = gateway.logs(key, stream, offset, 1 << 20).expect("a log");
        assert!(chunk.end || !chunk.bytes.is_empty(), "{chunk:?}");
        offset = chunk.offset + chunk.bytes.len() as u64;
        bytes.extend(chunk.bytes);
        if chunk.end {
            return String::from_utf8(bytes).expect("text");
        }
    }
}

fn code(end: &RunEnd) -> Option<ReasonCode> {
    end.reason.as_ref().map(|reason| reason.code)
}

#[tokio::test]
async fn inputs_go_in_and_logs_outputs_and_the_end_come_out() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    let content: Vec<u8> = (0..700_000_u32).map(|n| (n % 251) as u8).collect();
    std::fs::write(dir.path().join("source"), &content).expect("written");
    let mut asked = request(&["sh", "-c", "cat in/data > out/copy; echo said 数据; echo wrong >&2; env; exit 3"]);
    let digest = ContentDigest::of(&content);
    asked.inputs.push(RunInput {
        path: "in/data".into(),
        source: dir.path().join("source"),
        digest,
        executable: false,
    });
    asked.outputs = vec![
        RunOutput { path: "out/copy".into(), optional: false },
        RunOutput { path: "out/none".into(), optional: true },
    ];
    asked.env.insert("GREETING".into(), "hello".into());
    accept(&gateway, &asked);
    let mut runner = start(&gateway, &asked.key, dir.path());
    let end = end(&gateway, &asked.key).await;
    assert_eq!((end.exit_code, code(&end)), (Some(3), Some(ReasonCode::ExitNonzero)));
    assert_eq!(end.outputs.len(), 1);
    assert_eq!((end.outputs[0].digest, end.outputs[0].size_bytes), (digest, content.len() as u64));
    assert_eq!(std::fs::read(&end.outputs[0].source).expect("there"), content);
    let out = log(&gateway, &asked.key, LogStream::Stdout);
    assert!(
        out.starts_with("said 数据\n") && out.contains("GREETING=hello\n") && out.contains("CAUSEWAY_CHIPS=8\n"),
        "{out}"
    );
    assert!(!out.contains("CAUSEWAY_DESK"), "the ticket is not the command's: {out}");
    assert_eq!(log(&gateway, &asked.key, LogStream::Stderr), "wrong\n");
    assert_eq!(runner.wait().await.expect("it ends").code(), Some(3));
    let left: Vec<_> =
        std::fs::read_dir(dir.path()).expect("a folder").flatten().map(|entry| entry.file_name()).collect();
    assert_eq!(left.len(), 2, "the runner's folder is gone: {left:?}");
}

#[tokio::test]
async fn a_log_is_whole_unless_it_exceeds_the_storage() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    for (lines, is_whole) in [(12_000, true), (40_000, false)] {
        let mut asked = request(&["seq", "-f", "%0999.0f", &lines.to_string()]);
        asked.need.storage_bytes = 16 << 20;
        accept(&gateway, &asked);
        let _runner = start(&gateway, &asked.key, dir.path());
        assert_eq!(code(&end(&gateway, &asked.key).await), None);

        let written: String = (1..=lines).map(|line| format!("{line:0999}\n")).collect();
        let kept = log(&gateway, &asked.key, LogStream::Stdout);
        assert_eq!(kept == written, is_whole, "{} bytes", kept.len());
        assert!(kept.starts_with(&written[..500_000]) && kept.ends_with(&written[written.len() - 10_000_000..]));
        assert!(kept.len() < 17 << 20);
    }
}

#[tokio::test]
async fn volumes_of_the_platform_are_found_in_the_runs_folder() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    let volumes = dir.path().join("volumes");
    std::fs::create_dir_all(volumes.join("spill")).expect("made");
    let volume = |name: &str, path: &str| RunVolume { name: name.into(), path: path.into(), size_bytes: 1 << 20 };
    let mut asked = request(&["sh", "-c", "echo much > tmp/spill/file; env"]);
    asked.volumes = vec![volume("spill", "tmp/spill")];
    accept(&gateway, &asked);
    let begin = |asked: &RunRequest| {
        let mut runner = Command::new(env!("CARGO_BIN_EXE_causeway-runner"));
        runner.envs(gateway.ticket(&asked.key).variables()).env("CAUSEWAY_RUN_DIR", dir.path());
        runner.env("CAUSEWAY_VOLUMES", &volumes).stderr(Stdio::null()).kill_on_drop(true).spawn().expect("it starts")
    };
    let mut runner = begin(&asked);
    assert_eq!(code(&end(&gateway, &asked.key).await), None);
    runner.wait().await.expect("it ends");
    assert!(!log(&gateway, &asked.key, LogStream::Stdout).contains("CAUSEWAY_VOLUMES"), "that is the platform's");
    // The run's directory is removed, but deleting the volume's content is left to the platform.
    assert_eq!(std::fs::read_to_string(volumes.join("spill/file")).expect("there"), "much\n");
    // If the platform provides no volumes, they are directories of the run.
    let mut own = request(&["sh", "-c", "echo much > other/file"]);
    own.volumes = vec![volume("other", "other")];
    accept(&gateway, &own);
    let _runner = start(&gateway, &own.key, dir.path());
    assert_eq!(code(&end(&gateway, &own.key).await), None);
    // A volume that the platform should have mounted is missing.
    let mut lacking = request(&["true"]);
    lacking.volumes = vec![volume("other", "other")];
    accept(&gateway, &lacking);
    let _runner = begin(&lacking);
    let ended = end(&gateway, &lacking.key).await;
    assert_eq!(code(&ended), Some(ReasonCode::StartFailed), "{ended:?}");
}

#[tokio::test]
async fn the_gateway_may_restart_while_the_command_runs() {
    let dir = tempfile::tempdir().expect("a folder");
    let first = open_gateway(dir.path()).await;
    let go = dir.path().join("go");
    let script = format!("echo one; while [ ! -e {} ]; do sleep 0.02; done; echo two", go.display());
    let asked = request(&["sh", "-c", &script]);
    accept(&first, &asked);
    let _runner = start(&first, &asked.key, dir.path());
    let has_output = || first.logs(&asked.key, LogStream::Stdout, 0, 100).is_ok_and(|chunk| chunk.bytes == b"one\n");
    timing::until!(has_output(), "the first line");
    let mut config = GatewayConfig::new(&dir.path().join("desk"));
    config.listen = first.address();
    drop(first);
    // The command continues and ends while the gateway is down.
    std::fs::write(&go, "").expect("written");
    let again = timing::until!(RunnerGateway::open(config.clone()).await, "the port is free");
    let end = end(&again, &asked.key).await;
    assert_eq!((end.exit_code, code(&end)), (Some(0), None));
    assert_eq!(log(&again, &asked.key, LogStream::Stdout), "one\ntwo\n");
}

#[tokio::test]
async fn files_left_by_a_power_cut_do_not_block_a_run() {
    let dir = tempfile::tempdir().expect("a folder");
    let asked = request(&["true"]);
    let half = dir.path().join("desk").join(adapter_contract::run_key::name_of(&asked.key));
    std::fs::create_dir_all(&half).expect("made");
    std::fs::write(half.join("request.json"), "").expect("written");
    let gateway = open_gateway(dir.path()).await;
    assert_eq!(gateway.view(OWNER, &asked.key), None);
    accept(&gateway, &asked);
    let _runner = start(&gateway, &asked.key, dir.path());
    assert_eq!(code(&end(&gateway, &asked.key).await), None);
}

#[tokio::test]
async fn a_run_that_cannot_be_stored_is_rejected_and_can_be_retried() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    let asked = request(&["true"]);
    // A file occupies the name of the run's directory.
    let folder = dir.path().join("desk").join(adapter_contract::run_key::name_of(&asked.key));
    std::fs::write(&folder, "").expect("written");
    let refused = gateway.accept(OWNER, &asked).expect_err("refused");
    assert!(refused.retryable, "{refused:?}");
    assert_eq!(gateway.view(OWNER, &asked.key), None);
    assert!(folder.exists(), "what is not the run's is left alone");
    std::fs::remove_file(&folder).expect("removed");
    accept(&gateway, &asked);
    let _runner = start(&gateway, &asked.key, dir.path());
    assert_eq!(code(&end(&gateway, &asked.key).await), None);
}

#[tokio::test]
async fn a_removed_run_is_gone_at_once_and_its_files_soon() {
    let dir = tempfile::tempdir().expect("a folder");
    // Left by a node that stopped before it could delete it.
    std::fs::create_dir_all(dir.path().join("desk/.7.gone/deep")).expect("made");
    let gateway = open_gateway(dir.path()).await;
    let asked = request(&["true"]);
    for _ in 0..2 {
        accept(&gateway, &asked);
        gateway.remove(&asked.key).expect("removed");
    }
    assert_eq!(gateway.view(OWNER, &asked.key), None);
    let files = || std::fs::read_dir(dir.path().join("desk")).expect("the gateway's folder").count();
    timing::until!(files() == 1, "nothing but the secret is left");
}

#[tokio::test]
async fn a_lapsed_lease_freezes_and_a_renewal_thaws() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    let go = dir.path().join("go");
    let mut asked = request(&["sh", "-c", &format!("until [ -e {} ]; do sleep 0.05; done", go.display())]);
    (asked.lease_ttl_ms, asked.max_runtime_ms) = (100, 3_000);
    accept(&gateway, &asked);
    let _runner = start(&gateway, &asked.key, dir.path());
    is(&gateway, &asked.key, RunState::Frozen).await;
    // Frozen time does not count towards the time limit.
    tokio::time::sleep(std::time::Duration::from_millis(asked.max_runtime_ms)).await;
    std::fs::write(&go, "").expect("written");
    gateway.renew(&asked.key, 60_000);
    until(&gateway, &asked.key, "a thaw", |state| (*state != RunState::Frozen).then_some(())).await;
    assert_eq!(code(&end(&gateway, &asked.key).await), None);
}

#[tokio::test]
async fn a_disconnected_runner_freezes_its_command_until_the_gateway_is_back() {
    let dir = tempfile::tempdir().expect("a folder");
    let first = open_gateway(dir.path()).await;
    let pid_file = dir.path().join("pid");
    let script = format!("echo $$ > {}; exec sleep 600", pid_file.display());
    let mut asked = request(&["sh", "-c", &script]);
    asked.lease_ttl_ms = 1_000;
    accept(&first, &asked);
    let _runner = start(&first, &asked.key, dir.path());

    let is_stopped = || {
        let pid: u32 = std::fs::read_to_string(&pid_file).ok()?.trim().parse().ok()?;
        Some(std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?.contains(") T "))
    };
    let runs_under = |gateway: &RunnerGateway| {
        gateway.renew(&asked.key, asked.lease_ttl_ms);
        is_stopped() == Some(false)
    };
    timing::until!(runs_under(&first), "the command runs");

    let mut config = GatewayConfig::new(&dir.path().join("desk"));
    config.listen = first.address();
    drop(first);
    timing::until!(is_stopped() == Some(true), "the command is frozen");
    timing::until!(std::net::TcpListener::bind(config.listen).is_ok(), "the port is free");

    let again = RunnerGateway::open(config).await.expect("the gateway opens");
    timing::until!(runs_under(&again), "the command continues");
    again.cancel(&asked.key, 0).expect("cancelled");
    assert_eq!(code(&end(&again, &asked.key).await), Some(ReasonCode::Cancelled));
}

#[tokio::test]
async fn a_cancel_ends_everything_that_the_command_started() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    let pid = dir.path().join("pid");
    // A grandchild that leaves its session and ignores SIGTERM.
    let script = format!("setsid sh -c 'trap \"\" TERM; echo $$ > {0}; sleep 600' & wait", pid.display());
    let asked = request(&["sh", "-c", &script]);
    accept(&gateway, &asked);
    let _runner = start(&gateway, &asked.key, dir.path());
    timing::until!(std::fs::read_to_string(&pid).is_ok_and(|text| text.ends_with('\n')), "the grandchild");
    gateway.cancel(&asked.key, 100).expect("asked");
    assert_eq!(code(&end(&gateway, &asked.key).await), Some(ReasonCode::Cancelled));
    let pid = std::fs::read_to_string(&pid).expect("there");
    assert!(!Path::new("/proc").join(pid.trim()).exists(), "the grandchild lives");
}

#[tokio::test]
async fn time_and_memory_limits_are_enforced() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    let mut slow = request(&["sleep", "600"]);
    slow.max_runtime_ms = 100;
    let mut large = request(&["sh", "-c", "x=$(head -c 100000000 /dev/zero | tr '\\0' x); sleep 600"]);
    large.need.memory_bytes = 20 << 20;
    for (asked, wanted) in [(slow, ReasonCode::TimeLimit), (large, ReasonCode::Oom)] {
        accept(&gateway, &asked);
        let _runner = start(&gateway, &asked.key, dir.path());
        assert_eq!(code(&end(&gateway, &asked.key).await), Some(wanted));
    }
}

#[tokio::test]
async fn a_second_runner_runs_nothing() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    let count = dir.path().join("count");
    let asked = request(&["sh", "-c", &format!("echo ran >> {}; sleep 0.3", count.display())]);
    accept(&gateway, &asked);
    let _first = start(&gateway, &asked.key, dir.path());
    is(&gateway, &asked.key, RunState::Running).await;
    let mut second = start(&gateway, &asked.key, dir.path());
    assert_eq!(second.wait().await.expect("it ends").code(), Some(0));
    assert_eq!(code(&end(&gateway, &asked.key).await), None);
    // A runner that connects after the end, as when the platform restarts a job.
    let mut third = start(&gateway, &asked.key, dir.path());
    assert_eq!(third.wait().await.expect("it ends").code(), Some(0));
    assert_eq!(std::fs::read_to_string(count).expect("there"), "ran\n");
}

#[tokio::test]
async fn a_run_cancelled_before_its_runner_came_never_runs() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    let mark = dir.path().join("mark");
    let asked = request(&["touch", mark.to_str().expect("text")]);
    accept(&gateway, &asked);
    gateway.cancel(&asked.key, 0).expect("asked");
    assert_eq!(code(&end(&gateway, &asked.key).await), Some(ReasonCode::Cancelled));
    assert_eq!(start(&gateway, &asked.key, dir.path()).wait().await.expect("it ends").code(), Some(0));
    assert!(!mark.exists());
}

#[tokio::test]
async fn each_failure_ends_the_run_with_its_reason() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    let none = request(&["/there/is/no/such/program"]);
    let mut missing = request(&["true"]);
    missing.outputs = vec![RunOutput { path: "never".into(), optional: false }];
    let mut corrupt = request(&["true"]);
    std::fs::write(dir.path().join("source"), "other").expect("written");
    let (source, digest) = (dir.path().join("source"), ContentDigest::of(b"this"));
    corrupt.inputs.push(RunInput { path: "in".into(), source, digest, executable: false });
    let killed = request(&["sh", "-c", "kill -9 $$"]);
    for (asked, wanted) in [
        (none, ReasonCode::StartFailed),
        (missing, ReasonCode::OutputMissing),
        (corrupt, ReasonCode::InputCorrupt),
        (killed, ReasonCode::KilledBySignal),
    ] {
        accept(&gateway, &asked);
        let _runner = start(&gateway, &asked.key, dir.path());
        assert_eq!(code(&end(&gateway, &asked.key).await), Some(wanted));
    }
}

#[tokio::test]
async fn oversized_outputs_fail_the_run_with_a_reason() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut config = GatewayConfig::new(&dir.path().join("desk"));
    config.output_bytes_max = 1000;
    let gateway = RunnerGateway::open(config).await.expect("the gateway opens");
    let mut asked = request(&["sh", "-c", "head -c 1001 /dev/zero > out"]);
    asked.outputs = vec![RunOutput { path: "out".into(), optional: false }];
    accept(&gateway, &asked);
    let mut runner = start(&gateway, &asked.key, dir.path());
    let end = end(&gateway, &asked.key).await;
    assert_eq!(code(&end), Some(ReasonCode::OutputMissing));
    assert!(end.reason.is_some_and(|reason| reason.detail.contains("more than 1000 bytes")));
    assert_eq!(runner.wait().await.expect("it ends").code(), Some(0));
}

/// Writes a self-signed certificate to the gateway's TLS files.
fn write_certificate(files: &GatewayTls) {
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).expect("a certificate");
    for (path, pem) in
        [(&files.cert, made.cert.pem()), (&files.ca, made.cert.pem()), (&files.key, made.signing_key.serialize_pem())]
    {
        std::fs::write(path, pem).expect("written");
    }
}

async fn open_tls_gateway(folder: &Path) -> (RunnerGateway, GatewayTls) {
    let files = GatewayTls { cert: folder.join("cert.pem"), key: folder.join("key.pem"), ca: folder.join("ca.pem") };
    write_certificate(&files);
    let mut config = GatewayConfig::new(&folder.join("desk"));
    config.tls = Some(files.clone());
    // Find a free port first, because the advertised URL needs it.
    let probe = std::net::TcpListener::bind("127.0.0.1:0").expect("a port").local_addr().expect("a port");
    config.listen = probe;
    config.advertise = Some(format!("https://localhost:{}", probe.port()));
    (RunnerGateway::open(config).await.expect("the gateway opens"), files)
}

#[tokio::test]
async fn a_renewed_certificate_is_served_without_a_restart_and_an_invalid_one_is_not() {
    let dir = tempfile::tempdir().expect("a folder");
    let (gateway, files) = open_tls_gateway(dir.path()).await;
    let runs = async |text: &str| {
        let asked = request(&["echo", text]);
        accept(&gateway, &asked);
        let _runner = start(&gateway, &asked.key, dir.path());
        assert_eq!(code(&end(&gateway, &asked.key).await), None);
        assert_eq!(log(&gateway, &asked.key, LogStream::Stdout), format!("{text}\n"));
    };
    let old = gateway.ticket(&request(&["true"]).key).ca_pem;
    assert!(!gateway.renew_certificate().await.expect("nothing is new"));
    // An incomplete renewal: the key does not match the certificate.
    let key = std::fs::read(&files.key).expect("a key");
    write_certificate(&files);
    let new = std::fs::read_to_string(&files.ca).expect("an authority");
    let new_key = std::fs::read(&files.key).expect("a key");
    std::fs::write(&files.key, key).expect("written");
    let refused = gateway.renew_certificate().await.expect_err("they do not belong together").to_string();
    assert!(refused.contains("key.pem"), "{refused}");
    assert_eq!(gateway.ticket(&request(&["true"]).key).ca_pem, old);
    runs("old").await;
    std::fs::write(&files.key, new_key).expect("written");
    assert!(gateway.renew_certificate().await.expect("they belong together"));
    // Runners trust only the authority in their ticket.
    assert_eq!(gateway.ticket(&request(&["true"]).key).ca_pem, new);
    runs("new").await;
}

#[tokio::test]
async fn tls_with_a_private_ca_works_only_if_the_runner_trusts_it() {
    let dir = tempfile::tempdir().expect("a folder");
    let (gateway, _) = open_tls_gateway(dir.path()).await;
    let asked = request(&["echo", "sealed"]);
    accept(&gateway, &asked);
    let mut untrusted = Command::new(env!("CARGO_BIN_EXE_causeway-runner"));
    let mut ticket = gateway.ticket(&asked.key);
    ticket.ca_pem = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).expect("another").cert.pem();
    untrusted.envs(ticket.variables()).env("CAUSEWAY_RUN_DIR", dir.path()).kill_on_drop(true).stderr(Stdio::piped());
    let mut untrusted = untrusted.spawn().expect("it starts");
    let mut stderr = String::new();
    let mut lines = tokio::io::BufReader::new(untrusted.stderr.take().expect("a pipe"));
    tokio::io::AsyncBufReadExt::read_line(&mut lines, &mut stderr).await.expect("a line");
    assert!(stderr.contains("certificate"), "{stderr}");
    let _runner = start(&gateway, &asked.key, dir.path());
    assert_eq!(code(&end(&gateway, &asked.key).await), None);
    assert_eq!(log(&gateway, &asked.key, LogStream::Stdout), "sealed\n");
}

#[tokio::test]
async fn a_non_loopback_address_needs_tls_or_insecure() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut config = GatewayConfig::new(dir.path());
    config.listen = "0.0.0.0:0".parse().expect("an address");
    let refused = RunnerGateway::open(config.clone()).await.err().expect("refused").to_string();
    assert!(refused.contains("insecure = true"), "{refused}");
    config.insecure = true;
    RunnerGateway::open(config).await.expect("the gateway opens");
}

#[tokio::test]
async fn a_wrong_token_is_rejected() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    let (mine, other) = (request(&["true"]), request(&["true"]));
    accept(&gateway, &mine);
    accept(&gateway, &other);
    let mut ticket = gateway.ticket(&mine.key);
    ticket.run = gateway.ticket(&other.key).run;
    let mut runner = Command::new(env!("CARGO_BIN_EXE_causeway-runner"));
    runner.envs(ticket.variables()).env("CAUSEWAY_RUN_DIR", dir.path()).kill_on_drop(true).stderr(Stdio::piped());
    let mut runner = runner.spawn().expect("it starts");
    let mut stderr = String::new();
    let mut lines = tokio::io::BufReader::new(runner.stderr.take().expect("a pipe"));
    tokio::io::AsyncBufReadExt::read_line(&mut lines, &mut stderr).await.expect("a line");
    assert!(stderr.contains("Unauthenticated"), "{stderr}");
    assert!(!gateway.view(OWNER, &other.key).expect("known").known_runner);
}

/// Starts the runner of one rank, as a platform does on each server of a multi-server run.
fn start_rank(gateway: &RunnerGateway, key: &RunKey, folder: &Path, rank: u32) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_causeway-runner"));
    command.envs(gateway.ticket(key).variables()).env("CAUSEWAY_RUN_DIR", folder);
    command.env("CAUSEWAY_RANK_VARIABLE", "PLACE").env("PLACE", rank.to_string());
    command.stderr(Stdio::null()).kill_on_drop(true).spawn().expect("the runner starts")
}

fn gang(script: &str) -> RunRequest {
    RunRequest { ranks: 2, ..request(&["sh", "-c", script]) }
}

/// Waits until the runner of rank 1 has registered with the gateway.
async fn until_there(folder: &Path, key: &RunKey) {
    let runner = folder.join("desk").join(adapter_contract::run_key::name_of(key)).join("rank-1/runner");
    timing::until!(runner.exists(), "rank 1");
}

#[tokio::test]
async fn ranks_start_together_and_form_one_run() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    let script = "echo $CAUSEWAY_RANK of $CAUSEWAY_RANKS, 0 is at $CAUSEWAY_RANK0_ADDRESS | tee out";
    let mut asked = gang(script);
    asked.outputs = vec![RunOutput { path: "out".into(), optional: false }];
    accept(&gateway, &asked);
    let _one = start_rank(&gateway, &asked.key, dir.path(), 1);
    until_there(dir.path(), &asked.key).await;
    let view = gateway.view(OWNER, &asked.key).expect("known");
    assert!(view.state == RunState::Starting && !view.attended, "one alone does not begin: {view:?}");
    let _zero = start_rank(&gateway, &asked.key, dir.path(), 0);
    let end = end(&gateway, &asked.key).await;
    assert_eq!((end.exit_code, code(&end), end.outputs.len()), (Some(0), None, 3));
    let variants = std::fs::read_to_string(&end.outputs[1].source).expect("an archive");
    assert!(variants.starts_with("1/out") && variants.contains("1 of 2, 0 is at"));
    let report = std::fs::read_to_string(&end.outputs[2].source).expect("a report");
    assert!(report.contains(".causeway-ranks/1/out"), "{report}");
    let zero = "0 of 2, 0 is at 127.0.0.1\n";
    assert_eq!(std::fs::read_to_string(&end.outputs[0].source).expect("there"), zero);
    let whole = format!("{zero}\n==> rank 1 <==\n1 of 2, 0 is at 127.0.0.1\n");
    assert_eq!(log(&gateway, &asked.key, LogStream::Stdout), whole);
}

#[tokio::test]
async fn the_first_rank_that_fails_ends_the_others() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    let asked = gang("[ $CAUSEWAY_RANK = 0 ] || exit 5; exec sleep 600");
    accept(&gateway, &asked);
    let mut zero = start_rank(&gateway, &asked.key, dir.path(), 0);
    let _one = start_rank(&gateway, &asked.key, dir.path(), 1);
    let end = end(&gateway, &asked.key).await;
    assert_eq!((end.exit_code, code(&end)), (Some(5), Some(ReasonCode::ExitNonzero)));
    assert!(end.reason.is_some_and(|reason| reason.detail.starts_with("rank 1: ")));
    assert!(!zero.wait().await.expect("it ends").success(), "its command was stopped");
}

#[tokio::test]
async fn a_rank_that_vanishes_is_the_cause_although_another_fails_first() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut config = GatewayConfig::new(&dir.path().join("desk"));
    config.lost_ms = 200;
    let gateway = RunnerGateway::open(config).await.expect("the gateway opens");

    // Rank 1 waits to be stopped for rank 0's failure, and then takes its runner with it.
    let asked = gang(&format!(
        "cd {}; if [ $CAUSEWAY_RANK = 0 ]; then until [ -e ready ]; do sleep 0.05; done; exit 1; fi; \
        trap 'kill -9 $(cat runner); exit' TERM; touch ready; while :; do sleep 0.05; done",
        dir.path().display()
    ));
    accept(&gateway, &asked);
    let one = start_rank(&gateway, &asked.key, dir.path(), 1);
    std::fs::write(dir.path().join("runner"), one.id().expect("it runs").to_string()).expect("written");
    let _zero = start_rank(&gateway, &asked.key, dir.path(), 0);

    assert_eq!(code(&end(&gateway, &asked.key).await), Some(ReasonCode::RunLost));
    let verdict = gateway.verdict(&asked.key).expect("a verdict");
    assert!(verdict.rank == Some(1) && verdict.host.is_some() && verdict.blames_host(), "{verdict:?}");
    assert!(gateway.leaves_job(&asked.key));
}

#[tokio::test]
async fn a_run_with_missing_ranks_never_starts() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut config = GatewayConfig::new(&dir.path().join("desk"));
    config.gather_ms = 300;
    let gateway = RunnerGateway::open(config).await.expect("the gateway opens");
    let mark = dir.path().join("mark");
    let late = gang(&format!("touch {}", mark.display()));
    accept(&gateway, &late);
    let mut one = start_rank(&gateway, &late.key, dir.path(), 1);
    assert_eq!(code(&end(&gateway, &late.key).await), Some(ReasonCode::NoCapacityNow));
    assert_eq!(one.wait().await.expect("it ends").code(), Some(0));
    assert!(!mark.exists());
}

#[tokio::test]
async fn a_cancel_reaches_ranks_that_wait_and_those_that_run() {
    let dir = tempfile::tempdir().expect("a folder");
    let gateway = open_gateway(dir.path()).await;
    let waits = gang("true");
    accept(&gateway, &waits);
    let mut one = start_rank(&gateway, &waits.key, dir.path(), 1);
    until_there(dir.path(), &waits.key).await;
    gateway.cancel(&waits.key, 0).expect("asked");
    assert_eq!(code(&end(&gateway, &waits.key).await), Some(ReasonCode::Cancelled));
    assert_eq!(one.wait().await.expect("it ends").code(), Some(0));
    let runs = gang("exec sleep 600");
    accept(&gateway, &runs);
    let _both = [0, 1].map(|rank| start_rank(&gateway, &runs.key, dir.path(), rank));
    is(&gateway, &runs.key, RunState::Running).await;
    gateway.cancel(&runs.key, 100).expect("asked");
    assert_eq!(code(&end(&gateway, &runs.key).await), Some(ReasonCode::Cancelled));
}
