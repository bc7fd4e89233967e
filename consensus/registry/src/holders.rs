//! Holders of enterprise codes. A code that is in use can be granted to another member only with the vote of one of its
//! holders.
//!
//! A member holds its codes until it is expelled, also while it is suspended. If the others remove a code from its last
//! holder without that member's vote, the code stays reserved for it. Otherwise removing a code and then granting it
//! would bypass the rule.

use super::keys;
use super::kv::{KvRead, KvWrite};
use super::member::{MemberRecord, Standing};
use super::motion::{Proposal, Tally};
use super::row::{load, rows, store};
use cpi::ids::MemberId;
use std::collections::BTreeSet;

/// An enterprise code, and the members of which one must agree to grant it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CodeHolders {
    /// The enterprise code.
    pub code: String,
    /// Its holders; never empty.
    pub holders: BTreeSet<MemberId>,
}

fn reservation(code: &str) -> Vec<u8> {
    keys::join(keys::RESERVED_CODES, &[code.as_bytes()])
}

fn roster(kv: &dyn KvRead) -> Vec<MemberRecord> {
    let members: Vec<MemberRecord> = rows(kv, keys::MEMBERS);
    members.into_iter().filter(|record| record.standing != Standing::Expelled).collect()
}

/// The codes among `codes` that have holders, none of which is in `consenting`.
pub(super) fn without_consent(kv: &dyn KvRead, codes: &[String], consenting: &BTreeSet<MemberId>) -> Vec<CodeHolders> {
    let roster = roster(kv);
    let missing = codes.iter().filter_map(|code| {
        let reserved: Option<MemberId> = load(kv, &reservation(code));
        let holds = |record: &&MemberRecord| record.enterprises.contains(code) || reserved == Some(record.member);
        let holders: BTreeSet<MemberId> = roster.iter().filter(holds).map(|record| record.member).collect();
        (!holders.is_empty() && holders.is_disjoint(consenting)).then(|| CodeHolders { code: code.clone(), holders })
    });
    missing.collect()
}

/// The codes that `proposal` would grant, and to which none of their holders among `voters` has agreed.
pub(super) fn missing_for(kv: &dyn KvRead, proposal: &Proposal, voters: &BTreeSet<MemberId>) -> Vec<CodeHolders> {
    let Proposal::Enterprises { member, enterprises, .. } = proposal else { return Vec::new() };
    // A member needs no consent for a code that it holds itself.
    without_consent(kv, enterprises, &voters.iter().chain([member]).copied().collect())
}

/// Raises the number of votes that `tally` needs by one for each group of holders that has not agreed.
pub(super) fn require(mut tally: Tally, missing: &[CodeHolders]) -> Tally {
    let groups: BTreeSet<&BTreeSet<MemberId>> = missing.iter().map(|code| &code.holders).collect();
    if !groups.is_empty() {
        tally.need = tally.need.max(tally.have() + groups.len() as u32);
    }
    tally
}

/// Ends the reservations of codes that were granted.
pub(super) fn release(kv: &mut dyn KvWrite, granted: &[String]) {
    for key in granted.iter().map(|code| reservation(code)) {
        if kv.get(&key).is_some() {
            kv.delete(key);
        }
    }
}

/// Reserves for `member` those of its `former` codes that no member holds now.
pub(super) fn reserve(kv: &mut dyn KvWrite, member: MemberId, former: &[String]) {
    let roster = roster(&*kv);
    for code in former.iter().filter(|code| !roster.iter().any(|record| record.enterprises.contains(code))) {
        store(kv, reservation(code), &member);
    }
}
