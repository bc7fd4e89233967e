//! `approval`: a second person's approval of large sums.

use crate::billing::with_decimals;
use crate::client::{Extra, encode};
use crate::output::{Column, Format, Kind, Output, column, wide};
use crate::{CliError, Context, Exit, ListArgs, confirm};
use clap::Subcommand;
use consensus_billing::money::{Currency, parse_micro};
use node_api::spending::{ApprovalView, CostEstimate, NewApprovalThreshold, costs_in_words};
use reqwest::Method;
use serde_json::Value;

const COLUMNS: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("KIND", "kind", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("UP TO", "cost", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("REQUESTED BY", "requested_by", Kind::Text),
    column("DECIDED BY", "decided_by", Kind::Text),
    column("AGE", "requested_at", Kind::Age),
    wide("EXPIRES", "expires_at", Kind::Text),
];

const THRESHOLD_COLUMNS: &[Column] = &[
    column("PROJECT", "project", Kind::Text),
    column("ABOVE", "above", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
];

/// The `approval` subcommands.
#[derive(Debug, Subcommand)]
pub enum ApprovalCommand {
    /// Requires a second person's approval for a project's requests above an amount.
    #[command(after_help = "Example:\n  causeway approval require --project vision --above 50000 --currency CNY")]
    Require {
        /// A request's total, or 30 days of what has no end.
        #[arg(long, value_name = "AMOUNT", value_parser = parse_micro, allow_negative_numbers = true)]
        above: u64,
        /// The amount's currency. In one without a threshold, every amount needs approval.
        #[arg(long, value_name = "CODE", value_parser = Currency::parse)]
        currency: Currency,
    },
    /// Deletes a project's threshold in one currency. Without any, it needs no approvals.
    Waive {
        /// The threshold's currency.
        #[arg(long, value_name = "CODE", value_parser = Currency::parse)]
        currency: Currency,
    },
    /// Lists the projects' thresholds.
    Thresholds(ListArgs),
    /// Lists the requests for approval, newest first.
    List(ListArgs),
    /// Approves another user's request, which they can then repeat.
    Approve {
        /// The request's id.
        id: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Rejects or withdraws a request, or takes back an approval.
    Reject {
        /// The request's id.
        id: String,
    },
}

fn threshold_path(context: &Context, currency: &Currency) -> Result<String, CliError> {
    let project = context.project().filter(|project| !project.is_empty());
    let project = project.ok_or_else(|| CliError::usage("give --project NAME"))?;
    Ok(format!("/v1/approval-thresholds/{}/{currency}", encode(&project)))
}

/// For tables, adds a request's costs in words.
fn with_cost(output: &Output, mut request: Value) -> Value {
    if matches!(output.format, Format::Table | Format::Wide) {
        let costs: Vec<CostEstimate> = serde_json::from_value(request["costs"].clone()).unwrap_or_default();
        request["cost"] = costs_in_words(&costs).into();
    }
    request
}

async fn list(
    context: &Context,
    (path, columns, name): (&str, &[Column], &str),
    paging: ListArgs,
    complete: fn(&Output, Value) -> Value,
) -> Result<(), CliError> {
    let mut query = paging.query();
    query.push(("project", context.project_flag()));

    let mut page = context.client()?.list(path, query, paging.all).await?;
    for item in page["items"].as_array_mut().into_iter().flatten() {
        *item = complete(&context.output, item.take());
    }
    context.output.list(&page, columns, name)
}

async fn decide(context: &Context, id: &str, verb: &str) -> Result<(), CliError> {
    let path = format!("/v1/approvals/{}/{verb}", encode(id));
    let decided = context.client()?.call(Method::POST, &path, Extra::default()).await?;
    context.output.one(&with_cost(&context.output, decided), COLUMNS, "id")
}

impl ApprovalCommand {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, CliError> {
        let output = &context.output;
        match self {
            Self::Require { above, currency } => {
                let path = threshold_path(context, &currency)?;
                let threshold = Extra::json(&NewApprovalThreshold { above_micro: above });
                let stored = context.client()?.call(Method::PUT, &path, threshold).await?;
                output.one(&with_decimals(output, stored), THRESHOLD_COLUMNS, "project")?;
            }
            Self::Waive { currency } => {
                let path = threshold_path(context, &currency)?;
                context.client()?.call(Method::DELETE, &path, Extra::default()).await?;
                output.say("the threshold is deleted");
            }
            Self::Thresholds(paging) => {
                list(context, ("/v1/approval-thresholds", THRESHOLD_COLUMNS, "project"), paging, with_decimals).await?;
            }
            Self::List(paging) => list(context, ("/v1/approvals", COLUMNS, "id"), paging, with_cost).await?,
            Self::Approve { id, yes } => {
                let path = format!("/v1/approvals/{}", encode(&id));
                let request = context.client()?.get_as::<ApprovalView>(&path, Vec::new()).await?;
                let ApprovalView { requested_by, name, project, kind, costs, .. } = &*request;

                let what = format!("{} {name:?} of {requested_by:?} in project {project:?}", kind.name());
                confirm(&format!("approve up to {} for the {what}", costs_in_words(costs)), yes)?;
                decide(context, &id, "approve").await?;
            }
            Self::Reject { id } => decide(context, &id, "reject").await?,
        }
        Ok(Exit::Ok)
    }
}
