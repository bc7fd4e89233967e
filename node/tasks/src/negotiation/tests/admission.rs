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
        one.handle.submit_admitted(submission(n), Some(slot)).await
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
