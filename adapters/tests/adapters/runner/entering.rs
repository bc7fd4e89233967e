//! Streams into a run under the runner.

use super::{accept, code, end, gang, is, log, open_gateway, request, start, start_rank};
use adapter_contract::attach::{Refusal, Target};
use adapter_contract::contract::{LogStream, RunKey, RunState};
use adapter_contract::role::{ReplicaNetwork, RunRole};
use adapter_runner::RunnerGateway;
use adapter_stream::exec::{Frame, FrameCodec, Start};
use adapter_stream::{RANKS_SHARE_NETWORK, SHARED_NETWORK_FILE};
use futures::{SinkExt as _, StreamExt as _};
use tokio::io::AsyncReadExt as _;
use tokio_util::codec::Framed;

/// Returns the standard output and exit code of `script`.
pub(super) async fn exec(gateway: &RunnerGateway, key: RunKey, script: &str) -> (String, u8) {
    let mut frames = Framed::new(gateway.attach(key, 0, Target::Exec).await.unwrap(), FrameCodec::default());
    let (mut start, mut printed) = (Start::default(), String::new());
    start.command = ["sh", "-c", script].map(str::to_owned).into();
    frames.send(Frame::Start(start)).await.unwrap();
    loop {
        match frames.next().await.unwrap().unwrap() {
            Frame::Stdout(bytes) => printed.push_str(&String::from_utf8_lossy(&bytes)),
            Frame::Exit(code) => return (printed, code),
            _ => {}
        }
    }
}

#[tokio::test]
async fn a_command_and_a_port_are_reached_through_the_runners_own_connection() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let server = "import socket\nown = socket.create_server(('127.0.0.1', 0))\n\
        open('port', 'w').write(str(own.getsockname()[1]))\nwhile True: own.accept()[0].sendall(b'hello')";
    let mut run = request(&["python3", "-c", server]);
    run.env.insert("SEED".to_owned(), "7".to_owned());
    accept(&gateway, &run);
    let (gateway, key) = (&gateway, run.key);
    let refusal = async |rank: u32, target: Target| gateway.attach(key, rank, target).await.err().unwrap().refusal;
    assert_eq!(refusal(0, Target::Exec).await, Refusal::NotRunning);
    let _runner = start(gateway, &key, dir.path());
    is(gateway, &key, RunState::Running).await;

    assert_eq!(exec(gateway, key, "echo $SEED $CAUSEWAY_DESK_TOKEN; exit 3").await, ("7\n".to_owned(), 3));
    let port: u16 = exec(gateway, key, "until [ -s port ]; do sleep 0.1; done; cat port").await.0.parse().unwrap();
    let (mut stream, mut greeting) = (gateway.attach(key, 0, Target::Port { port }).await.unwrap(), String::new());
    stream.read_to_string(&mut greeting).await.unwrap();
    assert_eq!(greeting, "hello");
    assert_eq!(refusal(0, Target::Port { port: gateway.address().port() }).await, Refusal::NotFound);
    assert_eq!(refusal(0, Target::File { path: "/proc/self/environ".to_owned() }).await, Refusal::NotFound);
    assert_eq!(refusal(1, Target::Exec).await, Refusal::NotFound);

    // What a session has started ends with the run.
    let (pid, _) = exec(gateway, key, "sleep 600 > /dev/null 2>&1 & echo $!").await;
    gateway.cancel(&key, 0).unwrap();
    end(gateway, &key).await;
    let command = format!("/proc/{}/cmdline", pid.trim());
    assert!(std::fs::read(command).unwrap_or_default().is_empty());
}

#[tokio::test]
async fn ranks_log_in_to_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let run = gang(
        "if [ $CAUSEWAY_RANK = 0 ]; then causeway-ssh rank1 'echo at $CAUSEWAY_RANK' && causeway-ssh rank1 touch go; true
        else timeout 60 sh -c 'until [ -e go ]; do sleep 0.1; done'; fi",
    );
    accept(&gateway, &run);
    let _runners = [0, 1].map(|rank| start_rank(&gateway, &run.key, dir.path(), rank));
    let ended = end(&gateway, &run.key).await;
    assert_eq!(code(&ended), None, "{}", log(&gateway, &run.key, LogStream::Stderr));
    assert!(log(&gateway, &run.key, LogStream::Stdout).starts_with("at 1\n"));
}

/// Why the run has no network of its own; empty if it has one.
async fn shared_network(gateway: &RunnerGateway, key: RunKey) -> String {
    let mut file = gateway.attach(key, 0, Target::File { path: SHARED_NETWORK_FILE.to_owned() }).await.unwrap();
    let mut cause = vec![0; file.read_u64().await.unwrap() as usize];
    file.read_exact(&mut cause).await.unwrap();
    String::from_utf8(cause).unwrap()
}

#[tokio::test]
async fn a_replica_has_a_network_of_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;

    // This port is taken in the machine's network.
    let port = gateway.address().port();
    let server = format!(
        "import socket\nown = socket.create_server(('127.0.0.1', {port}))\n\
        open('listens', 'w')\nwhile True: own.accept()[0].sendall(b'hello')"
    );
    let mut run = request(&["python3", "-c", &server]);
    run.role = RunRole::Replica(ReplicaNetwork::Own);
    accept(&gateway, &run);
    let _runner = start(&gateway, &run.key, dir.path());
    is(&gateway, &run.key, RunState::Running).await;
    assert_eq!(shared_network(&gateway, run.key).await, "");

    let (routes, _) = exec(&gateway, run.key, "until [ -e listens ]; do sleep 0.1; done; cat /proc/net/route").await;
    assert!(routes.contains("tap0\t00000000"), "no default route: {routes}");

    let mut stream = gateway.attach(run.key, 0, Target::Port { port }).await.unwrap();
    let mut greeting = String::new();
    stream.read_to_string(&mut greeting).await.unwrap();
    assert_eq!(greeting, "hello");

    // The network's processes do not use up the grace period.
    gateway.cancel(&run.key, 3_600_000).unwrap();
    end(&gateway, &run.key).await;
}

#[tokio::test]
async fn a_replica_with_ranks_reports_that_it_shares_the_network() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let mut run = gang("echo up; exec sleep 600");
    run.role = RunRole::Replica(ReplicaNetwork::Own);
    accept(&gateway, &run);
    let _runners = [0, 1].map(|rank| start_rank(&gateway, &run.key, dir.path(), rank));
    is(&gateway, &run.key, RunState::Running).await;

    let has_printed = || gateway.logs(&run.key, LogStream::Stdout, 0, 16).is_ok_and(|log| !log.bytes.is_empty());
    timing::until!(has_printed(), "rank 0 has started");
    assert_eq!(shared_network(&gateway, run.key).await, RANKS_SHARE_NETWORK);

    gateway.cancel(&run.key, 0).unwrap();
    end(&gateway, &run.key).await;
}
