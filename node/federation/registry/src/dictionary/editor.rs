//! Submits this member's changes of the dictionary to the registry: additions at once, and the rest as a proposal.
//!
//! A change travels as a signed difference. It is published as a whole release instead if it needs no other member's
//! vote, and the difference does not fit into one command.

use super::edits::difference_of;
use super::fields::is_control;
use super::plan::{Plan, next_release};
use super::views::change_views;
use super::{DictionaryService, PublishError, off_thread};
use crate::governor::{Governor, no_quorum};
use crate::interface::Registry;
use consensus_registry::Response;
use consensus_registry::governance::{Action, Change, DIFFERENCE_BYTES_MAX};
use consensus_registry::motion::REASON_CHARS_MAX;
use cpi::dictionary::Dictionary;
use cpi::dictionary::difference::Difference;
use node_api::dictionary_changes::{
    DictionaryChangeOutcome, DictionaryChangeRequest, ProposedRelease, PublishedRelease,
};
use node_api::identifiers::ReleaseView;
use node_api::problem::{ApiError, Code, FieldError};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Changes the dictionary as this member.
#[derive(Clone)]
pub struct DictionaryEditor {
    service: DictionaryService,
    registry: Arc<dyn Registry>,
    governor: Governor,
}

/// What became of a whole release.
pub(crate) enum ReleaseOutcome {
    Published(PublishedRelease),
    Proposed(ProposedRelease),
}

impl DictionaryEditor {
    /// Creates it. `registry` and `governor` must sign as the same member.
    pub fn new(service: DictionaryService, registry: Arc<dyn Registry>, governor: Governor) -> Self {
        Self { service, registry, governor }
    }

    /// Applies or proposes the changes of `request`.
    pub(crate) async fn change(&self, request: DictionaryChangeRequest) -> Result<DictionaryChangeOutcome, ApiError> {
        let DictionaryChangeRequest { changes, reason, dry_run } = request;
        let reason = reason.unwrap_or_default();
        if reason.chars().count() > REASON_CHARS_MAX || reason.contains(is_control) {
            let message = format!("expected at most {REASON_CHARS_MAX} characters without control characters");
            return Err(ApiError::field(FieldError::new("reason", message)));
        }

        // A dry run also works without a quorum.
        if !dry_run {
            self.registry.catch_up().await.map_err(|_| no_quorum())?;
        }
        let base = self.active()?;
        let day = self.service.today();
        let decides_alone = self.decides_alone();

        let edited = base.clone();
        let plan = off_thread(move || {
            let difference = difference_of(&changes, &edited)?;
            if !difference.0.is_empty() {
                next_release(&difference, &edited, day)?;
            }
            Ok(Plan::new(difference, &edited, day, decides_alone))
        })
        .await?;

        if !decides_alone {
            plan.check_size()?;
        }
        if dry_run || plan.whole().0.is_empty() {
            return Ok(preview(plan, decides_alone));
        }

        self.submit(plan, base, reason, decides_alone).await
    }

    /// Publishes the `document` that `release` was loaded from. If that needs the votes of other members, applies its
    /// plain additions and proposes the rest.
    pub(crate) async fn publish(&self, release: Dictionary, document: &[u8]) -> Result<ReleaseOutcome, ApiError> {
        self.registry.catch_up().await.map_err(|_| no_quorum())?;
        let base = self.active()?;
        check_succession(&release, &base)?;

        let number = release.release();
        let issued = release.issued().to_string();
        let day = self.service.today();
        let decides_alone = self.decides_alone();

        let compared = base.clone();
        let plan = off_thread(move || {
            let difference = Difference::between(&compared, &release);
            Ok(Plan::new(difference, &compared, day, decides_alone))
        })
        .await?;

        if decides_alone || plan.contested.0.is_empty() {
            let view = self.service.publish(&self.registry, document).await?;
            return Ok(ReleaseOutcome::Published(PublishedRelease { view, warnings: plan.warnings }));
        }

        plan.check_size()?;
        let outcome = self.submit(plan, base, String::new(), false).await?;
        let DictionaryChangeOutcome { release: applied_release, applied, proposal, proposed, claims, warnings } =
            outcome;
        let Some(proposal) = proposal else {
            // Others had proposed the same, and this was the deciding vote.
            let mut releases = self.service.releases(&self.registry.reader()).into_iter();
            let view = releases.find(|view| Some(view.release) == applied_release).ok_or_else(unexpected_response)?;
            return Ok(ReleaseOutcome::Published(PublishedRelease { view, warnings }));
        };

        let view = ReleaseView { release: number, state: "proposed".to_owned(), issued, sha256: None, index: None };
        let pending = ProposedRelease { view, applied_release, applied, proposal, proposed, claims, warnings };
        Ok(ReleaseOutcome::Proposed(pending))
    }

    /// The release that the local replica has now. The background task that follows it may lag behind.
    fn active(&self) -> Result<Arc<Dictionary>, PublishError> {
        self.service.follow(&self.registry.reader())?;
        Ok(self.service.current())
    }

    /// Whether this member's vote alone is enough for a decision.
    fn decides_alone(&self) -> bool {
        let voters = BTreeSet::from([self.registry.me()]);
        self.registry.reader().electorate().is_some_and(|electorate| electorate.tally(&voters).is_enough())
    }

    /// Commits both parts of `plan`.
    async fn submit(
        &self,
        plan: Plan,
        base: Arc<Dictionary>,
        reason: String,
        decides_alone: bool,
    ) -> Result<DictionaryChangeOutcome, ApiError> {
        let difference = plan.contested.to_bytes();
        if decides_alone && difference.len() > DIFFERENCE_BYTES_MAX {
            let release = self.publish_whole(plan.whole(), base).await?;
            return Ok(DictionaryChangeOutcome { release: Some(release), ..preview(plan, true) });
        }

        let added = if plan.plain.0.is_empty() { None } else { Some(self.add(&plan.plain, base).await?) };
        if plan.contested.0.is_empty() {
            return Ok(DictionaryChangeOutcome { release: added, ..preview(plan, false) });
        }

        let change = Change::Dictionary { difference };
        let id = data_encoding::HEXLOWER.encode(&change.id());
        let response = self.governor.submit(Action::Propose { change, reason }).await.map_err(|mut error| {
            if let Some(release) = added {
                error.detail =
                    format!("the additions are in release {release}, but the proposal failed: {}", error.detail);
            }
            error
        })?;

        if let Response::ReleaseActive { release } = response {
            self.active()?;
            return Ok(DictionaryChangeOutcome { release: Some(release), ..preview(plan, true) });
        }
        Ok(DictionaryChangeOutcome { release: added, proposal: Some(id), ..preview(plan, false) })
    }

    /// Commits plain additions, and returns the number of their release.
    async fn add(&self, additions: &Difference, base: Arc<Dictionary>) -> Result<u32, ApiError> {
        let difference = additions.to_bytes();
        if difference.len() > DIFFERENCE_BYTES_MAX {
            return self.publish_whole(additions.clone(), base).await;
        }

        let Response::ReleaseActive { release } = self.governor.submit(Action::AddEntries { difference }).await? else {
            return Err(unexpected_response());
        };

        // Load it now, so that the caller's next request can use the new codes.
        self.active()?;
        Ok(release)
    }

    /// Publishes `base` with `difference` as a whole release, and returns its number.
    async fn publish_whole(&self, difference: Difference, base: Arc<Dictionary>) -> Result<u32, ApiError> {
        let day = self.service.today();
        let document = off_thread(move || {
            let next = next_release(&difference, &base, day)?;
            Ok(serde_json::to_vec(&next.to_document()).expect("a release has only plain fields"))
        })
        .await?;
        Ok(self.service.publish(&self.registry, &document).await?.release)
    }
}

/// The outcome of `plan`, without a release or a proposal. If the vote `passes`, the contested changes count as applied.
fn preview(plan: Plan, passes: bool) -> DictionaryChangeOutcome {
    let mut applied = change_views(&plan.plain);
    let mut proposed = change_views(&plan.contested);
    if passes {
        applied.append(&mut proposed);
    }
    let Plan { claims, warnings, .. } = plan;
    DictionaryChangeOutcome { release: None, applied, proposal: None, proposed, claims, warnings }
}

/// A release under another number than the next was made from an older one, and its difference would undo later changes.
fn check_succession(release: &Dictionary, base: &Dictionary) -> Result<(), ApiError> {
    let next = base.release().saturating_add(1);
    let hint =
        format!("Edit the document from /v1/dictionary/releases/{}, and set its `release` to {next}.", base.release());
    release.follows(base).map_err(|error| ApiError::from(PublishError::Load(error)).hint(hint))?;

    if release.release() != next {
        let message = format!("expected {next}, one more than the active release, not {}", release.release());
        return Err(ApiError::field(FieldError::new("release", message)));
    }
    Ok(())
}

fn unexpected_response() -> ApiError {
    ApiError::new(Code::Internal, "the registry accepted the change, but activated no release")
}
