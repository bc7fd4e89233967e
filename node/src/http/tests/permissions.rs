//! The permissions of existing routes must not change, because users' roles and tokens rely on them.

use node_api::access::Permission::*;
use node_http::authorize::Need::{self, *};

macro_rules! rows {
    ($($need:expr => $($method:ident $($path:literal)+)+;)+) => { &[$($($((stringify!($method), $path, $need),)+)+)+] };
}

/// Method, path template and need of the oldest routes.
const ROUTES: &[(&str, &str, Need)] = rows! {
    Open => GET "/livez" "/readyz" "/metrics" "/version" "/v1/openapi.json" "/v1/status"
        "/v1/login-methods" "/v1/sso/login"
        "/v1/sso/callback" POST "/v1/callbacks/{adapter}" "/v1/sessions" "/v1/sessions:redeem" "/v1/sso/device"
        "/v1/sso/device:poll";
    AnyProject(View) => GET "/v1/tasks" "/v1/tasks:counts" "/v1/artifacts/{digest}/places" "/v1/reports/tasks";
    Region(Catalog) => GET "/v1/tasks:schema" "/v1/artifacts/{digest}" "/v1/watch" "/v1/credit/formula"
        "/v1/credit/scores" "/v1/credit/scores/{scored}" "/v1/credit/scores/{scored}/history" "/v1/credit/appeals"
        "/v1/credit/appeals/{appeal}" "/v1/credit/probes" "/v1/credit/probes/{probe}" "/v1/reports/capacity"
        "/v1/dictionary" "/v1/dictionary/releases" "/v1/dictionary/releases/{release}" "/v1/identifiers"
        "/v1/identifiers/{key}" "/v1/identifiers/{key}/history" "/v1/identifiers:statistics" "/v1/registry"
        "/v1/members" "/v1/members/{member}" "/v1/policy" "/v1/ring" "/v1/pools" "/v1/pool-definitions"
        "/v1/pool-definitions/{pool}" "/v1/pool-form" "/v1/pool-submissions" "/v1/pool-submissions/{id}"
        "/v1/pool-conflicts" "/v1/pool-precedence" "/v1/identifier-disputes" "/v1/partners/{partner}/statements"
        "/v1/partners/{partner}/statements:export" "/v1/partners" "/v1/partners/{partner}"
        "/v1/partners/{partner}/documents/{id}" "/v1/orders" "/v1/orders/{order}" POST "/v1/tasks:validate"
        "/v1/identifiers:decode" "/v1/identifiers:encode" "/v1/identifiers:resolve";
    AnyProject(Submit) => POST "/v1/tasks" "/v1/plans" "/v1/artifacts" "/v1/artifacts:missing"
        PUT "/v1/artifacts/{digest}" HEAD "/v1/artifacts/{digest}";
    Task(View) => GET "/v1/tasks/{id}" "/v1/tasks/{id}/events" "/v1/tasks/{id}/explain" "/v1/tasks/{id}/places"
        "/v1/tasks/{id}/artifacts" "/v1/tasks/{id}/document" POST "/v1/tasks/{id}/ticket";
    Task(Logs) => GET "/v1/tasks/{id}/logs" "/v1/tasks/{id}/logs:size" "/v1/tasks/{id}/logs:merged";
    Task(Cancel) => POST "/v1/tasks/{id}/cancel";
    Task(Submit) => POST "/v1/tasks/{id}/extend" "/v1/tasks/{id}/extend:quote" "/v1/tasks/{id}/retry";
    Task(Outputs) => GET "/v1/tasks/{id}/checkpoint";
    AnyProject(Secrets) => GET "/v1/secrets" PUT "/v1/secrets/{secret}" DELETE "/v1/secrets/{secret}";
    SignedIn => GET "/v1/quotas" "/v1/quotas/projects/{project}" "/v1/whoami" "/v1/projects" "/v1/projects/{project}"
        "/v1/users/{user}" "/v1/roles" "/v1/roles/{role}" "/v1/grants" "/v1/tokens" "/v1/tokens/{id}"
        DELETE "/v1/sessions/current" "/v1/tokens/{id}" POST "/v1/login-links" "/v1/tokens" "/v1/tokens:revoke"
        PUT "/v1/users/{user}/password";
    Region(Quotas) => PATCH "/v1/quotas/projects/{project}" "/v1/quotas/partners/{member}"
        DELETE "/v1/quotas/projects/{project}" "/v1/quotas/partners/{member}";
    Region(Inspect) => GET "/v1/quotas/partners/{member}" "/v1/scheduling-policy" "/v1/credit/holders/{member}/score"
        "/v1/credit/holders/{member}/history" "/v1/keys" "/v1/pools/{pool}/inventory" "/v1/adapters"
        "/v1/adapters/{adapter}" "/v1/adapters/{adapter}/logs" "/v1/adapters/{adapter}/servers"
        "/v1/adapters/{adapter}/test" "/v1/adapters/{adapter}/volumes" "/v1/guests" "/v1/workers" "/v1/workers/{worker}"
        "/v1/identifier-dispute-events" "/v1/order-templates" "/v1/order-templates/{pool}/{kind}"
        POST "/v1/scheduling-policy:preview";
    Region(Pools) => PUT "/v1/scheduling-policy" "/v1/tariffs/{tariff}" "/v1/pool-precedence"
        "/v1/order-templates/{pool}/{kind}" POST "/v1/scheduling-policy:reset" "/v1/guests/{id}/evict"
        "/v1/pools/{pool}/cordon" "/v1/pools/{pool}/drain" "/v1/pools/{pool}/signal" "/v1/pools/{pool}/uncordon"
        "/v1/region/cordon" "/v1/region/drain" "/v1/region/uncordon" "/v1/workers/{worker}/drain"
        "/v1/workers/{worker}/uncordon" "/v1/pool-definitions/{pool}/forget" "/v1/pool-submissions/{id}/approve"
        "/v1/pool-submissions/{id}/reject" "/v1/mail:test" DELETE "/v1/tariffs/{tariff}"
        "/v1/order-templates/{pool}/{kind}";
    Region(Supply) => POST "/v1/credit/appeals" "/v1/pool-definitions/{pool}/activate"
        "/v1/pool-definitions/{pool}/deactivate" "/v1/pool-definitions/{pool}/retire" "/v1/pool-definitions:import"
        "/v1/pool-form" "/v1/pool-submissions" "/v1/pool-submissions/{id}/withdraw" "/v1/partners"
        "/v1/partners/{partner}/documents" "/v1/orders/{order}/actions" "/v1/orders/{order}/comments"
        "/v1/orders/{order}/attachments" PUT "/v1/pool-definitions/{pool}" "/v1/orders/{order}/access"
        PATCH "/v1/partners/{partner}" DELETE "/v1/partners/{partner}/documents/{id}"
        "/v1/orders/{order}/attachments/{id}" GET "/v1/orders/{order}/command" "/v1/orders/{order}/attachments/{id}"
        "/v1/reports/orders";
    Region(Partners) => POST "/v1/credit/appeals/{appeal}/decision" "/v1/credit/probes" "/v1/credit/probes:quote"
        "/v1/partners/{partner}/decisions";
    Region(Cost) => GET "/v1/tariffs" "/v1/tariffs/{tariff}" "/v1/ledger/entries" "/v1/statements"
        "/v1/statements/{statement}" "/v1/invoices" "/v1/invoices/{invoice}" "/v1/invoices/{invoice}/html"
        "/v1/partner-balances" "/v1/partner-balances:totals" "/v1/payments";
    AnyProject(Cost) => GET "/v1/budgets" "/v1/budgets/{project}/{currency}/{span}" "/v1/receipts"
        "/v1/receipts/{receipt}" "/v1/ledger/balances" "/v1/charges" "/v1/reports/usage" "/v1/reports/cost";
    Region(Settle) => PUT "/v1/budgets/{project}/{currency}/{span}" DELETE "/v1/budgets/{project}/{currency}/{span}"
        POST "/v1/receipts/{receipt}/correct" "/v1/receipts/{receipt}/approve" "/v1/statements:close"
        "/v1/statements/{statement}/approve" "/v1/payments" "/v1/payments:confirm" "/v1/payments:reject"
        GET "/v1/netting";
    Task(Cost) => GET "/v1/tasks/{id}/cost";
    AnyProject(Machines) => GET "/v1/operations" "/v1/operations/{id}" "/v1/orders/{order}/access" POST "/v1/operations"
        "/v1/operations/{id}/look";
    Region(Identifiers) => POST "/v1/identifiers" "/v1/identifiers/{key}/retire" "/v1/identifiers:register"
        PUT "/v1/identifiers/{key}";
    Region(Dictionary) => POST "/v1/dictionary/releases";
    Region(Backup) => POST "/v1/registry/snapshots" "/v1/checkpoints";
    Region(Audit) => GET "/v1/audit" "/v1/audit/{seq}" "/v1/audit/checkpoints/{region}" "/v1/audit:export"
        "/v1/audit:verify";
    Region(Members) => POST "/v1/keys:rotate" "/v1/members/invitations" "/v1/members/invitations:revoke"
        "/v1/members/{member}/location" "/v1/members/{member}/approve" "/v1/members/{member}/enterprises"
        "/v1/members/{member}/expel" "/v1/members/{member}/recover" "/v1/members/{member}/resume"
        "/v1/members/{member}/suspend" GET "/v1/members/invitations" DELETE "/v1/members/invitations/{id}"
        PATCH "/v1/policy";
    Region(Alerts) => GET "/v1/alerts" "/v1/alerts/{id}" POST "/v1/alerts/{id}/acknowledge" DELETE "/v1/alerts/{id}";
    Region(Adapters) => POST "/v1/workers:invite" "/v1/adapters" "/v1/adapters/{adapter}/addition"
        "/v1/adapters/{adapter}/reset" "/v1/adapters/{adapter}/rollback" "/v1/adapters/{adapter}/swap"
        "/v1/adapters/{adapter}/test" DELETE "/v1/workers/{worker}" "/v1/adapters/{adapter}"
        "/v1/adapters/{adapter}/addition" GET "/v1/adapters/{adapter}/addition";
    AnyProject(Grant) => POST "/v1/grants" DELETE "/v1/grants/{id}";
    Region(Directory) => GET "/v1/users" "/v1/groups" "/v1/groups/{group}";
    Region(Users) => POST "/v1/projects" "/v1/users" "/v1/groups" "/v1/roles" DELETE "/v1/projects/{project}"
        "/v1/users/{user}" "/v1/groups/{group}" "/v1/groups/{group}/members/{user}" "/v1/roles/{role}"
        PATCH "/v1/users/{user}" "/v1/roles/{role}" PUT "/v1/groups/{group}/members/{user}";
};

#[test]
fn routes_keep_their_permissions() {
    let api = serde_json::to_value(crate::app::features::routes().into_openapi()).expect("JSON");
    for (method, path, need) in ROUTES {
        assert_eq!(api["paths"][path][method.to_lowercase()]["x-need"], serde_json::json!(need), "{method} {path}");
    }
}
