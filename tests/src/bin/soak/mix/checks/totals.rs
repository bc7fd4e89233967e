//! A month's totals by user, by project and by object equal the charges from which its invoices are made.
//!
//! Only signed amounts are compared, because a total also has the buyer's estimate of what is still running.

use super::Problems;
use crate::mix::region::Region;
use crate::mix::text;
use crate::mix::world::World;
use anyhow::ensure;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The ids of an array and its elements begin with this many equal characters.
const SHARED_ID_CHARS: usize = 16;

/// Amounts in millionths, by currency and by who or what has spent them.
type Sums = BTreeMap<(String, String), i64>;

pub(super) fn check(world: &World) -> Problems {
    let problem = |region: &Region| Some((format!("the costs at {}", region.name), check_region(region).err()?));
    world.regions.iter().filter_map(problem).collect()
}

fn check_region(region: &Region) -> anyhow::Result<()> {
    // An earlier release cannot group its costs.
    let current = region.get("costs")?;
    if current["run_ms"].is_null() {
        return Ok(());
    }

    let statements = region.list(None, "statements", &[("side", "buyer")])?;
    let mut months: BTreeSet<&str> = statements.iter().map(|statement| text(statement, "period")).collect();
    months.insert(text(&current, "month"));
    months.into_iter().try_for_each(|month| check_month(region, month))
}

fn check_month(region: &Region, month: &str) -> anyhow::Result<()> {
    let costs = |by| region.list(None, "costs", &[("month", month), ("group_by", by), ("limit", "1000")]);
    let invoices = region.list(None, "invoices", &[("period", month), ("side", "buyer")])?;

    // A receipt that arrives between these requests causes a difference, and the check is repeated.
    let charges = region.list(None, "charges", &[("period", month), ("limit", "1000")])?;
    let users = costs("user")?;
    let projects = costs("project")?;
    let objects = costs("object")?;

    let of_runs = |key: &dyn Fn(&Value) -> String| {
        let runs = charges.iter().filter(|charge| charge["run"].is_object());
        sum(runs.map(|charge| (key(charge), charge, &charge["amount_micro"])))
    };
    let user = |row: &Value| text(row, "user").to_owned();
    let project = |row: &Value| text(row, "project").to_owned();

    compare(month, "user", &of_items(&users, &user), &of_runs(&user))?;
    compare(month, "project", &of_items(&projects, &project), &of_runs(&|charge| project(&charge["run"])))?;
    compare(month, "object", &of_items(&objects, &object_key), &of_runs(&|charge| charged_object(charge, &objects)))?;

    for invoice in &invoices {
        let is_usage = |charge: &&Value| ["usage", "correction", "adjustment"].contains(&text(charge, "kind"));
        let own = charges.iter().filter(|charge| charge["invoice"] == invoice["number"]).filter(is_usage);
        let charged: i64 = own.filter_map(|charge| charge["amount_micro"].as_i64()).sum();

        let signed = &invoice["usage_micro"];
        ensure!(*signed == charged, "invoice {} is for {signed}, and its charges for {charged}", invoice["number"]);
    }
    Ok(())
}

/// Adds up rows of a key, a value with a currency, and an amount. Sums of 0 are left out.
fn sum<'a>(rows: impl Iterator<Item = (String, &'a Value, &'a Value)>) -> Sums {
    let mut sums = Sums::new();
    for (key, priced, micro) in rows {
        *sums.entry((text(priced, "currency").to_owned(), key)).or_default() += micro.as_i64().unwrap_or(0);
    }
    sums.retain(|_, micro| *micro != 0);
    sums
}

fn of_items(items: &[Value], key: &dyn Fn(&Value) -> String) -> Sums {
    sum(items.iter().map(|item| (key(item), &item["cost"], &item["cost"]["agreed_micro"])))
}

fn compare(month: &str, by: &str, totals: &Sums, charges: &Sums) -> anyhow::Result<()> {
    for key in totals.keys().chain(charges.keys()) {
        let total = totals.get(key).unwrap_or(&0);
        let charged = charges.get(key).unwrap_or(&0);
        ensure!(
            total == charged,
            "in {month}, {by} {key:?} has a total of {total} millionths, but charges of {charged}"
        );
    }
    Ok(())
}

/// A dataset's name without its version.
fn unversioned(name: &str) -> &str {
    name.split_once('@').map_or(name, |(dataset, _)| dataset)
}

/// Names an item as far as a charge can: only those of tasks have their object's id.
fn object_key(item: &Value) -> String {
    let kind = text(item, "kind");
    let identity = if ["task", "array"].contains(&kind) { text(item, "id") } else { unversioned(text(item, "name")) };
    format!("{} {kind} {identity}", text(item, "project"))
}

/// The key of the item that a charge belongs to.
fn charged_object(charge: &Value, objects: &[Value]) -> String {
    let run = &charge["run"];
    let name = text(charge, "task_name");
    let task = text(run, "task");
    if run["kind"] != "task" {
        return format!("{} {} {}", text(run, "project"), text(run, "kind"), unversioned(name));
    }

    let is_owner = |item: &&Value| match text(item, "kind") {
        "array" => text(item, "id").get(..SHARED_ID_CHARS) == task.get(..SHARED_ID_CHARS),
        "workspace" => text(item, "name") == name,
        "service" => name.strip_prefix(text(item, "name")).is_some_and(|rest| rest.starts_with('-')),
        _ => false,
    };
    let in_project = || objects.iter().filter(|item| item["project"] == run["project"]);
    let own = in_project().find(|item| item["id"] == task);
    let owner = own.or_else(|| in_project().filter(is_owner).max_by_key(|item| text(item, "name").len()));
    owner.map_or_else(|| format!("unlisted task {task}"), object_key)
}
