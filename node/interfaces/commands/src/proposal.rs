//! `proposal`: lists what the members are voting on, shows a proposal's changes, and votes on it by its id.

use crate::client::encode;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, Output, age, column, items, print, text_at, wide};
use crate::{Client, Context, ListArgs, Reply, confirm};
use clap::{Subcommand, ValueEnum};
use node_api::members::CodeHoldersView;
use node_api::proposals::{ProposalKind, ProposalState, ProposalView, VoteChoice, VoteRequest};
use serde_json::{Value, json};

/// The digits of an id that tables and messages show.
const ID_DIGITS_SHOWN: usize = 12;

pub(crate) const COLUMNS: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("KIND", "kind", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("PROPOSER", "proposer", Kind::Text),
    column("VOTES", "votes", Kind::Text),
    wide("FOR", "in_favour", Kind::Text),
    wide("AGAINST", "against", Kind::Text),
    column("OWN VOTE", "own_vote", Kind::Text),
    wide("AGE", "opened_at", Kind::Age),
    column("EXPIRES", "expires_in", Kind::Text),
    column("SUMMARY", "summary", Kind::Notes),
    wide("REASON", "reason", Kind::Notes),
];

pub(crate) const CHANGES: &[Column] = &[
    column("SUBJECT", "subject", Kind::Text),
    column("FIELD", "field", Kind::Text),
    column("BEFORE", "before", Kind::Notes),
    column("AFTER", "after", Kind::Notes),
];

/// The `proposal` subcommands.
#[derive(Debug, Subcommand)]
pub enum ProposalCommand {
    /// Lists the open proposals of every kind, with their votes.
    List {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows what a proposal would change, who has voted, and when it expires.
    Get {
        /// The proposal's id, or its first 8 or more digits.
        id: String,
    },
    /// Casts this region's vote on a proposal. It replaces an earlier one.
    #[command(after_help = "Example:\n  causeway proposal vote 5f0c8e1a9b3d for")]
    Vote {
        /// The proposal's id, or its first 8 or more digits.
        id: String,
        /// The vote.
        #[arg(value_enum, value_name = "for|against")]
        vote: Vote,
        /// Do not ask for confirmation of a vote for an expulsion.
        #[arg(short, long)]
        yes: bool,
    },
}

/// A vote on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Vote {
    For,
    Against,
}

/// Runs a subcommand.
pub async fn run(command: ProposalCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    let output = &context.output;

    match command {
        ProposalCommand::List { list } => {
            let mut page = client.list("/v1/proposals", list.query(), list.all).await?;
            if output.is_table() {
                page["items"] = items(&page).iter().map(|proposal| row(proposal, output.now)).collect();
            }

            output.list(&page, COLUMNS, "id")?;
            if !items(&page).is_empty() {
                output.next("causeway proposal get ID");
            }
        }
        ProposalCommand::Get { id } => show(output, &fetch(&client, &id).await?)?,
        ProposalCommand::Vote { id, vote, yes } => {
            let proposal = fetch(&client, &id).await?;
            if vote == Vote::For && proposal.kind == ProposalKind::Expulsion {
                let region = proposal.region.as_deref().unwrap_or("the member");
                confirm(&format!("expel {region} permanently"), yes)?;
            }

            let vote = match vote {
                Vote::For => VoteChoice::For,
                Vote::Against => VoteChoice::Against,
            };

            // The whole id, so that the vote is on the proposal that was confirmed.
            let path = format!("/v1/proposals/{}/vote", encode(&proposal.id));
            show(output, &client.post_as(&path, &VoteRequest { vote }).await?)?;
        }
    }
    Ok(Exit::Ok)
}

async fn fetch(client: &Client, id: &str) -> Result<Reply<ProposalView>, CliError> {
    client.get_as(&format!("/v1/proposals/{}", encode(id)), Vec::new()).await
}

/// The open proposals; none if they cannot be read.
pub(crate) async fn open(client: &Client) -> Vec<ProposalView> {
    let page = client.list_as::<ProposalView>("/v1/proposals", Vec::new(), true).await;
    page.map(|page| page.items.clone()).unwrap_or_default()
}

pub(crate) fn short_id(id: &str) -> &str {
    id.get(..ID_DIGITS_SHOWN).unwrap_or(id)
}

/// The command that votes for `proposal`.
pub(crate) fn vote_command(proposal: &ProposalView) -> String {
    format!("causeway proposal vote {} for", short_id(&proposal.id))
}

/// A proposal with the cells that tables derive from it.
fn row(proposal: &Value, now: jiff::Timestamp) -> Value {
    let mut votes = format!("{} of {}", text_at(proposal, "have"), text_at(proposal, "need"));
    let against = items(&proposal["against"]).len();
    if against > 0 {
        votes.push_str(&format!(", {against} against"));
    }

    let expires_at = text_at(proposal, "expires_at").parse::<jiff::Timestamp>().ok();
    let expires_in = expires_at.map(|at| format!("in {}", age(at.duration_since(now).as_secs())));

    let mut row = proposal.clone();
    row["id"] = json!(short_id(&text_at(proposal, "id")));
    row["votes"] = json!(votes);
    row["expires_in"] = json!(expires_in);
    row
}

fn show(output: &Output, proposal: &Reply<ProposalView>) -> Result<(), CliError> {
    print(&details(output, &proposal.json)?)?;
    for warning in &proposal.warnings {
        output.warn_always(warning);
    }
    output.say(next_step(proposal));

    for CodeHoldersView { enterprise, regions } in &proposal.holders {
        output.say(format!("enterprise code {enterprise} is in use: {} must vote for it", regions.join(" or ")));
    }
    Ok(())
}

/// One proposal: its fields, and below them the table of its changes.
fn details(output: &Output, proposal: &Value) -> Result<String, CliError> {
    if !output.is_table() {
        return output.one_text(proposal, COLUMNS, "id");
    }

    let output = Output { format: Format::Wide, ..output.clone() };
    let mut text = output.one_text(&row(proposal, output.now), COLUMNS, "id")?;

    if output.columns.is_empty() && !items(&proposal["changes"]).is_empty() {
        text.push('\n');
        text.push_str(&output.list_text(&proposal["changes"], CHANGES, "field")?);
    }
    Ok(text)
}

/// What has become of a proposal, or who must act on it.
pub(crate) fn next_step(proposal: &ProposalView) -> String {
    let id = short_id(&proposal.id);
    let region = proposal.region.as_deref().unwrap_or("the member");

    match (proposal.state, proposal.kind) {
        (ProposalState::Passed, _) => "the proposal has passed".to_owned(),
        (ProposalState::Withdrawn, _) => "the proposal is withdrawn: no member supports it".to_owned(),
        (ProposalState::Rejected, _) => "the proposal cannot pass unless a member changes its vote".to_owned(),
        (ProposalState::Decided, ProposalKind::Recovery) => {
            format!("the proposal has enough votes; stop the node of {region} and run there: causeway registry recover")
        }
        (ProposalState::Decided, _) => {
            "the proposal has enough votes; the registry records it once it has a quorum".to_owned()
        }
        (ProposalState::Open, ProposalKind::Probation) if proposal.expires_at.is_some() => format!(
            "{region} is counted after the notice period, unless a member objects; \
             to confirm or object now: causeway proposal vote {id} for|against"
        ),
        (ProposalState::Open, _) if proposal.can_vote && proposal.own_vote.is_none() => {
            format!("this region has not voted: causeway proposal vote {id} for|against")
        }
        (ProposalState::Open, _) => format!(
            "{} of {} members agreed; other members vote on their own nodes: {}",
            proposal.have,
            proposal.need,
            vote_command(proposal)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::output;

    fn suspension() -> Value {
        json!({
            "id": "5f0c8e1a9b3d".repeat(5) + "0000", "kind": "suspension", "state": "open", "summary": "suspend jinhua",
            "region": "jinhua", "proposer": "beijing", "reason": "late\u{1b}[2J\nVotes  3 of 3",
            "changes": [{ "subject": "jinhua", "field": "state", "before": "active", "after": "suspended" }],
            "in_favour": ["beijing"], "against": ["dalian"], "have": 1, "need": 3, "holders": [],
            "own_vote": null, "can_vote": true,
            "opened_at": "2026-11-24T08:00:00Z", "expires_at": "2026-11-30T08:10:00Z",
        })
    }

    #[test]
    fn a_proposal_shows_its_votes_expiry_and_changes() {
        let text = details(&output(Format::Table), &suspension()).expect("text");

        for expected in ["5f0c8e1a9b3d\n", "1 of 3, 1 against", "dalian", "in 6d", "BEFORE", "suspended"] {
            assert!(text.contains(expected), "{expected:?} in {text}");
        }
    }

    #[test]
    fn another_members_reason_stays_one_line_of_text() {
        let text = details(&output(Format::Table), &suspension()).expect("text");

        assert!(!text.contains('\u{1b}'), "{text:?}");
        assert_eq!(text.lines().filter(|line| line.starts_with("Votes")).count(), 1, "{text}");
    }

    #[test]
    fn json_is_the_nodes_response() {
        let text = details(&output(Format::Json), &suspension()).expect("text");

        assert_eq!(serde_json::from_str::<Value>(&text).expect("JSON"), suspension());
    }

    #[test]
    fn the_next_step_names_who_must_vote() {
        let mut proposal: ProposalView = serde_json::from_value(suspension()).expect("a proposal");
        assert!(next_step(&proposal).starts_with("this region has not voted"));

        proposal.own_vote = Some(VoteChoice::For);
        assert!(next_step(&proposal).ends_with("their own nodes: causeway proposal vote 5f0c8e1a9b3d for"));
    }
}
