//! A simulated OpenStack: the parts of the Keystone, Placement, Nova, Glance and Neutron HTTP APIs that the plugin
//! uses, with fault injection.

mod neutron;
mod nova;
mod placement;

pub use nova::flavour;
pub use placement::SimulatedDevice;

use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

/// The ID of the project that every credential belongs to.
pub const PROJECT: &str = "research";

/// A fault to inject into one request.
#[derive(Debug, Clone)]
pub enum Fault {
    /// Respond with this status and message.
    Says(u16, &'static str),
    /// Perform the request, then close the connection without responding.
    Loses,
    /// Put the new server in the `ERROR` state with this message.
    Breaks(&'static str),
}

/// One compute host.
#[derive(Debug, Clone)]
pub struct SimulatedHost {
    /// Total and used vCPUs.
    pub vcpus: (u64, u64),
    /// Total and used memory, in MiB.
    pub memory_mb: (u64, u64),
    /// Total and used GPUs.
    pub gpus: (u64, u64),
}

/// The simulated cloud's resources and behaviour.
#[derive(Default)]
pub struct State {
    /// Compute hosts by name.
    pub hosts: BTreeMap<String, SimulatedHost>,
    /// Servers by ID, in Nova's format.
    pub servers: BTreeMap<String, Value>,
    /// The body of each server creation request, in order.
    pub asked: Vec<Value>,
    /// Faults to inject, with the method and path they match. Each is used once.
    pub faults: Vec<(&'static str, &'static str, Fault)>,
    /// Number of tokens issued. Only the latest is valid unless `keeps_tokens` is set.
    pub logins: u32,
    /// Keep earlier tokens valid, so that several plugins can share the cloud.
    pub keeps_tokens: bool,
    /// Reject every credential.
    pub refuses_login: bool,
    /// Leave new servers in `BUILD` until the test changes their status.
    pub builds_slowly: bool,
    /// Number of server list requests, by tag.
    pub lookups: BTreeMap<String, u64>,
    /// Resource providers below the hosts.
    pub devices: Vec<SimulatedDevice>,
    /// The availability zones of the hosts that are not in `east`.
    pub zones: BTreeMap<String, String>,
    /// Hosts whose compute service is down.
    pub hosts_down: BTreeSet<String>,
    /// Flavours in Nova's format. By default there is a plain one and one with a GPU.
    pub flavours: Option<Vec<Value>>,
    /// The images of all projects, in Glance's format. By default there is a public one, `debian`.
    pub images: Option<Vec<Value>>,
    /// The networks of all projects, in Neutron's format.
    pub networks: Vec<Value>,
    /// Security groups, in Neutron's format.
    pub security_groups: Vec<Value>,
    /// Nova's highest microversion, if it is not the latest.
    pub nova_version: Option<&'static str>,
    /// Nova's `[api] max_limit`, if it is not 1,000.
    pub max_limit: Option<usize>,
    /// Whether Nova has a `reclaim_instance_interval`.
    pub deletes_softly: bool,
    /// Whether the cell that has all servers is down.
    pub cell_is_down: bool,
    /// Requests whose path starts with this get the status 503.
    pub unavailable: Option<&'static str>,
    /// The delay of every response.
    pub delay: Duration,
    /// Number of logins that were rejected.
    pub refused_logins: u32,
    next: u32,
    rules_created: u32,
}

/// A handle to the simulated cloud. Clones share its state.
#[derive(Clone)]
pub struct SimulatedCloud {
    /// The base URL. Keystone is at `/v3`.
    pub url: String,
    /// The shared state.
    pub state: Arc<Mutex<State>>,
}

fn not_found(message: &str) -> (u16, Value) {
    (404, json!({ "itemNotFound": { "message": message } }))
}

/// The value of a query parameter, still percent-encoded.
fn parameter<'a>(query: &'a str, name: &str) -> Option<&'a str> {
    query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// The items whose `fields` equal the query parameters of the same names.
fn filtered(items: &[Value], fields: &[&str], query: &str) -> Vec<Value> {
    let has = |item: &Value, field: &str| {
        let value = item[field].to_string();
        parameter(query, field).is_none_or(|text| value.trim_matches('"') == text)
    };
    items.iter().filter(|item| fields.iter().all(|field| has(item, field))).cloned().collect()
}

impl SimulatedCloud {
    /// Starts serving on a loopback port, over TLS if `tls` is given.
    ///
    /// # Panics
    /// If no loopback port is available.
    pub async fn start(tls: Option<tokio_rustls::TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a port");
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://127.0.0.1:{}", listener.local_addr().expect("the listener is bound").port());
        let cloud = Self { url, state: Arc::default() };
        let own = cloud.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (own, tls) = (own.clone(), tls.clone());
                tokio::spawn(async move {
                    match tls {
                        None => own.serve(stream).await,
                        Some(tls) => {
                            if let Ok(stream) = tls.accept(stream).await {
                                own.serve(stream).await;
                            }
                        }
                    }
                });
            }
        });
        cloud
    }

    /// Locks the state. The cloud serves no requests while the guard is held.
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn serve(&self, stream: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin) {
        let mut stream = BufReader::new(stream);
        loop {
            let (mut first, mut length, mut token) = (String::new(), 0, String::new());
            if stream.read_line(&mut first).await.unwrap_or(0) == 0 {
                return;
            }
            loop {
                let mut line = String::new();
                if stream.read_line(&mut line).await.unwrap_or(0) <= 2 {
                    break;
                }
                let (name, value) = line.split_once(':').unwrap_or_default();
                match name.to_ascii_lowercase().as_str() {
                    "content-length" => length = value.trim().parse().unwrap_or(0),
                    "x-auth-token" => value.trim().clone_into(&mut token),
                    _ => {}
                }
            }
            let mut body = vec![0; length];
            if stream.read_exact(&mut body).await.is_err() {
                return;
            }
            let mut words = first.split(' ');
            let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
            let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
            let delay = self.lock().delay;
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            let Some((status, response)) = self.respond(method, path, &token, &body) else { return };
            let text = if response.is_null() { String::new() } else { response.to_string() };
            let token_header =
                response["token_id"].as_str().map(|id| format!("X-Subject-Token: {id}\r\n")).unwrap_or_default();
            let head = format!("HTTP/1.1 {status} Simulated\r\n{token_header}Content-Length: {}\r\n\r\n", text.len());
            if stream.write_all(head.as_bytes()).await.is_err() || stream.write_all(text.as_bytes()).await.is_err() {
                return;
            }
            let _ = stream.flush().await;
        }
    }

    /// Returns the response, or `None` to close the connection.
    fn respond(&self, method: &str, path: &str, token: &str, body: &Value) -> Option<(u16, Value)> {
        let mut state = self.lock();
        if state.unavailable.is_some_and(|prefix| path.starts_with(prefix)) {
            return Some((503, json!({ "message": "The server is currently unavailable." })));
        }
        let at =
            state.faults.iter().position(|(verb, begin, _)| *verb == method && path.split('?').next() == Some(*begin));
        let fault = at.map(|at| state.faults.remove(at).2);
        if let Some(Fault::Says(status, message)) = fault {
            return Some((status, json!({ "refused": { "code": status, "message": message } })));
        }
        if path == "/v3/auth/tokens" {
            return Some(self.login(&mut state));
        }
        if !state.keeps_tokens && token != format!("token-{}", state.logins) {
            return Some((401, json!({ "error": { "message": "this token is no longer valid" } })));
        }
        let response = state.respond(method, path, body, fault.as_ref());
        if matches!(fault, Some(Fault::Loses)) { None } else { Some(response) }
    }

    fn login(&self, state: &mut State) -> (u16, Value) {
        if state.refuses_login {
            state.refused_logins += 1;
            return (401, json!({ "error": { "message": "The request you have made requires authentication." } }));
        }
        state.logins += 1;
        let service = |kind: &str, path: &str| {
            let url = format!("{}{path}", self.url);
            json!({ "type": kind, "endpoints": [{ "interface": "public", "region_id": "one", "url": url }] })
        };
        let catalogue = [
            service("compute", "/compute/v2.1"),
            service("placement", "/placement"),
            service("image", "/image"),
            service("network", "/network"),
            service("block-storage", "/volume"),
        ];
        let token = json!({
            "issued_at": "2026-01-01T00:00:00.000000Z", "expires_at": "2026-01-01T01:00:00.000000Z", "catalog": catalogue,
            "project": { "id": PROJECT },
        });
        (201, json!({ "token_id": format!("token-{}", state.logins), "token": token }))
    }
}

impl State {
    fn respond(&mut self, method: &str, path: &str, body: &Value, fault: Option<&Fault>) -> (u16, Value) {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let parts: Vec<&str> = path.split('/').skip(1).collect();
        match parts.as_slice() {
            ["compute", "v2.1", rest @ ..] => self.nova(method, rest, query, body, fault),
            ["placement", rest @ ..] => self.placement(rest, query),
            ["image", "v2", "images"] => {
                (200, json!({ "images": filtered(&self.image_list(), &["name", "id", "status"], query) }))
            }
            ["image", "v2", "images", id] => {
                let image = self.image_list().into_iter().find(|image| image["id"] == *id);
                image.map_or_else(|| not_found("No image found"), |image| (200, image))
            }
            ["network", "v2.0", "networks"] => {
                (200, json!({ "networks": filtered(&self.networks, &["name", "id", "tenant_id", "shared"], query) }))
            }
            ["network", "v2.0", rest @ ..] => self.security_group(method, rest, query, body),
            ["volume", "scheduler-stats", "get_pools"] => (200, json!({ "pools": [] })),
            _ => not_found(&format!("{method} {path} is not simulated")),
        }
    }

    fn image_list(&self) -> Vec<Value> {
        let default = || vec![json!({ "id": "i1", "name": "debian", "status": "active", "visibility": "public" })];
        self.images.clone().unwrap_or_else(default)
    }
}
