//! Rate limits, the password throttle and alerts on a real node. Clients connect from different loopback addresses, and
//! 127.0.0.1 is a trusted proxy.

use crate::platforms::operations::receiver;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, command, items};
use node_webhook::sign;
use reqwest::{Method, RequestBuilder, Response};
use serde_json::{Value, json};

const PASSWORD: &str = "the right password";

/// Starts a node whose windows outlast any test.
async fn start(rate_limits: &str, alerts: &str) -> Ring {
    let extra = format!(
        "[proxy]\ntrusted = [\"127.0.0.1\"]\n[rate_limits]\npassword_window_s = 86400\n{rate_limits}\n\
         [alerts]\nwindow_s = 86400\n{alerts}\n"
    );
    Ring::start(RingOptions { nodes: 1, backend: "fake", extra, ..RingOptions::default() }).await.unwrap()
}

/// Creates a submitter with a password, and returns a token.
async fn user(ring: &Ring, name: &str) -> String {
    let admin = ring.client(0).unwrap();
    admin.post("/v1/users", json!({ "name": name, "password": PASSWORD })).await.unwrap();
    admin.post("/v1/grants", json!({ "role": "submitter", "user": name })).await.unwrap();
    admin.post("/v1/tokens", json!({ "user": name })).await.unwrap()["token"].as_str().unwrap().to_owned()
}

async fn alerts(ring: &Ring, kind: &str) -> Vec<Value> {
    items(&ring.client(0).unwrap().get("/v1/alerts", vec![("kind", Some(kind.to_owned()))]).await.unwrap())
}

/// A client at the address 127.0.0.`host`.
struct Host {
    http: reqwest::Client,
    base: String,
}

impl Host {
    fn new(ring: &Ring, host: u8) -> Self {
        let address = std::net::IpAddr::from([127, 0, 0, host]);
        let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).local_address(address).build().unwrap();
        Self { http, base: ring.client(0).unwrap().base().to_owned() }
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("{}{path}", self.base))
    }

    async fn get(&self, path: &str, token: &str) -> Response {
        self.request(Method::GET, path).bearer_auth(token).send().await.unwrap()
    }

    async fn forward(&self, token: &str, client: &str) {
        let request = self.request(Method::GET, "/v1/whoami").bearer_auth(token).header("x-forwarded-for", client);
        assert_eq!(request.send().await.unwrap().status(), 200);
    }

    async fn log_in(&self, user: &str, password: &str) -> Response {
        let request = self.request(Method::POST, "/v1/sessions").json(&json!({ "user": user, "password": password }));
        // Not a trusted proxy, so this must be ignored.
        request.header("x-forwarded-for", format!("192.0.2.{}", rand::random::<u8>())).send().await.unwrap()
    }

    /// Repeats a request until it gets 429.
    async fn exhaust(&self, path: &str, token: &str) -> Response {
        for _ in 0..2_000 {
            let response = self.get(path, token).await;
            if response.status() == 429 {
                return response;
            }
        }
        panic!("{path} is not limited");
    }
}

#[tokio::test]
async fn guessing_is_throttled_and_reported_without_locking_the_user_out() {
    let (url, received) = receiver().await;
    let limits = "password_failures = 2\npassword_failures_per_user = 4";
    let mut ring = start(limits, &format!("sprayed_users = 3\nwebhook_url = \"{url}\"")).await;
    let token = user(&ring, "ann").await;
    let (home, attacker) = (Host::new(&ring, 2), Host::new(&ring, 3));
    assert_eq!(home.log_in("ann", PASSWORD).await.status(), 201);

    let mut refusals = Vec::new();
    for (name, spelling) in [("ann", " ANN@r0"), ("misplaced-secret", "Misplaced-Secret")] {
        assert_eq!(attacker.log_in(name, "guess-1").await.status(), 401);
        assert_eq!(attacker.log_in(spelling, "guess-2").await.status(), 401);
        let refused = attacker.log_in(name, PASSWORD).await;
        assert_eq!(refused.status(), 429);
        assert!(refused.headers()["retry-after"].to_str().unwrap().parse::<u32>().unwrap() > 80_000);
        refusals.push(refused.json::<Value>().await.unwrap()["detail"].clone());
    }
    assert_eq!(refusals[0], refusals[1], "the refusal reveals which user exists");
    assert_eq!(attacker.log_in("third", "guess-1").await.status(), 401);
    assert_eq!(attacker.get("/v1/whoami", &token).await.status(), 200);

    // A stolen token is no way around the throttle.
    let change = json!({ "password": "a new password", "current_password": "guess-3" });
    for expected in [403, 403, 429] {
        let request = Host::new(&ring, 4).request(Method::PUT, "/v1/users/ann/password").bearer_auth(&token);
        assert_eq!(request.json(&change).send().await.unwrap().status(), expected);
    }
    // The user is now under attack: a new address gets one attempt, and a familiar one gets its usual number.
    let botnet = Host::new(&ring, 5);
    assert_eq!(botnet.log_in("ann", "guess-4").await.status(), 401);
    assert_eq!(botnet.log_in("ann", PASSWORD).await.status(), 429);
    assert_eq!(home.log_in("ann", "a typo").await.status(), 401);
    assert_eq!(home.log_in("ann", PASSWORD).await.status(), 201);
    assert_eq!(Host::new(&ring, 6).log_in("ann", PASSWORD).await.status(), 201);

    let guessing = alerts(&ring, "password_guessing").await;
    assert_eq!(guessing.iter().map(|alert| alert["user"].as_str()).collect::<Vec<_>>(), [None, Some("ann")]);
    assert!(guessing[1]["count"].as_u64() > Some(2), "{guessing:?}");
    assert_eq!(alerts(&ring, "password_spraying").await[0]["address"], "127.0.0.3");
    let metrics = home.get("/metrics", "").await.text().await.unwrap();
    assert!(metrics.contains("causeway_alerts_total{kind=\"password_guessing\"} 2\n"), "{metrics}");
    assert!(metrics.contains("causeway_alerts_open 3\n"), "{metrics}");
    let log = std::fs::read_to_string(&ring.nodes[0].log).unwrap();
    assert!(log.contains("repeated wrong passwords for user ann"), "{log}");

    // Without the secret nothing was sent. Delivery resumes after a crash, and the receiver rejects the first request.
    ring.put_secret(0, "webhook/alerts", b"signing secret").unwrap();
    ring.kill_and_restart(0).await.unwrap();
    let delivered = |page: &Value| {
        let all = items(page);
        all.len() == 3 && all.iter().all(|alert| alert["delivery"] == "delivered")
    };
    ring.wait_for(0, "/v1/alerts", delivered).await;
    let received = received.lock().unwrap().clone();
    assert!(received.len() >= 4, "{received:?}");
    let mut published = log;
    // The crash may have cut off an earlier request.
    for (timestamp, signature, body) in received.iter().rev().take(3) {
        assert_eq!(*signature, sign(b"signing secret", *timestamp, body));
        assert_eq!(serde_json::from_slice::<Value>(body).unwrap()["region"], "r0");
        published.push_str(str::from_utf8(body).unwrap());
    }
    for secret in ["misplaced-secret", "guess-", PASSWORD, &token] {
        assert!(!published.contains(secret), "{secret} was published");
    }
}

#[tokio::test]
async fn probes_and_new_networks_raise_alerts_that_the_cli_manages() {
    let mut ring = start("", "invalid_tokens = 3\nmissing_ids = 3\ndenials = 3").await;
    let token = user(&ring, "ann").await;
    let (proxy, direct) = (Host::new(&ring, 1), Host::new(&ring, 2));
    for client in ["192.0.2.1", "203.0.113.1, 192.0.2.200:4711"] {
        proxy.forward(&token, client).await;
    }
    assert_eq!(items(&ring.client(0).unwrap().get("/v1/alerts", Vec::new()).await.unwrap()), [Value::Null; 0]);
    for number in 0..4 {
        assert_eq!(direct.get("/v1/whoami", &format!("cwk_0.guess{number}")).await.status(), 401);
        assert_eq!(direct.get(&format!("/v1/tasks/{number:026}"), &token).await.status(), 404);
        assert_eq!(direct.get("/v1/alerts", &token).await.status(), 403);
    }
    for (kind, user) in [("token_guessing", None), ("id_enumeration", Some("ann")), ("denial_burst", Some("ann"))] {
        let found = alerts(&ring, kind).await;
        assert_eq!((found.len(), found[0]["user"].as_str(), &found[0]["count"]), (1, user, &json!(2)), "{kind}");
        assert_eq!(found[0]["address"], "127.0.0.2");
    }

    let folder = ring.nodes[0].data_dir.clone();
    let cli = |arguments: &[&str], code| {
        let output = causeway(&folder, &[&["alert"], arguments].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let shown = cli(&["show", "1"], 0);
    assert!(shown.contains("new network 127.0.0.0/24") && shown.contains("causeway token revoke"), "{shown}");
    cli(&["acknowledge", "1", "2"], 0);
    cli(&["remove", "4", "--yes"], 0);
    cli(&["show", "4"], 3);

    ring.kill_and_restart(0).await.unwrap();
    for client in ["192.0.2.9", "[2001:db8:1:2::1]", "2001:db8:1:3::1"] {
        Host::new(&ring, 1).forward(&token, client).await;
    }
    assert_eq!(cli(&["list", "--state", "open", "-o", "name"], 0), "5\n3\n");
    assert_eq!(cli(&["list", "--all", "--limit", "1", "-o", "name"], 0), "5\n3\n2\n1\n");
    assert!(cli(&["list", "--user", "ann"], 0).contains("2001:db8:1::/48"));
}

#[tokio::test]
async fn a_client_that_exceeds_its_limits_gets_429_and_others_do_not() {
    let ring = start("user_per_second = 1\nanonymous_per_second = 1\nburst_s = 3", "").await;
    let (ann, bob) = (user(&ring, "ann").await, user(&ring, "bob").await);
    let host = Host::new(&ring, 1);
    let first = host.get("/v1/whoami", &ann).await;
    assert_eq!(first.headers()["ratelimit-policy"], "\"user\";q=3;w=3");
    assert_eq!(first.headers()["ratelimit"], "\"user\";r=2;t=1");
    let refused = host.exhaust("/v1/whoami", &ann).await;
    let names = ["retry-after", "ratelimit", "ratelimit-limit", "ratelimit-remaining", "ratelimit-reset"];
    assert_eq!(names.map(|name| refused.headers()[name].to_str().unwrap()), ["1", "\"user\";r=0;t=1", "3", "0", "1"]);
    assert!(refused.text().await.unwrap().contains("rate_limits.user_per_second"));

    // The CLI waits for the bucket to refill, also between the requests of an upload.
    let file = ring.folder().join("empty");
    let target = node_cli::Target { url: host.base.clone(), key: Some(ann.clone().into()), ca_file: None, node: None };
    let client = node_cli::Client::new(target, WAIT_TIMEOUT).unwrap();
    std::fs::write(&file, "").unwrap();
    let empty = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855".parse().unwrap();
    assert!(!client.has_artifact(empty).await.unwrap());
    client.upload(empty, &file, drop).await.unwrap();
    let mut list = command(&ring.nodes[0].data_dir, &["task", "list"]).unwrap();
    let listed = list.env("CAUSEWAY_TOKEN", &ann).output().unwrap();
    assert!(listed.status.success(), "{listed:?}");

    host.exhaust("/v1/whoami", "cwk_0.stale").await;
    assert_eq!(Host::new(&ring, 2).get("/v1/whoami", "cwk_0.stale").await.status(), 401);
    assert_eq!(host.get("/v1/whoami", &bob).await.status(), 200);
    assert_eq!(host.log_in("bob", PASSWORD).await.status(), 201);
    let api_key = std::fs::read_to_string(ring.nodes[0].data_dir.join("api.key")).unwrap();
    for path in ["/v1/whoami", "/livez"].repeat(20) {
        let response = host.get(path, api_key.trim()).await;
        assert_eq!((response.status().as_u16(), response.headers().get("ratelimit")), (200, None));
    }
}

#[tokio::test]
async fn one_user_cannot_take_all_streams() {
    let ring = start("user_share_percent = 1", "").await;
    let (ann, bob) = (user(&ring, "ann").await, user(&ring, "bob").await);
    let host = Host::new(&ring, 1);
    let mut open = Vec::new();
    // One percent of the default `http.streams_max`.
    for expected in [200, 200, 200, 200, 200, 429] {
        open.push(host.get("/v1/watch", &ann).await);
        assert_eq!(open.last().unwrap().status(), expected);
    }
    assert_eq!(host.get("/v1/watch", &bob).await.status(), 200);
    drop(open);
    ring.wait_until("the closed streams no longer count", || async {
        host.get("/v1/watch", &ann).await.status() == 200
    })
    .await;
}
