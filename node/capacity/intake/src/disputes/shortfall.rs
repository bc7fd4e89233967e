//! Finds what a pool's observed servers lack of a declared class. More or larger servers than declared are no shortfall.

use cpi::dictionary::generic_model;
use cpi::resource::{ChipModel, PoolSpec, ServerClass};
use node_api::collection::ClassField;
use std::collections::BTreeSet;

/// A platform reports what is left of a server's cores and memory after its own use, so this share is enough.
const SIZE_PERCENT_MIN: u128 = 85;

/// How the observed servers fall short of a declared class.
pub(super) struct Shortfall {
    pub(super) reason: String,
    /// Whether its servers have another model, or fewer chips each.
    pub(super) lacks_chips: bool,
}

/// Whether `class` has chips that may be of this model. A generic code stands for any model of its kind.
pub(super) fn has_model(class: &ServerClass, model: &ChipModel) -> bool {
    let generic = generic_model(model.kind);
    let chip = class.chip.as_ref().filter(|chip| chip.kind == model.kind && class.per_server.chip_milli > 0);
    chip.is_some_and(|chip| chip.model == model.model || [&chip.model, &model.model].contains(&&generic))
}

pub(super) fn describe<'a>(classes: impl IntoIterator<Item = &'a ServerClass>) -> String {
    let with_chips = classes.into_iter().filter(|class| class.chip.is_some());
    let texts: BTreeSet<String> = with_chips.map(|class| ClassField::Chips.text(class)).collect();
    if texts.is_empty() { "no chips".to_owned() } else { Vec::from_iter(texts).join(", ") }
}

/// Returns whether an observed class may stand for the declared `class`, which a plugin may report under a name of its own.
pub(super) fn candidates<'a>(
    pool: &'a PoolSpec,
    class: &'a ServerClass,
    observed: &[ServerClass],
) -> impl Fn(&ServerClass) -> bool + use<'a> {
    let has_namesake = observed.iter().any(|one| one.name == class.name);

    move |one: &ServerClass| {
        if has_namesake { one.name == class.name } else { pool.classes.iter().all(|other| other.name != one.name) }
    }
}

/// Compares a declared class of `pool` with the pool's observed classes: first its chips, then its size, then its number.
pub(super) fn of(pool: &PoolSpec, class: &ServerClass, observed: &[ServerClass]) -> Option<Shortfall> {
    let shortfall = |declared: String, found: String, lacks_chips| {
        let PoolSpec { name, backend, .. } = pool;
        let reason =
            format!("class {} of pool {name} declares {declared}, but plugin {backend} observes {found}", class.name);
        Some(Shortfall { reason, lacks_chips })
    };

    let is_candidate = candidates(pool, class, observed);
    let mut matching: Vec<&ServerClass> = observed.iter().filter(|one| is_candidate(one)).collect();

    if let Some(model) = class.chip.as_ref().filter(|_| !matching.is_empty()) {
        let found = describe(matching.iter().copied());
        let chips = class.per_server.chip_milli / 1000;
        matching.retain(|one| has_model(one, model) && one.per_server.chip_milli.div_ceil(1000) >= chips);
        if matching.is_empty() {
            return shortfall(ClassField::Chips.text(class), found, true);
        }
    }

    if let Some(first) = matching.first().copied() {
        let is_enough = |found: u64, declared: u64| u128::from(found) * 100 >= u128::from(declared) * SIZE_PERCENT_MIN;
        matching.retain(|one| {
            is_enough(one.per_server.cpu_milli, class.per_server.cpu_milli)
                && is_enough(one.per_server.memory_bytes, class.per_server.memory_bytes)
        });
        if matching.is_empty() {
            return shortfall(size(class), size(first), false);
        }
    }

    let servers: u64 = matching.iter().map(|one| u64::from(one.servers)).sum();
    if servers < u64::from(class.servers) {
        return shortfall(format!("{} servers", class.servers), servers.to_string(), false);
    }
    None
}

fn size(class: &ServerClass) -> String {
    format!("{} cores and {}", ClassField::Cores.text(class), ClassField::Memory.text(class))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::resource::Quantity;
    use node_api::pool_definitions::PoolDefinition;

    fn class(name: &str, servers: u32, cores: u64) -> ServerClass {
        let per_server = Quantity { cpu_milli: cores * 1000, memory_bytes: 1 << 30, ..Quantity::default() };
        ServerClass { name: name.to_owned(), cpu_model: String::new(), chip: None, per_server, servers }
    }

    #[test]
    fn fewer_or_clearly_smaller_servers_are_a_shortfall() {
        let pool = PoolDefinition::new("p".to_owned(), vec![class("a", 2, 64)]).to_spec("pool");
        let reason = |observed: &[ServerClass]| of(&pool, &pool.classes[0], observed).map(|found| found.reason);

        assert_eq!(reason(&[class("a", 3, 62)]), None);
        assert_eq!(reason(&[class("x", 1, 64), class("y", 1, 128)]), None);
        assert!(reason(&[class("a", 1, 64)]).unwrap().contains("declares 2 servers"));
        assert!(reason(&[class("a", 2, 32)]).unwrap().contains("observes 32 cores"));
    }
}
