//! Extends a task: prices the added time, reserves its money, has the provider lengthen the run, and records the result.
//!
//! The provider comes before the record, so that a refusal changes nothing. If the node fails between the two, the run
//! has the time but not the money: its old quote still stops it, and repeating the request completes the extension.

use crate::Streams;
use adapter_contract::attach::{AttachError, Refusal};
use adapter_contract::contract::RunKey;
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use node_api::problem::{ApiError, Code};
use node_api::quotes::{QuoteTerms, QuoteView, QuotedAction};
use node_api::tasks::extension::{ExtensionEffect, TaskExtensionView};
use node_tasks::service::extension::PricedExtension;
use node_tasks::service::{TaskError, TaskService};
use node_tasks::spending::Reservation;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for a task that is between two states, such as a run that is starting.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct ExtensionRequest {
    pub task: TaskId,
    pub limit_ms: u64,
    pub user: String,
    pub action: QuotedAction,
    /// The quote that the user was shown.
    pub terms: Option<QuoteTerms>,
}

pub(crate) async fn quote_of(tasks: &TaskService, request: &ExtensionRequest, priced: &PricedExtension) -> QuoteView {
    let offer = priced.run.as_ref().map(|run| run.offer.clone());
    QuoteView::new(request.action, tasks.estimate_extension(priced).await, offer, Vec::new())
}

/// Checks the user's quote, the hard limits and the rule for approvals.
async fn reserve(
    tasks: &TaskService,
    request: &ExtensionRequest,
    priced: &PricedExtension,
) -> Result<Reservation, ApiError> {
    if !priced.adds_time {
        return Ok(Reservation::default());
    }
    if let Some(terms) = &request.terms {
        terms.check(&quote_of(tasks, request, priced).await)?;
    }

    Ok(tasks.spending().reserve(&priced.spend).await.map_err(TaskError::Refused)?)
}

/// The response if the run keeps its limit, and the task cannot continue after it.
fn not_extended(task: TaskId, error: &AttachError) -> ApiError {
    let detail = format!("task {task} was not extended: {error}");
    match error.refusal {
        Refusal::Unsupported => ApiError::new(Code::Conflict, detail).reason(ReasonCode::BackendUnsupported).hint(
            "The task has no checkpoint to continue from, and stops at its old limit. Save its files before that with \
             `causeway exec`, or ask for less time.",
        ),
        Refusal::Denied => ApiError::new(Code::Conflict, detail)
            .reason(ReasonCode::PolicyRefused)
            .hint("The task keeps its old limit. Ask for less time."),
        Refusal::NotRunning | Refusal::NotFound => {
            ApiError::new(Code::Conflict, detail).hint("Repeat the request when the task runs.")
        }
        Refusal::Unavailable => {
            ApiError::new(Code::Unavailable, detail).hint("Repeat the request with the same limit.")
        }
    }
}

impl Streams {
    /// Idempotent. The caller has checked that the user may submit in the task's project.
    pub(crate) async fn extend_task(
        &self,
        tasks: &TaskService,
        request: &ExtensionRequest,
    ) -> Result<TaskExtensionView, ApiError> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let is_last_try = Instant::now() >= deadline;
            let priced = tasks.price_extension(&request.user, request.task, request.limit_ms).await?;

            let is_starting = priced.run.as_ref().is_some_and(|run| !run.is_running);
            if (is_last_try || !is_starting)
                && let Some(extended) = self.try_extension(tasks, request, &priced).await?
            {
                return Ok(extended);
            }

            if is_last_try {
                let detail = format!("task {} is being placed, and was not extended", request.task);
                return Err(ApiError::new(Code::Unavailable, detail).hint("Repeat the request with the same limit."));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns `None` if the task has changed since it was priced.
    async fn try_extension(
        &self,
        tasks: &TaskService,
        request: &ExtensionRequest,
        priced: &PricedExtension,
    ) -> Result<Option<TaskExtensionView>, ApiError> {
        let mut reservation = reserve(tasks, request, priced).await?;

        let (effect, cause) = match &priced.run {
            None => (ExtensionEffect::NextRun, None),
            // Such a task has this limit only if its run has it too.
            Some(_) if !priced.adds_time && !priced.can_continue => (ExtensionEffect::SameRun, None),
            Some(run) => {
                let key = RunKey { task: request.task, fence: run.fence };
                match self.lengthen(key, run.limit_ms, &request.user).await {
                    Ok(()) => (ExtensionEffect::SameRun, None),
                    Err(error) if priced.can_continue && allows_further_run(error.refusal) => {
                        (ExtensionEffect::FurtherRun, Some(error.message))
                    }
                    Err(error) => return Err(not_extended(request.task, &error)),
                }
            }
        };

        if priced.adds_time && !tasks.record_extension(priced, effect == ExtensionEffect::SameRun).await? {
            return Ok(None);
        }
        reservation.confirm();
        tasks.await_extension_copies(request.task).await?;

        let quote = tasks.quote_view(request.task)?;
        Ok(Some(TaskExtensionView { max_runtime_s: priced.limit_ms / 1_000, effect, cause, quote }))
    }
}

/// Whether a refusal is only about this run. A provider that denies the request would refuse a further run too, and one
/// that cannot be reached may yet lengthen this one.
fn allows_further_run(refusal: Refusal) -> bool {
    matches!(refusal, Refusal::Unsupported | Refusal::NotRunning)
}
