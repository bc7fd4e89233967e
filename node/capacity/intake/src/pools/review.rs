//! Submissions: definitions that wait for a reviewer, who applies or rejects each as a whole.

use super::proposal::{Handling, Proposal};
use super::provenance::Origin;
use super::{check, next_revision, visibility};
use crate::Intake;
use crate::partners::check_text;
use crate::service::{Draft, conflict};
use crate::state::{State, now};
use node_api::alerts::NewAlert;
use node_api::collection::{NewSubmission, SubmissionState, SubmissionView};
use node_api::pool_definitions::{PoolDefinition, PoolSource};
use node_api::problem::{ApiError, Code};
use node_http::caller::Caller;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most pending submissions of one partner or of the region's own users, and the most server classes in them.
const PENDING_MAX: (usize, usize) = (100, 20_000);
/// How many decided submissions are kept, and how many pools' changes in each.
const DECIDED_MAX: (usize, usize) = (1_000, 100);

/// A stored submission.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Submission {
    /// While it is pending, `stale`, `changes` and `notes` are unset: they depend on the current definitions.
    view: SubmissionView,
    /// Dropped with the decision.
    proposal: Option<Proposal>,
    /// The revision that each pool had; 0 if there was none.
    revisions: BTreeMap<String, u64>,
}

/// The key of a submission, which sorts by number.
fn key(id: u64) -> String {
    format!("{id:020}")
}

fn revision(state: &State, pool: &str) -> u64 {
    next_revision(state, pool) - 1
}

impl Submission {
    /// A pool that has changed since the submission.
    fn stale_pool(&self, state: &State) -> Option<(&String, &u64)> {
        self.revisions.iter().find(|(pool, base)| revision(state, pool) != **base)
    }

    fn is_visible(&self, state: &State, caller: &Caller) -> bool {
        let owner = PoolDefinition { partner: self.view.partner.clone(), ..PoolDefinition::new(String::new(), vec![]) };
        visibility(state, caller)(&owner)
    }

    fn summary(&self, state: &State) -> SubmissionView {
        let stale = self.stale_pool(state).is_some();
        SubmissionView { stale, changes: Vec::new(), notes: Vec::new(), ..self.view.clone() }
    }

    fn detail(&self, state: &State, caller: &Caller) -> SubmissionView {
        let Some(proposal) = &self.proposal else { return self.view.clone() };
        // Someone else may have taken a pool's name since.
        let is_visible = visibility(state, caller);
        let mut proposal = proposal.clone();
        proposal.pools.retain(|name, _| state.current_pool(name).is_none_or(|pool| is_visible(&pool.definition)));
        let mut after = state.clone();
        let changes = proposal.apply(&mut after);
        SubmissionView { changes, notes: proposal.overruled(state, &after, None), ..self.summary(state) }
    }
}

fn find<'a>(state: &'a State, caller: &Caller, id: &str) -> Result<&'a Submission, ApiError> {
    let found = id.parse().ok().and_then(|id| state.submissions.get(&key(id)));
    let found = found.map(Arc::as_ref).filter(|submission| submission.is_visible(state, caller));
    found.ok_or_else(|| ApiError::not_found(format!("submission {id:?}")))
}

impl Intake {
    /// The submissions that `caller` may see, newest first.
    pub(crate) fn submissions(&self, caller: &Caller) -> Vec<SubmissionView> {
        let state = self.state();
        let visible = state.submissions.values().rev().filter(|one| one.is_visible(&state, caller));
        visible.map(|one| one.summary(&state)).collect()
    }

    pub(crate) fn submission(&self, caller: &Caller, id: &str) -> Result<SubmissionView, ApiError> {
        let state = self.state();
        Ok(find(&state, caller, id)?.detail(&state, caller))
    }

    pub(crate) async fn submit(&self, caller: &Caller, request: NewSubmission) -> Result<SubmissionView, ApiError> {
        let NewSubmission { pool, mut definition, revision, note } = request;
        note.iter().try_for_each(|note| check_text("note", note))?;
        let draft = self.draft().await;
        definition.partner = definition.partner.or_else(|| check::own_partner(&draft.state, caller));
        self.check_definition(&draft.state, caller, &pool, &mut definition, revision)?;
        let proposal = Proposal { origin: Origin::new(PoolSource::Manual, caller), pools: [(pool, definition)].into() };
        let held = self.propose(draft, caller, proposal, Handling { dry_run: false, review: true, note }).await?;
        self.submission(caller, &held.submission.unwrap_or_default().to_string())
    }

    /// Stores a pending submission and returns its number, or that of an equal one.
    pub(super) async fn hold(
        &self,
        mut draft: Draft,
        caller: &Caller,
        proposal: Proposal,
        note: Option<String>,
    ) -> Result<u64, ApiError> {
        let state = &mut draft.state;
        let partner = check::own_partner(state, caller);
        let Origin { source, author, at, file, .. } = proposal.origin.clone();
        let of_partner = state.submissions.values().filter(|one| one.view.partner == partner);
        let pending: Vec<_> = of_partner.filter_map(|one| Some((one, one.proposal.as_ref()?))).collect();
        let repeated = pending.iter().find(|(one, earlier)| {
            (one.view.source, &one.view.submitted_by, &one.view.note) == (source, &author, &note)
                && earlier.pools == proposal.pools
                && one.stale_pool(state).is_none()
        });
        if let Some((repeated, _)) = repeated {
            return Ok(repeated.view.id);
        }
        let pools = pending.iter().map(|(_, earlier)| *earlier).chain([&proposal]).flat_map(|one| one.pools.values());
        if pending.len() >= PENDING_MAX.0 || pools.map(|pool| pool.classes.len().max(1)).sum::<usize>() > PENDING_MAX.1
        {
            let (submissions, classes) = PENDING_MAX;
            let detail =
                format!("at most {submissions} submissions with {classes} server classes may wait for a review");
            return Err(ApiError::new(Code::Refused, detail).hint("Wait for the reviewer, or withdraw some."));
        }
        let id = state.submissions.values().next_back().map_or(0, |last| last.view.id) + 1;
        let view = SubmissionView {
            id,
            state: SubmissionState::Pending,
            source,
            file,
            partner,
            submitted_by: author.clone(),
            submitted_at: at,
            note,
            pool_count: proposal.pools.len(),
            pools: proposal.pools.keys().take(10).cloned().collect(),
            stale: false,
            changes: Vec::new(),
            decided_by: None,
            decided_at: None,
            reason: None,
            notes: Vec::new(),
        };
        let revisions = proposal.pools.keys().map(|pool| (pool.clone(), revision(state, pool))).collect();
        state.submissions.insert(key(id), Arc::new(Submission { view, proposal: Some(proposal), revisions }));
        self.commit(draft).await?;
        node_http::audited::note("submission", id);
        self.parts.alerts.raise(NewAlert {
            kind: "pool_submitted",
            subject: author.clone(),
            summary: format!("{author} sent pool definitions for review"),
            next_step: "See `causeway pool submission list`.".to_owned(),
            user: Some(author),
            ..NewAlert::default()
        });
        Ok(id)
    }

    /// Ends a pending submission with `outcome`. The routes limit approval and rejection to reviewers.
    pub(crate) async fn close_submission(
        &self,
        caller: &Caller,
        id: &str,
        outcome: SubmissionState,
        reason: Option<String>,
    ) -> Result<SubmissionView, ApiError> {
        let (mut draft, before) = (self.draft().await, self.state());
        let submission = find(&before, caller, id)?;
        if reason.is_some() || outcome == SubmissionState::Rejected {
            check_text("reason", reason.as_deref().unwrap_or_default())?;
        }
        let view = &submission.view;
        let is_sender = view.submitted_by == caller.user()
            || view.partner.is_some() && view.partner.as_deref() == before.employer(caller.user());
        if outcome == SubmissionState::Withdrawn && !is_sender {
            let denied = ApiError::new(Code::Denied, format!("only its sender may withdraw submission {id}"));
            return Err(denied.hint("A reviewer can reject it instead."));
        }
        let Some(mut proposal) = submission.proposal.clone() else {
            let by = view.decided_by.as_deref().unwrap_or_default();
            if (view.state, by) == (outcome, caller.user()) {
                return Ok(view.clone());
            }
            let state = format!("{:?}", view.state).to_lowercase();
            return Err(conflict(format!("{by} has already {state} submission {id}")));
        };
        let (decided_by, decided_at) = (Some(caller.user().to_owned()), Some(now()));
        let detail = submission.detail(&before, caller);
        let mut view = SubmissionView { state: outcome, stale: false, decided_by, decided_at, reason, ..detail };
        view.changes.truncate(DECIDED_MAX.1);
        let decided = Submission { view: view.clone(), proposal: None, revisions: BTreeMap::new() };
        draft.state.submissions.insert(key(view.id), Arc::new(decided));
        let decided = draft.state.submissions.iter().rev().filter(|(_, one)| one.proposal.is_none());
        for old in decided.skip(DECIDED_MAX.0).map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            draft.state.submissions.remove(&old);
        }
        if outcome != SubmissionState::Approved {
            return self.commit(draft).await.map(|_| view);
        }
        if let Some((pool, base)) = submission.stale_pool(&before) {
            let detail = format!(
                "pool {pool} is at revision {}, not {base}: it has changed since submission {id}",
                revision(&before, pool)
            );
            return Err(conflict(detail).hint("Reject the submission, and ask for one based on today's definition."));
        }
        // The configuration, the dictionary or the partner may have changed since.
        let configured = self.configured_pools();
        for (name, definition) in &proposal.pools {
            check::may_define(&before, &configured, caller, name, definition)?;
            if let Some(partner) = view.partner.as_ref().and_then(|name| before.partners.get(name))
                && !partner.view.backends.contains(&definition.backend)
            {
                let (partner, backend) = (&partner.view.name, &definition.backend);
                return Err(conflict(format!("partner {partner} may no longer use the backend {backend:?}")));
            }
        }
        let specs: Vec<_> = proposal.pools.iter().map(|(name, definition)| definition.to_spec(name)).collect();
        if let Some(problem) = self.problems(&specs).first() {
            return Err(conflict(format!("pool {} is no longer valid: {}", problem.pool, problem.message)));
        }
        (proposal.origin.approved_by, proposal.origin.at) = (Some(caller.user().to_owned()), now());
        proposal.apply(&mut draft.state);
        check::totals(&draft.state)?;
        self.check_runs(&draft.state).await?;
        Ok(SubmissionView { notes: self.commit_proposal(draft, &proposal).await?, ..view })
    }
}
