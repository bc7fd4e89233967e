//! The pools' server classes as the platform lists them. The node offers those, so requests must name their chips.

use super::api::Api;
use adapter_contract::resources::Server;
use adapter_contract::sync::lock;
use cpi::dictionary::generic_model;
use cpi::resource::{ChipModel, PoolSpec};
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The most servers that are listed as planned in one class.
const PLANNED_MAX: usize = 10_000;

/// A class by its pool's name and its own.
type ClassName = (String, String);

/// The declared classes, and those of the servers that were listed.
pub(super) struct Classes {
    pub(super) declared: Vec<PoolSpec>,
    /// Whether the platform creates servers on demand, up to the declared number.
    pub(super) autoscale: bool,
    /// The chips of each model in each class. A class keeps its entry while no server of it is listed.
    listed: Mutex<BTreeMap<ClassName, BTreeMap<ChipModel, u64>>>,
}

impl Classes {
    pub(super) fn new(declared: Vec<PoolSpec>, autoscale: bool) -> Self {
        Self { declared, autoscale, listed: Mutex::default() }
    }

    pub(super) fn record(&self, servers: &[Server]) {
        let mut classes: BTreeMap<ClassName, BTreeMap<ChipModel, u64>> = BTreeMap::new();
        for server in servers {
            let models = classes.entry((server.pool.clone(), server.class.clone())).or_default();
            if let Some(chip) = server.chip.clone().filter(|_| server.total.chip_milli > 0) {
                let total = models.entry(chip).or_default();
                *total = total.saturating_add(server.total.chip_milli);
            }
        }
        lock(&self.listed).extend(classes);
    }

    pub(super) fn is_listed(&self, pool: &str, class: &str) -> bool {
        lock(&self.listed).contains_key(&(pool.to_owned(), class.to_owned()))
    }

    /// The model that the node offers in a class: the declared one if a server has it, or else the most numerous.
    pub(super) fn chip(&self, pool: &str, class: &str) -> Option<ChipModel> {
        let classes = self.declared.iter().filter(|known| known.name == pool).flat_map(|known| &known.classes);
        let declared = classes.filter(|known| known.name == class).find_map(|known| known.chip.as_ref());

        let listed = lock(&self.listed);
        let models = listed.get(&(pool.to_owned(), class.to_owned())).into_iter().flatten();
        let offered = models.max_by_key(|(model, total)| (Some(*model) == declared, **total)).map(|(model, _)| model);

        // Rules can translate only the codes that the operator expects.
        let is_generic = |chip: &ChipModel| chip.model == generic_model(chip.kind);
        match (declared, offered) {
            (Some(declared), Some(offered)) if is_generic(declared) || is_generic(offered) => Some(declared.clone()),
            _ => offered.or(declared).cloned(),
        }
    }

    /// A note for each pool that has no source of classes.
    pub(super) fn notes(&self, api: &Api) -> Vec<String> {
        if api.has("classes") || api.has("servers") {
            return Vec::new();
        }
        let note = |pool: &PoolSpec| {
            format!("pool {} offers nothing: declare its classes, or add the verb `servers` to the rules", pool.name)
        };
        self.declared.iter().filter(|pool| pool.classes.is_empty()).map(note).collect()
    }
}

/// The servers that the platform can still create: those that the classes of `pools` have beyond the `listed` ones.
pub(super) fn planned(pools: &[PoolSpec], listed: &[Server]) -> Vec<Server> {
    let mut servers = Vec::new();

    for (pool, class) in pools.iter().flat_map(|pool| pool.classes.iter().map(move |class| (&pool.name, class))) {
        let existing = listed.iter().filter(|server| server.pool == *pool && server.class == class.name).count();
        let numbers = (0..class.servers).skip(existing).take(PLANNED_MAX);

        servers.extend(numbers.map(|number| Server {
            id: format!("planned.{pool}.{}.{number}", class.name),
            pool: pool.clone(),
            class: class.name.clone(),
            total: class.per_server,
            free: class.per_server,
            chip: class.chip.clone(),
            partitions: Vec::new(),
            topology: Vec::new(),
            schedulable: true,
            note: String::new(),
        }));
    }
    servers
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_contract::resources::discovered_pool;
    use cpi::resource::{ChipKind, Quantity, ServerClass};

    /// A pool `p` with one class `c`.
    fn pools(model: &str, servers: u32) -> Vec<PoolSpec> {
        let chip = Some(ChipModel { model: model.to_owned(), kind: ChipKind::Gpu });
        let per_server = Quantity { chip_milli: 8000, ..Quantity::default() };
        let class = ServerClass { name: "c".to_owned(), cpu_model: String::new(), chip, per_server, servers };
        vec![PoolSpec { classes: vec![class], ..discovered_pool("p".to_owned(), "rest") }]
    }

    fn servers(model: &str, count: u32) -> Vec<Server> {
        planned(&pools(model, count), &[])
    }

    #[test]
    fn a_request_names_the_model_that_the_node_offers() {
        let classes = Classes::new(pools("NVA100S80", 2), false);

        for (listed, expected) in [
            (Vec::new(), "NVA100S80"),
            (servers("NVH20", 1), "NVH20"),
            (Vec::new(), "NVH20"),
            ([servers("NVH20", 2), servers("NVA100S80", 1)].concat(), "NVA100S80"),
        ] {
            classes.record(&listed);
            assert_eq!(classes.chip("p", "c").unwrap().model, expected);
        }
    }

    #[test]
    fn planned_servers_fill_a_class_up_to_its_number() {
        let counts = [1, 3, 5].map(|existing| planned(&pools("NVH20", 3), &servers("NVH20", existing)).len());
        assert_eq!(counts, [2, 0, 0]);
    }
}
