//! `invoice`: lists, shows and prints invoices, shows what partners owe, and exports a month's charges.

use super::charges::{ChargeFormat, export};
use super::statement::summarised;
use super::{MonthFilter, is_table, print_page, print_table, with_rounded};
use crate::output::{Column, Kind, column, items, print, wide};
use crate::{CliError, Context, Exit, Format, ListArgs, Output, encode, terminal};
use clap::Subcommand;
use consensus_billing::debt::Debt;
use consensus_billing::money::{Currency, decimal};
use consensus_billing::period::Period;
use consensus_billing::rounding::shortest;
use futures::TryStreamExt as _;
use serde_json::{Value, json};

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

const ITEMS: &[Column] = &[
    column("PRODUCT", "product", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("CLASS", "class", Kind::Text),
    column("CHIP", "chip_name", Kind::Text),
    column("RUNS", "runs", Kind::Text),
    column("QUANTITY", "quantity", Kind::Text),
    column("UNIT PRICE", "unit_price", Kind::Text),
    column("DISCOUNT", "discount", Kind::Text),
    column("CREDIT", "credit", Kind::Text),
    column("AMOUNT", "amount", Kind::Text),
    column("NOTE", "note", Kind::Text),
];

const DETAILS: &[Column] = &[
    column("SIGNED TOTAL", "signed_total", Kind::Text),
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
    column("PAYABLE", "payable", Kind::Text),
    column("ADVANCE", "advance", Kind::Text),
    column("OVERDUE", "overdue", Kind::Text),
    column("CLAIMED", "claimed", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
];

/// Divides a balance's net amount into what is to be paid and what was paid in advance.
fn add_payable(balance: &mut Value) {
    let [sold_micro, bought_micro, received_micro, paid_micro] =
        ["sold_micro", "bought_micro", "received_micro", "paid_micro"]
            .map(|field| i128::from(balance[field].as_i64().unwrap_or(0)));
    let debt = Debt { sold_micro, bought_micro, received_micro, paid_micro, ..Debt::default() };
    let (currency, payable) = (Currency::new(balance["currency"].as_str().unwrap_or_default()), debt.payable_micro());
    balance["payable"] =
        currency.rounded(if payable.abs() < currency.payable_micro_min() { 0 } else { payable }).into();
    balance["advance"] = currency.rounded(payable - debt.net_micro()).into();
}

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
            let mut page = client.list("/v1/invoices", query, list.all).await?;
            for invoice in page["items"].as_array_mut().into_iter().flatten() {
                *invoice = with_rounded(output, invoice.take());
            }
            output.list(&page, COLUMNS, "number")?;
        }
        InvoiceCommand::Show { number, html: true, lang } => {
            let (_, body) =
                client.bytes(&format!("/v1/invoices/{}/html", encode(&number)), vec![("lang", lang)]).await?;
            let page: Vec<bytes::Bytes> = body.try_collect().await?;
            print(&terminal::lines(&String::from_utf8_lossy(&page.concat())))?;
        }
        InvoiceCommand::Show { number, .. } => {
            show(output, client.get(&format!("/v1/invoices/{}", encode(&number)), Vec::new()).await?)?;
        }
        InvoiceCommand::Balances { list } => {
            let mut page = client.list("/v1/partner-balances", list.query(), list.all).await?;
            for balance in page["items"].as_array_mut().into_iter().flatten().filter(|_| is_table(output)) {
                add_payable(balance);
            }
            print_page(output, page, BALANCES, "partner")?;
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

fn unit_text(unit: &str) -> String {
    match unit {
        "gib" => "GiB".to_owned(),
        "gib_hour" => "GiB-hours".to_owned(),
        _ => format!("{}s", unit.replace('_', "-")),
    }
}

fn show(output: &Output, invoice: Value) -> Result<(), CliError> {
    let (detail, mut shown) = (&invoice["detail"], with_rounded(output, summarised(output, invoice.clone())));
    let currency = Currency::new(invoice["currency"].as_str().unwrap_or_default());
    let money = |micro: &Value| micro.as_i64().map(|micro| currency.rounded(micro.into()));
    if is_table(output) {
        shown["usage"] = json!(money(&detail["subtotal_micro"]));
        shown["rounding"] = json!(money(&detail["rounding_micro"]).filter(|_| detail["rounding_micro"] != 0));
        shown["signed_total"] = json!(invoice["total_micro"].as_i64().map(|micro| decimal(micro.into())));
    }
    let mut columns: Vec<_> = COLUMNS.iter().chain(DETAILS).map(|it| Column { wide: false, ..*it }).collect();
    let total = columns.iter().position(|column| column.path == "total").unwrap_or_default();
    columns.insert(total, column("ROUNDING", "rounding", Kind::Text));
    output.one(&shown, &columns, "number")?;
    let row = |item: &Value| {
        let exact = |name: &str, places| item[name].as_i64().map(|micro| shortest(micro.into(), places));
        let given = |name: &str| exact(name, 0).filter(|_| item[name] != 0);
        let quantity = given("quantity_micro").zip(item["unit"].as_str());
        let note = item["kind"].as_str().filter(|kind| *kind != "usage");
        json!({
            "product": item["product"].as_str().map(|product| product.replace('_', " ")),
            "pool": item["pool"], "class": item["class"], "chip_name": item["chip_name"], "runs": item["runs"],
            "quantity": quantity.map(|(quantity, unit)| format!("{quantity} {}", unit_text(unit))),
            "unit_price": exact("unit_price_micro", currency.places()),
            "discount": given("discount_percent_micro").map(|percent| format!("{percent} %")),
            "credit": money(&item["credit_micro"]).filter(|_| item["credit_micro"] != 0),
            "amount": money(&item["amount_micro"]),
            "note": note.or((item["is_average"] == true).then_some("average price")),
        })
    };
    print_table(output, "Items", &items(&detail["items"]).iter().map(row).collect::<Vec<_>>(), ITEMS)?;
    if is_table(output) && detail["discounts_known"] == false {
        output.say("the provider has not reported its discounts, so a unit price may already include one");
    }
    Ok(())
}
