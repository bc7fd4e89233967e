//! The member list with connection state, invitations, approvals and votes.

use crate::governance::{approval_error, withdraw_objection};
use crate::join::{AdmissionRegistry, Approvals, InviteError, PendingJoin, codes_or_issued};
use crate::location;
use crate::proposals::{ProposalDriver, ProposalError, ProposalOutcome};
use async_trait::async_trait;
use consensus_base::time::Timestamp;
use consensus_raft::{RegistryHandle, RegistryStatus, Role};
use consensus_registry::command::RING_VERSION_BASELINE;
use consensus_registry::membership::OpenProposal;
use consensus_registry::motion::{MOTION_ENTERPRISES_MAX, REASON_CHARS_MAX};
use consensus_registry::{CodeHolders, FederationPolicy, MemberRecord, Proposal, RegistryReader, Response, Standing};
use cpi::identifier::check_enterprise;
use cpi::ids::{ContentDigest, MemberId, RegionName};
use cpi::resource::RegionPlace;
use node_api::members::{
    ApprovalsView, CodeHoldersView, InvitationView, InviteRequest, LocationRequest, LocationView, MemberView,
    MotionView, PolicyMotionView, PolicyRequest, PolicyView, RecoveryView,
};
use node_api::problem::{ApiError, Code};
use node_api::time::timestamp;
use node_mesh::{MeshHandle, PeerView};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Default lifetime of an invitation, in seconds.
const INVITATION_TTL_S: u64 = 86_400;
/// The registry is assumed to have a quorum if a leader was in contact within this time.
pub(crate) const LEADER_CONTACT_MAX: Duration = Duration::from_secs(10);

#[async_trait]
impl AdmissionRegistry for RegistryHandle {
    fn reader(&self) -> RegistryReader {
        Self::reader(self)
    }

    async fn propose(&self, envelope: Vec<u8>, deadline: Duration) -> Result<Response, String> {
        Self::propose(self, envelope, deadline).await.map(|committed| committed.response).map_err(|e| e.to_string())
    }
}

/// The members of the federation, as this node sees them.
pub struct MemberService {
    me: MemberId,
    registry: RegistryHandle,
    mesh: MeshHandle,
    proposals: ProposalDriver,
    approvals: Arc<Approvals>,
    /// This node's version and configured location.
    own: Option<(String, RegionPlace)>,
}

impl MemberService {
    /// Creates the service for member `me`.
    pub fn new(
        me: MemberId,
        registry: RegistryHandle,
        mesh: MeshHandle,
        proposals: ProposalDriver,
        approvals: Arc<Approvals>,
    ) -> Self {
        Self { me, registry, mesh, proposals, approvals, own: None }
    }

    /// Adds this node's version and configured location to its own entry in the member list.
    #[must_use]
    pub fn describing(self, version: String, configured: RegionPlace) -> Self {
        Self { own: Some((version, configured)), ..self }
    }

    pub(crate) fn me(&self) -> MemberId {
        self.me
    }

    pub(crate) fn mesh(&self) -> &MeshHandle {
        &self.mesh
    }

    /// Votes to correct a member's location.
    pub async fn set_location(&self, id: &str, request: LocationRequest) -> Result<MemberView, ApiError> {
        let wrong = |field, expected: String| ApiError::field(node_api::problem::FieldError::new(field, expected));
        let record = self.named(id).ok_or_else(|| ApiError::new(Code::NotFound, format!("there is no member {id}")))?;
        let (city, country) = (request.city.unwrap_or_else(|| record.place.city.clone()), request.country);
        if !location::is_city(&city) {
            return Err(wrong("city", "expected G and six digits, or U and a UN/LOCODE".to_owned()));
        }
        if let Some(implied) = location::contradicting_country(&city, &country) {
            return Err(wrong("country", format!("expected {implied}, the country of city {city}")));
        }
        if (&city, &country) != (&record.place.city, &record.place.country) {
            let (member, expected_revision) = (record.member, record.revision);
            self.vote(Proposal::Location { member, expected_revision, city, country }, "").await?;
        }
        Ok(self.view_now(record))
    }

    /// The view of a member after a vote that may have changed `record`.
    fn view_now(&self, record: MemberRecord) -> MemberView {
        let records = self.registry.reader().members();
        let record = records.iter().find(|one| one.member == record.member).cloned().unwrap_or(record);
        self.view(&record, &self.view_context(&records))
    }

    fn view(&self, record: &MemberRecord, seen: &ViewContext) -> MemberView {
        let peer = seen.peers.get(&record.member);
        let connection = match peer {
            _ if record.member == self.me => "self",
            Some(peer) if peer.connected => "connected",
            _ => "away",
        };
        let now = node_api::time::now();
        let own = self.own.as_ref().filter(|_| record.member == self.me);
        let proposals = seen.proposals.iter().filter(|open| open.motion.about() == Some(record.member));
        MemberView {
            id: record.member.to_string(),
            region: record.place.region.to_string(),
            city: record.place.city.clone(),
            country: record.place.country.clone(),
            state: seen.effective_status(record).name().to_owned(),
            role: seen.role(record).to_owned(),
            enterprise_codes: record.enterprises.clone(),
            addresses: record.addresses.clone(),
            signing_keys: valid_keys(record, now),
            connection: connection.to_owned(),
            relay: peer.and_then(|peer| seen.peers.get(&peer.relay?)).map(|relay| relay.region.to_string()),
            rtt_ms: peer.and_then(|peer| peer.rtt_ms),
            rtt_p99_ms: peer.and_then(|peer| peer.rtt_p99_ms),
            last_seen: peer.and_then(|peer| ago(peer.last_seen_ms?)),
            admitted_at: at(record.admitted_at),
            ring_position: seen.ring.iter().position(|member| *member == record.member).map(|at| at as u32),
            approvals: None,
            request: None,
            motions: proposals.map(|open| proposal_view(open, &self.registry.reader())).collect(),
            version: own.map(|(version, _)| version.clone()).or_else(|| version_of(peer?.agent.as_deref()?)),
            holders: Vec::new(),
            configured_location: own.and_then(|(_, configured)| location::differing(configured, &record.place)),
        }
    }

    fn view_context(&self, records: &[MemberRecord]) -> ViewContext {
        ViewContext {
            peers: self.mesh.peers().into_iter().map(|peer| (peer.member, peer)).collect(),
            ring: ring(records.iter().filter(|record| record.standing == Standing::Active).map(|r| r.member)),
            status: self.registry.status(),
            proposals: self.proposals.open_proposals(),
            by_votes: Arc::clone(&self.proposals.standings().borrow()),
        }
    }

    pub(crate) fn named(&self, id: &str) -> Option<MemberRecord> {
        let reader = self.registry.reader();
        if let Ok(member) = id.parse::<MemberId>()
            && let Some(record) = reader.member(member)
        {
            return Some(record);
        }
        id.parse::<RegionName>().ok().and_then(|region| reader.member_of_region(&region))
    }

    /// Casts this member's vote. Waiting for more votes or for a quorum is not an error; the returned view shows it.
    async fn vote(&self, proposal: Proposal, reason: &str) -> Result<(), ApiError> {
        withdraw_objection(&self.proposals.governor(), &self.registry, self.me, &proposal.digest()).await?;
        checked_outcome(self.proposals.vote(proposal, reason).await).map(drop)
    }

    async fn set_status(&self, id: &str, status: Standing, reason: Option<&str>) -> Result<MemberView, ApiError> {
        let record = self.named(id).ok_or_else(|| ApiError::new(Code::NotFound, format!("there is no member {id}")))?;
        let reason = reason.unwrap_or_default();
        if reason.chars().count() > REASON_CHARS_MAX {
            let field =
                node_api::problem::FieldError::new("reason", format!("expected at most {REASON_CHARS_MAX} characters"));
            return Err(ApiError::field(field));
        }
        if record.standing != status {
            let (member, changes) = (record.member, record.standing_changes);
            self.vote(Proposal::Standing { member, changes, standing: status }, reason).await?;
        }
        Ok(self.view_now(record))
    }
}

/// Makes an error of a vote that was not cast, or whose decision the registry refused.
pub(crate) fn checked_outcome(outcome: Result<ProposalOutcome, ProposalError>) -> Result<ProposalOutcome, ApiError> {
    match outcome {
        Ok(ProposalOutcome::Applied(Response::Refused(refusal))) => Err(refusal.into()),
        Ok(outcome) => Ok(outcome),
        Err(ProposalError::Sign(error)) => Err(error.into()),
        Err(error @ (ProposalError::Refused(_) | ProposalError::Needed)) => {
            Err(ApiError::new(Code::Conflict, error.to_string()))
        }
        Err(error) => Err(ApiError::new(Code::Unavailable, error.to_string())),
    }
}

/// The version in a peer's agent string. The peer chooses the string, so anything but a version is dropped.
fn version_of(agent: &str) -> Option<String> {
    let version = agent.strip_prefix("causeway/")?;
    version.bytes().all(|octet| octet.is_ascii_alphanumeric() || b".+-_".contains(&octet)).then(|| version.to_owned())
}

pub(crate) fn holders_view(codes: Vec<CodeHolders>, reader: &RegistryReader) -> Vec<CodeHoldersView> {
    let region =
        |member: MemberId| reader.region_of(member).map_or_else(|| member.to_string(), |name| name.to_string());
    let view = |code: CodeHolders| CodeHoldersView {
        enterprise: code.code,
        regions: code.holders.into_iter().map(region).collect(),
    };
    codes.into_iter().map(view).collect()
}

/// The policy's approvals as a number: for a majority, the number that is one now.
fn shown_approvals(policy: &FederationPolicy, counted: u64) -> u32 {
    if policy.is_majority() { policy.approvals_needed(counted, counted) } else { policy.admission_approvals }
}

/// Lists only the currently valid signing keys: proofs are verified against this list, and a rotated key may be
/// compromised.
fn valid_keys(record: &MemberRecord, now: Timestamp) -> Vec<String> {
    let keys = record.signing_keys.iter().filter(|span| record.signs_with(&span.key, now));
    keys.map(|span| data_encoding::HEXLOWER.encode(&span.key)).collect()
}

fn proposal_view(open: &OpenProposal, reader: &RegistryReader) -> MotionView {
    let (status, enterprises) = match &open.motion {
        Proposal::Standing { standing: status, .. } => (status.name(), Vec::new()),
        Proposal::Enterprises { enterprises, .. } => ("", enterprises.clone()),
        Proposal::Policy { .. } | Proposal::Recover { .. } | Proposal::Location { .. } => ("", Vec::new()),
    };
    let location = match open.motion.clone() {
        Proposal::Location { city, country, .. } => Some(LocationView { city, country }),
        _ => None,
    };
    MotionView {
        standing: status.to_owned(),
        enterprises,
        reason: open.reason.clone(),
        have: open.tally.have(),
        need: open.tally.need,
        by: open.tally.by.iter().map(ToString::to_string).collect(),
        since: at(open.since),
        decided: open.tally.is_enough(),
        location,
        holders: holders_view(reader.missing_holders(&open.motion, &open.tally.by), reader),
    }
}

/// State gathered once for rendering a list of members.
struct ViewContext {
    peers: BTreeMap<MemberId, PeerView>,
    ring: Vec<MemberId>,
    status: RegistryStatus,
    proposals: Vec<OpenProposal>,
    by_votes: Arc<BTreeMap<MemberId, Standing>>,
}

impl ViewContext {
    /// A member's effective status at this node. Votes apply before the registry commits them.
    fn effective_status(&self, record: &MemberRecord) -> Standing {
        self.by_votes.get(&record.member).map_or(record.standing, |status| record.standing.max(*status))
    }

    fn role(&self, record: &MemberRecord) -> &'static str {
        let leads = self.status.freshness.leader == Some(record.member);
        // A member that lost its log cannot use the place of its old Raft id.
        let replica = (record.raft_id, record.member);
        let (votes, learns) = (self.status.voters.contains(&replica), self.status.learners.contains(&replica));
        match (leads, votes, learns) {
            (true, ..) => "leader",
            (false, true, _) => "voter",
            (false, false, true) => "learner",
            (false, false, false) => role_name(Role::Follower),
        }
    }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Voter => "voter",
        Role::Learner => "learner",
        Role::Follower => "follower",
    }
}

/// Members in the order of the hash of their ids.
pub fn ring(members: impl Iterator<Item = MemberId>) -> Vec<MemberId> {
    let mut ring: Vec<MemberId> = members.collect();
    ring.sort_by_key(|member| ContentDigest::of(&member.0.to_be_bytes()));
    ring
}

fn at(at: Timestamp) -> Option<String> {
    jiff::Timestamp::from_millisecond(at.0.cast_signed()).ok().map(|at| at.to_string())
}

fn ago(ms: u64) -> Option<String> {
    let now = timestamp().as_millisecond();
    jiff::Timestamp::from_millisecond(now.saturating_sub_unsigned(ms)).ok().map(|at| at.to_string())
}

fn waiting_view(join: PendingJoin, reader: &RegistryReader) -> MemberView {
    let holders = holders_view(reader.codes_without_consent(&join.enterprises, &BTreeSet::new()), reader);
    MemberView {
        id: String::new(),
        region: join.region.to_string(),
        city: join.city,
        country: join.country,
        state: "waiting".to_owned(),
        role: String::new(),
        enterprise_codes: join.enterprises,
        addresses: Vec::new(),
        signing_keys: Vec::new(),
        connection: "away".to_owned(),
        relay: None,
        rtt_ms: None,
        rtt_p99_ms: None,
        last_seen: None,
        admitted_at: None,
        ring_position: None,
        approvals: Some(ApprovalsView { have: join.have, need: join.need }),
        request: Some(data_encoding::HEXLOWER.encode(&join.request)),
        motions: Vec::new(),
        version: None,
        holders,
        configured_location: None,
    }
}

impl MemberService {
    /// All members by id.
    pub fn list(&self) -> Vec<MemberView> {
        let records = self.registry.reader().members();
        let seen = self.view_context(&records);
        let mut views: Vec<MemberView> = records.iter().map(|record| self.view(record, &seen)).collect();
        views.extend(self.approvals.pending().into_iter().map(|join| waiting_view(join, &self.registry.reader())));
        views
    }

    /// Whether an active or suspended member has this region. Its cost does not grow with the federation.
    pub fn has_region(&self, region: &RegionName) -> bool {
        self.registry.reader().member_of_region(region).is_some_and(|record| {
            let by_votes = self.proposals.standings().borrow().get(&record.member).copied();
            record.standing != Standing::Expelled && by_votes != Some(Standing::Expelled)
        })
    }

    /// Creates an invitation.
    pub async fn invite(&self, request: &InviteRequest) -> Result<InvitationView, ApiError> {
        let ttl_s = request.ttl_s.unwrap_or(INVITATION_TTL_S);
        let enterprises = codes_or_issued(&request.enterprises, request.region.as_deref());
        let made = self.approvals.admission_handler().invite(request.region.as_deref(), &enterprises, ttl_s, None);
        let (token, expires_at) = made.map_err(|error| {
            let InviteError::Invalid { field, .. } = &error;
            ApiError::field(node_api::problem::FieldError::new(*field, error.to_string()))
        })?;
        let id = match self.approvals.admission_handler().invitations() {
            Some(invitations) => invitations.record(&token).await?,
            None => String::new(),
        };
        let reader = self.registry.reader();
        let holders = holders_view(reader.codes_without_consent(&enterprises, &[self.me].into()), &reader);
        Ok(InvitationView { token, expires_at: at(expires_at).unwrap_or_default(), id, holders })
    }

    /// The federation's current policy.
    pub fn policy(&self) -> PolicyView {
        let reader = self.registry.reader();
        let revision = reader.summary().map_or(0, |summary| summary.policy_revision);
        let counted = reader.electorate().map_or(0, |electorate| electorate.size());
        let proposed = self.proposals.open_proposals().into_iter().filter_map(|open| {
            let Proposal::Policy { policy, .. } = open.motion else { return None };
            Some(PolicyMotionView {
                admission_approvals: shown_approvals(&policy, counted),
                majority: policy.is_majority(),
                voters: policy.voters,
                learners: policy.learners,
                have: open.tally.have(),
                need: open.tally.need,
                by: open.tally.by.iter().map(ToString::to_string).collect(),
            })
        });
        let policy = reader.policy();
        PolicyView {
            admission_approvals: shown_approvals(&policy, counted),
            majority: policy.is_majority(),
            voters: policy.voters,
            learners: policy.learners,
            revision,
            proposed: proposed.collect(),
        }
    }

    /// Votes for a new policy, which takes effect once it has enough votes.
    pub async fn set_policy(&self, request: &PolicyRequest) -> Result<PolicyView, ApiError> {
        let reader = self.registry.reader();
        let mut policy = reader.policy();
        policy.admission_approvals = request.admission_approvals.unwrap_or(policy.admission_approvals);
        policy.voters = request.voters.unwrap_or(policy.voters);
        policy.learners = request.learners.unwrap_or(policy.learners);
        if let Some((field, expected)) = policy.problem_at(RING_VERSION_BASELINE) {
            return Err(ApiError::field(node_api::problem::FieldError::new(field, format!("expected {expected}"))));
        }
        let expected_revision = reader.summary().map_or(0, |summary| summary.policy_revision);
        if policy != reader.policy() {
            self.vote(Proposal::Policy { expected_revision, policy }, "").await?;
        }
        Ok(self.policy())
    }

    /// Approves one specific join request, whichever member received it. The region is admitted once it has enough
    /// approvals.
    pub async fn approve(&self, region: &str, request: &str) -> Result<MemberView, ApiError> {
        let digest = data_encoding::HEXLOWER.decode(request.as_bytes()).ok().and_then(|bytes| bytes.try_into().ok());
        let digest: [u8; 32] = digest.ok_or_else(|| {
            let field = node_api::problem::FieldError::new(
                "request",
                "expected 64 hexadecimal digits, as shown in the member list",
            );
            ApiError::field(field)
        })?;
        let waits = || self.approvals.pending().into_iter().find(|join| join.request == digest);
        if waits().is_some_and(|join| join.region.as_str() != region) {
            return Err(ApiError::new(Code::Conflict, format!("request {request} does not belong to region {region}")));
        }

        withdraw_objection(&self.proposals.governor(), &self.registry, self.me, &digest).await?;
        match self.approvals.approve(&digest).await.map_err(approval_error)? {
            Some(record) => Ok(self.view(&record, &self.view_context(&self.registry.reader().members()))),
            None => waits()
                .map(|join| waiting_view(join, &self.registry.reader()))
                .ok_or_else(|| ApiError::new(Code::NotFound, format!("request {request} is no longer pending"))),
        }
    }

    /// Votes to suspend.
    pub async fn suspend(&self, id: &str, reason: Option<&str>) -> Result<MemberView, ApiError> {
        self.set_status(id, Standing::Suspended, reason).await
    }

    /// Votes to end a suspension.
    pub async fn resume(&self, id: &str) -> Result<MemberView, ApiError> {
        self.set_status(id, Standing::Active, None).await
    }

    /// Votes to expel a member permanently.
    pub async fn expel(&self, id: &str, reason: Option<&str>) -> Result<MemberView, ApiError> {
        self.set_status(id, Standing::Expelled, reason).await
    }

    /// Votes to replace the full list of enterprise codes that a member may register under.
    pub async fn set_enterprises(&self, id: &str, enterprises: &[String]) -> Result<MemberView, ApiError> {
        let wrong = |expected: String| ApiError::field(node_api::problem::FieldError::new("enterprises", expected));
        if !(1..=MOTION_ENTERPRISES_MAX).contains(&enterprises.len()) {
            return Err(wrong(format!("expected 1 to {MOTION_ENTERPRISES_MAX} codes")));
        }
        for code in enterprises {
            check_enterprise(code)
                .map_err(|error| wrong(format!("expected valid enterprise codes, not {code}: {error}")))?;
        }
        let record = self.named(id).ok_or_else(|| ApiError::new(Code::NotFound, format!("there is no member {id}")))?;
        if record.enterprises != enterprises {
            let (member, expected_revision) = (record.member, record.revision);
            let proposal = Proposal::Enterprises { member, expected_revision, enterprises: enterprises.to_vec() };
            self.vote(proposal, "").await?;
        }
        Ok(self.view_now(record))
    }

    /// Votes to recover the registry from the replica of member `id`.
    pub async fn recover(&self, id: &str) -> Result<RecoveryView, ApiError> {
        let record = self.named(id).ok_or_else(|| ApiError::new(Code::NotFound, format!("there is no member {id}")))?;
        let status = self.registry.status();
        if status.freshness.age_ms.is_some_and(|age| u128::from(age) < LEADER_CONTACT_MAX.as_millis()) {
            let detail = "the registry has a quorum: a recovery would split it into two registries";
            return Err(ApiError::new(Code::Conflict, detail.to_owned()));
        }
        let epoch = self.registry.federation().epoch + 1;
        let proposal = Proposal::Recover { epoch, founder: record.member };
        self.vote(proposal.clone(), "").await?;
        let open = self.proposals.open_proposals().into_iter().find(|open| open.motion == proposal);
        let gone = || ApiError::new(Code::Conflict, "the registry has already been recovered".to_owned());
        let tally = open.ok_or_else(gone)?.tally;
        Ok(RecoveryView {
            region: record.place.region.to_string(),
            epoch,
            have: tally.have(),
            need: tally.need,
            by: tally.by.iter().map(ToString::to_string).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_registry::KeySpan;

    #[test]
    fn only_a_version_is_taken_from_a_peers_agent_string() {
        assert_eq!(version_of("causeway/0.1.0").as_deref(), Some("0.1.0"));
        assert_eq!(version_of("causeway/0.2.0+073a49f0").as_deref(), Some("0.2.0+073a49f0"));
        assert_eq!(version_of("causeway/0.1.0\x1b[31m"), None);
    }

    #[test]
    fn a_retired_key_is_listed_until_it_expires() {
        let record = MemberRecord {
            member: MemberId(1),
            revision: 2,
            place: RegionPlace { region: "dalian".parse().unwrap(), city: "G210200".into(), country: "CN".into() },
            transport_keys: Vec::new(),
            signing_keys: vec![
                KeySpan { key: [2; 32], until: None },
                KeySpan { key: [1; 32], until: Some(Timestamp(100)) },
            ],
            addresses: Vec::new(),
            enterprises: Vec::new(),
            standing: Standing::Active,
            standing_reason: String::new(),
            standing_changes: 0,
            raft_id: 1,
            admitted_at: Timestamp(1),
            admitted_by: MemberId(1),
        };
        assert_eq!(valid_keys(&record, Timestamp(99)), ["02".repeat(32), "01".repeat(32)]);
        assert_eq!(valid_keys(&record, Timestamp(100)), ["02".repeat(32)]);
    }
}
