//! `standby`: invites, inspects, promotes and removes a region's second node.

use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, print, wide};
use crate::{Client, Context, Extra, confirm};
use clap::Subcommand;
use node_api::node_file::NodeFile;
use node_api::standby::{InviteStandby, PromoteStandby, StandbyInvitation, StandbyStatus};
use reqwest::Method;
use std::time::{Duration, Instant};

const PATH: &str = "/v1/standby";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const COLUMNS: &[Column] = &[
    column("THIS NODE", "role", Kind::Text),
    column("STANDBY", "state", Kind::Text),
    column("AUTOMATIC", "automatic", Kind::Text),
    column("GENERATION", "generation", Kind::Text),
    column("TO COPY", "backlog_bytes", Kind::Bytes),
    column("OTHER NODE", "peer.address", Kind::Text),
    wide("ITS API", "peer.url", Kind::Text),
    wide("ITS VERSION", "peer.version", Kind::Text),
];

/// The `standby` subcommands that call a running node.
#[derive(Debug, Subcommand)]
pub enum StandbyCommand {
    /// Prints a token with which one machine becomes the standby. It then receives all of the region's data and keys.
    Invite {
        /// How long the token is valid, at most a day.
        #[arg(long, value_name = "TIME", default_value = "15m", value_parser = crate::duration)]
        ttl: Duration,
    },
    /// Shows this node's role, and whether the standby is in sync and would take over by itself.
    Status,
    /// Makes the standby the active node: by a planned switch if both run, and otherwise by hand, on the standby.
    Promote {
        /// Switches although runs on the active node's own machine are lost. If the other node is silent, makes this one
        /// active although acknowledged writes may be lost.
        #[arg(long)]
        force: bool,
        /// How long to wait for the change.
        #[arg(long, value_name = "TIME", default_value = "60s", value_parser = crate::duration)]
        wait: Duration,
    },
    /// Removes the standby, or revokes an unused token. The active node continues alone.
    Remove {
        /// Does not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// A standby has no accounts, so one on this machine is called with its API key even if a login is saved.
async fn client_for(context: &Context) -> Result<Client, CliError> {
    let usual = context.client();
    if (usual.is_err() || context.wanted.data_dir.is_some())
        && let Ok(target) = crate::find(&context.wanted, NodeFile::running())
        && let Ok(local) = Client::new(target, context.request_timeout())
        && is_standby(&local).await
    {
        return Ok(local);
    }
    usual
}

async fn is_standby(client: &Client) -> bool {
    client.readiness().await.is_ok_and(|node| node["checks"][0]["name"] == "role")
}

/// Runs a subcommand.
pub async fn run(command: StandbyCommand, context: &Context) -> Result<Exit, CliError> {
    let client = match command {
        StandbyCommand::Status | StandbyCommand::Promote { .. } => client_for(context).await?,
        StandbyCommand::Invite { .. } | StandbyCommand::Remove { .. } => context.client()?,
    };
    let output = &context.output;
    match command {
        StandbyCommand::Invite { ttl } => {
            let request = InviteStandby { ttl_s: Some(ttl.as_secs()) };
            let invitation = client.post_as::<StandbyInvitation>("/v1/standby:invite", &request).await?;
            if matches!(output.format, Format::Table | Format::Wide) {
                let StandbyInvitation { token, address, expires_at } = &*invitation;
                print(&format!("{token}\n"))?;
                output.say(format!("valid until {expires_at:.0}, for one machine that reaches {address}"));
                output.next("causeway standby join TOKEN --config FILE, on that machine");
            } else {
                output.one(&invitation.json, &[], "token")?;
            }
        }
        StandbyCommand::Status => {
            let status = client.get_as::<StandbyStatus>(PATH, Vec::new()).await?;
            output.one(&status.json, COLUMNS, "state")?;
            if let Some(error) = &status.last_error {
                output.say(format!("last error: {error}"));
            }
            if status.peer.is_none() {
                output.next("causeway standby invite");
            } else if status.in_sync && !status.automatic {
                output.say(
                    "the standby takes over by itself only while the registry has three voters; see docs/operate/standby.md",
                );
            }
        }
        StandbyCommand::Promote { force, wait } => {
            let before = client.post_as::<StandbyStatus>("/v1/standby:promote", &PromoteStandby { force }).await?;
            await_change(&before, wait, context).await?;
        }
        StandbyCommand::Remove { yes } => {
            confirm("remove the region's standby", yes)?;
            client.call(Method::DELETE, PATH, Extra::default()).await?;
            output.say("removed; delete the standby's data folder, which holds the region's data and keys");
        }
    }
    Ok(Exit::Ok)
}

/// Waits until the node reports its new role, and is ready or in sync, which shows that the region runs again.
async fn await_change(before: &StandbyStatus, wait: Duration, context: &Context) -> Result<(), CliError> {
    let began = Instant::now();
    let changed = async |client: &Client| {
        let status = client.get_as::<StandbyStatus>(PATH, Vec::new()).await.ok()?;
        let has_changed = status.generation > before.generation || before.state == "blocked";
        let is_ready = match status.role.as_str() {
            "active" => client.readiness().await.is_ok_and(|node| node["ready"] == true),
            _ => status.state == "in_sync",
        };
        Some((has_changed && is_ready).then_some(status.json))
    };
    loop {
        // The node restarts meanwhile, so it is looked up again each time.
        if let Ok(client) = client_for(context).await {
            let outcome = changed(&client).await;
            if let Some(Some(status)) = &outcome {
                return context.output.one(status, COLUMNS, "role");
            }
            // A standby refuses a user's token, but the client then finds the active node.
            if outcome.is_none()
                && before.role == "active"
                && is_standby(&client).await
                && client.get("/v1/whoami", Vec::new()).await.is_ok()
            {
                context.output.say("the other node is now active");
                return Ok(());
            }
        }
        if began.elapsed() >= wait {
            let cause = last_error(context).await;
            let cause = cause.as_deref().unwrap_or("see `causeway standby status` and the logs of both nodes");
            let message = format!("the change has begun, but is not complete; {cause}");
            return Err(CliError::Failed { message, exit: Exit::Unavailable });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn last_error(context: &Context) -> Option<String> {
    let status = client_for(context).await.ok()?.get_as::<StandbyStatus>(PATH, Vec::new()).await.ok()?;
    status.last_error.clone()
}
