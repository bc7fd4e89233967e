//! The gateway's routes. Those that carry requests to replicas are outside the API's middleware and its limits.

mod client;
mod cors;
mod keys;
mod listener;
mod openai;

pub use keys::router;
pub use listener::listener;

use crate::gateway::Gateway;
use crate::rejection::Rejection;
use crate::relay::Relayed;
use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use node_http::state::AppState;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The most memory for the bodies of all requests, which are kept for a retry until their first byte.
const BUFFERED_BYTES_MAX: usize = 1 << 30;
/// The longest pause within a request's body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

static REPLICA: HeaderName = HeaderName::from_static("x-causeway-replica");

/// Adds `/openai/v1` and `/gateway` to the finished `api`, outside its middleware.
pub fn add_to(api: Router, state: AppState) -> Router {
    let handler = move |request: Request| async move {
        let Some(gateway) = state.extension::<Gateway>() else {
            let message = "the gateway has not started";
            return Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message).into_response();
        };

        if request.uri().path().starts_with(listener::API_PREFIX) {
            listener::serve(gateway, listener::Place::Api, request).await
        } else {
            openai::serve(&state, gateway, request).await
        }
    };
    api.route("/openai/{*path}", any(handler.clone())).route("/gateway/{*path}", any(handler))
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        let mut response = (self.status, [(header::CONTENT_TYPE, "application/json")], self.json()).into_response();
        if let Some(seconds) = self.retry_after_s {
            response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
        }
        response
    }
}

/// A share of [`BUFFERED_BYTES_MAX`].
struct Reservation<'a> {
    total: &'a AtomicUsize,
    bytes: usize,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

async fn read_body(gateway: &Gateway, mut body: Body) -> Result<(Bytes, Reservation<'_>), Rejection> {
    let limit = gateway.0.config.body_bytes_max;
    let mut reserved = Reservation { total: &gateway.0.buffered, bytes: 0 };
    let mut whole = Vec::new();
    loop {
        if (whole.len() as u64).saturating_add(body.size_hint().lower()) > limit as u64 {
            let message = format!("the body is longer than {limit} bytes (`gateway.body_bytes_max`)");
            return Err(Rejection::new(StatusCode::PAYLOAD_TOO_LARGE, "request_too_large", message));
        }
        let piece = match tokio::time::timeout(BODY_TIMEOUT, body.frame()).await {
            Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
            Ok(None) => return Ok((whole.into(), reserved)),
            Ok(Some(Err(_))) | Err(_) => return Err(Rejection::invalid("the body did not arrive completely")),
        };
        reserved.bytes += piece.len();
        if reserved.total.fetch_add(piece.len(), Ordering::Relaxed) > BUFFERED_BYTES_MAX {
            return Err(Rejection::too_many("overloaded", "the node holds too many large requests", 2));
        }
        if whole.is_empty() && body.is_end_stream() && piece.len() <= limit {
            return Ok((piece, reserved));
        }
        whole.extend_from_slice(&piece);
    }
}

/// Removes the headers that describe one connection.
fn remove_hop_headers(headers: &mut HeaderMap) {
    for name in [header::CONNECTION, header::TE, header::TRAILER, header::TRANSFER_ENCODING, header::UPGRADE] {
        headers.remove(name);
    }
    headers.remove("keep-alive");
}

fn name_replica(headers: &mut HeaderMap, body: &Relayed) {
    if let Some(task) = body.link().and_then(|link| link.name.clone()) {
        headers.insert(&REPLICA, task);
    }
}
