//! Gets the quote of a request, shows it, and holds the request to it.

use super::{cost_text, quote_text, show_obstacle};
use crate::client::Client;
use crate::exit::CliError;
use crate::output::Output;
use crate::{Reply, confirm};
use cpi::reason::ReasonCode;
use node_api::quotes::QuoteView;
use node_api::spending::{EstimateView, SpendKind};
use serde::Serialize;
use std::io::IsTerminal as _;

/// `route` is a quote's own, such as `/v1/workspaces:quote`.
pub(crate) async fn request_quote(
    client: &Client,
    route: &str,
    request: &impl Serialize,
) -> Result<Reply<QuoteView>, CliError> {
    client.post_as::<QuoteView>(route, request).await
}

/// `route`, which has no parameters, held to `quote`.
pub(crate) fn quoted_path(route: &str, quote: &QuoteView) -> String {
    format!("{route}?quote={}", quote.id)
}

/// Shows the quote of a request that is about to be made, unless it is free.
pub(crate) fn announce_quote(output: &Output, quote: &QuoteView, request: &impl Serialize) {
    if !quote.estimate.costs.is_empty() {
        output.say(text_of(quote, request, output.is_concise()));
    }
}

/// Like [`announce_quote`], for a dry run. It also says if there is no charge, and what would refuse the request.
pub(crate) fn preview_quote(output: &Output, quote: &QuoteView, request: &impl Serialize) {
    output.say(text_of(quote, request, false));
    show_obstacle(output, &quote.estimate);
}

/// Shows the quote at `quote_route`, and returns `route` held to it. If there is no quote, the request itself reports why.
pub(crate) async fn announce_and_hold(
    client: &Client,
    output: &Output,
    (quote_route, route): (&str, &str),
    request: &impl Serialize,
) -> String {
    let Ok(quote) = request_quote(client, quote_route, request).await else { return route.to_owned() };

    announce_quote(output, &quote, request);
    quoted_path(route, &quote)
}

/// Whether a task was refused because the offer of its quote is gone.
pub(crate) fn is_offer_gone(error: &CliError) -> bool {
    matches!(error, CliError::Problem(problem) if problem.reason.as_deref() == Some(ReasonCode::PlanChanged.code()))
}

/// Asks a person whether the task is to start without its offer. A script is only warned: the tasks that it submits at
/// once take each other's offers.
pub(crate) fn accept_other_offer(output: &Output, refusal: &CliError) -> Result<(), CliError> {
    if let CliError::Problem(problem) = refusal {
        output.say(format!("warning: {}", problem.detail));
    }

    let is_unattended = !output.draws() || !std::io::stdin().is_terminal();
    confirm("start it at another price", is_unattended)
}

fn text_of(quote: &QuoteView, request: &impl Serialize, is_concise: bool) -> String {
    let estimate = &quote.estimate;
    if estimate.costs.is_empty() {
        return cost_text(estimate);
    }

    // A booking costs the same whether or not it is used.
    let shows_expected = !is_concise && estimate.kind != SpendKind::Booking;
    let expected = if shows_expected { estimate.expected.clone() } else { Vec::new() };
    let mut text = quote_text(&EstimateView { expected, ..estimate.clone() }, request);

    if let Some(offer) = quote.offer.as_ref().filter(|_| !is_concise) {
        text.push_str(&format!("\noffer: {}", offer.in_words()));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_quote_shows_its_ceiling_its_home_and_its_offer() {
        let quote = json!({
            "id": "AQ", "kind": "workspace", "priced": true, "count": 1, "needs_approval": false, "recurring": [],
            "costs": [{ "currency": "CNY", "total_micro": 1_200_000, "day_micro": 3_000_000 }],
            "offer": { "region": "dalian", "pool": "p", "hour_micro": 500_000, "currency": "CNY", "held_for_s": 0 },
        });
        let quote: QuoteView = serde_json::from_value(quote).unwrap();

        assert_eq!(
            text_of(&quote, &json!({}), false),
            "cost: up to 1.20 CNY in total; the total is for each start, until its time limit\n\
             recurring: 3.00 CNY a day for its home, until it is deleted\n\
             offer: 0.50 CNY an hour in dalian"
        );
        assert_eq!(quoted_path("/v1/workspaces", &quote), "/v1/workspaces?quote=AQ");
    }
}
