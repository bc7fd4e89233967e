//! The schedule of backups in a new configuration.
//!
//! A key is made only together with a schedule. One that was made in advance would be lost by the time that it is used.

use super::SetupArgs;
use crate::cli::backup_key;
use node_backup::OperatorKey;
use node_cli::CliError;
use serde_json::json;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

pub(super) struct Backups {
    pub(super) dir: PathBuf,
    recipient: String,
}

impl Backups {
    /// Returns only once the operator has the secret key.
    pub(super) fn collect(arguments: &SetupArgs, data_dir: &Path) -> Result<Option<Self>, CliError> {
        let Some(dir) = &arguments.backup_dir else { return Ok(None) };
        let dir = check_folder(dir, data_dir)?;

        if let Some(recipient) = &arguments.backup_recipient {
            node_backup::check_recipient(recipient)
                .map_err(|error| CliError::usage(format!("--backup-recipient: {error}")))?;
            return Ok(Some(Self { dir, recipient: recipient.trim().to_owned() }));
        }

        let key = OperatorKey::generate();
        if arguments.print_backup_key {
            backup_key::print(&key, &[data_dir, &dir])?;
        } else if std::io::stdin().is_terminal() {
            backup_key::hand_over(&key)?;
        } else {
            let hint = "run `causeway setup` on a terminal, pass --backup-recipient KEY, or pass --print-backup-key and \
                        store the output on another machine";
            let message = "--backup-dir needs a key, and there is no terminal to show a new one on".to_owned();
            return Err(CliError::Usage { message, hint: Some(hint.to_owned()) });
        }
        Ok(Some(Self { dir, recipient: key.recipient() }))
    }

    /// The section of the configuration.
    pub(super) fn render(&self) -> Result<String, CliError> {
        let dir = self.dir.to_str().ok_or_else(|| CliError::usage("the backup folder's path is not UTF-8"))?;
        Ok(format!(
            "\n# A restore needs the secret key of `recipient`, which is not on this machine.\n\
             [backup]\ndir = {}\nrecipient = {}\n",
            json!(dir),
            json!(self.recipient)
        ))
    }
}

/// Returns its absolute path. It must exist, because a missing one is probably not mounted.
pub(super) fn check_folder(dir: &Path, data_dir: &Path) -> Result<PathBuf, CliError> {
    let dir = std::path::absolute(dir)?;
    if !dir.is_dir() {
        return Err(CliError::usage(format!("there is no folder {}: create or mount it first", dir.display())));
    }
    if dir.starts_with(data_dir) {
        return Err(CliError::usage(format!("{} is inside the data folder: choose another", dir.display())));
    }
    Ok(dir)
}
