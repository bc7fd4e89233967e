//! What this node knows of each region's server classes, from capacity digests and the registry, and samples of them.

use crate::rollup::{Additions, Figure, Labels, Series};
use consensus_registry::{MemberRecord, Standing};
use cpi::dictionary::Dictionary;
use cpi::ids::{MemberId, StableKey};
use cpi::resource::Quantity;
use node_supply::pools::RegionFacts;
use node_tasks::negotiation::PoolState;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a region's capacity counts as connected after its last valid digest.
const CONNECTED_MS: u64 = 7 * 86_400_000;
/// Server classes in one stored row.
const ROW_CLASSES: usize = 4_096;

/// A server class.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Site {
    labels: Labels,
    total: Quantity,
    /// `None` while it accepts no tasks.
    free: Option<Quantity>,
    /// Whether it is permanently closed. It then only describes the runs that remain.
    is_ended: bool,
    carbon_g_per_kwh: Option<u32>,
    /// The Unix time of its last digest, in milliseconds.
    seen_at: u64,
}

/// Stored, because digests are not: a region that is down stays connected when this node restarts.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sites {
    regions: BTreeMap<MemberId, Labels>,
    /// By member, pool and server class.
    classes: BTreeMap<(MemberId, SmolStr, SmolStr), Site>,
}

impl Sites {
    /// Cuts the sites into at least one part, each small enough for a row.
    pub fn split(&self) -> Vec<Self> {
        let mut parts = vec![Self { regions: self.regions.clone(), classes: BTreeMap::new() }];
        for (position, (key, site)) in self.classes.iter().enumerate() {
            parts.resize_with(position / ROW_CLASSES + 1, Self::default);
            parts[position / ROW_CLASSES].classes.insert(key.clone(), site.clone());
        }
        parts
    }

    /// Adds a later part from [`Self::split`].
    pub fn join(&mut self, part: Self) {
        self.classes.extend(part.classes);
    }

    /// Applies the current digests, and the `facts` that they lack. `enterprise_of` looks an identifier up.
    pub fn update(
        &mut self,
        now_ms: u64,
        members: &[MemberRecord],
        pools: &[PoolState],
        facts: &BTreeMap<MemberId, Arc<RegionFacts>>,
        enterprise_of: impl Fn(&StableKey) -> Option<SmolStr>,
    ) {
        for member in members {
            let (region, city) = (member.place.region.as_str().into(), member.place.city.as_str().into());
            let enterprise = member.enterprises.first().map(SmolStr::new).unwrap_or_default();
            self.regions.insert(member.member, Labels { region, city, enterprise, ..Labels::default() });
        }
        let statuses: BTreeMap<_, _> = members.iter().map(|member| (member.member, member.standing)).collect();
        let reporting: BTreeSet<MemberId> = pools.iter().map(|pool| pool.member).collect();
        // After a restart, a region's digest may arrive before its facts.
        let modes = self
            .classes
            .iter()
            .map(|((member, pool, _), site)| ((*member, pool.clone()), site.labels.access_mode.clone()));
        let last_modes: BTreeMap<_, _> = modes.collect();
        self.classes.retain(|(member, ..), _| !reporting.contains(member));
        self.classes.values_mut().for_each(|site| site.free = None);
        for PoolState { member, digest, draining, stale, age_ms, .. } in pools {
            let is_active = statuses.get(member) == Some(&Standing::Active);
            let is_pooled = is_active && !(*stale || *draining || digest.cordoned || digest.down);
            let mut labels =
                Labels { pool: digest.name.clone(), class: digest.class.code().into(), ..self.region(*member) };
            labels.enterprise = digest.identifiers.iter().find_map(&enterprise_of).unwrap_or(labels.enterprise);
            let facts = facts.get(member).and_then(|facts| facts.get(digest.name.as_str()));
            let last_mode = || last_modes.get(&(*member, digest.name.clone())).cloned().unwrap_or_default();
            labels.access_mode = facts.map_or_else(last_mode, |facts| facts.access_mode.name().into());
            for class in &digest.classes {
                let is_closed = facts.is_some_and(|facts| facts.closed_classes.contains(class.name.as_str()));
                let chip = class.chip.as_ref().map(|chip| SmolStr::new(&chip.model)).unwrap_or_default();
                let site = Site {
                    labels: Labels { chip, ..labels.clone() },
                    total: class.total(),
                    free: (is_pooled && !is_closed).then_some(class.free),
                    is_ended: facts.is_some_and(|facts| facts.is_ended),
                    carbon_g_per_kwh: digest.carbon_g_per_kwh,
                    seen_at: now_ms.saturating_sub(*age_ms),
                };
                self.classes.insert((*member, digest.name.clone(), class.name.clone()), site);
            }
        }
        self.classes.retain(|(member, ..), site| {
            statuses.get(member) != Some(&Standing::Expelled) && now_ms.saturating_sub(site.seen_at) < CONNECTED_MS
        });
    }

    /// The labels that all of a member's capacity has.
    pub fn region(&self, member: MemberId) -> Labels {
        let unknown = || Labels { region: member.to_string().into(), ..Labels::default() };
        self.regions.get(&member).cloned().unwrap_or_else(unknown)
    }

    /// Whether a digest has listed this server class.
    pub fn knows(&self, member: MemberId, pool: &SmolStr, class: &SmolStr) -> bool {
        self.classes.contains_key(&(member, pool.clone(), class.clone()))
    }

    /// The labels and the carbon intensity of a server class, as far as they are known.
    pub fn describe(&self, member: MemberId, pool: &SmolStr, class: &SmolStr) -> (Labels, Option<u32>) {
        match self.classes.get(&(member, pool.clone(), class.clone())) {
            Some(site) => (site.labels.clone(), site.carbon_g_per_kwh),
            None => (Labels { pool: pool.clone(), ..self.region(member) }, None),
        }
    }

    /// Counts the current state for the `ms` before `now_ms`.
    pub fn sample(&self, now_ms: u64, ms: u64, dictionary: &Dictionary, additions: &mut Additions) {
        additions.at(Series::Sampled, now_ms, Labels::default()).add(Figure::SampledMs, ms.into());
        let over_time = |amount: u64| i128::from(amount) * i128::from(ms);
        for Site { labels, total, free, .. } in self.classes.values().filter(|site| !site.is_ended) {
            let sums = additions.at(Series::Capacity, now_ms, labels.clone());
            sums.add(Figure::Cores, over_time(total.cpu_milli));
            sums.add(Figure::Chips, over_time(total.chip_milli));
            sums.add(Figure::Memory, over_time(total.memory_bytes));
            if total.chip_milli > 0 {
                let gflops = dictionary.chips.get(&labels.chip).and_then(|chip| chip.peaks.fp16);
                let peak = gflops.map(|gflops| over_time(total.chip_milli).saturating_mul(gflops.into()) / 1000);
                sums.add_or_miss(Figure::PeakFp16, peak);
            }
            if let Some(free) = free {
                sums.add(Figure::CoresPooled, over_time(total.cpu_milli));
                sums.add(Figure::ChipsPooled, over_time(total.chip_milli));
                sums.add(Figure::CoresAllocated, over_time(total.cpu_milli.saturating_sub(free.cpu_milli)));
                sums.add(Figure::ChipsAllocated, over_time(total.chip_milli.saturating_sub(free.chip_milli)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_base::codec;

    #[test]
    fn thirty_thousand_classes_are_stored_in_rows_that_can_be_read() {
        let (labels, total) = (Labels::default(), Quantity::default());
        let site = Site { labels, total, free: None, is_ended: false, carbon_g_per_kwh: None, seen_at: 0 };
        let class = |number: u32| ((MemberId(1), format!("{number:064}").into(), "c".repeat(64).into()), site.clone());
        let (sites, mut read) =
            (Sites { classes: (0..30_000).map(class).collect(), ..Sites::default() }, Sites::default());
        for part in sites.split() {
            read.join(codec::decode(1, &codec::encode(1, &part).unwrap(), codec::FRAME_BYTES_MAX).unwrap());
        }
        assert!(read.classes.keys().eq(sites.classes.keys()));
    }
}
