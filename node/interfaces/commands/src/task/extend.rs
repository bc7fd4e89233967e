//! `task extend`: gives a task that waits or runs more time.

use super::arrays;
use super::raise::quote_text;
use super::submit::reconnecting;
use crate::Context;
use crate::client::encode;
use crate::exit::CliError;
use crate::output::{Column, Kind, column};
use crate::spending::{quoted_path, request_quote};
use clap::{ArgGroup, Args};
use cpi::units::DurationText;
use node_api::quotes::QuoteView;
use node_api::spending::costs_in_words;
use node_api::tasks::extension::{ExtendTask, ExtensionEffect, TaskExtensionView};
use node_api::tasks::purchase::PurchaseView;
use serde_json::json;

const EXTENSION: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("TIME LIMIT", "limit_text", Kind::Text),
    column("QUOTE", "quote_text", Kind::Text),
];

/// Gives a task that waits or runs a longer time limit, and raises its quote by the price of that time.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("time").required(true).args(["by", "to"]))]
#[command(after_help = "Examples:\n  causeway task extend ID --by 12h\n  causeway task extend ID --to 21d")]
pub struct ExtendArgs {
    /// The task's id, short id or name.
    id: String,
    /// The time to add, as in 12h.
    #[arg(long, visible_alias = "for", value_name = "TIME", value_parser = crate::workspace::seconds)]
    by: Option<u64>,
    /// The whole new limit, as in 21d. Repeating the command then adds no more.
    #[arg(long, value_name = "TIME", value_parser = crate::workspace::seconds)]
    to: Option<u64>,
}

fn price_text(quote: &QuoteView) -> Option<String> {
    let estimate = &quote.estimate;
    if estimate.costs.is_empty() || estimate.expected.is_empty() {
        return None;
    }

    let rate = quote.offer.as_ref().map(|offer| format!(" at {}", offer.in_words())).unwrap_or_default();
    let [added, total] = [&estimate.expected, &estimate.costs].map(|costs| costs_in_words(costs));
    Some(format!("the added time costs {added}{rate}; the task is then charged up to {total}"))
}

fn effect_text(extended: &TaskExtensionView) -> String {
    match extended.effect {
        ExtensionEffect::SameRun => "the run goes on without a restart".to_owned(),
        ExtensionEffect::NextRun => "the task has the new limit when it starts".to_owned(),
        ExtensionEffect::FurtherRun => format!(
            "this run cannot be lengthened ({}); at its old limit the task saves its checkpoint, and continues in a \
             further run",
            extended.cause.as_deref().unwrap_or_default().escape_debug()
        ),
    }
}

pub(super) async fn run(context: &Context, ExtendArgs { id, by, to }: ExtendArgs) -> Result<(), CliError> {
    let id = arrays::id_of(&id, context).await?;
    let client = context.client()?;
    let path = format!("/v1/tasks/{}", encode(&id));

    // The request has the whole limit, so a retry after a lost connection adds the time once.
    let max_runtime_s = match to {
        Some(to_s) => to_s,
        None => {
            let purchase = client.get_as::<PurchaseView>(&format!("{path}/purchase"), Vec::new()).await?;
            purchase.max_runtime_s.saturating_add(by.unwrap_or(0))
        }
    };
    let request = ExtendTask { max_runtime_s };

    let quote = request_quote(&client, &format!("{path}/extend:quote"), &request).await?;
    if let Some(text) = price_text(&quote) {
        context.output.say(text);
    }

    let route = quoted_path(&format!("{path}/extend"), &quote);
    let extended = reconnecting(|| client.post_as::<TaskExtensionView>(&route, &request)).await?;
    context.output.say(effect_text(&extended));

    let mut shown = extended.json.clone();
    shown["id"] = json!(id);
    shown["limit_text"] = json!(DurationText::from_secs(extended.max_runtime_s).to_string());
    shown["quote_text"] = json!(quote_text(&extended.quote, false));
    context.output.one(&shown, EXTENSION, "id")
}
