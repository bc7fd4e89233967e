//! The routes that enter a run or extend a task, and the one with which a pool refuses entry.

pub(crate) mod app_proxy;
mod apps;
mod extend;
mod files;
mod pools;
pub(crate) mod socket;

use crate::{Streams, describe};
use adapter_contract::attach::{Refusal, RunStream, Target};
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use futures::future::BoxFuture;
use node_api::problem::{ApiError, Code};
use node_http::audited;
use node_http::caller::Caller;
use node_http::state::AppState;
use node_tasks::service::TaskService;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        socket::stream => Task(Submit),
        apps::open => Task(Submit),
        files::folder => Task(Submit),
        files::file => Task(Submit),
        extend::quote_extension => Task(Submit),
        extend::extend => Task(Submit),
        pools::get_exec => Region(Inspect),
        pools::set_exec => Region(Pools),
    ]
}

fn task_id(id: &str) -> Result<TaskId, ApiError> {
    id.parse().map_err(|error: cpi::ids::ParseIdError| ApiError::parameter("id", error.to_string()))
}

/// Opens a stream for `caller`, and has the call recorded. Also returns a future that completes when the caller loses the
/// right to it.
async fn enter(
    state: &AppState,
    streams: &Streams,
    caller: &Caller,
    id: &str,
    rank: Option<u32>,
    target: Target,
) -> Result<(RunStream, BoxFuture<'static, ()>), ApiError> {
    let id = task_id(id)?;
    let rank = rank.unwrap_or(0);
    audited::note("target", describe(&target));
    audited::note("rank", rank);
    if caller.ticket().is_some() {
        let error = ApiError::new(Code::Denied, "a ticket cannot be used to enter a run");
        return Err(error.hint("Use a token at the task's origin."));
    }
    let project = state.service::<Arc<TaskService>>()?.get(id)?.project;
    audited::note_project(&project);
    let revoked = node_http::authenticate::require_exec(state, caller, project)?;
    let stream = streams.enter(id, rank, target, caller.user()).await.map_err(|error| {
        let problem = |code| ApiError::new(code, error.message.clone());
        match error.refusal {
            Refusal::Unsupported => problem(Code::Refused).reason(ReasonCode::BackendUnsupported),
            Refusal::Denied => problem(Code::Denied).hint("`causeway task status` shows where the task runs."),
            Refusal::NotRunning => problem(Code::Conflict).hint("`causeway task status` shows the task's state."),
            Refusal::NotFound if rank > 0 => {
                problem(Code::NotFound).hint("`causeway task status` shows the task's ranks, which count from 0.")
            }
            Refusal::NotFound => problem(Code::NotFound).hint("Look around with `causeway exec TASK`."),
            _ => problem(Code::Unavailable),
        }
    })?;
    audited::note_access();
    Ok((stream, revoked))
}
