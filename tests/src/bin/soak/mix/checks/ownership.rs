//! Compares what providers and machines hold with what the owners see.

use super::Problems;
use crate::mix::objects::{Kind, end_task, is_booked};
use crate::mix::region::{RESTORED, Region};
use crate::mix::world::World;
use crate::mix::{elements, machines, text};
use anyhow::anyhow;
use e2e::soak::has_ended;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

/// What the members of all projects in all regions see.
#[derive(Default)]
struct Visible {
    tasks: Vec<Value>,
    volumes: Vec<Value>,
    bookings: Vec<Value>,
    datasets: Vec<Value>,
    machines: Vec<Value>,
}

fn has_id(views: &[Value], id: &str) -> bool {
    views.iter().any(|view| view["id"] == id)
}

/// The names of the folders in `folder`.
pub fn folders_in(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

/// The ids of the tasks that have a process. The PID namespace has only the soak's own.
pub fn tasks_with_processes() -> BTreeSet<String> {
    e2e::freezes::processes_by_task().into_keys().collect()
}

pub fn check(world: &World) -> anyhow::Result<Problems> {
    let mut problems = Problems::new();
    let mut visible = Visible::default();
    for region in &world.regions {
        let mut tasks = region.list(None, "tasks", &[("state", "open")])?;
        tasks.retain(|task| task["origin"] == region.name && !has_ended(task));
        check_controllers(region, &tasks, &mut problems)?;

        visible.tasks.extend(tasks);
        visible.volumes.extend(region.list_owned("volumes")?);
        visible.bookings.extend(region.list_owned("bookings")?.into_iter().filter(is_booked));
        visible.machines.extend(machines::list_owned(region)?);
        for latest in region.list_owned("datasets")? {
            let versions = region.list(Some(text(&latest, "project")), "datasets", &[("name", text(&latest, "name"))]);
            visible.datasets.extend(versions?);
        }
    }

    for id in tasks_with_processes().into_iter().filter(|id| !has_id(&visible.tasks, id)) {
        problems.insert(id, anyhow!("it has a process, but is no open task of a member"));
    }
    for region in &world.regions {
        check_reservations(region, &visible, &mut problems)?;
        check_machines(world, region, &visible, &mut problems)?;
        check_charges(world, region, &visible, &mut problems)?;
    }
    Ok(problems)
}

/// The task of a replica or workspace must be one that stopping its service or workspace would end.
fn check_controllers(region: &Region, tasks: &[Value], problems: &mut Problems) -> anyhow::Result<()> {
    let mut controlled = region.list_owned("workspaces")?;
    for service in region.list_owned("services")? {
        controlled.extend_from_slice(elements(&service, "replicas"));
    }

    for task in tasks {
        // The manual asks the operator to review these after a restore.
        if task["project"] == RESTORED {
            end_task(region, text(task, "id"))?;
        }

        let name = text(task, "name");
        let needs_controller = [Kind::Workspace, Kind::Service].iter().any(|kind| name.starts_with(&kind.name()));
        if needs_controller && !controlled.iter().any(|view| view["task"] == task["id"]) {
            problems
                .insert(name.to_owned(), anyhow!("its task is {}, but no service or workspace has it", task["state"]));
        }
    }
    Ok(())
}

fn check_reservations(region: &Region, visible: &Visible, problems: &mut Problems) -> anyhow::Result<()> {
    for lease in region.list(None, "guests", &[])? {
        if lease["phase"] != "ended" && !has_id(&visible.tasks, text(&lease, "task")) {
            problems.insert(text(&lease, "task").to_owned(), anyhow!("no open task has the lease {lease}"));
        }
    }

    for sale in region.list(None, "bookings", &[])?.into_iter().filter(is_booked) {
        if !has_id(&visible.bookings, text(&sale, "id")) {
            problems.insert(text(&sale, "id").to_owned(), anyhow!("no project has the booking {sale}"));
        }
    }
    Ok(())
}

/// The volumes of a region that has left stay for a month, and belong to the operator.
fn check_machines(world: &World, region: &Region, visible: &Visible, problems: &mut Problems) -> anyhow::Result<()> {
    let hosted = region.list(None, "hosted-volumes", &[])?;
    for volume in hosted.iter().filter(|volume| volume["state"] == "ready" && !world.has_left(&volume["origin"])) {
        if !has_id(&visible.volumes, text(volume, "id")) {
            problems.insert(text(volume, "id").to_owned(), anyhow!("no project has the volume {volume}"));
        }
    }

    for worker in &region.workers {
        for id in folders_in(&worker.folder.join("runs/volumes")) {
            if !id.starts_with('.') && !has_id(&hosted, &id) {
                problems
                    .insert(id, anyhow!("{} has this volume's files, but its region does not list it", worker.name));
            }
        }
    }

    if let Some(cloud) = &region.cloud {
        let pool = region.get("pools/burst/elastic")?;
        let machines = folders_in(&cloud.folder);
        if machines.len() > elements(&pool, "machines").len() {
            problems.insert("the cloud".to_owned(), anyhow!("it runs {machines:?} for {}", pool["machines"]));
        }
    }
    Ok(())
}

/// A buyer that has left confirms no receipt any more. The final check shows whether its charges have stopped.
fn check_charges(world: &World, region: &Region, visible: &Visible, problems: &mut Problems) -> anyhow::Result<()> {
    let mut receipts = region.list(None, "receipts", &[("side", "provider")])?;
    receipts.retain(|receipt| receipt["state"] == "running" || receipt["state"] == "interim");
    receipts.retain(|receipt| !world.has_left(&receipt["buyer"]));

    let mut rents = Vec::new();
    for receipt in &receipts {
        let id = text(receipt, "task");
        if receipt["kind"] == "volume" {
            rents.push(text(receipt, "id"));
        } else if ![&visible.tasks, &visible.bookings, &visible.machines].iter().any(|views| has_id(views, id)) {
            problems.entry(id.to_owned()).or_insert_with(|| anyhow!("nothing visible has the charge {receipt}"));
        }
    }

    // A dataset's view does not name its receipts, so rents are counted.
    let volumes = visible.volumes.iter().filter(|volume| volume["state"] == "ready");
    let copies = visible.datasets.iter().flat_map(|dataset| elements(dataset, "charges"));
    let rented = volumes.chain(copies).filter(|view| view["region"] == region.name).count();
    if rents.len() > rented {
        problems
            .insert(format!("the rents of {}", region.name), anyhow!("{rents:?} run for {rented} volumes and copies"));
    }
    Ok(())
}
