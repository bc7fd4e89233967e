//! `causeway cost`: what a month's money was spent on, or what one task, service, workspace or machine has cost.

mod now;

use crate::exit::{CliError, Exit};
use crate::money::{totals_text, totals_with_state};
use crate::output::{Column, Format, Kind, column, wide};
use crate::owner::named::Named;
use crate::owner::totals::lifetime_costs;
use crate::owner::{Owner, warn_of_service};
use crate::task::table::{chip_hours_text, time_text};
use crate::{Context, ListArgs, Reply};
use clap::{Args, ValueEnum};
use consensus_billing::period::Period;
use node_api::billing::CostView;
use node_api::tasks::TaskView;
use node_api::tasks::array::SHORT_ID_CHARS;
use node_api::tasks::table::SpendingView;
use serde_json::json;

const COLUMNS: &[Column] = &[
    column("KIND", "kind", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("ID", "shown_id", Kind::Text),
    column("USER", "user", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("TIME", "time", Kind::Text),
    column("CHIP-HOURS", "chip_hours", Kind::Text),
    column("COST", "amount", Kind::Text),
    wide("STATE", "cost.state", Kind::Text),
];

const GROUPS: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("TIME", "time", Kind::Text),
    column("CHIP-HOURS", "chip_hours", Kind::Text),
    column("COST", "amount", Kind::Text),
    wide("STATE", "cost.state", Kind::Text),
];

const ONE_TASK: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("ELEMENTS", "array.summary", Kind::Text),
    column("TIME", "time", Kind::Text),
    column("CHIP-HOURS", "chip_hours", Kind::Text),
    column("COST", "amount", Kind::Text),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Grouping {
    Object,
    User,
    Project,
}

impl Grouping {
    fn name(self) -> &'static str {
        match self {
            Self::Object => "object",
            Self::User => "user",
            Self::Project => "project",
        }
    }
}

/// Arguments of `causeway cost`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  causeway cost\n  causeway cost --now\n  causeway cost --month 2026-01 --user alice\n  \
    causeway cost sweep"
)]
pub struct CostArgs {
    /// Only this task, array, service, workspace or machine, over its whole life: its name, or a task's id.
    #[arg(conflicts_with_all = ["month", "user", "by"])]
    task: Option<String>,
    /// List what is costing money now, with its rate and its cost so far.
    #[arg(long, conflicts_with_all = ["task", "month", "by", "limit", "page_token"])]
    now: bool,
    /// The month, such as 2026-01. Default: the current one.
    #[arg(long, visible_alias = "period", value_name = "MONTH")]
    month: Option<Period>,
    /// Only what this user submitted or ordered.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// One total for each of these. Default: one for each object and user.
    #[arg(long, value_enum, value_name = "WHAT")]
    by: Option<Grouping>,
    #[command(flatten)]
    list: ListArgs,
}

pub(crate) async fn run(arguments: CostArgs, context: &Context) -> Result<Exit, CliError> {
    match &arguments.task {
        Some(task) => show_task(context, task).await?,
        None if arguments.now => now::show(context, arguments.user).await?,
        None => show_month(context, arguments).await?,
    }
    Ok(Exit::Ok)
}

fn is_table(context: &Context) -> bool {
    matches!(context.output.format, Format::Table | Format::Wide)
}

async fn show_task(context: &Context, task: &str) -> Result<(), CliError> {
    // Programs that read a workspace's latest run keep its fields.
    let mut named = Named::find(context, task).await?;
    if is_table(context) {
        named = named.or_workspace(context, task).await?;
    }
    let row = match named {
        Named::Task(row) => row,
        Named::Owner(owner) => return show_owner(context, owner).await,
    };

    let Some(cost) = &row.cost else {
        let message = format!("you lack the permission `cost` in project {}", row.task.project);
        return Err(CliError::Failed { message, exit: Exit::Denied });
    };

    let mut item = row.json.clone();
    let mut whole = cost.totals.clone();
    if is_table(context) {
        whole = with_build(context, &row.task).await?.unwrap_or(whole);
        item["amount"] = json!(amount_text(&whole));
        item["time"] = json!(time_text(row.run_ms));
        item["chip_hours"] = json!(chip_hours_text(row.chip_ms));
    }
    context.output.one(&item, ONE_TASK, "id")?;
    warn_of_service(context, task).await;

    explain_parts(context, "the build of its environment", &cost.totals, &whole);
    Ok(())
}

/// What a task has cost together with the build of its environment. `None` unless it has started one that has run.
async fn with_build(context: &Context, task: &TaskView) -> Result<Option<Vec<CostView>>, CliError> {
    let client = context.client()?;
    let view = client.get(&format!("/v1/tasks/{}/document", task.id), Vec::new()).await;
    if task.element.is_some() || view.unwrap_or_default()["document"]["environment"].is_null() {
        return Ok(None);
    }

    let filter = [("project", task.project.as_str()), ("id", task.id.as_str()), ("builds", "true")];
    let filter = filter.into_iter().map(|(name, value)| (name, Some(value.to_owned()))).collect();
    let charged = lifetime_costs(&client, filter).await?;
    Ok(charged.items.iter().any(|item| item.is_build).then(|| charged.totals.clone()))
}

/// Shows the cost of the runs alone, if `parts` have added to it.
fn explain_parts(context: &Context, parts: &str, runs: &[CostView], whole: &[CostView]) {
    let runs = totals_text(runs);
    if is_table(context) && runs != totals_text(whole) {
        context.output.say(format!("this includes {parts}; its runs alone: {runs}"));
    }
}

async fn show_owner(context: &Context, owner: Owner) -> Result<(), CliError> {
    let client = context.client()?;
    let sums = owner.total(&client).await?;
    let charged = owner.charged(&client, true).await?;

    let parts = || charged.items.iter().filter(|item| item.kind != owner.kind.noun() && item.cost.amount_micro != 0);
    let names = match (parts().any(|item| !item.is_build), parts().any(|item| item.is_build)) {
        (true, true) => Some("its home and the build of its environment"),
        (true, false) => Some("its home"),
        (false, true) => Some("the build of its environment"),
        (false, false) => None,
    };
    let whole = if names.is_some() { &charged.totals } else { &sums.cost };

    let mut item = json!({
        "kind": owner.kind.noun(), "name": owner.name, "state": owner.view["state"],
        "run_ms": sums.run_ms, "chip_ms": sums.chip_ms,
        "cost": { "totals": sums.cost }, "cost_with_parts": { "totals": whole },
    });
    if is_table(context) {
        item["amount"] = json!(amount_text(whole));
        item["time"] = json!(time_text(sums.run_ms));
        item["chip_hours"] = json!(chip_hours_text(sums.chip_ms));
    }
    context.output.one(&item, ONE_TASK, "name")?;

    if let Some(names) = names {
        explain_parts(context, names, &sums.cost, whole);
    }
    Ok(())
}

fn amount_text(totals: &[CostView]) -> String {
    if totals.is_empty() { "nothing so far".to_owned() } else { totals_with_state(totals) }
}

/// A sweep is listed with the name of one of its elements, such as `train[lr=0.1]`.
fn sweep_name(element: &str) -> &str {
    let parts = element.strip_suffix(']').and_then(|rest| rest.split_once('['));
    parts.filter(|(_, values)| values.contains('=')).map_or(element, |(name, _)| name)
}

async fn show_month(context: &Context, arguments: CostArgs) -> Result<(), CliError> {
    let mut query = arguments.list.query();
    query.push(("month", arguments.month.map(|month| month.to_string())));
    query.extend([("user", arguments.user), ("project", context.project())]);
    query.push(("group_by", arguments.by.map(|by| by.name().to_owned())));
    let columns = if matches!(arguments.by, Some(Grouping::User | Grouping::Project)) { GROUPS } else { COLUMNS };

    let page = context.client()?.list("/v1/costs", query, arguments.list.all).await?;
    let spending = Reply::<SpendingView>::parse(page)?;
    let mut page = spending.json.clone();
    if !is_table(context) {
        return context.output.list(&page, columns, "name");
    }

    for (row, item) in page["items"].as_array_mut().into_iter().flatten().zip(&spending.items) {
        if item.kind == "array" {
            row["name"] = json!(item.name.as_deref().map(sweep_name));
        }
        row["shown_id"] = json!(item.id.as_ref().and_then(|id| id.get(id.len().saturating_sub(SHORT_ID_CHARS)..)));
        row["time"] = json!(time_text(item.run_ms));
        row["chip_hours"] = json!(chip_hours_text(item.chip_ms));
        row["amount"] = json!(totals_text(std::slice::from_ref(&item.cost)));
    }

    if spending.totals.is_empty() {
        context.output.say(format!("nothing was charged in {}", spending.month));
        return Ok(());
    }
    context.output.list(&page, columns, "name")?;
    context.output.say(format!("total in {}: {}", spending.month, totals_text(&spending.totals)));
    if let Some(zone) = &spending.budget_time_zone {
        context.output.say(format!("months end in each provider's time zone, as on its invoices; budgets use {zone}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_is_listed_without_the_values_of_an_element() {
        assert_eq!(["train[lr=0.1,seed=2]", "train", "train[2]"].map(sweep_name), ["train", "train", "train[2]"]);
    }
}
