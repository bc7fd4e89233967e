//! What must hold once things have settled. A check is repeated until it passes, and is violated if it never does.

pub mod alerts;
mod contents;
pub mod continuity;
mod emptiness;
pub mod keeping;
pub mod limits;
pub mod machines;
mod ownership;
mod prices;
pub mod quotes;
pub mod residency;
mod totals;

use self::contents::{Status, Waiting};
use super::findings::{Check, Findings};
use super::objects::{self, Allowed, Kind};
use super::text;
use super::world::World;
use anyhow::ensure;
use std::collections::BTreeMap;

/// What is wrong now, by subject.
type Problems = BTreeMap<String, anyhow::Error>;

/// Checks each object and all that the machines hold. Objects that are lost or damaged are then deleted.
pub fn settle(world: &mut World, findings: &mut Findings) {
    inherit_allowances(world);
    let discarded = read_back(world, findings);
    machines::settle(world, findings);

    wait_for(world, Check::Ownership, findings, &|| {
        ownership::check(world).unwrap_or_else(|error| Problems::from([("the API".to_owned(), error)]))
    });
    findings.record(Check::Durability, "the receipts", check_receipts(world));
    wait_for(world, Check::Prices, findings, &|| {
        prices::check(world).unwrap_or_else(|error| Problems::from([("the API".to_owned(), error)]))
    });
    wait_for(world, Check::Totals, findings, &|| totals::check(world));

    for name in discarded {
        world.shell.note(&format!("{name} is lost"));
        objects::delete(world, &name, findings);
    }
}

/// Returns the names of the objects that are lost or damaged.
fn read_back(world: &mut World, findings: &mut Findings) -> Vec<String> {
    let mut objects = std::mem::take(&mut world.objects);
    let mut unchecked: Vec<_> = objects.iter_mut().collect();
    let mut discarded = Vec::new();
    let mut problems = Problems::new();

    let settled = world.shell.eventually(|| {
        problems.clear();
        for object in &mut unchecked {
            match contents::check(world, object) {
                Ok(Status::Intact) => object.allowed = Allowed::default(),
                Ok(Status::Lost) => discarded.push(object.name.clone()),
                Err(error) => drop(problems.insert(object.name.clone(), error)),
            }
        }
        unchecked.retain(|object| problems.contains_key(&object.name));
        ensure!(problems.is_empty());
        Ok(())
    });
    world.objects = objects;

    if settled.is_err() {
        save_state(world);
    }
    for (name, error) in problems {
        findings.add(if error.is::<Waiting>() { Check::Progress } else { Check::Durability }, &name, &error);
        discarded.push(name);
    }
    discarded
}

/// A task may fail or wait if what it uses may be lost.
fn inherit_allowances(world: &mut World) {
    for used in world.objects.clone().iter().filter(|used| used.allowed.loss || used.allowed.absence) {
        for object in world.objects.iter_mut().filter(|object| object.uses.as_ref() == Some(&used.name)) {
            object.allowed.loss = true;
            object.allowed.waiting = true;
        }
    }
}

/// Waits until `find` returns no problem that is not reported yet, and reports those that remain.
fn wait_for(world: &World, check: Check, findings: &mut Findings, find: &dyn Fn() -> Problems) {
    let mut problems = Problems::new();
    let settled = world.shell.eventually(|| {
        problems = find();
        problems.retain(|subject, _| !findings.has(check, subject));
        ensure!(problems.is_empty());
        Ok(())
    });

    if settled.is_err() {
        save_state(world);
    }
    for (subject, error) in &problems {
        findings.add(check, subject, error);
    }
}

/// A receipt that two regions have confirmed never changes at either.
fn check_receipts(world: &mut World) -> anyhow::Result<()> {
    let mut seen = std::mem::take(&mut world.receipts);
    seen.retain(|_, receipt| !world.has_left(&receipt["buyer"]) && !world.has_left(&receipt["provider"]));

    for region in &world.regions {
        for side in ["buyer", "provider"] {
            let stored = world.shell.eventually(|| {
                let stored = region.list(None, "receipts", &[("side", side)])?;
                let expected = seen.values().filter(|receipt| receipt[side] == region.name);
                e2e::soak::check_receipts(expected, &stored)?;
                Ok(stored)
            })?;

            for receipt in stored {
                if receipt["state"] == "confirmed" && receipt["buyer"] != receipt["provider"] {
                    world.receipts.insert(text(&receipt, "id").to_owned(), receipt);
                }
            }
        }
    }
    Ok(())
}

/// Saves what the nodes show at a violation beside their logs.
fn save_state(world: &World) {
    for region in &world.regions {
        let mut state = serde_json::json!({});
        for path in ["tasks", "guests", "workers", "pools", "hosted-volumes", "bookings", "receipts", "alerts"] {
            state[path] = region.list(None, path, &[]).unwrap_or_default().into();
        }
        state["hosted-machines"] = region.list(None, "hosted-machines", &[]).unwrap_or_default().into();
        for path in ["volumes", "datasets", "workspaces", "services", "machines"] {
            state[path] = region.list_owned(path).unwrap_or_default().into();
        }

        let file = format!("{}-at-{}s.json", region.name, world.shell.elapsed().as_secs());
        if let Err(error) = std::fs::write(world.shell.logs.join(&file), format!("{state:#}\n")) {
            eprintln!("soak: cannot write {file}: {error}");
        }
    }
}

/// Reads the stopped workspaces too, deletes everything, and checks that nothing remains.
pub fn finish(world: &mut World, findings: &mut Findings) {
    super::machines::delete_all(world, findings);
    for object in world.objects.clone() {
        if object.kind == Kind::Workspace {
            let started = world.regions[object.home].act(&format!("workspace start {}", object.name));
            findings.record(Check::Action, &object.name, started.map(drop));
        } else {
            objects::delete(world, &object.name, findings);
        }
    }
    settle(world, findings);

    for region in &world.regions {
        findings.record(
            Check::Action,
            &region.name,
            world.shell.eventually(|| emptiness::delete_the_rest(world, region)),
        );
    }

    wait_for(world, Check::Emptiness, findings, &|| emptiness::check(world));
    findings.record(Check::Emptiness, "the charges", emptiness::check_standstill(world));
    alerts::check_closed(world, findings);
}
