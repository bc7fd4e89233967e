//! Templates of work orders: `/v1/order-templates`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// In place of a pool or a kind: all of them.
pub const ANY: &str = "*";

/// The settings of one template. An omitted field is inherited from a more general template. Durations are working time
/// since the order was opened.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TemplateSettings {
    /// Plain text for the engineer.
    pub instructions: Option<String>,
    /// Steps for the engineer to tick.
    pub checklist: Option<Vec<String>>,
    /// Whether an operator must approve each order.
    pub needs_approval: Option<bool>,
    /// The user who gets each order. Empty for nobody.
    pub assignee: Option<String>,
    /// The lead time that is offered until past orders give a better one.
    pub lead_time_s: Option<u64>,
    /// When the order is overdue. Default: three times the lead time.
    pub deadline_s: Option<u64>,
    /// When reminders are sent. Default: at half of the lead time.
    pub reminders_s: Option<Vec<u64>>,
    /// When the order is escalated. Default: at the lead time.
    pub escalation_s: Option<u64>,
    /// Mail addresses of those who work on the orders. If there are none, the partner's contacts get the mail.
    pub notify: Option<Vec<String>>,
    /// Mail addresses that get approval requests and escalations.
    pub supervisors: Option<Vec<String>>,
    /// Such as `Mon-Fri 09:00-12:00 13:00-18:00; Sat 09:00-12:00`, or `24x7`.
    pub working_hours: Option<String>,
    /// An IANA name, or an offset such as `+08:00`. Default: the region's zone.
    pub time_zone: Option<String>,
    /// Days off, such as `2027-01-01` or `2027-02-06..2027-02-12`. `+2027-02-20` is an extra working day.
    pub holidays: Option<Vec<String>>,
}

/// What applies to an order after all templates are combined. The fields are those of `TemplateSettings`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OrderTemplate {
    /// Plain text for the engineer.
    pub instructions: String,
    /// Steps for the engineer to tick.
    pub checklist: Vec<String>,
    /// Whether an operator must approve each order.
    pub needs_approval: bool,
    /// The user who gets each order.
    pub assignee: Option<String>,
    /// The initial lead time.
    pub lead_time_s: u64,
    /// When the order is overdue.
    pub deadline_s: u64,
    /// When reminders are sent.
    pub reminders_s: Vec<u64>,
    /// When the order is escalated.
    pub escalation_s: u64,
    /// Mail addresses of those who work on the orders.
    pub notify: Vec<String>,
    /// Mail addresses that get approval requests and escalations.
    pub supervisors: Vec<String>,
    /// The working hours.
    pub working_hours: String,
    /// Their time zone.
    pub time_zone: String,
    /// Days off and extra working days.
    pub holidays: Vec<String>,
}

/// The template of one pool and kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TemplateLayer {
    /// The pool, or `*`.
    pub pool: String,
    /// The kind of order, or `*`.
    pub kind: String,
    /// Grows with each change. 0 if nothing is stored.
    pub revision: u64,
    /// What is set here.
    pub settings: TemplateSettings,
    /// The result, with what is inherited.
    pub effective: OrderTemplate,
}
