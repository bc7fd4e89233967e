//! A browser's session: the cookie and its CSRF token.

use e2e::ring::Ring;
use reqwest::Method;
use serde_json::{Value, json};

pub(super) async fn a_cookie_changes_nothing_without_its_csrf_token_and_ends_with_a_new_password(ring: &Ring) {
    let admin = ring.client(0).unwrap();
    admin.post("/v1/users", json!({ "name": "alice", "password": "first password" })).await.unwrap();
    let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    let request = |method, path: &str| http.request(method, format!("{}{path}", admin.base()));
    let log_in = async |user: &str, password: &str| {
        let body = json!({ "user": user, "password": password, "cookie": true });
        let response = request(Method::POST, "/v1/sessions").json(&body).send().await.unwrap();
        let cookie = response.headers().get("set-cookie").map(|value| value.to_str().unwrap().to_owned());
        (cookie, response.json::<Value>().await.unwrap())
    };

    let ((none, wrong), (_, unknown)) =
        (log_in("alice", "not the password").await, log_in("bob", "first password").await);
    assert_eq!((none, &wrong["status"]), (None, &json!(401)));
    assert_eq!(wrong["detail"], unknown["detail"], "a refusal does not reveal which users exist");

    let ((cookie, session), (elsewhere, _)) =
        (log_in("Alice", "first password").await, log_in("alice", "first password").await);
    let (cookie, elsewhere) = (cookie.unwrap(), elsewhere.unwrap());
    assert!(cookie.contains("; HttpOnly") && cookie.contains("; SameSite=") && session["token"].is_null(), "{cookie}");
    let csrf = session["csrf_token"].as_str().unwrap();
    let status = async |method, path: &str, cookie: &str, csrf: &str| {
        let body = json!({ "password": "second password", "current_password": "first password" });
        let request = request(method, path).header("cookie", cookie.split(';').next().unwrap());
        request.header("x-csrf-token", csrf).json(&body).send().await.unwrap().status().as_u16()
    };
    assert_eq!(status(Method::GET, "/v1/whoami", &cookie, "").await, 200);
    assert_eq!(status(Method::PUT, "/v1/users/alice/password", &cookie, "").await, 403);
    assert_eq!(status(Method::PUT, "/v1/users/alice/password", &elsewhere, csrf).await, 403);
    assert_eq!(status(Method::PUT, "/v1/users/alice/password", &cookie, csrf).await, 204);
    assert_eq!(status(Method::GET, "/v1/whoami", &elsewhere, "").await, 401);
    assert_eq!(status(Method::DELETE, "/v1/sessions/current", &cookie, csrf).await, 204);
    assert_eq!(status(Method::GET, "/v1/whoami", &cookie, "").await, 401);
}
