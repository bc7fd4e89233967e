//! What users may do with an order in each state, and what that changes.
//!
//! No action silently replaces another user's: it fails with a conflict in the state that the other has left.

use super::Order;
use jiff::{SignedDuration, Timestamp};
use node_api::orders::{OrderAction, OrderAttachment, OrderComment, OrderEventKind, OrderKind, OrderState};
use node_api::problem::{ApiError, Code, FieldError};

const COMMENTS_MAX: usize = 100;
const ATTACHMENTS_MAX: usize = 10;
const EXTENSION_MAX: SignedDuration = SignedDuration::from_hours(366 * 24);

/// A user's relation to one order.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Actor<'a> {
    pub(crate) user: &'a str,
    /// An operator of this region.
    pub(crate) supervises: bool,
    /// An operator, or on the staff of the pool's partner.
    pub(crate) works: bool,
    /// The user who asked for the machine.
    pub(crate) owns_machine: bool,
}

/// A change that a user asks for. Its texts are validated.
#[derive(Debug, Clone)]
pub(crate) enum Input {
    Approve,
    Assign(String),
    Unassign,
    Claim,
    Check { item: usize, is_checked: bool },
    Complete,
    Extend { due_at: Timestamp, reason: String },
    Reject(String),
    Cancel(String),
    Comment(String),
    Attach { file_name: String, size_bytes: u64, digest: String },
    Detach(u64),
    Deliver { address: String, secret: String },
}

impl Input {
    fn action(&self) -> OrderAction {
        match self {
            Self::Approve => OrderAction::Approve,
            Self::Assign(_) => OrderAction::Assign,
            Self::Unassign => OrderAction::Unassign,
            Self::Claim => OrderAction::Claim,
            Self::Check { is_checked: true, .. } => OrderAction::Check,
            Self::Check { is_checked: false, .. } => OrderAction::Uncheck,
            Self::Complete => OrderAction::Complete,
            Self::Extend { .. } => OrderAction::Extend,
            Self::Reject(_) => OrderAction::Reject,
            Self::Cancel(_) => OrderAction::Cancel,
            Self::Comment(_) => OrderAction::Comment,
            Self::Attach { .. } | Self::Detach(_) => OrderAction::Attach,
            Self::Deliver { .. } => OrderAction::Deliver,
        }
    }
}

fn invalid(field: &str, message: String) -> ApiError {
    ApiError::field(FieldError::new(field, message))
}

impl Order {
    /// Fails with 403 if `actor` may never do `action`, and with 409 if not now.
    pub(crate) fn permits(&self, actor: Actor<'_>, action: OrderAction) -> Result<(), ApiError> {
        use OrderAction as Action;
        use OrderState::{Assigned, AwaitingApproval, InProgress, Open, Ready, Running};
        let (view, id, state) = (&self.view, &self.view.id, self.view.state);
        let (is_allowed, who) = match action {
            Action::Approve | Action::Extend | Action::Cancel => (actor.supervises, "an operator"),
            Action::Reject if state == AwaitingApproval => (actor.supervises, "an operator"),
            Action::ReadAccess => (actor.owns_machine, "the user who asked for the machine"),
            _ => (actor.works, "an operator or the partner's staff"),
        };
        let fits_kind = match action {
            Action::ReadCommand => view.kind == OrderKind::Task,
            Action::Deliver | Action::ReadAccess => view.kind == OrderKind::Machine,
            Action::Complete => view.kind == OrderKind::TearDown,
            Action::Reject => view.kind != OrderKind::TearDown,
            Action::Check | Action::Uncheck => !view.checklist.is_empty(),
            _ => true,
        };
        let fits_state = match action {
            Action::Approve => state == AwaitingApproval,
            Action::Assign => state == Open,
            Action::Unassign => matches!(state, Assigned | InProgress),
            Action::Claim => matches!(state, Open | Assigned),
            Action::Check | Action::Uncheck | Action::Complete | Action::ReadCommand | Action::Deliver => {
                matches!(state, InProgress | Running | Ready)
            }
            Action::Extend => state.is_waiting(),
            Action::Reject | Action::Cancel => state.is_waiting() || state == Running,
            Action::Comment | Action::Attach => true,
            Action::ReadAccess => state == Ready,
        };
        let is_for_assignee = match action {
            Action::Claim | Action::Check | Action::Uncheck | Action::Complete => true,
            // The engineer may have left long before the machine is released.
            Action::Deliver if state == Ready => !actor.supervises,
            Action::ReadCommand | Action::Deliver => true,
            Action::Unassign | Action::Reject => !actor.supervises,
            _ => false,
        };
        let (verb, conflict) = (action.words(), |detail: String| ApiError::new(Code::Conflict, detail));
        if !is_allowed {
            return Err(ApiError::new(Code::Denied, format!("order {id}: `{verb}` is only for {who}")));
        }
        if !fits_kind {
            return Err(conflict(format!("`{verb}` does not apply to this {} order", view.kind.words()))
                .hint(format!("`causeway order show {id}` lists what you can do.")));
        }
        let other = view.assignee.as_deref().filter(|assignee| *assignee != actor.user);
        let is_held = !state.has_ended() && state != AwaitingApproval;
        if let Some(other) = other.filter(|_| is_held && (is_for_assignee || action == Action::Assign)) {
            return Err(conflict(format!("order {id} is assigned to {other}"))
                .hint(format!("They or an operator can hand it back with `causeway order unassign {id}`.")));
        }
        if !fits_state {
            let error = conflict(format!("order {id} is {}, so `{verb}` is not possible", state.words()));
            let is_unclaimed = is_for_assignee && matches!(state, Open | Assigned) && action != Action::Unassign;
            return Err(if is_unclaimed {
                error.hint(format!("Run `causeway order claim {id}` first."))
            } else {
                error
            });
        }
        if view.assignee.is_none() && action == Action::ReadCommand {
            return Err(conflict(format!("order {id} has no assignee, and its task runs already")));
        }
        Ok(())
    }

    /// What `actor` may do now.
    pub(crate) fn actions(&self, actor: Actor<'_>) -> Vec<OrderAction> {
        OrderAction::ALL.iter().copied().filter(|action| self.permits(actor, *action).is_ok()).collect()
    }

    /// Applies a user's change. An error changes nothing, and neither does a repeated claim, tick or upload.
    pub(crate) fn apply(&mut self, actor: Actor<'_>, input: Input, now: Timestamp) -> Result<(), ApiError> {
        let is_own = self.view.assignee.as_deref() == Some(actor.user);
        if matches!(input, Input::Claim) && actor.works && is_own && self.view.state == OrderState::InProgress {
            return Ok(());
        }
        self.permits(actor, input.action())?;
        let (user, view) = (Some(actor.user), &mut self.view);
        let (event, detail) = match input {
            Input::Approve => {
                view.times.approved_at = Some(now);
                self.offer();
                (OrderEventKind::Approved, None)
            }
            Input::Assign(assignee) => {
                view.assignee = Some(assignee.clone());
                self.offer();
                (OrderEventKind::Assigned, Some(assignee))
            }
            Input::Unassign => {
                let former = view.assignee.take();
                self.offer();
                (OrderEventKind::Unassigned, former)
            }
            Input::Claim => {
                (view.state, view.assignee) = (OrderState::InProgress, Some(actor.user.to_owned()));
                view.times.claimed_at.get_or_insert(now);
                (OrderEventKind::Claimed, None)
            }
            Input::Check { item, is_checked } => {
                let expected = format!("expected 1 to {}", view.checklist.len());
                let item = view.checklist.get_mut(item.wrapping_sub(1)).ok_or_else(|| invalid("item", expected))?;
                if item.checked_by.is_some() == is_checked {
                    return Ok(());
                }
                item.checked_by = is_checked.then(|| actor.user.to_owned());
                (if is_checked { OrderEventKind::Checked } else { OrderEventKind::Unchecked }, Some(item.text.clone()))
            }
            Input::Extend { due_at, reason } => {
                let earliest = view.due_at.max(now);
                if due_at <= earliest || due_at.duration_since(earliest) > EXTENSION_MAX {
                    return Err(invalid("due_at", format!("expected a time in the year after {earliest:.0}")));
                }
                (view.due_at, view.late) = (due_at, false);
                (OrderEventKind::Extended, Some(format!("until {due_at:.0}: {reason}")))
            }
            Input::Comment(text) => {
                if view.comments.len() >= COMMENTS_MAX {
                    return Err(invalid("text", format!("an order has at most {COMMENTS_MAX} comments")));
                }
                view.comments.push(OrderComment { at: now, user: actor.user.to_owned(), text });
                (OrderEventKind::Commented, None)
            }
            Input::Attach { file_name, size_bytes, digest } => {
                if view.attachments.iter().any(|one| one.file_name == file_name && one.digest == digest) {
                    return Ok(());
                }
                if view.attachments.len() >= ATTACHMENTS_MAX {
                    return Err(invalid("content", format!("an order has at most {ATTACHMENTS_MAX} attachments")));
                }
                let (id, user, name) = (view.revision + 1, actor.user.to_owned(), file_name.clone());
                view.attachments.push(OrderAttachment { id, file_name, size_bytes, digest, user });
                (OrderEventKind::Attached, Some(name))
            }
            Input::Detach(id) => {
                let at = view.attachments.iter().position(|one| one.id == id);
                let at = at.ok_or_else(|| ApiError::not_found(format!("attachment {id} of order {}", view.id)))?;
                if !actor.supervises && view.attachments[at].user != actor.user {
                    return Err(ApiError::new(Code::Denied, "only an operator may remove another user's attachment"));
                }
                (OrderEventKind::Detached, Some(view.attachments.remove(at).file_name))
            }
            Input::Deliver { address, secret } => {
                (view.state, view.address) = (OrderState::Ready, Some(address));
                view.times.ready_at.get_or_insert(now);
                self.secret = Some(secret);
                (OrderEventKind::Delivered, None)
            }
            Input::Complete => {
                view.times.ready_at = Some(now);
                self.end(now, user, OrderState::Done, None);
                return Ok(());
            }
            Input::Reject(reason) => {
                self.end(now, user, OrderState::Rejected, Some(reason));
                return Ok(());
            }
            Input::Cancel(reason) => {
                self.end(now, user, OrderState::Cancelled, Some(reason));
                return Ok(());
            }
        };
        self.record(now, user, event, detail);
        Ok(())
    }
}
