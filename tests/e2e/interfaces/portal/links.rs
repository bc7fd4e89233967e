//! One-time login links, and what a browser can do with the session cookie.

use super::{Browser, header, one_node, problem, request, run, text, with_token};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, has, items, shell_task};
use reqwest::Method;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_logs_in_once_and_the_cookie_opens_downloads_streams_and_invoices() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let (node, other) = (ring.client(0).unwrap(), ring.client(1).unwrap());
    let printed = causeway(&ring.nodes[0].data_dir, &["portal", "--no-open"]).unwrap().stdout;
    let printed = String::from_utf8(printed).unwrap();
    let code = printed.trim().strip_prefix(&format!("{}/login#code=", node.base())).unwrap();
    let link = json!({ "code": code });
    assert_eq!(Browser::redeem(&other, &link).await.err(), Some(401));
    let mut browser = Browser::redeem(&node, &link).await.unwrap();
    assert_eq!(Browser::redeem(&node, &link).await.err(), Some(401));

    // A browser sends the cookies of all ports of a host to each of them.
    let elsewhere = Browser::log_in(&other).await.cookie;
    assert_ne!(elsewhere.split('=').next(), browser.cookie.split('=').next());
    browser.cookie = format!("{elsewhere}; {}", browser.cookie);
    for (node, principal) in [(&node, "operator@r0"), (&other, "operator@r1")] {
        assert_eq!(browser.open(node, "/v1/whoami").await.json::<Value>().await.unwrap()["principal"], principal);
    }
    let anonymous = request(&node, Method::GET, "/v1/login-methods").send().await.unwrap();
    for (response, signed_in) in [(anonymous, false), (browser.open(&node, "/v1/login-methods").await, true)] {
        assert_eq!(response.json::<Value>().await.unwrap()["signed_in"], signed_in);
    }
    let lasting = browser.request(&node, Method::POST, "/v1/tokens").json(&json!({})).send().await.unwrap();
    assert_eq!(lasting.status(), 409, "the operator's session must not outlive itself as a token");

    let mut events = browser.open(&node, "/v1/watch?topics=tasks").await;
    let task = run(&node, shell_task("job", "echo result > out; sleep 0.2", &["r1"])).await;
    let mut received = String::new();
    while !received.contains("\"succeeded\"") {
        let chunk = tokio::time::timeout(WAIT_TIMEOUT, events.chunk()).await.unwrap().unwrap().unwrap();
        received.push_str(&String::from_utf8_lossy(&chunk));
    }
    let download = browser.open(&node, &format!("/v1/artifacts/{}", text(&task["artifacts"][0]["digest"]))).await;
    assert_eq!(header(&download, "x-content-type-options"), "nosniff");
    assert_eq!(download.text().await.unwrap(), "result\n");

    ring.wait_for(1, "/v1/receipts", has("/items/0/state", "confirmed")).await;
    let period = other.get("/v1/statements", vec![]).await.unwrap()["items"][0]["period"].clone();
    other.post("/v1/statements:close", json!({ "period": period })).await.unwrap();
    let invoices = ring.wait_for(0, "/v1/invoices", |page| page["items"][0].is_object()).await;
    let number = invoices["items"][0]["number"].clone();
    let invoice = browser.open(&node, &format!("/v1/invoices/{}/html", text(&number))).await;
    assert!(invoice.status() == 200 && header(&invoice, "content-type").starts_with("text/html"));
    assert!(!std::fs::read_to_string(ring.nodes[0].data_dir.join("audit.log")).unwrap().contains(code));

    // The session survives a restart, but not the replacement of the key that began it.
    ring.kill_and_restart(0).await.unwrap();
    assert_eq!(browser.open(&ring.client(0).unwrap(), "/v1/whoami").await.status(), 200);
    std::fs::remove_file(ring.nodes[0].data_dir.join("api.key")).unwrap();
    ring.kill_and_restart(0).await.unwrap();
    assert_eq!(browser.open(&ring.client(0).unwrap(), "/v1/whoami").await.status(), 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_gives_no_more_than_the_token_that_asked_for_it() {
    let ring = one_node().await;
    let admin = ring.client(0).unwrap();
    admin.post("/v1/users", json!({ "name": "ci" })).await.unwrap();
    admin.post("/v1/grants", json!({ "user": "ci", "role": "submitter" })).await.unwrap();
    let scope = json!({ "user": "ci", "permissions": ["view"], "project": "default", "ttl_s": 600 });
    let token = admin.post("/v1/tokens", scope).await.unwrap();
    let ci = with_token(&admin, &token);
    assert_eq!(problem(ci.post("/v1/login-links", json!({ "ttl_s": 0 })).await)["status"], 422);
    let unused = ci.post("/v1/login-links", json!({ "ttl_s": 86_400 })).await.unwrap();
    assert_eq!(unused["expires_at"], token["expires_at"]);

    let browser = Browser::log_in(&ci).await;
    let (own, theirs) = (
        browser.open(&ci, "/v1/whoami").await.json::<Value>().await.unwrap(),
        ci.get("/v1/whoami", vec![]).await.unwrap(),
    );
    assert_eq!((&own["rights"], &own["expires_at"]), (&theirs["rights"], &theirs["expires_at"]));
    let post = async |path| browser.request(&ci, Method::POST, path).json(&json!({})).send().await.unwrap();
    assert_eq!(post("/v1/tokens").await.status(), 403);
    let second = Browser::redeem(&ci, &post("/v1/login-links").await.json().await.unwrap()).await.unwrap();
    let leaving = Browser::log_in(&ci).await;
    assert_eq!(leaving.request(&ci, Method::DELETE, "/v1/sessions/current").send().await.unwrap().status(), 204);

    let short = ci.post("/v1/login-links", json!({ "ttl_s": 1 })).await.unwrap();
    let expires: jiff::Timestamp = text(&short["expires_at"]).parse().unwrap();
    ring.wait_until("the link expires", || async { jiff::Timestamp::now() > expires }).await;
    assert_eq!(Browser::redeem(&ci, &short).await.err(), Some(401));

    // At the limit of sessions, a new one would evict the oldest, which is its own issuer.
    let mut refusal = None;
    for _ in 0..50 {
        refusal = Browser::redeem(&ci, &post("/v1/login-links").await.json().await.unwrap()).await.err();
    }
    assert_eq!(refusal, Some(409));

    admin.post("/v1/tokens:revoke", json!({ "token": token["token"] })).await.unwrap();
    for session in [&browser, &second] {
        assert_eq!(session.open(&ci, "/v1/whoami").await.status(), 401);
    }
    assert_eq!(Browser::redeem(&ci, &unused).await.err(), Some(401));
    assert!(items(&admin.get("/v1/tokens", vec![]).await.unwrap()).iter().all(|token| token["state"] == "revoked"));
}
