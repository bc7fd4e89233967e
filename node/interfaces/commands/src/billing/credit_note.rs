//! `credit-note`, and the `receipt` verbs that create credit notes.

use super::receipt::find;
use super::{print_page, with_decimals};
use crate::output::{Column, Kind, column, wide};
use crate::{CliError, Context, Exit, ListArgs, Reply, confirm, encode};
use clap::{Args, Subcommand};
use consensus_billing::money::{decimal, parse_micro};
use jiff::Timestamp;
use node_api::billing::credit_notes::{CreditNoteState, CreditNoteView, IncidentCreditView};
use serde_json::json;

const COLUMNS: &[Column] = &[
    column("ID", "id", Kind::Text),
    wide("RECEIPT", "receipt", Kind::Text),
    wide("PROJECT", "project", Kind::Text),
    column("BUYER", "buyer", Kind::Text),
    column("PROVIDER", "provider", Kind::Text),
    column("CAUSE", "cause", Kind::Text),
    column("AMOUNT", "amount", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
    column("STATE", "state", Kind::Text),
    wide("AGE", "created_at", Kind::Age),
    wide("REQUESTED BY", "requested_by", Kind::Text),
    wide("DECIDED BY", "decided_by", Kind::Text),
    column("NOTE", "note", Kind::Text),
    column("REPLY", "reply", Kind::Text),
];

/// The `credit-note` subcommands.
#[derive(Debug, Subcommand)]
pub enum CreditNoteCommand {
    /// Lists the credits that buyers have asked for and that providers have given.
    #[command(after_help = "Example:\n  causeway credit-note list --state requested")]
    List {
        /// Only those for the runs of this task.
        #[arg(long, value_name = "ID")]
        task: Option<String>,
        /// Only those in this state.
        #[arg(long, value_parser = ["requested", "approved", "issued", "rejected", "withdrawn"])]
        state: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// As the provider, grants a credit.
    Approve {
        /// The credit note's id.
        id: String,
        /// Grant only this much, in the receipt's currency.
        #[arg(long, value_parser = parse_micro, allow_negative_numbers = true)]
        amount: Option<u64>,
        /// A reply to the buyer.
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// As the provider, refuses a credit that is not issued yet.
    Reject {
        /// The credit note's id.
        id: String,
        /// The reason, which the buyer reads.
        #[arg(long, value_name = "TEXT")]
        note: String,
    },
    /// As the buyer, takes a request back.
    Withdraw {
        /// The credit note's id.
        id: String,
    },
}

/// The arguments of `receipt dispute`.
#[derive(Debug, Args)]
pub struct DisputeArgs {
    /// The receipt's id, or a task's id for its last run.
    id: String,
    /// The reason, which the provider reads.
    #[arg(long, value_name = "TEXT")]
    note: String,
    /// The reduction to ask for, in the receipt's currency. Default: the whole amount.
    #[arg(long, value_name = "AMOUNT", value_parser = parse_micro, allow_negative_numbers = true)]
    credit: Option<u64>,
}

/// The arguments of `receipt credit`.
#[derive(Debug, Args)]
pub struct IncidentArgs {
    /// The incident's start, with its UTC offset.
    #[arg(long, value_name = "TIME", value_parser = time)]
    from: Timestamp,
    /// Its end.
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Timestamp,
    /// The reason, which both parties sign.
    #[arg(long, value_name = "TEXT")]
    note: String,
    /// Only the runs in this pool.
    #[arg(long, value_name = "NAME")]
    pool: Option<String>,
    /// Only the runs that this region bought.
    #[arg(long, value_name = "REGION")]
    partner: Option<String>,
    /// The part of the charge to credit.
    #[arg(long, default_value_t = 100.0, value_parser = percent)]
    percent: f64,
    /// Credit all the time of each run that the incident touched.
    #[arg(long)]
    whole_runs: bool,
    /// Only show the credits.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
}

/// Takes no ages or local times, so that a repeated command names the same span.
fn time(text: &str) -> Result<Timestamp, &'static str> {
    text.parse().map_err(|_| "expected a time with its UTC offset, such as 2026-01-31T09:30+08:00")
}

fn percent(text: &str) -> Result<f64, &'static str> {
    let number = text.trim_end_matches('%').parse().ok().filter(|percent| *percent > 0.0 && *percent <= 100.0);
    number.ok_or("expected a number above 0 and at most 100")
}

fn show(context: &Context, note: Reply<CreditNoteView>) -> Result<Exit, CliError> {
    let output = &context.output;
    let columns: Vec<Column> = COLUMNS.iter().map(|column| Column { wide: false, ..*column }).collect();
    output.one(&with_decimals(output, note.json.clone()), &columns, "id")?;
    match note.state {
        CreditNoteState::Requested => output.say(format!("the charge stands until {} approves", note.provider)),
        CreditNoteState::Approved => output.say("it is issued once both regions have signed the run's final receipt"),
        _ => {}
    }
    Ok(Exit::Ok)
}

/// Runs a subcommand.
pub async fn run(command: CreditNoteCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    let (id, verb, body) = match command {
        CreditNoteCommand::List { task, state, list } => {
            let mut query = list.query();
            query.extend([("task", task), ("state", state)]);
            let page = client.list_as::<CreditNoteView>("/v1/credit-notes", query, list.all).await?;
            print_page(&context.output, page.json.clone(), COLUMNS, "id")?;
            for note in &page.items {
                if let Some(why) = &note.undelivered {
                    context.output.say(format!("{} has not reached {}: {why}", note.id, note.provider));
                }
            }
            return Ok(Exit::Ok);
        }
        CreditNoteCommand::Approve { id, amount, note } => {
            (id, "approve", json!({ "amount_micro": amount, "note": note }))
        }
        CreditNoteCommand::Reject { id, note } => (id, "reject", json!({ "note": note })),
        CreditNoteCommand::Withdraw { id } => (id, "withdraw", json!({})),
    };
    show(context, client.post_as(&format!("/v1/credit-notes/{}/{verb}", encode(&id)), &body).await?)
}

pub(super) async fn dispute(
    DisputeArgs { id, note, credit }: DisputeArgs,
    context: &Context,
) -> Result<Exit, CliError> {
    let client = context.client()?;
    let path = format!("/v1/receipts/{}/dispute", encode(&find(&client, &id).await?.id));
    show(context, client.post_as(&path, &json!({ "note": note, "amount_micro": credit })).await?)
}

pub(super) async fn credit(arguments: IncidentArgs, context: &Context) -> Result<Exit, CliError> {
    let IncidentArgs { from, until, note, pool, partner, percent, whole_runs, dry_run, yes } = arguments;
    let (client, output) = (context.client()?, &context.output);
    let mut body = json!({
        "from": from.to_string(), "until": until.to_string(), "note": note, "pool": pool, "partner": partner,
        "percent": percent, "whole_runs": whole_runs, "dry_run": true,
    });
    let mut found: Reply<IncidentCreditView> = client.post_as("/v1/credit-notes", &body).await?;
    let totals: Vec<String> =
        found.totals.iter().map(|(currency, micro)| format!("{} {currency}", decimal((*micro).into()))).collect();
    let summary = format!("{} on {} runs", totals.join(" and "), found.items.len());
    if !dry_run && found.items.len() as u64 > found.repeated {
        confirm(&format!("crediting {summary}"), yes)?;
        body["dry_run"] = json!(false);
        found = client.post_as("/v1/credit-notes", &body).await?;
    }
    print_page(output, found.json.clone(), COLUMNS, "id")?;
    output.say(match (found.items.is_empty(), dry_run) {
        (true, _) => "no run was charged in that time".to_owned(),
        (false, true) => format!("this would credit {summary}; nothing was changed"),
        (false, false) => format!("approved {summary}; a task that still runs is credited when it ends"),
    });
    if found.repeated > 0 {
        output
            .say(format!("{} of them already had a credit note for this span, and get no second one", found.repeated));
    }
    Ok(Exit::Ok)
}
