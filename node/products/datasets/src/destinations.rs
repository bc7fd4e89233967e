//! Where the automatic copies of a version may go, in which order they are tried, and why none has been made.
//!
//! A destination is within the version's restrictions, is one of the project's allowed custodians, and is among the
//! region's `custodian_regions`. The repair loop and the quote both take their regions from here.

use crate::Datasets;
use crate::catalogue::{Entry, reference};
use crate::rows::{Order, Version, VersionKey};
use adapter_contract::sync::lock;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::ReasonCode;
use futures::future::join_all;
use node_api::datasets::{OneCopyCause, OneCopyView};
use node_api::spending::{CostEstimate, costs_in_words};
use node_api::time::now_ms;
use node_tasks::places::Policy;

/// A price follows the hours of its tariff a little, so a quote covers this part more.
const TOLERANCE_DIVISOR: u64 = 100;
/// Prices that the owner has not accepted are requested again after this time.
const UNCONFIRMED_MS: u64 = 3_600_000;

/// Marks an order of the repair loop.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Automatic {
    /// The highest rent at which the region may take the copy, in millionths per hour.
    pub hour_micro_max: Option<u64>,
}

/// What a copy in one region costs.
pub(crate) struct Offer {
    pub member: MemberId,
    /// `None` if it has no price now.
    pub costs: Option<Vec<CostEstimate>>,
}

/// Why no destination got an order.
pub(crate) struct Obstacle {
    view: OneCopyView,
    tried: Vec<MemberId>,
    /// The version's limit at that time.
    limit: Option<Vec<CostEstimate>>,
    at_ms: u64,
}

fn with_tolerance(micro: u64) -> u64 {
    micro.saturating_add(micro / TOLERANCE_DIVISOR)
}

pub(crate) fn is_within(costs: &[CostEstimate], limit: &[CostEstimate]) -> bool {
    costs.iter().all(|cost| {
        limit.iter().any(|most| {
            most.currency == cost.currency
                && cost.total_micro <= with_tolerance(most.total_micro)
                && cost.day_micro <= with_tolerance(most.day_micro)
        })
    })
}

pub(crate) fn one_copy(cause: OneCopyCause, detail: impl Into<String>) -> OneCopyView {
    OneCopyView { cause, detail: detail.into() }
}

pub(crate) fn unpriced() -> OneCopyView {
    one_copy(OneCopyCause::Unreachable, "the regions that may store it do not respond, or name no price")
}

impl Datasets {
    /// Whether `member` is active, and among this region's `custodian_regions`.
    pub(crate) fn is_trusted(&self, member: MemberId) -> bool {
        let trusted = &self.parts.custodian_regions;
        let members = self.parts.members.load();
        members.get(&member).is_some_and(|it| it.active && (trusted.is_empty() || trusted.contains(&it.place.region)))
    }

    /// Whether `member` may get a copy of `version` that nobody has asked for.
    pub(crate) fn is_destination(&self, policy: &Policy, version: &Version, member: MemberId) -> bool {
        let is_listed = self.is_trusted(member);
        let is_allowed =
            member == self.me || (is_listed && policy.allows_custodian(member) && !policy.is_on_hold(member));
        is_allowed && self.check_admits("", version, member).is_ok()
    }

    /// The destinations that have no copy, and have not lost one. They have one order for all versions of a dataset,
    /// which then share their chunks.
    pub(crate) fn destinations(&self, key: &VersionKey, version: &Version) -> Vec<MemberId> {
        let Ok(policy) = self.policy(&key.0) else { return Vec::new() };

        let mut members: Vec<MemberId> = self.parts.members.load().keys().copied().collect();
        members.retain(|member| {
            let has_lost = *member != self.me && version.lost_in.contains(member);
            !has_lost && !version.stored_in.contains(member) && self.is_destination(&policy, version, *member)
        });
        members.sort_by_cached_key(|member| crate::id_of(&format!("{} {} {member}", key.0, key.1.0)));
        members
    }

    /// Asks `members` for their prices. The home comes first, then its country, and within each the lowest price.
    pub(crate) async fn offers(&self, entry: &Entry, members: &[MemberId]) -> Vec<Offer> {
        let calls: Vec<_> = members.iter().map(|member| self.price_copy(entry, *member, None)).collect();
        let mut offers = Vec::new();
        for (member, spend) in members.iter().copied().zip(join_all(calls).await) {
            offers.push(Offer { member, costs: spend.ok().filter(|spend| spend.is_priced).map(|spend| spend.costs) });
        }

        let known = self.parts.members.load();
        let country = |member: MemberId| known.get(&member).map(|it| &it.place.country);
        offers.sort_by_key(|offer| {
            let micro = offer.costs.iter().flatten().map(CostEstimate::amount_micro).fold(0, u64::saturating_add);
            (offer.member != self.me, offer.costs.is_none(), country(offer.member) != country(self.me), micro)
        });
        offers
    }

    /// Orders up to `missing` copies in the first of `members` whose prices the version's owner has accepted.
    pub(crate) async fn order_in_best(&self, entry: &Entry, members: Vec<MemberId>, mut missing: usize) {
        let id = entry.1.id;
        let limit = entry.1.cost_limit().map(<[_]>::to_vec);
        let is_unchanged = lock(&self.obstacles).get(&id).is_some_and(|last| {
            let is_recent = now_ms().abs_diff(last.at_ms) < UNCONFIRMED_MS;
            last.view.cause == OneCopyCause::Unconfirmed && last.tried == members && last.limit == limit && is_recent
        });
        if is_unchanged {
            return;
        }

        // The others need not be asked for a price if the home takes it.
        let (home, others): (Vec<MemberId>, Vec<MemberId>) = members.iter().partition(|member| **member == self.me);
        let mut first_obstacle = None;
        for group in [home, others] {
            let offers = if missing > 0 { self.offers(entry, &group).await } else { Vec::new() };
            for offer in offers {
                if missing == 0 {
                    break;
                }
                match self.accept(entry, &offer).await {
                    Ok(()) => missing -= 1,
                    Err(obstacle) => first_obstacle = first_obstacle.or(Some(obstacle)),
                }
            }
        }

        let mut obstacles = lock(&self.obstacles);
        match first_obstacle.filter(|_| missing > 0) {
            Some(view) => obstacles.insert(id, Obstacle { view, tried: members, limit, at_ms: now_ms() }),
            None => obstacles.remove(&id),
        };
    }

    async fn accept(&self, entry: &Entry, offer: &Offer) -> Result<(), OneCopyView> {
        let (key, version) = entry;
        let region = self.region(offer.member);

        let hour_micro_max = match (&offer.costs, version.cost_limit()) {
            (None, None) if !self.is_limited(&key.0) => None,
            (None, _) => return Err(unpriced()),
            (Some(_), None) => None,
            (Some(costs), Some(limit)) if is_within(costs, limit) => {
                Some(with_tolerance(costs.iter().map(|cost| cost.day_micro / 24).fold(0, u64::saturating_add)))
            }
            (Some(costs), Some(_)) => {
                let costs = costs_in_words(costs);
                let name = reference(key);
                let detail =
                    format!("a copy in {region} costs {costs}; confirm that with `causeway data protect {name}`");
                return Err(one_copy(OneCopyCause::Unconfirmed, detail));
            }
        };

        self.place_order(entry, offer.member, Some(Automatic { hour_micro_max }), None).await.map_err(|error| {
            let is_budget = error.reason == Some(ReasonCode::BudgetExceeded);
            let cause = if is_budget { OneCopyCause::Budget } else { OneCopyCause::Refused };
            one_copy(cause, format!("no copy can be ordered in {region}: {}", error.detail))
        })
    }

    /// Whether the repair loop has found only prices that the owner of a version has yet to accept.
    pub(crate) fn awaits_confirmation(&self, id: TaskId) -> bool {
        lock(&self.obstacles).get(&id).is_some_and(|last| last.view.cause == OneCopyCause::Unconfirmed)
    }

    /// Why a version without destinations has none.
    pub(crate) fn no_destination(&self, version: &Version) -> OneCopyView {
        let detail = if self.parts.members.load().len() < 2 {
            "there is no other region, so only a backup protects it"
        } else if version.lost_in.is_empty() {
            "its restrictions, its project's policy or `negotiation.custodian_regions` allow no other region"
        } else {
            "the other regions that may store it have given up their copies"
        };
        one_copy(OneCopyCause::NoRegion, detail)
    }

    /// Set if the keys of encrypted copies leave a version with fewer than two copies that count.
    pub(crate) fn keyless_copies(&self, version: &Version) -> Option<OneCopyView> {
        let stored = version.stored_in.iter().copied().filter(|member| !self.has_left(*member));
        let (counted, keyless): (Vec<_>, Vec<_>) = stored.partition(|member| self.outlives_home(version, *member));
        let keeper = keyless.first().filter(|_| counted.len() < 2)?;

        let detail = format!(
            "only {} has the key of the encrypted copy in {}, since no third region holds it; \
            its operator must make a backup on another machine",
            self.region(self.me),
            self.region(*keeper)
        );
        Some(one_copy(OneCopyCause::NoKey, detail))
    }

    /// Why only one region stores a version that has these `orders`.
    pub(crate) fn why_one_copy(
        &self,
        key: &VersionKey,
        version: &Version,
        orders: &[((TaskId, MemberId), Order)],
    ) -> OneCopyView {
        if let Some(((_, member), _)) = orders.iter().find(|(_, order)| order.failure.is_none()) {
            return one_copy(OneCopyCause::Copying, format!("it is being copied to {}", self.region(*member)));
        }
        if version.wanted_copies(self.me) < 2 {
            return one_copy(OneCopyCause::Unconfirmed, "its other copy is lost, and automatic copies are turned off");
        }

        let destinations = self.destinations(key, version);
        if destinations.is_empty() {
            return self.no_destination(version);
        }
        if let Some(obstacle) = lock(&self.obstacles).get(&version.id) {
            return obstacle.view.clone();
        }

        match orders.iter().find_map(|((_, member), order)| Some((*member, order.failure.as_ref()?))) {
            Some((member, why)) => {
                one_copy(OneCopyCause::Refused, format!("the copy to {} has failed: {why}", self.region(member)))
            }
            None if !destinations.iter().any(|member| self.is_reachable(*member)) => unpriced(),
            None => one_copy(OneCopyCause::Copying, "a second copy is about to be made"),
        }
    }
}
