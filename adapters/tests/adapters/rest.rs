//! The `rest` backend against a mock provider's HTTP server, integrated only through
//! `configs/rules/examples/orchard.toml`.

mod outages;

use crate::common;
use crate::common::TIMEOUT;
use crate::orchard::{CLIENT_SECRET, Faults, Site, rules_file, shell};
use adapter_contract::contract::{Adapter as _, AdapterError, LogStream, RunInput, RunOutput};
use adapter_contract::vault::Secret;
use adapter_host::conformance;
use adapter_host::conformance::{Behaviour, Disturbances, Options};
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use cpi::resource::{ChipKind, ChipModel, PoolSpec};
use futures::FutureExt as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

fn rules() -> String {
    std::fs::read_to_string(rules_file()).unwrap()
}

/// A pool with a CPU-only class and one class per accelerator kind.
pub(crate) fn pool() -> PoolSpec {
    let mut pool = common::pool("orchard");
    for (kind, model) in [(ChipKind::Gpu, "NVA100S80"), (ChipKind::Npu, "HWASC910B"), (ChipKind::Fpg, "XLALVU280")] {
        let mut class = pool.classes[0].clone();
        class.name = kind.code().to_lowercase();
        class.per_server.chip_milli = 8000;
        class.chip = Some(ChipModel { model: model.to_owned(), kind });
        if kind == ChipKind::Fpg {
            class.name = "fpga".to_owned();
        }
        pool.classes.push(class);
    }
    pool
}

impl Site {
    async fn new() -> Self {
        Self::with(|rules| rules, |_| {}).await.unwrap()
    }

    async fn with(
        rules_of: impl Fn(String) -> String,
        change: impl Fn(&mut serde_json::Value),
    ) -> Result<Self, String> {
        let dir = tempfile::tempdir().unwrap();
        let changed = dir.path().join("orchard.toml");
        std::fs::write(&changed, rules_of(rules())).unwrap();
        Self::start(dir, changed, pool(), None, change).await
    }
}

fn options() -> Options {
    let shell = |script: String| (vec!["sh".to_owned(), "-c".to_owned(), script], BTreeMap::new());
    Options {
        pool: "pool".to_owned(),
        class: "node".to_owned(),
        chips: vec![ChipKind::Gpu, ChipKind::Npu, ChipKind::Fpg],
        program: Box::new(move |behaviour| match behaviour {
            Behaviour::Exit(code) => shell(format!("exit {code}")),
            // A single argument is limited to 128 KiB.
            Behaviour::Print(text) if text.len() > 100_000 => {
                let lines = text.lines().count();
                shell(format!("i=0; while [ $i -lt {lines} ]; do echo \"line $i 数据\"; i=$((i+1)); done"))
            }
            Behaviour::Print(text) => (vec!["printf".to_owned(), "%s".to_owned(), text.clone()], BTreeMap::new()),
            Behaviour::Sleep(ms) => shell(format!("sleep {}.{:03}", ms / 1000, ms % 1000)),
            Behaviour::Write { path, content } => shell(format!("printf %s '{content}' > '{path}'")),
        }),
        patience: TIMEOUT,
    }
}

/// Runs the conformance suite. `platform` is the description for the results matrix.
async fn conforms(site: &Site, platform: Option<&str>) {
    let (filling, losing) = (Arc::clone(&site.orchard), Arc::clone(&site.orchard));
    let observed = Arc::clone(&site.orchard);
    let disturbances = Disturbances {
        asked_guest: Some(Box::new(move |machine| {
            std::future::ready(observed.state().land.machines[&machine.handle].was_shut_down).boxed()
        })),
        quota: Some(Box::new(move |full| {
            filling.state().faults.full = full;
            std::future::ready(()).boxed()
        })),
        lose: Some(Box::new(move |key| {
            losing.lose(&format!("causeway-{}", adapter_contract::run_key::name_of(&key)));
            std::future::ready(()).boxed()
        })),
        ..Disturbances::of_process(&site.host, "orchard")
    };
    let results = conformance::run_disturbed(&site.adapter, &options(), &disturbances).await;
    if let Some(platform) = platform {
        common::keep_results("rest", platform, &results);
    }
    let failed: Vec<_> = results.iter().filter(|result| result.failure.is_some()).collect();
    assert!(failed.is_empty(), "{failed:#?}");
    assert!(results.len() >= 57, "{} cases", results.len());
    common::held_or_excused("rest", &results);
    // One kill causes one restart. If the platform fails at that moment, the restart may need another attempt.
    let starts = site.host.show("orchard").unwrap().starts;
    assert!(starts == 2 || (platform.is_none() && starts > 2), "{starts} processes");
    // Tokens expire after 3 s here, so the plugin signs in repeatedly, but not for every request.
    let (signed, requests) = (site.orchard.signed_in.load(Ordering::Relaxed), site.orchard.state().requests);
    assert!(signed >= 2 && signed * 5 < requests, "{signed} of {requests}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_suite_passes_by_rules_alone() {
    let platform = "a made-up provider with a real HTTPS server, by the rules of its file alone";
    conforms(&Site::new().await, Some(platform)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_suite_passes_on_a_platform_that_fails_drops_and_pushes_back() {
    let site = Site::new().await;
    site.orchard.set(Faults { fails_every: 19, drops_every: 23, busy_every: 211, ..Faults::default() });
    conforms(&site, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inputs_are_uploaded_and_outputs_downloaded() {
    let site = Site::new().await;
    let source = site.dir.path().join("input");
    std::fs::write(&source, "twenty-one\n").unwrap();
    let digest = ContentDigest::of(b"twenty-one\n");
    let mut run = shell("cat in in > out; echo $CAUSEWAY_TASK");
    run.inputs = vec![RunInput { path: "in".to_owned(), source, digest, executable: false }];
    run.outputs = vec![RunOutput { path: "out".to_owned(), optional: false }];
    site.adapter.submit(run.clone()).await.unwrap();
    let end = site.end(&run).await;
    assert_eq!(end.reason, None);
    assert_eq!(std::fs::read_to_string(&end.outputs[0].source).unwrap(), "twenty-one\ntwenty-one\n");
    let log = site.adapter.logs(run.key, LogStream::Stdout, 0, 100).await.unwrap();
    assert_eq!(log.bytes, format!("{}\n", run.key.task).into_bytes());
    assert!(end.usage.cpu_ms == 250 && end.usage.memory_peak_bytes == 3 << 20, "{:?}", end.usage);
    site.adapter.remove(run.key).await.unwrap();
    assert!(!end.outputs[0].source.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_submit_response_does_not_duplicate_the_job() {
    let site =
        Site::with(|rules| rules.replacen("repeatable = true                #", "repeatable = false #", 1), |_| {});
    let site = site.await.unwrap();
    site.orchard.set(Faults { lost_submits: 1, forgets_keys: true, ..Faults::default() });
    let run = shell("exit 4");
    site.adapter.submit(run.clone()).await.unwrap();
    assert_eq!(site.end(&run).await.exit_code, Some(4));
    let state = site.orchard.state();
    assert_eq!(state.seen.iter().filter(|line| *line == "POST v2/jobs").count(), 1, "{:?}", state.seen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn duplicate_jobs_count_as_one_run_and_the_extra_is_cancelled() {
    let site = Site::new().await;
    // The platform claims to support idempotency keys but ignores them.
    site.orchard.set(Faults { lost_submits: 1, forgets_keys: true, ..Faults::default() });
    let run = shell("sleep 60");
    site.adapter.submit(run.clone()).await.unwrap();
    assert_eq!(site.orchard.state().jobs.len(), 2);
    let listed = site.adapter.list().await.unwrap();
    assert_eq!(listed.iter().filter(|status| status.key == run.key).count(), 1);
    // A restarted plugin looks the run up by its tag.
    let pid = i32::try_from(site.host.show("orchard").unwrap().instances[0].pid).unwrap();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL).unwrap();
    assert_eq!(site.adapter.status(run.key).await.unwrap().unwrap().key, run.key);
    site.noted("cancelling the duplicates").await;
    let cancelled = || site.orchard.state().jobs.values().filter(|job| job.phase == "CANCELLED").count();
    timing::until!(cancelled() == 1, "the duplicate is cancelled");
    site.adapter.cancel(run.key, 0).await.unwrap();
    site.end(&run).await;
    site.adapter.remove(run.key).await.unwrap();
    assert_eq!(site.orchard.state().jobs.len(), 0);
}

fn error_of(result: Result<impl std::fmt::Debug, AdapterError>) -> AdapterError {
    result.unwrap_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_of_100_mib_is_not_read() {
    let site = Site::new().await;
    let run = shell("exit 0");
    site.adapter.submit(run.clone()).await.unwrap();
    site.end(&run).await;
    site.orchard.set(Faults { huge: Some("jobs".to_owned()), ..Faults::default() });
    let error = error_of(site.adapter.list().await);
    assert!(error.retryable && error.to_string().contains("more than 4194304 bytes"), "{error}");
    // Logs are read only up to the requested length.
    let run_log = error_of(site.adapter.logs(run.key, LogStream::Stdout, 0, 100).await);
    assert!(run_log.to_string().contains("more than"), "{run_log}");
    site.orchard.set(Faults { huge: Some("logs".to_owned()), ..Faults::default() });
    let log = site.adapter.logs(run.key, LogStream::Stdout, 0, 100).await.unwrap();
    assert_eq!(log.bytes, vec![b'x'; 100]);
    site.orchard.set(Faults::default());
    assert_eq!(site.adapter.list().await.unwrap().len(), 1);
    assert_eq!(site.host.show("orchard").unwrap().starts, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_responses_become_actionable_errors() {
    let site = Site::new().await;
    let (one, two) = (shell("sleep 60"), shell("sleep 60"));
    site.adapter.submit(one.clone()).await.unwrap();
    site.adapter.submit(two.clone()).await.unwrap();
    let lie =
        |path: &str, body: &[u8]| Faults { lies: Some((path.to_owned(), 200, body.to_vec())), ..Faults::default() };
    // The ID returns another run's job. The tag takes precedence.
    let other = site.orchard.state().jobs.iter().next_back().map(|(id, job)| job.view(*id)).unwrap();
    site.orchard.set(lie("v2/jobs/job-000001", other.to_string().as_bytes()));
    assert_eq!(site.adapter.status(one.key).await.unwrap().unwrap().key, one.key);
    site.noted("but received").await;
    let mut strange = other.clone();
    strange["status"]["phase"] = "HIBERNATING".into();
    let list = |job: serde_json::Value| serde_json::json!({ "jobs": [job], "next_cursor": null }).to_string();
    for (body, expected) in [
        (list(strange), "do not know HIBERNATING: add it to [tables.phases]"),
        (
            list(
                serde_json::json!({ "labels": { "causeway-tag": "x" }, "id": "job-9", "status": { "phase": "QUEUED" }, "mood": 1 }),
            ),
            "do not map mood: add a [[north.run.field]] with from = \"mood\"",
        ),
        ("<html>login</html>".to_owned(), "the response is not JSON"),
        (r#"{"jobs":{}}"#.to_owned(), "found no list"),
        (r#"{"jobs":[],"next_cursor":"again"}"#.to_owned(), "pagination loop"),
    ] {
        site.orchard.set(lie("v2/jobs", body.as_bytes()));
        let error = error_of(site.adapter.list().await);
        assert!(error.reason.code == ReasonCode::AdapterDown && error.to_string().contains(expected), "{error}");
    }
    site.orchard.set(Faults::default());
    for run in [one, two] {
        site.adapter.cancel(run.key, 0).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retry_after_is_honoured_and_slow_responses_time_out() {
    let quick = |rules: String| rules.replace("poll_ms = 500", "poll_ms = 60000\nrequest_ms = 1000\nverb_ms = 2500");
    let site =
        Site::with(|rules| quick(rules).replace("[http.verb.health]\nmethod = \"GET\"\n", ""), |_| {}).await.unwrap();
    // Let the initial poll of all runs finish.
    site.adapter.list().await.unwrap();
    site.orchard.set(Faults { busy_every: 1, ..Faults::default() });
    let (began, before) = (Instant::now(), site.orchard.state().requests);
    let error = error_of(site.adapter.list().await);
    assert_eq!(error.reason.code, ReasonCode::Busy);
    let requests = site.orchard.state().requests - before;
    assert!(began.elapsed() >= Duration::from_secs(1) && requests <= 3, "{requests} in {:?}", began.elapsed());
    site.orchard.set(Faults { slow_ms: 3_000, ..Faults::default() });
    let error = error_of(site.adapter.list().await);
    assert!(error.retryable && error.to_string().contains("timed out"), "{error}");
    site.orchard.set(Faults { lies: Some(("v2/jobs".to_owned(), 503, b"down".to_vec())), ..Faults::default() });
    let error = error_of(site.adapter.list().await);
    assert!(error.retryable && error.to_string().contains("503"), "{error}");
    site.orchard.set(Faults::default());
    site.adapter.list().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_throttled_sign_in_is_reported_as_busy() {
    let site = Site::new().await;
    site.orchard.set(Faults { lies: Some(("oauth/token".to_owned(), 429, Vec::new())), ..Faults::default() });
    site.orchard.state().tokens.clear();
    let error = error_of(site.adapter.list().await);
    assert_eq!((error.reason.code, error.retryable), (ReasonCode::Busy, true), "{error}");

    site.orchard.set(Faults::default());
    site.adapter.list().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_are_typed() {
    let site = Site::new().await;
    let lie = |status, body: &str| {
        site.orchard
            .set(Faults { lies: Some(("v2/jobs".to_owned(), status, body.as_bytes().to_vec())), ..Faults::default() });
    };
    for (status, body, code, retryable) in [
        (422, r#"{"error":{"code":"QUOTA","message":"no more"}}"#, ReasonCode::QuotaExceeded, true),
        (422, "what?", ReasonCode::InvalidTask, false),
        (403, "", ReasonCode::NotPermitted, false),
        (500, "", ReasonCode::AdapterDown, true),
        (302, "", ReasonCode::AdapterDown, false),
        (418, "", ReasonCode::BackendUnsupported, false),
    ] {
        lie(status, body);
        let error = error_of(site.adapter.list().await);
        assert_eq!((error.reason.code, error.retryable), (code, retryable), "{status}: {error}");
    }
    site.orchard.set(Faults::default());
    let mut image = shell("exit 0");
    image.image = Some("busybox".to_owned());
    let error = error_of(site.adapter.submit(image).await);
    assert!(
        error.reason.code == ReasonCode::BackendUnsupported && error.to_string().contains("do not map image"),
        "{error}"
    );
    let mut nowhere = shell("exit 0");
    nowhere.pool = "nowhere".to_owned();
    assert_eq!(error_of(site.adapter.submit(nowhere).await).reason.code, ReasonCode::InvalidTask);
    let mut large = shell("exit 0");
    large.need.cpu_milli = u64::MAX;
    assert_eq!(error_of(site.adapter.submit(large).await).reason.code, ReasonCode::ShapeTooLarge);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_token_is_renewed_and_a_rotated_secret_is_used() {
    let site = Site::new().await;
    site.orchard.token_life_s.store(3600, Ordering::Relaxed);
    let run = shell("sleep 60");
    site.adapter.submit(run.clone()).await.unwrap();
    let before = site.orchard.signed_in.load(Ordering::Relaxed);
    site.orchard.state().tokens.clear();
    site.adapter.list().await.unwrap();
    assert_eq!(site.orchard.signed_in.load(Ordering::Relaxed), before + 1);
    // A wrong secret is rejected on the next call, and neither secret appears in the output.
    site.vault.put("orchard-secret", Secret::new(b"wrong-canary".to_vec())).unwrap();
    let error = error_of(site.adapter.list().await);
    assert_eq!((error.reason.code, error.retryable), (ReasonCode::NotPermitted, false));
    let shown = format!("{error} {} {:?}", site.notes().await, site.host.show("orchard"));
    assert!(!shown.contains("canary"), "{shown}");
    site.vault.put("orchard-secret", Secret::new(CLIENT_SECRET.into())).unwrap();
    site.adapter.cancel(run.key, 0).await.unwrap();
    site.end(&run).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_is_verified_and_plain_http_needs_opt_in() {
    // Remove the health check, or the unreachable platform would keep the plugin from starting.
    let unchecked = |rules: String| rules.replace("[http.verb.health]\nmethod = \"GET\"\n", "");
    let other = Site::with(unchecked, |config| {
        let ca = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap().cert.pem();
        let path = config["ca_file"].as_str().unwrap().to_owned();
        std::fs::write(path, ca).unwrap();
    });
    let site = other.await.unwrap();
    let error = error_of(site.adapter.list().await);
    assert!(error.retryable && error.to_string().to_lowercase().contains("certificate"), "{error}");
    let plain = |insecure: bool| {
        Site::with(unchecked, move |config| {
            config["url"] = "http://127.0.0.1:9".into();
            config["insecure"] = insecure.into();
            config.as_object_mut().unwrap().remove("ca_file");
        })
    };
    let refused = plain(false).await.err().unwrap();
    assert!(refused.contains("insecure = true"), "{refused}");
    plain(true).await.unwrap().noted("plain HTTP").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_are_reloaded_and_invalid_ones_are_ignored() {
    let site = Site::new().await;
    site.noted("rules orchard 1").await;
    std::fs::write(&site.rules, rules().replace("version = 1", "version = 2")).unwrap();
    site.noted("rules orchard 2").await;
    std::fs::write(&site.rules, rules().replacen("cores = 2,", "cores = 33,", 1)).unwrap();
    site.noted("keeping the previous ones: example 1 of south.submit").await;
    site.noted("rules orchard 2").await;
    let run = shell("exit 0");
    site.adapter.submit(run.clone()).await.unwrap();
    site.end(&run).await;
}
