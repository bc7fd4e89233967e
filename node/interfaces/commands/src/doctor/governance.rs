//! Checks that votes can pass, that no single member governs the federation, that its rules fit its size, and that this
//! node's location is the registered one.

use super::Findings;
use crate::member::votes;
use crate::{Client, proposal};
use cpi::units::DurationText;
use node_api::members::{LocationView, MemberView, PolicyView};
use node_api::proposals::{GovernanceView, MarginState, ProposalState, ProposalView, VotingState};

/// A member that has been away for less than this may only be restarting.
const BRIEF_ABSENCE_S: u64 = 30;
/// From this many active members on, a federation should have a notice period and five voters.
const LARGE_FROM: usize = 5;
const DAY_S: u64 = 86_400;
const PROPOSALS_SHOWN: usize = 3;
const USE_MAJORITY: &str = "causeway member policy --admission-approvals majority";
const SET_NOTICE_PERIOD: &str = "causeway member policy --notice-period 14d";

pub(super) async fn check(findings: &mut Findings, client: &Client, members: &[MemberView]) {
    if let Ok(policy) = client.get_as::<PolicyView>("/v1/policy", Vec::new()).await
        && let Some(governance) = votes::governance(client).await
    {
        check_margin(findings, &governance, &policy);
        check_own_probation(findings, &governance, members);
        check_rules(findings, &governance, &policy);
        check_proposals(findings, &proposal::open(client).await);
    }
    check_location(findings, members);
}

fn check_margin(findings: &mut Findings, governance: &GovernanceView, policy: &PolicyView) {
    let GovernanceView { counted, need, admission_need, margin, summary, next_step, members, .. } = governance;

    let governs_alone = *need <= 1 && members.len() >= 3;
    if *margin != MarginState::Sufficient {
        let verdict = if is_lost_for_long(governance) { Some(false) } else { None };
        findings.add("approvals", verdict, summary, next_step);
    } else if !governs_alone {
        let rule = if policy.majority { ", a majority" } else { "" };
        let admission = if admission_need < need { format!("; {admission_need} to admit") } else { String::new() };
        findings.add(
            "approvals",
            Some(true),
            format!("a decision needs {need} of {counted} counted members{rule}{admission}"),
            "",
        );
    }

    if governs_alone {
        let facts = format!("one of the {} members can admit, suspend and expel alone", members.len());
        let advice = if *counted > 1 { USE_MAJORITY } else { "bring back, resume or expel the other members" };
        findings.add("approvals", None, facts, advice);
    }
}

/// Whether no vote could pass even if the members that have only just gone came back.
fn is_lost_for_long(governance: &GovernanceView) -> bool {
    let counted = governance.members.iter().filter(|member| member.voting == VotingState::Counted);
    let gone = counted.filter(|member| member.away_s.is_some_and(|away_s| away_s >= BRIEF_ABSENCE_S)).count();

    governance.margin == MarginState::Lost && gone + governance.need as usize > governance.counted as usize
}

fn check_own_probation(findings: &mut Findings, governance: &GovernanceView, members: &[MemberView]) {
    let Some(own) = members.iter().find(|member| member.connection == "self") else { return };
    let elector = governance.members.iter().find(|elector| elector.id == own.id);
    let Some(elector) = elector.filter(|elector| elector.voting == VotingState::Probation) else { return };

    let facts = "this region works as any member, but its votes do not count";
    match &elector.changes_at {
        Some(end) => findings.add("probation", Some(true), format!("{facts} before {end}"), ""),
        None => findings.add("probation", None, format!("{facts}: a member objects"), "causeway proposal list"),
    }
}

fn check_rules(findings: &mut Findings, governance: &GovernanceView, policy: &PolicyView) {
    let active = governance.members.iter().filter(|member| member.voting != VotingState::Suspended).count();

    match governance.rules.notice_period_s {
        None if active >= LARGE_FROM => {
            let facts = "none: members that are gone count for ever, and enough of them block every vote";
            findings.add("notice period", None, facts, SET_NOTICE_PERIOD);
        }
        Some(seconds) if seconds < DAY_S => {
            let period = DurationText { ms: seconds * 1000 };
            let facts = format!("only {period}: a short outage costs a member its vote, and few can object to a join");
            findings.add("notice period", None, facts, SET_NOTICE_PERIOD);
        }
        _ => {}
    }

    if active >= LARGE_FROM && policy.voters < 5 {
        let fatal = policy.voters.div_ceil(2);
        let facts = format!("{} of {active} members: losing {fatal} at once stops the registry", policy.voters);
        findings.add("raft voters", None, facts, "causeway member policy --voters 5");
    }
}

fn check_proposals(findings: &mut Findings, proposals: &[ProposalView]) {
    let waits = |open: &&ProposalView| open.state == ProposalState::Open && open.can_vote && open.own_vote.is_none();
    let waiting: Vec<&ProposalView> = proposals.iter().filter(waits).collect();

    let advice = match waiting.as_slice() {
        [] => return,
        [only] => format!("causeway proposal get {}", proposal::short_id(&only.id)),
        _ => "causeway proposal list".to_owned(),
    };

    let summaries: Vec<&str> = waiting.iter().take(PROPOSALS_SHOWN).map(|open| open.summary.as_str()).collect();
    let mut facts = format!("waiting for this region's vote: {}", summaries.join("; "));
    if waiting.len() > PROPOSALS_SHOWN {
        facts.push_str(&format!("; and {} more", waiting.len() - PROPOSALS_SHOWN));
    }
    findings.add("proposals", None, facts, &advice);
}

fn check_location(findings: &mut Findings, members: &[MemberView]) {
    for member in members {
        let Some(LocationView { city, country }) = &member.configured_location else { continue };
        let facts = format!(
            "configured as {city}, {country}, but registered as {}, {}, which residency checks use",
            member.city, member.country
        );
        let advice = format!(
            "correct [region] in the configuration, or have the other members run `causeway member relocate {} --city {city} \
             --country {country}`",
            member.region
        );
        findings.add("location", Some(false), facts, &advice);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::complete;
    use serde_json::json;

    /// A federation under a majority, with one counted member for each entry of `away_s`.
    fn federation(margin: &str, away_s: &[Option<u64>]) -> GovernanceView {
        let member = |away_s| json!({ "id": "m", "region": "r", "voting": "counted", "away_s": away_s, "is_outbound_only": false });
        let need = away_s.len() / 2 + 1;

        let view = json!({
            "is_enforced": true, "waits_for": [], "rules": { "named_voters": [], "excluded_voters": [] },
            "counted": away_s.len(), "reachable": away_s.iter().filter(|away_s| away_s.is_none()).count(),
            "need": need, "admission_need": need, "margin": margin, "summary": "", "next_step": "",
            "members": away_s.iter().map(member).collect::<Vec<_>>(),
        });
        serde_json::from_value(view).expect("a view")
    }

    #[test]
    fn a_lost_margin_fails_only_once_the_absences_have_lasted() {
        for (margin, away_s, verdict) in [
            ("sufficient", [None, None, None, None], "ok"),
            ("shrinking", [None, None, None, Some(600)], "warn"),
            ("lost", [None, None, Some(2), Some(600)], "warn"),
            ("lost", [None, None, Some(45), Some(600)], "WRONG"),
        ] {
            let mut findings = Findings(Vec::new());
            check_margin(&mut findings, &federation(margin, &away_s), &complete(json!({})));
            assert_eq!(findings.0[0].verdict, verdict, "{margin} {away_s:?}");
        }
    }

    #[test]
    fn five_members_are_advised_to_set_a_notice_period_and_five_voters() {
        for (members, notice_period_s, voters, expected) in [
            (4, None, 3, &[][..]),
            (5, None, 3, &["notice period", "raft voters"]),
            (5, Some(DAY_S), 5, &[]),
            (2, Some(60), 3, &["notice period"]),
        ] {
            let mut governance = federation("sufficient", &vec![None; members]);
            governance.rules.notice_period_s = notice_period_s;

            let mut findings = Findings(Vec::new());
            check_rules(&mut findings, &governance, &complete(json!({ "voters": voters })));
            assert_eq!(findings.0.iter().map(|finding| finding.check.as_str()).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn one_member_that_can_govern_three_is_a_warning() {
        for (members, need, verdict) in [(2, 1, "ok"), (3, 1, "warn"), (3, 2, "ok")] {
            let governance = GovernanceView { need, ..federation("sufficient", &vec![None; members]) };

            let mut findings = Findings(Vec::new());
            check_margin(&mut findings, &governance, &complete(json!({})));
            assert_eq!(findings.0[0].verdict, verdict, "{need} of {members}");
        }
    }
}
