//! The federation under test, and what it has acknowledged to its users.

use super::checks::quotes::Ceilings;
use super::machines::Rentals;
use super::network::{Addressing, Network};
use super::objects::Object;
use super::region::Region;
use super::shell::Shell;
use anyhow::{Context as _, ensure};
use e2e::ring::enterprise;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// By position, as in [`e2e::ring::identifier`].
const CITIES: [&str; 3] = ["Beijing", "Dalian", "Jinhua"];
/// Enough for a booking, a gang of two and a spare.
const SELLER_WORKERS: usize = 4;
/// Enough for the gang.
const SMALL_SELLER_WORKERS: usize = 2;

/// What a new federation consists of.
pub struct Layout {
    pub regions: usize,
    pub has_cloud: bool,
    /// `None` if the regions share the loopback interface.
    pub addressing: Option<Addressing>,
    pub is_small: bool,
}

pub struct World {
    pub shell: Rc<Shell>,
    pub random: ChaCha8Rng,
    /// A new member takes the position of one that has left.
    pub regions: Vec<Region>,
    /// `None` if the regions share the loopback interface.
    pub network: Option<Network>,
    /// The names and member ids of the regions that have left.
    pub departed: Vec<String>,
    /// The position of the region that owns most objects.
    pub buyer: usize,
    /// The position of the region that has most workers.
    pub seller: usize,
    pub has_cloud: bool,
    /// Whether it has only the objects that [use the network most](super::objects::Kind::is_in_small_world).
    pub is_small: bool,
    /// Whether the operator lifts a record's restrictions, unknown to the check that must then fail.
    pub plants_leak: bool,
    /// Whether a project gets a higher budget than the check of limits, which must then fail, assumes.
    pub plants_overspending: bool,
    /// Whether a task gets a higher quote than the check of quotes, which must then fail, assumes.
    pub plants_overcharge: bool,
    pub ceilings: Ceilings,
    pub objects: Vec<Object>,
    pub rentals: Rentals,
    /// Each dataset version that was ever acknowledged, as `PROJECT/NAME@VERSION`.
    pub versions: BTreeSet<String>,
    /// By id, the receipts between two regions that were seen as confirmed.
    pub receipts: BTreeMap<String, Value>,
}

impl World {
    pub fn start(shell: Rc<Shell>, seed: u64, layout: Layout) -> anyhow::Result<Self> {
        let Layout { regions, has_cloud, addressing, is_small } = layout;
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let buyer = random.random_range(0..regions);
        let network = addressing.map(|addressing| Network::new(Rc::clone(&shell), addressing)).transpose()?;
        let mut world = Self {
            shell,
            random,
            regions: Vec::new(),
            network,
            departed: Vec::new(),
            buyer,
            seller: (buyer + 1) % regions,
            has_cloud,
            is_small,
            plants_leak: false,
            plants_overspending: false,
            plants_overcharge: false,
            ceilings: Ceilings::default(),
            objects: Vec::new(),
            rentals: Rentals::new(seed),
            versions: BTreeSet::new(),
            receipts: BTreeMap::new(),
        };

        for at in 0..regions {
            world.add_region(at)?;
        }
        world.wait_until_whole()?;
        world.shell.eventually(|| world.check_rack_sizes())?;
        Ok(world)
    }

    /// A gang fails at once if its origin's catalogue does not list enough servers yet.
    fn check_rack_sizes(&self) -> anyhow::Result<()> {
        for region in &self.regions {
            let pools = region.list(None, "pools", &[])?;

            for (at, other) in self.regions.iter().enumerate() {
                let rack = pools.iter().find(|pool| pool["name"] == other.rack).context("a rack is not listed")?;
                let servers = &rack["classes"][0]["servers"];
                ensure!(*servers == self.rack_size(at), "{} sees {servers} servers in {}", region.name, other.rack);
            }
        }
        Ok(())
    }

    /// Sets up a region, and inserts it at position `at`.
    pub fn add_region(&mut self, at: usize) -> anyhow::Result<()> {
        let site = self.network.as_mut().map(Network::add_site).transpose()?;
        let mut region = Region::new(Rc::clone(&self.shell), site)?;
        self.set_up(&region, at)?;

        region.start(at == self.seller, self.has_cloud)?;
        region.add_rack(self.rack_size(at))?;
        if at == self.seller && !self.is_small {
            region.add_spot_pool()?;
        }

        // A task that is quoted while a new pool is still listed as free would wait for a raise. A region that is cut
        // off may not learn the price.
        for other in &self.regions {
            let _ = self.shell.eventually(|| {
                let pools = other.list(None, "pools", &[]).unwrap_or_default();
                let is_new = |pool: &&serde_json::Value| {
                    pool["region"] == region.name && (pool["name"] == region.rack || pool["name"] == "spare")
                };
                anyhow::ensure!(
                    pools.iter().filter(is_new).all(|pool| pool["cpu_core_hour_micro"] != 0),
                    "no price yet"
                );
                Ok(())
            });
        }

        self.regions.insert(at, region);
        Ok(())
    }

    pub fn rack_size(&self, at: usize) -> usize {
        if at != self.seller {
            return 1;
        }
        if self.is_small { SMALL_SELLER_WORKERS } else { SELLER_WORKERS }
    }

    fn set_up(&self, region: &Region, at: usize) -> anyhow::Result<()> {
        let Region { name, node, .. } = region;
        let code = enterprise(at);
        let files = format!("--config \"$PWD\"/{0}.toml --data-dir \"$PWD\"/{0}", node.name);
        let address = match &self.network {
            Some(network) => format!("{} --ticket-port 0", network.address(region.site()?)),
            None => "127.0.0.1".to_owned(),
        };
        let listeners = format!("--address {address} --http-port {} --port {}", node.port, node.port + 1);
        let setup = region.at_site(&format!("causeway setup {files} {listeners} --city {}", CITIES[at]));

        let Some((inviter, voters)) = self.regions.split_first() else {
            return self.shell.run(&format!("{setup} --found --name {name} --enterprise {code}")).map(drop);
        };
        let invite = format!("causeway setup --config {}.toml --invite {name}={code}", inviter.node.name);
        self.shell.eventually(|| self.shell.run(&invite))?;

        let mut joining = self.shell.spawn(&node.name, &format!("{setup} --join {name}.token"))?;
        for voter in voters {
            self.shell.eventually(|| voter.operate(&format!("member approve {name}")))?;
        }
        ensure!(joining.wait()?.success(), "{name} cannot join:\n{}", node.process.last_words());
        Ok(())
    }

    /// Waits until all nodes and workers are ready, and the regions see each other.
    pub fn wait_until_whole(&self) -> anyhow::Result<()> {
        for region in &self.regions {
            region.wait_until_ready()?;
            for worker in &region.workers {
                region.wait_for_worker(&worker.name)?;
            }
            self.shell.eventually(|| self.check_view(region)).with_context(|| format!("at {}", region.name))?;
        }
        Ok(())
    }

    fn check_view(&self, region: &Region) -> anyhow::Result<()> {
        let pools = region.list(None, "pools", &[])?;
        let members = region.list(None, "members", &[])?;

        for other in &self.regions {
            let has_rack = pools.iter().any(|pool| pool["name"] == other.rack && pool["stale"] != true);
            ensure!(has_rack, "the pool {} is not listed", other.rack);

            let member = members.iter().find(|member| member["region"] == other.name).context("a member is missing")?;
            ensure!(member["connection"] != "away", "{} is away", other.name);

            let is_voter = member["role"] == "voter" || member["role"] == "leader";
            ensure!(is_voter || self.regions.len() < 3, "{} is no voter", other.name);
        }
        Ok(())
    }

    /// Waits until no region reaches another through a relay.
    pub fn wait_until_direct(&self) -> anyhow::Result<()> {
        self.shell.eventually(|| {
            for region in &self.regions {
                for member in region.list(None, "members", &[])? {
                    ensure!(member["relay"].is_null(), "{} still reaches {} by a relay", region.name, member["region"]);
                }
            }
            Ok(())
        })
    }

    pub fn region(&self, name: &str) -> anyhow::Result<&Region> {
        self.regions.iter().find(|region| region.name == name).with_context(|| format!("{name} has left"))
    }

    pub fn has_left(&self, region: &Value) -> bool {
        self.departed.iter().any(|name| region == name)
    }

    /// Draws the position of a region, which is mostly `usual`.
    pub fn draw_region(&mut self, usual: usize) -> usize {
        let any = self.random.random_range(0..self.regions.len());
        if self.random.random_ratio(1, 4) { any } else { usual }
    }
}
