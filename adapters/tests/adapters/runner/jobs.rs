//! Job options through the runner and its gateway.

use super::{OWNER, code, end, is, log, open_gateway, request, start};
use crate::common::delay_packing;
use adapter_contract::contract::{LogStream, RunOutput, RunState};
use adapter_contract::job::{RunCheckpoint, RunOptions};
use adapter_contract::vault::Secret;
use adapter_runner::proto::{desk_says, runner_says};
use adapter_runner::{GatewayConfig, RunnerGateway, proto};
use cpi::reason::ReasonCode;
use cpi::task::job::{Download, JobFeatures, Upload};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

fn with_secret() -> RunOptions {
    let mut options = RunOptions::default();
    options.secrets.env.insert("TOKEN".to_owned(), Secret::new(b"open-sesame".to_vec()));
    options
}

#[tokio::test]
async fn secrets_stay_off_the_disk_and_are_supplied_again_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let asked = request(&["sh", "-c", "echo $TOKEN ${#TOKEN}"]);
    open_gateway(dir.path()).await.accept_job(OWNER, &asked, &with_secret()).unwrap();
    let gateway = open_gateway(dir.path()).await;
    let _runner = start(&gateway, &asked.key, dir.path());
    timing::until!(gateway.view(OWNER, &asked.key).unwrap().attended, "the runner connects");
    gateway.accept_job(OWNER, &asked, &with_secret()).unwrap();
    assert_eq!(code(&end(&gateway, &asked.key).await), None);
    assert_eq!(log(&gateway, &asked.key, LogStream::Stdout), "*** 11\n");
    let found = std::process::Command::new("grep").args(["-rl", "open-sesame"]).arg(dir.path().join("desk")).output();
    assert_eq!(found.unwrap().status.code(), Some(1));
}

#[tokio::test]
async fn a_runner_reports_what_its_command_uses() {
    let dir = tempfile::tempdir().unwrap();
    let asked =
        request(&["sh", "-c", "head -c 3000000 /dev/urandom > data; until [ -e ../../stop ]; do sleep 0.1; done"]);
    let gateway = open_gateway(dir.path()).await;
    gateway.accept_job(OWNER, &asked, &RunOptions::default()).unwrap();
    let _runner = start(&gateway, &asked.key, dir.path());
    let reported = || gateway.usage(&asked.key).pop().filter(|sample| sample.cpu_milli.is_some());
    let sample = timing::until!(reported(), "a sample with the CPU load");
    assert!(sample.memory_bytes > Some(0) && sample.disk_bytes >= Some(3_000_000), "{sample:?}");
    std::fs::write(dir.path().join("stop"), "").unwrap();
    assert_eq!(code(&end(&gateway, &asked.key).await), None);
    assert!(gateway.usage(&asked.key).is_empty());
}

#[tokio::test]
async fn a_refused_upload_and_new_files_come_back_with_a_report() {
    let store = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut asked = request(&["sh", "-c", "touch model; echo w > forgotten; echo w > $TMPDIR/weights; sleep 600 &"]);
    asked.env.insert("AWS_ENDPOINT_URL".to_owned(), format!("http://{}", store.local_addr().unwrap()));
    let reserved = [".causeway-left-behind.tar", ".causeway-report.json"];
    asked.outputs = reserved.map(|path| RunOutput { path: path.to_owned(), optional: true }).into();
    let (dir, mut options) = (tempfile::tempdir().unwrap(), RunOptions::default());
    options.uploads = vec![Upload { path: "model".to_owned(), to: "s3://b/".to_owned(), optional: false }];
    let gateway = open_gateway(dir.path()).await;
    gateway.accept_job(OWNER, &asked, &options).unwrap();
    let _runner = start(&gateway, &asked.key, dir.path());
    // The check of the destination, then that of the key, then the upload.
    for status in [200, 200, 400] {
        let (mut stream, mut head) = (store.accept().await.unwrap().0, Vec::new());
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n").as_bytes()).await.unwrap();
    }
    let end = end(&gateway, &asked.key).await;
    assert_eq!(code(&end), Some(ReasonCode::OutputMissing));
    assert_eq!(end.outputs.iter().map(|found| &found.path).collect::<Vec<_>>(), ["model", reserved[0], reserved[1]]);
    let report = std::fs::read_to_string(&end.outputs[2].source).unwrap();
    assert!(report.contains("not_uploaded") && report.contains("forgotten"), "{report}");
    assert!(report.contains(".causeway-tmpdir/weights") && report.contains(r#"["sleep 600"]"#), "{report}");
}

#[tokio::test]
async fn secrets_are_refused_over_plain_http_to_other_machines() {
    let dir = tempfile::tempdir().unwrap();
    let advertise = Some("http://node.example.org:7490".to_owned());
    let gateway = RunnerGateway::open(GatewayConfig { advertise, ..GatewayConfig::new(dir.path()) }).await.unwrap();
    assert!(!gateway.job_features().contains(JobFeatures::SECRETS));
    let refused = gateway.accept_job(OWNER, &request(&["true"]), &with_secret()).unwrap_err();
    assert!(refused.reason.detail.contains("plain HTTP"), "{refused}");
}

#[tokio::test]
async fn an_image_pull_secret_is_declined_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let (gateway, mut options) = (open_gateway(dir.path()).await, RunOptions::default());
    options.secrets.registry = Some(Secret::new(b"user:password".to_vec()));
    let refused = gateway.accept_job(OWNER, &request(&["true"]), &options).unwrap_err();
    assert_eq!(refused.reason.code, ReasonCode::BackendUnsupported);
    assert!(refused.reason.detail.contains("image_pull_secret"), "{refused}");
}

#[tokio::test]
async fn a_runner_without_a_feature_gets_no_order() {
    assert_refuses_a_runner_without_features(&with_secret(), "without secrets").await;
}

#[tokio::test]
async fn an_outdated_runner_gets_no_order() {
    assert_refuses_a_runner_without_features(&RunOptions::default(), "install the node's release").await;
}

async fn assert_refuses_a_runner_without_features(options: &RunOptions, cause: &str) {
    let dir = tempfile::tempdir().unwrap();
    let (gateway, asked) = (open_gateway(dir.path()).await, request(&["true"]));
    gateway.accept_job(OWNER, &asked, options).unwrap();
    let ticket = gateway.ticket(&asked.key);
    let hello = proto::Hello { protocol: 1, run: ticket.run, instance: "old".to_owned(), ..Default::default() };
    let hello = proto::RunnerSays { says: Some(runner_says::Says::Hello(hello)) };
    let mut call = tonic::Request::new(futures::stream::iter([hello]));
    call.metadata_mut().insert("authorization", format!("Bearer {}", ticket.token).parse().unwrap());
    let channel = tonic::transport::Endpoint::from_shared(ticket.url).unwrap().connect().await.unwrap();
    let mut client = proto::run_desk_client::RunDeskClient::new(channel);
    let reply = client.attend(call).await.unwrap().into_inner().message().await.unwrap().unwrap();
    assert!(matches!(reply.says, Some(desk_says::Says::NotWanted(refusal)) if refusal.why.contains(cause)));
    assert_eq!(code(&end(&gateway, &asked.key).await), Some(ReasonCode::BackendUnsupported));
}

#[tokio::test]
async fn a_download_precedes_the_command_and_a_missing_one_fails_the_run() {
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = server.accept().await {
            let mut head = [0; 4096];
            let count = stream.read(&mut head).await.unwrap();
            let status = if head[..count].starts_with(b"GET /there ") { "200 OK" } else { "404 Not Found" };
            let response = format!("HTTP/1.1 {status}\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    for (name, reason, printed) in [("there", None, "hello"), ("absent", Some(ReasonCode::ObjectMissing), "")] {
        let (mut asked, mut options) = (request(&["cat", "in/file"]), RunOptions::default());
        asked.env.insert("no_proxy".to_owned(), "127.0.0.1".to_owned());
        let from = format!("http://{address}/{name}");
        options.downloads = vec![Download { path: "in/file".to_owned(), from, digest: None, executable: false }];
        gateway.accept_job(OWNER, &asked, &options).unwrap();
        let _runner = start(&gateway, &asked.key, dir.path());
        assert_eq!(code(&end(&gateway, &asked.key).await), reason);
        assert_eq!(log(&gateway, &asked.key, LogStream::Stdout), printed);
    }
}

#[tokio::test]
async fn a_checkpoint_is_sent_when_the_platform_ends_the_job() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let script =
        "trap 'head -c 900000 /dev/zero > state/last; exit' TERM; mkdir state; echo; while :; do sleep 0.05; done";
    let (asked, mut options) = (request(&["sh", "-c", script]), RunOptions::default());
    options.checkpoint = Some(RunCheckpoint { path: "state".to_owned(), every_ms: 3_600_000 });
    options.grace_ms = Some(30_000);
    gateway.accept_job(OWNER, &asked, &options).unwrap();
    let mut runner = start(&gateway, &asked.key, dir.path());
    is(&gateway, &asked.key, RunState::Running).await;
    timing::until!(!gateway.logs(&asked.key, LogStream::Stdout, 0, 1).unwrap().bytes.is_empty(), "the trap is set");
    let pid = nix::unistd::Pid::from_raw(runner.id().unwrap() as i32);
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
    runner.wait().await.unwrap();
    assert!(gateway.checkpoint(&asked.key, 0).is_some_and(|found| found.size_bytes > 900_000));
}

/// Each rank saves a shard at its start, and again when it is stopped. Rank 1 saves and fails once the file `fail` exists.
#[tokio::test]
async fn a_gangs_checkpoint_has_the_shards_of_all_ranks() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let script = format!(
        "r=$CAUSEWAY_RANK; last() {{ sleep 0.3; echo last $r > state/shard-$r; exit 5; }}; trap last TERM; \
        mkdir state; echo first $r > state/shard-$r; until [ -e {}/fail -a $r = 1 ]; do sleep 0.05; done; last",
        dir.path().display()
    );
    let (asked, mut options) = (super::gang(&script), RunOptions::default());
    options.checkpoint = Some(RunCheckpoint { path: "state".to_owned(), every_ms: 1_000 });
    gateway.accept_job(OWNER, &asked, &options).unwrap();
    let _ranks = [0, 1].map(|rank| super::start_rank(&gateway, &asked.key, dir.path(), rank));
    let shards = |found: &adapter_contract::job::CheckpointFound| {
        let unpacked = std::process::Command::new("tar").arg("-xOf").arg(&found.source).output().unwrap();
        String::from_utf8(unpacked.stdout).unwrap()
    };
    let latest = async || gateway.whole_checkpoint(asked.key, 0).await.unwrap();
    let first = timing::until!(latest().await.filter(|found| shards(found) == "first 0\nfirst 1\n"), "both shards");

    std::fs::write(dir.path().join("fail"), "").unwrap();
    let end = end(&gateway, &asked.key).await;
    assert!(end.exit_code == Some(5) && end.reason.as_ref().unwrap().detail.starts_with("rank 1: "), "{end:?}");
    let last = gateway.whole_checkpoint(asked.key, first.sequence).await.unwrap().unwrap();
    assert_eq!(shards(&last), "last 0\nlast 1\n");
}

#[tokio::test]
async fn a_missing_checkpoint_is_reported_and_a_torn_one_is_not_sent() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let script = "after() { until [ -e $0/$1 ]; do sleep 0.05; done; }; after save; mkdir state; \
        echo complete > next; mv next state/last; after crash; echo co > state/last; exit 1";
    let (asked, mut options) = (request(&["sh", "-c", script, dir.path().to_str().unwrap()]), RunOptions::default());
    options.checkpoint = Some(RunCheckpoint { path: "state".to_owned(), every_ms: 200 });
    gateway.accept_job(OWNER, &asked, &options).unwrap();
    let _runner = start(&gateway, &asked.key, dir.path());
    timing::until!(gateway.progress(&asked.key).is_some_and(|text| text.contains("does not exist")), "the warning");
    std::fs::write(dir.path().join("save"), "").unwrap();
    timing::until!(gateway.checkpoint(&asked.key, 0).is_some(), "the checkpoint");
    std::fs::write(dir.path().join("crash"), "").unwrap();
    assert_eq!(end(&gateway, &asked.key).await.exit_code, Some(1));
    assert_eq!(gateway.checkpoint(&asked.key, 1), None);
    assert!(log(&gateway, &asked.key, LogStream::Stderr).contains("\"last\" may be incomplete"));
}

#[tokio::test]
async fn memory_that_forked_workers_share_counts_once() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let program =
        "import os, time\nheld = b'x' * (64 << 20)\nfor _ in range(8):\n  if os.fork() == 0: break\ntime.sleep(1.7)";
    let mut asked = request(&["python3", "-c", program]);
    asked.need.memory_bytes = 300 << 20;
    gateway.accept(OWNER, &asked).unwrap();
    let _runner = start(&gateway, &asked.key, dir.path());
    assert_eq!(end(&gateway, &asked.key).await.reason, None);
}

#[tokio::test]
async fn packing_is_not_charged() {
    let dir = tempfile::tempdir().unwrap();
    let asked = request(&["sh", "-c", "mkdir -p ../outputs; mkfifo ../../fifo; ln ../../fifo ../outputs/inputs"]);
    let gateway = open_gateway(dir.path()).await;
    gateway.accept_job(OWNER, &asked, &RunOptions::default()).unwrap();

    let submitted = std::time::Instant::now();
    let _runner = start(&gateway, &asked.key, dir.path());

    let before_ms = delay_packing(&dir.path().join("fifo"), submitted).await;
    let usage = end(&gateway, &asked.key).await.usage;
    assert!(usage.wall_ms <= before_ms, "{usage:?}, but the packing began after {before_ms} ms");
}

/// A run with an archive that has `first`, and then 48 MiB in `large`.
fn with_archive(dir: &std::path::Path, script: &str) -> (adapter_contract::contract::RunRequest, RunOptions) {
    let make = "echo one > first; head -c 48M /dev/zero > large; tar cf part.tar first large; rm first large";
    assert!(std::process::Command::new("sh").args(["-ec", make]).current_dir(dir).status().unwrap().success());

    let source = dir.join("part.tar");
    let digest = cpi::ids::ContentDigest::of(&std::fs::read(&source).unwrap());
    let (mut asked, mut options) = (request(&["sh", "-c", script]), RunOptions::default());
    asked.inputs.push(adapter_contract::contract::RunInput {
        path: "part.tar".into(),
        source,
        digest,
        executable: false,
    });
    options.archives.push(adapter_contract::job::RunArchive { input: "part.tar".into(), into: "data".into() });
    (asked, options)
}

#[tokio::test]
async fn an_archive_is_unpacked_as_it_arrives_and_resumes_after_a_restart_of_the_gateway() {
    let dir = tempfile::tempdir().unwrap();
    let (asked, options) = with_archive(dir.path(), "cat data/first; wc -c < data/large");
    let first = open_gateway(dir.path()).await;
    first.accept_job(OWNER, &asked, &options).unwrap();
    let _runner = start(&first, &asked.key, dir.path());

    // The gateway sends only while this task yields, so it is far from the archive's end when `first` appears.
    let folder = dir.path().join(format!("causeway-{}", asked.key.task));
    let unpacked = async {
        while !folder.join("work/data/first").exists() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(180), unpacked).await.unwrap();
    assert!(!folder.join("work/data/large").exists() && !folder.join("archive-0").exists());

    let mut config = GatewayConfig::new(&dir.path().join("desk"));
    config.listen = first.address();
    drop(first);
    let again = timing::until!(RunnerGateway::open(config.clone()).await, "the port is free");
    assert_eq!(code(&end(&again, &asked.key).await), None);
    assert_eq!(log(&again, &asked.key, LogStream::Stdout), "one\n50331648\n");
}

#[tokio::test]
async fn a_command_never_starts_with_an_archive_that_does_not_match_its_digest() {
    let dir = tempfile::tempdir().unwrap();
    let (mut asked, options) = with_archive(dir.path(), "echo started");
    asked.inputs[0].digest.0[0] ^= 1;
    let gateway = open_gateway(dir.path()).await;
    gateway.accept_job(OWNER, &asked, &options).unwrap();
    let _runner = start(&gateway, &asked.key, dir.path());

    assert_eq!(code(&end(&gateway, &asked.key).await), Some(ReasonCode::InputCorrupt));
    assert_eq!(log(&gateway, &asked.key, LogStream::Stdout), "");
}
