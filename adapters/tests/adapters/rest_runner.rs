//! The `rest` backend with a runner: the mock provider only starts the runner, which reports to the runner gateway.

use crate::common;
use crate::common::TIMEOUT;
use crate::orchard::{Faults, Site, rules_file, shell};
use adapter_contract::attach::{Refusal, Target};
use adapter_contract::contract::{Adapter as _, LogStream, RunInput, RunOutput};
use adapter_host::conformance;
use adapter_host::conformance::Options;
use adapter_runner::{GatewayConfig, RunnerGateway};
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use std::sync::Arc;

/// A site with the unchanged example rules, whose jobs execute the runner.
async fn site() -> Site {
    let dir = tempfile::tempdir().unwrap();
    let gateway = Arc::new(RunnerGateway::open(GatewayConfig::new(&dir.path().join("desk"))).await.unwrap());
    let run_dir = dir.path().join("runs");
    std::fs::create_dir(&run_dir).unwrap();
    let by_runner = |config: &mut serde_json::Value| {
        config["runner"] = common::runner().into();
        config["run_dir"] = run_dir.to_str().unwrap().into();
    };
    Site::start(dir, rules_file(), crate::rest::pool(), Some(gateway), by_runner).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_logs_usage_and_the_outcome_go_through_the_gateway() {
    let site = site().await;
    let source = site.dir.path().join("input");
    std::fs::write(&source, "twenty-one\n").unwrap();
    let mut run = shell("cat in in > out; echo said; echo wrong >&2; env >&2; sleep 0.1; exit 3");
    let digest = ContentDigest::of(b"twenty-one\n");
    run.inputs = vec![RunInput { path: "in".to_owned(), source, digest, executable: false }];
    run.outputs = vec![RunOutput { path: "out".to_owned(), optional: false }];
    site.adapter.submit(run.clone()).await.unwrap();
    let end = site.end(&run).await;
    assert_eq!(
        (end.exit_code, end.reason.as_ref().map(|reason| reason.code)),
        (Some(3), Some(ReasonCode::ExitNonzero))
    );
    assert_eq!(std::fs::read_to_string(&end.outputs[0].source).unwrap(), "twenty-one\ntwenty-one\n");
    // The provider reports 250 ms and 3 MiB for every job, so these figures must come from the runner.
    assert!(end.usage.wall_ms >= 100 && end.usage.cpu_ms != 250, "{:?}", end.usage);
    let log = site.adapter.logs(run.key, LogStream::Stdout, 0, 1000).await.unwrap();
    assert_eq!((log.bytes.as_slice(), log.end), (b"said\n".as_slice(), true));
    let errors = site.adapter.logs(run.key, LogStream::Stderr, 0, 100_000).await.unwrap();
    let errors = String::from_utf8(errors.bytes).unwrap();
    assert!(errors.starts_with("wrong\n") && !errors.contains("CAUSEWAY_DESK"), "{errors}");
    {
        let state = site.orchard.state();
        let job = state.jobs.values().next().unwrap();
        assert_eq!(job.asked["command"], serde_json::json!([common::runner()]));
        let others = ["files", "logs", "artifacts"];
        let asked = state.seen.iter().find(|line| others.iter().any(|other| line.contains(other)));
        assert_eq!(asked, None, "the provider carries no files and no logs");
    }
    // The job may briefly outlive the end of the run.
    site.adapter.remove(run.key).await.unwrap();
    assert_eq!(site.orchard.state().jobs.len(), 0);
    assert_eq!(site.adapter.status(run.key).await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_jobs_with_one_tag_only_the_accepted_runner_continues() {
    let site = site().await;
    // The response to the first request is lost, and the retry creates a second job.
    site.orchard.set(Faults { lost_submits: 1, forgets_keys: true, ..Faults::default() });
    let (count, go) = (site.dir.path().join("count"), site.dir.path().join("go"));
    let script = format!("echo ran >> {}; while [ ! -e {} ]; do sleep 0.02; done", count.display(), go.display());
    let run = shell(&script);
    site.adapter.submit(run.clone()).await.unwrap();
    let succeeded = || site.orchard.state().jobs.values().filter(|job| job.phase == "SUCCEEDED").count();
    timing::until!(succeeded() == 1, "the runner that connects second is rejected");
    let listed = site.adapter.list().await.unwrap();
    assert_eq!(listed.iter().filter(|status| status.key == run.key).count(), 1);
    std::fs::write(&go, "").unwrap();
    let end = site.end(&run).await;
    assert_eq!((end.exit_code, end.reason), (Some(0), None));
    assert_eq!(std::fs::read_to_string(count).unwrap(), "ran\n");
    site.adapter.remove(run.key).await.unwrap();
    assert_eq!(site.orchard.state().jobs.len(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ticket_echoed_by_the_provider_is_redacted() {
    let site = site().await;
    let run = shell("exit 0");
    let token = site.gateway.as_ref().unwrap().ticket(&run.key).token;
    let body = serde_json::json!({ "error": { "code": "QUOTA", "message": format!("no room for {token}") } });
    let lie = ("v2/jobs".to_owned(), 422, body.to_string().into_bytes());
    site.orchard.set(Faults { lies: Some(lie), ..Faults::default() });
    let error = site.adapter.submit(run.clone()).await.unwrap_err();
    assert_eq!(error.reason.code, ReasonCode::QuotaExceeded);
    let shown = error.to_string();
    assert!(shown.contains("no room for") && !shown.contains(&token), "{shown}");
    site.orchard.set(Faults::default());
    site.adapter.submit(run.clone()).await.unwrap();
    assert_eq!(site.end(&run).await.exit_code, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_suite_passes_with_job_features() {
    let site = site().await;
    let options = Options {
        pool: "pool".to_owned(),
        class: "node".to_owned(),
        chips: Vec::new(),
        program: Box::new(conformance::programs::shell),
        patience: TIMEOUT,
    };
    let results = conformance::run(&site.adapter, &options).await;
    let failed: Vec<_> = results.iter().filter(|result| result.failure.is_some()).collect();
    assert!(failed.is_empty(), "{failed:#?}");
    for feature in ["folder", "secret", "checkpoint", "grace"] {
        let states: Vec<_> = results.iter().filter(|one| one.case.contains(feature)).map(|one| one.state()).collect();
        assert!(!states.is_empty() && states.iter().all(|state| *state == "held"), "{feature}: {states:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_into_a_run_that_is_not_submitted_yet_may_be_tried_again() {
    let site = site().await;
    let opened = site.adapter.attach(shell("true").key, 0, Target::Exec).await;
    assert_eq!(opened.err().map(|error| error.refusal), Some(Refusal::NotRunning));
}
