//! Appeals against entries. The region that holds the entry decides, and each entry can be appealed once.
//!
//! An appellant in another region repeats its signed appeal until the response shows a decision. That one request
//! therefore delivers the appeal, survives the loss of either node, and fetches the outcome.

mod signed;

pub(crate) use signed::SignedAppeal;

use crate::peers::Request;
use crate::store::{Draft, is_adverse};
use crate::{Credit, conflict};
use consensus_base::time::Timestamp;
use consensus_credit::Subject;
use cpi::ids::MemberId;
use node_api::access::Permission;
use node_api::credit::{AppealDecision, AppealState, AppealView, NewAppeal, REASON_CHARS_MAX};
use node_api::problem::{ApiError, Code, FieldError};
use node_api::time::rfc3339;
use node_http::caller::Caller;
use serde::{Deserialize, Serialize};
use signed::AppealText;
use std::sync::Arc;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_secs(5);
/// The most undecided appeals about one subject at one holder.
const OPEN_MAX: usize = 100;
const USER_CHARS_MAX: usize = 128;

/// An appeal, at either party.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Appeal {
    pub view: AppealView,
    pub changed_at: Timestamp,
    subject: Subject,
    /// At the appellant, the member that holds the entry.
    sent_to: Option<MemberId>,
    /// At the holder, the proof that another member filed it.
    signed: Option<SignedAppeal>,
}

pub(crate) fn id(holder: MemberId, entry: u64) -> String {
    format!("{holder}-{entry}")
}

fn is_pending(view: &AppealView) -> bool {
    matches!(view.state, AppealState::Sending | AppealState::Open)
}

fn check_reason(text: &str) -> Result<String, ApiError> {
    let text = text.trim();
    if text.is_empty() || text.chars().count() > REASON_CHARS_MAX {
        return Err(ApiError::field(FieldError::new("reason", format!("expected 1 to {REASON_CHARS_MAX} characters"))));
    }
    Ok(text.to_owned())
}

fn already_appealed(view: &AppealView) -> ApiError {
    conflict(format!("entry {} has been appealed already", view.entry))
        .hint(format!("See `causeway credit appeal show {}`.", view.id))
}

/// Brings the history into line with the appeals, which a restore may have taken from the escrow. An entry that it has lost
/// keeps its number, and one whose appeal was upheld is voided.
pub(crate) fn apply_restored(draft: &mut crate::store::Draft<'_>) -> Result<(), ApiError> {
    let own: Vec<_> = draft.state.appeals.values().filter(|appeal| appeal.sent_to.is_none()).cloned().collect();
    for appeal in own {
        let number = appeal.view.entry;
        draft.reserve(number);

        let is_upheld = appeal.view.state == AppealState::Upheld;
        if is_upheld && draft.entry(&appeal.subject, number)?.is_some_and(|entry| !entry.is_void) {
            draft.void(&appeal.subject, number)?;
        }
    }
    Ok(())
}

impl Appeal {
    pub fn is_at_holder_and_open(&self) -> bool {
        self.sent_to.is_none() && self.view.state == AppealState::Open
    }

    /// Takes the outcome from the holder's response. Everything else stays as this region filed it.
    fn update(&mut self, response: Result<AppealView, ApiError>, now: Timestamp) {
        let cut = |text: Option<String>, chars| text.map(|text| text.chars().take(chars).collect());
        let view = &mut self.view;
        match response {
            Ok(theirs) => {
                view.state = theirs.state;
                view.decision = cut(theirs.decision, REASON_CHARS_MAX);
                view.decided_by = cut(theirs.decided_by, USER_CHARS_MAX);
                view.decided_at = cut(theirs.decided_at, USER_CHARS_MAX);
            }
            Err(error) if error.code.is_retryable() => {}
            Err(error) => (view.state, view.decision) = (AppealState::Refused, Some(error.detail)),
        }
        self.changed_at = now;
    }
}

impl Credit {
    fn new_appeal(&self, subject: Subject, text: AppealText, now: Timestamp) -> Appeal {
        let sent_to = Some(text.holder).filter(|holder| *holder != self.parts.me);
        let view = AppealView {
            id: id(text.holder, text.entry),
            holder: self.parts.members.region(text.holder),
            subject: self.name(&subject),
            entry: text.entry,
            state: if sent_to.is_some() { AppealState::Sending } else { AppealState::Open },
            reason: text.reason,
            filed_by: text.user,
            filed_at: rfc3339(now),
            decision: None,
            decided_by: None,
            decided_at: None,
        };
        Appeal { view, changed_at: now, subject, sent_to, signed: None }
    }

    /// The appeals that the caller may read.
    pub(crate) fn appeals(&self, caller: &Caller) -> Vec<AppealView> {
        let state = self.state();
        let visible = state.appeals.values().filter(|appeal| self.may_inspect(caller, &appeal.subject));
        visible.map(|appeal| appeal.view.clone()).collect()
    }

    pub(crate) async fn file_appeal(&self, caller: &Caller, request: NewAppeal) -> Result<AppealView, ApiError> {
        let (me, reason) = (self.parts.me, check_reason(&request.reason)?);
        let text = AppealText { holder: me, entry: request.entry, user: caller.user().to_owned(), reason };
        let unclear = || ApiError::field(FieldError::new("holder", "give either `holder` or `subject`"));
        let subject = match (request.holder, request.subject) {
            (Some(holder), None) => {
                caller.require(Permission::Partners, None)?;
                return self.appeal_to(AppealText { holder: self.other_member(&holder)?, ..text }).await;
            }
            (None, Some(subject)) => self.subject(caller, &subject)?,
            (None, None) => self.employer(caller).ok_or_else(unclear)?,
            (Some(_), Some(_)) => return Err(unclear()),
        };
        if self.employer(caller).as_ref() != Some(&subject) {
            caller.require(Permission::Partners, None)?;
        }
        let open = move |this: &Self, draft: &mut Draft<'_>| {
            this.open_appeal(draft, this.new_appeal(subject, text, draft.now))
        };
        self.change(open).await
    }

    pub(crate) fn other_member(&self, name: &str) -> Result<MemberId, ApiError> {
        let member = Some(self.member(name)?).filter(|member| *member != self.parts.me);
        member.ok_or_else(|| ApiError::not_found(format!("other region named {name:?}")))
    }

    /// Opens an appeal against an entry that this region holds.
    fn open_appeal(&self, draft: &mut Draft<'_>, appeal: Appeal) -> Result<AppealView, ApiError> {
        let AppealView { id, entry: number, subject, .. } = &appeal.view;
        let entry = draft.entry(&appeal.subject, *number)?;
        let entry = entry.ok_or_else(|| ApiError::not_found(format!("entry {number} about {subject}")))?;
        if let Some(earlier) = draft.state.appeals.get(id) {
            return Err(already_appealed(&earlier.view));
        }
        if !is_adverse(&entry) {
            return Err(conflict(format!("entry {number} does not count against {subject}")));
        }
        let open =
            draft.state.appeals.values().filter(|other| other.subject == appeal.subject && is_pending(&other.view));
        if open.count() >= OPEN_MAX {
            return Err(conflict(format!("{OPEN_MAX} appeals of {subject} are waiting for a decision")));
        }
        // Before the write: a crash may leave an alert without an appeal, but never the reverse.
        let summary = format!(
            "{subject} appeals against entry {number} of its credit history ({}).",
            entry.evidence.kind.as_str()
        );
        let next_step = format!("Read `causeway credit appeal show {id}`, then uphold or reject it.");
        self.alert("credit_appeal", id.clone(), summary, next_step);
        let view = appeal.view.clone();
        draft.state.appeals.insert(view.id.clone(), Arc::new(appeal));
        Ok(view)
    }

    pub(crate) async fn receive_appeal(&self, from: MemberId, signed: SignedAppeal) -> Result<AppealView, ApiError> {
        // A suspended member may appeal too.
        let keys = self.parts.members.load().get(&from).map(|member| member.signing_keys.clone()).unwrap_or_default();
        // Retryable, because this node may not know a rotated key yet.
        let unsigned = || ApiError::new(Code::Unavailable, "the appeal is not signed by its sender");
        let text = signed.open(&self.parts.federation, &keys).filter(|text| text.holder == self.parts.me);
        let (text, subject) = (text.ok_or_else(unsigned)?, Subject::Member(from));
        if let Some(known) = self.state().appeals.get(&id(text.holder, text.entry)).filter(|it| it.subject == subject) {
            return Ok(known.view.clone());
        }
        let user: String = text.user.chars().take(USER_CHARS_MAX).collect();
        let text =
            AppealText { user: format!("{user}@{}", self.name(&subject)), reason: check_reason(&text.reason)?, ..text };
        self.change(move |this, draft| {
            this.open_appeal(draft, Appeal { signed: Some(signed), ..this.new_appeal(subject, text, draft.now) })
        })
        .await
    }

    async fn send_appeal(&self, holder: MemberId, view: &AppealView) -> Result<AppealView, ApiError> {
        let text = AppealText { holder, entry: view.entry, user: view.filed_by.clone(), reason: view.reason.clone() };
        self.ask(holder, &Request::Appeal(text.sign(&self.parts.federation, &self.parts.signing_key))).await
    }

    /// Files an appeal with another member. If that member cannot be reached, the appeal is stored and sent later.
    async fn appeal_to(&self, text: AppealText) -> Result<AppealView, ApiError> {
        let holder = text.holder;
        let mut appeal = self.new_appeal(Subject::Member(self.parts.me), text, crate::now());
        let check_new = |earlier: Option<&Arc<Appeal>>| match earlier {
            Some(earlier) if earlier.view.state != AppealState::Refused => Err(already_appealed(&earlier.view)),
            _ => Ok(()),
        };
        check_new(self.state().appeals.get(&appeal.view.id))?;
        let response = match self.send_appeal(holder, &appeal.view).await {
            Err(error) if !error.code.is_retryable() => return Err(error),
            response => response,
        };
        self.change(move |_, draft| {
            check_new(draft.state.appeals.get(&appeal.view.id))?;
            appeal.update(response, draft.now);
            let view = appeal.view.clone();
            draft.state.appeals.insert(view.id.clone(), Arc::new(appeal));
            Ok(view)
        })
        .await
    }

    pub(crate) async fn follow_appeals(&self) {
        loop {
            node_telemetry::background::pause(POLL_EVERY).await;
            let state = self.state();
            let pending = state.appeals.values().filter(|appeal| is_pending(&appeal.view));
            let polls: Vec<_> = pending.filter_map(|appeal| Some(self.poll_appeal(appeal.sent_to?, appeal))).collect();
            futures::future::join_all(polls).await;
        }
    }

    async fn poll_appeal(&self, holder: MemberId, before: &Appeal) {
        let mut appeal = before.clone();
        appeal.update(self.send_appeal(holder, &before.view).await, crate::now());
        if appeal.view == before.view {
            return;
        }
        let AppealView { id, holder, state, .. } = appeal.view.clone();
        if !is_pending(&appeal.view) {
            let summary = format!("{holder} has {} appeal {id}.", format!("{state:?}").to_lowercase());
            self.alert(
                "credit_appeal_decided",
                id.clone(),
                summary,
                format!("See `causeway credit appeal show {id}`."),
            );
        }
        let stored = self.change(move |_, draft| Ok(draft.state.appeals.insert(id, Arc::new(appeal)))).await;
        Self::warn_on("store an appeal", stored.map(drop));
    }

    /// Upholds or rejects an open appeal. Upholding voids the entry, and ends the dispute of a probe that it cites.
    pub(crate) async fn decide_appeal(
        &self,
        caller: &Caller,
        id: String,
        AppealDecision { uphold, reason }: AppealDecision,
    ) -> Result<AppealView, ApiError> {
        let reason = reason.or_else(|| (!uphold).then(String::new)).map(|text| check_reason(&text)).transpose()?;
        let user = caller.user().to_owned();
        self.change(move |_, draft| {
            let appeal = draft.state.appeals.get(&id).ok_or_else(|| ApiError::not_found(format!("appeal {id:?}")))?;
            let mut appeal = Appeal::clone(appeal);
            let view = &mut appeal.view;
            if appeal.sent_to.is_some() {
                return Err(conflict(format!("only {} can decide appeal {id}", view.holder)));
            }
            if let Some(earlier) = &view.decided_by {
                return Err(conflict(format!("appeal {id} has been decided already, by {earlier}")));
            }
            if uphold && let Some(entry) = draft.void(&appeal.subject, view.entry)? {
                crate::probes::withdraw_cited(&mut draft.state.probes, &entry.evidence.citations);
            }
            view.state = if uphold { AppealState::Upheld } else { AppealState::Rejected };
            (view.decision, view.decided_by, view.decided_at) = (reason, Some(user), Some(rfc3339(draft.now)));
            let view = view.clone();
            draft.state.appeals.insert(id, Arc::new(Appeal { changed_at: draft.now, ..appeal }));
            Ok(view)
        })
        .await
    }
}
