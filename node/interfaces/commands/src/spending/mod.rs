//! Shows on standard error what a request will cost, before it is made.

pub mod approval;

use crate::client::Client;
use crate::exit::CliError;
use crate::output::Output;
use node_api::spending::{CostEstimate, EstimateView, SpendKind};
use serde::Serialize;

/// Shows the estimate of a request that is about to be made. A failure, as at an older node, is left to that request.
pub(crate) async fn announce(client: &Client, output: &Output, noun: &str, request: &impl Serialize) {
    if !output.quiet
        && let Ok(estimate) = fetch(client, noun, request).await
        && !estimate.costs.is_empty()
    {
        output.say(quote(&estimate, request));
    }
}

/// Like [`announce`], for a dry run. It also says if there is no charge, and what would refuse the request.
pub(crate) async fn preview(client: &Client, output: &Output, noun: &str, request: &impl Serialize) {
    match fetch(client, noun, request).await {
        Ok(estimate) => show_quote(output, &estimate, request),
        Err(error) => output.say(format!("the cost is not available: {error}")),
    }
}

/// `noun` is the collection in which the request would create something, such as `tasks`.
pub(crate) async fn fetch(client: &Client, noun: &str, request: &impl Serialize) -> Result<EstimateView, CliError> {
    let reply = client.post_as::<EstimateView>(&format!("/v1/{noun}:estimate"), request).await?;
    Ok((*reply).clone())
}

/// The estimate of a change to the existing object at `path`.
pub(crate) async fn fetch_for(
    client: &Client,
    path: &str,
    query: Vec<(&'static str, Option<String>)>,
) -> Result<EstimateView, CliError> {
    let reply = client.get_as::<EstimateView>(&format!("{path}/estimate"), query).await?;
    Ok((*reply).clone())
}

/// Like [`announce`], for a change to the existing object at `path`.
pub(crate) async fn announce_for(
    client: &Client,
    output: &Output,
    path: &str,
    query: Vec<(&'static str, Option<String>)>,
) {
    if !output.quiet
        && let Ok(estimate) = fetch_for(client, path, query).await
    {
        show_cost(output, &estimate);
    }
}

/// Shows the cost that the CLI has worked out itself.
pub(crate) fn announce_cost(output: &Output, cost: &CostEstimate) {
    if cost.amount_micro() > 0 {
        output.say(format!("cost: up to {}", cost.in_words()));
    }
}

fn show_cost(output: &Output, estimate: &EstimateView) {
    if !estimate.costs.is_empty() {
        output.say(cost_text(estimate));
    }
}

pub(crate) fn show_all(output: &Output, estimate: &EstimateView) {
    output.say(cost_text(estimate));
    show_obstacle(output, estimate);
}

/// Like [`show_all`], for a request that may have an environment.
pub(crate) fn show_quote(output: &Output, estimate: &EstimateView, request: &impl Serialize) {
    output.say(quote(estimate, request));
    show_obstacle(output, estimate);
}

fn show_obstacle(output: &Output, estimate: &EstimateView) {
    if let Some(refusal) = &estimate.refusal {
        output.say(format!("warning: it would be refused: {refusal}"));
    } else if estimate.needs_approval {
        output.say("it needs a second person's approval; making the request asks for that");
    }
}

/// The cost of a request. Only the estimate of a task or an array includes the build of an environment.
fn quote(estimate: &EstimateView, request: &impl Serialize) -> String {
    let request = serde_json::to_value(request).unwrap_or_default();
    // A workspace has its task in `document`.
    let task = request.get("document").unwrap_or(&request);

    let text = cost_text(estimate);
    if task["environment"].is_null() || estimate.costs.is_empty() {
        return text;
    }

    let relation = if matches!(estimate.kind, SpendKind::Task | SpendKind::Array) { "including" } else { "plus" };
    format!("{text}, {relation} the build of its environment if that is not built yet")
}

fn cost_text(estimate: &EstimateView) -> String {
    if estimate.costs.is_empty() {
        return format!("cost: {}", if estimate.priced { "no charge" } else { "no price is known now" });
    }

    // What runs pays in one currency, and a dataset may pay two regions.
    let separator = if estimate.kind == SpendKind::Dataset { ", and " } else { ", or " };
    let costs: Vec<String> = estimate.costs.iter().map(CostEstimate::in_words).collect();
    let scope = match (estimate.kind, estimate.count) {
        (SpendKind::Array, count) => format!(" for {count} elements"),
        (SpendKind::Service, 1) => " for 1 replica, until it is taken down".to_owned(),
        (SpendKind::Service, count) => format!(" for {count} replicas, until it is taken down"),
        (SpendKind::Workspace, _) => "; the total is for each start, up to its time limit".to_owned(),
        _ => String::new(),
    };
    format!("cost: up to {}{scope}", costs.join(separator))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_quote_says_whether_it_includes_the_build() {
        let costs = vec![CostEstimate::total("CNY", 1_000_000)];
        let estimate =
            EstimateView { kind: SpendKind::Task, costs, priced: true, count: 1, needs_approval: false, refusal: None };
        let task = json!({ "environment": "requirements.txt" });

        assert!(quote(&estimate, &task).contains("including the build"));
        let of_workspace = EstimateView { kind: SpendKind::Workspace, ..estimate.clone() };
        assert!(quote(&of_workspace, &json!({ "document": task })).contains("plus the build"));
        assert_eq!(quote(&estimate, &json!({})), "cost: up to 1.00 CNY in total");
    }

    #[test]
    fn a_cost_names_its_total_or_its_day_in_each_currency() {
        let text = |kind, count, costs| {
            cost_text(&EstimateView { kind, costs, priced: true, count, needs_approval: false, refusal: None })
        };

        let totals = vec![CostEstimate::total("CNY", 1_200_000_001), CostEstimate::total("EUR", 5_000_000)];
        assert_eq!(
            text(SpendKind::Array, 100, totals),
            "cost: up to 1200.01 CNY in total, or 5.00 EUR in total for 100 elements"
        );
        assert_eq!(
            text(SpendKind::Service, 4, vec![CostEstimate::hourly("CNY", 14_400_000_000)]),
            "cost: up to 345600.00 CNY a day for 4 replicas, until it is taken down"
        );
        assert_eq!(text(SpendKind::Task, 1, Vec::new()), "cost: no charge");
    }
}
