//! The verbs of billing and settlement, and the cost in `task status`.

mod agreement;
pub mod balance;
pub mod booking;
pub(crate) mod booking_terms;
pub mod budget;
mod charges;
mod charging;
pub mod credit_note;
mod export;
mod focus;
pub mod invoice;
pub mod ledger;
mod measure;
pub mod payment;
pub mod receipt;
pub mod sponsor;
pub mod statement;
pub mod tariff;
pub mod voucher;

use crate::task::failover::TaskClient;
use crate::{CliError, Column, Exit, Format, Output, Reply};
use consensus_billing::money::{Currency, decimal};
use consensus_billing::period::Period;
use node_api::billing::TaskCostView;
use node_api::tasks::TaskView;
use serde_json::{Value, json};

/// Adds a task's cost to its JSON as `cost`. It is left out if the caller may not read it, or the node has no billing.
pub(crate) async fn add_cost(client: &TaskClient<'_>, task: &mut Reply<TaskView>) {
    // A ticket never allows it, and repeated denials would alarm the custodian's operator.
    if client.is_at_custodian() {
        return;
    }

    let path = client.path("/cost");
    let cost = match client.call(async |node| node.get_as::<TaskCostView>(&path, Vec::new()).await).await {
        Err(error) if matches!(error.exit(), Exit::Denied | Exit::NotFound) => return,
        Err(error) => return client.output.say(format!("the cost is not available: {error}")),
        Ok(cost) => cost,
    };
    let totals = cost.totals.iter();
    let parts: Vec<String> = totals
        .map(|sum| format!("{} {} ({})", decimal(sum.amount_micro.into()), sum.currency, sum.state.name()))
        .collect();
    if !parts.is_empty() {
        let is_exact = client.output.format != Format::Table;
        let summary = if is_exact { parts.join(", ") } else { crate::money::totals_with_state(&cost.totals) };
        task.json["cost"] = json!({ "totals": cost.json["totals"], "summary": summary });
    }
}

/// For tables, adds each top-level field `NAME_micro` as the decimal `NAME`.
pub(crate) fn with_decimals(output: &Output, item: Value) -> Value {
    with_amounts(output, item, decimal)
}

/// Like [`with_decimals`], rounded as the item's `currency` is.
pub(crate) fn with_rounded(output: &Output, item: Value) -> Value {
    let currency = Currency::new(item["currency"].as_str().unwrap_or_default());
    with_amounts(output, item, |micro| currency.rounded(micro))
}

/// Like [`with_decimals`], as a submitter reads amounts. The wide table has them exactly.
fn with_readable(output: &Output, item: Value) -> Value {
    if output.format != Format::Table {
        return with_decimals(output, item);
    }

    let currency = item["currency"].as_str().unwrap_or_default().to_owned();
    with_amounts(output, item, |micro| crate::money::rounded(micro, &currency))
}

fn with_amounts(output: &Output, mut item: Value, write: impl Fn(i128) -> String) -> Value {
    if let (Format::Table | Format::Wide, Some(fields)) = (output.format, item.as_object_mut()) {
        let as_decimal = |(name, value): (&String, &Value)| {
            Some((name.strip_suffix("_micro")?.to_owned(), json!(write(value.as_number()?.as_i128()?))))
        };
        let decimals: Vec<_> = fields.iter().filter_map(as_decimal).collect();
        fields.extend(decimals);
    }
    item
}

/// Prints a page whose items have amounts.
fn print_page(output: &Output, page: Value, columns: &[Column], name: &str) -> Result<(), CliError> {
    output.list(&map_items(page, |item| with_decimals(output, item)), columns, name)
}

/// Like [`print_page`], as a submitter reads amounts.
fn print_readable_page(output: &Output, page: Value, columns: &[Column], name: &str) -> Result<(), CliError> {
    output.list(&map_items(page, |item| with_readable(output, item)), columns, name)
}

fn map_items(mut page: Value, change: impl Fn(Value) -> Value) -> Value {
    for item in page["items"].as_array_mut().into_iter().flatten() {
        *item = change(item.take());
    }
    page
}

fn is_table(output: &Output) -> bool {
    matches!(output.format, Format::Table | Format::Wide)
}

/// Prints a further table below an item's fields. In the other formats, the item includes the rows.
pub(crate) fn print_table(output: &Output, title: &str, rows: &[Value], columns: &[Column]) -> Result<(), CliError> {
    if !is_table(output) || !output.columns.is_empty() {
        return Ok(());
    }
    let page: Value = rows.iter().map(|row| with_decimals(output, row.clone())).collect();
    let table = if rows.is_empty() { "none\n".to_owned() } else { output.list_text(&page, columns, "")? };
    crate::output::print(&format!("\n{title}:\n{table}"))
}

/// Selects statements or invoices.
#[derive(Debug, clap::Args)]
pub struct MonthFilter {
    /// Only this month, such as 2026-01.
    #[arg(long, value_name = "MONTH")]
    period: Option<Period>,
    /// Only what this region bought, or provided.
    #[arg(long, value_parser = ["buyer", "provider"])]
    side: Option<String>,
    /// Only business with this region.
    #[arg(long, value_name = "REGION")]
    partner: Option<String>,
}

impl MonthFilter {
    fn query(self) -> Vec<(&'static str, Option<String>)> {
        vec![("period", self.period.map(|period| period.to_string())), ("side", self.side), ("partner", self.partner)]
    }
}
