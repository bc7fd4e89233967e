//! `secret`: manages a project's secrets. A value is never passed as an argument, which other processes and the shell's
//! history could read.

use crate::client::{Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column, wide};
use crate::{Context, ListArgs, confirm, secret};
use clap::Subcommand;
use node_api::secrets::{SecretValue, SecretView, VALUE_BYTES_MAX, check_name, check_value, trimmed};
use reqwest::Method;
use std::io::{IsTerminal as _, Read};
use std::path::PathBuf;
use zeroize::Zeroizing;

pub(crate) const COLUMNS: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("SET BY", "updated_by", Kind::Text),
    wide("SET AT", "updated_at", Kind::Text),
    column("AGE", "updated_at", Kind::Age),
];

/// The longest value as UTF-16 with CRLF line endings, and a little more.
const INPUT_BYTES_MAX: usize = 4 * VALUE_BYTES_MAX + 16;

/// The `secret` subcommands.
#[derive(Debug, Subcommand)]
pub enum SecretCommand {
    /// Stores or replaces a secret. Its value is read from a prompt, standard input, a file or a variable.
    #[command(
        visible_alias = "create",
        after_help = "Examples:\n  causeway secret set HF_TOKEN\n  causeway secret set HF_TOKEN --from-env\n  \
        causeway secret set DEPLOY_KEY --from-file key.pem --project vision"
    )]
    Set {
        /// The name, which is also that of the environment variable in a run.
        name: String,
        /// Catches a value typed as an argument, so that the error does not repeat it.
        #[arg(hide = true)]
        typed: Vec<String>,
        /// Read the value from this file, or `-`.
        #[arg(long, value_name = "FILE", conflicts_with = "from_env")]
        from_file: Option<PathBuf>,
        /// Read the value from this environment variable. Default: the one with the secret's name.
        #[arg(long, value_name = "VARIABLE", num_args = 0..=1)]
        from_env: Option<Option<String>>,
    },
    /// Lists a project's secrets. Values are never shown.
    List {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Deletes a secret, unless an open task, a service or a workspace uses it.
    #[command(visible_alias = "remove", after_help = "Example:\n  causeway secret delete HF_TOKEN")]
    Delete {
        /// The secret's name.
        name: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

fn path(name: &str) -> Result<String, CliError> {
    check_name(name).map_err(CliError::usage)?;
    Ok(format!("/v1/secrets/{}", encode(name)))
}

/// Runs a subcommand.
pub async fn run(command: SecretCommand, context: &Context) -> Result<Exit, CliError> {
    let output = &context.output;
    match command {
        SecretCommand::Set { name, typed, from_file, from_env } => {
            if !typed.is_empty() || name.contains('=') {
                return Err(CliError::Usage {
                    message: "a secret's value is not taken as an argument, which other users can see".to_owned(),
                    hint: Some("give only the name and type the value, or use --from-file or --from-env".to_owned()),
                });
            }
            let (path, client) = (path(&name)?, context.client()?);
            let value = match (from_file, from_env) {
                (Some(file), _) if file.as_os_str() != "-" => {
                    let opened = std::fs::File::open(&file).map_err(|error| error.to_string());
                    opened
                        .and_then(read)
                        .map_err(|problem| CliError::usage(format!("{}: {problem}", file.display())))?
                }
                (_, Some(variable)) => from_variable(variable.as_deref().unwrap_or(&name))?,
                _ if std::io::stdin().is_terminal() => prompt()?,
                _ => read(std::io::stdin().lock())
                    .map_err(|problem| CliError::usage(format!("standard input: {problem}")))?,
            };
            let stored = client.call_as::<SecretView>(Method::PUT, &path, Extra::json(&SecretValue { value })).await?;
            output.list(&stored.json, COLUMNS, "name")?;
        }
        SecretCommand::List { list } => {
            let page = context.client()?.list("/v1/secrets", list.query(), list.all).await?;
            output.list(&page, COLUMNS, "name")?;
        }
        SecretCommand::Delete { name, yes } => {
            let path = path(&name)?;
            confirm(&format!("delete the secret {name}"), yes)?;
            context.client()?.call(Method::DELETE, &path, Extra::default()).await?;
            output.say(format!("deleted {name}"));
        }
    }
    Ok(Exit::Ok)
}

fn from_variable(variable: &str) -> Result<String, CliError> {
    // An argument that names no variable is not repeated: it may be the value, as in `--from-env $TOKEN`.
    let unset = || CliError::usage("--from-env: the variable is not set; give its name without `$`, and export it");
    let value = std::env::var_os(variable).ok_or_else(unset)?;
    read(value.as_encoded_bytes()).map_err(|problem| CliError::usage(format!("{variable}: {problem}")))
}

/// Reads one line without echo. Refuses more than a terminal passes on whole.
fn prompt() -> Result<String, CliError> {
    const LINE_BYTES_MAX: usize = 4_000;
    let value = secret::read("Value")?;
    if secret::discard_typed_lines() || value.len() > LINE_BYTES_MAX {
        return Err(CliError::Usage {
            message: "the prompt takes one line of at most 4,000 bytes; nothing was stored".to_owned(),
            hint: Some("use --from-file, or pipe the value in".to_owned()),
        });
    }
    Ok(value)
}

/// Decodes a value as editors and shells save it, and turns CRLF into LF. The node trims it.
fn read(source: impl Read) -> Result<String, String> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(INPUT_BYTES_MAX + 1));
    source.take(INPUT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() > INPUT_BYTES_MAX {
        return Err("the value is longer than 64 KiB".to_owned());
    }
    let (encoding, mark) = encoding_rs::Encoding::for_bom(&bytes).unwrap_or((encoding_rs::UTF_8, 0));
    let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes[mark..]);
    let value = text.ok_or("the value is not UTF-8 text; encode binary data with base64")?.replace("\r\n", "\n");

    check_value(trimmed(&value))?;
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_the_same_however_it_was_saved() {
        let utf16: Vec<u8> = "\u{feff} 口令 x \r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let saved = [" 口令 x ", " 口令 x \n", " 口令 x \r\n\r\n", "\u{feff} 口令 x \r\n"].map(str::as_bytes);
        for bytes in saved.into_iter().chain([&utf16[..]]) {
            assert_eq!(trimmed(&read(bytes).unwrap()), "口令 x");
        }
        assert_eq!(read(&b"-----BEGIN\r\nAAAA\r\n"[..]).as_deref(), Ok("-----BEGIN\nAAAA\n"));
    }

    #[test]
    fn empty_binary_and_endless_values_are_refused() {
        for (bytes, problem) in [(&b"\r\n"[..], "empty"), (b"a\0b", "NUL"), (b"a\xff", "UTF-8")] {
            assert!(read(bytes).unwrap_err().contains(problem), "{bytes:?}");
        }
        assert!(read(std::io::repeat(b'x')).unwrap_err().contains("64 KiB"));
        assert!(read(std::io::repeat(b'x').take(VALUE_BYTES_MAX as u64 + 1)).unwrap_err().contains("64 KiB"));
        assert!(read(std::io::repeat(b'x').take(VALUE_BYTES_MAX as u64)).is_ok());
    }
}
