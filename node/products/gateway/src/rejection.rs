//! The gateway's own errors, in a shape that the clients of OpenAI and Anthropic both read.

use http::StatusCode;
use serde_json::json;

/// Why a request got no response from a replica.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub status: StatusCode,
    pub code: &'static str,
    pub message: String,
    pub retry_after_s: Option<u64>,
}

impl Rejection {
    pub fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into(), retry_after_s: None }
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid_request", message)
    }

    pub fn too_many(code: &'static str, message: impl Into<String>, retry_after_s: u64) -> Self {
        Self { retry_after_s: Some(retry_after_s.max(1)), ..Self::new(StatusCode::TOO_MANY_REQUESTS, code, message) }
    }

    pub fn replica_failed(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, "replica_failed", message)
    }

    pub fn kills_replicas() -> Self {
        let message = "two replicas died while they had this request, so it is refused for ten minutes";
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "request_kills_replicas", message)
    }

    pub fn json(&self) -> String {
        let kind = match self.status.as_u16() {
            401 => "authentication_error",
            403 => "permission_error",
            429 => "rate_limit_error",
            500.. => "server_error",
            _ => "invalid_request_error",
        };
        let error = json!({ "message": self.message, "type": kind, "param": null, "code": self.code });
        json!({ "type": "error", "error": error }).to_string()
    }
}
