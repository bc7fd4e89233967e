//! `causeway setup`: from a bare machine to a member of a federation.
//!
//! ```text
//! flags, prompts, detection -> node.toml.new -> init or member join -> node.toml -> start -> invitations
//! ```
//!
//! The configuration gets its final name only after admission, so a failed attempt can be repeated with other answers.
//! Completed steps are skipped. `init` and `member join` run as child processes, so that they can run as the node's user.

mod answers;
mod backups;
mod config_file;
mod invitations;
mod ports;
mod reachability;
mod service;

use super::daemon::read_token;
use answers::Answers;
use anyhow::Context as _;
use clap::Args;
use config_file::ConfigFile;
use cpi::ids::RegionName;
use invitations::Invitee;
use node_cli::output::{Column, Kind, column};
use node_cli::{CliError, Context, Exit, installed};
use node_config::Config;
use node_membership::join::{Invitation, Membership, Token};
use serde_json::json;
use service::Service;
use std::path::PathBuf;
use std::time::Duration;

const COLUMNS: &[Column] = &[
    column("REGION", "region", Kind::Text),
    column("FEDERATION", "federation", Kind::Text),
    column("MEMBER", "member", Kind::Text),
    column("CONFIG", "config", Kind::Text),
    column("DATA", "data_dir", Kind::Text),
    column("NODE", "node", Kind::Text),
];

/// Arguments of `setup`.
#[derive(Debug, Args)]
#[command(
    after_help = "On a terminal, missing answers are asked for. An existing set-up is never changed, so the command \
    is safe to repeat. --data-dir chooses the data folder.\n\nExamples:\n  causeway setup\n  \
    causeway setup --found --name shenzhen --city Shenzhen --start --invite dalian --invite frankfurt\n  \
    causeway setup --join frankfurt.token --city Frankfurt --start"
)]
pub struct SetupArgs {
    /// Found a new federation.
    #[arg(long)]
    found: bool,
    /// Join a federation with the invitation token in this file, or `-` for standard input.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["found", "enterprise", "federation"])]
    join: Option<String>,
    /// This region's name. Default: the name in the invitation.
    #[arg(long, value_name = "NAME")]
    name: Option<RegionName>,
    /// This region's city, by name or code. It decides the country, and so data residency.
    #[arg(long, value_name = "CITY")]
    city: Option<String>,
    /// The IP address or host name at which other regions reach this machine. Add `:PORT` if a router forwards another
    /// port to --port. Default: the default route's address.
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    /// The UDP and TCP port for other regions. Default: 7481, or the next free one.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// The port of the HTTP API on 127.0.0.1. Default: 7480, or any free one.
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// The TCP port at which other regions' users reach their tasks with a ticket; 0 for none. Default: 100 above
    /// --port (7581 if that is below 1024), or the next free one; none if --address is loopback.
    #[arg(long, value_name = "PORT")]
    ticket_port: Option<u16>,
    /// The founder's enterprise code. Default: a code issued by the federation, derived from the region's name.
    #[arg(long, value_name = "CODE")]
    enterprise: Option<String>,
    /// The display name of a new federation. Default: causeway.
    #[arg(long, value_name = "TEXT")]
    federation: Option<String>,
    /// The configuration file. Default: CAUSEWAY_CONFIG, /etc/causeway/node.toml for root, or
    /// ~/.config/causeway/node.toml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The user that runs the node; needs root. Default: the systemd unit's user, or the current one.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The folder for scheduled backups, on another machine or disk. They are encrypted to a new key, which the terminal
    /// shows once, and which is not kept on this machine.
    #[arg(long, value_name = "DIR")]
    backup_dir: Option<PathBuf>,
    /// Encrypt the backups to this public key instead, from `causeway backup --new-key` or `age-keygen -pq`.
    #[arg(long, value_name = "KEY", requires = "backup_dir")]
    backup_recipient: Option<String>,
    /// Print the new secret key at the start of standard output. The caller must store it: no backup can be restored
    /// without it.
    #[arg(long, requires = "backup_dir", conflicts_with = "backup_recipient")]
    print_backup_key: bool,
    /// Start the node, through systemd if its unit is installed, and wait until it is ready.
    #[arg(long)]
    start: bool,
    /// Write an invitation for this region to NAME.token in the current folder; may be repeated. Needs --start, unless
    /// the node already runs.
    #[arg(long, value_name = "NAME[=ENTERPRISE]")]
    invite: Vec<Invitee>,
    /// How long to wait for members' approvals, and for the node to become ready.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = node_cli::duration)]
    wait: Duration,
}

/// How the region becomes a member.
enum Admission {
    Found,
    Join { token: String, invitation: Box<Invitation> },
}

impl Admission {
    fn join(file: &str) -> Result<Self, CliError> {
        let token = read_token(file)?;
        let parsed = Token::parse(&token).map_err(|error| CliError::usage(format!("{file}: {error}")))?;
        Ok(Self::Join { token, invitation: Box::new(parsed.invitation) })
    }
}

fn conflict(message: String) -> CliError {
    CliError::Failed { message, exit: Exit::Conflict }
}

/// Runs the command.
pub fn run(mut arguments: SetupArgs, context: &Context) -> Result<Exit, CliError> {
    let output = &context.output;
    context.check_local().map_err(|_| {
        CliError::usage("--addr and --context select a running node; --address sets the address of a new one")
    })?;

    // The global `--region` selects a node by this name in every other command.
    if let Some(region) = context.region_flag() {
        let region: RegionName = region.parse().map_err(|error| CliError::usage(format!("--region: {error}")))?;
        if *arguments.name.get_or_insert_with(|| region.clone()) != region {
            return Err(CliError::usage("--region and --name differ: pass only one"));
        }
    }
    let path = arguments.config.clone().or_else(installed::config_file);
    let file = ConfigFile::new(&path.ok_or_else(|| CliError::usage("HOME is not set: pass --config FILE"))?)?;
    let service = Service::find(file.path(), arguments.user.as_deref())?;
    let requested = match &arguments.join {
        Some(token_file) => Some(Admission::join(token_file)?),
        None => arguments.found.then_some(Admission::Found),
    };
    let existing = file.existing()?;
    let was_member = existing.as_ref().is_some_and(|config| Membership::path(&config.data.dir).exists());
    if !arguments.invite.is_empty() && !arguments.start && !existing.as_ref().is_some_and(service::is_running) {
        return Err(CliError::usage("--invite needs a running node: add --start"));
    }
    let config = match existing {
        Some(config) => {
            answers::check_unchanged(&arguments, context, &config, file.path())?;
            output.say(format!("keeping the existing configuration {}", file.path().display()));
            if !Membership::path(&config.data.dir).exists() {
                let admission = answers::admission(requested)?;
                admit(&arguments, &admission, &config, file.path(), &service)?;
            } else {
                check_same_federation(&arguments, requested.as_ref(), &config)?;
            }
            config
        }
        None => {
            let (admission, answers) = Answers::collect(&mut arguments, requested, &service, context)?;
            output.say(answers.summary(&admission));
            let config = file.stage(&answers)?;
            admit(&arguments, &admission, &config, file.staged(), &service)?;
            file.commit()?;
            config
        }
    };
    let membership = Membership::load(&config.data.dir).map_err(|error| CliError::failed(Exit::Failed, &error))?;
    if !service::is_running(&config) {
        service.keep_proxy(output)?;
    }
    if arguments.start || !arguments.invite.is_empty() {
        let has_joined = arguments.join.is_some() || (!was_member && !membership.is_founder());
        node_cli::block_on(async {
            let client = service.start(&config, arguments.wait, output).await?;
            invitations::write(&client, &arguments.invite, &membership, output).await?;
            if has_joined {
                reachability::report(&client, &config, output).await;
            }
            Ok(Exit::Ok)
        })?;
    }
    let is_running = service::is_running(&config);
    node_cli::block_on(async {
        let client = is_running.then(|| context.on(&config.data.dir).client().ok()).flatten();
        node_cli::prices::warn_of_node(client, &config, output).await;
        Ok(Exit::Ok)
    })?;
    let result = json!({
        "region": config.region.name, "federation": membership.genesis.name, "member": membership.member.to_string(),
        "config": file.path(), "data_dir": config.data.dir, "node": if is_running { "running" } else { "stopped" },
    });
    output.one(&result, COLUMNS, "member")?;
    if is_running {
        output.next("echo '{ name: hello, command: [echo, hello] }' | causeway task run - --wait --logs");
    } else {
        output.say(format!("start the node with: {}", service.start_command()));
    }
    Ok(Exit::Ok)
}

/// Founds or joins with the configuration in `path`.
fn admit(
    arguments: &SetupArgs,
    admission: &Admission,
    config: &Config,
    path: &std::path::Path,
    service: &Service,
) -> Result<(), CliError> {
    // Joining may have been chosen at a prompt, which the parser cannot know.
    if matches!(admission, Admission::Join { .. }) && (arguments.federation.is_some() || arguments.enterprise.is_some())
    {
        return Err(CliError::usage("--federation and --enterprise apply only with --found"));
    }

    service.create_data_dir(&config.data.dir)?;
    let mut command = service.command()?;
    let mut input = "";
    match admission {
        Admission::Found => {
            command.arg("init");
            command.args(arguments.federation.iter().map(|name| format!("--name={name}")));
            command.args(arguments.enterprise.iter().map(|code| format!("--enterprise={code}")));
        }
        Admission::Join { token, .. } => {
            command.args(["member", "join", "-", "--wait", &format!("{}ms", arguments.wait.as_millis())]);
            input = token;
        }
    }
    // With JSON output, the child suggests no next command of its own.
    command.args(["-o", "json", "--config"]).arg(path);
    let exit = match service::run_with_input(command, input).context("cannot run this program as the node's user")? {
        Some(0) => return Ok(()),
        Some(2) => Exit::Usage,
        Some(4) => Exit::Denied,
        Some(5) => Exit::Conflict,
        Some(6) => Exit::Unavailable,
        _ => Exit::Failed,
    };
    Err(CliError::Failed {
        message: "the set-up is not finished; it is safe to run `causeway setup` again".to_owned(),
        exit,
    })
}

/// Refuses a request to found or join if the node already belongs to a federation in another way.
fn check_same_federation(
    arguments: &SetupArgs,
    admission: Option<&Admission>,
    config: &Config,
) -> Result<(), CliError> {
    let membership = Membership::load(&config.data.dir).map_err(|error| CliError::failed(Exit::Failed, &error))?;
    let genesis = &membership.genesis;
    if arguments.enterprise.as_ref().is_some_and(|code| !membership.is_founder() || !genesis.enterprises.contains(code))
    {
        return Err(conflict(format!(
            "--enterprise applies only to a new federation, and {} already belongs to one",
            config.data.dir.display()
        )));
    }

    let is_same_admission = match admission {
        Some(Admission::Found) => membership.is_founder(),
        Some(Admission::Join { invitation, .. }) => invitation.federation.id == membership.federation.id,
        None => true,
    };
    let is_same = is_same_admission && arguments.federation.as_ref().is_none_or(|name| *name == genesis.name);
    if is_same {
        return Ok(());
    }
    Err(conflict(format!(
        "{} already belongs to the federation {:?}; for another node, choose another --config and --data-dir",
        config.data.dir.display(),
        membership.genesis.name
    )))
}
