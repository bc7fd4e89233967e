//! Tests of a run's lifecycle, from staging to results or cancellation.

use super::*;
use adapter_contract::contract::{OutputFound, RunEnd, Usage};
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;

#[test]
fn only_declared_outputs_are_kept() {
    let found = |path: &str| OutputFound {
        path: path.to_owned(),
        source: path.into(),
        digest: ContentDigest::of(b"x"),
        size_bytes: 1,
    };
    let outputs = vec![found("out"), found(&"x".repeat(5_000)), found("out")];
    let mut end = RunEnd { exit_code: Some(0), signal: None, reason: None, usage: Usage::default(), outputs };
    job::keep_named(&mut end, &serde_json::from_str(PLAIN).unwrap());
    assert_eq!(end.outputs, [found("out")]);
}

#[tokio::test(start_paused = true)]
async fn a_run_is_staged_started_and_its_results_wait_for_the_origin() {
    let mut region = Region::new();
    let lease = lease(1, PLAIN);
    region.fake.script(lease.key.task, FakeScript { run_ms: 1000, ..writes() });
    region.send(RunCommand::Prepare(Box::new(lease.clone()))).await;
    assert_eq!(region.next().await, RunReportState::Staged);
    assert_eq!(region.fake.submitted(), 0, "nothing runs before it is bound");
    region.send(start(lease.key)).await;
    assert_eq!(region.next().await, RunReportState::Started);
    let outcome = region.ended().await;
    assert!(outcome.is_success(), "{outcome:?}");
    assert_eq!(outcome.outputs[0].digest, ContentDigest::of(b"result"));
    assert_eq!((outcome.logs.len(), outcome.logs[0].path.as_str()), (1, "stdout"));
    for file in outcome.outputs.iter().chain(&outcome.logs) {
        assert!(region.store.has(&file.digest));
        assert!(region.store.may_read(ORIGIN, lease.key.task, &file.digest));
        assert!(!region.store.may_read(MemberId(9), lease.key.task, &file.digest));
    }
    // Repeated commands repeat the report and do not start the run again.
    region.send(start(lease.key)).await;
    assert_eq!(region.ended().await, outcome);
    region.send(RunCommand::Prepare(Box::new(lease.clone()))).await;
    assert_eq!(region.ended().await, outcome);
    assert_eq!(region.fake.submitted(), 1);
    region.send(RunCommand::Release(lease.key)).await;
    let output = outcome.outputs[0].digest;
    let gone = async {
        while region.store.is_pinned_by(node_artifacts::PinOwner::Run(lease.key), &output) || !region.table.is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), gone).await.unwrap();

    // The origin is the only custodian, so the provider keeps the second copy of the output.
    assert!(region.store.may_read(ORIGIN, lease.key.task, &output));
    assert!(!region.store.may_read(MemberId(9), lease.key.task, &output));
}

#[tokio::test(start_paused = true)]
async fn a_log_over_the_limit_keeps_its_beginning_and_its_end() {
    let mut region = Region::new();
    let lease = lease(1, PLAIN);
    region.fake.script(lease.key.task, FakeScript { stdout: "a".repeat(3 << 20) + &"z".repeat(2 << 20), ..writes() });
    region.send(RunCommand::Prepare(Box::new(lease.clone()))).await;
    region.send(start(lease.key)).await;
    let outcome = region.ended().await;
    assert!(outcome.is_success(), "{outcome:?}");
    let kept = "a".repeat(1 << 20) + &adapter_files::log::gap_marker(3 << 20) + &"z".repeat(1 << 20);
    assert_eq!(outcome.logs[0].digest, ContentDigest::of(kept.as_bytes()));
}

#[tokio::test(start_paused = true)]
async fn a_cancel_ends_a_run_in_any_phase() {
    let mut region = Region::new();
    let (staged, running, unknown) = (lease(1, PLAIN), lease(2, PLAIN), lease(3, PLAIN));
    region.fake.script(running.key.task, FakeScript { run_ms: 1_000_000, ..writes() });
    region.send(RunCommand::Prepare(Box::new(staged.clone()))).await;
    assert_eq!(region.next().await, RunReportState::Staged);
    region.send(RunCommand::Cancel(staged.key)).await;
    let code = |outcome: RunOutcome| outcome.reason.map(|reason| reason.code);
    assert_eq!(code(region.ended().await), Some(ReasonCode::Cancelled));
    // A late start does not revive it.
    region.send(start(staged.key)).await;
    assert_eq!(code(region.ended().await), Some(ReasonCode::Cancelled));
    assert_eq!(region.fake.submitted(), 0);
    region.send(RunCommand::Prepare(Box::new(running.clone()))).await;
    region.send(start(running.key)).await;
    region.send(RunCommand::Cancel(running.key)).await;
    assert_eq!(code(region.ended().await), Some(ReasonCode::Cancelled));
    region.send(RunCommand::Cancel(unknown.key)).await;
    assert_eq!(code(region.ended().await), Some(ReasonCode::Cancelled));
}

#[tokio::test(start_paused = true)]
async fn decrypted_inputs_are_removed_after_start_or_cancellation() {
    let mut region = Region::new();
    let digest = region.store.put_bytes(Bytes::from_static(b"input")).await.unwrap().digest;
    region.store.add_holder(ORIGIN, &digest);
    let document = format!(r#"{{"name":"t","command":["x"],"inputs":[{{"path":"in","digest":"{digest}"}}]}}"#);
    let (runs, cancelled) = (lease(1, &document), lease(2, &document));
    let ranks = lease(3, &document.replace(r#""name":"t""#, r#""name":"t","ranks":2"#));
    for lease in [&runs, &ranks] {
        region.fake.script(lease.key.task, FakeScript { run_ms: 1_000_000_000, ..FakeScript::default() });
    }
    for lease in [&runs, &cancelled, &ranks] {
        region.send(RunCommand::Prepare(Box::new(lease.clone()))).await;
        assert_eq!(region.next().await, RunReportState::Staged);
        assert_eq!(std::fs::read(region.store.input_path(lease.key, &digest)).unwrap(), b"input");
    }
    for lease in [&ranks, &runs] {
        region.send(start(lease.key)).await;
        assert_eq!(region.next().await, RunReportState::Started);
    }
    region.send(RunCommand::Cancel(cancelled.key)).await;
    region.ended().await;
    let gone = async {
        while [&runs, &cancelled].iter().any(|lease| region.store.input_path(lease.key, &digest).exists()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), gone).await.expect("both are cleared away");
    assert!(region.store.input_path(ranks.key, &digest).exists(), "other ranks may still be taking theirs");
    assert!(region.store.has(&digest), "sealed it stays for another try");
}
