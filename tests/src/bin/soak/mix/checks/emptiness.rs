//! After everything is deleted, all capacity and disk are free, and the ledgers agree and stand still.

use super::ownership::{folders_in, tasks_with_processes};
use super::{Problems, machines};
use crate::mix::objects::{Kind, MARK, deletion, end_task, is_booked};
use crate::mix::region::Region;
use crate::mix::world::World;
use crate::mix::{block_on, elements, text};
use anyhow::{bail, ensure};
use e2e::ring::{files_below, holds};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

/// More than two intervals between receipts.
const STANDSTILL: Duration = Duration::from_secs(11);
/// How much of a file is searched for users' content.
const HEAD_BYTES: u64 = 16 << 10;
/// What a store may still hold for a day, such as the parts of a deleted dataset. A large result is far more.
const UNUSED_BYTES_MAX: u64 = 1 << 20;

/// Deletes all that a region's lists still show, such as probes and what a restore brought back.
pub fn delete_the_rest(world: &World, region: &Region) -> anyhow::Result<()> {
    machines::delete_the_rest(world, region)?;
    for kind in [Kind::Service, Kind::Workspace] {
        delete_listed(region, kind)?;
    }
    for task in region.list(None, "tasks", &[("state", "open")])? {
        if task["origin"] == region.name {
            end_task(region, text(&task, "id"))?;
        }
    }
    for kind in [Kind::Booking, Kind::Volume, Kind::Dataset] {
        delete_listed(region, kind)?;
    }
    for volume in region.list(None, "hosted-volumes", &[])? {
        if world.has_left(&volume["origin"]) && volume["state"] != "deleted" {
            region.operate(&format!("volume delete --hosted {} --yes", text(&volume, "id")))?;
        }
    }

    // A former member's datasets would stay for a month too.
    for item in elements(&region.get("dataset-cache")?, "items") {
        let home = text(item, "label").rsplit(' ').next().unwrap_or_default();
        if item["place"] == "stored" && world.has_left(&home.into()) {
            region.operate(&format!("data cache --drop-guest {home} --yes"))?;
        }
    }

    delete_results(region)
}

/// The list has only the largest tasks. Each is deleted once, so that the check finds a deletion that has no effect.
fn delete_results(region: &Region) -> anyhow::Result<()> {
    let mut deleted = BTreeSet::new();
    loop {
        let stored = region.list(None, "storage/tasks", &[])?;
        let listed = stored.iter().map(|task| text(task, "id"));
        let ids: Vec<&str> = listed.filter(|id| deleted.insert((*id).to_owned())).collect();
        if ids.is_empty() {
            return Ok(());
        }

        region.operate(&format!("result delete --inputs --yes {}", ids.join(" ")))?;
    }
}

fn delete_listed(region: &Region, kind: Kind) -> anyhow::Result<()> {
    for view in region.list_owned(&format!("{}s", kind.name()))? {
        if kind != Kind::Booking || is_booked(&view) {
            let project = text(&view, "project");
            region.operate(&format!("{} {} --project {project} --yes", deletion(kind), text(&view, "name")))?;
        }
    }
    Ok(())
}

pub fn check(world: &World) -> Problems {
    let nodes: Vec<_> = world.regions.iter().map(|region| &region.node.process).collect();
    let mut results = vec![
        ("the processes".to_owned(), check_processes()),
        ("the ledgers".to_owned(), block_on(e2e::chaos::compare_ledgers(&nodes, &world.departed))),
    ];

    for region in &world.regions {
        results.push((format!("the capacity of {}", region.name), check_capacity(region)));
        results.push((format!("the store of {}", region.name), check_store(region, world.regions.len() == 1)));
        results.push((format!("the machines of {}", region.name), machines::check_empty(region)));
        results.push((format!("the sales of {}", region.name), check_disputes(world, region)));
        results.push((format!("the commitments of {}", region.name), check_commitments(region)));
        for worker in &region.workers {
            results.push((format!("the disk of {}", worker.name), check_files(&worker.folder)));
        }
    }
    results.into_iter().filter_map(|(subject, result)| Some((subject, result.err()?))).collect()
}

fn check_processes() -> anyhow::Result<()> {
    let tasks = tasks_with_processes();
    ensure!(tasks.is_empty(), "{tasks:?} still run");
    Ok(())
}

/// Unlike the comparison of the ledgers, this covers what was rented from a former member.
fn check_commitments(region: &Region) -> anyhow::Result<()> {
    for balance in region.list(None, "ledger/balances", &[])? {
        let is_left = balance["account"] == "commitments" && balance["balance_micro"] != 0;
        ensure!(!is_left, "money stays committed: {balance}");
    }
    Ok(())
}

/// All parties are honest, so a dispute means that an event made their meters differ.
fn check_disputes(world: &World, region: &Region) -> anyhow::Result<()> {
    for sale in region.list(None, "receipts", &[("side", "provider")])? {
        let is_disputed = sale["state"] == "disputed" && !world.has_left(&sale["buyer"]);
        ensure!(!is_disputed, "{} is disputed: {}", sale["id"], sale["dispute"]);
    }
    Ok(())
}

fn check_capacity(region: &Region) -> anyhow::Result<()> {
    for pool in region.list(None, "pools", &[])? {
        if pool["region"] == region.name && region.workers.iter().any(|worker| pool["name"] == worker.pool) {
            for class in elements(&pool, "classes") {
                ensure!(class["free"] == class["total"], "{} is not free: {class}", pool["name"]);
            }
        }
    }
    for worker in region.list(None, "workers", &[])? {
        ensure!(worker["runs"] == 0, "{} has runs", worker["name"]);
    }

    if let Some(cloud) = &region.cloud {
        let machines = folders_in(&cloud.folder);
        ensure!(machines.is_empty(), "the cloud still runs {machines:?}");
    }
    Ok(())
}

/// A region with partners keeps cached copies of their files, which its total includes.
fn check_store(region: &Region, is_alone: bool) -> anyhow::Result<()> {
    if let Some(volume) = region.list(None, "hosted-volumes", &[])?.iter().find(|volume| volume["state"] != "deleted") {
        bail!("it keeps the volume {volume}");
    }
    if let Some(task) = region.list(None, "storage/tasks", &[])?.first() {
        bail!("it keeps the results of {task}");
    }

    let cache = region.get("dataset-cache")?;
    ensure!(cache["guest_bytes"] == 0, "it keeps other regions' datasets: {}", cache["items"]);

    let used_bytes = region.get("storage")?["used_bytes"].as_u64().unwrap_or(u64::MAX);

    // Deleted chunks wait in an engine for a week.
    let waiting_bytes = region.engine.as_ref().map_or(0, |engine| engine.bytes_except(&BTreeSet::new()));
    ensure!(!is_alone || used_bytes <= UNUSED_BYTES_MAX + waiting_bytes, "it still has {used_bytes} bytes");
    check_files(&region.node.process.data_dir.join("plugins"))
}

/// No file outside the cache may still have users' content.
fn check_files(folder: &Path) -> anyhow::Result<()> {
    let kept = [folder.join("runs/cache"), folder.join("runs/etc")];
    for path in files_below(folder).iter().filter(|path| !kept.iter().any(|kept| path.starts_with(kept))) {
        let mut head = Vec::new();
        std::fs::File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
        ensure!(!holds(&head, MARK), "{} remains", path.display());
    }
    Ok(())
}

pub fn check_standstill(world: &World) -> anyhow::Result<()> {
    let before = amounts(world)?;
    std::thread::sleep(STANDSTILL);

    for (name, amount) in amounts(world)? {
        ensure!(before.get(&name) == Some(&amount), "{name} went from {:?} to {amount}", before.get(&name));
    }
    Ok(())
}

/// The amount of every account and every sale.
fn amounts(world: &World) -> anyhow::Result<BTreeMap<String, i64>> {
    let mut amounts = BTreeMap::new();
    for region in &world.regions {
        for balance in region.list(None, "ledger/balances", &[])? {
            let name = format!("the account {} of {}", text(&balance, "account"), region.name);
            amounts.insert(name, balance["balance_micro"].as_i64().unwrap_or_default());
        }
        for sale in region.list(None, "receipts", &[("side", "provider")])? {
            let name = format!("{} {} at {}", text(&sale, "kind"), text(&sale, "id"), region.name);
            amounts.insert(name, sale["amount_micro"].as_i64().unwrap_or_default());
        }
    }
    Ok(amounts)
}
