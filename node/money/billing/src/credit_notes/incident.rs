//! Finds the runs of an incident, and approves a credit note for each.

use super::note::{self, Note};
use super::{CreditNotes, checked_text};
use crate::Accounts;
use crate::inbox::now;
use crate::rows::quoted;
use crate::service::{SCAN_ROWS, internal};
use consensus_base::time::Timestamp;
use consensus_billing::incident::Incident;
use consensus_billing::money::Money;
use consensus_billing::run::{Run, Sale};
use consensus_billing::store;
use cpi::ids::TaskId;
use cpi::run::RunId;
use node_api::billing::credit_notes::{CreditNoteCause, CreditNoteState, IncidentCredit, IncidentCreditView};
use node_api::problem::{ApiError, Code};

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(Code::Invalid, message.into())
}

fn incident_of(request: &IncidentCredit) -> Result<Incident, ApiError> {
    let time = |name: &str, text: &str| {
        let ms = text.parse::<jiff::Timestamp>().ok().and_then(|time| u64::try_from(time.as_millisecond()).ok());
        ms.map(Timestamp).ok_or_else(|| invalid(format!("`{name}` must be a time such as 2026-01-31T09:30:00+08:00")))
    };
    let (from, until) = (time("from", &request.from)?, time("until", &request.until)?);
    if until > now() {
        return Err(invalid("`until` has not passed; credit an incident when it is over"));
    }
    let ppm = (request.percent.unwrap_or(100.0) * 10_000.0).round() as u32;
    Incident::new(from, until, ppm, request.whole_runs)
        .ok_or_else(|| invalid("`from` must be before `until`, and `percent` above 0 and at most 100"))
}

/// The credit for a sale as far as it is known now.
fn estimate(accounts: &Accounts, incident: &Incident, run: RunId, sale: &Sale) -> Result<Money, ApiError> {
    let charge = match sale.receipts.latest().filter(|latest| latest.receipt.is_closing()) {
        Some(latest) => (latest.receipt.usage.billed_ms(), latest.receipt.amount.micro()),
        None => {
            let usage = sale.usage(now());
            (usage.billed_ms(), sale.rate(&usage).map_err(internal)?.micro())
        }
    };
    let credit = incident.credit(&accounts.store, (run, sale), now(), charge).map_err(internal)?;
    Money::new(credit.into(), sale.terms.currency.clone()).map_err(internal)
}

impl Accounts {
    fn for_each_sale(&self, mut visit: impl FnMut(RunId, &Sale) -> Result<(), ApiError>) -> Result<(), ApiError> {
        let (first, mut after) = (store::keys_of(TaskId([u8::MAX; 16])).1, None);
        loop {
            let rows = store::runs(&self.store, after.unwrap_or(first), SCAN_ROWS.0).map_err(internal)?;
            for (key, row) in rows.iter().filter(|(key, _)| Some(*key) != after) {
                if let Run::Sale(sale) = row {
                    visit(key.0, sale)?;
                }
            }
            if rows.len() < SCAN_ROWS.0 {
                return Ok(());
            }
            after = rows.last().map(|(key, _)| *key);
        }
    }
}

impl CreditNotes {
    /// A run gets one note for a span of time, however often it is named.
    pub(super) async fn credit(&self, user: String, request: IncidentCredit) -> Result<IncidentCreditView, ApiError> {
        let (incident, reason) = (incident_of(&request)?, checked_text(&request.note)?);
        let IncidentCredit { pool, partner, dry_run, .. } = request;
        let find = move |accounts: &Accounts| {
            let (mut notes, mut has_sales) = (Vec::new(), false);
            accounts.for_each_sale(|run, sale| {
                let is_selected = pool.as_ref().is_none_or(|pool| *pool == sale.terms.pool)
                    && partner.as_ref().is_none_or(|partner| *partner == accounts.members.region(sale.buyer));
                has_sales |= is_selected;
                let amount = is_selected.then(|| estimate(accounts, &incident, run, sale)).transpose()?;
                let Some(amount) = amount.filter(|amount| amount.micro() > 0) else { return Ok(()) };
                let identity = (CreditNoteCause::Incident, (incident.from, incident.until));
                let note = Note::new((run, accounts.me, sale.buyer), identity, amount, reason.clone());
                let (state, decided_by) = (CreditNoteState::Approved, Some(user.clone()));
                notes.push(Note { incident: Some(incident), state, decided_by, ..note });
                Ok(())
            })?;
            let names: Vec<String> = [&pool, &partner].into_iter().flatten().map(|name| quoted(name)).collect();
            if !has_sales && !names.is_empty() {
                return Err(ApiError::not_found(format!("sale of this region for {}", names.join(" and "))));
            }
            Ok(notes)
        };
        let found = self.accounts.clone().query(find).await?;
        let _changing = self.changing.lock().await;
        let (mut view, mut new) = (IncidentCreditView::default(), Vec::new());
        for note in found {
            let stored = note::get(self.records(), note.id())?;
            match stored.filter(|stored| stored.state != CreditNoteState::Rejected) {
                Some(stored) => {
                    view.repeated += 1;
                    view.items.push(self.view(stored));
                }
                None => {
                    view.items.push(self.view(note.clone()));
                    new.push(note);
                }
            }
        }
        for item in &view.items {
            let total = view.totals.entry(item.currency.clone()).or_default();
            *total = total.saturating_add(item.amount_micro);
        }

        if !dry_run && !new.is_empty() {
            self.store(&new).await?;
            self.changed.notify_one();
        }
        Ok(view)
    }
}
