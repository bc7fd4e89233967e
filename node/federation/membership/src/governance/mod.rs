//! One list of all open proposals, votes by id, the federation's rules, and this member's attestations.
//!
//! A proposal lives in one of three places, and [`Governance`] hides the difference:
//!
//! | proposal | votes in favour | votes against |
//! |---|---|---|
//! | a join | collected by the admitting member ([`crate::join`]) | in the registry |
//! | status, codes, location, policy, recovery | gossiped ([`crate::proposals`]) | in the registry |
//! | probation, rules, dictionary | in the registry | in the registry |
//!
//! The registry's part is [`consensus_registry::governance`].

mod attendance;
mod describe;
mod list;
mod margin;
mod routes;
mod rules;

pub use routes::router;

use crate::join::{Approvals, ApproveError};
use crate::proposals::{ProposalDriver, ProposalOutcome};
use consensus_raft::RegistryHandle;
use consensus_registry::Response;
use consensus_registry::governance::{Action, Attendance, Subject};
use consensus_store::{Records, StoreError};
use cpi::ids::MemberId;
use list::{Listed, Source};
use node_api::problem::{ApiError, Code};
use node_api::proposals::{ProposalState, ProposalView, VoteChoice};
use node_mesh::MeshHandle;
use node_registry::governor::Governor;
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// The shortest start of an id that selects a proposal.
const ID_DIGITS_MIN: usize = 8;

/// Dependencies of [`Governance`].
pub struct GovernanceParts {
    /// This node's member.
    pub me: MemberId,
    /// The replicated registry.
    pub registry: RegistryHandle,
    /// Shows which members are connected.
    pub mesh: MeshHandle,
    /// Stores the measured absences.
    pub records: Records,
    /// Submits votes and attestations to the registry.
    pub governor: Governor,
    /// Has the gossiped proposals.
    pub proposals: ProposalDriver,
    /// Has the joins that wait for approval.
    pub approvals: Arc<Approvals>,
}

/// This member's part in the federation's decisions.
pub struct Governance {
    parts: GovernanceParts,
    attendance: Mutex<Attendance>,
    started: Instant,
}

impl Governance {
    /// Restores the measured absences. Call [`Self::attend`] next.
    pub fn open(parts: GovernanceParts) -> Result<Self, StoreError> {
        let attendance = Mutex::new(attendance::load(&parts.records)?);
        Ok(Self { parts, attendance, started: Instant::now() })
    }

    /// All open proposals without their warnings, the oldest first.
    pub fn proposals(&self) -> Vec<ProposalView> {
        self.list().into_iter().map(|listed| listed.view).collect()
    }

    fn find(&self, id: &str) -> Result<Listed, ApiError> {
        let id = id.to_ascii_lowercase();
        let hint = "`causeway proposal list` shows the open proposals and their ids.";
        let missing = |detail: String| ApiError::new(Code::NotFound, detail).hint(hint);
        if id.len() < ID_DIGITS_MIN {
            return Err(missing(format!("{id:?} is no proposal's id, which has at least {ID_DIGITS_MIN} digits")));
        }

        let mut matching = self.list().into_iter().filter(|listed| listed.view.id.starts_with(&id));
        match (matching.next(), matching.next()) {
            (Some(listed), None) => Ok(listed),
            (None, _) => Err(missing(format!("no open proposal has the id {id:?}; it may have passed or lapsed"))),
            (Some(_), Some(_)) => {
                Err(ApiError::new(Code::Conflict, format!("several proposals begin with {id}: give the whole id")))
            }
        }
    }

    /// Casts or changes this member's vote, and returns the proposal afterwards.
    async fn vote(&self, id: &str, choice: VoteChoice) -> Result<ProposalView, ApiError> {
        let Listed { id, source, mut view } = self.find(id)?;
        if let Some(obstacle) = self.obstacle(&source, &view) {
            return Err(ApiError::new(Code::Conflict, format!("this region cannot vote on it: {obstacle}")));
        }

        let has_passed = match (choice, &source) {
            (VoteChoice::Against, _) => {
                self.parts.governor.submit(Action::Vote { id, in_favour: false }).await?;
                false
            }
            (VoteChoice::For, Source::Ballot(_)) => {
                let response = self.parts.governor.submit(Action::Vote { id, in_favour: true }).await?;
                !matches!(response, Response::MemberChanged { .. })
            }
            (VoteChoice::For, Source::Join) => {
                withdraw_objection(&self.parts.governor, &self.parts.registry, self.parts.me, &id).await?;
                self.parts.approvals.approve(&id).await.map_err(approval_error)?.is_some()
            }
            (VoteChoice::For, Source::Gossip(proposal)) => {
                withdraw_objection(&self.parts.governor, &self.parts.registry, self.parts.me, &id).await?;
                let outcome = self.parts.proposals.vote(proposal.clone(), "").await;
                matches!(crate::service::checked_outcome(outcome)?, ProposalOutcome::Applied(_))
            }
        };

        if !has_passed && let Some(listed) = self.list().into_iter().find(|listed| listed.id == id) {
            return Ok(listed.into_view());
        }

        // It has left the list, so the response is made from how it was before.
        let reader = self.parts.registry.reader();
        let region = describe::region(&reader, self.parts.me);
        if let Some(probation) = reader.ballot(&id).filter(|ballot| matches!(ballot.subject, Subject::Probation(_))) {
            view.in_favour = describe::regions(&reader, &probation.in_favour);
        }

        view.in_favour.retain(|other| *other != region);
        view.against.retain(|other| *other != region);
        view.own_vote = Some(choice);
        if choice == VoteChoice::For {
            view.state = ProposalState::Passed;
            view.have = view.need;
            view.in_favour.push(region);
        } else {
            view.state = ProposalState::Withdrawn;
            view.have = 0;
            view.against.push(region);
        }
        Ok(view)
    }

    /// Why this member's vote would have no effect.
    fn obstacle(&self, source: &Source, view: &ProposalView) -> Option<&'static str> {
        if view.can_vote {
            return None;
        }

        let elector = self.parts.registry.reader().elector(self.parts.me);
        let is_own_probation = matches!(source, Source::Ballot(Subject::Probation(member)) if *member == self.parts.me);
        match view.own_vote {
            // A member that is not counted may still withdraw its own proposal.
            Some(VoteChoice::For) if !is_own_probation => None,
            _ if elector.probation.is_some() => Some("it is on probation"),
            _ if elector.dormant_since.is_some() => Some("it is dormant until its node has reached the registry"),
            _ if source.about() == Some(self.parts.me) => Some("the member concerned has no vote"),
            _ => Some("it is suspended"),
        }
    }
}

/// Withdraws this member's vote against a join or a gossiped proposal, if there is one. It would void a vote in favour.
pub(crate) async fn withdraw_objection(
    governor: &Governor,
    registry: &RegistryHandle,
    me: MemberId,
    id: &[u8; 32],
) -> Result<(), ApiError> {
    let has_objected = registry.reader().electorate().is_some_and(|electorate| electorate.against(id).contains(&me));
    if has_objected {
        governor.submit(Action::Vote { id: *id, in_favour: true }).await?;
    }
    Ok(())
}

pub(crate) fn approval_error(error: ApproveError) -> ApiError {
    match error {
        ApproveError::NotWaiting { .. } => ApiError::new(Code::NotFound, error.to_string()),
        ApproveError::Registry(reason) => ApiError::new(Code::Unavailable, reason),
        ApproveError::Sign(error) => error.into(),
    }
}
