//! Schemathesis calls every route with a viewer's token.

use super::user;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, shell_task, submit};
use node_cli::Client;
use serde_json::{Value, json};

/// Everything that a request could change, without the fields that change by themselves.
async fn state(admin: &Client) -> Vec<Value> {
    let lists = [
        ("tasks", &["id", "state"][..]),
        ("identifiers", &["key", "revision"]),
        ("members", &["region", "state"]),
        ("members/invitations", &["id"]),
        ("pools", &["name", "cordoned", "draining"]),
        ("adapters", &["name"]),
        ("operations", &["id"]),
        ("projects", &["name"]),
        ("users", &["name", "disabled", "has_password", "groups"]),
        ("groups", &["name"]),
        ("roles", &["name", "permissions"]),
        ("grants", &["id"]),
        ("tokens", &["id", "state"]),
    ];
    let mut state = vec![admin.get("/v1/policy", vec![]).await.unwrap()];
    for (list, fields) in lists {
        let page = admin.list(&format!("/v1/{list}"), vec![], true).await.unwrap();
        for item in page["items"].as_array().unwrap() {
            assert!(fields.iter().all(|field| item.get(field).is_some()), "{fields:?} in {item}");
            state.push(json!([list, fields.iter().map(|field| &item[field]).collect::<Vec<_>>()]));
        }
    }
    state
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Schemathesis: run `make schemathesis`"]
async fn a_viewer_causes_no_server_error_and_changes_nothing() {
    let extra = "[standby]\nlisten = '127.0.0.1:0'".to_owned();
    let ring = Ring::start(RingOptions { nodes: 1, extra, ..RingOptions::default() }).await.unwrap();
    let admin = ring.client(0).unwrap();
    let task = submit(&admin, &shell_task("seen", "echo 1 | tee out", &[]), "seen").await.unwrap();
    let id = task["id"].as_str().unwrap();
    ended(&admin, id, WAIT_TIMEOUT).await.unwrap();
    let config = format!("[[operations]]\ninclude-path-regex = '^/v1/tasks/'\nparameters = {{ id = '{id}' }}\n");
    std::fs::write(ring.folder().join("schemathesis.toml"), config).unwrap();
    let token = user(&admin, "reader", "viewer", None).await;
    let before = state(&admin).await;

    let status = std::process::Command::new(std::env::var_os("SCHEMATHESIS").expect("the program's path"))
        .args(["run", &format!("{}/v1/openapi.json", admin.base()), "--checks", "not_a_server_error"])
        .args(["--header", &format!("Authorization: Bearer {token}"), "--max-examples", "30", "--seed", "1"])
        // This stream never ends.
        .args(["--exclude-path", "/v1/watch"])
        .current_dir(ring.folder())
        .status();
    assert!(status.unwrap().success(), "see the report above");
    assert_eq!(state(&admin).await, before);
}
