//! The admitting member's side of a join: creates invitations, responds to joiners, collects approvals and proposes
//! admissions to the registry.

use super::invitation::Token;
use super::joiner::check_request;
use super::message::{Answer, Ask};
use super::{ApproveError, Invitation, InvitationError, Invitations, InviteError, RosterSeed};
use crate::location::contradicting_country;
use async_trait::async_trait;
use bytes::Bytes;
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_base::time::Timestamp;
use consensus_registry::command::JoinRequest;
use consensus_registry::{Admission, Command, Genesis, MemberRecord, Refusal, RegistryReader, Response, Standing};
use cpi::identifier::{CpiError, check_enterprise};
use cpi::ids::{MemberId, RegionName};
use cpi::resource::RegionPlace;
use node_identity::Signer;
use node_mesh::{JoinHandler, JoinPeer};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The lowest ring version that a joiner must support, whichever is active. Releases below it cannot exchange tasks with
/// this one.
const JOINER_RING_VERSION_MIN: u32 = 9;
/// Maximum joins waiting for approval at this member.
const WAITING_MAX: usize = 256;
/// Maximum approvals stored per join.
const APPROVALS_MAX: usize = 64;
/// How long to wait for an admission to commit before asking the joiner to retry.
const COMMIT_WAIT: Duration = Duration::from_secs(8);
/// How long to wait for the local replica to apply a committed admission.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Allowed lifetime of an invitation, in seconds.
const TTL_S: std::ops::RangeInclusive<u64> = 60..=2_592_000;

/// The registry operations that admission needs.
#[async_trait]
pub trait AdmissionRegistry: Send + Sync {
    /// Returns a reader for the local replica.
    fn reader(&self) -> RegistryReader;

    /// Proposes a signed command to the leader and waits until it is applied. An `Err` describes why it did not commit.
    async fn propose(&self, envelope: Vec<u8>, deadline: Duration) -> Result<Response, String>;
}

/// A join that waits for approval.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingJoin {
    /// The digest that an approval signs ([`Admission::approval_of`]). It distinguishes requests with the same region
    /// name.
    pub request: [u8; 32],
    /// Its region.
    pub region: RegionName,
    /// City code.
    pub city: String,
    /// ISO 3166 country.
    pub country: String,
    /// Enterprise codes that it would be admitted with.
    pub enterprises: Vec<String>,
    /// Approvals collected so far.
    pub have: u32,
    /// Approvals needed.
    pub need: u32,
}

/// A pending join, as the admitting member announces it to others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WaitingJoin {
    /// The joiner's signed request.
    pub request: Vec<u8>,
    /// Enterprise codes that it would be admitted with.
    pub enterprises: Vec<String>,
    /// Approvals collected by the admitting member.
    pub have: u32,
    /// Approvals needed.
    pub need: u32,
}

/// What the announcement of a pending join lacks for the list of proposals. JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JoinDetails {
    /// The digest that an approval signs.
    pub request: [u8; 32],
    pub invitation_nonce: [u8; 16],
    pub inviter: MemberId,
    pub approvers: BTreeSet<MemberId>,
    pub since: Timestamp,
    pub expires_at: Timestamp,
}

struct Waiting {
    since: Timestamp,
    /// The newest ring version that the joiner supports.
    ring_version: u32,
    token: Token,
    request: Vec<u8>,
    body: JoinRequest,
    signing_key: [u8; 32],
    /// By approving key.
    approvals: BTreeMap<[u8; 32], Vec<u8>>,
}

/// Handles join requests sent to this member. Pending joins are not persisted, because joiners keep retrying.
pub struct AdmissionHandler {
    me: MemberId,
    genesis: Genesis,
    signer: Signer,
    registry: Arc<dyn AdmissionRegistry>,
    transport_key: [u8; 32],
    /// Keyed by the digest that an approval signs.
    waiting: Mutex<BTreeMap<[u8; 32], Waiting>>,
    now: fn() -> Timestamp,
    invitations: Option<Arc<Invitations>>,
}

impl AdmissionHandler {
    /// Creates the handler for member `me`.
    pub fn new(
        me: MemberId,
        genesis: Genesis,
        transport_key: [u8; 32],
        signer: Signer,
        registry: Arc<dyn AdmissionRegistry>,
        now: fn() -> Timestamp,
    ) -> Self {
        Self { me, genesis, signer, registry, transport_key, waiting: Mutex::default(), now, invitations: None }
    }

    /// Makes the handler refuse the tokens that are revoked in `invitations`.
    #[must_use]
    pub fn with_invitations(self, invitations: Arc<Invitations>) -> Self {
        Self { invitations: Some(invitations), ..self }
    }

    /// The list of this member's invitations, if it keeps one.
    pub(crate) fn invitations(&self) -> Option<&Invitations> {
        self.invitations.as_deref()
    }

    fn is_revoked(&self, invitation: &Invitation) -> bool {
        (invitation.inviter == self.me && self.invitations().is_some_and(|own| own.is_revoked(&invitation.nonce)))
            || self.registry.reader().is_revoked(invitation.inviter, &invitation.nonce)
    }

    /// Creates an invitation and returns its token and expiry time.
    ///
    /// # Errors
    /// [`InviteError::Invalid`] names the field.
    pub fn invite(
        &self,
        region: Option<&str>,
        enterprises: &[String],
        ttl_s: u64,
        joiner_key: Option<[u8; 32]>,
    ) -> Result<(String, Timestamp), InviteError> {
        let invalid = |field, expected: String| InviteError::Invalid { field, expected };
        if !TTL_S.contains(&ttl_s) {
            return Err(invalid("ttl_s", format!("{} to {} seconds", TTL_S.start(), TTL_S.end())));
        }
        let region = region
            .map(|region| region.parse::<RegionName>())
            .transpose()
            .map_err(|error| invalid("region", error.to_string()))?;
        if enterprises.len() > consensus_registry::member::ENTERPRISES_MAX {
            let most = consensus_registry::member::ENTERPRISES_MAX;
            return Err(invalid("enterprises", format!("at most {most} codes")));
        }
        // With an invalid code, the region would be admitted but unable to register anything.
        for code in enterprises {
            let wrong =
                |error: CpiError| invalid("enterprises", format!("valid enterprise codes, not {code}: {error}"));
            check_enterprise(code).map_err(wrong)?;
        }
        let expires_at = Timestamp((self.now)().0.saturating_add(ttl_s * 1_000));
        let own = self.registry.reader().member(self.me);
        let invitation = Invitation {
            federation: self.signer.federation(),
            federation_name: self.genesis.name.clone(),
            inviter: self.me,
            inviter_transport_key: self.transport_key,
            inviter_addresses: own.map(|own| own.addresses).unwrap_or_default(),
            joiner_key,
            region,
            enterprises: enterprises.to_vec(),
            expires_at,
            nonce: rand::random(),
        };
        let envelope = self.signer.seal(StatementKind::Invitation, invitation.to_bytes());
        Ok((Token::text(&envelope), expires_at))
    }

    /// Joins that wait for approval here.
    pub fn pending(&self) -> Vec<PendingJoin> {
        let waiting = self.waiting();
        waiting
            .iter()
            .map(|(request, waiting)| (request, waiting, self.count(waiting)))
            .map(|(request, waiting, (have, need))| PendingJoin {
                request: *request,
                region: waiting.body.place.region.clone(),
                city: waiting.body.place.city.clone(),
                country: waiting.body.place.country.clone(),
                enterprises: waiting.token.invitation.enterprises.clone(),
                have,
                need,
            })
            .collect()
    }

    /// Returns the pending joins in the form announced to other members.
    pub(super) fn waiting_joins(&self) -> Vec<WaitingJoin> {
        let waiting = self.waiting();
        let join = |waiting: &Waiting| {
            let (have, need) = self.count(waiting);
            WaitingJoin {
                request: waiting.request.clone(),
                enterprises: waiting.token.invitation.enterprises.clone(),
                have,
                need,
            }
        };
        waiting.values().map(join).collect()
    }

    /// The details of the joins that wait here.
    pub(super) fn details(&self) -> Vec<JoinDetails> {
        let reader = self.registry.reader();
        let details = |(request, waiting): (&[u8; 32], &Waiting)| JoinDetails {
            request: *request,
            invitation_nonce: waiting.body.invitation_nonce,
            inviter: waiting.token.invitation.inviter,
            approvers: self.approvers(waiting).iter().filter_map(|key| reader.owner_of_key(key)).collect(),
            since: waiting.since,
            expires_at: waiting.token.invitation.expires_at,
        };
        self.waiting().iter().map(details).collect()
    }

    /// The federation being joined.
    pub(super) fn federation(&self) -> Federation {
        self.signer.federation()
    }

    /// Signs an approval as this member.
    pub(super) fn sign_approval(&self, digest: [u8; 32]) -> Envelope {
        self.signer.seal(StatementKind::Approval, digest.to_vec())
    }

    /// Waits for the local replica to show a member that was admitted elsewhere. Returns `None` on timeout.
    pub(super) async fn member(&self, member: MemberId) -> Option<MemberRecord> {
        let deadline = tokio::time::Instant::now() + APPLY_TIMEOUT;
        loop {
            let record = self.registry.reader().member(member);
            if record.is_some() || tokio::time::Instant::now() > deadline {
                return record;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Admits the joiner of `request` if it has enough approvals. Returns the new member, or `None` if more are needed.
    pub(super) async fn admit(&self, request: &[u8; 32]) -> Result<Option<MemberId>, String> {
        match self.try_admit(request).await {
            Some(Answer::Admitted { member, .. }) => Ok(Some(member)),
            Some(Answer::Waiting { .. }) | None => Ok(None),
            Some(Answer::Refused { reason } | Answer::Unavailable { reason }) => Err(reason),
        }
    }

    /// The keys that have approved a join. This member counts implicitly only if it issued the invitation; merely
    /// proposing is not approval.
    fn approvers(&self, waiting: &Waiting) -> Vec<[u8; 32]> {
        let inviting = Some(&waiting.token.signing_key).filter(|key| **key == self.signer.public_key());
        waiting.approvals.keys().chain(inviting).copied().collect()
    }

    /// The approvals that a join has and needs.
    fn count(&self, waiting: &Waiting) -> (u32, u32) {
        let codes = &waiting.token.invitation.enterprises;
        let id = Admission::approval_of(&waiting.request, codes);
        let tally = self.registry.reader().join_tally(&id, codes, &self.approvers(waiting));
        tally.map_or((0, 1), |tally| (tally.have(), tally.need))
    }

    /// Approves `request` as this member, and admits the joiner if that was the last approval needed.
    pub async fn approve(&self, request: &[u8; 32]) -> Result<Option<MemberRecord>, ApproveError> {
        if !self.waiting().contains_key(request) {
            return Err(ApproveError::NotWaiting { request: data_encoding::HEXLOWER.encode(request) });
        }
        self.add_approval(&self.sign_approval(*request));
        match self.try_admit(request).await {
            Some(Answer::Admitted { member, .. }) => Ok(self.registry.reader().member(member)),
            Some(Answer::Waiting { .. }) | None => Ok(None),
            Some(Answer::Refused { reason } | Answer::Unavailable { reason }) => Err(ApproveError::Registry(reason)),
        }
    }

    /// Adds another member's approval of a join that waits here. Returns whether it counts.
    pub fn add_approval(&self, approval: &Envelope) -> bool {
        let by = self.registry.reader().member_of_key(&approval.key);
        let Some(request) = request_of(approval) else { return false };
        let mut waiting = self.waiting();
        let Some(waiting) = waiting.get_mut(&request) else { return false };
        let counts = by.is_some_and(|by| by.standing == Standing::Active)
            && approval.verify(StatementKind::Approval, &self.signer.federation()).is_ok()
            && waiting.approvals.len() < APPROVALS_MAX;
        if counts {
            waiting.approvals.insert(approval.key, approval.to_bytes());
        }
        counts
    }

    /// Handles one request from a joiner.
    async fn answer(&self, peer: &JoinPeer, ask: Ask, ring_version: u32) -> Answer {
        let refused = |error: InvitationError| Answer::Refused { reason: error.to_string() };
        let token = match Token::open(ask.invitation) {
            Ok(token) => token,
            Err(error) => return refused(error),
        };
        let (body, signing_key) = match check_request(&ask.request, &token, &peer.transport_key) {
            Ok(checked) => checked,
            Err(error) => return refused(error),
        };
        // A retry after admission gets the same response, even if the invitation has expired since.
        if let Some(response) = self.admitted(&signing_key, &peer.transport_key) {
            return response;
        }
        if let Err(error) = self.check_token(&token, &body, &peer.transport_key) {
            return refused(error);
        }
        let request = Admission::approval_of(&ask.request, &token.invitation.enterprises);
        {
            let mut waiting = self.waiting();
            if let Some(known) = waiting.get_mut(&request) {
                known.ring_version = ring_version;
            } else {
                // Keep only each joiner's latest request. Requests of other joiners with the same region name are kept.
                waiting.retain(|_, other| other.signing_key != signing_key);
                if waiting.len() >= WAITING_MAX {
                    return Answer::Unavailable { reason: "too many joins are waiting for approval".into() };
                }
                // The invitation is the inviter's approval.
                let fresh = Waiting {
                    since: (self.now)(),
                    ring_version,
                    token,
                    request: ask.request,
                    body,
                    signing_key,
                    approvals: BTreeMap::new(),
                };
                waiting.insert(request, fresh);
            }
        }
        let gone = || Answer::Unavailable { reason: "the request was replaced by a newer one".into() };
        self.try_admit(&request).await.unwrap_or_else(gone)
    }

    fn check_token(&self, token: &Token, body: &JoinRequest, transport_key: &[u8; 32]) -> Result<(), InvitationError> {
        if token.invitation.federation != self.signer.federation() {
            return Err(InvitationError::Federation);
        }
        let inviter = self.registry.reader().member_of_key(&token.signing_key);
        if !inviter.is_some_and(|by| by.standing == Standing::Active && by.member == token.invitation.inviter) {
            return Err(InvitationError::Inviter);
        }
        if self.is_revoked(&token.invitation) {
            return Err(InvitationError::Revoked);
        }
        let RegionPlace { city, country, .. } = body.place.clone();
        if let Some(expected) = contradicting_country(&city, &country).map(str::to_owned) {
            return Err(InvitationError::Location { city, country, expected });
        }
        token.check((self.now)(), &body.place.region, transport_key)
    }

    /// Returns the response for a joiner that is already a member.
    fn admitted(&self, signing_key: &[u8; 32], transport_key: &[u8; 32]) -> Option<Answer> {
        let reader = self.registry.reader();
        let record = reader.member_of_key(signing_key)?;
        if !record.transport_keys.iter().any(|span| span.key == *transport_key) {
            return None;
        }
        if record.standing == Standing::Expelled {
            return Some(Answer::Refused { reason: format!("member {} was expelled", record.member) });
        }
        Some(Answer::Admitted {
            member: record.member,
            raft_id: record.raft_id,
            epoch: self.signer.federation().epoch,
            genesis: Box::new(self.genesis.clone()),
            roster: reader.members().iter().filter_map(RosterSeed::of).collect(),
        })
    }

    /// Proposes a pending join to the registry if it has enough approvals. Returns `None` if no such request is
    /// pending.
    pub(super) async fn try_admit(&self, request: &[u8; 32]) -> Option<Answer> {
        let (admission, keys) = {
            let mut all = self.waiting();
            if let Some(reason) = self.version_problem(all.get(request)?) {
                all.remove(request);
                return Some(Answer::Refused { reason });
            }

            let waiting = all.get(request)?;
            let (have, need) = self.count(waiting);
            if have < need {
                return Some(Answer::Waiting { have, need });
            }
            (waiting.admission(), (waiting.signing_key, waiting.body.transport_key))
        };
        let command = Command::Admit(Box::new(admission));
        let envelope = match self.signer.seal_command(command.to_bytes()) {
            Ok(envelope) => envelope.to_bytes(),
            Err(error) => return Some(Answer::Unavailable { reason: error.to_string() }),
        };
        let outcome = self.registry.propose(envelope, COMMIT_WAIT).await;
        // Check regardless of this attempt's outcome: an earlier one may have committed.
        if let Some(response) = self.admitted(&keys.0, &keys.1) {
            self.waiting().remove(request);
            return Some(response);
        }
        Some(match outcome {
            Ok(Response::Refused(Refusal::NeedsApprovals { have, need })) => Answer::Waiting { have, need },
            Ok(Response::Refused(refusal)) => {
                self.waiting().remove(request);
                Answer::Refused { reason: refusal.to_string() }
            }
            Ok(_) => Answer::Unavailable { reason: "admitted; waiting for this member's replica to catch up".into() },
            Err(reason) => Answer::Unavailable { reason },
        })
    }

    /// Why the joiner's release cannot be a member.
    fn version_problem(&self, waiting: &Waiting) -> Option<String> {
        if waiting.ring_version < JOINER_RING_VERSION_MIN {
            let problem = "this region runs Causeway 0.5 or earlier, which cannot work with this federation: install \
                           Causeway 0.6 or later, and join again with the same invitation";
            return Some(problem.to_owned());
        }

        let active = self.registry.reader().summary()?.ring_version;
        (waiting.ring_version < active).then(|| {
            format!(
                "the federation uses ring version {active}, which this region's release lacks: install Causeway {} or \
                 later, and join again with the same invitation",
                env!("CARGO_PKG_VERSION")
            )
        })
    }

    /// The pending joins, after dropping those whose invitation has expired or was revoked.
    fn waiting(&self) -> MutexGuard<'_, BTreeMap<[u8; 32], Waiting>> {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let now = (self.now)();
        waiting.retain(|_, join| now < join.token.invitation.expires_at && !self.is_revoked(&join.token.invitation));
        waiting
    }
}

impl Waiting {
    fn admission(&self) -> Admission {
        Admission {
            invitation_nonce: self.body.invitation_nonce,
            place: self.body.place.clone(),
            transport_key: self.body.transport_key,
            signing_key: self.signing_key,
            addresses: self.body.addresses.clone(),
            enterprises: self.token.invitation.enterprises.clone(),
            request: self.request.clone(),
            approvals: self.approvals.values().cloned().collect(),
        }
    }
}

/// Returns the request digest that an approval signs.
pub(super) fn request_of(approval: &Envelope) -> Option<[u8; 32]> {
    approval.body.as_slice().try_into().ok()
}

#[async_trait]
impl JoinHandler for AdmissionHandler {
    async fn on_join(&self, peer: JoinPeer, frame: Bytes) -> Result<Bytes, String> {
        let (ask, ring_version) = Ask::from_bytes(&frame).map_err(|error| error.to_string())?;
        let response = self.answer(&peer, ask, ring_version).await;
        if let Answer::Refused { reason } = &response {
            let key = node_mesh::peer_name(&peer.transport_key).unwrap_or_default();
            tracing::warn!(peer = %key, reason, "refused join request");
        }
        Ok(response.to_bytes().into())
    }
}
