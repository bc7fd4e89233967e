//! Checks a task against one region's capacity digest, returning the targets that fit or the reason that none does.

use super::lead_time::manual_start_term;
use super::request::RankingRequest;
use super::score::{fragmentation_of, raw_terms, slots_of, total_micro};
use super::shortlist::shorten;
use crate::negotiation::amount::{elapsed_in_words, in_words_for, share_of};
use crate::negotiation::cost::{amount_in_words, price_of};
use crate::negotiation::decision::{Answer, Clause, Ranked, Terms};
use crate::negotiation::digest::PoolDigest;
use crate::negotiation::features::unsupported;
use crate::negotiation::need::Need;
use crate::negotiation::region::{Region, Wanted};
use crate::negotiation::shape::{ClassLookup, Shape, VariantLookup};
use crate::negotiation::target::Target;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::residency::{admits, cleared, province};
use cpi::resource::Quantity;
use cpi::task::job::JobFeatures;
use std::cell::OnceCell;

/// Which clause keeps a region out, and why.
pub(crate) type Refusal = (Clause, Reason);

fn refuse(request: &RankingRequest<'_>, clause: Clause, code: ReasonCode, detail: impl FnOnce() -> String) -> Refusal {
    (clause, if request.verbose { Reason::new(code, detail()) } else { code.into() })
}

/// What to report of a pool without chips: the models in its region's other pools, if there are any.
fn no_chips_here(region: &Region) -> String {
    let classes = region.digest.iter().flat_map(|digest| &digest.pools).flat_map(|pool| &pool.classes);
    let models: std::collections::BTreeSet<&str> =
        classes.filter_map(|class| Some(class.chip.as_ref()?.model.as_str())).collect();
    if models.is_empty() {
        "no chips".to_owned()
    } else {
        format!("no chips, and the region's other pools have {}", Vec::from_iter(models).join(", "))
    }
}

/// Why a pin keeps a task from `place`. A probe's pin gives no reason.
fn lacks_volumes(features: JobFeatures, place: impl std::fmt::Display) -> String {
    if features.contains(JobFeatures::LASTING_VOLUMES) {
        format!("{place} does not have the task's volumes")
    } else if features.contains(JobFeatures::DATASETS) {
        format!("{place} does not see the folder of the task's dataset")
    } else {
        String::new()
    }
}

/// The shapes of each variant, computed once for all regions and only if some digest lists shapes.
#[derive(Default)]
pub(crate) struct VariantShapes(OnceCell<Vec<Vec<Shape>>>);

impl VariantShapes {
    fn of(&self, need: &Need) -> &[Vec<Shape>] {
        self.0.get_or_init(|| need.variants.iter().map(Shape::of_way).collect())
    }
}

/// Refuses a region that the task may not use, whatever pools it has.
pub(crate) fn check_region(
    request: &RankingRequest<'_>,
    features: JobFeatures,
    member: MemberId,
    region: &Region,
) -> Result<(), Refusal> {
    let preferences = request.wishes;
    let place = &region.place;
    let residency = &request.need.residency;
    if !admits(residency, member, &place.country, &place.city) {
        return Err(refuse(request, Clause::Residency, ReasonCode::ResidencyViolated, || {
            if cleared(residency).next().is_some() {
                return format!("the task's classification, residency or project policy excludes {}", place.region);
            }
            let area = province(&place.country, &place.city).unwrap_or(&place.country);
            format!("{} is in {area}, but the task must stay in {}", place.region, residency.join(", "))
        }));
    }
    if preferences.exclude_regions.contains(&place.region) {
        return Err(refuse(request, Clause::Regions, ReasonCode::RegionExcluded, || {
            format!("{} is among the regions the task excludes", place.region)
        }));
    }
    if !preferences.regions.is_empty() && !preferences.regions.contains(&place.region) {
        return Err(refuse(request, Clause::Regions, ReasonCode::RegionExcluded, || {
            let allowed: Vec<&str> = preferences.regions.iter().map(|region| region.as_str()).collect();
            format!("{} is not among the regions the task allows: {}", place.region, allowed.join(", "))
        }));
    }
    if !preferences.cities.is_empty() && !preferences.cities.contains(&place.city) {
        return Err(refuse(request, Clause::Cities, ReasonCode::RegionExcluded, || {
            format!("{} is in city {}, the task asks for {}", place.region, place.city, preferences.cities.join(", "))
        }));
    }
    let pin = request.scores.pin();
    let has_volumes = features.contains(JobFeatures::LASTING_VOLUMES);
    if pin.is_some_and(|pin| pin.member != member) {
        return Err(refuse(request, Clause::Regions, ReasonCode::RegionExcluded, || {
            lacks_volumes(features, &place.region)
        }));
    }
    if let Some(shortfall) = region.credit_shortfall.as_ref().filter(|_| pin.is_none() || has_volumes) {
        return Err(refuse(request, Clause::Credit, ReasonCode::PolicyRefused, || {
            format!("{} has {shortfall}", place.region)
        }));
    }
    // The task can wait for the region's upgrade, so the reason is retryable.
    if region.release < preferences.min_release {
        return Err(refuse(request, Clause::Region, ReasonCode::PeerUnreachable, || {
            format!("{} runs a release that is too old for this task; its node needs an upgrade", place.region)
        }));
    }
    Ok(())
}

/// The region's best targets, or the refusal of the pool that came closest.
pub(crate) fn judge(
    request: &RankingRequest<'_>,
    features: JobFeatures,
    ways: &VariantShapes,
    member: MemberId,
    region: &Region,
) -> Result<Ranked, Refusal> {
    check_region(request, features, member, region)?;

    let preferences = request.wishes;
    let place = &region.place;
    let pin = request.scores.pin();
    let Some(digest) = &region.digest else {
        return Err(refuse(request, Clause::Region, ReasonCode::PeerUnreachable, || {
            format!("{} has not reported its capacity yet", place.region)
        }));
    };
    let mut closest: Option<Refusal> = None;
    let mut closeness = (false, 0);
    let mut best: Option<Ranked> = None;
    let mut best_is_down = false;
    // Regions without accelerators usually list no shapes, so skip the lookup and the allocation.
    let listed = (&digest.shapes[..], region.best_classes());
    let lookups: Vec<VariantLookup<'_>> = if digest.shapes.is_empty() {
        Vec::new()
    } else {
        ways.of(request.need).iter().map(|shapes| VariantLookup::new(listed, shapes)).collect()
    };
    let mut position = 0u32;
    for pool in &digest.pools {
        for class in &pool.classes {
            let class_lookup = |way: &VariantLookup<'_>| way.of_class(listed, class.chip.as_ref(), position);
            for (variant, way) in request.need.variants.iter().enumerate() {
                let known = lookups.get(variant).map_or(ClassLookup::Nothing, class_lookup);
                let wanted = Wanted::new(region, pool, class, way);
                match fit(request, features, region, &wanted, known) {
                    Ok((quantity, price)) => {
                        let target =
                            Target { variant: variant as u16, pool: pool.name.clone(), class: class.name.clone() };
                        let (fragmentation, left) = fragmentation_of(&wanted, &share_of(&quantity, way.ranks), known);
                        let slots = slots_of(&class.free, &quantity);
                        match &mut best {
                            Some(ranked) => {
                                // Prices in different currencies are not comparable.
                                let is_same = ranked.currency == pool.price.currency;
                                let present_price = if is_same { ranked.price_hour_micro } else { price };
                                let present = (present_price, ranked.terms.fragmentation, ranked.left);
                                let start = manual_start_term(region, pool, request.wishes, request.dictionary);
                                let is_deferred = Terms { start: start.unwrap_or(0), ..ranked.terms }.is_deferred();
                                if (pool.down, is_deferred, price, fragmentation, left)
                                    < (best_is_down, ranked.terms.is_deferred(), present.0, present.1, present.2)
                                {
                                    best_is_down = pool.down;
                                    ranked.targets.insert(0, target);
                                    ranked.quantity = quantity;
                                    ranked.price_hour_micro = price;
                                    ranked.total_micro = total_micro(request, member, region, price);
                                    ranked.currency = pool.price.currency.as_str().into();
                                    ranked.firmness = pool.firmness;
                                    ranked.terms = raw_terms(request, member, region, &wanted, fragmentation);
                                    ranked.left = left;
                                } else {
                                    ranked.targets.push(target);
                                }
                                ranked.slots = ranked.slots.saturating_add(slots);
                            }
                            None => {
                                best_is_down = pool.down;
                                best = Some(Ranked {
                                    member,
                                    targets: vec![target],
                                    quantity,
                                    score: 0,
                                    terms: raw_terms(request, member, region, &wanted, fragmentation),
                                    left,
                                    price_hour_micro: price,
                                    currency: pool.price.currency.as_str().into(),
                                    rtt_ms: if member == request.me { 0 } else { region.rtt_ms.unwrap_or(0) },
                                    firmness: pool.firmness,
                                    slots,
                                    total_micro: total_micro(request, member, region, price),
                                    answer: Answer::NotAsked,
                                });
                            }
                        }
                    }
                    Err(refusal) => {
                        // Why a cordoned pool could never run the task matters less than why an open one cannot.
                        let code = refusal.1.code;
                        let own = (!pool.cordoned || code.is_retryable(), code.precedence());
                        if closest.is_none() || own > closeness {
                            (closest, closeness) = (Some(refusal), own);
                        }
                    }
                }
            }
            position += 1;
        }
    }
    if let Some(ranked) = best.as_mut().filter(|_| digest.pools.iter().any(|pool| pool.ready_in_ms.is_some())) {
        // The provider takes the first target that fits, so manual pools come last among the alternatives.
        ranked.targets[1..].sort_by_cached_key(|target| region.ready_in_ms(target));
    }
    if let Some(ranked) = &mut best {
        shorten(region, &mut ranked.targets, request.now);
    }
    if best.is_none() && closest.as_ref().is_none_or(|(_, reason)| !reason.code.is_retryable()) {
        // A pool whose platform has been down since its node started has no classes, and may turn out to fit.
        let is_unknown = |pool: &&PoolDigest| {
            pool.down && !pool.cordoned && pool.classes.is_empty() && pin.is_none_or(|pin| pin.admits_pool(&pool.name))
        };
        if let Some(pool) = digest.pools.iter().find(is_unknown) {
            return Err(refuse(request, Clause::Capacity, ReasonCode::AdapterDown, || {
                format!("{}/{} is down, and its servers are not known yet", place.region, pool.name)
            }));
        }
        if let Some(gap) = region.gap(preferences, request.dictionary).filter(|_| region.active) {
            return Err(refuse(request, Clause::Region, ReasonCode::PeerUnreachable, || {
                format!("{} may have a suitable pool, but {gap}", place.region)
            }));
        }
    }
    match best {
        // Availability is checked last, so that reasons why the task does not fit are reported first.
        Some(_) if !region.active => Err(refuse(request, Clause::Region, ReasonCode::MemberSuspended, || {
            format!("{} is suspended", place.region)
        })),
        Some(_) if digest.draining && digest.pools.iter().any(|pool| pool.is_disk_full) => {
            Err(refuse(request, Clause::Region, ReasonCode::DiskFull, || {
                format!("{} has no disk space for new work", place.region)
            }))
        }
        Some(_) if digest.draining => Err(refuse(request, Clause::Region, ReasonCode::RegionDraining, || {
            format!("{} is being drained", place.region)
        })),
        Some(_) if member != request.me && region.rtt_ms.is_none() => {
            Err(refuse(request, Clause::Region, ReasonCode::PeerUnreachable, || {
                format!("{} is not connected", place.region)
            }))
        }
        Some(_) if member != request.me && region.breaker.left_ms(request.now) > 0 => {
            Err(refuse(request, Clause::Region, ReasonCode::PeerTimeout, || {
                format!(
                    "{} timed out {} times in a row; retrying in {}",
                    place.region,
                    region.breaker.misses(),
                    elapsed_in_words(region.breaker.left_ms(request.now))
                )
            }))
        }
        Some(_) if request.now.since_ms(region.digest_at) > request.digest_age_ms_max.max(digest.ttl_ms) => {
            Err(refuse(request, Clause::Region, ReasonCode::PeerUnreachable, || {
                format!(
                    "{} has not reported its capacity for {} s",
                    place.region,
                    request.now.since_ms(region.digest_at) / 1000
                )
            }))
        }
        Some(ranked) => Ok(ranked),
        None => Err(closest.unwrap_or_else(|| {
            refuse(request, Clause::Chips, ReasonCode::ChipUnavailable, || format!("{} shares no pool", place.region))
        })),
    }
}

/// Checks one variant against one server class. Returns the total quantity and the hourly price.
pub(crate) fn fit(
    request: &RankingRequest<'_>,
    features: JobFeatures,
    region: &Region,
    wanted: &Wanted<'_>,
    known: ClassLookup,
) -> Result<(Quantity, u64), Refusal> {
    let Wanted { pool, class, way, .. } = wanted;
    let place = &region.place.region;
    if request.scores.pin().is_some_and(|pin| !pin.admits(&pool.name, &class.name)) {
        let detail = || lacks_volumes(features, format_args!("{place}/{}/{}", pool.name, class.name));
        return Err(refuse(request, Clause::Filter, ReasonCode::FilterMismatch, detail));
    }
    if let Some(prefix) = &request.wishes.prefix
        && !region.has_prefix(pool, prefix)
    {
        return Err(refuse(request, Clause::Prefix, ReasonCode::FilterMismatch, || {
            format!("no identifier of {place}/{} begins with {prefix}", pool.name)
        }));
    }
    if let Some(filter) = &request.wishes.filter
        && !region.matches(pool, filter, request.dictionary)
    {
        let failed = if request.verbose { region.refusing(pool, filter, request.dictionary) } else { 0 };
        let clause = if failed == 0 { Clause::Filter } else { Clause::FilterClauses(failed) };
        return Err(refuse(request, clause, ReasonCode::FilterMismatch, || {
            let clauses = filter.clauses().enumerate().filter(|(at, _)| (failed >> at) & 1 == 1);
            let clauses: Vec<String> = clauses.map(|(_, clause)| format!("`{clause}`")).collect();
            let wanted = if clauses.is_empty() { format!("`{filter}`") } else { clauses.join(" and ") };
            format!("no identifier of {place}/{} matches {wanted}", pool.name)
        }));
    }
    if if way.image { !pool.images } else { !pool.commands } {
        return Err(refuse(request, Clause::Payload, ReasonCode::BackendUnsupported, || {
            let what = if way.image { "images" } else { "commands" };
            format!("{place}/{} does not run {what}", pool.name)
        }));
    }
    let missing = region.missing_features(pool, class, features);
    if missing != JobFeatures::NONE {
        return Err(refuse(request, Clause::Payload, ReasonCode::BackendUnsupported, || {
            unsupported(format_args!("{place}/{}", pool.name), missing)
        }));
    }
    let volumes = class.volumes;
    if way.lacks_volumes(volumes) {
        return Err(refuse(request, Clause::Volumes, ReasonCode::BackendUnsupported, || {
            format!("{place}/{} does not provide volumes", pool.name)
        }));
    }
    if way.lacks_gangs(class.gangs) {
        return Err(refuse(request, Clause::Payload, ReasonCode::BackendUnsupported, || {
            format!(
                "{place}/{} does not support multi-server tasks (workers need `network = \"host\"` for them)",
                pool.name
            )
        }));
    }
    if request.need.lacks_stop(class.stops_on_lapse) {
        return Err(refuse(request, Clause::Partition, ReasonCode::BackendUnsupported, || {
            format!("runs of {place}/{} do not stop by themselves when their lease expires", pool.name)
        }));
    }
    let Some(each) = way.at(class.chip.as_ref(), volumes) else {
        return Err(refuse(request, Clause::Chips, ReasonCode::ChipUnavailable, || {
            let models = pool.classes.iter().filter_map(|class| Some(class.chip.as_ref()?.model.as_str()));
            let models = Vec::from_iter(models.collect::<std::collections::BTreeSet<_>>());
            let has = if models.is_empty() { no_chips_here(region) } else { models.join(", ") };
            format!("{place}/{} has {has}{}", pool.name, way.chips.memory_shortfall(&models).unwrap_or_default())
        }));
    };
    if region.keeps_off(pool, class, &each) {
        return Err(refuse(request, Clause::Chips, ReasonCode::PolicyRefused, || {
            format!("{place}/{}/{} is kept for tasks with chips", pool.name, class.name)
        }));
    }
    if let Some(unit) = region.missing_price(pool, &each).filter(|_| !request.is_booked) {
        return Err(refuse(request, Clause::Chips, ReasonCode::PolicyRefused, || {
            format!("{place}/{} has no {unit} price, which another region's task of this kind needs", pool.name)
        }));
    }
    if !class.per_server.fits(&each) {
        return Err(refuse(request, Clause::Shape, ReasonCode::ShapeTooLarge, || {
            let has = in_words_for(&class.per_server, &each);
            let field = oversized_field(&class.per_server, &each);
            format!("one empty server of {place}/{}/{} has {has}: lower `resources.{field}`", pool.name, class.name)
        }));
    }
    if way.ranks > 1 && !region.has_servers(pool, class, way.ranks) {
        return Err(refuse(request, Clause::Shape, ReasonCode::ShapeTooLarge, || {
            format!("{place}/{}/{} has {} servers for {} ranks", pool.name, class.name, class.servers, way.ranks)
        }));
    }
    let quantity = way.in_all(&each);
    let price = region.price_for(&pool.name, features, wanted.hour_micro(&quantity));

    // A free pool fits a budget in any currency.
    if let Some(budget) = request.wishes.budget.as_ref().filter(|_| price > 0) {
        let cost_micro = u128::from(price) * u128::from(request.need.max_runtime_ms) / 3_600_000;
        if budget.currency != pool.price.currency || cost_micro > u128::from(budget.amount_minor) * 10_000 {
            return Err(refuse(request, Clause::Budget, ReasonCode::BudgetExceeded, || {
                let other = if budget.currency == pool.price.currency {
                    String::new()
                } else {
                    format!("; the budget is in {}", budget.currency)
                };
                let cost = amount_in_words(price_of(price, request.need.max_runtime_ms), &pool.price.currency);
                format!("{place}/{} would cost up to {cost} at its list price, without egress{other}", pool.name)
            }));
        }
    }
    if let Some(why) = region.excluded_pools.get(pool.name.as_str()) {
        return Err(refuse(request, Clause::Credit, ReasonCode::PoolCordoned, || why.clone()));
    }
    let is_unpriced = || region.terms(pool).is_some_and(|terms| terms.is_unpriced);
    if pool.cordoned && !(request.is_booked && is_unpriced()) {
        return Err(refuse(request, Clause::Capacity, ReasonCode::PoolCordoned, || {
            if is_unpriced() {
                return format!(
                    "{place}/{} has no valid tariff or price, and accepts no guests until it has one",
                    pool.name
                );
            }
            format!("{place}/{} is cordoned", pool.name)
        }));
    }
    let growth = || {
        let lead_time_s = region.terms(pool).and_then(|terms| terms.lead_time_s);
        let in_words = lead_time_s.map(|s| crate::negotiation::amount::elapsed_in_words(s.saturating_mul(1000)));
        in_words.map(|time| format!("; new machines take about {time} to start")).unwrap_or_default()
    };
    if way.ranks > 1 && class.servers < way.ranks {
        return Err(refuse(request, Clause::Capacity, ReasonCode::NoCapacityNow, || {
            let (name, servers) = (&class.name, class.servers);
            format!("{place}/{}/{name} has {servers} servers in service for {} ranks{}", pool.name, way.ranks, growth())
        }));
    }
    let room = match known {
        // A shape is rounded up, so it can exceed a server that the task itself fits.
        ClassLookup::Full => {
            class.largest_fit.fits(&each)
                && class.free.fits(&quantity)
                && !class.largest_fit.fits(&crate::negotiation::Shape::of(&each).quantity())
        }
        // Asks since the digest reduce only the free total. Shapes exclude volumes.
        ClassLookup::Best(_) if each.storage_bytes == way.base.storage_bytes => class.free.fits(&quantity),
        // Only the provider knows whether enough distinct servers fit, so ask it if the total suffices.
        _ => class.largest_fit.fits(&each) && (way.ranks == 1 || class.free.fits(&quantity)),
    };
    let may_preempt =
        || !features.contains(JobFeatures::SPOT) && wanted.reclaimable.is_some_and(|it| it.may_fit(&each, &quantity));
    if !room && !may_preempt() {
        let code = if class.free.fits(&quantity) { ReasonCode::Fragmented } else { ReasonCode::NoCapacityNow };
        return Err(refuse(request, Clause::Capacity, code, || {
            let has = in_words_for(&class.largest_fit, &each);
            format!("{place}/{}/{} has {has} on its freest server{}", pool.name, class.name, growth())
        }));
    }
    Ok((quantity, price))
}

/// The first field of `resources` in which `need` exceeds `server`.
fn oversized_field(server: &Quantity, need: &Quantity) -> &'static str {
    let fields = [
        ("gpus", need.chip_milli > server.chip_milli),
        ("cpu", need.cpu_milli > server.cpu_milli),
        ("memory", need.memory_bytes > server.memory_bytes),
    ];
    fields.into_iter().find_map(|(field, is_over)| is_over.then_some(field)).unwrap_or("storage")
}
