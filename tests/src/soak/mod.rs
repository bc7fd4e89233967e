//! The soak test: five nodes under mixed load, with one seeded fault after another. `docs/internals/trials.md` describes it.
//!
//! ```text
//! isolation  the namespaces that contain a whole run
//! cluster    nodes, disks and users
//! links      the bridge, the delay relay and the packet filter
//! faults     the schedule, and how each fault is applied and healed
//! calls      failover between nodes, and the count of served calls
//! load       what the clients do, and what was acknowledged to them
//! long_runs  the runs that last for the whole test
//! verify     the final checks
//! report     availability and growth
//! pair       a test of its own, for a region with a standby node
//! ```

mod calls;
mod cluster;
mod faults;
pub mod isolation;
mod links;
mod load;
mod long_runs;
pub mod pair;
mod report;
mod verify;

pub use self::load::has_ended;
pub use self::verify::{check_log, check_receipts};

use self::cluster::Cluster;
use self::load::Load;
use self::report::Report;
use anyhow::Context as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Permanent members. One more node joins and leaves.
const MEMBERS: usize = 5;
/// The limit for everything that must happen eventually. It only detects a hang.
const EVENTUALLY: Duration = Duration::from_secs(300);

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Options {
    /// Determines the faults and the tasks.
    pub seed: u64,
    /// Planned duration of the load. Slow recoveries extend it.
    pub duration: Duration,
    /// Time between faults. By default 30 s, or less if the duration would not cover every kind.
    pub interval: Option<Duration>,
    /// Reads per second, to which the other calls are proportional.
    pub rate: u32,
    /// An empty folder for the report, the logs and the history.
    pub folder: PathBuf,
}

/// Runs the test inside [`isolation::enter`], prints the report and returns whether all checks passed.
pub async fn run(options: &Options) -> anyhow::Result<bool> {
    adapter_dial::tls::install_provider();
    let logs = options.folder.join("logs");
    let mut cluster = Cluster::start(&logs).await.context("starting the federation")?;
    let load = Arc::new(Load::prepare(&cluster).await.context("preparing the clients")?);
    let long_runs = long_runs::LongRuns::start(&cluster).await.context("starting the long runs")?;
    let mut report = Report::new(options.seed);

    let (stop, stopped) = tokio::sync::oneshot::channel();
    let clients = tokio::spawn(Arc::clone(&load).run(options.seed, options.rate, stopped));
    let injected = inject_faults(&mut cluster, &load, options, &mut report).await;
    let _ = stop.send(());
    clients.await?;

    match injected {
        Ok(()) => {
            report.check("long runs", long_runs.finish(&cluster).await);
            verify::federation(&mut cluster, &load, &mut report).await;
        }
        Err(error) => report.check("recovery", Err(error)),
    }
    report.check("linearizability", verify::histories(&load));
    report.check("logs", verify::logs(&cluster));
    report.write(&load.calls, &options.folder)?;
    if !report.passed() {
        load.save(&options.folder.join("history.json"))?;
        cluster.save_data(&options.folder.join("data"))?;
    }
    Ok(report.passed())
}

async fn inject_faults(
    cluster: &mut Cluster,
    load: &Load,
    options: &Options,
    report: &mut Report,
) -> anyhow::Result<()> {
    let begin = Instant::now();
    let every_kind = options.duration / faults::KINDS.len() as u32;
    let interval = options.interval.unwrap_or(every_kind.min(Duration::from_secs(30)));
    let count = options.duration.as_millis() / interval.as_millis();
    for fault in faults::schedule(options.seed, interval).take(usize::try_from(count)?) {
        let next = Instant::now() + interval;
        report.sample(begin.elapsed(), cluster);
        let victim = fault.victim(cluster).await?;
        let description = fault.describe(victim);
        report.fault(begin.elapsed(), &description);
        fault.inject(cluster, victim).await.with_context(|| description.clone())?;
        cluster.all_ready().await.with_context(|| format!("after {description}"))?;
        for (client, recorder) in load.clients.iter().zip(&load.recorders) {
            let quorum = eventually(async || recorder.read(client).await).await;
            quorum.with_context(|| format!("reading at {} after {description}", client.base()))?;
        }
        tokio::time::sleep_until(next.into()).await;
    }
    report.sample(begin.elapsed(), cluster);
    Ok(())
}

/// Repeats `attempt` until it succeeds. Returns its last error after [`EVENTUALLY`].
async fn eventually<T>(mut attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let begin = Instant::now();
    loop {
        match attempt().await {
            Err(_) if begin.elapsed() < EVENTUALLY => tokio::time::sleep(Duration::from_millis(200)).await,
            result => return result.with_context(|| format!("still after {EVENTUALLY:?}")),
        }
    }
}
