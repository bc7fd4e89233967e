//! Text output: report summaries, report comparisons, and the table of the paper's figures next to Causeway's.

use crate::bench::{decision, failover, federation};
use crate::experiment::{Experiment, FaultPlan};
use crate::input::ServerRow;
use crate::report::Report;
use crate::trace::Detail;
use anyhow::Context as _;
use clap::Args;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// Number of regions in the saturation experiment.
const SATURATED_SITES: usize = 34;

/// Arguments of `netsim evaluate`.
#[derive(Debug, Args)]
pub struct EvaluateArgs {
    /// Directory with sites.csv and sites_rtt.csv. Default: sites generated from the seed.
    #[arg(long)]
    data: Option<PathBuf>,
    /// Number of tasks.
    #[arg(long, default_value_t = 3_000)]
    tasks: usize,
    /// Random seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Directory with the results of `bench resolve` and `bench available`, measured on real nodes.
    #[arg(long)]
    measured: Option<PathBuf>,
}

/// Summarises a report in a few lines.
pub fn summary(report: &Report) -> String {
    let mut text = String::new();
    let t = &report.tasks;
    let _ = writeln!(
        text,
        "{} tasks, {} feasible, {} placed, {} completed, {} open; {:.3} % of feasible tasks placed",
        t.submitted,
        t.feasible,
        t.placed,
        t.completed,
        t.open,
        report.placement_success * 100.0
    );
    for (code, count) in &t.failed {
        let _ = writeln!(text, "  failed: {count} x {code}");
    }
    let d = &report.decision_ms;
    let _ = writeln!(
        text,
        "decision p50 {:.1} ms, p95 {:.1} ms, p99 {:.1} ms; messages per placement p50 {:.0}, p99 {:.0}",
        d.p50, d.p95, d.p99, report.messages_per_placement.p50, report.messages_per_placement.p99
    );
    let waits = &report.waiting_ms;
    let _ = writeln!(
        text,
        "wait of the {} tasks that started: mean {:.1} s, p50 {:.1} s, p99 {:.1} s, longest {:.1} s",
        waits.count,
        waits.mean / 1000.0,
        waits.p50 / 1000.0,
        waits.p99 / 1000.0,
        waits.max / 1000.0
    );
    let estimates = &report.told_starts;
    if estimates.count > 0 {
        let _ = writeln!(
            text,
            "{} queued tasks had a start estimate: {:.1} % started within it, {:.1} % earlier, {:.1} % later",
            estimates.count,
            estimates.inside * 100.0,
            estimates.early * 100.0,
            estimates.late * 100.0
        );
    }
    let _ = writeln!(
        text,
        "chips allocated at the end {:.2} %, utilisation {:.2} %; trace {}",
        report.capacity.chips_allocated * 100.0,
        report.capacity.chips_utilisation * 100.0,
        &report.trace[..16]
    );
    for what in &report.violations {
        let _ = writeln!(text, "VIOLATED {what}");
    }
    text
}

/// Formats two reports side by side.
pub fn side_by_side(one: &Report, other: &Report) -> String {
    type Pick = fn(&Report) -> f64;
    /// Returns `figure`, or NaN if it is based on no samples.
    fn over(count: usize, figure: f64) -> f64 {
        if count == 0 { f64::NAN } else { figure }
    }
    let rows: [(&str, Pick); 22] = [
        ("tasks submitted", |r| r.tasks.submitted as f64),
        ("tasks placed", |r| r.tasks.placed as f64),
        ("tasks completed", |r| r.tasks.completed as f64),
        ("tasks still open", |r| r.tasks.open as f64),
        ("feasible tasks placed, %", |r| r.placement_success * 100.0),
        ("decision p50, ms", |r| over(r.decision_ms.count, r.decision_ms.p50)),
        ("decision p95, ms", |r| over(r.decision_ms.count, r.decision_ms.p95)),
        ("decision p99, ms", |r| over(r.decision_ms.count, r.decision_ms.p99)),
        ("decision / round trip, p50", |r| over(r.decision_to_rtt.count, r.decision_to_rtt.p50)),
        ("wait p50, ms", |r| over(r.waiting_ms.count, r.waiting_ms.p50)),
        ("wait p95, ms", |r| over(r.waiting_ms.count, r.waiting_ms.p95)),
        ("start error, static rule, ms", |r| r.start_error_ms[0]),
        ("start error, learned, ms", |r| r.start_error_ms[1]),
        ("starts within estimate, %", |r| over(r.told_starts.count, r.told_starts.inside * 100.0)),
        ("messages per placement, p50", |r| over(r.messages_per_placement.count, r.messages_per_placement.p50)),
        ("messages per placement, p99", |r| over(r.messages_per_placement.count, r.messages_per_placement.p99)),
        ("chips allocated at the end, %", |r| r.capacity.chips_allocated * 100.0),
        ("chips utilisation, %", |r| r.capacity.chips_utilisation * 100.0),
        ("pooling rate, %", |r| r.capacity.pooling_rate * 100.0),
        ("cost, CNY", |r| r.cost),
        ("carbon, kg", |r| r.carbon_kg),
        ("fairness of waiting", |r| r.fairness_waiting),
    ];
    let mut text = format!("{:<32} {:>14} {:>14} {:>9}\n", "", cut(&one.title), cut(&other.title), "change");
    for (name, pick) in rows {
        let (a, b) = (pick(one), pick(other));
        let change = (b - a) / a * 100.0;
        let change = if change.is_finite() { format!("{change:+.1} %") } else { String::new() };
        let [a, b] = [a, b].map(|figure| if figure.is_nan() { "-".to_owned() } else { format!("{figure:.3}") });
        let _ = writeln!(text, "{name:<32} {a:>14} {b:>14} {change:>9}");
    }
    text
}

fn cut(title: &str) -> String {
    title.chars().rev().take(14).collect::<Vec<_>>().into_iter().rev().collect()
}

/// A table row: the metric, the paper's figure, Causeway's figure, and its source.
type Row = (String, &'static str, String, String);

/// The share of chips leased at saturation: tasks requesting 130 % of all chips have arrived and none has finished.
fn saturated(seed: u64) -> f64 {
    let sites = federation::drawn(seed, SATURATED_SITES);
    let server = ServerRow {
        cpu_milli: 112_000,
        memory_mib: 2 << 20,
        chip_model: "NVH800S80".to_owned(),
        chips: 8,
        count: 4,
        ..ServerRow::default()
    };
    let chips = SATURATED_SITES as u64 * 4 * 8;
    let mut tasks = federation::tasks(seed, 100_000, 10.0);
    tasks.retain(|task| task.chip_model.as_deref() == Some("NVH800S80"));
    let mut asked = 0;
    let enough = tasks.iter().position(|task| {
        asked += task.chip_milli;
        asked >= chips * 1300
    });
    tasks.truncate(enough.map_or(tasks.len(), |last| last + 1));
    tasks.iter_mut().for_each(|task| task.duration_s = 1e7);
    let mut experiment = Experiment::new("saturation", seed, sites, vec![vec![server]; SATURATED_SITES], tasks);
    (experiment.oracle, experiment.detail, experiment.check_every) = (false, Detail::Off, 0);
    (experiment.give_up_s, experiment.tail_s) = (Some(10.0), 30.0);
    experiment.live().0.capacity.chips_allocated
}

/// Reads the result that `bench NAME` wrote to `folder`, with its age. `None` if there is none.
fn measured(folder: Option<&Path>, name: &str) -> anyhow::Result<Option<(serde_json::Value, String)>> {
    let Some(path) = folder.map(|folder| folder.join(format!("{name}.json"))) else { return Ok(None) };
    if !path.exists() {
        return Ok(None);
    }
    let bytes = std::fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
    let value = serde_json::from_slice(&bytes).with_context(|| format!("{} is not valid JSON", path.display()))?;
    let age_s = std::fs::metadata(&path)?.modified()?.elapsed().map_or(0, |age| age.as_secs());
    let age = if age_s < 7_200 { format!("{} min ago", age_s / 60) } else { format!("{} h ago", age_s / 3_600) };
    Ok(Some((value, age)))
}

/// The rows measured with real processes.
fn real_rows(folder: Option<&Path>) -> anyhow::Result<Vec<Row>> {
    let row = |metric: &str, paper, name: &str, words: fn(&serde_json::Value) -> Option<String>| {
        let found = measured(folder, name)?;
        let (ours, run) = match found.as_ref().and_then(|(value, age)| Some((words(value)?, age))) {
            Some((ours, age)) => (ours, format!("bench {name}, {age}")),
            None => ("not run here".to_owned(), format!("bench {name}")),
        };
        Ok::<Row, anyhow::Error>((metric.to_owned(), paper, ours, run))
    };
    let percent = |value: &serde_json::Value| Some(format!("{:.2} %", value["answered_percent"].as_f64()?));
    let resolve = |value: &serde_json::Value| {
        let ms = value["server_p99_seconds_at_most"].as_f64()? * 1000.0;
        Some(format!("p99 <= {ms:.2} ms"))
    };
    Ok(vec![
        row("resolving an identifier, over HTTP", "< 100 ms", "resolve", resolve)?,
        row("calls answered while nodes are killed", "99 %", "available", percent)?,
    ])
}

/// Runs the required simulations and returns the formatted table.
pub fn table(args: &EvaluateArgs) -> anyhow::Result<String> {
    let (experiment, run) = match &args.data {
        Some(data) => {
            let ask = decision::Ask {
                data: data.clone(),
                wan: "china".to_owned(),
                factor: 1.0,
                tasks: args.tasks,
                per_second: decision::USUAL_PER_SECOND,
                seeds: 1,
                compare: false,
                fair: false,
                crowded: false,
                report: None,
            };
            (decision::experiment(&ask, args.seed)?, "simulated: 43 cities")
        }
        None => {
            let sites = federation::drawn(args.seed, 43);
            let servers = federation::servers(sites.len());
            let tasks = federation::tasks(args.seed, args.tasks, 10.0);
            let mut experiment = Experiment::new("evaluate", args.seed, sites, servers, tasks);
            experiment.weather = FaultPlan { loss_permille: 10, jitter_permille: 50, down: Some(7), dies_at_s: None };
            experiment.check_every = 200;
            (experiment, "simulated: 43 drawn sites")
        }
    };
    let (report, _) = experiment.live();
    anyhow::ensure!(report.violations.is_empty(), "{:?}", report.violations);
    let (p95, deviation, _) = failover::once(args.seed, 1_000)?;
    let fp16 = report.capacity.peak_by_precision.get("FP16").copied().unwrap_or(0.0);
    let other = &report.architectures;
    let across = 100.0 * other.placed as f64 / other.feasible.max(1) as f64;
    let of = |metric: &str, paper, ours, run: &str| (metric.to_owned(), paper, ours, run.to_owned());
    let dying = "simulated: netsim bench failover";
    let mut rows: Vec<Row> = vec![
        of("connected capacity, PFLOPS FP16 dense", ">= 30,000", format!("{fp16:.0}"), run),
        of("data centres", ">= 30", report.regions.to_string(), run),
        of("decision, mean", "2.3 s", format!("{:.3} s", report.decision_ms.mean / 1000.0), run),
        of("decision, p50", "-", format!("{:.3} s", report.decision_ms.p50 / 1000.0), run),
        of("decision, p99", "<= 5 s", format!("{:.3} s", report.decision_ms.p99 / 1000.0), run),
        of("success of feasible tasks", "99.2 %", format!("{:.3} %", report.placement_success * 100.0), run),
        of("success across architectures", "99.2 %", format!("{across:.3} %"), run),
        of("pooling: placeable / connected", "80-90 %", format!("{:.1} %", report.capacity.pooling_rate * 100.0), run),
        of(
            "utilisation at saturation",
            "> 80 %",
            format!("{:.1} %", saturated(args.seed) * 100.0),
            "simulated: 34 regions, 130 % demand in whole chips",
        ),
        of("failover: time to restart, p95", "-", format!("{p95:.1} s"), dying),
        of("failover: deviation from capacity share", "-", format!("{:.1} %", deviation * 100.0), dying),
    ];
    rows.extend(real_rows(args.measured.as_deref())?);
    let mut text = format!("{:<42} {:>12} {:>16}  {}\n", "", "the paper", "here", "run");
    for (name, paper, ours, run) in rows {
        let _ = writeln!(text, "{name:<42} {paper:>12} {ours:>16}  {run}");
    }
    let _ = writeln!(
        text,
        "simulated with seed {}; one of the 43 regions is down and 1 % of messages are lost; trace {}",
        args.seed,
        &report.trace[..16]
    );
    text.push_str("the pooling rate follows from the setup: no server needs a work order, and one region is down\n");
    text.push_str("whole chips pack easily; see `netsim bench openb` for the utilisation of a real trace\n");
    Ok(text)
}
