//! `/v1/mail:test`.

use crate::outbox::Queued;
use crate::{Mailer, is_address};
use node_api::mail::{MailTest, MailTestResult};
use node_api::problem::{ApiError, Code, FieldError};
use node_http::caller::Caller;
use node_http::extract::{Json, Service};
use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![test => Region(Pools)]
}

/// Sends a test mail now, and returns the relay's reply. It is not retried.
#[utoipa::path(post, path = "/v1/mail:test", tag = "mail", request_body = MailTest,
    responses((status = 200, description = "The relay has accepted the mail", body = MailTestResult)))]
async fn test(
    mailer: Result<Service<Mailer>, ApiError>,
    caller: Caller,
    Json(MailTest { to }): Json<MailTest>,
) -> Result<Json<MailTestResult>, ApiError> {
    if !is_address(&to) {
        return Err(ApiError::field(FieldError::new("to", "expected one mail address, such as ann@example.com")));
    }
    node_http::audited::note("to", &to);
    let hint = "Check the `[mail]` section of the node's configuration; see docs/operate/monitoring.md.";
    let relay = mailer?.0.relay.ok_or_else(|| ApiError::new(Code::Conflict, "`mail.relay` is not set").hint(hint))?;
    let body = format!("{} sent this mail to check that a Causeway node can reach you.\n", caller.user());
    let reply = relay.send(&Queued::new(&to, "Test mail from Causeway", &body)).await.map_err(|error| {
        ApiError::new(Code::Refused, format!("the relay {} did not accept the mail: {error}", relay.name())).hint(hint)
    })?;
    Ok(Json(MailTestResult { relay: relay.name(), reply }))
}
