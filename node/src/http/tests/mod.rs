//! Tests that apply to every documented route: routing, problem details, authentication and limits.

mod audit;
mod permissions;
mod routes;

use super::*;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use node_api::auth;
use node_api::problem::{Code, Problem};
use node_config::HttpConfig;
use node_telemetry::metrics::Metrics;
use std::sync::Arc;
use tower::ServiceExt as _;

const KEY: &str = "cwk_0123456789abcdef0123456789abcdef";

fn state_with(limits: HttpConfig) -> AppState {
    state_of(limits, Extensions::new())
}

/// A node with users, the built-in dictionary and the services in `extensions`.
fn state_of(limits: HttpConfig, mut extensions: Extensions) -> AppState {
    let region = "beijing".parse().expect("a region");
    let state =
        AppState::new(region, "m1", auth::ApiKey::of(KEY), limits, Arc::new(Metrics::new()), None).expect("in memory");
    let access = node_access::Access::open("beijing", None).expect("in memory");
    extensions.insert(access.authority());
    extensions.insert(access);
    extensions.insert(node_registry::dictionary::DictionaryService::default());
    state.set_extensions(extensions);
    state
}

pub(super) fn state() -> AppState {
    state_with(HttpConfig::default())
}

fn request(method: &str, path: &str, body: &str) -> Request<Body> {
    Request::builder()
        .method(method)
        .uri(path)
        .header("authorization", format!("Bearer {KEY}"))
        .header("content-type", "application/json")
        .body(Body::from(body.to_owned()))
        .expect("a request")
}

async fn call(state: &AppState, request: Request<Body>) -> Response {
    send(&router(state.clone()), request).await
}

/// For tests with many requests, since building the router is slow.
async fn send(router: &axum::Router, request: Request<Body>) -> Response {
    router.clone().oneshot(request).await.expect("the router never fails")
}

async fn problem(response: Response) -> Problem {
    assert_eq!(response.headers()["content-type"], "application/problem+json");
    let status = response.status().as_u16();
    let bytes = axum::body::to_bytes(response.into_body(), 1 << 20).await.expect("a body");
    let problem: Problem = serde_json::from_slice(&bytes).expect("a problem");
    assert_eq!(problem.status, status);
    assert!(Code::ALL.iter().any(|code| code.text() == problem.code), "{problem:?}");
    assert_eq!(problem.kind, format!("{}{}", node_api::problem::TYPE_BASE, problem.code));
    assert_eq!(problem.trace_id.len(), 32, "{problem:?}");
    assert!(!problem.hint.is_empty() && !problem.title.is_empty() && !problem.detail.is_empty(), "{problem:?}");
    problem
}

/// Every operation of the document: method, path with its parameters filled in, whether it has a JSON body and is open.
fn operations() -> Vec<(String, String, bool, bool)> {
    let document = document();
    let mut out = Vec::new();
    for (path, item) in document["paths"].as_object().expect("paths") {
        for (method, operation) in item.as_object().expect("an item") {
            let filled: String = path
                .split('/')
                .map(|part| if part.starts_with('{') { "0000000000000000000000000A" } else { part })
                .collect::<Vec<_>>()
                .join("/");
            let body = operation["requestBody"]["content"]["application/json"].is_object();
            let open = operation["security"] == serde_json::json!([{}]);
            out.push((method.to_uppercase(), filled, body, open));
        }
    }
    assert!(out.len() >= 5);
    out
}

#[tokio::test]
async fn every_documented_operation_is_routed_and_undocumented_methods_are_problems() {
    let router = router(state());
    let all = operations();
    for (method, path, ..) in &all {
        let response = send(&router, request(method, path, "{}")).await;
        assert_ne!(response.status(), StatusCode::METHOD_NOT_ALLOWED, "{method} {path}");
        if response.status() == StatusCode::NOT_FOUND {
            assert_ne!(problem(response).await.code, "no_route", "{method} {path}");
        }
    }
    for (_, path, ..) in &all {
        for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
            let known = all.iter().any(|(m, p, ..)| m == method && p == path);
            if !known {
                let response = send(&router, request(method, path, "{}")).await;
                assert_eq!(response.status(), StatusCode::METHOD_NOT_ALLOWED, "{method} {path}");
                assert!(response.headers().contains_key("allow"));
                assert_eq!(problem(response).await.code, "method_not_allowed");
            }
        }
    }
}

#[tokio::test]
async fn without_a_key_every_operation_but_the_open_ones_is_refused() {
    let router = router(state());
    for (method, path, _, open) in operations() {
        for header in [None, Some("Bearer cwk_wrong")] {
            let mut asked = request(&method, &path, "{}");
            asked.headers_mut().remove("authorization");
            if let Some(header) = header {
                asked.headers_mut().insert("authorization", header.parse().expect("a header"));
            }
            let response = send(&router, asked).await;
            if open {
                assert_ne!(response.status(), StatusCode::UNAUTHORIZED, "{method} {path}");
            } else {
                assert_eq!(response.status(), StatusCode::UNAUTHORIZED, "{method} {path}");
                assert_eq!(response.headers()["www-authenticate"], "Bearer");
                if method != "HEAD" {
                    assert_eq!(problem(response).await.code, "unauthenticated");
                }
            }
        }
    }
}

#[tokio::test]
async fn malformed_bodies_get_the_same_problem_shape_everywhere() {
    let limits = HttpConfig { body_bytes_max: 1024, ..HttpConfig::default() };
    let router = router(state_with(limits));
    for (method, path, body, _) in operations().into_iter().filter(|(_, _, body, _)| *body) {
        assert!(body);
        let response = send(&router, request(&method, &path, "{")).await;
        assert_eq!(problem(response).await.code, "malformed_body", "{method} {path}");

        let mut text = request(&method, &path, "{}");
        text.headers_mut().insert("content-type", "text/plain".parse().expect("a header"));
        let response = send(&router, text).await;
        assert_eq!(problem(response).await.code, "unsupported_media_type", "{method} {path}");

        let response = send(&router, request(&method, &path, &format!("\"{}\"", "x".repeat(2000)))).await;
        assert_eq!(problem(response).await.code, "too_large", "{method} {path}");

        let response = send(&router, request(&method, &path, "{\"no_such_field_at_all\": 1}")).await;
        let found = problem(response).await;
        assert!(found.status < 500, "{method} {path}: {found:?}");
        assert!(!found.field_errors.is_empty(), "{method} {path}: {found:?}");
    }
}

#[tokio::test]
async fn unknown_paths_are_problems_and_keep_the_callers_trace() {
    let state = state();
    let mut asked = request("GET", "/v1/nothing", "");
    let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    asked.headers_mut().insert("traceparent", trace.parse().expect("a header"));
    let response = call(&state, asked).await;
    assert_eq!(response.headers()["x-source-node"], "m1");
    let parent = response.headers()["traceparent"].to_str().expect("text").to_owned();
    assert!(parent.starts_with("00-4bf92f3577b34da6a3ce929d0e0e4736-"), "{parent}");
    let found = problem(response).await;
    assert_eq!((found.code.as_str(), found.instance.as_str()), ("no_route", "/v1/nothing"));
    assert_eq!(found.trace_id, "4bf92f3577b34da6a3ce929d0e0e4736");
    assert_eq!(found.region.as_deref(), Some("beijing"));
}

#[tokio::test]
async fn too_many_writes_are_answered_with_a_time_to_wait() {
    let limits = HttpConfig { writes_per_second: 1, ..HttpConfig::default() };
    let state = state_with(limits);
    let first = call(&state, request("POST", "/v1/anything", "{}")).await;
    assert_eq!(first.status(), StatusCode::NOT_FOUND);
    // On a slow machine, a second may pass between two requests.
    let first_refusal = async |path: &str| {
        for _ in 0..10 {
            let response = call(&state, request("POST", path, "{}")).await;
            if response.status() == StatusCode::TOO_MANY_REQUESTS {
                return Some(response);
            }
        }
        None
    };
    let second = first_refusal("/v1/anything").await.expect("a write is refused");
    assert_eq!(second.headers()["retry-after"], "1");
    assert!(problem(second).await.retryable);
    for (path, limited) in [("/v1/identifiers:register", true), ("/v1/identifiers:decode", false)] {
        assert_eq!(first_refusal(path).await.is_some(), limited, "{path}");
    }
    let read = call(&state, request("GET", "/v1/anything", "")).await;
    assert_eq!(read.status(), StatusCode::NOT_FOUND, "reads are not limited");
}

#[tokio::test]
async fn beyond_its_concurrency_the_node_sheds_and_stays_observable() {
    let state = state();
    state.in_flight().store(state.limits().concurrency_max, std::sync::atomic::Ordering::Relaxed);
    let response = call(&state, request("GET", "/v1/anything", "")).await;
    assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert!(response.headers().contains_key("retry-after"));
    assert_eq!(problem(response).await.code, "overloaded");
    let response = call(&state, request("GET", "/livez", "")).await;
    assert_eq!(response.status(), StatusCode::OK);
}

#[tokio::test]
async fn the_document_is_complete() {
    let document = document();
    assert_eq!(document["openapi"], "3.1.0");
    let schemas = document["components"]["schemas"].as_object().expect("schemas");
    let mut references = Vec::new();
    collect_references(&document, &mut references);
    for reference in references {
        let pointer = reference.strip_prefix('#').expect("a local reference");
        assert!(document.pointer(pointer).is_some(), "{reference} leads nowhere");
    }
    assert!(schemas.contains_key("Problem") && schemas.contains_key("TaskSpec"));
    let mut names = std::collections::BTreeSet::new();
    for (path, item) in document["paths"].as_object().expect("paths") {
        for (method, operation) in item.as_object().expect("an item") {
            assert!(!operation["summary"].as_str().unwrap_or_default().is_empty(), "{method} {path} has no summary");
            assert!(names.insert(operation["operationId"].to_string()), "{method} {path} has another's name");
            let good =
                operation["responses"].as_object().into_iter().flatten().filter(|(status, _)| status.starts_with('2'));
            for body in good.map(|(_, response)| response).chain([&operation["requestBody"]]) {
                for (kind, content) in body["content"].as_object().into_iter().flatten() {
                    let shown = !content["example"].is_null() || content["examples"].is_object();
                    assert!(shown, "{method} {path}: {kind} has no example");
                }
            }
            let responses = operation["responses"].as_object().expect("responses");
            assert!(
                responses.keys().any(|status| status.starts_with(['2', '3']) || status == "101"),
                "{method} {path} has no good answer"
            );
            assert!(responses.contains_key("500"), "{method} {path} has no error list");
            assert!(
                operation["x-permission-scope"].is_string(),
                "{method} {path} is not registered with `node_http::routes!`"
            );
            if operation["security"] != serde_json::json!([{}]) {
                assert!(responses.contains_key("401") && responses.contains_key("503"), "{method} {path}");
            }
        }
    }
    let served = call(&state(), Request::get("/v1/openapi.json").body(Body::empty()).expect("a request")).await;
    let bytes = axum::body::to_bytes(served.into_body(), 16 << 20).await.expect("a body");
    let served: serde_json::Value = serde_json::from_slice(&bytes).expect("JSON");
    assert_eq!(served, document, "what is generated is what is served");
}

/// Writes that are idempotent without a key: they set a state, cast a vote that counts once, store content by digest,
/// or only read.
const REPEATABLE: &[&str] = &[
    "/v1/identifiers:decode",
    "/v1/identifiers:encode",
    "/v1/identifiers:resolve",
    "/v1/dictionary/changes",
    "/v1/registry/snapshots",
    "/v1/checkpoints",
    // A name is created once; a second request gets 409.
    "/v1/projects",
    "/v1/volumes",
    "/v1/machines",
    "/v1/machines/{machine}",
    "/v1/machines/{machine}/start",
    "/v1/machines/{machine}/stop",
    "/v1/machines/{machine}/restart",
    "/v1/hosted-machines/{id}/stop",
    "/v1/pools/{pool}/machines",
    "/v1/services:parse",
    "/v1/services/{service}",
    "/v1/services/{service}/scale",
    "/v1/services/{service}/rollback",
    "/v1/services/{service}/restart",
    "/v1/workspaces",
    "/v1/workspaces/{workspace}/spec",
    "/v1/workspaces/{workspace}/document",
    "/v1/workspaces/{workspace}/start",
    "/v1/workspaces/{workspace}/stop",
    "/v1/pools/{pool}/exec",
    "/v1/tasks/{id}/apps",
    "/v1/projects/{project}/policy",
    "/v1/datasets/{dataset}/shares/{region}/{project}",
    "/v1/dataset-offers:accept",
    "/v1/dataset-cache/guests/{region}/hand-over",
    "/v1/datasets:recover",
    // They state the restrictions that remain.
    "/v1/datasets/{dataset}/declassify",
    "/v1/tasks/{id}/declassify",
    "/v1/volumes/{volume}/declassify",
    "/v1/users",
    "/v1/groups",
    "/v1/roles",
    "/v1/users/{user}",
    "/v1/users/{user}/password",
    "/v1/groups/{group}/members/{user}",
    "/v1/roles/{role}",
    "/v1/grants",
    "/v1/tokens:revoke",
    // Replaying these responses would mean storing their secrets. A lost token is revoked or expires.
    "/v1/tokens",
    "/v1/services/{service}/keys",
    "/v1/sessions",
    "/v1/sessions:redeem",
    "/v1/login-links",
    "/v1/project-invitations",
    "/v1/project-invitations:accept",
    "/v1/project-invitations:inspect",
    "/v1/project-invitations:register",
    "/v1/workers:invite",
    "/v1/standby:invite",
    // The node that would replay the response is no longer the active one.
    "/v1/standby:promote",
    "/v1/sso/device",
    "/v1/sso/device:poll",
    "/v1/members/{member}/approve",
    "/v1/members/{member}/suspend",
    "/v1/members/{member}/resume",
    "/v1/members/{member}/expel",
    "/v1/members/{member}/enterprises",
    "/v1/members/{member}/recover",
    "/v1/members/{member}/location",
    "/v1/members/{member}/test",
    "/v1/paths/check",
    "/v1/members/invitations:revoke",
    "/v1/keys:rotate",
    "/v1/policy",
    "/v1/proposals/{id}/vote",
    "/v1/governance/rules",
    "/v1/pools/{pool}/cordon",
    "/v1/pools/{pool}/uncordon",
    "/v1/pools/{pool}/drain",
    "/v1/pools/{pool}/signal",
    "/v1/pools/{pool}/spot",
    "/v1/pools/{pool}/chip-privacy",
    "/v1/pools/{pool}/booking-terms",
    "/v1/pools/{pool}/elastic",
    "/v1/pools/{pool}/series",
    "/v1/workers/{worker}/network",
    "/v1/pool-definitions/{pool}",
    "/v1/pool-definitions/{pool}/settings",
    "/v1/pool-definitions/{pool}/software",
    "/v1/pool-definitions/{pool}/attributes",
    "/v1/pool-definitions/{pool}/activate",
    "/v1/pool-definitions/{pool}/deactivate",
    "/v1/pool-definitions/{pool}/retire",
    "/v1/pool-definitions:import",
    "/v1/pool-definitions/{pool}/forget",
    "/v1/pool-form",
    "/v1/pool-precedence",
    "/v1/pool-submissions",
    "/v1/pool-submissions/{id}/approve",
    "/v1/pool-submissions/{id}/reject",
    "/v1/pool-submissions/{id}/withdraw",
    "/v1/partners",
    "/v1/partners/{partner}",
    "/v1/partners/{partner}/decisions",
    "/v1/partners/{partner}/documents",
    "/v1/partners/{partner}/margins",
    "/v1/partners/{partner}/payouts",
    "/v1/orders/{order}/access",
    "/v1/orders/{order}/attachments",
    "/v1/order-templates/{pool}/{kind}",
    "/v1/clock/confirm",
    "/v1/mail:test",
    "/v1/alerts:test",
    "/v1/notifications:test",
    "/v1/guests/{id}/evict",
    "/v1/pseudonyms/{guest}/ban",
    "/v1/pseudonyms/{guest}/unban",
    "/v1/pseudonyms/{guest}/resolve",
    "/v1/alerts/{id}/acknowledge",
    "/v1/secrets/{secret}",
    "/v1/tasks/{id}/retry",
    "/v1/tasks/{id}/raise",
    "/v1/tasks/{id}/extend",
    "/v1/tasks/{id}/extend:quote",
    "/v1/quotas/projects/{project}",
    "/v1/quotas/partners/{member}",
    "/v1/tariffs/{tariff}",
    "/v1/budgets/{project}/{currency}/{span}",
    "/v1/approval-thresholds/{project}/{currency}",
    "/v1/approvals/{approval}/approve",
    "/v1/approvals/{approval}/reject",
    "/v1/tasks:estimate",
    "/v1/bookings:estimate",
    "/v1/services:estimate",
    "/v1/volumes:estimate",
    "/v1/volumes/{volume}/snapshots:estimate",
    "/v1/workspaces:estimate",
    "/v1/tasks:quote",
    "/v1/tasks/{id}/retry:quote",
    "/v1/workspaces:quote",
    "/v1/workspaces/{workspace}/start:quote",
    "/v1/workspaces/{workspace}/extend:quote",
    "/v1/services:quote",
    "/v1/machines:quote",
    "/v1/bookings:quote",
    "/v1/services/{service}/scale:quote",
    "/v1/services/{service}/rollback:quote",
    "/v1/services/{service}/restart:quote",
    "/v1/machines/{machine}/start:quote",
    "/v1/machines/{machine}/resize:quote",
    "/v1/bookings/{booking}/extend:quote",
    "/v1/volumes:quote",
    "/v1/volumes/{volume}/snapshot-settings:quote",
    "/v1/datasets/{dataset}/copy:quote",
    "/v1/operations:quote",
    "/v1/credit/probes:quote",
    "/v1/volumes/{volume}/resize:quote",
    "/v1/bookings",
    "/v1/bookings/{booking}/extend",
    "/v1/bookings/{booking}/cancel",
    "/v1/prepaid:limit",
    "/v1/prepaid:top-up",
    "/v1/vouchers",
    "/v1/vouchers/{voucher}/revoke",
    "/v1/hosts/{host}/check",
    "/v1/hosts/{host}/exclude",
    "/v1/hosts/{host}/return",
    "/v1/workers/{worker}/drain",
    "/v1/workers/{worker}/uncordon",
    "/v1/workers/{worker}/readmit",
    "/v1/region/cordon",
    "/v1/region/uncordon",
    "/v1/region/drain",
    "/v1/region/leave",
    "/v1/adapters/{adapter}/reset",
    "/v1/adapters/{adapter}/test",
    "/v1/adapters/{adapter}/addition",
    "/v1/operations/{id}/look",
    "/v1/callbacks/{adapter}",
    "/v1/receipts/{receipt}/correct",
    "/v1/receipts/{receipt}/approve",
    "/v1/receipts/{receipt}/dispute",
    "/v1/credit-notes",
    "/v1/credit-notes/{note}/approve",
    "/v1/credit-notes/{note}/reject",
    "/v1/credit-notes/{note}/withdraw",
    "/v1/statements:close",
    "/v1/statements/{statement}/approve",
    "/v1/payments",
    "/v1/payments:confirm",
    "/v1/payments:reject",
    "/v1/credit/appeals",
    "/v1/credit/appeals/{appeal}/decision",
    "/v1/credit/probes",
    "/v1/plans",
    "/v1/tasks:validate",
    "/v1/artifacts:missing",
    "/v1/artifacts:received",
    "/v1/datasets/{dataset}",
    "/v1/datasets/{dataset}/fetch",
    "/v1/datasets/{dataset}/copies",
    "/v1/datasets/{dataset}/versions:estimate",
    "/v1/datasets/{dataset}/copies/{region}",
    "/v1/dataset-cache",
    "/v1/scheduling-policy",
    "/v1/scheduling-policy:reset",
    "/v1/scheduling-policy:preview",
    "/v1/tasks/{id}/cancel",
    "/v1/tasks/{id}/ticket",
    "/v1/tasks/{id}/results/keep",
    "/v1/storage/claim",
    "/v1/storage/empty",
    "/v1/storage/verify",
    "/v1/volume-quotas/partners/{region}",
    "/v1/volume-quotas/projects/{project}",
    "/v1/volumes/{volume}",
    "/v1/volumes/{volume}/snapshot-settings",
    // While one is in progress, a second request gets 409.
    "/v1/volumes/{volume}/move",
    "/v1/volumes/{volume}/snapshots",
    "/v1/artifacts",
    "/v1/artifacts/{digest}",
    "/v1/artifacts/{digest}/chunks",
    "/v1/artifacts/{digest}/chunks",
];

#[test]
fn every_write_takes_an_idempotency_key_or_needs_none() {
    let document = document();
    let mut without = Vec::new();
    for (path, item) in document["paths"].as_object().expect("paths") {
        for (method, operation) in item.as_object().expect("an item") {
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let takes_key = parameters.into_iter().any(|one| one["name"] == "Idempotency-Key");
            match method.as_str() {
                "post" | "put" | "patch" if !takes_key => without.push(path.as_str()),
                "get" | "head" | "delete" => assert!(!takes_key, "{method} {path}"),
                _ => {}
            }
        }
    }
    without.sort_unstable();
    let mut repeatable = REPEATABLE.to_vec();
    repeatable.sort_unstable();
    assert_eq!(without, repeatable);
}

fn collect_references(value: &serde_json::Value, out: &mut Vec<String>) {
    match value {
        serde_json::Value::Object(object) => {
            for (key, value) in object {
                match value {
                    serde_json::Value::String(text) if key == "$ref" => out.push(text.clone()),
                    _ => collect_references(value, out),
                }
            }
        }
        serde_json::Value::Array(items) => items.iter().for_each(|item| collect_references(item, out)),
        _ => {}
    }
}

#[tokio::test]
async fn a_server_refuses_to_listen_beyond_loopback_without_tls() {
    let limits = HttpConfig { listen: "0.0.0.0:0".to_owned(), ..HttpConfig::default() };
    assert!(matches!(serve(state_with(limits)).await, Err(ServeError::NoTls { .. })));
}

#[tokio::test]
async fn a_server_listens_answers_and_stops() {
    let limits = HttpConfig { listen: "127.0.0.1:0".to_owned(), ..HttpConfig::default() };
    let server = serve(state_with(limits)).await.expect("listens");
    let url = format!("{}/livez", server.url());
    adapter_dial::tls::install_provider();
    let client = reqwest::Client::builder().no_proxy().build().expect("a client");
    assert_eq!(client.get(&url).send().await.expect("an answer").text().await.expect("text"), "ok\n");
    server.stop(std::time::Duration::from_millis(200)).await;
    assert!(client.get(&url).send().await.is_err());
}
