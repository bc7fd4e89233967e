//! Compares rented machines with what the hypervisor really has, and their rent with their prices and lifetimes.
//!
//! That both regions agree on the rent is checked with all other receipts.

use super::{Problems, wait_for};
use crate::mix::findings::{Check, Findings};
use crate::mix::machines::{Machine, call, finish_deletion, list_hosted, list_owned};
use crate::mix::region::Region;
use crate::mix::text;
use crate::mix::world::World;
use anyhow::{Context as _, anyhow, bail, ensure};
use e2e::hypervisor::{Hypervisor, VirtualMachine};
use reqwest::Method;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The nodes meter by the wall clock, which may drift from the monotonic one.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);

/// Waits until every change is over, and checks all machines.
pub fn settle(world: &mut World, findings: &mut Findings) {
    finish_deletion(world, findings);

    let departed = &world.departed;
    world.rentals.machines.retain(|it| !departed.contains(&it.home) && !departed.contains(&it.provider));

    wait_for(world, Check::Durability, findings, &|| check_each(world, check_kept));
    wait_for(world, Check::Ownership, findings, &|| {
        let mut problems = check_each(world, check_deleted);
        if let Err(error) = check_owners(world) {
            problems.insert("the hypervisor".to_owned(), error);
        }
        problems
    });

    // Users leave a machine with a violation alone, so that it causes no others.
    let mut machines = std::mem::take(&mut world.rentals.machines);
    machines.retain(|it| !findings.has(Check::Durability, &it.name) && !findings.has(Check::Ownership, &it.name));
    for machine in &mut machines {
        let refreshed = world.shell.eventually(|| refresh(world, machine));
        findings.record(Check::Durability, &machine.name, refreshed);
    }
    world.rentals.machines = machines;

    wait_for(world, Check::Limits, findings, &|| check_each(world, check_rent));
}

fn check_each(world: &World, check: fn(&World, &Machine) -> anyhow::Result<()>) -> Problems {
    let machines = world.rentals.machines.iter();
    machines.filter_map(|machine| Some((machine.name.clone(), check(world, machine).err()?))).collect()
}

fn on_platform(region: &Region) -> BTreeMap<String, VirtualMachine> {
    region.hypervisor.as_ref().map(Hypervisor::machines).unwrap_or_default()
}

/// Whether a view says that the platform has the machine, or is about to.
fn exists(view: &Value) -> bool {
    !["deleted", "failed", "lost"].contains(&text(view, "state"))
}

/// What the owner sees. After a restore that may be under another name, and in another project.
fn view_of(world: &World, machine: &Machine) -> anyhow::Result<Option<Value>> {
    Ok(list_owned(world.region(&machine.home)?)?.into_iter().find(|view| view["id"] == machine.id))
}

/// A machine that its user did not delete exists, is what its user asked for, and is shown as it is.
fn check_kept(world: &World, machine: &Machine) -> anyhow::Result<()> {
    if machine.is_deleted {
        return Ok(());
    }

    let view = view_of(world, machine)?.context("its region does not list it")?;
    let real = on_platform(world.region(&machine.provider)?).remove(&machine.id);
    let real = real.with_context(|| format!("the platform does not have {view}"))?;
    let is_shown = view["state"] == real.state() && view["size"]["cpu_milli"] == real.size["cpu_milli"];
    ensure!(is_shown, "it is {} with {}, but is shown as {view}", real.state(), real.size);

    let is_as_asked = real.is_running == machine.is_running && real.size["cpu_milli"] == machine.cpu_milli;
    let is_in_project = view["project"] == machine.project;
    ensure!((is_as_asked && is_in_project) || machine.may_differ, "its user asked for {machine:?}, but it is {view}");
    Ok(())
}

/// No machine outlives its deletion. A restore may bring its record back, but only as one that has ended.
fn check_deleted(world: &World, machine: &Machine) -> anyhow::Result<()> {
    if !machine.is_deleted {
        return Ok(());
    }

    let provider = world.region(&machine.provider)?;
    ensure!(!on_platform(provider).contains_key(&machine.id), "it was deleted, but the platform has it");
    if let Some(view) = view_of(world, machine)?.filter(exists) {
        bail!("it was deleted, but is shown as {view}");
    }
    Ok(())
}

/// Somebody can see and delete each machine of the platform: its owner or, if that has left, the provider's operator.
fn check_owners(world: &World) -> anyhow::Result<()> {
    let mut visible = Vec::new();
    for region in &world.regions {
        visible.extend(list_owned(region)?);
        visible.extend(list_hosted(region)?.into_iter().filter(|view| world.has_left(&view["origin"])));
    }

    for id in on_platform(&world.regions[world.seller]).keys() {
        ensure!(visible.iter().any(|view| view["id"] == *id), "nobody sees the machine {id}");
    }
    Ok(())
}

/// Takes over what the checks have just accepted.
fn refresh(world: &World, machine: &mut Machine) -> anyhow::Result<()> {
    if machine.is_deleted {
        machine.gone_at.get_or_insert_with(Instant::now);
    } else if machine.may_differ {
        let view = view_of(world, machine)?.context("its region does not list it")?;
        machine.project = text(&view, "project").to_owned();
        machine.is_running = view["state"] == "ready";
        machine.cpu_milli = view["size"]["cpu_milli"].as_u64().ok_or_else(|| anyhow!("{view} has no size"))?;
        machine.may_differ = false;
    }
    Ok(())
}

/// The rent is at most the quoted price times the machine's lifetime.
fn check_rent(world: &World, machine: &Machine) -> anyhow::Result<()> {
    let filter = [("side", "provider"), ("task", machine.id.as_str())];
    let sales = world.region(&machine.provider)?.list(None, "receipts", &filter)?;
    let number = |sale: &Value, field: &str| u128::from(sale[field].as_u64().unwrap_or_default());

    // The control: a machine that is not charged exceeds nothing.
    let is_charged = sales.iter().any(|sale| sale["state"] == "running" || sale["state"] == "interim");
    ensure!(is_charged || machine.is_deleted || !machine.is_running, "it runs, but has only the receipts {sales:?}");

    for sale in &sales {
        let price = number(sale, "price_hour_micro");
        ensure!(
            price <= u128::from(machine.price_hour_micro),
            "{sale} is above the quoted {}",
            machine.price_hour_micro
        );

        let amount_max = (price * number(sale, "billed_ms")).div_ceil(3_600_000);
        ensure!(number(sale, "amount_micro") <= amount_max, "{sale} is above its price times its time");
    }

    let lifetime = machine.gone_at.unwrap_or_else(Instant::now) - machine.ordered_at;
    let lifetime = lifetime + world.rentals.skipped + CLOCK_TOLERANCE;
    let billed_ms: u128 = sales.iter().map(|sale| number(sale, "billed_ms")).sum();
    ensure!(billed_ms <= lifetime.as_millis(), "{billed_ms} ms are charged for {lifetime:?}: {sales:?}");
    Ok(())
}

/// Deletes what a region still lists, such as the machines of former members and what a restore brought back.
pub fn delete_the_rest(world: &World, region: &Region) -> anyhow::Result<()> {
    for view in list_owned(region)?.iter().filter(|view| view["state"] != "deleting" && view["state"] != "deleted") {
        let path = format!("machines/{}", text(view, "id"));
        call(world, region, Some(text(view, "project")), Method::DELETE, &path, None)?;
    }

    for view in list_hosted(region)?.iter().filter(|view| exists(view) && world.has_left(&view["origin"])) {
        call(world, region, None, Method::DELETE, &format!("hosted-machines/{}", text(view, "id")), None)?;
    }
    Ok(())
}

/// After everything is deleted, a region provides no machine.
pub fn check_empty(region: &Region) -> anyhow::Result<()> {
    let machines = on_platform(region);
    ensure!(machines.is_empty(), "the hypervisor still has {:?}", machines.keys());

    if let Some(view) = list_hosted(region)?.into_iter().find(exists) {
        bail!("it still lists {view}");
    }
    Ok(())
}
