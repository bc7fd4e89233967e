//! Runs that their platform does not start.

use super::{PENDING_LIMIT, PLAIN, Region, lease, start};
use crate::channel::{RunCommand, RunReportState};
use adapter_builtin::fake::FakeScript;
use adapter_contract::contract::{Adapter as _, RunKey, RunState};
use consensus_core::negotiation::Cause;
use cpi::reason::ReasonCode;
use std::sync::Arc;
use tokio::time::sleep;

async fn submit(region: &mut Region, number: u8, script: FakeScript) -> RunKey {
    let lease = lease(number, PLAIN);
    region.fake.script_all(script);
    region.send(RunCommand::Prepare(Box::new(lease.clone()))).await;
    assert_eq!(region.next().await, RunReportState::Staged);
    region.send(start(lease.key)).await;
    lease.key
}

#[tokio::test(start_paused = true)]
async fn a_pending_run_is_cancelled_but_not_during_a_transfer_or_an_outage() {
    let mut region = Region::new();
    let key = submit(&mut region, 1, FakeScript { start_ms: 1_000_000, ..FakeScript::default() }).await;
    sleep(PENDING_LIMIT / 2).await;
    region.fake.set_progress(key, Some("pulling".to_owned()));
    assert_eq!(region.next().await, RunReportState::Activity("pulling".to_owned()));
    sleep(PENDING_LIMIT * 2).await;
    region.fake.set_down(true);
    region.fake.set_progress(key, None);
    sleep(PENDING_LIMIT * 2).await;
    let outage = region.reports.try_recv().unwrap().state;
    assert!(
        matches!(&outage, RunReportState::Waiting(why) if why.code == ReasonCode::AdapterDown && why.detail.contains("outage")),
        "{outage:?}"
    );
    assert!(region.reports.is_empty());

    region.fake.set_down(false);
    let RunReportState::NotStarted(outcome, Cause::StartFailure) = region.next().await else {
        panic!("the run was not given up")
    };
    let reason = outcome.reason.unwrap();
    assert!(
        Cause::marked_by(&reason) == Cause::StartFailure && reason.detail.contains("still pending after 1m40s"),
        "{reason}"
    );
    sleep(PENDING_LIMIT * 10).await;
    let state = region.fake.status(key).await.unwrap().unwrap().state;
    let RunState::Ended(end) = state else { panic!("{state:?}") };
    assert_eq!(end.reason.unwrap().code, ReasonCode::Cancelled);
    assert!(region.reports.is_empty(), "the cancellation is not reported");
}

#[tokio::test(start_paused = true)]
async fn only_a_platforms_refusal_before_the_start_is_a_start_failure() {
    let mut region = Region::new();
    let cases = [
        (ReasonCode::NotPermitted, 0, true),
        (ReasonCode::ImageMissing, 0, false),
        (ReasonCode::PolicyRefused, 0, false),
        (ReasonCode::QuotaExceeded, 5, false),
    ];
    for (number, (code, run_ms, expected)) in (1..).zip(cases) {
        submit(&mut region, number, FakeScript { reason: Some(code), run_ms, ..FakeScript::default() }).await;
        let (outcome, is_start_failure) = loop {
            match region.next().await {
                RunReportState::NotStarted(outcome, Cause::StartFailure) => break (outcome, true),
                RunReportState::Ended(outcome) => break (outcome, false),
                RunReportState::Started | RunReportState::Activity(_) => {}
                other => panic!("{other:?}"),
            }
        };
        assert_eq!((outcome.reason.unwrap().code, is_start_failure), (code, expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_pending_run_keeps_its_place_until_another_pool_has_room() {
    let mut region = Region::new();
    region.backends.check_room_with(Arc::new(|_| Box::pin(async { false })));
    let key = submit(&mut region, 1, FakeScript { start_ms: 1_000_000, ..FakeScript::default() }).await;
    sleep(PENDING_LIMIT * 3).await;
    assert_eq!(region.fake.status(key).await.unwrap().unwrap().state, RunState::Starting);
    assert!(region.reports.is_empty());

    region.backends.check_room_with(Arc::new(|_| Box::pin(async { true })));
    assert!(matches!(region.next().await, RunReportState::NotStarted(_, Cause::StartFailure)));
}
