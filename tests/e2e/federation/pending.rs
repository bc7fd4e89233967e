//! Registrations without a quorum, with real processes. They are visible to peers at once, survive the loss of their
//! owner, and are committed when the partition heals.

use bytes::Bytes;
use cpi::identifier::Cpi;
use cpi::ids::StableKey;
use e2e::registry::{arrives, commit};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, has, identifier, identifier_of, items};
use futures::TryStreamExt as _;
use node_cli::{CliError, Client, Extra};
use node_lab::relay::{LineSettings, Relay, Route};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

fn key_of(text: &str) -> StableKey {
    Cpi::parse(text).expect("valid").stable_key()
}

/// A node's view of a key, including pending changes.
async fn seen(client: &Client, key: StableKey) -> Option<Value> {
    client.get(&path_of(key), vec![]).await.ok()
}

async fn is(client: &Client, key: StableKey, state: &str) -> bool {
    seen(client, key).await.is_some_and(|view| view["state"] == state)
}

/// The route of [`seen`].
fn path_of(key: StableKey) -> String {
    format!("/v1/identifiers/{key}?pending=true")
}

/// Registers an identifier while there is no quorum.
async fn register_alone(client: &Client, text: &str) -> Value {
    let answer = client.post("/v1/identifiers", json!({ "cpi": text })).await.expect("durable here");
    assert_eq!((&answer["state"], &answer["pending"]["change"]), (&json!("pending"), &json!("register")), "{answer}");

    let path = path_of(key_of(text));
    let (view, headers) =
        client.call_with_headers(Method::GET, &path, Extra::default()).await.expect("shown on request");
    assert_eq!(view["state"], "pending");
    assert!(!headers.contains_key("etag"), "only a revision has an ETag");
    answer
}

/// Indexes of the nodes that are voters. Members are numbered in join order.
async fn voters(ring: &Ring, at: usize) -> Vec<usize> {
    let status = ring.client(at).expect("runs").get("/v1/registry", vec![]).await.unwrap_or_default();
    let ids = status["voters"].as_array().cloned().unwrap_or_default();
    let place = |id: &Value| id.as_str()?.trim_start_matches('m').parse::<usize>().ok()?.checked_sub(1);
    ids.iter().filter_map(place).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registration_outlives_its_owner_and_is_committed_by_others() {
    let mut ring = Ring::start(RingOptions { nodes: 4, ..RingOptions::default() }).await.expect("starts");
    e2e::registry::voters(&ring, 0, 3).await.unwrap();
    let voting = voters(&ring, 0).await;
    let owner = (0..4).find(|at| !voting.contains(at)).expect("one of four does not vote");
    let (witness, away) = (voting[0], [voting[1], voting[2]]);
    for at in away {
        ring.nodes[at].kill().expect("dies");
    }
    let text = identifier(owner, 900);
    let key = key_of(&text);
    let client = ring.client(owner).expect("runs");
    register_alone(&client, &text).await;
    assert!(client.get(&format!("/v1/identifiers/{key}"), vec![]).await.is_err(), "pending is not registered");
    assert!(client.post("/v1/identifiers:resolve", json!({ "key": key.to_string() })).await.is_err());

    // The other live node sees the registration, hides it from the default search, and keeps it across a kill.
    ring.wait_for(witness, &path_of(key), has("/state", "pending")).await;
    ring.nodes[owner].kill().expect("dies");
    ring.nodes[witness].kill().expect("dies");
    ring.nodes[witness].start().expect("starts");
    let other = ring.nodes[witness].wait_up(WAIT_TIMEOUT).await.expect("comes up");
    let view = seen(&other, key).await.expect("kept on disk");
    assert_eq!((&view["state"], &view["owner_region"]), (&json!("pending"), &json!(format!("r{owner}"))), "{view}");
    let found = async |state: Option<&str>| {
        let query = vec![("state", state.map(str::to_owned)), ("prefix", Some(text.clone()))];
        items(&other.get("/v1/identifiers", query).await.expect("answers")).len()
    };
    assert_eq!((found(None).await, found(Some("all")).await, found(Some("pending")).await), (0, 0, 1));

    // Once a quorum returns, the registration is committed although its owner is gone.
    for at in away {
        ring.nodes[at].start().expect("starts");
    }
    for at in [witness, away[0], away[1]] {
        ring.wait_for(at, &path_of(key), has("/state", "active")).await;
        ring.wait_for(at, "/v1/identifiers?state=pending", has("/items", json!([]))).await;
    }
    ring.nodes[owner].start().expect("starts");
    ring.wait_for(owner, &path_of(key), has("/state", "active")).await;
    ring.wait_for(owner, "/v1/registry", has("/pending", 0)).await;
}

/// A federation whose nodes connect only through relays, so that links can be cut.
struct Relayed {
    ring: Ring,
    relay: Relay,
    routes: BTreeMap<(usize, usize), usize>,
}

impl Relayed {
    async fn start(nodes: usize) -> Self {
        let mut ring = Ring::start(RingOptions { nodes, ..RingOptions::default() }).await.expect("starts");
        e2e::registry::voters(&ring, 0, 3).await.unwrap();
        let (mut wanted, mut routes) = (Vec::new(), BTreeMap::new());
        let configs: Vec<String> =
            ring.nodes.iter().map(|node| std::fs::read_to_string(&node.config).expect("reads")).collect();
        for (from, to) in (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to))).filter(|(a, b)| a != b) {
            let port = configs[to].split_once("/udp/").and_then(|(_, rest)| rest.split_once('/')).expect("a port").0;
            let target = format!("127.0.0.1:{port}").parse().expect("an address");
            let listen = "127.0.0.1:0".parse().expect("an address");
            routes.insert((from, to), wanted.len());
            wanted.push(Route { listen, target, line: LineSettings::default() });
        }
        let relay = Relay::start(&wanted).await.expect("relays");
        let addresses = relay.addresses();
        for node in &mut ring.nodes {
            node.stop().await.expect("stops");
        }
        for (from, config) in configs.iter().enumerate() {
            let map: Vec<String> = (0..nodes)
                .filter_map(|to| Some((to, routes.get(&(from, to))?)))
                .map(|(to, at)| format!("r{to} = \"/ip4/127.0.0.1/udp/{}/quic-v1\"", addresses[*at].port()))
                .collect();
            let text = config.replace("[mesh]\n", &format!("[mesh]\ndial_map = {{ {} }}\n", map.join(", ")));
            std::fs::write(&ring.nodes[from].config, text).expect("writes");
            ring.nodes[from].start().expect("starts");
        }
        for at in 0..nodes {
            ring.ready(at).await.expect("ready through the relays");
        }
        ring.all_see_all().await.expect("connected through the relays");
        Self { ring, relay, routes }
    }

    fn cut(&self, who: usize, cut: bool) {
        for ((from, to), at) in &self.routes {
            if *from == who || *to == who {
                self.relay.set_cut(*at, cut);
            }
        }
    }
}

/// Without a quorum, a node resolves from its replica and reports its age. Reads that demand fresher data are rejected.
async fn reads_go_on(client: &Client, text: &str) {
    let resolve = async |consistency: &str| {
        let body = Some(json!({ "cpi": text, "consistency": consistency }));
        client.call_with_headers(Method::POST, "/v1/identifiers:resolve", Extra { body, ..Extra::default() }).await
    };
    let read = async || {
        let (answer, headers) = resolve("stale").await.expect("it has a copy");
        assert_eq!(answer["identifier"]["cpi"], text, "{answer}");
        let named = |name: &str| headers[name].to_str().expect("text").to_owned();
        let age_ms: u64 = named("x-last-contact-ms").parse().expect("a number");
        ((named("x-index"), named("x-as-of")), age_ms)
    };
    let (state, age_ms) = read().await;
    let strict = resolve("linearizable").await;
    let Err(CliError::Problem(problem)) = &strict else { panic!("expected a rejection without a quorum: {strict:?}") };
    assert_eq!((problem.status, problem.reason.as_deref()), (503, Some("no_quorum")), "{problem:?}");
    assert!(problem.detail.contains("no quorum"), "{problem:?}");
    let (state_later, age_ms_later) = read().await;
    assert_eq!(state_later, state, "the replica is unchanged");
    assert!(age_ms_later > age_ms, "the replica's age must grow: {age_ms} ms, then {age_ms_later} ms");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_nodes_registration_is_committed_after_healing() {
    let world = Relayed::start(3).await;
    let leader = world.ring.leader().await.expect("somebody leads");
    let lonely = (leader + 1) % 3;
    let before = identifier(leader, 600);
    commit(&world.ring, leader, &before).await.expect("committed");
    arrives(&world.ring, lonely, &before).await.expect("replicated");
    world.ring.wait_for(lonely, "/v1/registry", |status| status["as_of"].is_string()).await;
    world.cut(lonely, true);
    let alone = world.ring.client(lonely).expect("runs");
    let texts: Vec<String> = (0..5).map(|n| identifier(lonely, 700 + n)).collect();
    for text in &texts {
        register_alone(&alone, text).await;
    }
    reads_go_on(&alone, &before).await;
    let majority = world.ring.client(leader).expect("runs");
    let meanwhile = identifier(leader, 700);
    majority.post("/v1/identifiers", json!({ "cpi": meanwhile })).await.expect("is accepted");
    arrives(&world.ring, leader, &meanwhile).await.expect("the majority still commits");
    for text in &texts {
        assert!(seen(&majority, key_of(text)).await.is_none(), "the registration does not cross the partition");
        assert!(is(&alone, key_of(text), "pending").await);
    }
    world.cut(lonely, false);
    let healed = Instant::now();
    for at in 0..3 {
        for text in &texts {
            world.ring.wait_for(at, &path_of(key_of(text)), has("/state", "active")).await;
        }
    }
    timing::record("committing everywhere after a partition heals", healed.elapsed(), Duration::from_secs(60));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retries_are_idempotent_across_restarts_and_files_register_in_bulk() {
    // A batch that takes longer than this is reported as pending.
    let extra = "[registry]\ncommit_wait_ms = 15000\n".to_owned();
    let mut ring = Ring::start(RingOptions { nodes: 1, extra, ..RingOptions::default() }).await.expect("starts");
    let body = Some(json!({ "cpi": identifier(0, 1) }));
    let key = key_of(&identifier(0, 1));
    let keyed = |name: &str, more: Vec<(&'static str, String)>| {
        let mut headers = vec![("idempotency-key", name.to_owned())];
        headers.extend(more);
        Extra { body: body.clone(), headers, ..Extra::default() }
    };
    let if_match = |tag: &str| vec![("if-match", tag.to_owned())];
    let client = ring.client(0).expect("runs");
    let first = client.call(Method::POST, "/v1/identifiers", keyed("one", vec![])).await.expect("registers");
    let path = format!("/v1/identifiers/{key}");
    let revised = client.call(Method::PUT, &path, keyed("two", if_match("\"1\""))).await.expect("revises");
    assert_eq!(revised["revision"], 2, "{revised}");
    ring.kill_and_restart(0).await.expect("comes back");
    let client = ring.client(0).expect("runs");
    let again = client.call(Method::POST, "/v1/identifiers", keyed("one", vec![])).await.expect("the same call");
    assert_eq!(again, first, "a retry replays the first response");
    let again = client.call(Method::PUT, &path, keyed("two", if_match("\"1\""))).await.expect("the same call");
    assert_eq!(again, revised);
    let present = client.get(&path, vec![]).await.expect("answers");
    assert_eq!(present["revision"], 2, "nothing happened twice: {present}");

    // Resolving the text of an earlier revision returns the current one.
    let newer = identifier_of(0, 1, 1012);
    let change = Extra { body: Some(json!({ "cpi": newer })), headers: if_match("\"2\""), ..Extra::default() };
    client.call(Method::PUT, &path, change).await.expect("revises");
    for text in [identifier(0, 1), newer.clone()] {
        let resolved = client.post("/v1/identifiers:resolve", json!({ "cpi": text })).await.expect("resolves");
        assert_eq!(resolved["identifier"]["cpi"], newer);
        assert_eq!(resolved["description"]["cpi"], newer);
        assert_eq!(resolved["description"]["key"], resolved["identifier"]["key"]);
    }

    let file = ring.folder().join("identifiers.txt");
    let lines: Vec<String> = (10..610).map(|n| identifier(0, n)).chain([identifier(1, 1)]).collect();
    std::fs::write(&file, format!("# chips\n{}\n", lines.join("\n"))).expect("writes");
    let file = file.display().to_string();
    let out = causeway(&ring.nodes[0].data_dir, &["id", "register-all", &file, "-o", "json"]).expect("starts");
    assert_eq!(
        out.status.code(),
        Some(1),
        "one identifier belongs to another member: {}",
        String::from_utf8_lossy(&out.stderr)
    );
    let page: Value = serde_json::from_slice(&out.stdout).expect("JSON");
    let active = items(&page).iter().filter(|item| item["identifier"]["state"] == "active").count();
    assert_eq!((active, items(&page).len()), (600, 601));
    assert_eq!(items(&page)[600]["code"], "denied", "{}", items(&page)[600]);
}

pub(super) async fn a_refused_command_is_counted_and_logged_with_the_peer(ring: &Ring) {
    let leader = ring.leader().await.expect("somebody leads");
    let other = (leader + 1) % ring.nodes.len();
    let client = ring.client(other).expect("runs");
    let refused = client.post("/v1/identifiers", json!({ "cpi": identifier(leader, 7) })).await.expect_err("foreign");
    assert_eq!(refused.exit() as u8, 4, "{refused}");
    let leading = ring.client(leader).expect("runs");
    let (_, pieces) = leading.bytes("/metrics", vec![]).await.expect("answers");
    let pieces: Vec<Bytes> = pieces.try_collect().await.expect("arrives");
    let metrics = String::from_utf8(pieces.concat()).expect("text");
    assert!(metrics.contains("causeway_registry_refused_total{reason=\"foreign_enterprise\"} 1"), "{metrics}");
    let log = std::fs::read_to_string(&ring.nodes[leader].log).expect("a log");
    let line = log.lines().find(|line| line.contains("foreign_enterprise")).expect("it is in the log");
    assert!(line.contains(&format!("m{}", other + 1)), "{line}");
}
