//! The seeded schedule of events. Each is applied and healed as the manual tells an operator to, and marks the objects that
//! the manual allows it to harm.

mod capacity;
mod nodes;
mod removals;

use super::MixOptions;
use super::findings::{Check, Findings};
use super::objects::{Kind, Object};
use super::registry::RegistryClients;
use super::world::World;
use anyhow::ensure;
use clap::ValueEnum;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use std::collections::VecDeque;
use std::time::Duration;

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
    Cordon,
    Drain,
    Reboot,
    PowerCut,
    FullWorker,
    WorkerReplaced,
    VolumeMoved,
    Preemption,
    MachineReleased,
    DependencyDeleted,
    UserRemoved,
    ProjectRemoved,
    PoolRetired,
    MemberLeft,
    MemberExpelled,
    Upgrade,
    DaysLater,
    MonthsLater,
}

impl Event {
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    fn needs_partner(self) -> bool {
        matches!(self, Self::Partition | Self::MemberLeft | Self::MemberExpelled)
    }

    fn shifts_clocks(self) -> bool {
        matches!(self, Self::DaysLater | Self::MonthsLater)
    }

    /// Whether it is a fault of a node that all runs and all of the registry must outlast.
    fn is_transparent(self) -> bool {
        let is_outage = matches!(self, Self::Restart | Self::Kill | Self::Pause | Self::Partition | Self::FullDisk);
        is_outage || matches!(self, Self::KeyRotation | Self::Takeover | Self::Switch | Self::Upgrade)
    }

    /// The position of the region at which it happens.
    fn draw_target(self, world: &mut World) -> usize {
        match self {
            Self::OriginRestored | Self::UserRemoved | Self::ProjectRemoved | Self::DependencyDeleted => world.buyer,
            // The founder of two is the only voter, which cannot be expelled.
            Self::MemberLeft | Self::MemberExpelled if world.regions.len() == 2 => 1,
            _ if self.is_transparent() || self.needs_partner() => world.random.random_range(0..world.regions.len()),
            _ => world.seller,
        }
    }

    /// Whether the event at the region `at` counts as a test of `object`.
    fn meets(self, object: &Object, at: usize) -> bool {
        match self {
            Self::Upgrade => true,
            Self::DaysLater | Self::MonthsLater => object.kind != Kind::Elastic,
            Self::VolumeMoved => object.kind == Kind::Volume,
            Self::OriginRestored | Self::UserRemoved | Self::ProjectRemoved | Self::DependencyDeleted => {
                object.home == at
            }
            _ if self.is_transparent() || self.needs_partner() => object.home == at || object.provider == at,
            _ => object.provider == at,
        }
    }
}

/// Draws `count` events, of which none repeats before all were drawn. An upgrade comes first, and a later date last.
pub fn schedule(
    random: &mut ChaCha8Rng,
    regions: usize,
    count: usize,
    options: &MixOptions,
) -> anyhow::Result<VecDeque<Event>> {
    let mut kinds = Event::value_variants().to_vec();
    kinds.retain(|event| *event != Event::Upgrade && !event.shifts_clocks() && (regions > 1 || !event.needs_partner()));

    let mut events = VecDeque::from(options.events.clone());
    if events.is_empty() {
        while events.len() < count {
            kinds.shuffle(random);
            events.extend(kinds.iter().copied());
        }
        events.truncate(count);

        if random.random_ratio(1, 3) {
            events[count - 1] = if random.random_bool(0.5) { Event::DaysLater } else { Event::MonthsLater };
        }
    }
    if options.old.is_some() && !events.contains(&Event::Upgrade) {
        events.push_front(Event::Upgrade);
    }

    for (index, event) in events.iter().enumerate() {
        ensure!(regions > 1 || !event.needs_partner(), "{} needs --regions 2 or 3", event.name());
        ensure!(*event != Event::Upgrade || options.old.is_some(), "upgrade needs --old");
        ensure!(!event.shifts_clocks() || index + 1 == events.len(), "{} must be the last event", event.name());
    }
    Ok(events)
}

/// Applies an event and heals it. Fails if the federation does not recover.
pub fn inject(world: &mut World, event: Event, findings: &mut Findings) -> anyhow::Result<()> {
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
        Event::DependencyDeleted => removals::delete_dependencies(world, findings),
        Event::UserRemoved => removals::remove_user(world, at)?,
        Event::ProjectRemoved => removals::remove_project(world, at, findings)?,
        Event::PoolRetired => removals::retire_pool(world, at)?,
        Event::MemberLeft => removals::leave(world, at)?,
        Event::MemberExpelled => removals::expel(world, at)?,
    }
    world.wait_until_whole()?;

    if let Some(clients) = clients {
        findings.record(Check::Durability, "the registry", clients.finish(world));
    }
    findings.cover(event, met);
    Ok(())
}
