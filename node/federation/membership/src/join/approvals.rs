//! Exchange of admission approvals. The admitting member (the one that the joiner contacted) announces its pending
//! joins to all others and collects their signed approvals. Format version 2.
//!
//! ```text
//! admitter --Waiting{joins}-->            every member, repeatedly while a join is pending
//! admitter --JoinDetails-->               likewise: who has approved, and until when it waits
//! admitter <--Approvals{signed here}--    response: that member's approvals of those joins
//! approver --Approve{approval}-->         the admitter, immediately; if it is offline, its next Waiting collects it
//! ```
//! An approval contains only a digest, which covers the joiner's request and the enterprise codes that it would be
//! admitted with. The registry does the final count and verification; this module cannot admit anyone by itself.

use super::admission::{AdmissionHandler, JoinDetails, PendingJoin, WaitingJoin, request_of};
use super::joiner::check_proofs;
use super::{ApproveError, InvitationError};
use consensus_base::envelope::Envelope;
use consensus_base::time::Timestamp;
use consensus_registry::MemberRecord;
use consensus_registry::command::{Admission, JoinRequest};
use cpi::ids::MemberId;
use node_mesh::{Codec, Endpoint, MeshHandle};
use node_telemetry::background::Ticks;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const VERSION: u8 = 2;
/// Maximum message size: enough for one member's pending joins with their requests.
const NOTE_BYTES_MAX: usize = 512 << 10;
/// Maximum joins that one member may announce.
const JOINS_PER_MEMBER_MAX: usize = 16;
/// Maximum joins of other members that are tracked.
const JOINS_MAX: usize = 256;
/// Announcement interval while a join is pending.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
/// A join is forgotten if it has not been announced for this long.
const FORGET_AFTER: Duration = Duration::from_secs(60);
const ENDPOINT: Endpoint<ApprovalMessage, Reply> =
    Endpoint::binary("membership.approvals", Codec::bincode::<VERSION>(), Codec::bincode::<VERSION>())
        .bytes_max(NOTE_BYTES_MAX, NOTE_BYTES_MAX)
        .timeout(Duration::from_secs(10));
const DETAILS: Endpoint<Vec<JoinDetails>, ()> = Endpoint::new("membership.join_details").bytes_max(64 << 10, 64);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum ApprovalMessage {
    Waiting { joins: Vec<WaitingJoin> },
    Approve { approval: Vec<u8> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Reply {
    Approvals { approvals: Vec<Vec<u8>> },
    Counted { admitted: Option<MemberId> },
    Refused { reason: String },
}

/// A join pending at another member.
struct RemoteJoin {
    join: WaitingJoin,
    body: JoinRequest,
    at: Instant,
    /// This member's approval of it.
    approval: Option<Vec<u8>>,
    /// When this node learned of it.
    since: Timestamp,
    details: Option<JoinDetails>,
}

/// A pending join with its votes, as far as this node knows them.
pub(crate) struct JoinVotes {
    pub pending: PendingJoin,
    pub invitation_nonce: [u8; 16],
    pub inviter: MemberId,
    pub approvers: BTreeSet<MemberId>,
    pub since: Timestamp,
    pub expires_at: Option<Timestamp>,
}

impl JoinVotes {
    fn new(pending: PendingJoin, details: JoinDetails) -> Self {
        let JoinDetails { invitation_nonce, inviter, approvers, since, expires_at, .. } = details;
        Self { pending, invitation_nonce, inviter, approvers, since, expires_at: Some(expires_at) }
    }
}

/// Exchanges approvals for joins pending at any member.
pub struct Approvals {
    admission: Arc<AdmissionHandler>,
    mesh: MeshHandle,
    /// Keyed by admitting member and request digest.
    seen: Mutex<BTreeMap<(MemberId, [u8; 32]), RemoteJoin>>,
}

impl Approvals {
    /// Creates the exchange on top of this member's admission handler.
    pub fn new(admission: Arc<AdmissionHandler>, mesh: MeshHandle) -> Self {
        Self { admission, mesh, seen: Mutex::default() }
    }

    /// This member's admission handler.
    pub fn admission_handler(&self) -> &Arc<AdmissionHandler> {
        &self.admission
    }

    fn seen(&self) -> std::sync::MutexGuard<'_, BTreeMap<(MemberId, [u8; 32]), RemoteJoin>> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.retain(|_, join| join.at.elapsed() < FORGET_AFTER);
        seen
    }

    /// Returns all known pending joins, at this member and at others.
    pub fn pending(&self) -> Vec<PendingJoin> {
        let mut all = self.admission.pending();
        for ((_, request), seen) in self.seen().iter() {
            if !all.iter().any(|join| join.request == *request) {
                all.push(PendingJoin {
                    request: *request,
                    region: seen.body.place.region.clone(),
                    city: seen.body.place.city.clone(),
                    country: seen.body.place.country.clone(),
                    enterprises: seen.join.enterprises.clone(),
                    have: seen.join.have,
                    need: seen.join.need,
                });
            }
        }
        all
    }

    /// Like [`Self::pending`], with the votes.
    pub(crate) fn votes(&self) -> Vec<JoinVotes> {
        let own = self.admission.details();
        let with_votes = |pending: PendingJoin| match own.iter().find(|details| details.request == pending.request) {
            Some(details) => Some(JoinVotes::new(pending, details.clone())),
            None => self.remote_votes(pending),
        };
        self.pending().into_iter().filter_map(with_votes).collect()
    }

    fn remote_votes(&self, pending: PendingJoin) -> Option<JoinVotes> {
        let seen = self.seen();
        let ((admitter, _), remote) = seen.iter().find(|((_, request), _)| *request == pending.request)?;

        let mut votes = match remote.details.clone() {
            Some(details) => JoinVotes::new(pending, details),
            // A joiner asks its inviter.
            None => JoinVotes {
                pending,
                invitation_nonce: remote.body.invitation_nonce,
                inviter: *admitter,
                approvers: BTreeSet::from([*admitter]),
                since: remote.since,
                expires_at: None,
            },
        };
        votes.approvers.extend(remote.approval.as_ref().map(|_| self.mesh.me()));
        Some(votes)
    }

    /// Serves the other members' calls.
    pub fn serve_peers(self: Arc<Self>, mesh: &MeshHandle) {
        mesh.serve(ENDPOINT, self.clone(), |this, from, message| async move { this.respond(from, message).await });
        mesh.serve(DETAILS, self, |approvals, from, all| async move {
            let mut seen = approvals.seen();
            for details in all {
                if let Some(remote) = seen.get_mut(&(from, details.request)) {
                    remote.details = Some(details);
                }
            }
            Ok(())
        });
    }

    /// Approves `request` as this member, wherever it is pending. Returns `Ok(None)` if more approvals are needed, or
    /// if the admitting member is unreachable and will collect the approval later.
    pub async fn approve(&self, request: &[u8; 32]) -> Result<Option<MemberRecord>, ApproveError> {
        let own = match self.admission.approve(request).await {
            Err(ApproveError::NotWaiting { .. }) => None,
            own => Some(own),
        };
        let sent: Vec<(MemberId, ApprovalMessage)> = self
            .seen()
            .iter_mut()
            .filter(|((_, seen), _)| seen == request)
            .map(|((collector, _), seen)| {
                let approval = self.admission.sign_approval(*request).to_bytes();
                seen.approval = Some(approval.clone());
                (*collector, ApprovalMessage::Approve { approval })
            })
            .collect();
        if let Some(own) = own {
            return own;
        }
        if sent.is_empty() {
            return Err(ApproveError::NotWaiting { request: data_encoding::HEXLOWER.encode(request) });
        }
        for (collector, note) in sent {
            match self.send(collector, &note).await {
                Some(Reply::Counted { admitted: Some(member) }) => return Ok(self.admission.member(member).await),
                Some(Reply::Refused { reason }) => return Err(ApproveError::Registry(reason)),
                Some(_) => {}
                None => {
                    tracing::info!(member = %collector, "admitting member unreachable; it will fetch the approval later")
                }
            }
        }
        Ok(None)
    }

    async fn send(&self, to: MemberId, note: &ApprovalMessage) -> Option<Reply> {
        let reply = self.mesh.call(ENDPOINT, to, note).await;
        reply.inspect_err(|error| tracing::debug!(%error, "no response to admission message")).ok()
    }

    async fn announce(&self, to: MemberId, note: &ApprovalMessage) -> Option<Reply> {
        let reply = self.send(to, note).await?;

        let mut details = self.admission.details();
        details.truncate(JOINS_PER_MEMBER_MAX);
        if !details.is_empty()
            && let Err(error) = self.mesh.call(DETAILS, to, &details).await
        {
            tracing::debug!(member = %to, %error, "failed to send the details of pending joins");
        }
        Some(reply)
    }

    /// Announces this member's pending joins and collects approvals until `stop` is cancelled. Run it once per node.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut announced = false;
        let mut ticks = Ticks::delayed(ANNOUNCE_INTERVAL, &stop);
        while ticks.next().await {
            // Joins for which this member's approval is enough are not announced.
            let waiting = self.admission.waiting_joins().into_iter().filter(|join| join.need > 1 || join.have == 0);
            let joins: Vec<WaitingJoin> = waiting.take(JOINS_PER_MEMBER_MAX).collect();
            // Announce an empty list once, so others drop their entries.
            if joins.is_empty() && !std::mem::take(&mut announced) {
                continue;
            }
            announced |= !joins.is_empty();
            let note = ApprovalMessage::Waiting { joins };
            let mut asked = JoinSet::new();
            for peer in self.mesh.peers().into_iter().filter(|peer| peer.connected) {
                let (me, note) = (Arc::clone(&self), note.clone());
                asked.spawn(async move { (peer.member, me.announce(peer.member, &note).await) });
            }
            let mut requests = BTreeSet::new();
            while let Some(answered) = asked.join_next().await {
                let Ok((from, Some(Reply::Approvals { approvals }))) = answered else { continue };
                let taken = approvals.into_iter().take(JOINS_PER_MEMBER_MAX);
                requests.extend(taken.filter_map(|approval| self.take_approval(from, &approval)));
            }
            for request in requests {
                self.admission.try_admit(&request).await;
            }
        }
    }

    /// Adds an approval received from `from`. Returns its request digest if it counts.
    fn take_approval(&self, from: MemberId, approval: &[u8]) -> Option<[u8; 32]> {
        let opened = Envelope::from_bytes(approval).ok();
        let counts = opened.filter(|approval| self.admission.add_approval(approval));
        if counts.is_none() {
            tracing::warn!(member = %from, "ignored approval: it is invalid, or its request is not pending here");
        }
        request_of(&counts?)
    }

    /// Records the joins pending at `from` and returns this member's approvals of them.
    fn record_joins(&self, from: MemberId, joins: Vec<WaitingJoin>) -> Result<Reply, String> {
        if joins.len() > JOINS_PER_MEMBER_MAX {
            return Err(format!("expected at most {JOINS_PER_MEMBER_MAX} joins"));
        }
        let mut checked = BTreeMap::new();
        for join in joins {
            let proven = check_proofs(&join.request, &self.admission.federation());
            let (body, _) = proven.map_err(|error: InvitationError| error.to_string())?;
            checked.insert(Admission::approval_of(&join.request, &join.enterprises), (join, body));
        }
        let mut seen = self.seen();
        seen.retain(|(collector, request), _| *collector != from || checked.contains_key(request));
        let mut approvals = Vec::new();
        for (request, (join, body)) in checked {
            let place = (from, request);
            let before = seen.get(&place);
            // An approval carries over only for the same digest, not for the same region name.
            let approval = before.and_then(|before| before.approval.clone());
            approvals.extend(approval.clone());
            let since = before.map_or_else(node_api::time::now, |before| before.since);
            let details = before.and_then(|before| before.details.clone());
            if before.is_some() || seen.len() < JOINS_MAX {
                seen.insert(place, RemoteJoin { join, body, at: Instant::now(), approval, since, details });
            }
        }
        Ok(Reply::Approvals { approvals })
    }

    async fn respond(&self, from: MemberId, message: ApprovalMessage) -> Result<Reply, String> {
        Ok(match message {
            ApprovalMessage::Waiting { joins } => self.record_joins(from, joins)?,
            ApprovalMessage::Approve { approval } => match self.take_approval(from, &approval) {
                Some(request) => match self.admission.admit(&request).await {
                    Ok(admitted) => Reply::Counted { admitted },
                    Err(reason) => Reply::Refused { reason },
                },
                None => Reply::Refused { reason: "this request is not pending here".to_owned() },
            },
        })
    }
}

#[test]
fn golden_messages() {
    golden::binary::<ApprovalMessage>("messages/approval-request", VERSION);
    golden::binary::<Reply>("messages/approval-response", VERSION);
}

#[cfg(test)]
golden::calls!(DETAILS);
