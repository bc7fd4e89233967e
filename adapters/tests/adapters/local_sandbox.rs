//! The sandbox of local runs, under root and under an unprivileged user: files, sockets, limits and networks.

mod machine;

use crate::common::{end, request, run};
use adapter_builtin::local::Network;
use adapter_contract::contract::{Adapter as _, RunOutput};
use cpi::reason::ReasonCode;
use machine::{Machine, OTHER_MACHINE, OWN_ADDRESS, User, on_machine, python, shell};
use nix::mount::{MsFlags, mount};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::net::{TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};

/// Declares each scenario as two tests, one for each user.
macro_rules! for_both_users {
    ($($scenario:ident),* $(,)?) => {$(
        mod $scenario {
            #[test]
            fn as_root() {
                super::on_machine(module_path!(), super::User::Root, super::$scenario);
            }

            #[test]
            fn without_root() {
                super::on_machine(module_path!(), super::User::Unprivileged, super::$scenario);
            }
        }
    )*};
}

mod arrays;
mod environment;
mod firewall;
mod guests;
mod jobs;
mod starts;
mod tightened;

for_both_users!(
    a_run_reaches_no_file_socket_or_process_of_the_node,
    readable_folders_are_read_only_and_never_show_the_data_folder,
    ordinary_programs_work,
    a_run_ends_with_all_its_processes,
    shared_memory_counts_without_cgroups,
    unlinked_files_count_as_storage,
    each_network_reaches_what_it_should,
    the_outbound_network_returns_if_slirp4netns_dies,
    no_network_changes_the_machines_shared_mounts,
    a_run_is_refused_if_its_network_cannot_be_provided,
);

async fn a_run_reaches_no_file_socket_or_process_of_the_node(machine: Machine) {
    let adapter = machine.open(Network::Host, |_| {}).await;
    let (key, socket) = (machine.data.join("api.key"), machine.home.join("agent.sock"));
    std::fs::write(&key, "canary").unwrap();
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).unwrap();
    let _named = UnixListener::bind(&socket).unwrap();
    std::fs::set_permissions(&socket, std::fs::Permissions::from_mode(0o777)).unwrap();
    let _unnamed = UnixListener::bind_addr(&SocketAddr::from_abstract_name("canary").unwrap()).unwrap();
    let script = format!(
        r#"
key, node = {key:?}, {node}
attempt('stat', lambda: os.stat(key))
attempt('chmod', lambda: os.chmod(key, 0o644))
attempt('touch', lambda: os.utime(key))
attempt('chmod up', lambda: os.chmod('../../../api.key', 0o644))
for pid in (1, node):
    attempt('chmod through proc', lambda: os.chmod(f'/proc/{{pid}}/root' + key, 0o644))
attempt('socket', lambda: socket.socket(socket.AF_UNIX).connect({socket:?}))
attempt('abstract', lambda: socket.socket(socket.AF_UNIX).connect('\0canary'))
attempt('signal', lambda: os.kill(node, 0))
for path in ('/', '/usr', '/etc/passwd', '/dev/null'):
    assert os.statvfs(path).f_flag & os.ST_RDONLY, path
assert [name for name in os.listdir('/proc') if name.isdigit()] == [str(os.getpid())]
assert 'CapEff:\t0000000000000000' in open('/proc/self/status').read()
"#,
        node = std::process::id()
    );
    let reached = machine::stdout(&adapter, python(&script)).await;
    // Abstract sockets in the machine's network are closed by Landlock alone, from Linux 6.12.
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version: Vec<u32> = release.split('.').take(2).map(|part| part.parse().unwrap()).collect();
    let scoped = version >= vec![6, 12] && !adapter.notes().join(";").contains("no Landlock");
    assert_eq!(reached, if scoped { "" } else { "abstract\n" });
    let warned = adapter.unenforced("pool").join(";").contains("abstract Unix sockets");
    assert_eq!(warned, !scoped && machine.user == User::Unprivileged);
    assert_eq!(key.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

async fn readable_folders_are_read_only_and_never_show_the_data_folder(machine: Machine) {
    let (models, alias) = (machine.home.join("my models"), machine.home.with_file_name("alias"));
    std::fs::create_dir_all(models.join("disk")).unwrap();
    mount(Some("tmpfs"), &models.join("disk"), Some("tmpfs"), MsFlags::MS_NOEXEC, None::<&str>).unwrap();
    std::os::unix::fs::symlink(&models, &alias).unwrap();
    let readable = vec![machine.home.clone(), alias.clone(), "/no/such/folder".into()];
    let adapter = machine.open(Network::Host, |config| config.read_paths = readable).await;
    std::fs::write(models.join("disk/weights"), "weights").unwrap();
    std::fs::write(machine.data.join("api.key"), "canary").unwrap();
    let script = format!(
        r#"
for folder in ({models:?}, {alias:?}):
    file = folder + '/disk/weights'
    assert open(file).read() == 'weights' and os.listdir(folder) == ['disk']
    attempt('write', lambda: open(file, 'a'))
    attempt('chmod', lambda: os.chmod(file, 0o777))
    attempt('create', lambda: open(folder + '/disk/new', 'w'))
attempt('key', lambda: os.stat({key:?}))
"#,
        key = machine.data.join("api.key")
    );
    assert_eq!(machine::stdout(&adapter, python(&script)).await, "");

    let adapter = machine.open(Network::Host, |config| config.read_paths = vec!["/".into()]).await;
    let script =
        format!("cat '{}/disk/weights'; ! test -e '{}' && echo > /tmp/x", models.display(), machine.data.display());
    assert_eq!(machine::stdout(&adapter, shell(&script)).await, "weights");
}

async fn ordinary_programs_work(machine: Machine) {
    let adapter = machine.open(Network::Host, |_| {}).await;
    let script = r#"
import multiprocessing, pty, subprocess
with multiprocessing.Pool(2) as pool:
    assert pool.map(abs, [-1, -2]) == [1, 2]
leader, follower = pty.openpty()
os.write(follower, b'x')
assert os.read(leader, 1) == b'x'
assert os.listdir('/tmp') == []
for folder in ('/tmp', '/var/tmp', '/dev/shm', os.environ['HOME']):
    open(folder + '/file', 'w').write('x')
server = socket.socket(socket.AF_UNIX)
server.bind('own.sock')
server.listen()
socket.socket(socket.AF_UNIX).connect('own.sock')
subprocess.run('head -c1 /dev/urandom /dev/zero /proc/self/status > /dev/null; echo fine > /dev/stdout', shell=True)
"#;
    assert_eq!(machine::stdout(&adapter, python(script)).await, "fine\n");
    let ended = run(&adapter, shell("kill -TERM $$; sleep 1000")).await;
    assert_eq!(ended.signal, Some(15), "{ended:?}");
    let ended = run(&adapter, request(&["no-such-program"])).await;
    assert_eq!(ended.reason.unwrap().code, ReasonCode::StartFailed);

    // An output is reported only if the node can read it.
    let mut closed = shell("echo x > out; chmod 000 out");
    closed.outputs = vec![RunOutput { path: "out".to_owned(), optional: true }];
    let ended = run(&adapter, closed).await;
    assert_eq!((ended.reason, ended.outputs.len()), (None, usize::from(machine.user == User::Root)));
}

async fn a_run_ends_with_all_its_processes(machine: Machine) {
    let adapter = machine.open(Network::Outbound, |_| {}).await;
    for ending in ["exit", "cancel", "supervisor"] {
        let script = "trap 'exit 3' TERM; (setsid flock lock sh -c 'touch held; exec sleep 1000' &); \
            until test -e go; do sleep 0.01; done";
        let wanted = shell(script);
        let (key, folder) = (wanted.key, adapter.folder(wanted.key));
        adapter.submit(wanted).await.unwrap();
        timing::until!(folder.join("work/held").exists(), "the daemon holds its lock");
        let lock: serde_json::Value = serde_json::from_slice(&std::fs::read(folder.join("lock")).unwrap()).unwrap();
        let supervisor = lock["pid"].as_i64().unwrap().try_into().unwrap();
        assert!(machine::slirp_of(supervisor).is_some());
        match ending {
            "exit" => std::fs::write(folder.join("work/go"), "").unwrap(),
            "cancel" => adapter.cancel(key, 60_000).await.unwrap(),
            _ => kill(Pid::from_raw(supervisor), Signal::SIGKILL).unwrap(),
        }
        let ended = end(&adapter, key).await;
        let expected = match ending {
            "exit" => (Some(0), None),
            "cancel" => (Some(3), Some(ReasonCode::Cancelled)),
            _ => (None, Some(ReasonCode::RunLost)),
        };
        assert_eq!((ended.exit_code, ended.reason.map(|reason| reason.code)), expected);
        let lock = std::fs::File::open(folder.join("work/lock")).unwrap();
        timing::until!(lock.try_lock().is_ok(), "the daemon is gone");
        timing::until!(machine::slirp_of(supervisor).is_none(), "the network's helper is gone");
    }
}

async fn the_outbound_network_returns_if_slirp4netns_dies(machine: Machine) {
    let adapter = machine.open(Network::Outbound, |_| {}).await;
    let wanted = python(&format!(
        "open('started', 'w')\nwhile not os.path.exists('go'): time.sleep(0.01)\n\
        while socket.socket().connect_ex(('{OTHER_MACHINE}', 7000)): time.sleep(0.01)"
    ));
    let (key, folder) = (wanted.key, adapter.folder(wanted.key));
    adapter.submit(wanted).await.unwrap();
    timing::until!(folder.join("work/started").exists(), "the run has started");
    let lock: serde_json::Value = serde_json::from_slice(&std::fs::read(folder.join("lock")).unwrap()).unwrap();
    let supervisor = lock["pid"].as_i64().unwrap().try_into().unwrap();
    let first = machine::slirp_of(supervisor).unwrap();
    kill(Pid::from_raw(first), Signal::SIGKILL).unwrap();
    timing::until!(machine::slirp_of(supervisor).is_some_and(|second| second != first), "it is replaced");
    std::fs::write(folder.join("work/go"), "").unwrap();
    assert_eq!(end(&adapter, key).await.reason, None);
}

async fn no_network_changes_the_machines_shared_mounts(machine: Machine) {
    // As under systemd. The test's mounts were private until now, so nothing propagates out of its namespace.
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SHARED, None::<&str>).unwrap();
    let mounts = || std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    let nested = machine.home.join("dataset");
    std::fs::create_dir(&nested).unwrap();
    mount(Some("tmpfs"), &nested, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
    // Removing a folder on the real machine detaches what is mounted on it here, so only lasting places are compared.
    let lasting = || {
        let places = mounts().lines().map(|line| line.split(' ').nth(4).unwrap().to_owned()).collect::<Vec<_>>();
        Vec::from_iter(places.into_iter().filter(|at| ["/dev", "/sys", "/srv"].iter().any(|top| at.starts_with(top))))
    };
    let before = lasting();
    assert!(before.iter().any(|place| nested == std::path::Path::new(place)), "{before:?}");
    for network in [Network::Host, Network::None, Network::Outbound] {
        let adapter = machine.open(network, |_| {}).await;
        let ended = run(&adapter, shell("true")).await;
        assert_eq!(lasting(), before, "{network:?}");
        assert_eq!(ended.reason, None, "{network:?}");
    }
}

async fn shared_memory_counts_without_cgroups(machine: Machine) {
    // No kernel accepts this cgroup name.
    let adapter = machine.open(Network::Host, |config| config.cgroup_parent = "no\ngroup".to_owned()).await;
    assert!(adapter.unenforced("pool").join(";").contains("CPU limit"), "{:?}", adapter.notes());
    let limited = |script: &str| {
        let mut wanted = python(script);
        wanted.need.memory_bytes = 64 << 20;
        wanted
    };
    let mapped = "m = mmap.mmap(-1, 100 * MIB)\nfor _ in range(100): m.write(bytes(MIB))";
    let memory_file = "fd = os.memfd_create('x')\nfor _ in range(100): os.write(fd, bytes(MIB))";
    let detached = "for _ in range(10):\n at = ctypes.c_void_p(libc.shmat(libc.shmget(0, 10 * MIB, 0o600), None, 0))\n \
        ctypes.memset(at, 1, 10 * MIB)\n libc.shmdt(at)";
    for script in [mapped, memory_file, detached] {
        let ended = run(&adapter, limited(&format!("{script}\ntime.sleep(1000)"))).await;
        assert_eq!(ended.reason.map(|reason| reason.code), Some(ReasonCode::Oom), "{script}");
    }
    // Four processes that share 20 MiB hold it once.
    let shared =
        "m = mmap.mmap(-1, 20 * MIB)\nos.fork(); os.fork()\nfor _ in range(20): m.write(bytes(MIB))\ntime.sleep(1)";
    assert_eq!(machine::stdout(&adapter, limited(shared)).await, "");
}

async fn unlinked_files_count_as_storage(machine: Machine) {
    let adapter = machine.open(Network::Host, |_| {}).await;
    let holding = |files: u32, folder: &str, then: &str, seconds: u32| {
        let mut wanted = python(&format!(
            "for _ in range({files}):\n fd = os.open('{folder}/x', os.O_RDWR | os.O_CREAT)\n os.unlink('{folder}/x')\n \
            os.write(fd, bytes(10 * MIB))\n {then}\ntime.sleep({seconds})"
        ));
        wanted.need.storage_bytes = 16 << 20;
        run(&adapter, wanted)
    };
    let map = "libc.mmap(None, 10 * MIB, mmap.PROT_READ, mmap.MAP_SHARED, fd, ctypes.c_long(0))";
    let (open, in_tmp, mapped, within) = tokio::join!(
        holding(3, ".", "pass", 1000),
        holding(3, "/var/tmp", "pass", 1000),
        holding(3, ".", &format!("{map}; os.close(fd)"), 1000),
        holding(1, ".", &format!("{map}; os.dup(fd); os.fork()"), 3),
    );
    for ended in [open, in_tmp, mapped] {
        assert!(ended.reason.as_ref().is_some_and(|reason| reason.detail.contains("`storage` limit")), "{ended:?}");
    }
    assert_eq!(within.reason, None);
}

async fn each_network_reaches_what_it_should(machine: Machine) {
    let _service = TcpListener::bind("0.0.0.0:7000").unwrap();
    let datagrams = UdpSocket::bind("0.0.0.0:7000").unwrap();
    let _unnamed = UnixListener::bind_addr(&SocketAddr::from_abstract_name("canary").unwrap()).unwrap();
    machine::serve_dns();
    let script = format!(
        r#"
own = socket.create_server(('127.0.0.1', 0))
socket.create_connection(own.getsockname())
attempt('loopback', lambda: socket.create_connection(('127.0.0.1', 7000)))
attempt('own address', lambda: socket.create_connection(('{OWN_ADDRESS}', 7000)))
attempt('other machine', lambda: socket.create_connection(('{OTHER_MACHINE}', 7000)))
attempt('dns', lambda: socket.create_connection((socket.gethostbyname('other.test'), 7000)))
"#
    );
    let closed = format!(
        r#"
attempt('abstract', lambda: socket.socket(socket.AF_UNIX).connect('\0canary'))
for address in ('{OWN_ADDRESS}', '169.254.250.2', '169.254.250.3', '224.0.0.1'):
    attempt(address, lambda: socket.socket(type=socket.SOCK_DGRAM).sendto(b'x', (address, 7000)))
attempt('raw', lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW))
"#
    );
    for (network, more, expected) in [
        (Network::Host, "", "loopback\nown address\nother machine\ndns\n"),
        (Network::None, &closed, ""),
        (Network::Outbound, &closed, "other machine\ndns\n"),
    ] {
        let adapter = machine.open(network, |_| {}).await;
        assert_eq!(machine::stdout(&adapter, python(&(script.clone() + more))).await, expected, "{network:?}");
    }
    datagrams.set_nonblocking(true).unwrap();
    assert!(datagrams.recv(&mut [0]).is_err());

    // An address that the machine gains during a run is closed too. Only root can add one.
    if machine.user == User::Root {
        let adapter = machine.open(Network::Outbound, |_| {}).await;
        let wanted = python(&format!(
            "send = lambda: socket.socket(type=socket.SOCK_DGRAM).sendto(b'x', ('{OTHER_MACHINE}', 7001))\n\
            send()\nopen('sent', 'w')\ntry:\n while send(): time.sleep(0.01)\nexcept PermissionError: pass"
        ));
        let key = wanted.key;
        adapter.submit(wanted).await.unwrap();
        timing::until!(adapter.folder(key).join("work/sent").exists(), "the run has sent");
        machine::ip(&format!("address add {OTHER_MACHINE}/32 dev lo"));
        assert_eq!(end(&adapter, key).await.reason, None);
    }
}

async fn a_run_is_refused_if_its_network_cannot_be_provided(machine: Machine) {
    std::fs::remove_file("/dev/net/tun").unwrap();
    let adapter = machine.open(Network::Outbound, |_| {}).await;
    let notes = adapter.health().await.notes;
    assert!(
        notes.iter().any(|note| note.starts_with("warning: pool pool") && note.contains("/dev/net/tun")),
        "{notes:?}"
    );
    assert!(adapter.unenforced("pool").join(";").contains("/dev/net/tun"));
    let reason = run(&adapter, shell("true")).await.reason.unwrap();
    assert!(reason.code == ReasonCode::AdapterDown && reason.detail.contains("/dev/net/tun"), "{reason:?}");
}

#[test]
fn without_user_namespaces_the_gap_is_reported_and_only_the_host_network_runs() {
    let name = "local_sandbox::without_user_namespaces_the_gap_is_reported_and_only_the_host_network_runs";
    machine::run_as(name, User::Unprivileged, async |machine: Machine| {
        // A process in a chroot may not create user namespaces.
        let root = machine.home.join("root");
        std::fs::create_dir(&root).unwrap();
        mount(Some("/"), &root, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>).unwrap();
        nix::unistd::chroot(&root).unwrap();
        let adapter = machine.open(Network::Host, |_| {}).await;
        assert!(adapter.unenforced("pool")[0].contains("cannot create a user namespace"), "{:?}", adapter.notes());
        assert_eq!(machine::stdout(&adapter, shell("echo fine")).await, "fine\n");
        let adapter = machine.open(Network::None, |_| {}).await;
        assert!(adapter.notes().join(";").contains("refuses runs"), "{:?}", adapter.notes());
        assert_eq!(run(&adapter, shell("true")).await.reason.unwrap().code, ReasonCode::AdapterDown);
    });
}
