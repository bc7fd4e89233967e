//! Says what each kind of proposal would change.

use crate::join::PendingJoin;
use consensus_registry::governance::{Change, Rules};
use consensus_registry::{FederationPolicy, MemberRecord, Proposal, RegistryReader, Standing};
use cpi::dictionary::difference::Difference;
use cpi::ids::MemberId;
use node_api::members::ApprovalRule;
use node_api::proposals::{ChangeView, ProposalKind};
use std::collections::BTreeSet;

/// The most changes that a summary spells out.
const SUMMARY_CHANGES_MAX: usize = 3;
/// A summary goes into alerts, and other members choose the values in it.
const SUMMARY_CHARS_MAX: usize = 300;

pub(super) struct Description {
    pub kind: ProposalKind,
    pub summary: String,
    pub region: Option<String>,
    pub changes: Vec<ChangeView>,
}

pub(super) fn region(reader: &RegistryReader, member: MemberId) -> String {
    reader.region_of(member).map_or_else(|| member.to_string(), |region| region.to_string())
}

pub(super) fn regions(reader: &RegistryReader, members: &BTreeSet<MemberId>) -> Vec<String> {
    members.iter().map(|member| region(reader, *member)).collect()
}

/// A duration in its largest whole unit, as the CLI accepts it.
pub(super) fn period(ms: u64) -> String {
    let seconds = ms / 1_000;
    let mut units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')].into_iter();
    let (size, unit) = units.find(|(size, _)| seconds.is_multiple_of(*size)).unwrap_or((1, 's'));
    format!("{}{unit}", seconds / size)
}

/// The values that differ between two lists of the same fields. An empty value is none.
fn differences<const N: usize>(
    subject: &str,
    fields: [&str; N],
    before: [String; N],
    after: [String; N],
) -> Vec<ChangeView> {
    let changed = fields.into_iter().zip(before.into_iter().zip(after)).filter(|(_, (before, after))| before != after);
    let view = |(field, (before, after)): (&str, (String, String))| ChangeView {
        subject: subject.to_owned(),
        field: field.to_owned(),
        before: Some(before).filter(|value| !value.is_empty()),
        after: Some(after).filter(|value| !value.is_empty()),
    };
    changed.map(view).collect()
}

fn summarise(action: &str, details: &[String]) -> String {
    let mut summary = format!("{action}: {}", details[..details.len().min(SUMMARY_CHANGES_MAX)].join("; "));
    if details.len() > SUMMARY_CHANGES_MAX {
        summary.push_str(&format!("; and {} more", details.len() - SUMMARY_CHANGES_MAX));
    }
    summary.chars().filter(|c| !c.is_control()).take(SUMMARY_CHARS_MAX).collect()
}

fn detail(change: &ChangeView) -> String {
    let before = change.before.as_deref().unwrap_or("none");
    let after = change.after.as_deref().unwrap_or("none");
    format!("{} from {before} to {after}", change.field)
}

fn of_changes(kind: ProposalKind, action: &str, region: Option<String>, changes: Vec<ChangeView>) -> Description {
    let details: Vec<String> = changes.iter().map(detail).collect();
    Description { kind, summary: summarise(action, &details), region, changes }
}

pub(super) fn join(join: &PendingJoin) -> Description {
    let region = join.region.to_string();
    let after = ["active".to_owned(), join.city.clone(), join.country.clone(), join.enterprises.join(", ")];
    Description {
        kind: ProposalKind::Admission,
        summary: format!("admit {region}"),
        changes: differences(&region, ["state", "city", "country", "enterprises"], Default::default(), after),
        region: Some(region),
    }
}

pub(super) fn probation(member: MemberId, is_opposed: bool, reader: &RegistryReader) -> Description {
    let region = region(reader, member);
    let condition =
        if is_opposed { "a member objects, so it needs the votes" } else { "passes unless a member objects" };
    Description {
        kind: ProposalKind::Probation,
        summary: format!("give the new member {region} a vote ({condition})"),
        changes: differences(&region, ["voting"], ["probation".to_owned()], ["counted".to_owned()]),
        region: Some(region),
    }
}

pub(super) fn gossiped(proposal: &Proposal, reader: &RegistryReader) -> Description {
    let record = proposal.about().and_then(|member| reader.member(member));
    let current = |value: fn(&MemberRecord) -> String| record.as_ref().map(value).unwrap_or_default();
    let name = proposal.about().map(|member| region(reader, member)).unwrap_or_default();

    match proposal {
        Proposal::Standing { standing: status, .. } => {
            let (kind, verb) = match status {
                Standing::Active => (ProposalKind::Resumption, "resume"),
                Standing::Suspended => (ProposalKind::Suspension, "suspend"),
                Standing::Expelled => (ProposalKind::Expulsion, "expel"),
            };
            let before = current(|record| record.standing.name().to_owned());
            let changes = differences(&name, ["state"], [before], [status.name().to_owned()]);
            Description { kind, summary: format!("{verb} {name}"), region: Some(name), changes }
        }
        Proposal::Enterprises { enterprises, .. } => {
            let before = current(|record| record.enterprises.join(", "));
            let changes = differences(&name, ["enterprises"], [before], [enterprises.join(", ")]);
            of_changes(ProposalKind::Enterprises, &format!("change the codes of {name}"), Some(name), changes)
        }
        Proposal::Location { city, country, .. } => {
            let before = [current(|record| record.place.city.clone()), current(|record| record.place.country.clone())];
            let changes = differences(&name, ["city", "country"], before, [city.clone(), country.clone()]);
            of_changes(ProposalKind::Location, &format!("relocate {name}"), Some(name), changes)
        }
        Proposal::Policy { policy, .. } => {
            let fields = ["admission_approvals", "voters", "learners"];
            let changes = differences("policy", fields, policy_values(&reader.policy()), policy_values(policy));
            of_changes(ProposalKind::Policy, "change the policy", None, changes)
        }
        Proposal::Recover { epoch, founder } => {
            let name = region(reader, *founder);
            Description {
                kind: ProposalKind::Recovery,
                summary: format!("recover the registry from the copy of {name}"),
                region: Some(name),
                changes: differences("registry", ["epoch"], [epoch.saturating_sub(1).to_string()], [epoch.to_string()]),
            }
        }
    }
}

fn policy_values(policy: &FederationPolicy) -> [String; 3] {
    let approvals = ApprovalRule::decode(policy.admission_approvals);
    [approvals.to_string(), policy.voters.to_string(), policy.learners.to_string()]
}

fn rule_values(rules: &Rules, reader: &RegistryReader) -> [String; 4] {
    [
        rules.admission_cap.map(|cap| cap.to_string()).unwrap_or_default(),
        rules.notice_ms.map(period).unwrap_or_default(),
        regions(reader, &rules.named_voters).join(", "),
        regions(reader, &rules.excluded_voters).join(", "),
    ]
}

pub(super) fn change(change: &Change, reader: &RegistryReader) -> Description {
    match change {
        Change::Rules { rules, .. } => {
            let fields = ["admission_cap", "notice_period", "named_voters", "excluded_voters"];
            let changes =
                differences("policy", fields, rule_values(&reader.rules(), reader), rule_values(rules, reader));
            of_changes(ProposalKind::Policy, "change the policy", None, changes)
        }
        Change::Dictionary { difference } => {
            // The registry has decoded it before.
            dictionary(&Difference::from_bytes(difference).unwrap_or_default())
        }
    }
}

fn dictionary(difference: &Difference) -> Description {
    let mut changes = Vec::new();
    let mut details = Vec::new();

    for entry in &difference.0 {
        let views = node_registry::dictionary::change_views(&Difference(vec![entry.clone()]));
        match (&entry.before, &entry.after) {
            (None, _) => details.push(format!("add {} {}", entry.table.name(), entry.key())),
            (_, None) => details.push(format!("remove {} {}", entry.table.name(), entry.key())),
            _ => details.extend(views.iter().map(|view| format!("{} {}", entry.key(), detail(view)))),
        }
        changes.extend(views);
    }

    let summary = summarise("change the dictionary", &details);
    Description { kind: ProposalKind::Dictionary, summary, region: None, changes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_is_one_short_line_whatever_another_member_sends() {
        let details = ["a\n\x1b[2Jb".to_owned(), "c".to_owned(), "d".to_owned(), "e".to_owned(), "f".to_owned()];
        assert_eq!(summarise("change", &details), "change: a[2Jb; c; d; and 2 more");
        assert_eq!(summarise("change", &["x".repeat(9_000)]).len(), SUMMARY_CHARS_MAX);
    }

    #[test]
    fn a_period_has_its_largest_whole_unit() {
        assert_eq!([14 * 86_400_000, 36 * 3_600_000, 90_000].map(period), ["14d", "36h", "90s"]);
    }
}
