//! `/v1/credit-notes`, and the dispute of a receipt.

use super::CreditNotes;
use super::note::{NOTES, Note, NoteId, parse_id};
use crate::routes::{run_id, task_id};
use crate::rows::detached;
use crate::service::{bad_token, internal, may_read};
use node_api::billing::credit_notes::{
    CreditNoteDecision, CreditNoteState, CreditNoteView, IncidentCredit, IncidentCreditView, ReceiptDispute,
};
use node_api::page::{Page, PageRequest};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub(crate) fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list_credit_notes => AnyProject(Cost),
        dispute_receipt => Region(Settle),
        credit_incident => Region(Settle),
        approve_credit_note => Region(Settle),
        reject_credit_note => Region(Settle),
        withdraw_credit_note => Region(Settle),
    ]
}

/// The service for a route with a body, so that a malformed body is reported before a missing service.
type AfterBody = Result<Service<CreditNotes>, ApiError>;
type Reply = Result<Json<CreditNoteView>, ApiError>;

/// Filters and paging for the list of credit notes.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct CreditNoteQuery {
    /// Only those for the runs of this task.
    task: Option<String>,
    /// Only those in this state.
    #[param(inline)]
    state: Option<CreditNoteState>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` of the previous page.
    page_token: Option<String>,
}

fn note_id(text: &str) -> Result<NoteId, ApiError> {
    let message = "expected a credit note's id, as in 01KB3J8Z0000000000000000AB-5fd41c07";
    parse_id(text).ok_or_else(|| ApiError::parameter("note", message))
}

/// Lists credit notes, the newest task first. Those of sales need the permission for the whole region.
#[utoipa::path(get, path = "/v1/credit-notes", tag = "billing", params(CreditNoteQuery),
    responses((status = 200, description = "A page", body = Page<CreditNoteView>)))]
async fn list_credit_notes(
    Service(notes): Service<CreditNotes>,
    caller: Caller,
    Query(query): Query<CreditNoteQuery>,
) -> Result<Json<Page<CreditNoteView>>, ApiError> {
    let (task, state) = (query.task.as_deref().map(|task| task_id("task", task)).transpose()?, query.state);
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("credit notes {task:?} {state:?}"))?;
    let after = page.after.as_deref().map(|name| str::from_utf8(name).ok().and_then(parse_id).ok_or_else(bad_token));
    let after = after.transpose()?;
    let list = notes.accounts.clone().query(move |_| {
        let mut rows = NOTES.rows(notes.records()).descending();
        if let Some(task) = &task {
            rows = rows.within(task);
        }
        if let Some(after) = &after {
            rows = rows.before(after);
        }
        let is_listed =
            |note: &Note| may_read(&caller, note.project.as_deref()) && state.is_none_or(|state| state == note.state);
        let listed = rows.values().filter(|note| note.as_ref().ok().is_none_or(is_listed)).take(page.limit + 1);
        let mut found = listed.collect::<Result<Vec<Note>, _>>().map_err(internal)?;
        let has_more = found.len() > page.limit;
        found.truncate(page.limit);
        let next_page_token = found.last().filter(|_| has_more).map(|last| page.token(last.name().as_bytes()));
        Ok(Page { items: found.into_iter().map(|note| notes.view(note)).collect(), next_page_token, total: None })
    });
    list.await.map(Json)
}

/// As the buyer, asks the provider for a credit note. The charge stands until the provider approves it.
#[utoipa::path(post, path = "/v1/receipts/{receipt}/dispute", tag = "billing", request_body = ReceiptDispute,
    params(("receipt" = String, Path, description = "The receipt's id")),
    responses((status = 200, description = "The requested credit note", body = CreditNoteView)))]
async fn dispute_receipt(
    notes: AfterBody,
    caller: Caller,
    Path(receipt): Path<String>,
    Json(request): Json<ReceiptDispute>,
) -> Reply {
    let (run, notes, user) = (run_id(&receipt)?, notes?.0, caller.user().to_owned());
    detached(async move { notes.dispute(user, run, request).await }).await.map(Json)
}

/// As the provider, approves a credit note for each run that was charged during an incident.
#[utoipa::path(post, path = "/v1/credit-notes", tag = "billing", request_body = IncidentCredit,
    responses((status = 200, description = "The credit notes", body = IncidentCreditView)))]
async fn credit_incident(
    notes: AfterBody,
    caller: Caller,
    Json(request): Json<IncidentCredit>,
) -> Result<Json<IncidentCreditView>, ApiError> {
    let (notes, user) = (notes?.0, caller.user().to_owned());
    detached(async move { notes.credit(user, request).await }).await.map(Json)
}

/// As the provider, approves a credit note. It is issued once both regions have signed the run's final receipt.
#[utoipa::path(post, path = "/v1/credit-notes/{note}/approve", tag = "billing", request_body = CreditNoteDecision,
    params(("note" = String, Path, description = "The credit note's id")),
    responses((status = 200, description = "The credit note", body = CreditNoteView)))]
async fn approve_credit_note(
    notes: AfterBody,
    caller: Caller,
    Path(note): Path<String>,
    Json(decision): Json<CreditNoteDecision>,
) -> Reply {
    let (id, notes, user) = (note_id(&note)?, notes?.0, caller.user().to_owned());
    detached(async move { notes.decide(user, id, true, decision).await }).await.map(Json)
}

/// As the provider, refuses a credit note that is not issued yet.
#[utoipa::path(post, path = "/v1/credit-notes/{note}/reject", tag = "billing", request_body = CreditNoteDecision,
    params(("note" = String, Path, description = "The credit note's id")),
    responses((status = 200, description = "The credit note", body = CreditNoteView)))]
async fn reject_credit_note(
    notes: AfterBody,
    caller: Caller,
    Path(note): Path<String>,
    Json(decision): Json<CreditNoteDecision>,
) -> Reply {
    let (id, notes, user) = (note_id(&note)?, notes?.0, caller.user().to_owned());
    detached(async move { notes.decide(user, id, false, decision).await }).await.map(Json)
}

/// As the buyer, takes back a request that the provider has not decided.
#[utoipa::path(post, path = "/v1/credit-notes/{note}/withdraw", tag = "billing",
    params(("note" = String, Path, description = "The credit note's id")),
    responses((status = 200, description = "The credit note", body = CreditNoteView)))]
async fn withdraw_credit_note(Service(notes): Service<CreditNotes>, Path(note): Path<String>) -> Reply {
    let id = note_id(&note)?;
    detached(async move { notes.withdraw(id).await }).await.map(Json)
}
