//! The `[negotiation]` sections: this node's settings as an origin and as a provider, and its ranking weights.

use crate::section::section;
use cpi::ids::RegionName;
use cpi::task::Durability;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

section! {
    /// Task placement: how this node requests capacity from other regions, and how much it grants them.
    pub struct NegotiationSection {
        /// `commit_if`: a clearly best region commits immediately if it meets the task's limits (one round trip).
        /// `hold`: offers are held and compared first (two round trips).
        pub mode: AwardMode = AwardMode::CommitIf,
        /// Regions asked at once (one wave), 1 to 16. A larger wave finds better offers but holds more capacity
        /// elsewhere.
        pub wave_size: usize = 3,
        /// Milliseconds that a wave waits for responses, 50 to 60000. A region that does not respond is asked again
        /// later.
        pub ask_timeout_ms: u64 = 2_000,
        /// Milliseconds for which capacity is held for an offer, 100 to 5000.
        pub hold_ttl_ms: u64 = 3_000,
        /// Milliseconds for which the first choice of a plan is held, 1000 to 60000.
        pub plan_hold_ttl_ms: u64 = 60_000,
        /// Milliseconds without a renewal after which a run's lease expires, 5000 to 600000. A shorter lease detects a
        /// lost region sooner, but reschedules tasks more often on an unreliable link.
        pub lease_ttl_ms: u64 = 30_000,
        /// Milliseconds between renewals, at most a third of `lease_ttl_ms`. A renewal without a reply is repeated
        /// sooner, and at once when a lost connection returns.
        pub lease_renew_ms: u64 = 5_000,
        /// Minimum milliseconds between capacity digests sent to the federation, 200 to 600000. In a large federation
        /// the interval grows to 6 ms per member, and the digest lifetime grows with it.
        pub digest_interval_ms: u64 = 2_000,
        /// Milliseconds after which a capacity digest expires and the region's capacity is unknown, 1000 to 3600000.
        pub digest_ttl_ms: u64 = 30_000,
        /// Initial retry delay in milliseconds for an unplaced task, 50 to 600000. It doubles up to `retry_ms_max`.
        pub retry_ms_min: u64 = 500,
        /// Maximum delay in milliseconds between placement rounds, 1000 to 3600000.
        pub retry_ms_max: u64 = 15_000,
        /// Maximum concurrent holds per origin, 1 to 100000. This keeps one region from blocking the others.
        pub holds_per_origin_max: usize = 1_024,
        /// Maximum tasks per origin that run here at once, 1 to 1000000.
        pub leases_per_origin_max: usize = 10_000,
        /// Maximum unfinished tasks submitted to this node, 1 to 10000000. Further submissions get 429.
        pub tasks_open_max: usize = 100_000,
        /// Weight of this region's pools when equally ranked regions share work, in permille of their free capacity, 1
        /// to 1000. A lower value saves them for tasks that cannot run elsewhere; 1000 treats all regions alike.
        pub own_share_permille: u32 = 400,
        /// How far an offer may exceed the region's listed price before other regions are asked, in permille, 0 to
        /// 10000. A task's budget always applies.
        pub dearer_permille_max: u32 = 200,
        /// Price per GiB that leaves this region, in millionths of its price currency, 0 to 1000000000. A higher price
        /// keeps tasks with large inputs closer.
        pub egress_gib_micro: u64 = 0,
        /// Maximum discount on this region's prices, in permille, 0 to 1000. It is granted over three rounds to an
        /// origin that returns with a higher price limit.
        pub discount_permille_max: u32 = 0,
        /// Default durability of tasks submitted here. `quorum`: also stored on two other members, one of which takes
        /// over if this node is lost. `local`: stored only on this node's disk.
        pub durability: Durability = Durability::Quorum,
        /// Names of the regions that may be custodians of tasks submitted here, at most 256; empty for all. A custodian
        /// stores a task's document, inputs and results encrypted. If fewer than two of them are eligible for a task with
        /// `quorum` durability, it is refused. Open tasks keep their custodians when the list changes.
        pub custodian_regions: Vec<RegionName> = Vec::new(),
        /// Milliseconds without contact after which another custodian adopts a task, 2000 to 3600000. If this is below
        /// `lease_ttl_ms`, a running task continues without interruption.
        pub custody_orphan_after_ms: u64 = 15_000,
        /// Milliseconds that a returning origin must stay reachable before it gets its tasks back, 1000 to 3600000.
        pub custody_return_after_ms: u64 = 10_000,
        /// Milliseconds without contact after which another member replaces a lost custodian, 10000 to 604800000.
        pub custody_replace_after_ms: u64 = 600_000,
        /// Classifications that tasks submitted here may use in `placement.classification`, each with the 1 to 256
        /// regions cleared for it, as in `{ restricted = ["beijing", "dalian"] }`. No other region runs such a task or
        /// becomes its custodian. A change applies only to tasks submitted after it.
        pub classifications: BTreeMap<String, Vec<RegionName>> = BTreeMap::new(),
        /// Countries whose regions may run tasks here; empty for all.
        pub accept_countries: Vec<String> = Vec::new(),
        /// Names of the regions that may run tasks here; empty for all. A name may belong to a future member. This
        /// region's own tasks are always accepted. An adopted task counts as a task of the adopting custodian's region.
        pub serve_regions: Vec<RegionName> = Vec::new(),
        /// Regions that may not run tasks here, by name.
        pub refuse_regions: Vec<RegionName> = Vec::new(),
        /// Milliseconds without contact with the registry leader after which only this region's own tasks are accepted,
        /// 60000 to 31536000000. A partitioned region cannot learn which members were expelled.
        pub roster_age_ms_max: u64 = 24 * 3_600_000,
        /// Longest `max_runtime` of a task that runs here, in milliseconds, 1000 to 31536000000. Also applies to this
        /// region's own tasks.
        pub runtime_ms_max: u64 = 90 * 24 * 3_600_000,
        /// Maximum input bytes of a task that runs here, 0 to 1125899906842624 (1 PiB).
        /// Also applies to this region's own tasks.
        pub input_bytes_max: u64 = 1 << 50,
        /// Maximum tasks from all origins that run here at once, 1 to 10000000. Further requests are declined as busy.
        pub leases_max: usize = 100_000,
        /// The longest that an outage is waited out, in milliseconds, 0 to 86400000. It bounds how long this node keeps
        /// a run whose origin is unreachable, how long it waits for a run's provider, and any planned stop. Within it,
        /// the waits follow the work at stake; see docs/jobs/durability.md.
        pub frozen_ms_max: u64 = 43_200_000,
        /// Largest score difference from the best region that counts as a tie, in permille of the score range, 0 to
        /// 1000. Tied regions share work in proportion to their free capacity. 0 always picks the best: regions are
        /// packed full, and origins with the same capacity digests all choose the same one.
        pub tie_permille: u32 = 20,
        /// Members and partners with a credit score below this get no new work from this region, 0 to 1000. A newcomer
        /// has 500. 0 excludes nobody.
        pub credit_min: u32 = 0,
        section weights: WeightsSection,
        section scorer: ScorerSection,
    }
}

/// How an origin requests and awards capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AwardMode {
    /// A clearly best region may commit immediately within the task's limits: one round trip.
    CommitIf,
    /// Offers are held and compared first: two round trips.
    Hold,
}

section! {
    /// Weights for ranking regions, 0 to 1000 each; 0 disables a term. Each term ranges from 0 (best) to 1000 (worst).
    /// A region's score is their weighted mean, and the lowest score is asked first. `task plan` and `task explain`
    /// show all terms. The term that a task names as its `objective` has weight 5000.
    pub struct WeightsSection {
        /// Price relative to the cheapest region with the same currency.
        pub price: u32 = 300,
        /// The region's utilisation and queued work.
        pub start: u32 = 250,
        /// Cost of transferring the inputs to the region.
        pub data: u32 = 100,
        /// Round-trip time to the region.
        pub latency: u32 = 100,
        /// Grams of CO2 per kWh.
        pub carbon: u32 = 50,
        /// How often the region broke its commitments.
        pub keep: u32 = 150,
        /// Capacity that the task would leave in pieces too small for other tasks. As the only weight, with
        /// `tie_permille = 0`, it packs chips most tightly.
        pub fragmentation: u32 = 100,
        /// `placement.affinity` and `placement.spread` of the task.
        pub affinity: u32 = 200,
        /// Accepted and ignored.
        pub waiting: u32 = 0,
        /// Accepted and ignored.
        pub running: u32 = 0,
        /// Accepted and ignored.
        pub failure: u32 = 0,
        /// The score from `negotiation.scorer`, if one is configured.
        pub external: u32 = 200,
        /// How far the region's credit score is behind the best. It is added to the weighted mean of the other terms. It
        /// also steers work among the pools of this region's partners.
        pub credit: u32 = 500,
    }
}

section! {
    /// An optional external scorer adds knowledge that this node lacks. If `url` is set, each task and plan is first
    /// sent to it, without command and inputs, along with the data that the regions publish. `weights.external` weights
    /// its score.
    pub struct ScorerSection {
        /// URL for the POST request: `https`, or `http` to `127.0.0.1`, `[::1]` or `localhost`. Empty: no scorer.
        pub url: String = String::new(),
        /// Scorer timeout in milliseconds, 1 to 1000; it delays a submission by at most this long. Without a usable
        /// response, regions are ranked without the external score.
        pub budget_ms: u64 = 50,
    }
}
