//! The clock of one running node steps, and is corrected later. Work goes on, and is billed for the time that it took.

use super::samples::wait_for_success;
use crate::mix::checks::alerts::{self, CLOCK_NOT_CREDIBLE};
use crate::mix::findings::{Check, Findings};
use crate::mix::objects::{end_task, task};
use crate::mix::world::World;
use anyhow::ensure;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The least time for which the clock is wrong: more than two intervals between receipts.
const WRONG_FOR: Duration = Duration::from_secs(12);
/// By how much a bill may differ from the time that its task was seen running.
const BILL_TOLERANCE: Duration = Duration::from_secs(5);

pub fn step(world: &World, at: usize, offset_s: i64, findings: &mut Findings) -> anyhow::Result<()> {
    let region = &world.regions[at];
    let billed = BilledTask::start(world)?;

    region.node.set_clock_offset(&world.shell, offset_s)?;
    let stepped_at = Instant::now();
    let subject = format!("the clock of {}", region.name);
    findings.record(Check::Alerts, &subject, alerts::wait_until_open(world, region, CLOCK_NOT_CREDIBLE, &region.name));
    findings.record(Check::Alerts, &subject, alerts::wait_until_doctor_fails(world, region));
    findings.record(Check::Progress, &subject, run_new_task(world, at));
    sleep(WRONG_FOR.saturating_sub(stepped_at.elapsed()));

    // The correction is a step too, and needs no command.
    region.node.set_clock_offset(&world.shell, 0)?;
    findings.record(Check::Progress, &subject, run_new_task(world, at));
    findings.record(Check::Limits, &billed.id, billed.finish(world));
    Ok(())
}

/// Runs a short task from the region at `at`, or from the buyer if that is the seller.
fn run_new_task(world: &World, at: usize) -> anyhow::Result<()> {
    let home = &world.regions[if at == world.seller { world.buyer } else { at }];
    let id = home.submit(&task(&world.shell.name("brief"), &world.regions[world.seller], "true"))?;
    wait_for_success(world, home, &id)
}

/// A task of the buyer that the seller runs across both steps.
struct BilledTask {
    id: String,
    submitted_at: Instant,
    running_since: Instant,
}

impl BilledTask {
    fn start(world: &World) -> anyhow::Result<Self> {
        let home = &world.regions[world.buyer];
        let submitted_at = Instant::now();
        let id = home.submit(&task(&world.shell.name("billed"), &world.regions[world.seller], "exec sleep 30d"))?;

        world.shell.eventually(|| {
            let view = home.get(&format!("tasks/{id}"))?;
            ensure!(view["state"] == "running", "{id} is {}: {}", view["state"], view["reason"]);
            Ok(())
        })?;
        Ok(Self { id, submitted_at, running_since: Instant::now() })
    }

    /// Ends the task, and compares its bill with the elapsed time.
    fn finish(&self, world: &World) -> anyhow::Result<()> {
        let home = &world.regions[world.buyer];
        let view = home.get(&format!("tasks/{}", self.id))?;
        let least = self.running_since.elapsed().saturating_sub(BILL_TOLERANCE);
        world.shell.eventually(|| end_task(home, &self.id))?;
        let most = self.submitted_at.elapsed() + BILL_TOLERANCE;

        let has_gone_on = view["state"] == "running" && view["runs"] == 1;
        ensure!(has_gone_on, "it is {} after {} runs: {}", view["state"], view["runs"], view["reason"]);

        world.shell.eventually(|| {
            let mut receipts = home.list(None, "receipts", &[("project", &home.project)])?;
            receipts.retain(|receipt| receipt["task"] == self.id);

            let is_final = receipts.iter().all(|it| it["state"] != "running" && it["state"] != "interim");
            let billed = Duration::from_millis(receipts.iter().filter_map(|it| it["billed_ms"].as_u64()).sum());
            ensure!(
                is_final && (least..=most).contains(&billed),
                "it ran for {least:.0?} to {most:.0?}, but its receipts are {}",
                serde_json::Value::from(receipts)
            );
            Ok(())
        })
    }
}
