//! The checks after the last fault. Each returns a line that says what it covered.

use super::cluster::{Cluster, regions};
use super::load::{Acknowledged, Load, Task};
use super::report::Report;
use super::{MEMBERS, eventually};
use crate::chaos::{Audited, audit};
use crate::ring::{history, items, output};
use anyhow::{Context as _, bail, ensure};
use node_cli::Client;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The audit expects all but this much of a run's elapsed time to be charged. A longer run may have been frozen, for free.
const AUDITED_MS_MAX: i64 = 10_000;

/// Runs the checks that query the nodes.
pub async fn federation(cluster: &mut Cluster, load: &Load, report: &mut Report) {
    let (acknowledged, mut elapsed_ms) = (load.acknowledged().clone(), BTreeMap::new());
    report.check("identifiers", identifiers(load, &acknowledged).await);
    report.check("tasks", tasks(cluster, &acknowledged, &mut elapsed_ms).await);
    report.check("ledgers", ledgers(cluster, &elapsed_ms).await);
    report.check("receipts", receipts(cluster, &acknowledged).await);
    report.check("recovery", cluster.all_ready().await.map(|()| "every node is ready".to_owned()));
}

async fn list(client: &Client, path: &str, filter: &[(&str, &str)]) -> anyhow::Result<Vec<Value>> {
    let query = filter.iter().chain(&[("limit", "1000")]).map(|(name, value)| (*name, Some((*value).to_owned())));
    Ok(items(&client.list(path, query.collect(), true).await?))
}

/// Also ends each history with a read at every node, so that a lost last write is a violation of linearizability.
async fn identifiers(load: &Load, acknowledged: &Acknowledged) -> anyhow::Result<String> {
    ensure!(!acknowledged.identifiers.is_empty(), "no registration was acknowledged");
    for (at, client) in load.clients.iter().enumerate() {
        eventually(async || {
            for recorder in &load.recorders {
                recorder.read(client).await?;
            }
            check_identifiers(&acknowledged.identifiers, &list(client, "/v1/identifiers", &[]).await?)
        })
        .await
        .with_context(|| format!("at r{at}"))?;
    }
    Ok(format!("{} registrations are at every node", acknowledged.identifiers.len()))
}

fn check_identifiers(acknowledged: &BTreeSet<String>, listed: &[Value]) -> anyhow::Result<()> {
    let active = listed.iter().filter(|view| view["state"] == "active");
    let texts: BTreeSet<&str> = active.filter_map(|view| view["cpi"].as_str()).collect();
    match acknowledged.iter().find(|text| !texts.contains(text.as_str())) {
        Some(text) => bail!("{text} is missing"),
        None => Ok(()),
    }
}

/// Adds the elapsed time of each task whose charge the audit can predict to `elapsed_ms`.
async fn tasks(
    cluster: &Cluster,
    acknowledged: &Acknowledged,
    elapsed_ms: &mut BTreeMap<String, i64>,
) -> anyhow::Result<String> {
    let admins = (0..MEMBERS).map(|at| cluster.admin(at)).collect::<anyhow::Result<Vec<_>>>()?;
    // This includes tasks whose acknowledgement never reached a client.
    for (at, admin) in admins.iter().enumerate() {
        eventually(async || {
            let open = list(admin, "/v1/tasks", &[("state", "open")]).await?;
            let Some(task) = open.first() else { return Ok(()) };
            let events = history(admin, task["id"].as_str().unwrap_or_default()).await?;
            bail!("{} tasks are open at r{at}, such as {task}\n{}", open.len(), events.join("\n"))
        })
        .await?;
    }
    let (mut repeated, mut problems) = (0, Vec::new());
    for (id, task) in &acknowledged.tasks {
        match check_task(&admins[task.origin], id, task).await {
            Ok(view) if view["runs"] != 1 => repeated += 1,
            Ok(view) => {
                let wall_ms = view["usage"]["wall_ms"].as_i64().filter(|wall_ms| *wall_ms <= AUDITED_MS_MAX);
                elapsed_ms.extend(wall_ms.map(|wall_ms| (id.clone(), wall_ms)));
            }
            Err(error) => {
                let events = history(&admins[task.origin], id).await.unwrap_or_default().join("\n");
                problems.push(format!("task {id} of r{}: {error:#}\n{events}", task.origin));
            }
        }
        if problems.len() == 3 {
            break;
        }
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    let fetched = acknowledged.tasks.values().filter(|task| task.result.is_some()).count();
    ensure!(fetched > 0, "no client fetched a result");
    let total = acknowledged.tasks.len();
    Ok(format!("{total} succeeded, {repeated} of them after several runs; {fetched} fetched results are unchanged"))
}

/// Returns the task's view at its origin.
async fn check_task(origin: &Client, id: &str, task: &Task) -> anyhow::Result<Value> {
    let view = origin.get(&format!("/v1/tasks/{id}"), vec![]).await?;
    check_outcome(task, &view, eventually(async || output(origin, &view, "out").await)).await?;
    Ok(view)
}

async fn check_outcome(
    task: &Task,
    view: &Value,
    download: impl Future<Output = anyhow::Result<Vec<u8>>>,
) -> anyhow::Result<()> {
    ensure!(view["state"] == "succeeded", "it is {}: {}", view["state"], view["reason"]);
    let result = String::from_utf8(download.await.context("its result is lost")?)?;
    ensure!(result.starts_with(&format!("{} ", task.name)), "its result is {result:?}");
    ensure!(task.result.as_ref().is_none_or(|seen| *seen == result), "{:?} became {result:?}", task.result);
    Ok(())
}

async fn ledgers(cluster: &Cluster, elapsed_ms: &BTreeMap<String, i64>) -> anyhow::Result<String> {
    let Audited { confirmed, disputes, .. } = audit(&cluster.network.nodes[..MEMBERS], elapsed_ms).await?;
    Ok(format!("they agree; {confirmed} receipts are countersigned, and both parties show as disputed: {disputes:?}"))
}

async fn receipts(cluster: &Cluster, acknowledged: &Acknowledged) -> anyhow::Result<String> {
    ensure!(!acknowledged.receipts.is_empty(), "no client saw a confirmed receipt");
    for (at, region) in regions().iter().enumerate() {
        for side in ["buyer", "provider"] {
            let stored = list(&cluster.admin(at)?, "/v1/receipts", &[("side", side)]).await?;
            let seen = acknowledged.receipts.iter().filter(|seen| seen[side] == *region);
            check_receipts(seen, &stored).with_context(|| format!("at {region}"))?;
        }
    }
    Ok(format!("{} that clients saw as confirmed are unchanged at both parties", acknowledged.receipts.len()))
}

/// Checks that each receipt that was seen as confirmed is stored unchanged.
pub fn check_receipts<'a>(acknowledged: impl IntoIterator<Item = &'a Value>, stored: &[Value]) -> anyhow::Result<()> {
    let by_id: BTreeMap<_, _> = stored.iter().map(|receipt| (receipt["id"].as_str(), receipt)).collect();
    for seen in acknowledged {
        let now = by_id.get(&seen["id"].as_str()).with_context(|| format!("{seen} is lost"))?;
        let is_same = ["state", "agreed_micro", "billed_ms"].iter().all(|field| now[field] == seen[field]);
        ensure!(is_same, "{seen} became {now}");
    }
    Ok(())
}

/// Checks the recorded history of each identifier.
pub fn histories(load: &Load) -> anyhow::Result<String> {
    let (mut reads, mut commits) = (0, 0);
    for (at, recorder) in load.recorders.iter().enumerate() {
        let history = recorder.history();
        crate::history::check(&history).with_context(|| format!("the identifier of r{at}"))?;
        reads += history.iter().filter(|call| !call.writes).count();
        commits += history.iter().filter(|call| call.writes && call.ended.is_some() && call.revision > 1).count();
    }
    ensure!(reads > 0 && commits > 0, "the history has {reads} reads and {commits} committed revisions");
    Ok(format!("{reads} reads and {commits} committed revisions"))
}

/// Checks that no node panicked or saw a peer sign conflicting statements.
pub fn logs(cluster: &Cluster) -> anyhow::Result<String> {
    for node in cluster.network.nodes.iter().filter(|node| node.log.exists()) {
        check_log(&node.log).with_context(|| node.region.clone())?;
    }
    Ok("no panic and no equivocation".to_owned())
}

/// Fails with the first line of a log that reports a panic or an equivocation.
pub fn check_log(path: &std::path::Path) -> anyhow::Result<()> {
    let log = std::fs::read(path)?;
    let log = String::from_utf8_lossy(&log);
    match log.lines().find(|line| line.contains("panicked") || line.contains("equivocation")) {
        Some(line) => bail!("{line}"),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn assert_fails(result: anyhow::Result<()>, expected: &str) {
        let error = format!("{:#}", result.expect_err(expected));
        assert!(error.contains(expected), "{error}");
    }

    #[test]
    fn a_registration_that_is_missing_or_still_pending_is_found() {
        let acknowledged = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
        let view = |text: &str, state: &str| json!({ "cpi": text, "state": state });
        check_identifiers(&acknowledged, &[view("a", "active"), view("b", "active"), view("c", "active")]).unwrap();
        assert_fails(check_identifiers(&acknowledged, &[view("a", "active")]), "b is missing");
        assert_fails(check_identifiers(&acknowledged, &[view("a", "pending"), view("b", "active")]), "a is missing");
    }

    #[tokio::test]
    async fn a_failed_task_and_a_lost_or_changed_result_are_found() {
        let task = Task { origin: 0, name: "soak-1".to_owned(), result: Some("soak-1 first".to_owned()) };
        let check = async |state: &str, result: Option<&str>| {
            let download = std::future::ready(result.map(Vec::from).context("not found"));
            check_outcome(&task, &json!({ "state": state }), download).await
        };
        check("succeeded", Some("soak-1 first")).await.unwrap();
        assert_fails(check("failed", Some("soak-1 first")).await, "it is \"failed\"");
        assert_fails(check("succeeded", None).await, "its result is lost");
        assert_fails(check("succeeded", Some("soak-12 first")).await, "its result is \"soak-12");
        assert_fails(check("succeeded", Some("soak-1 second")).await, "became");
    }

    #[test]
    fn a_lost_or_changed_receipt_is_found() {
        let seen = json!({ "id": "x", "state": "confirmed", "agreed_micro": 50, "billed_ms": 300 });
        check_receipts([&seen], std::slice::from_ref(&seen)).unwrap();
        assert_fails(check_receipts([&seen], &[]), "is lost");
        for (field, value) in [("state", json!("disputed")), ("agreed_micro", json!(49)), ("billed_ms", json!(301))] {
            let mut changed = seen.clone();
            changed[field] = value;
            assert_fails(check_receipts([&seen], &[changed]), "became");
        }
    }
}
