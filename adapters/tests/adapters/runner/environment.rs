//! What the command inherits from its job, and the conditions in which the runner must work.

use super::{OWNER, accept, code, end, log, open_gateway, request, start};
use crate::common::training;
use adapter_contract::contract::LogStream;
use adapter_contract::job::RunOptions;
use adapter_contract::vault::Secret;
use cpi::reason::ReasonCode;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use tokio::process::Command;

#[tokio::test]
async fn the_sites_variables_reach_the_command_and_the_task_cannot_change_its_devices() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let (mut run, mut options) = (request(&["env"]), RunOptions::default());
    for name in ["NVIDIA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "ASCEND_RT_VISIBLE_DEVICES", "ASCEND_LOG", "MODE"] {
        run.env.insert(name.to_owned(), "all".to_owned());
    }
    options.secrets.env.insert("CUDA_VISIBLE_DEVICES".to_owned(), Secret::new(b"0,1,2,3".to_vec()));
    gateway.accept_job(OWNER, &run, &options).unwrap();
    let site = [
        ("NVIDIA_VISIBLE_DEVICES", "void"),
        ("CUDA_VISIBLE_DEVICES", "2"),
        ("PATH", "/opt/cuda/bin:/usr/bin:/bin"),
        ("LD_LIBRARY_PATH", "/opt/cuda/lib"),
        ("LANG", "zh_CN.UTF-8"),
    ];
    let ticket = gateway.ticket(&run.key);
    let mut runner = Command::new(env!("CARGO_BIN_EXE_causeway-runner"));
    runner.env_clear().envs(site).env("MODE", "site").envs(ticket.variables()).env("CAUSEWAY_RUN_DIR", dir.path());
    assert!(runner.status().await.unwrap().success());
    let printed = log(&gateway, &run.key, LogStream::Stdout);
    for (name, value) in site.into_iter().chain([("ASCEND_LOG", "all"), ("MODE", "all")]) {
        assert!(printed.lines().any(|line| line == format!("{name}={value}")), "{name}: {printed}");
    }
    assert!(!printed.contains("_DEVICES=all") && !printed.contains(&ticket.token), "{printed}");
    assert!(log(&gateway, &run.key, LogStream::Stderr).contains("HIP_VISIBLE_DEVICES is ignored"));
}

#[tokio::test]
async fn multiprocessing_works_in_a_long_run_dir_for_a_user_without_a_name_or_home() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let program = "import getpass, multiprocessing, os\n\
        with multiprocessing.Manager() as manager: manager.dict()\n\
        getpass.getuser(); os.makedirs('read-only/deep'); os.chmod('read-only', 0o500)\n\
        print(os.environ['TMPDIR'])";
    let run = request(&["python3", "-c", program]);
    accept(&gateway, &run);
    let (copy, run_dir) = (dir.path().join("runner"), dir.path().join("lustre-scratch-".repeat(8)));
    std::fs::create_dir(&run_dir).unwrap();
    for folder in [dir.path(), &run_dir] {
        std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o777)).unwrap();
    }
    assert!(Command::new("cp").arg(env!("CARGO_BIN_EXE_causeway-runner")).arg(&copy).status().await.unwrap().success());
    let mut runner = Command::new(copy);
    runner.env_clear().envs(gateway.ticket(&run.key).variables()).env("CAUSEWAY_RUN_DIR", &run_dir);
    if nix::unistd::geteuid().is_root() {
        runner.uid(54_321).gid(54_321);
    }
    let status = runner.status().await.unwrap();
    assert!(status.success(), "{}", log(&gateway, &run.key, LogStream::Stderr));
    let tmp = log(&gateway, &run.key, LogStream::Stdout);
    assert!(tmp.len() < 30 && !Path::new(&tmp).parent().unwrap().is_symlink(), "{tmp}");
    assert_eq!(std::fs::read_dir(run_dir).unwrap().count(), 0);
}

#[tokio::test]
async fn a_run_dir_that_cannot_be_written_ends_the_run_as_the_providers_fault() {
    let dir = tempfile::tempdir().unwrap();
    let (gateway, run) = (open_gateway(dir.path()).await, request(&["true"]));
    accept(&gateway, &run);
    std::fs::write(dir.path().join("file"), "").unwrap();
    let _runner = start(&gateway, &run.key, &dir.path().join("file"));
    let end = end(&gateway, &run.key).await;
    assert_eq!(code(&end), Some(ReasonCode::DiskFull));
    assert!(end.reason.unwrap().detail.contains("CAUSEWAY_RUN_DIR"));
}

#[tokio::test]
async fn a_cancelled_program_can_save_or_learns_that_its_grace_period_was_too_short() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let slow = request(&["sh", "-c", "trap '' TERM; echo; sleep 1000"]);
    for (run, grace_ms, stream, expected) in [
        (training::request(), 600_000, LogStream::Stdout, training::LOG),
        (slow, 100, LogStream::Stderr, "grace period of 100ms: raise --grace-period (`grace_period`)]\n"),
    ] {
        accept(&gateway, &run);
        let _runner = start(&gateway, &run.key, dir.path());
        let has_printed = || gateway.logs(&run.key, LogStream::Stdout, 0, 1).is_ok_and(|chunk| !chunk.bytes.is_empty());
        timing::until!(has_printed(), "the program has begun");
        gateway.cancel(&run.key, grace_ms).unwrap();
        assert_eq!(code(&end(&gateway, &run.key).await), Some(ReasonCode::Cancelled));
        let printed = log(&gateway, &run.key, stream);
        assert!(printed.ends_with(expected), "{printed}");
    }
}
