//! `statement`: lists, shows, closes, approves and verifies monthly statements.

use super::receipt::{check_keys, key};
use super::{MonthFilter, is_table, print_table};
use crate::output::{Column, Kind, column, items, wide};
use crate::{CliError, Context, Exit, ListArgs, Output, Reply, confirm, encode, read_text};
use clap::Subcommand;
use consensus_base::time::Timestamp;
use consensus_billing::money::decimal;
use consensus_billing::period::{Calendar, Period};
use data_encoding::HEXLOWER;
use node_api::billing::ReceiptSide;
use node_api::billing::statement::{ClosePeriod, StatementApproval, StatementView};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const FILE_BYTES_MAX: u64 = 4 << 20;

const COLUMNS: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("PERIOD", "period", Kind::Text),
    column("PROVIDER", "provider", Kind::Text),
    column("BUYER", "buyer", Kind::Text),
    column("TOTAL", "total", Kind::Notes),
    column("STATE", "state", Kind::Text),
    wide("DISPUTE", "dispute.ground", Kind::Text),
    wide("TAX", "tax_rate", Kind::Text),
    wide("ISSUED", "terms.issued_at", Kind::Text),
    wide("DUE", "terms.due_at", Kind::Text),
];

const LINES: &[Column] = &[
    column("POOL", "pool", Kind::Text),
    column("CLASS", "class", Kind::Text),
    column("RUNS", "runs", Kind::Text),
    column("BILLED", "billed", Kind::Text),
    column("AMOUNT", "amount", Kind::Text),
    column("REBATE", "rebate", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
    column("FREE", "free", Kind::Notes),
];

/// Only what the signatures cover: member ids, but no names of regions.
const VERIFIED: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("TOTAL", "total", Kind::Notes),
    column("PROVIDER", "provider_member", Kind::Text),
    column("PROVIDER KEY", "provider_keys", Kind::Text),
    column("BUYER", "buyer_member", Kind::Text),
    column("BUYER KEY", "buyer_keys", Kind::Text),
];

/// The `statement` subcommands.
#[derive(Debug, Subcommand)]
pub enum StatementCommand {
    /// Lists each month with each partner, the latest first.
    #[command(after_help = "Example:\n  causeway statement list --state disputed")]
    List {
        #[command(flatten)]
        filter: MonthFilter,
        /// Only statements in this state.
        #[arg(long, value_parser = ["open", "proposed", "disputed", "agreed"])]
        state: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows a statement's lines, and the buyer's own if it disputes them. With `-o json` it includes the signatures.
    #[command(after_help = "Example:\n  causeway statement show m2-m1-202601 -o json > statement.json")]
    Show {
        /// The statement's id.
        id: String,
    },
    /// As the provider, closes a month with all buyers now, without waiting for its grace period.
    ///
    /// Earlier months are closed too. If it is the current month, later usage is charged in the next. A closed month
    /// cannot be reopened.
    #[command(after_help = "Example:\n  causeway statement close 2026-01")]
    Close {
        /// The month, such as 2026-01.
        period: Period,
        /// Do not ask for confirmation if the month has not ended.
        #[arg(short, long)]
        yes: bool,
    },
    /// As the buyer, countersigns a disputed statement.
    Approve {
        /// The statement's id.
        id: String,
        /// The issue time that `statement show` printed. The approval fails if the provider has issued another since.
        #[arg(long, value_name = "TIME")]
        issued_at: String,
    },
    /// Checks the signatures and figures of a saved statement. Needs no node.
    Verify {
        /// The output of `statement show -o json`; - reads standard input.
        file: String,
        /// Require that the provider signed with this key, as `member list -o json` shows it. May be repeated.
        #[arg(long, value_name = "HEX", value_parser = key)]
        provider_key: Vec<String>,
        /// Require that the buyer signed with this key. May be repeated.
        #[arg(long, value_name = "HEX", value_parser = key)]
        buyer_key: Vec<String>,
    },
}

/// Runs a subcommand.
pub async fn run(command: StatementCommand, context: &Context) -> Result<Exit, CliError> {
    let output = &context.output;
    match command {
        StatementCommand::List { filter, state, list } => {
            let query = [list.query(), filter.query(), vec![("state", state)]].concat();
            let mut page = context.client()?.list("/v1/statements", query, list.all).await?;
            for item in page["items"].as_array_mut().into_iter().flatten() {
                *item = summarised(output, item.take());
            }
            output.list(&page, COLUMNS, "id")?;
        }
        StatementCommand::Show { id } => {
            show(output, &context.client()?.get_as(&format!("/v1/statements/{}", encode(&id)), Vec::new()).await?)?;
        }
        StatementCommand::Close { period, yes } => {
            // The node's time zone is unknown here. Zones range from 12 hours behind UTC to 14 ahead.
            let local =
                |hours: i64| Timestamp((output.now.as_millisecond() + hours * 3_600_000).max(0).cast_unsigned());
            if [-12, 14].map(|hours| Calendar::default().period_of(local(hours))).contains(&period) {
                confirm(&format!("permanently close the current month {period}"), yes)?;
            }
            context.client()?.post("/v1/statements:close", json!(ClosePeriod { period: period.to_string() })).await?;
            output.say(format!("closed {period}; each buyer with charges gets its statement within seconds"));
            output.next(format!("causeway statement list --period {period}"));
        }
        StatementCommand::Approve { id, issued_at } => {
            let path = format!("/v1/statements/{}/approve", encode(&id));
            context.client()?.post(&path, json!(StatementApproval { issued_at })).await?;
            output.say(format!("countersigned {id}"));
            output.next("causeway invoice list");
        }
        StatementCommand::Verify { file, provider_key, buyer_key } => {
            verify(output, &file, [&provider_key, &buyer_key])?;
        }
    }
    Ok(Exit::Ok)
}

/// For tables, adds the totals and the tax rate as text.
pub(super) fn summarised(output: &Output, mut item: Value) -> Value {
    if is_table(output) {
        let total = |sum: &Value| {
            Some(format!("{} {}", decimal(sum["total_micro"].as_i64()?.into()), sum["currency"].as_str()?))
        };
        if item["totals"].is_array() {
            item["total"] = items(&item["totals"]).iter().filter_map(total).collect();
        }
        item["tax_rate"] = json!(item["terms"]["tax_ppm"].as_f64().map(|ppm| format!("{} %", ppm / 1e4)));
    }
    item
}

/// Prints the lines of a statement or invoice below its other fields.
fn print_lines(output: &Output, title: &str, lines: &Value) -> Result<(), CliError> {
    let seconds = |ms: &Value| format!("{:.3} s", ms.as_f64().unwrap_or_default() / 1e3);
    let mut rows = items(lines).to_vec();
    for line in &mut rows {
        let free = line["free_ms"].as_object().into_iter().flatten();
        line["free"] = free.map(|(reason, ms)| format!("{reason} {}", seconds(ms))).collect();
        line["billed"] = json!(seconds(&line["billed_ms"]));
    }
    print_table(output, title, &rows, LINES)
}

fn show(output: &Output, statement: &Reply<StatementView>) -> Result<(), CliError> {
    let columns: Vec<Column> = COLUMNS.iter().map(|column| Column { wide: false, ..*column }).collect();
    output.one(&summarised(output, statement.json.clone()), &columns, "id")?;
    print_lines(output, "Lines", &statement.json["lines"])?;
    if let (Some(_), Some(terms)) = (&statement.dispute, &statement.terms) {
        if statement.json["dispute"]["ground"] == "tax" {
            output.say("the tax rate exceeds the buyer's `billing.tax_percent_max`");
        } else {
            print_lines(output, "The buyer's own figures", &statement.json["dispute"]["lines"])?;
        }
        if statement.side == ReceiptSide::Buyer {
            let StatementView { id, .. } = &**statement;
            output.say(format!("to accept it: causeway statement approve {id} --issued-at {}", terms.issued_at));
        }
    }
    Ok(())
}

/// `trusted` has the keys required of the provider and of the buyer; an empty list requires none.
fn verify(output: &Output, file: &str, trusted: [&[String]; 2]) -> Result<(), CliError> {
    let view: StatementView = serde_json::from_str(&read_text(file, FILE_BYTES_MAX)?).map_err(|error| {
        CliError::usage(format!("{file}: expected the output of `causeway statement show ID -o json`: {error}"))
    })?;
    let invalid =
        |why: String| CliError::Failed { message: format!("{file} does not verify: {why}"), exit: Exit::Failed };
    let signed = view.verify().map_err(|error| invalid(error.to_string()))?;
    let buyer = signed.response.iter().map(|(_, signature)| HEXLOWER.encode(&signature.key));
    let keys: [BTreeSet<String>; 2] = [[HEXLOWER.encode(&signed.provider.key)].into(), buyer.collect()];
    let verdict = check_keys(&keys, trusted).map_err(invalid)?;
    let StatementView { id, state, totals, provider_member, buyer_member, .. } = view;
    let item = json!({
        "id": id, "state": state, "totals": totals,
        "provider_member": provider_member, "provider_keys": keys[0], "buyer_member": buyer_member, "buyer_keys": keys[1],
    });
    output.one(&summarised(output, item), VERIFIED, "id")?;
    output.say(verdict);
    output.say("the names of regions in the file are not signed");
    Ok(())
}
