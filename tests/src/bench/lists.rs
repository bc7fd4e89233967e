//! The lists that the portal shows, on one node with many tasks and identifiers: how long each takes, also directly
//! after a restart.

use super::http::{Load, Request, drive, request};
use super::resolve::api_endpoint;
use super::tails;
use crate::ring::{Ring, RingOptions, identifier, items, shell_task, until};
use anyhow::{Context as _, ensure};
use node_cli::Client;
use serde_json::{Map, Value, json};
use std::time::{Duration, Instant};

const PROJECTS: [&str; 3] = ["vision", "speech", "weather"];
const NAMES: [&str; 5] = ["train", "evaluate", "transcribe", "forecast", "export"];
const CONNECTIONS: usize = 64;
/// Tasks that are submitted before waiting for their end, which keeps the queue short.
const BATCH: u64 = 5_000;
const REPEATS: usize = 11;
const FILL_TIMEOUT: Duration = Duration::from_secs(3_600);

const PROJECT_LIST: &str = "/v1/tasks?project=speech";
/// Matches nothing, so it reads the whole log.
const AUDIT_SEARCH: &str = "/v1/audit?principal=nobody";
const LISTS: &[&str] = &[
    "/v1/tasks",
    "/v1/tasks?limit=1000",
    "/v1/tasks?state=failed,cancelled",
    PROJECT_LIST,
    "/v1/tasks?project=speech&region=r0",
    "/v1/tasks?q=FORECAST-12",
    "/v1/tasks?q=nothing",
    "/v1/tasks?submitted_before=2020-01-01T00:00:00Z",
    "/v1/tasks:counts",
    "/v1/tasks:counts?q=train",
    "/v1/identifiers",
    "/v1/identifiers?limit=1000",
    "/v1/identifiers?filter=class%20%3D%20IC",
    "/v1/identifiers?filter=fp16_pflops%20%3E%3D%205000",
    "/v1/identifiers:statistics",
    "/v1/receipts",
    AUDIT_SEARCH,
    "/v1/audit?outcome=denied",
    "/v1/audit?until=2020-01-01T00:00:00Z",
];

/// Fills a node with `count` tasks and `count` identifiers and times its lists. Then keeps it running for `keep_s`.
pub async fn run(count: u64, keep_s: u64) -> anyhow::Result<Value> {
    let options = RingOptions { nodes: 1, backend: "fake", servers: 64, ..RingOptions::production() };
    let mut ring = Ring::start(options).await?;
    let begun = Instant::now();
    fill(&ring, count).await?;
    let (fill_s, client) = (begun.elapsed().as_secs_f64(), ring.client(0)?);
    let mut lists = Map::new();
    for path in LISTS {
        let mut us = Vec::new();
        for _ in 0..REPEATS {
            us.push(timed(&client, path).await?.0);
        }
        let (times, page) = (tails(us), timed(&client, path).await?.1);
        let shown = page["items"].is_array().then(|| items(&page).len());
        let row =
            json!({ "p50_ms": times["p50_ms"], "max_ms": times["max_ms"], "items": shown, "total": page["total"] });
        lists.insert((*path).to_owned(), row);
    }

    let begun = Instant::now();
    ring.kill_and_restart(0).await?;
    let (restart_s, client) = (begun.elapsed().as_secs_f64(), ring.client(0)?);
    let (project_us, _) = timed(&client, PROJECT_LIST).await?;
    let (audit_us, page) = timed(&client, AUDIT_SEARCH).await?;
    ensure!(page["next_page_token"].is_null(), "one request did not search the whole audit log");
    let (search_us, page) = timed(&client, "/v1/tasks?q=-").await?;
    ensure!(page["total"] == count, "{} of {count} tasks are found after a restart", page["total"]);
    let ms = |us: u32| f64::from(us) / 1000.0;
    let result = json!({
        "count": count,
        "fill_s": fill_s,
        "lists": lists,
        "restart_s": restart_s,
        "first_project_list_after_restart_ms": ms(project_us),
        "first_audit_search_after_restart_ms": ms(audit_us),
        "first_search_after_restart_ms": ms(search_us),
    });
    if keep_s > 0 {
        let link = client.post("/v1/login-links", json!({ "ttl_s": keep_s.min(86_400) })).await?;
        eprintln!("{result:#}\nthe node stays up for {keep_s} s or until Ctrl-C");
        eprintln!("data: {}\nportal: {}", ring.nodes[0].data_dir.display(), link["url"].as_str().unwrap_or_default());
        let _ = tokio::time::timeout(Duration::from_secs(keep_s), tokio::signal::ctrl_c()).await;
    }
    Ok(result)
}

/// Returns the time of a request in microseconds, and its response.
async fn timed(client: &Client, path: &str) -> anyhow::Result<(u32, Value)> {
    let begun = Instant::now();
    let response = client.get(path, Vec::new()).await.with_context(|| path.to_owned())?;
    Ok((u32::try_from(begun.elapsed().as_micros()).unwrap_or(u32::MAX), response))
}

async fn fill(ring: &Ring, count: u64) -> anyhow::Result<()> {
    let client = ring.client(0)?;
    for name in PROJECTS {
        client.post("/v1/projects", json!({ "name": name })).await?;
    }
    send_all(ring, 0..count, |key, number| {
        request("POST", "/v1/identifiers", key, &[], &json!({ "cpi": identifier(0, number + 1) }).to_string())
    })
    .await?;
    for first in (0..count).step_by(BATCH as usize) {
        send_all(ring, first..count.min(first + BATCH), |key, number| {
            let mut document = shell_task(&format!("{}-{number}", NAMES[number as usize % NAMES.len()]), "exit 0", &[]);
            document["outputs"] = json!([]);
            if number % 50 == 49 {
                // No server has that many cores, so the task fails.
                document["resources"]["cpu"] = json!(512);
            }
            let project = [("x-project", PROJECTS[number as usize % PROJECTS.len()])];
            request("POST", "/v1/tasks", key, &project, &document.to_string())
        })
        .await?;
        let have_ended = || async {
            client.get("/v1/tasks:counts?state=open", Vec::new()).await.is_ok_and(|open| open["total"] == 0)
        };
        until(FILL_TIMEOUT, have_ended).await?;
    }
    Ok(())
}

/// Sends one request for each number. `make` also gets the node's API key.
async fn send_all(ring: &Ring, numbers: std::ops::Range<u64>, make: fn(&str, u64) -> Request) -> anyhow::Result<()> {
    let (address, key) = api_endpoint(ring, 0)?;
    let (first, end) = (numbers.start, numbers.end);
    let next = move |connection: usize, sent: u64| {
        let number = first + sent * CONNECTIONS as u64 + connection as u64;
        (number < end).then(|| make(&key, number))
    };
    let sent = drive(address, Load { connections: CONNECTIONS, time: FILL_TIMEOUT, rate: None }, next).await?;
    ensure!(sent.us.len() as u64 == end - first, "{} requests failed: {:?}", sent.errors, sent.example);
    Ok(())
}
