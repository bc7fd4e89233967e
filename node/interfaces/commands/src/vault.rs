//! `vault`: manages plugin credentials directly in the node's encrypted file. A secret is never sent over HTTP, and
//! never passed as an argument, which other processes could read.

use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column};
use crate::{Context, confirm};
use adapter_contract::vault::{SECRET_BYTES_MAX, Secret, Vault, WriteVaultError};
use clap::{Args, Subcommand};
use serde_json::json;
use std::io::{IsTerminal as _, Read as _};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const COLUMNS: &[Column] = &[column("SECRET", "name", Kind::Text)];

/// The `vault` subcommands.
#[derive(Debug, Subcommand)]
pub enum VaultCommand {
    /// Stores or replaces a secret, read from standard input or a file. Plugins receive it from their next call.
    #[command(after_help = "Examples:\n  pass show slurm-east | causeway vault put slurm-east/token --trim\n  \
        causeway vault put kube/client.pem --file client.pem --config /etc/causeway/node.toml")]
    Put {
        /// Name of the secret: 1 to 128 characters from a-z, 0-9 and -_./
        name: String,
        /// The file with the secret. Default: standard input.
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Strip leading and trailing white space, such as the newline that `echo` adds.
        #[arg(long)]
        trim: bool,
        #[command(flatten)]
        which: WhichVault,
    },
    /// Lists the names of all secrets. Values are never shown.
    List {
        #[command(flatten)]
        which: WhichVault,
    },
    /// Removes a secret.
    #[command(after_help = "Example:\n  causeway vault remove slurm-east/token")]
    Remove {
        /// Name of the secret.
        name: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        which: WhichVault,
    },
}

/// Selects the node whose vault is used.
#[derive(Debug, Clone, Args)]
pub struct WhichVault {
    /// The node's configuration. Default: the vault of the node that runs on this machine.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl WhichVault {
    fn open(&self, context: &Context) -> Result<Vault, CliError> {
        let (vault, key) = match &self.config {
            Some(file) => {
                let config = node_config::load(Some(file), &[])?.config;
                context.check_local()?;
                context.check_selected(&config.data.dir, config.region.name.as_str())?;
                config.vault_files()
            }
            None => {
                let node = context.target()?.node.ok_or_else(|| CliError::Usage {
                    message: "the vault is stored on the node's machine".to_owned(),
                    hint: Some(
                        "run this on the node's machine, or pass its configuration with --config FILE".to_owned(),
                    ),
                })?;
                (node.vault, node.vault_key)
            }
        };
        Vault::open(&vault, &key).map_err(|error| CliError::failed(Exit::Failed, &error))
    }
}

/// Runs a subcommand.
pub fn run(command: VaultCommand, context: &Context) -> Result<Exit, CliError> {
    let failed = |error: WriteVaultError| {
        let is_usage = matches!(error, WriteVaultError::Name { .. } | WriteVaultError::Length { .. });
        CliError::failed(if is_usage { Exit::Usage } else { Exit::Failed }, &error)
    };
    match command {
        VaultCommand::Put { name, file, trim, which } => {
            let vault = which.open(context)?;
            let read = read_secret(file.as_deref())?;
            let secret = if trim { read.trim_ascii() } else { &read };
            vault.put(&name, Secret::new(secret.to_vec())).map_err(failed)?;
            context.output.say(format!("{name} is in the vault ({} bytes)", secret.len()));
        }
        VaultCommand::List { which } => {
            let names: Vec<_> = which.open(context)?.names().into_iter().map(|name| json!({ "name": name })).collect();
            context.output.list(&json!({ "total": names.len(), "items": names }), COLUMNS, "name")?;
        }
        VaultCommand::Remove { name, yes, which } => {
            confirm(&format!("remove the secret {name}"), yes)?;
            if !which.open(context)?.remove(&name).map_err(failed)? {
                return Err(CliError::NotFound(format!("the vault has no secret {name:?}")));
            }
            context.output.say(format!("removed {name}"));
        }
    }
    Ok(Exit::Ok)
}

/// Reads a secret, up to one byte over the limit, so that an oversized one is rejected instead of truncated.
fn read_secret(file: Option<&Path>) -> Result<Zeroizing<Vec<u8>>, CliError> {
    let mut secret = Zeroizing::new(Vec::with_capacity(SECRET_BYTES_MAX + 2));
    let most = SECRET_BYTES_MAX as u64 + 1;
    match file {
        Some(path) => {
            let wrong = |error: std::io::Error| CliError::usage(format!("{}: {error}", path.display()));
            std::fs::File::open(path).map_err(wrong)?.take(most).read_to_end(&mut secret).map_err(wrong)?;
        }
        None => {
            if std::io::stdin().is_terminal() {
                return Err(CliError::Usage {
                    message: "refusing to read a secret from the terminal, where it would be echoed".to_owned(),
                    hint: Some("pipe it in, or pass its file with --file".to_owned()),
                });
            }
            std::io::stdin().lock().take(most).read_to_end(&mut secret)?;
        }
    }
    Ok(secret)
}
