//! `adapter bench`: measures a plugin program's throughput of short runs and its submission latency, without a node.

use super::new::{NAME, PluginUnderTest};
use crate::Context;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column};
use adapter_contract::contract::{Adapter as _, RunKey, RunRequest, RunState};
use adapter_contract::role::RunRole;
use adapter_host::conformance::Behaviour;
use clap::Args;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use cpi::resource::Quantity;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Timeout for the next run to end.
const RUN_END_TIMEOUT: Duration = Duration::from_secs(60);

const FIGURES: &[Column] = &[
    column("RUNS", "runs", Kind::Text),
    column("AT ONCE", "at_once", Kind::Text),
    column("SECONDS", "seconds", Kind::Text),
    column("RUNS PER SECOND", "runs_per_second", Kind::Text),
    column("SUBMIT P50 MS", "submit_ms.p50", Kind::Text),
    column("SUBMIT P99 MS", "submit_ms.p99", Kind::Text),
    column("SUBMIT MAX MS", "submit_ms.max", Kind::Text),
];

/// Arguments of `adapter bench`.
#[derive(Debug, Clone, Args)]
pub struct BenchArgs {
    /// The plugin program. It is started locally, and no node is needed.
    program: PathBuf,
    /// An argument of the program; may be repeated.
    #[arg(long = "arg", value_name = "ARG", allow_hyphen_values = true)]
    args: Vec<String>,
    /// The program's configuration as JSON.
    #[arg(long, value_name = "JSON")]
    config: Option<String>,
    /// Number of runs, 1 to 100,000. Each exits immediately.
    #[arg(long, default_value_t = 1000, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    runs: u32,
    /// Number of concurrent runs, 1 to 64 (the test pool has 64 cores).
    #[arg(long, default_value_t = 8, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    at_once: u32,
}

/// Runs the benchmark and prints the results.
pub async fn run(args: &BenchArgs, context: &Context) -> Result<Exit, CliError> {
    let tried = PluginUnderTest::new(&args.program, &args.args, args.config.as_deref(), &[])?;
    let figures = match tried.host.start(NAME).await {
        Ok(()) => measure(&tried, args).await,
        Err(why) => Err(why),
    };
    if figures.is_err() {
        tried.tell_log(context);
    }
    tried.host.stop().await;
    let figures = figures.map_err(|message| CliError::Failed { message, exit: Exit::Failed })?;
    context.output.one(&figures, FIGURES, "runs_per_second")?;
    Ok(Exit::Ok)
}

async fn measure(tried: &PluginUnderTest, args: &BenchArgs) -> Result<Value, String> {
    let program = tried.program();
    let (command, env) = program(&Behaviour::Exit(0));
    let salt: [u8; 8] = rand::random();
    let mut events = tried.adapter.watch();
    let mut under_way: BTreeSet<RunKey> = BTreeSet::new();
    let mut submits: Vec<Duration> = Vec::new();
    let mut ended = 0;
    let begun = Instant::now();
    while ended < args.runs {
        while submits.len() < args.runs as usize && under_way.len() < args.at_once as usize {
            let request = request(salt, submits.len() as u64, &command, &env);
            under_way.insert(request.key);
            let asked = Instant::now();
            tried.adapter.submit(request).await.map_err(|error| format!("failed to submit a run: {error}"))?;
            submits.push(asked.elapsed());
        }
        let event = tokio::time::timeout(RUN_END_TIMEOUT, events.recv()).await;
        let event = event.map_err(|_| format!("no run ended within {} s", RUN_END_TIMEOUT.as_secs()))?;
        let event = event.map_err(|error| format!("failed to receive the plugin's events: {error}"))?;
        let RunState::Ended(end) = event.state else { continue };
        // The end of a run may be reported twice.
        if !under_way.remove(&event.key) {
            continue;
        }
        if end.exit_code != Some(0) {
            return Err(format!("a run that should have succeeded failed: {end:?}"));
        }
        tried.adapter.remove(event.key).await.map_err(|error| format!("failed to remove a run: {error}"))?;
        ended += 1;
    }
    let seconds = begun.elapsed().as_secs_f64();
    submits.sort_unstable();
    let at = |permille: usize| rounded(submits[(submits.len() - 1) * permille / 1000].as_secs_f64() * 1000.0);
    Ok(json!({
        "runs": args.runs,
        "at_once": args.at_once,
        "seconds": rounded(seconds),
        "runs_per_second": rounded(f64::from(args.runs) / seconds),
        "submit_ms": { "p50": at(500), "p99": at(990), "max": at(1000) },
    }))
}

fn rounded(figure: f64) -> f64 {
    (figure * 100.0).round() / 100.0
}

fn request(salt: [u8; 8], number: u64, command: &[String], env: &BTreeMap<String, String>) -> RunRequest {
    let mut id = [0; 16];
    id[..8].copy_from_slice(&salt);
    // The highest bit of a task id is always zero.
    id[0] &= 0x7f;
    id[8..].copy_from_slice(&number.to_be_bytes());
    RunRequest {
        key: RunKey { task: TaskId(id), fence: Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 } },
        pool: NAME.to_owned(),
        class: "node".to_owned(),
        need: Quantity { cpu_milli: 1000, memory_bytes: 64 << 20, storage_bytes: 1 << 30, chip_milli: 0 },
        ranks: 1,
        command: command.to_vec(),
        image: None,
        env: env.clone(),
        inputs: Vec::new(),
        outputs: Vec::new(),
        volumes: Vec::new(),
        max_runtime_ms: 60_000,
        lease_ttl_ms: 60_000,
        freeze_on_lapse: true,
        role: RunRole::Batch,
        first_task: None,
    }
}
