//! `report`: capacity, tasks, usage and cost over time, as a table, JSON or CSV.

use crate::output::{Column, Kind, column, items, print, value_at, wide};
use crate::{CliError, Context, Exit, Format};
use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Args, Subcommand};
use consensus_billing::money::decimal;
use serde_json::{Value, json};

const PERIOD: Column = column("PERIOD", "period.name", Kind::Text);

const DIMENSIONS: &[Column] = &[
    column("REGION", "group.region", Kind::Text),
    column("CITY", "group.city", Kind::Text),
    column("ENTERPRISE", "group.enterprise", Kind::Text),
    column("POOL", "group.pool", Kind::Text),
    column("CLASS", "group.class", Kind::Text),
    column("CHIP", "group.chip", Kind::Text),
    column("PROJECT", "group.project", Kind::Text),
    column("BUYER", "group.buyer", Kind::Text),
    column("ACCESS MODE", "group.access_mode", Kind::Text),
    column("PARTNER", "group.partner", Kind::Text),
    column("USER", "group.user", Kind::Text),
];

const CAPACITY: &[Column] = &[
    column("CORES", "cores", Kind::Text),
    wide("CORES POOLED", "cores_pooled", Kind::Text),
    wide("CORES ALLOCATED", "cores_allocated", Kind::Text),
    column("CORE POOLING", "core_pooling_rate", Kind::Text),
    column("CORE UTILISATION", "core_utilisation", Kind::Text),
    column("CHIPS", "chips", Kind::Text),
    wide("CHIPS POOLED", "chips_pooled", Kind::Text),
    wide("CHIPS ALLOCATED", "chips_allocated", Kind::Text),
    column("CHIP POOLING", "chip_pooling_rate", Kind::Text),
    column("CHIP UTILISATION", "chip_utilisation", Kind::Text),
    column("PFLOPS FP16", "pflops_fp16_micro", Kind::Text),
    wide("MEMORY", "memory_bytes", Kind::Bytes),
    wide("SAMPLED", "sampled_ms", Kind::Millis),
];

const TASKS: &[Column] = &[
    column("SUCCEEDED", "succeeded", Kind::Text),
    column("FAILED", "failed", Kind::Text),
    column("CANCELLED", "cancelled", Kind::Text),
    column("SUCCESS", "success_rate", Kind::Text),
    wide("STARTED", "started", Kind::Text),
    column("MEAN WAIT", "wait_mean_ms", Kind::Millis),
    column("LONGEST WAIT", "wait_max_ms", Kind::Millis),
];

const USAGE: &[Column] = &[
    column("RUNS", "runs", Kind::Text),
    wide("CORE-H", "core_hours_micro", Kind::Text),
    wide("CHIP-H", "chip_hours_micro", Kind::Text),
    column("NORMALISED CORE-H", "normalised_core_hours_micro", Kind::Text),
    column("PFLOPS-H FP16", "pflops_hours_fp16_micro", Kind::Text),
    column("TFLOPS-H FP64", "tflops_hours_fp64_micro", Kind::Text),
    column("KWH", "energy_mwh", Kind::Text),
    column("KG CO2E", "co2e_mg", Kind::Text),
];

const COST: &[Column] = &[column("AMOUNT", "amount_micro", Kind::Text), column("CURRENCY", "currency", Kind::Text)];

/// Suffixes of the fields that are millionths, and of the names of their decimal forms in CSV.
const MILLIONTHS: [(&str, &str); 3] = [("_micro", ""), ("_mwh", "_kwh"), ("_mg", "_kg")];

/// The `report` subcommands.
#[derive(Debug, Subcommand)]
pub enum ReportCommand {
    /// Shows the mean capacity, pooling rate and utilisation of all regions.
    #[command(after_help = "Example:\n  causeway report capacity --by region,chip --interval hour")]
    Capacity(ReportArgs),
    /// Shows how this region's tasks ended, and how long they waited.
    #[command(after_help = "Example:\n  causeway report tasks --by project --total")]
    Tasks(ReportArgs),
    /// Shows usage in the unit of each compute class, with energy and carbon.
    #[command(after_help = "Example:\n  causeway report usage --by class --interval month")]
    Usage(ReceiptArgs),
    /// Shows the amounts that buyer and provider have signed.
    #[command(after_help = "Example:\n  causeway report cost --by project --from 2026-03 --to 2026-03 --csv")]
    Cost(ReceiptArgs),
}

/// The options of all reports.
#[derive(Debug, Args)]
pub struct ReportArgs {
    /// What to group by, separated by commas. Region, city and enterprise are the provider's; partner needs --side provider.
    #[arg(long, value_delimiter = ',', value_name = "DIMENSIONS",
        value_parser = dimensions())]
    by: Vec<String>,
    /// The length of a period, in the time zone of billing.
    #[arg(long, default_value = "day", value_parser = ["hour", "day", "month"])]
    interval: String,
    /// The first month, day or time, as in 2026-03, 2026-03-01 or 2026-03-01T08:00. Default: 24 hours, 31 days or 12
    /// months are shown.
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// The last month, day or time. Default: now.
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    /// Merge all periods into one.
    #[arg(long)]
    total: bool,
    /// Only this region, city, enterprise, pool, class, chip, access-mode or partner, as in class=IC. May be repeated.
    #[arg(long, value_name = "DIMENSION=VALUE", value_parser = filter)]
    only: Vec<(&'static str, String)>,
    /// Write CSV with all columns.
    #[arg(long)]
    csv: bool,
}

/// The options of the reports that are made from receipts.
#[derive(Debug, Args)]
pub struct ReceiptArgs {
    /// What this region bought, or provided.
    #[arg(long, default_value = "buyer", value_parser = ["buyer", "provider"])]
    side: String,
    #[command(flatten)]
    report: ReportArgs,
}

fn dimensions() -> PossibleValuesParser {
    let plain = ["region", "city", "enterprise", "pool", "class", "chip", "project", "user", "buyer", "partner"];
    let access_mode = PossibleValue::new("access-mode").alias("access_mode");
    PossibleValuesParser::new(plain.map(PossibleValue::new).into_iter().chain([access_mode]))
}

fn filter(text: &str) -> Result<(&'static str, String), &'static str> {
    let names = ["region", "city", "enterprise", "pool", "class", "chip", "access_mode", "partner"];
    let expected = "expected region, city, enterprise, pool, class, chip, access-mode or partner, `=` and a value";
    let (name, value) = text.split_once('=').ok_or(expected)?;
    let name = names.into_iter().find(|known| *known == name.replace('-', "_")).ok_or(expected)?;
    Ok((name, if name == "access_mode" { value.replace('-', "_") } else { value.to_owned() }))
}

/// Runs a subcommand.
pub async fn run(command: ReportCommand, context: &Context) -> Result<Exit, CliError> {
    let (name, figures, args, side) = match command {
        ReportCommand::Capacity(args) => ("capacity", CAPACITY, args, None),
        ReportCommand::Tasks(args) => ("tasks", TASKS, args, None),
        ReportCommand::Usage(args) => ("usage", USAGE, args.report, Some(args.side)),
        ReportCommand::Cost(args) => ("cost", COST, args.report, Some(args.side)),
    };
    // A profile's default project does not apply to reports that have no projects.
    let has_projects = name != "capacity" && side.as_deref() != Some("provider");
    let mut query = vec![
        ("by", Some(args.by.join(","))),
        ("interval", Some(args.interval)),
        ("from", args.from),
        ("to", args.to),
        ("total", Some(args.total.to_string())),
        ("side", side),
        ("project", if has_projects { context.project() } else { context.project_flag() }),
        ("limit", Some(node_api::page::LIMIT_MAX.to_string())),
    ];
    let is_filtered = !args.only.is_empty() || context.project_flag().is_some();
    query.extend(args.only.into_iter().map(|(name, value)| (name, Some(value))));
    let mut page = context.client()?.list(&format!("/v1/reports/{name}"), query, true).await?;
    if is_filtered && items(&page).is_empty() {
        context.output.say("note: no row matches the filter; --by lists the values that occur");
    }
    let grouped =
        |name: &String| DIMENSIONS.iter().find(|column| column.path == format!("group.{}", name.replace('-', "_")));
    let columns: Vec<Column> =
        [&PERIOD].into_iter().chain(args.by.iter().filter_map(grouped)).chain(figures).copied().collect();
    if args.csv {
        crate::spreadsheet::mark_utf8()?;
        return print(&to_csv(items(&page), &columns)?).map(|()| Exit::Ok);
    }
    if matches!(context.output.format, Format::Table | Format::Wide) {
        page["items"].as_array_mut().into_iter().flatten().for_each(|row| format_figures(row, figures));
    }
    context.output.list(&page, &columns, PERIOD.path).map(|()| Exit::Ok)
}

/// The decimal form of the field `name`, if it is in millionths.
fn as_decimal(name: &str, value: &Value) -> Option<String> {
    let micro = value.as_number()?.as_i128()?;
    MILLIONTHS.iter().any(|(suffix, _)| name.ends_with(suffix)).then(|| decimal(micro))
}

/// Replaces millionths by decimals, rates by percentages, and incomplete sums by their known part and `missing`.
fn format_figures(row: &mut Value, figures: &[Column]) {
    for name in figures.iter().map(|column| column.path) {
        let text = match (&row[name], &row["known"][name]) {
            (Value::Number(rate), _) if name.ends_with("_rate") || name.ends_with("_utilisation") => {
                rate.as_f64().map(|rate| format!("{:.1}%", rate * 100.0))
            }
            (value, Value::Null) => as_decimal(name, value),
            (_, known) if known == 0 => Some("missing".to_owned()),
            (_, known) => as_decimal(name, known).map(|known| format!("{known}+missing")),
        };
        if let Some(text) = text {
            row[name] = json!(text);
        }
    }
}

/// A missing figure is an empty cell.
fn to_csv(rows: &[Value], columns: &[Column]) -> anyhow::Result<String> {
    let heading = |column: &Column| {
        let name = column.path.trim_start_matches("group.").trim_end_matches(".name");
        let renamed =
            MILLIONTHS.iter().find_map(|(suffix, unit)| Some(format!("{}{unit}", name.strip_suffix(suffix)?)));
        renamed.unwrap_or_else(|| name.to_owned())
    };
    let mut writer = csv::Writer::from_writer(Vec::new());
    writer.write_record(columns.iter().map(heading))?;
    for row in rows {
        writer.write_record(columns.iter().map(|column| match value_at(row, column.path) {
            Value::Null => String::new(),
            Value::String(text) => crate::spreadsheet::text(text),
            number => as_decimal(column.path, number).unwrap_or_else(|| number.to_string()),
        }))?;
    }
    Ok(String::from_utf8(writer.into_inner()?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text_and_missing_figures_are_not_zero() {
        let mut row = json!({
            "period": { "name": "2026-03" }, "group": { "pool": "=1+1,\"" }, "runs": 2, "core_hours_micro": -1_500_000,
            "chip_hours_micro": 0, "pflops_hours_fp16_micro": 0, "tflops_hours_fp64_micro": 7, "energy_mwh": 2_000_000,
            "known": { "normalised_core_hours_micro": 250_000, "co2e_mg": 0 },
        });
        let text = to_csv(std::slice::from_ref(&row), &[&[PERIOD, DIMENSIONS[3]][..], USAGE].concat()).unwrap();
        let expected = [
            "period,pool,runs,core_hours,chip_hours,normalised_core_hours,pflops_hours_fp16,tflops_hours_fp64,energy_kwh,co2e_kg",
            "2026-03,\"'=1+1,\"\"\",2,-1.500000,0.000000,,0.000000,0.000007,2.000000,",
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
        format_figures(&mut row, USAGE);
        let shown = ["normalised_core_hours_micro", "co2e_mg", "energy_mwh"].map(|name| row[name].as_str().unwrap());
        assert_eq!(shown, ["0.250000+missing", "missing", "2.000000"]);
    }
}
