//! `doctor --chips`: submits tasks to this region that open its chips, and reports what they found.

use super::Findings;
use crate::client::{Client, Extra};
use crate::exit::CliError;
use crate::output::thousandths;
use crate::task::follow::is_ended;
use adapter_contract::chips::{OPEN_SCRIPT, OpenReport};
use futures::{StreamExt as _, TryStreamExt as _};
use node_api::pools::{ClassView, PoolView};
use node_api::tasks::TaskView;
use node_api::workers::WORKERS_BACKEND;
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// Tasks in flight at once.
const TASKS_MAX: usize = 64;
/// How long a task may take, with its wait and its image. The node then ends it, even if `doctor` was interrupted.
const DEADLINE: Duration = Duration::from_secs(15 * 60);
/// How long a task may wait for chips that were free a moment before.
const PENDING_MAX: Duration = Duration::from_secs(60);
/// The memory of each task, all of which a run should be able to lock.
const MEMORY_KIB: u64 = 512 << 10;
const LOG_BYTES_MAX: usize = 64 << 10;

pub(super) async fn check(findings: &mut Findings, client: &Client, image: Option<&str>) -> Result<(), CliError> {
    let pools = crate::prices::own_pools(client).await?;
    let classes = pools.iter().flat_map(|it| it.pool.classes.iter().map(move |class| (&it.pool, class)));
    let classes: Vec<_> = classes.filter(|(_, class)| class.per_server.chip_milli > 0).collect();
    if classes.is_empty() {
        findings.add("chips", None, "no pool of this region offers chips", "see docs/operate/accelerators.md");
    }
    for (pool, class) in classes {
        let name = format!("chips {}/{}", pool.name, class.name);
        let (free, each) = (class.largest_fit.chip_milli, class.per_server.chip_milli);
        if free == 0 || pool.cordoned || pool.draining || pool.down || pool.backend.as_deref() == Some("manual") {
            findings.add(&name, None, "not tested: no chip can be had at once", "repeat this when chips are free");
            continue;
        }
        let runs =
            if pool.backend.as_deref() == Some(WORKERS_BACKEND) { (class.free.chip_milli / each).max(1) } else { 1 };
        let task = task(pool, class, runs, image);
        let results = futures::stream::iter(0..runs).map(|_| run(client, &task)).buffered(TASKS_MAX);
        let results: Vec<_> = results.collect().await;
        let mut machines = BTreeSet::new();
        for result in results {
            match result {
                Ok(log) => machines.extend(judge(findings, &name, &log)),
                Err(why) => findings.add(&name, Some(false), why, "`causeway task explain TASK` has the details"),
            }
        }
        let tested = (machines.len() as u64).saturating_mul(free);
        if tested < class.total.chip_milli {
            let facts = format!("tested {} of {} chips", thousandths(tested), thousandths(class.total.chip_milli));
            findings.add(&name, None, facts, "busy chips, and a platform's other servers, are not tested");
        }
    }
    Ok(())
}

/// A task that takes all free chips of one server.
fn task(pool: &PoolView, class: &ClassView, runs: u64, image: Option<&str>) -> Value {
    let mut task = json!({
        "name": "doctor-chips",
        "command": ["/bin/sh", "-c", OPEN_SCRIPT, "sh", if runs > 1 { "10" } else { "0" }],
        "resources": {
            "cpu": "1", "memory": format!("{MEMORY_KIB} KiB"), "storage": "64 MiB",
            "chips": { "model": class.chip_model, "milli": class.largest_fit.chip_milli },
        },
        "placement": { "regions": [pool.region] },
        "max_runtime": "3m",
        "deadline": format!("{}s", DEADLINE.as_secs()),
        "retry": { "max_attempts": 1 },
    });
    // No filter matches a pool without identifiers.
    if !pool.identifiers.is_empty() {
        task["placement"]["filter"] = json!(format!("pool = {:?}", pool.name));
    }
    if let Some(image) = image {
        task["image"] = json!(image);
    }
    task
}

/// Runs the task, and returns its standard output or why it failed.
async fn run(client: &Client, task: &Value) -> Result<String, String> {
    let text = |error: CliError| error.to_string();
    let headers = vec![("idempotency-key", crate::task::submit::new_key(None))];
    let extra = Extra { headers, ..Extra::json(task) };
    let mut task = client.call_as::<TaskView>(Method::POST, "/v1/tasks", extra).await.map_err(text)?;
    let (path, began) = (format!("/v1/tasks/{}", task.id), std::time::Instant::now());
    while !is_ended(&task.state) && began.elapsed() < DEADLINE {
        tokio::time::sleep(Duration::from_millis(500)).await;
        task = client.get_as::<TaskView>(&path, Vec::new()).await.map_err(text)?;
        // A run that found a broken chip would be placed again, and wait for the repair.
        if task.state == "pending" && (!task.ended_runs.is_empty() || began.elapsed() > PENDING_MAX) {
            client.post(&format!("{path}/cancel"), json!({})).await.map_err(text)?;
            let reason = task.ended_runs.last().map_or(&task.reason, |run| &run.reason);
            let reason = reason.as_ref().map(|reason| format!(": {} {}", reason.code, reason.detail));
            return Err(format!("task {} did not get its chips{}", task.id, reason.unwrap_or_default()));
        }
    }
    if task.state != "succeeded" {
        let reason = task.reason.as_ref().map(|reason| format!(": {} {}", reason.code, reason.detail));
        return Err(format!("task {} is {}{}", task.id, task.state, reason.unwrap_or_default()));
    }
    let query = vec![("stream", Some("stdout".to_owned())), ("limit", Some(LOG_BYTES_MAX.to_string()))];
    let (_, body) = client.bytes(&format!("{path}/logs"), query).await.map_err(text)?;
    let pieces: Vec<bytes::Bytes> = body.try_collect().await.map_err(text)?;
    let log: Vec<u8> = pieces.into_iter().flatten().collect();
    Ok(String::from_utf8_lossy(&log).into_owned())
}

/// Adds the rows for one run's output. Returns its machine's name.
fn judge(findings: &mut Findings, name: &str, log: &str) -> Option<String> {
    let values = |key: &str| OpenReport(log).values(key);
    let machine = values("machine").pop();
    let name = format!("{name} on {}", machine.as_deref().unwrap_or("an unknown machine"));
    let (opened, denied) = (values("opened"), OpenReport(log).denied());
    if !opened.is_empty() {
        let nodes = [opened.as_slice(), values("control").as_slice()].concat().join(" ");
        findings.add(&name, Some(true), format!("opened {nodes}"), "");
    }
    if !denied.is_empty() {
        let fix = "give the run the node's group; on Kubernetes, set supplementalGroups in `pod_template`";
        findings.add(&name, Some(false), format!("cannot open {}", denied.join("; ")), fix);
    } else if opened.is_empty() {
        let fix = "the chips are only declared, or their nodes have other names; see docs/operate/accelerators.md";
        findings.add(&name, Some(false), "the run found no chip's device node", fix);
    }
    findings.add(&name, Some(true), [values("system"), values("variable"), values("tool")].concat().join("; "), "");
    if let Some(locked) = values("locked").pop() {
        let kib = locked.parse::<u64>().ok();
        let facts = kib.map_or(format!("locked memory: {locked}"), |kib| format!("locked memory: {kib} KiB"));
        let fix = "RDMA and NCCL need more: set LimitMEMLOCK=infinity for the node, the worker, slurmd or containerd";
        findings.add(&name, kib.is_none_or(|kib| kib >= MEMORY_KIB).then_some(true), facts, fix);
    }
    let failed = values("failed");
    if failed.is_empty() && values("tool").is_empty() {
        let facts = "the run has no vendor's tool in its PATH, so the driver was not tried";
        findings.add(
            &name,
            None,
            facts,
            "put the tool, such as nvidia-smi or npu-smi, into the image or the run's PATH",
        );
    }
    if !failed.is_empty() {
        findings.add(&name, None, failed.join("; "), "the tool may lack a file of the driver in the run");
    }
    machine
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Exit;

    fn verdict(log: &str) -> (Exit, String) {
        let mut findings = Findings(Vec::new());
        judge(&mut findings, "chips", log);
        (findings.exit(), findings.0.iter().map(|row| row.facts.as_str()).collect::<Vec<_>>().join("\n"))
    }

    #[test]
    fn every_assigned_node_must_open() {
        let output = |nodes: &str| {
            let mut shell = std::process::Command::new("/bin/sh");
            let output = shell.args(["-c", OPEN_SCRIPT]).env("CAUSEWAY_DEVICES", nodes).output().unwrap();
            verdict(&String::from_utf8_lossy(&output.stdout))
        };
        let (exit, facts) = output("/dev/null,/dev/zero");
        assert!(exit == Exit::Ok && facts.contains("opened /dev/null /dev/zero"), "{facts}");
        let (exit, facts) = output("/dev/null,/no/such/node");
        assert!(exit == Exit::Failed && facts.contains("cannot open /no/such/node: No such file"), "{facts}");
    }

    #[test]
    fn a_missing_tool_and_little_locked_memory_are_warnings() {
        let warnings = |log: &str| {
            let mut findings = Findings(Vec::new());
            judge(&mut findings, "chips", &format!("opened /dev/nvidia0\n{log}"));
            findings.0.into_iter().filter(|row| row.verdict == "warn").map(|row| row.facts).collect::<Vec<_>>()
        };
        assert_eq!(warnings("locked 8192\ntool nvidia-smi -L: GPU 0\n"), ["locked memory: 8192 KiB"]);
        assert!(warnings("locked 524288\ntool nvidia-smi -L: GPU 0\n").is_empty());
        assert!(matches!(&warnings("locked unlimited\n")[..], [only] if only.contains("no vendor's tool")));
    }

    #[test]
    fn a_platform_may_deny_other_chips_but_not_all() {
        assert_eq!(verdict("opened /dev/nvidia0\nclosed /dev/nvidia1: denied\n").0, Exit::Ok);
        assert_eq!(verdict("control /dev/nvidiactl\nclosed /dev/nvidia1: denied\n").0, Exit::Failed);
        assert!(verdict("machine a\n").1.contains("no chip's device node"));
    }
}
