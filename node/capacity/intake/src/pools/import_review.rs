//! Checks an import against the stored pools for mistakes that cost money.

use super::import::Defaults;
use node_api::pool_definitions::{PoolDefinition, PoolDefinitionView, PoolSource};
use node_api::problem::FieldError;
use node_import::Settings;
use std::collections::{BTreeMap, BTreeSet};

/// A problem that many pools share is listed for this many.
const REPEATS_MAX: usize = 3;

/// A problem if the currency changes while the file leaves a price as it is.
pub(super) fn relabelled(new: &Settings, old: &PoolDefinition, defaults: &Defaults) -> Option<String> {
    let (currency, price) = (new.currency.as_ref().or(defaults.currency.as_ref())?, old.price.list());
    let prices = [
        (new.cpu_core_hour_micro, price.cpu_core_hour_micro),
        (new.memory_gib_hour_micro, price.memory_gib_hour_micro),
        (new.chip_hour_micro, price.chip_hour_micro),
    ];
    (*currency != price.currency && prices.iter().any(|(new, old)| new.is_none() && *old > 0)).then(|| {
        format!("would keep its prices in {} under another currency: state each of them again", price.currency)
    })
}

/// A message for each of `others` that an earlier import filled with a server class of `new`.
pub(super) fn repeated<'a>(
    others: impl Iterator<Item = &'a PoolDefinitionView>,
    new: &BTreeMap<String, PoolDefinition>,
) -> Vec<String> {
    let classes: BTreeSet<&String> = new.values().flat_map(|pool| &pool.classes).map(|class| &class.name).collect();
    others
        .filter(|old| old.source == PoolSource::Import)
        .filter(|old| old.definition.classes.iter().any(|class| classes.contains(&class.name)))
        .map(|old| format!("pool {} is not in the file but has its server classes, so they count twice", old.name))
        .collect()
}

/// Lists a repeated problem a few times, and counts the rest.
pub(super) fn condensed(mut problems: Vec<FieldError>) -> Vec<FieldError> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    problems
        .retain(|one| *counts.entry(one.message.clone()).and_modify(|count| *count += 1).or_insert(1) <= REPEATS_MAX);
    for problem in problems.iter_mut().rev() {
        if let Some(count) = counts.remove(&problem.message).filter(|count| *count > REPEATS_MAX) {
            problem.message = format!("{} (and {} more like it)", problem.message, count - REPEATS_MAX);
        }
    }
    problems
}
