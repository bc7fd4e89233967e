//! Turns approved notes into signed corrections.

use super::CreditNotes;
use super::note::{self, Note};
use crate::inbox::{Decision, now};
use crate::service::internal;
use consensus_billing::allocation::Subject;
use consensus_billing::money::Money;
use consensus_billing::receipt::{BATCH_MAX, Kind};
use consensus_billing::rental::is_rental;
use consensus_billing::run::{Run, Side};
use consensus_billing::store;
use futures::future::try_join_all;
use node_api::billing::credit_notes::CreditNoteState::{Approved, Issued};
use node_api::problem::ApiError;
use std::collections::BTreeSet;

/// What an approved note needs next.
enum Step {
    /// The run continues, or the buyer has yet to sign its last receipt.
    Wait,
    /// The run is the open period of a machine, which can be ended at once.
    EndPeriod,
    /// A correction to this total.
    Correct(Money),
    /// Its correction was signed before a crash or a restore.
    Done,
}

/// How the note of a credit note's correction begins. That of no other correction does.
fn correction_title(note: &Note) -> String {
    format!("credit note {:08x}:", note.number)
}

fn correction_text(note: &Note) -> String {
    format!("{} {}", correction_title(note), note.reply.as_ref().unwrap_or(&note.reason))
}

impl CreditNotes {
    /// Issues those of `notes` that are approved and due, at most one for each run.
    pub(super) async fn issue(&self, mut notes: Vec<Note>) -> Result<(), ApiError> {
        let mut runs = BTreeSet::new();
        notes.retain(|note| note.state == Approved && runs.insert(note.run));
        for chunk in notes.chunks(BATCH_MAX) {
            let _changing = self.changing.lock().await;
            let (mut due, mut decisions) = (Vec::new(), Vec::new());
            for listed in chunk {
                let mut note = self.find(listed.id())?;
                match self.next_step(&mut note)? {
                    Step::Wait => continue,
                    Step::EndPeriod => {
                        decisions.push(Decision::EndPeriod(note.run));
                        continue;
                    }
                    Step::Correct(total) => decisions.push(Decision::Correct(note.run, total, correction_text(&note))),
                    Step::Done => {}
                }
                due.push(note);
            }
            // The amounts are stored first, since they cannot be computed again after the corrections.
            if !due.is_empty() {
                self.store(&due).await?;
            }
            try_join_all(decisions.into_iter().map(|decision| self.accounts.decide(decision))).await?;
            due.iter_mut().for_each(|note| note.state = Issued);
            if !due.is_empty() {
                self.store(&due).await?;
            }
        }
        Ok(())
    }

    /// Also sets the note's final amount, if it is due.
    fn next_step(&self, note: &mut Note) -> Result<Step, ApiError> {
        let sale = store::run(&self.accounts.store, (note.run, Side::Provider)).map_err(internal)?;
        let (Approved, Some(Run::Sale(sale))) = (note.state, sale) else { return Ok(Step::Wait) };
        if !sale.is_ended() && Subject::of(note.run) == Subject::Machine && !is_rental(note.run) {
            let is_over = note.incident.is_none_or(|incident| sale.metered_until(now()) >= incident.until);
            return Ok(if is_over { Step::EndPeriod } else { Step::Wait });
        }
        let Some(latest) = sale.receipts.latest().map(|latest| &latest.receipt) else { return Ok(Step::Wait) };

        // After a restore, the note may have been approved a second time, with another reply.
        if matches!(&latest.kind, Kind::Correction(text) if text.starts_with(&correction_title(note))) {
            return Ok(Step::Done);
        }
        if !sale.receipts.is_closed() || sale.receipts.open.is_some() {
            return Ok(Step::Wait);
        }
        let credit = match note.incident {
            None => note.amount.micro(),
            // Each incident's share is of the charge before any credit.
            Some(incident) => {
                let issued = note::of_run(self.records(), note.run)?.into_iter().filter(|other| other.state == Issued);
                let charged = issued.fold(latest.amount.micro(), |sum, other| sum.saturating_add(other.amount.micro()));
                let charge = (latest.usage.billed_ms(), charged);
                incident.credit(&self.accounts.store, (note.run, &sale), now(), charge).map_err(internal)?
            }
        };
        let credit = credit.min(latest.amount.micro());
        note.amount = Money::new(credit.into(), latest.amount.currency().clone()).map_err(internal)?;
        latest.amount.checked_sub(&note.amount).map(Step::Correct).map_err(internal)
    }
}
