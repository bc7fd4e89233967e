//! Configuration of task placement and of the provider's policy.

use cpi::ids::RegionName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How this node places tasks and leases capacity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NegotiationConfig {
    /// Number of regions asked at once, 1 to 16. Default 3. Higher values find an offer sooner but send more messages.
    pub wave_size: usize,
    /// Minimum time that an origin waits for the replies to a wave, in ms. Default 150. Lower values give up on slow
    /// peers sooner.
    pub ask_deadline_ms_min: u64,
    /// Maximum time that an origin waits for the replies to a wave, in ms. Default 2,000.
    pub ask_deadline_ms_max: u64,
    /// Extra time beyond the ask deadline to wait for an acceptance, in ms, because the provider syncs to disk first.
    /// Default 500.
    pub award_grace_ms: u64,
    /// How long offers are held, in ms, at most 5,000. Default 3,000.
    pub hold_ttl_ms: u64,
    /// How long a plan's first choice is held, in ms, at most 60,000. Default 60,000.
    pub plan_ttl_ms: u64,
    /// Lease time to live, in ms. Default 30,000. The loss of a region is detected after this time.
    pub lease_ttl_ms: u64,
    /// Lease renewal interval, in ms. Default 10,000: a third of the lease TTL, to tolerate lost renewals.
    pub renew_every_ms: u64,
    /// Retransmission interval for unacknowledged messages (bound, cancel, ended), in ms. Default 2,000.
    pub resend_every_ms: u64,
    /// Initial backoff after an unsuccessful round, in ms. Default 500; doubles up to `backoff_ms_max`.
    pub backoff_ms_min: u64,
    /// Longest wait between rounds, in ms. Default 15,000.
    pub backoff_ms_max: u64,
    /// Maximum number of tasks that this origin negotiates concurrently; the rest queue by priority and age. Default
    /// 256.
    pub placing_max: usize,
    /// Maximum number of unfinished tasks at this origin; further submissions are refused as `busy`. Default 100,000.
    pub tasks_max: usize,
    /// Candidates within this distance of the best score (in permille of the total weight) count as tied. Default 20.
    /// With 0 the best always wins, which fills regions completely and sends all origins to the same one.
    pub tie_permille: u32,
    /// Weight of the local region when work is spread over tied regions, 1 to 1,000 permille of its free capacity.
    /// Default 400, which saves local pools for tasks that cannot run elsewhere; 1,000 treats all regions alike.
    pub own_permille: u32,
    /// Whether a clear favourite may commit at once. Default true; false always compares offers.
    pub commit_if: bool,
    /// Cost per GiB leaving this region, in millionths of the region's currency. Default 0.
    pub egress_gib_micro: u64,
    /// How far an offer may exceed the listed price and still be taken without asking other regions, in permille.
    /// Default 200. The task's budget always applies.
    pub dearer_permille_max: u32,
    /// Age after which a capacity digest is stale and only shows that the region exists, in ms. Default 30,000.
    pub digest_age_ms_max: u64,
    /// Limits on the work that this region accepts.
    pub provider: ProviderPolicy,
    /// Weights of the ranking terms.
    pub weights: Weights,
    /// Replication of tasks to other members.
    pub custody: crate::custody::CustodyConfig,
}

impl Default for NegotiationConfig {
    fn default() -> Self {
        Self {
            wave_size: 3,
            ask_deadline_ms_min: 150,
            ask_deadline_ms_max: 2_000,
            award_grace_ms: 500,
            hold_ttl_ms: 3_000,
            plan_ttl_ms: 60_000,
            lease_ttl_ms: 30_000,
            renew_every_ms: 5_000,
            resend_every_ms: 2_000,
            backoff_ms_min: 500,
            backoff_ms_max: 15_000,
            placing_max: 256,
            tasks_max: 100_000,
            tie_permille: 20,
            own_permille: 400,
            commit_if: true,
            egress_gib_micro: 0,
            dearer_permille_max: 200,
            digest_age_ms_max: 30_000,
            provider: ProviderPolicy::default(),
            weights: Weights::default(),
            custody: crate::custody::CustodyConfig::default(),
        }
    }
}

/// Which origins a region serves, and within which limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProviderPolicy {
    /// Regions whose tasks are refused. Default none. This list and the next two never exclude the region's own tasks.
    pub refuse_regions: Vec<RegionName>,
    /// If not empty, only these regions are served. Default empty: all members.
    pub serve_regions: Vec<RegionName>,
    /// If not empty, only origins in these countries are served. Default empty.
    pub accept_countries: Vec<String>,
    /// Pools that run only the region's own tasks, by name, each with the reason. Default none.
    pub own_only_pools: BTreeMap<String, String>,
    /// Maximum run time, in ms. Default 90 days.
    pub runtime_ms_max: u64,
    /// Maximum total input size of one task, in bytes. Default 1 PiB.
    pub input_bytes_max: u64,
    /// Maximum concurrent holds per origin. Default 1,024; reduced for origins that leave their holds unused.
    pub holds_per_origin_max: u32,
    /// Maximum concurrent leases per origin. Default 10,000.
    pub leases_per_origin_max: u32,
    /// Maximum concurrent leases in total. Default 100,000.
    pub leases_max: usize,
    /// Maximum discount in later bargaining rounds, in permille of the list price. Default 0 (no discount).
    pub discount_permille_max: u32,
    /// The longest that a run is kept without its lease, and the longest wait for a run's provider, in ms. Both follow
    /// the work at stake. Default 12 hours.
    pub frozen_ms_max: u64,
    /// The longest wait for a provider that has a run's results and does not answer, in ms. Default 7 days.
    pub result_ms_max: u64,
    /// How long a result is kept for an origin that does not answer, in ms. Default 7 days.
    pub unclaimed_ms_max: u64,
    /// A bug injected by a test. Default none; cannot be set in a configuration file.
    #[serde(skip)]
    pub flaw: Option<Flaw>,
}

/// A bug that tests inject into a provider. It cannot be set in a configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// Leased capacity is released immediately and offered again.
    ForgetsLeases,
}

impl ProviderPolicy {
    /// Whether a region's tasks are served. If either list is set, a region whose name is still unknown is refused.
    pub(super) fn serves(&self, region: Option<&RegionName>) -> bool {
        match region {
            Some(name) => {
                let listed = self.serve_regions.is_empty() || self.serve_regions.contains(name);
                listed && !self.refuse_regions.contains(name)
            }
            None => self.serve_regions.is_empty() && self.refuse_regions.is_empty(),
        }
    }
}

impl Default for ProviderPolicy {
    fn default() -> Self {
        Self {
            refuse_regions: Vec::new(),
            serve_regions: Vec::new(),
            accept_countries: Vec::new(),
            own_only_pools: BTreeMap::new(),
            runtime_ms_max: 90 * 24 * 3_600_000,
            input_bytes_max: 1 << 50,
            holds_per_origin_max: 1_024,
            leases_per_origin_max: 10_000,
            leases_max: 100_000,
            discount_permille_max: 0,
            frozen_ms_max: 12 * 3_600_000,
            result_ms_max: 7 * 24 * 3_600_000,
            unclaimed_ms_max: 7 * 24 * 3_600_000,
            flaw: None,
        }
    }
}

/// Weights of the score's terms, 0 to 1,000 each. Each term is 0 (best) to 1,000 (worst).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Weights {
    /// Price relative to the cheapest candidate. Default 300.
    pub price: u32,
    /// Expected start and how full the region is. Default 250.
    pub start: u32,
    /// Time to transfer the inputs. Default 100.
    pub data: u32,
    /// Round-trip time. Default 100.
    pub latency: u32,
    /// Carbon intensity of the site. Default 50.
    pub carbon: u32,
    /// How often the region failed to honour its commitments. Default 150.
    pub keep: u32,
    /// Added fragmentation. Default 100.
    pub fragmentation: u32,
    /// The task's soft placement preferences. Default 200.
    pub affinity: u32,
    /// Accepted and ignored: ranking regions by past waits made waits longer.
    pub waiting: u32,
    /// Accepted and ignored.
    pub running: u32,
    /// Accepted and ignored.
    pub failure: u32,
    /// The external scorer's term, for tasks that it scored. Default 200.
    pub external: u32,
}

impl Default for Weights {
    fn default() -> Self {
        Self {
            price: 300,
            start: 250,
            data: 100,
            latency: 100,
            carbon: 50,
            keep: 150,
            fragmentation: 100,
            affinity: 200,
            waiting: 0,
            running: 0,
            failure: 0,
            external: 200,
        }
    }
}
