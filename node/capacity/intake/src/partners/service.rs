//! Operations on partners and their documents, with the checks of who may do what.

use super::{Partner, Reminder};
use crate::Intake;
use crate::service::{Draft, check_revision, conflict};
use crate::state::{State, now, today};
use cpi::ids::ContentDigest;
use jiff::civil::Date;
use node_api::access::Permission;
use node_api::partners::{
    DOCUMENT_BYTES_MAX, PartnerAction, PartnerApplication, PartnerChange, PartnerDecision, PartnerDocument,
    PartnerEvent, PartnerState, PartnerView,
};
use node_api::problem::{ApiError, Code, FieldError};
use node_http::caller::Caller;
use node_storage::{Table, tables};
use std::sync::Arc;

const DOCUMENTS: Table<String, Vec<u8>> = Table::plain(tables::PARTNER_DOCUMENTS);
const PARTNERS_MAX: usize = 1_000;
/// The most contacts, staff, backends or documents of one partner.
const ITEMS_MAX: usize = 50;
const HISTORY_MAX: usize = 100;

/// What an uploaded document is.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct DocumentQuery {
    /// What it proves: 1 to 64 of a-z, 0-9 and `-`. Default: `qualification`.
    kind: Option<String>,
    /// The name under which it is downloaded. Default: the kind.
    file_name: Option<String>,
    /// Its first day, in UTC.
    #[param(value_type = Option<String>, format = Date)]
    valid_from: Option<Date>,
    /// Its last day, in UTC. Omit it if the document does not expire.
    #[param(value_type = Option<String>, format = Date)]
    valid_until: Option<Date>,
}

fn require(is_valid: bool, field: &str, expected: &str) -> Result<(), ApiError> {
    if is_valid { Ok(()) } else { Err(ApiError::field(FieldError::new(field, format!("expected {expected}")))) }
}

fn check_name(field: &str, name: &str) -> Result<(), ApiError> {
    let is_valid = node_import::values::name(name).is_ok_and(|lower| lower == name);
    require(is_valid, field, "1 to 64 lower-case letters, digits and hyphens")
}

pub(crate) fn check_text(field: &str, text: &str) -> Result<(), ApiError> {
    let is_valid = !text.trim().is_empty() && text.chars().count() <= 200 && !text.contains(char::is_control);
    require(is_valid, field, "1 to 200 characters on one line")
}

fn check_details(state: &State, partner: &PartnerView) -> Result<(), ApiError> {
    check_name("name", &partner.name)?;
    check_text("legal_name", &partner.legal_name)?;
    let invalid = |error: cpi::identifier::CpiError| ApiError::field(FieldError::new("enterprise", error.to_string()));
    cpi::identifier::check_enterprise(&partner.enterprise).map_err(invalid)?;
    require((1..=ITEMS_MAX).contains(&partner.contacts.len()), "contacts", "1 to 50 contacts")?;
    for contact in &partner.contacts {
        let mut texts = [&contact.name].into_iter().chain(&contact.email).chain(&contact.phone);
        texts.try_for_each(|text| check_text("contacts", text))?;
        let is_reachable = contact.email.as_ref().map_or(contact.phone.is_some(), |email| email.contains('@'));
        require(is_reachable, "contacts", "a mail address or a telephone number for each contact")?;
    }
    for (field, names) in [("staff", &partner.staff), ("backends", &partner.backends)] {
        require(names.len() <= ITEMS_MAX, field, "at most 50 names")?;
        names.iter().try_for_each(|name| check_text(field, name))?;
    }
    for other in state.partners.values().map(|other| &other.view).filter(|other| other.name != partner.name) {
        if other.enterprise == partner.enterprise && other.state != PartnerState::Ended {
            return Err(conflict(format!("another partner has the enterprise code {}", other.enterprise)));
        }
        if let Some(user) = other.staff.intersection(&partner.staff).next() {
            return Err(conflict(format!("{user} is already on the staff of another partner")));
        }
    }
    Ok(())
}

fn is_reviewer(caller: &Caller) -> bool {
    caller.rights().region.has(Permission::Partners)
}

fn is_staff(caller: &Caller, partner: &Partner) -> bool {
    caller.rights().region.has(Permission::Supply) && partner.view.staff.contains(caller.user())
}

fn is_visible(caller: &Caller, partner: &Partner) -> bool {
    is_reviewer(caller) || caller.rights().region.has(Permission::Directory) || is_staff(caller, partner)
}

/// Whoever may read all statements may also see the partners, but not the content of their documents.
fn is_listed(caller: &Caller, partner: &Partner) -> bool {
    is_visible(caller, partner) || caller.rights().region.has(Permission::Cost)
}

fn find<'a>(state: &'a State, caller: &Caller, name: &str) -> Result<&'a Partner, ApiError> {
    let found = state.partners.get(name).map(Arc::as_ref).filter(|partner| is_visible(caller, partner));
    found.ok_or_else(|| ApiError::not_found(format!("partner {name:?}")))
}

/// Returns a copy of a partner that `caller` may change.
fn editable(state: &State, caller: &Caller, name: &str, revision: Option<u64>) -> Result<Partner, ApiError> {
    let partner = find(state, caller, name)?;
    if !is_staff(caller, partner) {
        caller.require(Permission::Partners, None)?;
    }
    check_revision(&format!("partner {name}"), partner.view.revision, revision)?;
    Ok(partner.clone())
}

fn document<'a>(partner: &'a Partner, id: &str) -> Result<&'a PartnerDocument, ApiError> {
    let found = partner.view.documents.iter().find(|document| document.id.to_string() == id);
    found.ok_or_else(|| ApiError::not_found(format!("document {id:?} of partner {}", partner.view.name)))
}

fn content_key(partner: &str, id: u64) -> String {
    format!("{partner}/{id}")
}

impl Intake {
    /// The mail addresses of a partner's contacts.
    pub fn mail_addresses(&self, partner: &str) -> Vec<String> {
        self.state().partners.get(partner).map(|partner| partner.mail_addresses()).unwrap_or_default()
    }

    pub(crate) fn partners(&self, caller: &Caller) -> Vec<PartnerView> {
        let state = self.state();
        let visible = state.partners.values().filter(|partner| is_listed(caller, partner));
        visible.map(|partner| partner.view_on(today())).collect()
    }

    /// The current state of each partner, by name.
    pub fn partner_states(&self) -> std::collections::BTreeMap<String, PartnerState> {
        let day = today();
        self.state().partners.iter().map(|(name, partner)| (name.clone(), partner.state_on(day))).collect()
    }

    /// Waits until [`Self::partner_states`] differs from `known`.
    pub async fn partner_states_changed(&self, known: &std::collections::BTreeMap<String, PartnerState>) {
        // The first check of each day commits a change, so an expiry is seen too.
        let mut changes = self.subscribe();
        while self.partner_states() == *known && changes.changed().await.is_ok() {}
    }

    pub(crate) fn partner(&self, caller: &Caller, name: &str) -> Result<PartnerView, ApiError> {
        let state = self.state();
        let listed = state.partners.get(name).map(Arc::as_ref).filter(|partner| is_listed(caller, partner));
        Ok(listed.map_or_else(|| find(&state, caller, name), Ok)?.view_on(today()))
    }

    /// Fails unless `caller` works for the partner, or may see what the whole region earns.
    pub fn check_statement_reader(&self, caller: &Caller, name: &str) -> Result<(), ApiError> {
        let state = self.state();
        if caller.rights().region.has(Permission::Cost) && state.partners.contains_key(name) {
            return Ok(());
        }
        if is_staff(caller, find(&state, caller, name)?) { Ok(()) } else { caller.require(Permission::Cost, None) }
    }

    /// The partner that owned one of this region's pools at the Unix time `at_ms`.
    pub fn owner_at(&self, pool: &str, at_ms: u64) -> Option<String> {
        self.state().provenance.get(pool)?.owner_at(at_ms).map(str::to_owned)
    }

    /// Stores the next revision of a partner, with an entry in its history.
    async fn save(
        &self,
        mut draft: Draft,
        mut partner: Partner,
        caller: &Caller,
        (event, reason): (&str, Option<String>),
    ) -> Result<PartnerView, ApiError> {
        let history = &mut partner.view.history;
        history.push(PartnerEvent { at: now(), user: caller.user().to_owned(), event: event.to_owned(), reason });
        history.drain(..history.len().saturating_sub(HISTORY_MAX));
        partner.view.revision += 1;
        let view = partner.view_on(today());
        if view.state == PartnerState::Approved && partner.reminded == Some(Reminder::Expired) {
            partner.reminded = None;
        }
        draft.state.partners.insert(view.name.clone(), Arc::new(partner));
        self.commit(draft).await?;
        Ok(view)
    }

    pub(crate) async fn add_partner(
        &self,
        caller: &Caller,
        request: PartnerApplication,
    ) -> Result<PartnerView, ApiError> {
        let PartnerApplication { name, legal_name, enterprise, contacts, mut staff, backends } = request;
        if !staff.is_empty() || !backends.is_empty() {
            caller.require(Permission::Partners, None)?;
        }
        if !is_reviewer(caller) {
            staff.insert(caller.user().to_owned());
        }
        let sponsor = self.parts.region.clone();
        let view =
            PartnerView { name, legal_name, enterprise, sponsor, contacts, staff, backends, ..Default::default() };
        let draft = self.draft().await;
        if draft.state.partners.contains_key(&view.name) {
            return Err(conflict(format!("the partner name {} is taken", view.name)).hint("Choose another name."));
        }
        if draft.state.partners.len() >= PARTNERS_MAX {
            return Err(ApiError::new(Code::Refused, format!("a region has at most {PARTNERS_MAX} partners")));
        }
        check_details(&draft.state, &view)?;
        self.save(draft, Partner { view, reminded: None }, caller, ("applied", None)).await
    }

    pub(crate) async fn change_partner(
        &self,
        caller: &Caller,
        name: &str,
        change: PartnerChange,
    ) -> Result<PartnerView, ApiError> {
        let PartnerChange { revision, legal_name, enterprise, contacts, staff, backends, review_required } = change;
        let draft = self.draft().await;
        let old = editable(&draft.state, caller, name, Some(revision))?;
        if legal_name.is_some()
            || enterprise.is_some()
            || staff.is_some()
            || backends.is_some()
            || review_required.is_some()
        {
            caller.require(Permission::Partners, None)?;
        }
        let mut view = old.view.clone();
        view.legal_name = legal_name.unwrap_or(view.legal_name);
        view.enterprise = enterprise.unwrap_or(view.enterprise);
        view.contacts = contacts.unwrap_or(view.contacts);
        view.staff = staff.unwrap_or(view.staff);
        view.backends = backends.unwrap_or(view.backends);
        view.review_required = review_required.unwrap_or(view.review_required);
        if view == old.view {
            return Ok(old.view_on(today()));
        }
        check_details(&draft.state, &view)?;
        self.save(draft, Partner { view, ..old }, caller, ("changed", None)).await
    }

    pub(crate) async fn decide(
        &self,
        caller: &Caller,
        name: &str,
        decision: PartnerDecision,
    ) -> Result<PartnerView, ApiError> {
        let PartnerDecision { action, reason, revision } = decision;
        let draft = self.draft().await;
        let mut partner = editable(&draft.state, caller, name, revision)?;
        if reason.is_some() || matches!(action, PartnerAction::Reject | PartnerAction::Suspend | PartnerAction::End) {
            check_text("reason", reason.as_deref().unwrap_or_default())?;
        }
        let before = partner.view.clone();
        let event = partner.decide(action, caller.user(), today())?;
        node_http::audited::note("action", action);
        if partner.view == before {
            return Ok(partner.view_on(today()));
        }
        self.save(draft, partner, caller, (event, reason)).await
    }

    pub(crate) async fn add_document(
        &self,
        caller: &Caller,
        name: &str,
        query: DocumentQuery,
        content: &[u8],
    ) -> Result<PartnerView, ApiError> {
        let mut draft = self.draft().await;
        let mut partner = editable(&draft.state, caller, name, None)?;
        if partner.view.state == PartnerState::Ended {
            return Err(conflict(format!("partner {name} is ended")));
        }
        let DocumentQuery { kind, file_name, valid_from, valid_until } = query;
        let kind = kind.unwrap_or_else(|| "qualification".to_owned());
        let file_name = file_name.unwrap_or_else(|| kind.clone());
        check_name("kind", &kind)?;
        check_text("file_name", &file_name)?;
        require(!file_name.contains(['/', '\\']), "file_name", "a name without a folder")?;
        require(valid_until.is_none() || valid_from <= valid_until, "valid_until", "a day on or after `valid_from`")?;
        require((1..=DOCUMENT_BYTES_MAX).contains(&content.len()), "content", "1 byte to 4 MiB")?;
        let (digest, documents) = (ContentDigest::of(content).to_string(), &mut partner.view.documents);
        let key = (&kind, &digest, valid_from, valid_until);
        if documents.iter().any(|one| (&one.kind, &one.digest, one.valid_from, one.valid_until) == key) {
            return Ok(partner.view_on(today()));
        }
        require(documents.len() < ITEMS_MAX, "documents", "at most 50 documents: remove one")?;
        // The revision never repeats, so neither does a number.
        let (id, size_bytes) = (partner.view.revision, content.len() as u64);
        let event = format!("uploaded document {id} ({kind})");
        documents.push(PartnerDocument {
            id,
            kind,
            file_name,
            size_bytes,
            digest,
            valid_from,
            valid_until,
            accepted_by: None,
        });
        if partner.view.state == PartnerState::Rejected {
            partner.view.state = PartnerState::Applied;
        }
        DOCUMENTS.put(&mut draft.batch, &content_key(name, id), &content.to_vec());
        self.save(draft, partner, caller, (&event, None)).await
    }

    /// Returns a document's file name and content.
    pub(crate) fn document(&self, caller: &Caller, name: &str, id: &str) -> Result<(String, Vec<u8>), ApiError> {
        let state = self.state();
        let document = document(find(&state, caller, name)?, id)?;
        let content = DOCUMENTS.get(&self.parts.records, &content_key(name, document.id));
        let content = content.map_err(|error| ApiError::new(Code::Unavailable, error.to_string()))?;
        Ok((document.file_name.clone(), content.ok_or_else(|| ApiError::not_found(format!("document {id}")))?))
    }

    pub(crate) async fn remove_document(&self, caller: &Caller, name: &str, id: &str) -> Result<PartnerView, ApiError> {
        let mut draft = self.draft().await;
        let mut partner = editable(&draft.state, caller, name, None)?;
        let PartnerDocument { id, kind, accepted_by, .. } = document(&partner, id)?.clone();
        // Otherwise staff could drop an expired kind, and so be qualified again.
        if accepted_by.is_some() {
            caller.require(Permission::Partners, None)?;
        }
        partner.view.documents.retain(|document| document.id != id);
        DOCUMENTS.delete(&mut draft.batch, &content_key(name, id));
        self.save(draft, partner, caller, (&format!("removed document {id} ({kind})"), None)).await
    }

    /// Raises the reminders that are due, and applies the partners' current states. A crash may repeat a reminder.
    pub(crate) async fn remind(&self, today: Date) -> Result<(), ApiError> {
        let mut draft = self.draft().await;
        for partner in draft.state.partners.values_mut() {
            if let Some(reminder) = partner.due_reminder(today) {
                self.parts.alerts.raise(partner.alert(reminder));
                self.parts.mailer.queue(&mut draft.batch, &partner.mail(reminder));
                Arc::make_mut(partner).reminded = Some(reminder);
            }
        }
        self.commit(draft).await.map(drop)
    }
}

node_storage::stored_tables!(binary: DOCUMENTS);
