//! The definition of an experiment, and construction of its `World`. The `course` module runs it.

use crate::input::{Pairs, ServerRow, Site, TaskRow};
use crate::node::Node;
use crate::trace::Detail;
use crate::wan::Wan;
use crate::world::World;
use consensus_core::negotiation::{NegotiationConfig, OwnPool};
use cpi::dictionary::Dictionary;
use cpi::ids::MemberId;
use cpi::resource::{
    ChipKind, ChipModel, ComputeClass, Firmness, PoolSpec, PriceList, Quantity, RegionPlace, ServerClass, VolumePlace,
};
use cpi::task::Durability;
use std::collections::BTreeMap;

/// Ratio of fibre route length to great-circle distance, for latencies derived from coordinates.
const DETOUR: f64 = 1.5;
/// One-way last-mile delay in microseconds, for latencies derived from coordinates.
const LAST_MILE_US: u64 = 250;
/// Scratch storage of every server.
const STORAGE_BYTES: u64 = 1 << 42;
/// Default electricity price, in CNY per kWh.
const PRICE_DEFAULT: f64 = 0.6;
/// Price of a core-hour and of a chip-hour, in kWh at the site's electricity price.
const CORE_KWH: f64 = 0.3;
const CHIP_KWH: f64 = 15.0;

/// Earliest submission time, in microseconds. It leaves one second for the first digests to arrive.
pub(crate) const START_US: u64 = 1_000_000;

/// The faults to inject. The default is none.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct FaultPlan {
    /// Messages lost per 1,000, without retransmission.
    pub loss_permille: u32,
    /// Jitter, in thousandths of the one-way latency.
    pub jitter_permille: u32,
    /// A region that is down from the start. Peers notice only because it does not respond.
    pub down: Option<usize>,
    /// A region that fails with all its runs, and the time of the failure in seconds.
    pub dies_at_s: Option<(usize, f64)>,
}

/// The inputs and settings of a simulation.
#[derive(Debug, Clone)]
pub struct Experiment {
    /// Title of the report.
    pub title: String,
    /// Random seed.
    pub seed: u64,
    /// One site per region.
    pub sites: Vec<Site>,
    /// Round-trip times in ms. If empty, they are derived from the coordinates.
    pub rtt_ms: Pairs,
    /// Link throughput, in bytes per second.
    pub throughput: Pairs,
    /// Egress prices, in CNY per GB.
    pub egress: Pairs,
    /// Servers by site.
    pub servers: Vec<Vec<ServerRow>>,
    /// The tasks to submit, in order of submission time.
    pub tasks: Vec<TaskRow>,
    /// Negotiation policy of all regions.
    pub policy: NegotiationConfig,
    /// Durability of all tasks.
    pub durability: Durability,
    /// The faults to inject.
    pub weather: FaultPlan,
    /// How long a disk takes to sync, in ms.
    pub sync_ms: f64,
    /// Maximum time to simulate after the last submission, in seconds. The simulation stops early once all tasks have
    /// ended.
    pub tail_s: f64,
    /// How much of the trace to record.
    pub detail: Detail,
    /// Whether the oracle checks for free capacity at each submission.
    pub oracle: bool,
    /// Check invariants on every nth step; 0 disables all checks.
    pub check_every: u64,
    /// The peers of each region. If `None`, every region knows all others.
    pub peers: Option<Vec<Vec<usize>>>,
    /// Drop ended tasks from the disks, to save memory.
    pub forgetful: bool,
    /// Skip lease renewals and buffer digests, to speed up large fault-free simulations.
    pub abridged: bool,
    /// Cancel a task that no region accepts within this many seconds.
    pub give_up_s: Option<f64>,
}

impl Experiment {
    /// Creates an experiment with default settings and no faults.
    pub fn new(title: &str, seed: u64, sites: Vec<Site>, servers: Vec<Vec<ServerRow>>, tasks: Vec<TaskRow>) -> Self {
        Self {
            title: title.to_owned(),
            seed,
            sites,
            rtt_ms: Pairs::new(),
            throughput: Pairs::new(),
            egress: Pairs::new(),
            servers,
            tasks,
            policy: NegotiationConfig::default(),
            durability: Durability::Local,
            weather: FaultPlan::default(),
            sync_ms: 2.0,
            tail_s: 3_600.0,
            detail: Detail::Digest,
            oracle: true,
            check_every: 16,
            peers: None,
            forgetful: false,
            abridged: false,
            give_up_s: None,
        }
    }

    /// Builds the simulated network.
    pub fn wan(&self) -> Wan {
        let mut wan = if self.rtt_ms.is_empty() {
            let points = self.sites.iter().map(|site| [site.lat, site.lon]).collect();
            Wan::from_coordinates(points, DETOUR, LAST_MILE_US)
        } else {
            let row =
                |a: usize| (0..self.sites.len()).map(|b| self.rtt_ms.get(&(a, b)).copied().unwrap_or(0.0)).collect();
            let rows: Vec<Vec<f64>> = (0..self.sites.len()).map(row).collect();
            Wan::measured(&rows)
        };
        wan.loss_permille = self.weather.loss_permille;
        wan.gossip_loss_permille = self.weather.loss_permille;
        wan.jitter_permille = self.weather.jitter_permille;
        wan
    }

    /// Builds the world, with its regions not yet started.
    pub fn world(&self) -> World {
        let dictionary = Dictionary::first();
        let nodes = self.sites.iter().enumerate().map(|(index, site)| {
            Node::new(
                MemberId(index as u64 + 1),
                place_of(index, site),
                vec![pool_of(site, &self.servers[index], &dictionary)],
            )
        });
        let mut world = World::asleep(self.seed, self.wan(), self.policy.clone(), nodes.collect());
        if self.durability == Durability::Quorum {
            world.keep_with_others();
        }
        if self.abridged {
            assert!(self.weather == FaultPlan::default(), "only a simulation without faults can be abridged");
            world.abridge(self.ends_us());
        }
        world.sync_us = (self.sync_ms * 1000.0) as u64;
        world.oracle = self.oracle;
        world.invariants.every = self.check_every;
        world.trace.set_detail(self.detail);
        world.forgetful = self.forgetful;
        if let Some(peers) = &self.peers {
            for (node, peers) in peers.iter().enumerate() {
                world.nodes[node].peers = Some(peers.clone());
            }
        }
        for (index, site) in self.sites.iter().enumerate() {
            world.metrics.carbon[index] = site.carbon.unwrap_or(500);
        }
        world.throughput = self.throughput.iter().map(|(pair, rate)| (*pair, rate.max(1.0) as u64)).collect();
        world.metrics.egress_price = self.egress.iter().map(|(pair, price)| (*pair, (price * 1e6) as u64)).collect();
        world
    }

    /// The latest possible end of the simulation, in microseconds.
    pub(crate) fn ends_us(&self) -> u64 {
        START_US + ((self.tasks.last().map_or(0.0, |task| task.submit_s) + self.tail_s) * 1e6) as u64
    }
}

/// The region name and location that a site advertises to its peers.
fn place_of(index: usize, site: &Site) -> RegionPlace {
    let plain: String =
        site.id.to_lowercase().chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect();
    let name = plain.trim_matches('-').chars().take(26).collect::<String>();
    let region = if name.starts_with(|c: char| c.is_ascii_lowercase()) {
        format!("{name}-{index}")
    } else {
        format!("r{name}-{index}")
    };
    RegionPlace {
        region: region.parse().expect("letters, digits and hyphens, first a letter"),
        city: format!("U{}{index}", site.country),
        country: site.country.clone(),
    }
}

/// Looks up a chip's kind in the dictionary. Unknown models count as GPUs.
pub fn chip_kind(model: &str, dictionary: &Dictionary) -> ChipKind {
    dictionary.chips.iter().find(|chip| chip.code.code == model).map_or(ChipKind::Gpu, |chip| chip.kind)
}

/// A name such as `A100` stands for the first model that a task with that name accepts.
fn chip_model(name: &str, dictionary: &Dictionary) -> ChipModel {
    let model = dictionary.recognise_chip(name).first().map_or(name, |chip| chip.code.code.as_str()).to_owned();
    ChipModel { kind: chip_kind(&model, dictionary), model }
}

/// Builds a site's single pool, with one class per kind of server.
fn pool_of(site: &Site, servers: &[ServerRow], dictionary: &Dictionary) -> OwnPool {
    let mut kinds: BTreeMap<(u64, u64, &str, u32), u32> = BTreeMap::new();
    for server in servers.iter().filter(|server| server.is_pooled()) {
        let kind = (server.cpu_milli, server.memory_mib, server.chip_model.as_str(), server.chips);
        *kinds.entry(kind).or_default() += server.count;
    }
    let classes =
        kinds.into_iter().enumerate().map(|(index, ((cpu_milli, memory_mib, model, chips), servers))| ServerClass {
            name: format!("c{index}"),
            cpu_model: "X".to_owned(),
            chip: (chips > 0).then(|| chip_model(model, dictionary)),
            per_server: Quantity {
                cpu_milli,
                memory_bytes: memory_mib << 20,
                storage_bytes: STORAGE_BYTES,
                chip_milli: u64::from(chips) * 1000,
            },
            servers,
        });
    let kwh_micro = site.price.unwrap_or(PRICE_DEFAULT) * 1e6;
    let spec = PoolSpec {
        name: "p".to_owned(),
        backend: "fake".to_owned(),
        class: ComputeClass::Intelligent,
        identifiers: Vec::new(),
        classes: classes.collect(),
        firmness: Firmness::Held,
        price: PriceList {
            currency: "CNY".to_owned(),
            cpu_core_hour_micro: (kwh_micro * CORE_KWH) as u64,
            memory_gib_hour_micro: 0,
            chip_hour_micro: (kwh_micro * CHIP_KWH) as u64,
        },
        carbon_g_per_kwh: site.carbon,
        cordoned: false,
    };
    OwnPool { spec, commands: true, images: true, volumes: VolumePlace::None, gangs: false, stops_on_lapse: true }
}
