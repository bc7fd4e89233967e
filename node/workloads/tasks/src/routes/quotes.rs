//! `/v1/tasks:quote`, and the parameter with which any request names its quote.

use super::DocumentBody;
use super::tasks::{admit, hidden_inputs, resume};
use crate::service::TaskService;
use axum::extract::State;
use cpi::task::TaskDocument;
use node_api::access::{Owner, Permission};
use node_api::problem::ApiError;
use node_api::quotes::{QuoteTerms, QuoteView, QuotedAction};
use node_http::caller::Creator;
use node_http::extract::{Json, Query, Service};
use node_http::state::AppState;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;

/// Holds a request to its quote.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct QuoteQuery {
    /// The `id` of this request's quote. The request is refused with `plan_changed` if it would cost more.
    pub quote: Option<String>,
}

impl QuoteQuery {
    /// The terms of the quote, if there is one. Fails if it is not that of `action`.
    pub fn terms(&self, action: QuotedAction) -> Result<Option<QuoteTerms>, ApiError> {
        let Some(id) = &self.quote else { return Ok(None) };
        let terms = id.parse::<QuoteTerms>().map_err(|error| ApiError::parameter("quote", error.to_string()))?;

        terms.check_action(action)?;
        Ok(Some(terms))
    }
}

/// `spec` is the document as it was sent.
pub(super) fn submission(
    owner: &Owner<'_>,
    spec: &TaskDocument,
    resume: Option<&str>,
    checkpoint: Option<&str>,
) -> QuotedAction {
    QuotedAction::new(owner, "submit-task", &(spec, resume, checkpoint))
}

/// Options for quoting a task.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct TaskQuoteQuery {
    /// As in the submission.
    pub resume: Option<String>,
    /// As in the submission.
    pub checkpoint: Option<String>,
    /// With `false`, nothing is held: for a client that submits without waiting for a person. Default: the offer is held
    /// for a minute if the task can take it.
    pub hold: Option<bool>,
}

/// Quotes a task or an array: the offer, the ceiling, the recurring charges and an id for the submission. The inputs
/// need not be uploaded.
#[utoipa::path(post, path = "/v1/tasks:quote", tag = "quotes", params(TaskQuoteQuery),
    request_body(content = ref("#/components/schemas/TaskSpec")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
pub async fn quote_task(
    State(state): State<AppState>,
    service: Result<Service<Arc<TaskService>>, ApiError>,
    creator: Creator,
    Query(query): Query<TaskQuoteQuery>,
    body: DocumentBody,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit);
    let _slot = admit(&service, &owner).await?;
    let owner = owner?;
    let mut spec = body.parse(&state)?;
    let Service(service) = service?;

    let earlier = query.resume.as_deref();
    let checkpoint = query.checkpoint.as_deref();
    let action = submission(&owner, &spec, earlier, checkpoint);

    resume(&service, &creator.caller, owner, earlier, checkpoint, &mut spec).await?;
    service.resolve_names(owner.project, &mut spec).await?;
    let spec = service.with_known_tasks(owner, spec).await;
    let spec = service.with_elements(owner.project, spec).await?;
    let hidden = hidden_inputs(&state, &creator.caller, &spec).await?;

    // A plan's task begins a job of its own.
    let may_hold = query.hold.unwrap_or(true) && earlier.is_none();
    Ok(Json(service.quote_task(action, owner, &spec, &hidden, may_hold).await?))
}
