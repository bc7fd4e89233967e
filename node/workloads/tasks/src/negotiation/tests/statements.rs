//! Signed statements on disk.

use super::*;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{Attempt, Message, PlanRequest};
use cpi::ids::PlanId;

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
