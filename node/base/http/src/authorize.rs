//! The permission that each route declares. A route without one is refused to everyone but the node's API key.

use crate::audited;
use crate::caller::Caller;
use crate::state::AppState;
use crate::task_lookup::TaskLookup;
use Need::{AnyProject, Open, Region, SignedIn, Task};
use axum::http::Method;
use node_api::access::Permission::{self, View};
use node_api::problem::{ApiError, Code};
use std::collections::HashMap;
use std::sync::Arc;
use utoipa::openapi::OpenApi;
use utoipa::openapi::path::{Operation, PathItem};
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};

/// What a caller needs for a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Need {
    /// No credentials.
    Open,
    /// Valid credentials.
    SignedIn,
    /// The permission for the region.
    Region(Permission),
    /// The permission in some project. The handler checks the project of each object.
    AnyProject(Permission),
    /// The permission in the project of the task `{id}`.
    Task(Permission),
}

/// Builds a router from handlers with `#[utoipa::path]`, each with its [`Need`](crate::authorize::Need):
/// `routes![list => AnyProject(View), logs::get => Task(Logs)]`.
#[macro_export]
macro_rules! routes {
    ($($($handler:ident)::+ => $need:ident $(($permission:ident))?),+ $(,)?) => {{
        let mut router = utoipa_axum::router::OpenApiRouter::new();
        $(
            let need = $crate::authorize::Need::$need $((node_api::access::Permission::$permission))?;
            $crate::authorize::add_route(&mut router, need, || {
                let path = utoipa_axum::routes!(@path [path()] of $($handler)::+);
                let methods = utoipa_axum::routes!(@path [methods()] of $($handler)::+);
                $crate::handler::BoxedHandler::new($($handler)::+).into_route(&path, methods, || {
                    let mut schemas = Vec::new();
                    let (_, operation, _) = utoipa_axum::routes!(@resolve_types $($handler)::+ : schemas);
                    (operation, schemas)
                })
            });
        )+
        router
    }};
}

/// The OpenAPI extension in which a need stays with its path while routers are merged. It is not published.
const NEED_KEY: &str = "x-need";

pub fn add_route(router: &mut OpenApiRouter<AppState>, need: Need, route: fn() -> UtoipaMethodRouter<AppState>) {
    let mut route = route();
    for (_, operation) in route.1.paths.values_mut().flat_map(operations) {
        operation.extensions.get_or_insert_default().insert(NEED_KEY.to_owned(), serde_json::json!(need));
    }
    *router = std::mem::take(router).routes(route);
}

fn operations(item: &mut PathItem) -> impl Iterator<Item = (Method, &mut Operation)> {
    let PathItem { get, head, post, put, patch, delete, .. } = item;
    let methods = [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];
    let slots = methods.into_iter().zip([get, head, post, put, patch, delete]);
    slots.filter_map(|(method, operation)| Some((method, operation.as_mut()?)))
}

/// The needs that an API's routes declare, by path template.
pub(crate) struct Needs(HashMap<String, Vec<(Method, Need)>>);

impl Needs {
    /// Moves the declarations out of `api`.
    pub fn take(api: &mut OpenApi) -> Self {
        let declared = |(method, operation): (Method, &mut Operation)| {
            Some((method, serde_json::from_value(operation.extensions.as_mut()?.remove(NEED_KEY)?).ok()?))
        };
        let paths = api.paths.paths.iter_mut();
        Self(paths.map(|(path, item)| (path.clone(), operations(item).filter_map(declared).collect())).collect())
    }

    pub fn templates(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// `HEAD` needs what `GET` needs, unless it has a need of its own.
    pub fn get(&self, method: &Method, template: &str) -> Option<Need> {
        let methods = self.0.get(template)?;
        let find = |method: &Method| methods.iter().find(|(declared, _)| declared == method).map(|(_, need)| *need);
        find(method).or_else(|| find(&Method::GET).filter(|_| method == Method::HEAD))
    }
}

/// Checks that `caller` may use a route.
pub(crate) async fn authorize(
    state: &AppState,
    caller: &Caller,
    need: Option<Need>,
    path: &str,
) -> Result<(), ApiError> {
    if let Some(ticket) = caller.ticket() {
        return crate::ticket::authorize(state, ticket, need, path).await;
    }
    let denied = |detail: String| Err(ApiError::new(Code::Denied, detail));
    match need {
        None if caller.credential().is_some() => {
            denied("only the node's API key may use this method and path".to_owned())
        }
        None | Some(Open | SignedIn) => Ok(()),
        Some(Region(permission)) => caller.require(permission, None),
        Some(AnyProject(permission) | Task(permission)) if !caller.rights().anywhere(permission) => {
            denied(format!("{} lacks the permission `{permission}` in every project", caller.user()))
        }
        Some(Task(permission)) if !caller.rights().everywhere(permission) => {
            authorize_task(state, caller, permission, path.split('/').nth(3).unwrap_or_default())
        }
        Some(AnyProject(_) | Task(_)) => Ok(()),
    }
}

/// A task that the caller may not see is reported exactly like one that does not exist.
fn authorize_task(state: &AppState, caller: &Caller, permission: Permission, id: &str) -> Result<(), ApiError> {
    let id = id.parse().map_err(|error: cpi::ids::ParseIdError| ApiError::parameter("id", error.to_string()))?;
    let absent = || ApiError::not_found(format!("task {id} in your projects at this node"));
    match state.service::<Arc<dyn TaskLookup>>()?.task(id).inspect(|task| audited::note_project(&task.project)) {
        Ok(task) if caller.may(permission, &task.project) => Ok(()),
        Ok(task) if caller.may(View, &task.project) => caller.require(permission, Some(&task.project)),
        Ok(_) => Err(audited::hidden(absent())),
        Err(error) if error.code != Code::NotFound => Err(error),
        _ => Err(absent()),
    }
}

/// Whether the caller may lift the restrictions of the data of `project`.
pub fn may_declassify(state: &AppState, caller: &crate::caller::Caller, project: &str) -> bool {
    let Some(credential) = caller.credential() else { return true };
    state.authority().is_some_and(|authority| authority.may_declassify(&credential.id, project))
}
