//! A private machine for one test: the test program runs again in new mount and network namespaces, where it can bind
//! any port and change its user. Its only neighbour is a second network namespace.

use crate::common::{self, request};
use adapter_builtin::local::{LocalAdapter, LocalConfig, Network, SandboxOptions};
use adapter_contract::contract::{Adapter as _, LogStream, RunKey, RunRequest};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use nix::unistd::{Gid, Uid, geteuid};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

pub const OWN_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
/// It listens on TCP port 7000, also at 10.9.0.2 to 10.9.0.5. This machine is 10.9.0.1 there.
pub const OTHER_MACHINE: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 2);
/// Set to a temporary folder when the test program runs inside the namespaces.
const INSIDE: &str = "CAUSEWAY_TEST_MACHINE";
/// Where that folder is mounted. It is not under `/tmp`, which every run replaces.
const BASE: &str = "/srv";
const UNPRIVILEGED: u32 = 64_123;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum User {
    Root,
    Unprivileged,
}

pub struct Machine {
    pub user: User,
    /// A folder of the node's user.
    pub home: PathBuf,
    /// The node's data folder, in `home`.
    pub data: PathBuf,
    supervisor: PathBuf,
    other_network: std::fs::File,
    _other_machine: TcpListener,
}

/// Runs `scenario` as the test `as_root` or `without_root` of `module`.
pub fn on_machine(module: &str, user: User, scenario: impl AsyncFnOnce(Machine)) {
    let test = if user == User::Root { "as_root" } else { "without_root" };
    run_as(&format!("{}::{test}", module.split_once("::").unwrap().1), user, scenario);
}

/// Runs `scenario` as the test with the full name `test`. It starts as root; [`Machine::open`] changes to `user`.
pub fn run_as(test: &str, user: User, scenario: impl AsyncFnOnce(Machine)) {
    if let Some(folder) = std::env::var_os(INSIDE) {
        let machine = Machine::build(Path::new(&folder), user);
        return tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(scenario(machine));
    }
    assert!(geteuid().is_root(), "only root can build the test's machine");
    let folder = tempfile::tempdir().unwrap();
    let mut again = Command::new("unshare");
    again.args(["--mount", "--net"]).arg(std::env::current_exe().unwrap()).args(["--exact", test, "--nocapture"]);
    // A file, because a run that a failed test leaves behind would keep a pipe open.
    let log = tempfile::NamedTempFile::new().unwrap();
    again.stdout(log.as_file().try_clone().unwrap()).stderr(log.as_file().try_clone().unwrap());
    let status = again.env(INSIDE, folder.path()).status().unwrap();
    let log = std::fs::read_to_string(log.path()).unwrap();
    assert!(status.success() && log.contains("1 passed"), "{log}");
}

fn bind(source: impl AsRef<Path>, target: impl AsRef<Path>) {
    mount(Some(source.as_ref()), target.as_ref(), None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
}

pub fn ip(arguments: &str) {
    assert!(Command::new("ip").args(arguments.split(' ')).status().unwrap().success(), "ip {arguments}");
}

impl Machine {
    fn build(folder: &Path, user: User) -> Self {
        nix::sys::stat::umask(Mode::from_bits_truncate(0o022));
        bind(folder, BASE);
        let (home, data) = (Path::new(BASE).join("home"), Path::new(BASE).join("home/data"));
        std::fs::create_dir_all(&data).unwrap();
        std::fs::set_permissions(BASE, std::fs::Permissions::from_mode(0o755)).unwrap();
        if user == User::Unprivileged {
            for path in [&home, &data] {
                std::os::unix::fs::chown(path, Some(UNPRIVILEGED), Some(UNPRIVILEGED)).unwrap();
            }
        }
        // The build folder may be closed to other users.
        let supervisor = Path::new(BASE).join("supervisor");
        std::fs::write(&supervisor, "").unwrap();
        bind(env!("CARGO_BIN_EXE_causeway-run-supervisor"), &supervisor);
        let resolv_conf = Path::new(BASE).join("resolv.conf");
        std::fs::write(&resolv_conf, "nameserver 127.0.0.1\n").unwrap();
        bind(resolv_conf, "/etc/resolv.conf");
        // Distributions let every user open this device.
        mount(Some("tmpfs"), "/dev/net", Some("tmpfs"), MsFlags::empty(), Some("mode=755")).unwrap();
        mknod("/dev/net/tun", SFlag::S_IFCHR, Mode::empty(), makedev(10, 200)).unwrap();
        std::fs::set_permissions("/dev/net/tun", std::fs::Permissions::from_mode(0o666)).unwrap();

        let other = std::thread::spawn(|| {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            ip(&format!("link add other type veth peer name own netns {}", std::process::id()));
            ip(&format!("address add {OTHER_MACHINE}/24 dev other"));
            (2..=5).for_each(|host| ip(&format!("address add 10.9.0.{host}/24 dev other")));
            ip("link set other up");
            (std::fs::File::open("/proc/thread-self/ns/net").unwrap(), TcpListener::bind("0.0.0.0:7000").unwrap())
        });
        let (other_network, _other_machine) = other.join().unwrap();
        ip(&format!("address add {OWN_ADDRESS}/24 dev own"));
        ip("address add 10.9.0.1/24 dev own");
        ip("link set own up");
        ip("link set lo up");
        Self { user, home, data, supervisor, other_network, _other_machine }
    }

    /// Whether the other machine, at 10.9.0.`host`, can connect to `server` on this one.
    pub async fn accepts(&self, host: u8, server: std::net::SocketAddrV4) -> bool {
        let open = || {
            nix::sched::setns(&self.other_network, nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            tokio::net::TcpSocket::new_v4().unwrap()
        };
        let socket = std::thread::scope(|scope| scope.spawn(open).join().unwrap());

        socket.bind(([10, 9, 0, host], 0).into()).unwrap();
        socket.connect(server.into()).await.is_ok()
    }

    /// Becomes the node's user, and opens a backend with a new runs folder and this network for its pool.
    pub async fn open(&self, network: Network, adjust: impl FnOnce(&mut LocalConfig)) -> LocalAdapter {
        self.open_with(network, SandboxOptions::default(), adjust).await
    }

    /// Like [`Self::open`], with a tighter sandbox.
    pub async fn open_with(
        &self,
        network: Network,
        sandbox: SandboxOptions,
        adjust: impl FnOnce(&mut LocalConfig),
    ) -> LocalAdapter {
        if self.user == User::Unprivileged && geteuid().is_root() {
            nix::unistd::setgroups(&[]).unwrap();
            nix::unistd::setgid(Gid::from_raw(UNPRIVILEGED)).unwrap();
            nix::unistd::setuid(Uid::from_raw(UNPRIVILEGED)).unwrap();
            nix::sys::prctl::set_dumpable(true).unwrap();
        }
        let mut config = common::config(&tempfile::tempdir_in(&self.data).unwrap().keep());
        config.supervisor_exe.clone_from(&self.supervisor);
        // A claimed range would look stale to other nodes, which cannot see this folder.
        config.uids =
            Some(adapter_builtin::local::UidRange { first: 1_000_000_000 + std::process::id() * 16, count: 16 });
        adjust(&mut config);
        config.networks.insert("pool".to_owned(), network);
        config.sandbox = sandbox;
        config.hidden_paths.push(self.data.clone());
        LocalAdapter::new(config).await.unwrap()
    }
}

/// Answers every DNS query on loopback with the other machine's address.
pub fn serve_dns() {
    let socket = UdpSocket::bind("127.0.0.1:53").unwrap();
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut query) {
            let header = [0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
            let record = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4];
            let reply = [&query[..2], &header, &query[12..length], &record, &OTHER_MACHINE.octets()].concat();
            socket.send_to(&reply, client).unwrap();
        }
    });
}

/// The slirp4netns process that serves the run of this supervisor, if it is alive.
pub fn slirp_of(supervisor: i32) -> Option<i32> {
    let mut processes = procfs::process::all_processes().unwrap().flatten().filter_map(|process| process.stat().ok());
    processes
        .find(|stat| stat.comm == "slirp4netns" && stat.session == supervisor && stat.state != 'Z')
        .map(|stat| stat.pid)
}

pub fn shell(script: &str) -> RunRequest {
    request(&["sh", "-c", script])
}

/// A Python script in which `attempt(name, action)` prints the name if the action succeeds.
pub fn python(script: &str) -> RunRequest {
    let prelude = "import ctypes, mmap, os, socket, time
MIB, libc = 1 << 20, ctypes.CDLL(None)
libc.shmat.restype = ctypes.c_void_p
def attempt(name, action):
    try: action()
    except OSError: return
    print(name)
";
    request(&["python3", "-c", &format!("{prelude}{script}")])
}

/// Runs a request that must succeed, and returns its standard output.
pub async fn stdout(adapter: &LocalAdapter, request: RunRequest) -> String {
    let key = request.key;
    let ended = common::run(adapter, request).await;
    assert_eq!(ended.reason, None, "{}", log(adapter, key, LogStream::Stderr).await);
    log(adapter, key, LogStream::Stdout).await
}

pub async fn log(adapter: &LocalAdapter, key: RunKey, stream: LogStream) -> String {
    String::from_utf8(adapter.logs(key, stream, 0, 1 << 16).await.unwrap().bytes).unwrap()
}
