//! No hard limit is exceeded by more than one metering interval.
//!
//! Before an event, a project of its own books a server for later, and gets a hard budget that pays for that booking and
//! half a minute of a task without end. Only an outage of its provider's node adds to that bound.

use crate::mix::events::Event;
use crate::mix::findings::{Check, Findings};
use crate::mix::objects::{end_task, task};
use crate::mix::text;
use crate::mix::world::World;
use anyhow::{Context as _, ensure};
use e2e::soak::has_ended;
use serde_json::{Value, json};
use std::time::Duration;

/// What the budget leaves for the task.
const PAID_FOR: Duration = Duration::from_secs(30);
/// The regions' `billing.interim_every_s`.
pub const METERING_INTERVAL: Duration = Duration::from_secs(5);
/// The price of the task's half core and half GiB in the seller's rack, in millionths.
const HOUR_MICRO: u64 = 550_000;
/// The booking begins after the other objects' bookings and tasks have ended.
const BOOKED_IN: jiff::SignedDuration = jiff::SignedDuration::from_hours(20 * 24);

/// A project whose hard budget is under pressure.
pub struct Capped {
    project: String,
    task: String,
    limit_micro: u64,
    booked_micro: u64,
}

fn price_of(time: Duration) -> u64 {
    HOUR_MICRO * time.as_secs() / 3600
}

/// The events after which the project, its budget and its booking must still exist, on the same clock.
pub(super) fn keeps_limits(event: Event) -> bool {
    use Event::*;
    matches!(event, Restart | Kill | Pause | Partition | KeyRotation | Takeover | Switch | Drain | Reboot | PowerCut)
}

/// Whether nobody can stop the seller's runs during `event` at the region `at`.
pub fn disables_provider(world: &World, event: Event, at: usize) -> bool {
    use Event::*;
    at == world.seller && matches!(event, Restart | Kill | Pause | Takeover | Switch)
}

/// Creates the project, if it must outlast `event`.
pub fn create(world: &World, event: Event, findings: &mut Findings) -> Option<Capped> {
    // The task's half minute would double the time of a clock's step in a run of only custody events.
    let is_checked = keeps_limits(event) || (event.steps_clock() && !world.is_small);
    if !is_checked {
        return None;
    }
    press(world, "stop").inspect_err(|error| findings.add(Check::Action, "a new budget", error)).ok()
}

/// Creates the project, and returns once its task has started.
pub fn press(world: &World, on_partition: &str) -> anyhow::Result<Capped> {
    let home = &world.regions[world.buyer];
    let seller = &world.regions[world.seller];
    let project = world.shell.name("capped");
    home.operate(&format!("project create {project}"))?;

    let from = jiff::Timestamp::now().checked_add(BOOKED_IN)?;
    let place = format!("--provider {} --pool {}", seller.name, seller.rack);
    let book = format!("booking create later --project {project} --servers 1 --from {from:.0} --for 1h {place} --yes");
    let booking: Value = serde_json::from_str(&home.operate(&format!("{book} -o json"))?)?;
    let booked_micro = booking["terms"]["total_micro"].as_u64().context("the booking has no price")?;

    let limit_micro = booked_micro + price_of(PAID_FOR);
    let amount = format!("{}.{:06}", limit_micro / 1_000_000, limit_micro % 1_000_000);
    // The planted error: the node enforces a higher limit than the one that is checked.
    let amount = if world.plants_overspending { "1000" } else { &amount };
    home.operate(&format!("budget set --project {project} --amount {amount} --currency CNY --span total --hard"))?;

    let mut document = task(&project, seller, "exec sleep 30d");
    document["on_partition"] = json!(on_partition);
    let task = submit(world, &project, &document)?;

    // The control: a task that never starts exceeds nothing.
    world.shell.eventually(|| {
        let view = home.get(&format!("tasks/{task}"))?;
        ensure!(view["started_at"].is_string(), "{task} is {}: {}", view["state"], view["reason"]);
        Ok(())
    })?;
    Ok(Capped { project, task, limit_micro, booked_micro })
}

/// Submits a task in a project of the buyer, and returns its id.
pub fn submit(world: &World, project: &str, document: &Value) -> anyhow::Result<String> {
    let file = format!("{project}.json");
    std::fs::write(world.shell.folder.join(&file), document.to_string())?;
    world.regions[world.buyer].operate(&format!("task run {file} --project {project} -o name"))
}

/// Waits until the task is stopped or has overrun, and ends it and the booking. Its provider's node was out for
/// `unstoppable`.
pub fn check(world: &World, capped: &Capped, unstoppable: Duration, findings: &mut Findings) {
    let home = &world.regions[world.buyer];
    let bound_micro = capped.limit_micro + price_of(unstoppable + METERING_INTERVAL);

    let spent = world.shell.eventually(|| {
        let is_stopped = is_stopped(&home.get(&format!("tasks/{}", capped.task))?);

        // The budget does not write the receipts.
        let receipts = home.list(None, "receipts", &[("project", capped.project.as_str())])?;
        if is_stopped && are_final(&receipts) {
            return Ok(capped.booked_micro + sum(&receipts, "amount_micro"));
        }

        // Until a run's first receipt arrives, its amount is only the buyer's estimate, which counts all of an outage.
        let agreed_micro = capped.booked_micro + sum(&receipts, "agreed_micro");
        ensure!(agreed_micro > bound_micro, "its task is not stopped");
        Ok(agreed_micro)
    });
    let held = spent.and_then(|spent_micro| {
        let limit_micro = capped.limit_micro;
        ensure!(
            spent_micro <= bound_micro,
            "it owes {spent_micro} under a limit of {limit_micro} and a bound of {bound_micro}"
        );
        Ok(())
    });
    findings.record(Check::Limits, &capped.project, held);

    let deleted = world.shell.eventually(|| {
        end_task(home, &capped.task)?;
        home.operate(&format!("booking cancel later --project {} --yes", capped.project)).map(drop)
    });
    findings.record(Check::Action, &capped.project, deleted);
}

/// After an interruption, the rest may be too little for another run.
fn is_stopped(task: &Value) -> bool {
    has_ended(task) || (task["state"] == "pending" && text(&task["reason"], "code") == "budget_exceeded")
}

/// Whether there are receipts of runs, and each covers its whole run.
pub fn are_final(receipts: &[Value]) -> bool {
    let runs = || receipts.iter().filter(|receipt| receipt["kind"] == "task");
    runs().next().is_some() && runs().all(|receipt| !matches!(text(receipt, "state"), "running" | "interim"))
}

pub fn sum(receipts: &[Value], field: &str) -> u64 {
    receipts.iter().filter_map(|receipt| receipt[field].as_u64()).sum()
}
