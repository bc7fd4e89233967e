//! One node migrates its data folder of the last release, although it is killed meanwhile.

mod upgrade;

use super::{Release, archive};
use consensus_store::Format;
use e2e::ports::Port;
use e2e::ring::{WAIT_TIMEOUT, binary, causeway, kill_runs_below};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// Beijing's data folder, without the other members.
struct ReleasedNode {
    folder: tempfile::TempDir,
    process: Option<Child>,
    gateway: Port,
    /// Where it dials the other members. Nothing listens there.
    peers: [Port; 2],
}

impl ReleasedNode {
    fn unpack() -> Self {
        let folder = tempfile::tempdir().unwrap();
        // Runs have user ids of their own and must reach their folders.
        std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755)).unwrap();

        archive::unpack(&Release::last().file("data.tar.xz"), folder.path());
        // With a standby, it would wait for that node or for the registry's quorum before it starts.
        std::fs::remove_dir_all(folder.path().join("ring/beijing/standby")).unwrap();

        let port = || Port::take().unwrap();
        Self { folder, process: None, gateway: port(), peers: [port(), port()] }
    }

    fn data_dir(&self) -> PathBuf {
        self.folder.path().join("ring/beijing")
    }

    fn format(&self) -> Option<Format> {
        Format::of(&self.data_dir().join("records")).unwrap()
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("beijing.log")).unwrap()
    }

    fn start(&mut self, program: &Path) {
        let address = |port: u16| format!("\"/ip4/127.0.0.1/udp/{port}/quic-v1\"");
        let [dalian, jinhua] = self.peers.each_ref().map(|port| address(port.number));
        let settings = [
            "http.listen=127.0.0.1:0".to_owned(),
            format!("mesh.listen=[{}]", address(0)),
            format!("mesh.dial_map={{ dalian = {dalian}, jinhua = {jinhua} }}"),
            format!("adapters.desk.listen=127.0.0.1:{}", self.gateway.number),
            format!("adapters.desk.advertise=http://127.0.0.1:{}", self.gateway.number),
        ];

        let folder = self.folder.path();
        let mut node = Command::new(program);
        node.args(["node", "--config", "conf/beijing.toml"])
            .args(settings.iter().flat_map(|setting| ["--set", setting.as_str()]))
            .env("CAUSEWAY_NODES_DIR", folder.join("nodes"))
            .stderr(std::fs::File::create(folder.join("beijing.log")).unwrap())
            .current_dir(folder);
        self.process = Some(node.spawn().unwrap());
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    fn wait_for_log(&self, text: &str) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !self.log().contains(text) {
            assert!(Instant::now() < deadline, "timed out waiting for `{text}`\n{}", self.log());
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn assert_serves_its_tasks(&mut self) {
        self.start(&binary("causeway").unwrap());
        self.wait_for_log("the node is up");

        let expected = Release::last().expected();
        let stored = expected["stored"].as_object().unwrap();
        let tasks = stored.iter().filter(|(key, task)| key.starts_with("task ") && task["ended_at"].is_string());
        let tasks: Vec<&Value> = tasks.map(|(_, task)| task).collect();
        assert!(!tasks.is_empty());

        for released in tasks {
            let id = released["id"].as_str().unwrap();
            let output = causeway(&self.data_dir(), &["task", "status", id, "-o", "json"]).unwrap();
            let task: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
            for field in ["name", "project", "state", "exit_code", "ended_at"] {
                assert_eq!(task[field], released[field], "{field} of {id}");
            }
        }

        assert!(!self.log().contains("damaged row"), "{}", self.log());
        self.kill();
        assert_eq!(self.format(), Some(Format::CURRENT));
        assert!(!self.data_dir().join("records.migration").exists());
    }
}

impl Drop for ReleasedNode {
    fn drop(&mut self) {
        self.kill();
        kill_runs_below(self.folder.path());
    }
}

#[test]
fn a_node_that_is_killed_while_it_migrates_serves_its_tasks_afterwards() {
    for seed in 0..3 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut node = ReleasedNode::unpack();

        // The kills come later and later, so they reach every stage on a machine of any speed.
        let mut delay = Duration::from_micros(rng.random_range(1_000..4_000));
        while node.format() != Some(Format::CURRENT) {
            assert!(delay < WAIT_TIMEOUT, "the migration does not finish\n{}", node.log());
            node.start(&binary("causeway").unwrap());
            node.wait_for_log("migrating the records");
            std::thread::sleep(delay);
            node.kill();

            println!("seed {seed}: a kill after {delay:?} left {:?}", node.format());
            delay = delay.mul_f64(rng.random_range(1.5..2.5));
        }

        node.assert_serves_its_tasks();
    }
}
