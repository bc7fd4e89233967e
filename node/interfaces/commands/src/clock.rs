//! `clock`: shows whether the node believes its clock, and confirms it.

use crate::client::EmptyBody;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column};
use crate::{Context, confirm};
use clap::Subcommand;
use node_api::clock::{CLOCK_ADVICE, ClockState, ClockView, offset_in_words};

const COLUMNS: &[Column] = &[
    column("STATE", "state", Kind::Text),
    column("NODE'S TIME", "node_time", Kind::Text),
    column("SYSTEM'S CLOCK", "system_time", Kind::Text),
];

/// A peer whose time differs by less than this is not mentioned.
const MENTIONED_OFFSET_MS: u64 = 2_000;

/// The `clock` subcommands.
#[derive(Debug, Subcommand)]
pub enum ClockCommand {
    /// Shows the node's time, the system's clock, and the peers that differ.
    Status,
    /// States that the system's clock is right. The node adopts it, and deletes what has expired by it.
    #[command(after_help = "Example:\n  causeway clock confirm --yes")]
    Confirm {
        /// Does not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// Runs a subcommand.
pub async fn run(command: ClockCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    let output = &context.output;
    let clock = client.get_as::<ClockView>("/v1/clock", Vec::new()).await?;

    match command {
        ClockCommand::Status => {
            output.one(&clock.json, COLUMNS, "state")?;
            explain(&clock, context);

            if let Some(left_s) = clock.accepted_in_s {
                let left = crate::output::age(i64::try_from(left_s).unwrap_or(i64::MAX));
                output.say(format!("if the clock stays as it is, the node accepts it in {left}"));
            }
            if clock.state.is_doubted() {
                output.say(CLOCK_ADVICE);
            }
        }
        ClockCommand::Confirm { yes } => {
            if clock.state == ClockState::Credible {
                output.say("the clock is credible; there is nothing to confirm");
            } else {
                explain(&clock, context);
                output.say(format!(
                    "the node will take {} as the time: it deletes the results, snapshots and records that have \
                     expired by then, and closes the months that have ended; this cannot be undone",
                    clock.system_time
                ));
                confirm("accept the system's clock", yes)?;
            }

            // Without a question, a jump since the first request must not be confirmed unseen.
            let is_agreed = yes || clock.state != ClockState::Credible;
            let clock = if is_agreed { client.post_as("/v1/clock/confirm", &EmptyBody {}).await? } else { clock };
            output.one(&clock.json, COLUMNS, "state")?;
        }
    }
    Ok(Exit::Ok)
}

fn explain(clock: &ClockView, context: &Context) {
    if clock.state != ClockState::Credible {
        context.output.say(&clock.summary);
    }

    for peer in clock.peers.iter().filter(|peer| peer.offset_ms.unsigned_abs() >= MENTIONED_OFFSET_MS) {
        let offset = offset_in_words(peer.offset_ms);
        let doubt = if peer.doubted { ", and doubts its own clock" } else { "" };
        context.output.say(format!("{} is {offset} this node{doubt}", peer.region));
    }
}
