//! Checks that no single member governs the federation, and that this node's location is the registered one.

use super::Findings;
use crate::Client;
use node_api::members::{LocationView, MemberView, PolicyView};

pub(super) async fn check(findings: &mut Findings, client: &Client, members: &[MemberView]) {
    if let Ok(policy) = client.get_as::<PolicyView>("/v1/policy", Vec::new()).await {
        check_approvals(findings, &policy, members);
    }
    check_location(findings, members);
}

fn check_approvals(findings: &mut Findings, policy: &PolicyView, members: &[MemberView]) {
    let count = |state: &str| members.iter().filter(|member| member.state == state).count();
    let (active, all) = (count("active"), count("active") + count("suspended"));
    let needed = active.min(policy.admission_approvals as usize);
    if all < 3 || needed > 1 {
        let rule = if policy.majority { ", a majority" } else { "" };
        return findings.add("approvals", Some(true), format!("{needed} of {active} active members{rule}"), "");
    }
    let advice = if active > 1 {
        "causeway member policy --admission-approvals majority"
    } else {
        "resume or expel the suspended members"
    };
    findings.add("approvals", None, format!("one of the {all} members can admit, suspend and expel alone"), advice);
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

    #[test]
    fn one_member_that_can_govern_three_is_a_warning() {
        for (approvals, states, verdict) in [
            (1, &["active", "active", "expelled", "waiting"][..], "ok"),
            (1, &["active", "active", "active"], "warn"),
            (2, &["active", "active", "active"], "ok"),
            (2, &["active", "suspended", "suspended"], "warn"),
        ] {
            let members: Vec<MemberView> = states.iter().map(|state| complete(json!({ "state": state }))).collect();
            let mut findings = Findings(Vec::new());
            check_approvals(&mut findings, &complete(json!({ "admission_approvals": approvals })), &members);
            assert_eq!(findings.0[0].verdict, verdict, "{approvals} {states:?}");
        }
    }
}
