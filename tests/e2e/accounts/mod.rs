//! Users, projects, roles, tokens and sessions on real nodes.

mod audit;
mod bans;
mod commands;
mod guests;
mod invitations;
mod matrix;
pub(crate) mod ownership;
mod quotas;
mod schemathesis;
mod sessions;
mod signin;
mod tickets;

use e2e::ring::{Ring, RingOptions};
use node_cli::Client;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credentials_stop_working_when_they_are_withdrawn() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    e2e::share!(
        &ring,
        [
            sessions::a_cookie_changes_nothing_without_its_csrf_token_and_ends_with_a_new_password,
            ownership::a_revoked_token_ends_its_streams_and_downloads
        ]
    )
    .await;
}

/// Creates a user with a grant, if `role` is not empty, and returns its token.
async fn user(admin: &Client, name: &str, role: &str, project: Option<&str>) -> String {
    admin.post("/v1/users", json!({ "name": name })).await.unwrap();
    if !role.is_empty() {
        admin.post("/v1/grants", json!({ "role": role, "user": name, "project": project })).await.unwrap();
    }
    admin.post("/v1/tokens", json!({ "user": name })).await.unwrap()["token"].as_str().unwrap().to_owned()
}
