//! The `causeway` command line: its top-level commands, and the commands that open a data folder.
//!
//! Commands that are HTTP clients of a node are in `node-cli`. Those of [`UserVerb`] are also in the client program.

mod audit;
mod backup;
mod backup_key;
mod completion;
mod daemon;
mod drill;
mod holds;
mod man;
mod registry;
mod setup;
mod standby;
#[cfg(test)]
mod tests;

pub(crate) use daemon::announced;
pub(crate) use registry::open_state;

use clap::{Parser, Subcommand};
use node_cli::program::{self, UserVerb};
use node_cli::{CliError, Context, Exit, Global, block_on, version};
use node_cli::{adapter, config, dict, doctor, id, member, region, resource, vault};
use node_commands::WithRemovals;
use std::process::ExitCode;

/// Regional data centres joined into one computing network.
#[derive(Debug, Parser)]
#[command(
    name = "causeway",
    version,
    about = "Regional data centres joined into one computing network",
    propagate_version = true,
    max_term_width = 110,
    after_help = "Examples:\n  causeway run --gpus H800:1 -- python3 train.py   run this folder's program\n  \
        causeway task run task.yaml --wait               run a task document\n  \
        causeway lab up                                  five regions on this machine\n\n\
        Exit codes: 0 ok, 1 failed, 2 usage, 3 not found, 4 denied, 5 conflict, 6 unavailable, 7 the task itself failed.\n\
        `task plan` has its own: 0 nothing to do, 1 the task would be placed, 255 error."
)]
pub struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: WithRemovals<Command>,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
enum Command {
    #[command(flatten)]
    User(UserVerb),
    /// Sets up this machine as a region: writes its configuration, founds or joins a federation, and can start the node.
    Setup(Box<setup::SetupArgs>),
    /// Runs this region's node until SIGTERM or SIGINT.
    Node(daemon::NodeArgs),
    /// Founds a federation, with this node as its first member.
    Init(daemon::InitArgs),
    /// Identifiers: encode, decode, register, resolve, search.
    #[command(subcommand)]
    Id(id::IdCommand),
    /// The data dictionary and its releases.
    #[command(subcommand)]
    Dict(dict::DictCommand),
    /// Members of the federation: invite, approve, list, test, suspend, expel, leave.
    #[command(subcommand)]
    Member(MemberCommand),
    /// What the members are voting on: list, get, vote.
    #[command(subcommand)]
    Proposal(node_cli::proposal::ProposalCommand),
    /// Pools: list, add, change, import, cordon, drain, retire.
    #[command(subcommand)]
    Pool(PoolCommand),
    /// Plain machines that join a pool: invite, join, run, list, change, drain, remove.
    #[command(subcommand)]
    Worker(node_cli::worker::WorkerCommand),
    /// The health of machines, disks and chips: list, check, exclude, return, shutdown.
    Host(node_cli::host::HostArgs),
    /// Suppliers without a node: apply, upload documents, approve, suspend, set margins, record payouts.
    #[command(subcommand)]
    Partner(node_cli::partner::PartnerCommand),
    /// The users of other regions that run work here: list, runs, ban, unban, resolve.
    #[command(subcommand)]
    Guest(node_cli::guest::GuestCommand),
    /// Work orders for pools that people operate: list, claim, deliver, templates, report.
    #[command(subcommand)]
    Order(node_cli::order::OrderCommand),
    /// The relay through which the node sends mail: test.
    #[command(subcommand)]
    Mail(node_cli::mail::MailCommand),
    /// Webhooks for alerts, work orders and messages about tasks: test.
    #[command(subcommand)]
    Webhook(node_cli::webhook::WebhookCommand),
    /// Credit scores of regions and partners: list, show, history, formula, appeal, probe, probes.
    #[command(subcommand)]
    Credit(node_cli::credit::CreditCommand),
    /// How this region ranks providers and whose tasks it accepts: show, set, preview, reset.
    #[command(subcommand)]
    Scheduling(node_cli::scheduling::SchedulingCommand),
    /// This region as a whole: cordon, uncordon, drain.
    #[command(subcommand)]
    Region(region::RegionCommand),
    /// Adapters, the backends behind the pools: plugins, their versions, logs, tests and rules.
    #[command(subcommand)]
    Adapter(adapter::AdapterCommand),
    /// Machines and reserved capacity on adapters' platforms: provision, switch, release, reserve.
    #[command(subcommand)]
    Resource(resource::ResourceCommand),
    /// Plugin credentials, stored encrypted on the node's disk.
    #[command(subcommand)]
    Vault(vault::VaultCommand),
    /// Alerts about health, security, budgets, invoices and partners: list, show, acknowledge, remove.
    #[command(subcommand)]
    Alert(node_cli::alert::AlertCommand),
    /// Reductions of charges: list, approve, reject, withdraw.
    #[command(subcommand)]
    CreditNote(node_cli::billing::credit_note::CreditNoteCommand),
    /// This region's accounts: balances, export.
    #[command(subcommand)]
    Ledger(node_cli::billing::ledger::LedgerCommand),
    /// Monthly statements that provider and buyer both sign: list, show, close, approve, verify.
    #[command(subcommand)]
    Statement(node_cli::billing::statement::StatementCommand),
    /// Invoices and what is owed: list, show, balances, export.
    #[command(subcommand)]
    Invoice(node_cli::billing::invoice::InvoiceCommand),
    /// Payments between regions: record, confirm, reject, list.
    #[command(subcommand)]
    Payment(node_cli::billing::payment::PaymentCommand),
    /// Settling the debts of several regions with fewer transfers: propose.
    #[command(subcommand)]
    Netting(node_cli::billing::payment::NettingCommand),
    /// Prices of this region's pools by date, time of day and partner: set, list, get, delete, test.
    #[command(subcommand)]
    Tariff(node_cli::billing::tariff::TariffCommand),
    /// Expiring credit from a named issuer: grant, list, revoke, report.
    #[command(subcommand)]
    Voucher(node_cli::billing::voucher::VoucherCommand),
    /// The replicated registry: status, snapshot, inspect, verify, restore, recover.
    #[command(subcommand)]
    Registry(registry::RegistryCommand),
    /// The audit log: list, show, export, verify.
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    /// Saves the node's keys, vault, records and registry in one file, while it runs or is stopped.
    Backup(backup::BackupArgs),
    /// Restores a node from a backup, into an empty data folder, or tests a backup with --drill.
    Restore(backup::RestoreArgs),
    /// Whether the node believes its clock: status, confirm.
    #[command(subcommand)]
    Clock(node_cli::clock::ClockCommand),
    /// A second node that takes over if this one fails: invite, join, status, promote, remove.
    #[command(subcommand)]
    Standby(standby::StandbyCommand),
    /// The storage engine that holds the region's chunks: status, claim, empty.
    #[command(subcommand)]
    Storage(node_commands::storage::StorageCommand),
    /// The node's configuration.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Checks for problems: configuration, keys, disk, ports, clock, peers, API.
    Doctor(doctor::DoctorArgs),
    /// Collects information for a bug report: bundle.
    #[command(subcommand)]
    Debug(node_cli::debug::DebugCommand),
    /// Runs a federation of real nodes on this machine, for trials and tests.
    #[command(subcommand)]
    Lab(node_lab::LabCommand),
    /// Generates shell completions.
    Completion(completion::CompletionArgs),
    /// Writes a man page for each command into a folder.
    Man(man::ManArgs),
    /// Shows the version and commit of this program, and the version of the node if one is reachable.
    Version,
}

/// The `pool` subcommands.
#[derive(Debug, Subcommand)]
enum PoolCommand {
    #[command(flatten)]
    Other(Box<node_cli::pool::PoolCommand>),
    /// Shows or sets whether users may enter a pool's runs with exec, ssh and port-forward.
    Exec(node_cli::enter::pool::PoolExecArgs),
}

/// The `member` subcommands: `join` writes a data folder, the others call a running node.
#[derive(Debug, Subcommand)]
enum MemberCommand {
    #[command(flatten)]
    Remote(member::MemberCommand),
    /// Joins a federation with an invitation token. Run it on the new region's machine before starting its node.
    Join(daemon::JoinArgs),
}

/// Parses the command line, runs the command and returns its exit code.
pub fn main() -> ExitCode {
    program::parse().map_or_else(|code| code, run)
}

/// Runs a parsed command line.
pub fn run(cli: Cli) -> ExitCode {
    let Cli { global, command } = cli;
    let context = Context::new(global);
    let command = match command {
        WithRemovals::Removal(removal) => return program::finish(block_on(removal.run(&context)), &context, false),
        WithRemovals::Other(command) => command,
    };

    let is_plan = matches!(&command, Command::User(verb) if verb.is_plan());
    program::finish(perform(command, &context), &context, is_plan)
}

fn perform(command: Command, context: &Context) -> Result<Exit, CliError> {
    match command {
        Command::User(verb) => verb.run(context),
        Command::Setup(arguments) => setup::run(*arguments, context),
        Command::Node(arguments) => daemon::node(&arguments, context),
        Command::Init(arguments) => daemon::init(&arguments, context),
        Command::Member(MemberCommand::Join(arguments)) => daemon::join(&arguments, context),
        Command::Backup(arguments) if arguments.new_key => backup_key::make(&arguments, context),
        Command::Backup(arguments) => block_on(backup::backup(arguments, context)),
        Command::Restore(arguments) if arguments.status => block_on(backup::status(context)),
        Command::Restore(arguments) if !arguments.release.is_empty() => {
            block_on(holds::release(&arguments.release, context))
        }
        Command::Restore(arguments) if arguments.drill => block_on(drill::run(arguments, context)),
        Command::Restore(arguments) => backup::restore(&arguments, context),
        Command::Standby(command) => standby::run(command, context),
        Command::Config(command) => config::run(command, context),
        Command::Vault(command) => vault::run(command, context),
        Command::Completion(arguments) => completion::run(&arguments),
        Command::Man(arguments) => man::run(&arguments),
        Command::Id(command) => block_on(id::run(command, context)),
        Command::Dict(command) => block_on(dict::run(command, context)),
        Command::Member(MemberCommand::Remote(command)) => block_on(member::run(command, context)),
        Command::Proposal(command) => block_on(node_cli::proposal::run(command, context)),
        Command::Pool(PoolCommand::Other(command)) => block_on(node_cli::pool::run(*command, context)),
        Command::Pool(PoolCommand::Exec(arguments)) => block_on(node_cli::enter::pool::run(arguments, context)),
        Command::Worker(command) => node_cli::worker::run(command, context),
        Command::Host(arguments) => block_on(node_cli::host::run(arguments, context)),
        Command::Credit(command) => block_on(node_cli::credit::run(command, context)),
        Command::Partner(command) => block_on(node_cli::partner::run(command, context)),
        Command::Guest(command) => block_on(node_cli::guest::run(command, context)),
        Command::Order(command) => block_on(node_cli::order::run(command, context)),
        Command::Clock(command) => block_on(node_cli::clock::run(command, context)),
        Command::Storage(command) => block_on(node_commands::storage::run(command, context)),
        Command::Mail(command) => block_on(node_cli::mail::run(command, context)),
        Command::Webhook(command) => block_on(node_cli::webhook::run(command, context)),
        Command::Scheduling(command) => block_on(node_cli::scheduling::run(command, context)),
        Command::Region(command) => block_on(region::run(command, context)),
        Command::Adapter(command) => block_on(adapter::run(command, context)),
        Command::Resource(command) => block_on(resource::run(command, context)),
        Command::Alert(command) => block_on(node_cli::alert::run(command, context)),
        Command::CreditNote(command) => block_on(node_cli::billing::credit_note::run(command, context)),
        Command::Tariff(command) => block_on(node_cli::billing::tariff::run(command, context)),
        Command::Voucher(command) => block_on(node_cli::billing::voucher::run(command, context)),
        Command::Ledger(command) => block_on(node_cli::billing::ledger::run(command, context)),
        Command::Statement(command) => block_on(node_cli::billing::statement::run(command, context)),
        Command::Invoice(command) => block_on(node_cli::billing::invoice::run(command, context)),
        Command::Payment(command) => block_on(node_cli::billing::payment::run(command, context)),
        Command::Netting(command) => block_on(node_cli::billing::payment::run_netting(command, context)),
        Command::Registry(command) => block_on(registry::run(command, context)),
        Command::Audit(command) => block_on(audit::run(command, context)),
        Command::Doctor(arguments) => block_on(doctor::run(arguments, context)),
        Command::Debug(command) => block_on(node_cli::debug::run(command, context, crate::commit())),
        Command::Version => block_on(version(context, crate::commit())),
        Command::Lab(node_lab::LabCommand::Up(arguments)) => lab_up(arguments),
    }
}

/// The lab watches processes and relays datagrams, so it gets more than one thread.
fn lab_up(arguments: node_lab::UpArgs) -> Result<Exit, CliError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let held = runtime.block_on(node_lab::up(arguments))?;
    Ok(if held { Exit::Ok } else { Exit::Failed })
}
