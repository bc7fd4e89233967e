//! The seeded schedule of events. Each is applied and healed as the manual tells an operator to, and marks the objects that
//! the manual allows it to harm.

mod capacity;
mod custody;
mod money;
mod network;
mod nodes;
mod progress;
mod removals;

use super::MixOptions;
use super::checks::keeping::Work;
use super::findings::{Check, Findings};
use super::objects::{Kind, Object};
use super::registry::RegistryClients;
use super::world::World;
use anyhow::ensure;
use clap::ValueEnum;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::VecDeque;
use std::time::Duration;

/// A network event, a sweep or a long outage takes about as long as this many others.
const NETWORK_ROUNDS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Event {
    Restart,
    Kill,
    Pause,
    Partition,
    KeyRotation,
    FullDisk,
    Takeover,
    Switch,
    OriginRestored,
    ProviderRestored,
    DisksLost,
    Cordon,
    Drain,
    Reboot,
    PowerCut,
    FullWorker,
    WorkerReplaced,
    VolumeMoved,
    Preemption,
    MachineReleased,
    Hang,
    PoolLimit,
    Sweep,
    OriginDown,
    UnpricedPool,
    DependencyDeleted,
    UserRemoved,
    ProjectRemoved,
    PoolRetired,
    MemberLeft,
    MemberExpelled,
    Upgrade,
    DaysLater,
    MonthsLater,
    Cut,
    Flap,
    OneWay,
    Loss,
    SmallMtu,
    UdpBlocked,
    UdpLossy,
    UdpThrottled,
    NatForgets,
    NatMoves,
    NameMoves,
    DeadRelay,
    SecondCopy,
    ClockAhead,
    ClockBehind,
    EngineDown,
    EngineRolledBack,
    EngineRotten,
}

impl Event {
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Whether it is one of the events in [`network`].
    pub fn is_network(self) -> bool {
        let is_outage = matches!(self, Self::Cut | Self::Flap | Self::OneWay | Self::DeadRelay);
        let harms_udp = matches!(self, Self::UdpBlocked | Self::UdpLossy | Self::UdpThrottled);
        let moves_address = matches!(self, Self::NatForgets | Self::NatMoves | Self::NameMoves);
        is_outage || harms_udp || moves_address || matches!(self, Self::Loss | Self::SmallMtu)
    }

    /// Whether it is one of the events in [`custody`].
    pub fn is_custody(self) -> bool {
        let harms_engine = matches!(self, Self::EngineDown | Self::EngineRolledBack | Self::EngineRotten);
        harms_engine || self.steps_clock() || self == Self::SecondCopy
    }

    /// Whether the clock of one running node is wrong for a while.
    pub fn steps_clock(self) -> bool {
        matches!(self, Self::ClockAhead | Self::ClockBehind)
    }

    /// Whether each region must be behind a router of its own.
    pub fn needs_sites(self) -> bool {
        self.is_network() || self == Self::Partition
    }

    fn needs_partner(self) -> bool {
        self.needs_sites() || matches!(self, Self::MemberLeft | Self::MemberExpelled)
    }

    fn regions_min(self) -> usize {
        match self {
            // The third one is the relay.
            Self::OneWay | Self::DeadRelay => 3,
            Self::OriginDown | Self::UnpricedPool => 2,
            _ if self.needs_partner() => 2,
            _ => 1,
        }
    }

    fn rounds(self) -> usize {
        if self.is_network() || matches!(self, Self::Sweep | Self::OriginDown) { NETWORK_ROUNDS } else { 1 }
    }

    pub fn shifts_clocks(self) -> bool {
        matches!(self, Self::DaysLater | Self::MonthsLater)
    }

    /// Whether it is a fault of a node or of the network that all runs and all of the registry must outlast.
    fn is_transparent(self) -> bool {
        let is_outage = matches!(self, Self::Restart | Self::Kill | Self::Pause | Self::Partition | Self::FullDisk);
        let is_change = matches!(self, Self::KeyRotation | Self::Takeover | Self::Switch | Self::Upgrade);
        is_outage || is_change || self.is_network() || self.is_custody()
    }

    /// The position of the region at which it happens.
    fn draw_target(self, world: &mut World) -> usize {
        match self {
            Self::OriginRestored | Self::DisksLost | Self::Sweep | Self::OriginDown => world.buyer,
            Self::UserRemoved | Self::ProjectRemoved | Self::DependencyDeleted => world.buyer,
            // Months are closed by their provider, and results expire at their origin.
            Self::ClockAhead => [world.buyer, world.seller][world.random.random_range(0..2)],
            Self::ClockBehind => world.random.random_range(0..world.regions.len()),
            _ if self.is_custody() => world.seller,
            // The founder of two is the only voter, which cannot be expelled.
            Self::MemberLeft | Self::MemberExpelled if world.regions.len() == 2 => 1,
            _ if self.is_network() => [world.buyer, world.seller][world.random.random_range(0..2)],
            _ if self.is_transparent() || self.needs_partner() => world.random.random_range(0..world.regions.len()),
            _ => world.seller,
        }
    }

    /// Whether the event at the region `at` counts as a test of `object`.
    fn meets(self, object: &Object, at: usize) -> bool {
        match self {
            Self::Upgrade | Self::DisksLost => true,
            Self::DaysLater | Self::MonthsLater => object.kind != Kind::Elastic,
            Self::VolumeMoved => object.kind == Kind::Volume,
            Self::Sweep | Self::OriginDown => object.home == at || object.provider == at,
            Self::OriginRestored | Self::UserRemoved | Self::ProjectRemoved | Self::DependencyDeleted => {
                object.home == at
            }
            _ if self.is_transparent() || self.needs_partner() => object.home == at || object.provider == at,
            _ => object.provider == at,
        }
    }
}

/// Draws events for `rounds`, unless the options list them. An upgrade comes first, and a later date last.
pub fn schedule(
    random: &mut ChaCha8Rng,
    seed: u64,
    regions: usize,
    rounds: usize,
    options: &MixOptions,
) -> anyhow::Result<VecDeque<Event>> {
    let mut kinds = Event::value_variants().to_vec();
    kinds.retain(|event| *event != Event::Upgrade && !event.shifts_clocks() && event.regions_min() <= regions);

    let mut events = if options.network {
        kinds.retain(|event| event.is_network());
        ensure!(!kinds.is_empty(), "--network needs --regions 2 or 3");
        draw_network_events(seed, &kinds, rounds / NETWORK_ROUNDS)
    } else if options.custody {
        kinds.retain(|event| event.is_custody());
        draw_custody_events(random, kinds)
    } else if options.events.is_empty() {
        draw_events(random, kinds, rounds)
    } else {
        VecDeque::from(options.events.clone())
    };
    if options.old.is_some() && !events.contains(&Event::Upgrade) {
        events.push_front(Event::Upgrade);
    }

    for (index, event) in events.iter().enumerate() {
        ensure!(regions >= event.regions_min(), "{} needs --regions {} or more", event.name(), event.regions_min());
        ensure!(*event != Event::Upgrade || options.old.is_some(), "upgrade needs --old");
        ensure!(!event.shifts_clocks() || index + 1 == events.len(), "{} must be the last event", event.name());
    }
    Ok(events)
}

/// No kind repeats before all were drawn.
fn draw_events(random: &mut ChaCha8Rng, mut kinds: Vec<Event>, rounds: usize) -> VecDeque<Event> {
    let mut events = VecDeque::new();
    while events.len() < rounds {
        kinds.shuffle(random);
        events.extend(kinds.iter().copied());
    }
    while events.len() > 1 && events.iter().map(|event| event.rounds()).sum::<usize>() > rounds {
        events.pop_back();
    }

    if random.random_ratio(1, 3) {
        events.pop_back();
        events.push_back(if random.random_bool(0.5) { Event::DaysLater } else { Event::MonthsLater });
    }
    events
}

/// Each kind once.
fn draw_custody_events(random: &mut ChaCha8Rng, mut kinds: Vec<Event>) -> VecDeque<Event> {
    kinds.shuffle(random);
    VecDeque::from(kinds)
}

/// All seeds share one endless series of permutations of `kinds`, and each continues where the previous one stopped.
/// So a few short runs cover every kind.
fn draw_network_events(seed: u64, kinds: &[Event], count: usize) -> VecDeque<Event> {
    let first = seed.wrapping_mul(count as u64);
    let positions = (0..count as u64).map(|offset| first.wrapping_add(offset));

    let events = positions.map(|position| {
        let mut permutation = kinds.to_vec();
        permutation.shuffle(&mut ChaCha8Rng::seed_from_u64(position / kinds.len() as u64));
        permutation[(position % kinds.len() as u64) as usize]
    });
    events.collect()
}

/// The buyer's node loses its disk, and then the worker that has a workspace's home.
fn lose_disks(world: &mut World, outage: Duration, findings: &mut Findings) -> anyhow::Result<()> {
    let work = Work::make(world)?;
    let host = work.host(world)?;

    nodes::restore(world, world.buyer, findings)?;
    world.wait_until_whole()?;
    capacity::scrap_worker(world, &host, outage)?;

    work.check(world, findings);
    Ok(())
}

/// Applies an event and heals it, and returns the position of its region. Fails if the federation does not recover.
pub fn inject(world: &mut World, event: Event, findings: &mut Findings) -> anyhow::Result<usize> {
    let at = event.draw_target(world);
    let outage = Duration::from_secs(world.random.random_range(3..=12));
    let met = world.objects.iter().filter(|object| event.meets(object, at)).map(|object| object.kind).collect();
    findings.begin(&format!("{} at {}", event.name(), world.regions[at].name));

    let clients = event.is_transparent().then(|| RegistryClients::start(world, at)).transpose()?;
    for object in &mut world.objects {
        object.runs = None;
        if event.is_transparent() && object.kind.is_long_task() {
            let running = object.view(&world.regions[object.home])?.filter(|view| view["state"] == "running");
            object.runs = running.and_then(|view| view["runs"].as_u64());
        }
    }

    match event {
        Event::Restart => nodes::restart(world, at, outage)?,
        Event::Kill => nodes::kill(world, at, outage)?,
        Event::Pause => nodes::pause(world, at, outage)?,
        Event::Partition => nodes::partition(world, at, outage)?,
        Event::KeyRotation => nodes::rotate_keys(world, at)?,
        Event::FullDisk => nodes::fill_disk(world, at, outage)?,
        Event::Takeover => nodes::take_over(world, at, findings)?,
        Event::Switch => nodes::switch(world, at, findings)?,
        Event::OriginRestored | Event::ProviderRestored => nodes::restore(world, at, findings)?,
        Event::DisksLost => lose_disks(world, outage, findings)?,
        Event::Upgrade => nodes::upgrade(world, findings)?,
        Event::DaysLater => nodes::skip_days(world, 9, findings)?,
        Event::MonthsLater => nodes::skip_days(world, 104, findings)?,
        Event::Cordon => capacity::cordon(world, findings)?,
        Event::Drain => capacity::drain(world, outage)?,
        Event::Reboot => capacity::reboot(world, outage)?,
        Event::PowerCut => capacity::cut_power(world, outage)?,
        Event::FullWorker => capacity::fill_disk(world, outage)?,
        Event::WorkerReplaced => capacity::replace_worker(world, outage)?,
        Event::VolumeMoved => capacity::move_volumes(world, findings)?,
        Event::Preemption => capacity::preempt(world, findings)?,
        Event::MachineReleased => capacity::release_machines(world)?,
        Event::Hang => progress::hang(world, outage, findings)?,
        Event::PoolLimit => progress::reach_pool_limit(world, findings)?,
        Event::Sweep => money::sweep(world, outage, findings)?,
        Event::OriginDown => money::stay_down(world, findings)?,
        Event::UnpricedPool => money::add_unpriced_pool(world, findings)?,
        Event::DependencyDeleted => removals::delete_dependencies(world, findings),
        Event::UserRemoved => removals::remove_user(world, at)?,
        Event::ProjectRemoved => removals::remove_project(world, at, findings)?,
        Event::PoolRetired => removals::retire_pool(world, at)?,
        Event::MemberLeft => removals::leave(world, at)?,
        Event::MemberExpelled => removals::expel(world, at)?,
        _ if event.is_custody() => custody::inject(world, event, at, findings)?,
        _ => network::inject(world, event, at, findings)?,
    }
    world.wait_until_whole()?;

    if let Some(clients) = clients {
        findings.record(Check::Durability, "the registry", clients.finish(world));
    }
    findings.cover(event, met);
    Ok(at)
}
