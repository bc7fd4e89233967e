//! Tickets: credentials for one task that its custodians accept.

use crate::access::{Permission, Permissions};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The start of every ticket.
pub const TICKET_PREFIX: &str = "cwt_";
/// The request header that asks for a ticket with a submission. It is not a query parameter, because nodes without
/// tickets refuse unknown parameters.
pub const TICKET_HEADER: &str = "x-ticket";

/// A ticket, and where to use it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TicketView {
    /// The secret, sent as `Authorization: Bearer TICKET`.
    #[schema(example = "cwt_…")]
    pub ticket: String,
    /// Decrypts what custodians return, and must never be sent to one. Null without the permissions `logs` and `outputs`.
    #[serde(default)]
    pub key: Option<String>,
    /// The only task that it is valid for.
    pub task: String,
    /// The region that signed it.
    pub origin: String,
    /// What its holder may do with the task.
    #[schema(value_type = Vec<Permission>)]
    pub permissions: Permissions,
    /// When it expires, RFC 3339 UTC.
    pub expires_at: String,
    /// The task's custodians other than the origin.
    pub custodians: Vec<CustodianView>,
}

/// How to reach a custodian's API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CustodianView {
    /// Its region.
    pub region: String,
    /// Its base URL. Null if it has not announced one that other machines can reach.
    #[schema(example = "https://dalian.example.org:7581")]
    pub url: Option<String>,
    /// The TLS certificate that it serves, in PEM. It may be self-signed.
    pub certificate: Option<String>,
}
