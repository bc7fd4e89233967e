//! Users, projects, roles, tokens and sessions on real nodes.

mod audit;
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

use node_cli::Client;
use serde_json::json;

/// Creates a user with a grant, if `role` is not empty, and returns its token.
async fn user(admin: &Client, name: &str, role: &str, project: Option<&str>) -> String {
    admin.post("/v1/users", json!({ "name": name })).await.unwrap();
    if !role.is_empty() {
        admin.post("/v1/grants", json!({ "role": role, "user": name, "project": project })).await.unwrap();
    }
    admin.post("/v1/tokens", json!({ "user": name })).await.unwrap()["token"].as_str().unwrap().to_owned()
}
