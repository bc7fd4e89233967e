//! Events at the seller's workers and pools.

use crate::mix::findings::{Check, Findings};
use crate::mix::objects::{Kind, is_booked, spot_resources, task};
use crate::mix::region::{DISK_MIB, RACK_SIZE, Region};
use crate::mix::world::World;
use crate::mix::{elements, text};
use anyhow::{Context as _, ensure};
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};
use std::thread::sleep;
use std::time::Duration;

/// Draws the index of a worker of the rack. One with more runs is likelier.
fn draw_worker(world: &mut World) -> anyhow::Result<usize> {
    let seller = &world.regions[world.seller];
    let mut lots = Vec::new();
    for (index, worker) in seller.workers.iter().enumerate().filter(|(_, worker)| worker.pool == seller.rack) {
        let runs = seller.get(&format!("workers/{}", worker.name))?["runs"].as_u64().unwrap_or_default();
        lots.extend(std::iter::repeat_n(index, 1 + runs as usize));
    }
    lots.choose(&mut world.random).copied().context("the rack has no worker")
}

/// Waits until a task has this state and, if `reasons` has any, one of them.
pub(super) fn expect_task(world: &World, home: &Region, id: &str, state: &str, reasons: &[&str]) -> anyhow::Result<()> {
    world.shell.eventually(|| {
        let view = home.get(&format!("tasks/{id}"))?;
        let has_reason = reasons.is_empty() || reasons.contains(&text(&view["reason"], "code"));
        ensure!(
            view["state"] == state && has_reason,
            "{} should be {state} {reasons:?}, but is {}: {}",
            view["name"],
            view["state"],
            view["reason"]
        );
        Ok(())
    })
}

/// A task waits for a cordoned pool, and another for that task. Both must say so, and then go on.
pub fn cordon(world: &World, findings: &mut Findings) -> anyhow::Result<()> {
    let seller = &world.regions[world.seller];
    let buyer = &world.regions[world.buyer];
    seller.operate(&format!("pool cordon {}", seller.rack))?;

    let first = buyer.submit(&task("first", seller, "true"))?;
    let mut document = task("second", seller, "true");
    document["after"] = json!([first]);
    let second = buyer.submit(&document)?;
    findings.record(Check::Progress, &first, expect_task(world, buyer, &first, "pending", &["pool_cordoned"]));
    findings.record(Check::Progress, &second, expect_task(world, buyer, &second, "pending", &["waiting_for_tasks"]));

    seller.operate(&format!("pool uncordon {}", seller.rack))?;
    findings.record(Check::Progress, &second, expect_task(world, buyer, &second, "succeeded", &[]));
    Ok(())
}

pub fn drain(world: &mut World, notice: Duration) -> anyhow::Result<()> {
    let index = draw_worker(world)?;
    let seller = &world.regions[world.seller];
    let name = &seller.workers[index].name;

    seller.operate(&format!("worker drain {name} --deadline {}s", notice.as_secs()))?;
    seller.operate(&format!("worker uncordon {name}")).map(drop)
}

pub fn reboot(world: &mut World, outage: Duration) -> anyhow::Result<()> {
    let index = draw_worker(world)?;
    let worker = &mut world.regions[world.seller].workers[index];
    let shutdown = format!("causeway host shutdown --worker-dir \"$PWD\"/{}", worker.name);

    world.shell.run(&shutdown)?;
    worker.cut_power();
    sleep(outage);

    // After a real reboot, the new boot id ends the shutdown.
    world.shell.run(&format!("{shutdown} --cancel"))?;
    worker.restart(&world.shell)
}

pub fn cut_power(world: &mut World, outage: Duration) -> anyhow::Result<()> {
    let index = draw_worker(world)?;
    let worker = &mut world.regions[world.seller].workers[index];

    world.shell.note(&format!("all processes of {} get SIGKILL", worker.name));
    worker.cut_power();
    sleep(outage);
    worker.restart(&world.shell)
}

pub fn fill_disk(world: &mut World, outage: Duration) -> anyhow::Result<()> {
    let index = draw_worker(world)?;
    let worker = &world.regions[world.seller].workers[index];

    world.shell.note(&format!("the disk of {} is full for {outage:?}", worker.name));
    world.shell.eventually(|| worker.disk.resize(worker.disk.used_bytes()?))?;
    sleep(outage);
    worker.disk.resize(u64::from(DISK_MIB) << 20)
}

pub fn replace_worker(world: &mut World, outage: Duration) -> anyhow::Result<()> {
    let index = draw_worker(world)?;
    let name = world.regions[world.seller].workers[index].name.clone();
    scrap_worker(world, &name, outage)
}

/// A worker of the rack dies with its volumes, and is removed before its replacement joins.
pub fn scrap_worker(world: &mut World, name: &str, outage: Duration) -> anyhow::Result<()> {
    for object in &mut world.objects {
        let volume = match object.kind {
            Kind::Volume => format!("volumes/{}", object.name),
            Kind::Workspace => format!("volumes/{}-home", object.name),
            _ => continue,
        };
        let home = &world.regions[object.home];
        object.allowed.loss |= home.find(Some(&home.project), &volume)?.is_some_and(|view| view["host"] == name);
    }

    let seller = &mut world.regions[world.seller];
    seller.workers.retain(|worker| worker.name != name);
    seller.operate(&format!("worker remove {name} --force --yes"))?;
    sleep(outage);

    let rack = seller.rack.clone();
    seller.add_worker(&rack, RACK_SIZE)
}

/// Moves each unused volume through a snapshot to another worker, if the program can.
pub fn move_volumes(world: &mut World, findings: &mut Findings) -> anyhow::Result<()> {
    if world.shell.query("causeway volume move --help").is_err() {
        return Ok(());
    }

    for (index, volume) in world.objects.clone().iter().enumerate() {
        let is_used = world.objects.iter().any(|object| object.uses.as_ref() == Some(&volume.name));
        if volume.kind != Kind::Volume || !volume.is_written || is_used {
            continue;
        }

        let seller = &world.regions[world.seller];
        let home = &world.regions[volume.home];
        let view = volume.view(home)?.context("the volume is gone")?;
        let mut workers = seller.list(None, "workers", &[])?;
        workers.retain(|worker| worker["pool"] == seller.rack && worker["name"] != view["host"]);

        // A move to a booked worker would wait until the booking ends.
        let booked = booked_workers(world)?;
        workers.retain(|worker| !booked.contains(&worker["name"]));
        let Some(busiest) = workers.iter().max_by_key(|worker| worker["runs"].as_u64()) else { continue };
        let host = text(busiest, "name");

        let place = format!("--in {} --pool {} --host {host}", seller.name, seller.rack);
        match home.act(&format!("volume move {} {place} --yes", volume.name)) {
            Ok(_) => world.objects[index].provider = world.seller,
            Err(error) => findings.add(Check::Action, &volume.name, &error),
        }
    }
    Ok(())
}

fn booked_workers(world: &World) -> anyhow::Result<Vec<Value>> {
    let mut workers = Vec::new();
    for region in &world.regions {
        for booking in region.list_owned("bookings")?.into_iter().filter(is_booked) {
            workers.extend(elements(&booking, "workers").iter().cloned());
        }
    }
    Ok(workers)
}

/// A guaranteed task takes the spot pool. The spot task must say that it waits for room.
pub fn preempt(world: &World, findings: &mut Findings) -> anyhow::Result<()> {
    let seller = &world.regions[world.seller];
    let mut document = task("urgent", seller, "exec sleep 1h");
    document["resources"] = spot_resources();
    let urgent = seller.submit(&document)?;
    findings.record(Check::Progress, &urgent, expect_task(world, seller, &urgent, "running", &[]));

    for spot in world.objects.iter().filter(|object| object.kind == Kind::Spot) {
        let waits = expect_task(world, &world.regions[spot.home], &spot.id, "pending", &["no_capacity_now", "queued"]);
        findings.record(Check::Progress, &spot.name, waits);
    }
    seller.act(&format!("task cancel {urgent} --yes")).map(drop)
}

/// Has the elastic pool replace its busy machines. Each must keep its adapter from being removed.
pub fn release_machines(world: &World) -> anyhow::Result<()> {
    let seller = &world.regions[world.seller];
    let pool = seller.get("pools/burst/elastic")?;

    for machine in elements(&pool, "machines").iter().filter(|machine| machine["state"] == "busy") {
        let name = text(machine, "name");
        let dependants = seller.list(None, "dependants", &[("kind", "adapter"), ("name", "cloud")])?;
        let blocks = dependants.iter().any(|view| view["name"] == name && view["blocks"] == true);
        ensure!(blocks, "{name} would outlast its adapter, whose dependants are {dependants:?}");

        seller.operate(&format!("worker drain {name} --no-wait --deadline now"))?;
        world.shell.eventually(|| {
            ensure!(seller.find(None, &format!("workers/{name}"))?.is_none(), "the drained {name} is not released");
            Ok(())
        })?;
    }
    Ok(())
}
