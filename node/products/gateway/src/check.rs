//! The gateway's own requests to a replica: probes, checks and the list of its models.
//!
//! A check is the smallest request of a kind that the service has served. It tells a broken replica from a bad request,
//! and a stalled replica from one that works on long requests.

use crate::health::Checked;
use crate::link::Link;
use crate::table::ProbeError;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use node_api::services::ServiceProbe;
use serde_json::{Value, json};
use std::future::poll_fn;
use std::time::Duration;
use tokio::time::timeout;

/// A replica that accepts no connection within this time cannot be reached, however long its probe may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);
const BODY_BYTES_MAX: usize = 1 << 20;
const MODELS_MAX: usize = 1000;
const MODEL_BYTES_MAX: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    Chat,
    Completion,
    Embedding,
    Rerank,
}

impl Check {
    fn request(self, model: &str) -> (&'static str, Value) {
        match self {
            Self::Chat => {
                let messages = json!([{ "role": "user", "content": "hi" }]);
                ("/v1/chat/completions", json!({ "model": model, "messages": messages, "max_tokens": 1 }))
            }
            Self::Completion => ("/v1/completions", json!({ "model": model, "prompt": "hi", "max_tokens": 1 })),
            Self::Embedding => ("/v1/embeddings", json!({ "model": model, "input": "hi" })),
            Self::Rerank => ("/v1/rerank", json!({ "model": model, "query": "hi", "documents": ["hi"] })),
        }
    }

    /// It waits for as long as `limit`, so that a server with one thread never has a backlog of checks.
    pub async fn run(self, link: &Link, model: &str, limit: Duration) -> Checked {
        let (path, body) = self.request(model);
        let Ok(Ok((status, _))) = timeout(limit, fetch(link, Method::POST, path, body.to_string().into())).await else {
            return Checked::Unclear;
        };

        let cause = format!("POST {path} returned {}", status.as_u16());
        match status.as_u16() {
            200..300 => Checked::Passed,
            401 | 403 | 404 => Checked::Refused(cause),
            500 | 502.. => Checked::Failed(cause),
            _ => Checked::Unclear,
        }
    }
}

fn own_headers(link: &Link, has_body: bool) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.extend(HeaderValue::try_from(format!("localhost:{}", link.port)).ok().map(|host| (header::HOST, host)));
    headers.extend(link.authorization.clone().map(|key| (header::AUTHORIZATION, key)));
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    if has_body {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    headers
}

async fn fetch(link: &Link, method: Method, path: &'static str, body: Bytes) -> Result<(StatusCode, Vec<u8>), String> {
    let mut connection = link.accepted_connection().await?;
    connection.send(&method, &Uri::from_static(path), &own_headers(link, !body.is_empty()), &body);
    let status = connection.response(&method).await?.status();

    let mut received = Vec::new();
    while !connection.is_ended() && received.len() < BODY_BYTES_MAX {
        received.extend_from_slice(&poll_fn(|context| connection.poll_data(context)).await?);
    }
    Ok((status, received))
}

/// The names in the replica's `/v1/models`, if it has such a list.
pub(crate) async fn listed_models(link: &Link) -> Option<Vec<String>> {
    let listing = fetch(link, Method::GET, "/v1/models", Bytes::new());
    let (_, body) = timeout(LISTING_TIMEOUT, listing).await.ok()?.ok()?;
    let list: Value = serde_json::from_slice(&body).ok()?;

    let names = list["data"].as_array()?.iter().filter_map(|model| model["id"].as_str());
    let names = names.filter(|name| (1..=MODEL_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control));
    Some(names.take(MODELS_MAX).map(str::to_owned).collect())
}

/// Succeeds on a status of 200 to 399, or to 499 if the probe allows it. `limit` replaces the probe's own timeout.
pub(crate) async fn probe(link: &Link, path: &str, probe: &ServiceProbe, limit: Duration) -> Result<(), ProbeError> {
    let failed = |cause: String| ProbeError { cause, is_late: false };
    let uri = path.parse::<Uri>().map_err(|error| failed(format!("{path:?} is not a path: {error}")))?;
    let method = probe.method.parse::<Method>().map_err(|error| failed(error.to_string()))?;
    let body = Bytes::from(probe.body.clone().unwrap_or_default());

    let mut headers = own_headers(link, !body.is_empty());
    for (name, value) in &probe.headers {
        headers.extend(name.parse::<HeaderName>().ok().zip(HeaderValue::from_str(value).ok()));
    }

    let accepted = timeout(limit.min(CONNECT_TIMEOUT), link.accepted_connection()).await;
    let mut connection = accepted.unwrap_or_else(|_| Err("it cannot be reached".to_owned())).map_err(failed)?;
    connection.send(&method, &uri, &headers, &body);

    let Ok(response) = timeout(limit, connection.response(&method)).await else {
        let cause = format!("{method} {path} got no response within {} ms", limit.as_millis());
        return Err(ProbeError { cause, is_late: true });
    };
    let response = response.map_err(|cause| failed(format!("{method} {path} failed: {cause}")))?;
    match response.status().as_u16() {
        200..400 => Ok(()),
        400..500 if probe.allow_client_errors => Ok(()),
        status => Err(failed(format!("{method} {path} returned {status}"))),
    }
}
