//! `member policy`: shows the federation's policy and its rules of admission, dormancy and Raft's voters, and votes to
//! change them. The node keeps the two apart, so options of both kinds make two proposals.

use super::POLICY;
use super::votes::{self, missing};
use crate::client::Extra;
use crate::exit::CliError;
use crate::output::{Column, Kind, column};
use crate::{Client, Context, proposal};
use clap::{ArgGroup, Args};
use cpi::units::DurationText;
use node_api::members::{ApprovalRule, PolicyChange, PolicyView};
use node_api::proposals::{ProposalKind, RulesChange, RulesOutcome, RulesView};
use reqwest::Method;
use serde_json::{Value, json};

const RULES: &[Column] = &[
    column("ADMISSION CAP", "admission_cap", Kind::Text),
    column("NOTICE PERIOD", "notice_period", Kind::Text),
    column("NAMED VOTERS", "named_voters", Kind::Text),
    column("EXCLUDED VOTERS", "excluded_voters", Kind::Text),
];

pub(super) const EXAMPLES: &str = "Examples:\n  causeway member policy --admission-approvals majority\n  \
    causeway member policy --admission-cap 3 --notice-period 14d\n  \
    causeway member policy --exclude-voter lyon harbin --reason=latency";

// The options that change the rules. A doc comment would replace the verb's help.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("rule").multiple(true)))]
pub struct RuleArgs {
    /// The most approvals that an admission needs, 1 to 64, unless a member votes against it. A member that is admitted
    /// with fewer than other decisions need is on probation for the notice period.
    #[arg(long, group = "rule", value_name = "N|none", value_parser = admission_cap)]
    admission_cap: Option<u32>,
    /// The length of a probation, and of the absence after which a member becomes dormant: 5s to 365d.
    #[arg(long, group = "rule", value_name = "TIME|off", value_parser = notice_period_s)]
    notice_period: Option<u64>,
    /// The complete list of regions that become Raft voters before all others. Without a region, clears the list.
    #[arg(long, group = "rule", value_name = "REGION", num_args = 0.., value_delimiter = ',')]
    name_voter: Option<Vec<String>>,
    /// The complete list of regions that do not become Raft voters. Without a region, clears the list.
    #[arg(long, group = "rule", value_name = "REGION", num_args = 0.., value_delimiter = ',')]
    exclude_voter: Option<Vec<String>>,
    /// Shown to the other members, with a change of the cap, the notice period or the lists of voters.
    #[arg(long, requires = "rule")]
    reason: Option<String>,
}

impl RuleArgs {
    /// The request, if an option changes a rule.
    pub(super) fn change(self) -> Option<RulesChange> {
        let change = RulesChange {
            admission_cap: self.admission_cap,
            notice_period_s: self.notice_period,
            named_voters: self.name_voter,
            excluded_voters: self.exclude_voter,
            reason: self.reason,
        };
        (change != RulesChange::default()).then_some(change)
    }
}

/// Parses a cap; the API's 0 is none.
fn admission_cap(text: &str) -> Result<u32, &'static str> {
    if text == "none" {
        return Ok(0);
    }
    text.parse().ok().filter(|cap| (1..=64).contains(cap)).ok_or("expected 1 to 64, or none")
}

/// Parses a notice period into seconds; the API's 0 is off.
fn notice_period_s(text: &str) -> Result<u64, &'static str> {
    if text == "off" {
        return Ok(0);
    }

    let seconds = crate::duration(text).ok().map(|period| period.as_secs());
    seconds.filter(|seconds| (5..=365 * 86_400).contains(seconds)).ok_or("expected a time from 5s to 365d, or off")
}

pub(super) fn policy_change(approvals: Option<u32>, voters: Option<u32>, learners: Option<u32>) -> PolicyChange {
    PolicyChange { admission_approvals: approvals.map(ApprovalRule::decode), voters, learners }
}

/// Votes for the changes, if there are any, and prints what applies now.
pub(super) async fn run(
    context: &Context,
    client: &Client,
    change: &PolicyChange,
    rules_change: Option<RulesChange>,
) -> Result<(), CliError> {
    let output = &context.output;

    // The rules go first: a node that has none then changes nothing, and a stricter policy does not hold them up.
    let rules = match rules_change {
        Some(rules_change) => Some(change_rules(context, client, &rules_change).await?),
        None => votes::governance(client).await.map(|governance| governance.rules.clone()),
    };

    let policy = if *change == PolicyChange::default() {
        client.get_as::<PolicyView>("/v1/policy", Vec::new()).await?
    } else {
        client.call_as(Method::PATCH, "/v1/policy", Extra::json(change)).await?
    };

    let mut shown = policy.json.clone();
    let mut columns = POLICY.to_vec();
    if let Some(rules) = &rules {
        if output.is_table() {
            add_cells(&mut shown, rules);
            columns.extend(RULES);
        } else {
            shown["rules"] = json!(rules);
        }
    }
    output.one(&shown, &columns, "revision")?;

    for proposed in &policy.proposed {
        let subject = votes::Subject { kind: ProposalKind::Policy, region: None, have: proposed.have };
        let command = votes::command(client, &subject, "causeway member policy with the same options").await;
        output.say(missing("change of the policy", proposed.have, proposed.need, &command));
    }
    Ok(())
}

/// Votes for a change of the rules, and returns those that apply now.
async fn change_rules(context: &Context, client: &Client, change: &RulesChange) -> Result<RulesView, CliError> {
    let outcome = client.call_as::<RulesOutcome>(Method::PATCH, "/v1/governance/rules", Extra::json(change)).await?;

    if let Some(open) = &outcome.proposal {
        context.output.say(missing("change of the rules", open.have, open.need, &proposal::vote_command(open)));
    }
    Ok(outcome.rules.clone())
}

fn add_cells(row: &mut Value, rules: &RulesView) {
    let period = rules.notice_period_s.map(|seconds| DurationText { ms: seconds.saturating_mul(1000) });

    row["admission_cap"] = rules.admission_cap.map_or(json!("none"), |cap| json!(cap));
    row["notice_period"] = period.map_or(json!("off"), |period| json!(period.to_string()));
    row["named_voters"] = json!(rules.named_voters);
    row["excluded_voters"] = json!(rules.excluded_voters);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::MemberCommand;
    use clap::{Command, FromArgMatches as _, Subcommand as _};

    fn parse(line: &str) -> Result<Option<RulesChange>, clap::Error> {
        let matches =
            MemberCommand::augment_subcommands(Command::new("member")).try_get_matches_from(line.split(' '))?;
        match MemberCommand::from_arg_matches(&matches)? {
            MemberCommand::Policy { rules, .. } => Ok(rules.change()),
            _ => Ok(None),
        }
    }

    #[test]
    fn options_set_and_clear_the_rules() {
        let set = parse("member policy --admission-cap 3 --notice-period 14d --name-voter a b --name-voter c");
        let set = set.expect("parses").expect("a change");
        assert_eq!((set.admission_cap, set.notice_period_s), (Some(3), Some(1_209_600)));
        assert_eq!(set.named_voters.expect("a list"), ["a", "b", "c"]);
        assert_eq!(set.excluded_voters, None);

        let cleared = parse("member policy --admission-cap none --notice-period off --exclude-voter");
        let cleared = cleared.expect("parses").expect("a change");
        assert_eq!((cleared.admission_cap, cleared.notice_period_s), (Some(0), Some(0)));
        assert_eq!(cleared.excluded_voters, Some(Vec::new()));
    }

    #[test]
    fn other_options_change_no_rule() {
        assert_eq!(parse("member policy --voters 5").expect("parses"), None);
        assert_eq!(parse("member ring").expect("parses"), None);
    }

    #[test]
    fn values_out_of_range_and_a_reason_alone_are_refused() {
        for options in ["--admission-cap 0", "--notice-period 500ms", "--notice-period 366d", "--reason why"] {
            assert!(parse(&format!("member policy {options}")).is_err(), "{options}");
        }
    }
}
