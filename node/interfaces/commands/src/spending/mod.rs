//! Shows on standard error what a request will cost, before it is made.

pub mod approval;
mod quotes;

pub(crate) use quotes::{
    announce_and_hold, announce_quote, check_residency, is_offer_gone, is_out_of_residency, preview_quote, quoted_path,
    request_quote, unless_refused, warn_of_other_offer,
};

use crate::client::Client;
use crate::exit::CliError;
use crate::output::Output;
use node_api::spending::{CostEstimate, EstimateView, SpendKind, amount_in_words, costs_in_words};
use serde::Serialize;
use serde_json::Value;

/// Shows the estimate of a request that is about to be made. A failure is left to that request.
pub(crate) async fn announce(client: &Client, output: &Output, noun: &str, request: &impl Serialize) {
    announce_estimate(client, output, noun, request).await;
}

/// Like [`announce`]. Returns the estimate, unless there is none or the output is quiet.
pub(crate) async fn announce_estimate(
    client: &Client,
    output: &Output,
    noun: &str,
    request: &impl Serialize,
) -> Option<EstimateView> {
    if output.quiet {
        return None;
    }

    let estimate = fetch(client, noun, request).await.ok()?;
    if !estimate.costs.is_empty() {
        let expected = if output.is_concise() { Vec::new() } else { estimate.expected.clone() };
        output.say(quote_text(&EstimateView { expected, ..estimate.clone() }, request));
    }
    Some(estimate)
}

/// Like [`announce`], for a dry run. It also says if there is no charge, and what would refuse the request.
pub(crate) async fn preview(client: &Client, output: &Output, noun: &str, request: &impl Serialize) {
    match fetch(client, noun, request).await {
        Ok(estimate) => show_all(output, &estimate),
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

fn show_cost(output: &Output, estimate: &EstimateView) {
    if !estimate.costs.is_empty() {
        output.say(cost_text(estimate));
    }
}

pub(crate) fn show_all(output: &Output, estimate: &EstimateView) {
    output.say(cost_text(estimate));
    show_obstacle(output, estimate);
}

fn show_obstacle(output: &Output, estimate: &EstimateView) {
    if let Some(refusal) = &estimate.refusal {
        output.say(format!("warning: it would be refused: {refusal}"));
    } else if estimate.needs_approval {
        output.say("it needs a second person's approval; making the request asks for that");
    }
}

/// The cost of a request, then what is expected and what recurs. Only the first line has the words "up to".
fn quote_text(estimate: &EstimateView, request: &impl Serialize) -> String {
    if estimate.costs.is_empty() {
        return cost_text(estimate);
    }

    let request = serde_json::to_value(request).unwrap_or_default();
    // A workspace has its task in `document`.
    let task = request.get("document").unwrap_or(&request);

    let (limited, rent) = without_rent(estimate);
    let mut first = cost_text(&limited);
    if !task["environment"].is_null() {
        // Only the estimate of a task or an array includes the build.
        let relation = if matches!(estimate.kind, SpendKind::Task | SpendKind::Array) { "including" } else { "plus" };
        first.push_str(&format!(", {relation} the build of its environment if that is not built yet"));
    }

    let mut lines = vec![first];
    lines.extend(expected_text(estimate, task));
    if !rent.is_empty() {
        lines.push(format!("recurring: {} for its home, until it is deleted", costs_in_words(&rent)));
    }
    if writes_dataset(task) {
        lines.push("recurring: rent for the datasets that it writes, by their size, until they are deleted".to_owned());
    }
    lines.join("\n")
}

/// Separates the rent of a workspace's home from the total of its runs, if it has both.
fn without_rent(estimate: &EstimateView) -> (EstimateView, Vec<CostEstimate>) {
    let totals = CostEstimate::sum(estimate.costs.iter().map(|cost| CostEstimate { day_micro: 0, ..cost.clone() }));
    if estimate.kind != SpendKind::Workspace || totals.is_empty() {
        return (estimate.clone(), Vec::new());
    }

    let rent = CostEstimate::sum(estimate.costs.iter().map(|cost| CostEstimate { total_micro: 0, ..cost.clone() }));
    (EstimateView { costs: totals, ..estimate.clone() }, rent)
}

fn expected_text(estimate: &EstimateView, task: &Value) -> Option<String> {
    let totals = estimate.expected.iter().filter(|cost| cost.total_micro > 0);
    let amounts: Vec<String> = totals.map(|cost| amount_in_words(cost.total_micro, &cost.currency)).collect();
    if amounts.is_empty() {
        return None;
    }

    let subject = if estimate.kind == SpendKind::Array { "each element" } else { "it" };
    let amounts = amounts.join(" or ");
    let mut text = format!("expected: {amounts} if {subject} runs once until its time limit, at today's rates");
    if is_far_above_expected(estimate) {
        text.push_str(&format!("; the total also covers {}", further_costs(task)));
    }
    Some(text)
}

/// Whether a total, without any build, is more than 1.5 times the expected cost in its currency.
fn is_far_above_expected(estimate: &EstimateView) -> bool {
    let totals = estimate.task_costs.as_ref().unwrap_or(&estimate.costs);

    totals.iter().any(|total| {
        let expected = estimate.expected.iter().find(|cost| cost.currency == total.currency);
        expected.is_some_and(|cost| total.total_micro > cost.total_micro.saturating_add(cost.total_micro / 2))
    })
}

/// What a total counts beyond one run, as far as the task's document shows.
fn further_costs(task: &Value) -> String {
    let mut parts = vec!["the time to stop"];

    if !crate::output::items(&task["retry"]["on_exit"]).is_empty() && task["retry"]["max_attempts"].as_u64() != Some(1)
    {
        parts.push("further attempts");
    }
    if !task["stall_timeout"].is_null() {
        parts.push("restarts after stalls");
    }
    if !crate::output::items(&task["outputs"]).is_empty() {
        parts.push("any egress of outputs");
    }
    if !task["checkpoint"].is_null() {
        parts.push("any egress of checkpoints");
    }
    format!("{} and any coming rise in rates", parts.join(", "))
}

fn writes_dataset(task: &Value) -> bool {
    let mut destinations = crate::output::items(&task["outputs"]).iter().filter_map(|output| output["to"].as_str());
    destinations.any(|to| to.starts_with("data:"))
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
        (SpendKind::Workspace, _) => "; the total is for each start, until its time limit".to_owned(),
        _ => String::new(),
    };
    format!("cost: up to {}{scope}", costs.join(separator))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn estimate_of(kind: SpendKind, count: u64, costs: Vec<CostEstimate>) -> EstimateView {
        let fields = json!({ "kind": kind, "costs": costs, "priced": true, "count": count, "needs_approval": false });
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn what_is_expected_and_what_recurs_have_lines_of_their_own() {
        let costs = vec![CostEstimate { day_micro: 3_000_000, ..CostEstimate::total("CNY", 1_200_000) }];
        let mut estimate = estimate_of(SpendKind::Workspace, 1, costs);
        estimate.expected = vec![CostEstimate::total("CNY", 1_000_000)];

        assert_eq!(
            quote_text(&estimate, &json!({})),
            "cost: up to 1.20 CNY in total; the total is for each start, until its time limit\n\
             expected: 1.00 CNY if it runs once until its time limit, at today's rates\n\
             recurring: 3.00 CNY a day for its home, until it is deleted"
        );
    }

    #[test]
    fn a_total_far_above_the_expected_cost_is_explained() {
        let mut estimate = estimate_of(SpendKind::Task, 1, vec![CostEstimate::total("CNY", 4_000_000)]);
        estimate.expected = vec![CostEstimate::total("CNY", 1_000_000)];

        assert_eq!(
            quote_text(&estimate, &json!({ "retry": { "on_exit": [75] } })),
            "cost: up to 4.00 CNY in total\n\
             expected: 1.00 CNY if it runs once until its time limit, at today's rates; the total also covers the \
             time to stop, further attempts and any coming rise in rates"
        );
    }

    #[test]
    fn only_a_node_that_states_the_totals_of_the_task_is_held_to_them() {
        let mut estimate = estimate_of(SpendKind::Task, 1, vec![CostEstimate::total("CNY", 9)]);
        assert_eq!(estimate.up_to(), None);

        estimate.task_costs = Some(vec![CostEstimate::total("CNY", 7), CostEstimate::total("EUR", 1)]);
        assert_eq!(estimate.up_to().as_deref(), Some("CNY:7,EUR:1"));

        estimate.priced = false;
        assert_eq!(estimate.up_to(), None);
    }

    #[test]
    fn a_quote_says_whether_it_includes_the_build() {
        let costs = vec![CostEstimate::total("CNY", 1_000_000)];
        let estimate = estimate_of(SpendKind::Task, 1, costs);
        let task = json!({ "environment": "requirements.txt" });

        assert!(quote_text(&estimate, &task).contains("including the build"));
        let of_workspace = EstimateView { kind: SpendKind::Workspace, ..estimate.clone() };
        assert!(quote_text(&of_workspace, &json!({ "document": task })).contains("plus the build"));
        assert_eq!(quote_text(&estimate, &json!({})), "cost: up to 1.00 CNY in total");
    }

    #[test]
    fn a_cost_names_its_total_or_its_day_in_each_currency() {
        let text = |kind, count, costs| cost_text(&estimate_of(kind, count, costs));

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
