//! Tests of runs and inputs left by an earlier process: reattached, cancelled or unpinned.

use super::*;
use adapter_contract::contract::Adapter as _;
use node_artifacts::PinOwner;

#[tokio::test(start_paused = true)]
async fn runs_are_reattached_after_a_restart_and_never_resubmitted() {
    let mut region = Region::new();
    let (long, short, lost) = (lease(1, PLAIN), lease(2, PLAIN), lease(3, PLAIN));
    region.fake.script(long.key.task, FakeScript { run_ms: 20_000, ..writes() });
    region.fake.script(short.key.task, FakeScript { run_ms: 10, ..writes() });
    for lease in [&long, &short] {
        region.send(RunCommand::Prepare(Box::new(lease.clone()))).await;
        region.send(start(lease.key)).await;
    }
    let mut started = 0;
    while started < 2 {
        started += usize::from(region.next().await == RunReportState::Started);
    }
    let mut region = region.restarted();
    region.send(RunCommand::Reattach(Box::new(short.clone()))).await;
    let outcome = region.ended().await;
    assert!(outcome.is_success() && region.store.has(&outcome.outputs[0].digest), "{outcome:?}");
    region.send(RunCommand::Reattach(Box::new(long.clone()))).await;
    assert_eq!(region.next().await, RunReportState::Started);
    assert!(region.ended().await.is_success());
    region.send(RunCommand::Reattach(Box::new(lost.clone()))).await;
    assert!(matches!(region.next().await, RunReportState::Lost(_)));
    assert_eq!(region.fake.submitted(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_lost_run_is_reported_even_if_its_backend_returns_after_the_node() {
    let mut region = Region::new();
    region.fake.set_down(true);
    region.send(RunCommand::Reattach(Box::new(lease(1, PLAIN)))).await;
    // Longer than one round of status retries.
    tokio::time::sleep(Duration::from_secs(60)).await;
    region.fake.set_down(false);
    assert!(matches!(region.next().await, RunReportState::Lost(_)));
}

#[tokio::test(start_paused = true)]
async fn a_run_released_while_active_is_removed_from_its_backend() {
    let mut region = Region::new();
    let lease = lease(1, PLAIN);
    region.fake.script(lease.key.task, FakeScript { run_ms: 1_000_000_000, ..writes() });
    region.send(RunCommand::Prepare(Box::new(lease.clone()))).await;
    region.send(start(lease.key)).await;
    while region.next().await != RunReportState::Started {}
    // The run is not reattached after the restart.
    let region = region.restarted();
    region.send(RunCommand::Release(lease.key)).await;
    let gone = async {
        while !region.fake.list().await.unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), gone).await.expect("it is removed once it has ended");
}

#[tokio::test(start_paused = true)]
async fn an_orphaned_run_is_removed_even_if_its_backend_was_down_during_the_sweep() {
    let mut region = Region::new();
    let lease = lease(1, PLAIN);
    region.fake.script(lease.key.task, FakeScript { run_ms: 1_000_000_000, ..writes() });
    region.send(RunCommand::Prepare(Box::new(lease.clone()))).await;
    region.send(start(lease.key)).await;
    while region.next().await != RunReportState::Started {}
    let region = region.restarted();
    region.fake.set_down(true);
    tokio::time::sleep(Duration::from_secs(700)).await;
    region.fake.set_down(false);
    let gone = async {
        while !region.fake.list().await.unwrap().is_empty() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(600), gone).await.expect("it is ended once its backend is back");
}

#[tokio::test(start_paused = true)]
async fn orphaned_inputs_are_unpinned_and_staged_inputs_are_kept() {
    let mut region = Region::new();
    let digest = region.store.put_bytes(Bytes::from_static(b"input")).await.unwrap().digest;
    region.store.add_holder(ORIGIN, &digest);
    let document = format!(r#"{{"name":"t","command":["x"],"inputs":[{{"path":"in","digest":"{digest}"}}]}}"#);
    let (left, staged) = (lease(1, &document), lease(2, &document));
    region.store.pin(PinOwner::Run(left.key), [digest], []).unwrap();
    region.send(RunCommand::Prepare(Box::new(staged.clone()))).await;
    assert_eq!(region.next().await, RunReportState::Staged);
    let gone = async {
        while region.store.staged_runs().contains(&left.key) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(3600), gone).await.expect("nobody claims it");
    assert_eq!(region.store.staged_runs(), [staged.key]);
}
