//! `ssh` and `ssh-config`: OpenSSH reaches a run or a rented machine with this program as its `ProxyCommand`.

use super::machine;
use super::socket::{Socket, Until, standard};
use crate::Context;
use crate::exit::{CliError, Exit};
use crate::machines::keys::default_identities;
use crate::machines::list_if_available;
use crate::system;
use clap::Args;
use node_api::machines::{DEFAULT_LOGIN, RentedMachine};
use std::io::Write as _;
use std::path::Path;
use std::process::Command;

const DOMAIN: &str = ".causeway";
/// The node has authenticated both sides, and each run has a throwaway host key.
const OPTIONS: [(&str, &str); 5] = [
    ("StrictHostKeyChecking", "no"),
    ("UserKnownHostsFile", system::NULL_DEVICE),
    ("LogLevel", "ERROR"),
    // A run's provider must not get the user's keys or display.
    ("ForwardAgent", "no"),
    ("ForwardX11", "no"),
];
/// The letters of ssh's options that take a value.
const OPTIONS_WITH_VALUE: &str = "BDEFIJLOPQRSWbceilmopw";

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  causeway ssh train\n  causeway ssh train --rank 1 -- -L 6006:localhost:6006 -N\n  \
    causeway ssh box -- nvidia-smi\n  causeway ssh root@box"
)]
pub struct SshArgs {
    /// The task's id, short id or name. If no open task or workspace has that name, a rented machine, as NAME or
    /// USER@NAME.
    task: String,
    /// The rank of a task on several servers.
    #[arg(long, value_name = "N", default_value_t = 0)]
    rank: u32,
    /// Carry the connection on standard input and output, as OpenSSH's ProxyCommand. The task may then be given as
    /// TASK.causeway or TASK.rankN.causeway, and a machine as NAME.causeway-machine.
    #[arg(long, conflicts_with = "arguments")]
    stdio: bool,
    /// Options of ssh, and a command.
    #[arg(trailing_var_arg = true, value_name = "ARGUMENT")]
    arguments: Vec<String>,
}

/// Splits a host name into its task and rank.
fn parse_host(host: &str) -> (&str, Option<u32>) {
    let Some(name) = host.strip_suffix(DOMAIN) else { return (host, None) };
    let ranked = name.rsplit_once(".rank").and_then(|(task, rank)| Some((task, rank.parse::<u32>().ok()?)));
    ranked.map_or((name, None), |(task, rank)| (task, Some(rank)))
}

/// The `ProxyCommand` that runs `causeway ssh --stdio` with `words`, at the node that `context` selects.
fn proxy_command(context: &Context, words: &[&str]) -> Result<String, CliError> {
    let wanted = context.wanted();
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string();
    let flags = [
        ("--context", context.selector.name.clone()),
        ("--addr", wanted.addr.clone().filter(|_| context.selector.name.is_none())),
        ("--region", context.region_flag().map(str::to_owned)),
        ("--data-dir", wanted.data_dir.as_deref().map(absolute)),
        ("--api-key-file", wanted.api_key_file.as_deref().map(absolute)),
        ("--ca-file", wanted.ca_file.as_deref().map(absolute)),
        ("--project", context.project_flag()),
    ];
    let mut all = vec![std::env::current_exe()?.display().to_string()];
    all.extend(flags.into_iter().filter_map(|(flag, value)| Some([flag.to_owned(), value?])).flatten());
    all.extend(["ssh", "--stdio"].iter().chain(words).map(|word| (*word).to_owned()));
    let line = system::command_line(&all).map_err(|error| CliError::usage(error.to_string()))?;
    Ok(line.replace('%', "%%"))
}

pub(super) async fn run(arguments: SshArgs, context: &Context) -> Result<Exit, CliError> {
    let (task, rank) = parse_host(&arguments.task);
    let (user, name) = task.split_once('@').map_or((None, task), |(user, name)| (Some(user), name));

    // Only tasks have ranks, and only machines have users.
    let machine = match name.strip_suffix(machine::DOMAIN) {
        Some(name) => Some(machine::get(context, name).await?),
        None if rank.is_some() || arguments.rank > 0 => None,
        None => machine::find(context, task, name).await?,
    };
    let rank = rank.unwrap_or(arguments.rank);

    if arguments.stdio {
        let socket = match &machine {
            Some(machine) => Socket::open_machine(&context.client()?, &machine.id, "ssh").await?,
            None => Socket::open_when_started(context, task, rank, "ssh").await?,
        };
        socket.relay(standard(std::io::stdin())?, standard(std::io::stdout())?, Until::OutputEnds).await?;
        return Ok(Exit::Ok);
    }

    let (mut ssh, hint) = match &machine {
        Some(machine) => (machine_command(context, machine, user, &arguments.arguments)?, "install OpenSSH's client"),
        None => (task_command(context, task, rank)?, "install OpenSSH's client, or use `causeway exec`"),
    };
    let error = system::become_command(ssh.args(&arguments.arguments));
    Err(CliError::Usage { message: format!("cannot run ssh: {error}"), hint: Some(hint.to_owned()) })
}

/// `ssh` with `options`, connected through this program to `host`.
fn ssh_command(context: &Context, host: &str, options: &[(&str, &str)]) -> Result<Command, CliError> {
    let proxy = proxy_command(context, &[host])?;
    let mut ssh = Command::new("ssh");

    // A shared connection would be found by the host's name, which is the same for all tasks, and which a later machine
    // may have.
    for (name, value) in options.iter().copied().chain([("ControlPath", "none"), ("ProxyCommand", proxy.as_str())]) {
        ssh.arg("-o").arg(format!("{name}={value}"));
    }
    Ok(ssh)
}

fn task_command(context: &Context, task: &str, rank: u32) -> Result<Command, CliError> {
    let mut ssh = ssh_command(context, &format!("{task}.rank{rank}{DOMAIN}"), &OPTIONS)?;
    ssh.arg(format!("task{DOMAIN}"));
    Ok(ssh)
}

fn machine_command(
    context: &Context,
    machine: &RentedMachine,
    user: Option<&str>,
    arguments: &[String],
) -> Result<Command, CliError> {
    let mut ssh = ssh_command(context, &format!("{}{}", machine.id, machine::DOMAIN), &machine::OPTIONS)?;
    ssh.arg("-o").arg(format!("HostKeyAlias={}", machine::host_key_alias(machine)));

    // ssh takes the first user that it is given, and a server accepts only a few wrong keys.
    let options = leading_options(arguments);
    if let Some(user) = user.or(machine::login(machine)).filter(|_| !options.contains(&'l')) {
        ssh.arg("-l").arg(user);
    }
    if !options.contains(&'i') {
        for identity in default_identities() {
            ssh.arg("-i").arg(identity);
        }
    }

    ssh.arg(format!("{}{}", machine.name, machine::DOMAIN));
    Ok(ssh)
}

/// The letters of the ssh options that precede the command in `arguments`.
fn leading_options(arguments: &[String]) -> Vec<char> {
    let mut letters = Vec::new();
    let mut words = arguments.iter();

    while let Some(group) = words.next().filter(|word| *word != "--").and_then(|word| word.strip_prefix('-')) {
        for (at, letter) in group.char_indices() {
            letters.push(letter);
            if OPTIONS_WITH_VALUE.contains(letter) {
                // The value is the rest of this word, or else the next one.
                if at + 1 == group.len() {
                    words.next();
                }
                break;
            }
        }
    }
    letters
}

pub(super) async fn print_config(context: &Context) -> Result<Exit, CliError> {
    let proxy = proxy_command(context, &[])?;
    let mut text = format!("Host *{DOMAIN}\n  ProxyCommand {proxy} %n\n");
    text.extend(OPTIONS.map(|(name, value)| format!("  {name} {value}\n")));

    let machines = own_machines(context).await;
    if let Some(machines) = &machines {
        text.push_str(&machine_config(&proxy, machines));
    }

    std::io::stdout().write_all(text.as_bytes())?;
    context.output.say(
        "Put these lines at the top of ~/.ssh/config, above any `Host *`: ssh takes the first value of each option. Then use \
        TASK.causeway, or TASK.rankN.causeway, as the host.",
    );
    if machines.is_some() {
        context.output.say(
            "A rented machine is the host NAME.causeway-machine. Repeat this command after creating one, so that ssh knows \
            its login, and tells it from an earlier machine with that name.",
        );
    }
    Ok(Exit::Ok)
}

/// `None` if the node does not list them. The lines for tasks need no node.
async fn own_machines(context: &Context) -> Option<Vec<RentedMachine>> {
    let client = context.client().ok()?;
    let page = list_if_available(&client, "/v1/machines", Vec::new()).await.ok()??;
    Some(page.items.clone())
}

/// A section for each machine, then the options that they share, which also serve machines that are created later.
fn machine_config(proxy: &str, machines: &[RentedMachine]) -> String {
    let domain = machine::DOMAIN;
    let mut text = String::new();

    for known in machines.iter().filter(|it| machine::is_plain(&it.name) && machine::is_plain(&it.id)) {
        text.push_str(&format!("Host {}{domain}\n  ProxyCommand {proxy} {}{domain}\n", known.name, known.id));
        text.push_str(&format!("  HostKeyAlias {}\n", machine::host_key_alias(known)));
        text.extend(machine::login(known).map(|login| format!("  User {login}\n")));
    }

    text.push_str(&format!("Host *{domain}\n  ProxyCommand {proxy} %n\n  User {DEFAULT_LOGIN}\n"));
    text.extend(machine::OPTIONS.map(|(name, value)| format!("  {name} {value}\n")));
    for identity in default_identities() {
        text.push_str(&format!("  IdentityFile \"{}\"\n", identity.display().to_string().replace('%', "%%")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_of_a_command_are_not_those_of_ssh() {
        let letters = |line: &str| leading_options(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(letters("-ti key -lroot ls -a"), ['t', 'i', 'l']);
        assert_eq!(letters("-F config grep -i -l x"), ['F']);
        assert!(letters("ls -l").is_empty());
    }

    #[test]
    fn a_machine_keeps_its_host_key_under_its_id() {
        let known =
            RentedMachine { login: Some("ubuntu".to_owned()), ..crate::machines::tests::machine("01A", "ready") };
        let text = machine_config("proxy", &[known]);

        let section = "Host box.causeway-machine\n  ProxyCommand proxy 01A.causeway-machine\n  \
            HostKeyAlias 01a.causeway-machine\n  User ubuntu\nHost *.causeway-machine\n";
        assert!(text.starts_with(section) && text.contains("StrictHostKeyChecking accept-new"), "{text}");
    }

    #[test]
    fn a_host_names_a_task_and_perhaps_a_rank() {
        assert_eq!(parse_host("train.causeway"), ("train", None));
        assert_eq!(parse_host("v1.2.rank3.causeway"), ("v1.2", Some(3)));
        assert_eq!(parse_host("a.ranking.causeway"), ("a.ranking", None));
        assert_eq!(parse_host("a.rank3"), ("a.rank3", None));
    }
}
