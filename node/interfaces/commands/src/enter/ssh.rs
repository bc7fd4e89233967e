//! `ssh` and `ssh-config`: OpenSSH reaches a run with this program as its `ProxyCommand`.

use super::socket::{Socket, Until, standard};
use crate::Context;
use crate::exit::{CliError, Exit};
use crate::system;
use clap::Args;
use std::io::Write as _;
use std::path::Path;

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

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  causeway ssh train\n  causeway ssh train --rank 1 -- -L 6006:localhost:6006 -N")]
pub struct SshArgs {
    /// The task's id, short id or name.
    task: String,
    /// The rank of a task on several servers.
    #[arg(long, value_name = "N", default_value_t = 0)]
    rank: u32,
    /// Carry the connection on standard input and output, as OpenSSH's ProxyCommand. The task may then be given as
    /// TASK.causeway or TASK.rankN.causeway.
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
    let rank = rank.unwrap_or(arguments.rank);
    if arguments.stdio {
        let socket = Socket::open_when_started(context, task, rank, "ssh").await?;
        socket.relay(standard(std::io::stdin())?, standard(std::io::stdout())?, Until::OutputEnds).await?;
        return Ok(Exit::Ok);
    }
    let proxy = proxy_command(context, &[&format!("{task}.rank{rank}{DOMAIN}")])?;
    let mut ssh = std::process::Command::new("ssh");
    // A shared connection would be found by the host's name, which is the same for all tasks here.
    for (name, value) in OPTIONS.into_iter().chain([("ControlPath", "none"), ("ProxyCommand", proxy.as_str())]) {
        ssh.arg("-o").arg(format!("{name}={value}"));
    }
    let error = system::become_command(ssh.arg(format!("task{DOMAIN}")).args(&arguments.arguments));
    Err(CliError::Usage {
        message: format!("cannot run ssh: {error}"),
        hint: Some("install OpenSSH's client, or use `causeway exec`".to_owned()),
    })
}

pub(super) fn print_config(context: &Context) -> Result<Exit, CliError> {
    let mut text = format!("Host *{DOMAIN}\n  ProxyCommand {} %n\n", proxy_command(context, &[])?);
    text.extend(OPTIONS.map(|(name, value)| format!("  {name} {value}\n")));
    std::io::stdout().write_all(text.as_bytes())?;
    context.output.say(
        "Put these lines at the top of ~/.ssh/config, above any `Host *`: ssh takes the first value of each option. Then use \
        TASK.causeway, or TASK.rankN.causeway, as the host.",
    );
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::parse_host;

    #[test]
    fn a_host_names_a_task_and_perhaps_a_rank() {
        assert_eq!(parse_host("train.causeway"), ("train", None));
        assert_eq!(parse_host("v1.2.rank3.causeway"), ("v1.2", Some(3)));
        assert_eq!(parse_host("a.ranking.causeway"), ("a.ranking", None));
        assert_eq!(parse_host("a.rank3"), ("a.rank3", None));
    }
}
