//! The CLI's client commands and the HTTP client that they use. `node-cli` adds the commands that need the sandbox.
//!
//! Data goes to standard output and messages to standard error; exit codes are stable ([`Exit`]). Commands use the
//! request and response types of `node_api`. `-o json` prints the response unchanged, and tables select columns from it
//! by path.
//!
//! For other systems than Linux, the commands that operate a node are left out. `system` has what else differs.

pub mod access;
mod active_dictionary;
#[cfg(target_os = "linux")]
pub mod adapter;
pub mod alert;
pub mod audit;
pub mod billing;
mod chip;
pub mod client;
pub mod clock;
#[cfg(target_os = "linux")]
pub mod config;
mod cost;
pub mod credit;
pub mod data;
#[cfg(target_os = "linux")]
pub mod debug;
pub mod dict;
#[cfg(target_os = "linux")]
pub mod doctor;
mod drain;
pub mod enter;
pub mod exit;
pub mod find;
pub mod gpus;
pub mod guest;
pub mod help;
mod https_proxy;
pub mod id;
pub mod installed;
#[cfg(target_os = "linux")]
pub mod machine;
mod machines;
pub mod mail;
pub mod member;
mod money;
pub mod order;
pub mod output;
mod own_certificate;
mod owner;
pub mod partner;
pub mod pool;
pub mod pool_collection;
pub mod pool_definition;
pub mod pool_elastic;
pub mod portal;
pub mod prices;
pub mod program;
pub mod project_secret;
pub mod proposal;
pub mod quota;
mod rate_limit;
pub mod region;
mod region_address;
pub mod registry;
mod removal;
mod reply;
pub mod report;
pub mod resource;
pub mod results;
pub mod scheduling;
pub mod secret;
mod selection;
pub mod service;
mod service_address;
pub mod service_key;
pub mod signin;
pub mod spending;
pub mod spot;
mod spreadsheet;
pub mod standby;
#[cfg(target_os = "linux")]
pub mod storage;
mod system;
pub mod task;
pub mod terminal;
#[cfg(test)]
mod tests;
#[cfg(target_os = "linux")]
mod tls_files;
#[cfg(target_os = "linux")]
pub mod vault;
pub mod volume;
pub mod webhook;
#[cfg(target_os = "linux")]
pub mod worker;
pub mod workspace;

pub use client::{Client, Extra, StreamEvent, encode};
pub use exit::{CliError, Exit};
pub use find::{Target, Wanted, find};
pub use machines::keys::parse_ssh_keys;
pub use member::reachability::warn_if_unreachable;
pub use output::{Column, Format, Kind, Output};
pub use region_address::{Address, Host};
pub use removal::{Removal, WithRemovals};
pub use reply::Reply;

use clap::Args;
use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Options of every subcommand.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Use this saved context. Default: CAUSEWAY_CONTEXT, or the current context.
    #[arg(long, global = true, value_name = "NAME", conflicts_with_all = ["addr", "region", "data_dir"])]
    context: Option<String>,
    /// Address of the node: a URL, or HOST:PORT (https unless it is loopback). Default: CAUSEWAY_ADDR, or the current
    /// context's, or the node running on this machine.
    #[arg(long, global = true, value_name = "ADDR")]
    addr: Option<String>,
    /// Select the local node of this region. Default: CAUSEWAY_CONTEXT.
    #[arg(long, global = true, value_name = "NAME")]
    region: Option<String>,
    /// Select the local node with this data folder.
    #[arg(long, global = true, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// File with the API key. Default: the key in CAUSEWAY_TOKEN, or the saved login, or the local node's key file.
    #[arg(long, global = true, value_name = "FILE")]
    api_key_file: Option<PathBuf>,
    /// The project to work in. Default for new tasks: CAUSEWAY_PROJECT, or the context's, or `default`, or your only
    /// project.
    #[arg(long, global = true, value_name = "NAME")]
    project: Option<String>,
    /// PEM file with the certificates to trust.
    #[arg(long, env = "CAUSEWAY_CA_FILE", global = true, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Output format: table, wide (more columns), json, yaml, or name (one id per line).
    #[arg(short = 'o', long = "format", global = true, value_enum, default_value_t = Format::Table)]
    format: Format,
    /// Show only these columns, given as comma-separated headings.
    #[arg(long, global = true, value_delimiter = ',', value_name = "NAMES")]
    columns: Vec<String>,
    /// Suppress progress and status messages on standard error.
    #[arg(short, long, global = true)]
    quiet: bool,
    /// Disable colours. NO_COLOR has the same effect.
    #[arg(long, global = true)]
    no_color: bool,
    /// Timeout for a response or, with --wait, for completion: seconds, or with a unit as in 250ms, 5m or 1h30m.
    #[arg(long, global = true, value_name = "TIME", value_parser = duration)]
    timeout: Option<Duration>,
}

/// The output settings, node selection and timeout of a command.
#[derive(Debug, Clone)]
pub struct Context {
    /// Where and how to print.
    pub output: Output,
    wanted: Wanted,
    selector: signin::Selector,
    region_flag: Option<String>,
    /// `--addr` or `--context`, if one was given.
    remote_flag: Option<&'static str>,
    timeout: Option<Duration>,
    project: Option<String>,
}

impl Context {
    /// Builds the context from the global options and the environment.
    pub fn new(global: Global) -> Self {
        Self {
            remote_flag: global.addr.as_ref().map(|_| "--addr").or(global.context.as_ref().map(|_| "--context")),
            output: Output {
                format: global.format,
                quiet: global.quiet,
                color: !global.no_color && std::env::var_os("NO_COLOR").is_none() && std::io::stdout().is_terminal(),
                columns: global.columns.clone(),
                now: jiff::Timestamp::now(),
            },
            selector: signin::Selector { file: installed::contexts_file(), name: global.context },
            region_flag: global.region.clone(),
            wanted: Wanted {
                addr: global.addr,
                region: global.region,
                data_dir: global.data_dir,
                api_key_file: global.api_key_file,
                token: std::env::var("CAUSEWAY_TOKEN").ok().filter(|token| !token.is_empty()),
                ca_file: global.ca_file,
            }
            .or_environment(|name| std::env::var(name).ok()),
            timeout: global.timeout,
            project: global.project,
        }
    }

    /// Creates a client for the selected node.
    ///
    /// # Errors
    /// No node is found, or its key cannot be read.
    pub fn client(&self) -> Result<Client, CliError> {
        let target = self.target()?;
        // An empty variable counts as unset, but often comes from a `token create` that failed.
        if std::env::var_os("CAUSEWAY_TOKEN").is_some_and(|token| token.is_empty())
            && self.wanted.api_key_file.is_none()
            && target.key.as_ref().is_some_and(|key| node_api::access::token_id(key).is_none())
        {
            self.output.say("warning: CAUSEWAY_TOKEN is empty; acting as the administrator, with the node's API key");
        }
        let client = Client::new(target, self.request_timeout())?;
        Ok(client.in_project(self.project()))
    }

    /// The value of `--project`. Commands that change permissions use only this, never the environment.
    pub fn project_flag(&self) -> Option<String> {
        self.project.clone()
    }

    /// The project to work in: `--project`, or else `CAUSEWAY_PROJECT`, or else the saved context's.
    pub fn project(&self) -> Option<String> {
        self.project_flag()
            .or_else(|| std::env::var("CAUSEWAY_PROJECT").ok().filter(|project| !project.is_empty()))
            .or_else(|| self.selector.resolve(&self.wanted, installed::running_nodes()).ok()?.1)
    }

    /// Resolves the selected node.
    ///
    /// # Errors
    /// No node is found, or its key cannot be read.
    pub fn target(&self) -> Result<Target, CliError> {
        Ok(self.selector.resolve(&self.wanted, installed::running_nodes())?.0)
    }

    /// The value of `--data-dir`.
    pub fn selected_data_dir(&self) -> Option<&Path> {
        self.wanted.data_dir.as_deref()
    }

    /// Returns a context that selects the node on `data_dir` and ignores the region. An explicit address or context
    /// still takes precedence.
    #[must_use]
    pub fn on(&self, data_dir: &Path) -> Self {
        let wanted = Wanted { region: None, data_dir: Some(data_dir.to_owned()), ..self.wanted.clone() };
        Self { wanted, ..self.clone() }
    }

    /// A copy that prints no messages.
    pub(crate) fn silenced(&self) -> Self {
        let mut silent = self.clone();
        silent.output.quiet = true;
        silent
    }

    /// The node selection from flags and the environment.
    pub fn wanted(&self) -> &Wanted {
        &self.wanted
    }

    /// The value of `--region`, without its default from the environment.
    pub fn region_flag(&self) -> Option<&str> {
        self.region_flag.as_deref()
    }

    /// How long one request may take.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.timeout.unwrap_or(Duration::from_secs(35))
    }

    /// The value of `--timeout`, if given.
    pub fn limit(&self) -> Option<Duration> {
        self.timeout
    }
}

/// Runs an asynchronous command on a single-threaded runtime.
pub fn block_on<F: Future<Output = Result<Exit, CliError>>>(future: F) -> Result<Exit, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(future);
    runtime.shutdown_background();
    result
}

/// Prints the version and `commit` of this program, and of the node if one is found.
pub async fn version(context: &Context, commit: &str) -> Result<Exit, CliError> {
    let mut answer =
        serde_json::json!({ "client": env!("CARGO_PKG_VERSION"), "commit": commit, "node": null, "region": null });
    if let Ok(client) = context.client()
        && let Ok(node) = client.get("/version", Vec::new()).await
    {
        answer["node"] = node["version"].clone();
        answer["region"] = node["region"].clone();
    }
    let columns = [
        output::column("CLIENT", "client", Kind::Text),
        output::column("NODE", "node", Kind::Text),
        output::column("REGION", "region", Kind::Text),
        output::column("COMMIT", "commit", Kind::Text),
    ];
    context.output.one(&answer, &columns, "client")?;
    Ok(Exit::Ok)
}

/// Options of every list.
#[derive(Debug, Clone, Args)]
pub struct ListArgs {
    /// Page size, 1 to 1000.
    #[arg(long, value_name = "N")]
    limit: Option<u32>,
    /// Fetch all pages.
    #[arg(long)]
    all: bool,
    /// Continue from the previous page's token.
    #[arg(long, value_name = "TOKEN")]
    page_token: Option<String>,
}

impl ListArgs {
    /// Whether to fetch all pages.
    pub fn all(&self) -> bool {
        self.all
    }

    /// The paging query parameters.
    pub fn query(&self) -> Vec<(&'static str, Option<String>)> {
        let limit = self.limit.map(|limit| limit.to_string()).or_else(|| self.all.then(|| "1000".to_owned()));
        vec![("limit", limit), ("page_token", self.page_token.clone())]
    }
}

/// Reads a time such as `30s`, `5m`, `1h30m`, `30d` or `250ms`; a number alone is seconds, as in task documents.
pub fn duration(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok().map(Duration::from_secs);
    let with_unit = || {
        let time = text.parse::<jiff::Span>().ok()?.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok()?;
        Duration::try_from(time).ok()
    };
    let parsed = seconds.or_else(with_unit).filter(|time| !time.is_zero());
    parsed.ok_or_else(|| {
        "expected seconds, or a time with its unit such as 250ms, 5m, 1h30m or 30d, greater than 0".to_owned()
    })
}

/// Reads a file, or standard input for `-`; at most `bytes_max` bytes.
///
/// # Errors
/// It cannot be read, is not Unicode text, or is too long.
pub fn read_text(path: &str, bytes_max: u64) -> Result<String, CliError> {
    cpi::text::decode(&read_bytes(path, bytes_max)?).map_err(|error| CliError::usage(format!("{path}: {error}")))
}

/// The last component of a path, or `None` for standard input.
pub(crate) fn file_name(path: &str) -> Option<String> {
    Some(Path::new(path).file_name().filter(|_| path != "-")?.to_string_lossy().into_owned())
}

/// Like [`read_text`], for any content.
pub(crate) fn read_bytes(path: &str, bytes_max: u64) -> Result<Vec<u8>, CliError> {
    use std::io::Read as _;
    let mut bytes = Vec::new();
    let wrong = |error: std::io::Error| CliError::usage(format!("{path}: {error}"));
    if path == "-" {
        std::io::stdin().lock().take(bytes_max + 1).read_to_end(&mut bytes).map_err(wrong)?;
    } else {
        std::fs::File::open(path).map_err(wrong)?.take(bytes_max + 1).read_to_end(&mut bytes).map_err(wrong)?;
    }
    if bytes.len() as u64 > bytes_max {
        return Err(CliError::usage(format!("{path}: longer than {bytes_max} bytes")));
    }
    Ok(bytes)
}

/// Asks for confirmation if writing to `file` would overwrite one.
pub(crate) fn confirm_overwrite(file: &Path, yes: bool) -> Result<(), CliError> {
    confirm(&format!("overwrite {}", file.display()), yes || !file.is_file())
}

/// Asks for confirmation of an irreversible action. Without a terminal, `--yes` is required.
///
/// # Errors
/// The user declined, or standard input is not a terminal.
pub fn confirm(question: &str, yes: bool) -> Result<(), CliError> {
    if yes {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        return Err(CliError::Usage {
            message: format!("{question} needs confirmation"),
            hint: Some("add --yes".to_owned()),
        });
    }
    let mut stderr = std::io::stderr().lock();
    let _ = write!(stderr, "{question}? [y/N] ");
    let _ = stderr.flush();
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    if matches!(answer.trim(), "y" | "Y" | "yes") {
        return Ok(());
    }
    Err(CliError::Failed { message: "nothing was done".to_owned(), exit: Exit::Failed })
}
