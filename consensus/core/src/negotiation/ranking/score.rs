//! The terms of a score and their weighted mean.

use super::lead_time::manual_start_term;
use super::request::RankingRequest;
use crate::negotiation::config::Weights;
use crate::negotiation::decision::{Ranked, Terms};
use crate::negotiation::digest::ClassDigest;
use crate::negotiation::external::External;
use crate::negotiation::message::Offer;
use crate::negotiation::region::{Region, Wanted};
use crate::negotiation::shape::{ClassLookup, steps, term_of};
use cpi::ids::MemberId;
use cpi::resource::Quantity;
use cpi::task::Objective;

const HOUR_MS: u64 = 3_600_000;
/// The worst ordinary score. It is added to that of a deferred candidate.
const SCORE_MAX: u32 = 10_000;

/// How many tasks of size `need` fit in the total `free`, at most 1,000,000.
pub(crate) fn slots_of(free: &Quantity, need: &Quantity) -> u32 {
    let part = |free: u64, need: u64| free.checked_div(need).unwrap_or(u64::MAX);
    part(free.cpu_milli, need.cpu_milli)
        .min(part(free.memory_bytes, need.memory_bytes))
        .min(part(free.storage_bytes, need.storage_bytes))
        .min(part(free.chip_milli, need.chip_milli))
        .min(1_000_000) as u32
}

fn permille(part: u64, whole: u64) -> u32 {
    match (part.checked_mul(1000), whole) {
        (_, 0) => 0,
        (Some(thousandfold), _) => (thousandfold / whole).min(1000) as u32,
        (None, _) => (u128::from(part) * 1000 / u128::from(whole)).min(1000) as u32,
    }
}

/// The fragmentation term and the leftover capacity, from the digest's entry for the shape. Without an entry they are
/// estimated from totals, and never beat a placement known to add no fragmentation.
pub(crate) fn fragmentation_of(wanted: &Wanted<'_>, quantity: &Quantity, known: ClassLookup) -> (u32, u8) {
    match known {
        ClassLookup::Best(best) | ClassLookup::Near(best) => (term_of(i64::from(best.added)), best.left),
        ClassLookup::Second(best) => (term_of(i64::from(best.added)), u8::MAX),
        ClassLookup::Nothing | ClassLookup::Full => {
            let fragmentation = 500 + stranded_permille(wanted, quantity) / 2;
            let (server, free) = (&wanted.class.per_server, &wanted.class.largest_fit);
            let left = |free: u64, need: u64, whole: u64| permille(free.saturating_sub(need), whole);
            let left = left(free.cpu_milli, quantity.cpu_milli, server.cpu_milli)
                + left(free.memory_bytes, quantity.memory_bytes, server.memory_bytes)
                + 2 * left(free.chip_milli, quantity.chip_milli, server.chip_milli);
            (fragmentation, (left / 16).min(255) as u8)
        }
    }
}

/// Estimates from a digest the chips that the task would strand or leave partly used, in permille.
fn stranded_permille(wanted: &Wanted<'_>, quantity: &Quantity) -> u32 {
    let (class, server) = (wanted.class, &wanted.class.per_server);
    if server.chip_milli == 0 {
        return 0;
    }
    let cpu = permille(quantity.cpu_milli, server.cpu_milli);
    let memory = permille(quantity.memory_bytes, server.memory_bytes);
    let chips = permille(quantity.chip_milli, server.chip_milli);
    cpu.max(memory).saturating_sub(chips).max(left_over_permille(class, quantity.chip_milli))
}

/// The remainder of the tightest-fitting chip or server after taking `chip_milli`, in permille. 0 for an exact fit.
fn left_over_permille(class: &ClassDigest, chip_milli: u64) -> u32 {
    if chip_milli == 0 {
        return 0;
    }
    if chip_milli < 1000 {
        let tenths = (0..10u32).filter(|n| class.chip_tenths & (1 << n) != 0).map(|n| u64::from(n) * 100);
        let tightest = tenths.filter(|free| *free >= chip_milli).min();
        return (tightest.unwrap_or(1000) - chip_milli) as u32;
    }
    let asked = chip_milli.div_ceil(1000);
    let counts = (0..32u64).filter(|n| class.whole_chips & (1 << n) != 0 && *n >= asked);
    let server = class.per_server.chip_milli.div_ceil(1000);
    counts.min().map_or(0, |tightest| permille(tightest - asked, server))
}

/// Bytes of the inputs that would move between regions.
pub(crate) fn moved_bytes(request: &RankingRequest<'_>, member: MemberId, region: &Region) -> u64 {
    if member == request.me {
        region.contents.remote_bytes(&request.wishes.inputs)
    } else {
        region.missing_bytes(request.need, request.wishes, request.now)
    }
}

/// A run's maximum cost: its time limit at this price, plus input egress.
pub(crate) fn total_micro(
    request: &RankingRequest<'_>,
    member: MemberId,
    region: &Region,
    price_hour_micro: u64,
) -> u64 {
    let run = match price_hour_micro.checked_mul(request.need.max_runtime_ms) {
        Some(product) => u128::from(product / HOUR_MS),
        None => u128::from(price_hour_micro) * u128::from(request.need.max_runtime_ms) / u128::from(HOUR_MS),
    };
    let egress = u128::from(moved_bytes(request, member, region)) * u128::from(request.egress_gib_micro) / (1 << 30);
    u64::try_from(run + egress).unwrap_or(u64::MAX)
}

/// Updates a candidate's terms with the price, start and fragmentation of its offer.
pub(crate) fn offered(terms: &Terms, offer: &Offer, listed_hour_micro: u64) -> Terms {
    let markup = offer.price_hour_micro.saturating_sub(listed_hour_micro);
    let discount = permille(listed_hour_micro.saturating_sub(offer.price_hour_micro), listed_hour_micro);
    // Each second until the start adds 10 to the term.
    let start = u64::from(terms.start) + offer.start_in_ms / 100;
    Terms {
        price: (terms.price + permille(markup, offer.price_hour_micro)).saturating_sub(discount).min(1000),
        start: start.min(1000) as u32,
        fragmentation: term_of(steps(offer.fragmentation_milli)),
        ..*terms
    }
}

/// The share of a class's chips that is in use, or of its cores if it has none.
pub(crate) fn busy_permille(whole: &Quantity, free: &Quantity) -> u32 {
    if whole.chip_milli > 0 {
        permille(whole.chip_milli.saturating_sub(free.chip_milli), whole.chip_milli)
    } else {
        permille(whole.cpu_milli.saturating_sub(free.cpu_milli), whole.cpu_milli)
    }
}

/// The terms that do not depend on other candidates.
pub(crate) fn raw_terms(
    request: &RankingRequest<'_>,
    member: MemberId,
    region: &Region,
    wanted: &Wanted<'_>,
    fragmentation: u32,
) -> Terms {
    let Wanted { pool, class, .. } = wanted;
    let own = member == request.me;
    let scarce = busy_permille(&class.total(), &class.free);
    let queued = pool.waiting.min(1000);
    let rtt = if own { 0 } else { region.rtt_ms.unwrap_or(1000) };
    Terms {
        price: 0,
        start: manual_start_term(region, pool, request.wishes, request.dictionary)
            .unwrap_or((scarce + queued).min(1000)),
        data: region.data_term(moved_bytes(request, member, region)),
        latency: (rtt * 2).min(1000),
        carbon: pool.carbon_g_per_kwh.unwrap_or(500).min(1000),
        keep: region.broken_permille(),
        fragmentation,
        affinity: region.affinity_term(pool, request.wishes, request.dictionary),
        waiting: region.learned.waiting_term(),
        running: region.learned.running_term(),
        failure: region.learned.failure_term(),
        external: request.scores.of(member),
        credit: region.credit,
    }
}

/// The price term of a candidate whose currency no other candidate uses.
const PRICE_ALONE: u32 = 500;

/// Fills in the terms that compare candidates, and the scores.
pub(crate) fn score(request: &RankingRequest<'_>, candidates: &mut [Ranked]) {
    let weights = weights_for(request.weights, request.wishes.objective);
    set_price_terms(candidates);
    for candidate in candidates {
        candidate.score = weighted(&weights, &candidate.terms);
    }
}

/// Scores each price against the cheapest in the same currency, since exchange rates are unknown. Nothing is
/// cheaper than free, in any currency. Reorders the candidates by currency.
fn set_price_terms(candidates: &mut [Ranked]) {
    let same = |a: &Ranked, b: &Ranked| a.currency == b.currency;
    let is_mixed = candidates.chunk_by(same).nth(1).is_some();
    if is_mixed {
        candidates.sort_by_cached_key(|candidate| candidate.currency.clone());
    }
    let has_free = is_mixed && candidates.iter().any(|candidate| candidate.total_micro == 0);
    for rivals in candidates.chunk_by_mut(same) {
        let cheapest = rivals.iter().map(|candidate| candidate.total_micro).min().unwrap_or(0);
        let is_alone = is_mixed && rivals.len() == 1;
        for Ranked { terms, total_micro, .. } in rivals {
            let term = if is_alone { PRICE_ALONE } else { permille(*total_micro - cheapest, *total_micro) };
            terms.price = match *total_micro {
                0 => 0,
                // The others keep their order, in case the free one is busy.
                _ if has_free => PRICE_ALONE + term / 2,
                _ => term,
            };
        }
    }
}

/// The weighted mean of the terms, in tenths of a permille so that close candidates differ. The credit term
/// is added without its weight joining the divisor.
pub(crate) fn weighted(weights: &Weights, terms: &Terms) -> u32 {
    let external = match terms.external {
        External::Term(term) => (weights.external, term),
        External::NotAsked | External::Missing => (0, 0),
    };
    let pairs = [
        (weights.price, terms.price),
        (weights.start, terms.start),
        (weights.data, terms.data),
        (weights.latency, terms.latency),
        (weights.carbon, terms.carbon),
        (weights.keep, terms.keep),
        (weights.fragmentation, terms.fragmentation),
        (weights.affinity, terms.affinity),
        external,
    ];
    let sum: u64 = pairs.iter().map(|(w, t)| u64::from(*w) * u64::from(*t)).sum();
    let whole: u64 = pairs.iter().map(|(w, _)| u64::from(*w)).sum();
    let credit = terms.credit.map_or(0, |credit| u64::from(credit.weight) * u64::from(credit.term));
    ((sum + credit) * 10 / whole.max(1)) as u32 + if terms.is_deferred() { SCORE_MAX } else { 0 }
}

/// The configured weights, adjusted for the task's objective.
pub(crate) fn weights_for(policy: &Weights, objective: Objective) -> Weights {
    let strong = 5_000;
    match objective {
        Objective::Balanced => *policy,
        Objective::Cost => Weights { price: strong, ..*policy },
        Objective::Start => Weights { start: strong, latency: policy.latency.max(500), ..*policy },
        Objective::Carbon => Weights { carbon: strong, ..*policy },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::negotiation::decision::Answer;
    use cpi::resource::Firmness;

    fn candidate(total_micro: u64, currency: &str) -> Ranked {
        Ranked {
            member: MemberId(1),
            targets: Vec::new(),
            quantity: Quantity::default(),
            score: 0,
            terms: Terms::default(),
            left: 0,
            price_hour_micro: total_micro,
            currency: currency.into(),
            rtt_ms: 0,
            firmness: Firmness::Held,
            slots: 1,
            total_micro,
            answer: Answer::NotAsked,
        }
    }

    #[test]
    fn prices_are_compared_within_a_currency_only() {
        let terms = |prices: &[(u64, &str)]| {
            let mut candidates: Vec<Ranked> =
                prices.iter().map(|(price, currency)| candidate(*price, currency)).collect();
            set_price_terms(&mut candidates);
            let term =
                |(price, _): &(u64, &str)| candidates.iter().find(|c| c.total_micro == *price).unwrap().terms.price;
            prices.iter().map(term).collect::<Vec<u32>>()
        };
        assert_eq!(terms(&[(400, "CNY"), (100, "CNY"), (200, "CNY")]), [750, 0, 500]);
        // The price in euros is numerically the lowest by far.
        assert_eq!(terms(&[(400, "CNY"), (1, "EUR"), (100, "CNY")]), [750, PRICE_ALONE, 0]);
        assert_eq!(terms(&[(400, "CNY"), (2, "EUR"), (100, "CNY"), (1, "EUR")]), [750, 500, 0, 0]);
        assert_eq!(terms(&[(400, "CNY"), (1, "EUR")]), [PRICE_ALONE, PRICE_ALONE], "neither is known to be cheaper");
        assert_eq!(terms(&[(400, "CNY"), (0, ""), (100, "CNY")]), [875, 0, 500]);
        assert_eq!(terms(&[(400, "CNY")]), [0]);
        assert!(terms(&[]).is_empty());
    }

    #[test]
    fn permille_does_not_overflow() {
        assert_eq!([permille(1, 0), permille(1, 3), permille(3, 3), permille(4, 3)], [0, 333, 1000, 1000]);
        let half = u64::MAX / 2;
        assert_eq!([permille(half, u64::MAX), permille(u64::MAX, half)], [499, 1000]);
    }
}
