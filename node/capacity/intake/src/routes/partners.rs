//! `/v1/partners`.

use super::Late;
use crate::Intake;
use crate::partners::DocumentQuery;
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::partners::{PartnerApplication, PartnerChange, PartnerDecision, PartnerView};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};

type Answer = Result<Json<PartnerView>, ApiError>;

/// Lists partners: all with `partners`, `directory` or `cost`, and otherwise the one that the caller works for.
#[utoipa::path(get, path = "/v1/partners", tag = "partners", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<PartnerView>)))]
pub(super) async fn list(
    Service(intake): Service<Intake>,
    caller: Caller,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<PartnerView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "partners")?;
    Ok(Json(page.cut(intake.partners(&caller), |partner| partner.name.clone())))
}

/// Applies for a partnership with this region as the sponsor.
#[utoipa::path(post, path = "/v1/partners", tag = "partners", request_body = PartnerApplication,
    responses((status = 201, description = "The partner", body = PartnerView)))]
pub(super) async fn apply(
    intake: Late,
    caller: Caller,
    Json(application): Json<PartnerApplication>,
) -> Result<(StatusCode, Json<PartnerView>), ApiError> {
    Ok((StatusCode::CREATED, Json(intake?.0.add_partner(&caller, application).await?)))
}

/// Returns a partner.
#[utoipa::path(get, path = "/v1/partners/{partner}", tag = "partners",
    params(("partner" = String, Path, description = "The partner's name")),
    responses((status = 200, description = "The partner", body = PartnerView)))]
pub(super) async fn get(Service(intake): Service<Intake>, caller: Caller, Path(partner): Path<String>) -> Answer {
    intake.partner(&caller, &partner).map(Json)
}

/// Changes a partner. A stale `revision` gets 409.
#[utoipa::path(patch, path = "/v1/partners/{partner}", tag = "partners", request_body = PartnerChange,
    params(("partner" = String, Path, description = "The partner's name")),
    responses((status = 200, description = "The partner", body = PartnerView)))]
pub(super) async fn change(
    intake: Late,
    caller: Caller,
    Path(partner): Path<String>,
    Json(change): Json<PartnerChange>,
) -> Answer {
    intake?.0.change_partner(&caller, &partner, change).await.map(Json)
}

/// Reviews, approves, rejects, suspends, resumes or ends a partner.
#[utoipa::path(post, path = "/v1/partners/{partner}/decisions", tag = "partners", request_body = PartnerDecision,
    params(("partner" = String, Path, description = "The partner's name")),
    responses((status = 200, description = "The partner", body = PartnerView)))]
pub(super) async fn decide(
    intake: Late,
    caller: Caller,
    Path(partner): Path<String>,
    Json(decision): Json<PartnerDecision>,
) -> Answer {
    intake?.0.decide(&caller, &partner, decision).await.map(Json)
}

/// Uploads a qualification document. It counts once the partner is approved with it.
#[utoipa::path(post, path = "/v1/partners/{partner}/documents", tag = "partners",
    request_body(content = String, content_type = "application/octet-stream"),
    params(("partner" = String, Path, description = "The partner's name"), DocumentQuery),
    responses((status = 200, description = "The partner", body = PartnerView)))]
pub(super) async fn upload(
    intake: Late,
    caller: Caller,
    Path(partner): Path<String>,
    Query(query): Query<DocumentQuery>,
    content: Bytes,
) -> Answer {
    intake?.0.add_document(&caller, &partner, query, &content).await.map(Json)
}

/// Downloads a document. Whatever it contains, a browser saves it and does not show it.
#[utoipa::path(get, path = "/v1/partners/{partner}/documents/{id}", tag = "partners",
    params(("partner" = String, Path, description = "The partner's name"), ("id" = u64, Path, description = "The document's number")),
    responses((status = 200, description = "The content", body = String, content_type = "application/octet-stream")))]
pub(super) async fn download(
    Service(intake): Service<Intake>,
    caller: Caller,
    Path((partner, id)): Path<(String, String)>,
) -> Result<Response, ApiError> {
    let (name, content) = intake.document(&caller, &partner, &id)?;
    Ok(node_http::download::download(&name, content))
}

/// Removes a document. Removing an accepted one needs `partners`.
#[utoipa::path(delete, path = "/v1/partners/{partner}/documents/{id}", tag = "partners",
    params(("partner" = String, Path, description = "The partner's name"), ("id" = u64, Path, description = "The document's number")),
    responses((status = 200, description = "The partner", body = PartnerView)))]
pub(super) async fn remove_document(
    Service(intake): Service<Intake>,
    caller: Caller,
    Path((partner, id)): Path<(String, String)>,
) -> Answer {
    intake.remove_document(&caller, &partner, &id).await.map(Json)
}
