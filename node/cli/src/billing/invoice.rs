//! `invoice`: lists, shows and prints invoices, shows what partners owe, and exports a month's charges.

use super::charges::{ChargeFormat, export};
use super::statement::{print_lines, summarised};
use super::{MonthFilter, print_page, with_decimals};
use crate::output::{Column, Kind, column, print, wide};
use crate::{CliError, Context, Exit, Format, ListArgs, encode, terminal};
use clap::Subcommand;
use consensus_billing::period::Period;
use futures::TryStreamExt as _;

const COLUMNS: &[Column] = &[
    column("NUMBER", "number", Kind::Text),
    column("PROVIDER", "provider", Kind::Text),
    column("BUYER", "buyer", Kind::Text),
    wide("USAGE", "usage", Kind::Text),
    wide("REBATE", "rebate", Kind::Text),
    wide("TAX", "tax", Kind::Text),
    column("TOTAL", "total", Kind::Text),
    column("OUTSTANDING", "outstanding", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
    wide("ISSUED", "terms.issued_at", Kind::Text),
    column("DUE", "terms.due_at", Kind::Text),
    column("STATE", "state", Kind::Text),
];

const DETAILS: &[Column] = &[
    column("TAX RATE", "tax_rate", Kind::Text),
    column("ISSUER", "terms.issuer.name", Kind::Text),
    column("BANK ACCOUNT", "terms.issuer.bank_account", Kind::Text),
    column("RECIPIENT", "terms.recipient.name", Kind::Text),
];

const BALANCES: &[Column] = &[
    column("PARTNER", "partner", Kind::Text),
    column("SOLD", "sold", Kind::Text),
    column("BOUGHT", "bought", Kind::Text),
    column("RECEIVED", "received", Kind::Text),
    column("PAID", "paid", Kind::Text),
    column("NET", "net", Kind::Text),
    column("OVERDUE", "overdue", Kind::Text),
    column("CLAIMED", "claimed", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
];

/// The `invoice` subcommands.
#[derive(Debug, Subcommand)]
pub enum InvoiceCommand {
    /// Lists the invoices that this region has issued and received, the latest month first.
    #[command(after_help = "Example:\n  causeway invoice list --state overdue")]
    List {
        #[command(flatten)]
        filter: MonthFilter,
        /// Only invoices in this state.
        #[arg(long, value_parser = ["open", "overdue", "settled", "credit_note", "internal"])]
        state: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows an invoice, or writes it as a page for printing.
    #[command(after_help = "Example:\n  causeway invoice show m2-m1-202601-CNY --html --lang zh > invoice.html")]
    Show {
        /// The invoice's number.
        number: String,
        /// Write a self-contained HTML page for A4 paper.
        #[arg(long)]
        html: bool,
        /// The page's language. Default: both.
        #[arg(long, requires = "html", value_parser = ["zh", "en", "both"])]
        lang: Option<String>,
    },
    /// Lists the net amount with each partner, after invoices and payments. It is positive if the partner owes it.
    Balances {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Writes a month's charges to standard output: each run, and then adjustments, rebates and tax.
    ///
    /// The rows with one invoice number sum to its total. A project's members get the runs of their projects.
    #[command(after_help = "Example:\n  causeway invoice export 2026-01 --as focus > focus.csv")]
    Export {
        /// The month, such as 2026-01.
        period: Period,
        /// The file format. Default: csv, or json with `-o json`.
        #[arg(long = "as", value_name = "FORMAT", value_enum)]
        kind: Option<ChargeFormat>,
        /// What this region bought, or provided.
        #[arg(long, value_parser = ["buyer", "provider"], default_value = "buyer")]
        side: String,
        /// Only business with this region.
        #[arg(long, value_name = "REGION")]
        partner: Option<String>,
    },
}

/// Runs a subcommand.
pub async fn run(command: InvoiceCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    match command {
        InvoiceCommand::List { filter, state, list } => {
            let query = [list.query(), filter.query(), vec![("state", state)]].concat();
            print_page(output, client.list("/v1/invoices", query, list.all).await?, COLUMNS, "number")?;
        }
        InvoiceCommand::Show { number, html: true, lang } => {
            let (_, body) =
                client.bytes(&format!("/v1/invoices/{}/html", encode(&number)), vec![("lang", lang)]).await?;
            let page: Vec<bytes::Bytes> = body.try_collect().await?;
            print(&terminal::lines(&String::from_utf8_lossy(&page.concat())))?;
        }
        InvoiceCommand::Show { number, .. } => {
            let invoice = client.get(&format!("/v1/invoices/{}", encode(&number)), Vec::new()).await?;
            let invoice = with_decimals(output, summarised(output, invoice));
            let columns: Vec<_> = COLUMNS.iter().chain(DETAILS).map(|it| Column { wide: false, ..*it }).collect();
            output.one(&invoice, &columns, "number")?;
            print_lines(output, "Lines", &invoice["lines"])?;
        }
        InvoiceCommand::Balances { list } => {
            print_page(
                output,
                client.list("/v1/partner-balances", list.query(), list.all).await?,
                BALANCES,
                "partner",
            )?;
        }
        InvoiceCommand::Export { period, kind, side, partner } => {
            let project = if side == "buyer" { context.project() } else { context.project_flag() };
            let period = Some(period.to_string());
            let query = vec![("period", period), ("side", Some(side)), ("partner", partner), ("project", project)];
            let default = if output.format == Format::Json { ChargeFormat::Json } else { ChargeFormat::Csv };
            match export(&client, query, kind.unwrap_or(default)).await? {
                Some(true) => {
                    output.say("some rows have no invoice yet: until their statement is agreed, they can change")
                }
                Some(false) => {}
                None => output.say("no charges match; --side buyer exports purchases, and --side provider sales"),
            }
        }
    }
    Ok(Exit::Ok)
}
