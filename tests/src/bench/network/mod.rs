//! Regions on bad networks, with real packets at a round trip of 100 ms. `docs/internals/benchmarks.md` has the method.
//!
//! ```text
//! federation  regions from `causeway setup`, each at a site of its own
//! cuts        the longest cut that freezes no run
//! transfers   inputs from behind NAT, through a proxy, with lossy UDP and through a relay
//! squid       the proxy
//! ```
//!
//! It runs in the soak's namespaces, so that it leaves nothing behind. All of it blocks, on a thread of its own.

mod cuts;
mod federation;
mod squid;
mod transfers;

use crate::soak::isolation;
use anyhow::{Context as _, bail};
use clap::{Parser, ValueEnum};
use std::path::PathBuf;
use std::process::ExitCode;

/// Measures regions on bad networks. Needs root.
#[derive(Parser)]
#[command(name = "bench network")]
struct Options {
    /// The folder of the programs under test [default: that of this program]
    #[arg(long)]
    programs: Option<PathBuf>,
    /// What to measure [default: everything]
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Measurement>,
    /// The size of a large input.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u64).range(1..=4096))]
    mib: u64,
    /// How often each transfer is repeated.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// The folder for the nodes' logs, which the outer process passes to the isolated one.
    #[arg(long, hide = true)]
    logs: Option<PathBuf>,
}

impl Options {
    fn measurements(&self) -> &[Measurement] {
        if self.rows.is_empty() { Measurement::value_variants() } else { &self.rows }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Measurement {
    Cuts,
    Outbound,
    Proxy,
    Udp,
    Relay,
}

/// One line of the printed table.
struct Row {
    title: String,
    figure: String,
    target: String,
    is_met: bool,
    details: String,
}

/// Runs the benchmark. `arguments` begin with its name. A missed target is no failure, but a missing figure is.
pub fn main(arguments: &[String]) -> ExitCode {
    let options = Options::parse_from(arguments);
    match run(options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn run(options: Options) -> anyhow::Result<()> {
    if !isolation::is_inside() {
        return supervise(&options).await;
    }

    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || sender.send(measure_all(&options)));
    let result = tokio::select! {
        result = receiver => result.context("the benchmark panicked").flatten(),
        () = isolation::interrupted() => Ok(()),
    };

    crate::ring::kill_runs_below(&std::env::temp_dir());
    isolation::remove_cgroup(&federation::cgroup());
    result
}

async fn supervise(options: &Options) -> anyhow::Result<()> {
    if let Some(refusal) = isolation::refusal().await? {
        bail!("cannot create namespaces ({refusal}); run this as root, outside a restricted container");
    }

    if options.measurements().contains(&Measurement::Proxy) {
        squid::fetch()?;
    }

    let logs = tempfile::Builder::new().prefix("causeway-bench-network-").tempdir()?.keep();
    let status = isolation::enter(&["--logs".as_ref(), logs.as_os_str()]).await?;
    println!("\nThe nodes' logs are in {}", logs.display());
    match status {
        Some(status) if status.success() => Ok(()),
        Some(_) => bail!("not everything was measured"),
        None => bail!("interrupted"),
    }
}

fn measure_all(options: &Options) -> anyhow::Result<()> {
    println!("| measurement | figure | target | details |\n|---|---|---|---|");

    let mut failed = Vec::new();
    for measurement in options.measurements() {
        match measure(*measurement, options) {
            Ok(rows) => rows.iter().for_each(print),
            Err(error) => {
                println!("| {measurement:?} | none | | {} |", format!("{error:#}").replace('\n', " "));
                failed.push(measurement);
            }
        }
    }
    anyhow::ensure!(failed.is_empty(), "no figure for {failed:?}");
    Ok(())
}

fn measure(measurement: Measurement, options: &Options) -> anyhow::Result<Vec<Row>> {
    match measurement {
        Measurement::Cuts => cuts::measure(options),
        Measurement::Outbound => Ok(vec![transfers::outbound_only(options)?]),
        Measurement::Proxy => Ok(vec![transfers::through_proxy(options)?]),
        Measurement::Udp => Ok(vec![transfers::lossy_udp(options)?]),
        Measurement::Relay => Ok(vec![transfers::through_relay(options)?]),
    }
}

fn print(row: &Row) {
    let verdict = if row.is_met { "met" } else { "missed" };
    println!("| {} | {} | {}, {verdict} | {} |", row.title, row.figure, row.target, row.details);
}
