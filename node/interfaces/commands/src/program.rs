//! What `causeway` and the client-only program share: the commands of a region's users, parsing, and reporting errors.

use crate::access::{group, project, role, token, user};
use crate::exit::{CliError, Exit};
use crate::signin::{contexts, identity, login};
use crate::{Context, block_on, help, task, terminal};
use clap::{Parser, Subcommand};
use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;

/// The exit code of `task plan` for every error.
const PLAN_ERROR: u8 = 255;

/// The top-level commands of people who use a region rather than operate it.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub enum UserVerb {
    /// Runs a command as a task, with the current folder, and follows it.
    Run(Box<task::command::CommandArgs>),
    /// Follows a task that was submitted earlier, and fetches its outputs as `run` does.
    Attach(task::attach::AttachArgs),
    /// Downloads a task's outputs, a dataset, or the code that made them.
    Get(task::get::GetArgs),
    /// Shows how a task, a dataset's version or a service was made, and from which earlier tasks.
    Show(task::recipe::ShowArgs),
    /// Shows what this month's money was spent on, or what one task, service, workspace or machine has cost.
    Cost(crate::cost::CostArgs),
    /// Lists the accelerators on offer: model, memory, free, start, price.
    Gpus(crate::gpus::GpusArgs),
    /// Single chips and their identifiers: list, history, hide, publish.
    Chip(crate::chip::ChipArgs),
    #[command(flatten)]
    Shortcut(task::shortcuts::Shortcut),
    #[command(flatten)]
    Enter(crate::enter::EnterCommand),
    /// Logs in with a password, single sign-on or an API token.
    Login(login::LoginArgs),
    /// Revokes the saved session and forgets its token.
    Logout,
    /// Shows who you are at the node, and your permissions.
    Whoami,
    /// Prints and opens a one-time login link to the web portal.
    Portal(crate::portal::PortalArgs),
    /// Checks your permissions.
    #[command(subcommand)]
    Auth(identity::AuthCommand),
    /// Saved logins: list, show, use, remove.
    #[command(subcommand, alias = "profile")]
    Context(contexts::ContextCommand),
    /// Tasks: validate, plan, run, follow, cancel, fetch results.
    #[command(subcommand)]
    Task(task::TaskCommand),
    /// Models and other HTTP services with replicas: up, list, status, logs, scale, restart, rollback, down, key, usage.
    #[command(subcommand)]
    Service(crate::service::ServiceCommand),
    /// Interactive tasks with a lasting home: create, list, open, stop, start, delete.
    #[command(subcommand)]
    Workspace(crate::workspace::WorkspaceCommand),
    /// The stored outputs, logs and checkpoints of tasks: list by size, delete.
    #[command(subcommand)]
    Result(crate::results::ResultCommand),
    /// Datasets that tasks read with `from: data:NAME`: put, get, list, show, copy, delete, register, cache.
    #[command(subcommand)]
    Data(crate::data::DataCommand),
    /// Whole servers for days or months, in any region: offers, create, list, extend, cancel.
    #[command(subcommand)]
    Booking(crate::billing::booking::BookingCommand),
    /// Secrets that a project's tasks get as variables: set, list, delete.
    #[command(subcommand)]
    Secret(crate::project_secret::SecretCommand),
    /// Folders that keep their files from one task to the next: create, list, get, resize, snapshot, move, delete, quota.
    #[command(subcommand)]
    Volume(crate::volume::VolumeCommand),
    /// Virtual machines and bare servers in any region: create, list, status, start, stop, resize, delete.
    #[command(subcommand)]
    Machine(crate::machines::MachineCommand),
    /// Limits and fair-share weights of projects and partner regions: set, list, show, remove.
    #[command(subcommand)]
    Quota(crate::quota::QuotaCommand),
    /// Projects, which own tasks and data.
    #[command(subcommand)]
    Project(project::ProjectCommand),
    /// Users and service accounts of this region.
    #[command(subcommand)]
    User(user::UserCommand),
    /// Groups of users.
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Roles: grant, revoke, and define your own.
    #[command(subcommand)]
    Role(role::RoleCommand),
    /// API tokens: create, list, revoke.
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Limits on what projects spend: set, list, get, delete.
    #[command(subcommand)]
    Budget(crate::billing::budget::BudgetCommand),
    /// A second person's approval of large sums: require, waive, thresholds, list, approve, reject.
    #[command(subcommand)]
    Approval(crate::spending::approval::ApprovalCommand),
    /// Prepaid balances and credit limits of buyers and projects: list, limit, add.
    #[command(subcommand)]
    Balance(crate::billing::balance::BalanceCommand),
    /// What runs cost, as buyer and provider signed it: list, show, verify, dispute, credit, correct, approve.
    #[command(subcommand)]
    Receipt(crate::billing::receipt::ReceiptCommand),
    /// Statistics over time: capacity, tasks, usage, cost.
    #[command(subcommand)]
    Report(crate::report::ReportCommand),
}

impl UserVerb {
    /// Whether this is `task plan`, which has exit codes of its own.
    pub fn is_plan(&self) -> bool {
        matches!(self, Self::Task(task::TaskCommand::Plan(_)))
    }

    /// Runs the command.
    pub fn run(self, context: &Context) -> Result<Exit, CliError> {
        match self {
            Self::Run(arguments) => block_on(task::command::run(*arguments, context)),
            Self::Attach(arguments) => block_on(task::attach::run(arguments, context)),
            Self::Get(arguments) => block_on(task::get::run(arguments, context)),
            Self::Show(arguments) => block_on(task::recipe::show(arguments, context)),
            Self::Cost(arguments) => block_on(crate::cost::run(arguments, context)),
            Self::Gpus(arguments) => block_on(crate::gpus::run(arguments, context)),
            Self::Chip(arguments) => block_on(crate::chip::run(arguments, context)),
            Self::Shortcut(shortcut) => block_on(shortcut.run(context)),
            Self::Enter(command) => block_on(crate::enter::run(command, context)),
            Self::Login(arguments) => block_on(login::login(arguments, context)),
            Self::Logout => block_on(login::logout(context)),
            Self::Whoami => block_on(identity::whoami(context)),
            Self::Portal(arguments) => block_on(crate::portal::run(arguments, context)),
            Self::Auth(command) => block_on(identity::run(command, context)),
            Self::Context(command) => contexts::run(command, context),
            Self::Task(command) => block_on(task::run(command, context)),
            Self::Service(command) => block_on(crate::service::run(command, context)),
            Self::Workspace(command) => block_on(crate::workspace::run(command, context)),
            Self::Result(command) => block_on(crate::results::run(command, context)),
            Self::Data(command) => block_on(crate::data::run(command, context)),
            Self::Booking(command) => block_on(crate::billing::booking::run(command, context)),
            Self::Secret(command) => block_on(crate::project_secret::run(command, context)),
            Self::Volume(command) => block_on(crate::volume::run(command, context)),
            Self::Machine(command) => block_on(crate::machines::run(command, context)),
            Self::Quota(command) => block_on(crate::quota::run(command, context)),
            Self::Project(command) => block_on(project::run(command, context)),
            Self::User(command) => block_on(user::run(command, context)),
            Self::Group(command) => block_on(group::run(command, context)),
            Self::Role(command) => block_on(role::run(command, context)),
            Self::Token(command) => block_on(token::run(command, context)),
            Self::Budget(command) => block_on(crate::billing::budget::run(command, context)),
            Self::Approval(command) => block_on(command.run(context)),
            Self::Balance(command) => block_on(crate::billing::balance::run(command, context)),
            Self::Receipt(command) => block_on(crate::billing::receipt::run(command, context)),
            Self::Report(command) => block_on(crate::report::run(command, context)),
        }
    }
}

/// Parses the process's arguments. After printing help or a usage error, returns the exit code instead.
pub fn parse<P: Parser>() -> Result<P, ExitCode> {
    crate::system::prepare_terminal();
    let parsed = help::grouped(P::command()).try_get_matches().and_then(|matches| P::from_arg_matches(&matches));
    parsed.map_err(|error| {
        let _ = error.print();
        let is_plan = std::env::args_os().collect::<Vec<_>>().windows(2).any(|words| words == ["task", "plan"]);
        match (error.use_stderr(), is_plan) {
            (false, _) => ExitCode::SUCCESS,
            // The other exit codes of `task plan` are results that scripts act on.
            (true, true) => ExitCode::from(PLAN_ERROR),
            (true, false) => Exit::Usage.into(),
        }
    })
}

/// Prints a command's error, if any, and returns its exit code.
pub fn finish(result: Result<Exit, CliError>, context: &Context, is_plan: bool) -> ExitCode {
    let error = match result {
        Ok(exit) => return exit.into(),
        Err(error) if error.is_broken_pipe() => return ExitCode::SUCCESS,
        Err(error) => error,
    };
    let mut stderr = std::io::stderr().lock();
    let _ = writeln!(stderr, "error: {}", terminal::lines(&error.to_string()));
    if let (CliError::NoNode(_), Some(region)) = (&error, context.region_flag()) {
        let hint = format!("--region selects a node on this machine; to choose where work runs, write --in {region}");
        let _ = writeln!(stderr, "hint: {}", terminal::line(&hint));
    }
    if let Some(hint) = error.hint() {
        let _ = writeln!(stderr, "hint: {}", terminal::lines(&hint));
    }
    if stderr.is_terminal()
        && let Some(page) = manual_page(&error)
        && let Ok(target) = context.target()
    {
        let _ = writeln!(stderr, "manual: {}", terminal::line(&format!("{}/manual/{page}", target.url)));
    }
    if is_plan { ExitCode::from(PLAN_ERROR) } else { error.exit().into() }
}

/// The page that explains an error: the one that its text names, or else that of its reason code.
fn manual_page(error: &CliError) -> Option<String> {
    let text = format!("{error} {}", error.hint().unwrap_or_default());
    let named = text.split(' ').rev().find_map(page_address);
    match error {
        // These may quote the path of a user's own file.
        CliError::Usage { .. } | CliError::NotFound(_) | CliError::Other(_) => None,
        CliError::Problem(problem) => {
            named.or_else(|| Some(format!("docs/reference/reasons#{}", problem.reason.as_ref()?)))
        }
        _ => named,
    }
}

/// The address below `/manual/` of a word that names a page, and perhaps its section. Punctuation may follow.
fn page_address(word: &str) -> Option<String> {
    let (page, rest) = word.split_once(".md").filter(|(page, _)| page.starts_with("docs/"))?;
    let anchor = if rest.starts_with('#') { rest.trim_end_matches(|last: char| !last.is_alphanumeric()) } else { "" };
    Some(format!("{page}{anchor}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_links_to_the_page_that_it_names() {
        let failed = CliError::TaskFailed("docs/mine.md is missing. See docs/reference/reasons.md#oom.".to_owned());
        assert_eq!(manual_page(&failed).as_deref(), Some("docs/reference/reasons#oom"));
        assert_eq!(page_address("docs/jobs/run.md).").as_deref(), Some("docs/jobs/run"));
        assert_eq!(manual_page(&CliError::usage("docs/mine.md: no such file")), None);
    }
}
