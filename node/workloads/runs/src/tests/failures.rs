//! Tests of start failures and misreporting platforms.

use super::*;
use adapter_builtin::fake::Lie;
use adapter_contract::contract::{Adapter as _, RunState};
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use node_artifacts::PinOwner;

#[tokio::test(start_paused = true)]
async fn missing_duplicate_and_late_events_are_tolerated() {
    for (number, lie) in [Lie::Silent, Lie::Repeats, Lie::LateRunning, Lie::SubmitLostAnswer].into_iter().enumerate() {
        let mut region = Region::new();
        let lease = lease(number as u8 + 1, PLAIN);
        region.fake.script(lease.key.task, FakeScript { run_ms: 500, lie: Some(lie), ..writes() });
        region.send(RunCommand::Prepare(Box::new(lease.clone()))).await;
        region.send(start(lease.key)).await;
        let outcome = region.ended().await;
        assert!(outcome.is_success(), "{lie:?}: {outcome:?}");
        assert_eq!(region.fake.submitted(), 1, "{lie:?}");
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert!(region.reports.try_recv().is_err(), "{lie:?}: an end is reported once");
    }
    let mut region = Region::new();
    let vanishing = lease(9, PLAIN);
    region.fake.script(vanishing.key.task, FakeScript { run_ms: 500, lie: Some(Lie::Vanishes), ..writes() });
    region.send(RunCommand::Prepare(Box::new(vanishing.clone()))).await;
    region.send(start(vanishing.key)).await;
    assert_eq!(region.next().await, RunReportState::Staged);
    assert_eq!(region.next().await, RunReportState::Started);
    assert!(matches!(region.next().await, RunReportState::Lost(_)));
}

#[tokio::test(start_paused = true)]
async fn failures_before_the_start_report_a_reason() {
    let mut region = Region::new();
    let failed = |state: RunReportState| match state {
        RunReportState::Failed(reason) => reason.code,
        other => panic!("{other:?}"),
    };
    region.send(RunCommand::Prepare(Box::new(lease(1, "{")))).await;
    assert_eq!(failed(region.next().await), ReasonCode::InvalidTask);
    let mut elsewhere = lease(2, PLAIN);
    elsewhere.pool = "nowhere".into();
    region.send(RunCommand::Prepare(Box::new(elsewhere))).await;
    assert_eq!(failed(region.next().await), ReasonCode::AdapterDown);
    // The input cannot be fetched.
    let digest = ContentDigest::of(b"input");
    let document = format!(r#"{{"name":"t","command":["x"],"inputs":[{{"path":"in","digest":"{digest}"}}]}}"#);
    region.send(RunCommand::Prepare(Box::new(lease(3, &document)))).await;
    let planned_stop = Duration::from_secs(39 * 60);
    assert!(tokio::time::timeout(planned_stop, region.reports.recv()).await.is_err(), "the origin is waited for");
    assert_eq!(failed(region.next().await), ReasonCode::PeerUnreachable);
    // A stored copy is used only if the origin is known to have the content.
    region.store.put_bytes(Bytes::from_static(b"input")).await.unwrap();
    region.send(RunCommand::Prepare(Box::new(lease(7, &document)))).await;
    tokio::time::sleep(planned_stop).await;
    assert_eq!(failed(region.next().await), ReasonCode::PeerUnreachable);
    region.store.add_holder(ORIGIN, &digest);
    let there = lease(4, &document);
    region.send(RunCommand::Prepare(Box::new(there.clone()))).await;
    region.send(start(there.key)).await;
    assert!(region.ended().await.is_success());
    region.store.unpin(PinOwner::Run(there.key)).unwrap();
    // The input exceeds the region's limit, and the document declares no size.
    let long = region.store.put_bytes(Bytes::from_static(&[7; 101])).await.unwrap().digest;
    region.store.add_holder(ORIGIN, &long);
    let document = document.replace(&digest.to_string(), &long.to_string());
    region.send(RunCommand::Prepare(Box::new(lease(6, &document)))).await;
    assert_eq!(failed(region.next().await), ReasonCode::StagingFull);
    // the backend is down for too long
    let down = lease(5, PLAIN);
    region.send(RunCommand::Prepare(Box::new(down.clone()))).await;
    assert_eq!(region.next().await, RunReportState::Staged);
    region.fake.set_down(true);
    region.send(start(down.key)).await;
    assert_eq!(failed(region.next().await), ReasonCode::AdapterDown);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_survives_a_failed_start_is_cancelled_and_removed() {
    let mut region = Region::new();
    let lease = lease(1, PLAIN);
    let script = FakeScript { start_ms: 20_000, lie: Some(Lie::SubmitLostAnswer), ..writes() };
    region.fake.script(lease.key.task, script);
    region.send(RunCommand::Prepare(Box::new(lease.clone()))).await;
    assert_eq!(region.next().await, RunReportState::Staged);
    region.send(start(lease.key)).await;
    while region.fake.submitted() == 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    // Go down before the submit is retried.
    region.fake.set_down(true);
    assert!(matches!(region.next().await, RunReportState::Failed(_)));
    // Release immediately, while the backend is still down.
    region.send(RunCommand::Release(lease.key)).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    region.fake.set_down(false);
    let gone = async {
        while region.fake.status(lease.key).await.unwrap().is_some() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), gone).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn results_wait_for_space_unless_the_run_is_cancelled() {
    let mut region = Region::new();
    region.store.put_bytes(Bytes::from_static(b"1234567890")).await.unwrap();
    let store = region.store.clone().bounded(100, 10);
    let (kept, cancelled) = (lease(1, PLAIN), lease(2, PLAIN));
    for lease in [&kept, &cancelled] {
        region.fake.script(lease.key.task, writes());
        region.send(RunCommand::Prepare(Box::new(lease.clone()))).await;
        region.send(start(lease.key)).await;
    }
    tokio::time::sleep(Duration::from_secs(600)).await;
    let states: Vec<_> = std::iter::from_fn(|| region.reports.try_recv().ok()).map(|report| report.state).collect();
    assert!(!states.iter().any(|state| matches!(state, RunReportState::Ended(_))), "{states:?}");
    let names_limit =
        |state: &RunReportState| matches!(state, RunReportState::Activity(text) if text.contains("total_bytes_max"));
    assert!(states.iter().any(names_limit), "{states:?}");
    region.send(RunCommand::Cancel(cancelled.key)).await;
    assert_eq!(region.ended().await.outputs.len(), 1, "a cancellation loses nothing");
    let store = store.bounded(100, 100);
    let outcome = region.ended().await;
    assert!(outcome.is_success() && store.has_for(ORIGIN, &outcome.outputs[0].digest), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn outputs_that_exceed_the_whole_store_are_delivered_with_the_log() {
    let mut region = Region::new();
    let _store = region.store.clone().bounded(100, 5);
    let lease = lease(1, r#"{"name":"t","command":["x"],"outputs":[{"path":"out"},{"path":"small"}]}"#);
    let mut script = writes();
    script.files.insert("small".to_owned(), "1".to_owned());
    region.fake.script(lease.key.task, script);
    region.send(RunCommand::Prepare(Box::new(lease.clone()))).await;
    region.send(start(lease.key)).await;
    let outcome = region.ended().await;
    assert!(outcome.is_success() && outcome.outputs.len() == 2 && !outcome.logs.is_empty(), "{outcome:?}");
}

/// Stores a successful run's results through an outage of its backend, which may lose the run.
async fn finish_through_outage(document: &str, loses_run: bool) -> RunOutcome {
    let mut region = Region::new();
    let lease = lease(1, document);
    region.fake.script(lease.key.task, writes());
    region.send(RunCommand::Prepare(Box::new(lease.clone()))).await;
    region.send(start(lease.key)).await;
    region.ended().await;
    let status = region.fake.status(lease.key).await.unwrap().unwrap();
    let RunState::Ended(end) = status.state else { panic!("the run has not ended") };
    let finisher = crate::finish::Finisher {
        me: cpi::ids::MemberId(1),
        key: lease.key,
        readers: vec![ORIGIN],
        adapter: Arc::new(region.fake.clone()),
        store: region.store.clone(),
        log_bytes_max: 1 << 20,
        keepers: crate::shared::Keepers {
            sources: Vec::new(),
            spec: Arc::new(crate::stage::read_document(&lease).unwrap()),
            lease: lease.clone(),
        },
        stop: CancellationToken::new(),
        on_wait: Box::new(|_| ()),
    };
    region.fake.set_down(true);
    let finished = tokio::spawn(async move { finisher.finish(end).await });
    tokio::time::sleep(Duration::from_secs(14 * 60)).await;
    if loses_run {
        region.fake.lose(lease.key);
    }
    region.fake.set_down(false);
    finished.await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_log_of_an_ended_run_outlasts_an_outage_of_its_backend() {
    let outcome = finish_through_outage(PLAIN, false).await;
    assert!(outcome.logs.iter().any(|log| log.digest == ContentDigest::of(b"said")), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lost_log_costs_the_run_only_if_that_has_no_other_result() {
    let outcome = finish_through_outage(r#"{"name":"t","command":["x"]}"#, true).await;
    assert_eq!(outcome.reason.map(|reason| reason.code), Some(ReasonCode::RunLost));

    let outcome = finish_through_outage(PLAIN, true).await;
    assert!(outcome.is_success() && outcome.outputs.len() == 1, "{outcome:?}");
    assert_eq!(outcome.logs.len(), 1, "the report names the missing log");
}

#[tokio::test(start_paused = true)]
async fn staging_resumes_after_a_restart_and_the_run_starts_once_its_lease_is_renewed() {
    let mut region = Region::new();
    let digest = region.store.put_bytes(Bytes::from_static(b"input")).await.unwrap().digest;
    region.store.add_holder(ORIGIN, &digest);
    let document = format!(r#"{{"name":"t","command":["x"],"inputs":[{{"path":"in","digest":"{digest}"}}]}}"#);
    let (staging, submitted) = (lease(1, &document), lease(2, &document));
    let key = staging.key;
    region.store.pin(node_artifacts::PinOwner::Run(key), [digest], []).unwrap();
    region.store.mark_unsubmitted(key).unwrap();
    region.send(RunCommand::Reattach(Box::new(staging))).await;
    assert_eq!(region.next().await, RunReportState::Staged);
    assert!(tokio::time::timeout(Duration::from_secs(60), region.reports.recv()).await.is_err());
    let until = tokio::time::Instant::now() + Duration::from_secs(30);
    region.send(RunCommand::Renew { keys: vec![key], until }).await;
    assert!(region.ended().await.is_success());
    assert!(!region.store.is_unsubmitted(key));
    region.send(RunCommand::Reattach(Box::new(submitted))).await;
    assert!(matches!(region.next().await, RunReportState::Lost(_)), "it may have run already");
}
