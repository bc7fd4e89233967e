//! The client-only program, which the Python wheel installs as `causeway`. It has no node, and nothing that sets one up.

use adapter_files::chunks::Chunker;
use clap::{CommandFactory as _, Parser, Subcommand};
use node_commands::program::{self, UserVerb};
use node_commands::{CliError, Context, Exit, Global, WithRemovals, block_on};
use std::io::{self, Write as _};
use std::process::ExitCode;

/// The commit that this program is built from; see `node/build.rs`.
#[cfg(stamped)]
const COMMIT: &str = include_str!(concat!(env!("CAUSEWAY_STAMP"), "/commit"));
#[cfg(not(stamped))]
const COMMIT: &str = env!("BUILT_FROM_COMMIT");

/// The stack of the main thread on Linux and macOS. On Windows it has 2 MiB at most.
const STACK_BYTES: usize = 8 << 20;
/// The argument with which the SDK asks for the chunk list of its standard input. It is no command for users.
const CHUNK_LIST: &str = "--internal-chunk-list";

/// Runs jobs in a Causeway federation.
#[derive(Debug, Parser)]
#[command(
    name = "causeway",
    bin_name = "causeway",
    version,
    propagate_version = true,
    max_term_width = 110,
    after_help = "Examples:\n  causeway login alice --addr node.example.org:7480\n  \
        causeway run --gpus H800:1 --fetch model/ -- python3 train.py\n\n\
        This is the client. The commands that operate a region come with Causeway's system packages.\n\
        Exit codes: 0 ok, 1 failed, 2 usage, 3 not found, 4 denied, 5 conflict, 6 unavailable, 7 the task itself failed."
)]
struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: WithRemovals<Command>,
}

#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
enum Command {
    #[command(flatten)]
    User(UserVerb),
    /// Pools: list, describe.
    #[command(subcommand)]
    Pool(node_commands::pool::PoolCommand),
    /// Members of the federation: list, get.
    #[command(subcommand)]
    Member(node_commands::member::MemberCommand),
    /// What the members are voting on: list, get, vote.
    #[command(subcommand)]
    Proposal(node_commands::proposal::ProposalCommand),
    /// Alerts about your project's volumes, datasets, services, bookings and tasks: list, show.
    #[command(subcommand)]
    Alert(node_commands::alert::AlertCommand),
    /// The data dictionary and its releases.
    #[command(subcommand)]
    Dict(node_commands::dict::DictCommand),
    /// Generates shell completions.
    Completion {
        /// The shell to generate completions for.
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// Shows the version and commit of this program, and the version of the node if one is reachable.
    Version,
}

fn main() -> ExitCode {
    if !cfg!(windows) {
        return run();
    }

    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(run).expect("a thread can be started");
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn run() -> ExitCode {
    // This fails only if a provider is installed already.
    adapter_dial::tls::install_provider();
    let first = std::env::args_os().nth(1).unwrap_or_default();
    if first == CHUNK_LIST {
        return print_chunk_list().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    if let Some(name) = node_commands::help::names().find(|name| first == *name)
        && Cli::command().find_subcommand(name).is_none()
    {
        eprintln!("error: this is only the client; `causeway {name}` comes with Causeway's system packages");
        return Exit::Usage.into();
    }
    let Cli { global, command } = match program::parse::<Cli>() {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    let context = Context::new(global);
    let command = match command {
        WithRemovals::Removal(removal) => {
            return program::finish(block_on(removal.run(&context)).map_err(for_client), &context, false);
        }
        WithRemovals::Other(command) => command,
    };

    let is_plan = matches!(&command, Command::User(verb) if verb.is_plan());
    let result = match command {
        Command::User(verb) => verb.run(&context),
        Command::Pool(command) => block_on(node_commands::pool::run(command, &context)),
        Command::Member(command) => block_on(node_commands::member::run(command, &context)),
        Command::Proposal(command) => block_on(node_commands::proposal::run(command, &context)),
        Command::Alert(command) => block_on(node_commands::alert::run(command, &context)),
        Command::Dict(command) => block_on(node_commands::dict::run(command, &context)),
        Command::Completion { shell } => {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "causeway", &mut text);
            node_commands::output::print(&String::from_utf8_lossy(&text)).map(|()| Exit::Ok)
        }
        Command::Version => block_on(node_commands::version(&context, COMMIT)),
    };
    program::finish(result.map_err(for_client), &context, is_plan)
}

fn print_chunk_list() -> io::Result<()> {
    let mut chunker = Chunker::default();
    io::copy(&mut io::stdin().lock(), &mut chunker)?;

    let mut stdout = io::stdout().lock();
    stdout.write_all(chunker.finish().as_bytes())?;
    stdout.flush()
}

/// Replaces advice to start a node, which this program cannot do.
fn for_client(error: CliError) -> CliError {
    let advice = match &error {
        CliError::NoNode(_) => "log in with `causeway login USER --addr HOST:PORT`",
        CliError::Connect { .. } if !error.to_string().contains("certificate") => {
            "check the address and your network, or ask the region's operator"
        }
        _ => return error,
    };
    CliError::Failed { message: format!("{error}\nhint: {advice}"), exit: error.exit() }
}
