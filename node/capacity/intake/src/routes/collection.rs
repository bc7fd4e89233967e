//! `/v1/pool-form`, `/v1/pool-submissions`, `/v1/pool-conflicts` and `/v1/pool-precedence`.

use super::Late;
use super::pools::accepted_if_held;
use crate::Intake;
use crate::pools::FormQuery;
use axum::http::StatusCode;
use node_api::collection::{
    ClassValue, ForgetSource, NewSubmission, PoolForm, Precedence, SubmissionDecision, SubmissionState, SubmissionView,
};
use node_api::page::{Page, PageRequest};
use node_api::pool_definitions::{ImportResult, PoolDefinitionView};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};

type Answer = Result<Json<SubmissionView>, ApiError>;

/// Filters and paging.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct SubmissionQuery {
    /// Only submissions in this state.
    #[param(inline)]
    state: Option<SubmissionState>,
    /// Only those of this partner's staff.
    partner: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
}

/// Filter and paging.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct ConflictQuery {
    /// Only this pool.
    pool: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
}

/// Returns the JSON Schema of the form, with titles in English and Chinese, units, and the caller's choices.
#[utoipa::path(get, path = "/v1/pool-form", tag = "pools",
    responses((status = 200, description = "A JSON Schema with `x-title-zh`, `x-unit`, `x-choices` and `x-order`", body = Object)))]
pub(super) async fn form_schema(Service(intake): Service<Intake>, caller: Caller) -> Json<serde_json::Value> {
    Json(intake.form_schema(&caller))
}

/// Adds or changes a pool from a filled-in form. `field_errors` names the field of each problem.
#[utoipa::path(post, path = "/v1/pool-form", tag = "pools", params(FormQuery), request_body = PoolForm,
    responses((status = 200, description = "The changes", body = ImportResult),
        (status = 202, description = "The changes, which wait for a review", body = ImportResult)))]
pub(super) async fn submit_form(
    intake: Late,
    caller: Caller,
    Query(query): Query<FormQuery>,
    Json(form): Json<PoolForm>,
) -> Result<(StatusCode, Json<ImportResult>), ApiError> {
    intake?.0.submit_form(&caller, query, form).await.map(accepted_if_held)
}

/// Lists submissions, newest first. A partner's staff see only its own.
#[utoipa::path(get, path = "/v1/pool-submissions", tag = "pools", params(SubmissionQuery),
    responses((status = 200, description = "A page", body = Page<SubmissionView>)))]
pub(super) async fn submissions(
    Service(intake): Service<Intake>,
    caller: Caller,
    Query(query): Query<SubmissionQuery>,
) -> Result<Json<Page<SubmissionView>>, ApiError> {
    let SubmissionQuery { state, partner, limit, page_token } = query;
    let page = PageRequest::new(limit, page_token.as_deref(), &format!("submissions {state:?} {partner:?}"))?;
    let mut all = intake.submissions(&caller);
    all.retain(|one| state.is_none_or(|state| one.state == state) && (partner.is_none() || one.partner == partner));
    Ok(Json(page.cut(all, |one| format!("{:020}", u64::MAX - one.id))))
}

/// Submits a pool's definition for review. Repeating it returns the same submission.
#[utoipa::path(post, path = "/v1/pool-submissions", tag = "pools", request_body = NewSubmission,
    responses((status = 201, description = "The submission", body = SubmissionView)))]
pub(super) async fn submit(
    intake: Late,
    caller: Caller,
    Json(request): Json<NewSubmission>,
) -> Result<(StatusCode, Json<SubmissionView>), ApiError> {
    Ok((StatusCode::CREATED, Json(intake?.0.submit(&caller, request).await?)))
}

/// Returns a submission with its differences from the current definitions.
#[utoipa::path(get, path = "/v1/pool-submissions/{id}", tag = "pools",
    params(("id" = String, Path, description = "The submission's number")),
    responses((status = 200, description = "The submission", body = SubmissionView)))]
pub(super) async fn submission(Service(intake): Service<Intake>, caller: Caller, Path(id): Path<String>) -> Answer {
    intake.submission(&caller, &id).map(Json)
}

/// Applies a submission. It gets 409 if one of its pools has changed since it was sent.
#[utoipa::path(post, path = "/v1/pool-submissions/{id}/approve", tag = "pools", request_body = SubmissionDecision,
    params(("id" = String, Path, description = "The submission's number")),
    responses((status = 200, description = "The submission", body = SubmissionView)))]
pub(super) async fn approve_submission(
    intake: Late,
    caller: Caller,
    Path(id): Path<String>,
    Json(decision): Json<SubmissionDecision>,
) -> Answer {
    intake?.0.close_submission(&caller, &id, SubmissionState::Approved, decision.reason).await.map(Json)
}

/// Rejects a submission, with a reason.
#[utoipa::path(post, path = "/v1/pool-submissions/{id}/reject", tag = "pools", request_body = SubmissionDecision,
    params(("id" = String, Path, description = "The submission's number")),
    responses((status = 200, description = "The submission", body = SubmissionView)))]
pub(super) async fn reject_submission(
    intake: Late,
    caller: Caller,
    Path(id): Path<String>,
    Json(decision): Json<SubmissionDecision>,
) -> Answer {
    intake?.0.close_submission(&caller, &id, SubmissionState::Rejected, decision.reason).await.map(Json)
}

/// Takes back a submission of the caller or of its partner.
#[utoipa::path(post, path = "/v1/pool-submissions/{id}/withdraw", tag = "pools", request_body = SubmissionDecision,
    params(("id" = String, Path, description = "The submission's number")),
    responses((status = 200, description = "The submission", body = SubmissionView)))]
pub(super) async fn withdraw_submission(
    intake: Late,
    caller: Caller,
    Path(id): Path<String>,
    Json(decision): Json<SubmissionDecision>,
) -> Answer {
    intake?.0.close_submission(&caller, &id, SubmissionState::Withdrawn, decision.reason).await.map(Json)
}

/// Lists the values of server classes on which sources disagree. A partner's staff see only its pools.
#[utoipa::path(get, path = "/v1/pool-conflicts", tag = "pools", params(ConflictQuery),
    responses((status = 200, description = "A page", body = Page<ClassValue>)))]
pub(super) async fn conflicts(
    Service(intake): Service<Intake>,
    caller: Caller,
    Query(ConflictQuery { pool, limit, page_token }): Query<ConflictQuery>,
) -> Result<Json<Page<ClassValue>>, ApiError> {
    let page = PageRequest::new(limit, page_token.as_deref(), &format!("pool conflicts {pool:?}"))?;
    let mut all = intake.conflicts(&caller, pool.as_deref())?;
    let order = |value: &ClassValue| format!("{}\n{}\n{}", value.pool, value.server_class, value.field as u8);
    all.sort_by_cached_key(order);
    Ok(Json(page.cut(all, order)))
}

/// Returns the precedence of sources.
#[utoipa::path(get, path = "/v1/pool-precedence", tag = "pools",
    responses((status = 200, description = "The precedence", body = Precedence)))]
pub(super) async fn precedence(Service(intake): Service<Intake>) -> Json<Precedence> {
    Json(intake.precedence())
}

/// Replaces the precedence of sources, and applies it to all pools that were defined at run time.
#[utoipa::path(put, path = "/v1/pool-precedence", tag = "pools", request_body = Precedence,
    responses((status = 200, description = "The precedence", body = Precedence)))]
pub(super) async fn set_precedence(
    intake: Late,
    Json(request): Json<Precedence>,
) -> Result<Json<Precedence>, ApiError> {
    intake?.0.set_precedence(request).await.map(Json)
}

/// Drops what one source has stated about a pool, wherever another source states a value too.
#[utoipa::path(post, path = "/v1/pool-definitions/{pool}/forget", tag = "pools", request_body = ForgetSource,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = PoolDefinitionView)))]
pub(super) async fn forget(
    intake: Late,
    caller: Caller,
    Path(pool): Path<String>,
    Json(request): Json<ForgetSource>,
) -> Result<Json<PoolDefinitionView>, ApiError> {
    intake?.0.forget(&caller, &pool, request.source).await.map(Json)
}
