//! Extensions and signed statements, on the wire and on disk.

use super::*;
use consensus_base::time::Timestamp;
use consensus_core::extension::{Extensions, Tag};
use consensus_core::negotiation::{Attempt, Message, PlanRequest, TaskState};
use cpi::ids::PlanId;

const UNKNOWN: Tag<u64> = Tag::optional(9_000);

#[tokio::test]
async fn an_unknown_tag_survives_a_restart_and_later_writes() {
    let (dir, id) = (tempfile::tempdir().unwrap(), submission(1).task);
    let (hub, one, mut two) = pair(dir.path(), false).await;
    let (input, tagged) = (Input::Submit(Box::new(submission(1))), Extensions::of(UNKNOWN, &7));
    one.handle.update(move |machine, now| machine.handle_extended(now, input, tagged)).await.unwrap();
    until(&one, id, |task| task.summary.state == TaskState::Running).await;
    one.stop().await;
    let one = start_region(&hub, MemberId(1), dir.path(), 0, false);
    introduce(&one, &mut two).await;
    one.handle.cancel(id, "ada".to_owned()).await.unwrap();
    until(&one, id, |task| task.summary.state.is_ended()).await;
    let stored = one.handle.read_model().records().task_extensions(id).unwrap();
    assert_eq!(stored.get(UNKNOWN), Some(7));
    assert_ne!(stored, Extensions::of(UNKNOWN, &7), "the cancellation added a tag");
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn the_signed_statements_of_a_run_outlive_its_task() {
    let dir = tempfile::tempdir().unwrap();
    let (_hub, one, two) = pair(dir.path(), true).await;
    let Submission { task: id, document, need, wishes, scores, .. } = submission(1);
    let plan = PlanId(id.0);
    one.handle.plan(PlanRequest { plan, document, need, wishes, deadline_ms: None, hold: true, scores }).await.unwrap();
    one.handle.submit(Submission { plan: Some(plan), ..submission(1) }).await.unwrap();
    let task = until(&one, id, |task| task.custody.closed).await;
    let (run, read_model) = (Attempt { task: id, fence: task.custody.fence }, Arc::clone(one.handle.read_model()));
    tokio::task::spawn_blocking(move || read_model.forget(&[task], Timestamp(0))).await.unwrap().unwrap();
    let kept = one.handle.read_model().records().statements(run).unwrap();
    let (messages, envelopes): (Vec<_>, Vec<_>) = kept.iter().map(|signed| signed.verify().unwrap()).unzip();
    assert!(matches!(messages[..], [Message::Offer(_), Message::Accepted(_), Message::Ended(_)]), "{messages:?}");
    assert!(envelopes.iter().all(|envelope| envelope.key == key(MemberId(2)).verifying_key().to_bytes()));
    let mut swapped = kept[1].clone();
    swapped.statement = kept[0].statement.clone();
    assert!(swapped.verify().is_err());
    one.stop().await;
    two.stop().await;
}
