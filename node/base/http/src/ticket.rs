//! Requests that present a ticket. A ticket opens the routes of one task and the downloads of its files, and nothing else.

use crate::authorize::Need;
use crate::caller::Caller;
use crate::state::AppState;
use async_trait::async_trait;
use cpi::ids::TaskId;
use node_api::access::{Permission, Permissions};
use node_api::problem::{ApiError, Code};
use std::sync::Arc;
use std::time::Duration;

/// How often the ticket of an open stream is confirmed again.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);

/// A ticket with a valid signature.
#[derive(Clone)]
pub struct Ticket {
    /// Its task.
    pub task: TaskId,
    /// What it allows.
    pub permissions: Permissions,
    /// The secret as it was presented.
    pub text: String,
}

impl std::fmt::Debug for Ticket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ticket").field("task", &self.task).finish_non_exhaustive()
    }
}

/// Verifies tickets. `node-tasks` implements it, and depends on this crate for its routes.
#[async_trait]
pub trait TicketAuthority: Send + Sync {
    /// Verifies a ticket's signature and expiry.
    fn authenticate(&self, text: &str) -> Result<Caller, ApiError>;
    /// Checks that the ticket is still valid, that its task is stored here and has the signer as its origin, and that
    /// the origin has not withdrawn it.
    async fn confirm(&self, ticket: &Ticket) -> Result<(), ApiError>;
}

fn authority(state: &AppState) -> Result<&Arc<dyn TicketAuthority>, ApiError> {
    state.extension().ok_or_else(|| ApiError::new(Code::Unauthenticated, "this node accepts no tickets"))
}

pub(crate) fn authenticate(state: &AppState, text: &[u8]) -> Result<Caller, ApiError> {
    authority(state)?.authenticate(str::from_utf8(text).unwrap_or_default())
}

/// Checks that `ticket` opens the route.
pub(crate) async fn authorize(
    state: &AppState,
    ticket: &Ticket,
    need: Option<Need>,
    path: &str,
) -> Result<(), ApiError> {
    let denied = |detail: String| Err(ApiError::new(Code::Denied, detail).hint("Use a token at the task's origin."));
    match (need, &path.split('/').skip(2).collect::<Vec<_>>()[..]) {
        (_, ["tasks", _, "ticket"]) => return denied("a ticket cannot be used to get another ticket".to_owned()),
        (_, ["tasks", _, "results"]) => return denied("a ticket cannot be used to delete results".to_owned()),
        (Some(Need::Task(permission)), ["tasks", id, ..]) => {
            if id.parse().ok() != Some(ticket.task) {
                return Err(ApiError::not_found("task with this id for this ticket"));
            }
            if !ticket.permissions.has(permission) {
                return denied(format!("the ticket lacks the permission `{permission}`"));
            }
        }
        // The handler checks that the artifact belongs to the task.
        (Some(Need::Region(Permission::Catalog)), ["artifacts", _] | ["artifacts:received"]) => {}
        _ => return denied(format!("a ticket is valid only for task {} and its files", ticket.task)),
    }
    authority(state)?.confirm(ticket).await
}

/// Resolves once `ticket` is no longer valid.
pub(crate) async fn withdrawn(state: AppState, ticket: Ticket) {
    let Ok(authority) = authority(&state) else { return };
    loop {
        tokio::time::sleep(CONFIRM_EVERY).await;
        if authority.confirm(&ticket).await.is_err_and(|error| !error.code.is_retryable()) {
            return;
        }
    }
}
