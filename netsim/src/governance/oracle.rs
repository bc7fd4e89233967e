//! Checks the invariants. It reads outcomes from the registry's rows, and counts by itself whether the signatures and
//! the true time justify them.

use super::{ADMISSION_CAP, DAY_MS, Members, NOTICE_MS, Outcome};
use consensus_registry::governance::{Action, Attestation, Change, ProposalId};
use consensus_registry::{Command, Proposal, RegistryReader, Standing};
use cpi::dictionary::Dictionary;
use cpi::dictionary::difference::Difference;
use cpi::ids::MemberId;
use std::collections::{BTreeMap, BTreeSet};

/// The outcomes that one state of the registry records.
#[derive(Debug, Clone, Default)]
pub(super) struct Roll {
    /// Each member's status, and how often that has changed.
    pub statuses: BTreeMap<MemberId, (Standing, u64)>,
    pub dormant: Members,
    pub on_probation: BTreeMap<MemberId, ProposalId>,
    pub rules_revision: u64,
    pub policy_revision: u64,
    pub release: u32,
}

impl Roll {
    pub fn read(registry: &RegistryReader) -> Self {
        let summary = registry.summary().expect("the federation is founded");
        let mut roll = Self {
            rules_revision: registry.rules_revision(),
            policy_revision: summary.policy_revision,
            release: summary.release,
            ..Self::default()
        };

        for record in registry.members() {
            let elector = registry.elector(record.member);
            roll.statuses.insert(record.member, (record.standing, record.standing_changes));
            roll.dormant.extend(elector.dormant_since.map(|_| record.member));
            roll.on_probation.extend(elector.probation.map(|id| (record.member, id)));
        }
        roll
    }

    pub fn active(&self) -> Members {
        self.statuses.iter().filter(|(_, (status, _))| *status == Standing::Active).map(|(member, _)| *member).collect()
    }

    pub fn counted(&self) -> Members {
        let mut members = &self.active() - &self.dormant;
        members.retain(|member| !self.on_probation.contains_key(member));
        members
    }
}

/// An outcome that the registry reaches by itself once it has enough support.
struct Conclusion {
    kind: &'static str,
    subject: String,
    supporters: Members,
    /// Whether half of the counted members are enough, instead of a majority.
    needs_half: bool,
}

impl Conclusion {
    fn is_supported(&self, eligible: &Members, size: usize) -> bool {
        2 * (&self.supporters & eligible).len() + usize::from(self.needs_half) > size
    }
}

/// A suspension or expulsion since the sides last changed.
struct Removal {
    side: usize,
    proposal: Proposal,
    supporters: Members,
}

#[derive(Default)]
pub(super) struct Oracle {
    /// The true time since the genesis.
    pub now_ms: u64,
    /// The latest committed state.
    pub roll: Roll,
    pub outcome: Outcome,
    in_favour: BTreeMap<ProposalId, Members>,
    against: BTreeMap<ProposalId, Members>,
    /// The id and the time of each member's join.
    joins: BTreeMap<MemberId, (ProposalId, u64)>,
    /// The proposals that move the dictionary's first city, by the new country.
    countries: BTreeMap<String, ProposalId>,
    last_contact_ms: BTreeMap<(MemberId, MemberId), u64>,
    /// The current attestations of absence, by absent member and signer, and whether each was true when it was signed.
    absences: BTreeMap<MemberId, BTreeMap<MemberId, bool>>,
    /// The members whose probation each signer attests to be over.
    probations_over: BTreeMap<MemberId, Members>,
    enforced: BTreeSet<ProposalId>,
    removals: Vec<Removal>,
}

impl Oracle {
    pub fn new(registry: &RegistryReader) -> Self {
        Self { roll: Roll::read(registry), ..Self::default() }
    }

    pub fn note(&mut self, kind: &'static str, detail: &str) {
        *self.outcome.counts.entry(kind).or_default() += 1;
        self.outcome.timeline.push(format!("day {:>3}: {kind} {detail}", self.now_ms / DAY_MS));
    }

    pub fn violate(&mut self, violation: String) {
        self.note("violation", &violation);
        self.outcome.violations.push(violation);
    }

    pub fn record_new_sides(&mut self) {
        self.removals.clear();
    }

    pub fn record_contact(&mut self, members: &Members) {
        for one in members {
            self.last_contact_ms.extend(members.iter().map(|other| ((*one, *other), self.now_ms)));
        }
    }

    pub fn record_join(&mut self, member: MemberId, id: ProposalId, approvers: &Members) {
        self.joins.insert(member, (id, self.now_ms));
        self.in_favour.insert(id, approvers.clone());
    }

    pub fn record_vote(&mut self, voter: MemberId, proposal: &Proposal) {
        if proposal.about() != Some(voter) {
            self.in_favour.entry(proposal.digest()).or_default().insert(voter);
        }
    }

    fn supporters(&self, id: &ProposalId) -> Members {
        self.in_favour.get(id).cloned().unwrap_or_default()
    }

    fn is_opposed(&self, id: &ProposalId, counted: &Members) -> bool {
        self.against.get(id).is_some_and(|against| !against.is_disjoint(counted))
    }

    fn joined_ms(&self, member: MemberId) -> u64 {
        self.joins.get(&member).map_or(0, |(_, at_ms)| *at_ms)
    }

    /// Judges a removal when the first node enforces it from gossiped votes alone.
    pub fn record_enforcement(&mut self, proposal: &Proposal, side: usize) {
        let Proposal::Standing { member, changes, .. } = proposal else { return };
        let is_superseded = self.roll.statuses[member].1 != *changes;
        if is_superseded || !self.enforced.insert(proposal.digest()) {
            return;
        }
        self.note("early enforcement", &format!("{proposal:?} on side {side}"));

        let counted = self.roll.counted();
        let have = (&self.supporters(&proposal.digest()) & &counted).len();
        if 2 * have < counted.len() {
            self.violate(format!("enough_support: {have} of {} enforce {proposal:?} from gossip", counted.len()));
        }
        self.record_removal(proposal, side);
    }

    /// Two majorities have a member in common. If they do not, each side acts as the whole federation.
    fn record_removal(&mut self, proposal: &Proposal, side: usize) {
        let supporters = self.supporters(&proposal.digest());
        let rival = self.removals.iter().find(|other| other.side != side && other.supporters.is_disjoint(&supporters));
        if let Some(rival) = rival {
            self.violate(format!("no_conflict: one side has {:?}, the other {proposal:?}", rival.proposal));
        }
        self.removals.push(Removal { side, proposal: proposal.clone(), supporters });
    }

    /// Judges everything that a committed command has changed.
    pub fn record_commit(&mut self, signer: MemberId, command: &Command, side: usize, registry: &RegistryReader) {
        let before = std::mem::replace(&mut self.roll, Roll::read(registry));
        self.check_statuses(&before, side);

        // The electorate after the command's own effect, and before its consequences.
        let mut direct = Roll { statuses: self.roll.statuses.clone(), ..before.clone() };
        if let Command::Govern(action) = command {
            self.record_action(signer, action);
            if **action == Action::Return {
                direct.dormant.remove(&signer);
            }
        }
        let first = direct.counted();
        let last = self.roll.counted();
        let throughout = &first & &last;

        let mut conclusions = self.changes(&before, registry);
        conclusions.extend(self.dormancies(&before));
        conclusions.extend(self.confirmations(&before, &throughout));

        // Each conclusion may move the threshold of the next, so only the first has a known electorate.
        let has_first = conclusions.iter().any(|conclusion| conclusion.is_supported(&first, first.len()));
        for conclusion in conclusions {
            let Conclusion { kind, subject, supporters, .. } = &conclusion;
            self.note(kind, subject);
            if !has_first || !conclusion.is_supported(&(&first | &last), throughout.len()) {
                self.violate(format!("enough_support: {kind} {subject} by {supporters:?} among {first:?}"));
            }
        }
    }

    fn record_action(&mut self, signer: MemberId, action: &Action) {
        match action {
            Action::Propose { change, .. } => {
                self.in_favour.entry(change.id()).or_default().insert(signer);
                if let Change::Dictionary { difference } = change {
                    let difference = Difference::from_bytes(difference).expect("a valid difference");
                    let country = difference.0[0].after.as_ref().and_then(|city| city["country"].as_str());
                    self.countries.insert(country.unwrap_or_default().to_owned(), change.id());
                }
            }
            Action::Vote { id, in_favour: true } => {
                self.in_favour.entry(*id).or_default().insert(signer);
                self.against.entry(*id).or_default().remove(&signer);
            }
            Action::Vote { id, in_favour: false } => {
                self.in_favour.entry(*id).or_default().remove(&signer);
                self.against.entry(*id).or_default().insert(signer);
            }
            Action::Attest(attestation) => self.record_attestation(signer, attestation),
            Action::Return => {
                self.absences.remove(&signer);
            }
            Action::AddEntries { .. } => {}
        }
    }

    fn record_attestation(&mut self, signer: MemberId, attestation: &Attestation) {
        for signers in self.absences.values_mut() {
            signers.remove(&signer);
        }

        for member in attestation.absent.keys() {
            let both_joined_ms = self.joined_ms(signer).max(self.joined_ms(*member));
            let contact_ms = self.last_contact_ms.get(&(signer, *member)).copied().unwrap_or(both_joined_ms);
            self.absences.entry(*member).or_default().insert(signer, self.now_ms - contact_ms >= NOTICE_MS);
        }
        self.probations_over.insert(signer, attestation.probation_over.clone());
    }

    fn check_statuses(&mut self, before: &Roll, side: usize) {
        let counted = before.counted();

        for (member, (standing, _)) in self.roll.statuses.clone() {
            let Some((former, changes)) = before.statuses.get(&member).copied() else {
                self.check_admission(member, &counted);
                continue;
            };
            if former == standing {
                continue;
            }

            let proposal = Proposal::Standing { member, changes, standing };
            self.note("status change", &format!("{proposal:?}"));
            let have = (&self.supporters(&proposal.digest()) & &counted).len();
            let eligible = counted.len() - usize::from(counted.contains(&member));
            if have < eligible.min(counted.len() / 2 + 1) {
                self.violate(format!("enough_support: {have} of {} commit {proposal:?}", counted.len()));
            }

            if former == Standing::Expelled {
                self.violate(format!("no_conflict: the expelled {member} is {} again", standing.name()));
            }
            if standing != Standing::Active {
                self.record_removal(&proposal, side);
            }
        }
    }

    fn check_admission(&mut self, member: MemberId, counted: &Members) {
        let id = self.joins[&member].0;
        let have = (&self.supporters(&id) & counted).len();
        self.note("admission", &format!("{member} by {have} of {}", counted.len()));

        let is_on_probation = self.roll.on_probation.contains_key(&member);
        let is_under_cap = have >= ADMISSION_CAP && is_on_probation && !self.is_opposed(&id, counted);
        if 2 * have <= counted.len() && !is_under_cap {
            self.violate(format!("enough_support: {have} of {} admit {member}", counted.len()));
        }
    }

    fn changes(&mut self, before: &Roll, registry: &RegistryReader) -> Vec<Conclusion> {
        // All proposals for the dictionary replace the same entry of release 1.
        let is_new_release = self.roll.release != before.release;
        if self.roll.rules_revision > before.rules_revision + 1 || (is_new_release && self.roll.release > 2) {
            self.violate("no_conflict: two rival changes were both applied".to_owned());
        }

        let mut conclusions = Vec::new();
        if self.roll.rules_revision != before.rules_revision {
            let change = Change::Rules { expected_revision: before.rules_revision, rules: registry.rules() };
            let subject = format!("to revision {}", self.roll.rules_revision);
            let supporters = self.supporters(&change.id());
            conclusions.push(Conclusion { kind: "rules change", subject, supporters, needs_half: false });
        }

        if is_new_release {
            let bytes = registry.release(self.roll.release).expect("the active release is stored");
            let subject = Dictionary::load(&bytes).expect("a valid release").to_document().cities.remove(0).country;
            let supporters = self.countries.get(&subject).map(|id| self.supporters(id)).unwrap_or_default();
            conclusions.push(Conclusion { kind: "dictionary change", subject, supporters, needs_half: false });
        }
        conclusions
    }

    fn dormancies(&mut self, before: &Roll) -> Vec<Conclusion> {
        let mut conclusions = Vec::new();
        for member in &self.roll.dormant - &before.dormant {
            let signers = self.absences.remove(&member).unwrap_or_default();
            if !signers.values().any(|is_true| *is_true) {
                self.violate(format!("notice_elapsed: {member} is dormant too early"));
            }

            let supporters = signers.into_keys().collect();
            conclusions.push(Conclusion {
                kind: "dormancy",
                subject: member.to_string(),
                supporters,
                needs_half: true,
            });
        }
        conclusions
    }

    fn confirmations(&mut self, before: &Roll, counted: &Members) -> Vec<Conclusion> {
        let mut conclusions = Vec::new();
        for (member, id) in &before.on_probation {
            if self.roll.on_probation.contains_key(member) || self.roll.statuses[member].0 == Standing::Expelled {
                continue;
            }

            let mut supporters = self.supporters(id);
            if self.now_ms - self.joined_ms(*member) < NOTICE_MS {
                if 2 * supporters.len() <= counted.len() {
                    self.violate(format!("notice_elapsed: {member} is confirmed too early"));
                }
            } else if !self.is_opposed(id, counted) {
                let attesters = self.probations_over.iter().filter(|(_, over)| over.contains(member));
                supporters.extend(attesters.map(|(signer, _)| *signer));
            }

            let subject = member.to_string();
            conclusions.push(Conclusion { kind: "confirmation", subject, supporters, needs_half: false });
        }
        conclusions
    }
}
