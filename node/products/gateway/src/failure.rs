//! Recognises a replica's failure in its response. Engines begin a stream with 200, and report a failure as an event.

use http::StatusCode;
use serde_json::Value;

/// The types and codes with which OpenAI's and Anthropic's APIs name a fault of the server.
const SERVER_ERRORS: [&str; 4] = ["server_error", "api_error", "internal_error", "InternalServerError"];

/// Whether another replica might serve a request that has got this status.
pub(crate) fn is_failure(status: StatusCode, is_model: bool) -> bool {
    match status {
        // The engine's model cannot do what is asked.
        StatusCode::NOT_IMPLEMENTED => false,
        // An engine gets no credentials of the caller, so it has refused those of the gateway.
        StatusCode::UNAUTHORIZED => is_model,
        _ => status.is_server_error(),
    }
}

/// Finds the first error among the lines of a stream.
#[derive(Default)]
pub(crate) struct StreamError {
    /// The last event's name is that of an error.
    is_announced: bool,
    pub status: Option<StatusCode>,
}

impl StreamError {
    pub fn read_line(&mut self, line: &[u8]) {
        if let Some(name) = line.strip_prefix(b"event:") {
            self.is_announced = matches!(name.trim_ascii(), b"error" | b"response.failed");
        } else if let Some(data) = line.strip_prefix(b"data:")
            && (self.is_announced || data.trim_ascii_start().starts_with(b"{\"error\""))
            && self.status.is_none()
        {
            self.status = self.status_in(&serde_json::from_slice(data).unwrap_or_default());
        }
    }

    /// An error of an unknown kind is taken for the request's fault.
    fn status_in(&self, event: &Value) -> Option<StatusCode> {
        let nested = [&event["error"], &event["response"]["error"]].into_iter().find(|error| !error.is_null());
        let error = nested.or(self.is_announced.then_some(event))?;

        if let Some(code @ 400..600) = error["code"].as_u64() {
            return StatusCode::from_u16(code as u16).ok();
        }

        let is_named = |name: &str| error["type"] == name || error["code"] == name;
        if is_named("overloaded_error") {
            Some(StatusCode::SERVICE_UNAVAILABLE)
        } else if SERVER_ERRORS.into_iter().any(is_named) {
            Some(StatusCode::INTERNAL_SERVER_ERROR)
        } else {
            Some(StatusCode::BAD_REQUEST)
        }
    }
}

/// The status of a response, or that of an error among the `first` bytes of its stream.
pub(crate) fn status_of(status: StatusCode, first: &[u8]) -> StatusCode {
    let is_stream = first.starts_with(b"data:") || first.starts_with(b"event:");
    if !status.is_success() || !is_stream {
        return status;
    }

    let mut error = StreamError::default();
    for line in first.split(|byte| *byte == b'\n') {
        error.read_line(line);
    }
    error.status.unwrap_or(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_events_of_every_api_have_a_status() {
        for (name, data, expected) in [
            ("", r#"{"error":{"code":500}}"#, 500),
            ("", r#"{"error":{"type":"server_error","code":null}}"#, 500),
            ("", r#"{"error":"too long"}"#, 400),
            ("", r#"{"error":null,"choices":[]}"#, 200),
            ("", r#"{"choices":[{"text":"\nevent: error"}]}"#, 200),
            ("event: error\n", r#"{"type":"error","error":{"type":"api_error"}}"#, 500),
            ("event: error\r\n", r#"{"type":"error","error":{"type":"overloaded_error"}}"#, 503),
            ("event: error\n", r#"{"type":"error","error":{"type":"invalid_request_error"}}"#, 400),
            ("event: error\n", r#"{"type":"error","code":"server_error"}"#, 500),
            ("event: response.failed\n", r#"{"response":{"error":{"code":"server_error"}}}"#, 500),
            ("event: response.created\n", r#"{"response":{"error":null}}"#, 200),
        ] {
            let stream = format!("{name}data: {data}\n\n");
            assert_eq!(status_of(StatusCode::OK, stream.as_bytes()).as_u16(), expected, "{stream}");
        }
    }

    #[test]
    fn only_a_model_fails_by_refusing_credentials() {
        assert!(is_failure(StatusCode::UNAUTHORIZED, true));
        assert!(!is_failure(StatusCode::UNAUTHORIZED, false));
    }
}
