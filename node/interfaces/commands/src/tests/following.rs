//! Following a task over connections that end too early.

use super::{output, reply};
use crate::output::Format;
use crate::task::failover::TaskClient;
use crate::task::follow::wait_for_end;
use crate::{Client, Target};
use axum::Json;
use axum::extract::State;
use axum::response::sse::{Event, Sse};
use axum::routing::get;
use futures::stream;
use node_api::tasks::{EventView, TaskView};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

type Streams = Arc<AtomicUsize>;
type Events = Sse<stream::Iter<std::vec::IntoIter<Result<Event, Infallible>>>>;

/// The first streams close cleanly before the task ends, as they would behind a proxy that closes idle connections.
async fn events(State(streams): State<Streams>) -> Events {
    let state = match streams.fetch_add(1, Ordering::SeqCst) {
        1 => Some("running"),
        3.. => Some("succeeded"),
        _ => None,
    };
    let event = state.map(|state| {
        Ok(Event::default().data(reply::<EventView>(json!({ "seq": 1, "state": state })).json.to_string()))
    });
    Sse::new(stream::iter(event.into_iter().collect::<Vec<_>>()))
}

/// Right after the task's end, the node behind the proxy is down for one request.
async fn task(State(streams): State<Streams>) -> Result<Json<Value>, axum::http::StatusCode> {
    if streams.compare_exchange(4, 5, Ordering::SeqCst, Ordering::SeqCst).is_ok() {
        return Err(axum::http::StatusCode::BAD_GATEWAY);
    }
    let state = if streams.load(Ordering::SeqCst) > 3 { "succeeded" } else { "running" };
    Ok(Json(reply::<TaskView>(json!({ "id": "t", "state": state })).json))
}

#[tokio::test]
async fn a_stream_that_ends_is_not_the_end_of_the_task() {
    adapter_dial::tls::install_provider();
    let streams = Streams::default();
    let router = axum::Router::new()
        .route("/v1/tasks/{id}", get(task))
        .route("/v1/tasks/{id}/events", get(events))
        .with_state(streams.clone());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let server = tokio::spawn(async move { axum::serve(listener, router).await });
    let client = Client::new(Target { url, key: None, ca_file: None, node: None }, Duration::from_secs(5));
    let client = client.expect("a client");
    let output = output(Format::Table);
    let ended = wait_for_end(&TaskClient::new(client, &output, "t"), None, false).await.expect("followed to the end");
    assert_eq!((ended.state.as_str(), streams.load(Ordering::SeqCst)), ("succeeded", 5));
    server.abort();
}
