//! A bare server by work order, and what streams to machines may reach. The test's own listeners stand for the machines.

use super::{Federation, ORIGIN, PROVIDER, SSH_KEY, delete, id_of, request};
use crate::money::tariffs::prints;
use e2e::ring::{WAIT_TIMEOUT, holds, items};
use node_api::auth::read_key;
use node_api::node_file::NodeFile;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

const ADD_POOL: &str =
    "pool add rack --backend manual --servers 1 --cores 64 --memory 64G --storage 1T --currency CNY --core-price 100";

/// Greets every connection with `banner`, and returns the port.
async fn listen(banner: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();

    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(banner.as_bytes()).await;
        }
    });
    port.to_string()
}

/// Asks the origin for a WebSocket to a machine.
async fn open_stream(federation: &Federation, machine: &str, target: &str) -> reqwest::Response {
    let node = NodeFile::read(&federation.ring.nodes[ORIGIN].data_dir.join("node.json")).unwrap();
    let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();

    let request = http
        .get(format!("{}/v1/machines/{machine}/stream?target={target}", node.url))
        .bearer_auth(read_key(&node.api_key_file).unwrap().as_str())
        .header("connection", "upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");
    tokio::time::timeout(WAIT_TIMEOUT, request.send()).await.unwrap().unwrap()
}

async fn assert_reaches(federation: &Federation, machine: &str, target: &str, banner: &str) {
    let response = open_stream(federation, machine, target).await;
    if response.status() != 101 {
        panic!("{target} of {machine} is refused: {}", response.text().await.unwrap());
    }

    // A server's frames are not masked.
    let mut socket = response.upgrade().await.unwrap();
    let mut frames = Vec::new();
    let read_banner = async {
        while !holds(&frames, banner) {
            assert_ne!(socket.read_buf(&mut frames).await.unwrap(), 0, "the stream ended after {frames:?}");
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, read_banner).await.unwrap();
}

async fn assert_refused(federation: &Federation, machine: &str, target: &str, reason: &str) {
    let response = open_stream(federation, machine, target).await;
    assert_ne!(response.status(), 101, "{target} of {machine} is reached");

    let problem = response.text().await.unwrap();
    assert!(problem.contains(reason), "{problem}");
}

/// Waits until the provider has an open order of this kind for a machine, and returns its id.
async fn open_order(federation: &Federation, machine: &str, kind: &str) -> String {
    let find = |page: &Value| items(page).into_iter().find(|order| order["kind"] == kind && order["state"] == "open");
    let path = format!("/v1/orders?subject={machine}");

    let page = federation.ring.wait_for(PROVIDER, &path, |page| find(page).is_some()).await;
    id_of(&find(&page).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bare_server_is_delivered_to_another_region_and_streams_reach_only_the_machine() {
    let federation = Federation::start().await;
    let ring = &federation.ring;
    let origin = federation.origin();
    let ssh_port = listen("SSH-2.0-test").await;
    let other_port = listen("another service").await;

    // A forwarded SSH port says nothing about the other ports of its host.
    federation.platform.set_address(&format!("127.0.0.1:{ssh_port}"));
    federation.create(request("forwarded")).await;
    assert_reaches(&federation, "forwarded", "ssh", "SSH-2.0-test").await;
    assert_refused(&federation, "forwarded", &other_port, "forwards only SSH").await;

    prints(ring, PROVIDER, ADD_POOL, 0, "");
    let mut wanted = request("bare");
    wanted["pool"] = json!("rack");
    wanted["ssh_keys"] = json!([SSH_KEY]);
    let offer = federation.offer(&wanted).await;
    assert!(offer["lead_time_s"].is_number(), "{offer}");

    let id = id_of(&origin.post("/v1/machines", wanted).await.unwrap());
    let order = open_order(&federation, &id, "machine").await;
    prints(ring, PROVIDER, &format!("order claim {order} -o json"), 0, SSH_KEY);
    federation.wait_for_state("bare", "creating").await;
    assert!(items(&ring.get(PROVIDER, &format!("/v1/receipts?task={id}")).await.unwrap()).is_empty());

    prints(ring, PROVIDER, &format!("order deliver {order} --host 127.0.0.1 --user causeway --notes none"), 0, "");
    let machine = federation.wait_for_state("bare", "ready").await;
    assert_eq!(machine["addresses"], json!(["127.0.0.1"]));

    // Loopback is the provider's node, unless its operator says that machines are there.
    assert_refused(&federation, "bare", &other_port, "--network CIDR").await;
    federation.set_terms("rack", json!({ "networks": ["127.0.0.0/8"] })).await;
    assert_reaches(&federation, "bare", &other_port, "another service").await;

    delete(&origin, "bare").await;
    open_order(&federation, &id, "tear_down").await;
    federation.wait_until_gone(&origin, "bare").await;
    federation.signed_receipts(&id).await;
}
