//! Tickets: credentials for one task, signed by its origin, that its custodians accept without knowing the origin's users.
//!
//! Issuing a ticket stores nothing. A custodian verifies the signature and then asks the origin whether the token that
//! requested the ticket still has its permissions. It relies on the signature alone only if the origin does not respond.

pub mod claims;
mod endpoints;
mod peers;
mod verdicts;

pub use endpoints::{OwnEndpoint, host_of};

use crate::service::{TaskError, TaskService, now_ms};
use async_trait::async_trait;
use claims::{Claims, refused};
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use endpoints::Endpoints;
use node_api::access::Permission::{Cancel, Logs, Outputs, View};
use node_api::access::{Owner, Permissions};
use node_api::problem::{ApiError, Code};
use node_api::tasks::TaskView;
use node_api::tasks::ticket::{CustodianView, TicketView};
use node_artifacts::TaskKeys as _;
use node_http::authenticate::Authority;
use node_http::caller::Caller;
use node_http::ticket::{Ticket, TicketAuthority};
use node_mesh::CallError;
use peers::Request;
use std::sync::Arc;
use std::time::Duration;
use verdicts::Verdicts;

/// How long the origin's verdict on a ticket is cached.
const VERDICT_FRESH_FOR: Duration = Duration::from_secs(2);
/// After this time without a response, the origin counts as down.
const ORIGIN_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of a cancellation that is forwarded to the task's holder.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(15);

/// Issues this region's tickets and verifies those of all members. Share it in an `Arc`.
pub struct Tickets {
    tasks: Arc<TaskService>,
    users: Arc<dyn Authority>,
    ttl_s: u64,
    endpoints: Endpoints,
    verdicts: Verdicts,
}

impl Tickets {
    /// Creates the service. Its tickets are valid for `ttl_s` seconds.
    pub fn new(tasks: Arc<TaskService>, users: Arc<dyn Authority>, ttl_s: u64) -> Self {
        Self { tasks, users, ttl_s, endpoints: Endpoints::default(), verdicts: Verdicts::default() }
    }

    /// Sets the endpoint that other origins name in their tickets. Only the first call has an effect.
    pub fn announce(&self, endpoint: OwnEndpoint) {
        let _ = self.endpoints.own.set(endpoint);
    }

    /// Makes the endpoint's URL follow `current`, which returns `None` while other sites cannot reach this node.
    pub fn derive_url(&self, current: Box<dyn Fn() -> Option<String> + Send + Sync>) {
        let _ = self.endpoints.current_url.set(current);
    }

    /// Issues a ticket with the permissions that `caller` holds on a task of this origin.
    pub(crate) async fn issue(&self, caller: &Caller, id: TaskId) -> Result<TicketView, ApiError> {
        let (task, parts) = (self.tasks.find(id)?, &self.tasks.parts);
        let (me, origin) = (parts.mesh.me(), parts.members.region(task.custody.origin));
        if task.custody.origin != me {
            let detail = format!("only the task's origin, {origin}, issues tickets for it");
            return Err(ApiError::new(Code::Conflict, detail).hint("Send the request there."));
        }
        let held = caller.rights().in_project(Owner::parse(&task.record.principal).project);
        let key = self.tasks.read_model().key(id);
        let claims = Claims {
            task: id,
            origin: me,
            user: key.as_ref().map_or_else(|| caller.user().to_owned(), |key| key.encrypt_text(caller.user())),
            token: caller.credential().map(|credential| credential.id.clone()),
            permissions: held & Permissions::from_iter([View, Cancel, Logs, Outputs]),
            expires_s: now_ms().div_ceil(1000) + self.ttl_s,
        };
        let custodians = task.custody.seats().filter(|member| *member != me).map(|member| async move {
            let endpoint = self.endpoints.of(&parts.mesh, member).await;
            let (url, certificate) = endpoint.map(|endpoint| (endpoint.url, endpoint.certificate)).unzip();
            CustodianView { region: parts.members.region(member), url, certificate: certificate.flatten() }
        });
        let custodians = futures::future::join_all(custodians);
        Ok(TicketView {
            ticket: claims.sign(&parts.federation.id, &parts.signing_key),
            key: key.filter(|_| held.has(Logs) && held.has(Outputs)).map(|key| key.to_text()),
            task: id.to_string(),
            origin,
            permissions: claims.permissions,
            expires_at: claims.expires_at(),
            custodians: custodians.await,
        })
    }

    /// Cancels the task of a confirmed ticket for `principal`. If another custodian holds the task, the ticket is
    /// forwarded to it, because a holder accepts a cancellation only with proof of the right to cancel.
    pub(crate) async fn cancel(&self, principal: &str, ticket: &Ticket) -> Result<TaskView, ApiError> {
        match self.tasks.cancel(principal, ticket.task).await {
            Err(TaskError::Refused(reason)) if reason.code == ReasonCode::NotPermitted => {}
            result => return Ok(result?),
        }
        let (holder, parts) = (self.tasks.find(ticket.task)?.custody.holder(), &self.tasks.parts);
        let forwarded = Request::Cancel(ticket.text.clone()).send::<()>(&parts.mesh, holder, CANCEL_TIMEOUT).await;
        if let Err(error) = forwarded {
            let cause = match error {
                CallError::Refused { message, .. } => format!("did not cancel it ({message})"),
                _ => "does not respond".to_owned(),
            };
            let detail = format!("{} manages the task and {cause}", parts.members.region(holder));
            let hint = "Retry once another custodian has adopted the task, which takes about 15 s.";
            return Err(ApiError::from(Reason::new(ReasonCode::OriginUnreachable, detail)).hint(hint));
        }
        // The cancellation is durable, but this custodian's copy may not show it yet.
        Ok(TaskView { cancel_requested: true, ..self.tasks.get(ticket.task)? })
    }

    async fn cancel_forwarded(&self, ticket: &str) -> Result<(), ApiError> {
        let claims = self.confirmed(ticket).await?;
        if !claims.permissions.has(Cancel) {
            return Err(ApiError::new(Code::Denied, "the ticket lacks the permission `cancel`"));
        }
        self.tasks.cancel(&self.principal(&claims), claims.task).await?;
        Ok(())
    }

    fn principal(&self, claims: &Claims) -> String {
        let key = self.tasks.read_model().key(claims.task).filter(|_| claims.origin == self.tasks.parts.mesh.me());
        let user = key.map_or_else(|| claims.user.clone(), |key| key.decrypt_text(&claims.user));
        self.tasks.ticket_holder(&user, claims.origin)
    }

    fn verify(&self, ticket: &str) -> Result<Claims, ApiError> {
        let parts = &self.tasks.parts;
        Claims::verify(ticket, &parts.federation.id, &parts.members, now_ms() / 1000)
    }

    /// Whether the ticket is this region's, and the token that requested it still holds all of its permissions.
    fn is_backed(&self, claims: &Claims) -> bool {
        let Ok(task) = self.tasks.find(claims.task) else { return false };
        let project = Owner::parse(&task.record.principal).project;
        let holds = |token: &String| {
            let rights = self.users.rights_of(token);
            rights.is_some_and(|rights| claims.permissions.without(rights.in_project(project)).is_empty())
        };
        claims.origin == self.tasks.parts.mesh.me() && claims.token.as_ref().is_none_or(holds)
    }

    async fn confirmed(&self, ticket: &str) -> Result<Claims, ApiError> {
        let (claims, parts) = (self.verify(ticket)?, &self.tasks.parts);
        // Without this check, any member could issue tickets for the tasks of all others.
        let task = self.tasks.read_model().task(claims.task).map_err(TaskError::from)?;
        if task.is_none_or(|task| task.custody.origin != claims.origin) {
            return Err(ApiError::not_found("task for this ticket at this node"));
        }
        let is_valid = match claims.origin == parts.mesh.me() {
            true => self.is_backed(&claims),
            false => self.ask_origin(ticket, &claims).await?,
        };
        if !is_valid {
            let origin = parts.members.region(claims.origin);
            let cause = "the token that requested it is no longer valid, or has lost a permission";
            return Err(refused(format!("{origin} has withdrawn the ticket: {cause}")));
        }
        Ok(claims)
    }

    /// If the origin is down, its last verdict applies, and a ticket that it was never asked about is valid.
    async fn ask_origin(&self, ticket: &str, claims: &Claims) -> Result<bool, ApiError> {
        if let Some(verdict) = self.verdicts.get(ticket).filter(|verdict| verdict.at.elapsed() < VERDICT_FRESH_FOR) {
            return Ok(verdict.is_valid);
        }
        let request = Request::IsValid(ticket.to_owned());
        let is_valid = match request.send::<bool>(&self.tasks.parts.mesh, claims.origin, ORIGIN_TIMEOUT).await {
            Ok(is_valid) => is_valid,
            // A full queue must not be mistaken for a lost origin, because a flood of requests can fill it.
            Err(CallError::Busy { .. }) => return Err(ApiError::new(Code::Busy, "the link to the origin is busy")),
            Err(_) => self.verdicts.get(ticket).is_none_or(|verdict| verdict.is_valid),
        };
        self.verdicts.insert(ticket, is_valid);
        Ok(is_valid)
    }
}

impl TaskService {
    /// The name under which a user of `origin` calls this node with a ticket.
    pub(crate) fn ticket_holder(&self, user: &str, origin: cpi::ids::MemberId) -> String {
        format!("{user}@{}", self.parts.members.region(origin))
    }
}

#[async_trait]
impl TicketAuthority for Tickets {
    fn authenticate(&self, text: &str) -> Result<Caller, ApiError> {
        let claims = self.verify(text)?;
        let ticket = Ticket { task: claims.task, permissions: claims.permissions, text: text.to_owned() };
        Ok(Caller::with_ticket(self.principal(&claims), ticket, claims.expires_s))
    }

    async fn confirm(&self, ticket: &Ticket) -> Result<(), ApiError> {
        self.confirmed(&ticket.text).await.map(drop)
    }
}
