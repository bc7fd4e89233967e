//! A run at the host that reads or writes a dataset of the home.

use super::{FILE, NAME, Region, regions};
use crate::protocol::cache_key;
use crate::rows::COPIES;
use consensus_core::negotiation::{FileRef, RunOutcome, TaskState};
use consensus_store::RecordBatch;
use cpi::ids::LeaseId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::{Format, TaskDocument, parse_task};
use node_api::backups::RESTORED_PROJECT;
use node_runs::channel::RunLease;
use node_runs::shared::{Delivery, FolderSource as _, StagingRun};
use node_storage::restore::Restore;
use node_tasks::service::datasets::DatasetCatalogue as _;
use node_telemetry::trace::TraceId;
use node_testkit::{DAY, HOME, HOST, HOUR, MINUTE, POOL, PROJECT, RUN, SECOND, agreed_receipts, run_for, skip};
use std::sync::Arc;
use tokio::task::JoinHandle;

fn document(fields: &str) -> TaskDocument {
    parse_task(format!("name: train\nrun: ./train\n{fields}").as_bytes(), Format::Yaml).unwrap()
}

fn lease() -> RunLease {
    RunLease {
        is_outline: false,
        key: RUN,
        trace: TraceId::current(),
        lease: LeaseId(RUN.task.0),
        origin: HOME,
        custodians: vec![HOME],
        pool: POOL.into(),
        class: POOL.into(),
        variant: 0,
        need: Default::default(),
        document: Default::default(),
        lease_ttl_ms: 30_000,
        freeze_on_lapse: false,
        job: None,
        guest: None,
    }
}

/// Submits a task that reads the dataset, and begins to stage it. The result is the file that the run sees.
pub(super) async fn stage_reader(home: &Region, host: &Region) -> JoinHandle<Result<String, Reason>> {
    stage(host, submit_reader(home).await)
}

async fn submit_reader(home: &Region) -> TaskDocument {
    let mut task = document(&format!("inputs: [{{ path: in, from: \"data:{NAME}@1\" }}]"));
    let (_, pinned) = home.datasets.resolve(PROJECT, &NAME.parse().unwrap()).await.unwrap().unwrap();
    task.job.datasets[0].pinned = Some(pinned);
    home.node.store_task(&task, TaskState::Staging);
    task
}

fn stage(host: &Region, task: TaskDocument) -> JoinHandle<Result<String, Reason>> {
    let run = StagingRun::without_executor(lease(), Arc::new(task), host.node.backend.clone());
    let datasets = host.datasets.clone();
    tokio::spawn(async move {
        let Delivery::Mount(mount) = datasets.stage(&run).await?.remove(0) else { panic!("expected a mount") };
        Ok(std::fs::read_to_string(mount.source.join(FILE)).unwrap())
    })
}

async fn submit_writer(home: &Region) -> TaskDocument {
    submit_writer_with(home, None).await
}

pub(super) async fn submit_writer_with(home: &Region, copies: Option<u8>) -> TaskDocument {
    let mut task = document(&format!("outputs: [{{ path: {FILE}, to: \"data:{NAME}\" }}]"));
    task.job.copies = copies;
    home.datasets.expect_outputs(RUN.task).await.unwrap();
    home.node.store_task(&task, TaskState::Running);
    task
}

pub(super) async fn write_output(host: &Region, task: &TaskDocument) {
    let stored = host.datasets.store().put_bytes(NAME.into()).await.unwrap();
    let output = FileRef { path: FILE.into(), digest: stored.digest, size_bytes: stored.size_bytes };
    let mut outcome = RunOutcome { outputs: vec![output], ..RunOutcome::default() };

    host.datasets.keep_outputs(&lease(), task, &mut outcome).await.unwrap();
    assert_eq!(outcome.outputs, [], "the output stays at the host");
}

#[tokio::test(start_paused = true)]
async fn staging_outlasts_a_planned_stop_of_the_home_and_the_cache_needs_no_home() {
    let (network, home, host) = regions().await;
    home.put(NAME).await;
    network.cut_off(HOME);
    let staging = stage_reader(&home, &host).await;
    run_for(SECOND).await;

    let home = home.restart_after(30 * MINUTE).await;
    network.reconnect(HOME);
    run_for(11 * SECOND).await;
    assert!(staging.is_finished(), "attempts are at most 10 s apart");
    assert_eq!(staging.await.unwrap().unwrap(), NAME);

    network.cut_off(HOME);
    assert_eq!(stage_reader(&home, &host).await.await.unwrap().unwrap(), NAME);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_version_that_an_earlier_run_keeps_in_the_cache_reaches_no_new_run() {
    let (_network, home, host) = regions().await;
    let content = home.put(NAME).await;
    let task = submit_reader(&home).await;
    assert_eq!(stage(&host, task.clone()).await.unwrap().unwrap(), NAME);

    home.delete().await;
    run_for(5 * SECOND).await;
    assert!(host.datasets.holds(HOME, &content.digest));

    assert_eq!(stage(&host, task).await.unwrap().unwrap_err().code, ReasonCode::InputLost);
    assert!(host.datasets.is_purging(&cache_key(HOME, &content.digest)).unwrap());
}

#[tokio::test(start_paused = true)]
async fn staging_gives_up_after_forty_minutes() {
    let (network, home, host) = regions().await;
    home.put(NAME).await;
    network.cut_off(HOME);
    let staging = stage_reader(&home, &host).await;
    run_for(SECOND).await;

    skip(39 * MINUTE).await;
    assert!(!staging.is_finished());
    skip(2 * MINUTE).await;
    assert!(staging.is_finished());
    assert_eq!(staging.await.unwrap().unwrap_err().code, ReasonCode::PeerUnreachable);
}

#[tokio::test(start_paused = true)]
async fn the_output_of_a_two_week_run_is_kept_until_its_home_can_claim_it() {
    let (network, home, host) = regions().await;
    let task = submit_writer(&home).await;
    skip(14 * DAY).await;

    write_output(&host, &task).await;
    network.cut_off(HOST);
    home.node.store_task(&task, TaskState::Succeeded);
    let home = home.restart_after(14 * DAY).await;
    let latest = home.datasets.find(PROJECT, &NAME.parse().unwrap()).await;
    assert_eq!(latest.unwrap_err().code, ReasonCode::PeerUnreachable);

    // The response to the first claim is lost.
    network.cut_off_after("datasets.claim");
    for versions in [0, 1] {
        network.reconnect(HOST);
        run_for(5 * SECOND).await;
        assert_eq!(home.versions(NAME).len(), versions);
    }

    skip(14 * DAY).await;
    assert_eq!(home.view().stored_in, ["host", "home"]);
    assert!(host.has(home.entry().1.content.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn the_output_of_a_cancelled_task_expires_after_seven_days() {
    let (_network, home, host) = regions().await;
    let task = submit_writer(&home).await;
    write_output(&host, &task).await;
    home.node.store_task(&task, TaskState::Cancelled);

    skip(DAY).await;
    skip(6 * DAY - HOUR).await;
    assert_eq!(COPIES.rows(&host.node.records).count(), 1);

    skip(2 * HOUR).await;
    assert_eq!(COPIES.rows(&host.node.records).count(), 0);
    assert!(home.versions(NAME).is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_output_is_charged_as_egress_once_when_it_leaves() {
    let (_network, home, host) = regions().await;
    let task = submit_writer_with(&home, Some(1)).await;
    write_output(&host, &task).await;
    home.node.store_task(&task, TaskState::Succeeded);
    run_for(5 * SECOND).await;
    assert_eq!(agreed_receipts(&home.node, &host.node), []);

    home.copy_to(HOME).await;
    home.datasets.remove_copy(&home.entry(), HOME).await.unwrap();
    home.copy_to(HOME).await;
    assert_eq!(home.view().stored_in, ["host", "home"]);

    let amounts: Vec<_> = agreed_receipts(&home.node, &host.node).iter().map(|it| it.amount.micro()).collect();
    assert_eq!(amounts, [NAME.len() as u64]);
}

#[tokio::test(start_paused = true)]
async fn an_output_that_a_restore_has_forgotten_becomes_one_version_with_or_without_its_task() {
    for project in [PROJECT, RESTORED_PROJECT] {
        let (_network, mut home, host) = regions().await;
        let task = document(&format!("outputs: [{{ path: {FILE}, to: \"data:{NAME}\" }}]"));
        write_output(&host, &task).await;
        if project == PROJECT {
            home.node.store_task(&task, TaskState::Succeeded);
        }

        for restored_at_ms in [1, 2] {
            let mut batch = RecordBatch::default();
            Restore { backup_at_ms: 0, restored_at_ms, is_caught_up: true }.put(&mut batch);
            home.node.records.commit(batch).await.unwrap();
            home = home.restart_after(MINUTE).await;
            run_for(10 * SECOND).await;

            let versions = home.datasets.versions(project, &NAME.parse().unwrap()).unwrap();
            assert_eq!(versions.len(), 1, "{project}");
            assert!(versions[0].1.stored_in.contains(&HOST));
        }
    }
}
