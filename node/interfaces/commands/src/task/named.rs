//! `ps NAME`: the runs of one task, array, service, workspace or machine, with their totals.

use super::COLUMNS;
use super::table::{self, TableArgs, figures_text, time_text};
use crate::money::totals_text;
use crate::output::{Column, Kind, column, text_at};
use crate::owner::named::Named;
use crate::owner::{Owner, OwnerKind, warn_of_service};
use crate::{CliError, Context, Exit, Reply};
use node_api::tasks::table::{TaskRow, TaskSums};
use serde_json::{Value, json};

const MACHINE: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("TIME", "time", Kind::Text),
    column("COST", "amount", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("POOL", "pool", Kind::Text),
];

/// The filters of `arguments` narrow the rows, but not the totals.
pub(super) async fn run(context: &Context, name: &str, arguments: TableArgs) -> Result<(), CliError> {
    let TableArgs { state, placed_in, user, compare, list, .. } = arguments;
    let client = context.client()?;

    let mut query = list.query();
    query.extend([("state", state), ("region", placed_in), ("principal", user), ("order_by", compare.sort)]);

    match Named::find(context, name).await?.or_workspace(context, name).await? {
        Named::Task(row) if row.task.array.is_some() => {
            query.extend([("array", Some(row.task.id.clone())), ("sums", Some("false".to_owned()))]);
            let elements = client.list("/v1/tasks:table", query, list.all).await?;

            print(context, elements, sums_of(&row), &format!("array {} ({})", row.task.name, row.task.state))?;
            warn_of_service(context, name).await;
        }
        Named::Task(row) => {
            let page = json!({ "items": [row.json], "total": 1, "truncated": false });

            print(context, page, sums_of(&row), &format!("task {} ({})", row.task.name, row.task.state))?;
            warn_of_service(context, name).await;
        }
        Named::Owner(owner) => {
            let sums = match owner.total(&client).await {
                Err(error) if error.exit() == Exit::Denied => owner.stored_total(&client).await?,
                sums => sums?,
            };
            if owner.kind == OwnerKind::Machine {
                return print_machine(context, owner, &sums);
            }

            let runs = owner.runs(&client, query, list.all).await?;
            let what = format!("{} {} ({})", owner.kind.noun(), owner.name, text_at(&owner.view, "state"));
            print(context, runs.json, sums, &what)?;
        }
    }
    Ok(())
}

/// An array's row includes the earlier rounds of elements that were retried.
fn sums_of(row: &TaskRow) -> TaskSums {
    TaskSums {
        tasks: row.task.array.as_ref().map_or(1, |array| array.total.into()),
        run_ms: row.run_ms,
        chip_ms: row.chip_ms,
        cost: row.cost.as_ref().map(|cost| cost.totals.clone()).unwrap_or_default(),
    }
}

fn print(context: &Context, mut page: Value, sums: TaskSums, what: &str) -> Result<(), CliError> {
    let output = &context.output;
    page["sums"] = json!(sums);
    if !output.is_table() {
        return output.list(&page, COLUMNS, "id");
    }

    table::print(output, Reply::parse(page)?, false)?;
    let figures = Some(figures_text(&sums)).filter(|figures| !figures.is_empty());
    output.say(format!("total of {what}: {}", figures.as_deref().unwrap_or("nothing so far")));
    Ok(())
}

fn print_machine(context: &Context, machine: Owner, sums: &TaskSums) -> Result<(), CliError> {
    let mut item = machine.view;
    if context.output.is_table() {
        item["time"] = json!(time_text(sums.run_ms));
        item["amount"] = json!(totals_text(&sums.cost));
    }
    context.output.list(&json!({ "items": [item], "total": 1, "sums": sums }), MACHINE, "id|name")
}
