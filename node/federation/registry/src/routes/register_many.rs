//! `/v1/identifiers:register`: registers many identifiers in one signed command.

use crate::identifiers::IdentifierService;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use consensus_registry::command::REGISTRATIONS_MAX;
use node_api::identifiers::requests::{IdentifierTexts, RegisterResult, RegisterResults};
use node_api::problem::{ApiError, FieldError};
use node_http::extract::Json;
use node_http::fresh::Fresh;
use node_http::idempotency::{Answer, key_of};
use node_http::state::AppState;
use std::sync::Arc;

/// Registers up to 500 identifiers under this member in one signed command. Each succeeds or fails independently.
/// Repeating the call changes nothing; with an `Idempotency-Key`, it returns the first response.
#[utoipa::path(post, path = "/v1/identifiers:register", tag = "identifiers", request_body = IdentifierTexts,
    params(("Idempotency-Key" = Option<String>, Header, description = "A retry with the same key returns the first response")),
    responses(
        (status = 200, description = "Processed; see the result for each identifier", body = RegisterResults),
        (status = 202, description = "Stored on this node, waiting for a quorum", body = RegisterResults)))]
pub async fn register_many(
    State(state): State<AppState>,
    headers: HeaderMap,
    Json(body): Json<IdentifierTexts>,
) -> Result<Response, ApiError> {
    if !(1..=REGISTRATIONS_MAX).contains(&body.cpis.len()) {
        return Err(ApiError::field(FieldError::new("cpis", format!("expected 1 to {REGISTRATIONS_MAX} identifiers"))));
    }
    state.check_free_space()?;
    let service = Arc::clone(state.service::<Arc<IdentifierService>>()?);
    let scope = "register-many";
    let whole = serde_json::to_value(&body).expect("texts have only plain fields");
    let perform = || perform(Arc::clone(&service), body.cpis);
    let response = state.repeats().once(key_of(&headers)?, scope, &whole, perform).await?;
    let status = StatusCode::from_u16(response.status).expect("a status of ours");
    Ok(Fresh(service.registry().freshness(), (status, Json(response.body)).into_response()).into_response())
}

async fn perform(service: Arc<IdentifierService>, cpis: Vec<String>) -> Result<Answer, ApiError> {
    let checks: Vec<_> = cpis.iter().map(|text| service.check_registration(text)).collect();
    let allowed = cpis.into_iter().zip(&checks).filter(|(_, check)| check.is_ok());
    let allowed: Vec<String> = allowed.map(|(text, _)| text).collect();

    let mut registered = service.register_many(&allowed).await?.into_iter();
    let mut next = || registered.next().expect("one result for each identifier").map_err(ApiError::from);
    let responses: Vec<_> = checks.into_iter().map(|check| check.and_then(|()| next())).collect();

    let waits = responses.iter().any(|response| response.as_ref().is_ok_and(|written| !written.committed));
    let results = responses.into_iter().map(|response| match response {
        Ok(written) => RegisterResult { identifier: Some(written.view), code: None, detail: None },
        Err(error) => RegisterResult { identifier: None, code: Some(error.code.text()), detail: Some(error.detail) },
    });
    let status = if waits { StatusCode::ACCEPTED } else { StatusCode::OK };
    let results = RegisterResults { results: results.collect() };
    let body = serde_json::to_value(&results).expect("results have only plain fields");
    Ok(Answer { status: status.as_u16(), etag: None, body })
}
