//! Three nodes on the data folders of a release, with their clocks set back to the time of its recording.

use super::{Release, archive};
use e2e::ports::Port;
use e2e::ring::{WAIT_TIMEOUT, kill_runs_below};
use jiff::Timestamp;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};
use std::time::{Duration, Instant};

pub(super) const REGIONS: [&str; 3] = ["beijing", "dalian", "jinhua"];
/// The name of the data folder of Beijing's standby.
pub(super) const STANDBY: &str = "standby";
/// A backup of Beijing.
pub(super) const BACKUP: &str = "conf/beijing-backup.tar";
/// The standby's index in the lists of ports, after the regions.
const STANDBY_AT: usize = 3;
/// The gateway's port in the archives.
const RECORDED_PORT: &str = ":25485";

/// Compiles a library into `folder` that sets the wall clock of a process to `time`.
fn shifted_clock(folder: &Path, time: Timestamp) -> PathBuf {
    let offset_s = time.as_second() - Timestamp::now().as_second();
    let (source, library) = (folder.join("shifted_clock.c"), folder.join("shifted_clock.so"));
    std::fs::write(&source, include_str!("shifted_clock.c")).unwrap();
    let mut cc = Command::new("cc");
    cc.args(["-Wall", "-Werror", "-shared", "-fPIC", &format!("-DOFFSET_S={offset_s}"), "-o"])
        .arg(&library)
        .arg(source);
    assert!(cc.status().unwrap().success());
    library
}

pub(super) struct ReleasedRing {
    program: PathBuf,
    folder: tempfile::TempDir,
    /// The library that shifts the clock of the nodes and the CLI.
    clock: PathBuf,
    nodes: Vec<Child>,
    http: [Port; 4],
    mesh: [Port; 4],
    standby_link: [Port; 4],
    gateway: Port,
    standby_gateway: Port,
}

impl ReleasedRing {
    pub fn start(program: &Path, archive: &Path, time: Timestamp) -> Self {
        let mut ring = Self::unpack(program, archive, time);
        ring.start_nodes();
        ring
    }

    /// Prepares the folders, and starts no node.
    pub fn unpack(program: &Path, archive: &Path, time: Timestamp) -> Self {
        let folder = tempfile::tempdir().unwrap();
        // Runs have user ids of their own and must reach their folders.
        std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        archive::unpack(archive, folder.path());

        let gateway = Port::take().unwrap();
        let config = folder.path().join("conf/beijing.toml");
        let moved = std::fs::read_to_string(&config).unwrap().replace(RECORDED_PORT, &format!(":{}", gateway.number));
        std::fs::write(config, moved).unwrap();

        let ports = || std::array::from_fn(|_| Port::take().unwrap());
        Self {
            program: program.to_owned(),
            clock: shifted_clock(folder.path(), time),
            folder,
            nodes: Vec::new(),
            http: ports(),
            mesh: ports(),
            standby_link: ports(),
            gateway,
            standby_gateway: Port::take().unwrap(),
        }
    }

    /// Starts one node in each region, and waits until they are ready.
    pub fn start_nodes(&mut self) {
        for (at, region) in REGIONS.iter().enumerate() {
            self.start_node(region, &self.node_options(at));
        }
        self.wait_until("all nodes are ready", || (0..3).all(|at| self.fetch(at, "/readyz").is_some()));
    }

    /// Kills Beijing's node, and starts it with its present configuration.
    pub fn restart_beijing(&mut self) {
        self.nodes[0].kill().unwrap();
        self.nodes[0].wait().unwrap();
        self.start_node(REGIONS[0], &self.node_options(0));
        self.nodes.swap_remove(0).wait().unwrap();
        self.wait_until("the node is ready", || self.fetch(0, "/readyz").is_some());
    }

    /// Gives Beijing a new standby, in place of any that the archive had.
    pub fn start_standby(&mut self) {
        let data_dir = self.path().join("ring").join(STANDBY);
        if data_dir.exists() {
            std::fs::remove_dir_all(data_dir).unwrap();
            // This fails until the registry has recorded the loss.
            let remove = ["--data-dir", "ring/beijing", "standby", "remove", "--yes"];
            self.wait_until("the earlier standby is removed", || self.run(&remove).status.success());
        }

        let token = self.text("beijing", &["standby", "invite", "-q"]);
        let options = self.node_options(STANDBY_AT);
        let join = ["standby", "join", token.trim()].into_iter().chain(options.iter().map(String::as_str));
        self.output(&join.collect::<Vec<_>>());
        self.start_node(STANDBY, &options);
    }

    /// The configuration file of the node with index `at`, and this ring's addresses.
    fn node_options(&self, at: usize) -> Vec<String> {
        let region = if at == STANDBY_AT { REGIONS[0] } else { REGIONS[at] };
        let address = |at: usize| format!("/ip4/127.0.0.1/udp/{}/quic-v1", self.mesh[at].number);
        let peers = REGIONS.iter().enumerate().filter(|(_, name)| **name != region);
        let peers: Vec<String> = peers.map(|(other, name)| format!("{name} = \"{}\"", address(other))).collect();

        let mut options = vec![
            format!("--config=conf/{region}.toml"),
            format!("--set=http.listen=127.0.0.1:{}", self.http[at].number),
            format!("--set=mesh.listen=[\"{}\"]", address(at)),
            format!("--set=mesh.dial_map={{ {} }}", peers.join(", ")),
            format!("--set=standby.listen=127.0.0.1:{}", self.standby_link[at].number),
        ];
        if at == STANDBY_AT {
            options.push(format!("--set=data.dir=ring/{STANDBY}"));
            options.push(format!("--set=adapters.desk.listen=127.0.0.1:{}", self.standby_gateway.number));
        }
        options
    }

    fn start_node(&mut self, name: &str, options: &[String]) {
        let mut node = Command::new(&self.program);
        node.arg("node")
            .args(options)
            .env("LD_PRELOAD", &self.clock)
            .env("CAUSEWAY_NODES_DIR", self.path().join("nodes"))
            .stderr(std::fs::File::create(self.path().join(format!("{name}.log"))).unwrap())
            .current_dir(self.path());
        self.nodes.push(node.spawn().unwrap());
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    pub fn wait_until(&self, what: &str, condition: impl Fn() -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !condition() {
            let log = || std::fs::read_to_string(self.folder.path().join("beijing.log")).unwrap();
            assert!(Instant::now() < deadline, "timed out waiting until {what}\n{}", log());
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// The body of a successful GET.
    pub fn fetch(&self, at: usize, path: &str) -> Option<String> {
        self.fetch_as(&format!("ring/{}/api.key", REGIONS[at]), at, path)
    }

    pub fn fetch_as(&self, key_file: &str, at: usize, path: &str) -> Option<String> {
        let key = std::fs::read_to_string(self.folder.path().join(key_file)).unwrap();
        adapter_dial::tls::install_provider();
        let request = async {
            let client = reqwest::Client::builder().no_proxy().build().unwrap();
            let response = client
                .get(format!("http://127.0.0.1:{}{path}", self.http[at].number))
                .bearer_auth(key.trim())
                .send()
                .await;
            response.ok()?.error_for_status().ok()?.text().await.ok()
        };
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(request)
    }

    /// Runs the nodes' own program in the ring's folder, without the developer's contexts.
    pub fn run(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(&self.program);
        command.args(arguments).env("LD_PRELOAD", &self.clock).current_dir(self.path());
        command.env("XDG_CONFIG_HOME", self.path().join("user")).env("XDG_STATE_HOME", self.path().join("user"));
        for name in ["CAUSEWAY_ADDR", "CAUSEWAY_TOKEN", "CAUSEWAY_CONTEXT"] {
            command.env_remove(name);
        }
        command.output().unwrap()
    }

    pub fn text(&self, region: &str, arguments: &[&str]) -> String {
        self.output(&[&["--data-dir", &format!("ring/{region}")], arguments].concat())
    }

    /// What a command prints, which must succeed.
    pub fn output(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn json(&self, region: &str, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.text(region, &[arguments, &["-o", "json"]].concat())).unwrap()
    }

    /// Ends all nodes and runs as a power failure would, and archives the configuration and the data folders.
    pub fn archive(mut self, previous: &Release, file: &Path) {
        // No node may see another one end: the standby would take over, or be marked as out of sync.
        for node in &self.nodes {
            kill(Pid::from_raw(node.id().try_into().unwrap()), Signal::SIGSTOP).unwrap();
        }
        kill_runs_below(self.path());
        for mut node in self.nodes.drain(..) {
            node.wait().unwrap();
        }

        let config = self.path().join("conf/beijing.toml");
        let moved = std::fs::read_to_string(&config).unwrap();
        std::fs::write(config, moved.replace(&format!(":{}", self.gateway.number), RECORDED_PORT)).unwrap();

        archive::pack(self.path(), previous, file);
    }
}

impl Drop for ReleasedRing {
    fn drop(&mut self) {
        kill_runs_below(self.folder.path());
        for node in &mut self.nodes {
            let _ = node.wait();
        }
    }
}
