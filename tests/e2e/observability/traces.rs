//! Two regions export a task's trace to a real collector.

use super::{stdout_of, tool};
use e2e::ports::Port;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, command, ended, shell_task, until};
use node_cli::Extra;
use reqwest::Method;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Child;
use tempfile::NamedTempFile;

/// rotel, which prints every span that it receives.
struct Collector {
    process: Child,
    address: String,
    log: NamedTempFile,
    _ports: [Port; 2],
}

impl Collector {
    async fn start() -> Self {
        let (ports, log) = ([Port::take().unwrap(), Port::take().unwrap()], NamedTempFile::new().unwrap());
        let [address, grpc] = ports.each_ref().map(|port| format!("127.0.0.1:{}", port.number));
        let mut rotel = tool("rotel");
        rotel.args(["start", "--otlp-http-endpoint", &address, "--otlp-grpc-endpoint", &grpc]);
        rotel.args(["--exporter", "blackhole", "--debug-log", "traces", "--debug-log-verbosity", "detailed"]);
        let file = log.reopen().unwrap();
        let process = rotel.env_remove("RUST_LOG").stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        let collector = Self { process, address, log, _ports: ports };
        until(WAIT_TIMEOUT, || async { std::net::TcpStream::connect(&collector.address).is_ok() }).await.unwrap();
        collector
    }

    fn printed(&self) -> String {
        std::fs::read_to_string(self.log.path()).unwrap()
    }

    /// The fields of each span and of its resource. Those of attributes and links begin with `-> `.
    fn spans(&self) -> Vec<BTreeMap<String, String>> {
        let fields = |text: &str| -> Vec<(String, String)> {
            let pairs = text.lines().filter_map(|line| line.split_once(':'));
            pairs.map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned())).collect()
        };
        let mut spans = Vec::new();
        for batch in self.printed().split("ResourceSpans #") {
            let mut parts = batch.split("\nSpan #");
            let resource = fields(parts.next().unwrap());
            spans.extend(parts.map(|span| resource.iter().cloned().chain(fields(span)).collect::<BTreeMap<_, _>>()));
        }
        spans
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_trace_follows_a_task_into_another_region() {
    let mut collector = Collector::start().await;
    let extra = format!("[traces]\nendpoint = \"http://{}\"\n", collector.address);
    let ring = Ring::start(RingOptions { nodes: 2, extra, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    let (callers_trace, callers_span) = ("4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7");
    let headers = vec![("traceparent", format!("00-{callers_trace}-{callers_span}-01"))];
    let document = shell_task("private-name", "echo private-command > out", &["r1"]);
    let extra = Extra { body: Some(document), headers, ..Extra::default() };
    let task = client.call(Method::POST, "/v1/tasks", extra).await.unwrap();
    let id = task["id"].as_str().unwrap();
    assert_eq!(ended(&client, id, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");

    // `task` is the origin's last span, and `run` the provider's.
    let is_complete =
        |printed: &String| ["causeway.task.state", "process.exit.code"].iter().all(|key| printed.contains(key));
    ring.wait_for_value("the last spans", async || collector.printed(), is_complete).await;
    let spans = collector.spans();
    let named = |name: &str| {
        spans.iter().find(|span| span["Name"] == name).unwrap_or_else(|| panic!("no {name} in {}", collector.printed()))
    };
    let trace = stdout_of(&mut command(&ring.nodes[0].data_dir, &["task", "trace", id]).unwrap());
    assert!(spans.iter().all(|span| span["Trace ID"] == trace.trim()), "{trace} {spans:?}");
    assert_eq!(spans.iter().map(|span| &span["ID"]).collect::<BTreeSet<_>>().len(), spans.len(), "{spans:?}");
    for (name, parent, region) in [
        ("submit", "task", "r0"),
        ("placement", "task", "r0"),
        ("offer", "placement", "r0"),
        ("attempt", "task", "r0"),
        ("stage", "attempt", "r1"),
        ("start", "attempt", "r1"),
        ("run", "attempt", "r1"),
        ("collect", "attempt", "r0"),
    ] {
        assert_eq!(named(name)["Parent ID"], named(parent)["ID"], "{name}");
        assert_eq!(named(name)["-> causeway.region"], format!("Str({region})"), "{name}");
    }
    assert_eq!(named("offer")["-> causeway.provider"], "Str(r1)");
    assert_eq!(named("run")["-> process.exit.code"], "Int(0)");
    assert_eq!(named("submit")["-> Trace ID"], callers_trace);
    assert_eq!(named("submit")["-> ID"], callers_span);
    assert!(!collector.printed().contains("private"));

    // Tasks do not depend on the collector.
    collector.process.kill().unwrap();
    let task = client.post("/v1/tasks", shell_task("alone", "echo > out", &["r1"])).await.unwrap();
    assert_eq!(ended(&client, task["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
}
