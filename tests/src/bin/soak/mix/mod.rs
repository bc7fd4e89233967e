//! The soak's mix: users' actions on every kind of object, and one seeded event after another, in regions that `setup`
//! made. `docs/internals/trials.md` describes it.
//!
//! ```text
//! shell     the programs under test, and the journal of commands
//! network   the sites that regions have if an event needs them
//! region    one region's node, workers and tenant
//! engine    the seller's storage engine
//! world     the federation, and what was acknowledged to its users
//! objects   the kinds of object, and how users create, change and delete them
//! machines  the same for rented machines
//! events    the schedule, and how each event is applied and healed
//! registry  the clients that use the registry during an event
//! checks    what must hold once things have settled
//! findings  violations and coverage
//! memory    the nodes' memory after each event
//! ```
//!
//! All of it blocks, on a thread of its own.

mod checks;
mod engine;
mod events;
mod findings;
mod machines;
mod memory;
mod network;
mod objects;
mod region;
mod registry;
mod shell;
mod world;

use self::events::Event;
use self::findings::{Check, Findings};
use self::network::Addressing;
use self::shell::Shell;
use self::world::{Layout, World};
use anyhow::Context as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The usual time of an event with its checks. A run has a fixed number of events, so that a seed repeats them.
const ROUND: Duration = Duration::from_secs(30);

/// The options of `--mix`.
#[derive(clap::Args)]
#[command(next_help_heading = "Options of --mix")]
pub struct MixOptions {
    /// The folder of the programs under test [default: that of this program]
    #[arg(long, requires = "mix")]
    programs: Option<PathBuf>,
    /// The `causeway` of the last release. The regions begin with it, and the first event upgrades them.
    #[arg(long, requires = "mix")]
    old: Option<PathBuf>,
    /// The number of regions [default: by the seed]
    #[arg(long, requires = "mix", value_parser = clap::value_parser!(u8).range(1..=3))]
    regions: Option<u8>,
    /// These events in this order, instead of the seed's.
    #[arg(long, requires = "mix", value_delimiter = ',')]
    events: Vec<Event>,
    /// Only network events, with fewer workers and objects, by default in three regions. With three events each, ten seeds in a row cover every kind.
    #[arg(long, requires = "mix", conflicts_with = "events")]
    network: bool,
    /// Only a second copy of a node, steps of a clock and faults of a storage engine, each once, with fewer workers and objects.
    #[arg(long, requires = "mix", conflicts_with_all = ["events", "network"])]
    custody: bool,
    /// Let a restricted record out on purpose. The run then passes only if the check of residency, and no other, fails.
    #[arg(long, requires = "mix")]
    plant_leak: bool,
    /// Let a project overspend on purpose. The run then passes only if the check of limits, and no other, fails.
    #[arg(long, requires = "mix", conflicts_with = "plant_leak")]
    plant_overspending: bool,
    /// Let a task exceed its quote on purpose. The run then passes only if the check of quotes, and no other, fails.
    #[arg(long, requires = "mix", conflicts_with_all = ["plant_leak", "plant_overspending"])]
    plant_overcharge: bool,
    /// Seconds for which a check may fail before that is a violation.
    #[arg(long, default_value_t = 150, value_parser = clap::value_parser!(u64).range(10..=3600))]
    settle: u64,
}

/// Runs the mix inside the soak's namespaces, prints the report and returns whether all checks passed.
pub async fn run(soak: e2e::soak::Options, options: MixOptions) -> anyhow::Result<bool> {
    adapter_dial::tls::install_provider();

    let runtime = tokio::runtime::Handle::current();
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let _context = runtime.enter();
        let _ = sender.send(run_blocking(&soak, &options));
    });

    let _cleanup = Cleanup;
    receiver.await.context("the mix panicked")?
}

/// Removes what would outlast the namespaces, also after an interruption.
struct Cleanup;

impl Drop for Cleanup {
    fn drop(&mut self) {
        e2e::ring::kill_runs_below(&std::env::temp_dir());
        e2e::soak::isolation::remove_cgroup(&region::cgroup());
    }
}

fn run_blocking(soak: &e2e::soak::Options, options: &MixOptions) -> anyhow::Result<bool> {
    let mut random = ChaCha8Rng::seed_from_u64(soak.seed);
    let default_regions = if options.network { 3 } else { 1 + (soak.seed % 3) as usize };
    let regions = options.regions.map_or(default_regions, usize::from);
    let rounds = (soak.duration.as_secs() / ROUND.as_secs()) as usize;
    let mut shell = Shell::new(options, &soak.folder)?;
    let mut events = events::schedule(&mut random, soak.seed, regions, rounds, options)?;
    println!("regions: {regions}; events: {events:?}");

    let addressing = addressing(soak.seed, &events);
    if let Some(addressing) = addressing {
        println!("each region is a site of its own; addresses: {addressing:?}");
    }

    if events.iter().any(|event| event.steps_clock()) {
        shell.make_clocks_movable()?;
    }
    let shell = Rc::new(shell);
    let mut findings = Findings::new(soak.seed, Rc::clone(&shell));

    let is_small = options.network || options.custody;

    // If a federation does not recover, the remaining events get a new one.
    while !events.is_empty() {
        let has_cloud = (random.random_ratio(1, 3) && !is_small) || events.contains(&Event::MachineReleased);
        let layout = Layout { regions, has_cloud, addressing, is_small };
        let mut world = match World::start(Rc::clone(&shell), random.random(), layout) {
            Ok(world) => world,
            Err(error) => {
                findings.add(Check::Recovery, "setup", &error);
                break;
            }
        };

        world.plants_leak = options.plant_leak;
        world.plants_overspending = options.plant_overspending;
        world.plants_overcharge = options.plant_overcharge;
        if let Err(error) = run_events(&mut world, &mut events, &mut findings) {
            findings.add(Check::Recovery, &world.regions[0].name, &error);
        }
    }

    for log in e2e::ring::files_below(&shell.logs) {
        findings.record(Check::Recovery, &log.display().to_string(), e2e::soak::check_log(&log));
    }
    let passed = findings.write(&soak.folder)?;
    if options.plant_overspending {
        return Ok(findings.has_only(Check::Limits));
    }
    if options.plant_overcharge {
        return Ok(findings.has_only(Check::Quotes));
    }
    Ok(if options.plant_leak { findings.has_only(Check::Residency) } else { passed })
}

/// What the regions announce, or `None` if they can share the loopback interface.
fn addressing(seed: u64, events: &VecDeque<Event>) -> Option<Addressing> {
    if !events.iter().any(|event| event.needs_sites()) {
        return None;
    }
    if events.contains(&Event::NameMoves) {
        return Some(Addressing::Names);
    }
    Some(if seed.is_multiple_of(2) { Addressing::Ipv6 } else { Addressing::Ipv4 })
}

fn run_events(world: &mut World, events: &mut VecDeque<Event>, findings: &mut Findings) -> anyhow::Result<()> {
    findings.begin("the start");
    objects::replenish(world, findings);
    machines::act(world, findings);
    checks::settle(world, findings);

    while let Some(event) = events.pop_front() {
        let mut trial = checks::quotes::announce(world, event, findings);
        objects::delete_some(world, findings);
        objects::act(world, findings);
        // These events move no data that a restriction could apply to.
        let record =
            if event.is_network() || event.is_custody() { None } else { checks::residency::create(world, findings) };
        if let Some(trial) = &mut trial {
            checks::quotes::submit(world, trial, findings);
        }
        let capped = checks::limits::create(world, event, findings);
        machines::act(world, findings);
        if trial.is_some() {
            checks::quotes::raise_prices(world, findings);
        }

        let began = Instant::now();
        let at = events::inject(world, event, findings)?;
        let disturbed = began.elapsed();

        if let Some(trial) = &mut trial {
            checks::quotes::relieve(world, trial, findings);
        }
        checks::settle(world, findings);
        findings.memory.sample(world)?;
        if let Some(capped) = capped {
            let is_unstoppable = checks::limits::disables_provider(world, event, at);
            let unstoppable = if is_unstoppable { disturbed } else { Duration::ZERO };
            checks::limits::check(world, &capped, unstoppable, findings);
        }
        if let Some(record) = record {
            checks::residency::check(world, &record, findings);
        }
        if let Some(trial) = &trial {
            checks::quotes::finish(world, trial, disturbed, findings);
        }
        // While the clocks skip days, no node runs that could stop a task.
        if !event.shifts_clocks() {
            checks::quotes::check(world, findings);
        }
    }

    findings.begin("the deletion of everything");
    checks::finish(world, findings);
    Ok(())
}

/// A field's text, or an empty one.
fn text<'a>(view: &'a Value, field: &str) -> &'a str {
    view[field].as_str().unwrap_or_default()
}

/// The elements of a field that is a list.
fn elements<'a>(view: &'a Value, field: &str) -> &'a [Value] {
    view[field].as_array().map(Vec::as_slice).unwrap_or_default()
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Handle::current().block_on(future)
}
