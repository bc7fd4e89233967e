//! Events at nodes: outages, standbys, restores, upgrades and the passing of time.

use crate::mix::checks::keeping::Work;
use crate::mix::findings::{Check, Findings};
use crate::mix::objects::{self, Kind};
use crate::mix::region::{DISK_MIB, Node};
use crate::mix::world::World;
use crate::mix::{checks, elements, machines, text};
use anyhow::{Context as _, ensure};
use e2e::internet::Condition;
use rand::RngExt as _;
use std::thread::sleep;
use std::time::Duration;

/// The time in which workers and partners learn of a standby.
const STANDBY_ANNOUNCEMENT: Duration = Duration::from_secs(8);
const SHIFTED_CLOCK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/compatibility/shifted_clock.c");

pub fn restart(world: &mut World, at: usize, outage: Duration) -> anyhow::Result<()> {
    let node = &mut world.regions[at].node;
    node.stop(&world.shell)?;
    sleep(outage);
    node.start(&world.shell)
}

pub fn kill(world: &mut World, at: usize, outage: Duration) -> anyhow::Result<()> {
    world.regions[at].node.process.kill()?;
    machines::begin_deletion(world, Some(at))?;
    sleep(outage);
    world.regions[at].node.start(&world.shell)
}

pub fn pause(world: &World, at: usize, outage: Duration) -> anyhow::Result<()> {
    let pid = world.regions[at].node.process.pid().context("the node is not running")?;
    world.shell.run(&format!("kill -STOP {pid}"))?;
    sleep(outage);
    world.shell.run(&format!("kill -CONT {pid}")).map(drop)
}

/// Cuts a node off from the other regions. Its clients and workers still reach it.
pub fn partition(world: &mut World, at: usize, outage: Duration) -> anyhow::Result<()> {
    world.regions[at].set_conditions(&[Condition::Cut])?;
    machines::begin_deletion(world, None)?;
    sleep(outage);
    world.regions[at].set_conditions(&[])
}

pub fn rotate_keys(world: &World, at: usize) -> anyhow::Result<()> {
    world.regions[at].operate("member rotate-keys --yes").map(drop)
}

pub fn fill_disk(world: &mut World, at: usize, outage: Duration) -> anyhow::Result<()> {
    // The node makes room by deleting the results that were downloaded, as those of objects are at each check.
    for object in world.objects.iter_mut().filter(|object| object.home == at) {
        object.allowed.loss |= object.kind.has_results();
    }

    let region = &mut world.regions[at];
    let disk = &region.node.disk;
    world.shell.eventually(|| disk.resize(disk.used_bytes()?))?;
    sleep(outage);
    disk.resize(u64::from(DISK_MIB) << 20)?;

    // A node that cannot write its records stops, and its service manager restarts it.
    world.shell.eventually(|| {
        if region.node.process.ended()?.is_some() {
            region.node.start(&world.shell)?;
        }
        region.check_ready()
    })
}

/// Returns a standby that is in sync, and has followed some of the users' actions.
fn add_standby(world: &mut World, at: usize, findings: &mut Findings) -> anyhow::Result<Node> {
    let region = &world.regions[at];
    let mut standby = Node::new(&world.shell, &region.name, region.site.as_ref())?;

    let mut config = std::fs::read_to_string(&region.node.process.config)?.replace(&region.node.name, &standby.name);
    for offset in 0..4 {
        for prefix in ["127.0.0.1:", "/udp/", "/tcp/"] {
            let old = format!("{prefix}{}", region.node.port + offset);
            config = config.replace(&old, &format!("{prefix}{}", standby.port + offset));
        }
    }
    std::fs::write(&standby.process.config, config)?;

    let join = region.at_site(&format!("causeway standby join - --config {}.toml", standby.name));
    region.operate(&format!("standby invite | {join}"))?;
    standby.start(&world.shell)?;
    wait_for_sync(world, at)?;

    sleep(STANDBY_ANNOUNCEMENT);
    objects::act(world, findings);
    wait_for_sync(world, at)?;
    Ok(standby)
}

fn wait_for_sync(world: &World, at: usize) -> anyhow::Result<()> {
    world.shell.eventually(|| {
        let status = world.regions[at].get("standby")?;
        let has_witness = status["automatic"] == true || world.regions.len() < 3;
        ensure!(status["in_sync"] == true && has_witness, "the standby cannot take over: {status}");
        Ok(())
    })
}

pub fn take_over(world: &mut World, at: usize, findings: &mut Findings) -> anyhow::Result<()> {
    let standby = add_standby(world, at, findings)?;
    std::mem::replace(&mut world.regions[at].node, standby).wipe(&world.shell)?;

    let region = &world.regions[at];
    if world.regions.len() < 3 {
        world.shell.eventually(|| region.check_ready().or_else(|_| region.operate("standby promote").map(drop)))?;
    }
    region.wait_until_ready()?;
    world.shell.eventually(|| region.operate("standby remove --yes")).map(drop)
}

pub fn switch(world: &mut World, at: usize, findings: &mut Findings) -> anyhow::Result<()> {
    let standby = add_standby(world, at, findings)?;
    world.regions[at].operate("standby promote")?;

    let mut former = std::mem::replace(&mut world.regions[at].node, standby);
    world.wait_until_whole()?;
    wait_for_sync(world, at)?;

    world.regions[at].operate("standby remove --yes")?;
    former.wipe(&world.shell)
}

/// Backs a node up, lets the users go on, destroys its disk and restores it.
pub fn restore(world: &mut World, at: usize, findings: &mut Findings) -> anyhow::Result<()> {
    let config = format!("--config {}.toml", world.regions[at].node.name);
    checks::machines::settle(world, findings);
    world.shell.run(&format!("causeway backup backup.tar {config}"))?;

    let backed_up = world.objects.len();
    machines::act_after_backup(world, at, findings);
    objects::act(world, findings);
    sleep(Duration::from_secs(world.random.random_range(1..=6)));

    // A change that has not reached the provider would be lost with the origin.
    checks::machines::settle(world, findings);
    world.rentals.note_restore(&world.regions[at].name);

    let has_custodians = world.regions.len() == 3;
    for (index, object) in world.objects.iter_mut().enumerate() {
        let is_new = index >= backed_up;
        let is_in_custody = has_custodians && object.kind.is_task() && object.kind != Kind::Array;
        object.allowed.absence |= object.home == at && is_new && !is_in_custody;

        if object.home == at || object.provider == at {
            // These may have been stored after the backup, and too late for a copy. Other tasks have written nothing yet.
            object.allowed.loss |= !object.is_written && matches!(object.kind, Kind::Dataset | Kind::Array);
            object.saved = object.saved.take().filter(|_| has_custodians);
        }
    }

    let region = &mut world.regions[at];
    let is_only_voter = !has_custodians && text(&region.get("registry")?, "leader_region") == region.name;
    region.node.wipe(&world.shell)?;
    world.shell.run(&format!("causeway restore backup.tar {config}; rm backup.tar"))?;
    if is_only_voter {
        world.shell.run(&region.at_site(&format!("causeway registry recover {config} --yes")))?;
    }
    region.node.start(&world.shell)?;

    // A restored node deletes nothing until it owns the engine. The claim is refused until the former owner is silent.
    if region.engine.is_some() {
        region.wait_until_ready()?;
        world.shell.eventually(|| region.operate("storage claim --yes"))?;
    }
    Ok(())
}

/// Restarts one machine after another with the new program. Regions on the two sides of the upgrade place nothing with
/// each other, so the users go on once all nodes are upgraded, at first with the old workers.
pub fn upgrade(world: &mut World, findings: &mut Findings) -> anyhow::Result<()> {
    world.shell.install(&world.shell.programs.join("causeway"), "")?;

    for at in 0..world.regions.len() {
        restart(world, at, Duration::ZERO)?;
    }
    world.wait_until_whole()?;
    objects::act(world, findings);
    checks::settle(world, findings);

    for region in &mut world.regions {
        for worker in &mut region.workers {
            worker.restart(&world.shell)?;
        }
    }
    Ok(())
}

/// Restarts all nodes and workers at a later date.
pub fn skip_days(world: &mut World, days: u32, findings: &mut Findings) -> anyhow::Result<()> {
    checks::settle(world, findings);
    let work = Work::make(world)?;

    // The cloud cannot restart a machine with another clock.
    for elastic in world.objects.clone().iter().filter(|object| object.kind == Kind::Elastic) {
        objects::delete(world, &elastic.name, findings);
        world.shell.eventually(|| {
            let pool = world.regions[world.seller].get("pools/burst/elastic")?;
            ensure!(elements(&pool, "machines").is_empty(), "idle machines are not released: {pool}");
            Ok(())
        })?;
    }

    for region in &mut world.regions {
        region.node.stop(&world.shell)?;
    }

    world.rentals.note_skipped_days(days);

    // Results that were downloaded expire after a week, and long tasks and bookings end within a month.
    for object in &mut world.objects {
        let has_term = object.kind.is_long_task() || object.kind == Kind::Booking;
        object.allowed.loss |= object.kind.has_results() || (has_term && days > 30);
        object.allowed.absence |= (object.kind.has_results() || has_term) && days > 90;
    }

    world.shell.run(&format!("cc -shared -fPIC -DOFFSET_S={} -o clock.so '{SHIFTED_CLOCK}'", days * 86_400))?;
    let variables = format!("LD_PRELOAD='{}/clock.so'", world.shell.folder.display());
    world.shell.install(&world.shell.programs.join("causeway"), &variables)?;
    for region in &mut world.regions {
        region.node.start(&world.shell)?;
        for worker in &mut region.workers {
            worker.restart(&world.shell)?;
        }
    }

    // The machines have not rebooted, so to the nodes the date is a jump. The command also succeeds at a node that its
    // peers have convinced already.
    for region in &world.regions {
        world.shell.eventually(|| region.operate("clock confirm --yes"))?;
    }
    world.wait_until_whole()?;

    // Tokens expire too.
    world.regions.iter_mut().try_for_each(|region| region.add_user())?;

    findings.record(Check::Emptiness, "the expiry", work.wait_for_expiry(world));

    // A node collects expired files when it starts, and then every ten minutes.
    restart(world, world.buyer, Duration::ZERO)?;
    world.wait_until_whole()?;
    findings.record(Check::Emptiness, "the collection", work.wait_for_collection(world));

    work.check(world, findings);
    Ok(())
}
