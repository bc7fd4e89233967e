//! Carries a buyer's requests to their providers, and the decisions back.

use super::note::{self, Note};
use super::{CreditNotes, checked_text};
use crate::service::internal;
use consensus_billing::charging;
use consensus_billing::money::Money;
use consensus_billing::run::{Run, Side};
use consensus_billing::store;
use cpi::ids::MemberId;
use cpi::run::RunId;
use node_api::alerts::NewAlert;
use node_api::billing::credit_notes::CreditNoteState::{Rejected, Requested, Withdrawn};
use node_api::billing::credit_notes::{CreditNoteCause, CreditNoteState};
use node_api::problem::{ApiError, Code};
use node_mesh::{CallError, Endpoint};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const REQUEST: Endpoint<Request, Decision> = Endpoint::new("billing.credit_note").bytes_max(8 << 10, 8 << 10);
/// Maximum number of notes that a buyer can ask for on one run.
const NOTES_PER_RUN_MAX: usize = 32;
pub(super) const UNSENT: &str = "it has not been sent yet";

#[derive(Serialize, Deserialize)]
struct Request {
    number: u32,
    run: RunId,
    cause: CreditNoteCause,
    amount: Money,
    reason: String,
    is_withdrawn: bool,
}

#[derive(Serialize, Deserialize)]
struct Decision {
    state: CreditNoteState,
    amount: Money,
    reply: Option<String>,
}

impl CreditNotes {
    pub(super) fn serve(&self) {
        self.mesh.serve(REQUEST, self.clone(), |this, buyer, request| async move {
            this.receive(buyer, request).await.map_err(|error| error.detail)
        });
    }

    async fn receive(&self, buyer: MemberId, request: Request) -> Result<Decision, ApiError> {
        let Request { number, run, cause, amount, reason, is_withdrawn } = request;
        let sale = store::run(&self.accounts.store, (run, Side::Provider)).map_err(internal)?;
        if !matches!(sale, Some(Run::Sale(sale)) if sale.buyer == buyer && sale.terms.currency == *amount.currency()) {
            return Err(ApiError::not_found("sale of that run to this buyer"));
        }
        let amount = match cause {
            CreditNoteCause::ClosedMonth => {
                charging::invoiced_excess(&self.accounts.store, run).map_err(internal)?.unwrap_or(amount)
            }
            _ => amount,
        };
        let _changing = self.changing.lock().await;
        let stored = note::get(self.records(), (run.task, number))?;
        let mut note = match stored.clone() {
            Some(note) if note.run == run => note,
            None if cause != CreditNoteCause::Incident
                && note::of_run(self.records(), run)?.len() < NOTES_PER_RUN_MAX =>
            {
                Note {
                    number,
                    ..Note::new((run, self.accounts.me, buyer), (cause, ()), amount, checked_text(&reason)?)
                }
            }
            _ => return Err(ApiError::new(Code::Conflict, "that run can have no further credit note")),
        };
        if is_withdrawn && note.state == Requested {
            note.state = Withdrawn;
        }
        if stored.as_ref() != Some(&note) {
            self.save(note.clone()).await?;
        }
        Ok(Decision { state: note.state, amount: note.amount, reply: note.reply })
    }

    /// Sends each open note to its provider, and stores the response.
    pub(super) async fn report(&self, notes: Vec<Note>) -> Result<(), ApiError> {
        // An unreachable provider is tried once a round.
        let mut unreachable: BTreeMap<MemberId, String> = BTreeMap::new();
        for sent in notes {
            let Note { number, run, cause, amount, reason, provider, .. } = sent.clone();
            let request = Request { number, run, cause, amount, reason, is_withdrawn: sent.state == Withdrawn };
            let response = match unreachable.get(&provider) {
                Some(error) => Err(error.clone()),
                None => self.mesh.call(REQUEST, provider, &request).await.map_err(|error| match error {
                    CallError::Refused { .. } => error.to_string(),
                    _ => unreachable.entry(provider).or_insert_with(|| error.to_string()).clone(),
                }),
            };
            let _changing = self.changing.lock().await;
            let mut note = self.find(sent.id())?;
            if note != sent {
                continue;
            }
            match response {
                Ok(Decision { state, amount, reply }) => {
                    let reply = reply.and_then(|reply| checked_text(&reply).ok());
                    note = Note { state, amount, reply, undelivered: None, ..note };
                }
                Err(error) => note.undelivered = note.undelivered.and(Some(error)),
            }
            if note != sent {
                self.store(std::slice::from_ref(&note)).await?;
            }
            if note.state == Rejected && sent.state != Rejected {
                self.alerts.raise(self.rejection(&note));
            }
        }
        Ok(())
    }

    fn rejection(&self, note: &Note) -> NewAlert {
        let (provider, reply) = (self.accounts.members.region(note.provider), note.reply.as_deref().unwrap_or(""));
        NewAlert {
            kind: "credit_note_rejected",
            subject: note.name(),
            summary: format!("{provider} has refused a credit of {}: {reply}", note.amount),
            next_step: "The charge stands. `causeway receipt agreement` shows what the provider signed.".to_owned(),
            user: None,
            token: None,
            address: None,
        }
    }
}

#[cfg(test)]
golden::calls!(REQUEST);
