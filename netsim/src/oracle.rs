//! An oracle with a global view that checks whether a task would currently fit anywhere. It feeds metrics only, never
//! placement.

use crate::node::Node;
use consensus_core::negotiation::{Need, Preferences, RunTime, price_of};

/// Whether a live region that the task may use has a server with enough free capacity. Ignores filters and prefixes.
pub fn has_room(nodes: &[Node], need: &Need, preferences: &Preferences) -> bool {
    nodes.iter().any(|node| {
        let Some(machine) = &node.machine else { return false };
        let place = &node.place;
        let allowed = cpi::residency::admits(&need.residency, machine.me(), &place.country, &place.city)
            && (preferences.regions.is_empty() || preferences.regions.contains(&place.region))
            && !preferences.exclude_regions.contains(&place.region)
            && (preferences.cities.is_empty() || preferences.cities.contains(&place.city));
        if !allowed || machine.provider().is_draining() {
            return false;
        }
        let provider = machine.provider();
        let capacity = provider.capacity();
        capacity.specs().enumerate().any(|(pool, spec)| {
            let (commands, images) = provider.payloads()[pool];
            !spec.cordoned
                && spec.classes.iter().enumerate().any(|(class, declared)| {
                    need.variants.iter().any(|way| {
                        let runs = if way.image { images } else { commands };
                        runs && way.on(declared.chip.as_ref()).is_some_and(|quantity| {
                            let micro = spec.price.hour_micro(&quantity);
                            let affordable = preferences.budget.as_ref().is_none_or(|budget| {
                                // Simulated tasks have the default grace period.
                                let cost = u128::from(price_of(micro, RunTime::by_default(need).total_ms()));
                                (cost == 0 || budget.currency == spec.price.currency)
                                    && cost <= u128::from(budget.amount_minor) * 10_000
                            });
                            affordable && capacity.would_take(pool as u16, class as u16, &quantity).is_some()
                        })
                    })
                })
        })
    })
}
