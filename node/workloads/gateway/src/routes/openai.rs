//! `/openai/v1`. It shares the portal's web origin, so headers pass in either direction only if they are listed here.

use super::{name_replica, read_body};
use crate::call::Call;
use crate::forward::{Outgoing, Relayed, forward};
use crate::gateway::Gateway;
use crate::keys::Key;
use crate::rejection::Rejection;
use crate::request::ModelRequest;
use crate::service::Service;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use http_body_util::BodyExt as _;
use node_api::access::{PROJECT_HEADER, Permission};
use node_api::auth::bearer;
use node_api::problem::Code;
use node_http::caller::Caller;
use node_http::state::AppState;
use serde_json::{Value, json};
use std::sync::Arc;

const ERROR_BYTES_MAX: usize = 64 << 10;
const JSON: &str = "application/json";
const EVENTS: &str = "text/event-stream";

static PASSED: [HeaderName; 2] = [HeaderName::from_static("x-request-id"), HeaderName::from_static("traceparent")];

/// Adds `/openai/v1` to the finished `api`, outside its middleware.
pub fn add_to(api: Router, state: AppState) -> Router {
    let handler = move |request: Request| async move { respond(&state, request).await.into_response() };
    api.route("/openai/{*path}", any(handler))
}

enum Client {
    Key(Arc<Key>),
    /// With the project that it names, if any.
    User(Caller, Option<String>),
}

impl Client {
    fn identify(state: &AppState, gateway: &Gateway, request: &Request) -> Result<Self, Rejection> {
        let headers = request.headers();
        let token = headers.get(header::AUTHORIZATION).and_then(|value| bearer(value.as_bytes()));
        if let Some(key) = token.and_then(|token| gateway.0.keys.find(token)) {
            return Ok(Self::Key(key));
        }
        let caller = node_http::authenticate::identify(state, request).map_err(|error| {
            let code = if error.code == Code::Unauthenticated { "invalid_api_key" } else { error.code.text() };
            let status = StatusCode::from_u16(error.code.status()).unwrap_or(StatusCode::UNAUTHORIZED);
            Rejection { retry_after_s: error.retry_after_s, ..Rejection::new(status, code, error.detail) }
        })?;
        let project = headers.get(PROJECT_HEADER).or_else(|| headers.get("openai-project"));
        let project = project.and_then(|value| value.to_str().ok()).filter(|name| !name.is_empty());
        Ok(Self::User(caller, project.map(str::to_owned)))
    }

    /// The services that it may call, each with its model.
    fn models(&self, gateway: &Gateway) -> Vec<(String, Arc<Service>)> {
        let services: Vec<Arc<Service>> = match self {
            Self::Key(key) => gateway.service(&key.service).into_iter().collect(),
            Self::User(caller, project) => {
                let mut all = gateway.services();
                all.retain(|service| project.as_ref().is_none_or(|project| *project == service.project));
                all.retain(|service| caller.may(Permission::Submit, &service.project));
                all
            }
        };
        services.into_iter().filter_map(|service| Some((service.model()?, service))).collect()
    }

    /// Finds a service by its model, or by its name if no model or several have that name.
    fn find(&self, gateway: &Gateway, name: &str) -> Result<(String, Arc<Service>), Rejection> {
        let mut found = self.models(gateway);
        found.retain(|(model, service)| model == name || service.name == name || service.id == name);
        if found.len() > 1 && found.iter().any(|(model, _)| model == name) {
            found.retain(|(model, _)| model == name);
        }
        if found.len() > 1 {
            let ids: Vec<&str> = found.iter().map(|(_, service)| service.id.as_str()).collect();
            let message = format!("several services have the model {name:?}; name one of them: {}", ids.join(", "));
            return Err(Rejection::invalid(message));
        }
        found.pop().ok_or_else(|| {
            let message = format!("the model {name:?} does not exist, or this key may not use it");
            Rejection::new(StatusCode::NOT_FOUND, "model_not_found", message)
        })
    }
}

fn model_view((model, service): (String, Arc<Service>)) -> Value {
    json!({ "id": model, "object": "model", "created": service.created_s, "owned_by": service.project })
}

async fn respond(state: &AppState, request: Request) -> Result<Response, Rejection> {
    let absent = || Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", "the gateway has not started");
    let gateway = state.extension::<Gateway>().ok_or_else(absent)?;
    let client = Client::identify(state, gateway, &request)?;
    let (is_get, is_post) = (request.method() == Method::GET, request.method() == Method::POST);
    let target = match request.uri().path() {
        "/openai/v1/chat/completions" if is_post => "/v1/chat/completions",
        "/openai/v1/completions" if is_post => "/v1/completions",
        "/openai/v1/embeddings" if is_post => "/v1/embeddings",
        "/openai/v1/models" if is_get => {
            let models: Vec<Value> = client.models(gateway).into_iter().map(model_view).collect();
            return Ok(axum::Json(json!({ "object": "list", "data": models })).into_response());
        }
        path => {
            let Some(name) = path.strip_prefix("/openai/v1/models/").filter(|_| is_get) else {
                let message = "expected GET /openai/v1/models, or POST to chat/completions, completions or embeddings";
                return Err(Rejection::new(StatusCode::NOT_FOUND, "unknown_url", message));
            };
            let name = percent_encoding::percent_decode_str(name).decode_utf8_lossy();
            return Ok(axum::Json(model_view(client.find(gateway, &name)?)).into_response());
        }
    };
    let mut headers = passed_headers(request.headers());
    headers.insert(header::HOST, HeaderValue::from_static("localhost"));
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
    let (body, _reserved) = read_body(gateway, request.into_body()).await?;
    let parsed = ModelRequest::parse(&body)?;
    let (model, service) = client.find(gateway, &parsed.model)?;
    let estimate = parsed.prompt.tokens();
    let call = match &client {
        Client::Key(key) => Call::begin(gateway, service, &key.name, Some(key), estimate)?,
        Client::User(caller, _) => Call::begin(gateway, service, &format!("user:{}", caller.user()), None, estimate)?,
    };
    let (hides_usage, body, uri) = (parsed.adds_usage(), parsed.rewrite(body, &model), Uri::from_static(target));
    let outgoing = Outgoing { method: Method::POST, uri, headers, body, prompt: parsed.prompt, is_for_model: true };
    Ok(relay(forward(call, outgoing).await?, hides_usage).await)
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

async fn relay(response: Response<Relayed>, hides_usage: bool) -> Response {
    let (head, mut body) = response.into_parts();
    let mut headers = passed_headers(&head.headers);
    name_replica(&mut headers, &body);
    let content_type = head.headers.get(header::CONTENT_TYPE);
    let is_events =
        head.status.is_success() && content_type.is_some_and(|kind| kind.as_bytes().starts_with(EVENTS.as_bytes()));
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(if is_events { EVENTS } else { JSON }));
    if !head.status.is_success() {
        headers.extend(head.headers.get(header::RETRY_AFTER).map(|wait| (header::RETRY_AFTER, wait.clone())));
        let status = if head.status.as_u16() >= 400 { head.status } else { StatusCode::BAD_GATEWAY };
        return (status, headers, error_of(head.status, body).await).into_response();
    }
    if is_events {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        // nginx would otherwise hold events back.
        headers.insert(HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no"));
    } else if let Some(length) = head.headers.get(header::CONTENT_LENGTH) {
        headers.insert(header::CONTENT_LENGTH, length.clone());
    }
    if let Some(meter) = &mut body.call.meter {
        (meter.is_events, meter.hides_usage) = (is_events, hides_usage);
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
