//! Applies proposals and votes, and concludes the ballots that have enough of them.

use super::{CommandContext, check_revision, invalid};
use crate::governance::{
    Action, Ballot, Change, ELECTORATE_FROM, Electorate, ProposalId, Publication, StoredRules, Subject, ballot_key,
    ballots, stored_rules,
};
use crate::keys;
use crate::member::{MemberRecord, Standing};
use crate::motion::{REASON_CHARS_MAX, VOTE_LIFETIME_MS};
use crate::response::{Refusal, Response};
use crate::row::{load, rows, store};
use consensus_base::time::Timestamp;
use std::collections::BTreeSet;

/// The most changes that one member has proposed at a time.
const CHANGES_PER_MEMBER_MAX: usize = 16;
/// The most gossiped proposals and joins that one member is the first to vote against.
const OBJECTIONS_PER_MEMBER_MAX: usize = 256;

impl CommandContext<'_, '_> {
    pub(super) fn has_electorate(&self) -> bool {
        self.summary.ring_version >= ELECTORATE_FROM
    }

    pub(super) fn electorate(&self) -> Electorate<'_> {
        Electorate::of(self.kv, self.summary)
    }

    pub(super) fn govern(&mut self, action: &Action) -> Result<Response, Refusal> {
        if !self.has_electorate() {
            return Err(invalid("command", "one that the ring version supports"));
        }

        let decided = match action {
            Action::Propose { change, reason } => self.propose(change, reason)?,
            Action::Vote { id, in_favour } => self.vote(id, *in_favour)?,
            Action::AddEntries { difference } => Some(self.add_entries(difference)?),
            Action::Attest(attestation) => {
                self.attest(attestation);
                None
            }
            Action::Return => {
                self.record_return();
                None
            }
        };
        self.settle();

        // The released responses cannot grow. The sender reads the registry for the rest.
        let MemberRecord { member, revision, raft_id, .. } = *self.signer;
        Ok(decided.unwrap_or(Response::MemberChanged { member, revision, raft_id }))
    }

    /// A ballot of the signer, without votes.
    pub(super) fn new_ballot(&self, id: ProposalId, subject: Subject) -> Ballot {
        // Members must have as long to vote as they may be away.
        let lifetime_ms = VOTE_LIFETIME_MS.max(stored_rules(self.kv).rules.notice_ms.unwrap_or(0));
        let expires_at = Timestamp(self.summary.time.0.saturating_add(lifetime_ms));
        Ballot {
            id,
            expires_at: (!matches!(subject, Subject::Probation(_))).then_some(expires_at),
            subject,
            proposer: self.signer.member,
            reason: String::new(),
            opened_at: self.summary.time,
            in_favour: BTreeSet::new(),
            against: BTreeSet::new(),
        }
    }

    fn open_ballot(&self, id: &ProposalId) -> Option<Ballot> {
        load::<Ballot>(self.kv, &ballot_key(id)).filter(|ballot| ballot.is_open(self.summary.time))
    }

    fn count_own_ballots(&self, is_of_kind: fn(&Subject) -> bool) -> usize {
        let open = ballots(self.kv).into_iter().filter(|ballot| ballot.is_open(self.summary.time));
        open.filter(|ballot| ballot.proposer == self.signer.member && is_of_kind(&ballot.subject)).count()
    }

    fn propose(&mut self, change: &Change, reason: &str) -> Result<Option<Response>, Refusal> {
        let id = change.id();
        if self.open_ballot(&id).is_some_and(|ballot| ballot.subject != Subject::External) {
            return self.vote(&id, true);
        }

        if reason.chars().count() > REASON_CHARS_MAX {
            return Err(invalid("reason", format!("at most {REASON_CHARS_MAX} characters")));
        }
        if self.count_own_ballots(|subject| matches!(subject, Subject::Change(_))) >= CHANGES_PER_MEMBER_MAX {
            return Err(invalid("proposal", format!("at most {CHANGES_PER_MEMBER_MAX} open ones of one member")));
        }
        self.check_change(change)?;

        let ballot = Ballot { reason: reason.to_owned(), ..self.new_ballot(id, Subject::Change(change.clone())) };
        Ok(self.cast(ballot, true))
    }

    fn vote(&mut self, id: &ProposalId, in_favour: bool) -> Result<Option<Response>, Refusal> {
        let ballot = match self.open_ballot(id) {
            Some(ballot) => ballot,
            None if in_favour => return Err(Refusal::NotFound { what: "such open proposal".to_owned() }),
            None if self.count_own_ballots(|subject| *subject == Subject::External) >= OBJECTIONS_PER_MEMBER_MAX => {
                return Err(invalid("vote", format!("at most {OBJECTIONS_PER_MEMBER_MAX} open votes against")));
            }
            None => self.new_ballot(*id, Subject::External),
        };
        Ok(self.cast(ballot, in_favour))
    }

    /// Records the signer's vote, and returns the outcome if that decides the ballot.
    fn cast(&mut self, mut ballot: Ballot, in_favour: bool) -> Option<Response> {
        ballot.record(self.signer.member, in_favour);

        // A vote against must outlast the gossiped vote that it withdraws, even if the ballot is about to lapse.
        if ballot.subject == Subject::External && !in_favour {
            ballot.expires_at = ballot.expires_at.max(self.new_ballot(ballot.id, Subject::External).expires_at);
        }

        // A change whose last supporter has turned against it is withdrawn.
        let is_void = match ballot.subject {
            Subject::External => ballot.against.is_empty(),
            Subject::Change(_) => ballot.in_favour.is_empty(),
            Subject::Probation(_) => false,
        };
        if is_void {
            self.kv.delete(ballot_key(&ballot.id));
            return None;
        }

        store(self.kv, ballot_key(&ballot.id), &ballot);
        self.conclude(&ballot)
    }

    /// Applies the ballot if it has enough votes, and then returns the outcome.
    fn conclude(&mut self, ballot: &Ballot) -> Option<Response> {
        let change = match &ballot.subject {
            Subject::External => return None,
            Subject::Probation(member) => return self.conclude_probation(*member, ballot),
            Subject::Change(change) => change,
        };
        let tally = self.electorate().tally(&ballot.in_favour);
        if !tally.is_enough() {
            return None;
        }

        self.kv.delete(ballot_key(&ballot.id));
        let applied = self.check_change(change).and_then(|()| match change {
            Change::Rules { expected_revision, rules } => {
                let revision = expected_revision + 1;
                store(self.kv, keys::RULES.to_vec(), &StoredRules { revision, rules: rules.clone() });
                Ok(Response::PolicySet { revision })
            }
            Change::Dictionary { difference } => {
                self.apply_difference(difference, &Publication { publisher: ballot.proposer, approvers: tally.by })
            }
        });

        self.drop_outdated_changes();
        Some(applied.unwrap_or_else(Response::Refused))
    }

    fn check_change(&self, change: &Change) -> Result<(), Refusal> {
        let (expected_revision, rules) = match change {
            Change::Dictionary { difference } => return self.next_release(difference).map(drop),
            Change::Rules { expected_revision, rules } => (expected_revision, rules),
        };
        check_revision(*expected_revision, stored_rules(self.kv).revision)?;
        if let Some((field, expected)) = rules.problem() {
            return Err(invalid(field, expected));
        }

        let members: Vec<MemberRecord> = rows(self.kv, keys::MEMBERS);
        let mut active = members.iter().filter(|record| record.standing == Standing::Active);
        if active.all(|record| rules.excluded_voters.contains(&record.member)) {
            return Err(invalid("excluded_voters", "not every active member"));
        }
        Ok(())
    }

    /// Closes the proposals that no longer apply, because the rules or their entries of the dictionary have changed.
    pub(super) fn drop_outdated_changes(&mut self) {
        for ballot in ballots(self.kv) {
            if matches!(&ballot.subject, Subject::Change(change) if self.check_change(change).is_err()) {
                self.kv.delete(ballot_key(&ballot.id));
            }
        }
    }

    /// Applies whatever has enough support now. Call it after any change of the electorate, which moves all thresholds.
    pub(super) fn settle(&mut self) {
        if !self.has_electorate() {
            return;
        }

        // One step at a time, since each may change the electorate again. Each removes a ballot or an elector.
        // Dormancies come first: of members that were lost together, none may still count while another does not.
        while self.record_one_dormancy() || self.conclude_one_ballot() {}
    }

    fn conclude_one_ballot(&mut self) -> bool {
        for ballot in ballots(self.kv) {
            if !ballot.is_open(self.summary.time) {
                self.kv.delete(ballot_key(&ballot.id));
            } else if self.conclude(&ballot).is_some() {
                return true;
            }
        }
        false
    }
}
