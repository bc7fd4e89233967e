//! HTTP routes of the reports.

use crate::query::Report;
use crate::rows;
use crate::service::Reports;
use crate::sponsor::{NewPartnerMargin, NewPartnerPayout, PartnerMargin, PartnerPayout};
use crate::statements::{SponsorStatement, to_csv};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_api::reports::{CapacityRow, CostRow, PartnerStatementQuery, ReportQuery, TasksRow, UsageRow};
use node_billing::Accounts;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        capacity => Region(Catalog),
        tasks => AnyProject(View),
        usage => AnyProject(Cost),
        cost => AnyProject(Cost),
        statements => Region(Catalog),
        export_statements => Region(Catalog),
        margins => Region(Catalog),
        set_margin => Region(Settle),
        payouts => Region(Catalog),
        record_payout => Region(Settle),
    ]
}

/// Reports the capacity, allocation, pooling rate and utilisation of all regions over time.
#[utoipa::path(get, path = "/v1/reports/capacity", tag = "reports", params(ReportQuery),
    responses((status = 200, description = "A page", body = Page<CapacityRow>)))]
async fn capacity(
    Service(reports): Service<Reports>,
    caller: Caller,
    Query(query): Query<ReportQuery>,
) -> Result<Json<Page<CapacityRow>>, ApiError> {
    reports.report(Report::Capacity, query, caller, rows::capacity).await.map(Json)
}

/// Reports the success rate and waiting time of the tasks in the caller's projects over time.
#[utoipa::path(get, path = "/v1/reports/tasks", tag = "reports", params(ReportQuery),
    responses((status = 200, description = "A page", body = Page<TasksRow>)))]
async fn tasks(
    Service(reports): Service<Reports>,
    caller: Caller,
    Query(query): Query<ReportQuery>,
) -> Result<Json<Page<TasksRow>>, ApiError> {
    reports.report(Report::Tasks, query, caller, rows::tasks).await.map(Json)
}

/// Reports usage by class, energy and carbon over time. Sales need the permission for the whole region.
#[utoipa::path(get, path = "/v1/reports/usage", tag = "reports", params(ReportQuery),
    responses((status = 200, description = "A page", body = Page<UsageRow>)))]
async fn usage(
    Service(reports): Service<Reports>,
    caller: Caller,
    Query(query): Query<ReportQuery>,
) -> Result<Json<Page<UsageRow>>, ApiError> {
    reports.report(Report::Usage, query, caller, rows::usage).await.map(Json)
}

/// Reports the amounts that both parties signed over time. Sales need the permission for the whole region.
#[utoipa::path(get, path = "/v1/reports/cost", tag = "reports", params(ReportQuery),
    responses((status = 200, description = "A page", body = Page<CostRow>)))]
async fn cost(
    Service(reports): Service<Reports>,
    caller: Caller,
    Query(query): Query<ReportQuery>,
) -> Result<Json<Page<CostRow>>, ApiError> {
    reports.report(Report::Cost, query, caller, rows::cost).await.map(Json)
}

/// Lists what a partner earned and is owed in each month, oldest first. For its staff, or with `cost` for the whole region.
#[utoipa::path(get, path = "/v1/partners/{partner}/statements", tag = "partners",
    params(("partner" = String, Path, description = "The partner's name"), PartnerStatementQuery),
    responses((status = 200, description = "A page", body = Page<SponsorStatement>)))]
async fn statements(
    Service(accounts): Service<Accounts>,
    Service(reports): Service<Reports>,
    caller: Caller,
    Path(partner): Path<String>,
    Query(query): Query<PartnerStatementQuery>,
) -> Result<Json<Page<SponsorStatement>>, ApiError> {
    let list = format!("statements of {partner} {:?} {:?}", query.from, query.to);
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &list)?;
    let all = reports.statements((&caller, accounts), partner, query).await?;
    Ok(Json(page.cut(all, |statement| statement.revenue.period.name.clone())))
}

/// Exports the lines of a partner's statements as CSV.
#[utoipa::path(get, path = "/v1/partners/{partner}/statements:export", tag = "partners",
    params(("partner" = String, Path, description = "The partner's name"), PartnerStatementQuery),
    responses((status = 200, description = "One row for each month, pool and currency", content((String = "text/csv")))))]
async fn export_statements(
    Service(accounts): Service<Accounts>,
    Service(reports): Service<Reports>,
    caller: Caller,
    Path(partner): Path<String>,
    Query(query): Query<PartnerStatementQuery>,
) -> Result<Response, ApiError> {
    let all = reports.statements((&caller, accounts), partner, query).await?;
    let disposition = "attachment; filename=\"statements.csv\"";
    let headers = [(header::CONTENT_TYPE, "text/csv; charset=utf-8"), (header::CONTENT_DISPOSITION, disposition)];
    Ok((headers, to_csv(&all)).into_response())
}

/// Lists the sponsor's margins on a partner's pools, oldest first. For its staff, or with `cost` for the whole region.
#[utoipa::path(get, path = "/v1/partners/{partner}/margins", tag = "partners",
    params(("partner" = String, Path, description = "The partner's name"), PageQuery),
    responses((status = 200, description = "A page", body = Page<PartnerMargin>)))]
async fn margins(
    Service(reports): Service<Reports>,
    caller: Caller,
    Path(partner): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<PartnerMargin>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("margins of {partner}"))?;
    reports.parts.intake.check_statement_reader(&caller, &partner)?;
    Ok(Json(
        page.cut(reports.margins(&partner)?, |it| format!("{}{}", it.from, it.pool.as_deref().unwrap_or_default())),
    ))
}

/// Sets the sponsor's margin on a partner's pools, from the current month or a later one.
#[utoipa::path(post, path = "/v1/partners/{partner}/margins", tag = "partners", request_body = NewPartnerMargin,
    params(("partner" = String, Path, description = "The partner's name")),
    responses((status = 200, description = "The margin", body = PartnerMargin)))]
async fn set_margin(
    reports: Result<Service<Reports>, ApiError>,
    caller: Caller,
    Path(partner): Path<String>,
    Json(request): Json<NewPartnerMargin>,
) -> Result<Json<PartnerMargin>, ApiError> {
    reports?.0.set_margin(&caller, partner, request).await.map(Json)
}

/// Lists the payouts to a partner, oldest first. For its staff, or with `cost` for the whole region.
#[utoipa::path(get, path = "/v1/partners/{partner}/payouts", tag = "partners",
    params(("partner" = String, Path, description = "The partner's name"), PageQuery),
    responses((status = 200, description = "A page", body = Page<PartnerPayout>)))]
async fn payouts(
    Service(reports): Service<Reports>,
    caller: Caller,
    Path(partner): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<PartnerPayout>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("payouts to {partner}"))?;
    reports.parts.intake.check_statement_reader(&caller, &partner)?;
    let (mut all, key) = (reports.payouts(&partner)?, |it: &PartnerPayout| format!("{}{}", it.paid_on, it.reference));
    all.sort_by_cached_key(key);
    Ok(Json(page.cut(all, key)))
}

/// Records a payout to a partner. Repeating it changes nothing.
#[utoipa::path(post, path = "/v1/partners/{partner}/payouts", tag = "partners", request_body = NewPartnerPayout,
    params(("partner" = String, Path, description = "The partner's name")),
    responses((status = 200, description = "The payout", body = PartnerPayout)))]
async fn record_payout(
    reports: Result<Service<Reports>, ApiError>,
    accounts: Result<Service<Accounts>, ApiError>,
    caller: Caller,
    Path(partner): Path<String>,
    Json(request): Json<NewPartnerPayout>,
) -> Result<Json<PartnerPayout>, ApiError> {
    reports?.0.record_payout((&caller, accounts?.0), partner, request).await.map(Json)
}
