//! `/openai/v1`. It shares the portal's web origin, so headers pass in either direction only if they are listed here.

use super::client::Client;
use super::cors::{self, Origin};
use super::{name_replica, read_body};
use crate::engine_api::{EngineRoute, Kind};
use crate::forward::{Outgoing, forward};
use crate::gateway::Gateway;
use crate::rejection::Rejection;
use crate::relay::Relayed;
use crate::request::ModelRequest;
use crate::service::Service;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use node_http::state::AppState;
use serde_json::{Value, json};
use std::sync::Arc;

const ERROR_BYTES_MAX: usize = 64 << 10;
const JSON: &str = "application/json";
const EVENTS: &str = "text/event-stream";
const FORM: &str = "multipart/form-data";
/// The beginnings of the other content types that are passed on. No browser runs scripts in them.
const INERT_TYPES: [&str; 9] = [
    "audio/",
    "image/png",
    "image/jpeg",
    "image/webp",
    "text/plain",
    "text/vtt",
    "application/x-subrip",
    "application/x-ndjson",
    "application/octet-stream",
];

static PASSED: [HeaderName; 6] = [
    HeaderName::from_static("x-request-id"),
    HeaderName::from_static("request-id"),
    HeaderName::from_static("traceparent"),
    HeaderName::from_static("anthropic-version"),
    HeaderName::from_static("anthropic-beta"),
    HeaderName::from_static("openai-beta"),
];

pub(super) async fn serve(state: &AppState, gateway: &Gateway, request: Request) -> Response {
    let origin = Origin::of(&request);
    let mut called = None;
    let mut response = match cors::preflight(&request) {
        Some(response) => response,
        None => respond(state, gateway, request, &mut called).await.into_response(),
    };

    // A preflight names no service, and neither does a wrong key, whose error the page should see.
    let Some(origin) = origin else { return response };
    let services = called.map_or_else(|| gateway.services(), |service| vec![service]);
    if services.iter().any(|service| service.allows_origin(origin.name())) {
        origin.allow(response.headers_mut());
    }
    response
}

fn model_view(service: &Service, model: &str) -> Value {
    json!({ "id": model, "object": "model", "created": service.created_s, "owned_by": service.project })
}

/// Serves `/v1/models`. `rest` is what follows that in the path.
async fn models(gateway: &Gateway, client: &Client, rest: &str) -> Result<Value, Rejection> {
    if let Some(name) = rest.strip_prefix('/') {
        let found = client.find(gateway, &percent_encoding::percent_decode_str(name).decode_utf8_lossy()).await?;
        return Ok(model_view(&found.service, &found.model));
    }

    client.list_models(gateway).await;
    let mut models = Vec::new();
    for service in client.services(gateway) {
        models.extend(service.models().iter().map(|model| model_view(&service, model)));
    }
    Ok(json!({ "object": "list", "data": models }))
}

fn unknown_url() -> Rejection {
    let message = "only an engine's inference routes are served here, such as POST /openai/v1/chat/completions, \
        responses, messages, embeddings and rerank, and GET /openai/v1/models";
    Rejection::new(StatusCode::NOT_FOUND, "unknown_url", message)
}

/// The target at the replica. Only a kept response has parameters in its query.
fn target_of(route: &EngineRoute<'_>, query: Option<&str>) -> Result<Uri, Rejection> {
    let query = query.filter(|_| route.kind == Kind::Kept);
    let target = query.map_or_else(|| route.path.to_owned(), |query| format!("{}?{query}", route.path));
    target.parse().map_err(|_| unknown_url())
}

/// Reads a request's body. Also returns the content type with which it is passed on.
fn parse(route: &EngineRoute<'_>, headers: &HeaderMap, body: &[u8]) -> Result<(ModelRequest, HeaderValue), Rejection> {
    let json = HeaderValue::from_static(JSON);
    if let Some(response) = route.response {
        let mut request = ModelRequest::default();
        request.follows = Some(response.to_owned());
        return Ok((request, json));
    }

    if let Some(content_type) = headers.get(header::CONTENT_TYPE).filter(|_| route.kind == Kind::Other)
        && let Ok(text) = content_type.to_str()
        && text.starts_with(FORM)
    {
        return Ok((ModelRequest::parse_form(text, body)?, content_type.clone()));
    }
    Ok((ModelRequest::parse(route.kind, body)?, json))
}

/// Sets `called` to the request's service, as soon as that is known.
async fn respond(
    state: &AppState,
    gateway: &Gateway,
    mut request: Request,
    called: &mut Option<Arc<Service>>,
) -> Result<Response, Rejection> {
    let client = Client::identify(state, gateway, &mut request)?;
    if let Client::Key(key) = &client {
        *called = gateway.service(&key.service);
    }

    let (head, body) = request.into_parts();
    let path = head.uri.path().strip_prefix("/openai").unwrap_or_default();
    let below_models = path.strip_prefix("/v1/models").filter(|rest| rest.is_empty() || rest.starts_with('/'));
    if let Some(rest) = below_models.filter(|_| head.method == Method::GET) {
        return Ok(axum::Json(Box::pin(models(gateway, &client, rest)).await?).into_response());
    }

    let route = EngineRoute::find(&head.method, path).ok_or_else(unknown_url)?;
    let uri = target_of(&route, head.uri.query())?;
    let (body, _reserved) = read_body(gateway, body).await?;
    let (parsed, content_type) = parse(&route, &head.headers, &body)?;

    let (service, model) = match &parsed.model {
        Some(name) => client.find(gateway, name).await.map(|found| (found.service, Some(found.model)))?,
        None => (client.find_unnamed(gateway, parsed.follows.as_deref())?, None),
    };
    *called = Some(Arc::clone(&service));

    let is_unmetered = route.response.and_then(|id| service.home_of(id)).is_some_and(|home| home.is_unmetered);
    let reading = Reading {
        hides_usage: parsed.adds_usage(),
        finds_id: matches!(route.kind, Kind::Responses | Kind::Kept),
        is_background: parsed.is_background || is_unmetered,
    };
    let estimate = if route.kind.is_inference() { parsed.prompt.tokens() } else { 0 };
    let call = client.begin_call(gateway, service, estimate)?;

    let mut headers = passed_headers(&head.headers);
    headers.insert(header::HOST, HeaderValue::from_static("localhost"));
    headers.insert(header::CONTENT_TYPE, content_type);
    let body = if route.kind == Kind::Kept {
        Bytes::new()
    } else {
        parsed.rewrite(body, model.as_deref().unwrap_or_default())
    };

    let outgoing = Outgoing {
        method: head.method.clone(),
        uri,
        headers,
        body,
        prompt: parsed.prompt,
        kind: Some(route.kind),
        model,
        is_streamed: parsed.is_streamed,
        is_metered: route.kind.is_inference() || is_unmetered,
        follows: parsed.follows,
    };
    Ok(relay(forward(call, outgoing).await?, reading).await)
}

/// How a response is read as it passes.
struct Reading {
    hides_usage: bool,
    finds_id: bool,
    is_background: bool,
}

fn passed_type(content_type: Option<&HeaderValue>) -> HeaderValue {
    let is_inert = |value: &&HeaderValue| {
        let text = value.to_str().unwrap_or_default();
        INERT_TYPES.iter().any(|inert| text.starts_with(inert)) && !text.contains([',', '+'])
    };
    content_type.filter(is_inert).cloned().unwrap_or(HeaderValue::from_static(JSON))
}

fn passed_headers(from: &HeaderMap) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(6);
    for name in &PASSED {
        if let Some(value) = from.get(name) {
            headers.insert(name, value.clone());
        }
    }
    headers
}

async fn relay(response: Response<Relayed>, reading: Reading) -> Response {
    let (head, mut body) = response.into_parts();
    let mut headers = passed_headers(&head.headers);
    name_replica(&mut headers, &body);
    let content_type = head.headers.get(header::CONTENT_TYPE);
    let is_events =
        head.status.is_success() && content_type.is_some_and(|kind| kind.as_bytes().starts_with(EVENTS.as_bytes()));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if !head.status.is_success() {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
        headers.extend(head.headers.get(header::RETRY_AFTER).map(|wait| (header::RETRY_AFTER, wait.clone())));
        let status = if head.status.as_u16() >= 400 { head.status } else { StatusCode::BAD_GATEWAY };
        return (status, headers, error_of(head.status, body).await).into_response();
    }

    let content_type = if is_events { HeaderValue::from_static(EVENTS) } else { passed_type(content_type) };
    headers.insert(header::CONTENT_TYPE, content_type);
    if is_events {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        // nginx would otherwise hold events back.
        headers.insert(HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no"));
    } else if let Some(length) = head.headers.get(header::CONTENT_LENGTH) {
        headers.insert(header::CONTENT_LENGTH, length.clone());
    }

    body.is_background = reading.is_background;
    if let Some(meter) = &mut body.call.meter {
        meter.is_events = is_events;
        meter.hides_usage = reading.hides_usage;
        meter.finds_id = reading.finds_id;
    }
    body.finish_if_empty();
    let mut response = Response::new(Body::new(body));
    (*response.status_mut(), *response.headers_mut()) = (head.status, headers);
    response
}

/// A replica's error, in OpenAI's shape. It counts no tokens.
async fn error_of(status: StatusCode, mut body: Relayed) -> String {
    body.call.meter = None;
    let mut bytes = Vec::new();
    while bytes.len() < ERROR_BYTES_MAX
        && let Some(Ok(frame)) = body.frame().await
    {
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    let (text, parsed) = (String::from_utf8_lossy(&bytes), serde_json::from_slice::<Value>(&bytes).unwrap_or_default());
    if parsed["error"]["message"].is_string() {
        return text.into_owned();
    }
    let message = ["message", "error", "detail"].into_iter().find_map(|field| parsed[field].as_str());
    let message = match message.unwrap_or(text.trim()) {
        "" => format!("the replica returned {status}"),
        message => message.to_owned(),
    };
    Rejection::new(status, "replica_error", message).json()
}
