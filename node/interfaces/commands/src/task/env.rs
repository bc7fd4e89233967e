//! The `--env` option.

use crate::exit::CliError;
use clap::Args;
use std::collections::BTreeMap;

/// Variables given on the command line.
#[derive(Debug, Default, Args)]
pub(crate) struct EnvArgs {
    /// Set a variable, overriding the document. Without `=VALUE`, take the value from this shell. The task's
    /// document shows it: use `causeway secret` for credentials.
    #[arg(short, long = "env", value_name = "NAME[=VALUE]")]
    env: Vec<String>,
}

impl EnvArgs {
    /// The variables and their values.
    pub(crate) fn variables(&self) -> Result<BTreeMap<String, String>, CliError> {
        let variable = |text: &String| match text.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => std::env::var(text).map(|value| (text.clone(), value)).map_err(|_| {
                CliError::usage(format!("--env {text}: this shell exports no such variable; write {text}=VALUE"))
            }),
        };
        self.env.iter().map(variable).collect()
    }
}
