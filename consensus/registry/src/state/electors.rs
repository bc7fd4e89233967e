//! Applies the changes of the electorate: probation and its end, dormancy and return.

use super::CommandContext;
use crate::governance::{
    Attestation, Ballot, Elector, ProposalId, Subject, ballot_key, elector, elector_key, stored_rules,
};
use crate::keys;
use crate::member::{MemberRecord, Standing};
use crate::response::Response;
use crate::row::{load, rows, store};
use cpi::ids::MemberId;
use std::collections::BTreeSet;

impl CommandContext<'_, '_> {
    fn put_elector(&mut self, elector: &Elector) {
        store(self.kv, elector_key(elector.member), elector);
    }

    /// Stores a row whose change moves the member into or out of the count.
    fn change_electorate(&mut self, elector: &Elector) {
        self.put_elector(elector);
        self.summary.members_revision += 1;
    }

    /// Puts a member on probation that `approvers` have just admitted with the join `id`.
    pub(super) fn begin_probation(&mut self, member: MemberId, id: ProposalId, approvers: BTreeSet<MemberId>) {
        let against = self.electorate().against(&id);
        let ballot = Ballot { in_favour: approvers, against, ..self.new_ballot(id, Subject::Probation(member)) };
        store(self.kv, ballot_key(&id), &ballot);

        let elector = Elector { probation: Some(id), ..elector(self.kv, member) };
        self.change_electorate(&elector);
    }

    /// Ends a probation if as many members as a decision needs have voted for the admission or, with no vote against,
    /// attest that the notice period has passed. Half would not do: three of six could then confirm their own puppets.
    pub(super) fn conclude_probation(&mut self, member: MemberId, ballot: &Ballot) -> Option<Response> {
        let record: MemberRecord = load(self.kv, &keys::member(member))?;
        let elector = elector(self.kv, member);
        let electorate = self.electorate();

        let is_approved = electorate.tally(&ballot.in_favour).is_enough();
        let has_passed =
            !electorate.is_opposed(&ballot.against) && electorate.tally(&elector.probation_over_by).is_enough();
        if !is_approved && !has_passed && record.standing != Standing::Expelled {
            return None;
        }

        self.kv.delete(ballot_key(&ballot.id));
        self.change_electorate(&Elector { probation: None, probation_over_by: BTreeSet::new(), ..elector });
        Some(Response::Admitted { member, raft_id: record.raft_id })
    }

    pub(super) fn attest(&mut self, attestation: &Attestation) {
        let signer = self.signer.member;
        let set = |members: &mut BTreeSet<MemberId>, is_attested: bool| {
            if is_attested { members.insert(signer) } else { members.remove(&signer) }
        };

        for record in rows::<MemberRecord>(self.kv, keys::MEMBERS) {
            let member = record.member;
            let before = elector(self.kv, member);
            let mut after = before.clone();

            if member == signer {
                after.is_outbound_only = attestation.is_outbound_only;
            } else {
                let is_absent = attestation.absent.get(&member) == Some(&before.returns);
                set(&mut after.absent_by, is_absent && before.dormant_since.is_none());

                let is_over = attestation.probation_over.contains(&member);
                set(&mut after.probation_over_by, is_over && before.probation.is_some());
            }

            if after != before {
                self.put_elector(&after);
            }
        }
    }

    pub(super) fn record_return(&mut self) {
        let before = elector(self.kv, self.signer.member);
        let returns = before.returns + 1;
        self.change_electorate(&Elector { dormant_since: None, returns, absent_by: BTreeSet::new(), ..before });
    }

    /// Makes one member dormant whose absence half of the counted members attest. Returns whether there was one.
    pub(super) fn record_one_dormancy(&mut self) -> bool {
        if stored_rules(self.kv).rules.notice_ms.is_none() {
            return false;
        }

        let electorate = self.electorate();
        let absent = rows::<Elector>(self.kv, keys::ELECTORS).into_iter().find(|elector| {
            !elector.absent_by.is_empty() && electorate.counts(elector.member) && electorate.is_half(&elector.absent_by)
        });
        let Some(absent) = absent else { return false };

        let dormant_since = Some(self.summary.time);
        self.change_electorate(&Elector { dormant_since, absent_by: BTreeSet::new(), ..absent });
        true
    }
}
