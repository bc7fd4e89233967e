//! Measures how long each member has been away or on probation, and says what this member should attest. Sans-IO.
//!
//! It adds up elapsed time and never reads a clock, so a wrong one cannot shorten a notice period. Time counts only
//! while this node is in contact with the registry's leader: a node that is cut off cannot tell who is away.

use super::{Action, Attestation, Elector};
use crate::{RegistryReader, Standing};
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What a node observed during one step.
#[derive(Debug, Clone)]
pub struct Contact {
    /// The length of the step, by a monotonic clock.
    pub elapsed_ms: u64,
    /// Whether the registry's leader was in contact.
    pub has_quorum: bool,
    /// The members without a connection.
    pub away: BTreeSet<MemberId>,
    /// Whether the other members have failed to dial this node; `None` if none has tried yet.
    pub is_outbound_only: Option<bool>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Absence {
    /// The member's [`Elector::returns`] when the absence began.
    returns: u64,
    elapsed_ms: u64,
}

/// One node's measurements. The driver stores them from time to time, since a notice period outlasts restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attendance {
    absences: BTreeMap<MemberId, Absence>,
    probations_ms: BTreeMap<MemberId, u64>,
}

impl Attendance {
    /// How long `member` has been away; `None` if it is not.
    pub fn away_ms(&self, member: MemberId) -> Option<u64> {
        self.absences.get(&member).map(|absence| absence.elapsed_ms)
    }

    /// The members that are away.
    pub fn away(&self) -> BTreeSet<MemberId> {
        self.absences.keys().copied().collect()
    }

    /// How long `member` has been on probation; `None` if it is not.
    pub fn probation_ms(&self, member: MemberId) -> Option<u64> {
        self.probations_ms.get(&member).copied()
    }

    /// Accounts for one step. Returns what `me` should submit, again and again until the registry has it.
    pub fn advance(&mut self, me: MemberId, contact: &Contact, registry: &RegistryReader) -> Option<Action> {
        let active = registry.roster().into_iter().filter(|record| record.standing == Standing::Active);
        let electors: Vec<Elector> = active.map(|record| registry.elector(record.member)).collect();
        self.measure(me, contact, &electors);

        let own = electors.iter().find(|elector| elector.member == me)?;
        if !contact.has_quorum {
            return None;
        }
        if own.dormant_since.is_some() || !own.absent_by.is_empty() {
            return Some(Action::Return);
        }

        let mut wanted = self.attestation(&electors, registry);
        wanted.is_outbound_only = contact.is_outbound_only.unwrap_or(own.is_outbound_only);
        (wanted != recorded_attestation(own, &electors)).then_some(Action::Attest(wanted))
    }

    fn measure(&mut self, me: MemberId, contact: &Contact, electors: &[Elector]) {
        let step_ms = if contact.has_quorum { contact.elapsed_ms } else { 0 };
        let before = std::mem::take(self);

        for elector in electors.iter().filter(|elector| elector.member != me) {
            let member = elector.member;
            if contact.away.contains(&member) {
                // A member that this node cannot reach may still have shown the registry that it is there.
                let ongoing = before.absences.get(&member).filter(|absence| absence.returns >= elector.returns);
                let elapsed_ms = ongoing.map_or(0, |absence| absence.elapsed_ms + step_ms);
                self.absences.insert(member, Absence { returns: elector.returns, elapsed_ms });
            }
            if elector.probation.is_some() {
                self.probations_ms.insert(member, before.probation_ms(member).map_or(0, |ms| ms + step_ms));
            }
        }
    }

    fn attestation(&self, electors: &[Elector], registry: &RegistryReader) -> Attestation {
        let rules = registry.rules();
        let mut attestation = Attestation::default();

        for elector in electors {
            let member = elector.member;
            match self.away_ms(member) {
                Some(away_ms) => {
                    // A member on probation is not counted, and stays so while it is away.
                    let is_counted = elector.dormant_since.is_none() && elector.probation.is_none();
                    if is_counted && rules.notice_ms.is_some_and(|notice_ms| away_ms >= notice_ms) {
                        attestation.absent.insert(member, elector.returns);
                    }
                }
                None => {
                    if self.probation_ms(member).is_some_and(|elapsed_ms| elapsed_ms >= rules.probation_ms()) {
                        attestation.probation_over.insert(member);
                    }
                }
            }
        }
        attestation
    }
}

/// The attestation of `own` as the registry has it.
fn recorded_attestation(own: &Elector, electors: &[Elector]) -> Attestation {
    let absent = electors.iter().filter(|elector| elector.absent_by.contains(&own.member));
    let probation_over = electors.iter().filter(|elector| elector.probation_over_by.contains(&own.member));
    Attestation {
        absent: absent.map(|elector| (elector.member, elector.returns)).collect(),
        probation_over: probation_over.map(|elector| elector.member).collect(),
        is_outbound_only: own.is_outbound_only,
    }
}
