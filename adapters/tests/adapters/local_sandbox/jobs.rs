//! The options of a job: secrets, transfers, checkpoints and the grace period.

use super::machine::{Machine, User, log, on_machine, shell};
use crate::common::end;
use adapter_builtin::local::{LocalAdapter, Network};
use adapter_contract::contract::{Adapter as _, LogStream, RunEnd, RunInput, RunKey, RunOutput, RunRequest, RunState};
use adapter_contract::job::{RunArchive, RunCheckpoint, RunOptions};
use adapter_contract::vault::Secret;
use cpi::reason::ReasonCode;
use cpi::task::job::{Download, Upload};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::Command;
use std::sync::mpsc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

for_both_users!(
    secrets_and_transfers_stay_in_the_sandbox,
    checkpoints_are_whole_and_can_be_restored,
    the_last_checkpoint_precedes_the_uploads
);

async fn run(adapter: &LocalAdapter, request: RunRequest, options: RunOptions) -> RunEnd {
    let key = request.key;
    adapter.submit_job(request, options).await.unwrap();
    end(adapter, key).await
}

/// Serves `data` on loopback port 9000, and reports each request with its body. `/slow` never ends.
fn serve() -> mpsc::Receiver<String> {
    let (listener, (requests, received)) = (TcpListener::bind("127.0.0.1:9000").unwrap(), mpsc::channel());
    std::thread::spawn(move || {
        let mut stalled = Vec::new();
        for stream in listener.incoming() {
            let (mut stream, mut text) = (BufReader::new(stream.unwrap()), String::new());
            while stream.read_line(&mut text).unwrap() > 2 {}
            let length = text.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            stream.by_ref().take(length.unwrap_or(0)).read_to_string(&mut text).unwrap();
            let length = if text.contains("/slow") { 9 } else { 4 };
            let response =
                format!("HTTP/1.1 200 OK\r\nconnection: close\r\netag: x\r\ncontent-length: {length}\r\n\r\ndata");
            requests.send(text).unwrap();
            stream.get_mut().write_all(response.as_bytes()).unwrap();
            stalled.push(stream);
        }
    });
    received
}

async fn secrets_and_transfers_stay_in_the_sandbox(machine: Machine) {
    let requests = serve();
    let options = |url: &str| {
        let mut options = RunOptions::default();
        let from = format!("http://127.0.0.1:9000/{url}");
        options.downloads = vec![Download { path: "in".to_owned(), from, digest: None, executable: false }];
        options.uploads = vec![Upload { path: "out".to_owned(), to: "s3://bucket/out".to_owned(), optional: false }];
        let secret = |(name, value): (&str, &str)| (name.to_owned(), Secret::new(value.into()));
        options.secrets.env = [("TOKEN", "canary-token")].map(secret).into();
        let endpoint = ("AWS_ENDPOINT_URL", "http://127.0.0.1:9000");
        options.secrets.storage =
            [("AWS_ACCESS_KEY_ID", "canary-id"), ("AWS_SECRET_ACCESS_KEY", "canary-key"), endpoint].map(secret).into();
        options
    };
    let adapter = machine.open(Network::Host, |_| {}).await;
    // The process that is left behind closes the cgroup when it is killed.
    let wanted =
        shell(r#"sleep 1000 >&- 2>&- & echo "$TOKEN ${#TOKEN} $AWS_ACCESS_KEY_ID"; echo new >> in; mv in out"#);
    let key = wanted.key;
    assert_eq!(run(&adapter, wanted, options("in")).await.reason, None);
    assert_eq!(log(&adapter, key, LogStream::Stdout).await, "*** 12 \n");
    let upload = requests.try_iter().find(|request| request.starts_with("PUT /bucket/out")).unwrap();
    assert!(upload.contains("canary-id") && upload.ends_with("datanew\n"), "{upload}");
    let on_disk = Command::new("grep").args(["-rl", "canary-"]).arg(adapter.folder(key)).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&on_disk.stdout), "");

    let wanted = shell("touch out");
    let key = wanted.key;
    adapter.submit_job(wanted, options("slow")).await.unwrap();
    timing::until!(adapter.folder(key).join("progress").exists(), "there is progress");
    assert!(adapter.progress(key).await.unwrap().is_some());
    assert_eq!(adapter.status(key).await.unwrap().unwrap().state, RunState::Starting);
    adapter.cancel(key, 60_000).await.unwrap();
    assert_eq!(end(&adapter, key).await.reason.unwrap().code, ReasonCode::Cancelled);
    assert!(requests.try_iter().all(|request| !request.starts_with("PUT")));

    // The node can reach the server, and this run cannot.
    let adapter = machine.open(Network::None, |_| {}).await;
    let mut wanted = shell("touch out");
    wanted.max_runtime_ms = 500;
    assert_eq!(run(&adapter, wanted, options("in")).await.exit_code, None);
    assert_eq!(requests.try_iter().count(), 0);
}

/// Starts a run from the latest checkpoint of `key`, and returns the restored file `state`.
async fn restored(adapter: &LocalAdapter, key: RunKey) -> String {
    let found = adapter.checkpoint(key, 0).await.unwrap().unwrap();
    assert_eq!(adapter.checkpoint(key, found.sequence).await.unwrap(), None);
    let (mut wanted, mut options) = (shell("cat ckpt/state && touch ckpt/state ckpt/new"), RunOptions::default());
    let path = ".causeway/0.tar".to_owned();
    options.archives = vec![RunArchive { input: path.clone(), into: "ckpt".to_owned() }];
    wanted.inputs = vec![RunInput { path, source: found.source, digest: found.digest, executable: false }];
    let key = wanted.key;
    assert_eq!(run(adapter, wanted, options).await.reason, None);
    log(adapter, key, LogStream::Stdout).await
}

async fn checkpoints_are_whole_and_can_be_restored(machine: Machine) {
    let adapter = machine.open(Network::Host, |config| config.time_limit_grace_ms = 0).await;
    let options = |every_ms| {
        let mut options = RunOptions::default();
        (options.checkpoint, options.grace_ms) =
            (Some(RunCheckpoint { path: "ckpt".to_owned(), every_ms }), Some(60_000));
        options
    };
    let restless = "mkdir ckpt; until test -e go; do echo whole > new; mv new ckpt/state; sleep 0.01; done";
    let wanted = shell(&format!("{restless}; (echo half; touch begun; sleep 1000) > ckpt/state"));
    let (key, folder) = (wanted.key, adapter.folder(wanted.key));
    adapter.submit_job(wanted, options(200)).await.unwrap();
    timing::until!(folder.join("checkpoint-2.tar").exists(), "a folder that never rests is saved");
    std::fs::write(folder.join("work/go"), "").unwrap();
    timing::until!(folder.join("work/begun").exists(), "the file is half written");
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    adapter.cancel(key, 60_000).await.unwrap();
    assert_eq!(end(&adapter, key).await.reason.unwrap().code, ReasonCode::Cancelled);
    assert_eq!(restored(&adapter, key).await, "whole\n");
    assert!(log(&adapter, key, LogStream::Stderr).await.contains("\"state\" may be incomplete"));

    let mut wanted = shell("trap 'sleep 0.2; mkdir ckpt; echo last > ckpt/state; exit' TERM; sleep 1000");
    wanted.max_runtime_ms = 1000;
    let key = wanted.key;
    // The region's default of 0 does not apply to a run with a checkpoint.
    let mut by_default = options(3_600_000);
    by_default.grace_ms = None;
    assert_eq!(run(&adapter, wanted, by_default).await.reason.unwrap().code, ReasonCode::TimeLimit);
    assert_eq!(restored(&adapter, key).await, "last\n");

    let mut wanted = shell("mkdir ckpt out; head -c 4000000 /dev/zero > ckpt/state; echo 1 > out/result");
    wanted.outputs = vec![RunOutput { path: "out".to_owned(), optional: false }];
    let key = wanted.key;
    let ended = run(&adapter, wanted, options(3_600_000)).await;
    let saved = adapter.checkpoint(key, 0).await.unwrap().unwrap();

    let saved_at = saved.source.metadata().unwrap().modified().unwrap();
    let packed_at = ended.outputs[0].source.metadata().unwrap().modified().unwrap();
    assert!(saved_at <= packed_at, "the last checkpoint precedes the outputs");
}

async fn the_last_checkpoint_precedes_the_uploads(machine: Machine) {
    let store = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut wanted = shell("mkdir ckpt; echo last > ckpt/state; touch model");
    wanted.env.insert("AWS_ENDPOINT_URL".to_owned(), format!("http://{}", store.local_addr().unwrap()));
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
        wanted.env.insert(name.to_owned(), "test".to_owned());
    }
    let key = wanted.key;

    let options = RunOptions {
        checkpoint: Some(RunCheckpoint { path: "ckpt".to_owned(), every_ms: 3_600_000 }),
        uploads: vec![Upload { path: "model".to_owned(), to: "s3://b/".to_owned(), optional: false }],
        ..Default::default()
    };
    let adapter = machine.open(Network::Host, |_| {}).await;
    adapter.submit_job(wanted, options).await.unwrap();

    // The check of the destination, then that of the key, then the upload.
    for (status, is_saved) in [(200, false), (200, true), (400, true)] {
        let (mut stream, _) = tokio::time::timeout(timing::DEADLINE, store.accept()).await.unwrap().unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }

        assert_eq!(adapter.checkpoint(key, 0).await.unwrap().is_some(), is_saved);
        stream.write_all(format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n").as_bytes()).await.unwrap();
    }

    assert!(end(&adapter, key).await.reason.is_some());
    assert_eq!(restored(&adapter, key).await, "last\n");
}
