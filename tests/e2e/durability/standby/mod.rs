//! A region with a standby node: takeover, the loss of the standby, planned switches, promotion by hand, and joining.

mod joining;
mod takeover;
mod witness;

use e2e::ports::Port;
use e2e::ring::{Ring, RingOptions, binary, causeway, items};
use e2e::standby::Api;
use node_lab::process::NodeProcess;
use serde_json::{Value, json};

/// A federation whose first region has a second node. That node is the last of the ring.
struct Pair {
    ring: Ring,
    second: usize,
    /// For each node: the link, the listener for workers and the API. Then the second node's mesh.
    ports: Vec<Port>,
}

fn listeners(ports: &[Port]) -> String {
    let (link, workers) = (ports[0].number, ports[1].number);
    format!("[adapters.remote]\nlisten = '127.0.0.1:{workers}'\n[standby]\nlisten = '127.0.0.1:{link}'\n")
}

impl Pair {
    /// The second node has a configuration, and has not joined. `first` is more of the region's `[standby]` section.
    async fn prepare(mut options: RingOptions, first: &str) -> Self {
        let ports: Vec<Port> = (0..7).map(|_| Port::take().unwrap()).collect();
        options.each = vec![listeners(&ports) + first];
        let mut ring = Ring::start(options).await.unwrap();
        let (dir, text) = (ring.folder().join("second"), std::fs::read_to_string(&ring.nodes[0].config).unwrap());
        let with_api = |port: &Port| text.replace("\"127.0.0.1:0\"", &format!("'127.0.0.1:{}'", port.number));
        let mesh = text.lines().find(|line| line.contains("quic-v1")).unwrap();
        let config = with_api(&ports[5])
            .replace(mesh, &format!("listen = ['/ip4/127.0.0.1/udp/{}/quic-v1']", ports[6].number))
            .replace(&listeners(&ports), &listeners(&ports[3..]))
            .replace(&ring.nodes[0].data_dir.display().to_string(), &dir.display().to_string());
        std::fs::write(dir.with_extension("toml"), config).unwrap();
        std::fs::write(&ring.nodes[0].config, with_api(&ports[2])).unwrap();
        ring.nodes.push(NodeProcess::new(&binary("causeway").unwrap(), "second", &dir, &dir.with_extension("toml")));
        Self { second: ring.nodes.len() - 1, ring, ports }
    }

    async fn start(options: RingOptions) -> Self {
        let mut pair = Self::prepare(options, "").await;
        pair.join(0, pair.second).await;
        pair
    }

    /// Makes node `new` the standby of node `active`, and waits until it is in sync.
    async fn join(&mut self, active: usize, new: usize) {
        let token = self.cli(active, 0, "standby invite -q");
        self.cli(new, 0, &format!("standby join {} --config {}", token.trim(), self.config(new)));
        self.ring.nodes[new].start().unwrap();
        self.in_sync(active).await;
    }

    fn config(&self, at: usize) -> String {
        self.ring.nodes[at].config.display().to_string()
    }

    fn api(&self, at: usize) -> Api {
        Api::new(&self.ring.nodes[at], None).unwrap()
    }

    /// Runs a command, checks its exit code, and returns its output, or after a failure its messages.
    #[track_caller]
    fn cli(&self, at: usize, code: i32, line: &str) -> String {
        let done = causeway(&self.ring.nodes[at].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
        assert_eq!(done.status.code(), Some(code), "{line}: {done:?}\n{}", self.ring.nodes[at].last_words());
        String::from_utf8(if code == 0 { done.stdout } else { done.stderr }).unwrap()
    }

    /// Waits until a document of node `at` satisfies `holds`, and returns it. Unlike [`Ring::wait_for`], it never
    /// follows the region to its other node.
    async fn shows(&self, at: usize, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let api = self.api(at);
        let what = format!("{path} at {}", self.ring.nodes[at].region);
        let read = async || api.get(path).await;
        self.ring.wait_for_value(&what, read, |read| read.as_ref().is_ok_and(&holds)).await.unwrap()
    }

    /// Waits until both nodes report that the standby of `active` is in sync, and automatic if the federation allows it.
    async fn in_sync(&self, active: usize) -> u64 {
        let is_automatic = self.second >= 3;
        let is = |role: &'static str| {
            move |node: &Value| node["role"] == role && node["state"] == "in_sync" && node["automatic"] == is_automatic
        };
        self.shows(self.second - active, "/v1/standby", is("standby")).await;
        self.shows(active, "/readyz", |node| node["ready"] == true).await;
        self.shows(active, "/v1/standby", is("active")).await["generation"].as_u64().unwrap()
    }

    async fn add_user(&self, at: usize, name: &str) {
        self.api(at).post("/v1/users", &json!({ "name": name, "password": "a long password" })).await.unwrap();
    }

    async fn has_user(&self, at: usize, name: &str) -> bool {
        items(&self.api(at).get("/v1/users").await.unwrap()).iter().any(|user| user["name"] == name)
    }
}

fn regions(nodes: usize) -> RingOptions {
    RingOptions { nodes, backend: "fake", ..RingOptions::default() }
}
