//! `/v1/workspaces`: the workspaces of the project that `X-Project` names.

mod quotes;

use crate::Workspaces;
use crate::limit::Extension;
use crate::service::{Definition, Key, state_of};
use crate::spec::{self, Document};
use crate::task::{document_of, fields, validated, volume_of};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use node_api::access::{Owner, Permission};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, Code, FieldError};
use node_api::quotes::QuotedOffer;
use node_api::volumes::NewVolume;
use node_api::workspaces::{
    ExtendWorkspace, NewWorkspace, StartWorkspace, WorkspaceSpec, WorkspaceState, WorkspaceView,
};
use node_dependencies::{Kind, Removal, RemovalQuery};
use node_http::caller::Creator;
use node_http::extract::{Json, Path, Query, Service};
use node_http::idempotency::answer_once;
use node_http::state::AppState;
use node_tasks::routes::{DocumentBody, QuoteQuery};
use node_volumes::snapshots::Snapshots;
use serde_json::{Value, json};
use utoipa_axum::router::OpenApiRouter;

const NAME_BYTES_MAX: usize = 27;
const SIZE_BYTES: u64 = 20 << 30;
/// The fields of a document, other than its chips, that can rule out a pool.
const PLACING_FIELDS: [&str; 7] = ["placement", "booking", "capacity", "volumes", "inputs", "environment", "user"];
const IDLE_AFTER_S_MAX: u64 = 90 * 24 * 3600;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => AnyProject(View),
        create => AnyProject(Submit),
        get => AnyProject(View),
        update => AnyProject(Submit),
        replace_document => AnyProject(Submit),
        extend => AnyProject(Submit),
        start => AnyProject(Submit),
        stop => AnyProject(Cancel),
        delete => AnyProject(Cancel),
        quotes::workspace => AnyProject(Submit),
        quotes::quote_workspace => AnyProject(Submit),
        quotes::quote_workspace_start => AnyProject(Submit),
        quotes::quote_workspace_extension => AnyProject(Submit),
    ]
}

pub(crate) fn key_of(owner: &Owner<'_>, name: String) -> Key {
    (owner.project.to_owned(), name)
}

/// Lists a project's workspaces by name.
#[utoipa::path(get, path = "/v1/workspaces", tag = "workspaces", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<WorkspaceView>)))]
async fn list(
    State(state): State<AppState>,
    Service(workspaces): Service<Workspaces>,
    creator: Creator,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<WorkspaceView>>, ApiError> {
    let project = creator.owner(&state, Permission::View)?.project;
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("workspaces\n{project}"))?;
    Ok(Json(page.cut(workspaces.list(project)?, |workspace| workspace.name.clone())))
}

/// Creates a workspace and its home volume, and starts it. If the start is refused, nothing is kept.
#[utoipa::path(post, path = "/v1/workspaces", tag = "workspaces", request_body = NewWorkspace, params(QuoteQuery),
    responses((status = 201, description = "Created, and starting", body = WorkspaceView)))]
async fn create(
    State(state): State<AppState>,
    workspaces: Result<Service<Workspaces>, ApiError>,
    snapshots: Result<Service<Snapshots>, ApiError>,
    creator: Creator,
    Query(query): Query<QuoteQuery>,
    Json(new): Json<NewWorkspace>,
) -> Result<(StatusCode, Json<WorkspaceView>), ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    check(&new)?;
    let key = key_of(&owner, new.name.clone());
    let definition = define(&state, &new.name, document_of(&new), new.spec.idle_after_s)?;
    let Service(workspaces) = workspaces?;
    let Service(snapshots) = snapshots?;
    check_name_is_free(&workspaces, &creator, &owner, &new.name).await?;
    workspaces.tasks.check_origin(owner.project, &definition.task).await?;

    let terms = query.terms(quotes::creation(&owner, &new))?;
    let quoted = terms.as_ref().and_then(|terms| terms.offer.as_ref());
    let volume = place_volume(&state, &workspaces, &owner, &new, &definition.document, quoted).await?;
    if let Some(terms) = &terms {
        terms.check(&workspaces.quote_creation(&state, &snapshots, &owner, &new, Ok(&volume)).await?)?;
    }

    let task = definition.task.clone();
    workspaces.create(&snapshots, &owner, &key, volume, definition).await?;

    let promotions = workspaces.tasks.begin_promotions(owner, &task).await;
    if let Err(error) = workspaces.start(&owner, &key, task, false).await {
        if workspaces.delete(&snapshots, &key).await.is_ok() {
            workspaces.tasks.undo_promotions(promotions).await;
        }
        return Err(error);
    }
    Ok((StatusCode::CREATED, Json(workspaces.get(&key)?)))
}

async fn check_name_is_free(
    workspaces: &Workspaces,
    creator: &Creator,
    owner: &Owner<'_>,
    name: &str,
) -> Result<(), ApiError> {
    if workspaces.row(&key_of(owner, name.to_owned())).is_ok() {
        let error = ApiError::new(Code::Conflict, format!("workspace {name} already exists"));
        return Err(error.hint(format!("Run `causeway workspace start {name}`, or choose another name.")));
    }

    if let Ok(id) = workspaces.tasks.resolve_visible(name, &creator.caller, Some(owner.project)).await
        && let Ok(other) = workspaces.tasks.get(id)
        && other.name == name
        && state_of(Some(&other)) != WorkspaceState::Stopped
    {
        let detail = format!("task {} has the name {name} and has not ended", other.short_id);
        return Err(ApiError::new(Code::Conflict, detail).hint("Choose another name."));
    }
    Ok(())
}

fn define(state: &AppState, name: &str, document: Document, idle_after_s: Option<u64>) -> Result<Definition, ApiError> {
    Ok(Definition { task: validated(state, name, &document, false)?, document, idle_after_s })
}

/// Checks the fields that the validation of its task does not cover.
pub fn check(new: &NewWorkspace) -> Result<(), ApiError> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let begins_well = new.name.starts_with(|first: char| first.is_ascii_lowercase());
    if !begins_well || new.name.len() > NAME_BYTES_MAX || !new.name.bytes().all(is_plain) {
        return Err(ApiError::field(FieldError::new(
            "name",
            "expected 1 to 27 of a-z, 0-9 and -, beginning with a letter",
        )));
    }
    check_idle(&new.spec, "spec.idle_after_s")
}

fn check_idle(spec: &WorkspaceSpec, field: &str) -> Result<(), ApiError> {
    if spec.idle_after_s.is_some_and(|seconds| seconds > IDLE_AFTER_S_MAX) {
        return Err(ApiError::field(FieldError::new(field, "expected at most 90 days")));
    }
    Ok(())
}

pub(crate) fn home_of(new: &NewWorkspace) -> NewVolume {
    let mut volume = NewVolume::new(volume_of(&new.name), new.size_bytes.unwrap_or(SIZE_BYTES));
    (volume.region, volume.pool) = (new.region.clone(), new.pool.clone());
    volume
}

fn has_chips(task: &Value) -> bool {
    spec::CHIP_FIELDS.iter().any(|field| !task["resources"][*field].is_null())
}

/// The task of a workspace that has no home yet, and whether it or its project's policy can rule out the default pool.
pub(crate) fn placing_fields(
    workspaces: &Workspaces,
    owner: &Owner<'_>,
    new: &NewWorkspace,
    document: &Document,
) -> Result<(Value, bool), ApiError> {
    let mut task = fields(&new.name, document, false);
    if let Some(region) = &new.region {
        task["placement"]["regions"] = json!([region]);
    }

    let is_choosy = has_chips(&task) || PLACING_FIELDS.iter().any(|field| document.contains_key(*field));
    let must_leave = new.region.is_none() && !workspaces.tasks.may_run_here(owner.project)?;
    Ok((task, is_choosy || must_leave))
}

/// A workspace runs where its volume is, so the volume goes to a pool that offers to run the workspace: that of the
/// `quoted` offer, if there is one.
pub(crate) async fn place_volume(
    state: &AppState,
    workspaces: &Workspaces,
    owner: &Owner<'_>,
    new: &NewWorkspace,
    document: &Document,
    quoted: Option<&QuotedOffer>,
) -> Result<NewVolume, ApiError> {
    let mut volume = home_of(new);
    let (task, is_choosy) = placing_fields(workspaces, owner, new, document)?;
    let has_chips = has_chips(&task);
    if new.pool.is_some() || !is_choosy {
        return Ok(volume);
    }
    if let Some(offer) = quoted {
        volume.region = Some(offer.region.clone());
        volume.pool = Some(offer.pool.clone());
        return Ok(volume);
    }

    let task = DocumentBody::json(&task).parse(state)?;
    let mut plan = workspaces.tasks.plan_without_hold(*owner, task).await?;
    if !has_chips {
        // The editor is nearest in the node's own region.
        plan.offers.sort_by_key(|offer| offer.region != state.region().as_str());
    }

    let Some(offer) = plan.offers.into_iter().next() else {
        let why = plan.reason.map(|reason| format!(": {}", reason.sentence)).unwrap_or_default();
        let error = ApiError::new(Code::Conflict, format!("no pool offers to run the workspace now{why}"));
        return Err(error.hint("`causeway gpus` shows what is free. To wait for a pool, name its region and the pool."));
    };
    (volume.region, volume.pool) = (Some(offer.region), Some(offer.pool));
    Ok(volume)
}

/// Returns a workspace.
#[utoipa::path(get, path = "/v1/workspaces/{workspace}", tag = "workspaces",
    params(("workspace" = String, Path, description = "The workspace's name")),
    responses((status = 200, description = "The workspace", body = WorkspaceView)))]
async fn get(
    State(state): State<AppState>,
    Service(workspaces): Service<Workspaces>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<Json<WorkspaceView>, ApiError> {
    Ok(Json(workspaces.get(&key_of(&creator.owner(&state, Permission::View)?, name))?))
}

/// Replaces a workspace's idle time and the fields of its document that `spec` has. Unless it has stopped, only its idle
/// time may change, and its time limit rise.
#[utoipa::path(put, path = "/v1/workspaces/{workspace}/spec", tag = "workspaces", request_body = WorkspaceSpec,
    params(("workspace" = String, Path, description = "The workspace's name")),
    responses((status = 200, description = "The workspace", body = WorkspaceView)))]
async fn update(
    State(state): State<AppState>,
    workspaces: Result<Service<Workspaces>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Json(spec): Json<WorkspaceSpec>,
) -> Result<Json<WorkspaceView>, ApiError> {
    let (owner, Service(workspaces)) = (creator.owner(&state, Permission::Submit)?, workspaces?);
    let key = key_of(&owner, name);
    let row = workspaces.row(&key)?;
    check_idle(&spec, "idle_after_s")?;

    let mut document = row.document;
    spec::apply(&mut document, &row.spec, &spec);
    change(&workspaces, &owner, &key, define(&state, &key.1, document, spec.idle_after_s)?, &state).await
}

/// Replaces a workspace's task document. Unless it has stopped, only its time limit may rise.
#[utoipa::path(put, path = "/v1/workspaces/{workspace}/document", tag = "workspaces", request_body = Object,
    params(("workspace" = String, Path, description = "The workspace's name")),
    responses((status = 200, description = "The workspace", body = WorkspaceView)))]
async fn replace_document(
    State(state): State<AppState>,
    workspaces: Result<Service<Workspaces>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Json(mut document): Json<Document>,
) -> Result<Json<WorkspaceView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    document.retain(|field, _| field != "name");
    validated(&state, &name, &document, false)?;

    let Service(workspaces) = workspaces?;
    let key = key_of(&owner, name);
    let idle_after_s = workspaces.row(&key)?.spec.idle_after_s;
    change(&workspaces, &owner, &key, define(&state, &key.1, document, idle_after_s)?, &state).await
}

async fn change(
    workspaces: &Workspaces,
    owner: &Owner<'_>,
    key: &Key,
    definition: Definition,
    state: &AppState,
) -> Result<Json<WorkspaceView>, ApiError> {
    if workspaces.check_update(key, &definition)? {
        let next = validated(state, &key.1, &definition.document, workspaces.row(key)?.without_chips)?;
        workspaces.extend(owner, key, Extension::To(definition.task.max_runtime.ms), next).await?;
    } else if definition.document != workspaces.row(key)?.document {
        workspaces.tasks.check_origin(owner.project, &definition.task).await?;
    }

    workspaces.update(key, definition).await?;
    Ok(Json(workspaces.get(key)?))
}

/// Gives a running workspace more time. If its provider cannot extend the run, the workspace starts again at its time
/// limit, and `restarts_for_s` says for how long.
#[utoipa::path(post, path = "/v1/workspaces/{workspace}/extend", tag = "workspaces", request_body = ExtendWorkspace,
    params(("workspace" = String, Path, description = "The workspace's name"), QuoteQuery,
        ("Idempotency-Key" = Option<String>, Header, description = "Repeating a request with the same key returns the first result")),
    responses((status = 200, description = "The workspace", body = WorkspaceView)))]
async fn extend(
    State(state): State<AppState>,
    workspaces: Result<Service<Workspaces>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    headers: HeaderMap,
    Query(query): Query<QuoteQuery>,
    Json(wanted): Json<ExtendWorkspace>,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let Service(workspaces) = workspaces?;
    let key = key_of(&owner, name);
    let row = workspaces.row(&key)?;
    if wanted.by_s == 0 {
        return Err(ApiError::field(FieldError::new("by_s", "expected more than 0")));
    }

    let next = validated(&state, &key.1, &row.document, row.without_chips)?;
    let request = json!([key, wanted]);
    let terms = query.terms(quotes::extension(&owner, &key, &wanted))?;
    let extension = async {
        if let Some(terms) = &terms {
            terms.check(&workspaces.quote_extension(&owner, &key, &wanted).await?)?;
        }

        workspaces.extend(&owner, &key, Extension::By(wanted.by_s.saturating_mul(1000)), next).await?;
        workspaces.get(&key)
    };
    answer_once(state.repeats(), &headers, "extend-workspace", &request, StatusCode::OK, || extension).await
}

/// Starts a stopped workspace. For one that has been started, the idle time begins again. A lost home is first restored
/// from its newest snapshot.
#[utoipa::path(post, path = "/v1/workspaces/{workspace}/start", tag = "workspaces", request_body = StartWorkspace,
    params(("workspace" = String, Path, description = "The workspace's name"), QuoteQuery),
    responses((status = 200, description = "Starting or running", body = WorkspaceView)))]
async fn start(
    State(state): State<AppState>,
    workspaces: Result<Service<Workspaces>, ApiError>,
    snapshots: Result<Service<Snapshots>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<QuoteQuery>,
    Json(options): Json<StartWorkspace>,
) -> Result<Json<WorkspaceView>, ApiError> {
    let (owner, Service(workspaces)) = (creator.owner(&state, Permission::Submit)?, workspaces?);
    let key = key_of(&owner, name);
    let task = validated(&state, &key.1, &workspaces.row(&key)?.document, options.without_chips)?;
    if let Some(terms) = query.terms(quotes::start(&owner, &task))? {
        terms.check(&workspaces.quote_start(&owner, &key, &task).await?)?;
    }

    workspaces.start_or_recover(&snapshots?.0, &owner, &key, task, options.without_chips).await?;
    Ok(Json(workspaces.get(&key)?))
}

/// Stops a workspace. Its volume and the files in it are kept.
#[utoipa::path(post, path = "/v1/workspaces/{workspace}/stop", tag = "workspaces",
    params(("workspace" = String, Path, description = "The workspace's name")),
    responses((status = 200, description = "Stopping or stopped", body = WorkspaceView)))]
async fn stop(
    State(state): State<AppState>,
    Service(workspaces): Service<Workspaces>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<Json<WorkspaceView>, ApiError> {
    let key = key_of(&creator.owner(&state, Permission::Cancel)?, name);
    workspaces.stop(creator.caller.user(), &key, None).await?;
    Ok(Json(workspaces.get(&key)?))
}

/// Deletes a stopped workspace, its home volume, the files in it and their automatic snapshots.
#[utoipa::path(delete, path = "/v1/workspaces/{workspace}", tag = "workspaces",
    params(("workspace" = String, Path, description = "The workspace's name"), RemovalQuery),
    responses((status = 204, description = "Deleted")))]
async fn delete(
    removal: Removal,
    Query(query): Query<RemovalQuery>,
    State(state): State<AppState>,
    Service(workspaces): Service<Workspaces>,
    Service(snapshots): Service<Snapshots>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let key = key_of(&creator.owner(&state, Permission::Cancel)?, name);
    snapshots.make_way(&key.0, &volume_of(&key.1)).await?;
    removal.prepare(Kind::Workspace.in_project(&key.0, &key.1), query.mode()).await?;

    workspaces.delete(&snapshots, &key).await?;
    Ok(StatusCode::NO_CONTENT)
}
