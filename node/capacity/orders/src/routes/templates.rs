//! `/v1/order-templates`.

use super::Late;
use crate::Orders;
use node_access::Access;
use node_api::orders::{TemplateLayer, TemplateSettings};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};

type Answer = Result<Json<TemplateLayer>, ApiError>;

/// The pool and kind of a template.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct Scope {
    /// The pool, or `*` for all.
    pool: String,
    /// `task`, `machine`, `tear_down`, or `*` for all.
    kind: String,
}

/// The condition of a change.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Condition {
    /// Fail with 409 unless the template is at this revision.
    revision: Option<u64>,
}

/// Lists the templates of work orders that set something.
#[utoipa::path(get, path = "/v1/order-templates", tag = "orders", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<TemplateLayer>)))]
pub(super) async fn templates(
    Service(orders): Service<Orders>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<TemplateLayer>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "order-templates")?;
    Ok(Json(page.cut(orders.template_layers(), |layer| format!("{}/{}", layer.pool, layer.kind))))
}

/// Returns a template, and the settings that result from it and the more general ones.
#[utoipa::path(get, path = "/v1/order-templates/{pool}/{kind}", tag = "orders", params(Scope),
    responses((status = 200, description = "The template", body = TemplateLayer)))]
pub(super) async fn template(Service(orders): Service<Orders>, Path(scope): Path<Scope>) -> Answer {
    orders.template_layer(&scope.pool, &scope.kind).map(Json)
}

/// Replaces a template. Orders that are open keep their instructions and times.
#[utoipa::path(put, path = "/v1/order-templates/{pool}/{kind}", tag = "orders", request_body = TemplateSettings,
    params(Scope, Condition), responses((status = 200, description = "The template", body = TemplateLayer)))]
pub(super) async fn set_template(
    orders: Late<Orders>,
    access: Late<Access>,
    caller: Caller,
    Path(scope): Path<Scope>,
    Query(condition): Query<Condition>,
    Json(settings): Json<TemplateSettings>,
) -> Answer {
    let (orders, access) = (orders?.0, access?.0);
    orders.set_template((&access, &caller), (&scope.pool, &scope.kind), settings, condition.revision).await.map(Json)
}

/// Clears a template, so that it inherits everything.
#[utoipa::path(delete, path = "/v1/order-templates/{pool}/{kind}", tag = "orders", params(Scope, Condition),
    responses((status = 200, description = "The template", body = TemplateLayer)))]
pub(super) async fn reset_template(
    Service(orders): Service<Orders>,
    Service(access): Service<Access>,
    caller: Caller,
    Path(scope): Path<Scope>,
    Query(condition): Query<Condition>,
) -> Answer {
    let settings = TemplateSettings::default();
    orders.set_template((&access, &caller), (&scope.pool, &scope.kind), settings, condition.revision).await.map(Json)
}
