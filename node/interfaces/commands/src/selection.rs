//! Refuses global options that select another node than the one on whose files a command works.

use crate::Context;
use crate::exit::CliError;
use std::path::{Path, PathBuf};

impl Context {
    /// Refuses `--addr` and `--context`, for a command that works only on this machine's files.
    pub fn check_local(&self) -> Result<(), CliError> {
        let Some(flag) = self.remote_flag else { return Ok(()) };

        Err(CliError::Usage {
            message: format!("{flag} selects a running node, but this command works on this machine's files"),
            hint: Some(format!("leave out {flag}; --config selects the node")),
        })
    }

    /// Refuses a `--data-dir` or `--region` that differs from the configuration's `data_dir` or `region`.
    pub fn check_selected(&self, data_dir: &Path, region: &str) -> Result<(), CliError> {
        if let Some(selected) = self.selected_data_dir()
            && resolved(selected)? != resolved(data_dir)?
        {
            return Err(differs("--data-dir", &selected.to_string_lossy(), "data.dir", &data_dir.to_string_lossy()));
        }

        match self.region_flag() {
            Some(selected) if selected != region => Err(differs("--region", selected, "region.name", region)),
            _ => Ok(()),
        }
    }
}

/// The folder may not exist yet.
fn resolved(folder: &Path) -> std::io::Result<PathBuf> {
    folder.canonicalize().or_else(|_| std::path::absolute(folder))
}

fn differs(flag: &str, selected: &str, key: &str, configured: &str) -> CliError {
    CliError::Usage {
        message: format!("{flag} is {selected}, but the configuration's {key} is {configured}"),
        hint: Some(format!(
            "leave out {flag}, or change {key} in the configuration; most commands also take --set {key}={selected}"
        )),
    }
}
