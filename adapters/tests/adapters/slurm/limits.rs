//! Limits, pending jobs, outages and tokens on a real Slurm.

use super::support::{Undo, eventually, output_of, shown, stdout};
use super::{USER, cluster, controller, end, has_accounting, jobs, lab, lab_with, request, slurm, tcp_url, until};
use adapter_contract::contract::{Adapter, RunRequest, RunState};
use adapter_contract::job::{AVOID_HOSTS_VARIABLE, GRACE_VARIABLE, RunCheckpoint, RunOptions};
use adapter_platforms::slurm::SlurmBackend;
use adapter_protocol::plugin::Backend as _;
use cpi::reason::ReasonCode;
use cpi::resource::PoolSpec;
use serde_json::{Value, json};
use std::sync::Arc;

const HOUR_MS: u64 = 3_600_000;

/// The adapter in this process, over TCP.
async fn open(mut config: Value, pools: Vec<PoolSpec>) -> Arc<dyn Adapter> {
    (config["url"], config["insecure"], config["user"]) = (json!(tcp_url()), json!(true), json!(USER));
    SlurmBackend.open(config, pools).await.expect("it opens")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn a_task_as_long_as_the_limit_runs_and_a_longer_one_is_refused() {
    let cluster = cluster();
    let lab = lab(&cluster, "hour", true).await;
    let limits = lab.adapter.limits().await.expect("limits");
    let limits = ["main", "gpu", "parts"].map(|pool| (limits[pool].runtime_ms_max, limits[pool].ranks_max));
    assert_eq!(limits, [(Some(HOUR_MS), None), (Some(24 * HOUR_MS), Some(1)), (None, None)]);
    let hour = RunRequest { max_runtime_ms: HOUR_MS, ..request(&["echo", "ran"]) };
    assert_eq!((output_of(&lab, &hour).await.as_str(), shown(&cluster, &hour.key, "%l").as_str()), ("ran", "1:00:00"));
    let refused = lab.adapter.submit(RunRequest { max_runtime_ms: 2 * HOUR_MS, ..request(&["true"]) }).await;
    assert!(refused.expect_err("too long").reason.detail.contains("60 min"));
    if has_accounting(&cluster) {
        let lab = lab_with(&cluster, "short", true, json!({ "pools": { "main": { "qos": "short" } } })).await;
        assert_eq!(lab.adapter.limits().await.expect("limits")["main"].runtime_ms_max, Some(HOUR_MS / 2));
        let half = RunRequest { max_runtime_ms: HOUR_MS / 2, ..request(&["echo", "ran"]) };
        assert_eq!(output_of(&lab, &half).await, "ran");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn a_job_that_cannot_start_ends_at_once_and_one_that_can_reports_why_it_waits() {
    let cluster = cluster();
    let lab = lab(&cluster, "stuck", true).await;
    let set = |change: &str| drop(slurm(&cluster, "scontrol", &["update", "PartitionName=main", change]));
    let _undo = Undo(|| ["MaxTime=60", "State=UP"].into_iter().for_each(set));
    set("State=DOWN");
    let asked = request(&["true"]);
    lab.adapter.submit(asked.clone()).await.expect("submitted");
    eventually("Slurm's reason is reported", async || {
        lab.adapter
            .waiting(asked.key)
            .await
            .expect("a response")
            .is_some_and(|why| why.detail.contains("PartitionDown"))
    })
    .await;
    set("MaxTime=5");
    set("State=UP");
    let why = end(&lab, asked.key).await.reason.expect("a reason");
    assert!(why.code == ReasonCode::BackendUnsupported && why.detail.contains("PartitionTimeLimit"), "{why}");
    eventually("the job is cancelled", async || shown(&cluster, &asked.key, "%T") == "CANCELLED").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn a_requeued_job_is_lost_and_cancelled() {
    let cluster = cluster();
    let lab = lab(&cluster, "requeued", true).await;
    for verb in ["requeue", "requeuehold"] {
        let asked = request(&["sleep", "60"]);
        lab.adapter.submit(asked.clone()).await.expect("submitted");
        until(&lab, asked.key, "running", |state| (*state == RunState::Running).then_some(())).await;
        // A site's submit filter can turn requeueing back on.
        let id = jobs(&cluster, &asked.key).remove(0).0;
        slurm(&cluster, "scontrol", &["update", &format!("JobId={id}"), "Requeue=1"]);
        slurm(&cluster, "scontrol", &[verb, &id]);
        assert_eq!(end(&lab, asked.key).await.reason.map(|why| why.code), Some(ReasonCode::RunLost));
        eventually("the job is cancelled", async || shown(&cluster, &asked.key, "%T") == "CANCELLED").await;
    }
}

/// The cluster's `KillWait` is 2 s, and the command needs 5 s after SIGTERM.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn the_grace_period_starts_before_slurms_time_limit() {
    let lab = lab_with(&cluster(), "grace", true, json!({ "max_time_minutes": 1 })).await;
    let mut asked = request(&["sh", "-c", "trap 'sleep 5; echo saved; exit' TERM; while :; do sleep 1; done"]);
    asked.env.insert(GRACE_VARIABLE.to_owned(), "30000".to_owned());
    (asked.max_runtime_ms, asked.freeze_on_lapse) = (300_000, false);
    let options = RunOptions { grace_ms: Some(30_000), ..Default::default() };
    lab.adapter.submit_job(asked.clone(), options).await.expect("submitted");
    assert_eq!(end(&lab, asked.key).await.reason.map(|why| why.code), Some(ReasonCode::TimeLimit));
    assert_eq!(stdout(&lab, asked.key).await, "saved");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn a_long_run_with_a_checkpoint_starts_before_the_maintenance_and_avoids_its_bad_node() {
    let cluster = cluster();
    let create = "create reservation reservationname=weekly start=now+40minutes duration=60 users=root nodes=ALL \
                  flags=maint,weekly,ignore_jobs";
    slurm(&cluster, "scontrol", &create.split(' ').collect::<Vec<_>>());
    let _undo = Undo(|| drop(slurm(&cluster, "scontrol", &["delete", "reservationname=weekly"])));
    let lab = lab_with(&cluster, "maintained", true, json!({ "limit_signal": "URG" })).await;
    let limit = lab.adapter.limits().await.expect("limits")["parts"].runtime_ms_max;
    assert_eq!(limit.map(|ms| ms / HOUR_MS), Some(158));

    for (bad, other) in [("n4", "n5"), ("n5", "n4")] {
        let mut asked = request(&["sh", "-c", "echo $SLURMD_NODENAME"]);
        asked.max_runtime_ms = 14 * 24 * HOUR_MS;
        asked.env.insert(AVOID_HOSTS_VARIABLE.to_owned(), format!("{bad},unknown"));
        let options = RunOptions {
            checkpoint: Some(RunCheckpoint { path: "state".to_owned(), every_ms: HOUR_MS }),
            ..Default::default()
        };

        lab.adapter.submit_job(asked.clone(), options).await.expect("submitted");
        assert_eq!(end(&lab, asked.key).await.reason, None);
        assert_eq!(stdout(&lab, asked.key).await, other);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn the_adapter_opens_while_the_controller_is_down() {
    let cluster = cluster();
    controller(&cluster, "stop");
    let down = Undo(|| controller(&cluster, "start"));
    let adapter = open(json!({ "token_file": cluster.join("run/user.jwt") }), Vec::new()).await;
    assert!(!adapter.health().await.ready);
    let (pools, status) = tokio::join!(adapter.inventory(), adapter.status(request(&["true"]).key));
    for error in [pools.expect_err("no pools"), status.expect_err("no job is known to be gone")] {
        assert!(error.reason.code == ReasonCode::AdapterDown && error.retryable, "{error}");
    }
    drop(down);
    eventually("it is ready", async || adapter.health().await.ready).await;
    assert_eq!(adapter.inventory().await.expect("pools").len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn a_rejected_token_shows_in_the_health_and_a_command_renews_it() {
    let cluster = cluster();
    let file = tempfile::NamedTempFile::new().expect("a file");
    let user = format!("username={USER}");
    let write = |lifespan: &str| std::fs::write(file.path(), slurm(&cluster, "scontrol", &["token", &user, lifespan]));
    write("lifespan=1").expect("written");
    let conf = format!("SLURM_CONF={}", cluster.join("slurm.conf").display());
    let renewed =
        open(json!({ "token_command": ["env", conf, "scontrol", "token", user, "lifespan=9"] }), Vec::new()).await;
    let adapter = open(json!({ "token_file": file.path() }), Vec::new()).await;
    eventually("the token is rejected", async || {
        let health = adapter.health().await;
        !health.ready && health.notes[0].contains("rejected the token, which expired")
    })
    .await;
    assert_eq!(adapter.list().await.expect_err("rejected").reason.code, ReasonCode::NotPermitted);
    write("lifespan=600").expect("written");
    eventually("the new token is used", async || adapter.health().await.ready).await;
    write("lifespan=10").expect("written");
    // By then the command's first token has expired too.
    eventually("it has expired", async || !adapter.health().await.ready).await;
    renewed.list().await.expect("the command's token is current");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn declared_classes_work_if_slurm_hides_its_nodes() {
    let cluster = cluster();
    let token = json!({ "token_file": cluster.join("run/user.jwt") });
    let mut pools = open(token.clone(), Vec::new()).await.inventory().await.expect("pools");
    pools.retain(|pool| pool.name == "main");
    let file = cluster.join("slurm.conf");
    let ordinary = std::fs::read_to_string(&file).expect("the configuration");
    let restart = |text: &str| {
        controller(&cluster, "stop");
        std::fs::write(&file, text).expect("written");
        controller(&cluster, "start");
    };
    let _undo = Undo(|| restart(&ordinary));
    restart(&format!("{ordinary}PrivateData=nodes,partitions,jobs\n"));
    let undeclared = open(token.clone(), Vec::new()).await.inventory().await.expect_err("nothing to offer");
    assert!(undeclared.reason.detail.contains("declare"), "{undeclared}");
    let adapter = open(token, pools.clone()).await;
    assert_eq!(adapter.inventory().await.expect("pools"), pools);
    let health = adapter.health().await;
    assert!(health.ready && health.notes.concat().contains("PrivateData"), "{health:?}");
    let RunRequest { key, pool, mut need, .. } = request(&[]);
    need.chip_milli = 2000;
    let hold = adapter_contract::resources::ReserveRequest {
        key,
        pool,
        class: "nvh100s80-8".to_owned(),
        need,
        ttl_ms: 30_000,
    };
    adapter.reserve(hold).await.expect("a job with GPUs starts");
    adapter.unreserve(key).await.expect("released");
}
