//! The runs that exist before a network event must be neither frozen nor begun again.

use crate::mix::findings::{Check, Findings};
use crate::mix::text;
use crate::mix::world::World;
use anyhow::{anyhow, ensure};
use e2e::freezes::{FreezeMonitor, processes_by_task};
use serde_json::Value;

/// A task that was running before the event.
struct Run {
    /// The position of its origin.
    home: usize,
    view: Value,
}

pub struct Runs {
    runs: Vec<Run>,
    since: jiff::Timestamp,
    monitor: FreezeMonitor,
}

impl Runs {
    pub fn record(world: &World) -> anyhow::Result<Self> {
        let mut runs = Vec::new();
        for (home, region) in world.regions.iter().enumerate() {
            let running = region.list(None, "tasks", &[("state", "running")])?;
            let own = running.into_iter().filter(|view| view["origin"] == region.name && view["array"].is_null());
            runs.extend(own.map(|view| Run { home, view }));
        }

        // The control: a monitor without processes would never see a freeze.
        let processes = processes_by_task();
        ensure!(runs.iter().any(|run| processes.contains_key(text(&run.view, "id"))), "no run has a process");
        Ok(Self { runs, since: jiff::Timestamp::now(), monitor: FreezeMonitor::start(processes) })
    }

    pub fn check(self, world: &World, findings: &mut Findings) -> anyhow::Result<()> {
        let frozen = self.monitor.finish()?;
        for run in &self.runs {
            let name = text(&run.view, "name");
            if frozen.contains(text(&run.view, "id")) {
                findings.add(Check::Continuity, name, &anyhow!("its processes were frozen"));
            } else {
                findings.record(Check::Continuity, name, check_events(world, run, self.since));
            }
        }
        Ok(())
    }
}

fn check_events(world: &World, run: &Run, since: jiff::Timestamp) -> anyhow::Result<()> {
    let path = format!("tasks/{}/events", text(&run.view, "id"));
    for event in world.regions[run.home].list(None, &path, &[])? {
        let is_interruption = event["kind"] == "frozen" || event["kind"] == "attempt_ended";
        let at: jiff::Timestamp = text(&event, "at").parse()?;
        ensure!(!is_interruption || at < since, "it has the event {} at {at}: {}", event["kind"], event["reason"]);
    }
    Ok(())
}
