//! `causeway cost --now`: open work, charged storage and bookings, each with its rate and its cost so far.

use crate::money::{amount, totals_text};
use crate::output::{Column, Kind, column, wide};
use crate::owner::totals::lifetime_costs;
use crate::owner::work::{Rates, Scope, Subject, list_all};
use crate::{CliError, Client, Context, Exit};
use node_api::access::Permission;
use node_api::billing::{CostView, ReceiptState};
use node_api::bookings::{BookingState, BookingView};
use node_api::datasets::DatasetView;
use node_api::tasks::table::SpendingItem;
use node_api::volumes::{VolumeState, VolumeView};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const COLUMNS: &[Column] = &[
    column("KIND", "kind", Kind::Text),
    column("NAME", "name", Kind::Text),
    wide("ID", "id", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("USER", "user", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("PRICE/H", "hour_price", Kind::Text),
    column("PER DAY", "day_price", Kind::Text),
    column("COST", "amount", Kind::Text),
    column("NOTES", "notes", Kind::Notes),
];

struct Line {
    /// The kind, name, id, state, user, project and notes.
    item: Value,
    rates: Rates,
    /// So far, without a home or builds.
    cost: Vec<CostView>,
}

pub(super) async fn show(context: &Context, user: Option<String>) -> Result<(), CliError> {
    let output = &context.output;
    let scope = Scope::find(context, Permission::Cost).await?;

    let mut lines = Vec::new();
    for project in &scope.projects {
        lines.extend(lines_of(context, &scope, project).await?);
    }
    lines.retain(|line| user.as_ref().is_none_or(|user| line.item["user"] == user.as_str()));
    lines.sort_by_key(|line| std::cmp::Reverse(line.rates.0.values().max().copied()));

    let mut total = Rates::default();
    let mut items = Vec::new();
    for Line { mut item, rates, cost } in lines {
        rates.0.iter().for_each(|(currency, micro)| total.add(currency, *micro));
        item["rates"] = rates_json(&rates);
        item["cost"] = json!({ "totals": cost });
        if output.is_table() {
            item["hour_price"] = json!(price_text(&rates, 1));
            item["day_price"] = json!(price_text(&rates, 24));
            item["amount"] = json!(totals_text(&cost));
        }
        items.push(item);
    }

    if !items.is_empty() || !output.is_table() {
        output.list(&json!({ "items": items, "rates": rates_json(&total) }), COLUMNS, "name")?;
    }
    if total.0.values().any(|micro| *micro > 0) {
        output.say(format!("total: {} an hour, {} a day", price_text(&total, 1), price_text(&total, 24)));
    } else {
        output.say("nothing is being charged");
    }
    Ok(())
}

fn rates_json(rates: &Rates) -> Value {
    let priced = rates.0.iter().filter(|(_, micro)| **micro > 0);
    priced.map(|(currency, micro)| json!({ "currency": currency, "price_hour_micro": micro })).collect()
}

/// The price of `hours` in each currency, or `free`. Empty if nothing runs.
fn price_text(rates: &Rates, hours: i128) -> String {
    let priced = rates.0.iter().filter(|(_, micro)| **micro > 0);
    let prices: Vec<String> = priced.map(|(currency, micro)| amount(i128::from(*micro) * hours, currency)).collect();

    if prices.is_empty() && !rates.0.is_empty() { "free".to_owned() } else { prices.join(", ") }
}

fn rate(currency: &str, hour_micro: u64) -> Rates {
    Rates([(currency.to_owned(), hour_micro)].into())
}

async fn lines_of(context: &Context, scope: &Scope, project: &str) -> Result<Vec<Line>, CliError> {
    let client = context.client()?.in_project(Some(project.to_owned()));
    let kinds = "service,workspace,machine,volume,reservation".to_owned();
    let charged = lifetime_costs(&client, vec![("project", Some(project.to_owned())), ("kind", Some(kinds))]).await?;
    let charges = &charged.items[..];

    let mut lines = Vec::new();
    for work in scope.work(context, project).await? {
        let cost = match &work.subject {
            Subject::Task(row) => row.cost.as_ref().map(|cost| cost.totals.clone()).unwrap_or_default(),
            Subject::Owner(owner) => cost_of(charges, owner.id().unwrap_or_default()),
        };
        lines.push(Line { item: work.item(), rates: work.rates, cost });
    }

    lines.extend(volumes(&client, charges).await?);
    lines.extend(datasets(&client, charges).await?);
    lines.extend(bookings(&client, charges, project).await?);

    let is_open_machine = |item: &SpendingItem| item.kind == "machine" && item.cost.state != ReceiptState::Confirmed;
    if !scope.may_use_machines(project) && charges.iter().any(is_open_machine) {
        let warning = format!("the machines of project {project} are left out: you lack the permission `machines`");
        context.output.warn_always(&warning);
    }
    Ok(lines)
}

/// The total of the object with this id, in each currency.
fn cost_of(charges: &[SpendingItem], id: &str) -> Vec<CostView> {
    charges.iter().filter(|item| item.id.as_deref() == Some(id)).map(|item| item.cost.clone()).collect()
}

async fn volumes(client: &Client, charges: &[SpendingItem]) -> Result<Vec<Line>, CliError> {
    let page = list_all::<VolumeView>(client, "/v1/volumes", Vec::new()).await?;

    let mut lines = Vec::new();
    for volume in page.items.iter().filter(|volume| volume.state == VolumeState::Ready && volume.price_hour_micro > 0) {
        let cost = cost_of(charges, &volume.id);

        let item = json!({
            "kind": "volume", "name": volume.name, "id": volume.id, "state": volume.state.name(),
            "user": volume.created_by, "project": volume.project,
            "notes": [format!("{} in {}", crate::output::bytes(volume.size_bytes), volume.region)],
        });
        lines.push(Line { item, rates: rate(&volume.currency, volume.price_hour_micro), cost });
    }
    Ok(lines)
}

/// The dataset of a charge that is named `data:NAME`.
fn dataset_of(item: &SpendingItem) -> Option<&str> {
    item.name.as_deref()?.strip_prefix("data:").filter(|_| item.kind == "volume")
}

/// One line for each dataset with copies that other regions charge for. The list of datasets has only their latest
/// versions, so the charges name the candidates.
async fn datasets(client: &Client, charges: &[SpendingItem]) -> Result<Vec<Line>, CliError> {
    let latest = list_all::<DatasetView>(client, "/v1/datasets", Vec::new()).await?;
    let charged: BTreeSet<&str> = charges.iter().filter_map(dataset_of).collect();

    let mut lines = Vec::new();
    for dataset in latest.items.iter().filter(|it| !it.charges.is_empty() || charged.contains(it.name.as_str())) {
        let query = vec![("name", Some(dataset.name.clone()))];
        let versions = match list_all::<DatasetView>(client, "/v1/datasets", query).await {
            Err(error) if error.exit() == Exit::NotFound => continue,
            versions => versions?,
        };

        let mut rates = Rates::default();
        let mut regions = BTreeSet::new();
        for copy in versions.items.iter().flat_map(|version| &version.charges).filter(|it| it.price_hour_micro > 0) {
            rates.add(&copy.currency, copy.price_hour_micro);
            regions.insert(copy.region.as_str());
        }
        if regions.is_empty() {
            continue;
        }

        let own = charges.iter().filter(|item| dataset_of(item) == Some(dataset.name.as_str()));
        let cost = own.map(|item| item.cost.clone()).collect();
        let item = json!({
            "kind": "dataset", "name": dataset.name, "id": null, "state": dataset.state,
            "user": dataset.created_by, "project": dataset.project,
            "notes": [format!("stored in {}", Vec::from_iter(regions).join(", "))],
        });
        lines.push(Line { item, rates, cost });
    }
    Ok(lines)
}

/// Tasks on a booking are free, because it is charged.
async fn bookings(client: &Client, charges: &[SpendingItem], project: &str) -> Result<Vec<Line>, CliError> {
    let page = list_all::<BookingView>(client, "/v1/bookings", Vec::new()).await?;
    let is_listed = |it: &&BookingView| it.state == BookingState::Active && it.project.as_deref() == Some(project);

    let mut lines = Vec::new();
    for booking in page.items.iter().filter(is_listed) {
        let terms = &booking.terms;
        let cost = cost_of(charges, &booking.id);
        let user =
            charges.iter().find(|item| item.id.as_ref() == Some(&booking.id)).and_then(|item| item.user.as_ref());

        let item = json!({
            "kind": "booking", "name": booking.name, "id": booking.id, "state": "active",
            "user": user, "project": project, "notes": [format!("until {}", terms.until)],
        });
        lines.push(Line { item, rates: rate(&terms.currency, terms.price_hour_micro), cost });
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_shown_for_each_currency() {
        assert_eq!(price_text(&Rates::default(), 1), "");

        let mut rates = rate("XXX", 0);
        assert_eq!(price_text(&rates, 1), "free");

        rates.add("EUR", 1_000_000);
        rates.add("CNY", 12_750_000);
        assert_eq!(price_text(&rates, 24), "306.00 CNY, 24.00 EUR");
    }
}
