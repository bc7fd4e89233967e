//! What the start of a run costs, and that the shortcuts which make it cheap change nothing for the run.

use super::machine::{Machine, User, on_machine, shell, stdout};
use crate::common::{self, end, is, request, run};
use adapter_builtin::local::{LocalAdapter, LocalConfig, Network};
use adapter_contract::attach::Target;
use adapter_contract::contract::{Adapter as _, RunKey, RunState};
use cpi::reason::ReasonCode;
use nix::mount::{MsFlags, mount};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

for_both_users!(
    forks_and_mounts_are_bounded,
    runs_share_nothing_writable_and_see_the_machines_changes,
    a_run_can_be_entered_and_cancelled_as_soon_as_it_runs,
);

fn supervisor_of(adapter: &LocalAdapter, key: RunKey) -> String {
    let lock: serde_json::Value = serde_json::from_slice(&fs::read(adapter.folder(key).join("lock")).unwrap()).unwrap();
    lock["pid"].to_string()
}

async fn forks_and_mounts_are_bounded(machine: Machine) {
    let log = machine.home.join("calls");
    let traced = |config: &mut LocalConfig| {
        let program = std::mem::replace(&mut config.supervisor_exe, "/usr/bin/strace".into());
        let options = ["-f", "--seccomp-bpf", "-e", "trace=/clone|fork|mount$", "-o"];
        config.supervisor_args = options.map(Into::into).to_vec();
        config.supervisor_args.extend([log.clone().into(), program.into()]);
    };
    let adapter = machine.open(Network::Host, traced).await;

    let wanted = request(&["/bin/true"]);
    let key = wanted.key;
    assert_eq!(run(&adapter, wanted).await.reason, None);

    // The launcher's own work precedes the supervisor's first call.
    let supervisor = format!("{} ", supervisor_of(&adapter, key));
    let log = fs::read_to_string(log).unwrap();
    let calls: Vec<&str> = log.lines().skip_while(|line| !line.starts_with(&supervisor)).collect();
    let created = calls.iter().filter(|call| ["clone(", "clone3(", "fork("].iter().any(|name| call.contains(name)));
    let forks = created.count();
    let mounts = calls.iter().filter(|call| call.contains("mount(")).count();

    // The command takes one fork, and the entry server two. Without root, a run also needs a process 1,
    // and builds its whole view.
    let (forks_max, mounts_max) = if machine.user == User::Root { (3, 16) } else { (4, 44) };
    assert!((1..=forks_max).contains(&forks), "{forks} forks: {calls:#?}");
    assert!((1..=mounts_max).contains(&mounts), "{mounts} mounts: {calls:#?}");
}

async fn runs_share_nothing_writable_and_see_the_machines_changes(machine: Machine) {
    // As under systemd.
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SHARED, None::<&str>).unwrap();
    let (model, later) = (machine.home.join("model"), machine.home.join("later"));
    fs::write(&model, "old\n").unwrap();
    let adapter = machine.open(Network::Host, |config| config.read_paths = vec![model.clone(), later.clone()]).await;

    let folders = "/tmp /var/tmp /dev/shm /dev/mqueue .";
    let writer = shell(&format!("set -e; for folder in {folders}; do touch $folder/mine; done; exec sleep 1000"));
    let key = writer.key;
    adapter.submit(writer).await.unwrap();
    timing::until!(adapter.folder(key).join("work/mine").exists(), "the first run has written");
    assert_eq!(stdout(&adapter, shell(&format!("find {folders} -mindepth 1; id -un"))).await, "causeway\n");
    adapter.cancel(key, 0).await.unwrap();
    end(&adapter, key).await;

    let unprotected = "awk '$6 !~ /^ro,nosuid/ { print $5 } $7 != \"-\"' /proc/self/mountinfo | sort | xargs";
    let own = "/dev/mqueue /dev/pts /dev/shm /proc /run/causeway/run /tmp /var/tmp\n";
    assert_eq!(stdout(&adapter, shell(unprotected)).await, own);

    fs::remove_file(&model).unwrap();
    fs::write(&model, "new\n").unwrap();
    assert_eq!(stdout(&adapter, shell(&format!("cat {model:?}"))).await, "new\n");

    if machine.user == User::Root {
        mount(Some("tmpfs"), "/usr/local", Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
        fs::write("/usr/local/mounted", "").unwrap();
        assert_eq!(stdout(&adapter, shell(&format!("test -e /usr/local/mounted && {unprotected}"))).await, own);
    }

    fs::write(&later, "later\n").unwrap();
    assert_eq!(stdout(&adapter, shell(&format!("cat {later:?}"))).await, "later\n");
}

async fn a_run_can_be_entered_and_cancelled_as_soon_as_it_runs(machine: Machine) {
    let adapter = machine.open(Network::Host, |_| {}).await;

    for streams in [0, 2] {
        let wanted = request(&["sleep", "1000"]);
        let key = wanted.key;
        adapter.submit(wanted).await.unwrap();
        is(&adapter, key, RunState::Running).await;

        for _ in 0..streams {
            adapter.attach(key, 0, Target::Folder { path: ".".into() }).await.unwrap();
        }
        adapter.cancel(key, 60_000).await.unwrap();
        assert_eq!(end(&adapter, key).await.reason.unwrap().code, ReasonCode::Cancelled);
    }
}

/// Writes a script that records its start in `started`, and then is the real supervisor.
fn install(path: &Path, version: &str, mode: u32) {
    let script = format!(
        "#!/bin/sh\n[ $1 = --version ] && exec {version}\n[ $1 = run-supervisor ] && shift\n\
        echo ${{0##*/}} > $1/../started\nexec {:?} $1\n",
        env!("CARGO_BIN_EXE_causeway-run-supervisor")
    );

    // A file that any thread of this process has open for writing cannot be executed.
    let written = Command::new("sh").args(["-c", r#"printf %s "$1" > "$0""#]).arg(path).arg(script).status();
    assert!(written.unwrap().success());
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

#[tokio::test]
async fn the_small_supervisor_is_used_only_if_it_matches_the_main_program() {
    let dir = tempfile::tempdir().unwrap();
    let (main, small) = (dir.path().join("causeway"), dir.path().join("causeway-run-supervisor"));
    let same_version = format!("{:?} --version", env!("CARGO_BIN_EXE_causeway-run-supervisor"));
    install(&main, "false", 0o755);

    let started = async || {
        let mut config = LocalConfig::new(dir.path().join("runs"), &main, vec![common::pool("local")]);
        config.accelerators.devices.required = false;
        let adapter = LocalAdapter::new(config).await.unwrap();
        assert_eq!(run(&adapter, request(&["/bin/true"])).await.reason, None);
        fs::read_to_string(dir.path().join("started")).unwrap()
    };
    assert_eq!(started().await, "causeway\n", "it is absent");

    install(&small, "echo 0.1.0", 0o755);
    assert_eq!(started().await, "causeway\n", "it has another version");

    install(&small, &same_version, 0o757);
    assert_eq!(started().await, "causeway\n", "any user can change it");

    install(&small, &same_version, 0o755);
    assert_eq!(started().await, "causeway-run-supervisor\n");

    std::os::unix::fs::chown(&small, Some(64_123), None).unwrap();
    assert_eq!(started().await, "causeway\n", "it belongs to another user");
}
