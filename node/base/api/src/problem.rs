//! The format of every API error: RFC 9457 problem details with a stable code, a hint and a trace id.
//!
//! The codes here belong to the HTTP API. If a `cpi::reason` code also applies, it is given in `reason`.

use cpi::reason::ReasonCode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Base URL of the documentation page of each code.
pub const TYPE_BASE: &str = "https://causeway.network/problems/";

macro_rules! codes {
    ($($variant:ident, $code:literal, $status:literal, $retryable:literal, $title:literal, $hint:literal;)*) => {
        /// A stable API error code.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code { $(#[doc = $title] $variant,)* }

        impl Code {
            /// All codes.
            pub const ALL: &'static [Code] = &[$(Self::$variant,)*];

            /// The stable text.
            pub fn text(self) -> &'static str { match self { $(Self::$variant => $code,)* } }

            /// The HTTP status.
            pub fn status(self) -> u16 { match self { $(Self::$variant => $status,)* } }

            /// Whether the same call may succeed later.
            pub fn is_retryable(self) -> bool { match self { $(Self::$variant => $retryable,)* } }

            /// A short summary.
            pub fn title(self) -> &'static str { match self { $(Self::$variant => $title,)* } }

            /// What to do next.
            pub fn hint(self) -> &'static str { match self { $(Self::$variant => $hint,)* } }
        }
    };
}

codes! {
    MalformedBody, "malformed_body", 400, false, "The body is not the expected JSON", "See /v1/openapi.json for the shape of the body.";
    InvalidParameter, "invalid_parameter", 400, false, "A parameter is not valid", "`field_errors` names the parameter and what was expected.";
    InvalidPageToken, "invalid_page_token", 400, false, "The page token is not valid here", "Start again without `page_token`; a token belongs to one list and its filter.";
    Unauthenticated, "unauthenticated", 401, false, "Valid credentials are missing", "Run `causeway login`, or send `Authorization: Bearer TOKEN`. The administrator's key is in the node's data folder, file api.key.";
    Denied, "denied", 403, false, "Permission denied", "Ask an administrator of the region; `causeway whoami` shows your permissions.";
    NotFound, "not_found", 404, false, "The resource does not exist", "Check the name; the matching list shows what exists.";
    NoRoute, "no_route", 404, false, "There is no such path", "See /v1/openapi.json for all paths.";
    MethodNotAllowed, "method_not_allowed", 405, false, "The path does not support this method", "See /v1/openapi.json for the methods of the path.";
    Conflict, "conflict", 409, false, "The request conflicts with the current state", "Read the current state, then retry if the change still applies.";
    IdempotencyMismatch, "idempotency_mismatch", 409, false, "The idempotency key was used for another request", "Use a new `Idempotency-Key` for a new request.";
    Gone, "gone", 410, false, "The requested events are no longer retained", "Read the list again, then watch without `from`.";
    StaleRevision, "stale_revision", 412, false, "The resource changed since it was read", "Read it again and send its new ETag in `If-Match`.";
    AlreadyExists, "already_exists", 412, false, "The resource exists already", "Choose another name, or change the existing one by a request without `If-None-Match`.";
    TooLarge, "too_large", 413, false, "The body is too large", "Send a smaller body; `http.body_bytes_max` and `artifacts.object_bytes_max` set the limits.";
    UnsupportedMediaType, "unsupported_media_type", 415, false, "The media type of the body is not supported", "Send `Content-Type: application/json`.";
    Invalid, "invalid", 422, false, "The request is well-formed but not valid", "`field_errors` names the fields and what was expected.";
    Refused, "refused", 422, false, "The request was refused", "The message and the reason code name the cause.";
    RateLimited, "rate_limited", 429, true, "Too many requests", "Wait for `Retry-After` seconds.";
    Busy, "busy", 429, true, "The node is shedding load", "Wait for `Retry-After` seconds.";
    Internal, "internal", 500, true, "Internal error", "Send the trace id to the operator of the node.";
    NotJoined, "not_joined", 503, true, "The node does not belong to a federation yet", "Run `causeway init` for a new federation, or `causeway member join TOKEN`.";
    Overloaded, "overloaded", 503, true, "The node is overloaded", "Wait for `Retry-After` seconds.";
    Timeout, "timeout", 503, true, "The request took too long", "Retry the request; nothing acknowledged is lost.";
    Unavailable, "unavailable", 503, true, "A required component is unavailable", "`detail` names the component; retry later.";
    DiskFull, "disk_full", 507, true, "The node's disk is full or cannot be written", "Ask the operator to free disk space, then retry.";
}

/// An invalid field or parameter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FieldError {
    /// The field, dotted, or the parameter's name.
    pub field: String,
    /// What is wrong and what was expected.
    pub message: String,
    /// Byte offset of the error in the field's text, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// What was expected there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<String>,
}

impl FieldError {
    /// Creates an error with no offset or expected value.
    pub fn new(field: impl Into<String>, message: impl Into<String>) -> Self {
        Self { field: field.into(), message: message.into(), offset: None, expected: None }
    }
}

/// An error as RFC 9457 problem details.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// URL of the code's documentation.
    #[serde(rename = "type")]
    #[schema(example = "https://causeway.network/problems/not_found")]
    pub kind: String,
    /// Short summary; the same for every occurrence of the code.
    pub title: String,
    /// The HTTP status.
    #[schema(example = 404)]
    pub status: u16,
    /// Details of this occurrence.
    pub detail: String,
    /// The path of the request.
    pub instance: String,
    /// Stable API error code.
    #[schema(example = "not_found")]
    pub code: String,
    /// The reason code, if one applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// What to do next.
    pub hint: String,
    /// Whether the same call may succeed later.
    pub retryable: bool,
    /// Whether the change is stored despite the error, and is made as soon as another region responds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stored: bool,
    /// Seconds to wait before retrying, if a retry can help.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_s: Option<u64>,
    /// Identifies this request in the logs.
    pub trace_id: String,
    /// The region whose node answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Invalid fields and parameters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub field_errors: Vec<FieldError>,
}

/// An error returned by a handler. The HTTP middleware adds the path, trace id and region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiError {
    /// The code, which decides status and title.
    pub code: Code,
    /// Details of this occurrence.
    pub detail: String,
    /// The reason code, if one applies. Its next step becomes the default hint.
    pub reason: Option<ReasonCode>,
    /// Overrides the default hint.
    pub hint: Option<String>,
    /// Invalid fields.
    pub field_errors: Vec<FieldError>,
    /// Seconds to wait before retrying.
    pub retry_after_s: Option<u64>,
    /// See [`Self::stored`].
    pub is_stored: bool,
}

impl ApiError {
    /// Creates an error. Statuses 429 and 503 get a retry delay of one second.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        let retry_after_s = matches!(code.status(), 429 | 503).then_some(1);
        Self {
            code,
            detail: detail.into(),
            reason: None,
            hint: None,
            field_errors: Vec::new(),
            retry_after_s,
            is_stored: false,
        }
    }

    /// `what` does not exist.
    pub fn not_found(what: impl std::fmt::Display) -> Self {
        Self::new(Code::NotFound, format!("there is no {what}"))
    }

    /// An invalid parameter.
    pub fn parameter(name: &str, message: impl Into<String>) -> Self {
        let message = message.into();
        let mut error = Self::new(Code::InvalidParameter, format!("`{name}`: {message}"));
        error.field_errors.push(FieldError::new(name, message));
        error
    }

    /// An invalid field in the body.
    pub fn field(field: FieldError) -> Self {
        let mut error = Self::new(Code::Invalid, format!("`{}`: {}", field.field, field.message));
        error.field_errors.push(field);
        error
    }

    /// Sets the reason code.
    #[must_use]
    pub fn reason(mut self, reason: ReasonCode) -> Self {
        self.reason = Some(reason);
        self
    }

    /// Overrides the default hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Reports that the change takes effect later, despite this error.
    #[must_use]
    pub fn stored(self) -> Self {
        Self { is_stored: true, ..self }.hint("The change is stored, and is made as soon as the region responds.")
    }

    /// Builds the response body. `instance` is the request path.
    pub fn into_problem(self, instance: &str, trace_id: String, region: &str) -> Problem {
        let hint = self.hint.unwrap_or_else(|| match self.reason {
            Some(reason) => reason.next_step().to_owned(),
            None => self.code.hint().to_owned(),
        });
        Problem {
            kind: format!("{TYPE_BASE}{}", self.code.text()),
            title: self.code.title().to_owned(),
            status: self.code.status(),
            detail: self.detail,
            instance: instance.to_owned(),
            code: self.code.text().to_owned(),
            reason: self.reason.map(|reason| reason.code().to_owned()),
            hint,
            retryable: self.reason.map_or(self.code.is_retryable(), ReasonCode::is_retryable),
            stored: self.is_stored,
            retry_after_s: self.retry_after_s,
            trace_id,
            region: Some(region.to_owned()),
            field_errors: self.field_errors,
        }
    }
}

#[cfg(target_os = "linux")]
impl axum::response::IntoResponse for ApiError {
    /// Stores the error in the response's extensions. The middleware, which knows the path, trace id and region, writes
    /// the body.
    fn into_response(self) -> axum::response::Response {
        let status = axum::http::StatusCode::from_u16(self.code.status()).expect("the table has valid statuses");
        let mut response = status.into_response();
        response.extensions_mut().insert(std::sync::Arc::new(self));
        response
    }
}
