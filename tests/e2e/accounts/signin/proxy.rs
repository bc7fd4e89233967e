//! Logins through a proxy at which TLS ends.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_trusted_proxy_makes_links_https_and_cookies_secure() {
    for (trusted, scheme) in [("127.0.0.1", "https"), ("192.0.2.1", "http")] {
        let extra = format!("[proxy]\ntrusted = [{trusted:?}]\n");
        let ring = Ring::start(RingOptions { nodes: 1, extra, ..RingOptions::default() }).await.unwrap();
        let client = ring.client(0).unwrap();
        let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
        let post = |path: &str, body: Value| {
            let request = http.post(format!("{}{path}", client.base())).json(&body);
            request.header("host", "node.invalid").header("x-forwarded-proto", "https")
        };
        let key = std::fs::read_to_string(ring.nodes[0].data_dir.join("api.key")).unwrap();
        let response = post("/v1/login-links", json!({})).bearer_auth(key.trim()).send().await.unwrap();
        let link: Value = response.json().await.unwrap();
        assert!(link["url"].as_str().unwrap().starts_with(&format!("{scheme}://node.invalid/login#")), "{link}");
        let response = post("/v1/sessions:redeem", json!({ "code": link["code"] })).send().await.unwrap();
        let cookie = response.headers()["set-cookie"].to_str().unwrap();
        assert_eq!(cookie.ends_with("; Secure"), scheme == "https", "{cookie}");
    }
}
