//! Gets the quote of a request, shows it, and holds the request to it.

use super::{cost_text, quote_text, show_obstacle};
use crate::Reply;
use crate::client::Client;
use crate::exit::CliError;
use crate::output::Output;
use crate::task::submit::reconnecting;
use cpi::reason::ReasonCode;
use cpi::task::TaskDocument;
use node_api::quotes::QuoteView;
use node_api::spending::{EstimateView, SpendKind};
use serde::Serialize;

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

/// `None` if the node refuses the request that was quoted, which then reports the cause itself. Any other failure is an
/// error, because the request might succeed at a price that nobody has seen. So is a refusal of the residency, because an
/// upload may precede the request.
pub(crate) fn unless_refused<T>(quote: Result<T, CliError>) -> Result<Option<T>, CliError> {
    match quote {
        Err(error) if is_out_of_residency(&error) => Err(error),
        Err(CliError::Problem(problem)) if problem.status < 500 && !matches!(problem.status, 408 | 429) => Ok(None),
        quote => quote.map(Some),
    }
}

/// Whether the node may not store the data of a request.
pub(crate) fn is_out_of_residency(error: &CliError) -> bool {
    let CliError::Problem(problem) = error else { return false };
    let mut fields = problem.field_errors.iter().map(|error| error.field.as_str());

    problem.reason.as_deref() == Some(ReasonCode::ResidencyViolated.code())
        || fields.any(|field| matches!(field, "placement.residency" | "placement.classification"))
}

/// Fails unless the node may store the inputs of `task`. Call it before an upload that follows no quote.
pub(crate) async fn check_residency(client: &Client, task: &TaskDocument) -> Result<(), CliError> {
    if task.inputs.is_empty() && task.job.folders.is_empty() {
        return Ok(());
    }
    unless_refused(reconnecting(|| super::fetch(client, "tasks", task)).await).map(drop)
}

/// Shows the quote at `quote_route`, and returns `route` held to it.
pub(crate) async fn announce_and_hold(
    client: &Client,
    output: &Output,
    (quote_route, route): (&str, &str),
    request: &impl Serialize,
) -> Result<String, CliError> {
    let Some(quote) = unless_refused(request_quote(client, quote_route, request).await)? else {
        return Ok(route.to_owned());
    };

    announce_quote(output, &quote, request);
    Ok(quoted_path(route, &quote))
}

/// Whether a task was refused because the offer of its quote is gone.
pub(crate) fn is_offer_gone(error: &CliError) -> bool {
    matches!(error, CliError::Problem(problem) if problem.reason.as_deref() == Some(ReasonCode::PlanChanged.code()))
}

/// Shows the old and the new price of a task that goes on without its offer. It asks nothing: the tasks of a script take
/// each other's offers, and a script that was started in a terminal looks like a person.
pub(crate) fn warn_of_other_offer(output: &Output, refusal: &CliError) {
    if let CliError::Problem(problem) = refusal {
        output.say(format!("warning: {}", problem.detail));
    }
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

    fn problem(status: u16) -> CliError {
        let problem = json!({
            "type": "", "title": "", "status": status, "detail": "", "instance": "", "code": "", "hint": "",
            "retryable": false, "trace_id": "", "field_errors": [],
        });
        CliError::Problem(serde_json::from_value(problem).unwrap())
    }

    #[test]
    fn a_request_is_sent_without_a_quote_only_if_the_node_refuses_it() {
        for status in [400, 403, 404, 409] {
            assert!(matches!(unless_refused::<()>(Err(problem(status))), Ok(None)), "{status}");
        }

        let unreachable = CliError::Connect { addr: String::new(), cause: String::new() };
        let mut excluded = problem(422);
        if let CliError::Problem(problem) = &mut excluded {
            problem.reason = Some(ReasonCode::ResidencyViolated.code().to_owned());
        }
        for failure in [problem(429), problem(500), problem(503), unreachable, excluded] {
            assert!(unless_refused::<()>(Err(failure)).is_err());
        }
    }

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
