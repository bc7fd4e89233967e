//! Tests of local and remote placement of tasks and plans.

use super::*;
use crate::service::explain::explain_view;
use crate::service::render::task_view;
use consensus_core::negotiation::{PlanRequest, TaskState};
use cpi::ids::PlanId;

#[tokio::test]
async fn the_trace_of_a_submission_reaches_the_run_in_the_other_region() {
    let dir = tempfile::tempdir().unwrap();
    let (hub, one, two) = pair(dir.path(), true).await;
    let traces = [TraceId([1; 16]), TraceId([2; 16])];
    for (n, trace) in [1, 2].into_iter().zip(traces) {
        trace.scope(one.handle.submit(submission(n))).await.unwrap();
        until(&one, submission(n).task, |t| t.summary.state.is_ended()).await;
    }
    assert_eq!(*hub.prepared.lock().unwrap(), traces);
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_digest_reports_the_backend_queue_length() {
    let dir = tempfile::tempdir().unwrap();
    let (_hub, one, mut two) = pair(dir.path(), false).await;
    let queued = |digest: &Option<Digest>| digest.as_ref().map(|digest| digest.pools[0].waiting);
    one.handle.submit(submission(NEVER_STARTS)).await.unwrap();
    two.digests.wait_for(|digest| queued(digest) == Some(1)).await.unwrap();
    // the next one starts, and does not count once it runs
    one.handle.submit(submission(1)).await.unwrap();
    let free = |digest: &Option<Digest>| digest.as_ref().map(|digest| digest.pools[0].classes[0].free.cpu_milli);
    two.digests.wait_for(|digest| queued(digest) == Some(1) && free(digest) == Some(30_000)).await.unwrap();
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_task_goes_to_the_other_region_and_comes_back() {
    let dir = tempfile::tempdir().unwrap();
    let (_hub, one, two) = pair(dir.path(), true).await;
    one.handle.submit(submission(1)).await.unwrap();
    let task = until(&one, submission(1).task, |t| t.summary.state.is_ended()).await;
    assert_eq!(task.summary.state, TaskState::Succeeded);
    assert_eq!(task.custody.binding.as_ref().map(|b| b.provider), Some(MemberId(2)));
    let events = one.handle.read_model().events(submission(1).task, 0, 100).unwrap();
    let seqs: Vec<u32> = events.iter().map(|e| e.seq).collect();
    assert_eq!(seqs, (1..=seqs.len() as u32).collect::<Vec<_>>());
    assert!(!one.handle.read_model().decisions(submission(1).task, 10).unwrap().is_empty());
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_node_that_learns_of_its_own_admission_after_its_start_places_on_itself() {
    let dir = tempfile::tempdir().unwrap();
    let hub = Hub::default();
    let me = MemberId(2);
    let mut region = start_knowing(&hub, me, dir.path(), 4, true, KnownMembers::default());
    // The first capacity digest is published while no members are known.
    region.digests.wait_for(Option::is_some).await.unwrap();
    region.handle.feed(Input::Member { member: me, place: place(me), active: true }).await.unwrap();
    region.handle.submit(submission(1)).await.unwrap();
    let task = until(&region, submission(1).task, |t| t.summary.state.is_ended()).await;
    assert_eq!(task.custody.binding.as_ref().map(|b| b.provider), Some(me));
    region.stop().await;
}

#[tokio::test]
async fn a_plan_holds_and_a_task_made_of_it_goes_there() {
    let dir = tempfile::tempdir().unwrap();
    let (_hub, one, two) = pair(dir.path(), true).await;
    let submission = submission(7);
    let plan = PlanId(submission.task.0);
    let request = PlanRequest {
        plan,
        document: submission.document.clone(),
        need: submission.need.clone(),
        wishes: submission.wishes.clone(),
        deadline_ms: None,
        hold: true,
        scores: Scores::NotAsked,
    };
    let result = one.handle.plan(request).await.unwrap();
    assert_eq!(result.choice.as_ref().map(|c| c.member), Some(MemberId(2)));
    one.handle.submit(Submission { plan: Some(plan), ..submission.clone() }).await.unwrap();
    let task = until(&one, submission.task, |t| t.summary.state.is_ended()).await;
    assert_eq!(task.summary.state, TaskState::Succeeded);
    // Used once.
    let again = one.handle.submit(Submission { plan: Some(plan), ..submission }).await;
    assert!(matches!(again, Err(SubmitError::Refused(_))));
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_duplicate_submission_does_not_affect_the_first() {
    let dir = tempfile::tempdir().unwrap();
    let (_hub, one, two) = pair(dir.path(), false).await;
    let (first, second) = tokio::join!(one.handle.submit(submission(1)), one.handle.submit(submission(1)));
    assert!(first.is_ok(), "the first caller gets its own answer: {first:?}");
    assert!(matches!(second, Err(SubmitError::Refused(reason)) if reason.code == ReasonCode::InvalidTask));
    until(&one, submission(1).task, |t| t.summary.state == TaskState::Running).await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_region_that_no_longer_knows_the_members_runs_its_own_tasks_only() {
    let dir = tempfile::tempdir().unwrap();
    let (_hub, one, two) = pair(dir.path(), true).await;
    two.handle.feed(Input::OwnOnly(true)).await.unwrap();
    two.handle.submit(submission(1)).await.unwrap();
    let own = until(&two, submission(1).task, |t| t.summary.state.is_ended()).await;
    assert_eq!(own.summary.state, TaskState::Succeeded);
    let Submission { document, need, wishes, deadline_ms, scores, .. } = submission(2);
    let request = PlanRequest { plan: PlanId([2; 16]), document, need, wishes, deadline_ms, hold: false, scores };
    let plan = one.handle.plan(request).await.unwrap();
    assert!(plan.refusals.iter().any(|refusal| refusal.reason.code == ReasonCode::NoQuorum), "{plan:?}");
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn explain_shows_proposals_and_statistics_for_a_task_declined_by_a_full_pool() {
    let (dir, hub) = (tempfile::tempdir().unwrap(), Hub::default());
    let one = start_region(&hub, MemberId(1), dir.path(), 0, true);
    let mut two = start_region(&hub, MemberId(2), dir.path(), 1, true);
    introduce(&one, &mut two).await;
    one.handle.submit(submission(1)).await.unwrap();
    until(&one, submission(1).task, |t| t.summary.state.is_ended()).await;
    one.handle.feed(Input::Moved { member: MemberId(2), bytes: 8_000_000, ms: 2_000 }).await.unwrap();
    // The region fills its own pool. The origin gets no new capacity digest, so it still asks.
    let whole = serde_json::json!({ "name": "whole", "command": ["/bin/true"], "resources": { "cpu": 8 } });
    let need = Need::of(&serde_json::from_value(whole).unwrap(), &Dictionary::first());
    two.handle.submit(Submission { need, ..submission(NEVER_STARTS) }).await.unwrap();
    until(&two, submission(NEVER_STARTS).task, |t| t.custody.binding.is_some()).await;
    let id = submission(2).task;
    one.handle.submit(submission(2)).await.unwrap();
    let task = until(&one, id, |t| t.summary.state == TaskState::Pending && t.summary.reason.is_some()).await;

    let (decisions, queue) = (one.handle.read_model().decisions(id, 10).unwrap(), one.handle.queue(id).await.unwrap());
    let learned = one.handle.learned(vec![MemberId(2)]).await.unwrap();
    let view = explain_view(&task_view(&task, MemberId(1), &members()), &decisions, queue, None, &learned, &members());
    let [asked, answered] = &view.attempts.last().unwrap().proposals[..] else { panic!("{view:?}") };
    assert_eq!([&asked.side, &answered.side, &answered.region], ["origin", "region", "region-2"]);
    assert!(answered.text.starts_with("later: 0 queued ahead, in "), "{answered:?}");
    let queue = view.queue.unwrap();
    assert_eq!((queue.before, queue.region.as_deref(), queue.position), (0, Some("region-2"), Some(0)));
    let (earliest_s, latest_s) = (queue.start_in_s_min.unwrap(), queue.start_in_s_max.unwrap());
    // The run in the way has no history, so the estimate comes from its limit of an hour.
    assert!(0 < earliest_s && earliest_s < latest_s && latest_s <= 3_600, "{queue:?}");
    let known = &view.learned[0];
    assert!(known.region == "region-2" && known.runs == 1 && known.wait_ms_max.is_some(), "{known:?}");
    assert!((known.run_ms_min..=known.run_ms_max).contains(&Some(RUN_MS)), "{known:?}");
    assert!((known.bytes_per_s_min..=known.bytes_per_s_max).contains(&Some(4_000_000)), "{known:?}");
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_refused_element_and_an_incomplete_batch_hold_up_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let (_hub, origin, provider) = pair(dir.path(), false).await;
    origin.handle.submit(submission(1)).await.unwrap();

    let size = BatchSize::for_concurrency(16);
    let submit = |number| origin.handle.submit_admitted(submission(number), None, size);
    let (existing, second, third) = tokio::join!(submit(1), submit(2), submit(3));
    assert!(matches!(existing, Err(SubmitError::Refused(_))), "{existing:?}");
    second.unwrap();
    third.unwrap();

    for number in [2, 3] {
        until(&origin, submission(number).task, |task| task.custody.binding.is_some()).await;
    }
    origin.stop().await;
    provider.stop().await;
}
