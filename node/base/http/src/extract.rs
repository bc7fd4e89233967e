//! Extractors for JSON bodies, query strings and path parameters that reject with problem details.

use crate::json_limits;
use crate::state::AppState;
use crate::task_names::NamedTask;
use axum::body::{Body, Bytes};
use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use node_api::error::body_shape_error;
use node_api::problem::{ApiError, Code};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A JSON request or response body.
#[derive(Debug, Clone, Copy, Default)]
pub struct Json<T>(pub T);

/// Initial capacity of a response body. Most responses fit without reallocation.
const RESPONSE_BYTES: usize = 4 << 10;
/// Capacity for response headers, including the freshness and middleware headers.
const RESPONSE_HEADERS: usize = 12;

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for Json<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        if !request.headers().get(header::CONTENT_TYPE).is_some_and(is_json) {
            return Err(ApiError::new(Code::UnsupportedMediaType, "expected `Content-Type: application/json`"));
        }
        let body = Bytes::from_request(request, state).await.map_err(|rejection| json_error(rejection.into()))?;
        json_limits::check(&body)?;
        match serde_json::from_slice(&body) {
            Ok(value) => {
                crate::audited::note_body(&body, true);
                Ok(Self(value))
            }
            // Parse again with axum's slower parser, which reports the path of the error.
            Err(_) => axum::Json::<T>::from_bytes(&body).map(|axum::Json(value)| Self(value)).map_err(json_error),
        }
    }
}

impl<T: DeserializeOwned> Json<T> {
    /// Decodes a body that the handler has rewritten, with the same errors as the extractor.
    pub fn from_value(body: &serde_json::Value) -> Result<Self, ApiError> {
        let decoded = axum::Json::<T>::from_bytes(body.to_string().as_bytes());
        decoded.map(|axum::Json(value)| Self(value)).map_err(json_error)
    }
}

/// Whether a content type is `application/json` or `application/*+json`, with any parameters.
fn is_json(content_type: &HeaderValue) -> bool {
    content_type == "application/json"
        || content_type.to_str().is_ok_and(|text| {
            let essence = text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
            essence.strip_prefix("application/").is_some_and(|subtype| subtype == "json" || subtype.ends_with("+json"))
        })
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        // The encoder makes hundreds of small writes, which are faster on a `Vec` than on axum's buffer.
        let mut body: Vec<u8> = Vec::with_capacity(RESPONSE_BYTES);
        if let Err(error) = serde_json::to_writer(&mut body, &self.0) {
            return ApiError::new(Code::Internal, format!("failed to encode the response: {error}")).into_response();
        }
        crate::audited::note_body(&body, false);
        json_response(body)
    }
}

/// A response whose body is already encoded as JSON. Nothing of it is copied to the audit log.
pub fn json_response(body: Vec<u8>) -> Response {
    let mut response = Response::new(Body::from(body));
    let headers = response.headers_mut();
    headers.reserve(RESPONSE_HEADERS);
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn json_error(rejection: JsonRejection) -> ApiError {
    use std::error::Error as _;
    let cause = rejection.source().map_or_else(|| rejection.body_text(), root_cause);
    match rejection {
        JsonRejection::JsonSyntaxError(_) => ApiError::new(Code::MalformedBody, format!("not JSON: {cause}")),
        JsonRejection::JsonDataError(_) => body_shape_error(&cause),
        JsonRejection::BytesRejection(rejection) if rejection.status() == 413 => {
            ApiError::new(Code::TooLarge, "the body is longer than `http.body_bytes_max`")
        }
        _ => ApiError::new(Code::MalformedBody, cause),
    }
}

fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut at = error;
    while let Some(below) = at.source() {
        at = below;
    }
    at.to_string()
}

/// A query string.
#[derive(Debug, Clone, Copy, Default)]
pub struct Query<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        match axum::extract::Query::<T>::from_request_parts(parts, state).await {
            Ok(axum::extract::Query(value)) => Ok(Self(value)),
            Err(rejection) => Err(parameter_error(&query_cause(&rejection))),
        }
    }
}

fn query_cause(rejection: &QueryRejection) -> String {
    use std::error::Error as _;
    rejection.source().map_or_else(|| rejection.body_text(), root_cause)
}

fn parameter_error(cause: &str) -> ApiError {
    let mut error = body_shape_error(cause);
    error.code = Code::InvalidParameter;
    error
}

/// Parameters parsed from the request path.
#[derive(Debug, Clone, Copy, Default)]
pub struct Path<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        if let Some(NamedTask(id)) = parts.extensions.get() {
            let value = T::deserialize(serde_json::Value::String(id.to_string()));
            return value.map(Self).map_err(|error| ApiError::parameter("id", error.to_string()));
        }
        match axum::extract::Path::<T>::from_request_parts(parts, state).await {
            Ok(axum::extract::Path(value)) => Ok(Self(value)),
            Err(PathRejection::FailedToDeserializePathParams(cause)) => {
                Err(ApiError::parameter("path", cause.body_text()))
            }
            Err(other) => Err(ApiError::parameter("path", other.body_text())),
        }
    }
}

/// A feature's service, as installed by [`AppState::set_extensions`]. Responds with 503 if it is not running.
#[derive(Debug, Clone)]
pub struct Service<T>(pub T);

impl<T: Clone + Send + Sync + 'static> FromRequestParts<AppState> for Service<T> {
    type Rejection = ApiError;

    async fn from_request_parts(_: &mut Parts, state: &AppState) -> Result<Self, ApiError> {
        state.service::<T>().cloned().map(Self)
    }
}
