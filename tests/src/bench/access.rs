//! The cost of access control: resolve and submit rates with users' tokens, relative to those with the node's API key.
//!
//! Both run on the same node in alternating rounds. Each request uses the next of all tokens, so none stays in a CPU cache.

use super::compare;
use super::http::{Load, drive, request};
use super::resolve::api_endpoint;
use crate::ring::{Ring, RingOptions, WAIT_TIMEOUT, identifier, items, shell_task, until};
use anyhow::{Context as _, anyhow, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use node_cli::Client;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const PROJECTS: usize = 100;
const CONNECTIONS: usize = 32;
const RESOLVE_TIME: Duration = Duration::from_secs(1);
const SUBMISSIONS_PER_CONNECTION: u64 = 32;

async fn post(client: &Client, path: &str, body: Value) -> anyhow::Result<Value> {
    client.post(path, body).await.map_err(|error| anyhow!("{path}: {error}"))
}

/// Creates submitters, spread over the projects, and returns their tokens.
async fn create_users(admin: &Client, users: usize) -> anyhow::Result<Vec<String>> {
    for project in 0..PROJECTS {
        post(admin, "/v1/projects", json!({ "name": format!("p{project}") })).await?;
    }
    let create = async |number: usize| {
        let (user, project) = (format!("u{number}"), format!("p{}", number % PROJECTS));
        post(admin, "/v1/users", json!({ "name": user })).await?;
        post(admin, "/v1/grants", json!({ "role": "submitter", "user": user, "project": project })).await?;
        let issued = post(admin, "/v1/tokens", json!({ "user": user })).await?;
        issued["token"].as_str().map(str::to_owned).context("no token")
    };
    futures::stream::iter(0..users).map(create).buffered(CONNECTIONS).try_collect().await
}

/// Measures `rounds` pairs of each rate with `users` users and tokens.
pub async fn run(users: usize, rounds: usize) -> anyhow::Result<Value> {
    // All users share one address here. Its limit is still checked, but never reached.
    let extra = "[rate_limits]\naddress_per_second = 1000000\n".to_owned();
    let options = RingOptions { nodes: 1, backend: "fake", servers: 64, extra, ..RingOptions::production() };
    let ring = Ring::start(options).await?;
    let ((address, key), admin) = (api_endpoint(&ring, 0)?, ring.client(0)?);
    let credentials = [Arc::new(vec![key]), Arc::new(create_users(&admin, users).await?)];
    let cpi = json!({ "cpi": identifier(0, 1) });
    post(&admin, "/v1/identifiers", cpi.clone()).await?;
    let mut task = shell_task("access", "exit 0", &[]);
    task["outputs"] = json!([]);

    let mut report = json!({ "users": users, "rounds": rounds });
    for (name, path, body) in [("resolve", "/v1/identifiers:resolve", cpi), ("submit", "/v1/tasks", task)] {
        let mut rates = vec![[0.0; 2]; rounds];
        for (round, side) in (0..rounds).flat_map(|round| [(round, round % 2), (round, 1 - round % 2)]) {
            let (tokens, body, submits) = (Arc::clone(&credentials[side]), body.to_string(), name == "submit");
            let make = move |connection: usize, sent: u64| {
                let number = sent as usize * CONNECTIONS + connection;
                let (token, key) =
                    (&tokens[(round * 7919 + number) % tokens.len()], format!("{round}-{side}-{number}"));
                let headers = [("idempotency-key", key.as_str())];
                (!submits || sent < SUBMISSIONS_PER_CONNECTION)
                    .then(|| request("POST", path, token, &headers[..usize::from(submits)], &body))
            };
            let load =
                Load { connections: CONNECTIONS, time: if submits { WAIT_TIMEOUT } else { RESOLVE_TIME }, rate: None };
            let result = drive(address, load, make).await?;
            ensure!(result.errors == 0, "{name}: {} errors, such as {:?}", result.errors, result.example);
            rates[round][side] = result.per_second();
            // Each side starts on an idle node.
            let open = || admin.get("/v1/tasks", vec![("state", Some("open".to_owned()))]);
            until(WAIT_TIMEOUT, || async { open().await.is_ok_and(|page| items(&page).is_empty()) }).await?;
        }
        report[name] = compare(&rates, ["api_key_per_second", "token_per_second"]);
    }
    Ok(report)
}
