//! `/v1/machines`: the machines of the project that `X-Project` names. `/v1/hosted-machines` and
//! `/v1/pools/{pool}/machines`: the operator's side.

use crate::protocol::Action;
use crate::{Machines, terms};
use adapter_contract::attach::{AttachError, Refusal};
use axum::extract::State;
use axum::extract::ws::WebSocketUpgrade;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use node_api::access::{Owner, Permission};
use node_api::machines::{MachineSize, MachineState, MachineTerms, MachineTermsChange, NewMachine, RentedMachine};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, Code};
use node_api::quotes::{QuoteTerms, QuoteView, QuotedAction};
use node_http::audited;
use node_http::authenticate::{require_csrf_token, until_revoked};
use node_http::caller::Creator;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_streams::{MachinePort, upgrade_to_stream};
use node_tasks::routes::QuoteQuery;
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => AnyProject(Machines),
        create => AnyProject(Machines),
        quote_machine => AnyProject(Machines),
        get => AnyProject(Machines),
        resize => AnyProject(Machines),
        quote_machine_resize => AnyProject(Machines),
        delete => AnyProject(Machines),
        start => AnyProject(Machines),
        quote_machine_start => AnyProject(Machines),
        stop => AnyProject(Machines),
        restart => AnyProject(Machines),
        stream => AnyProject(Machines),
        list_hosted => Region(Inspect),
        stop_hosted => Region(Pools),
        delete_hosted => Region(Pools),
        get_terms => Region(Inspect),
        change_terms => Region(Pools),
    ]
}

/// A wrong body is reported before a missing service.
type AfterBody = Result<Service<Machines>, ApiError>;

/// An empty object.
#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = MachineAction)]
#[serde(deny_unknown_fields)]
struct NoFields {}

/// Filters and paging for a project's machines.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ListQuery {
    /// Lists every project in which the caller may use machines.
    #[serde(default)]
    all_projects: bool,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
}

/// Filters and paging for the hosted machines.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct HostedQuery {
    /// Only machines in this pool.
    pool: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
}

/// Options for creating or resizing a machine.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct OrderQuery {
    /// Only returns the machine as it would be, with its price.
    #[serde(default)]
    dry_run: bool,
    /// The `id` of this request's quote. The request is refused with `plan_changed` if it would cost more.
    quote: Option<String>,
}

/// What a stream connects to.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct StreamQuery {
    /// `ssh` (the default), or the number of a TCP port on which the machine listens at its address.
    target: Option<String>,
    /// With a session cookie: the session's CSRF token, since a browser cannot add a header to a WebSocket.
    csrf_token: Option<String>,
}

/// Lists a project's machines in all regions, by name.
#[utoipa::path(get, path = "/v1/machines", tag = "machines", params(ListQuery),
    responses((status = 200, description = "A page", body = Page<RentedMachine>)))]
async fn list(
    State(state): State<AppState>,
    Service(machines): Service<Machines>,
    creator: Creator,
    Query(query): Query<ListQuery>,
) -> Result<Json<Page<RentedMachine>>, ApiError> {
    let project = if query.all_projects { None } else { Some(creator.owner(&state, Permission::Machines)?.project) };
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("machines\n{project:?}"))?;
    let is_listed =
        |name: &str| project.map_or_else(|| creator.caller.may(Permission::Machines, name), |it| it == name);

    machines.refresh(|owned| is_listed(&owned.project)).await;
    let mut views = machines
        .owned
        .select(|owned| (is_listed(&owned.project) && !owned.is_finished()).then(|| machines.view(owned)));

    let order = |view: &RentedMachine| format!("{}\n{}", view.project, view.name);
    views.sort_by_cached_key(order);
    Ok(Json(page.cut(views, order)))
}

fn action_of(owner: &Owner<'_>, new: &NewMachine) -> QuotedAction {
    QuotedAction::new(owner, "create-machine", new)
}

/// Quotes the best machine that any region offers.
#[utoipa::path(post, path = "/v1/machines:quote", tag = "quotes", request_body = NewMachine,
    responses((status = 200, description = "The quote", body = QuoteView)))]
async fn quote_machine(
    State(state): State<AppState>,
    machines: AfterBody,
    creator: Creator,
    Json(new): Json<NewMachine>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Machines)?;
    Ok(Json(machines?.0.quote(action_of(&owner, &new), &owner, &new).await?))
}

/// Rents the best machine that any region offers. It is charged from when it is ready until it is deleted.
#[utoipa::path(post, path = "/v1/machines", tag = "machines", request_body = NewMachine, params(OrderQuery),
    responses(
        (status = 201, description = "Ordered", body = RentedMachine),
        (status = 200, description = "The result of a dry run", body = RentedMachine)))]
async fn create(
    State(state): State<AppState>,
    machines: AfterBody,
    creator: Creator,
    Query(query): Query<OrderQuery>,
    Json(new): Json<NewMachine>,
) -> Result<(StatusCode, Json<RentedMachine>), ApiError> {
    let owner = creator.owner(&state, Permission::Machines)?;
    let terms = QuoteQuery { quote: query.quote }.terms(action_of(&owner, &new))?;
    let quoted = terms.and_then(|terms| terms.offer);

    let view = machines?.0.create(&owner, &new, quoted.as_ref(), query.dry_run).await?;
    Ok((if query.dry_run { StatusCode::OK } else { StatusCode::CREATED }, Json(view)))
}

/// Returns a machine, after asking its region for its state.
#[utoipa::path(get, path = "/v1/machines/{machine}", tag = "machines",
    params(("machine" = String, Path, description = "The machine's name or id")),
    responses((status = 200, description = "The machine", body = RentedMachine)))]
async fn get(
    State(state): State<AppState>,
    Service(machines): Service<Machines>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<Json<RentedMachine>, ApiError> {
    let project = creator.owner(&state, Permission::Machines)?.project;
    let id = machines.find(project, &name)?.id;

    machines.refresh(|owned| owned.id == id).await;
    Ok(Json(machines.view(&machines.find(project, &name)?)))
}

/// Resizes a machine, which then has its pool's current price. Most platforms restart it for that.
#[utoipa::path(patch, path = "/v1/machines/{machine}", tag = "machines", request_body = MachineSize,
    params(("machine" = String, Path, description = "The machine's name or id"), OrderQuery),
    responses((status = 200, description = "The machine", body = RentedMachine)))]
async fn resize(
    State(state): State<AppState>,
    machines: AfterBody,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<OrderQuery>,
    Json(size): Json<MachineSize>,
) -> Result<Json<RentedMachine>, ApiError> {
    let owner = creator.owner(&state, Permission::Machines)?;
    let terms = QuoteQuery { quote: query.quote }.terms(resize_action(&owner, &name, &size))?;
    Ok(Json(machines?.0.resize(&owner, &name, &size, terms.as_ref(), query.dry_run).await?))
}

fn resize_action(owner: &Owner<'_>, name: &str, size: &MachineSize) -> QuotedAction {
    QuotedAction::new(owner, "resize-machine", &(name, size))
}

/// Quotes a machine at another size.
#[utoipa::path(post, path = "/v1/machines/{machine}/resize:quote", tag = "quotes", request_body = MachineSize,
    params(("machine" = String, Path, description = "The machine's name or id")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
async fn quote_machine_resize(
    State(state): State<AppState>,
    machines: AfterBody,
    creator: Creator,
    Path(name): Path<String>,
    Json(size): Json<MachineSize>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Machines)?;
    Ok(Json(machines?.0.quote_resize(resize_action(&owner, &name, &size), &owner, &name, &size).await?))
}

/// Deletes a machine and its disk. Its rent ends at once.
#[utoipa::path(delete, path = "/v1/machines/{machine}", tag = "machines",
    params(("machine" = String, Path, description = "The machine's name or id")),
    responses((status = 202, description = "It is being deleted", body = RentedMachine)))]
async fn delete(
    State(state): State<AppState>,
    Service(machines): Service<Machines>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<(StatusCode, Json<RentedMachine>), ApiError> {
    let project = creator.owner(&state, Permission::Machines)?.project;
    Ok((StatusCode::ACCEPTED, Json(machines.delete(project, &name).await?)))
}

async fn power(
    state: &AppState,
    machines: AfterBody,
    creator: &Creator,
    name: &str,
    action: Action,
    terms: Option<QuoteTerms>,
) -> Result<Json<RentedMachine>, ApiError> {
    let project = creator.owner(state, Permission::Machines)?.project;
    Ok(Json(machines?.0.power(project, name, action, terms.as_ref()).await?))
}

fn start_action(owner: &Owner<'_>, name: &str) -> QuotedAction {
    QuotedAction::new(owner, "start-machine", &name)
}

/// Quotes a machine while it runs.
#[utoipa::path(post, path = "/v1/machines/{machine}/start:quote", tag = "quotes", request_body = NoFields,
    params(("machine" = String, Path, description = "The machine's name or id")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
async fn quote_machine_start(
    State(state): State<AppState>,
    machines: AfterBody,
    creator: Creator,
    Path(name): Path<String>,
    Json(NoFields {}): Json<NoFields>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Machines)?;
    Ok(Json(machines?.0.quote_start(start_action(&owner, &name), owner.project, &name).await?))
}

/// Switches a machine on.
#[utoipa::path(post, path = "/v1/machines/{machine}/start", tag = "machines", request_body = NoFields,
    params(("machine" = String, Path, description = "The machine's name or id"), QuoteQuery),
    responses((status = 200, description = "The machine", body = RentedMachine)))]
async fn start(
    State(state): State<AppState>,
    machines: AfterBody,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<QuoteQuery>,
    Json(NoFields {}): Json<NoFields>,
) -> Result<Json<RentedMachine>, ApiError> {
    let terms = query.terms(start_action(&creator.owner(&state, Permission::Machines)?, &name))?;
    power(&state, machines, &creator, &name, Action::Start, terms).await
}

/// Switches a machine off. It keeps its disk, and costs `stopped_hour_micro`.
#[utoipa::path(post, path = "/v1/machines/{machine}/stop", tag = "machines", request_body = NoFields,
    params(("machine" = String, Path, description = "The machine's name or id")),
    responses((status = 200, description = "The machine", body = RentedMachine)))]
async fn stop(
    State(state): State<AppState>,
    machines: AfterBody,
    creator: Creator,
    Path(name): Path<String>,
    Json(NoFields {}): Json<NoFields>,
) -> Result<Json<RentedMachine>, ApiError> {
    power(&state, machines, &creator, &name, Action::Stop, None).await
}

/// Switches a machine off and on.
#[utoipa::path(post, path = "/v1/machines/{machine}/restart", tag = "machines", request_body = NoFields,
    params(("machine" = String, Path, description = "The machine's name or id")),
    responses((status = 200, description = "The machine", body = RentedMachine)))]
async fn restart(
    State(state): State<AppState>,
    machines: AfterBody,
    creator: Creator,
    Path(name): Path<String>,
    Json(NoFields {}): Json<NoFields>,
) -> Result<Json<RentedMachine>, ApiError> {
    power(&state, machines, &creator, &name, Action::Restart, None).await
}

fn not_connected(name: &str, error: AttachError) -> ApiError {
    let code = match error.refusal {
        Refusal::Denied => Code::Denied,
        Refusal::NotRunning | Refusal::NotFound => Code::Conflict,
        _ => Code::Unavailable,
    };
    let problem = ApiError::new(code, format!("cannot connect to machine {name}: {}", error.message));
    let boot = if error.refusal == Refusal::NotFound { " A new machine may need a minute to boot." } else { "" };
    problem.hint(format!("See `causeway machine status {name}`.{boot}"))
}

/// Opens a WebSocket to a machine's SSH server or to another of its ports.
///
/// Binary messages carry the bytes of the stream, and an empty one ends its direction.
#[utoipa::path(get, path = "/v1/machines/{machine}/stream", tag = "machines",
    params(("machine" = String, Path, description = "The machine's name or id"), StreamQuery),
    responses((status = 101, description = "The stream is open")))]
async fn stream(
    State(state): State<AppState>,
    Service(machines): Service<Machines>,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<StreamQuery>,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, ApiError> {
    let port = match query.target.as_deref().unwrap_or("ssh") {
        "ssh" => MachinePort::Ssh,
        text => match text.parse::<u16>() {
            Ok(port @ 1..) => MachinePort::Number(port),
            _ => return Err(ApiError::parameter("target", "expected ssh, or a port from 1 to 65535")),
        },
    };
    audited::note("target", port.to_string());
    require_csrf_token(&state, &headers, query.csrf_token.as_deref())?;
    let owned = machines.find(creator.owner(&state, Permission::Machines)?.project, &name)?;

    let permit = node_http::stream::permit(&state)?;
    let opened = machines.parts.streams.open_machine(owned.member, owned.id, port).await;
    let stream = opened.map_err(|error| not_connected(&owned.name, error))?;
    audited::note_access();
    upgrade_to_stream(upgrade, stream, until_revoked(&state, &creator.caller), Box::new(permit))
}

/// Lists the machines that this region provides, to its own projects and to other regions.
#[utoipa::path(get, path = "/v1/hosted-machines", tag = "machines", params(HostedQuery),
    responses((status = 200, description = "A page", body = Page<RentedMachine>)))]
async fn list_hosted(
    Service(machines): Service<Machines>,
    Query(query): Query<HostedQuery>,
) -> Result<Json<Page<RentedMachine>>, ApiError> {
    let page =
        PageRequest::new(query.limit, query.page_token.as_deref(), &format!("hosted-machines\n{:?}", query.pool))?;
    let hosted = machines.hosting.machines.select(|hosted| {
        let is_in_pool = query.pool.as_ref().is_none_or(|pool| *pool == hosted.place.pool);
        (is_in_pool && hosted.state() != MachineState::Deleted).then(|| hosted.clone())
    });

    let mut views: Vec<RentedMachine> = hosted.iter().map(|hosted| machines.hosted_view(hosted)).collect();
    views.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(Json(page.cut(views, |view| view.id.clone())))
}

async fn impose(machines: &Machines, id: &str, action: Action) -> Result<RentedMachine, ApiError> {
    let missing = || {
        ApiError::not_found(format!("hosted machine {id:.64?}")).hint("`causeway machine list --hosted` shows the ids.")
    };

    let hosted = machines.hosting.impose(id.parse().map_err(|_| missing())?, action, "its operator asked for that");
    Ok(machines.hosted_view(&hosted.await?.ok_or_else(missing)?))
}

/// Switches off a machine that this region provides, whoever owns it. Its owner gets an alert.
#[utoipa::path(post, path = "/v1/hosted-machines/{id}/stop", tag = "machines", request_body = NoFields,
    params(("id" = String, Path, description = "The machine's id")),
    responses((status = 200, description = "The machine", body = RentedMachine)))]
async fn stop_hosted(
    machines: AfterBody,
    Path(id): Path<String>,
    Json(NoFields {}): Json<NoFields>,
) -> Result<Json<RentedMachine>, ApiError> {
    Ok(Json(impose(&machines?.0, &id, Action::Stop).await?))
}

/// Deletes a machine that this region provides, with its tenant's data. Its owner gets an alert.
#[utoipa::path(delete, path = "/v1/hosted-machines/{id}", tag = "machines",
    params(("id" = String, Path, description = "The machine's id")),
    responses((status = 202, description = "It is being deleted", body = RentedMachine)))]
async fn delete_hosted(
    Service(machines): Service<Machines>,
    Path(id): Path<String>,
) -> Result<(StatusCode, Json<RentedMachine>), ApiError> {
    Ok((StatusCode::ACCEPTED, Json(impose(&machines, &id, Action::Delete).await?)))
}

/// Fails unless `pool` is one of this region's.
fn require_pool(machines: &Machines, pool: &str) -> Result<(), ApiError> {
    if machines.parts.operations.plugins.backends().pools().iter().any(|known| known.name == pool) {
        return Ok(());
    }
    Err(ApiError::not_found(format!("pool {pool:.64?} in this region")).hint("`causeway pool list` shows the names."))
}

/// Returns the terms on which a pool of this region rents machines.
#[utoipa::path(get, path = "/v1/pools/{pool}/machines", tag = "machines",
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "Its terms", body = MachineTerms)))]
async fn get_terms(
    Service(machines): Service<Machines>,
    Path(pool): Path<String>,
) -> Result<Json<MachineTerms>, ApiError> {
    require_pool(&machines, &pool)?;
    Ok(Json(terms::of(&machines.parts.records, &pool)?))
}

/// Changes whether a pool rents machines to other regions, its images, and where streams may connect.
#[utoipa::path(patch, path = "/v1/pools/{pool}/machines", tag = "machines", request_body = MachineTermsChange,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "Its terms", body = MachineTerms)))]
async fn change_terms(
    machines: AfterBody,
    Path(pool): Path<String>,
    Json(change): Json<MachineTermsChange>,
) -> Result<Json<MachineTerms>, ApiError> {
    let Service(machines) = machines?;
    require_pool(&machines, &pool)?;

    let _admitting = machines.hosting.admitting.lock().await;
    Ok(Json(terms::change(&machines.parts.records, &pool, change).await?))
}
