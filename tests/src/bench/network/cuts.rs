//! The longest cut that freezes no run, at any phase of the period in which leases are renewed.
//!
//! A federation has a hub and one spoke for each phase. Each spoke shares one run with the hub, and all are cut
//! concurrently. In one federation the spokes are the providers, and in another the origins.

use super::federation::{Federation, Region, eventually};
use super::{Options, Row};
use crate::freezes::{FreezeMonitor, processes_by_task};
use crate::internet::Condition;
use crate::ring::items;
use anyhow::{Context as _, ensure};
use jiff::{SignedDuration, Timestamp};
use std::thread::ScopedJoinHandle;
use std::time::Duration;

const CUTS_S: [u64; 3] = [10, 20, 24];
const TARGET_S: u64 = 20;
/// Where a cut begins between two renewals. The last phase is the worst.
const PHASES: [f64; 4] = [0.25, 0.5, 0.75, 0.98];
/// A lease of 30 s that was not renewed again has expired this long after its last renewal.
const WATCHED: SignedDuration = SignedDuration::from_secs(35);

/// Whose link is cut.
#[derive(Debug, Clone, Copy)]
enum Side {
    Provider,
    Origin,
}

impl Side {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

pub fn measure(options: &Options) -> anyhow::Result<Vec<Row>> {
    std::thread::scope(|scope| {
        let sides = [Side::Provider, Side::Origin].map(|side| scope.spawn(move || measure_side(side, options)));
        sides.into_iter().map(join).collect()
    })
}

fn join<T>(thread: ScopedJoinHandle<'_, anyhow::Result<T>>) -> anyhow::Result<T> {
    thread.join().ok().context("a trial panicked")?
}

fn measure_side(side: Side, options: &Options) -> anyhow::Result<Row> {
    let mut federation = Federation::found(&format!("cut-{}", side.name()), options)?;
    for number in 0..PHASES.len() {
        federation.add(&format!("spoke{number}"), &[])?;
    }

    let mut outcomes = Vec::new();
    for seconds in CUTS_S {
        outcomes.push((seconds, count_interrupted(&federation, side, Duration::from_secs(seconds))?));
    }

    let harmless = outcomes.iter().take_while(|(_, interrupted)| *interrupted == 0);
    let longest_s = harmless.last().map(|(seconds, _)| *seconds);
    let details: Vec<_> = outcomes.iter().map(|(seconds, count)| format!("{count} after {seconds} s")).collect();
    Ok(Row {
        title: format!("longest cut of the {}'s link that froze no run", side.name()),
        figure: longest_s.map_or(format!("under {} s", CUTS_S[0]), |seconds| format!("{seconds} s")),
        target: format!("{TARGET_S} s"),
        is_met: longest_s >= Some(TARGET_S),
        details: format!("frozen or restarted, of {} phases: {}", PHASES.len(), details.join(", ")),
    })
}

fn count_interrupted(federation: &Federation, side: Side, length: Duration) -> anyhow::Result<usize> {
    let (hub, spokes) = federation.regions.split_first().context("no regions")?;
    std::thread::scope(|scope| {
        let mut trials = Vec::new();
        for (spoke, phase) in spokes.iter().zip(PHASES) {
            let trial = match side {
                Side::Provider => Trial { origin: hub, provider: spoke, cut: spoke, phase, length },
                Side::Origin => Trial { origin: spoke, provider: hub, cut: spoke, phase, length },
            };
            trials.push(scope.spawn(move || trial.is_interrupted()));
        }
        trials.into_iter().map(|trial| join(trial).map(usize::from)).sum()
    })
}

struct Trial<'a> {
    origin: &'a Region,
    provider: &'a Region,
    cut: &'a Region,
    phase: f64,
    length: Duration,
}

impl Trial<'_> {
    /// Cuts the link under a new run, and returns whether that was frozen or began again.
    fn is_interrupted(&self) -> anyhow::Result<bool> {
        let id = self.origin.submit(self.provider, "exec sleep 600", None)?;
        let processes = eventually(|| processes_by_task().remove_entry(&id).context("the run does not start"))?;
        let monitor = FreezeMonitor::start([processes].into());

        let (renewed, period) = self.wait_for_renewals()?;
        sleep_until(renewed + period.mul_f64(self.phase));
        self.cut.site.set(&[Condition::Cut])?;
        std::thread::sleep(self.length);
        self.cut.site.set(&[])?;
        sleep_until(renewed + WATCHED);

        let was_frozen = !monitor.finish()?.is_empty();
        let events = items(&self.origin.json(&["task", "events", &id])?);
        let was_reported = events.iter().any(|event| event["kind"] == "frozen" || event["kind"] == "attempt_ended");

        // The regions may not have reconnected yet. A run that remains does not affect the next trial.
        let _ = self.origin.run(&["task", "cancel", &id, "--yes"]);
        Ok(was_frozen || was_reported)
    }

    /// Waits for two renewals, and returns when the second one was requested, and how long after the first.
    fn wait_for_renewals(&self) -> anyhow::Result<(Timestamp, SignedDuration)> {
        let origin = self.provider.member(self.origin)?;
        let field = format!(" member={} ", origin["id"].as_str().context("a member has no id")?);
        let since = Timestamp::now();

        eventually(|| {
            let log = std::fs::read_to_string(&self.provider.log)?;
            let requests =
                log.lines().filter(|line| line.contains("requesting lease renewal") && line.contains(&field));
            let times = requests.filter_map(|line| line.split(' ').next()?.parse::<Timestamp>().ok());

            let recent: Vec<_> = times.filter(|at| *at > since).collect();
            let [.., first, second] = recent[..] else { anyhow::bail!("the lease is not renewed") };

            // A retry, or the renewal after a reconnection, would not show the period.
            let period = second.duration_since(first);
            ensure!(period.as_secs() >= 4, "the renewals are irregular");
            Ok((second, period))
        })
    }
}

fn sleep_until(time: Timestamp) {
    std::thread::sleep(Duration::try_from(time.duration_since(Timestamp::now())).unwrap_or_default());
}
