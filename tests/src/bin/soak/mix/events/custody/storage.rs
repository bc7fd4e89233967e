//! The seller's engine is down, is rolled back to an earlier copy, or has rotten chunks.

use super::samples::{self, Sample};
use crate::mix::checks::alerts;
use crate::mix::engine::{CHUNKED_BYTES, Engine};
use crate::mix::findings::{Check, Findings};
use crate::mix::world::World;
use anyhow::{Context as _, ensure};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// More than two intervals between the node's probes of its engine.
const PROBED_WITHIN: Duration = Duration::from_secs(11);
const ROLLED_BACK: &str = "storage_rolled_back";

/// Moves the engine away while tasks read from it and a user uploads. Nothing may fail or count as lost.
pub fn take_down(world: &World, engine: &Engine, findings: &mut Findings) -> anyhow::Result<()> {
    let seller = &world.regions[world.seller];
    let was_healthy = alerts::doctor(world, seller).is_ok();
    let known = engine.chunks();
    let mut samples = Sample::each_kind(world)?;
    wait_for_chunks(world, engine, &known, samples.len())?;

    world.shell.run(&format!("mv {0} {0}.away", engine.name))?;
    let mut readers = Vec::new();
    for sample in &samples {
        match sample.submit_reader(world) {
            Ok(id) => readers.push((sample.home, id)),
            Err(error) => findings.add(Check::Action, &sample.name, &error),
        }
    }
    match Sample::single(world) {
        Ok(sample) => samples.push(sample),
        Err(error) => findings.add(Check::Action, "an upload during the outage", &error),
    }

    sleep(PROBED_WITHIN);
    findings.record(Check::Alerts, &engine.name, alerts::wait_until_doctor_fails(world, seller));
    for sample in &samples {
        findings.record(Check::Durability, &sample.name, check_listed(world, sample));
    }

    world.shell.run(&format!("mv -T {0}.away {0}", engine.name))?;
    for (home, id) in readers {
        findings.record(Check::Progress, &id, samples::wait_for_success(world, &world.regions[home], &id));
    }
    samples::read_and_delete(world, &samples, findings);
    check_recovered(world, was_healthy, findings);
    Ok(())
}

/// Replaces the engine with an earlier copy of itself. The node must notice that without a command.
pub fn roll_back(world: &World, engine: &Engine, findings: &mut Findings) -> anyhow::Result<()> {
    let seller = &world.regions[world.seller];
    let rollbacks = alerts::count(seller, ROLLED_BACK)?;
    let mut intact = vec![store_single(world, engine)?];

    // The copy fails if the node's probe deletes a file meanwhile.
    world.shell.eventually(|| world.shell.run(&format!("rm -rf {0}.earlier; cp -a {0} {0}.earlier", engine.name)))?;
    let copied_at = Instant::now();

    let forgotten = store_single(world, engine)?;
    let victims = Victims::store(world, engine)?;
    sleep(PROBED_WITHIN.saturating_sub(copied_at.elapsed()));
    world.shell.run(&format!("mv {0} {0}.later; mv -T {0}.earlier {0}; rm -r {0}.later", engine.name))?;

    let noticed = world.shell.eventually(|| {
        ensure!(alerts::count(seller, ROLLED_BACK)? > rollbacks, "{} has not raised {ROLLED_BACK}", seller.name);
        Ok(())
    });
    findings.record(Check::Alerts, &engine.name, noticed);

    // The node once had these bytes. It must not acknowledge them without storing them again.
    match forgotten.duplicate(world) {
        Ok(duplicate) => intact.push(duplicate),
        Err(error) => findings.add(Check::Action, "an upload after the rollback", &error),
    }
    findings.record(Check::Action, &forgotten.name, forgotten.delete(world));

    victims.recover(world, intact, findings);
    Ok(())
}

/// Overwrites chunks, and has the operator verify the store.
pub fn rot(world: &World, engine: &Engine, findings: &mut Findings) -> anyhow::Result<()> {
    let intact = vec![store_single(world, engine)?];
    let known = engine.chunks();
    let victims = Victims::store(world, engine)?;

    engine.damage_except(&world.shell, &known)?;
    world.regions[world.seller].operate("result verify")?;

    victims.recover(world, intact, findings);
    Ok(())
}

/// What loses all its chunks in the seller's engine.
struct Victims {
    samples: Vec<Sample>,
    /// The task whose result has no other copy.
    writer: String,
    /// Whether `doctor` passed before the fault.
    was_healthy: bool,
}

impl Victims {
    fn store(world: &World, engine: &Engine) -> anyhow::Result<Self> {
        let known = engine.chunks();
        let samples = Sample::each_kind(world)?;
        let writer = samples::write_result(world)?;
        wait_for_chunks(world, engine, &known, samples.len() + 1)?;

        let was_healthy = alerts::doctor(world, &world.regions[world.seller]).is_ok();
        Ok(Self { samples, writer, was_healthy })
    }

    /// Demands a report of each loss, repairs it as its alert advises, and reads everything back, with `intact`.
    fn recover(self, world: &World, intact: Vec<Sample>, findings: &mut Findings) {
        let Self { mut samples, writer, was_healthy } = self;
        let seller = &world.regions[world.seller];
        let lost: Vec<&Sample> = samples.iter().filter(|sample| !sample.has_second_copy).collect();

        for sample in &lost {
            let reported = alerts::wait_until_open(world, seller, "dataset_lost", &sample.name);
            findings.record(Check::Alerts, &sample.name, reported);
        }
        findings.record(Check::Alerts, &writer, alerts::wait_until_open(world, seller, "results_lost", &writer));
        findings.record(Check::Alerts, "the losses", alerts::wait_until_doctor_fails(world, seller));

        for sample in lost {
            findings.record(Check::Action, &sample.name, sample.upload(world));
        }
        findings.record(Check::Action, &writer, seller.act(&format!("result delete {writer} --yes")).map(drop));

        // The others need no help: their second copy repairs the seller's.
        for sample in &samples {
            findings.record(Check::Durability, &sample.name, world.shell.eventually(|| check_listed(world, sample)));
        }

        samples.extend(intact);
        samples::read_and_delete(world, &samples, findings);
        check_recovered(world, was_healthy, findings);
    }
}

/// Uploads a dataset, and waits until it is in the engine.
pub fn store_single(world: &World, engine: &Engine) -> anyhow::Result<Sample> {
    let known = engine.chunks();
    let sample = Sample::single(world)?;
    wait_for_chunks(world, engine, &known, 1)?;
    Ok(sample)
}

/// The control: a fault of the engine would not reach files that are on the node's disk.
fn wait_for_chunks(world: &World, engine: &Engine, known: &BTreeSet<PathBuf>, files: usize) -> anyhow::Result<()> {
    world.shell.eventually(|| {
        let bytes = engine.bytes_except(known);
        ensure!(bytes >= files as u64 * CHUNKED_BYTES, "{} got only {bytes} bytes of {files} large files", engine.name);
        Ok(())
    })
}

fn check_listed(world: &World, sample: &Sample) -> anyhow::Result<()> {
    ensure!(sample.is_listed_at_seller(world)?, "the seller's copy of it counts as lost");
    Ok(())
}

fn check_recovered(world: &World, was_healthy: bool, findings: &mut Findings) {
    if !was_healthy {
        world.shell.note("`doctor` failed before the fault too");
        return;
    }

    let seller = &world.regions[world.seller];
    let passed = world.shell.eventually(|| alerts::doctor(world, seller)).context("everything is repaired or deleted");
    findings.record(Check::Alerts, &seller.name, passed);
}
