//! `dict`: the data dictionary, which defines the codes in identifiers.

use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, wide};
use crate::{Client, Context, ListArgs, read_text};
use clap::Subcommand;
use cpi::dictionary::Dictionary;
use serde_json::json;

pub(super) const RELEASES: &[Column] = &[
    column("RELEASE", "release", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("ISSUED", "issued", Kind::Text),
    column("SHA256", "sha256", Kind::Text),
];

const ENTRIES: &[Column] = &[
    column("CODE", "code|name", Kind::Text),
    column("NAME", "name", Kind::Text),
    wide("NAME ZH", "name_zh", Kind::Text),
];

/// The `dict` subcommands.
#[derive(Debug, Subcommand)]
pub enum DictCommand {
    /// Shows the active release, the codes of one table, or one entry. Without a node, uses the built-in release.
    #[command(after_help = "Examples:\n  causeway dict get chips\n  causeway dict get chips NVH800S80")]
    Get {
        /// `chips`, `cities`, `industries`, … Default: list the tables.
        table: Option<String>,
        /// A code of the table.
        code: Option<String>,
    },
    /// Lists all releases.
    #[command(visible_alias = "list")]
    Releases {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Publishes a release from a JSON document.
    Publish {
        /// File with the release, or `-`.
        file: String,
    },
    /// Publishes a release that adds this program's built-in chips to the federation's dictionary, if it lacks any.
    Upgrade,
}

/// Fetches the node's active release.
pub(crate) async fn active(client: &Client) -> Result<Dictionary, CliError> {
    let summary = client.get("/v1/dictionary", Vec::new()).await?;
    let document = client.get(&format!("/v1/dictionary/releases/{}", summary["release"]), Vec::new()).await?;
    Dictionary::load(document.to_string().as_bytes()).map_err(|error| CliError::failed(Exit::Failed, &error))
}

/// Returns the client for reading the dictionary. `None` if no node was specified and none runs here; the CLI then uses
/// its newest built-in release.
pub(crate) fn client_or_builtin(context: &Context) -> Result<Option<Client>, CliError> {
    match context.client() {
        Err(CliError::NoNode(_)) if context.wanted.is_any() => {
            let release = Dictionary::latest().release();
            context.output.say(format!("no node runs here: using built-in dictionary release {release}"));
            Ok(None)
        }
        found => found.map(Some),
    }
}

/// Runs a subcommand.
pub async fn run(command: DictCommand, context: &Context) -> Result<Exit, CliError> {
    let output = &context.output;
    match command {
        DictCommand::Get { table, code } => {
            let is_table = table.is_some() && code.is_none();
            let answer = match client_or_builtin(context)? {
                Some(client) => client.get("/v1/dictionary", vec![("table", table), ("code", code)]).await?,
                None => node_api::dictionary::select(&Dictionary::latest(), table, code).map_err(crate::id::refused)?,
            };
            if is_table {
                output.list(&answer, ENTRIES, "code|name")?;
                return Ok(Exit::Ok);
            }
            let yaml = crate::output::Output {
                format: match output.format {
                    Format::Json => Format::Json,
                    _ => Format::Yaml,
                },
                ..output.clone()
            };
            crate::output::print(&yaml.document(&answer)?)?;
        }
        DictCommand::Releases { list } => {
            let page = context.client()?.list("/v1/dictionary/releases", list.query(), list.all).await?;
            output.list(&page, RELEASES, "release")?;
        }
        DictCommand::Publish { file } => {
            let text = read_text(&file, 16 << 20)?;
            let body =
                serde_json::from_str(&text).map_err(|error| CliError::usage(format!("{file}: not JSON: {error}")))?;
            let answer = context.client()?.post("/v1/dictionary/releases", body).await?;
            output.one(&answer, RELEASES, "release")?;
        }
        DictCommand::Upgrade => {
            let client = context.client()?;
            let active = active(&client).await?;
            match active.upgrade() {
                Some(release) => {
                    let answer = client.post("/v1/dictionary/releases", json!(release)).await?;
                    output.one(&answer, RELEASES, "release")?;
                }
                None => output.say(format!("release {} already has every built-in chip", active.release())),
            }
        }
    }
    Ok(Exit::Ok)
}
