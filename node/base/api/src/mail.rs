//! Request and response types of `/v1/mail:test`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request to send a test mail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MailTest {
    /// The recipient's address.
    pub to: String,
}

/// A test mail that the relay has accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MailTestResult {
    /// The relay's host and port.
    pub relay: String,
    /// Its reply.
    pub reply: String,
}
