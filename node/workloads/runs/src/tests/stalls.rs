//! Runs that stop logging.

use super::*;
use consensus_core::admission::RunKind;
use consensus_core::negotiation::HostInput;
use tokio::time::{Instant, sleep};

const MINUTE: Duration = Duration::from_secs(60);
const DAY_MS: u64 = 86_400_000;

/// Starts a run that logs once. `fields` are added to its document.
async fn hang(region: &Region, number: u8, fields: &str, lease_ttl_ms: u64) -> RunKey {
    let document = format!(r#"{{"name":"t","command":["x"],"max_runtime":"2d"{fields}}}"#);
    let lease = RunLease { lease_ttl_ms, ..lease(number, &document) };
    let key = lease.key;
    region.fake.script_all(FakeScript { run_ms: DAY_MS, ..writes() });
    region.send(RunCommand::Prepare(Box::new(lease))).await;
    region.send(start(key)).await;
    key
}

fn drain(inputs: &mut mpsc::UnboundedReceiver<HostInput>) -> Vec<HostInput> {
    std::iter::from_fn(|| inputs.try_recv().ok()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_silent_run_is_reported_and_then_stopped_but_frozen_time_does_not_count() {
    let region = Region::new();
    let mut inputs = region.backends.report_fetches();
    let key = hang(&region, 1, r#","stall_timeout":"10m""#, 120_000).await;
    sleep(MINUTE * 30).await;
    assert!(inputs.is_empty());

    region.send(RunCommand::Renew { keys: vec![key], until: Instant::now() + MINUTE * 60 }).await;
    sleep(MINUTE * 7).await;
    assert!(matches!(inputs.try_recv(), Ok(HostInput::Thawed(_))));
    let warnings = drain(&mut inputs);
    assert!(!warnings.is_empty() && warnings.iter().all(|input| matches!(input, HostInput::Silent(_, Some(_)))));

    sleep(MINUTE * 3).await;
    assert!(matches!(drain(&mut inputs)[..], [.., HostInput::Judged(..), HostInput::Displace(..)]));
}

#[tokio::test(start_paused = true)]
async fn without_a_timeout_a_job_is_only_reported_and_a_replica_is_not() {
    let region = Region::new();
    let mut inputs = region.backends.report_fetches();
    let replica = lease(2, "{}").key;
    let kind = RunKind::Replica { group: 1, has_own_network: false };
    region.backends.read_kinds_with(move |run| (run == replica).then_some(kind));

    let job = hang(&region, 1, r#","env":{"PORT":"8000"}"#, DAY_MS).await;
    hang(&region, 2, "", DAY_MS).await;
    sleep(MINUTE * 70).await;

    let inputs = drain(&mut inputs);
    assert!(!inputs.is_empty());
    assert!(inputs.iter().all(|input| matches!(input, HostInput::Silent(key, Some(_)) if *key == job)), "{inputs:?}");
}
