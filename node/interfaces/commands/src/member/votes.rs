//! What the `member` verbs show of votes: whose votes count, how many are missing, and the command that casts one.

use super::COLUMNS;
use crate::output::{Column, Kind, Output, wide};
use crate::{Client, Reply, proposal};
use node_api::proposals::{GovernanceView, ProposalKind, ProposalView, VotingState};
use serde_json::{Value, json};

/// Who votes; `None` if that cannot be read.
pub(crate) async fn governance(client: &Client) -> Option<Reply<GovernanceView>> {
    client.get_as("/v1/governance", Vec::new()).await.ok()
}

/// Returns the columns for `members`, which is a page or one member. For a table, it adds whether each member's votes
/// count; that column is a wide one unless a member is dormant or on probation.
pub(super) async fn add_voting(client: &Client, output: &Output, members: &mut Value) -> Vec<Column> {
    let mut columns = COLUMNS.to_vec();
    if !output.is_table() {
        return columns;
    }
    let Some(governance) = governance(client).await else { return columns };

    let rows = match members.get("items") {
        Some(Value::Array(_)) => members["items"].as_array_mut().map(Vec::as_mut_slice).unwrap_or_default(),
        _ => std::slice::from_mut(members),
    };

    let mut voting = wide("VOTING", "voting", Kind::Text);
    for row in rows {
        let Some(elector) = governance.members.iter().find(|elector| row["id"] == elector.id) else { continue };
        row["voting"] = json!(elector.voting);

        if matches!(elector.voting, VotingState::Probation | VotingState::Dormant) {
            voting.wide = false;
        }
    }

    columns.push(voting);
    columns
}

/// What the response to a vote reports about its proposal. It has no id.
pub(super) struct Subject<'a> {
    pub kind: ProposalKind,
    pub region: Option<&'a str>,
    pub have: u32,
}

impl Subject<'_> {
    /// The proposal, unless several fit.
    fn find<'p>(&self, proposals: &'p [ProposalView]) -> Option<&'p ProposalView> {
        let mut fitting: Vec<&ProposalView> = proposals
            .iter()
            .filter(|open| open.kind == self.kind && open.region.as_deref() == self.region && !changes_rules(open))
            .collect();
        if fitting.len() > 1 {
            fitting.retain(|open| open.have == self.have);
        }

        match fitting.as_slice() {
            [only] => Some(only),
            _ => None,
        }
    }
}

/// Whether a proposal is about the rules, which share their kind with the policy.
fn changes_rules(proposal: &ProposalView) -> bool {
    let fields = ["admission_cap", "notice_period", "named_voters", "excluded_voters"];
    proposal.changes.iter().any(|change| fields.iter().any(|field| change.field.starts_with(field)))
}

/// How other members vote for `subject`: by its id, or with the command `released`.
pub(super) async fn command(client: &Client, subject: &Subject<'_>, released: &str) -> String {
    match subject.find(&proposal::open(client).await) {
        Some(open) => format!("{} (or: {released})", proposal::vote_command(open)),
        None => released.to_owned(),
    }
}

/// Describes how many votes are missing and the command that casts one.
pub(super) fn missing(what: &str, have: u32, need: u32, command: &str) -> String {
    let tally = format!("{what}: {have} of {need} members agreed");

    match need.saturating_sub(have) {
        0 => format!("{tally}; the registry records it once it has a quorum"),
        1 => format!("{tally}; 1 is missing; another member must run on its own node: {command}"),
        more => format!("{tally}; {more} are missing; other members must each run on their own node: {command}"),
    }
}

/// Reports what an invited region needs besides its invitation.
pub(super) async fn say_admission(client: &Client, output: &Output) {
    let Some(governance) = governance(client).await else { return };

    if governance.admission_need > 1 {
        output.say(format!(
            "the join needs {} approvals, and the invitation is one; other members find it with `causeway proposal list`",
            governance.admission_need
        ));
    }
    if governance.admission_need < governance.need {
        output.say(format!(
            "the region will work at once, but votes only after the notice period or with {} approvals",
            governance.need
        ));
    }
}
