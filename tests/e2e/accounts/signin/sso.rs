//! Both single sign-on flows against a real provider.

use super::provider::{Browser, PUBLIC_URL, Provider, location};
use super::*;
use e2e::ring::has;
use std::io::{BufRead as _, BufReader, Read as _};
use std::time::Duration;

const CLIENT_SECRET: &str = "a client+secret:%";

/// Starts a node at which the provider's group `/ml` may submit in the project `vision`.
async fn region_with(provider: &Provider, more: &str) -> Ring {
    let extra = format!(
        "[log]\nlevel = \"debug,openraft=warn\"\n[oidc]\nissuer = \"{}\"\nclient_id = \"causeway\"\ngroups = {{ \"/ml\" = \"research\" }}\n{more}",
        provider.issuer
    );
    let ring = Ring::start(RingOptions { nodes: 1, extra, ..RingOptions::default() }).await.unwrap();
    for (path, body) in [
        ("projects", json!({ "name": "vision" })),
        ("groups", json!({ "name": "research" })),
        ("grants", json!({ "role": "submitter", "group": "research", "project": "vision" })),
    ] {
        ring.client(0).unwrap().post(&format!("/v1/{path}"), body).await.unwrap();
    }
    ring
}

fn assert_not_logged(ring: &Ring, secrets: &[&str]) {
    for file in [ring.nodes[0].log.clone(), ring.nodes[0].data_dir.join("audit.log")] {
        let log = std::fs::read_to_string(&file).unwrap();
        secrets.iter().for_each(|secret| assert!(!log.contains(secret), "{} has {secret}", file.display()));
    }
}

async fn json_of(response: reqwest::Response, status: u16) -> Value {
    let (found, body) = (response.status(), response.json::<Value>().await.unwrap());
    assert_eq!(found, status, "{body}");
    body
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_browser_logs_in_with_a_code_and_gets_the_roles_of_its_groups() {
    let provider = Provider::start(CLIENT_SECRET);
    provider.set_accounts(&json!({ "u1": { "preferred_username": "Li.Wei@example.org", "groups": ["/ml"] } }));
    let secret = provider.folder.path().join("secret");
    std::fs::write(&secret, format!("{CLIENT_SECRET}\n")).unwrap();
    let mut ring =
        region_with(&provider, &format!("public_url = {PUBLIC_URL:?}\nclient_secret_file = {secret:?}")).await;
    let new_browser = |ring: &Ring| Browser::new(ring.client(0).unwrap().base());
    let mut browser = new_browser(&ring);

    let methods = json_of(browser.send(&format!("{PUBLIC_URL}/v1/login-methods"), None).await, 200).await;
    let login = methods["sso_url"].as_str().unwrap();
    json_of(browser.send(&format!("{login}?return_to=//x.invalid"), None).await, 400).await;
    let callback = browser.approve(&format!("{login}?return_to=/v1/projects%3Flimit%3D1"), "u1").await;
    // A second tab begins a login before the first has finished.
    let second_tab = browser.approve(login, "u1").await;
    let elsewhere = json_of(new_browser(&ring).send(&callback, None).await, 401).await;
    assert!(elsewhere["detail"].as_str().unwrap().contains("another browser"), "{elsewhere}");

    let response = browser.send(&callback, None).await;
    assert_eq!(location(&response), Some(format!("{PUBLIC_URL}/v1/projects?limit=1").as_str()));
    let cookie = response.headers()["set-cookie"].to_str().unwrap().to_owned();
    assert!(cookie.ends_with("; HttpOnly; SameSite=Lax; Secure"), "{cookie}");
    let whoami = format!("{PUBLIC_URL}/v1/whoami");
    let identity = json_of(browser.send(&whoami, None).await, 200).await;
    assert_eq!((&identity["principal"], &identity["groups"]), (&json!("li.wei@r0"), &json!(["research"])));
    assert!(identity["rights"]["projects"]["vision"].as_array().unwrap().contains(&json!("submit")));

    json_of(browser.send(&callback, None).await, 401).await;
    assert_eq!(location(&browser.send(&second_tab, None).await), Some(whoami.as_str()));
    let code_of = |url: &str| url.split(['?', '&']).find_map(|pair| pair.strip_prefix("code=")).unwrap().to_owned();
    let (code, fresh) = (code_of(&callback), browser.approve(login, "u1").await);
    let reused = json_of(browser.send(&fresh.replace(&code_of(&fresh), &code), None).await, 401).await;
    assert!(reused["detail"].as_str().unwrap().contains("already used"), "{reused}");
    assert_not_logged(&ring, &[&code, cookie.split(['=', ';']).nth(1).unwrap(), CLIENT_SECRET, "eyJhbGci"]);

    // The account outlasts a restart and a new name, and loses the group that the provider removed.
    ring.kill_and_restart(0).await.unwrap();
    provider.set_accounts(&json!({ "u1": { "preferred_username": "renamed", "groups": ["research"] } }));
    let mut browser = new_browser(&ring);
    let callback = browser.approve(login, "u1").await;
    browser.send(&callback, None).await;
    let identity = json_of(browser.send(&whoami, None).await, 200).await;
    assert_eq!((&identity["principal"], &identity["rights"]["projects"]), (&json!("li.wei@r0"), &json!({})));
    let log = std::fs::read_to_string(ring.nodes[0].data_dir.join("audit.log")).unwrap();
    for change in [r#""created_user":"li.wei""#, r#""joined":["research"]"#, r#""left":["research"]"#] {
        assert!(log.contains(change), "{change} in {log}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cli_logs_in_with_the_device_flow() {
    let provider = Provider::start("");
    provider.set_accounts(&json!({ "u2": { "preferred_username": "王芳", "groups": ["/ml"] } }));
    let (ring, person) = (region_with(&provider, "").await, Person::new());
    let admin = ring.client(0).unwrap();
    let log_in = async |line: &str| {
        let mut child = person.command(line).spawn().unwrap();
        let (mut messages, mut text) = (BufReader::new(child.stderr.take().unwrap()), String::new());
        messages.read_line(&mut text).unwrap();
        let page = text.split(' ').find(|word| word.starts_with(&provider.issuer)).expect(&text);
        assert!(Browser::new(admin.base()).approve(page, "u2").await.contains("Success"));
        messages.read_to_string(&mut text).unwrap();
        (child.wait().unwrap().code(), text)
    };
    let (code, text) = log_in(&format!("login --sso --addr {}", admin.base())).await;
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(person.ok("auth can-i submit --project vision"), "yes");
    let name = person.ok("whoami -o name").replace("@r0", "");
    assert!(person.ok(&format!("user show {name}")).contains("王芳"));
    assert_not_logged(&ring, &[&person.saved_token(), "eyJhbGci"]);

    assert!(e2e::ring::causeway(&ring.nodes[0].data_dir, &["user", "disable", &name]).unwrap().status.success());
    let (code, text) = log_in("login").await;
    assert!(code == Some(4) && text.contains("is disabled"), "{text}");
    person.run("login --timeout 1s", "", 6);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_device_login_ends_once_its_user_is_removed_at_the_provider() {
    let provider = Provider::start("");
    provider.set_accounts(&json!({ "u4": { "preferred_username": "zhao", "groups": ["/ml"] } }));
    let mut ring = region_with(&provider, r#"scopes = ["openid", "profile", "offline_access"]"#).await;

    let client = ring.client(0).unwrap();
    let begun = client.post("/v1/sso/device", json!({})).await.unwrap();
    Browser::new(client.base()).approve(begun["verification_uri_complete"].as_str().unwrap(), "u4").await;
    client.post("/v1/sso/device:poll", json!({ "handle": begun["handle"] })).await.unwrap();
    let first = only_session(&ring).await;

    // A node checks its sessions when it starts. Their ends are whole seconds.
    tokio::time::sleep(Duration::from_secs(1)).await;
    ring.kill_and_restart(0).await.unwrap();
    let renewed = ring.wait_for(0, "/v1/tokens", |page| page["items"][0]["expires_at"] != first["expires_at"]).await;
    assert_eq!(renewed["items"][0]["state"], "active");

    let token = ring.client(0).unwrap().post("/v1/tokens", json!({ "user": "zhao", "name": "ci" })).await.unwrap();
    let path_of = |token: &Value| format!("/v1/tokens/{}", token["id"].as_str().unwrap());

    provider.set_accounts(&json!({ "u4": null }));
    ring.kill_and_restart(0).await.unwrap();
    ring.wait_for(0, &path_of(&first), has("/state", "revoked")).await;
    ring.wait_for(0, &path_of(&token), has("/state", "suspended")).await;
}

async fn only_session(ring: &Ring) -> Value {
    ring.client(0).unwrap().get("/v1/tokens", Vec::new()).await.unwrap()["items"][0].take()
}

/// Starts a node whose client has `secret`.
async fn confidential_region(provider: &Provider, secret: &str) -> Ring {
    let file = provider.folder.path().join("secret");
    std::fs::write(&file, secret).unwrap();
    region_with(provider, &format!("client_secret_file = {file:?}")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_device_login_with_a_secret_works_whichever_method_the_provider_requires() {
    for method in ["", "client_secret_basic", "client_secret_post"] {
        let provider = Provider::accepting_only(method, CLIENT_SECRET);
        provider.set_accounts(&json!({ "u3": { "preferred_username": "chen" } }));
        let ring = confidential_region(&provider, CLIENT_SECRET).await;
        let client = ring.client(0).unwrap();
        let mut browser = Browser::new(client.base());
        let begun = client.post("/v1/sso/device", json!({})).await.unwrap();
        assert!(browser.approve(begun["verification_uri_complete"].as_str().unwrap(), "u3").await.contains("Success"));
        let session = client.post("/v1/sso/device:poll", json!({ "handle": begun["handle"] })).await.unwrap();
        assert_eq!(session["principal"], "chen@r0", "{method}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_secret_is_reported_in_the_words_of_the_provider() {
    let provider = Provider::start(CLIENT_SECRET);
    let ring = confidential_region(&provider, "an-outdated-secret").await;
    let (_, text) = Person::new().run(&format!("login --sso --addr {}", ring.client(0).unwrap().base()), "", 4);
    assert!(text.contains("invalid_client") && text.contains("client authentication failed"), "{text}");
    assert_not_logged(&ring, &["an-outdated-secret"]);
}
