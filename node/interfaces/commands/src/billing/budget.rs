//! `budget`: sets and shows the limits on what projects spend.

use super::{print_readable_page, with_readable};
use crate::client::{Extra, encode};
use crate::output::{Column, Kind, column, wide};
use crate::{CliError, Context, Exit, ListArgs};
use clap::{Args, Subcommand};
use consensus_billing::money::{Currency, parse_micro};
use node_api::billing::budgets::{BudgetLimit, BudgetView};
use reqwest::Method;

const COLUMNS: &[Column] = &[
    column("PROJECT", "project", Kind::Text),
    column("SPAN", "span", Kind::Text),
    column("MONTH", "month", Kind::Text),
    column("HARD", "hard", Kind::Text),
    column("SPENT", "spent", Kind::Text),
    column("COMMITTED", "committed", Kind::Text),
    wide("IN LATER MONTHS", "later", Kind::Text),
    wide("AVAILABLE", "available", Kind::Text),
    column("LIMIT", "limit", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("TIME ZONE", "time_zone", Kind::Text),
];

/// Selects one of a project's budgets.
#[derive(Debug, Args)]
pub struct Which {
    /// The budget's currency, such as CNY.
    #[arg(long, value_name = "CODE", value_parser = Currency::parse)]
    currency: Currency,
    /// Whether the limit is for each billing month, or for all that the project has ever spent.
    #[arg(long, value_parser = ["month", "total"], default_value = "month")]
    span: String,
}

impl Which {
    fn path(&self, context: &Context) -> Result<String, CliError> {
        let project = context.project().filter(|project| !project.is_empty());
        let project = project.ok_or_else(|| CliError::usage("give --project NAME"))?;
        Ok(format!("/v1/budgets/{}/{}/{}", encode(&project), self.currency, self.span))
    }
}

/// The `budget` subcommands.
#[derive(Debug, Subcommand)]
pub enum BudgetCommand {
    /// Adds or replaces a project's budget. Alerts are raised at 50, 80 and 100 %.
    #[command(after_help = "Example:\n  causeway budget set --project vision --amount 5000 --currency CNY --hard")]
    #[command(group = clap::ArgGroup::new("kind").required(true))]
    Set {
        /// The limit, such as 5000 or 12.50.
        #[arg(long, value_parser = parse_micro, allow_negative_numbers = true)]
        amount: u64,
        #[command(flatten)]
        which: Which,
        /// At the limit, stop the project's runs and refuse new tasks.
        #[arg(long, group = "kind")]
        hard: bool,
        /// Only raise alerts.
        #[arg(long, group = "kind")]
        soft: bool,
    },
    /// Lists the budgets that you may see, with what is spent and committed.
    List {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows the budgets of one project. Default: the project that you work in.
    #[command(visible_alias = "show")]
    Get,
    /// Deletes a budget. Tasks that it held back start.
    #[command(visible_alias = "remove")]
    Delete {
        #[command(flatten)]
        which: Which,
    },
}

/// Runs a subcommand.
pub async fn run(command: BudgetCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    match command {
        BudgetCommand::Set { amount, which, hard, soft: _ } => {
            let limit = Extra::json(&BudgetLimit { limit_micro: amount, hard });
            let budget = client.call_as::<BudgetView>(Method::PUT, &which.path(context)?, limit).await?;
            if budget.hard && budget.state == "used_up" {
                output.say("the budget is already used up: the project's runs are being stopped");
            }
            output.one(&with_readable(output, budget.json), COLUMNS, "project")?;
        }
        BudgetCommand::List { list } => {
            let mut query = list.query();
            query.push(("project", context.project()));
            print_readable_page(output, client.list("/v1/budgets", query, list.all).await?, COLUMNS, "project")?;
        }
        BudgetCommand::Get => {
            let project = crate::quota::own_project(context, &client).await?;
            let page =
                client.list_as::<BudgetView>("/v1/budgets", vec![("project", Some(project.clone()))], true).await?;
            if page.items.is_empty() {
                return Err(CliError::NotFound(format!("project {project} has no budget")));
            }
            print_readable_page(output, page.json, COLUMNS, "project")?;
        }
        BudgetCommand::Delete { which } => {
            client.call(Method::DELETE, &which.path(context)?, Extra::default()).await?;
            output.say("the budget is deleted");
        }
    }
    Ok(Exit::Ok)
}
