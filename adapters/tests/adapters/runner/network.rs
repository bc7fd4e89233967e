//! Downloading the runner with real curl, wget and `sh`, and reaching the gateway through a proxy.

use super::{OWNER, accept, code, end, log, open_gateway, open_tls_gateway, request};
use adapter_contract::bootstrap::fetch_runner_function;
use adapter_contract::contract::LogStream;
use adapter_contract::job::RunOptions;
use adapter_contract::ticket::RunnerTicket;
use adapter_runner::RunnerGateway;
use cpi::task::job::Download;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

const RUNNER: &str = env!("CARGO_BIN_EXE_causeway-runner");

/// A proxy for the user `job` with the password `p@ss`. It tunnels every CONNECT to the gateway, whatever its target,
/// and responds to other requests itself.
struct Proxy {
    url: String,
    request_lines: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    async fn start(gateway: &RunnerGateway) -> Self {
        let (listener, gateway) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), gateway.address());
        let url = format!("http://job:p%40ss@{}", listener.local_addr().unwrap());
        let request_lines: Arc<Mutex<Vec<String>>> = Arc::default();
        let lines = Arc::clone(&request_lines);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (mut client, mut head) = (BufReader::new(client), String::new());
                while !head.ends_with("\r\n\r\n") && client.read_line(&mut head).await.unwrap() > 0 {}
                lines.lock().unwrap().push(head.lines().next().unwrap_or_default().to_owned());
                if !head.contains("Basic am9iOnBAc3M=") {
                    client.write_all(b"HTTP/1.1 407 Who\r\n\r\n").await.unwrap();
                } else if head.starts_with("CONNECT ") {
                    let mut server = TcpStream::connect(gateway).await.unwrap();
                    client.write_all(b"HTTP/1.0 200 Connection established\r\n\r\n").await.unwrap();
                    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
                } else {
                    client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\nproxied\n").await.unwrap();
                }
            }
        });
        Self { url, request_lines }
    }
}

/// A machine of the type `test64` that has the download tool `tool` and no other.
struct Machine(PathBuf);

impl Machine {
    fn new(folder: &Path, tool: &str) -> Self {
        let bin = folder.join(format!("with {tool}/bin"));
        std::fs::create_dir_all(&bin).unwrap();
        for name in [tool, "mktemp", "rm", "sleep", "head", "cat", "chmod", "mv", "grep"] {
            let mut paths = ["/usr/bin", "/bin"].into_iter().map(|folder| Path::new(folder).join(name));
            symlink(paths.find(|path| path.exists()).expect(name), bin.join(name)).unwrap();
        }
        Self(bin.parent().unwrap().to_owned())
    }

    /// Downloads the runner and executes it. Returns standard error if either fails.
    async fn run(&self, ticket: &RunnerTicket, proxy: &str) -> Result<(), String> {
        let function = fetch_runner_function();
        let script = format!("uname() {{ echo test64; }}\n{function}causeway_fetch_runner \"$0\"\nexec \"$0\"");
        let mut shell = Command::new("/bin/sh");
        shell.args(["-euc", &script]).arg(self.0.join("runner")).env_clear().env("PATH", self.0.join("bin"));
        shell.envs(ticket.variables()).env("CAUSEWAY_RUN_DIR", &self.0).env("CAUSEWAY_PROXY", proxy);
        let output = shell.kill_on_drop(true).output().await.unwrap();
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }
}

fn serve_runner(gateway: &RunnerGateway, folder: &Path) {
    symlink(RUNNER, folder.join("causeway-runner-test64")).unwrap();
    gateway.serve_runners_from(folder);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_job_of_a_live_run_downloads_the_runner() {
    let dir = tempfile::tempdir().unwrap();
    let (gateway, run) = (open_gateway(dir.path()).await, request(&["/bin/sh", "-c", ":"]));
    accept(&gateway, &run);
    let (machine, ticket) = (Machine::new(dir.path(), "curl"), gateway.ticket(&run.key));
    let missing = machine.run(&ticket, "").await.unwrap_err();
    assert!(missing.contains("no causeway-runner for test64") && missing.contains("runners_dir"), "{missing}");
    assert_eq!(std::fs::read_dir(&machine.0).unwrap().count(), 1, "a failed download leaves no file");
    serve_runner(&gateway, dir.path());
    let unknown = gateway.ticket(&request(&["true"]).key);
    for wrong in [RunnerTicket { token: unknown.token.clone(), ..ticket.clone() }, unknown] {
        assert!(machine.run(&wrong, "").await.unwrap_err().contains("(401)"));
    }
    machine.run(&ticket, "").await.unwrap();
    assert_eq!(code(&end(&gateway, &run.key).await), None);
    assert!(machine.run(&ticket, "").await.unwrap_err().contains("a run that has not ended"));
    let bare = Machine::new(dir.path(), "true").run(&ticket, "").await.unwrap_err();
    assert!(bare.contains("neither curl nor GNU wget"), "{bare}");
}

/// Over TLS, curl uses HTTP/2 and wget HTTP/1.1.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_download_the_runner_and_its_transfers_use_the_proxy() {
    let dir = tempfile::tempdir().unwrap();
    let (gateway, _) = open_tls_gateway(dir.path()).await;
    serve_runner(&gateway, dir.path());
    for tool in ["curl", "wget"] {
        let proxy = Proxy::start(&gateway).await;
        let (run, mut options) = (request(&["/bin/sh", "-c", "cat file; export -p"]), RunOptions::default());
        let from = format!("http://{}/file", gateway.address());
        let expected_get = format!("GET {from} HTTP/1.1");
        options.downloads = vec![Download { path: "file".to_owned(), from, digest: None, executable: false }];
        gateway.accept_job(OWNER, &run, &options).unwrap();
        Machine::new(dir.path(), tool).run(&gateway.ticket(&run.key), &proxy.url).await.unwrap();
        let printed = log(&gateway, &run.key, LogStream::Stdout);
        assert!(printed.starts_with("proxied\n") && !printed.contains("p%40ss"), "{tool}: {printed}");
        let connect = format!("CONNECT localhost:{} HTTP/1.1", gateway.address().port());
        assert_eq!(*proxy.request_lines.lock().unwrap(), [connect.clone(), connect, expected_get], "{tool}");
    }
}

#[tokio::test]
async fn a_runner_that_cannot_connect_prints_the_cause_and_exits_at_sigterm() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = open_gateway(dir.path()).await;
    let proxy = Proxy::start(&gateway).await.url.replace("p%40ss", "hunter2");
    let mut runner = Command::new(RUNNER);
    runner.envs(gateway.ticket(&request(&["true"]).key).variables()).env("CAUSEWAY_PROXY", proxy);
    let mut runner = runner.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut stderr = BufReader::new(runner.stderr.take().unwrap()).lines();
    let line = stderr.next_line().await.unwrap().unwrap();
    assert!(line.contains("HTTP 407: check the user and password") && !line.contains("hunter2"), "{line}");
    let pid = nix::unistd::Pid::from_raw(runner.id().unwrap() as i32);
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
    assert_eq!(runner.wait().await.unwrap().code(), Some(143));
}
