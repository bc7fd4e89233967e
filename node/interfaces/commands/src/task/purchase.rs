//! Shows on standard error what a task buys: its amounts, its time limit and its price.

use super::show::price;
use crate::client::Client;
use crate::output::{Output, chip_name};
use cpi::task::job::Amount;
use cpi::units::{ByteSize, DurationText};
use node_api::spot::{StartView, StartsView};
use node_api::tasks::PlanView;
use node_api::tasks::purchase::PurchaseView;

/// Shows the purchase of a new task, and returns its time limit. The task is accepted, so a failure is not an error.
pub(crate) async fn announce(client: &Client, output: &Output, id: &str) -> Option<DurationText> {
    if output.quiet {
        return None;
    }

    let path = format!("/v1/tasks/{id}/purchase");
    let purchase = client.get_as::<PurchaseView>(&path, vec![("quote", Some("true".to_owned()))]).await.ok()?;

    for line in text(&purchase, output.draws()).lines() {
        if line.starts_with("warning: ") {
            output.say(line);
        } else {
            output.advise(line);
        }
    }
    Some(DurationText::from_secs(purchase.max_runtime_s))
}

/// Shows what a task made from `plan` buys.
pub(super) fn show_planned(output: &Output, plan: &PlanView) {
    if let Some(purchase) = &plan.purchase {
        output.say(text(purchase, output.draws()));
    }
    if let Some(text) = plan.starts.as_ref().and_then(starts_text) {
        output.say(text);
    }
    let regions = &plan.declared_chips;
    if !regions.is_empty() && plan.offers.len() > 1 {
        output.say(format!("offers with chips that are only declared: {}", regions.join(", ")));
    }
}

/// Compares starting now with the best start, if that is later.
fn starts_text(starts: &StartsView) -> Option<String> {
    let (now, best) = (starts.now.as_ref().filter(|now| **now != starts.best)?, &starts.best);
    let figures = |it: &StartView| {
        let cost = if it.currency.is_empty() { "no charge".to_owned() } else { price(it.cost_micro, &it.currency) };
        format!("{cost}, {} g CO2e in {}/{}", it.co2e_g, it.region, it.pool)
    };
    Some(format!(
        "start now: {}\nbest start, at {}: {}; `start: best` waits for it",
        figures(now),
        best.at,
        figures(best)
    ))
}

fn counted(milli: u64, noun: &str) -> String {
    format!("{} {noun}{}", milli as f64 / 1000.0, if milli == 1000 { "" } else { "s" })
}

fn text(purchase: &PurchaseView, at_terminal: bool) -> String {
    if let Some(refusal) = &purchase.refusal {
        return format!("warning: no region can accept this task: {} ({})", refusal.sentence, refusal.detail);
    }
    let chips = match (&purchase.chip_model, purchase.chip_milli) {
        (_, 0) => String::new(),
        (Some(model), milli) if at_terminal => format!("{} x {}, ", milli as f64 / 1000.0, chip_name(model)),
        (Some(model), milli) => format!("{} x {model}, ", milli as f64 / 1000.0),
        (None, milli) => counted(milli, "chip") + ", ",
    };
    let ranks = if purchase.ranks > 1 { format!("{} servers, each with ", purchase.ranks) } else { String::new() };
    let (memory, storage) = (ByteSize(purchase.memory_bytes), ByteSize(purchase.storage_bytes));
    let cores = counted(purchase.cpu_milli, "core");
    let mut text = format!("resources: {ranks}{chips}{cores}, {memory} memory, {storage} storage");
    if !purchase.defaults.is_empty() {
        let names: Vec<&str> = purchase.defaults.iter().copied().map(Amount::name).collect();
        text.push_str(&format!(" (by default: {})", names.join(", ")));
    }
    if purchase.declared_chips {
        text.push_str("\nwarning: these chips are only declared; the run gets no device");
    }
    if let Some(terms) = &purchase.spot {
        text.push_str(&format!("\nspot capacity: {}", crate::spot::terms_text(terms)));
    }
    text.push_str(&format!("\ntime limit: {}; price: ", DurationText::from_secs(purchase.max_runtime_s)));
    text + &match purchase.price.as_ref().zip(purchase.region.as_ref()) {
        None => "no offer yet".to_owned(),
        Some((cost, region)) if cost.hour_micro == 0 => format!("no charge in {region}"),
        Some((cost, region)) => format!("{} per hour in {region}", price(cost.hour_micro, &cost.currency)),
    }
}
