//! `task raise`: lets a task cost more than it was quoted.

use super::arrays;
use super::work::parse_budget;
use crate::Context;
use crate::client::encode;
use crate::exit::CliError;
use crate::output::{Column, Kind, column};
use clap::Args;
use node_api::spending::amount_in_words;
use node_api::tasks::quote::{QuoteTotal, RaiseQuote, TaskQuoteView};
use serde_json::json;

const QUOTE: &[Column] = &[column("ID", "id", Kind::Text), column("QUOTE", "summary", Kind::Text)];

/// Raises the most that a task, or each element of an array, is charged.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  causeway task raise ID\n  causeway task raise ID --to 250CNY")]
pub struct RaiseArgs {
    /// The task's id, short id or name.
    id: String,
    /// The new total, as in 250 or 250CNY. Default: what the task needs to finish, if its quote is too low for that.
    #[arg(long, value_name = "AMOUNT")]
    to: Option<String>,
}

/// As in `up to 6.40 CNY`. `None` if the task has no total, or a free one.
pub(super) fn quote_text(quote: &TaskQuoteView, is_array: bool) -> Option<String> {
    let totals: Vec<String> = quote.totals.iter().map(|it| amount_in_words(it.total_micro, &it.currency)).collect();
    let each = if is_array { " for each element" } else { "" };

    (!totals.is_empty()).then(|| format!("up to {}{each}", totals.join(" or ")))
}

/// Reads `--to`. Without a currency, the amount is in the one that the task needs, or else in its only one.
fn parse_total(text: &str, quote: &TaskQuoteView) -> Result<QuoteTotal, CliError> {
    let only = if let [total] = quote.totals.as_slice() { Some(total) } else { None };
    let implied = quote.needed.as_ref().or(only).filter(|_| !text.contains(|c: char| c.is_ascii_alphabetic()));
    let code = implied.map_or("", |total| &total.currency);

    let amount =
        parse_budget(&format!("{text}{code}")).map_err(|why| CliError::usage(format!("--to {text}: {why}")))?;
    Ok(QuoteTotal { currency: amount.currency, total_micro: amount.amount_minor.saturating_mul(10_000) })
}

pub(super) async fn run(context: &Context, RaiseArgs { id, to }: RaiseArgs) -> Result<(), CliError> {
    let id = arrays::id_of(&id, context).await?;
    let client = context.client()?;
    let path = format!("/v1/tasks/{}", encode(&id));

    let before = client.get_as::<TaskQuoteView>(&format!("{path}/quote"), Vec::new()).await?;
    let request = RaiseQuote { to: to.map(|text| parse_total(&text, &before)).transpose()? };
    let quote = client.post_as::<TaskQuoteView>(&format!("{path}/raise"), &request).await?;
    if request.to.is_none() && quote.totals == before.totals {
        context.output.say("the task needs no higher quote now; to raise it anyway, give --to AMOUNT");
    }

    let is_array = client.get(&path, Vec::new()).await?["array"].is_object();
    let mut shown = quote.json.clone();
    shown["id"] = json!(id);
    shown["summary"] = json!(quote_text(&quote, is_array));
    context.output.one(&shown, QUOTE, "id")
}
