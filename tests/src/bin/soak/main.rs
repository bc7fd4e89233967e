//! Runs the soak test: `soak --minutes 30 --seed 1`. See `docs/internals/trials.md`, also for `--mix`.

mod mix;

use anyhow::{Context as _, bail};
use clap::Parser;
use e2e::soak::{Options, isolation};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// The exit code after Ctrl-C, as in a shell.
const INTERRUPTED: u8 = 130;

/// Five nodes under load and seeded faults. Needs root.
#[derive(Parser)]
struct Arguments {
    /// Duration of the load.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=1440))]
    minutes: u64,
    /// Determines the faults and the tasks.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Seconds between faults [default: 30, or less if the run would not cover every kind]
    #[arg(long, value_parser = clap::value_parser!(u64).range(5..=60))]
    interval: Option<u64>,
    /// Reads per second. The other calls are in proportion.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// Tests a region with a standby node instead: both of its nodes get faults, and `--rate` counts its submissions.
    #[arg(long, conflicts_with = "interval")]
    standby: bool,
    /// Tests all features together instead: users' actions and operators' events, in one to three regions with workers.
    #[arg(long, conflicts_with_all = ["interval", "rate", "standby"])]
    mix: bool,
    /// Where to create the folder for this run's report and logs [default: the temporary folder]
    #[arg(long)]
    output: Option<PathBuf>,
    /// The run's folder, which the outer process passes to the isolated one.
    #[arg(long, hide = true)]
    folder: Option<PathBuf>,
    #[command(flatten)]
    mix_options: mix::MixOptions,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = if isolation::is_inside() { run(arguments).await } else { supervise(arguments).await };
    result.unwrap_or_else(|error| {
        eprintln!("soak: {error:#}");
        ExitCode::FAILURE
    })
}

async fn supervise(arguments: Arguments) -> anyhow::Result<ExitCode> {
    if let Some(refusal) = isolation::refusal().await? {
        bail!(
            "cannot create namespaces, mounts and interfaces ({refusal}); run this as root, outside a restricted container"
        );
    }
    let (parent, seed) = (arguments.output.unwrap_or_else(std::env::temp_dir), arguments.seed);
    std::fs::create_dir_all(&parent).with_context(|| format!("creating {}", parent.display()))?;
    let prefix = format!("soak-{}-seed-{seed}-", jiff::Timestamp::now().strftime("%Y%m%d-%H%M"));
    let folder = tempfile::Builder::new().prefix(&prefix).tempdir_in(parent)?.keep();
    if arguments.mix {
        println!("soak: the mix with seed {seed}");
    } else {
        println!("soak: {} minutes with seed {seed}", arguments.minutes);
    }
    let (verdict, code) = match isolation::enter(&["--folder".as_ref(), folder.as_os_str()]).await? {
        Some(status) if status.success() => ("passed", 0),
        Some(_) => ("FAILED", 1),
        None => ("interrupted", INTERRUPTED),
    };
    println!("soak {verdict} with seed {seed}; see {}", folder.display());
    Ok(ExitCode::from(code))
}

async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let options = Options {
        seed: arguments.seed,
        duration: Duration::from_secs(60 * arguments.minutes),
        interval: arguments.interval.map(Duration::from_secs),
        rate: arguments.rate,
        folder: arguments.folder.context("no --folder")?,
    };
    let test = async {
        if arguments.mix {
            mix::run(options, arguments.mix_options).await
        } else if arguments.standby {
            e2e::soak::pair::run(&options).await
        } else {
            e2e::soak::run(&options).await
        }
    };
    tokio::select! {
        passed = Box::pin(test) => Ok(if passed? { ExitCode::SUCCESS } else { ExitCode::FAILURE }),
        () = isolation::interrupted() => Ok(ExitCode::from(INTERRUPTED)),
    }
}
