//! `debug bundle`: what support needs to know about a node, in one archive without secrets.

mod collect;
mod redact;

use crate::Context;
use crate::exit::{CliError, Exit};
use crate::output::{Kind, column};
use clap::{Args, Subcommand};
use collect::{Bundle, Content};
use serde_json::json;
use std::path::{Path, PathBuf};

/// The `debug` subcommands.
#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Saves a node's configuration, checks, status, metrics and recent logs in one tar.gz, with secrets removed. If the
    /// node is down, saves what it can and names the rest.
    #[command(
        after_help = "Examples:\n  causeway debug bundle\n  causeway debug bundle support.tar.gz --config node.toml --log node.log"
    )]
    Bundle(BundleArgs),
}

/// Arguments of `debug bundle`.
#[derive(Debug, Args)]
pub struct BundleArgs {
    /// The archive to write. Default: causeway-debug-TIME.tar.gz in the current folder.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// The node's configuration, which also selects the node. Default: the installed file, if it is this node's.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The file to which the node's log is redirected. Default: the journal of causeway.service, or else
    /// node.log in the data folder.
    #[arg(long, value_name = "FILE")]
    log: Option<PathBuf>,
    /// Overwrite the archive without asking.
    #[arg(short, long)]
    yes: bool,
}

/// Runs a subcommand. `commit` is that of this program.
pub async fn run(command: DebugCommand, context: &Context, commit: &str) -> Result<Exit, CliError> {
    let DebugCommand::Bundle(arguments) = command;
    let now = jiff::Timestamp::now();
    let name = format!("causeway-debug-{}", now.strftime("%Y%m%dT%H%M%SZ"));
    let file = arguments.file.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    if file.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(CliError::usage(format!("{}: not a regular file", file.display())));
    }
    crate::confirm_overwrite(&file, arguments.yes)?;
    let unwritable = |error: std::io::Error| CliError::usage(format!("{}: {error}", file.display()));
    // A temporary file has mode 0600, and keeps it when it is renamed.
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let draft = tempfile::NamedTempFile::new_in(folder).map_err(unwritable)?;

    let Bundle { mut files, missing, mut redactor, has_config } = Bundle::collect(&arguments, context).await;
    let manifest = json!({
        "created_at": now.to_string(),
        "version": env!("CARGO_PKG_VERSION"),
        "commit": commit,
        "system": format!("{} {}", std::env::consts::OS, std::env::consts::ARCH),
        "files": files.keys().collect::<Vec<_>>(),
        "missing": missing,
    });
    files.insert("manifest.json".to_owned(), Content::Json(manifest));
    // Secrets that are found in one file must be known before any other is written.
    for content in files.values_mut() {
        if let Content::Json(value) | Content::Toml(value) = content {
            redactor.remove_fields(value);
        }
    }
    let mut archive = tar::Builder::new(flate2::write::GzEncoder::new(draft, flate2::Compression::default()));
    for (path, content) in files {
        let text = match content {
            Content::Json(value) => format!("{:#}\n", redactor.value(value)),
            Content::Toml(value) => toml::to_string(&redactor.value(value)).map_err(std::io::Error::other)?,
            Content::Text(text) => redactor.text(&text),
        };
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now.as_second().unsigned_abs());
        archive.append_data(&mut header, format!("{name}/{path}"), text.as_bytes()).map_err(unwritable)?;
    }
    let draft = archive.into_inner().and_then(|gzip| gzip.finish()).map_err(unwritable)?;
    draft.persist(&file).map_err(|error| unwritable(error.error))?;

    for (what, why) in &missing {
        context.output.say(format!("warning: {what} not collected: {}", redactor.text(why)));
    }
    let written = json!({ "file": file.display().to_string(), "missing": missing.keys().collect::<Vec<_>>() });
    context.output.one(&written, &[column("FILE", "file", Kind::Text)], "file")?;
    let removed = if has_config {
        "Secrets were removed; names and addresses were not."
    } else {
        "Secrets were removed, except any from the configuration that the node's log quotes; names and addresses were not."
    };
    context.output.say(format!("{removed} Look through it before you share it."));
    Ok(Exit::Ok)
}
