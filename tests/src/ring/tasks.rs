//! Test helpers that submit tasks, wait for them and fetch their results.

use super::{Wait, items};
use anyhow::{Context as _, anyhow, bail};
use cpi::ids::ContentDigest;
use futures::future::BoxFuture;
use node_cli::{CliError, Client, Extra};
use serde_json::{Value, json};
use std::time::Duration;

/// A task document that runs `script` in a shell in one of `regions` (any, if empty) and returns the file `out`.
pub fn shell_task(name: &str, script: &str, regions: &[&str]) -> Value {
    json!({
        "name": name,
        "command": ["/bin/sh", "-c", script],
        "resources": { "cpu": "100m", "memory": "64 MiB", "storage": "1 MiB" },
        "placement": { "regions": regions },
        "outputs": [{ "path": "out" }],
        "max_runtime": "60s",
        "retry": { "max_attempts": 10 },
    })
}

/// Uploads `content` and returns the entry for a document's `inputs`.
pub async fn input(client: &Client, path: &str, content: &[u8]) -> anyhow::Result<Value> {
    let (digest, file) = (ContentDigest::of(content), tempfile::NamedTempFile::new()?);
    std::fs::write(file.path(), content)?;
    client.upload(digest, file.path(), |_| {}).await.map_err(|error| anyhow!("{error}"))?;
    Ok(json!({ "path": path, "digest": digest.to_string(), "size_bytes": content.len() }))
}

/// Submits a document once. A broken connection is an error and is not retried.
pub fn submit<'a>(client: &'a Client, document: &'a Value, key: &'a str) -> BoxFuture<'a, Result<Value, CliError>> {
    Box::pin(async move {
        let extra = Extra {
            body: Some(document.clone()),
            headers: vec![("idempotency-key", key.to_owned())],
            ..Extra::default()
        };
        client.call(reqwest::Method::POST, "/v1/tasks", extra).await
    })
}

/// Waits for the end of a task and returns it.
///
/// # Errors
/// Fails after `limit`. The error includes the task's state and history.
pub fn ended<'a>(client: &'a Client, id: &'a str, limit: Duration) -> BoxFuture<'a, anyhow::Result<Value>> {
    Box::pin(async move {
        let path = format!("/v1/tasks/{id}");
        let mut wait = Wait::new(&format!("the end of task {id}"), &[]).at_most(limit);
        loop {
            let task = client.get(&path, vec![]).await.map_err(|error| anyhow!("{error}"));
            if let Ok(task) = &task
                && ["succeeded", "failed", "cancelled"].contains(&task["state"].as_str().unwrap_or_default())
            {
                return Ok(task.clone());
            }
            if let Err(error) = wait.pause(&format!("{task:?}")).await {
                let events = history(client, id).await.unwrap_or_default();
                bail!("{error}\n{}", events.join("\n"));
            }
        }
    })
}

/// A task's events, one line each: kind, region, fence, reason and detail.
pub async fn history(client: &Client, id: &str) -> anyhow::Result<Vec<String>> {
    let query = vec![("limit", Some("1000".to_owned()))];
    let page = client.get(&format!("/v1/tasks/{id}/events"), query).await.map_err(|error| anyhow!("{error}"))?;
    Ok(items(&page)
        .iter()
        .map(|event| {
            let text = |name: &str| event[name].as_str().unwrap_or_default().to_owned();
            let reason = event["reason"]["code"].as_str().unwrap_or_default();
            format!("{} {} {} {reason} {}", text("kind"), text("region"), text("fence"), text("detail"))
        })
        .collect())
}

/// Downloads a task's output from the node that `client` is connected to.
pub async fn output(client: &Client, task: &Value, path: &str) -> anyhow::Result<Vec<u8>> {
    use futures::TryStreamExt as _;
    let artifacts = task["artifacts"].as_array().cloned().unwrap_or_default();
    let artifact = artifacts.iter().find(|artifact| artifact["path"] == path);
    let digest = artifact.and_then(|artifact| artifact["digest"].as_str());
    let digest = digest.with_context(|| format!("no output {path} in {task}"))?;

    let name = digest.parse()?;
    if adapter_files::sealed::is_encrypted_name(&name) {
        let mut content = Vec::new();
        client.bundle(name, &std::env::temp_dir(), &|_| ()).await?.write_to(&mut content)?;
        return Ok(content);
    }

    let (_, pieces) =
        client.bytes(&format!("/v1/artifacts/{digest}"), vec![]).await.map_err(|error| anyhow!("{error}"))?;
    let pieces: Vec<bytes::Bytes> = pieces.try_collect().await.map_err(|error| anyhow!("{error}"))?;
    Ok(pieces.concat())
}

/// The key with which a ticket's holder decrypts what custodians have of a task. `client` calls the task's origin.
pub async fn task_key(client: &Client, id: &str) -> anyhow::Result<String> {
    let ticket = client.post(&format!("/v1/tasks/{id}/ticket"), json!({})).await?;
    Ok(ticket["key"].as_str().context("the ticket has no key")?.to_owned())
}
