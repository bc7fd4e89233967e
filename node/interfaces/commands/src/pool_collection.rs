//! The `pool` verbs for the form, the review of submissions, and conflicts between sources.

use crate::client::encode;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, Output, column, items, print, text_at, wide};
use crate::pool_definition::{self, show_changes, show_result};
use crate::{Context, Extra, ListArgs, Reply, read_text};
use clap::Subcommand;
use node_api::collection::{SubmissionDecision, SubmissionView};
use reqwest::Method;
use serde_json::{Value, json};

pub(crate) const SUBMISSIONS: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("POOLS", "pools", Kind::Text),
    wide("POOL COUNT", "pool_count", Kind::Text),
    column("SOURCE", "source", Kind::Text),
    wide("FILE", "file", Kind::Text),
    column("PARTNER", "partner", Kind::Text),
    column("BY", "submitted_by", Kind::Text),
    column("AGE", "submitted_at", Kind::Age),
    column("STALE", "stale", Kind::Text),
    wide("NOTE", "note", Kind::Text),
    wide("DECIDED BY", "decided_by", Kind::Text),
    column("REASON", "reason", Kind::Text),
];

pub(crate) const VALUES: &[Column] = &[
    column("POOL", "pool", Kind::Text),
    column("SERVER CLASS", "server_class", Kind::Text),
    column("FIELD", "field", Kind::Text),
    column("VALUE", "used.value", Kind::Text),
    column("SOURCE", "used.source", Kind::Text),
    column("BY", "used.author", Kind::Text),
    wide("APPROVED BY", "used.approved_by", Kind::Text),
    column("AGE", "used.at", Kind::Age),
    column("OVERRULES", "overruled", Kind::Notes),
];

const PRECEDENCE: &[Column] = &[column("PRECEDENCE", "sources", Kind::Text)];

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum CollectionCommand {
    /// Adds or changes a pool from a filled-in form, or prints the form's JSON Schema.
    #[command(after_help = "Examples:\n  causeway pool form --schema\n  causeway pool form a100.json --dry-run")]
    Form {
        /// The form as JSON, or - for standard input.
        #[arg(required_unless_present = "schema")]
        file: Option<String>,
        /// Print the JSON Schema, with titles, units and choices.
        #[arg(long, conflicts_with = "file")]
        schema: bool,
        /// Check the form and show the changes, but make none.
        #[arg(long)]
        dry_run: bool,
        /// Hold the changes for a review.
        #[arg(long)]
        review: bool,
    },
    /// Reviews the definitions that were submitted.
    #[command(subcommand)]
    Submission(SubmissionCommand),
    /// Lists the values of server classes on which sources disagree.
    Conflicts {
        /// Only this pool.
        pool: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows or sets which source wins a conflict. Among the others the latest value wins, and discovery comes last.
    #[command(after_help = "Example:\n  causeway pool precedence manual,discovery")]
    Precedence {
        /// The sources, strongest first and separated by commas.
        #[arg(value_delimiter = ',', value_parser = ["discovery", "manual", "form", "api", "import"])]
        sources: Vec<String>,
    },
    /// Drops what one source has stated about a pool, wherever another source states a value too.
    #[command(after_help = "Example:\n  causeway pool forget a100 --source import")]
    Forget {
        /// The pool.
        pool: String,
        /// The source.
        #[arg(long, value_parser = ["manual", "form", "api", "import"])]
        source: String,
    },
}

/// The `pool submission` subcommands.
#[derive(Debug, Subcommand)]
pub enum SubmissionCommand {
    /// Lists submissions, newest first. Staff see only their partner's.
    List {
        /// Only submissions in this state.
        #[arg(long, value_parser = ["pending", "approved", "rejected", "withdrawn"])]
        state: Option<String>,
        /// Only those of this partner's staff.
        #[arg(long, value_name = "NAME")]
        partner: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows a submission with its differences from the current definitions.
    #[command(visible_alias = "get")]
    Show {
        /// The submission's number.
        id: u64,
    },
    /// Applies a submission, unless one of its pools has changed since.
    Approve {
        /// The submission's number.
        id: u64,
        /// Shown to the sender.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Rejects a submission.
    Reject {
        /// The submission's number.
        id: u64,
        /// Shown to the sender.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Takes back a submission of yours or of your partner.
    Withdraw {
        /// The submission's number.
        id: u64,
    },
}

/// Runs a subcommand.
pub async fn run(command: CollectionCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    let decide = async |id: u64, verb: &str, reason: Option<String>| {
        let path = format!("/v1/pool-submissions/{id}/{verb}");
        show_submission(output, client.post(&path, json!(SubmissionDecision { reason })).await?)
    };
    match command {
        CollectionCommand::Form { file: None, .. } => {
            print(&output.document(&client.get("/v1/pool-form", Vec::new()).await?)?)?;
        }
        CollectionCommand::Form { file: Some(file), dry_run, review, .. } => {
            let form: Value = serde_json::from_str(&read_text(&file, 1 << 20)?)
                .map_err(|error| CliError::usage(format!("{file}: not JSON: {error}")))?;
            let query = vec![("dry_run", Some(dry_run.to_string())), ("review", Some(review.to_string()))];
            show_result(
                output,
                client.call(Method::POST, "/v1/pool-form", Extra { query, ..Extra::json(&form) }).await?,
            )?;
        }
        CollectionCommand::Submission(SubmissionCommand::List { state, partner, list }) => {
            let query = [vec![("state", state), ("partner", partner)], list.query()].concat();
            output.list(&client.list("/v1/pool-submissions", query, list.all).await?, SUBMISSIONS, "id")?;
        }
        CollectionCommand::Submission(SubmissionCommand::Show { id }) => {
            show_submission(output, client.get(&format!("/v1/pool-submissions/{id}"), Vec::new()).await?)?;
        }
        CollectionCommand::Submission(SubmissionCommand::Approve { id, reason }) => {
            decide(id, "approve", reason).await?
        }
        CollectionCommand::Submission(SubmissionCommand::Reject { id, reason }) => {
            decide(id, "reject", Some(reason)).await?;
        }
        CollectionCommand::Submission(SubmissionCommand::Withdraw { id }) => decide(id, "withdraw", None).await?,
        CollectionCommand::Conflicts { pool, list } => {
            let query = [vec![("pool", pool)], list.query()].concat();
            let mut page = client.list("/v1/pool-conflicts", query, list.all).await?;
            if matches!(output.format, Format::Table | Format::Wide) {
                page["items"] = value_rows(&page);
            }
            output.list(&page, VALUES, "pool")?;
        }
        CollectionCommand::Precedence { sources } => {
            let precedence = if sources.is_empty() {
                client.get("/v1/pool-precedence", Vec::new()).await?
            } else {
                client.call(Method::PUT, "/v1/pool-precedence", Extra::json(&json!({ "sources": sources }))).await?
            };
            output.one(&precedence, PRECEDENCE, "sources")?;
        }
        CollectionCommand::Forget { pool, source } => {
            let path = format!("/v1/pool-definitions/{}/forget", encode(&pool));
            pool_definition::show(context, client.post(&path, json!({ "source": source })).await?, true)?;
        }
    }
    Ok(Exit::Ok)
}

/// The table rows of a list of values, with the overruled ones in words.
pub(crate) fn value_rows(values: &Value) -> Value {
    let in_words = |one: &Value| {
        let by = if one["author"].is_null() { String::new() } else { format!(" ({})", text_at(one, "author")) };
        format!("{} from {}{by}", text_at(one, "value"), text_at(one, "source"))
    };
    let row = |value: &Value| {
        let mut row = value.clone();
        row["overruled"] = items(&value["overruled"]).iter().map(in_words).collect();
        row
    };
    items(values).iter().map(row).collect()
}

pub(crate) fn show_submission(output: &Output, submission: Value) -> Result<(), CliError> {
    let submission = Reply::<SubmissionView>::parse(submission)?;
    let every: Vec<Column> = SUBMISSIONS.iter().map(|column| Column { wide: false, ..*column }).collect();
    output.one(&submission.json, &every, "id")?;
    if matches!(output.format, Format::Table | Format::Wide) && output.columns.is_empty() {
        print("\n")?;
        show_changes(&submission.changes)?;
    }
    submission.notes.iter().for_each(|note| output.say(format!("note: {note}")));
    if submission.stale {
        output.say("note: a pool has changed since it was submitted, so it can no longer be approved");
    } else if submission.decided_at.is_none() {
        output.say(format!("submission {} waits for a review; nothing has changed yet", submission.id));
    }
    Ok(())
}
