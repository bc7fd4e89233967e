//! `/v1/services`: the services of the project that `X-Project` names.

mod quotes;

use crate::Services;
use crate::controller::Controller;
use crate::service::{Key, absent, check_up, name_of};
use axum::extract::State;
use axum::http::StatusCode;
use cpi::task::TaskDocument;
use node_api::access::{Owner, Permission};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, Code, FieldError};
use node_api::quotes::{QuoteView, QuotedAction, RecurringCharge, RecurringKind};
use node_api::services::{
    ParsedService, REPLICAS_MAX, RollbackService, ScaleService, ServiceSpec, ServiceView, parse_service,
};
use node_api::spending::{EstimateView, SpendKind};
use node_api::tasks::DocumentText;
use node_api::time::now_ms;
use node_http::caller::Creator;
use node_http::extract::{Json, Path, Query, Service};
use node_http::precondition::Precondition;
use node_http::state::AppState;
use node_secrets::Secrets;
use node_tasks::routes::{DocumentBody, QuoteQuery, check_inputs};
use quotes::Change;
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => AnyProject(View),
        parse => Region(Catalog),
        put => AnyProject(Submit),
        get => AnyProject(View),
        scale => AnyProject(Submit),
        rollback => AnyProject(Submit),
        restart => AnyProject(Submit),
        down => AnyProject(Cancel),
        service => AnyProject(Submit),
        quote_service => AnyProject(Submit),
        quotes::quote_service_scale => AnyProject(Submit),
        quotes::quote_service_rollback => AnyProject(Submit),
        quotes::quote_service_restart => AnyProject(Submit),
        estimate => AnyProject(View),
    ]
}

fn key_of(state: &AppState, creator: &Creator, permission: Permission, name: String) -> Result<Key, ApiError> {
    Ok((creator.owner(state, permission)?.project.to_owned(), name))
}

/// Lists a project's services by name.
#[utoipa::path(get, path = "/v1/services", tag = "services", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<ServiceView>)))]
async fn list(
    State(state): State<AppState>,
    Service(services): Service<Services>,
    creator: Creator,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<ServiceView>>, ApiError> {
    let project = creator.owner(&state, Permission::View)?.project;
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("services\n{project}"))?;
    Ok(Json(page.cut(services.list(project).await, |service| service.name.clone())))
}

/// Parses a service document without any effect, for a client that has to upload its local inputs.
#[utoipa::path(post, path = "/v1/services:parse", tag = "services", request_body = DocumentText,
    responses((status = 200, description = "Its long form", body = ParsedService)))]
async fn parse(Json(DocumentText { text }): Json<DocumentText>) -> Result<Json<ParsedService>, ApiError> {
    let (mut task, spec) = parse_service(text.as_bytes(), cpi::task::Format::Yaml)?;
    task.document.omit_defaults();
    let mut parsed = ParsedService::default();
    (parsed.document, parsed.service) = (serde_json::json!(task.document), spec.block());
    Ok(Json(parsed))
}

fn action_of(owner: &Owner<'_>, task: &TaskDocument, spec: &ServiceSpec) -> QuotedAction {
    QuotedAction::new(owner, "put-service", &(task, spec))
}

/// Quotes a service document: the offer for one replica, and the most that all its replicas cost each day. The inputs need
/// not be uploaded.
#[utoipa::path(post, path = "/v1/services:quote", tag = "quotes", request_body = Object,
    responses((status = 200, description = "The quote", body = QuoteView)))]
async fn quote_service(
    State(state): State<AppState>,
    services: Result<Service<Services>, ApiError>,
    creator: Creator,
    body: DocumentBody,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let (task, spec) = body.parse_with(&state, parse_service)?;
    let Service(services) = services?;

    services.tasks.check_origin(owner.project, &task).await?;
    let replicas = u64::from(spec.max_replicas);
    let (estimate, offer) = services.tasks.quote_runs(&owner, SpendKind::Service, &task, replicas).await?;
    let recurring = RecurringCharge::of(RecurringKind::Replicas, &estimate.costs).into_iter().collect();
    Ok(Json(QuoteView::new(action_of(&owner, &task, &spec), estimate, offer, recurring)))
}

/// Creates or updates a service from a task document with a `service` block, in JSON or YAML.
#[utoipa::path(put, path = "/v1/services/{service}", tag = "services", request_body = Object,
    params(("service" = String, Path, description = "The service's name, as in the document"), QuoteQuery, Precondition),
    responses((status = 200, description = "Stored; its replicas follow", body = ServiceView)))]
async fn put(
    State(state): State<AppState>,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<QuoteQuery>,
    precondition: Precondition,
    body: DocumentBody,
) -> Result<Json<ServiceView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let parsed = body.parse_with(&state, parse_service);
    let (task, spec) = parsed.map_err(|error| error.hint("Correct the document, and repeat `causeway service up`."))?;
    if task.name != name {
        return Err(ApiError::field(FieldError::new("name", "expected the name that the request's path has")));
    }
    check_inputs(&state, &creator.caller, &task).await?;
    let services = state.service::<Services>()?;
    let secrets = state.service::<Secrets>()?;
    let key = (owner.project.to_owned(), name);

    // The write checks again. This keeps a creation that cannot succeed from asking for an approval.
    let exists = services.all.lock().await.contains_key(&key);
    precondition.check(exists, || name_of(&key))?;

    // Replicas come and go, so only the ceiling binds them.
    if let Some(terms) = query.terms(action_of(&owner, &task, &spec))? {
        terms.check_ceiling(&services.estimate(&owner, &task, spec.max_replicas).await?)?;
    }

    let promotions = services.tasks.begin_promotions(owner, &task).await;
    let stored = match services.candidate(secrets, owner, task, spec).await {
        Ok(candidate) => services.put(&owner, &key, candidate, precondition).await,
        Err(refusal) => Err(refusal),
    };

    // After an internal error the service may exist, and need its datasets.
    if stored.as_ref().is_err_and(|error| error.code != Code::Internal) {
        services.tasks.undo_promotions(promotions).await;
    }
    Ok(Json(stored?))
}

/// Returns a service with its replicas and versions.
#[utoipa::path(get, path = "/v1/services/{service}", tag = "services",
    params(("service" = String, Path, description = "The service's name")),
    responses((status = 200, description = "The service", body = ServiceView)))]
async fn get(
    State(state): State<AppState>,
    Service(services): Service<Services>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<Json<ServiceView>, ApiError> {
    let key = key_of(&state, &creator, Permission::View, name)?;
    Ok(Json(services.get(&key).await?))
}

fn check_range(range: &ScaleService) -> Result<(), ApiError> {
    if range.min_replicas > range.max_replicas || range.max_replicas > REPLICAS_MAX {
        let message = format!("expected at least `min_replicas`, and at most {REPLICAS_MAX}");
        return Err(ApiError::field(FieldError::new("max_replicas", message)));
    }
    Ok(())
}

/// Sets the range of a service's replicas, until its next update.
#[utoipa::path(post, path = "/v1/services/{service}/scale", tag = "services", request_body = ScaleService,
    params(("service" = String, Path, description = "The service's name"), QuoteQuery),
    responses((status = 200, description = "The service", body = ServiceView)))]
async fn scale(
    State(state): State<AppState>,
    services: Result<Service<Services>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<QuoteQuery>,
    Json(range): Json<ScaleService>,
) -> Result<Json<ServiceView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let key = (owner.project.to_owned(), name);
    check_range(&range)?;

    let change = |controller: &mut Controller| -> Result<(), ApiError> {
        check_up(&key, controller)?;
        if controller.state().is_expired && range.max_replicas > 0 {
            let error = ApiError::new(Code::Conflict, format!("service {} has reached its `max_duration`", key.1));
            return Err(error.hint("`causeway service restart` starts it again."));
        }

        controller.scale(range.min_replicas, range.max_replicas);
        Ok(())
    };
    let Service(services) = services?;
    Change::Scale(&range).check(&query, &services, &owner, &key.1).await?;

    let mut approval = services.reserve_change(&owner, &key, None, Some(range.max_replicas)).await?;
    let view = services.change(&key, change).await?;
    approval.confirm();
    Ok(Json(view))
}

/// Returns a service to an earlier version, by a rolling update. Name the version to make the request repeatable.
#[utoipa::path(post, path = "/v1/services/{service}/rollback", tag = "services", request_body = RollbackService,
    params(("service" = String, Path, description = "The service's name"), QuoteQuery),
    responses((status = 200, description = "The service", body = ServiceView)))]
async fn rollback(
    State(state): State<AppState>,
    services: Result<Service<Services>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<QuoteQuery>,
    Json(to): Json<RollbackService>,
) -> Result<Json<ServiceView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let key = (owner.project.to_owned(), name);
    let Service(services) = services?;
    Change::Rollback(&to).check(&query, &services, &owner, &key.1).await?;
    let version = to.version.or(services.previous_version(&key).await);

    let change = |controller: &mut Controller| -> Result<(), ApiError> {
        check_up(&key, controller)?;
        let Some(version) = version else {
            let error =
                ApiError::new(Code::Conflict, format!("service {} has no earlier version that has served", key.1));
            return Err(error.hint("`causeway service status` lists its versions."));
        };
        if !controller.state().versions.contains_key(&version) {
            return Err(ApiError::not_found(format!("version {version} of service {}", key.1)));
        }
        controller.select(now_ms(), version);
        Ok(())
    };

    let mut approval = services.reserve_change(&owner, &key, version, None).await?;
    let view = services.change(&key, change).await?;
    approval.confirm();
    Ok(Json(view))
}

/// The version to restart.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RestartService {
    /// If another version is the current one, nothing changes. Default: the current one.
    version: Option<u32>,
}

/// Replaces all replicas by a rolling update, with the current secrets and image. Name the version to make the request repeatable.
#[utoipa::path(post, path = "/v1/services/{service}/restart", tag = "services", request_body = RestartService,
    params(("service" = String, Path, description = "The service's name"), QuoteQuery),
    responses((status = 200, description = "The service", body = ServiceView)))]
async fn restart(
    State(state): State<AppState>,
    services: Result<Service<Services>, ApiError>,
    secrets: Result<Service<Secrets>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<QuoteQuery>,
    Json(RestartService { version }): Json<RestartService>,
) -> Result<Json<ServiceView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let key = (owner.project.to_owned(), name);

    let Service(services) = services?;
    let Service(secrets) = secrets?;
    Change::Restart(version).check(&query, &services, &owner, &key.1).await?;
    Ok(Json(services.restart(&secrets, &owner, &key, version).await?))
}

/// Takes a service down. Its replicas finish their requests and stop; then it is removed with its keys.
#[utoipa::path(delete, path = "/v1/services/{service}", tag = "services",
    params(("service" = String, Path, description = "The service's name")),
    responses((status = 202, description = "Stopping", body = ServiceView)))]
async fn down(
    State(state): State<AppState>,
    Service(services): Service<Services>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<(StatusCode, Json<ServiceView>), ApiError> {
    let key = key_of(&state, &creator, Permission::Cancel, name)?;
    let change = |controller: &mut Controller| -> Result<(), ApiError> {
        controller.down();
        Ok(())
    };
    Ok((StatusCode::ACCEPTED, Json(services.change(&key, change).await?)))
}

/// Returns what a service document costs each day at its most replicas, and whether it needs approval. The inputs need
/// not be uploaded.
#[utoipa::path(post, path = "/v1/services:estimate", tag = "estimates", request_body = Object,
    responses((status = 200, description = "The estimate", body = EstimateView)))]
async fn service(
    State(state): State<AppState>,
    services: Result<Service<Services>, ApiError>,
    creator: Creator,
    body: DocumentBody,
) -> Result<Json<EstimateView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let (task, spec) = body.parse_with(&state, parse_service)?;
    let Service(services) = services?;

    services.tasks.check_origin(owner.project, &task).await?;
    Ok(Json(services.estimate(&owner, &task, spec.max_replicas).await?))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct EstimateQuery {
    /// The number of replicas. Default: the most that the service may have now.
    replicas: Option<u32>,
}

/// Returns what an existing service costs each day with a number of replicas.
#[utoipa::path(get, path = "/v1/services/{service}/estimate", tag = "services",
    params(("service" = String, Path, description = "The service's name"), EstimateQuery),
    responses((status = 200, description = "The estimate", body = EstimateView)))]
async fn estimate(
    State(state): State<AppState>,
    services: Result<Service<Services>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<EstimateQuery>,
) -> Result<Json<EstimateView>, ApiError> {
    let owner = creator.owner(&state, Permission::View)?;
    let key = (owner.project.to_owned(), name);
    let Service(services) = services?;

    let (task, present) = services.stored_task(&key, None).await?.ok_or_else(|| absent(&key))?;
    Ok(Json(services.estimate(&owner, &task, query.replicas.unwrap_or(present)).await?))
}
