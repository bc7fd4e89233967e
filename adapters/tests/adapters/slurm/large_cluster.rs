//! The adapter against a mock slurmrestd with many jobs of other users. Responses have the form of Slurm 24.11's.

use super::request;
use super::support::eventually;
use adapter_contract::contract::RunState;
use adapter_contract::run_key::name_of;
use adapter_platforms::slurm::SlurmBackend;
use adapter_protocol::plugin::Backend as _;
use cpi::reason::ReasonCode;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

#[derive(Default)]
struct Mock {
    job: Value,
    lists: usize,
    rejects_token: bool,
}

impl Mock {
    fn respond(&mut self, method: &str, path: &str) -> (u16, Value) {
        match (method, path.trim_start_matches("/slurm/v0.0.42")) {
            (_, "/openapi/v3") => (200, json!({ "paths": { "/slurm/v0.0.42/jobs": {} } })),
            _ if self.rejects_token => (511, json!({ "jobs": [], "errors": [{ "error_number": 1007 }] })),
            (_, "/jobs") => {
                self.lists += 1;
                let others = (100..5000).map(|id| json!({ "job_id": id, "job_state": ["PENDING"] }));
                (200, json!({ "jobs": others.chain([self.job.clone()]).collect::<Vec<_>>() }))
            }
            ("GET", "/job/7") => (200, json!({ "jobs": [self.job] })),
            ("DELETE", "/job/7") => {
                self.job["job_state"] = json!(["CANCELLED"]);
                (200, json!({}))
            }
            _ => (200, json!({ "jobs": [], "nodes": [], "partitions": [] })),
        }
    }
}

async fn serve(listener: TcpListener, mock: Arc<Mutex<Mock>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.unwrap_or(0) > 0 {}
        let [method, path, ..] = head.split(' ').collect::<Vec<_>>()[..] else { continue };
        let (status, body) = mock.lock().expect("the mock").respond(method, path);
        let _ = stream.write_all(format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}").as_bytes()).await;
    }
}

#[tokio::test]
async fn jobs_are_polled_and_cancelled_by_id_and_survive_a_rejected_token() {
    let key = request(&["true"]).key;
    let job = json!({ "job_id": 7, "name": name_of(&key), "comment": "causeway:large", "job_state": ["PENDING"] });
    let shared = Arc::new(Mutex::new(Mock { job, ..Mock::default() }));
    let mock = || shared.lock().expect("the mock");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(serve(listener, Arc::clone(&shared)));
    let config = json!({ "url": url, "insecure": true, "owner": "large", "poll_ms": 100 });
    let adapter = SlurmBackend.open(config, Vec::new()).await.expect("it opens");
    eventually("it is ready", async || adapter.health().await.ready).await;

    mock().rejects_token = true;
    eventually("the health shows it", async || !adapter.health().await.ready).await;
    let unseen = adapter.status(key).await.expect_err("the job is not reported as gone");
    assert!(unseen.reason.code == ReasonCode::NotPermitted && unseen.retryable, "{unseen}");

    mock().rejects_token = false;
    mock().job["state_reason"] = json!("AssocGrpGRES");
    let why = adapter.waiting(key).await.expect("a response").expect("a reason");
    assert_eq!((why.code, why.detail.as_str()), (ReasonCode::QuotaExceeded, "Slurm: AssocGrpGRES"));
    adapter.cancel(key, 0).await.expect("cancelled");
    assert!(matches!(adapter.status(key).await.expect("a response").expect("known").state, RunState::Ended(_)));
    assert_eq!(mock().lists, 1);
}
