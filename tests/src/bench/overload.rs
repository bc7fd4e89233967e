//! Overload: finds the peak rate at which three nodes complete tasks, then offers one of them five times that from one
//! project. Meanwhile a second project submits a few tasks to the same node, and a second region to its own node.
//!
//! Every task runs in another region than its origin. Decision times count from when the request was due, so they
//! include the wait for admission.

use super::http::{Load, Request, drive, request};
use super::idle::cpu_seconds;
use super::open_loop::{Responses, offer};
use super::place::{all_ended, all_tasks, empty_task, runs};
use super::predict::moment_ms;
use super::resolve::api_endpoint;
use super::{scrape, series_sum, tails};
use crate::ring::{Ring, RingOptions};
use anyhow::{Context as _, anyhow, ensure};
use nix::errno::Errno;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;
use node_cli::Client;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::time::{Duration, Instant};

const OVERLOAD_FACTOR: f64 = 5.0;
/// The peak is the best rate of closed-loop clients with these numbers of connections.
const PEAK_CONNECTIONS: [usize; 2] = [64, 256];
const PEAK_TIME: Duration = Duration::from_secs(8);
/// Completed rates leave out this much of the start of a load.
const WARM_UP: Duration = Duration::from_secs(2);
const QUIET_PER_SECOND: f64 = 10.0;
/// Users of the flooding project: enough to keep each below its rate limit.
const FLOOD_USERS: usize = 8;

/// Creates a project with `users` submitters, and returns their tokens.
async fn create_project(admin: &Client, project: &str, users: usize) -> anyhow::Result<Vec<String>> {
    let post = async |path: &str, body: Value| admin.post(path, body).await.map_err(|error| anyhow!("{path}: {error}"));
    post("/v1/projects", json!({ "name": project })).await?;
    let mut tokens = Vec::new();
    for user in (0..users).map(|number| format!("{project}{number}")) {
        post("/v1/users", json!({ "name": user })).await?;
        post("/v1/grants", json!({ "role": "submitter", "user": user, "project": project })).await?;
        let issued = post("/v1/tokens", json!({ "user": user })).await?;
        tokens.push(issued["token"].as_str().context("no token")?.to_owned());
    }
    Ok(tokens)
}

/// Builds numbered submissions to the region `origin`, using `tokens` in turn. `name` keeps their keys unique.
fn submissions(name: String, origin: &str, tokens: Vec<String>) -> impl Fn(u64) -> Request + Send + Sync + use<> {
    let mut document = empty_task(None);
    document["placement"]["exclude_regions"] = json!([origin]);
    let body = document.to_string();
    move |number| {
        let (token, key) = (&tokens[number as usize % tokens.len()], format!("{name}-{number}"));
        request("POST", "/v1/tasks", token, &[("idempotency-key", &key)], &body)
    }
}

/// What the nodes did during a load.
struct Progress {
    completed_per_second: f64,
    /// Of each node, and then of the load generator.
    cores_used: Vec<f64>,
    /// The first node's metrics at the end.
    metrics: String,
}

/// Observes a load that starts now and lasts for `time`.
async fn observe(ring: &Ring, time: Duration) -> anyhow::Result<Progress> {
    let sample = async || {
        let pids = ring.nodes.iter().map(|node| node.pid()).chain([Some(std::process::id())]);
        let cpu = pids.map(|pid| cpu_seconds(pid.context("a node has ended")?)).collect::<anyhow::Result<Vec<_>>>()?;
        anyhow::Ok((runs(ring).await?.iter().sum::<f64>(), cpu, Instant::now()))
    };
    let end = Instant::now() + time;
    tokio::time::sleep(WARM_UP).await;
    let before = sample().await?;
    tokio::time::sleep_until(end.into()).await;
    let after = sample().await?;
    let (seconds, (address, key)) = ((after.2 - before.2).as_secs_f64(), api_endpoint(ring, 0)?);
    Ok(Progress {
        completed_per_second: (after.0 - before.0) / seconds,
        cores_used: after.1.iter().zip(before.1).map(|(after, before)| (after - before) / seconds).collect(),
        metrics: scrape(address, &key).await?,
    })
}

/// Summarises one client's responses and the tasks that it created.
fn report(responses: Responses, tasks: &HashMap<&str, &Value>) -> anyhow::Result<Value> {
    let (mut decisions_us, mut succeeded) = (Vec::new(), 0);
    for created in &responses.created {
        let id = created.location.trim_start_matches("/v1/tasks/");
        let task = tasks.get(id).with_context(|| format!("task {id} was accepted but is not listed"))?;
        let decided_ms = task["decided_ms"].as_f64().with_context(|| format!("never placed: {task}"))?;
        decisions_us.push(((moment_ms(&task["submitted_at"])? + decided_ms - created.due_ms) * 1000.0) as u32);
        succeeded += u64::from(task["state"] == "succeeded");
    }
    Ok(json!({
        "accepted": responses.created.len(),
        "succeeded": succeeded,
        "decision": tails(decisions_us),
        "refused_with_retry_after": tails(responses.refused_us),
        "example_of_refusal": responses.example,
        "other_responses": responses.failed,
    }))
}

/// Gives the last core to this process and the others to the nodes.
fn separate_cores(ring: &Ring) -> anyhow::Result<()> {
    let allowed = sched_getaffinity(Pid::from_raw(0))?;
    let cores: Vec<usize> = (0..CpuSet::count()).filter(|core| allowed.is_set(*core) == Ok(true)).collect();
    ensure!(cores.len() > 1, "the load generator needs a core of its own");
    let (for_nodes, for_generator) = cores.split_at(cores.len() - 1);
    let nodes = ring.nodes.iter().filter_map(|node| Some((node.pid()?, for_nodes)));
    for (pid, cores) in nodes.chain([(std::process::id(), for_generator)]) {
        let mut set = CpuSet::new();
        cores.iter().try_for_each(|core| set.set(*core))?;
        for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
            match sched_setaffinity(Pid::from_raw(thread?.file_name().to_string_lossy().parse()?), &set) {
                // The thread has just ended.
                Ok(()) | Err(Errno::ESRCH) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

/// Overloads a node for `seconds`. Each region has `servers` servers, which have room for 80 tasks each. With `is_apart`,
/// the load generator takes no CPU time from the nodes, like clients on other machines.
pub async fn run(seconds: u64, servers: u32, is_apart: bool) -> anyhow::Result<Value> {
    let time = Duration::from_secs(seconds);
    ensure!(time > WARM_UP, "the overload must last longer than {WARM_UP:?}");
    // All users share one address here. Its limit is still checked, but never reached.
    let extra = "[rate_limits]\naddress_per_second = 1000000\n".to_owned();
    let ring = &Ring::start(RingOptions { backend: "fake", servers, extra, ..RingOptions::production() }).await?;
    if is_apart {
        separate_cores(ring)?;
    }
    let (admin, other_admin) = (ring.client(0)?, ring.client(1)?);
    let (address, other_address) = (api_endpoint(ring, 0)?.0, api_endpoint(ring, 1)?.0);
    let (origin, other_origin) = (&ring.nodes[0].region, &ring.nodes[1].region);
    let flood_tokens = create_project(&admin, "flood", FLOOD_USERS).await?;
    let quiet_project = submissions("quiet".to_owned(), origin, create_project(&admin, "quiet", 1).await?);
    let quiet_region = submissions("quiet".to_owned(), other_origin, create_project(&other_admin, "quiet", 1).await?);

    let (mut peak, mut closed_loop, mut accepted) = (0.0_f64, Vec::new(), 0);
    for connections in PEAK_CONNECTIONS {
        let make = submissions(format!("peak{connections}"), origin, flood_tokens.clone());
        let make = move |connection: usize, sent: u64| Some(make(sent * connections as u64 + connection as u64));
        let load = Load { connections, time: PEAK_TIME, rate: None };
        let (sent, progress) = tokio::try_join!(drive(address, load, make), observe(ring, PEAK_TIME))?;
        ensure!(sent.errors == 0, "{} closed-loop submissions failed, such as {:?}", sent.errors, sent.example);
        all_ended(&admin).await?;
        peak = peak.max(progress.completed_per_second);
        accepted += sent.us.len();
        closed_loop.push(json!({
            "connections": connections,
            "accepted_per_second": sent.per_second(),
            "completed_per_second": progress.completed_per_second,
            "cores_used": progress.cores_used,
        }));
    }

    let offered = peak * OVERLOAD_FACTOR;
    let (flood, quiet_project, quiet_region, progress) = tokio::try_join!(
        offer(address, offered, time, submissions("flood".to_owned(), origin, flood_tokens)),
        offer(address, QUIET_PER_SECOND, time, quiet_project),
        offer(other_address, QUIET_PER_SECOND, time, quiet_region),
        observe(ring, time),
    )?;
    let stopped = Instant::now();
    all_ended(&admin).await?;
    all_ended(&other_admin).await?;
    let all_ended_after_s = stopped.elapsed().as_secs_f64();

    let tasks = [all_tasks(&admin).await?, all_tasks(&other_admin).await?];
    let by_id: HashMap<&str, &Value> =
        tasks.iter().flatten().filter_map(|task| Some((task["id"].as_str()?, task))).collect();
    accepted += flood.created.len() + quiet_project.created.len() + quiet_region.created.len();
    let open = |state| (state, series_sum(&progress.metrics, &format!("causeway_tasks{{state=\"{state}\"}}")));
    Ok(json!({
        "closed_loop": closed_loop,
        "peak_per_second": peak,
        "offered_per_second": offered,
        "completed_per_second": progress.completed_per_second,
        "completed_of_peak": progress.completed_per_second / peak,
        "cores_used": progress.cores_used,
        "open_at_the_end": HashMap::from(["pending", "placing", "staging", "running", "finishing"].map(open)),
        "admission_limit_at_the_end": series_sum(&progress.metrics, "causeway_admission_limit"),
        "all_ended_after_s": all_ended_after_s,
        "tasks_without_an_acceptance": by_id.len() as i64 - accepted as i64,
        "flood": report(flood, &by_id)?,
        "quiet_project": report(quiet_project, &by_id)?,
        "quiet_region": report(quiet_region, &by_id)?,
    }))
}
