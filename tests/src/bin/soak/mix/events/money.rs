//! Money is spent while nobody watches it: by a sweep with a budget, by the tasks of an origin that stays down, and by a
//! guest of a pool that nobody has priced.

use super::capacity::expect_task;
use super::nodes;
use crate::mix::checks::limits::{self, METERING_INTERVAL};
use crate::mix::findings::{Check, Findings};
use crate::mix::objects::{end_task, task};
use crate::mix::region::Region;
use crate::mix::world::World;
use anyhow::{Context as _, ensure};
use e2e::soak::has_ended;
use serde_json::{Value, json};
use std::time::Duration;

/// In minor units. It pays for about four of the sweep's twenty elements.
const SWEEP_BUDGET: u64 = 5;
const SWEEP_CONCURRENCY: u64 = 2;
/// Longer than a lease, and than the time that the pressed budget pays for with its bound.
const LONG_OUTAGE: Duration = Duration::from_secs(50);
/// Too small for the tasks of other events.
const UNPRICED_SIZE: &str = "--cores 1 --memory 128M";

/// A sweep asks for more than its budget, and its origin is killed meanwhile.
pub fn sweep(world: &mut World, outage: Duration, findings: &mut Findings) -> anyhow::Result<()> {
    let buyer = world.buyer;
    let seller = &world.regions[world.seller];
    let project = world.shell.name("sweep");
    world.regions[buyer].operate(&format!("project create {project}"))?;

    // With fewer cores, one minor unit would pay for a minute.
    let mut document = task(&project, seller, "sleep 8");
    document["resources"]["cpu"] = json!(4);
    document["placement"]["filter"] = json!(format!("pool = {}", seller.rack));
    document["max_runtime"] = json!("12s");
    document["array"] = json!(format!("0-19%{SWEEP_CONCURRENCY}"));
    document["budget"] = json!({ "amount_minor": SWEEP_BUDGET, "currency": "CNY" });
    let id = limits::submit(world, &project, &document)?;

    world.shell.eventually(|| {
        let view = world.regions[buyer].get(&format!("tasks/{id}"))?;
        let states = &view["array"]["states"];
        let has_begun = states["running"].as_u64() > Some(0) || states["succeeded"].as_u64() > Some(0);
        ensure!(has_begun, "the sweep has no run: {view}");
        Ok(())
    })?;
    nodes::kill(world, buyer, outage)?;
    world.wait_until_whole()?;

    let home = &world.regions[buyer];
    findings.record(Check::Progress, &id, expect_used_up(world, home, &id));
    world.shell.eventually(|| end_task(home, &id))?;
    findings.record(Check::Limits, &id, expect_within_budget(world, home, &project));
    Ok(())
}

/// The budget ends the sweep, and has paid for some of its work.
fn expect_used_up(world: &World, home: &Region, id: &str) -> anyhow::Result<()> {
    let view = world.shell.eventually(|| {
        let view = home.get(&format!("tasks/{id}"))?;
        ensure!(has_ended(&view), "it has not ended: {view}");
        Ok(view)
    })?;

    ensure!(view["reason"]["code"] == "budget_exceeded", "its budget has not ended it: {view}");
    ensure!(view["array"]["states"]["succeeded"].as_u64() > Some(0), "no element has succeeded: {view}");
    Ok(())
}

fn expect_within_budget(world: &World, home: &Region, project: &str) -> anyhow::Result<()> {
    let receipts = world.shell.eventually(|| final_receipts(home, project))?;
    let prices = receipts.iter().filter_map(|receipt| receipt["price_hour_micro"].as_u64());
    let hour_micro = SWEEP_CONCURRENCY * prices.max().unwrap_or(0);
    let bound_micro = SWEEP_BUDGET * 10_000 + hour_micro * METERING_INTERVAL.as_secs() / 3600;

    let charged_micro = limits::sum(&receipts, "amount_micro");
    ensure!((1..=bound_micro).contains(&charged_micro), "it was charged {charged_micro} with a bound of {bound_micro}");
    Ok(())
}

/// Fails while one of the project's runs is open.
fn final_receipts(home: &Region, project: &str) -> anyhow::Result<Vec<Value>> {
    let receipts = home.list(None, "receipts", &[("project", project)])?;
    ensure!(limits::are_final(&receipts), "its runs have not ended: {}", Value::from(receipts));
    Ok(receipts)
}

/// The buyer's node is dead for long. One project's hard budget ends meanwhile, and another's pays for its job.
pub fn stay_down(world: &mut World, findings: &mut Findings) -> anyhow::Result<()> {
    let buyer = world.buyer;

    // Without a custodian that adopts them, the runs would be frozen, and spend nothing.
    let on_partition = if world.regions.len() < 3 { "finish" } else { "stop" };

    let project = world.shell.name("funded");
    let home = &world.regions[buyer];
    home.operate(&format!("project create {project}"))?;
    home.operate(&format!("budget set --project {project} --amount 1000 --currency CNY --span total --hard"))?;

    let mut document = task(&project, &world.regions[world.seller], "exec sleep 30d");
    document["max_runtime"] = json!("1h");
    document["on_partition"] = json!(on_partition);
    let funded = limits::submit(world, &project, &document)?;
    expect_task(world, home, &funded, "running", &[])?;

    let capped = limits::press(world, on_partition)?;

    // A grant is replicated at the next check of the limits, and reaches the provider with the next renewal.
    std::thread::sleep(METERING_INTERVAL);
    nodes::kill(world, buyer, LONG_OUTAGE)?;
    world.wait_until_whole()?;

    limits::check(world, &capped, Duration::ZERO, findings);

    let home = &world.regions[buyer];
    findings.record(Check::Continuity, &funded, expect_task(world, home, &funded, "running", &[]));
    world.shell.eventually(|| end_task(home, &funded))?;
    findings.record(Check::Continuity, &funded, expect_uninterrupted(world, home, &project));
    Ok(())
}

/// A frozen run is not charged, so the receipt shows that the only run worked through the outage.
fn expect_uninterrupted(world: &World, home: &Region, project: &str) -> anyhow::Result<()> {
    let receipts = world.shell.eventually(|| final_receipts(home, project))?;
    let billed = Duration::from_millis(limits::sum(&receipts, "billed_ms"));

    ensure!(receipts.len() == 1 && billed >= LONG_OUTAGE, "the outage has stopped it: {}", Value::from(receipts));
    Ok(())
}

/// A worker joins a new pool. The buyer's task must wait until that has a price.
pub fn add_unpriced_pool(world: &mut World, findings: &mut Findings) -> anyhow::Result<()> {
    let pool = world.shell.name("fresh");
    world.regions[world.seller].add_worker(&pool, UNPRICED_SIZE)?;

    let seller = &world.regions[world.seller];
    let home = &world.regions[world.buyer];
    let mut document = task(&pool, seller, "sleep 1");
    document["resources"] = json!({ "cpu": 0.5, "memory": "64Mi", "storage": "16Mi" });
    document["placement"]["filter"] = json!(format!("pool = {pool}"));

    wait_for_pool(world, &pool, |view| view["classes"][0]["servers"] == 1)?;
    let declined = home.submit(&document)?;
    findings.record(Check::Prices, &declined, expect_task(world, home, &declined, "pending", &["pool_cordoned"]));
    world.shell.eventually(|| end_task(home, &declined))?;

    // The control. It is a new task, because the first one was quoted without the price.
    seller.operate(&format!("pool change {pool} --currency CNY --core-price 1"))?;
    wait_for_pool(world, &pool, |view| view["cpu_core_hour_micro"].as_u64() > Some(0) && view["cordoned"] != true)?;
    let accepted = home.submit(&document)?;
    findings.record(Check::Progress, &accepted, expect_task(world, home, &accepted, "succeeded", &[]));

    world.shell.eventually(|| end_task(home, &accepted))
}

fn wait_for_pool(world: &World, name: &str, is_ready: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
    world.shell.eventually(|| {
        let pools = world.regions[world.buyer].list(None, "pools", &[])?;
        let view = pools.iter().find(|view| view["name"] == name).context("the buyer does not list the new pool")?;
        ensure!(is_ready(view), "the buyer lists {view}");
        Ok(())
    })
}
