//! Turns approved notes into signed corrections.
//!
//! A correction lists the notes of its run. After a crash or a restore, that list decides whether a note is issued.

use super::CreditNotes;
use super::note::{self, Note};
use crate::inbox::{Decision, now};
use crate::service::internal;
use consensus_billing::allocation::Subject;
use consensus_billing::money::Money;
use consensus_billing::receipt::{BATCH_MAX, Credit, Receipt};
use consensus_billing::rental::is_rental;
use consensus_billing::run::{Run, Side};
use consensus_billing::store;
use futures::future::try_join_all;
use node_api::billing::credit_notes::CreditNoteState::{Approved, Issued};
use node_api::problem::ApiError;
use node_storage::restore;
use std::collections::BTreeSet;

/// What an approved note needs next.
enum Step {
    /// The run continues, or the buyer has yet to sign its last receipt.
    Wait,
    /// The run is the open period of a machine, which can be ended at once.
    EndPeriod,
    /// A correction to this total.
    Correct(Money),
}

fn correction_text(note: &Note) -> String {
    format!("credit note {:08x}: {}", note.number, note.reply.as_ref().unwrap_or(&note.reason))
}

/// The state of an open note, given the `latest` and the `agreed` receipt of its run.
fn reconciled(mut note: Note, latest: Option<&Receipt>, agreed: Option<&Receipt>) -> Result<Note, ApiError> {
    let number = note.number;
    let credit_in = |receipt: Option<&Receipt>| receipt?.kind.credits().iter().find(|it| it.number == number).copied();

    if let Some(credit) = credit_in(latest) {
        note.state = Issued;
        note.amount = Money::new(credit.amount_micro.into(), note.amount.currency().clone()).map_err(internal)?;
        note.is_unconfirmed = credit_in(agreed).is_none();
    } else if note.is_unconfirmed {
        note.state = Approved;
        note.is_unconfirmed = false;
    }
    Ok(note)
}

impl CreditNotes {
    /// Brings the open notes that this region provides into line with their receipts, and returns them.
    pub(super) async fn follow_receipts(&self, listed: Vec<Note>) -> Result<Vec<Note>, ApiError> {
        let _changing = self.changing.lock().await;
        let mut notes = Vec::new();
        let mut changed = Vec::new();

        for id in listed.iter().map(Note::id) {
            let stored = self.find(id)?;
            let sale = store::run(&self.accounts.store, (stored.run, Side::Provider)).map_err(internal)?;
            let receipts = sale.as_ref().map(Run::receipts);
            let latest = receipts.and_then(|it| it.latest()).map(|latest| &latest.receipt);

            let note = reconciled(stored.clone(), latest, receipts.and_then(|it| it.agreed()))?;
            if note != stored {
                changed.push(note.clone());
            }
            notes.push(note);
        }

        if !changed.is_empty() {
            self.store(&changed).await?;
        }
        Ok(notes)
    }

    /// Issues those of `notes` that are approved and due, at most one for each run.
    pub(super) async fn issue(&self, mut notes: Vec<Note>) -> Result<(), ApiError> {
        // The buyer may still return a receipt that has issued one of them.
        if restore::is_catching_up(self.records()) {
            return Ok(());
        }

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
                    Step::Correct(total) => {
                        let credit = Credit { number: note.number, amount_micro: note.amount.micro() };
                        decisions.push(Decision::Credit(note.run, total, correction_text(&note), credit));
                    }
                }
                due.push(note);
            }

            try_join_all(decisions.into_iter().map(|decision| self.accounts.decide(decision))).await?;
            for note in &mut due {
                note.state = Issued;
                note.is_unconfirmed = true;
            }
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
