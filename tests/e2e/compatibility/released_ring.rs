//! Three nodes on the data folders of a release, with their clocks set back to the time of its recording.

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
    nodes: Vec<Child>,
    http: [Port; 3],
    mesh: [Port; 3],
    gateway: Port,
}

impl ReleasedRing {
    pub fn start(program: &Path, archive: &Path, time: Timestamp) -> Self {
        let ports = || REGIONS.map(|_| Port::take().unwrap());
        let mut ring = Self {
            program: program.to_owned(),
            folder: tempfile::tempdir().unwrap(),
            nodes: Vec::new(),
            http: ports(),
            mesh: ports(),
            gateway: Port::take().unwrap(),
        };
        let folder = ring.folder.path();
        // Runs have user ids of their own and must reach their folders.
        std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o755)).unwrap();
        let mut tar = Command::new("tar");
        // On the machine that recorded the archive, the stored time would show that the clock was set back.
        tar.arg("--exclude=clock.json");
        assert!(tar.arg("-xJf").arg(archive).arg("--no-same-owner").current_dir(folder).status().unwrap().success());

        let config = folder.join("conf/beijing.toml");
        let moved =
            std::fs::read_to_string(&config).unwrap().replace(RECORDED_PORT, &format!(":{}", ring.gateway.number));
        std::fs::write(config, moved).unwrap();
        let address = |at: usize| format!("/ip4/127.0.0.1/udp/{}/quic-v1", ring.mesh[at].number);
        let clock = shifted_clock(folder, time);
        for (at, region) in REGIONS.iter().enumerate() {
            let peers = REGIONS.iter().enumerate().filter(|(other, _)| *other != at);
            let peers: Vec<String> = peers.map(|(other, name)| format!("{name} = \"{}\"", address(other))).collect();
            let mut node = Command::new(program);
            node.env("LD_PRELOAD", &clock)
                .args(["node", "--config", &format!("conf/{region}.toml")])
                .args(["--set", &format!("http.listen=127.0.0.1:{}", ring.http[at].number)])
                .args(["--set", &format!("mesh.listen=[\"{}\"]", address(at))])
                .args(["--set", &format!("mesh.dial_map={{ {} }}", peers.join(", "))])
                .env("CAUSEWAY_NODES_DIR", folder.join("nodes"))
                .stderr(std::fs::File::create(folder.join(format!("{region}.log"))).unwrap())
                .current_dir(folder);
            ring.nodes.push(node.spawn().unwrap());
        }
        ring.wait_until("all nodes are ready", || (0..3).all(|at| ring.fetch(at, "/readyz").is_some()));
        ring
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
        let _ = rustls::crypto::ring::default_provider().install_default();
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
        command.args(arguments).current_dir(self.path());
        command.env("XDG_CONFIG_HOME", self.path().join("user")).env("XDG_STATE_HOME", self.path().join("user"));
        for name in ["CAUSEWAY_ADDR", "CAUSEWAY_TOKEN", "CAUSEWAY_CONTEXT"] {
            command.env_remove(name);
        }
        command.output().unwrap()
    }

    pub fn text(&self, region: &str, arguments: &[&str]) -> String {
        let output = self.run(&[&["--data-dir", &format!("ring/{region}")], arguments].concat());
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn json(&self, region: &str, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.text(region, &[arguments, &["-o", "json"]].concat())).unwrap()
    }

    /// Stops the nodes, and archives their configuration and what lasts of their data folders.
    pub fn archive(mut self, file: &Path) {
        for node in &mut self.nodes {
            kill(Pid::from_raw(node.id().try_into().unwrap()), Signal::SIGTERM).unwrap();
            assert!(node.wait().unwrap().success());
        }
        kill_runs_below(self.path());

        let config = self.path().join("conf/beijing.toml");
        let moved = std::fs::read_to_string(&config).unwrap();
        std::fs::write(config, moved.replace(&format!(":{}", self.gateway.number), RECORDED_PORT)).unwrap();

        let mut tar = Command::new("tar");
        tar.args(["--sparse", "-cJf"]).arg(file).current_dir(self.path());
        tar.args(["ballast", "LOG", "LOG.old.*", "node.json", "lock"].map(|name| format!("--exclude={name}")));
        for region in REGIONS {
            let runs = std::fs::read_dir(self.path().join(format!("ring/{region}/runs"))).unwrap();
            let names = runs.map(|entry| entry.unwrap().file_name()).filter(|name| name != "volumes");
            tar.args(names.map(|name| format!("--exclude=ring/{region}/runs/{}", name.display())));
        }
        assert!(tar.args(["conf", "ring"]).status().unwrap().success());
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
