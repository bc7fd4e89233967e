//! A run has a normal Linux environment, and learns what its limits did to it.

use super::machine::{self, Machine, User, log, on_machine, python, shell};
use crate::common::{end, request, run, training};
use adapter_builtin::local::Network;
use adapter_contract::contract::{Adapter as _, LogStream, RunInput};
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use nix::mount::{MsFlags, mount};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

for_both_users!(the_systems_programs_work, private_files_of_etc_are_absent, limits_are_reported, children_may_finish);

const PROGRAMS: &str = r#"
set -eux
test "$(whoami):$(id -gn):$USER:$LOGNAME" = causeway:causeway:causeway:causeway
test "$(getent passwd "$(id -u)" | cut -d: -f6,7)" = "$HOME:$SHELL"
test "$(stat -c %a /tmp /var/tmp /dev/shm | uniq):$(umask)" = 1777:0022
getent hosts "$(hostname)" localhost
ssh -G example.invalid | grep -x 'user causeway'
node -e 'require("os").userInfo(); require("crypto").randomUUID()'
mkdir -p .local/bin; printf '#!/bin/sh\n' > .local/bin/tool; chmod +x .local/bin/tool
tool; bash -lc tool
script -qec 'test -t 0' /dev/null
ls / /dev /etc; df / /tmp /dev/shm; nproc
echo worker > /proc/self/comm
test ! -w /proc/sys/kernel/msgmni
flock /var/lock/own true
echo text | cat /dev/stdin > /dev/stderr
python3 - <<'END'
import ctypes, getpass, os, socket, sqlite3, ssl
assert getpass.getuser() == 'causeway' and socket.getservbyname('https') == 443
socket.create_server((socket.gethostname(), 0))
sqlite3.connect('db').execute('create table t(x)')
ssl.create_default_context()
assert ctypes.CDLL('librt.so.1').mq_open(b'/q', os.O_CREAT | os.O_RDWR, 0o600, None) >= 0 and os.listdir('/dev/mqueue') == ['q']
shm = os.statvfs('/dev/shm')
assert shm.f_blocks * shm.f_frsize == 256 << 20
END
"#;

async fn the_systems_programs_work(machine: Machine) {
    let adapter = machine.open(Network::None, |_| {}).await;
    machine::stdout(&adapter, shell(PROGRAMS)).await;
    if machine.user == User::Root {
        let limit = "cd /sys/fs/cgroup; cat memory.max || cat memory/memory.limit_in_bytes; ! mkdir x memory/x";
        assert_eq!(machine::stdout(&adapter, shell(limit)).await, format!("{}\n", 256 << 20));
    }
    let source = machine.home.join("script");
    for (content, executable, advice) in [
        ("#!/bin/sh\n", false, "`executable: true`"),
        ("#!/bin/sh\r\n", true, "CRLF"),
        ("#!/usr/bin/env sh\r\n", true, "CRLF"),
        ("#!/opt/python\n", true, "is not installed"),
    ] {
        std::fs::write(&source, content).unwrap();
        let mut wanted = request(&["./run.sh"]);
        let digest = ContentDigest::of(content.as_bytes());
        wanted.inputs = vec![RunInput { path: "run.sh".to_owned(), source: source.clone(), digest, executable }];
        let reason = run(&adapter, wanted).await.reason.unwrap();
        assert!(reason.detail.contains(advice), "{content:?}: {reason}");
    }
}

async fn private_files_of_etc_are_absent(machine: Machine) {
    mount(Some("tmpfs"), "/etc/default", Some("tmpfs"), MsFlags::empty(), Some("mode=755")).unwrap();
    let owner = std::os::unix::fs::MetadataExt::uid(&machine.home.metadata().unwrap());
    for (name, mode) in [("locale", 0o644), ("of-the-node", 0o600), ("granted", 0o604), ("unlisted", 0o644)] {
        let path = Path::new("/etc/default").join(name);
        std::fs::write(&path, name).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        std::os::unix::fs::chown(path, Some(owner), None).unwrap();
    }
    let readable = vec!["/etc/default/granted".into()];
    let adapter = machine.open(Network::Host, |config| config.read_paths = readable).await;
    let script = "ls /etc/default; cat /etc/default/granted; ! test -e /etc/shadow && ! touch /etc/default/locale";
    assert_eq!(machine::stdout(&adapter, shell(script)).await, "granted\nlocale\ngranted");
}

async fn limits_are_reported(machine: Machine) {
    let adapter = machine.open(Network::Host, |config| config.processes_max = 16).await;
    // Returns the detail of the reason, and standard error.
    let limited = async |script: &str| {
        let mut wanted = shell(script);
        (wanted.need.storage_bytes, wanted.need.memory_bytes) = (16 << 20, 64 << 20);
        let key = wanted.key;
        let detail = run(&adapter, wanted).await.reason.map(|reason| reason.detail);
        (detail, log(&adapter, key, LogStream::Stderr).await)
    };
    for (script, limit) in [
        ("exec truncate -s 80M large", "64 MiB: raise --storage"),
        ("sleep 0.1; truncate -s 64M /tmp/large; (echo >> /tmp/large) 2>&- || exit 1", "raise --storage"),
        ("python3 -c 'open(\"/dev/shm/large\", \"wb\").truncate(80 << 20)'", "--memory if it is in /dev/shm"),
        ("exec >&- 2>/dev/null; sleep 0.1; truncate -s 64M /var/tmp/large; exit 1", "raise --storage"),
        ("for i in $(seq 40); do sleep 1000 >&- 2>&- & done; wait", "16 on processes"),
        ("ulimit -n 20; python3 -c '[open(\"/dev/null\") for _ in range(20)]'", "open files"),
    ] {
        let (detail, log) = limited(script).await;
        assert!(detail.as_ref().is_some_and(|detail| detail.contains(limit)), "{script}: {detail:?} {log}");
    }
    assert_eq!(limited("head -c 20M /dev/zero > /dev/shm/above-storage").await.0, None);
    // Only a cgroup kills a single process.
    if machine.user == User::Root {
        let (detail, log) = limited("python3 -c 'b\"x\" * (100 << 20)'; true").await;
        assert!(detail.is_none() && log.contains("killed at the `memory` limit"), "{detail:?} {log}");
    }

    // No kernel accepts this cgroup name, so memory is polled. Eight workers share their parent's 30 MiB.
    let adapter = machine.open(Network::Host, |config| config.cgroup_parent = "no\ngroup".to_owned()).await;
    let mut workers = python("data = b'x' * (30 * MIB)\nos.fork(); os.fork(); os.fork()\ntime.sleep(0.6)");
    let mut files = shell("for i in 1 2 3 4 5 6 7; do head -c 10M /dev/zero > /dev/shm/$i; done; sleep 1000");
    (workers.need.memory_bytes, files.need.memory_bytes) = (100 << 20, 64 << 20);
    assert_eq!(run(&adapter, workers).await.reason, None);
    assert_eq!(run(&adapter, files).await.reason.unwrap().code, ReasonCode::Oom);
}

async fn children_may_finish(machine: Machine) {
    let adapter = machine.open(Network::Host, |_| {}).await;
    let script = "exec > >(sleep 0.1; tee run.log); echo last line";
    assert_eq!(machine::stdout(&adapter, request(&["bash", "-c", script])).await, "last line\n");

    // The outer shell dies of SIGTERM at once.
    let wanted =
        shell(r#"sh -c 'trap "sleep 1.2; touch saved; exit" TERM; touch ready; while :; do sleep 0.05; done'; :"#);
    let (key, work) = (wanted.key, adapter.folder(wanted.key).join("work"));
    adapter.submit(wanted).await.unwrap();
    timing::until!(work.join("ready").exists(), "the handler is installed");
    adapter.cancel(key, 60_000).await.unwrap();
    assert!(end(&adapter, key).await.signal == Some(15) && work.join("saved").exists());

    let wanted = training::request();
    let key = wanted.key;
    adapter.submit(wanted).await.unwrap();
    let stdout = adapter.folder(key).join("stdout");
    timing::until!(stdout.exists(), "the training has begun");
    adapter.cancel(key, 600_000).await.unwrap();
    end(&adapter, key).await;
    assert_eq!(log(&adapter, key, LogStream::Stdout).await, training::LOG);
}
