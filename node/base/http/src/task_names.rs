//! Resolves the short id or name in the path of a task's route, before the route is authorized.

use crate::audited;
use crate::authorize::Need;
use crate::caller::Caller;
use crate::state::AppState;
use crate::task_lookup::TaskLookup;
use axum::http::HeaderMap;
use cpi::ids::TaskId;
use node_api::access::{PROJECT_HEADER, Permission};
use node_api::problem::ApiError;
use node_api::tasks::table::{INTENT_HEADER, Intent};
use percent_encoding::percent_decode_str;
use std::sync::Arc;

/// A request extension: the task that the path names by something other than its id. The `Path` extractor returns it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NamedTask(pub TaskId);

/// Returns the task that `path` names, unless it has an id or the request is refused anyway. `X-Project` narrows the
/// search.
pub(crate) async fn resolve(
    state: &AppState,
    caller: &Caller,
    need: Option<Need>,
    path: &str,
    headers: &HeaderMap,
) -> Result<Option<NamedTask>, ApiError> {
    let Some(Need::Task(permission)) = need else { return Ok(None) };
    let text = percent_decode_str(path.split('/').nth(3).unwrap_or_default()).decode_utf8_lossy();
    if text.parse::<TaskId>().is_ok() || caller.ticket().is_some() || !caller.rights().anywhere(permission) {
        return Ok(None);
    }
    let project = headers.get(PROJECT_HEADER).and_then(|value| value.to_str().ok()).filter(|name| !name.is_empty());
    let intent = intent(permission, path, headers);
    let id = state.service::<Arc<dyn TaskLookup>>()?.find_id(&text, caller, project, intent).await?;

    audited::note("task", id.to_string());
    Ok(Some(NamedTask(id)))
}

/// The routes that need the permission `cancel` stop a task or delete its results.
fn intent(permission: Permission, path: &str, headers: &HeaderMap) -> Intent {
    match permission {
        Permission::Cancel if path.ends_with("/cancel") => Intent::Stop,
        Permission::Cancel => Intent::Delete,
        _ if headers.get(INTENT_HEADER).is_some_and(|value| value == "stop") => Intent::Stop,
        _ => Intent::Use,
    }
}
