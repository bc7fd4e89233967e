//! Tests of state restored after a restart: tasks, leases and cordons.

use super::*;
use consensus_core::negotiation::TaskState;

#[tokio::test]
async fn a_restarted_origin_finds_its_task_running() {
    let dir = tempfile::tempdir().unwrap();
    let (hub, one, mut two) = pair(dir.path(), false).await;
    one.handle.submit(submission(1)).await.unwrap();
    until(&one, submission(1).task, |t| t.summary.state == TaskState::Running).await;
    one.stop().await;
    let one = start_region(&hub, MemberId(1), dir.path(), 0, false);
    introduce(&one, &mut two).await;
    let task = until(&one, submission(1).task, |t| t.summary.state == TaskState::Running).await;
    assert_eq!(task.custody.runs, 1);
    one.handle.cancel(submission(1).task, "tester".to_owned()).await.unwrap();
    let task = until(&one, submission(1).task, |t| t.summary.state.is_ended()).await;
    assert_eq!(task.summary.state, TaskState::Cancelled);
    assert!(one.handle.read_model().records().restore().unwrap().tasks.is_empty());
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_restarted_provider_keeps_its_leases() {
    let dir = tempfile::tempdir().unwrap();
    let (hub, one, two) = pair(dir.path(), false).await;
    one.handle.submit(submission(1)).await.unwrap();
    until(&one, submission(1).task, |t| t.summary.state == TaskState::Running).await;
    two.stop().await;
    let two = start_region(&hub, MemberId(2), dir.path(), 4, false);
    assert_eq!(two.handle.runs().await.unwrap().len(), 1);
    let pools = two.handle.pools().await.unwrap();
    assert!(pools.iter().any(|p| p.digest.classes[0].free.cpu_milli == 31_000));
    one.handle.cancel(submission(1).task, "tester".to_owned()).await.unwrap();
    until(&one, submission(1).task, |t| t.summary.state.is_ended()).await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn the_latest_cordon_change_wins_whether_by_command_or_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let region = start_region(&Hub::default(), MemberId(1), dir.path(), 1, true);
    region.handle.cordon("p", true).await.unwrap();
    region.handle.drain(true).await.unwrap();
    region.stop().await;
    let records = TaskRecords::new(Records::open(&dir.path().join("records-1")).unwrap());
    assert!(records.draining().unwrap());
    let configured = |on| [("p".to_owned(), on)].into();
    assert_eq!(records.cordons(&configured(false)).unwrap(), [("p".to_owned(), true)], "the command came last");
    assert!(records.cordons(&configured(true)).unwrap().is_empty(), "the configuration was changed since");
    assert!(records.cordons(&[].into()).unwrap().is_empty(), "the pool is gone");
}

#[test]
fn incarnations_keep_increasing_after_the_records_are_lost() {
    let dir = tempfile::tempdir().unwrap();
    let records = TaskRecords::new(Records::open(dir.path()).unwrap());
    let first = records.next_incarnation().unwrap();
    assert!(first > 1_000_000, "more starts than a node has in its life: {first}");
    assert!(records.next_incarnation().unwrap() > first);
}
