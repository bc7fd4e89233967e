//! The runner inside a Slurm job, with the test sending Slurm's signals.

use super::{OWNER, code, end, is, log, open_gateway, request};
use adapter_contract::contract::{LogStream, RunOutput, RunState};
use adapter_contract::job::{RunMount, RunOptions};
use adapter_protocol::wire::write_mounts;
use cpi::reason::ReasonCode;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use tokio::process::Command;

#[tokio::test]
async fn a_job_is_suspended_resumed_and_warned_and_still_returns_its_result() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let script = "trap 'echo saved > result; exit 75' TERM; echo ${SLURM_NTASKS:-unset} $SLURMD_NODENAME; \
                  (sleep 0.1 & echo $! >&2); while :; do sleep 1 & wait; done";
    let mut run = request(&["sh", "-c", script]);
    run.outputs = vec![RunOutput { path: "result".into(), optional: false }];
    run.freeze_on_lapse = false;
    gateway.accept_job(OWNER, &run, &RunOptions::default()).unwrap();

    let mut runner = Command::new(env!("CARGO_BIN_EXE_causeway-runner"));
    runner.envs(gateway.ticket(&run.key).variables()).env("CAUSEWAY_RUN_DIR", dir.path());
    runner.envs([("SLURM_JOB_ID", "7"), ("SLURM_NTASKS", "1"), ("SLURMD_NODENAME", "n1")]);
    let mut runner = runner.kill_on_drop(true).spawn().unwrap();
    let pid = Pid::from_raw(runner.id().unwrap().cast_signed());

    let is_reaped = || {
        let orphan = String::from_utf8(gateway.logs(&run.key, LogStream::Stderr, 0, 100).unwrap().bytes).unwrap();
        orphan.ends_with('\n') && !Path::new("/proc").join(orphan.trim()).exists()
    };
    timing::until!(is_reaped(), "the orphan is reaped");

    kill(pid, Signal::SIGTSTP).unwrap();
    is(&gateway, &run.key, RunState::Frozen).await;
    kill(pid, Signal::SIGCONT).unwrap();
    is(&gateway, &run.key, RunState::Running).await;

    kill(pid, Signal::SIGURG).unwrap();
    let ended = end(&gateway, &run.key).await;
    assert_eq!((ended.exit_code, code(&ended)), (Some(75), Some(ReasonCode::RunLost)));
    assert_eq!(std::fs::read(&ended.outputs[0].source).unwrap(), b"saved\n");
    assert_eq!(log(&gateway, &run.key, LogStream::Stdout), "unset n1\n");
    assert_eq!(runner.wait().await.unwrap().code(), Some(151));
}

#[tokio::test]
async fn the_passwd_entry_names_home_unless_the_site_prevents_it() {
    // Only root can start the runner as another user.
    if !nix::unistd::geteuid().is_root() {
        return;
    }

    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let copy = dir.path().join("runner");
    let run_dir = dir.path().join("jobs");
    std::fs::create_dir(&run_dir).unwrap();
    for folder in [dir.path(), &run_dir] {
        std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o777)).unwrap();
    }
    assert!(Command::new("cp").arg(env!("CARGO_BIN_EXE_causeway-runner")).arg(&copy).status().await.unwrap().success());

    let script = r#"[ "$(getent passwd "$(id -u)" | cut -d: -f6)" = "$HOME" ] && id -un || echo differs"#;
    let cases = [
        ("setpriv --reuid 54322 --regid 54322 --clear-groups", "ann\n"),
        ("env", "root\n"),
        ("env CAUSEWAY_PASSWD=site", "differs\n"),
        ("setpriv --bounding-set -sys_admin --inh-caps -sys_admin", "differs\n"),
    ];
    for (wrapper, expected) in cases {
        let run = request(&["sh", "-c", script]);
        gateway.accept_job(OWNER, &run, &RunOptions::default()).unwrap();

        let mut runner = Command::new("/usr/bin/env");
        runner.args(wrapper.split(' ')).arg(&copy).env_clear();
        runner.envs(gateway.ticket(&run.key).variables()).env("CAUSEWAY_RUN_DIR", &run_dir);
        runner.envs([("SLURM_JOB_ID", "7"), ("SLURM_JOB_USER", "ann")]);

        assert!(runner.status().await.unwrap().success(), "{wrapper}");
        assert_eq!(log(&gateway, &run.key, LogStream::Stdout), expected, "{wrapper}");
        assert_eq!(run_dir.read_dir().unwrap().count(), 0, "{wrapper}");
    }
}

#[tokio::test]
async fn continuations_that_run_at_once_have_the_same_path_and_their_own_files() {
    // Only root is sure to get a mount namespace.
    if !nix::unistd::geteuid().is_root() {
        return;
    }

    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let run_dir = dir.path().join("jobs");
    let job = cpi::ids::TaskId([7; 16]);
    let script = r#"echo $1 > own; touch $2/$1.ready; until [ -e $2/$1.go ]; do sleep 0.05; done
                    echo $CAUSEWAY_TASK $(pwd -P) $(cat "$(pwd -P)/own")"#;

    let mut started = Vec::new();
    for name in ["first", "second", "shared"] {
        let mut run = request(&["sh", "-c", script, "sh", name, dir.path().to_str().unwrap()]);
        run.first_task = Some(job);
        if name == "shared" {
            run.env.insert(adapter_contract::SHARED_FOLDER_VARIABLE.to_owned(), "state".to_owned());
        }
        gateway.accept_job(OWNER, &run, &RunOptions::default()).unwrap();

        let mut runner = Command::new(env!("CARGO_BIN_EXE_causeway-runner"));
        runner.envs(gateway.ticket(&run.key).variables()).env("CAUSEWAY_RUN_DIR", &run_dir).env("SLURM_JOB_ID", "7");
        runner.env(adapter_contract::SHARED_DIR_VARIABLE, dir.path().join("shared-run"));
        started.push((name, run.key, runner.kill_on_drop(true).spawn().unwrap()));
        timing::until!(dir.path().join(format!("{name}.ready")).exists(), "{name} starts");
    }

    // The runner that has created the folder ends first.
    for (name, key, mut runner) in started {
        std::fs::write(dir.path().join(format!("{name}.go")), "").unwrap();
        assert!(runner.wait().await.unwrap().success(), "{name}");

        let work = if name == "shared" { "shared/work" } else { "work" };
        let expected = format!("{job} {}/causeway-{job}/{work} {name}\n", run_dir.display());
        assert_eq!(log(&gateway, &key, LogStream::Stdout), expected);
    }
    assert_eq!(run_dir.read_dir().unwrap().count(), 0);
    assert!(!dir.path().join("shared-run").exists());
}

#[tokio::test]
async fn a_cached_dataset_of_another_user_gets_an_overlay_or_else_stays_readable() {
    // Only root can start the runner as another user.
    if !nix::unistd::geteuid().is_root() {
        return;
    }

    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let copy = dir.path().join("runner");
    assert!(Command::new("cp").arg(env!("CARGO_BIN_EXE_causeway-runner")).arg(&copy).status().await.unwrap().success());

    // The temporary folder may be on an overlay itself, which cannot hold another's changes.
    let jobs = tempfile::tempdir_in("/dev/shm").unwrap();
    let source = dir.path().join("a".repeat(64));
    let train = source.join("train");
    std::fs::create_dir_all(&train).unwrap();
    std::fs::write(train.join("rows"), "rows").unwrap();
    for (folder, mode) in
        [(jobs.path(), 0o777), (dir.path(), 0o755), (source.as_path(), 0o755), (train.as_path(), 0o755)]
    {
        std::fs::set_permissions(folder, std::fs::Permissions::from_mode(mode)).unwrap();
    }

    let cases = [
        ("plain", "auto", "data/train/index\ndata/train/rows\n"),
        ("plain", "direct", "data/train/rows\n"),
        ("no,overlay", "auto", "data/train/rows\n"),
        ("no,overlay", "links", "data/train/index\n"),
    ];
    for (name, mode, expected) in cases {
        let mut run = request(&["sh", "-c", "touch data/train/index; find data/ -type f | sort"]);
        run.env.insert("CW_DATA_MOUNT".to_owned(), mode.to_owned());
        write_mounts(&[RunMount::read_only("data", &source)], &mut run.env).unwrap();
        gateway.accept_job(OWNER, &run, &RunOptions::default()).unwrap();

        let run_dir = jobs.path().join(name);
        let mut runner = Command::new("/usr/bin/env");
        runner.args("setpriv --reuid 54322 --regid 54322 --clear-groups".split(' ')).arg(&copy).env_clear();
        runner.envs(gateway.ticket(&run.key).variables()).env("CAUSEWAY_RUN_DIR", &run_dir).env("SLURM_JOB_ID", "7");

        assert!(runner.status().await.unwrap().success(), "{name} {mode}");
        assert_eq!(log(&gateway, &run.key, LogStream::Stdout), expected, "{name} {mode}");
        assert_eq!(run_dir.read_dir().unwrap().count(), 0, "{name} {mode}");
        assert_eq!(train.read_dir().unwrap().count(), 1, "{name} {mode}");
    }
}
