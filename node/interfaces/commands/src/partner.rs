//! `partner`: suppliers without a node, their documents, their review and their statements.

use crate::billing::sponsor::{self, SponsorCommand};
use crate::client::encode;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, Output, column, items, print, wide};
use crate::{Client, Context, Extra, ListArgs, confirm, confirm_overwrite, read_bytes};
use clap::{Args, Subcommand};
use futures::TryStreamExt as _;
use jiff::civil::Date;
use node_api::partners::{
    DOCUMENT_BYTES_MAX, PartnerAction, PartnerApplication, PartnerChange, PartnerContact, PartnerDecision, PartnerView,
};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The backends that a node has even while it does not list them.
const BUILT_IN: [&str; 3] = ["fake", "local", "manual"];

pub(crate) const COLUMNS: &[Column] = &[
    column("PARTNER", "name", Kind::Text),
    column("LEGAL NAME", "legal_name", Kind::Text),
    column("ENTERPRISE", "enterprise", Kind::Text),
    wide("SPONSOR", "sponsor", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("QUALIFIED UNTIL", "qualified_until", Kind::Text),
    wide("STAFF", "staff", Kind::Text),
    wide("BACKENDS", "backends", Kind::Text),
    wide("REVIEW REQUIRED", "review_required", Kind::Text),
    column("REVISION", "revision", Kind::Text),
];

const CONTACTS: &[Column] = &[
    column("CONTACT", "name", Kind::Text),
    column("EMAIL", "email", Kind::Text),
    column("PHONE", "phone", Kind::Text),
];

pub(crate) const DOCUMENTS: &[Column] = &[
    column("DOCUMENT", "id", Kind::Text),
    column("KIND", "kind", Kind::Text),
    column("FILE", "file_name", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("FROM", "valid_from", Kind::Text),
    column("UNTIL", "valid_until", Kind::Text),
    column("ACCEPTED BY", "accepted_by", Kind::Text),
];

const HISTORY: &[Column] = &[
    column("AGE", "at", Kind::Age),
    column("USER", "user", Kind::Text),
    column("EVENT", "event", Kind::Text),
    column("REASON", "reason", Kind::Text),
];

const STATEMENT: &[Column] = &[
    column("MONTH", "month", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("RUNS", "runs", Kind::Text),
    column("CORE-H", "core_hours", Kind::Text),
    column("CHIP-H", "chip_hours", Kind::Text),
    column("AMOUNT", "amount", Kind::Text),
    wide("REBATES", "rebate", Kind::Text),
    wide("MARGIN", "margin", Kind::Text),
    wide("EARNED", "earned", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
];

const ACCOUNT: &[Column] = &[
    column("MONTH", "month", Kind::Text),
    column("OPENING", "opening", Kind::Text),
    column("REVENUE", "revenue", Kind::Text),
    column("REBATES", "rebate", Kind::Text),
    column("MARGIN", "margin", Kind::Text),
    column("PAYOUTS", "payout", Kind::Text),
    column("BALANCE", "balance", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
];

/// The `partner` subcommands.
#[derive(Debug, Subcommand)]
pub enum PartnerCommand {
    /// Lists partners. Staff see only their own.
    List(ListArgs),
    /// Shows a partner with its contacts, documents and history.
    #[command(visible_alias = "get")]
    Show {
        /// The partner.
        partner: String,
    },
    /// Applies for a partnership, with this region as the sponsor.
    #[command(after_help = "Example:\n  \
        causeway partner apply acme --legal-name Acme --enterprise C91210231MA00CP027A --contact Sales,sales@example.com")]
    Apply(Details),
    /// Changes a partner. Each option replaces the whole list. Staff may change only the contacts.
    Change {
        #[command(flatten)]
        details: Details,
        /// Whether the definitions that its staff send wait for a review.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        review_required: Option<bool>,
        /// Fail unless the partner is at this revision.
        #[arg(long, value_name = "N")]
        revision: Option<u64>,
    },
    /// Uploads a qualification document. It counts once the partner is approved with it.
    #[command(
        after_help = "Example:\n  causeway partner upload acme licence.pdf --kind licence --valid-until 2030-06-30"
    )]
    Upload {
        /// The partner.
        partner: String,
        /// The file, or - for standard input.
        file: String,
        /// What it proves. A renewal has the same kind.
        #[arg(long, default_value = "qualification")]
        kind: String,
        /// Its first day, in UTC.
        #[arg(long, value_name = "YYYY-MM-DD")]
        valid_from: Option<Date>,
        /// Its last day, in UTC. Default: it does not expire.
        #[arg(long, value_name = "YYYY-MM-DD")]
        valid_until: Option<Date>,
    },
    /// Saves a document in a file.
    Download {
        /// The partner.
        partner: String,
        /// The document's number.
        document: u64,
        /// The file to write.
        file: PathBuf,
        /// Overwrite an existing file without asking.
        #[arg(short, long)]
        yes: bool,
    },
    /// Removes a document.
    RemoveDocument {
        /// The partner.
        partner: String,
        /// The document's number.
        document: u64,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Shows each month's revenue, rebates, margin and payouts, and what the partner is owed.
    #[command(
        visible_alias = "statements",
        after_help = "Example:\n  causeway partner statement acme --month 2026-03 --csv"
    )]
    Statement(StatementArgs),
    /// Marks an application as being reviewed.
    Review(Decision),
    /// Accepts all of a partner's documents, and approves its application or renewal.
    Approve(Decision),
    /// Rejects an application.
    Reject(Decision),
    /// Stops new work in a partner's pools, and cancels its orders that have not started. Runs continue.
    Suspend(Decision),
    /// Ends a suspension.
    Resume(Decision),
    /// Ends a partnership permanently, and cancels its orders that have not started. Runs continue.
    End {
        #[command(flatten)]
        decision: Decision,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    #[command(flatten)]
    Sponsor(SponsorCommand),
}

/// A partner's details.
#[derive(Debug, Args)]
pub struct Details {
    /// The partner's short name.
    partner: String,
    /// Its registered name.
    #[arg(long, value_name = "TEXT")]
    legal_name: Option<String>,
    /// Its enterprise code, as in identifiers.
    #[arg(long, value_name = "CODE")]
    enterprise: Option<String>,
    /// A name, then a mail address, a telephone number or both. May be repeated.
    #[arg(long, value_name = "NAME,EMAIL,PHONE", value_parser = contact)]
    contact: Vec<PartnerContact>,
    /// The users who work for it. They also need the role `supplier`.
    #[arg(long, value_name = "USERS", value_delimiter = ',')]
    staff: Option<Vec<String>>,
    /// The backends on which its staff may define pools.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    backends: Option<Vec<String>>,
}

/// The options of `partner statement`.
#[derive(Debug, Args)]
pub struct StatementArgs {
    /// The partner.
    partner: String,
    /// Only this month.
    #[arg(long, value_name = "YYYY-MM", value_parser = month, conflicts_with_all = ["from", "to"])]
    month: Option<String>,
    /// The first month. Default: 12 months are shown.
    #[arg(long, value_name = "YYYY-MM")]
    from: Option<String>,
    /// The last month. Default: the current one.
    #[arg(long, value_name = "YYYY-MM")]
    to: Option<String>,
    /// Write CSV.
    #[arg(long)]
    csv: bool,
}

/// A reviewer's decision.
#[derive(Debug, Args)]
pub struct Decision {
    /// The partner.
    partner: String,
    /// Shown to the partner. Needed to reject, suspend or end.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Fail unless the partner is at this revision, such as the one that you reviewed.
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
}

fn contact(text: &str) -> Result<PartnerContact, String> {
    let mut parts = text.split([',', '，']).map(str::trim);
    let mut contact = PartnerContact { name: parts.next().unwrap_or_default().to_owned(), email: None, phone: None };
    for part in parts.filter(|part| !part.is_empty()) {
        let is_email = part.contains('@');
        let field = if is_email { &mut contact.email } else { &mut contact.phone };
        if field.replace(part.to_owned()).is_some() || !is_email && !part.contains(|c: char| c.is_ascii_digit()) {
            return Err("expected a name, then at most one mail address and one telephone number".to_owned());
        }
    }
    Ok(contact)
}

fn month(text: &str) -> Result<String, String> {
    let first_day = format!("{text}-01").parse::<Date>();
    first_day.map(|_| text.to_owned()).map_err(|_| "expected a month, as in 2026-03".to_owned())
}

/// Warns of staff and backends that do not exist. They are not refused, because they may be added later.
async fn warn_of_unknown_names(client: &Client, output: &Output, partner: &Value) {
    let lists = [("staff", "user", "/v1/users", &[][..]), ("backends", "backend", "/v1/adapters", &BUILT_IN[..])];
    for (field, noun, path, built_in) in lists.into_iter().filter(|list| partner[list.0] != json!([])) {
        // The caller may lack the permission to list them.
        let Ok(page) = client.list(path, Vec::new(), true).await else { continue };
        let listed = items(&page);
        let known: BTreeSet<&str> =
            listed.iter().filter_map(|item| item["name"].as_str()).chain(built_in.iter().copied()).collect();
        let choices = match field {
            "backends" => format!("; this node has {}", known.iter().copied().collect::<Vec<_>>().join(", ")),
            _ => String::new(),
        };
        for name in partner[field].as_array().into_iter().flatten().filter_map(Value::as_str) {
            if !known.contains(name) {
                output.say(format!("warning: there is no {noun} {name:?} yet{choices}"));
            }
        }
    }
}

fn names(list: Option<Vec<String>>) -> Option<BTreeSet<String>> {
    Some(list?.into_iter().filter(|name| !name.is_empty()).collect())
}

fn path(partner: &str) -> String {
    format!("/v1/partners/{}", encode(partner))
}

/// Runs a subcommand.
pub async fn run(command: PartnerCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    let decide = async |action, Decision { partner, reason, revision }: Decision| {
        client.post(&format!("{}/decisions", path(&partner)), json!(PartnerDecision { action, reason, revision })).await
    };
    let mut lists: &[(&str, &[Column])] = &[("documents", DOCUMENTS)];
    let sets_names = matches!(&command, PartnerCommand::Apply(details) | PartnerCommand::Change { details, .. }
        if details.staff.is_some() || details.backends.is_some());
    let partner: Value = match command {
        PartnerCommand::List(list) => {
            output.list(&client.list("/v1/partners", list.query(), list.all).await?, COLUMNS, "name")?;
            return Ok(Exit::Ok);
        }
        PartnerCommand::Sponsor(command) => return sponsor::run(command, context).await,
        PartnerCommand::Statement(arguments) => return statement(arguments, context).await.map(|()| Exit::Ok),
        PartnerCommand::Show { partner } => {
            lists = &[("contacts", CONTACTS), ("documents", DOCUMENTS), ("history", HISTORY)];
            client.get(&path(&partner), Vec::new()).await?
        }
        PartnerCommand::Apply(Details {
            partner: name,
            legal_name,
            enterprise,
            contact: contacts,
            staff,
            backends,
        }) => {
            let (Some(legal_name), Some(enterprise), false) = (legal_name, enterprise, contacts.is_empty()) else {
                return Err(CliError::usage("an application needs --legal-name, --enterprise and --contact"));
            };
            let [staff, backends] = [staff, backends].map(|list| names(list).unwrap_or_default());
            let application = PartnerApplication { name, legal_name, enterprise, contacts, staff, backends };
            client.post("/v1/partners", json!(application)).await?
        }
        PartnerCommand::Change { details, review_required, revision } => {
            let Details { partner, legal_name, enterprise, contact, staff, backends } = details;
            let revision = match revision {
                Some(revision) => revision,
                None => client.get_as::<PartnerView>(&path(&partner), Vec::new()).await?.revision,
            };
            let (contacts, staff, backends) = ((!contact.is_empty()).then_some(contact), names(staff), names(backends));
            let change = PartnerChange { revision, legal_name, enterprise, contacts, staff, backends, review_required };
            client.call(Method::PATCH, &path(&partner), Extra::json(&change)).await?
        }
        PartnerCommand::Upload { partner, file, kind, valid_from, valid_until } => {
            let content = read_bytes(&file, DOCUMENT_BYTES_MAX as u64)?;
            let [from, until] = [valid_from, valid_until].map(|day| day.map(|day| day.to_string()));
            let name = crate::file_name(&file);
            let query = vec![("kind", Some(kind)), ("file_name", name), ("valid_from", from), ("valid_until", until)];
            client.post_bytes(&format!("{}/documents", path(&partner)), query, content).await?
        }
        PartnerCommand::Download { partner, document, file, yes } => {
            let (_, pieces) = client.bytes(&format!("{}/documents/{document}", path(&partner)), Vec::new()).await?;
            let content = pieces.try_collect::<Vec<_>>().await?.concat();
            confirm_overwrite(&file, yes)?;
            std::fs::write(&file, content).map_err(|error| CliError::usage(format!("{}: {error}", file.display())))?;
            return Ok(Exit::Ok);
        }
        PartnerCommand::RemoveDocument { partner, document, yes } => {
            confirm(&format!("remove document {document} of partner {partner}"), yes)?;
            client.call(Method::DELETE, &format!("{}/documents/{document}", path(&partner)), Extra::default()).await?
        }
        PartnerCommand::Review(decision) => decide(PartnerAction::Review, decision).await?,
        PartnerCommand::Approve(decision) => decide(PartnerAction::Approve, decision).await?,
        PartnerCommand::Reject(decision) => decide(PartnerAction::Reject, decision).await?,
        PartnerCommand::Suspend(decision) => decide(PartnerAction::Suspend, decision).await?,
        PartnerCommand::Resume(decision) => decide(PartnerAction::Resume, decision).await?,
        PartnerCommand::End { decision, yes } => {
            confirm(&format!("end the partnership with {}", decision.partner), yes)?;
            decide(PartnerAction::End, decision).await?
        }
    };
    if sets_names {
        warn_of_unknown_names(&client, output, &partner).await;
    }
    let every: Vec<Column> = COLUMNS.iter().map(|column| Column { wide: false, ..*column }).collect();
    output.one(&partner, &every, "name")?;
    if matches!(output.format, Format::Table | Format::Wide) && output.columns.is_empty() {
        for (field, columns) in lists.iter().filter(|(field, _)| partner[field] != json!([])) {
            print(&format!("\n{}", output.list_text(&partner[field], columns, "name")?))?;
        }
    }
    Ok(Exit::Ok)
}

async fn statement(arguments: StatementArgs, context: &Context) -> Result<(), CliError> {
    let StatementArgs { partner, month, from, to, csv } = arguments;
    let (client, output) = (context.client()?, &context.output);
    let (path, query) =
        (format!("{}/statements", path(&partner)), vec![("from", from.or(month.clone())), ("to", to.or(month))]);
    if csv {
        let (_, pieces) = client.bytes(&format!("{path}:export"), query).await?;
        let content = pieces.try_collect::<Vec<_>>().await?.concat();
        crate::spreadsheet::mark_utf8()?;
        return print(&crate::terminal::lines(&String::from_utf8_lossy(&content)));
    }
    let page = client.list(&path, query, true).await?;
    if !matches!(output.format, Format::Table | Format::Wide) {
        return output.list(&page, STATEMENT, "period.name");
    }
    let (mut rows, mut accounts) = (Vec::new(), Vec::new());
    for statement in items(&page) {
        for mut account in items(&statement["accounts"]).iter().cloned() {
            account["month"] = statement["period"]["name"].clone();
            accounts.push(account);
        }
        for (index, line) in items(&statement["lines"]).iter().chain(items(&statement["totals"])).enumerate() {
            let mut row = line.clone();
            for (name, figure) in statement["shares"][index].as_object().into_iter().flatten() {
                row[name] = figure.clone();
            }
            let mut row = crate::billing::with_decimals(output, row);
            row["month"] = statement["period"]["name"].clone();
            row["pool"] = line.get("pool").cloned().unwrap_or_else(|| "(total)".into());
            rows.push(row);
        }
    }
    output.list(&rows.into(), STATEMENT, "month")?;
    if accounts.is_empty() { Ok(()) } else { crate::billing::print_table(output, "Account", &accounts, ACCOUNT) }
}
