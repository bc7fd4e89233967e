//! `chip`: lists single chips with their identifiers, shows their faults, and keeps them private.

use crate::client::{Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, print, wide};
use crate::{Context, ListArgs, terminal};
use clap::{Args, Subcommand};
use node_api::chips::{ChipHistoryView, ChipPrivacy, ChipView, RunChipsView};
use reqwest::Method;
use serde_json::Value;

const COLUMNS: &[Column] = &[
    wide("REGION", "region", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("SERVER", "server", Kind::Text),
    wide("DEVICE", "device", Kind::Text),
    column("MODEL", "model", Kind::Text),
    column("HEALTH", "health", Kind::Text),
    column("IN USE", "in_use", Kind::Text),
    wide("REASON", "reason", Kind::Notes),
    column("IDENTIFIER", "cpi", Kind::Text),
];

const FAULTS: &[Column] = &[
    column("SINCE", "since", Kind::Text),
    column("UNTIL", "until", Kind::Text),
    column("SERVER", "server", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("REASON", "reason", Kind::Notes),
];

/// The chips of one run that a status names.
const CHIPS_SHOWN: usize = 16;

/// Arguments of `chip`.
#[derive(Debug, Args)]
pub struct ChipArgs {
    #[command(subcommand)]
    command: ChipCommand,
}

#[derive(Debug, Subcommand)]
enum ChipCommand {
    /// Lists the chips of workers and of `local` pools, with their identifiers.
    #[command(after_help = "Examples:\n  causeway chip list\n  causeway chip list dalian/workers --all -o name")]
    List {
        /// POOL, REGION/POOL, or REGION/ for all of a region's pools. Default: this region's.
        pool: Option<String>,
        /// Filter on the chips' identifiers, such as `address = gpu-3`.
        #[arg(long, value_name = "EXPR")]
        filter: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Lists a chip's faults, oldest first.
    History {
        /// The chip's identifier.
        chip: String,
    },
    /// Keeps other regions from listing and resolving a pool's chips, and from confining tasks to them.
    Hide {
        /// A pool of this region.
        pool: String,
    },
    /// Lets other regions see a pool's chips again.
    Publish {
        /// A pool of this region.
        pool: String,
    },
}

/// Runs a subcommand.
pub async fn run(arguments: ChipArgs, context: &Context) -> Result<Exit, CliError> {
    match arguments.command {
        ChipCommand::List { pool, filter, list } => list_chips(context, pool.as_deref(), filter, &list).await?,
        ChipCommand::History { chip } => show_history(context, chip).await?,
        ChipCommand::Hide { pool } => set_privacy(context, &pool, true).await?,
        ChipCommand::Publish { pool } => set_privacy(context, &pool, false).await?,
    }
    Ok(Exit::Ok)
}

async fn list_chips(
    context: &Context,
    place: Option<&str>,
    filter: Option<String>,
    list: &ListArgs,
) -> Result<(), CliError> {
    let place = place.unwrap_or_default();
    let (region, pool) = place.split_once('/').unwrap_or(("", place));
    let given = |name: &str| (!name.is_empty()).then(|| name.to_owned());

    let mut query = list.query();
    query.extend([("region", given(region)), ("pool", given(pool)), ("filter", filter)]);

    let page = context.client()?.list_as::<ChipView>("/v1/chips", query, list.all).await?;
    context.output.list(&page.json, COLUMNS, "cpi")
}

async fn show_history(context: &Context, chip: String) -> Result<(), CliError> {
    let output = &context.output;
    let history = context.client()?.get_as::<ChipHistoryView>("/v1/chips:history", vec![("cpi", Some(chip))]).await?;
    if matches!(output.format, Format::Json | Format::Yaml) {
        return print(&output.document(&history.json)?);
    }

    let ChipView { device, server, region, health, .. } = &history.chip;
    output.say(terminal::line(&format!("chip {device} of {region}/{server} is {}", health.replace('_', " "))));
    output.list(&history.json["faults"], FAULTS, "since")
}

async fn set_privacy(context: &Context, pool: &str, private: bool) -> Result<(), CliError> {
    let path = format!("/v1/pools/{}/chip-privacy", encode(pool));
    let response = context.client()?.call(Method::PUT, &path, Extra::json(&ChipPrivacy { private })).await?;
    if matches!(context.output.format, Format::Json | Format::Yaml) {
        return print(&context.output.document(&response)?);
    }

    let viewers = if private { "only this region" } else { "every region" };
    context.output.say(format!("{viewers} can see the chips of pool {pool}"));
    Ok(())
}

/// The lines of a task's status for its `chips`: one for each chip of each run.
pub(crate) fn runs_text(runs: &Value) -> String {
    let runs: Vec<RunChipsView> = serde_json::from_value(runs.clone()).unwrap_or_default();
    let mut lines = Vec::new();

    for RunChipsView { run, region, chips, problem, .. } in &runs {
        for chip in chips.iter().take(CHIPS_SHOWN) {
            let name = chip.cpi.as_ref().unwrap_or(&chip.model);
            lines.push(format!("chip of run {run}: {} on {region}/{}  {name}", chip.device, chip.server));
        }
        if chips.len() > CHIPS_SHOWN {
            lines.push(format!("and {} more, which `-o json` lists", chips.len() - CHIPS_SHOWN));
        }
        lines.extend(problem.as_ref().map(|problem| format!("chips of run {run}: not known ({problem})")));
    }
    lines.iter().map(|line| terminal::line(line).to_string() + "\n").collect()
}
