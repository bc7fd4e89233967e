//! Sample activity for a ring that stays up, so that no page of the portal is empty: accounts, tasks with every kind of
//! outcome, prices and limits, and a closed month. Everything goes through the HTTP API. No account has a password.

use crate::process::NodeProcess;
use crate::ring::RingSpec;
use anyhow::{Context as _, ensure};
use consensus_billing::money::decimal;
use node_api::node_file::NodeFile;
use node_commands::output::items;
use node_commands::{Client, Extra, Target};
use node_config::Pool;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Timeout of each request and of each wait.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const PROJECTS: [(&str, &str); 3] =
    [("vision", "Image models"), ("speech", "Speech recognition"), ("weather", "Numerical weather prediction")];
/// Name, whether it is a service account, role and project.
const USERS: [(&str, bool, &str, Option<&str>); 5] = [
    ("researcher", false, "submitter", Some("vision")),
    ("pipeline", true, "submitter", Some("speech")),
    ("forecaster", false, "submitter", Some("weather")),
    ("accountant", false, "finance", None),
    ("reviewer", false, "auditor", None),
];
const COUNT: &str = "for step in 1 2 3 4 5; do echo \"step $step of 5\"; sleep 0.2; done; echo done > result.txt";
const FAIL: &str = "echo 'reading the manifest'; echo 'error: manifest.csv: no such file' >&2; exit 3";
const TICK: &str = "step=0; while [ $step -lt 720 ]; do step=$((step + 1)); echo \"step $step of 720\"; sleep 5; done";

/// Adds the activity, mostly at the job's origin. Returns false if an earlier start has done so.
pub(crate) async fn add(ring: &RingSpec, nodes: &[NodeProcess]) -> anyhow::Result<bool> {
    let (origin, configs) = (ring.job.origin.as_str(), ring.configs()?);
    let home = nodes.iter().find(|node| node.region == origin).context("the job's origin has no node")?;
    let admin = home.client(TIMEOUT)?;
    if items(&admin.get("/v1/projects", Vec::new()).await?).iter().any(|project| project["name"] == PROJECTS[0].0) {
        return Ok(false);
    }
    add_accounts(&admin).await?;
    add_limits(&admin, configs[&ring.job.origin].pools.first()).await?;
    let [vision, speech, weather] =
        [log_in(home, "researcher").await?, log_in(home, "pipeline").await?, log_in(home, "forecaster").await?];

    // Tasks that any region can take, one for each region's chips, and one from each other region.
    let mut paid = Vec::new();
    for name in ["resize-images", "label-statistics", "export-features"] {
        paid.push((admin.clone(), submit(&vision, script(name, COUNT, &[])).await?));
    }
    for (region, node) in ring.regions.iter().zip(nodes) {
        let mut document = script(&format!("transcribe-{}", region.name), COUNT, &[region.name.as_str()]);
        let classes = configs[&region.name].pools.iter().flat_map(|pool| &pool.classes);
        if let Some(chip) = classes.filter_map(|class| class.chip.as_ref()).next() {
            document["resources"]["chips"] = json!({ "model": chip.model, "count": 2 });
        }
        paid.push((admin.clone(), submit(&speech, document).await?));
        if node.region != origin {
            let buyer = node.client(TIMEOUT)?;
            let task = submit(&buyer, script("compress-archive", COUNT, &[origin])).await?;
            paid.push((buyer, task));
        }
    }
    paid.push((admin.clone(), submit(&vision, script("check-dataset", FAIL, &[])).await?));
    let mut unplaceable = script("pretrain-b200", COUNT, &[]);
    unplaceable["resources"]["chips"] = json!({ "model": "NVB200", "count": 8 });
    submit(&vision, unplaceable).await?;

    for (buyer, task) in &paid {
        let is_signed = |page: &Value| items(page).iter().any(|receipt| receipt["state"] == "confirmed");
        wait_for(buyer, &format!("/v1/receipts?task={task}"), is_signed).await?;
    }
    close_month(&admin, nodes).await?;

    // The project's quota lets one of these run and keeps the others waiting.
    let running = submit(&weather, script("forecast-00z", TICK, &[origin])).await?;
    wait_for(&admin, &format!("/v1/tasks/{running}"), |task| task["state"] == "running").await?;
    let cancelled = submit(&weather, script("forecast-06z", TICK, &[origin])).await?;
    weather.post(&format!("/v1/tasks/{cancelled}/cancel"), json!({})).await?;
    submit(&weather, script("forecast-12z", TICK, &[origin])).await?;
    Ok(true)
}

async fn add_accounts(admin: &Client) -> anyhow::Result<()> {
    for (name, description) in PROJECTS {
        admin.post("/v1/projects", json!({ "name": name, "description": description })).await?;
    }
    for (name, service, role, project) in USERS {
        admin.post("/v1/users", json!({ "name": name, "service": service, "description": "Sample account" })).await?;
        admin.post("/v1/grants", json!({ "user": name, "role": role, "project": project })).await?;
    }
    let role =
        json!({ "name": "on-call", "description": "Watch and stop tasks", "permissions": ["view", "logs", "cancel"] });
    admin.post("/v1/roles", role).await?;
    admin.post("/v1/groups", json!({ "name": "operations", "description": "Sample group" })).await?;
    admin.call(Method::PUT, "/v1/groups/operations/members/reviewer", Extra::default()).await?;
    admin.post("/v1/grants", json!({ "group": "operations", "role": "on-call" })).await?;
    Ok(())
}

/// Sets a quota and, if the origin's `pool` has prices, a tariff and budgets. One budget is so small that it raises an alert.
async fn add_limits(admin: &Client, pool: Option<&Pool>) -> anyhow::Result<()> {
    send(admin, Method::PATCH, "/v1/quotas/projects/weather", json!({ "running_tasks": 1 })).await?;
    send(admin, Method::PATCH, "/v1/quotas/projects/vision", json!({ "chip_milli": 64_000, "weight": 2 })).await?;
    let Some(Pool { name, price, .. }) = pool.filter(|pool| pool.price.list().cpu_core_hour_micro > 0) else {
        return Ok(());
    };
    let price = price.list();
    let currency = &price.currency;
    let [cpu, memory, chip, night] =
        [price.cpu_core_hour_micro, price.memory_gib_hour_micro, price.chip_hour_micro, price.cpu_core_hour_micro / 2]
            .map(|micro| decimal(micro.into()));
    let text = format!(
        "name = \"standard\"\npool = \"{name}\"\ncurrency = \"{currency}\"\nfirst_day = 2025-01-01\n\n\
        [price]\ncpu_core_hour = {cpu}\nmemory_gib_hour = {memory}\nchip_hour = {chip}\n\n\
        [[rate]]\nname = \"night\"\nfrom = \"22:00\"\nto = \"07:00\"\ncpu_core_hour = {night}\n"
    );
    send(admin, Method::PUT, "/v1/tariffs/standard", json!({ "text": text })).await?;
    for (project, limit_micro, hard) in [("vision", 5_000_000_000_u64, true), ("speech", 10_000, false)] {
        let path = format!("/v1/budgets/{project}/{currency}/month");
        send(admin, Method::PUT, &path, json!({ "limit_micro": limit_micro, "hard": hard })).await?;
    }
    Ok(())
}

/// Closes the month in every region that has sold something, and has the origin pay one of the invoices.
async fn close_month(admin: &Client, nodes: &[NodeProcess]) -> anyhow::Result<()> {
    for node in nodes {
        let client = node.client(TIMEOUT)?;
        let statements = client.get("/v1/statements", Vec::new()).await?;
        let is_open = |statement: &&Value| statement["state"] == "open" && statement["provider"] == node.region;
        if let Some(open) = items(&statements).iter().find(is_open) {
            client.post("/v1/statements:close", json!({ "period": open["period"] })).await?;
        }
    }
    if nodes.len() == 1 {
        return Ok(());
    }
    let is_due = |invoice: &&Value| invoice["side"] == "buyer" && invoice["outstanding_micro"].as_i64() > Some(0);
    let invoices = wait_for(admin, "/v1/invoices", |page| items(page).iter().any(|invoice| is_due(&invoice))).await?;
    let invoice = items(&invoices).iter().find(is_due).context("no invoice is due")?;
    let payment = json!({
        "partner": invoice["provider"], "direction": "sent", "amount_micro": invoice["outstanding_micro"],
        "currency": invoice["currency"], "reference": "SAMPLE-0001",
    });
    admin.post("/v1/payments", payment).await?;
    Ok(())
}

/// A client with a new token of `user`, whose secret is not kept.
async fn log_in(node: &NodeProcess, user: &str) -> anyhow::Result<Client> {
    let issued = node.client(TIMEOUT)?.post("/v1/tokens", json!({ "user": user, "name": "sample tasks" })).await?;
    let token = issued["token"].as_str().context("the response has no token")?.to_owned();
    let NodeFile { url, ca_file, .. } = NodeFile::read(&node.data_dir.join("node.json"))?;
    Ok(Client::new(Target { url, key: Some(token.into()), ca_file, node: None }, TIMEOUT)?)
}

/// A task that runs a shell script in one of `regions`, or anywhere.
fn script(name: &str, script: &str, regions: &[&str]) -> Value {
    json!({
        "name": name,
        "command": ["/bin/sh", "-c", script],
        "resources": { "cpu": 4, "memory": "8 GiB" },
        "placement": { "regions": regions },
        "outputs": if script == COUNT { json!([{ "path": "result.txt" }]) } else { json!([]) },
        "max_runtime": "2h",
    })
}

async fn submit(client: &Client, document: Value) -> anyhow::Result<String> {
    let task = client.post("/v1/tasks", document).await?;
    Ok(task["id"].as_str().context("the response has no task")?.to_owned())
}

async fn send(client: &Client, method: Method, path: &str, body: Value) -> anyhow::Result<()> {
    client.call(method, path, Extra { body: Some(body), ..Extra::default() }).await.with_context(|| path.to_owned())?;
    Ok(())
}

/// Polls `path` until its response satisfies `is_ready`, and returns that response.
async fn wait_for(client: &Client, path: &str, is_ready: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
    let begin = Instant::now();
    loop {
        let response = client.get(path, Vec::new()).await?;
        if is_ready(&response) {
            return Ok(response);
        }
        ensure!(begin.elapsed() < TIMEOUT, "timed out waiting for {path}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
