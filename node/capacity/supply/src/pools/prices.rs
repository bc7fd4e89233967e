//! Adds the terms of sale to listed pools, and finds what this region's pools give away.

use super::{PoolError, PoolService};
use consensus_base::time::Timestamp;
use consensus_core::catalogue::PoolTerms;
use consensus_core::negotiation::{ClassPrice, Negotiator};
use cpi::resource::{PoolSpec, Quantity, ServerClass};
use node_api::pools::PoolView;
use node_api::prices::{PriceProblem, PriceWarning, PricedPool};
use node_api::time::{now, rfc3339};
use std::collections::BTreeMap;

/// How long before a pool loses its price that counts as soon.
const NOTICE_MS: u64 = 14 * 86_400_000;
const SET_PRICE: &str = "set a tariff with `causeway tariff set`, or give the pool a price, for its chips too";

/// The warnings about one of this region's pools.
pub fn price_warnings(machine: &Negotiator, pool: &PoolSpec, now: Timestamp) -> Vec<PriceWarning> {
    let (name, terms, mut warnings) = (&pool.name, machine.provider().terms(&pool.name), Vec::new());
    match machine.provider().unpriced_from(pool, now) {
        Some(at) if at == now => {
            let summary = format!("pool {name} has no valid tariff and no price of its own, so it declines guests");
            return vec![PriceWarning::new(PriceProblem::Unpriced, summary, SET_PRICE)];
        }
        Some(at) => {
            let problem =
                if at.0 - now.0 <= NOTICE_MS { PriceProblem::TariffEndsSoon } else { PriceProblem::TariffEnds };
            let summary = format!(
                "pool {name} has no tariff from {} and no price of its own, so it will then decline guests",
                rfc3339(at)
            );
            warnings.push(PriceWarning::new(problem, summary, SET_PRICE));
        }
        None => {}
    }

    let has_plain_servers = pool.classes.iter().any(|class| class.per_server.chip_milli == 0);
    let has_chips = pool.classes.iter().any(|class| class.per_server.chip_milli > 0);
    let declined = if terms.is_unpriced {
        Some(("no price", "guests"))
    } else if terms.missing_prices.chips && has_chips {
        Some(("no chip price", "guests' tasks with chips"))
    } else if terms.missing_prices.cores && has_plain_servers {
        Some(("no core price", "guests' tasks without chips"))
    } else {
        None
    };
    if let Some((lack, work)) = declined {
        let summary = format!("pool {name} has {lack} and members charge, so it declines {work}");
        warnings.push(PriceWarning::new(PriceProblem::Unpriced, summary, &how_to_price(machine, pool)));
        return warnings;
    }

    let free = pool.classes.iter().filter(|class| {
        let chips = Quantity { chip_milli: class.per_server.chip_milli, ..Quantity::default() };
        chips.chip_milli > 0 && is_free(pool, &terms, class, &chips)
    });
    let classes = free.map(|class| class.name.as_str()).take(10).collect::<Vec<_>>().join(", ");
    if !classes.is_empty() {
        let summary = format!("pool {name} offers its chips for nothing (server class {classes})");
        let next_step =
            "if that is not intended, give the pool a chip price, or set a tariff with `causeway tariff set`";
        warnings.push(PriceWarning::new(PriceProblem::FreeChips, summary, next_step));
    }
    warnings
}

/// Whether `part` of a server costs nothing at the listed prices.
fn is_free(pool: &PoolSpec, terms: &PoolTerms, class: &ServerClass, part: &Quantity) -> bool {
    let price = terms.class_prices.get(class.name.as_str()).copied().unwrap_or(ClassPrice::from(&pool.price));
    price.hour_micro(&class.per_server, part) == 0
}

/// Whether guests can use a pool's chips, or its cores and memory, for nothing, and no tariff says so.
pub fn is_given_away(machine: &Negotiator, pool: &PoolSpec, now: Timestamp) -> bool {
    let terms = machine.provider().terms(&pool.name);
    if terms.is_unpriced || machine.provider().has_tariff_at(&pool.name, now) {
        return false;
    }

    pool.classes.iter().any(|class| {
        let chips = Quantity { chip_milli: class.per_server.chip_milli, ..Quantity::default() };
        let rest = Quantity { chip_milli: 0, storage_bytes: 0, ..class.per_server };
        let has_chips = chips.chip_milli > 0;
        let is_kept_for_chips = has_chips && terms.requires_chips;

        (has_chips && is_free(pool, &terms, class, &chips))
            || (!is_kept_for_chips && is_free(pool, &terms, class, &rest))
    })
}

/// The command that prices one of this region's pools.
pub fn how_to_price(machine: &Negotiator, pool: &PoolSpec) -> String {
    let name = &pool.name;
    if !machine.provider().is_changeable(name) {
        return format!("run `causeway tariff set FILE` with a tariff for pool {name}; a price of 0 gives it away");
    }

    let currency = if pool.price.currency.is_empty() { "CODE" } else { pool.price.currency.as_str() };
    let has_chips = pool.classes.iter().any(|class| class.per_server.chip_milli > 0);
    let chips = if has_chips { " --chip-price PRICE" } else { "" };
    format!(
        "run `causeway pool change {name} --currency {currency} --core-price PRICE{chips}`; a price of 0 gives it away"
    )
}

fn with_terms(pool: PoolView, terms: &PoolTerms) -> PricedPool {
    let mut priced = PricedPool::from(pool);
    priced.class_prices =
        terms.class_prices.iter().map(|(class, price)| (class.to_string(), (*price).into())).collect();
    (priced.egress_gib_micro, priced.spot) = (terms.egress_gib_micro, terms.spot.map(Into::into));
    (priced.unpriced, priced.require_chips) = (terms.is_unpriced, terms.requires_chips);
    priced.lead_time_s = terms.lead_time_s;
    priced
}

impl PoolService {
    /// Adds each pool's terms of sale.
    pub(crate) async fn priced(&self, pools: Vec<PoolView>) -> Result<Vec<PricedPool>, PoolError> {
        let read = self.negotiation.inspect(|machine| {
            let (provider, now) = (machine.provider(), now());
            let own = provider.capacity().specs().map(|pool| {
                let facts = (
                    provider.terms(&pool.name),
                    provider.has_tariff_at(&pool.name, now),
                    price_warnings(machine, pool, now),
                );
                (pool.name.clone(), facts)
            });
            let others = machine
                .directory()
                .iter()
                .filter_map(|(member, region)| Some((member.to_string(), region.catalogue()?.clone())));
            (own.collect::<BTreeMap<_, _>>(), others.collect::<Vec<_>>())
        });
        let (mut own, catalogues) = read.await?;
        let listed: BTreeMap<(&str, &str), &PoolTerms> = (catalogues.iter())
            .flat_map(|(member, catalogue)| {
                catalogue.terms().map(move |(pool, terms)| ((member.as_str(), pool), terms))
            })
            .collect();
        let (me, none) = (self.me.to_string(), PoolTerms::default());
        let mut images = BTreeMap::new();
        for (member, catalogue) in &catalogues {
            for (pool, details) in catalogue.details() {
                images.extend(details.software.default_image.clone().map(|it| ((member.clone(), pool.to_owned()), it)));
            }
        }
        let priced = pools.into_iter().map(|pool| {
            if pool.member != me {
                let terms = listed
                    .get(&(pool.member.as_str(), pool.name.as_str()))
                    .map_or_else(|| none.clone(), |terms| (*terms).clone());
                return with_terms(pool, &terms);
            }
            let (terms, has_tariff, warnings) = own.remove(&pool.name).unwrap_or_default();
            let mut priced = with_terms(pool, &terms);
            (priced.has_tariff, priced.price_warnings) = (has_tariff, warnings);
            priced
        });
        let with_image = |mut priced: PricedPool| {
            priced.default_image = images.remove(&(priced.pool.member.clone(), priced.pool.name.clone()));
            priced
        };
        Ok(priced.map(with_image).collect())
    }
}
