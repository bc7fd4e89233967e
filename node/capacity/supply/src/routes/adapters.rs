//! `/v1/adapters`: the backends of this region's pools, and plugin management.

use crate::adapters::Adapters;
use crate::plugins::Plugins;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use cpi::resource::StatedPrice;
use node_api::adapters::{
    AdapterDetail, AdapterLog, AdapterTestView, AdapterView, RegisterPlugin, SwapPlugin, TestPlugin,
};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::platforms::{ServerView, VolumeView};
use node_api::problem::ApiError;
use node_dependencies::{Kind, Removal, RemovalQuery};
use node_http::extract::{Json, Path, Query, Service};
use node_http::idempotency::answer_once;
use node_http::state::AppState;
use node_registry::routes::identifiers::Nothing;
use node_tasks::negotiation::NegotiationHandle;
use node_telemetry::metrics::{Metrics, Outcome};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::IntoParams;

/// Default and maximum number of log lines.
const LINES_DEFAULT: usize = 100;
const LINES_MAX: usize = 500;

/// Lists all adapters with their health.
#[utoipa::path(get, path = "/v1/adapters", tag = "adapters", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<AdapterView>)))]
pub async fn list(
    Service(adapters): Service<Arc<Adapters>>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<AdapterView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "adapters")?;
    let mut all = adapters.list().await;
    all.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(Json(page.cut(all, |adapter| adapter.name.clone())))
}

/// Returns an adapter, with its plugin's processes, versions, failures and history.
#[utoipa::path(get, path = "/v1/adapters/{adapter}", tag = "adapters",
    params(("adapter" = String, Path, description = "The adapter's name")),
    responses((status = 200, description = "The adapter", body = AdapterDetail)))]
pub async fn show(
    Service(adapters): Service<Arc<Adapters>>,
    Path(name): Path<String>,
) -> Result<Json<AdapterDetail>, ApiError> {
    Ok(Json(adapters.show(&name).await?))
}

/// Lists the servers that an adapter's platform currently reports, with their free capacity, chip partitions and
/// topology.
#[utoipa::path(get, path = "/v1/adapters/{adapter}/servers", tag = "adapters",
    params(("adapter" = String, Path, description = "The adapter's name"), PageQuery),
    responses((status = 200, description = "A page", body = Page<ServerView>)))]
pub async fn servers(
    Service(adapters): Service<Arc<Adapters>>,
    Path(name): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<ServerView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("servers\n{name}"))?;
    let (servers, _) = adapters.platform(&name).await?;
    Ok(Json(page.cut(servers, |server| server.id.clone())))
}

/// Lists the volumes that an adapter's platform currently reports.
#[utoipa::path(get, path = "/v1/adapters/{adapter}/volumes", tag = "adapters",
    params(("adapter" = String, Path, description = "The adapter's name"), PageQuery),
    responses((status = 200, description = "A page", body = Page<VolumeView>)))]
pub async fn volumes(
    Service(adapters): Service<Arc<Adapters>>,
    Path(name): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<VolumeView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("volumes\n{name}"))?;
    let (_, volumes) = adapters.platform(&name).await?;
    Ok(Json(page.cut(volumes, |volume| volume.id.clone())))
}

/// Registers a plugin and its pools at runtime. The registration survives restarts. The program must be inside
/// `adapters.host.plugins_dir`.
#[utoipa::path(post, path = "/v1/adapters", tag = "adapters", request_body = RegisterPlugin,
    params(("Idempotency-Key" = Option<String>, Header, description = "Repeating a request with the same key returns the first result")),
    responses((status = 201, description = "The adapter; its processes are being started", body = AdapterDetail)))]
pub async fn register(
    State(state): State<AppState>,
    headers: HeaderMap,
    Json(mut body): Json<Value>,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    super::chip_names::move_to_config(&mut body)?;
    super::chip_names::refuse_mistyped(&body)?;
    let Json(request) = Json::<RegisterPlugin>::from_value(&body)?;
    let prices = stated_prices(&body);
    let (adapters, body) = (state.service::<Arc<Adapters>>()?, json!(request));
    let register = || adapters.register(request, prices);
    answer_once(state.repeats(), &headers, "register-plugin", &body, StatusCode::CREATED, register).await
}

/// The prices in a valid registration, by pool. Unlike its parsed pools, they show which are absent.
fn stated_prices(registration: &Value) -> BTreeMap<String, StatedPrice> {
    let pools = registration["pools"].as_array().into_iter().flatten();
    let prices = pools.map(|pool| {
        let name = pool["name"].as_str().unwrap_or_default().to_owned();
        (name, serde_json::from_value(pool["price"].clone()).unwrap_or_default())
    });
    prices.collect()
}

async fn cordon(state: &AppState, pools: &[String], is_cordoned: bool) -> Result<(), ApiError> {
    let Some(negotiation) = state.extension::<NegotiationHandle>() else { return Ok(()) };
    for pool in pools {
        negotiation.cordon(pool, is_cordoned).await?;
    }
    Ok(())
}

/// Removes a plugin that was registered at runtime, and its pools. Refused while something needs those.
#[utoipa::path(delete, path = "/v1/adapters/{adapter}", tag = "adapters",
    params(("adapter" = String, Path, description = "The adapter's name"), RemovalQuery),
    responses((status = 204, description = "Removed")))]
pub async fn remove(
    removal: Removal,
    Query(query): Query<RemovalQuery>,
    State(state): State<AppState>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let adapters = state.service::<Arc<Adapters>>()?;
    let mut pools = Vec::new();
    if let Some(plugins) = state.extension::<Arc<Plugins>>() {
        plugins.check_removable(&name)?;
        pools = plugins.backends().pools_of(&name);
    }

    let plan = removal.plan(Kind::Adapter.named(&name), query.mode()).await?;
    if plan.is_cascade() {
        cordon(&state, &pools, true).await?;
    }
    plan.carry_out().await?;

    adapters.remove(&name).await?;
    // A later pool of the same name must not inherit a cordon.
    cordon(&state, &pools, false).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Replaces a plugin's program without interrupting its runs: starts the new version, then routes calls to it. The old
/// version stays if the new one is unhealthy, and is restored if the new one fails soon afterwards. The swap survives
/// restarts until the plugin's configuration entry changes.
#[utoipa::path(post, path = "/v1/adapters/{adapter}/swap", tag = "adapters", request_body = SwapPlugin,
    params(("adapter" = String, Path, description = "The adapter's name"),
        ("Idempotency-Key" = Option<String>, Header, description = "Repeating a request with the same key returns the first result")),
    responses((status = 200, description = "The adapter, with the new version", body = AdapterDetail)))]
pub async fn swap(
    State(state): State<AppState>,
    Path(name): Path<String>,
    headers: HeaderMap,
    Json(request): Json<SwapPlugin>,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let (adapters, body) = (state.service::<Arc<Adapters>>()?, json!([name, request]));
    let metrics = state.metrics();
    let swap = || async move { counted(metrics, adapters.swap(&name, request).await) };
    answer_once(state.repeats(), &headers, "swap-plugin", &body, StatusCode::OK, swap).await
}

/// Rolls a plugin back to the program that it ran before the last swap.
#[utoipa::path(post, path = "/v1/adapters/{adapter}/rollback", tag = "adapters", request_body = Nothing,
    params(("adapter" = String, Path, description = "The adapter's name"),
        ("Idempotency-Key" = Option<String>, Header, description = "Repeating a request with the same key returns the first result")),
    responses((status = 200, description = "The adapter, with the previous version", body = AdapterDetail)))]
pub async fn rollback(
    State(state): State<AppState>,
    Path(name): Path<String>,
    headers: HeaderMap,
    Json(Nothing {}): Json<Nothing>,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let adapters = state.service::<Arc<Adapters>>()?;
    let (metrics, body) = (state.metrics(), json!(name));
    let rollback = || async move { counted(metrics, adapters.rollback(&name).await) };
    answer_once(state.repeats(), &headers, "rollback-plugin", &body, StatusCode::OK, rollback).await
}

/// Counts a swap or rollback by outcome.
fn counted<T>(metrics: &Metrics, changed: Result<T, ApiError>) -> Result<T, ApiError> {
    let outcome = if changed.is_ok() { "done" } else { "refused" };
    metrics.adapter_swaps.get_or_create(&Outcome { outcome }).inc();
    changed
}

/// Clears a plugin's quarantine and restart backoff.
#[utoipa::path(post, path = "/v1/adapters/{adapter}/reset", tag = "adapters", request_body = Nothing,
    params(("adapter" = String, Path, description = "The adapter's name")),
    responses((status = 200, description = "The adapter", body = AdapterDetail)))]
pub async fn reset(
    adapters: Result<Service<Arc<Adapters>>, ApiError>,
    Path(name): Path<String>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<AdapterDetail>, ApiError> {
    Ok(Json(adapters?.0.reset(&name).await?))
}

/// Options for reading a plugin's log.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct LinesQuery {
    /// Number of most recent lines, 1 to 500. Default 100.
    #[param(minimum = 1, maximum = 500, default = 100)]
    pub lines: Option<usize>,
}

/// Returns the most recent log lines of a plugin's processes.
#[utoipa::path(get, path = "/v1/adapters/{adapter}/logs", tag = "adapters",
    params(("adapter" = String, Path, description = "The adapter's name"), LinesQuery),
    responses((status = 200, description = "The lines, oldest first", body = AdapterLog)))]
pub async fn logs(
    Service(adapters): Service<Arc<Adapters>>,
    Path(name): Path<String>,
    Query(query): Query<LinesQuery>,
) -> Result<Json<AdapterLog>, ApiError> {
    let lines = query.lines.unwrap_or(LINES_DEFAULT);
    if !(1..=LINES_MAX).contains(&lines) {
        return Err(ApiError::parameter("lines", format!("expected 1 to {LINES_MAX}")));
    }
    Ok(Json(adapters.logs(&name, lines)?))
}

/// Starts the conformance suite in one of an adapter's pools. The suite starts and stops real runs, so the pool must be
/// cordoned or drained and have no runs.
#[utoipa::path(post, path = "/v1/adapters/{adapter}/test", tag = "adapters", request_body = TestPlugin,
    params(("adapter" = String, Path, description = "The adapter's name")),
    responses((status = 202, description = "The suite has started; poll with GET for the result", body = AdapterTestView)))]
pub async fn begin_test(
    adapters: Result<Service<Arc<Adapters>>, ApiError>,
    Path(name): Path<String>,
    Json(request): Json<TestPlugin>,
) -> Result<(StatusCode, Json<AdapterTestView>), ApiError> {
    Ok((StatusCode::ACCEPTED, Json(adapters?.0.begin_test(&name, request).await?)))
}

/// Returns an adapter's latest conformance suite run since the node started.
#[utoipa::path(get, path = "/v1/adapters/{adapter}/test", tag = "adapters",
    params(("adapter" = String, Path, description = "The adapter's name")),
    responses((status = 200, description = "The suite", body = AdapterTestView)))]
pub async fn test(
    Service(adapters): Service<Arc<Adapters>>,
    Path(name): Path<String>,
) -> Result<Json<AdapterTestView>, ApiError> {
    Ok(Json(adapters.test(&name)?))
}
