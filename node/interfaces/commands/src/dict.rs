//! `dict`: the data dictionary, which defines the codes in identifiers.

mod add;
mod change;
mod values;

#[cfg(test)]
pub(crate) use change::CHANGES;

use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, Output, column, items, wide};
use crate::{Client, Context, ListArgs, read_text};
use clap::Subcommand;
use cpi::dictionary::Dictionary;
use serde_json::{Value, json};

pub(super) const RELEASES: &[Column] = &[
    column("RELEASE", "release", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("ISSUED", "issued", Kind::Text),
    column("SHA256", "sha256", Kind::Text),
];

pub(super) const HISTORY: &[Column] = &[
    column("RELEASE", "release", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("ISSUED", "issued", Kind::Text),
    wide("SHA256", "sha256", Kind::Text),
    column("PUBLISHER", "publisher", Kind::Text),
    wide("APPROVERS", "approvers", Kind::Text),
    column("ADDED", "added", Kind::Text),
    column("CHANGED", "changed", Kind::Text),
    column("ENTRIES", "entries", Kind::Text),
];

/// The most entries that a row of `dict releases` names.
const NAMED_ENTRIES_MAX: usize = 2;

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
    /// Lists all releases, with their publishers and changes.
    #[command(visible_alias = "list")]
    Releases {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Publishes a release from a JSON document. Changes of existing entries become a proposal.
    Publish {
        /// File with the release, or `-`.
        file: String,
    },
    /// Publishes a release that adds this program's built-in chips to the federation's dictionary, if it lacks any.
    Upgrade,
    /// Lists the values that one release changed.
    Changes {
        /// The release's number.
        release: u32,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Adds an entry for all members at once. One that uses the name or device id of another entry needs a vote.
    #[command(subcommand)]
    Add(add::NewEntry),
    /// Proposes a change of an entry to the members.
    #[command(after_help = "Example:\n  causeway dict change chips MTS5000 peaks.fp16=1000T --reason 'new data sheet'")]
    Change(change::ChangeArgs),
    /// Proposes that new identifiers may no longer use a code. Existing ones still resolve.
    #[command(after_help = "Example:\n  causeway dict expire chips MTS4000 --on 2028-01-01 --successor MTS5000")]
    Expire(change::ExpireArgs),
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

/// Names the first entries that a release added or changed, and counts the others.
fn name_entries(release: &Value) -> String {
    let mut subjects: Vec<&str> =
        items(&release["changes"]).iter().filter_map(|view| view["subject"].as_str()).collect();
    subjects.dedup();
    subjects.truncate(NAMED_ENTRIES_MAX);

    let total = release["added"].as_u64().unwrap_or(0) + release["changed"].as_u64().unwrap_or(0);
    match total.saturating_sub(subjects.len() as u64) {
        0 => subjects.join(", "),
        others => format!("{} and {others} more", subjects.join(", ")),
    }
}

/// Prints the response to a whole release.
fn report_release(response: &Value, output: &Output) -> Result<(), CliError> {
    output.one(response, RELEASES, "release")?;
    if let Some(release) = response["applied_release"].as_u64() {
        output.say(format!("the additions that need no vote are active as release {release}"));
    }
    change::report_notices(response, output);
    Ok(())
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
            let mut page = context.client()?.list("/v1/dictionary/releases", list.query(), list.all).await?;
            if matches!(output.format, Format::Table | Format::Wide) {
                for release in page["items"].as_array_mut().into_iter().flatten() {
                    release["entries"] = json!(name_entries(release));
                }
            }
            output.list(&page, HISTORY, "release")?;
            output.next("causeway dict changes RELEASE");
        }
        DictCommand::Publish { file } => {
            let text = read_text(&file, 16 << 20)?;
            let body =
                serde_json::from_str(&text).map_err(|error| CliError::usage(format!("{file}: not JSON: {error}")))?;
            let answer = context.client()?.post("/v1/dictionary/releases", body).await?;
            report_release(&answer, output)?;
        }
        DictCommand::Upgrade => {
            let client = context.client()?;
            let active = active(&client).await?;
            match active.upgrade() {
                Some(release) => {
                    let answer = client.post("/v1/dictionary/releases", json!(release)).await?;
                    report_release(&answer, output)?;
                }
                None => output.say(format!("release {} already has every built-in chip", active.release())),
            }
        }
        DictCommand::Changes { release, list } => {
            let path = format!("/v1/dictionary/releases/{release}/changes");
            let page = context.client()?.list(&path, list.query(), list.all).await?;
            output.list(&page, change::CHANGES, "subject")?;
        }
        DictCommand::Add(entry) => {
            let (edit, options) = entry.into_edit();
            return change::submit(edit, options, context).await;
        }
        DictCommand::Change(arguments) => return change::change(arguments, context).await,
        DictCommand::Expire(arguments) => return change::expire(arguments, context).await,
    }
    Ok(Exit::Ok)
}
