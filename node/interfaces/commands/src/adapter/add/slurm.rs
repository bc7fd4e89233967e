//! Finds slurmrestd, the user and a token.

use super::access::{Access, Environment, absolute, jwt_claims, output_of, usage};
use crate::exit::CliError;
use clap::Args;
use std::path::PathBuf;
use zeroize::Zeroizing;

const LASTING_TOKEN: &str = "for a lasting one, repeat this command with the token from `scontrol token \
    lifespan=31536000`, or without SLURM_JWT on a machine that has scontrol";

#[derive(Debug, Clone, Default, Args)]
pub struct Flags {
    /// The address of slurmrestd: https://HOST:PORT, http://HOST:PORT or unix:PATH. Default: SLURMRESTD_URL.
    #[arg(long, value_name = "URL")]
    pub(super) url: Option<String>,
    /// The user that jobs run as. Default: the token's user, or the one who runs this command or sudo.
    #[arg(long, value_name = "NAME")]
    pub(super) user: Option<String>,
    /// Allow root as that user, although other regions' tasks then run as root.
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

/// The token in the output of `scontrol token`, or a bare one.
fn bare_token(text: &str) -> &str {
    text.rsplit("SLURM_JWT=").next().unwrap_or_default().trim().trim_matches(['"', '\''])
}

impl Flags {
    pub(super) fn find(&self, environment: &Environment) -> Result<Access, CliError> {
        let url = self.url.as_deref().or_else(|| environment.get("SLURMRESTD_URL")).ok_or_else(|| {
            usage(
                "found no address of slurmrestd",
                "pass --url or set SLURMRESTD_URL; docs/platforms/slurm.md shows how to start it",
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
        if user == "root" && !self.allow_root {
            let hint = "pass an unprivileged Slurm user with --user NAME, or add --allow-root";
            return Err(usage("other regions' tasks would run as root on the cluster", hint));
        }
        access.set("user", user);
        if self.allow_root {
            access.set("allow_root", true);
        }
        access.set_some("account", self.account.as_deref());
        access.set_some("qos", self.qos.as_deref());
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
    let mut command = environment.command(&["SLURM_CONF", "SLURM_CONF_SERVER"], Vec::new(), &scontrol);
    command.push("token".to_owned());
    command.extend(other_user.map(|user| format!("username={user}")));
    match output_of(&command) {
        Ok(output) if output.contains("SLURM_JWT=") => Ok(command),
        Ok(_) => Err("`scontrol token` printed none".to_owned()),
        Err(why) => Err(format!("`scontrol token` failed: {why}")),
    }
}
