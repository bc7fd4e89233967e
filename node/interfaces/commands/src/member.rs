//! `member`: lists and tests members, and invites, admits, suspends and expels them.

mod invitations;
mod keys;
pub(crate) mod paths;
mod policy;
pub(crate) mod reachability;
pub(crate) mod votes;

use self::votes::{Subject, missing};
use crate::client::{EmptyBody, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column, print, wide};
use crate::{Context, ListArgs, confirm};
use clap::Subcommand;
use node_api::members::{
    ApprovalRule, ApprovalsView, ApproveRequest, CodeHoldersView, EnterprisesRequest, InvitationView, InviteRequest,
    LocationRequest, LocationView, MemberView,
};
use node_api::proposals::ProposalKind;
use node_api::system::Readiness;
use serde::Serialize;

pub(crate) const COLUMNS: &[Column] = &[
    column("MEMBER", "id", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("ROLE", "role", Kind::Text),
    column("CITY", "city", Kind::Text),
    wide("COUNTRY", "country", Kind::Text),
    column("PEER", "connection", Kind::Text),
    wide("RELAY", "relay", Kind::Text),
    column("RTT", "rtt_ms", Kind::Millis),
    column("SEEN", "last_seen", Kind::Age),
    wide("ENTERPRISES", "enterprise_codes", Kind::Text),
    wide("ADDRESSES", "addresses", Kind::Text),
    wide("APPROVALS", "approvals.have", Kind::Text),
    wide("OF", "approvals.need", Kind::Text),
    wide("REQUEST", "request", Kind::Text),
    column("VERSION", "version", Kind::Text),
];

pub(crate) const POLICY: &[Column] = &[
    column("ADMISSION APPROVALS", "admission_approvals", Kind::Text),
    column("VOTERS", "voters", Kind::Text),
    column("LEARNERS", "learners", Kind::Text),
    column("REVISION", "revision", Kind::Text),
    column("MAJORITY", "majority", Kind::Text),
];

/// The `member` subcommands.
#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// Lists members with their versions and the round-trip times measured from this node.
    List {
        /// Only regions whose join request, made at any member, is waiting for approval.
        #[arg(long)]
        pending: bool,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows one member.
    Get {
        /// Member id or region.
        member: String,
    },
    /// Lists members in ring order (by the hash of their ids), with measured round-trip times.
    Ring,
    /// Creates an invitation token for a new region.
    #[command(after_help = "Example:\n  causeway member invite --for dalian --enterprise C91210231MA00CP027A > token")]
    Invite {
        /// The region's name.
        // Needs its own clap id, because `region` is the global option that selects the node.
        #[arg(id = "newcomer", long = "for", value_name = "REGION")]
        region: Option<String>,
        /// An enterprise code that the region may register under; may be repeated. Default: one that the node issues.
        #[arg(long = "enterprise", value_name = "CODE")]
        enterprises: Vec<String>,
        /// Lifetime of the token.
        #[arg(long, value_name = "TIME", default_value = "24h", value_parser = crate::duration)]
        ttl: std::time::Duration,
    },
    /// Lists the open invitations that this member issued.
    Invitations {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Revokes an invitation that this member issued, so that no region can join with it.
    #[command(
        after_help = "Examples:\n  causeway member revoke 5f0c8e1a9b3d4c7e8a1b2c3d4e5f6071\n  causeway member revoke - < token"
    )]
    Revoke {
        /// The invitation's id or its token; `-` reads either from standard input.
        invitation: String,
    },
    /// Shows this node's public keys and the progress of a rotation.
    Keys,
    /// Replaces this node's transport key and signing key, and retires the old ones. The node restarts itself once; its
    /// runs continue.
    RotateKeys {
        /// Proceed even if some members are unreachable. They must later catch up from a member that has not rotated
        /// its keys meanwhile.
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Votes to correct a member's location, which residency checks use. A member cannot vote on its own location
    /// unless it is the only member.
    #[command(after_help = "Example:\n  causeway member relocate frankfurt --country DE")]
    Relocate {
        /// Member id or region.
        member: String,
        /// ISO 3166 country code.
        #[arg(long, value_name = "CODE")]
        country: String,
        /// City code. Default: the current one.
        #[arg(long, value_name = "CODE")]
        city: Option<String>,
    },
    /// Approves one join request of an invited region and shows it. If the policy requires several approvals, each
    /// approving member runs this on its own node.
    Approve {
        /// Name of the joining region.
        #[arg(id = "joining", value_name = "REGION")]
        region: String,
        /// A prefix of the request digest, if several requests use this name (see `member list --pending -o wide`).
        #[arg(long, value_name = "DIGEST")]
        request: Option<String>,
    },
    /// Shows the federation's policy or, with options, votes to change it. If the policy requires several votes, each
    /// voting member runs this on its own node.
    #[command(after_help = policy::EXAMPLES)]
    Policy {
        /// Votes required to admit, expel, suspend or resume a member or to change the policy: 1 to 64, or `majority`
        /// of the counted members. An invitation counts as the inviter's approval.
        #[arg(long, visible_alias = "approvals", value_name = "majority|N", value_parser = approvals)]
        admission_approvals: Option<u32>,
        /// Voters of the registry: 1, 3, 5 or 7.
        #[arg(long, value_name = "N")]
        voters: Option<u32>,
        /// Standby learners, 0 to 8. All other members are followers, which pull committed entries.
        #[arg(long, value_name = "N")]
        learners: Option<u32>,
        #[command(flatten)]
        rules: policy::RuleArgs,
    },
    /// Votes to suspend a member: its region gets no new work and may not write.
    Suspend {
        /// Member id or region.
        member: String,
        /// Reason, recorded for auditing.
        #[arg(long)]
        reason: Option<String>,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Votes to replace the list of enterprise codes that a member may register identifiers under. If the policy
    /// requires several votes, each voting member runs this on its own node. A member cannot vote on its own codes
    /// unless it is the only member. A code that is in use needs the vote of a member that holds it.
    #[command(after_help = "Example:\n  causeway member enterprises dalian --enterprise C91210231MA00CP027A")]
    Enterprises {
        /// Member id or region.
        member: String,
        /// A code that the member may register under; may be repeated. Current codes that are not listed are removed.
        #[arg(long = "enterprise", value_name = "CODE", required = true)]
        enterprises: Vec<String>,
    },
    /// Votes to end a suspension.
    Resume {
        /// Member id or region.
        member: String,
    },
    /// Votes to expel a member permanently. If the policy requires several votes, each voting member runs this on its
    /// own node. The last vote takes effect even if the registry is unreachable.
    Expel {
        /// Member id or region.
        member: String,
        /// Reason, recorded for auditing.
        #[arg(long)]
        reason: Option<String>,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Tests the network: whether members can dial this node, and the round trip, loss and rate of each path to them.
    Test(paths::TestArgs),
}

fn approvals(text: &str) -> Result<u32, &'static str> {
    text.parse().map(ApprovalRule::encoded)
}

/// Shows why the other members appear to be away, if they refuse this node.
async fn warn_of_refusals(client: &crate::Client, output: &crate::output::Output) {
    let Ok(readiness) = client.readiness().await.and_then(crate::Reply::<Readiness>::parse) else { return };

    let status = &readiness.status;
    if status.is_refused() || !status.claims.is_empty() {
        output.say(format!("warning: {status}. {}", status.next_step).trim_end());
    }
}

/// Runs a subcommand.
pub async fn run(command: MemberCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    let output = &context.output;
    match command {
        MemberCommand::List { pending, list } => {
            let mut query = list.query();
            query.push(("state", pending.then(|| "waiting".to_owned())));
            let mut page = client.list("/v1/members", query, list.all).await?;

            let columns = votes::add_voting(&client, output, &mut page).await;
            output.list(&page, &columns, "id")?;
            warn_of_refusals(&client, output).await;
        }
        MemberCommand::Get { member } => {
            let mut answer = client.get(&format!("/v1/members/{}", encode(&member)), Vec::new()).await?;

            let columns = votes::add_voting(&client, output, &mut answer).await;
            output.one(&answer, &columns, "id")?;
        }
        MemberCommand::Ring => {
            let answer = client.get("/v1/ring", Vec::new()).await?;
            output.list(&answer, COLUMNS, "id")?;
        }
        MemberCommand::Invite { region, enterprises, ttl } => {
            let request = InviteRequest { region, enterprises, ttl_s: Some(ttl.as_secs()) };
            let answer = client.post_as::<InvitationView>("/v1/members/invitations", &request).await?;
            match output.format {
                crate::Format::Json | crate::Format::Yaml => print(&output.document(&answer.json)?)?,
                _ => print(&format!("{}\n", answer.token))?,
            }
            votes::say_admission(&client, output).await;
            say_holders(context, &answer.holders, "approve the join");
            reachability::warn_if_unreachable(&client, output).await;
            if !answer.id.is_empty() {
                output.say(format!("to revoke the invitation: causeway member revoke {}", answer.id));
            }
            output.next("on the new region's machine: causeway setup --join TOKEN_FILE");
        }
        MemberCommand::Invitations { list } => invitations::list(context, &client, &list).await?,
        MemberCommand::Revoke { invitation } => invitations::revoke(context, &client, &invitation).await?,
        MemberCommand::Keys => keys::show(context, &client).await?,
        MemberCommand::RotateKeys { force, yes } => keys::rotate(context, &client, force, yes).await?,
        MemberCommand::Relocate { member, country, city } => {
            act(context, &client, &member, "location", &LocationRequest { city, country }).await?;
        }
        MemberCommand::Approve { region, request } => approve(context, &client, &region, request.as_deref()).await?,
        MemberCommand::Policy { admission_approvals, voters, learners, rules } => {
            let change = policy::policy_change(admission_approvals, voters, learners);
            policy::run(context, &client, &change, rules.change()).await?;
        }
        MemberCommand::Test(arguments) => return paths::run(arguments, context).await,
        MemberCommand::Enterprises { member, enterprises } => {
            act(context, &client, &member, "enterprises", &EnterprisesRequest { enterprises }).await?;
        }
        MemberCommand::Resume { member } => act(context, &client, &member, "resume", &EmptyBody {}).await?,
        MemberCommand::Suspend { member, reason, yes } => {
            confirm(&format!("suspend {member}"), yes)?;
            act(context, &client, &member, "suspend", &VoteRequest { reason }).await?;
        }
        MemberCommand::Expel { member, reason, yes } => {
            confirm(&format!("expel {member} permanently"), yes)?;
            act(context, &client, &member, "expel", &VoteRequest { reason }).await?;
        }
    }
    Ok(Exit::Ok)
}

/// The body of a vote to suspend or expel a member.
#[derive(Serialize)]
struct VoteRequest {
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

async fn act(
    context: &Context,
    client: &crate::Client,
    member: &str,
    verb: &str,
    body: &impl Serialize,
) -> Result<(), CliError> {
    let answer = client.post_as::<MemberView>(&format!("/v1/members/{}/{verb}", encode(member)), body).await?;
    context.output.one(&answer.json, COLUMNS, "id")?;

    for proposal in &answer.motions {
        let codes: String = proposal.enterprises.iter().map(|code| format!(" --enterprise {code}")).collect();
        let (kind, released) = match (&proposal.location, proposal.standing.as_str()) {
            (Some(LocationView { city, country }), _) => {
                (ProposalKind::Location, format!("causeway member relocate {member} --city {city} --country {country}"))
            }
            (None, "expelled") => (ProposalKind::Expulsion, format!("causeway member expel {member}")),
            (None, "suspended") => (ProposalKind::Suspension, format!("causeway member suspend {member}")),
            _ if !codes.is_empty() => {
                (ProposalKind::Enterprises, format!("causeway member enterprises {member}{codes}"))
            }
            _ => (ProposalKind::Resumption, format!("causeway member resume {member}")),
        };
        let what = match (&proposal.location, proposal.standing.as_str()) {
            (Some(LocationView { city, country }), _) => format!("{member} in {city}, {country}"),
            (None, "") => format!("proposal \"{member} with other codes\""),
            (None, status) => format!("proposal \"{member} {status}\""),
        };

        let subject = Subject { kind, region: Some(&answer.region), have: proposal.have };
        let command = votes::command(client, &subject, &released).await;
        context.output.say(missing(&what, proposal.have, proposal.need, &command));
        say_holders(context, &proposal.holders, "vote for it");
    }
    Ok(())
}

/// Names the members whose consent an enterprise code needs.
fn say_holders(context: &Context, codes: &[CodeHoldersView], action: &str) {
    for CodeHoldersView { enterprise, regions } in codes {
        context.output.say(format!("enterprise code {enterprise} is in use: {} must {action}", regions.join(" or ")));
    }
}

/// Approves the region's only waiting request, or the one whose digest starts with `request`.
async fn approve(
    context: &Context,
    client: &crate::Client,
    region: &str,
    request: Option<&str>,
) -> Result<(), CliError> {
    let page = client.list_as::<MemberView>("/v1/members", vec![("state", Some("waiting".to_owned()))], true).await?;
    let prefix = request.unwrap_or_default().to_lowercase();
    let waiting: Vec<&str> = page
        .items
        .iter()
        .filter(|member| member.region == region)
        .map(|member| member.request.as_deref().unwrap_or_default())
        .filter(|digest| digest.starts_with(&prefix))
        .collect();
    let found = match waiting.as_slice() {
        [one] => ApproveRequest { request: (*one).to_owned() },
        [] => {
            // The region may already be admitted, by the invitation alone or by other members' approvals.
            let mut answer = client.get_as::<MemberView>(&format!("/v1/members/{}", encode(region)), Vec::new()).await;
            if let Err(CliError::Problem(problem)) = &mut answer
                && problem.status == 404
            {
                let hint = "A join request takes a few seconds to arrive. `causeway member list --pending` shows those that have.";
                problem.hint = hint.to_owned();
            }
            let answer = answer?;
            if answer.state == "waiting" {
                return Err(CliError::usage(format!(
                    "no request of {region} begins with {}",
                    request.unwrap_or_default()
                )));
            }
            return context.output.one(&answer.json, COLUMNS, "id");
        }
        several => {
            let list: String = several.iter().map(|digest| format!("\n  --request {digest}")).collect();
            return Err(CliError::usage(format!(
                "{} requests wait under the name {region}; select one:{list}",
                several.len()
            )));
        }
    };
    let answer = client.post_as::<MemberView>(&format!("/v1/members/{}/approve", encode(region)), &found).await?;
    context.output.one(&answer.json, COLUMNS, "id")?;
    if answer.state == "waiting" {
        let ApprovalsView { have, need } = answer.approvals.unwrap_or(ApprovalsView { have: 0, need: 0 });
        let subject = Subject { kind: ProposalKind::Admission, region: Some(region), have };
        let command = votes::command(client, &subject, &format!("causeway member approve {region}")).await;

        context.output.say(missing(region, have, need, &command));
        say_holders(context, &answer.holders, "be among those that approve");
    }
    Ok(())
}
