//! A simulated platform for rented machines, behind the REST adapter.
//!
//! It lives in the test's process, so its machines outlast a kill or a restore of the node, unlike those of the `fake`
//! backend. A machine is only a record, and every change takes effect at once. `rules.toml` describes the API.

use adapter_contract::sync::lock;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The name of its pool, and of the pool's adapter.
pub const POOL: &str = "vms";
const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/hypervisor/rules.toml");
/// What the REST adapter puts before a machine's id.
const TAG_PREFIX: &str = "causeway-";

/// A machine, as the platform has it.
#[derive(Debug, Clone)]
pub struct VirtualMachine {
    /// Whether it is switched on.
    pub is_running: bool,
    /// `cpu_milli`, `memory_bytes`, `storage_bytes` and `chip_milli`.
    pub size: Value,
    /// The platform's name for its image.
    pub image: Option<String>,
    /// What cloud-init would get.
    pub user_data: String,
    addresses: Vec<String>,
}

#[derive(Default)]
struct State {
    /// By their ids in Causeway.
    machines: BTreeMap<String, VirtualMachine>,
    /// The addresses of new machines.
    addresses: Vec<String>,
    refuses_deletions: bool,
}

/// The running platform. Dropping it closes its port.
pub struct Hypervisor {
    port: u16,
    state: Arc<Mutex<State>>,
    _stop: DropGuard,
}

impl Hypervisor {
    /// Serves on a loopback listener, in the current runtime.
    pub fn start(listener: std::net::TcpListener) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let port = listener.local_addr()?.port();
        let listener = TcpListener::from_std(listener)?;

        let state = Arc::default();
        let stop = CancellationToken::new();
        tokio::spawn(stop.clone().run_until_cancelled_owned(serve(listener, Arc::clone(&state))));
        Ok(Self { port, state, _stop: stop.drop_guard() })
    }

    /// The `config` of its REST plugin, as an inline TOML table.
    pub fn plugin_config(&self, files_dir: &Path) -> String {
        let url = format!("http://127.0.0.1:{}", self.port);
        format!("{{ rules = '{RULES}', files_dir = '{}', url = '{url}', insecure = true }}", files_dir.display())
    }

    /// The configuration of its pool, which has eight servers of this size. An hour costs 0.1 CNY for a core, and 0.001
    /// for a GiB.
    pub fn pool_config(cores: u64, memory_bytes: u64) -> String {
        let size = format!("cpu_milli = {}, memory_bytes = {memory_bytes}", cores * 1000);
        format!(
            "[[pools]]\nname = '{POOL}'\nbackend = '{POOL}'\nclass = 'GC'\nfirmness = 'held'\n\
             price = {{ currency = 'CNY', cpu_core_hour_micro = 100000, memory_gib_hour_micro = 1000, chip_hour_micro = 0 }}\n\
             [[pools.classes]]\nname = 'host'\ncpu_model = 'INX8480P'\nservers = 8\n\
             per_server = {{ {size}, storage_bytes = 107374182400, chip_milli = 0 }}\n"
        )
    }

    /// Its machines, by their ids in Causeway.
    pub fn machines(&self) -> BTreeMap<String, VirtualMachine> {
        lock(&self.state).machines.clone()
    }

    /// Gives this address to the machines that are created from now on. By default they have none.
    pub fn set_address(&self, address: &str) {
        lock(&self.state).addresses = vec![address.to_owned()];
    }

    /// Answers every deletion with 403, as while a role is being changed.
    pub fn refuse_deletions(&self, refuses: bool) {
        lock(&self.state).refuses_deletions = refuses;
    }

    /// Deletes a machine as the platform's administrator would, unknown to the node.
    pub fn destroy(&self, id: &str) {
        lock(&self.state).machines.remove(id);
    }
}

async fn serve(listener: TcpListener, state: Arc<Mutex<State>>) {
    while let Ok((stream, _)) = listener.accept().await {
        // A plugin that is killed leaves its request unfinished, so errors are expected.
        tokio::spawn(serve_request(stream, Arc::clone(&state)));
    }
}

async fn serve_request(stream: TcpStream, state: Arc<Mutex<State>>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut request_line = String::new();
    stream.read_line(&mut request_line).await?;

    let mut length = 0;
    loop {
        let mut header = String::new();
        stream.read_line(&mut header).await?;
        let Some((name, value)) = header.split_once(':') else { break };
        if name.eq_ignore_ascii_case("content-length") {
            length = value.trim().parse().map_err(io::Error::other)?;
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;

    let mut words = request_line.split(' ');
    let method = words.next().unwrap_or_default();
    let path = words.next().unwrap_or_default();
    let body = serde_json::from_slice(&body).unwrap_or_default();
    let is_refused = method == "DELETE" && lock(&state).refuses_deletions;
    let response = if is_refused { None } else { lock(&state).respond(method, path, &body) };

    let status = match response {
        Some(_) => "200 OK",
        None if is_refused => "403 Forbidden",
        None => "404 Not Found",
    };
    let text = response.unwrap_or_else(|| json!({})).to_string();
    let headers = format!("content-type: application/json\r\ncontent-length: {}\r\nconnection: close", text.len());
    stream.write_all(format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{text}").as_bytes()).await
}

impl State {
    /// Returns `None` for an unknown path or machine.
    fn respond(&mut self, method: &str, path: &str, body: &Value) -> Option<Value> {
        let segments: Vec<&str> = path.split(['/', '?']).filter(|segment| !segment.is_empty()).collect();
        let (tag, rest) = match segments.as_slice() {
            ["ping" | "jobs"] if method == "GET" => return Some(json!({ "items": [] })),
            ["machines", tag, rest @ ..] => (*tag, rest),
            _ => return None,
        };
        let id = tag.strip_prefix(TAG_PREFIX)?;

        match (method, rest) {
            ("GET", []) => {
                let found: Vec<Value> = self.machines.get(id).map(|machine| machine.view(tag)).into_iter().collect();
                return Some(json!({ "items": found }));
            }
            ("POST", []) => self.create(id, body),
            ("PATCH", []) => self.machines.get_mut(id)?.size = body["size"].clone(),
            ("POST", ["power"]) => self.machines.get_mut(id)?.is_running = body["action"] != "stop",
            ("DELETE", []) => drop(self.machines.remove(id)?),
            _ => return None,
        }
        Some(json!({}))
    }

    fn create(&mut self, id: &str, request: &Value) {
        let machine = VirtualMachine {
            is_running: true,
            size: request["size"].clone(),
            image: request["image"].as_str().map(str::to_owned),
            user_data: request["user_data"].as_str().unwrap_or_default().to_owned(),
            addresses: self.addresses.clone(),
        };
        self.machines.entry(id.to_owned()).or_insert(machine);
    }
}

impl VirtualMachine {
    /// `ready` or `stopped`, as the API names the state of a machine.
    pub fn state(&self) -> &'static str {
        if self.is_running { "ready" } else { "stopped" }
    }

    fn view(&self, tag: &str) -> Value {
        json!({ "tag": tag, "state": self.state(), "size": self.size, "addresses": self.addresses })
    }
}
