//! Tests of how long tasks hold their admission slots.

use super::*;
use consensus_core::negotiation::TaskState;

#[tokio::test]
async fn tasks_free_their_slots_when_they_are_placed_wait_or_are_refused() {
    const TASKS: u64 = 40;
    let dir = tempfile::tempdir().unwrap();
    // The pool has room for 32 tasks, and they never end.
    let (_hub, one, two) = pair(dir.path(), false).await;
    let submit = async |n| {
        let slot = one.handle.admission().admit("default").await.unwrap();
        one.handle.submit_admitted(submission(n), Some(slot), BatchSize::ONE).await
    };
    for n in 0..TASKS {
        submit(n).await.unwrap();
        let is_decided = |task: &TaskEntry| task.custody.binding.is_some() || task.summary.reason.is_some();
        until(&one, submission(n).task, is_decided).await;
    }
    assert_eq!(one.handle.read_model().state(submission(TASKS - 1).task).unwrap(), Some(TaskState::Pending));
    assert!(submit(0).await.is_err(), "the task exists");
    assert_eq!(one.handle.admission().in_use(), 0);
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn an_accepted_task_keeps_its_slot_until_a_custodian_has_the_binding() {
    let (dir, hub) = (tempfile::tempdir().unwrap(), Hub::default());
    let start = |number, servers| start_knowing(&hub, MemberId(number), dir.path(), servers, false, four_members());
    let (origin, mut provider) = (start(1, 0), start(2, 4));
    for number in [3, 4] {
        origin.handle.feed(Input::Rtt { member: MemberId(number), rtt_ms: Some(1) }).await.unwrap();
    }
    introduce(&origin, &mut provider).await;
    let slot = origin.handle.admission().admit("default").await.unwrap();
    origin.handle.submit_admitted(submission(1), Some(slot), BatchSize::ONE).await.unwrap();
    until(&origin, submission(1).task, |task| task.custody.binding.is_some()).await;
    assert_eq!(origin.handle.admission().in_use(), 1);
    let _custodian = start(3, 0);
    until(&origin, submission(1).task, |task| task.summary.state == TaskState::Running).await;
    assert_eq!(origin.handle.admission().in_use(), 0);
}
