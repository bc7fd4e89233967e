//! Compares what this region's pools and identifiers declare with what their plugins observe, and raises disputes and alerts.

use super::shortfall::{self, Shortfall, describe, has_model};
use super::{ALERT_KIND, Disputes, NewDispute, next_step};
use cpi::dictionary::Dictionary;
use cpi::identifier::Cpi;
use cpi::ids::StableKey;
use cpi::resource::{ChipKind, ChipModel, ServerClass};
use node_alerts::Fault;
use node_api::disputes::DisputeKind;
use node_supply::plugins::ObservedPool;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a mismatch must last, so that one incomplete report disputes nothing.
const CONFIRM_AFTER: Duration = Duration::from_secs(10);
/// When a pool's own alert opens and closes. It opens later than a dispute, whose alert makes it unnecessary.
const POOL_ALERT_DELAYS: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(10));

/// The result of comparing an identifier with its plugins' observations.
#[derive(Debug, PartialEq, Eq)]
enum Finding {
    /// A pool that it describes has no usable report.
    Unknown,
    Mismatch {
        pool: String,
        reason: String,
    },
}

/// The identifiers that were derived for each pool and are still registered. One whose class now has another model stays
/// registered for a while, and still names the declared chip.
type Derived = BTreeMap<String, BTreeSet<StableKey>>;

/// The accelerators that an identifier names.
fn accelerators(cpi: &Cpi, dictionary: &Dictionary) -> Vec<ChipModel> {
    let codes = cpi.chips().map(|(code, _)| code).chain(cpi.path().map(|path| path.chip_model));
    let known =
        codes.filter_map(|code| Some(ChipModel { model: code.to_owned(), kind: dictionary.chips.get(code)?.kind }));
    known.filter(|chip| chip.kind != ChipKind::Cpu).collect()
}

/// Finds the identifiers that are contradicted or cannot be checked. `registered` returns an identifier's current text.
fn compare(
    pools: &[ObservedPool],
    earlier: &mut Derived,
    dictionary: &Dictionary,
    registered: impl Fn(&StableKey) -> Option<Cpi>,
) -> BTreeMap<StableKey, Finding> {
    let keys = |texts: &[String]| -> Vec<StableKey> {
        texts.iter().filter_map(|text| Some(Cpi::parse(text).ok()?.stable_key())).collect()
    };
    let mut findings = BTreeMap::new();
    // The pools that list each identifier, with their classes.
    let mut listed: BTreeMap<StableKey, (&ObservedPool, Vec<&ServerClass>)> = BTreeMap::new();
    for pool in pools {
        let name = &pool.declared.name;
        let (own, derived) = (keys(&pool.declared.identifiers), keys(&pool.derived));
        let earlier = earlier.entry(name.clone()).or_default();
        earlier.retain(|key| registered(key).is_some());
        earlier.extend(&derived);
        // A pool without servers is down. Derived identifiers follow a report within seconds.
        let is_usable =
            |classes: &&Vec<ServerClass>| !classes.is_empty() && (!own.is_empty() || derived.len() == classes.len());
        let Some(observed) = pool.observed.as_ref().filter(is_usable) else {
            findings.extend(own.iter().chain(earlier.iter()).map(|key| (*key, Finding::Unknown)));
            continue;
        };
        own.iter().for_each(|key| listed.entry(*key).or_insert((pool, Vec::new())).1.extend(observed));
        let current: BTreeSet<StableKey> = derived.iter().copied().collect();
        for class in &pool.declared.classes {
            let Some(Shortfall { reason, lacks_chips }) = shortfall::of(&pool.declared, class, observed) else {
                continue;
            };
            let describes_class = |key: &&StableKey| {
                let Some(named) = registered(key).map(|cpi| accelerators(&cpi, dictionary)) else { return false };
                class.chip.as_ref().map_or(named.is_empty(), |model| named.contains(model))
            };

            let replaced = earlier.difference(&current).filter(|_| lacks_chips);
            let is_candidate = shortfall::candidates(&pool.declared, class, observed);
            let of_candidates = derived.iter().zip(observed).filter(|(_, one)| is_candidate(one)).map(|(key, _)| key);
            for key in own.iter().chain(replaced).filter(describes_class).chain(of_candidates) {
                findings.entry(*key).or_insert(Finding::Mismatch { pool: name.clone(), reason: reason.clone() });
            }
        }
    }
    for (key, (pool, observed)) in listed {
        let named = registered(&key).map(|cpi| accelerators(&cpi, dictionary)).unwrap_or_default();
        if let Some(chip) = named.iter().find(|chip| !observed.iter().any(|class| has_model(class, chip))) {
            let (name, plugin, found) = (&pool.declared.name, &pool.declared.backend, describe(observed));
            let reason = format!("it declares {}, but plugin {plugin} observes {found} in pool {name}", chip.model);
            findings.entry(key).or_insert(Finding::Mismatch { pool: name.clone(), reason });
        }
    }
    findings
}

fn open(disputes: &Disputes) -> Vec<NewDispute> {
    disputes.read().open.values().map(|event| event.dispute.clone()).collect()
}

/// Keeps an alert open for each dispute about chips, and for each pool with a problem that no dispute reports.
fn update_alerts(disputes: &Disputes, pools: &[ObservedPool], period: Duration) {
    let parts = &disputes.parts;
    let mut open = open(disputes);
    open.retain(|dispute| dispute.kind == DisputeKind::ChipNotObserved);

    let of_dispute = |NewDispute { key, reason, .. }: &NewDispute| {
        Fault::new(&key.to_string(), format!("identifier {key} is disputed: {reason}"), &next_step(*key), Vec::new())
    };
    parts.alerts.observe(ALERT_KIND, (Duration::ZERO, Duration::ZERO), period, open.iter().map(of_dispute).collect());

    let disputed: BTreeSet<&String> = open.iter().filter_map(|dispute| dispute.pool.as_ref()).collect();
    let mut problems = parts.plugins.inventory_problems();
    for ObservedPool { declared, observed, .. } in pools.iter().filter(|pool| !disputed.contains(&pool.declared.name)) {
        let Some(observed) = observed.as_ref().filter(|classes| !classes.is_empty()) else { continue };
        if let Some(found) = declared.classes.iter().find_map(|class| shortfall::of(declared, class, observed)) {
            problems.entry(declared.name.clone()).or_default().push(found.reason);
        }
    }

    let of_pool = |(pool, problems): (String, Vec<String>)| {
        let summary = super::one_line(&format!("pool {pool}: {}", problems.join("; ")));
        let next_step = format!("Compare `causeway pool describe {pool}` with `causeway adapter servers`.");
        Fault::new(&pool, summary, &next_step, Vec::new())
    };
    parts.alerts.observe("pool_mismatch", POOL_ALERT_DELAYS, period, problems.into_iter().map(of_pool).collect());
}

/// Raises and clears disputes about chips, and clears all disputes of retired identifiers, until it is dropped.
pub(super) async fn watch(disputes: &Disputes) {
    let parts = &disputes.parts;
    let mut since: BTreeMap<StableKey, Instant> = BTreeMap::new();
    let mut earlier = Derived::new();
    for NewDispute { key, kind, pool, .. } in open(disputes) {
        if let (DisputeKind::ChipNotObserved, Some(pool)) = (kind, pool) {
            earlier.entry(pool).or_default().insert(key);
        }
    }
    loop {
        let began = Instant::now();
        let is_ours = |key: &StableKey| disputes.active(key).filter(|record| record.owner == parts.registry.me());
        let pools = parts.plugins.observed_pools();
        let findings =
            compare(&pools, &mut earlier, &parts.dictionary.current(), |key| Cpi::parse(&is_ours(key)?.text).ok());
        // With thousands of classes, poll less often.
        let pause = POLL_INTERVAL.max(began.elapsed() * 20);
        since.retain(|key, _| matches!(findings.get(key), Some(Finding::Mismatch { .. })));
        let mut result = Ok(false);
        for (key, finding) in &findings {
            let Finding::Mismatch { pool, reason } = finding else { continue };
            if since.entry(*key).or_insert(began).elapsed() >= CONFIRM_AFTER && is_ours(key).is_some() {
                let (kind, partner) =
                    (DisputeKind::ChipNotObserved, parts.plugins.stored().partners.get(pool).cloned());
                let dispute = NewDispute { key: *key, kind, reason: reason.clone(), pool: Some(pool.clone()), partner };
                result = result.and(disputes.raise(dispute).await);
                result = result.and(disputes.restate(*key, kind, reason).await);
            }
        }
        for NewDispute { key, kind, .. } in open(disputes) {
            let agrees = kind == DisputeKind::ChipNotObserved && !findings.contains_key(&key);
            let is_retired = parts.registry.reader().identifier(&key).is_some() && disputes.active(&key).is_none();
            if agrees || is_retired {
                result = result.and(disputes.clear(key, kind).await);
            }
        }
        if let Err(error) = result {
            tracing::warn!(error = error.detail, "failed to update the disputes of identifiers; will retry");
        }
        update_alerts(disputes, &pools, pause);
        node_telemetry::background::pause(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::resource::Quantity;
    use node_api::pool_definitions::PoolDefinition;

    /// Reads `name:model:count`, separated by spaces.
    fn classes(text: &str) -> Vec<ServerClass> {
        let class = |text: &str| {
            let [name, model, count] = text.split(':').collect::<Vec<_>>()[..] else { panic!("{text}") };
            let chip = (!model.is_empty()).then(|| ChipModel { model: model.to_owned(), kind: ChipKind::Gpu });
            let per_server = Quantity { chip_milli: count.parse::<u64>().unwrap() * 1000, ..Quantity::default() };
            ServerClass { name: name.to_owned(), cpu_model: String::new(), chip, per_server, servers: 1 }
        };
        text.split_whitespace().map(class).collect()
    }

    /// The finding for an H800 identifier that the pool lists, or that is derived for its first observed class.
    fn finding(is_listed: bool, declared: &str, observed: Option<&str>) -> &'static str {
        let cpi = |zone: usize| {
            let text = format!("cpi:1:PTEST0001-GI6450-G210200-B0{zone}.IC-JB-U-U-U-NVH800S80_8.GP-INX8480P-8-32G-U-1");
            Cpi::seal(&text).unwrap()
        };
        let mut declared = PoolDefinition::new("p".to_owned(), classes(declared)).to_spec("pool");
        let observed = observed.map(classes);
        let count = observed.as_ref().map_or(1, Vec::len).max(1);
        let mut derived: Vec<String> = (0..count).map(|zone| cpi(zone).as_str().to_owned()).collect();
        if is_listed {
            declared.identifiers = std::mem::take(&mut derived)[..1].to_vec();
        }
        let findings = compare(
            &[ObservedPool { declared, observed, derived }],
            &mut Derived::new(),
            &Dictionary::latest(),
            |_| Some(cpi(0)),
        );
        match findings.get(&cpi(0).stable_key()) {
            None => "agrees",
            Some(Finding::Unknown) => "unknown",
            Some(Finding::Mismatch { .. }) => "disputed",
        }
    }

    #[test]
    fn only_a_usable_report_that_lacks_a_declared_chip_disputes() {
        for (declared, observed, listed, derived) in [
            ("a:NVH800S80:8", Some("a:NVH800S80:8"), "agrees", "agrees"),
            ("a:NVH800S80:8", Some("a:NVA100S80:8"), "disputed", "disputed"),
            ("a:NVH800S80:8", Some("a:NVH800S80:4"), "disputed", "disputed"),
            ("a:NVH800S80:8", Some("a::0"), "disputed", "disputed"),
            ("a:NVH800S80:4", Some("a:NVH800S80:8"), "agrees", "agrees"),
            ("a:NVH800S80:8", Some("a:GENGPU:8"), "agrees", "agrees"),
            ("a:NVH800S80:8", Some("own-name:NVH800S80:8"), "agrees", "agrees"),
            ("a:NVH800S80:8", Some("own-name:NVA100S80:8"), "disputed", "disputed"),
            ("cpu::0 a:NVH800S80:8", Some("cpu::0"), "disputed", "agrees"),
            ("", Some("a:NVA100S80:8"), "disputed", "agrees"),
            ("a:NVH800S80:8", Some(""), "unknown", "unknown"),
            ("a:NVH800S80:8", None, "unknown", "unknown"),
        ] {
            let found = [true, false].map(|is_listed| finding(is_listed, declared, observed));
            assert_eq!(found, [listed, derived], "{declared} against {observed:?}");
        }
    }
}
