//! The permission that each route needs. A route that is not listed is refused to everyone but the node's API key.

use crate::audited;
use crate::caller::Caller;
use crate::state::AppState;
use Need::{AnyProject, Open, Region, SignedIn, Task};
use axum::http::Method;
use node_api::access::Permission::{self, *};
use node_api::problem::{ApiError, Code};
use std::collections::HashMap;
use std::sync::LazyLock;

/// What a caller needs for a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// No credentials.
    Open,
    /// Valid credentials.
    SignedIn,
    /// The permission for the region.
    Region(Permission),
    /// The permission in some project. The handler checks the project of each object.
    AnyProject(Permission),
    /// The permission in the project of the task `{id}`.
    Task(Permission),
}

/// Method, path template and need of every route.
#[rustfmt::skip]
pub const ROUTES: &[(&str, &str, Need)] = &[
    // The node itself.
    ("GET", "/livez", Open),
    ("GET", "/readyz", Open),
    ("GET", "/metrics", Open),
    ("GET", "/version", Open),
    ("GET", "/v1/openapi.json", Open),
    // These handlers check credentials of their own.
    ("POST", "/v1/callbacks/{adapter}", Open),
    ("POST", "/v1/sessions", Open),
    ("POST", "/v1/sessions:redeem", Open),
    ("GET", "/v1/login-methods", Open),
    ("GET", "/v1/sso/login", Open),
    ("GET", "/v1/sso/callback", Open),
    ("POST", "/v1/sso/device", Open),
    ("POST", "/v1/sso/device:poll", Open),
    // Tasks and their data.
    ("GET", "/v1/tasks", AnyProject(View)),
    ("GET", "/v1/tasks:counts", AnyProject(View)),
    ("GET", "/v1/tasks:schema", Region(Catalog)),
    ("POST", "/v1/tasks:validate", Region(Catalog)),
    ("POST", "/v1/tasks", AnyProject(Submit)),
    ("POST", "/v1/plans", AnyProject(Submit)),
    ("POST", "/v1/artifacts", AnyProject(Submit)),
    ("POST", "/v1/artifacts:missing", AnyProject(Submit)),
    ("PUT", "/v1/artifacts/{digest}", AnyProject(Submit)),
    ("HEAD", "/v1/artifacts/{digest}", AnyProject(Submit)),
    ("GET", "/v1/artifacts/{digest}", Region(Catalog)),
    ("GET", "/v1/tasks/{id}", Task(View)),
    ("GET", "/v1/tasks/{id}/events", Task(View)),
    ("GET", "/v1/tasks/{id}/explain", Task(View)),
    ("GET", "/v1/tasks/{id}/purchase", Task(View)),
    ("GET", "/v1/tasks/{id}/reports", Task(Outputs)),
    ("GET", "/v1/tasks/{id}/places", Task(View)),
    ("GET", "/v1/tasks/{id}/artifacts", Task(View)),
    ("GET", "/v1/tasks/{id}/logs", Task(Logs)),
    ("GET", "/v1/tasks/{id}/logs:size", Task(Logs)),
    ("GET", "/v1/tasks/{id}/logs:merged", Task(Logs)),
    ("GET", "/v1/tasks/{id}/document", Task(View)),
    ("POST", "/v1/tasks/{id}/cancel", Task(Cancel)),
    ("POST", "/v1/tasks/{id}/retry", Task(Submit)),
    ("POST", "/v1/tasks/{id}/ticket", Task(View)),
    ("GET", "/v1/artifacts/{digest}/places", AnyProject(View)),
    ("GET", "/v1/watch", Region(Catalog)),
    ("GET", "/v1/tasks/{id}/checkpoint", Task(Outputs)),
    ("GET", "/v1/tasks/{id}/checkpoints", Task(Outputs)),
    // Stored results.
    ("GET", "/v1/storage", Region(Catalog)),
    ("GET", "/v1/storage/tasks", AnyProject(View)),
    ("DELETE", "/v1/tasks/{id}/results", Task(Cancel)),
    // Secrets.
    ("GET", "/v1/secrets", AnyProject(Secrets)),
    ("PUT", "/v1/secrets/{secret}", AnyProject(Secrets)),
    ("DELETE", "/v1/secrets/{secret}", AnyProject(Secrets)),
    // Quotas. With `SignedIn`, the handler limits the caller to its own projects.
    ("GET", "/v1/quotas", SignedIn),
    ("GET", "/v1/quotas/projects/{project}", SignedIn),
    ("PATCH", "/v1/quotas/projects/{project}", Region(Quotas)),
    ("DELETE", "/v1/quotas/projects/{project}", Region(Quotas)),
    ("GET", "/v1/quotas/partners/{member}", Region(Inspect)),
    ("PATCH", "/v1/quotas/partners/{member}", Region(Quotas)),
    ("DELETE", "/v1/quotas/partners/{member}", Region(Quotas)),
    // The scheduling policy.
    ("GET", "/v1/scheduling-policy", Region(Inspect)),
    ("POST", "/v1/scheduling-policy:preview", Region(Inspect)),
    ("PUT", "/v1/scheduling-policy", Region(Pools)),
    ("POST", "/v1/scheduling-policy:reset", Region(Pools)),
    // Credit. The handlers limit a partner's staff to that partner.
    ("GET", "/v1/credit/formula", Region(Catalog)),
    ("GET", "/v1/credit/scores", Region(Catalog)),
    ("GET", "/v1/credit/scores/{scored}", Region(Catalog)),
    ("GET", "/v1/credit/scores/{scored}/history", Region(Catalog)),
    ("GET", "/v1/credit/holders/{member}/score", Region(Inspect)),
    ("GET", "/v1/credit/holders/{member}/history", Region(Inspect)),
    ("GET", "/v1/credit/appeals", Region(Catalog)),
    ("POST", "/v1/credit/appeals", Region(Supply)),
    ("GET", "/v1/credit/appeals/{appeal}", Region(Catalog)),
    ("POST", "/v1/credit/appeals/{appeal}/decision", Region(Partners)),
    ("GET", "/v1/credit/probes", Region(Catalog)),
    ("POST", "/v1/credit/probes", Region(Partners)),
    ("GET", "/v1/credit/probes/{probe}", Region(Catalog)),
    // Tariffs and budgets.
    ("GET", "/v1/tariffs", Region(Cost)),
    ("GET", "/v1/tariffs/{tariff}", Region(Cost)),
    ("PUT", "/v1/tariffs/{tariff}", Region(Pools)),
    ("DELETE", "/v1/tariffs/{tariff}", Region(Pools)),
    ("GET", "/v1/budgets", AnyProject(Cost)),
    ("GET", "/v1/budgets/{project}/{currency}/{span}", AnyProject(Cost)),
    ("PUT", "/v1/budgets/{project}/{currency}/{span}", Region(Settle)),
    ("DELETE", "/v1/budgets/{project}/{currency}/{span}", Region(Settle)),
    // Billing.
    ("GET", "/v1/tasks/{id}/cost", Task(Cost)),
    ("GET", "/v1/receipts", AnyProject(Cost)),
    ("GET", "/v1/receipts/{receipt}", AnyProject(Cost)),
    ("POST", "/v1/receipts/{receipt}/correct", Region(Settle)),
    ("POST", "/v1/receipts/{receipt}/approve", Region(Settle)),
    ("GET", "/v1/ledger/balances", AnyProject(Cost)),
    ("GET", "/v1/ledger/entries", Region(Cost)),
    ("GET", "/v1/statements", Region(Cost)),
    ("GET", "/v1/statements/{statement}", Region(Cost)),
    ("POST", "/v1/statements:close", Region(Settle)),
    ("POST", "/v1/statements/{statement}/approve", Region(Settle)),
    ("GET", "/v1/invoices", Region(Cost)),
    ("GET", "/v1/invoices/{invoice}", Region(Cost)),
    ("GET", "/v1/invoices/{invoice}/html", Region(Cost)),
    ("GET", "/v1/charges", AnyProject(Cost)),
    ("GET", "/v1/partner-balances", Region(Cost)),
    ("GET", "/v1/payments", Region(Cost)),
    ("POST", "/v1/payments", Region(Settle)),
    ("POST", "/v1/payments:confirm", Region(Settle)),
    ("POST", "/v1/payments:reject", Region(Settle)),
    ("GET", "/v1/netting", Region(Settle)),
    // Reports.
    ("GET", "/v1/reports/capacity", Region(Catalog)),
    ("GET", "/v1/reports/tasks", AnyProject(View)),
    ("GET", "/v1/reports/usage", AnyProject(Cost)),
    ("GET", "/v1/reports/cost", AnyProject(Cost)),
    // Machines.
    ("GET", "/v1/operations", AnyProject(Machines)),
    ("POST", "/v1/operations", AnyProject(Machines)),
    ("GET", "/v1/operations/{id}", AnyProject(Machines)),
    ("POST", "/v1/operations/{id}/look", AnyProject(Machines)),
    // The registry.
    ("GET", "/v1/dictionary", Region(Catalog)),
    ("GET", "/v1/dictionary/releases", Region(Catalog)),
    ("GET", "/v1/dictionary/releases/{release}", Region(Catalog)),
    ("GET", "/v1/identifiers", Region(Catalog)),
    ("GET", "/v1/identifiers/{key}", Region(Catalog)),
    ("GET", "/v1/identifiers/{key}/history", Region(Catalog)),
    ("POST", "/v1/identifiers:decode", Region(Catalog)),
    ("POST", "/v1/identifiers:encode", Region(Catalog)),
    ("POST", "/v1/identifiers:resolve", Region(Catalog)),
    ("GET", "/v1/identifiers:statistics", Region(Catalog)),
    ("GET", "/v1/registry", Region(Catalog)),
    ("POST", "/v1/identifiers", Region(Identifiers)),
    ("PUT", "/v1/identifiers/{key}", Region(Identifiers)),
    ("POST", "/v1/identifiers/{key}/retire", Region(Identifiers)),
    ("POST", "/v1/identifiers:register", Region(Identifiers)),
    ("POST", "/v1/dictionary/releases", Region(Dictionary)),
    ("POST", "/v1/registry/snapshots", Region(Backup)),
    ("POST", "/v1/checkpoints", Region(Backup)),
    // The audit log.
    ("GET", "/v1/audit", Region(Audit)),
    ("GET", "/v1/audit/{seq}", Region(Audit)),
    ("GET", "/v1/audit/checkpoints/{region}", Region(Audit)),
    ("GET", "/v1/audit:export", Region(Audit)),
    ("GET", "/v1/audit:verify", Region(Audit)),
    // Membership.
    ("GET", "/v1/members", Region(Catalog)),
    ("GET", "/v1/members/{member}", Region(Catalog)),
    ("GET", "/v1/policy", Region(Catalog)),
    ("GET", "/v1/ring", Region(Catalog)),
    ("GET", "/v1/keys", Region(Inspect)),
    ("POST", "/v1/keys:rotate", Region(Members)),
    ("GET", "/v1/members/invitations", Region(Members)),
    ("POST", "/v1/members/invitations", Region(Members)),
    ("POST", "/v1/members/invitations:revoke", Region(Members)),
    ("DELETE", "/v1/members/invitations/{id}", Region(Members)),
    ("POST", "/v1/members/{member}/location", Region(Members)),
    ("POST", "/v1/members/{member}/approve", Region(Members)),
    ("POST", "/v1/members/{member}/enterprises", Region(Members)),
    ("POST", "/v1/members/{member}/expel", Region(Members)),
    ("POST", "/v1/members/{member}/recover", Region(Members)),
    ("POST", "/v1/members/{member}/resume", Region(Members)),
    ("POST", "/v1/members/{member}/suspend", Region(Members)),
    ("PATCH", "/v1/policy", Region(Members)),
    // Alerts.
    ("GET", "/v1/alerts", Region(Alerts)),
    ("GET", "/v1/alerts/{id}", Region(Alerts)),
    ("POST", "/v1/alerts/{id}/acknowledge", Region(Alerts)),
    ("DELETE", "/v1/alerts/{id}", Region(Alerts)),
    // Pools and adapters.
    ("GET", "/v1/pools", Region(Catalog)),
    ("GET", "/v1/pools/{pool}/inventory", Region(Inspect)),
    ("GET", "/v1/adapters", Region(Inspect)),
    ("GET", "/v1/adapters/{adapter}", Region(Inspect)),
    ("GET", "/v1/adapters/{adapter}/logs", Region(Inspect)),
    ("GET", "/v1/adapters/{adapter}/servers", Region(Inspect)),
    ("GET", "/v1/adapters/{adapter}/test", Region(Inspect)),
    ("GET", "/v1/adapters/{adapter}/volumes", Region(Inspect)),
    ("GET", "/v1/guests", Region(Inspect)),
    ("POST", "/v1/guests/{id}/evict", Region(Pools)),
    ("POST", "/v1/pools/{pool}/cordon", Region(Pools)),
    ("POST", "/v1/pools/{pool}/drain", Region(Pools)),
    ("POST", "/v1/pools/{pool}/signal", Region(Pools)),
    ("POST", "/v1/pools/{pool}/uncordon", Region(Pools)),
    ("POST", "/v1/region/cordon", Region(Pools)),
    ("POST", "/v1/region/drain", Region(Pools)),
    ("POST", "/v1/region/uncordon", Region(Pools)),
    ("GET", "/v1/workers", Region(Inspect)),
    ("GET", "/v1/workers/{worker}", Region(Inspect)),
    ("POST", "/v1/workers/{worker}/drain", Region(Pools)),
    ("POST", "/v1/workers/{worker}/uncordon", Region(Pools)),
    ("POST", "/v1/workers:invite", Region(Adapters)),
    ("DELETE", "/v1/workers/{worker}", Region(Adapters)),
    ("POST", "/v1/adapters", Region(Adapters)),
    ("DELETE", "/v1/adapters/{adapter}", Region(Adapters)),
    ("GET", "/v1/adapters/{adapter}/addition", Region(Adapters)),
    ("POST", "/v1/adapters/{adapter}/addition", Region(Adapters)),
    ("DELETE", "/v1/adapters/{adapter}/addition", Region(Adapters)),
    ("POST", "/v1/adapters/{adapter}/reset", Region(Adapters)),
    ("POST", "/v1/adapters/{adapter}/rollback", Region(Adapters)),
    ("POST", "/v1/adapters/{adapter}/swap", Region(Adapters)),
    ("POST", "/v1/adapters/{adapter}/test", Region(Adapters)),
    // Pool definitions and partners. The handlers limit a partner's staff to that partner.
    ("GET", "/v1/pool-definitions", Region(Catalog)),
    ("GET", "/v1/pool-definitions/{pool}", Region(Catalog)),
    ("PUT", "/v1/pool-definitions/{pool}", Region(Supply)),
    ("POST", "/v1/pool-definitions/{pool}/activate", Region(Supply)),
    ("POST", "/v1/pool-definitions/{pool}/deactivate", Region(Supply)),
    ("POST", "/v1/pool-definitions/{pool}/retire", Region(Supply)),
    ("POST", "/v1/pool-definitions:import", Region(Supply)),
    ("POST", "/v1/pool-definitions/{pool}/forget", Region(Pools)),
    ("GET", "/v1/pool-form", Region(Catalog)),
    ("POST", "/v1/pool-form", Region(Supply)),
    ("GET", "/v1/pool-submissions", Region(Catalog)),
    ("POST", "/v1/pool-submissions", Region(Supply)),
    ("GET", "/v1/pool-submissions/{id}", Region(Catalog)),
    ("POST", "/v1/pool-submissions/{id}/approve", Region(Pools)),
    ("POST", "/v1/pool-submissions/{id}/reject", Region(Pools)),
    ("POST", "/v1/pool-submissions/{id}/withdraw", Region(Supply)),
    ("GET", "/v1/pool-conflicts", Region(Catalog)),
    ("GET", "/v1/pool-precedence", Region(Catalog)),
    ("PUT", "/v1/pool-precedence", Region(Pools)),
    ("GET", "/v1/identifier-disputes", Region(Catalog)),
    ("GET", "/v1/identifier-dispute-events", Region(Inspect)),
    ("GET", "/v1/partners/{partner}/statements", Region(Catalog)),
    ("GET", "/v1/partners/{partner}/statements:export", Region(Catalog)),
    ("GET", "/v1/partners", Region(Catalog)),
    ("GET", "/v1/partners/{partner}", Region(Catalog)),
    ("GET", "/v1/partners/{partner}/documents/{id}", Region(Catalog)),
    ("POST", "/v1/partners", Region(Supply)),
    ("PATCH", "/v1/partners/{partner}", Region(Supply)),
    ("POST", "/v1/partners/{partner}/documents", Region(Supply)),
    ("DELETE", "/v1/partners/{partner}/documents/{id}", Region(Supply)),
    ("POST", "/v1/partners/{partner}/decisions", Region(Partners)),
    // Work orders. The handlers limit a partner's staff to that partner, and a requester to the own orders.
    ("GET", "/v1/orders", Region(Catalog)),
    ("GET", "/v1/orders/{order}", Region(Catalog)),
    ("GET", "/v1/orders/{order}/access", AnyProject(Machines)),
    ("PUT", "/v1/orders/{order}/access", Region(Supply)),
    ("GET", "/v1/orders/{order}/command", Region(Supply)),
    ("POST", "/v1/orders/{order}/actions", Region(Supply)),
    ("POST", "/v1/orders/{order}/comments", Region(Supply)),
    ("POST", "/v1/orders/{order}/attachments", Region(Supply)),
    ("GET", "/v1/orders/{order}/attachments/{id}", Region(Supply)),
    ("DELETE", "/v1/orders/{order}/attachments/{id}", Region(Supply)),
    ("GET", "/v1/reports/orders", Region(Supply)),
    ("GET", "/v1/order-templates", Region(Inspect)),
    ("GET", "/v1/order-templates/{pool}/{kind}", Region(Inspect)),
    ("PUT", "/v1/order-templates/{pool}/{kind}", Region(Pools)),
    ("DELETE", "/v1/order-templates/{pool}/{kind}", Region(Pools)),
    ("POST", "/v1/mail:test", Region(Pools)),
    // Access control. With `SignedIn`, the handler limits the caller to its own account, projects and tokens.
    ("GET", "/v1/whoami", SignedIn),
    ("DELETE", "/v1/sessions/current", SignedIn),
    ("POST", "/v1/login-links", SignedIn),
    ("GET", "/v1/projects", SignedIn),
    ("GET", "/v1/projects/{project}", SignedIn),
    ("GET", "/v1/users/{user}", SignedIn),
    ("PUT", "/v1/users/{user}/password", SignedIn),
    ("GET", "/v1/roles", SignedIn),
    ("GET", "/v1/roles/{role}", SignedIn),
    ("GET", "/v1/grants", SignedIn),
    ("GET", "/v1/tokens", SignedIn),
    ("POST", "/v1/tokens", SignedIn),
    ("POST", "/v1/tokens:revoke", SignedIn),
    ("GET", "/v1/tokens/{id}", SignedIn),
    ("DELETE", "/v1/tokens/{id}", SignedIn),
    ("POST", "/v1/grants", AnyProject(Grant)),
    ("DELETE", "/v1/grants/{id}", AnyProject(Grant)),
    ("GET", "/v1/users", Region(Directory)),
    ("GET", "/v1/groups", Region(Directory)),
    ("GET", "/v1/groups/{group}", Region(Directory)),
    ("POST", "/v1/projects", Region(Users)),
    ("DELETE", "/v1/projects/{project}", Region(Users)),
    ("POST", "/v1/users", Region(Users)),
    ("PATCH", "/v1/users/{user}", Region(Users)),
    ("DELETE", "/v1/users/{user}", Region(Users)),
    ("POST", "/v1/groups", Region(Users)),
    ("DELETE", "/v1/groups/{group}", Region(Users)),
    ("PUT", "/v1/groups/{group}/members/{user}", Region(Users)),
    ("DELETE", "/v1/groups/{group}/members/{user}", Region(Users)),
    ("POST", "/v1/roles", Region(Users)),
    ("PATCH", "/v1/roles/{role}", Region(Users)),
    ("DELETE", "/v1/roles/{role}", Region(Users)),
];

/// Looks up a route. `HEAD` needs what `GET` needs, unless it is listed itself.
pub fn need_of(method: &Method, template: &str) -> Option<Need> {
    type Methods = Vec<(&'static str, Need)>;
    static BY_PATH: LazyLock<HashMap<&str, Methods>> = LazyLock::new(|| {
        let mut by_path: HashMap<&str, Methods> = HashMap::new();
        ROUTES.iter().for_each(|(method, path, need)| by_path.entry(path).or_default().push((method, *need)));
        by_path
    });
    let methods = BY_PATH.get(template)?;
    let find = |method: &str| methods.iter().find(|(listed, _)| *listed == method).map(|(_, need)| *need);
    find(method.as_str()).or_else(|| find("GET").filter(|_| method == Method::HEAD))
}

/// Checks that `caller` may use a route.
pub(crate) async fn authorize(
    state: &AppState,
    caller: &Caller,
    need: Option<Need>,
    path: &str,
) -> Result<(), ApiError> {
    if let Some(ticket) = caller.ticket() {
        return crate::ticket::authorize(state, ticket, need, path).await;
    }
    let denied = |detail: String| Err(ApiError::new(Code::Denied, detail));
    match need {
        None if caller.credential().is_some() => {
            denied("only the node's API key may use this method and path".to_owned())
        }
        None | Some(Open | SignedIn) => Ok(()),
        Some(Region(permission)) => caller.require(permission, None),
        Some(AnyProject(permission) | Task(permission)) if !caller.rights().anywhere(permission) => {
            denied(format!("{} lacks the permission `{permission}` in every project", caller.user()))
        }
        Some(Task(permission)) if !caller.rights().everywhere(permission) => {
            authorize_task(state, caller, permission, path.split('/').nth(3).unwrap_or_default()).await
        }
        Some(AnyProject(_) | Task(_)) => Ok(()),
    }
}

/// A task that the caller may not see is reported exactly like one that does not exist.
async fn authorize_task(state: &AppState, caller: &Caller, permission: Permission, id: &str) -> Result<(), ApiError> {
    let id = id.parse().map_err(|error: cpi::ids::ParseIdError| ApiError::parameter("id", error.to_string()))?;
    let absent = || ApiError::not_found(format!("task {id} in your projects at this node"));
    match state.services().tasks()?.get(id).await.inspect(|task| audited::note_project(&task.project)) {
        Ok(task) if caller.may(permission, &task.project) => Ok(()),
        Ok(task) if caller.may(View, &task.project) => caller.require(permission, Some(&task.project)),
        Ok(_) => Err(audited::hidden(absent())),
        Err(error) if error.code != Code::NotFound => Err(error),
        _ => Err(absent()),
    }
}
