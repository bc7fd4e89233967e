//! The local backend with real processes: exit reasons, limits, cleanup and recovery after a restart.

use crate::common;
use crate::common::{end, is, open, request, run};
use adapter_builtin::local::LocalAdapter;
use adapter_contract::contract::{Adapter as _, LogStream, RunInput, RunOutput, RunState, RunVolume};
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use futures::FutureExt as _;
use std::path::Path;

fn code(end: &adapter_contract::contract::RunEnd) -> Option<ReasonCode> {
    end.reason.as_ref().map(|reason| reason.code)
}

fn shell(script: &str) -> adapter_contract::contract::RunRequest {
    request(&["sh", "-c", script])
}

async fn log(adapter: &LocalAdapter, key: adapter_contract::contract::RunKey) -> String {
    let chunk = adapter.logs(key, LogStream::Stdout, 0, 1 << 20).await.expect("a log");
    String::from_utf8_lossy(&chunk.bytes).into_owned()
}

fn pid_in(path: &Path) -> Option<i32> {
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}

fn is_running(pid: i32) -> bool {
    let state = std::fs::read_to_string(format!("/proc/{pid}/stat"))
        .ok()
        .and_then(|stat| stat.rsplit_once(')').map(|(_, rest)| rest.trim_start().chars().next().unwrap_or('X')));
    state.is_some_and(|state| state != 'Z' && state != 'X')
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_is_distinguished_from_an_exit_code() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    let ended = run(&adapter, shell("kill -SEGV $$")).await;
    assert_eq!((ended.signal, ended.exit_code, code(&ended)), (Some(11), None, Some(ReasonCode::KilledBySignal)));
    let ended = run(&adapter, shell("exit 139")).await;
    assert_eq!((ended.signal, ended.exit_code, code(&ended)), (None, Some(139), Some(ReasonCode::ExitNonzero)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_over_its_memory_ends_as_oom() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    let hog = "x=$(head -c 400000000 /dev/zero | tr '\\0' a); echo ${#x}";
    let mut greedy = shell(hog);
    greedy.need.memory_bytes = 64 << 20;
    let ended = run(&adapter, greedy).await;
    assert_eq!(code(&ended), Some(ReasonCode::Oom), "{ended:?}");
    // The same command within its limit.
    let mut modest = shell("x=$(head -c 4000000 /dev/zero | tr '\\0' a); echo ${#x}");
    modest.need.memory_bytes = 64 << 20;
    let key = modest.key;
    let ended = run(&adapter, modest).await;
    assert_eq!(code(&ended), None, "{ended:?}");
    assert!(ended.usage.memory_peak_bytes > 4_000_000, "{:?}", ended.usage);
    assert_eq!(log(&adapter, key).await, "4000000\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_are_enforced_without_cgroups() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = common::config(&dir.path().join("runs"));
    // No kernel accepts this cgroup name.
    config.cgroup_parent = "no\ngroup".to_owned();
    let adapter = LocalAdapter::new(config).await.unwrap();
    let notes = adapter.health().await.notes;
    assert!(notes.iter().any(|note| note.contains("no cgroup is writable")), "{notes:?}");
    let mut greedy = shell("x=$(head -c 400000000 /dev/zero | tr '\\0' a); sleep 1000");
    greedy.need.memory_bytes = 64 << 20;
    let ended = run(&adapter, greedy).await;
    assert_eq!(code(&ended), Some(ReasonCode::Oom), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_over_its_storage_is_ended_however_small_its_files_are() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    let mut greedy =
        shell("i=0; while [ $i -lt 20 ]; do head -c 1000000 /dev/zero > f$i; i=$((i+1)); done; sleep 1000");
    greedy.need.storage_bytes = 8 << 20;
    let ended = run(&adapter, greedy).await;
    assert_eq!((ended.signal, code(&ended)), (Some(9), Some(ReasonCode::KilledBySignal)), "{ended:?}");
    assert!(ended.reason.unwrap().detail.contains("`storage` limit of 16 MiB: raise --storage"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_that_asks_for_no_storage_has_a_limit_as_well() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    let mut greedy = shell("head -c 1000000 /dev/zero > small && truncate -s 1G large");
    greedy.need.storage_bytes = 0;
    let ended = run(&adapter, greedy).await;
    assert!(ended.reason.is_some(), "{ended:?}");
    let mut modest = shell("head -c 1000000 /dev/zero > small");
    modest.need.storage_bytes = 0;
    assert_eq!(run(&adapter, modest).await.reason, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_is_counted() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    let ended = run(&adapter, shell("i=0; while [ $i -lt 300000 ]; do i=$((i+1)); done; sleep 0.1")).await;
    assert!(ended.usage.cpu_ms >= 50 && ended.usage.wall_ms >= ended.usage.cpu_ms / 3 + 100, "{:?}", ended.usage);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancel_ends_the_whole_tree_and_daemons_too() {
    let dir = tempfile::tempdir().unwrap();
    let runs = dir.path().join("runs");
    let adapter = open(&runs).await;
    // One child and one daemon that left its session and parent. All ignore SIGTERM.
    let script = "trap '' TERM; sleep 1000 & echo $! > child; setsid sh -c 'trap \"\" TERM; sh -c \"echo \\$\\$ > daemon; exec sleep 1000\" & ' ; wait";
    let wanted = shell(script);
    let key = wanted.key;
    adapter.submit(wanted).await.unwrap();
    let work = adapter.folder(key).join("work");
    timing::until!(["child", "daemon"].iter().all(|name| pid_in(&work.join(name)).is_some()), "the tree has grown");
    let pids = [pid_in(&work.join("child")).unwrap(), pid_in(&work.join("daemon")).unwrap()];
    // The run has no PID namespace, so its PIDs are the host's.
    assert!(pids.iter().all(|pid| is_running(*pid)), "{pids:?}");
    adapter.cancel(key, 100).await.unwrap();
    let ended = end(&adapter, key).await;
    assert_eq!(code(&ended), Some(ReasonCode::Cancelled));
    assert!(pids.iter().all(|pid| !is_running(*pid)), "{pids:?} are still there");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leftover_children_are_killed_when_the_main_process_exits() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    let wanted = shell("setsid sleep 1000 & echo $! > left; exit 0");
    let key = wanted.key;
    let ended = run(&adapter, wanted).await;
    assert_eq!(code(&ended), None, "{ended:?}");
    let pid = pid_in(&adapter.folder(key).join("work/left")).unwrap();
    assert!(!is_running(pid));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn freezing_a_run_stops_all_its_children() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    let mut wanted = shell("(while :; do echo x >> ticks; sleep 0.01; done) & wait");
    wanted.max_runtime_ms = 4_000;
    let key = wanted.key;
    let ticks = || std::fs::metadata(adapter.folder(key).join("work/ticks")).map_or(0, |meta| meta.len());
    adapter.submit(wanted).await.unwrap();
    timing::until!(ticks() > 0, "the first tick");

    adapter.renew(key, 1).await.unwrap();
    is(&adapter, key, RunState::Frozen).await;
    let before = ticks();
    // Absence of progress can only be observed over time. That time does not count towards the time limit.
    tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    assert_eq!(ticks(), before, "it went on while it was frozen");
    adapter.renew(key, 60_000).await.unwrap();
    timing::until!(ticks() > before + 10, "it goes on after the renewal");
    adapter.cancel(key, 0).await.unwrap();
    end(&adapter, key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_is_a_directory_that_is_removed_with_the_run() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    let mut wanted = shell("cd deep/spill && ls -A && echo much > file");
    wanted.volumes = vec![RunVolume { name: "a".into(), path: "deep/spill".into(), size_bytes: 1 << 20 }];
    let key = wanted.key;
    assert_eq!(run(&adapter, wanted.clone()).await.exit_code, Some(0));
    assert_eq!(log(&adapter, key).await, "", "it was empty");
    let file = adapter.folder(key).join("work/deep/spill/file");
    assert!(file.exists());
    adapter.remove(key).await.unwrap();
    assert!(!file.exists());
    wanted.volumes[0].path = "../outside".into();
    assert_eq!(adapter.submit(wanted).await.unwrap_err().reason.code, ReasonCode::InvalidTask);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runs_survive_a_node_restart() {
    let dir = tempfile::tempdir().unwrap();
    let runs = dir.path().join("runs");
    let first = open(&runs).await;
    let (long, short) = (shell("while [ ! -e go ]; do sleep 0.01; done; echo done"), shell("sleep 0.3; exit 3"));
    let (long_key, short_key) = (long.key, short.key);
    first.submit(long).await.unwrap();
    first.submit(short).await.unwrap();
    is(&first, long_key, RunState::Running).await;
    is(&first, short_key, RunState::Running).await;
    let exit = first.folder(short_key).join("exit.json");
    drop(first);
    timing::until!(exit.exists(), "the short run ends while no adapter is open");
    let second = open(&runs).await;
    assert_eq!(end(&second, short_key).await.exit_code, Some(3));
    is(&second, long_key, RunState::Running).await;
    // The run still accepts a renewal and reports its end to the new node.
    second.renew(long_key, 60_000).await.unwrap();
    let mut events = second.watch();
    std::fs::write(second.folder(long_key).join("work/go"), "").unwrap();
    let event = tokio::time::timeout(timing::DEADLINE, events.recv()).await.unwrap().unwrap();
    assert_eq!(event.key, long_key);
    assert_eq!(end(&second, long_key).await.exit_code, Some(0));
    assert_eq!(log(&second, long_key).await, "done\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_that_froze_while_the_node_was_down_is_reported_as_frozen() {
    let dir = tempfile::tempdir().unwrap();
    let (runs, wanted) = (dir.path().join("runs"), shell("sleep 1000"));
    let (first, key) = (open(&runs).await, wanted.key);
    first.submit(wanted).await.unwrap();
    is(&first, key, RunState::Running).await;
    first.renew(key, 1).await.unwrap();
    is(&first, key, RunState::Frozen).await;
    drop(first);
    let second = open(&runs).await;
    assert_eq!(second.status(key).await.unwrap().unwrap().state, RunState::Frozen);
    second.renew(key, 60_000).await.unwrap();
    is(&second, key, RunState::Running).await;
    second.cancel(key, 0).await.unwrap();
    end(&second, key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_whose_supervisor_is_killed_is_lost_and_cleaned_up() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    let wanted = shell("setsid sleep 1000 & echo $! > daemon; wait");
    let key = wanted.key;
    adapter.submit(wanted).await.unwrap();
    let folder = adapter.folder(key);
    timing::until!(pid_in(&folder.join("work/daemon")).is_some(), "the daemon is there");
    let daemon = pid_in(&folder.join("work/daemon")).unwrap();
    let lock: serde_json::Value = serde_json::from_slice(&std::fs::read(folder.join("lock")).unwrap()).unwrap();
    let supervisor = i32::try_from(lock["pid"].as_i64().unwrap()).unwrap();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(supervisor), nix::sys::signal::Signal::SIGKILL).unwrap();
    let ended = end(&adapter, key).await;
    assert_eq!(code(&ended), Some(ReasonCode::RunLost));
    assert!(!is_running(daemon));
    // The run is never restarted under this key.
    let again = adapter.submit(shell("true")).await;
    assert!(again.is_ok());
    drop(adapter);
    let adapter = open(&dir.path().join("runs")).await;
    assert_eq!(code(&end(&adapter, key).await), Some(ReasonCode::RunLost));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_launcher_is_replaced_and_its_runs_survive() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    let wanted = shell("while [ ! -e go ]; do sleep 0.01; done; exit 5");
    let key = wanted.key;
    adapter.submit(wanted).await.unwrap();
    is(&adapter, key, RunState::Running).await;
    let lock: serde_json::Value =
        serde_json::from_slice(&std::fs::read(adapter.folder(key).join("lock")).unwrap()).unwrap();
    let supervisor = lock["pid"].as_i64().unwrap();
    let stat = std::fs::read_to_string(format!("/proc/{supervisor}/stat")).unwrap();
    let launcher: i32 = stat.rsplit_once(')').unwrap().1.split_whitespace().nth(1).unwrap().parse().unwrap();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(launcher), nix::sys::signal::Signal::SIGKILL).unwrap();
    timing::until!(!is_running(launcher), "the launcher is gone");
    for _ in 0..3 {
        assert_eq!(run(&adapter, shell("exit 6")).await.exit_code, Some(6));
    }
    std::fs::write(adapter.folder(key).join("work/go"), "").unwrap();
    assert_eq!(end(&adapter, key).await.exit_code, Some(5));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_queued_at_a_killed_launcher_still_starts() {
    let dir = tempfile::tempdir().unwrap();
    let runs = dir.path().join("runs");
    let adapter = open(&runs).await;
    let launcher = std::fs::read_dir("/proc")
        .unwrap()
        .flatten()
        .find_map(|entry| {
            let pid: i32 = entry.file_name().to_str()?.parse().ok()?;
            let line = std::fs::read_to_string(entry.path().join("cmdline")).ok()?;
            line.contains(runs.to_str()?).then_some(nix::unistd::Pid::from_raw(pid))
        })
        .unwrap();
    // While the launcher is stopped, the request waits in its socket. It is then killed before reading it.
    nix::sys::signal::kill(launcher, nix::sys::signal::Signal::SIGSTOP).unwrap();
    let wanted = shell("exit 4");
    let key = wanted.key;
    adapter.submit(wanted).await.unwrap();
    nix::sys::signal::kill(launcher, nix::sys::signal::Signal::SIGKILL).unwrap();
    assert_eq!(end(&adapter, key).await.exit_code, Some(4));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn huge_logs_keep_their_beginning_and_their_end() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = common::config(&dir.path().join("runs"));
    // Each eighth of the limit is a file that is created and deleted, so this takes 400 of them.
    config.log_bytes_max = 1_000_000;
    let adapter = LocalAdapter::new(config).await.unwrap();
    let wanted = shell("echo first; head -c 50000000 /dev/zero; echo last; echo end >&2");
    let key = wanted.key;
    let ended = run(&adapter, wanted).await;
    assert_eq!(code(&ended), None, "{ended:?}");
    let head = adapter.logs(key, LogStream::Stdout, 0, 1 << 20).await.unwrap();
    assert!(head.bytes.len() == 500_000 && head.bytes.starts_with(b"first\n") && !head.end);
    let tail = adapter.logs(key, LogStream::Stdout, 500_000, 1 << 20).await.unwrap();
    assert!(tail.bytes.starts_with(b"\n[causeway: ") && tail.bytes.ends_with(b"last\n") && tail.end);
    assert!(tail.bytes.len() < 500_200 && tail.offset + tail.bytes.len() as u64 == 50_000_011);
    let err = adapter.logs(key, LogStream::Stderr, 0, 100).await.unwrap();
    assert_eq!(err.bytes, b"end\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_that_cannot_start_reports_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    for (command, fact) in [
        ("./no-such-program", "No such file"),
        ("no-such-program", "no such program"),
        ("/etc/passwd", "Permission denied"),
    ] {
        let ended = run(&adapter, request(&[command])).await;
        assert_eq!(code(&ended), Some(ReasonCode::StartFailed), "{command}");
        let detail = ended.reason.unwrap().detail;
        assert!(detail.contains(command) && detail.contains(fact), "{command}: {detail}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inputs_arguments_and_environment_may_be_non_ascii() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    let source = dir.path().join("store");
    std::fs::write(
        &source,
        "#!/bin/sh\necho \"$1|$名前|$CAUSEWAY_FENCE|$CAUSEWAY_CHIPS\"; cat '数据/输入 1.txt'; echo ü > out.txt",
    )
    .unwrap();
    let program = RunInput {
        path: "bin/программа".to_owned(),
        source: source.clone(),
        digest: ContentDigest::of(&std::fs::read(&source).unwrap()),
        executable: true,
    };
    let text = dir.path().join("text");
    std::fs::write(&text, "输入\n").unwrap();
    let input = RunInput {
        path: "数据/输入 1.txt".to_owned(),
        source: text.clone(),
        digest: ContentDigest::of("输入\n".as_bytes()),
        executable: false,
    };
    // A name that a shell can expand.
    let mut wanted = request(&["sh", "-c", "exec ./bin/программа \"$0\"", "αβγ $HOME"]);
    wanted.env.insert("名前".to_owned(), "x".to_owned());
    wanted.inputs = vec![program.clone(), input.clone()];
    wanted.outputs = vec![RunOutput { path: "out.txt".to_owned(), optional: false }];
    let key = wanted.key;
    let ended = run(&adapter, wanted).await;
    assert_eq!(code(&ended), None, "{ended:?} {:?}", adapter.logs(key, LogStream::Stderr, 0, 1000).await);
    assert_eq!(ended.outputs[0].digest, ContentDigest::of("ü\n".as_bytes()));
    let output = log(&adapter, key).await;
    assert!(output.starts_with("αβγ $HOME|") && output.contains("|1.m1.1|8\n输入\n"), "{output}");
    // The store's own file is untouched, and a corrupt input is rejected.
    std::fs::write(&text, "another\n").unwrap();
    let mut wanted = request(&["true"]);
    wanted.inputs = vec![input];
    let refused = adapter.submit(wanted.clone()).await.unwrap_err();
    assert_eq!(refused.reason.code, ReasonCode::InputCorrupt);
    assert_eq!(adapter.status(wanted.key).await.unwrap(), None);
    // The failed run is also cleaned up if the caller stops waiting.
    drop(adapter.submit(wanted.clone()).now_or_never());
    timing::until!(adapter.status(wanted.key).await.unwrap().is_none(), "the failed run is removed");
    let left: Vec<_> = std::fs::read_dir(dir.path().join("runs")).unwrap().flatten().map(|e| e.file_name()).collect();
    assert!(left.iter().all(|name| !name.to_string_lossy().starts_with('.')), "{left:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_requests_are_rejected_with_the_field_name() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    let mut outside = request(&["true"]);
    outside.outputs = vec![RunOutput { path: "../../api.key".to_owned(), optional: false }];
    let refused = adapter.submit(outside).await.unwrap_err();
    assert_eq!(refused.reason.code, ReasonCode::InvalidTask);
    assert!(refused.reason.detail.contains("outputs"), "{refused}");
    let mut image = request(&["true"]);
    image.image = Some("debian".to_owned());
    assert_eq!(adapter.submit(image).await.unwrap_err().reason.code, ReasonCode::BackendUnsupported);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fork_bomb_is_contained() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = common::config(&dir.path().join("runs"));
    config.processes_max = 50;
    let adapter = LocalAdapter::new(config).await.unwrap();
    let mut wanted = shell("bomb() { bomb | bomb & }; bomb; sleep 0.3; bomb; wait");
    wanted.max_runtime_ms = 1500;
    let ended = run(&adapter, wanted).await;
    assert!(ended.exit_code.is_some() || ended.signal.is_some(), "{ended:?}");
    assert_eq!(run(&adapter, shell("exit 0")).await.exit_code, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn packing_is_not_charged() {
    let dir = tempfile::tempdir().unwrap();
    let adapter = open(&dir.path().join("runs")).await;
    let wanted = shell("touch begun; until test -e go; do sleep 0.02; done");
    let key = wanted.key;
    let folder = adapter.folder(key);

    let submitted = std::time::Instant::now();
    adapter.submit(wanted).await.unwrap();
    timing::until!(folder.join("work/begun").exists(), "the command runs");

    let fifo = folder.join("outputs/inputs");
    std::fs::create_dir_all(folder.join("outputs")).unwrap();
    nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
    std::fs::write(folder.join("work/go"), "").unwrap();

    let before_ms = common::delay_packing(&fifo, submitted).await;
    let usage = end(&adapter, key).await.usage;
    assert!(usage.wall_ms <= before_ms, "{usage:?}, but the packing began after {before_ms} ms");
}
