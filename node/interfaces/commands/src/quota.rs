//! `quota`: sets and shows the limits and fair-share weights of projects and partner regions.

use crate::client::{Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, bytes, column, thousandths};
use crate::{Client, Context, ListArgs};
use clap::{Args, Subcommand};
use cpi::units::{ByteSize, CpuAmount};
use node_api::access::{DEFAULT_PROJECT, ProjectView};
use node_api::quotas::{LimitView, QuotaChange, QuotaView};
use reqwest::Method;
use serde_json::{Value, json};

const COLUMNS: &[Column] = &[
    column("KIND", "kind", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("WEIGHT", "weight", Kind::Text),
    column("OPEN TASKS", "open_tasks", Kind::Text),
    column("RUNNING TASKS", "running_tasks", Kind::Text),
    column("CORES", "cores", Kind::Text),
    column("CHIPS", "chips", Kind::Text),
    column("STORED", "stored", Kind::Text),
];

/// A limit as typed; `None` for `unlimited`.
#[derive(Debug, Clone, Copy)]
pub struct Limit(Option<u64>);

fn limit(text: &str, parse: impl FnOnce(&str) -> Option<u64>, expected: &str) -> Result<Limit, String> {
    match text {
        "unlimited" | "none" => Ok(Limit(None)),
        _ => {
            parse(text).map(|amount| Limit(Some(amount))).ok_or_else(|| format!("expected {expected}, or `unlimited`"))
        }
    }
}

fn count(text: &str) -> Result<Limit, String> {
    limit(text, |text| text.parse().ok(), "a whole number")
}

fn milli(text: &str) -> Result<Limit, String> {
    limit(text, |text| Some(text.parse::<CpuAmount>().ok()?.milli), "a number such as 8, 0.5 or 500m")
}

fn size(text: &str) -> Result<Limit, String> {
    limit(text, |text| Some(text.parse::<ByteSize>().ok()?.0), "a size such as 500MB or 10GiB")
}

/// Selects a partner region in place of a project.
#[derive(Debug, Args)]
pub struct Whose {
    /// The partner region whose use of this region is meant. Use this or --project.
    #[arg(long, value_name = "REGION")]
    partner: Option<String>,
}

/// The `quota` subcommands.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// Sets limits or the weight of a project or a partner region. Others keep their value; `unlimited` removes one.
    #[command(after_help = "Examples:\n  causeway quota set --project vision --chips 16 --stored 10GiB --weight 2\n  \
        causeway quota set --partner dalian --chips 8 --cores unlimited")]
    Set {
        #[command(flatten)]
        whose: Whose,
        /// Tasks that have not ended; further submissions are refused. For projects only.
        #[arg(long, value_name = "N", value_parser = count)]
        open_tasks: Option<Limit>,
        /// Tasks that run at once; further ones wait.
        #[arg(long, value_name = "N", value_parser = count)]
        running_tasks: Option<Limit>,
        /// Cores in use at once.
        #[arg(long, value_name = "N", value_parser = milli)]
        cores: Option<Limit>,
        /// Chips in use at once.
        #[arg(long, value_name = "N", value_parser = milli)]
        chips: Option<Limit>,
        /// Stored inputs and results, such as 10GiB.
        #[arg(long, visible_alias = "bytes", value_name = "SIZE", value_parser = size)]
        stored: Option<Limit>,
        /// Share of contended capacity, 1 to 10000, relative to the others. Everyone starts with 1.
        #[arg(long, value_name = "N")]
        weight: Option<u32>,
    },
    /// Lists the quotas that are set, as use / limit.
    List {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows the use and limits of a project or a partner region. Default: the project that you work in.
    #[command(visible_alias = "get")]
    Show {
        #[command(flatten)]
        whose: Whose,
    },
    /// Removes all limits of a project or a partner region, and resets its weight.
    #[command(visible_alias = "delete")]
    Remove {
        #[command(flatten)]
        whose: Whose,
    },
}

fn project_path(project: &str) -> String {
    format!("/v1/quotas/projects/{}", encode(project))
}

impl Whose {
    fn path(&self, context: &Context) -> Result<String, CliError> {
        match (context.project_flag(), &self.partner) {
            (Some(project), None) if !project.is_empty() => Ok(project_path(&project)),
            (None, Some(partner)) if !partner.is_empty() => Ok(format!("/v1/quotas/partners/{}", encode(partner))),
            _ => Err(CliError::usage("give either --project NAME or --partner REGION")),
        }
    }
}

/// Runs a subcommand.
pub async fn run(command: QuotaCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    let is_table = matches!(output.format, Format::Table | Format::Wide);
    let quota = match command {
        QuotaCommand::Set { whose, open_tasks, running_tasks, cores, chips, stored, weight } => {
            let [open_tasks, running_tasks, cpu_milli, chip_milli, stored_bytes] =
                [open_tasks, running_tasks, cores, chips, stored].map(|given| given.map(|limit| limit.0));
            let weight = weight.map(Some);
            let change = QuotaChange { weight, open_tasks, running_tasks, cpu_milli, chip_milli, stored_bytes };
            if change == QuotaChange::default() {
                return Err(CliError::usage("nothing to set: give a limit such as --chips 8, or --weight"));
            }
            client.call_as::<QuotaView>(Method::PATCH, &whose.path(context)?, Extra::json(&change)).await?
        }
        QuotaCommand::Show { whose } => {
            let is_named = whose.partner.is_some() || context.project_flag().is_some();
            let path =
                if is_named { whose.path(context)? } else { project_path(&own_project(context, &client).await?) };
            client.get_as::<QuotaView>(&path, Vec::new()).await?
        }
        QuotaCommand::List { list } => {
            let page = client.list_as::<QuotaView>("/v1/quotas", list.query(), list.all).await?;
            let rows: Vec<Value> = page.items.iter().map(row).collect();
            let table = json!({ "items": rows, "next_page_token": page.next_page_token });
            output.list(if is_table { &table } else { &page.json }, COLUMNS, "name")?;
            return Ok(Exit::Ok);
        }
        QuotaCommand::Remove { whose } => {
            client.call(Method::DELETE, &whose.path(context)?, Extra::default()).await?;
            output.say("the quota is removed: there are no limits, and the weight is 1");
            return Ok(Exit::Ok);
        }
    };
    output.one(&if is_table { row(&quota) } else { quota.json }, COLUMNS, "name")?;
    Ok(Exit::Ok)
}

/// The project of the environment, or else the caller's only project, or else the default one.
pub(crate) async fn own_project(context: &Context, client: &Client) -> Result<String, CliError> {
    if let Some(project) = context.project() {
        return Ok(project);
    }
    let projects = client.list_as::<ProjectView>("/v1/projects", Vec::new(), true).await?;
    match &projects.items[..] {
        [only] => Ok(only.name.clone()),
        all if all.iter().any(|project| project.name == DEFAULT_PROJECT) => Ok(DEFAULT_PROJECT.to_owned()),
        _ => Err(CliError::usage("give --project NAME; `causeway project list` shows yours")),
    }
}

/// A table row that shows each resource as `used / limit`.
fn row(quota: &QuotaView) -> Value {
    let pair = |view: LimitView, format: fn(u64) -> String| {
        format!("{} / {}", format(view.used), view.limit.map_or_else(|| "unlimited".to_owned(), format))
    };
    json!({
        "kind": quota.kind,
        "name": quota.name,
        "weight": quota.weight,
        "open_tasks": quota.open_tasks.map(|view| pair(view, |count| count.to_string())),
        "running_tasks": pair(quota.running_tasks, |count| count.to_string()),
        "cores": pair(quota.cpu_milli, thousandths),
        "chips": pair(quota.chip_milli, thousandths),
        "stored": pair(quota.stored_bytes, bytes),
    })
}
