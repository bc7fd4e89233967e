//! `/v1/dependants`: the preview of a removal. It is no option of the removal itself, which an older node would ignore.

use crate::graph::Dependant;
use crate::object::{Id, Kind};
use crate::record::Dependencies;
use crate::removal::Removal;
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use node_api::page::{Page, PageRequest};
use node_api::problem::ApiError;
use node_http::caller::{Caller, Creator};
use node_http::extract::{Json, Query, Service};
use node_http::state::AppState;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;

/// The longest that one request waits for dependants to end.
const WAIT_MAX: Duration = Duration::from_secs(15);

impl FromRequestParts<AppState> for Removal {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &AppState) -> Result<Self, ApiError> {
        Ok(Self {
            record: state.extension::<Arc<Dependencies>>().cloned(),
            caller: Caller::from_request_parts(parts, state).await?,
            wait: Duration::from_millis(state.limits().request_timeout_ms / 2).min(WAIT_MAX),
        })
    }
}

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![list => Region(Catalog)]
}

/// The object, and paging.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct DependantQuery {
    /// The kind of the object.
    #[param(inline)]
    kind: Kind,
    /// Its name. That of a server class is `POOL/CLASS`.
    name: String,
    /// `name` is the id of a volume or booking that this region provides.
    #[serde(default)]
    hosted: bool,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
}

/// An object that a removal would affect.
#[derive(Debug, Clone, Serialize, ToSchema)]
struct DependantView {
    /// What it is.
    kind: Kind,
    /// Its name or id. Null if the caller may not see it, like `alias`, `project` and `region`.
    name: Option<String>,
    /// The name of a task or dataset, or the id of a volume or booking.
    alias: Option<String>,
    /// The project that owns it.
    project: Option<String>,
    /// The region that owns it.
    region: Option<String>,
    /// `ends`, `moves`, `waits` or `stays`.
    #[schema(example = "ends")]
    effect: String,
    /// Whether the removal needs `cascade` because of it. An expulsion never does.
    blocks: bool,
    #[serde(skip)]
    position: usize,
}

fn view(state: &AppState, caller: &Caller, position: usize, dependant: Dependant) -> DependantView {
    let object = dependant.object;
    let is_visible = object.id.is_visible_to(caller);
    DependantView {
        kind: object.id.kind,
        name: is_visible.then_some(object.id.name),
        alias: object.alias.filter(|_| is_visible),
        project: object.id.project.filter(|_| is_visible),
        region: is_visible.then(|| object.origin.unwrap_or_else(|| state.region().to_string())),
        effect: dependant.effect.name().to_owned(),
        blocks: dependant.effect.blocks(),
        position,
    }
}

/// The object that a query names, if the caller may see it.
fn target(state: &AppState, creator: &Creator, query: &DependantQuery) -> Result<Id, ApiError> {
    let is_regional = match query.kind {
        Kind::Volume | Kind::Booking => query.hosted,
        Kind::Service | Kind::ServiceKey | Kind::Workspace | Kind::Task | Kind::Machine => false,
        Kind::Dataset | Kind::Secret => false,
        _ => true,
    };
    if is_regional {
        let id = query.kind.named(&query.name);
        creator.caller.require(id.permission_to_see(), None)?;
        return Ok(id);
    }

    let permission = query.kind.in_project("", &query.name).permission_to_see();
    Ok(query.kind.in_project(creator.owner(state, permission)?.project, &query.name))
}

/// Lists what depends on an object, and what its removal would do to each. It needs the permission to read the object.
#[utoipa::path(get, path = "/v1/dependants", tag = "dependants", params(DependantQuery),
    responses((status = 200, description = "A page", body = Page<DependantView>)))]
async fn list(
    State(state): State<AppState>,
    Service(record): Service<Arc<Dependencies>>,
    creator: Creator,
    Query(query): Query<DependantQuery>,
) -> Result<Json<Page<DependantView>>, ApiError> {
    let target = target(&state, &creator, &query)?;
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("dependants {target:?}"))?;

    let found = record.dependants_of_existing(&target).await?;
    let found = found.ok_or_else(|| ApiError::not_found(format!("{} {:?}", target.kind, target.name)))?;
    let views = found.into_iter().enumerate().map(|(position, it)| view(&state, &creator.caller, position, it));

    // A token with a name in it would reveal that name.
    Ok(Json(page.cut(views.collect(), |view: &DependantView| format!("{:010}", view.position))))
}
