//! Runs that stop logging.

use super::*;
use consensus_base::time::Timestamp;
use consensus_core::admission::RunKind;
use consensus_core::negotiation::{HostInput, RunProgress};
use std::sync::Mutex;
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

/// Finds the run `lease` after a restart of the node, with the progress that `stored` has.
async fn reattach(
    region: Region,
    lease: &RunLease,
    kind: RunKind,
    stored: &Arc<Mutex<RunProgress>>,
) -> (Region, mpsc::UnboundedReceiver<HostInput>) {
    let region = region.restarted();
    let inputs = region.backends.report_fetches();
    let stored = Arc::clone(stored);
    region.backends.read_kinds_with(move |_| Some(kind));
    region.backends.read_progress_with(move |_| Some(*stored.lock().unwrap()));

    region.send(RunCommand::Reattach(Box::new(lease.clone()))).await;
    (region, inputs)
}

#[tokio::test(start_paused = true)]
async fn a_learned_timeout_outlasts_restarts_and_stops_only_a_job_that_has_saved() {
    let document = r#"{"name":"t","command":["x"],"max_runtime":"2d","checkpoint":{"path":"c"}}"#;
    let saved = Some(Timestamp(1));

    for (kind, saved_at, expected) in
        [(RunKind::Batch, saved, Some(3)), (RunKind::Batch, None, None), (RunKind::Workspace, saved, None)]
    {
        // These tests have no custodians, so the run starts without its `checkpoint`.
        let mut region = Region::new();
        hang(&region, 1, "", DAY_MS).await;
        sleep(MINUTE).await;

        let lease = RunLease { lease_ttl_ms: DAY_MS, ..lease(1, document) };
        let stored = Arc::new(Mutex::new(RunProgress { saved_at, ..RunProgress::default() }));
        let mut stopped_in = None;

        for period in 1..=5 {
            let (restarted, mut inputs) = reattach(region, &lease, kind, &stored).await;
            region = restarted;
            sleep(MINUTE * 29).await;

            for input in drain(&mut inputs) {
                match input {
                    HostInput::Observed(_, silence) => stored.lock().unwrap().silence = silence,
                    HostInput::Displace(..) => stopped_in = stopped_in.or(Some(period)),
                    _ => {}
                }
            }
        }
        assert_eq!(stopped_in, expected, "{kind:?} {saved_at:?}");
    }
}
