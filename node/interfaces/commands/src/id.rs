//! `id`: encodes, decodes, registers, revises, retires, resolves and searches identifiers.

use crate::client::{Extra, encode};
use crate::dict::client_or_builtin;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, thousandths, wide};
use crate::{Context, ListArgs, confirm, read_text};
use clap::{Args, Subcommand};
use cpi::dictionary::Dictionary;
use cpi::filter::Filter;
use node_api::codec::{Decoded, Encoded};
use node_api::identifiers::requests::{
    Consistency, DecodeRequest, IdentifierText, IdentifierTexts, NewIdentifier, ResolveRequest, RetireRequest,
};
use node_api::identifiers::{IdentifierView, StatisticsRow};
use node_api::problem::ApiError;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

pub(crate) const COLUMNS: &[Column] = &[
    column("KEY", "key", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("REV", "revision", Kind::Text),
    column("OWNER", "owner_region", Kind::Text),
    wide("INDEX", "index", Kind::Text),
    wide("COMMITTED", "committed_at", Kind::Age),
    wide("SUCCESSOR", "successor", Kind::Text),
    column("IDENTIFIER", "cpi", Kind::Text),
];

pub(crate) const DISPUTES: &[Column] = &[
    column("KEY", "key", Kind::Text),
    column("KIND", "kind", Kind::Text),
    column("RAISED BY", "raised_by", Kind::Text),
    column("AGE", "raised_at", Kind::Age),
    column("UPHELD", "upheld", Kind::Text),
    column("REASON", "reason", Kind::Text),
];

pub(crate) const DISPUTE_EVENTS: &[Column] = &[
    column("SEQ", "sequence", Kind::Text),
    column("AGE", "at", Kind::Age),
    column("EVENT", "event", Kind::Text),
    column("KEY", "key", Kind::Text),
    column("OWNER", "owner_region", Kind::Text),
    column("POOL", "pool", Kind::Text),
    wide("KIND", "kind", Kind::Text),
    column("REASON", "reason", Kind::Text),
];

pub(crate) const HISTORY: &[Column] = &[
    column("REV", "revision", Kind::Text),
    column("CHANGE", "change", Kind::Text),
    column("COMMITTED", "committed_at", Kind::Text),
    wide("INDEX", "index", Kind::Text),
    wide("BY", "owner", Kind::Text),
    column("IDENTIFIER", "cpi", Kind::Text),
];

pub(crate) const ENCODED: &[Column] = &[column("KEY", "key", Kind::Text), column("IDENTIFIER", "cpi", Kind::Text)];

pub(crate) const STATISTICS: &[Column] = &[
    column("GROUP", "group", Kind::Text),
    column("IDENTIFIERS", "identifiers", Kind::Text),
    column("SERVERS", "servers", Kind::Text),
    column("CHIPS", "chips", Kind::Text),
    column("CAPACITY", "capacity", Kind::Text),
];

pub(crate) const REGISTERED: &[Column] = &[
    column("KEY", "identifier.key", Kind::Text),
    column("STATE", "identifier.state|code", Kind::Text),
    column("IDENTIFIER", "cpi", Kind::Text),
    wide("DETAIL", "detail", Kind::Text),
];

/// The output of `id template`.
const TEMPLATE: &str = r#"{
  "enterprise": "PEXAMPLE1",
  "industry": "SJ6311",
  "city": "UDEFRA",
  "zone": "A01",
  "resource_type": "IC",
  "service_type": "JB",
  "capacity": "15824 TFLOPS FP16",
  "storage": "60 TB",
  "bandwidth": "100 Gbps",
  "chips": [{ "model": "NVH100S80", "count": 16 }],
  "server_type": "GP",
  "cpu_model": "INX8480P",
  "cores": 112,
  "memory": "2048 GiB",
  "server_storage": "30 TB",
  "servers": 2
}
"#;

/// The `id` subcommands.
#[derive(Debug, Subcommand)]
pub enum IdCommand {
    /// Encodes fields, given as JSON, into a canonical identifier.
    #[command(after_help = "Examples:\n  causeway id template > fields.json\n  causeway id encode fields.json\n  \
        causeway id decode CPI -o json | causeway id encode -")]
    Encode {
        /// File with the fields, or `-` for standard input.
        file: String,
    },
    /// Prints example fields for `id encode`.
    Template,
    /// Decodes an identifier into its fields. An error names the field, the offset and what was expected.
    Decode {
        /// The identifier, or `-` to read it from standard input.
        cpi: String,
    },
    /// Registers an identifier under this member.
    #[command(after_help = "Example:\n  causeway id register CPI")]
    Register {
        /// The identifier, or `-` to read it from standard input.
        cpi: String,
        /// The stable key. Required if the identifier's version is newer than the node can decode.
        #[arg(long, value_name = "KEY")]
        key: Option<String>,
        #[command(flatten)]
        write: WriteArgs,
    },
    /// Registers identifiers from a file, one per line, in signed batches of 500. Each succeeds or fails independently,
    /// and repeating a registration is not an error.
    #[command(after_help = "Example:\n  causeway id register-all identifiers.txt")]
    RegisterAll {
        /// File with the identifiers, or `-`. Empty lines and lines that start with `#` are ignored.
        file: String,
    },
    /// Writes a new revision of a registered identifier, with the same key and new attributes.
    Revise {
        /// The stable key.
        key: String,
        /// The new text.
        cpi: String,
        /// The revision to replace. Default: the current one.
        #[arg(long, value_name = "N")]
        revision: Option<u64>,
        #[command(flatten)]
        write: WriteArgs,
    },
    /// Retires an identifier; it keeps resolving, marked as retired.
    Retire {
        /// The stable key.
        key: String,
        /// The revision to retire. Default: the current one.
        #[arg(long, value_name = "N")]
        revision: Option<u64>,
        /// The key of a registered identifier that replaces it.
        #[arg(long, value_name = "KEY")]
        successor: Option<String>,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Looks up and describes identifiers by text, key, prefix or path.
    #[command(
        after_help = "Examples:\n  causeway id resolve KEY\n  causeway id resolve --prefix C91110108 --consistency linearizable"
    )]
    Resolve {
        /// Identifier or stable key. A chip that is not registered needs its whole identifier.
        #[arg(required_unless_present_any = ["prefix", "path"])]
        what: Option<String>,
        /// Resolve all identifiers with this prefix.
        #[arg(long, conflicts_with_all = ["what", "path"])]
        prefix: Option<String>,
        /// Resolve all identifiers with this path.
        #[arg(long, conflicts_with = "what")]
        path: Option<String>,
        /// Resolve as of this time, RFC 3339.
        #[arg(long, value_name = "TIME")]
        at: Option<String>,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Lists the open disputes of identifiers.
    Disputes {
        /// List instead when this region raised and cleared its disputes, newest first.
        #[arg(long)]
        events: bool,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows the registry entry of an identifier, and its disputes.
    #[command(visible_alias = "show")]
    Get {
        /// The stable key.
        key: String,
        /// Show the entry as of this time, RFC 3339.
        #[arg(long, value_name = "TIME", conflicts_with = "pending")]
        at: Option<String>,
        /// Show the pending claim if nothing is committed.
        #[arg(long)]
        pending: bool,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Searches by prefix and filter.
    #[command(
        after_help = "Examples:\n  causeway id search --filter 'chip_kind = GPU and fp16_pflops >= 1'\n  causeway id search --prefix C9111 --all -o name"
    )]
    Search {
        /// Prefix of the text.
        #[arg(long)]
        prefix: Option<String>,
        /// Filter expression. Pool status fields (`free_chips`, `region`, …) match each pool's last reported status.
        #[arg(long, value_name = "EXPR")]
        filter: Option<String>,
        /// `active`, `retired`, `all` (both), or `pending` (uncommitted claims of all members).
        #[arg(long)]
        state: Option<String>,
        #[command(flatten)]
        list: ListArgs,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Lists all revisions of an identifier.
    History {
        /// The stable key.
        key: String,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows counts and exact capacities, grouped by dimension.
    #[command(visible_alias = "statistics", after_help = "Example:\n  causeway id stats --group-by city,class")]
    Stats {
        /// Dimensions, separated by commas.
        #[arg(long, value_name = "NAMES")]
        group_by: Option<String>,
        /// Only identifiers that match.
        #[arg(long, value_name = "EXPR")]
        filter: Option<String>,
    },
}

/// Options of reads.
#[derive(Debug, Clone, Args)]
pub struct ReadArgs {
    /// `stale` reads the local replica; `linearizable` includes everything committed before the request.
    #[arg(long, value_parser = ["stale", "default", "linearizable"])]
    consistency: Option<String>,
}

/// Options of writes.
#[derive(Debug, Clone, Args)]
pub struct WriteArgs {
    /// Requests repeated with the same key take effect only once.
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
}

impl WriteArgs {
    fn headers(&self) -> Vec<(&'static str, String)> {
        self.idempotency_key.iter().map(|key| ("idempotency-key", key.clone())).collect()
    }
}

/// Whether the text is a stable key rather than an identifier.
fn is_key(text: &str) -> bool {
    text.parse::<cpi::ids::StableKey>().is_ok()
}

fn text_of(argument: &str) -> Result<String, CliError> {
    if argument == "-" { Ok(read_text("-", 64 << 10)?.trim().to_owned()) } else { Ok(argument.trim().to_owned()) }
}

/// Converts a local error into the problem that a node would return.
pub(crate) fn refused(error: impl Into<ApiError>) -> CliError {
    CliError::Problem(Box::new(error.into().into_problem("", "-".to_owned(), "")))
}

async fn encode_fields(context: &Context, file: &str) -> Result<Value, CliError> {
    let text = read_text(file, 1 << 20)?;
    let fields: Value =
        serde_json::from_str(&text).map_err(|error| CliError::usage(format!("{file}: not JSON: {error}")))?;
    match client_or_builtin(context)? {
        Some(client) => client.post("/v1/identifiers:encode", fields).await,
        None => Ok(json!(Encoded::of(fields, &Dictionary::latest()).map_err(refused)?)),
    }
}

async fn decode(context: &Context, text: &str) -> Result<Value, CliError> {
    match client_or_builtin(context)? {
        Some(client) => client.post("/v1/identifiers:decode", json!(DecodeRequest { cpi: text.to_owned() })).await,
        None => Ok(json!(Decoded::of(text, &Dictionary::latest()).map_err(refused)?)),
    }
}

/// Runs a subcommand.
pub async fn run(command: IdCommand, context: &Context) -> Result<Exit, CliError> {
    let output = &context.output;
    match &command {
        IdCommand::Encode { file } => {
            let answer = encode_fields(context, file).await?;
            output.one(&answer, ENCODED, "cpi")?;
            return Ok(Exit::Ok);
        }
        IdCommand::Template => {
            crate::output::print(TEMPLATE)?;
            return Ok(Exit::Ok);
        }
        IdCommand::Decode { cpi } => {
            describe(context, &decode(context, &text_of(cpi)?).await?)?;
            return Ok(Exit::Ok);
        }
        _ => {}
    }
    let client = context.client()?;
    match command {
        IdCommand::Encode { .. } | IdCommand::Template | IdCommand::Decode { .. } => {}
        IdCommand::Register { cpi, key, write } => {
            let extra = Extra { headers: write.headers(), ..Extra::json(&NewIdentifier { cpi: text_of(&cpi)?, key }) };
            let answer = client.call_as::<IdentifierView>(Method::POST, "/v1/identifiers", extra).await?;
            output.one(&answer.json, COLUMNS, "key")?;
            if answer.state == "pending" {
                output.say("accepted here and durable; it is committed once the registry has a quorum");
                output.say("list pending claims: causeway id search --state pending");
            }
            output.next(format!("causeway id resolve {}", answer.key));
        }
        IdCommand::RegisterAll { file } => return register_all(context, &file).await,
        IdCommand::Revise { key, cpi, revision, write } => {
            let mut headers = write.headers();
            headers.push(("if-match", etag(&client, &key, revision).await?));
            let extra = Extra { headers, ..Extra::json(&IdentifierText { cpi: text_of(&cpi)? }) };
            let answer = client.call(Method::PUT, &format!("/v1/identifiers/{}", encode(&key)), extra).await?;
            output.one(&answer, COLUMNS, "key")?;
        }
        IdCommand::Retire { key, revision, successor, yes } => {
            confirm(&format!("retire {key}"), yes)?;
            let headers = vec![("if-match", etag(&client, &key, revision).await?)];
            let extra = Extra { headers, ..Extra::json(&RetireRequest { successor }) };
            let answer = client.call(Method::POST, &format!("/v1/identifiers/{}/retire", encode(&key)), extra).await?;
            output.one(&answer, COLUMNS, "key")?;
        }
        IdCommand::Resolve { what, prefix, path, at, read } => {
            let consistency = match read.consistency.as_deref() {
                Some("stale") => Consistency::Stale,
                Some("linearizable") => Consistency::Linearizable,
                _ => Consistency::Default,
            };
            let mut request = ResolveRequest { prefix, path, at, consistency, ..ResolveRequest::default() };
            match what {
                Some(text) if is_key(&text) => request.key = Some(text),
                Some(text) => request.cpi = Some(text_of(&text)?),
                None => {}
            }
            let answer = client.post("/v1/identifiers:resolve", json!(request)).await?;
            describe(context, &answer)?;
        }
        IdCommand::Get { key, at, pending, read } => {
            let pending = pending.then(|| "true".to_owned());
            let query = vec![("at", at), ("pending", pending), ("consistency", read.consistency)];
            let answer = client.get_as::<IdentifierView>(&format!("/v1/identifiers/{}", encode(&key)), query).await?;
            output.one(&with_status(output, answer.json.clone()), COLUMNS, "key")?;
            if matches!(output.format, Format::Table | Format::Wide)
                && output.columns.is_empty()
                && !answer.disputes.is_empty()
            {
                crate::output::print(&format!(
                    "\n{}",
                    output.list_text(&answer.json["disputes"], &DISPUTES[1..], "kind")?
                ))?;
            }
            if let Some(refused) = &answer.refused {
                output.say(format!("your pending {} was refused: {}", refused.change, refused.detail));
            }
        }
        IdCommand::Search { prefix, filter, state, list, read } => {
            let mut query = list.query();
            let wanted = filter.clone();
            query.extend([("prefix", prefix), ("filter", filter), ("state", state), ("consistency", read.consistency)]);
            let page = client.list_as::<IdentifierView>("/v1/identifiers", query, list.all).await?;
            let mut shown = page.json.clone();
            shown["items"] = page.rows().map(|(_, row)| with_status(output, row.clone())).collect();
            output.list(&shown, COLUMNS, "key")?;
            let is_whole = list.page_token.is_none() && page.next_page_token.is_none();
            if let Some(filter) = wanted
                && is_whole
                && page.items.is_empty()
                && matches!(output.format, Format::Table | Format::Wide)
            {
                // Only needed for a hint, so errors are ignored.
                if let Ok(sums) = client.list_as::<StatisticsRow>("/v1/identifiers:statistics", Vec::new(), false).await
                {
                    output.say(unmatched(&filter, sums.items.first().map_or(0, |all| all.identifiers)));
                }
            }
        }
        IdCommand::Disputes { events: false, list } => {
            output.list(&client.list("/v1/identifier-disputes", list.query(), list.all).await?, DISPUTES, "key")?;
        }
        IdCommand::Disputes { events: true, list } => {
            let page = client.list("/v1/identifier-dispute-events", list.query(), list.all).await?;
            output.list(&page, DISPUTE_EVENTS, "sequence")?;
        }
        IdCommand::History { key, list } => {
            let path = format!("/v1/identifiers/{}/history", encode(&key));
            let page = client.list(&path, list.query(), list.all).await?;
            output.list(&page, HISTORY, "revision")?;
        }
        IdCommand::Stats { group_by, filter } => {
            let query = vec![("group_by", group_by), ("filter", filter)];
            let mut page = client.list_as::<StatisticsRow>("/v1/identifiers:statistics", query, false).await?;
            if matches!(output.format, Format::Table | Format::Wide) {
                page.json["items"] = page.items.iter().map(statistics_row).collect();
            }
            output.list(&page.json, STATISTICS, "group")?;
        }
    }
    Ok(Exit::Ok)
}

/// Tables show `disputed` as an identifier's state.
fn with_status(output: &crate::Output, mut identifier: Value) -> Value {
    if identifier["disputed"] == true && matches!(output.format, Format::Table | Format::Wide) {
        identifier["state"] = "disputed".into();
    }
    identifier
}

/// The hint for a filtered search with no results.
pub(super) fn unmatched(filter: &str, registered: u64) -> String {
    let why = if Filter::parse(filter).is_ok_and(|filter| filter.needs_status()) {
        "the filter asks for the status of pools, which is not in the registry: `causeway pool list` shows it"
    } else {
        "`causeway id decode` shows the fields of an identifier"
    };
    format!(
        "the search matches none of {registered} registered identifiers; {why}; docs/reference/filters.md lists all fields"
    )
}

/// The response to a batch registration. The API's `RegisterResults` cannot be deserialized: its codes are `&'static str`.
#[derive(Deserialize)]
struct BatchResponse {
    results: Vec<BatchRow>,
}

/// One result as the node sent it, plus the identifier that it belongs to.
#[derive(Clone, Serialize, Deserialize)]
struct BatchRow {
    #[serde(default)]
    cpi: String,
    /// The problem code, if the identifier was refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<String>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

/// Registers the lines of a file, in batches as large as one registry command allows.
async fn register_all(context: &Context, file: &str) -> Result<Exit, CliError> {
    let text = read_text(file, 64 << 20)?;
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let lines: Vec<&str> = lines.collect();
    if lines.is_empty() {
        return Err(CliError::usage(format!("{file}: there are no identifiers in it")));
    }
    let client = context.client()?;
    let mut all = Vec::with_capacity(lines.len());
    for cpis in lines.chunks(consensus_registry::command::REGISTRATIONS_MAX) {
        let request = IdentifierTexts { cpis: cpis.iter().map(|cpi| (*cpi).to_owned()).collect() };
        let answer = client.post_as::<BatchResponse>("/v1/identifiers:register", &request).await?;
        all.extend(answer.results.iter().zip(request.cpis).map(|(row, cpi)| BatchRow { cpi, ..row.clone() }));
    }
    let refused = all.iter().filter(|row| row.code.is_some()).count();
    context.output.list(&json!({ "items": all }), REGISTERED, "identifier.key")?;
    if refused == 0 {
        return Ok(Exit::Ok);
    }
    context.output.say(format!("{refused} of {} were refused: use -o wide to see why", lines.len()));
    Ok(Exit::Failed)
}

/// Builds a table row: the group as `city=G110100`, and one capacity per precision (precisions are never summed).
fn statistics_row(statistics: &StatisticsRow) -> Value {
    let group: Vec<String> = statistics.group.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let capacity: Vec<String> = statistics
        .capacity_gflops
        .iter()
        .map(|(precision, gflops)| format!("{} TFLOPS {precision}", thousandths(*gflops)))
        .collect();
    let mut row = json!(statistics);
    row["group"] = json!(if group.is_empty() { "all".to_owned() } else { group.join(", ") });
    row["capacity"] = json!(capacity.join(", "));
    row
}

/// Returns the ETag of `revision`, or fetches the identifier's current ETag.
async fn etag(client: &crate::Client, key: &str, revision: Option<u64>) -> Result<String, CliError> {
    if let Some(revision) = revision {
        return Ok(format!("\"{revision}\""));
    }
    let path = format!("/v1/identifiers/{}", encode(key));
    let (_, headers) = client.call_with_headers(Method::GET, &path, Extra::default()).await?;
    let tag = headers.get("etag").and_then(|value| value.to_str().ok());
    Ok(tag.ok_or_else(|| CliError::NotFound(format!("{key} has no revision to change")))?.to_owned())
}

/// Prints a description. It is a tree, so the table formats print YAML.
fn describe(context: &Context, answer: &Value) -> Result<(), CliError> {
    use crate::output::{Output, print};
    let format = match context.output.format {
        Format::Json => Format::Json,
        Format::Name => return print(&context.output.list_text(answer, &[], "key|identifier.key")?),
        _ => Format::Yaml,
    };
    print(&Output { format, ..context.output.clone() }.document(answer)?)
}
