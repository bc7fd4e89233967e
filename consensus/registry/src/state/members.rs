//! Applies membership commands: admissions, updates of a member's own record, and proposals with their votes.

use super::{CommandContext, check_revision, invalid, put_member};
use crate::command::{Admission, JoinRequest, KEYS_BOUND_FROM, MemberUpdate, NewKey};
use crate::member::{ADDRESSES_MAX, ENTERPRISES_MAX, KEY_OVERLAP_MS, KEYS_MAX, KeySpan, MemberRecord, Standing};
use crate::motion::{MOTION_ENTERPRISES_MAX, Proposal, SignedVote, VOTES_MAX};
use crate::policy::FederationPolicy;
use crate::response::{Refusal, Response};
use crate::row::{load, store};
use crate::{holders, keys, motion};
use consensus_base::envelope::{Envelope, StatementKind};
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use std::collections::BTreeSet;

impl CommandContext<'_, '_> {
    pub(super) fn change_member(&mut self, mut record: MemberRecord) -> Response {
        record.revision += 1;
        put_member(self.kv, &record);
        self.summary.members_revision += 1;
        Response::MemberChanged { member: record.member, revision: record.revision, raft_id: record.raft_id }
    }

    pub(super) fn taken(&self, key: &[u8], what: &str) -> Result<(), Refusal> {
        match load::<MemberId>(self.kv, key) {
            Some(member) => Err(Refusal::Taken { what: what.to_owned(), member }),
            None => Ok(()),
        }
    }

    pub(super) fn admit(&mut self, admission: &Admission) -> Result<Response, Refusal> {
        check_addresses(&admission.addresses)?;
        if admission.enterprises.len() > ENTERPRISES_MAX {
            return Err(invalid("enterprises", format!("at most {ENTERPRISES_MAX}")));
        }
        self.check_request(admission)?;
        let nonce = keys::join(keys::NONCES, &[&admission.invitation_nonce]);
        if self.kv.get(&nonce).is_some() {
            return Err(Refusal::InvitationUsed);
        }
        if self.kv.get(&keys::revoked(self.signer.member, &admission.invitation_nonce)).is_some() {
            return Err(invalid("invitation", "one that was not revoked"));
        }
        self.taken(&keys::join(keys::SIGNERS, &[&admission.signing_key]), "the signing key")?;
        self.taken(&keys::join(keys::TRANSPORTS, &[&admission.transport_key]), "the transport key")?;
        let region = admission.place.region.as_str();
        self.taken(&keys::join(keys::REGIONS, &[region.as_bytes()]), &format!("the region name {region}"))?;
        let id = Admission::approval_of(&admission.request, &admission.enterprises);
        let approvers = self.check_approvals(admission, &id)?;
        let is_on_probation = !self.electorate().tally(&approvers).is_enough();
        let member = MemberId(self.summary.next_member);
        let record = MemberRecord {
            member,
            revision: 1,
            place: admission.place.clone(),
            transport_keys: vec![KeySpan { key: admission.transport_key, until: None }],
            signing_keys: vec![KeySpan { key: admission.signing_key, until: None }],
            addresses: admission.addresses.clone(),
            enterprises: admission.enterprises.clone(),
            standing: Standing::Active,
            standing_reason: String::new(),
            standing_changes: 0,
            raft_id: self.summary.next_raft_id,
            admitted_at: self.summary.time,
            admitted_by: self.signer.member,
        };
        self.summary.next_member += 1;
        self.summary.next_raft_id += 1;
        self.summary.active_members += 1;
        self.summary.members_revision += 1;
        put_member(self.kv, &record);
        store(self.kv, nonce, &member);
        holders::release(self.kv, &record.enterprises);
        if is_on_probation {
            self.begin_probation(member, id, approvers);
        }
        Ok(Response::Admitted { member, raft_id: record.raft_id })
    }

    pub(super) fn revoke_invitation(&mut self, nonce: &[u8; 16]) -> Result<Response, Refusal> {
        if self.kv.get(&keys::join(keys::NONCES, &[nonce])).is_some() {
            return Err(Refusal::InvitationUsed);
        }
        store(self.kv, keys::revoked(self.signer.member, nonce), &self.summary.time);
        Ok(Response::InvitationRevoked)
    }

    /// Checks that the admission matches the joiner's signed request, and that the joiner holds both keys.
    fn check_request(&self, admission: &Admission) -> Result<(), Refusal> {
        let wrong = |expected: &str| invalid("request", expected);
        let envelope = Envelope::open(&admission.request, StatementKind::JoinRequest, &self.summary.federation)
            .map_err(|error| wrong(&format!("the joiner's signed request ({error})")))?;
        let request = JoinRequest::from_bytes(&envelope.body).map_err(|_| wrong("a join request"))?;
        if envelope.key != admission.signing_key
            || request.transport_key != admission.transport_key
            || request.place != admission.place
            || request.addresses != admission.addresses
            || request.invitation_nonce != admission.invitation_nonce
        {
            return Err(wrong("the same keys, place, addresses and invitation as the admission"));
        }
        let claim = JoinRequest::transport_claim(&admission.signing_key, &admission.invitation_nonce);
        let holds = ed25519_dalek::VerifyingKey::from_bytes(&admission.transport_key)
            .ok()
            .zip(ed25519_dalek::Signature::from_slice(&request.transport_proof).ok())
            .is_some_and(|(key, signature)| key.verify_strict(&claim, &signature).is_ok());
        if holds { Ok(()) } else { Err(wrong("a proof that the joiner has the transport key")) }
    }

    /// Returns the counted members that have approved the join `digest`, if they are enough.
    fn check_approvals(&self, admission: &Admission, digest: &[u8; 32]) -> Result<BTreeSet<MemberId>, Refusal> {
        let mut approving = BTreeSet::from([self.signer.member]);
        for approval in admission.approvals.iter().take(64) {
            let Ok(envelope) = Envelope::open(approval, StatementKind::Approval, &self.summary.federation) else {
                continue;
            };
            if envelope.body != *digest {
                continue;
            }
            approving.extend(motion::active_signer(self.kv, self.summary, &envelope.key).map(|by| by.member));
        }

        let electorate = self.electorate();
        let mut tally = electorate.admission_tally(digest, &approving);
        if self.guards_codes() {
            let consenting = &approving - &electorate.against(digest);
            tally = holders::require(tally, &holders::without_consent(self.kv, &admission.enterprises, &consenting));
        }
        if !tally.is_enough() {
            return Err(Refusal::NeedsApprovals { have: tally.have(), need: tally.need });
        }
        Ok(tally.by)
    }

    pub(super) fn update_member(&mut self, update: &MemberUpdate) -> Result<Response, Refusal> {
        let mut record = self.signer.clone();
        check_revision(update.expected_revision, record.revision)?;
        if let Some(addresses) = &update.addresses {
            check_addresses(addresses)?;
            record.addresses.clone_from(addresses);
        }
        let claim = NewKey::claim(&self.summary.federation, record.member, record.revision);
        for (field, new) in [("transport_key", &update.transport_key), ("signing_key", &update.signing_key)] {
            if new.as_ref().is_some_and(|new| !new.holds(&claim)) {
                return Err(invalid(field, "a proof that the member has the new key"));
            }
        }
        let until = Timestamp(self.summary.time.0 + KEY_OVERLAP_MS);
        let now = self.summary.time;
        // Without a limit, the record could grow too large for any replica to decode.
        let is_bound = self.summary.ring_version >= KEYS_BOUND_FROM;
        let rotate = |spans: &mut Vec<KeySpan>, field: &str, key: [u8; 32]| {
            spans.retain(|span| span.until.is_none_or(|until| now < until));
            if is_bound && spans.len() >= KEYS_MAX {
                return Err(invalid(field, format!("at most {KEYS_MAX} keys that are good at a time")));
            }
            for span in spans.iter_mut().filter(|span| span.until.is_none()) {
                span.until = Some(until);
            }
            spans.insert(0, KeySpan { key, until: None });
            Ok(())
        };
        if let Some(NewKey { key, .. }) = update.transport_key {
            self.taken(&keys::join(keys::TRANSPORTS, &[&key]), "the transport key")?;
            rotate(&mut record.transport_keys, "transport_key", key)?;
        }
        if let Some(NewKey { key, .. }) = update.signing_key {
            self.taken(&keys::join(keys::SIGNERS, &[&key]), "the signing key")?;
            rotate(&mut record.signing_keys, "signing_key", key)?;
        }
        Ok(self.change_member(record))
    }

    /// Counts the votes on a proposal and applies it. Submitting the command does not count as a vote.
    pub(super) fn decide(&mut self, votes: &[Vec<u8>]) -> Result<Response, Refusal> {
        if votes.len() > VOTES_MAX {
            return Err(invalid("votes", format!("1 to {VOTES_MAX}")));
        }
        let (federation, ring_version) = (self.summary.federation, self.summary.ring_version);
        let opened = votes.iter().map(|vote| SignedVote::open_at(vote.clone(), &federation, ring_version));
        let opened: Vec<SignedVote> =
            opened.collect::<Result<_, _>>().map_err(|error| invalid("votes", format!("signed votes ({error})")))?;
        let Some(first) = opened.first() else { return Err(invalid("votes", format!("1 to {VOTES_MAX}"))) };
        let proposal = first.vote.motion.clone();
        if opened.iter().any(|one| one.vote.motion != proposal) {
            return Err(invalid("votes", "votes on one motion"));
        }
        let now = self.summary.time;
        let in_time = || opened.iter().filter(|one| now < one.vote.until);
        let tally = motion::tally(self.kv, self.summary, &proposal, in_time().map(|one| &one.key), self.guards_codes());
        let decided = match &proposal {
            Proposal::Standing { member, changes, standing: status } => {
                let record = self.member_at_change(*member, *changes)?;
                let reason = in_time().map(|one| one.vote.reason.as_str()).find(|reason| !reason.is_empty());
                tally.is_enough().then(|| self.set_status(record, *status, reason.unwrap_or_default()))
            }
            Proposal::Policy { expected_revision, policy } => {
                check_revision(*expected_revision, self.summary.policy_revision)?;
                tally.is_enough().then(|| self.set_policy(policy))
            }
            Proposal::Recover { .. } => None,
            Proposal::Enterprises { member, expected_revision, enterprises } => {
                let mut record = self.record_at(*member, *expected_revision)?;
                if enterprises.len() > MOTION_ENTERPRISES_MAX {
                    return Err(invalid("enterprises", format!("at most {MOTION_ENTERPRISES_MAX}")));
                }
                tally.is_enough().then(|| {
                    let consents = in_time().any(|one| record.signs_with(&one.key, now));
                    let former = std::mem::replace(&mut record.enterprises, enterprises.clone());
                    let response = self.change_member(record);
                    holders::release(self.kv, enterprises);
                    if self.guards_codes() && !consents {
                        holders::reserve(self.kv, *member, &former);
                    }
                    Ok(response)
                })
            }
            Proposal::Location { member, expected_revision, city, country } => {
                let mut record = self.record_at(*member, *expected_revision)?;
                if city.len() > 7 || country.len() != 2 {
                    return Err(invalid("location", "a city code and a country code"));
                }
                tally.is_enough().then(|| {
                    (record.place.city, record.place.country) = (city.clone(), country.clone());
                    Ok(self.change_member(record))
                })
            }
        };
        let response = decided.unwrap_or(Err(Refusal::NeedsApprovals { have: tally.have(), need: tally.need }))?;
        self.settle();
        Ok(response)
    }

    /// The record that a proposal changes, if it is still at `expected_revision`.
    fn record_at(&self, member: MemberId, expected_revision: u64) -> Result<MemberRecord, Refusal> {
        let record: MemberRecord = load(self.kv, &keys::member(member))
            .ok_or_else(|| Refusal::NotFound { what: format!("member {member}") })?;
        if record.standing == Standing::Expelled {
            return Err(invalid("member", "one that was not expelled"));
        }
        check_revision(expected_revision, record.revision)?;
        Ok(record)
    }

    fn member_at_change(&self, member: MemberId, changes: u64) -> Result<MemberRecord, Refusal> {
        let record: MemberRecord = load(self.kv, &keys::member(member))
            .ok_or_else(|| Refusal::NotFound { what: format!("member {member}") })?;
        if record.standing == Standing::Expelled {
            return Err(invalid("standing", "nothing: an expelled member joins anew, under a new id"));
        }
        check_revision(changes, record.standing_changes)?;
        Ok(record)
    }

    fn set_status(&mut self, mut record: MemberRecord, status: Standing, reason: &str) -> Result<Response, Refusal> {
        if record.standing == status {
            return Err(invalid("standing", format!("another than {}, which it is", status.name())));
        }
        let was_active = record.standing == Standing::Active;
        let is_active = status == Standing::Active;
        if was_active && !is_active && self.summary.active_members == 1 {
            return Err(Refusal::LastMember);
        }
        match (was_active, is_active) {
            (true, false) => self.summary.active_members -= 1,
            (false, true) => self.summary.active_members += 1,
            _ => {}
        }
        record.standing = status;
        record.standing_changes += 1;
        reason.clone_into(&mut record.standing_reason);
        let region_freed = status == Standing::Expelled;
        let place = record.place.region.clone();
        let response = self.change_member(record);
        if region_freed {
            // `put_member` rewrote the region name, but an expelled member must give it up.
            self.kv.delete(keys::join(keys::REGIONS, &[place.as_str().as_bytes()]));
        }
        Ok(response)
    }

    fn set_policy(&mut self, policy: &FederationPolicy) -> Result<Response, Refusal> {
        if let Some((field, expected)) = policy.problem_at(self.summary.ring_version) {
            return Err(invalid(field, expected));
        }
        self.summary.policy_revision += 1;
        store(self.kv, keys::POLICY.to_vec(), policy);
        Ok(Response::PolicySet { revision: self.summary.policy_revision })
    }
}

pub(super) fn check_addresses(addresses: &[String]) -> Result<(), Refusal> {
    if addresses.len() > ADDRESSES_MAX || addresses.iter().any(|address| address.len() > 256) {
        return Err(invalid("addresses", format!("at most {ADDRESSES_MAX} of at most 256 characters")));
    }
    Ok(())
}
