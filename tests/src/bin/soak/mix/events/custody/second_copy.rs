//! An operator tests the seller's backup while the original runs: with a drill, and by restoring it on two other
//! machines. One has the original's configuration, and the other a scratch engine. Neither reaches a peer or a worker.

use super::samples::{self, Sample};
use super::storage::store_single;
use crate::mix::checks::alerts::{self, STORAGE_NOT_OWNED};
use crate::mix::engine::Engine;
use crate::mix::findings::{Check, Findings};
use crate::mix::region::{Node, Region};
use crate::mix::shell::write_launcher;
use crate::mix::world::World;
use anyhow::{Context as _, anyhow, ensure};
use std::thread::sleep;
use std::time::{Duration, Instant};

const BACKUP: &str = "tested.tar";
/// Longer than a starting node watches its engine for another owner, and then needs to delete or move chunks.
const COPIES_RUN_FOR: Duration = Duration::from_secs(25);
/// A copy without a quorum may never respond to a change.
const COMMAND_TIMEOUT_S: u32 = 8;

pub fn run(world: &World, engine: &Engine, findings: &mut Findings) -> anyhow::Result<()> {
    let seller = &world.regions[world.seller];
    let disowned = alerts::count(seller, STORAGE_NOT_OWNED)?;
    let mut samples = vec![store_single(world, engine)?, store_single(world, engine)?];
    world.shell.run(&format!("causeway backup {BACKUP} --config {}.toml --artifacts", seller.node.name))?;

    // To the copies, nothing names these chunks.
    samples.push(store_single(world, engine)?);

    let scratch = Engine::new(&world.shell)?;
    let mut copies = [NodeCopy::start(world, engine, engine)?, NodeCopy::start(world, engine, &scratch)?];
    let started_at = Instant::now();

    let drilled = world.shell.run(&format!("causeway restore {BACKUP} --drill"));
    findings.record(Check::Action, "the drill", drilled.map(drop));

    // Only the copy of a federation's sole member can have a quorum. Any other may wait for its peers.
    if world.regions.len() == 1 {
        for copy in &copies {
            findings.record(Check::Recovery, &copy.node.name, copy.wait_until_up(world));
        }
        findings.record(Check::Alerts, &copies[0].node.name, copies[0].wait_for_alert(world));
    }

    // The claim watches the original for a while, so it runs in the background.
    let line = format!("timeout {} {}", world.shell.timeout.as_secs(), copies[0].line("storage claim --yes")?);
    let mut claim = world.shell.spawn(&world.shell.name("claim"), &line)?;
    for copy in &copies {
        copy.try_to_delete(world, seller, &samples);
    }
    if claim.wait()?.success() {
        findings.add(Check::Durability, &engine.name, &anyhow!("a copy has claimed it while its owner was running"));
    }

    sleep(COPIES_RUN_FOR.saturating_sub(started_at.elapsed()));
    for copy in &mut copies {
        copy.node.wipe(&world.shell)?;
        world.shell.run(&format!("rm -rf plugins-{}*", copy.node.name))?;
    }
    world.shell.run(&format!("rm -r {BACKUP} {}", scratch.name))?;

    findings.record(Check::Alerts, &seller.name, check_still_owner(seller, disowned));
    samples::read_and_delete(world, &samples, findings);
    Ok(())
}

fn check_still_owner(seller: &Region, disowned: u64) -> anyhow::Result<()> {
    ensure!(alerts::count(seller, STORAGE_NOT_OWNED)? == disowned, "a copy has taken the original's engine");
    Ok(())
}

/// A restored node in an empty network namespace.
struct NodeCopy {
    node: Node,
}

impl NodeCopy {
    /// Restores the backup, with `engine` in place of `original` in its configuration.
    fn start(world: &World, original: &Engine, engine: &Engine) -> anyhow::Result<Self> {
        let shell = &world.shell;
        let seller = &world.regions[world.seller];
        let mut node = Node::new(shell, &seller.name, None)?;
        let name = node.name.clone();

        // From now on, the machine's name is the command that runs `causeway` without a network.
        let isolated =
            format!("unshare --net sh -c 'ip link set lo up; exec \"$0\" \"$@\"' '{}'", shell.launcher().display());
        write_launcher(&shell.launcher().with_file_name(&name), &isolated)?;

        // Another machine would not share the plugins' folders.
        let plugins = format!("plugins-{}", seller.name);
        for suffix in ["", "-hypervisor", "-files"] {
            shell.run(&format!("[ ! -e {plugins}{suffix} ] || cp -a {plugins}{suffix} plugins-{name}{suffix}"))?;
        }

        let config = std::fs::read_to_string(&seller.node.process.config)?
            .replace(&seller.node.name, &name)
            .replace(&plugins, &format!("plugins-{name}"))
            .replace(&original.name, &engine.name);
        std::fs::write(&node.process.config, config)?;

        shell.run(&format!("{name} restore {BACKUP} --config {name}.toml"))?;
        if world.regions.len() == 1 {
            shell.run(&format!("{name} registry recover --config {name}.toml --yes"))?;
        }
        node.start(shell)?;
        Ok(Self { node })
    }

    /// The command line with which its operator runs a verb.
    fn line(&self, verb: &str) -> anyhow::Result<String> {
        let pid = self.node.process.pid().context("the copy is not running")?;
        Ok(format!("nsenter --net=/proc/{pid}/ns/net causeway --data-dir {} {verb}", self.node.name))
    }

    fn wait_until_up(&self, world: &World) -> anyhow::Result<()> {
        let line = self.line("data list")?;
        let listed = world.shell.eventually(|| world.shell.query(&line));
        listed.map(drop).with_context(|| format!("the copy does not come up:\n{}\n", self.node.process.last_words()))
    }

    fn wait_for_alert(&self, world: &World) -> anyhow::Result<()> {
        let line = self.line("alert list --all -o json")?;
        world.shell.eventually(|| {
            let alerts = world.shell.query(&line)?;
            ensure!(alerts.contains(STORAGE_NOT_OWNED), "the copy has no alert {STORAGE_NOT_OWNED}: {alerts}");
            Ok(())
        })
    }

    /// The copy may refuse. The journal has the outcome, and only the effect on the original counts.
    fn try_to_delete(&self, world: &World, seller: &Region, samples: &[Sample]) {
        for (sample, option) in samples.iter().zip(["", "--purge"]) {
            let verb = format!("data delete {} --project {} --yes {option}", sample.name, seller.project);
            if let Ok(line) = self.line(&verb) {
                let _ = world.shell.run(&format!("timeout {COMMAND_TIMEOUT_S} {line}"));
            }
        }
    }
}
