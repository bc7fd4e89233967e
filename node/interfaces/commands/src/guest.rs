//! `guest`: traces and bans the users of other regions, and resolves this region's pseudonyms.

use crate::client::{EmptyBody, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column, wide};
use crate::{Context, ListArgs, confirm};
use clap::Subcommand;
use jiff::Timestamp;
use node_api::guests::{GuestRunView, NewBan, PseudonymView, ResolvedPseudonym};
use std::time::Duration;

const GUESTS: &[Column] = &[
    column("GUEST", "guest", Kind::Text),
    column("RUNNING", "running", Kind::Text),
    column("LAST STARTED", "last_started_at", Kind::Age),
    column("BANNED", "ban.banned_at", Kind::Age),
    wide("BY", "ban.banned_by", Kind::Text),
    column("REASON", "ban.reason", Kind::Text),
];

const RUNS: &[Column] = &[
    column("GUEST", "guest", Kind::Text),
    column("ID", "task", Kind::Text),
    wide("FENCE", "fence", Kind::Text),
    column("KIND", "kind", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("HOSTS", "hosts", Kind::Text),
    column("STARTED", "started_at", Kind::Text),
    column("ENDED", "ended_at", Kind::Text),
];

const RESOLVED: &[Column] = &[
    column("GUEST", "guest", Kind::Text),
    column("USER", "user", Kind::Text),
    column("PROJECTS", "projects", Kind::Text),
];

/// The `guest` subcommands.
#[derive(Debug, Subcommand)]
pub enum GuestCommand {
    /// Lists the users of other regions that have run work here, by their pseudonyms.
    List {
        /// Only those from this region.
        #[arg(long, value_name = "REGION")]
        origin: Option<String>,
        /// Only those that are banned.
        #[arg(long)]
        banned: bool,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Lists what guests have run here: tasks, replicas, workspaces and machines.
    #[command(after_help = "Example:\n  causeway guest runs --host gpu-07 --since 3h --until 2h")]
    Runs {
        /// Only this guest's, as PSEUDONYM@REGION.
        guest: Option<String>,
        /// Only those of this task or machine.
        #[arg(long, value_name = "ID")]
        task: Option<String>,
        /// Only those on this worker, or with this address.
        #[arg(long, value_name = "NAME")]
        host: Option<String>,
        /// Only those that had not ended before this time: RFC 3339, a date (UTC), or an age such as 90m or 7d.
        #[arg(long, value_name = "TIME", value_parser = crate::audit::time)]
        since: Option<Timestamp>,
        /// Only those that had started by this time.
        #[arg(long, value_name = "TIME", value_parser = crate::audit::time)]
        until: Option<Timestamp>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Refuses a guest's new tasks, replicas, workspaces, machines and bookings, and closes its streams.
    #[command(after_help = "Example:\n  causeway guest ban 5f0c1d9be2a47733c08a61de@beijing --stop --reason mining")]
    Ban {
        /// PSEUDONYM@REGION, as `guest list` shows it.
        guest: String,
        /// Shown to the guest and written to the audit log.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Also evict its runs and stop its machines. Nothing is deleted.
        #[arg(long)]
        stop: bool,
        /// The most time that a stopped run gets to save its checkpoint, 1s to 1h. Default: 5s.
        #[arg(long, value_name = "DURATION", value_parser = crate::duration, requires = "stop")]
        grace: Option<Duration>,
        /// Ban it although it has run nothing here.
        #[arg(long)]
        unseen: bool,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Lifts a ban.
    Unban {
        /// PSEUDONYM@REGION, as `guest list --banned` shows it.
        guest: String,
    },
    /// Names the user of this region behind a pseudonym. The request is written to the audit log.
    Resolve {
        /// PSEUDONYM@REGION, as the provider reported it.
        guest: String,
    },
}

fn path_of(guest: &str, action: &str) -> String {
    format!("/v1/pseudonyms/{}/{action}", encode(guest))
}

/// Runs a subcommand.
pub async fn run(command: GuestCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    let output = &context.output;

    match command {
        GuestCommand::List { origin, banned, list } => {
            let mut query = list.query();
            query.extend([("origin", origin), ("banned", banned.then(|| "true".to_owned()))]);

            let page = client.list_as::<PseudonymView>("/v1/pseudonyms", query, list.all).await?;
            output.list(&page.json, GUESTS, "guest")?;
        }
        GuestCommand::Runs { guest, task, host, since, until, list } => {
            let mut query = list.query();
            query.extend([("guest", guest), ("task", task), ("host", host)]);
            query.push(("since", since.map(|time| time.to_string())));
            query.push(("until", until.map(|time| time.to_string())));

            let page = client.list_as::<GuestRunView>("/v1/guest-runs", query, list.all).await?;
            output.list(&page.json, RUNS, "task")?;
        }
        GuestCommand::Ban { guest, reason, stop, grace, unseen, yes } => {
            if stop {
                confirm(&format!("ban {guest}, and stop all its work here"), yes)?;
            }

            let grace_s = grace.map(|grace| grace.as_secs());
            let ban = NewBan { reason: reason.unwrap_or_default(), stop, grace_s, unseen };
            let banned = client.post_as::<PseudonymView>(&path_of(&guest, "ban"), &ban).await?;
            output.one(&banned.json, GUESTS, "guest")?;

            if stop {
                output.say(format!("its runs and machines are being stopped; see `causeway guest runs {guest}`"));
            } else {
                output.say("its runs and machines go on; repeat the command with --stop to stop them");
            }
        }
        GuestCommand::Unban { guest } => {
            let lifted = client.post_as::<PseudonymView>(&path_of(&guest, "unban"), &EmptyBody {}).await?;
            output.one(&lifted.json, GUESTS, "guest")?;
        }
        GuestCommand::Resolve { guest } => {
            let resolved = client.post_as::<ResolvedPseudonym>(&path_of(&guest, "resolve"), &EmptyBody {}).await?;
            output.one(&resolved.json, RESOLVED, "user")?;

            if resolved.is_probe {
                output.say("it was a probe, with which this node tested the provider");
            }
        }
    }
    Ok(Exit::Ok)
}
