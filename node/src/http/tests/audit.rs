//! Tests of which calls the audit log records.

use super::*;
use node_http::audit::AuditLog;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

#[tokio::test]
async fn changes_and_denials_are_recorded_with_the_reason_given() {
    let folder = tempfile::tempdir().expect("a folder");
    let metrics = Arc::new(Metrics::new());
    let (log, writer) = AuditLog::open(folder.path(), &metrics).expect("opens");
    let mut extensions = Extensions::new();
    extensions.insert(log);
    let state = state_of(HttpConfig::default(), extensions);

    let mut expel = request("POST", "/v1/members/dalian/expel", "{\"reason\": \"sold its machines\"}");
    let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    expel.headers_mut().insert("traceparent", trace.parse().expect("a header"));
    let refused = call(&state, expel).await.status();
    call(&state, request("DELETE", "/v1/adapters/old", "")).await;
    for (method, path) in [("GET", "/v1/members"), ("POST", "/v1/tasks"), ("POST", "/v1/identifiers:resolve")] {
        call(&state, request(method, path, "{}")).await;
    }
    let mut unauthenticated = request("POST", "/v1/region/drain", "{}");
    unauthenticated.headers_mut().remove("authorization");
    assert_eq!(call(&state, unauthenticated).await.status(), StatusCode::UNAUTHORIZED);

    let stop = CancellationToken::new();
    stop.cancel();
    writer.run(stop).await;
    let text = std::fs::read_to_string(folder.path().join("audit.log")).expect("a file");
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!(lines.len(), 4, "{text}");
    assert_eq!(lines[0]["trace_id"], "4bf92f3577b34da6a3ce929d0e0e4736");
    assert_eq!((&lines[0]["principal"], &lines[0]["method"]), (&"operator".into(), &"POST".into()));
    assert_eq!(lines[0]["route"], "/v1/members/{member}/expel");
    assert_eq!(lines[0]["path"], "/v1/members/dalian/expel");
    assert_eq!((&lines[0]["status"], &lines[0]["reason"]), (&refused.as_u16().into(), &"sold its machines".into()));
    assert_eq!((&lines[1]["path"], &lines[1]["reason"]), (&"/v1/adapters/old".into(), &Value::Null));
    assert_eq!((&lines[2]["path"], &lines[2]["outcome"]), (&"/v1/tasks".into(), &"failed".into()));
    assert_eq!((&lines[3]["principal"], &lines[3]["outcome"]), (&"".into(), &"denied".into()));
}
