//! Mistakes and faults that must not destroy data: a second copy of a node, a wrong clock, and a failing storage engine.
//!
//! Each event uploads [`samples`] of its own, so it knows exactly which of them its fault destroys. It may harm no other
//! object.

mod clock;
mod samples;
mod second_copy;
mod storage;

use super::Event;
use crate::mix::findings::{Check, Findings};
use crate::mix::text;
use crate::mix::world::World;
use anyhow::{Context as _, ensure};
use rand::seq::IndexedRandom as _;
use std::collections::BTreeSet;

/// The steps of a clock. They are longer than a lease, than results are kept, than a month with its grace period, and
/// than tokens last.
const STEP_HOURS: [i64; 4] = [3, 9 * 24, 40 * 24, 365 * 24];

pub fn inject(world: &mut World, event: Event, at: usize, findings: &mut Findings) -> anyhow::Result<()> {
    let closed_before = closed_statements(world)?;

    if event.steps_clock() {
        let hours = *STEP_HOURS.choose(&mut world.random).context("there is no step")?;
        let direction = if event == Event::ClockAhead { 1 } else { -1 };
        clock::step(world, at, direction * hours * 3600, findings)?;
    } else {
        let engine = world.regions[world.seller].engine.clone().context("the seller has no engine")?;

        // A user's lost results share one alert, which stays open for 15 minutes if it returns within an hour.
        world.regions[at].add_user()?;
        match event {
            Event::SecondCopy => second_copy::run(world, &engine, findings)?,
            Event::EngineDown => storage::take_down(world, &engine, findings)?,
            Event::EngineRolledBack => storage::roll_back(world, &engine, findings)?,
            _ => storage::rot(world, &engine, findings)?,
        }
    }

    findings.record(Check::Months, "the statements", check_none_closed(world, &closed_before));
    Ok(())
}

/// Without those of members that have left, which are closed at once.
fn closed_statements(world: &World) -> anyhow::Result<BTreeSet<String>> {
    let mut closed = BTreeSet::new();
    for region in &world.regions {
        for statement in region.list(None, "statements", &[])? {
            let has_left = world.has_left(&statement["buyer"]) || world.has_left(&statement["provider"]);
            if statement["state"] != "open" && !has_left {
                closed.insert(format!("{} at {}", text(&statement, "id"), region.name));
            }
        }
    }
    Ok(closed)
}

/// The federation is younger than a month's grace period, so no month is due.
fn check_none_closed(world: &World, closed_before: &BTreeSet<String>) -> anyhow::Result<()> {
    let closed = closed_statements(world)?;
    let early: Vec<_> = closed.difference(closed_before).collect();
    ensure!(early.is_empty(), "{early:?} were closed early");
    Ok(())
}
