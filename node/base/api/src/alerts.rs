//! Alerts: events that an administrator should look at.

use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use utoipa::ToSchema;

/// An event that a part of the node reports. It must contain no secret and no unvalidated text from a client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewAlert {
    /// The kind, in snake case. It becomes a metric label.
    pub kind: &'static str,
    /// What the alert is about. Events of the same kind and subject are counted in one alert.
    pub subject: String,
    /// What happened.
    pub summary: String,
    /// What to do about it.
    pub next_step: String,
    /// The user concerned.
    pub user: Option<String>,
    /// The id of the token concerned.
    pub token: Option<String>,
    /// The client's address.
    pub address: Option<IpAddr>,
}

/// Whether someone has dealt with an alert.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AlertState {
    /// Nobody has acknowledged it.
    #[default]
    Open,
    /// Someone has acknowledged it, or it has closed by itself. A further event raises a new alert.
    Acknowledged,
}

/// The progress of an alert's webhook.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AlertDelivery {
    /// The receiver has not accepted it yet.
    Pending,
    /// The receiver accepted it.
    Delivered,
    /// The receiver did not accept it within a day.
    Failed,
}

/// An alert. The summary, token and address are those of its latest event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AlertView {
    /// Its number, which this node never uses again.
    pub id: u64,
    /// The region whose node raised it.
    pub region: String,
    /// `password_guessing`, `password_spraying`, `token_guessing`, `id_enumeration`, `denial_burst`, `new_network`,
    /// `budget_warning`, `budget_used_up`, `budget_currency`, `balance_low` or `balance_used_up`.
    /// Later releases may add kinds.
    #[schema(example = "password_guessing")]
    pub kind: String,
    /// Whether it has been acknowledged.
    pub state: AlertState,
    /// What happened.
    #[schema(example = "repeated wrong passwords for user researcher")]
    pub summary: String,
    /// What to do about it.
    pub next_step: String,
    /// The user concerned.
    pub user: Option<String>,
    /// The id of the token concerned.
    pub token: Option<String>,
    /// The client's address.
    pub address: Option<String>,
    /// The number of events, from the one that reached the threshold.
    pub count: u64,
    /// The first event, in RFC 3339.
    pub first_at: String,
    /// The latest event, in RFC 3339.
    pub last_at: String,
    /// Who acknowledged it.
    pub acknowledged_by: Option<String>,
    /// When it was acknowledged, in RFC 3339.
    pub acknowledged_at: Option<String>,
    /// The progress of its webhook; null if none was configured.
    pub delivery: Option<AlertDelivery>,
}

/// An alert with its affected tasks and its end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AlertDetails {
    /// The alert.
    #[serde(flatten)]
    pub alert: AlertView,
    /// For an alert about health, the region, worker or other part that has the fault.
    pub subject: Option<String>,
    /// Up to 100 of the tasks that the fault has affected.
    #[serde(default)]
    pub tasks: Vec<AffectedTask>,
    /// When it closed because the fault was over, in RFC 3339. Its state is then `acknowledged`.
    pub closed_at: Option<String>,
    /// Why the latest request to the webhook failed.
    pub delivery_error: Option<String>,
    /// The project that owns the affected object, and whose members see the alert too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
}

/// A task that a fault affects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AffectedTask {
    /// The task's id.
    pub id: String,
    /// Its name; null for a task of another region.
    pub name: Option<String>,
}

impl AffectedTask {
    /// Names a task.
    pub fn new(id: cpi::ids::TaskId, name: Option<String>) -> Self {
        Self { id: id.to_string(), name }
    }
}

impl std::fmt::Display for AffectedTask {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} ({})", self.id, self.name.as_deref().unwrap_or("guest"))
    }
}
