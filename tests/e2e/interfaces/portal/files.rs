//! The portal's page and assets.

use super::{header, one_node, problem, request};
use e2e::ring::{Ring, RingOptions, items};
use reqwest::Method;
use serde_json::json;

const HTML: &str = "text/html,application/xhtml+xml,*/*;q=0.8";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn browsers_get_the_portal_without_credentials_and_other_clients_the_api() {
    let extra = "[rate_limits]\nanonymous_per_second = 5\nburst_s = 2".to_owned();
    let ring = Ring::start(RingOptions { nodes: 1, extra, ..RingOptions::default() }).await.unwrap();
    let node = ring.client(0).unwrap();
    let get = async |path: &str, name: &str, value: &str| {
        request(&node, Method::GET, path).header(name, value).send().await.unwrap()
    };

    let (mut nonces, mut html) = (std::collections::BTreeSet::new(), String::new());
    for path in ["/", "/index.html", "/tasks/01KB3J8Z0000000000000000AB?tab=logs", "/supply/orders"] {
        let page = get(path, "accept", HTML).await;
        assert_eq!((page.status().as_u16(), header(&page, "cache-control")), (200, "no-store"), "{path}");
        assert_eq!(header(&page, "x-content-type-options"), "nosniff");
        let policy = header(&page, "content-security-policy").to_owned();
        assert!(policy.starts_with("default-src 'none'; script-src 'self';") && !policy.contains("unsafe"), "{policy}");
        let nonce = policy.split("'nonce-").nth(1).unwrap().trim_end_matches('\'').to_owned();
        html = page.text().await.unwrap();
        assert!(html.contains(&nonce) && !html.contains("__CSP_NONCE__"), "{html}");
        assert!(nonces.insert(nonce), "a nonce was used twice");
    }

    let script = html.split('"').find(|part| part.starts_with("/assets/") && part.ends_with(".js")).unwrap();
    let compressed = get(script, "accept-encoding", "gzip, br").await;
    assert_eq!(header(&compressed, "content-encoding"), "gzip");
    assert!(header(&compressed, "cache-control").contains("immutable"));
    assert!(header(&compressed, "content-type").starts_with("text/javascript"));
    let compressed = compressed.bytes().await.unwrap();
    let plain = get(script, "accept-encoding", "identity").await;
    assert_eq!(header(&plain, "content-encoding"), "");
    // A gzip file ends with the length of its content.
    let length = u32::from_le_bytes(*compressed.last_chunk().unwrap());
    assert_eq!(plain.bytes().await.unwrap().len(), length as usize);
    let head = request(&node, Method::HEAD, script).send().await.unwrap();
    assert_eq!(header(&head, "content-length"), length.to_string());

    for path in ["/manual/docs/reference/reasons.md", "/manual/docs/reference/reasons"] {
        let source = get(path, "accept", "*/*").await;
        assert_eq!(header(&source, "content-type"), "text/plain; charset=utf-8");
        assert!(source.text().await.unwrap().starts_with("# Reason codes\n"), "{path}");
    }
    let view = get("/manual/docs/reference/task", "accept", HTML).await;
    assert!(header(&view, "content-type").starts_with("text/html"));
    assert_eq!(header(&get("/manual/docs/images/overview.png", "accept", "*/*").await, "content-type"), "image/png");
    assert_eq!(get("/manual/Cargo.toml", "accept", "*/*").await.status(), 404);

    // Far more than the address may send without credentials.
    for _ in 0..10 {
        assert_eq!(get("/login", "accept", HTML).await.status(), 200);
        assert_eq!(get("/assets/gone-0000.js", "accept", HTML).await.status(), 404);
        assert_eq!(get("/favicon.ico", "accept", "image/*").await.status(), 404);
    }
    node.post("/v1/projects", json!({ "name": "marker" })).await.unwrap();
    let audit = items(&node.get("/v1/audit", vec![]).await.unwrap());
    assert!(audit.iter().all(|record| record["outcome"] != "denied"), "{audit:?}");

    for (path, accept) in [("/v1/tasks", HTML), ("/v1/nothing", HTML), ("/tasks", "*/*")] {
        let refused = get(path, "accept", accept).await;
        assert_eq!((refused.status().as_u16(), header(&refused, "content-type")), (401, "application/problem+json"));
    }
    assert_eq!(problem(node.get("/tasks", vec![]).await)["code"], "no_route");
    assert_eq!(request(&node, Method::POST, "/").header("accept", HTML).send().await.unwrap().status(), 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_portal_can_be_turned_off() {
    let mut ring = one_node().await;
    let config = std::fs::read_to_string(&ring.nodes[0].config).unwrap();
    std::fs::write(&ring.nodes[0].config, format!("[portal]\nenabled = false\n{config}")).unwrap();
    ring.kill_and_restart(0).await.unwrap();
    let node = ring.client(0).unwrap();
    assert_eq!(request(&node, Method::GET, "/").header("accept", HTML).send().await.unwrap().status(), 401);
    let refused = problem(node.post("/v1/login-links", json!({})).await);
    assert!(refused["hint"].to_string().contains("portal.enabled"), "{refused}");
}
