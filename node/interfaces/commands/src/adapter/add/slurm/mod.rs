//! The flags for Slurm, and how slurmrestd, its user and a token are found.
//!
//! With `--ssh` or `--local`, `commands` finds the settings instead. It has `survey` ask the cluster, in a `shell`.

mod commands;
mod shell;
mod survey;
#[cfg(test)]
mod tests;

use super::access::{Access, Environment, absolute, jwt_claims, output_of, usage};
use crate::exit::CliError;
use clap::Args;
pub(super) use commands::Remote;
use serde_json::{Map, json};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const LASTING_TOKEN: &str = "for a lasting one, repeat this command with the token from `scontrol token \
    lifespan=31536000`, or without SLURM_JWT on a machine that has scontrol";

/// The flags of slurmrestd.
const REST_FLAGS: [&str; 4] = ["url", "user", "token_from", "token_file"];

#[derive(Debug, Clone, Default, Args)]
pub struct Flags {
    /// Run Slurm's commands on this login node, through the system's ssh: [USER@]HOST, or a host of ssh's
    /// configuration. Jobs run as that user. ssh may ask for a second factor.
    #[arg(long, value_name = "LOGIN", value_parser = destination, group = "commands", conflicts_with_all = REST_FLAGS)]
    pub(super) ssh: Option<String>,
    /// The configuration of ssh, with the key, port or jump host. Default: ~/.ssh/config.
    #[arg(long, value_name = "FILE", requires = "ssh", conflicts_with = "local")]
    pub(super) ssh_config: Option<PathBuf>,
    /// Let jobs reach this node through a relay on the login node, at this address. Without this flag, a relay is set
    /// up if the test job cannot reach the node. Default: the login node's address towards the compute nodes.
    #[arg(long, value_name = "HOST[:PORT]", requires = "ssh", conflicts_with = "local")]
    pub(super) relay: Option<Option<String>>,
    /// Set up no relay, and remove an existing one.
    #[arg(long, requires = "ssh", conflicts_with_all = ["relay", "local"])]
    pub(super) no_relay: bool,
    /// Run Slurm's commands on this machine. Jobs run as the node's user.
    #[arg(long, group = "commands", conflicts_with_all = REST_FLAGS)]
    pub(super) local: bool,
    /// Shell code that precedes each of Slurm's commands. Default: what puts sbatch in PATH and sets SLURM_CONF.
    #[arg(long, value_name = "CODE", requires = "commands")]
    pub(super) setup: Option<String>,
    /// Run a region's tasks as a Unix user of their own; may be repeated. Replaces the adapter's `origins`.
    #[arg(long, value_name = "REGION=USER", value_parser = origin_user)]
    pub(super) origin_user: Vec<(String, String)>,
    /// Become those users with sudo on the login node, instead of logging in as each. --local always uses sudo.
    #[arg(long, requires = "commands")]
    pub(super) sudo: bool,
    /// The address of slurmrestd: https://HOST:PORT, http://HOST:PORT or unix:PATH. Default: SLURMRESTD_URL.
    #[arg(long, value_name = "URL")]
    pub(super) url: Option<String>,
    /// The user that jobs run as with slurmrestd. Default: the token's user, or the one who runs this command or sudo.
    #[arg(long, value_name = "NAME")]
    pub(super) user: Option<String>,
    /// Allow root as the jobs' user, although other regions' tasks then run as root.
    #[arg(long)]
    pub(super) allow_root: bool,
    /// Store the token in this file, instead of SLURM_JWT; `-` for standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "token_file")]
    pub(super) token_from: Option<String>,
    /// Let the plugin read its token from this file, which something else keeps current.
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<PathBuf>,
    /// The account of the jobs.
    #[arg(long, value_name = "NAME")]
    pub(super) account: Option<String>,
    /// The quality of service of the jobs.
    #[arg(long, value_name = "NAME")]
    pub(super) qos: Option<String>,
}

fn destination(text: &str) -> Result<String, String> {
    let is_word = !text.is_empty() && !text.starts_with('-') && !text.contains(char::is_whitespace);
    is_word.then(|| text.to_owned()).ok_or_else(|| "expected [USER@]HOST; put ssh's options in --ssh-config".to_owned())
}

fn origin_user(text: &str) -> Result<(String, String), String> {
    let (region, user) = text.split_once('=').filter(|(region, _)| !region.is_empty()).ok_or("expected REGION=USER")?;
    let is_plain = user.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if user.is_empty() || user.starts_with('-') || !is_plain {
        return Err("expected a user name of letters, digits, '.', '_' and '-'".to_owned());
    }
    Ok((region.to_owned(), user.to_owned()))
}

/// The token in the output of `scontrol token`, or a bare one.
fn bare_token(text: &str) -> &str {
    text.rsplit("SLURM_JWT=").next().unwrap_or_default().trim().trim_matches(['"', '\''])
}

impl Flags {
    /// `data_dir` is the node's.
    pub(super) fn find(&self, environment: &Environment, data_dir: &Path) -> Result<Access, CliError> {
        self.check_root(self.origin_user.iter().any(|(_, user)| user == "root"))?;
        let mut access = match self.ssh.is_some() || self.local {
            true => self.find_commands(environment, data_dir)?,
            false => self.find_rest(environment)?,
        };

        if self.allow_root {
            access.set("allow_root", true);
        }
        access.set_some("account", self.account.as_deref());
        access.set_some("qos", self.qos.as_deref());

        let mut origins = Map::new();
        for (region, user) in &self.origin_user {
            if origins.insert(region.clone(), json!({ "user": user })).is_some() {
                return Err(CliError::usage(format!("--origin-user names region {region} twice")));
            }
            access.description.push_str(&format!("; tasks of {region} run as {user}"));
        }
        if !origins.is_empty() {
            access.set("origins", origins);
        }
        Ok(access)
    }

    fn check_root(&self, is_root: bool) -> Result<(), CliError> {
        if is_root && !self.allow_root {
            let hint =
                "use an unprivileged Slurm user (--ssh USER@HOST, or --user NAME with slurmrestd), or add --allow-root";
            return Err(usage("other regions' tasks would run as root on the cluster", hint));
        }
        Ok(())
    }

    fn find_rest(&self, environment: &Environment) -> Result<Access, CliError> {
        let url = self.url.as_deref().or_else(|| environment.get("SLURMRESTD_URL")).ok_or_else(|| {
            usage(
                "found no address of slurmrestd",
                "pass --url or set SLURMRESTD_URL; to use Slurm's commands instead, pass --ssh LOGIN or --local",
            )
        })?;
        let mut access =
            Access::new("url", &if url.starts_with('/') { format!("unix:{url}") } else { url.to_owned() })?;
        let given =
            self.token_from.as_deref().map(|file| crate::read_text(file, 1 << 16).map(Zeroizing::new)).transpose()?;
        let token = given.as_ref().map(|text| text.as_str()).or_else(|| environment.get("SLURM_JWT"));
        let token = token.map(bare_token).filter(|_| self.token_file.is_none());
        let own = nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten().map(|user| user.name);
        let claims = jwt_claims(token.unwrap_or_default());
        let named = self.user.as_deref().or(claims["sun"].as_str()).or_else(|| environment.get("SUDO_USER"));
        let user = named.or(own.as_deref()).ok_or_else(|| usage("cannot find your user name", "pass --user"))?;
        self.check_root(user == "root")?;
        access.set("user", user);
        let source = match (&self.token_file, token) {
            (Some(file), _) => {
                access.set("token_file", absolute(file)?);
                "the token file"
            }
            (None, Some(token)) => {
                access.set_token(token, LASTING_TOKEN)?;
                if given.is_some() { "the given token" } else { "the token in SLURM_JWT" }
            }
            (None, None) => match token_command(environment, Some(user).filter(|user| own.as_deref() != Some(*user))) {
                Ok(command) => {
                    access.set("token_command", command);
                    "tokens from `scontrol token`"
                }
                // On a socket, slurmrestd can identify the node's user without a token.
                Err(_) if access.url.scheme() == "unix" => "no token",
                Err(why) => {
                    let hint =
                        "set SLURM_JWT or pass --token-from FILE; tokens need AuthAltTypes=auth/jwt in slurm.conf";
                    return Err(usage(format!("found no token: {why}"), hint));
                }
            },
        };
        access.description = format!("as user {user}, with {source}");
        Ok(access)
    }
}

/// The command with which the plugin renews its token, if it works here. Only root and SlurmUser may name `other_user`.
fn token_command(environment: &Environment, other_user: Option<&str>) -> Result<Vec<String>, String> {
    let scontrol = environment.program("scontrol").ok_or("scontrol is not in PATH")?;
    let mut command = environment.command(&survey::VARIABLES, Vec::new(), &scontrol);
    command.push("token".to_owned());
    command.extend(other_user.map(|user| format!("username={user}")));
    match output_of(&command) {
        Ok(output) if output.contains("SLURM_JWT=") => Ok(command),
        Ok(_) => Err("`scontrol token` printed none".to_owned()),
        Err(why) => Err(format!("`scontrol token` failed: {why}")),
    }
}
