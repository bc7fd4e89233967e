//! Tests of the routes of identifiers, task documents and artifacts, against a registry of one member and a real store.

use super::{Extensions, call, problem, request, send, state, state_of};
use axum::body::Body;
use axum::response::Response;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_api::problem::ApiError;
use node_artifacts::{ArtifactStore, Artifacts};
use node_config::HttpConfig;
use node_http::state::AppState;
use node_registry::client::LiveRegistry;
use node_registry::dictionary::DictionaryService;
use node_registry::identifiers::IdentifierService;
use node_registry::interface::Registry;
use node_registry::pending::{PendingDriver, PendingParts};
use node_registry::testing::SingleNode;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const CPI: &str = "cpi:1:C91110108MA00CP019A-GI6450-G110100-A01.GC-VM-2870TF64-20P-400G-INX8480P_800.RS-INX8480P-112-1024G-15T-400~2VHNVZS";

struct Node {
    state: AppState,
    member: SingleNode,
    _folder: tempfile::TempDir,
}

impl Node {
    async fn stop(self) {
        self.member.registry.shutdown().await;
    }
}

async fn node_with(limits: HttpConfig) -> Node {
    let folder = tempfile::tempdir().expect("a folder");
    let member = SingleNode::start(folder.path()).await;
    let me = MemberId(1);
    let pending = PendingDriver::open(PendingParts {
        me,
        registry: member.registry.clone(),
        mesh: member.mesh.clone(),
        records: member.records.clone(),
        metrics: member.metrics.clone(),
    });
    let registry: Arc<dyn Registry> = Arc::new(LiveRegistry::new(
        me,
        member.registry.clone(),
        member.signer.clone(),
        member.records.clone(),
        pending.expect("opens"),
        Duration::from_secs(20),
    ));
    let store = ArtifactStore::open(folder.path().join("artifacts"), &folder.path().join("artifacts.key"), 0);
    let store = store.expect("a store");

    let mut extensions = Extensions::new();
    extensions.insert(Arc::new(IdentifierService::new(registry.clone(), DictionaryService::default(), None)));
    extensions.insert(registry);
    extensions.insert(Arc::new(Artifacts { store, object_bytes_max: 1 << 20, total_bytes_max: 8 << 20 }));
    Node { state: state_of(limits, extensions), member, _folder: folder }
}

async fn node() -> Node {
    node_with(HttpConfig::default()).await
}

/// The applied index that a response reports.
fn index_of(response: &Response) -> u64 {
    response.headers()["x-index"].to_str().expect("text").parse().expect("a number")
}

async fn value(response: Response) -> Value {
    let bytes = axum::body::to_bytes(response.into_body(), 4 << 20).await.expect("a body");
    serde_json::from_slice(&bytes).expect("JSON")
}

async fn get(node: &Node, path: &str) -> Response {
    call(&node.state, request("GET", path, "")).await
}

async fn register(node: &Node, headers: &[(&'static str, &str)], cpi: &str) -> Response {
    let mut asked = request("POST", "/v1/identifiers", &json!({ "cpi": cpi }).to_string());
    for (name, text) in headers {
        asked.headers_mut().insert(*name, text.parse().expect("a header"));
    }
    call(&node.state, asked).await
}

#[tokio::test]
async fn return_minimal_gives_location_and_etag_without_a_body() {
    let node = node().await;
    let response = register(&node, &[("prefer", "handling=strict, return=minimal")], CPI).await;
    assert_eq!(response.status(), 201);
    assert_eq!(response.headers()["preference-applied"], "return=minimal");
    assert_eq!(response.headers()["etag"], "\"1\"");
    assert!(index_of(&response) > 0);
    let place = response.headers()["location"].to_str().expect("text").to_owned();
    assert_eq!(axum::body::to_bytes(response.into_body(), 1).await.expect("no body").len(), 0);
    assert_eq!(value(get(&node, &place).await).await["cpi"], CPI);
    node.stop().await;
}

#[tokio::test]
async fn a_registration_returns_location_etag_and_freshness() {
    let node = node().await;
    let response = register(&node, &[], CPI).await;
    assert_eq!(response.status(), 201);
    assert_eq!(response.headers()["etag"], "\"1\"");
    assert!(index_of(&response) > 0);
    assert!(response.headers().contains_key("x-as-of"));
    let place = response.headers()["location"].to_str().expect("text").to_owned();
    let registered = value(response).await;
    let found = get(&node, &place).await;
    assert_eq!(found.headers()["x-source-node"], "m1");
    assert_eq!(value(found).await, registered);

    // Registering the same text again makes no revision.
    let again = register(&node, &[], CPI).await;
    assert_eq!(again.status(), 201);
    assert_eq!(again.headers()["etag"], "\"1\"");
    node.stop().await;
}

#[tokio::test]
async fn a_repeated_registration_gets_the_first_response() {
    let node = node().await;
    let key = [("idempotency-key", "k1")];
    assert_eq!(register(&node, &key, CPI).await.status(), 201);
    let again = register(&node, &key, CPI).await;
    assert_eq!(again.status(), 201);
    assert_eq!(again.headers()["etag"], "\"1\"");
    let other = register(&node, &key, "cpi:1:other").await;
    assert_eq!(problem(other).await.code, "idempotency_mismatch");
    node.stop().await;
}

#[tokio::test]
async fn a_wrong_identifier_is_refused_with_field_offset_and_expectation() {
    let node = node().await;
    let wrong = CPI.replacen("G110100", "G999999", 1);
    for path in ["/v1/identifiers", "/v1/identifiers:decode"] {
        let response = call(&node.state, request("POST", path, &json!({ "cpi": wrong }).to_string())).await;
        assert_eq!(response.status(), 422, "{path}");
        let found = problem(response).await;
        let field = &found.field_errors[0];
        assert!(field.field.starts_with("cpi."), "{field:?}");
        assert!(field.offset.is_some() && field.expected.is_some(), "{field:?}");
        assert!(field.message.contains("offset"), "{field:?}");
    }
    node.stop().await;
}

#[tokio::test]
async fn many_are_registered_at_once_and_each_has_its_own_result() {
    let node = node().await;
    let wrong = CPI.replacen("G110100", "G999999", 1);
    let ask = async |cpis: Value| {
        let body = json!({ "cpis": cpis }).to_string();
        call(&node.state, request("POST", "/v1/identifiers:register", &body)).await
    };
    let answer = ask(json!([CPI, wrong])).await;
    assert_eq!(answer.status(), 200);
    let results = value(answer).await["results"].clone();
    assert_eq!(results[0]["identifier"]["state"], "active", "{results}");
    assert!(results[1]["identifier"].is_null(), "{results}");
    assert_eq!(results[1]["code"], "invalid", "{results}");
    assert!(results[1]["detail"].as_str().is_some_and(|detail| detail.contains("offset")), "{results}");
    assert_eq!(problem(ask(json!([])).await).await.field_errors[0].field, "cpis");
    assert_eq!(problem(ask(json!(vec![CPI; 501])).await).await.field_errors[0].field, "cpis");
    node.stop().await;
}

#[tokio::test]
async fn a_pending_identifier_cannot_be_read_as_of_a_time() {
    let node = node().await;
    let path = format!("/v1/identifiers/{}", cpi::identifier::Cpi::parse(CPI).expect("valid").stable_key());
    assert_eq!(call(&node.state, request("GET", &path, "")).await.status(), 404);
    let both = call(&node.state, request("GET", &format!("{path}?pending=true&at=2026-01-31T08:00:00Z"), "")).await;
    assert_eq!(both.status(), 400);
    node.stop().await;
}

#[tokio::test]
async fn decoding_then_encoding_gives_the_same_text() {
    let node = node().await;
    let decoded =
        call(&node.state, request("POST", "/v1/identifiers:decode", &json!({ "cpi": CPI }).to_string())).await;
    let decoded = value(decoded).await;
    for body in [&decoded["fields"], &json!({ "fields": decoded["fields"] })] {
        let encoded = call(&node.state, request("POST", "/v1/identifiers:encode", &body.to_string())).await;
        assert_eq!(value(encoded).await, json!({ "cpi": CPI, "key": decoded["key"] }));
    }
    node.stop().await;
}

#[tokio::test]
async fn a_change_needs_the_revision_that_it_changes() {
    let node = node().await;
    let key = value(register(&node, &[], CPI).await).await["key"].as_str().expect("a key").to_owned();
    let path = format!("/v1/identifiers/{key}");
    let change = |revision: Option<&str>| {
        let mut asked = request("PUT", &path, &json!({ "cpi": CPI }).to_string());
        if let Some(revision) = revision {
            asked.headers_mut().insert("if-match", revision.parse().expect("a header"));
        }
        call(&node.state, asked)
    };
    assert_eq!(problem(change(None).await).await.field_errors[0].field, "If-Match");
    assert_eq!(problem(change(Some("\"7\"")).await).await.code, "stale_revision");
    let changed = change(Some("\"1\"")).await;
    assert_eq!(changed.status(), 200);
    assert_eq!(changed.headers()["etag"], "\"2\"");
    node.stop().await;
}

#[tokio::test]
async fn resolution_takes_texts_keys_prefixes_and_batches() {
    let node = node().await;
    let key = value(register(&node, &[], CPI).await).await["key"].clone();
    let resolve = |body: Value| call(&node.state, request("POST", "/v1/identifiers:resolve", &body.to_string()));
    for body in [json!({ "cpi": CPI }), json!({ "key": key })] {
        let response = resolve(body).await;
        assert_eq!(response.headers()["x-known-leader"], "true");
        assert_eq!(response.headers()["x-source"], "local");
        let answer = value(response).await;
        assert_eq!((&answer["identifier"]["key"], &answer["description"]["cpi"]), (&key, &json!(CPI)));
    }
    let page = value(resolve(json!({ "prefix": "cpi:1:C9111" })).await).await;
    assert_eq!(page["items"].as_array().map(Vec::len), Some(1));
    // An identifier registered after the requested time is skipped without an error.
    for (at, count) in [("2020-01-01T00:00:00Z", 0), ("2099-01-01T00:00:00Z", 1)] {
        let page = value(resolve(json!({ "prefix": "cpi:1:C9111", "at": at })).await).await;
        assert_eq!(page["items"].as_array().map(Vec::len), Some(count), "{at}: {page}");
    }
    let unknown = TaskId([1; 16]).to_string();
    let batch = value(resolve(json!({ "batch": [{ "key": key }, { "key": unknown }] })).await).await;
    assert_eq!(
        (&batch["results"][0]["resolved"]["identifier"]["key"], &batch["results"][1]["code"]),
        (&key, &json!("not_found"))
    );
    assert_eq!(problem(resolve(json!({ "key": unknown })).await).await.code, "not_found");
    assert_eq!(problem(resolve(json!({ "key": key, "cpi": CPI })).await).await.code, "invalid");
    assert_eq!(problem(resolve(json!({})).await).await.code, "invalid");
    assert_eq!(resolve(json!({ "key": key, "consistency": "linearizable" })).await.status(), 200);
    let typo = problem(resolve(json!({ "kei": key })).await).await;
    assert!(typo.field_errors[0].message.contains("did you mean `key`"), "{typo:?}");
    node.stop().await;
}

#[tokio::test]
async fn a_wrong_filter_names_its_offset() {
    let node = node().await;
    let found = problem(get(&node, "/v1/identifiers?filter=chipp%20%3D%20%22x%22").await).await;
    assert_eq!((found.status, found.field_errors[0].field.as_str()), (400, "filter"));
    assert!(found.hint.contains("chip"), "{found:?}");
    node.stop().await;
}

#[tokio::test]
async fn parameters_are_checked() {
    let node = node().await;
    for path in [
        "/v1/identifiers?limit=0",
        "/v1/identifiers?limit=many",
        "/v1/identifiers?limt=3",
        "/v1/identifiers?state=lost",
        "/v1/identifiers?page_token=zz",
        "/v1/identifiers/short",
        "/v1/identifiers/0000000000000000000000000A?at=yesterday",
        "/v1/tasks?limit=5000",
        "/v1/watch?topics=everything",
        "/v1/artifacts/sha256:12",
    ] {
        let found = problem(get(&node, path).await).await;
        assert_eq!(found.status, 400, "{path}: {found:?}");
        assert!(!found.field_errors.is_empty() || found.code == "invalid_page_token", "{path}: {found:?}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_task_document_is_refused_with_its_field_and_the_nearest_name() {
    let node = node().await;
    let post = |kind: &'static str, body: String| {
        let mut asked = request("POST", "/v1/tasks", &body);
        asked.headers_mut().insert("content-type", kind.parse().expect("a header"));
        call(&node.state, asked)
    };
    let typo = post("application/json", json!({ "name": "t", "comand": ["true"] }).to_string()).await;
    let typo = problem(typo).await;
    assert_eq!((typo.status, typo.reason.as_deref()), (422, Some("invalid_task")));
    assert_eq!(typo.field_errors[0].field, "comand");
    assert!(typo.field_errors[0].message.contains("command"), "{typo:?}");
    let yaml = problem(post("application/yaml", "name: t\ncomand: [x]\n".to_owned()).await).await;
    assert_eq!(yaml.field_errors[0].field, "comand");
    let sent = json!({ "name": "t", "command": ["./x"], "inputs": [{ "path": "x", "from": "x" }] });
    let sent = problem(post("application/json", sent.to_string()).await).await;
    assert!(sent.detail.contains("upload"), "{sent:?}");
    node.stop().await;
}

#[utoipa::path(get, path = "/v1/busy", responses((status = 200, description = "Never")))]
async fn busy() -> Result<(), ApiError> {
    Err(Reason::new(ReasonCode::Busy, "20 requests are waiting").into())
}

#[tokio::test]
async fn a_busy_node_returns_retry_after() {
    let router = node_http::server::router(node_http::routes![busy => SignedIn], state());
    let response = send(&router, request("GET", "/v1/busy", "")).await;
    assert_eq!(
        (response.status().as_u16(), &response.headers()["retry-after"]),
        (429, &"1".parse().expect("a header"))
    );
    assert_eq!(problem(response).await.reason.as_deref(), Some("busy"));
}

#[tokio::test]
async fn open_streams_are_bounded() {
    let node = node_with(HttpConfig { streams_max: 1, ..HttpConfig::default() }).await;
    let first = get(&node, "/v1/watch?topics=registry").await;
    assert_eq!(first.headers()["content-type"], "text/event-stream");
    let refused = get(&node, "/v1/watch?topics=registry").await;
    assert_eq!(refused.status(), 429);
    drop(first);
    // the producer ends once its reader is gone
    while get(&node, "/v1/watch?topics=registry").await.status() == 429 {
        tokio::task::yield_now().await;
    }
    node.stop().await;
}

#[tokio::test]
async fn artifacts_go_in_and_out_by_their_digest() {
    let node = node().await;
    let content = vec![7_u8; 300_000];
    let digest = ContentDigest::of(&content);
    let path = format!("/v1/artifacts/{digest}");
    let send = |method: &str, path: &str, content: &[u8]| {
        let mut asked = request(method, path, "");
        *asked.body_mut() = Body::from(content.to_vec());
        asked.headers_mut().insert("content-type", "application/octet-stream".parse().expect("a header"));
        call(&node.state, asked)
    };
    assert_eq!(problem(get(&node, &path).await).await.code, "not_found");
    assert_eq!(call(&node.state, request("HEAD", &path, "")).await.status(), 404);
    let other = problem(send("PUT", &path, b"something else").await).await;
    assert_eq!((other.status, other.reason.as_deref()), (422, Some("input_corrupt")));
    assert_eq!(send("PUT", &path, &content).await.status(), 201);
    assert_eq!(send("PUT", &path, &content).await.status(), 200);
    assert_eq!(value(send("POST", "/v1/artifacts", &content).await).await["digest"], digest.to_string());
    let head = call(&node.state, request("HEAD", &path, "")).await;
    assert_eq!(head.headers()["content-length"], "300000");
    let whole = axum::body::to_bytes(get(&node, &path).await.into_body(), 1 << 20).await.expect("a body");
    assert_eq!(whole, content);
    let mut rest = request("GET", &path, "");
    rest.headers_mut().insert("range", "bytes=299998-".parse().expect("a header"));
    let rest = call(&node.state, rest).await;
    assert_eq!(
        (rest.status().as_u16(), &rest.headers()["content-range"]),
        (206, &"bytes 299998-299999/300000".parse().expect("a header"))
    );
    let large = problem(send("POST", "/v1/artifacts", &vec![0; (1 << 20) + 1]).await).await;
    assert_eq!(large.code, "too_large");
    node.stop().await;
}
