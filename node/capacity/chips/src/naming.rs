//! Derives a chip's identifier from its *parent*: the identifier of its pool that describes its server.

use adapter_contract::sync::lock;
use consensus_core::negotiation::OwnPool;
use cpi::dictionary::Dictionary;
use cpi::identifier::{Cpi, CpiFields, PathFields};
use cpi::ids::StableKey;
use node_api::workers::WORKERS_BACKEND;
use node_registry::identifiers::derived::{CONFIGURED_PREFIX, STORED_PREFIX};
use node_supply::hosts::{HostPlace, chip_uid, host_address};
use node_supply::plugins::Plugins;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

#[derive(Debug, Clone)]
pub(crate) struct Parent {
    pub pool: String,
    pub cpi: Cpi,
}

impl Parent {
    /// The identifier of a host's device. It has the parent's attributes, and a key that does not depend on them.
    pub(crate) fn chip(&self, host: &str, device: &str, model: &str, dictionary: &Dictionary) -> Option<Cpi> {
        let (kind, model) = dictionary.chips.get(model).map_or(("ANY", "ANY"), |chip| (chip.kind.code(), model));

        let mut fields = CpiFields::from(&self.cpi);
        fields.path = Some(PathFields {
            address: host_address(host),
            chip_type: kind.to_owned(),
            chip_model: model.to_owned(),
            chip_uid: chip_uid(host, device),
        });
        fields.build().ok()
    }
}

fn chips_per_server(cpi: &Cpi) -> u64 {
    cpi.chips().map(|(_, count)| u64::from(count)).sum::<u64>() / u64::from(cpi.servers().max(1))
}

/// The identifiers of this region's pools of workers, and of its `local` ones.
#[derive(Debug, Default)]
pub(crate) struct Parents {
    pub by_pool: BTreeMap<String, Vec<Parent>>,
    pub by_key: BTreeMap<StableKey, Parent>,
}

impl Parents {
    fn add(&mut self, pool: &str, identifiers: &[String]) {
        let of_pool = self.by_pool.entry(pool.to_owned()).or_default();
        for cpi in identifiers.iter().filter_map(|text| Cpi::parse(text).ok()) {
            let parent = Parent { pool: pool.to_owned(), cpi };
            self.by_key.insert(parent.cpi.stable_key(), parent.clone());
            of_pool.push(parent);
        }
    }

    /// The parent of a host's chips of one model: the closest in hardware, and then the one for jobs. No criterion
    /// depends on the number of servers, so the choice lasts while the pool grows.
    pub(crate) fn of(&self, place: &HostPlace, model: &str) -> Option<&Parent> {
        let distance = |cpi: &Cpi| {
            let Some((_, size)) = &place.class else { return [0; 4] };
            [
                chips_per_server(cpi).abs_diff(size.chip_milli / 1000),
                u64::from(cpi.cores()).abs_diff(size.cpu_milli.div_ceil(1000)),
                cpi.memory().memory_bytes().unwrap_or(0).abs_diff(size.memory_bytes >> 30 << 30),
                (cpi.server_storage().storage_bytes().unwrap_or(0) / 1_000_000_000)
                    .abs_diff(size.storage_bytes / 1_000_000_000),
            ]
        };

        let candidates = place.pools.iter().filter_map(|pool| self.by_pool.get(pool)).flatten();
        candidates.min_by_key(|&Parent { pool, cpi }| {
            let lacks_model = cpi.chips().all(|(other, _)| other != model);
            (lacks_model, distance(cpi), cpi.service_type() != "JB", pool, cpi.stable_key())
        })
    }

    /// Like [`Self::of`], but `None` while a worker's new class awaits its derived identifier. Until then, the closest
    /// one is that of another class, and the worker's chips are not on offer.
    pub(crate) fn offering(&self, place: &HostPlace, model: &str) -> Option<&Parent> {
        let parent = self.of(place, model)?;
        let Some((_, size)) = &place.class else { return Some(parent) };

        let partition = parent.cpi.extension("PN").unwrap_or_default();
        let is_derived = [CONFIGURED_PREFIX, STORED_PREFIX].iter().any(|prefix| partition.starts_with(prefix));
        (!is_derived || chips_per_server(&parent.cpi) == size.chip_milli / 1000).then_some(parent)
    }
}

/// The parents, with the pools that they were parsed from.
#[derive(Default)]
pub(crate) struct ParentCache(Mutex<(Arc<Vec<OwnPool>>, Arc<Parents>)>);

impl ParentCache {
    pub(crate) fn get(&self, plugins: &Plugins) -> Arc<Parents> {
        let mut cached = lock(&self.0);
        let pools = plugins.shared_own_pools();
        let (source, parents) = &*cached;
        if Arc::ptr_eq(source, &pools) {
            return Arc::clone(parents);
        }

        let mut parents = Parents::default();
        for pool in pools.iter() {
            if [WORKERS_BACKEND, "local"].contains(&pool.spec.backend.as_str()) {
                parents.add(&pool.spec.name, &pool.spec.identifiers);
            }
        }

        let parents = Arc::new(parents);
        *cached = (pools, Arc::clone(&parents));
        parents
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::resource::Quantity;

    fn identifier(service: &str, cores: u32, servers: u32) -> String {
        let hardware = format!("NVH800S80_{}.GP-INX8480P-{cores}-2048G-30T-{servers}", 8 * servers);
        let text = format!("cpi:1:PCAUSEWAY-GI6450-G210200-B01.IC-{service}-U-U-U-{hardware}~PNC{cores}");
        Cpi::seal(&text).unwrap().to_string()
    }

    fn chip_among(identifiers: &[String]) -> Cpi {
        let size = Quantity { cpu_milli: 64_000, memory_bytes: 2048 << 30, storage_bytes: 0, chip_milli: 8000 };
        let place = HostPlace { pools: vec!["gpu".to_owned()], class: Some(("c".to_owned(), size)), can_confine: true };

        let mut parents = Parents::default();
        parents.add("gpu", identifiers);
        parents.of(&place, "NVH800S80").unwrap().chip("gpu3", "0", "NVH800S80", &Dictionary::first()).unwrap()
    }

    #[test]
    fn a_worker_that_gained_chips_waits_for_the_identifier_of_its_new_class() {
        let pool = "cpi:1:PCAUSEWAY-GI6450-G210200-B01.IC-JB-U-U-U-NVH800S80_8.GP-INX8480P-64-2048G-30T-1";
        let derived = Cpi::seal(&format!("{pool}~PN{STORED_PREFIX}0123456789AB")).unwrap();
        let mut parents = Parents::default();
        parents.add("gpu", &[derived.to_string()]);

        for (chip_milli, is_offered) in [(8000, true), (9000, false)] {
            let class = Some(("c".to_owned(), Quantity { chip_milli, ..Quantity::default() }));
            let place = HostPlace { pools: vec!["gpu".to_owned()], class, can_confine: true };
            assert_eq!(parents.offering(&place, "NVH800S80").is_some(), is_offered);
        }
    }

    #[test]
    fn a_chip_keeps_its_key_while_its_pool_gains_servers_classes_and_services() {
        let before = chip_among(&[identifier("JB", 64, 1)]);
        let after = chip_among(&[identifier("JB", 112, 1), identifier("CT", 64, 9), identifier("JB", 64, 9)]);

        assert!(before.as_str().contains("/NGPU3/GPU/NVH800S80/S"), "{before}");
        assert_eq!(before.stable_key(), after.stable_key());
    }
}
