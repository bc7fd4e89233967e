//! `/v1/orders` and `/v1/reports/orders`.

use super::Late;
use crate::Orders;
use crate::report::ReportQuery;
use crate::requests::OrderQuery;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use node_access::Access;
use node_api::orders::{MachineAccess, NewOrderComment, OrderActionRequest, OrderCommand, OrderReport, OrderView};
use node_api::page::Page;
use node_api::problem::ApiError;
use node_http::audited;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::idempotency::answer_once;
use node_http::state::AppState;
use serde_json::{Value, json};

type Answer = Result<Json<OrderView>, ApiError>;
type Secret<T> = Result<([(HeaderName, &'static str); 1], Json<T>), ApiError>;

fn uncached<T>(secret: T) -> ([(HeaderName, &'static str); 1], Json<T>) {
    ([(header::CACHE_CONTROL, "no-store")], Json(secret))
}

/// Lists work orders, newest first: all for operators, their partner's for staff, and their projects' for requesters.
#[utoipa::path(get, path = "/v1/orders", tag = "orders", params(OrderQuery),
    responses((status = 200, description = "A page", body = Page<OrderView>)))]
pub(super) async fn list(
    Service(orders): Service<Orders>,
    caller: Caller,
    Query(query): Query<OrderQuery>,
) -> Result<Json<Page<OrderView>>, ApiError> {
    orders.list(&caller, query).map(Json)
}

/// Returns a work order.
#[utoipa::path(get, path = "/v1/orders/{order}", tag = "orders",
    params(("order" = String, Path, description = "The order's id")),
    responses((status = 200, description = "The order", body = OrderView)))]
pub(super) async fn get(Service(orders): Service<Orders>, caller: Caller, Path(order): Path<String>) -> Answer {
    orders.view(&caller, &order).map(Json)
}

/// Approves, assigns, claims, extends, completes, rejects or cancels an order, or ticks its checklist. A stale `revision`,
/// or an action that no longer fits the order's state, gets 409.
#[utoipa::path(post, path = "/v1/orders/{order}/actions", tag = "orders", request_body = OrderActionRequest,
    params(("order" = String, Path, description = "The order's id"),
        ("Idempotency-Key" = Option<String>, Header, description = "Repeating a request with the same key returns the first result")),
    responses((status = 200, description = "The order", body = OrderView)))]
pub(super) async fn act(
    State(state): State<AppState>,
    orders: Late<Orders>,
    access: Late<Access>,
    caller: Caller,
    Path(order): Path<String>,
    headers: HeaderMap,
    Json(request): Json<OrderActionRequest>,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let (orders, access, body) = (orders?.0, access?.0, json!([order, request]));
    let act = || orders.act(&access, &caller, &order, request);
    answer_once(state.repeats(), &headers, "order-action", &body, StatusCode::OK, act).await
}

/// Adds a comment, which operators and the partner's staff can read.
#[utoipa::path(post, path = "/v1/orders/{order}/comments", tag = "orders", request_body = NewOrderComment,
    params(("order" = String, Path, description = "The order's id"),
        ("Idempotency-Key" = Option<String>, Header, description = "Repeating a request with the same key returns the first result")),
    responses((status = 200, description = "The order", body = OrderView)))]
pub(super) async fn comment(
    State(state): State<AppState>,
    orders: Late<Orders>,
    caller: Caller,
    Path(order): Path<String>,
    headers: HeaderMap,
    Json(request): Json<NewOrderComment>,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let (orders, body) = (orders?.0, json!([order, request]));
    let comment = || orders.comment(&caller, &order, &request.text);
    answer_once(state.repeats(), &headers, "order-comment", &body, StatusCode::OK, comment).await
}

/// Returns the command that starts an order's task, to the user who has claimed the order.
#[utoipa::path(get, path = "/v1/orders/{order}/command", tag = "orders",
    params(("order" = String, Path, description = "The order's id")),
    responses((status = 200, description = "The command", body = OrderCommand)))]
pub(super) async fn command(
    Service(orders): Service<Orders>,
    caller: Caller,
    Path(order): Path<String>,
) -> Secret<OrderCommand> {
    orders.command(&caller, &order).map(uncached)
}

/// Returns a machine's access details, to the user who asked for the machine.
#[utoipa::path(get, path = "/v1/orders/{order}/access", tag = "orders",
    params(("order" = String, Path, description = "The order's id")),
    responses((status = 200, description = "The access details", body = MachineAccess)))]
pub(super) async fn access(
    Service(orders): Service<Orders>,
    caller: Caller,
    Path(order): Path<String>,
) -> Secret<MachineAccess> {
    orders.access(&caller, &order).map(uncached)
}

/// Hands a machine over by entering its access details, or replaces them.
#[utoipa::path(put, path = "/v1/orders/{order}/access", tag = "orders", request_body = MachineAccess,
    params(("order" = String, Path, description = "The order's id")),
    responses((status = 200, description = "The order", body = OrderView)))]
pub(super) async fn deliver(
    orders: Late<Orders>,
    caller: Caller,
    Path(order): Path<String>,
    Json(access): Json<MachineAccess>,
) -> Answer {
    audited::omit("user");
    audited::omit("port");
    orders?.0.deliver(&caller, &order, access).await.map(Json)
}

/// What an uploaded file is.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct AttachmentQuery {
    /// The name under which it is downloaded. Default: `attachment`.
    file_name: Option<String>,
}

/// Attaches a file of at most 4 MiB. An order has at most 10.
#[utoipa::path(post, path = "/v1/orders/{order}/attachments", tag = "orders",
    request_body(content = String, content_type = "application/octet-stream"),
    params(("order" = String, Path, description = "The order's id"), AttachmentQuery),
    responses((status = 200, description = "The order", body = OrderView)))]
pub(super) async fn attach(
    orders: Late<Orders>,
    caller: Caller,
    Path(order): Path<String>,
    Query(query): Query<AttachmentQuery>,
    content: Bytes,
) -> Answer {
    orders?.0.attach(&caller, &order, query.file_name.as_deref().unwrap_or("attachment"), &content).await.map(Json)
}

/// Downloads an attachment. Whatever it contains, a browser saves it and does not show it.
#[utoipa::path(get, path = "/v1/orders/{order}/attachments/{id}", tag = "orders",
    params(("order" = String, Path, description = "The order's id"), ("id" = u64, Path, description = "The attachment's number")),
    responses((status = 200, description = "The content", body = String, content_type = "application/octet-stream")))]
pub(super) async fn download(
    Service(orders): Service<Orders>,
    caller: Caller,
    Path((order, id)): Path<(String, String)>,
) -> Result<Response, ApiError> {
    let (file_name, content) = orders.attachment(&caller, &order, &id)?;
    Ok(node_http::download::download(&file_name, content))
}

/// Removes an attachment: one's own, or for an operator any.
#[utoipa::path(delete, path = "/v1/orders/{order}/attachments/{id}", tag = "orders",
    params(("order" = String, Path, description = "The order's id"), ("id" = u64, Path, description = "The attachment's number")),
    responses((status = 200, description = "The order", body = OrderView)))]
pub(super) async fn detach(
    Service(orders): Service<Orders>,
    caller: Caller,
    Path((order, id)): Path<(String, String)>,
) -> Answer {
    orders.detach(&caller, &order, &id).await.map(Json)
}

/// Reports the elapsed time of each step of work orders. A partner's staff get only their partner's.
#[utoipa::path(get, path = "/v1/reports/orders", tag = "orders", params(ReportQuery),
    responses((status = 200, description = "The report", body = OrderReport)))]
pub(super) async fn report(
    Service(orders): Service<Orders>,
    caller: Caller,
    Query(query): Query<ReportQuery>,
) -> Json<OrderReport> {
    Json(orders.report(&caller, &query))
}
