//! Who is counted, and whether the members that this node reaches are enough to decide.

use super::Governance;
use super::describe::period;
use adapter_contract::sync::lock;
use consensus_base::time::Timestamp;
use consensus_registry::governance::{ELECTORATE_FROM, Electorate, VotingStatus};
use consensus_registry::{MemberRecord, RegistryReader};
use cpi::ids::MemberId;
use node_api::proposals::{ElectorView, GovernanceView, MarginState, VotingState};
use node_api::time::{now, rfc3339};

/// The most regions that a message names.
const NAMES_MAX: usize = 8;

impl Governance {
    /// The electorate and its margin; `None` until this node has a copy of the registry.
    pub fn overview(&self) -> Option<GovernanceView> {
        let reader = self.parts.registry.reader();
        let electorate = reader.electorate()?;
        let roster = reader.roster();
        let members: Vec<ElectorView> =
            roster.iter().map(|record| self.elector(record, &reader, &electorate)).collect();

        let counted = members.iter().filter(|member| member.voting == VotingState::Counted);
        let margin = Margin {
            counted: electorate.size() as u32,
            need: electorate.need(),
            away: counted.filter(|member| member.away_s.is_some()).map(|member| member.region.clone()).collect(),
            notice_ms: reader.rules().notice_ms,
            has_quorum: self.has_quorum(),
        };

        Some(GovernanceView {
            is_enforced: self.parts.registry.ring_version() >= ELECTORATE_FROM,
            waits_for: Vec::new(),
            rules: super::rules::view(&reader),
            counted: margin.counted,
            reachable: margin.reachable(),
            need: margin.need,
            admission_need: electorate.admission_need(),
            margin: margin.state(),
            summary: margin.summary(),
            next_step: margin.next_step(),
            members,
        })
    }

    fn elector(&self, record: &MemberRecord, reader: &RegistryReader, electorate: &Electorate<'_>) -> ElectorView {
        let member = record.member;
        let elector = reader.elector(member);
        let is_away = member != self.parts.me && !self.parts.mesh.is_connected(member);

        // Only the time with a quorum counts towards dormancy.
        let away_ms = is_away.then(|| lock(&self.attendance).away_ms(member).unwrap_or(0));

        let (voting, changes_at) = match electorate.status(member) {
            VotingStatus::Counted => {
                let left_ms = reader.rules().notice_ms.zip(away_ms).map(|(notice, away)| notice.saturating_sub(away));
                (VotingState::Counted, left_ms.map(|left_ms| Timestamp(now().0 + left_ms)))
            }
            VotingStatus::Probation => {
                let ballot = elector.probation.and_then(|id| reader.ballot(&id));
                let unopposed = ballot.filter(|ballot| !electorate.is_opposed(&ballot.against));
                (VotingState::Probation, unopposed.map(|ballot| self.end_of_probation(member, &ballot, reader)))
            }
            VotingStatus::Dormant => (VotingState::Dormant, None),
            VotingStatus::Inactive => (VotingState::Suspended, None),
        };

        ElectorView {
            id: member.to_string(),
            region: record.place.region.to_string(),
            voting,
            away_s: away_ms.map(|ms| ms.max(self.silent_ms(member)) / 1_000),
            changes_at: changes_at.map(rfc3339),
            is_outbound_only: elector.is_outbound_only,
        }
    }

    /// How long `member` has not responded while this node was running.
    fn silent_ms(&self, member: MemberId) -> u64 {
        let peer = self.parts.mesh.peers().into_iter().find(|peer| peer.member == member);
        peer.and_then(|peer| peer.last_seen_ms).unwrap_or(self.started.elapsed().as_millis() as u64)
    }
}

struct Margin {
    counted: u32,
    need: u32,
    /// The counted regions that are away.
    away: Vec<String>,
    notice_ms: Option<u64>,
    has_quorum: bool,
}

impl Margin {
    fn reachable(&self) -> u32 {
        self.counted.saturating_sub(self.away.len() as u32)
    }

    fn state(&self) -> MarginState {
        match self.reachable().checked_sub(self.need) {
            None => MarginState::Lost,
            // Where one vote is enough, this node can always decide.
            Some(_) if self.need == 1 => MarginState::Sufficient,
            Some(spare) if !self.away.is_empty() && spare as usize <= self.away.len() => MarginState::Shrinking,
            Some(_) => MarginState::Sufficient,
        }
    }

    fn summary(&self) -> String {
        let Self { counted, need, .. } = self;
        let reachable = self.reachable();
        let facts = format!("a decision needs {need} of the {counted} counted members, and {reachable} can be reached");

        match self.state() {
            MarginState::Sufficient => facts,
            MarginState::Shrinking => format!("{facts}; if {} more go, no vote can pass", reachable - need + 1),
            MarginState::Lost => format!("no vote can pass: {facts}"),
        }
    }

    fn next_step(&self) -> String {
        let mut away = self.away[..self.away.len().min(NAMES_MAX)].join(", ");
        if self.away.len() > NAMES_MAX {
            away.push_str(&format!(" and {} more", self.away.len() - NAMES_MAX));
        }

        let missing = self.need.saturating_sub(self.reachable());
        let which = if missing as usize == self.away.len() { away.clone() } else { format!("{missing} of {away}") };
        let bring_back = format!("bring back {which}");
        let can_attest = self.has_quorum && 2 * self.reachable() >= self.counted;

        match (self.state(), self.notice_ms) {
            (MarginState::Sufficient, _) => String::new(),
            (MarginState::Shrinking, Some(notice_ms)) => {
                format!(
                    "contact {away}; a member leaves the count after {} away, or if you expel it",
                    period(notice_ms)
                )
            }
            (MarginState::Shrinking, None) => format!(
                "contact {away}; while votes still pass, expel those that are gone, and let absent members leave the \
                 count with `causeway member policy --notice-period 14d`"
            ),
            (MarginState::Lost, Some(notice_ms)) if can_attest => {
                format!("{bring_back}, or wait: after {} away they leave the count, and votes pass", period(notice_ms))
            }
            (MarginState::Lost, _) if self.reachable() <= 1 => {
                format!(
                    "{bring_back}; if the others are running, check this node's network with `causeway member test`"
                )
            }
            (MarginState::Lost, _) if !self.has_quorum => bring_back,
            (MarginState::Lost, _) => {
                format!("{bring_back}, from a backup if necessary; if that is impossible, found a new federation")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_thirty(away: usize, notice_ms: Option<u64>) -> Margin {
        let away = (0..away).map(|number| format!("r{number}")).collect();
        Margin { counted: 30, need: 16, away, notice_ms, has_quorum: true }
    }

    #[test]
    fn the_margin_shrinks_once_half_of_it_is_gone() {
        use MarginState::{Lost, Shrinking, Sufficient};
        let states = [0, 6, 7, 14, 15].map(|away| of_thirty(away, None).state());
        assert_eq!(states, [Sufficient, Sufficient, Shrinking, Shrinking, Lost]);
        assert_eq!(Margin { need: 1, ..of_thirty(29, None) }.state(), Sufficient);
    }

    #[test]
    fn waiting_is_advised_only_if_enough_members_remain_to_attest() {
        let advises_waiting = |away, notice_ms| of_thirty(away, notice_ms).next_step().contains("or wait");
        assert!(advises_waiting(15, Some(60_000)));
        assert!(!advises_waiting(16, Some(60_000)));
        assert!(!advises_waiting(15, None));
    }
}
