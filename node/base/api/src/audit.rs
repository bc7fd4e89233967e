//! Types of the audit log: records, signed checkpoints and the result of a verification.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

/// How a call ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AuditOutcome {
    /// The call succeeded.
    Ok,
    /// The caller was not authenticated, lacked a permission or was rate limited.
    Denied,
    /// The call failed for another reason.
    Failed,
    /// The caller disconnected or the call timed out. It may have taken effect.
    Unknown,
}

impl AuditOutcome {
    /// The outcome that a response status implies.
    pub fn of(status: Option<u16>) -> Self {
        match status {
            None => Self::Unknown,
            Some(..=399) => Self::Ok,
            Some(401 | 403) => Self::Denied,
            Some(400..) => Self::Failed,
        }
    }
}

/// One line of the audit log: an API call, or an event of the log itself.
// The chain relies on the order of fields: `seq` and `event` first, `prev` and `hash` last.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct AuditEntry {
    /// The position in the chain, from 1. Absent in lines that release 0.1.0 wrote.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
    /// For an event of the log: `gap`, `expired`, `restored`, `torn_line`, `upgraded`, `standby_joined` or `took_over`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
    /// When the request arrived, RFC 3339 UTC.
    #[schema(value_type = String)]
    pub time: Timestamp,
    /// The trace id returned in the response.
    pub trace_id: String,
    /// The caller, or the user whose login or token was refused. Empty if unknown.
    pub principal: String,
    /// The HTTP method.
    pub method: String,
    /// The route's template.
    pub route: String,
    /// The path as called, without its query string and without secrets.
    pub path: String,
    /// The response status; null if the caller disconnected first.
    pub status: Option<u16>,
    /// How the call ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<AuditOutcome>,
    /// The code of the problem that was returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The reason that the caller gave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The public id of the caller's token or session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_id: Option<String>,
    /// The project that the call concerned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// The client's IP address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// If present, this record stands for that many refused calls and describes the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// For a `gap`: the number of records that were dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_out: Option<u64>,
    /// What was changed: names, ids and settings.
    #[serde(skip_serializing_if = "Map::is_empty")]
    #[schema(value_type = Object)]
    pub detail: Map<String, Value>,
    /// The hash of the previous record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prev: Option<String>,
    /// SHA-256 of the stored line up to this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash: Option<String>,
}

/// A node's signed statement of the newest record in its log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditCheckpoint {
    /// The region whose log it covers.
    pub region: String,
    /// The record's sequence number.
    pub seq: u64,
    /// The record's hash.
    pub hash: String,
    /// When it was signed, RFC 3339 UTC.
    #[schema(value_type = String)]
    pub time: Timestamp,
    /// When the signing process started, RFC 3339 UTC.
    #[schema(value_type = String)]
    pub started: Timestamp,
    /// The ed25519 signing key, in hexadecimal.
    pub key: String,
    /// The signature, in hexadecimal.
    pub signature: String,
}

/// The kind of damage that a verification found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AuditDamage {
    /// A record does not match its hash, or the hash that the next one names.
    Altered,
    /// Records are missing, and did not expire.
    Removed,
    /// A line is not part of the chain.
    Inserted,
    /// Records are out of order.
    Reordered,
    /// The log ends before a checkpoint.
    Truncated,
    /// The log differs from a checkpoint.
    Rewritten,
    /// Records were written after the backup that the node was restored from.
    LostInRestore,
    /// A checkpoint is missing or invalid.
    Unsigned,
}

/// One finding of a verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditProblem {
    /// The kind of damage.
    pub kind: AuditDamage,
    /// The first record that may be affected.
    pub seq: u64,
    /// The last record that may be affected.
    pub last_seq: u64,
    /// What was found.
    pub message: String,
}

/// A peer that was asked for the checkpoints that it holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditWitness {
    /// The peer's region.
    pub region: String,
    /// The number of valid checkpoints that it returned.
    pub checkpoints: u64,
    /// Why it did not answer; null if it did.
    pub error: Option<String>,
}

/// The result of a verification.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditReport {
    /// Whether no problem was found.
    pub intact: bool,
    /// The number of chained records that were read.
    pub records: u64,
    /// The oldest of them; 0 if there is none.
    pub first_seq: u64,
    /// The newest of them; 0 if there is none.
    pub last_seq: u64,
    /// The number of newest records that no checkpoint held by a peer covers.
    pub uncovered: u64,
    /// The peers that were asked.
    pub peers: Vec<AuditWitness>,
    /// The first 100 findings, in the order of the log.
    pub problems: Vec<AuditProblem>,
    /// Facts that are no damage: expiry, restores, dropped records, lines of release 0.1.0.
    pub notes: Vec<String>,
}
