//! Adds the terms of sale to listed pools, and finds what this region's pools give away.

use super::{PoolError, PoolService};
use consensus_base::time::Timestamp;
use consensus_core::catalogue::PoolTerms;
use consensus_core::negotiation::{ClassPrice, Negotiator};
use cpi::resource::{PoolSpec, Quantity};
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
    // The classes with chips on which a part of a server costs nothing.
    let free = |part: fn(Quantity) -> Quantity| {
        let classes = pool.classes.iter().filter(|class| {
            let price = terms.class_prices.get(class.name.as_str()).copied().unwrap_or(ClassPrice::from(&pool.price));
            class.per_server.chip_milli > 0 && price.hour_micro(&class.per_server, &part(class.per_server)) == 0
        });
        let names: Vec<_> = classes.map(|class| class.name.as_str()).take(10).collect();
        (!names.is_empty()).then(|| names.join(", "))
    };
    if let Some(classes) = free(|server| Quantity { chip_milli: server.chip_milli, ..Quantity::default() }) {
        let summary = format!("pool {name} offers its chips for nothing (server class {classes})");
        let next_step =
            "if that is not intended, give the pool a chip price, or set a tariff with `causeway tariff set`";
        warnings.push(PriceWarning::new(PriceProblem::FreeChips, summary, next_step));
    } else if !terms.requires_chips
        && let Some(classes) = free(|server| Quantity { chip_milli: 0, storage_bytes: 0, ..server })
    {
        let summary = format!(
            "in pool {name}, tasks without chips can occupy servers with chips for nothing (server class {classes})"
        );
        let next_step = "price its cores, or keep such tasks off with `pool change --require-chips` or `require_chips` in the configuration";
        warnings.push(PriceWarning::new(PriceProblem::FreeCores, summary, next_step));
    }
    warnings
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
