//! The arguments of `order`.

use super::template::TemplateCommand;
use crate::ListArgs;
use clap::{Args, Subcommand};
use jiff::Timestamp;
use node_api::orders::{OrderKind, OrderState};
use std::path::PathBuf;
use std::time::Duration;

/// The `order` subcommands.
#[derive(Debug, Subcommand)]
pub enum OrderCommand {
    /// Lists work orders, newest first. A partner's staff see only their own.
    #[command(after_help = "Example:\n  causeway order list --open")]
    List {
        #[command(flatten)]
        list: ListArgs,
        #[command(flatten)]
        filter: Filter,
    },
    /// Shows an order with its instructions, comments and history.
    #[command(visible_alias = "get")]
    Show {
        /// The order.
        order: String,
    },
    /// Approves an order.
    Approve(Act),
    /// Gives an open order to a user.
    Assign {
        #[command(flatten)]
        act: Act,
        /// The user.
        user: String,
    },
    /// Hands an order back, so that someone else can claim it.
    Unassign(Act),
    /// Starts working on an order. Fails if someone else has it.
    Claim(Act),
    /// Ticks an item of an order's checklist.
    Check {
        #[command(flatten)]
        act: Act,
        /// The item's number.
        item: usize,
        /// Clear the tick instead.
        #[arg(long)]
        clear: bool,
    },
    /// Prints the command to paste on the machine that you prepared for a task. It contains a secret.
    Command {
        /// An order that you have claimed.
        order: String,
    },
    /// Hands a machine over by entering its access details. Only the requester can read them.
    #[command(after_help = "Example:\n  \
        causeway order deliver 3f9a1c0e7b2d4a68 --host gpu7.example.com --user guest --key-file id_ed25519")]
    Deliver(Delivery),
    /// Prints the access details of a machine that you asked for.
    Access {
        /// The order, or the machine.
        order: String,
        /// Save the private key in this file, readable only by you, instead of printing it.
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
        /// Overwrite an existing file without asking.
        #[arg(short, long)]
        yes: bool,
    },
    /// Completes a tear-down order.
    Complete(Act),
    /// Moves an order's deadline.
    #[command(after_help = "Example:\n  causeway order extend 3f9a1c0e7b2d4a68 --by 1d --reason outage")]
    Extend {
        #[command(flatten)]
        act: Act,
        /// By this much elapsed time, as in 4h or 2d.
        #[arg(long, value_name = "TIME", value_parser = super::template::duration, required_unless_present = "until")]
        by: Option<Duration>,
        /// To this time, as in 2027-03-01T18:00+08:00.
        #[arg(long, value_name = "TIME", conflicts_with = "by")]
        until: Option<Timestamp>,
        /// Why.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Refuses an order. Its task is placed elsewhere.
    Reject {
        #[command(flatten)]
        act: Act,
        /// Why. The requester sees it.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Cancels an order, as an operator. A task that runs is stopped.
    Cancel {
        #[command(flatten)]
        act: Act,
        /// Why. The requester sees it.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Adds a comment for operators and the partner's staff.
    Comment {
        /// The order.
        order: String,
        /// The text, or - for standard input.
        text: String,
    },
    /// Attaches a file of at most 4 MiB.
    Attach {
        /// The order.
        order: String,
        /// The file, or - for standard input.
        file: String,
    },
    /// Saves an attachment in a file.
    Download {
        /// The order.
        order: String,
        /// The attachment's number.
        attachment: u64,
        /// The file to write.
        file: PathBuf,
        /// Overwrite an existing file without asking.
        #[arg(short, long)]
        yes: bool,
    },
    /// Removes an attachment.
    Detach {
        /// The order.
        order: String,
        /// The attachment's number.
        attachment: u64,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Reports the time that orders spend in each step.
    Report {
        /// The grouping.
        #[arg(long, default_value = "pool", value_parser = ["pool", "partner", "region"])]
        by: String,
        /// Only orders that were opened since this time, date or age.
        #[arg(long, value_name = "TIME", value_parser = crate::audit::time)]
        since: Option<Timestamp>,
        /// Only orders that were opened before this time, date or age.
        #[arg(long, value_name = "TIME", value_parser = crate::audit::time)]
        until: Option<Timestamp>,
    },
    /// Instructions, approval, deadlines, working hours and recipients of orders.
    #[command(subcommand)]
    Template(TemplateCommand),
}

/// The arguments of every action.
#[derive(Debug, Args)]
pub struct Act {
    /// The order.
    pub(super) order: String,
    /// Fail unless the order is at this revision.
    #[arg(long, value_name = "N")]
    pub(super) revision: Option<u64>,
    /// Label the order as handled by a script.
    #[arg(long)]
    pub(super) scripted: bool,
}

/// A machine's access details.
#[derive(Debug, Args)]
pub struct Delivery {
    /// An order that you have claimed.
    pub(super) order: String,
    /// The machine's host name or address, without a port.
    #[arg(long)]
    pub(super) host: String,
    /// Its port.
    #[arg(long)]
    pub(super) port: Option<u16>,
    /// The account.
    #[arg(long)]
    pub(super) user: String,
    /// File with the password, or - to type it.
    #[arg(long, value_name = "FILE")]
    pub(super) password_file: Option<String>,
    /// File with the private key.
    #[arg(long, value_name = "FILE")]
    pub(super) key_file: Option<String>,
    /// Anything else that the requester must know.
    #[arg(long, value_name = "TEXT")]
    pub(super) notes: Option<String>,
}

/// Which orders to list.
#[derive(Debug, Args)]
pub struct Filter {
    /// Only those that have not ended.
    #[arg(long)]
    open: bool,
    /// Only those in this state.
    #[arg(long, value_parser = |text: &str| one_of(text, OrderState::ALL.iter().map(|state| state.name())))]
    state: Option<String>,
    /// Only those of this kind: task, machine or tear-down.
    #[arg(long, value_parser = kind)]
    kind: Option<String>,
    /// Only those of this pool.
    #[arg(long, value_name = "NAME")]
    pool: Option<String>,
    /// Only those of this partner.
    #[arg(long, value_name = "NAME")]
    partner: Option<String>,
    /// Only those that are assigned to this user.
    #[arg(long, value_name = "USER")]
    assignee: Option<String>,
    /// Only those for this task or machine.
    #[arg(long, value_name = "ID")]
    subject: Option<String>,
}

impl Filter {
    pub(super) fn query(self) -> Vec<(&'static str, Option<String>)> {
        vec![
            ("open", self.open.then(|| "true".to_owned())),
            ("state", self.state),
            ("kind", self.kind),
            ("pool", self.pool),
            ("partner", self.partner),
            ("assignee", self.assignee),
            ("subject", self.subject),
        ]
    }
}

/// Accepts a name with hyphens or underscores.
fn one_of(text: &str, names: impl Iterator<Item = &'static str>) -> Result<String, String> {
    let (name, names) = (text.replace('-', "_"), names.collect::<Vec<_>>());
    if names.contains(&name.as_str()) { Ok(name) } else { Err(format!("expected one of {}", names.join(", "))) }
}

pub(super) fn kind(text: &str) -> Result<String, String> {
    one_of(text, OrderKind::ALL.iter().map(|kind| kind.name()))
}
