//! Credit notes: the way in which a charge that both regions have signed is reduced.
//!
//! ```text
//! buyer's dispute, or lost work in a closed month --> requested --a person--> approved --> issued: a signed correction
//! provider's incident ---------------------------------------------------------^
//! ```
//!
//! The provider's copy decides. The buyer repeats its request until the note is closed, and takes the state from the
//! response. Only the correction moves money, so the ledger and the statements need not know of notes.

mod closed_month;
mod exchange;
mod incident;
mod issue;
mod note;
pub(crate) mod routes;

pub(crate) use closed_month::request_excess;

use crate::Accounts;
use crate::rows::unstored;
use crate::service::internal;
use consensus_billing::money::{Money, decimal};
use consensus_billing::run::{Run, Side};
use consensus_billing::store;
use consensus_store::{RecordBatch, Records};
use cpi::run::RunId;
use node_alerts::{Alerts, Fault};
use node_api::billing::credit_notes::CreditNoteState::{Approved, Issued, Rejected, Requested, Withdrawn};
use node_api::billing::credit_notes::{CreditNoteCause, CreditNoteDecision, CreditNoteView, ReceiptDispute};
use node_api::billing::receipt_id;
use node_api::problem::{ApiError, Code};
use node_api::time::rfc3339;
use node_mesh::MeshHandle;
use note::{Note, NoteId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify};
use tokio_util::sync::CancellationToken;

const CHECK_EVERY: Duration = Duration::from_secs(10);
/// Maximum length of a reason or reply. A correction's note also holds the credit note's number.
const TEXT_BYTES_MAX: usize = 360;
/// Maximum number of requests that have an alert of their own at one time.
const ALERTS_MAX: usize = 100;

/// The service behind the routes of credit notes.
#[derive(Clone)]
pub struct CreditNotes {
    accounts: Accounts,
    mesh: MeshHandle,
    alerts: Alerts,
    /// Held from reading a note until its change is stored.
    changing: Arc<Mutex<()>>,
    changed: Arc<Notify>,
}

fn checked_text(text: &str) -> Result<String, ApiError> {
    let text = text.trim();
    if !(1..=TEXT_BYTES_MAX).contains(&text.len()) || text.contains(char::is_control) {
        return Err(ApiError::new(Code::Invalid, format!("the note must be one line of 1 to {TEXT_BYTES_MAX} bytes")));
    }
    Ok(text.to_owned())
}

/// `micro` in the currency of `limit`, or all of `limit` without it.
fn part_of(limit: &Money, micro: Option<u64>) -> Result<Money, ApiError> {
    let Some(micro) = micro else { return Ok(limit.clone()) };
    if !(1..=limit.micro()).contains(&micro) {
        let message = format!("the amount is {}, but must be above 0 and at most {limit}", decimal(micro.into()));
        return Err(ApiError::new(Code::Invalid, message));
    }
    Money::new(micro.into(), limit.currency().clone()).map_err(internal)
}

impl CreditNotes {
    /// Creates the service, and serves buyers' requests on `mesh`.
    pub fn new(accounts: Accounts, mesh: MeshHandle, alerts: Alerts) -> Self {
        let this = Self { accounts, mesh, alerts, changing: Arc::default(), changed: Arc::default() };
        this.serve();
        this
    }

    /// Issues approved notes, reports requests to their providers and keeps the alerts, until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let rounds = async {
            loop {
                if let Err(error) = self.round().await {
                    tracing::warn!(error = error.detail, "failed to process credit notes; will retry");
                }
                let _ = tokio::time::timeout(CHECK_EVERY, self.changed.notified()).await;
            }
        };
        stop.run_until_cancelled(rounds).await;
    }

    async fn round(&self) -> Result<(), ApiError> {
        let open = self.accounts.clone().query(|accounts| note::open(&accounts.store.records)).await?;
        let (provided, bought): (Vec<_>, Vec<_>) = open.into_iter().partition(|note| note.provider == self.accounts.me);
        let provided = self.follow_receipts(provided).await?;
        let requests = provided.iter().filter(|note| note.state == Requested).take(ALERTS_MAX);
        let faults = requests.map(|note| {
            let (buyer, receipt) = (self.accounts.members.region(note.buyer), receipt_id(note.run));
            let summary = format!("{buyer} asks for a credit of {} on receipt {receipt}: {}", note.amount, note.reason);
            let next_step = format!("Run `causeway credit-note approve {}`, or `reject` with a note.", note.name());
            Fault::new(&note.name(), summary, &next_step, Vec::new())
        });
        self.alerts.observe("credit_note_requested", (Duration::ZERO, Duration::ZERO), CHECK_EVERY, faults.collect());
        self.issue(provided).await?;
        self.report(bought).await
    }

    fn records(&self) -> &Records {
        &self.accounts.store.records
    }

    async fn store(&self, notes: &[Note]) -> Result<(), ApiError> {
        let mut batch = RecordBatch::default();
        notes.iter().for_each(|note| note.put(&mut batch));
        self.records().commit(batch).await.map_err(unstored)
    }

    /// Stores a person's change, and starts a round.
    async fn save(&self, note: Note) -> Result<CreditNoteView, ApiError> {
        self.store(std::slice::from_ref(&note)).await?;
        self.changed.notify_one();
        Ok(self.view(note))
    }

    fn find(&self, id: NoteId) -> Result<Note, ApiError> {
        note::get(self.records(), id)?.ok_or_else(|| ApiError::not_found("credit note with that id at this node"))
    }

    fn view(&self, note: Note) -> CreditNoteView {
        let mut view = CreditNoteView::default();
        (view.id, view.receipt, view.cause, view.state) = (note.name(), receipt_id(note.run), note.cause, note.state);
        [view.buyer, view.provider] = [note.buyer, note.provider].map(|member| self.accounts.members.region(member));
        (view.amount_micro, view.currency) = (note.amount.micro(), note.amount.currency().to_string());
        (view.project, view.note, view.reply) = (note.project, note.reason, note.reply);
        (view.requested_by, view.decided_by) = (note.requested_by, note.decided_by);
        (view.created_at, view.undelivered) = (rfc3339(note.created_at), note.undelivered);
        view
    }

    /// As the buyer, asks the provider to reduce a run's charge.
    async fn dispute(&self, user: String, run: RunId, request: ReceiptDispute) -> Result<CreditNoteView, ApiError> {
        let (me, reason) = (self.accounts.me, checked_text(&request.note)?);
        let Some(Run::Purchase(purchase)) = store::run(&self.accounts.store, (run, Side::Buyer)).map_err(internal)?
        else {
            return Err(ApiError::not_found(format!("receipt {} among this region's purchases", receipt_id(run))));
        };
        let Some(latest) = purchase.receipts.latest().filter(|latest| latest.receipt.amount.micro() > 0) else {
            return Err(ApiError::new(Code::Conflict, "no receipt charges anything for that run yet"));
        };
        let amount = part_of(&latest.receipt.amount, request.amount_micro)?;
        let identity = (CreditNoteCause::Dispute, (reason.clone(), request.amount_micro));
        let mut note = Note::new((run, purchase.provider, me), identity, amount, reason);
        let _changing = self.changing.lock().await;
        let others = note::of_run(self.records(), run)?;
        if let Some(same) = others.iter().find(|other| other.id() == note.id()) {
            return Ok(self.view(same.clone()));
        }
        if let Some(open) = others.iter().find(|other| other.state == Requested) {
            let problem = ApiError::new(Code::Conflict, "a credit note is already requested for that run");
            return Err(problem.hint(format!("To replace it, run `causeway credit-note withdraw {}`.", open.name())));
        }
        (note.project, note.requested_by) = (Some(purchase.project.to_string()), Some(user));
        note.undelivered = (note.provider != me).then(|| exchange::UNSENT.to_owned());
        self.save(note).await
    }

    /// As the buyer, takes a request back. The provider's decision wins if it came first.
    async fn withdraw(&self, id: NoteId) -> Result<CreditNoteView, ApiError> {
        let _changing = self.changing.lock().await;
        let mut note = self.find(id)?;
        if note.buyer != self.accounts.me || !matches!(note.state, Requested | Withdrawn) {
            return Err(ApiError::new(
                Code::Conflict,
                "only its buyer can withdraw a credit note, until it is decided",
            ));
        }
        note.state = Withdrawn;
        note.undelivered = (note.provider != note.buyer).then(|| exchange::UNSENT.to_owned());
        self.save(note).await
    }

    /// As the provider, approves or rejects a note that is not issued yet.
    async fn decide(
        &self,
        user: String,
        id: NoteId,
        approves: bool,
        decision: CreditNoteDecision,
    ) -> Result<CreditNoteView, ApiError> {
        let _changing = self.changing.lock().await;
        let mut note = self.find(id)?;
        if note.provider != self.accounts.me {
            let provider = self.accounts.members.region(note.provider);
            return Err(ApiError::new(Code::Conflict, format!("only its provider, {provider}, decides on that note")));
        }
        match note.state {
            Requested | Approved => {}
            Issued if approves && decision.amount_micro.is_none_or(|micro| micro == note.amount.micro()) => {
                return Ok(self.view(note));
            }
            Rejected if !approves => return Ok(self.view(note)),
            _ => {
                let problem =
                    ApiError::new(Code::Conflict, "that credit note is already issued, rejected or withdrawn");
                return Err(problem.hint("`causeway receipt correct` sets another total for the run."));
            }
        }
        if !approves && (decision.note.is_none() || decision.amount_micro.is_some()) {
            return Err(ApiError::new(Code::Invalid, "a rejection takes a note and no amount"));
        }
        note.reply = decision.note.as_deref().map(checked_text).transpose()?;
        note.amount = part_of(&note.amount, decision.amount_micro)?;
        note.incident.take_if(|_| decision.amount_micro.is_some());
        (note.state, note.decided_by) = (if approves { Approved } else { Rejected }, Some(user));
        self.save(note).await
    }
}
