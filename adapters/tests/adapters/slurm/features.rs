//! Slurm features beyond the conformance suite: job arrays, named reservations, GPU partitions and output files.

use super::support::{Undo, eventually, servers, shown};
use super::{Lab, cluster, end, has_accounting, jobs, lab, lab_with, limit_jobs, request, slurm, until};
use adapter_contract::contract::{Adapter as _, RunKey, RunRequest, RunState};
use cpi::reason::ReasonCode;
use futures::future::join_all;
use serde_json::json;
use std::path::Path;

/// Unfinished jobs and array elements of `owner`, such as `7` and `8_0`.
fn queued(cluster: &Path, owner: &str) -> Vec<String> {
    let (all, comment) = (slurm(cluster, "squeue", &["-h", "-r", "-o", "%i %k"]), format!("causeway:{owner}"));
    let own = all.lines().filter(|line| line.split(' ').nth(1) == Some(&comment));
    own.filter_map(|line| line.split(' ').next().map(str::to_owned)).collect()
}

async fn running(lab: &Lab, asked: &[RunRequest]) -> Vec<RunKey> {
    let listed = lab.adapter.list().await.expect("listed");
    assert_eq!(listed.len(), asked.len());
    listed.iter().filter(|run| run.state == RunState::Running).map(|run| run.key).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn array_elements_are_found_cancelled_and_ended_individually() {
    let cluster = cluster();
    let foreign = ["--parsable", "--hold", "--array=1-500%3", "--comment=of somebody else", "--wrap", "true"];
    let foreign = slurm(&cluster, "sbatch", &foreign);
    let _held = Undo(|| drop(slurm(&cluster, "scancel", &[foreign.trim()])));
    let lab = lab_with(&cluster, "arrays", true, json!({ "array_max": 8 })).await;
    let gate = lab.dir.path().join("gate");
    // Two runs each occupy a whole node, and the others wait.
    let gated = |code: i32| {
        let script = format!("until [ -e {} ]; do sleep 0.1; done; exit {code}", gate.display());
        let mut one = request(&["sh", "-c", &script]);
        one.need.cpu_milli = 64_000;
        one
    };
    let asked: Vec<RunRequest> = (0..8).map(gated).collect();
    let submit_twice = async || {
        let submitted = join_all(asked.iter().chain(&asked).map(|one| lab.adapter.submit(one.clone()))).await;
        assert!(submitted.iter().all(Result::is_ok), "{submitted:?}");
        let mut queue = queued(&cluster, "arrays");
        queue.sort();
        queue
    };
    let queue = submit_twice().await;
    println!("{queue:?}");
    assert_eq!(queue.len(), 8);
    eventually("two run", async || running(&lab, &asked).await.len() == 2).await;

    let pid = || lab.host.show("cluster").expect("there").instances.first().map(|instance| instance.pid);
    let before = pid().expect("a process");
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(before as i32), nix::sys::signal::Signal::SIGKILL)
        .expect("killed");
    eventually("there is a new process", async || pid().is_some_and(|pid| pid != before)).await;
    assert_eq!(submit_twice().await, queue);

    let begun = running(&lab, &asked).await;
    let waits = asked.iter().map(|one| one.key).find(|key| !begun.contains(key) && jobs(&cluster, key).is_empty());
    let waits = waits.expect("an element that waits");
    assert_eq!(lab.adapter.waiting(waits).await.expect("asked").map(|why| why.code), Some(ReasonCode::NoCapacityNow));
    lab.adapter.cancel(waits, 0).await.expect("cancelled");
    assert_eq!(queued(&cluster, "arrays").len(), 7);
    lab.adapter.cancel(begun[0], 0).await.expect("cancelled");
    end(&lab, begun[0]).await;
    std::fs::write(&gate, "").expect("written");
    for (code, one) in (0..).zip(&asked) {
        let end = end(&lab, one.key).await;
        if [waits, begun[0]].contains(&one.key) {
            assert_eq!(end.reason.map(|why| why.code), Some(ReasonCode::Cancelled));
        } else {
            assert_eq!(end.exit_code, Some(code), "{end:?}");
        }
    }
    assert_eq!(slurm(&cluster, "squeue", &["-h", "-r", "-j", foreign.trim()]).lines().count(), 500);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn an_array_over_the_quota_is_partly_accepted() {
    let cluster = cluster();
    if !has_accounting(&cluster) {
        println!("SKIPPED: this cluster has no accounting");
        return;
    }
    let lab = lab_with(&cluster, "some", false, json!({ "array_max": 8 })).await;
    eventually("the queue is empty", async || slurm(&cluster, "squeue", &["-h"]).is_empty()).await;
    let limited = || slurm(&cluster, "scontrol", &["show", "assoc_mgr", "flags=assoc"]).contains("MaxSubmitJobs=2(");
    let limit = Undo(|| {
        limit_jobs(&cluster, -1);
    });
    limit_jobs(&cluster, 2);
    eventually("the limit holds", async || limited()).await;
    let submitted = join_all((0..5).map(|_| lab.adapter.submit(request(&["sleep", "60"])))).await;
    drop(limit);
    eventually("the limit is gone", async || !limited()).await;
    for run in submitted.iter().flatten() {
        lab.adapter.cancel(run.key, 0).await.expect("cancelled");
        end(&lab, run.key).await;
    }
    let refused: Vec<_> = submitted.into_iter().filter_map(Result::err).map(|error| error.reason.code).collect();
    assert_eq!(refused, [ReasonCode::QuotaExceeded; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn a_pool_runs_in_its_reservation_and_is_cordoned_without() {
    let cluster = cluster();
    let lab = lab_with(&cluster, "reserved", false, json!({ "reservations": { "main": "ours" } })).await;
    let asked = request(&["true"]);
    let refused = lab.adapter.submit(asked.clone()).await.expect_err("there is none yet");
    assert_eq!(refused.reason.code, ReasonCode::PoolCordoned, "{refused}");
    let make = "create reservation reservationname=ours start=now duration=60 users=root nodes=n3,n5 flags=ignore_jobs";
    slurm(&cluster, "scontrol", &make.split(' ').collect::<Vec<_>>());
    let reservation = Undo(|| {
        // A reservation cannot be deleted while jobs use it.
        if std::thread::panicking() {
            slurm(&cluster, "scancel", &["--reservation=ours"]);
        }
        slurm(&cluster, "scontrol", &["delete", "reservationname=ours"]);
    });
    eventually("the change has taken effect", async || {
        slurm(&cluster, "scontrol", &["show", "node", "n5"]).contains("RESERVED")
    })
    .await;
    let own = servers(&lab, "main").await;
    lab.adapter.submit(asked.clone()).await.expect("submitted");
    let (end, place) = (end(&lab, asked.key).await, shown(&cluster, &asked.key, "%v %N"));
    eventually("its job is over", async || queued(&cluster, "reserved").is_empty()).await;
    drop(reservation);
    let own: Vec<_> = own.iter().map(|server| (server.id.as_str(), server.schedulable)).collect();
    assert_eq!(own, [("n3", true), ("n5", true)]);
    assert_eq!((end.exit_code, place.as_str()), (Some(0), "ours n5"));
    assert_eq!(servers(&lab, "main").await, []);
    assert!(lab.adapter.inventory().await.expect("pools").iter().all(|pool| pool.cordoned == (pool.name == "main")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn gpu_partitions_are_reported_and_allocated() {
    let lab = lab(&cluster(), "parts", false).await;
    let mut asked = request(&["sleep", "60"]);
    (asked.pool, asked.class) = ("parts".to_owned(), servers(&lab, "parts").await.remove(0).class);
    asked.need.chip_milli = 1000;
    let refused = lab.adapter.submit(asked.clone()).await.expect_err("no chip is whole");
    assert_eq!(refused.reason.code, ReasonCode::BackendUnsupported, "{refused}");
    asked.need.chip_milli = 286;
    lab.adapter.submit(asked.clone()).await.expect("submitted");
    until(&lab, asked.key, "running", |state| (*state == RunState::Running).then_some(())).await;
    let parts = servers(&lab, "parts").await.remove(0).partitions;
    lab.adapter.cancel(asked.key, 0).await.expect("cancelled");
    end(&lab, asked.key).await;
    let parts: Vec<_> = parts.iter().map(|part| (part.profile.as_str(), part.free, part.total)).collect();
    assert_eq!(parts, [("1g.10gb", 2, 4), ("3g.40gb", 1, 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn the_job_output_explains_why_a_runner_never_reported() {
    // Three runs make an array of two and a single job.
    let lab = lab_with(&cluster(), "mute", false, json!({ "runner": "/no/runner", "array_max": 2 })).await;
    for run in join_all((0..3).map(|_| lab.adapter.submit(request(&["true"])))).await {
        let why = end(&lab, run.expect("submitted").key).await.reason.expect("a reason");
        assert!(why.code == ReasonCode::BackendUnsupported && why.detail.contains("/no/runner"), "{why}");
    }
}
