//! `GET /v1/tasks/{id}/stream`: a stream into a run, as a WebSocket.

use super::enter;
use crate::Streams;
use adapter_contract::attach::{RunStream, Target};
use axum::extract::State;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::http::HeaderMap;
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt as _, StreamExt as _};
use node_api::problem::ApiError;
use node_http::authenticate::require_csrf_token;
use node_http::caller::Caller;
use node_http::extract::{Path, Query, Service};
use node_http::state::AppState;
use serde::Deserialize;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use utoipa::IntoParams;

const MESSAGE_BYTES_MAX: usize = 2 << 20;
const READ_BYTES: usize = 64 << 10;
/// Keeps proxies from closing an idle stream, and detects a client that has vanished.
const PING_EVERY: Duration = Duration::from_secs(20);
/// How long a client may take to acknowledge the end.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);

/// What a stream connects to.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct StreamQuery {
    /// `exec` (the default), `ssh`, or the number of a TCP port on which the run listens.
    target: Option<String>,
    /// The rank of a task on several servers. Default 0.
    rank: Option<u32>,
    /// With a session cookie: the session's CSRF token, since a browser cannot add a header to a WebSocket.
    csrf_token: Option<String>,
}

/// Opens a WebSocket into a running task. Needs the right to enter runs.
///
/// Binary messages carry the bytes of the stream, and an empty one ends its direction.
#[utoipa::path(get, path = "/v1/tasks/{id}/stream", tag = "tasks",
    params(("id" = String, Path, description = "The task's id, short id or name"), StreamQuery),
    responses((status = 101, description = "The stream is open")))]
pub(super) async fn stream(
    State(state): State<AppState>,
    Service(streams): Service<Streams>,
    caller: Caller,
    Path(id): Path<String>,
    Query(query): Query<StreamQuery>,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, ApiError> {
    let target = match query.target.as_deref().unwrap_or("exec") {
        "exec" => Target::Exec,
        "ssh" => Target::Ssh,
        text => match text.parse::<u16>() {
            Ok(port @ 1..) => Target::Port { port },
            _ => return Err(ApiError::parameter("target", "expected exec, ssh, or a port from 1 to 65535")),
        },
    };
    require_csrf_token(&state, &headers, query.csrf_token.as_deref())?;
    let permit = node_http::stream::permit(&state)?;
    let (run, revoked) = enter(&state, &streams, &caller, &id, query.rank, target).await?;
    upgrade_to_stream(upgrade, run, revoked, Box::new(permit))
}

/// Relays a client's WebSocket to `run` until either ends or `revoked` completes, and then drops `permit`.
pub fn upgrade_to_stream(
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
    run: RunStream,
    revoked: BoxFuture<'static, ()>,
    permit: Box<dyn Send>,
) -> Result<Response, ApiError> {
    let upgrade = upgrade.map_err(|why| ApiError::parameter("Upgrade", format!("expected a WebSocket: {why}")))?;
    let upgrade =
        upgrade.read_buffer_size(READ_BYTES).max_message_size(MESSAGE_BYTES_MAX).max_frame_size(MESSAGE_BYTES_MAX);
    Ok(upgrade.on_upgrade(move |socket| async move {
        relay(socket, run, revoked).await;
        drop(permit);
    }))
}

/// Why a stream ends early: a WebSocket close code, and a reason of at most 123 bytes.
type Abort = (u16, &'static str);

const CLIENT_GONE: Abort = (close_code::NORMAL, "");

async fn relay(socket: WebSocket, run: RunStream, revoked: BoxFuture<'static, ()>) {
    let ((mut to_client, mut from_client), (from_run, to_run)) = (socket.split(), tokio::io::split(run));
    let (code, reason) = tokio::select! {
        abort = receive(&mut from_client, to_run) => abort,
        abort = send(from_run, &mut to_client) => abort,
        () = revoked => (close_code::POLICY, "the token has expired, was revoked or has lost a permission"),
    };
    let close = async {
        let _ = to_client.send(Message::Close(Some(CloseFrame { code, reason: reason.into() }))).await;
        // Closing a socket with unread input would reset it, and the client would lose the reason.
        while let Some(Ok(_)) = from_client.next().await {}
    };
    let _ = tokio::time::timeout(CLOSE_WITHIN, close).await;
}

/// Passes the client's bytes to the run until the client closes. If the run reads no more, they are discarded.
async fn receive(from_client: &mut SplitStream<WebSocket>, mut to_run: WriteHalf<RunStream>) -> Abort {
    while let Some(Ok(message)) = from_client.next().await {
        let _ = match message {
            Message::Binary(bytes) if bytes.is_empty() => to_run.shutdown().await,
            Message::Binary(bytes) => to_run.write_all(&bytes).await,
            Message::Text(_) => return (close_code::UNSUPPORTED, "expected binary messages"),
            Message::Close(_) => break,
            Message::Ping(_) | Message::Pong(_) => Ok(()),
        };
    }
    CLIENT_GONE
}

/// Passes the run's bytes to the client, and then only pings.
async fn send(mut from_run: ReadHalf<RunStream>, to_client: &mut SplitSink<WebSocket, Message>) -> Abort {
    let mut has_ended = false;
    loop {
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        let read = tokio::select! {
            read = from_run.read_buf(&mut buffer), if !has_ended => Some(read),
            () = tokio::time::sleep(PING_EVERY) => None,
        };
        let message = match read {
            Some(Ok(count)) => {
                has_ended = count == 0;
                Message::Binary(buffer.freeze())
            }
            Some(Err(_)) => {
                return (
                    close_code::ERROR,
                    "the run has ended, a node has stopped, the link was lost, or the provider has closed it; connect again to see which",
                );
            }
            None => Message::Ping(Bytes::new()),
        };
        if to_client.send(message).await.is_err() {
            return CLIENT_GONE;
        }
    }
}
