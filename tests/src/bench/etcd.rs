//! The baseline for registry writes and reads: 256-byte values in a fresh three-node etcd on loopback, with default fsync settings.
//! Many clients share each persistent gRPC connection.

use super::h2::{CONNECTIONS, Connection, drive};
use super::idle::cpu_seconds;
use super::reads::{self, KEYS, LEVELS, WRITERS, key_number};
use super::{tails, writes};
use crate::ring::{WAIT_TIMEOUT, until};
use anyhow::{Context as _, bail, ensure};
use bytes::{BufMut as _, Bytes, BytesMut};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::{Child, Command};

/// Nodes of the cluster.
const NODES: usize = 3;
/// Bytes of a value.
const VALUE_BYTES: usize = 256;
/// The value of every key.
const VALUE: [u8; VALUE_BYTES] = [b'x'; VALUE_BYTES];

fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

struct Cluster {
    nodes: Vec<Child>,
    ports: Vec<u16>,
    _folder: tempfile::TempDir,
}

impl Cluster {
    async fn start() -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new().prefix("causeway-etcd-").tempdir()?;
        let free = || Ok::<_, std::io::Error>(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port());
        let ports: Vec<u16> = (0..NODES).map(|_| free()).collect::<Result<_, _>>()?;
        let peers: Vec<u16> = (0..NODES).map(|_| free()).collect::<Result<_, _>>()?;
        let cluster: Vec<String> =
            peers.iter().enumerate().map(|(at, port)| format!("e{at}=http://127.0.0.1:{port}")).collect();
        let mut nodes = Vec::new();
        for at in 0..NODES {
            let (client, peer) = (format!("http://127.0.0.1:{}", ports[at]), format!("http://127.0.0.1:{}", peers[at]));
            let log = std::fs::File::create(folder.path().join(format!("e{at}.log")))?;
            let started = Command::new("etcd")
                .args(["--name", &format!("e{at}"), "--initial-cluster-state", "new", "--log-level", "warn"])
                .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
                .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
                .args(["--initial-cluster", &cluster.join(","), "--initial-cluster-token", "causeway-bench"])
                .arg("--data-dir")
                .arg(folder.path().join(format!("e{at}")))
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(log)
                .kill_on_drop(true)
                .spawn();
            nodes.push(started.context("starting etcd: is Debian's etcd-server installed?")?);
        }
        let cluster = Self { nodes, ports, _folder: folder };
        for (at, &port) in cluster.ports.iter().enumerate().take(NODES) {
            let up = until(WAIT_TIMEOUT, || async {
                match Connection::open(local(port)).await {
                    Ok(connection) => put(&connection, b"warm", b"warm").await.is_ok(),
                    Err(_) => false,
                }
            });
            up.await.with_context(|| format!("etcd node {at} does not accept writes"))?;
        }
        Ok(cluster)
    }

    /// Opens the connections that `clients` share.
    async fn connect(&self, clients: usize) -> anyhow::Result<Arc<[Connection]>> {
        let mut connections = Vec::new();
        for port in self.ports.iter().cycle().take(CONNECTIONS.min(clients)) {
            connections.push(Connection::open(local(*port)).await?);
        }
        Ok(connections.into())
    }

    fn cpu(&self) -> anyhow::Result<f64> {
        self.nodes.iter().filter_map(Child::id).map(cpu_seconds).sum()
    }
}

/// Calls a method of etcd's `KV` service, and returns the response's frame.
async fn call(connection: &Connection, path: &str, request: Bytes) -> anyhow::Result<Bytes> {
    let headers = [("content-type", "application/grpc"), ("te", "trailers")];
    let answer = connection.post(path, &headers, request).await?;
    let trailers = answer.trailers.context("etcd answered without a status")?;
    match trailers.get("grpc-status").and_then(|status| status.to_str().ok()) {
        Some("0") => Ok(answer.body),
        other => bail!("etcd answered with status {other:?}: {:?}", trailers.get("grpc-message")),
    }
}

/// Sends `PutRequest { key = 1, value = 2 }`.
async fn put(connection: &Connection, key: &[u8], value: &[u8]) -> anyhow::Result<()> {
    call(connection, "/etcdserverpb.KV/Put", frame(&[(0x0a, key), (0x12, value)], &[])).await.map(drop)
}

/// Sends `RangeRequest { key = 1, serializable = 7 }`, and checks the value.
async fn get(connection: &Connection, key: &[u8], is_stale: bool) -> anyhow::Result<()> {
    let request = frame(&[(0x0a, key)], &[0x38, u8::from(is_stale)]);
    let response = call(connection, "/etcdserverpb.KV/Range", request).await?;
    // The value is the last field of the only pair, and `count = 4` follows.
    let has_value = response.strip_suffix(&[0x20, 1]).is_some_and(|pair| pair.ends_with(&VALUE));
    ensure!(has_value, "etcd did not return the value: {response:?}");
    Ok(())
}

/// A gRPC message of length-delimited `fields` with their tags, followed by the encoded fields in `rest`.
fn frame(fields: &[(u8, &[u8])], rest: &[u8]) -> Bytes {
    let mut message = BytesMut::new();
    for (tag, bytes) in fields {
        message.put_u8(*tag);
        let mut length = bytes.len();
        while length >= 0x80 {
            message.put_u8(length as u8 | 0x80);
            length >>= 7;
        }
        message.put_u8(length as u8);
        message.put_slice(bytes);
    }
    message.put_slice(rest);
    let mut frame = BytesMut::with_capacity(5 + message.len());
    frame.put_u8(0);
    frame.put_u32(message.len() as u32);
    frame.put_slice(&message);
    frame.freeze()
}

fn key(number: u64) -> String {
    format!("reg/{number:06}")
}

/// Reads from a fresh cluster as [`reads::run`] does from Causeway.
async fn read(clients: usize, seconds: u64) -> anyhow::Result<Value> {
    let cluster = Cluster::start().await?;
    let connections = cluster.connect(clients).await?;
    let first = connections[0].clone();
    let write = move |client: usize, sent: u64| {
        let connection = first.clone();
        async move { put(&connection, key(client as u64 + sent * WRITERS as u64).as_bytes(), &VALUE).await }
    };
    drive(WRITERS, Duration::MAX, KEYS / WRITERS as u64, write).await?;
    let keys: Arc<[String]> = (0..KEYS).map(key).collect();
    let mut result = json!({ "clients": clients });
    for level in LEVELS {
        let (connections, keys) = (Arc::clone(&connections), Arc::clone(&keys));
        let read = move |client: usize, sent: u64| {
            let (connections, keys) = (Arc::clone(&connections), Arc::clone(&keys));
            async move {
                let key = &keys[key_number(client, sent) as usize];
                get(&connections[client % connections.len()], key.as_bytes(), level == "stale").await
            }
        };
        let cpu_before = cluster.cpu()?;
        let load = drive(clients, Duration::from_secs(seconds), u64::MAX, read).await?;
        result[level] = reads::figures(load, cluster.cpu()? - cpu_before);
    }
    Ok(result)
}

/// Writes to a fresh cluster from `clients` concurrent clients for `seconds`.
///
/// # Errors
/// Fails if etcd is not installed, does not start, or rejects a write.
pub async fn run(clients: usize, seconds: u64) -> anyhow::Result<Value> {
    let cluster = Cluster::start().await?;
    let connections = cluster.connect(clients).await?;
    let cpu_before = cluster.cpu()?;
    let write = move |client: usize, sent: u64| {
        let connections = Arc::clone(&connections);
        async move { put(&connections[client % connections.len()], key(key_number(client, sent)).as_bytes(), &VALUE).await }
    };
    let all = drive(clients, Duration::from_secs(seconds), u64::MAX, write).await?;
    let spent = cluster.cpu()? - cpu_before;
    let written = all.us.len() as u64;
    Ok(json!({
        "clients": clients,
        "value_bytes": VALUE_BYTES,
        "writes": written,
        "writes_per_second": all.per_second(),
        "latency": tails(all.us),
        "processor_us_per_write": spent * 1e6 / written.max(1) as f64,
    }))
}

fn median(rounds: &[Value], name: &str) -> f64 {
    let mut numbers: Vec<f64> = rounds.iter().filter_map(|round| round[name].as_f64()).collect();
    numbers.sort_by(f64::total_cmp);
    let middle = numbers.len() / 2;
    match numbers.len() {
        0 => 0.0,
        count if count % 2 == 1 => numbers[middle],
        _ => f64::midpoint(numbers[middle - 1], numbers[middle]),
    }
}

/// Benchmarks Causeway and etcd alternately, with fresh clusters in each round.
pub async fn against(clients: usize, seconds: u64, rounds: u64) -> anyhow::Result<Value> {
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..rounds.max(1) {
        ours.push(writes::run(clients, seconds).await.context("causeway")?);
        theirs.push(run(clients, seconds).await.context("etcd")?);
    }
    let both = |name: &str| (median(&ours, name), median(&theirs, name));
    let (per_second, processor) = (both("writes_per_second"), both("processor_us_per_write"));
    Ok(json!({
        "clients": clients,
        "rounds": rounds,
        "writes_per_second_median": { "causeway": per_second.0, "etcd": per_second.1 },
        "ratio": per_second.0 / per_second.1.max(1e-9),
        "processor_us_per_write_median": { "causeway": processor.0, "etcd": processor.1 },
        "causeway": ours,
        "etcd": theirs,
    }))
}

/// Like [`against`], for reads.
pub async fn reads_against(clients: usize, seconds: u64, rounds: u64) -> anyhow::Result<Value> {
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..rounds.max(1) {
        ours.push(reads::run(clients, seconds).await.context("causeway")?);
        theirs.push(read(clients, seconds).await.context("etcd")?);
    }
    let mut result = json!({ "clients": clients, "rounds": rounds, "causeway": ours, "etcd": theirs });
    for level in LEVELS {
        let rate = |rounds: &[Value]| {
            median(&rounds.iter().map(|round| round[level].clone()).collect::<Vec<_>>(), "reads_per_second")
        };
        let (causeway, etcd) = (rate(&ours), rate(&theirs));
        result[level] = json!({ "causeway": causeway, "etcd": etcd, "ratio": causeway / etcd.max(1e-9) });
    }
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_put_has_grpc_framing() {
        let frame = frame(&[(0x0a, b"k"), (0x12, &[7; 200])], &[]);
        assert_eq!(&frame[..5], &[0, 0, 0, 0, 206]);
        assert_eq!(&frame[5..11], &[0x0a, 1, b'k', 0x12, 0xc8, 1]);
        assert_eq!(frame.len(), 5 + 206);
    }

    #[test]
    fn medians() {
        let rounds: Vec<Value> = [3.0, 1.0, 2.0].map(|n| json!({ "n": n })).to_vec();
        assert_eq!(median(&rounds, "n"), 2.0);
        assert_eq!(median(&rounds[..2], "n"), 2.0);
        assert_eq!(median(&[], "n"), 0.0);
    }
}
