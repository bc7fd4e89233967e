//! Request and response types of `/v1/orders`: work that people do for pools without an API.

mod report;
mod templates;

pub use report::{OrderReport, OrderStep, StepTimes};
pub use templates::{ANY, OrderTemplate, TemplateLayer, TemplateSettings};

use crate::pools::QuantityView;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The largest attachment.
pub const ATTACHMENT_BYTES_MAX: usize = 4 << 20;

/// Defines an enum whose variants have the same name in JSON and in messages.
macro_rules! named {
    ($(#[$doc:meta])+ $name:ident { $($(#[$about:meta])+ $variant:ident = $word:literal,)+ }) => {
        $(#[$doc])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
        #[serde(rename_all = "snake_case")]
        pub enum $name {
            $($(#[$about])+ $variant,)+
        }

        impl $name {
            /// All values.
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// Its name in the API.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $word,)+ }
            }

            /// Its name in a sentence.
            pub fn words(self) -> String {
                self.name().replace('_', " ")
            }
        }
    };
}

named! {
    /// What an order asks for.
    OrderKind {
        /// Prepare a machine and start a task on it.
        Task = "task",
        /// Prepare a machine and hand it over.
        Machine = "machine",
        /// Take a machine back after its task or its release.
        TearDown = "tear_down",
    }
}

named! {
    /// An order's state. The last four are final.
    OrderState {
        /// It waits for an operator's approval.
        AwaitingApproval = "awaiting_approval",
        /// Anyone who works for the pool may claim it.
        Open = "open",
        /// It waits for its assignee to claim it.
        Assigned = "assigned",
        /// Its assignee works on it.
        InProgress = "in_progress",
        /// The task runs.
        Running = "running",
        /// The machine is handed over.
        Ready = "ready",
        /// The task has ended, the machine was released, or it is torn down.
        Done = "done",
        /// Someone refused it.
        Rejected = "rejected",
        /// Its deadline passed.
        Overdue = "overdue",
        /// The work is no longer wanted.
        Cancelled = "cancelled",
    }
}

impl OrderState {
    /// Whether the state is final.
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Done | Self::Rejected | Self::Overdue | Self::Cancelled)
    }

    /// Whether someone still has to act before the deadline.
    pub fn is_waiting(self) -> bool {
        matches!(self, Self::AwaitingApproval | Self::Open | Self::Assigned | Self::InProgress)
    }
}

named! {
    /// Something that a user does with an order. The last five have routes of their own.
    OrderAction {
        /// Approve it.
        Approve = "approve",
        /// Give it to `assignee`.
        Assign = "assign",
        /// Take it from its assignee.
        Unassign = "unassign",
        /// Start working on it.
        Claim = "claim",
        /// Tick the checklist's `item`.
        Check = "check",
        /// Clear the checklist's `item`.
        Uncheck = "uncheck",
        /// Finish a tear-down.
        Complete = "complete",
        /// Move the deadline to `due_at`, with a `reason`.
        Extend = "extend",
        /// Refuse it, with a `reason`.
        Reject = "reject",
        /// Cancel it, with a `reason`.
        Cancel = "cancel",
        /// Add a comment.
        Comment = "comment",
        /// Add an attachment, or remove one's own.
        Attach = "attach",
        /// Read the command to paste.
        ReadCommand = "read_command",
        /// Enter or correct the machine's access details.
        Deliver = "deliver",
        /// Read the machine's access details.
        ReadAccess = "read_access",
    }
}

named! {
    /// What happened to an order.
    OrderEventKind {
        /// It was opened.
        Opened = "opened",
        /// It was approved.
        Approved = "approved",
        /// It got an assignee.
        Assigned = "assigned",
        /// It lost its assignee.
        Unassigned = "unassigned",
        /// Work began.
        Claimed = "claimed",
        /// A checklist item was ticked.
        Checked = "checked",
        /// A checklist item was cleared.
        Unchecked = "unchecked",
        /// Its deadline was moved.
        Extended = "extended",
        /// It got a comment.
        Commented = "commented",
        /// It got an attachment.
        Attached = "attached",
        /// An attachment was removed.
        Detached = "detached",
        /// A reminder was due.
        Reminded = "reminded",
        /// It was escalated.
        Escalated = "escalated",
        /// The task started.
        Started = "started",
        /// Access details were entered.
        Delivered = "delivered",
        /// It is done.
        Done = "done",
        /// It was rejected.
        Rejected = "rejected",
        /// Its deadline passed.
        Overdue = "overdue",
        /// It was cancelled.
        Cancelled = "cancelled",
    }
}

/// An entry of an order's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OrderEvent {
    /// The revision that it produced.
    pub revision: u64,
    /// When it happened.
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    /// Who did it. Null for the node.
    pub user: Option<String>,
    /// What happened.
    pub event: OrderEventKind,
    /// The reason, assignee, checklist item or file name.
    pub detail: Option<String>,
}

/// When an order reached each step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OrderTimes {
    /// When it was opened.
    #[schema(value_type = String, format = DateTime)]
    pub opened_at: Timestamp,
    /// When it was approved, if it needed approval.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub approved_at: Option<Timestamp>,
    /// When it was first claimed.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub claimed_at: Option<Timestamp>,
    /// When the task started, or the machine was handed over or torn down.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub ready_at: Option<Timestamp>,
    /// When it reached a final state.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub ended_at: Option<Timestamp>,
}

/// An item of an order's checklist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChecklistItem {
    /// What to do.
    pub text: String,
    /// Who ticked it.
    pub checked_by: Option<String>,
}

/// A comment on an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OrderComment {
    /// When it was written.
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    /// Its author.
    pub user: String,
    /// Plain text.
    pub text: String,
}

/// A file that is attached to an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OrderAttachment {
    /// Its number in this order.
    pub id: u64,
    /// The name of the uploaded file.
    pub file_name: String,
    /// Its size.
    pub size_bytes: u64,
    /// Its content digest.
    pub digest: String,
    /// Who attached it.
    pub user: String,
}

/// A work order. A requester who does not work on it gets no assignee, instructions, checklist, comments, attachments
/// or history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OrderView {
    /// Its id.
    pub id: String,
    /// What it asks for.
    pub kind: OrderKind,
    /// Its state.
    pub state: OrderState,
    /// Why it was rejected or cancelled, or why its task failed.
    pub reason: Option<String>,
    /// Grows with each change.
    pub revision: u64,
    /// The id of the task or machine.
    pub subject: String,
    /// Who asked for the task or machine, if a user of this region did. Hidden from a partner's staff.
    pub requester: Option<String>,
    /// The requester's project. Hidden from a partner's staff.
    pub project: Option<String>,
    /// The pool.
    pub pool: String,
    /// The server class.
    pub class: String,
    /// The partner that owns the pool.
    pub partner: Option<String>,
    /// The resources of each server.
    pub need: QuantityView,
    /// The number of servers.
    pub servers: u32,
    /// The longest time for which the task may run.
    pub max_runtime_s: Option<u64>,
    /// What else the engineer must know, such as the image.
    pub details: BTreeMap<String, String>,
    /// The machine's host name or address, once it is handed over.
    pub address: Option<String>,
    /// Who is to work on it.
    pub assignee: Option<String>,
    /// The start that was promised to the requester.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub promised_at: Option<Timestamp>,
    /// The deadline.
    #[schema(value_type = String, format = DateTime)]
    pub due_at: Timestamp,
    /// Whether it was escalated.
    pub escalated: bool,
    /// Whether the deadline has passed. A late tear-down stays open.
    pub late: bool,
    /// Whether a script has declared that it acted on the order in place of a person.
    pub scripted: bool,
    /// When it reached each step.
    pub times: OrderTimes,
    /// The template's instructions, in plain text.
    pub instructions: String,
    /// The template's checklist.
    pub checklist: Vec<ChecklistItem>,
    /// Comments, oldest first. Empty in lists.
    pub comments: Vec<OrderComment>,
    /// Attachments.
    pub attachments: Vec<OrderAttachment>,
    /// The last 500 changes, oldest first. Empty in lists.
    pub history: Vec<OrderEvent>,
    /// What the caller may do with it now.
    pub actions: Vec<OrderAction>,
}

/// A request to act on an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OrderActionRequest {
    /// What to do.
    pub action: OrderAction,
    /// Fail unless the order is at this revision.
    pub revision: Option<u64>,
    /// Needed to extend, reject or cancel.
    pub reason: Option<String>,
    /// For `assign`: the user.
    pub assignee: Option<String>,
    /// For `extend`: the new deadline.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub due_at: Option<Timestamp>,
    /// For `check` and `uncheck`: the checklist item, from 1.
    pub item: Option<usize>,
    /// Labels the order as handled by a script.
    #[serde(default)]
    pub scripted: bool,
}

/// A new comment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewOrderComment {
    /// Plain text of at most 2,000 characters.
    pub text: String,
}

/// The command that starts an order's task.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct OrderCommand {
    /// A shell command to paste on the prepared machine. It contains a secret.
    pub command: String,
}

/// How to log in to a machine.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MachineAccess {
    /// The host name or address. Unlike the other fields, it is shown with the order and the machine.
    pub host: String,
    /// The port.
    pub port: Option<u16>,
    /// The account.
    pub user: String,
    /// Its password.
    pub password: Option<String>,
    /// Its private key.
    pub private_key: Option<String>,
    /// Anything else, such as a jump host. At least this, `password` or `private_key` is needed.
    pub notes: Option<String>,
}

/// The body of a webhook request about an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OrderNotice {
    /// The region that sends it.
    pub region: String,
    /// What happened.
    pub event: OrderEvent,
    /// The order after the event, without its requester, details, comments and history.
    pub order: OrderView,
}
