//! A mock slurmrestd for concurrency tests. It responds to a request only when the test allows it.

use super::accounts::Accounts;
use super::convert::Converter;
use super::site::Site;
use adapter_contract::contract::RunRequest;
use adapter_contract::run_key::key_of;
use serde_json::json;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc, watch};

/// The name of the mock's only job.
pub(super) const MOCK_JOB_NAME: &str = "00000000000000000000000001-1.m1.1";

/// The run of that job.
pub(super) fn request() -> RunRequest {
    let need = json!({ "cpu_milli": 1000, "memory_bytes": 0, "storage_bytes": 0, "chip_milli": 0 });
    let request = json!({ "key": key_of(MOCK_JOB_NAME), "pool": "main", "class": "cpu-4", "need": need,
        "command": ["true"], "env": {}, "inputs": [], "outputs": [], "max_runtime_ms": 1000, "lease_ttl_ms": 1000,
        "freeze_on_lapse": false });
    serde_json::from_value(request).unwrap()
}

/// How the mock responds to a request.
#[derive(Debug, Clone, Copy)]
pub(super) enum MockBehaviour {
    Answers,
    /// The controller is unreachable.
    Refuses,
}

pub(super) struct StandIn {
    asked: watch::Receiver<usize>,
    behaviours: mpsc::UnboundedSender<MockBehaviour>,
}

/// State shared by all connections.
struct Shared {
    asked: watch::Sender<usize>,
    behaviours: Mutex<mpsc::UnboundedReceiver<MockBehaviour>>,
}

impl StandIn {
    /// Starts the mock and returns it with a connected client.
    pub async fn open() -> (Self, Arc<Accounts>, Arc<Converter>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (count, asked) = watch::channel(0);
        let (behaviours, next) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared { asked: count, behaviours: Mutex::new(next) });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(answer(stream, Arc::clone(&shared)));
            }
        });
        let (config, site) = Site::read(json!({ "url": url, "insecure": true })).unwrap();
        let converter = Arc::new(Converter::open(None).unwrap().0);
        let accounts = Accounts::open(&config, &site, &converter).unwrap();
        (Self { asked, behaviours }, Arc::new(accounts), converter)
    }

    /// The number of requests so far, excluding those for the OpenAPI document.
    pub fn asked(&self) -> usize {
        *self.asked.borrow()
    }

    /// Waits until `after` requests have arrived in total, then allows one response per entry of `behaviours`. Other
    /// requests block.
    pub async fn answer(&self, after: usize, behaviours: &[MockBehaviour]) {
        let mut asked = self.asked.clone();
        asked.wait_for(|asked| *asked >= after).await.unwrap();
        for behaviour in behaviours {
            self.behaviours.send(*behaviour).unwrap();
        }
    }
}

async fn answer(stream: TcpStream, shared: Arc<Shared>) {
    let mut stream = BufReader::new(stream);
    let (mut request, mut line) = (String::new(), String::new());
    while line != "\r\n" {
        line.clear();
        if stream.read_line(&mut line).await.unwrap_or(0) == 0 {
            return;
        }
        request.push_str(&line);
    }
    let mut behaviour = Some(MockBehaviour::Answers);
    if !request.contains("/openapi") {
        shared.asked.send_modify(|asked| *asked += 1);
        behaviour = shared.behaviours.lock().await.recv().await;
    }
    let body = match behaviour {
        None => return,
        Some(MockBehaviour::Refuses) => {
            json!({ "errors": [{ "error": "Unable to contact slurm controller", "error_number": 1 }] })
        }
        Some(MockBehaviour::Answers) => json!({
            "paths": { "/slurm/v0.0.42/jobs": {} },
            "jobs": [{ "job_id": 1, "name": MOCK_JOB_NAME, "comment": "causeway:test", "job_state": ["RUNNING"] }],
            "nodes": [{ "name": "n1", "cpus": 4, "real_memory": 1000, "state": ["IDLE"], "partitions": ["main"] }],
            "partitions": [{ "name": "main", "partition": { "state": ["UP"] } }],
        }),
    };
    let body = body.to_string();
    let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", body.len());
    stream.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
}
