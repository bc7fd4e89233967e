//! Derives default amounts from capacity digests: the ceiling from empty servers, and a round's from free capacity.

use super::amounts::{share, within_price};
use super::{Range, Sizing, chosen_amounts, with_bases};
use crate::catalogue::Room;
use crate::negotiation::Negotiator;
use crate::negotiation::amount::most;
use crate::negotiation::capacity::least;
use crate::negotiation::cost::RunTime;
use crate::negotiation::external::Scores;
use crate::negotiation::need::{Need, Preferences, VariantNeed};
use crate::negotiation::origin::Origin;
use crate::negotiation::origin::offers::affordable;
use crate::negotiation::origin::projects::{Project, size_range};
use crate::negotiation::quota::{Quota, Usage};
use crate::negotiation::ranking::judge::{Refusal, VariantShapes, fit, judge};
use crate::negotiation::ranking::request::RankingRequest;
use crate::negotiation::region::Wanted;
use crate::negotiation::shape::ClassLookup;
use consensus_base::time::Monotonic;
use cpi::ids::MemberId;
use cpi::resource::{GIB, Quantity};
use cpi::task::TaskDocument;
use cpi::task::job::JobFeatures;
use std::collections::BTreeMap;

/// The server that is assumed while no suitable one is known.
const TYPICAL_SERVER: Quantity =
    Quantity { cpu_milli: 64_000, memory_bytes: 512 * GIB, storage_bytes: 2048 * GIB, chip_milli: 8000 };
/// The most tasks between which a quota on cores is divided, unless the quota also limits chips or running tasks.
const QUOTA_PARTS_MAX: u64 = 8;

impl Wanted<'_> {
    /// The variant's smallest size on one server of the class.
    pub(super) fn floor(&self) -> Quantity {
        self.way.on(self.class.chip.as_ref()).unwrap_or(self.way.base)
    }

    /// For how many such tasks `capacity` has chips.
    fn slots(&self, capacity: &Quantity) -> u64 {
        capacity.chip_milli.checked_div(self.way.in_all(&self.floor()).chip_milli).unwrap_or(0)
    }

    fn within_price(&self, size: &Quantity, hour_micro_max: u64) -> Quantity {
        within_price(size, &self.floor(), self, hour_micro_max)
    }

    /// The most of `range` that the class has room for now, leaving its other free chips as much.
    fn available(&self, range: &Range, request: &RankingRequest<'_>) -> Quantity {
        let part = |capacity| share(capacity, self.floor().chip_milli);
        let idle = Room { free: self.class.free, largest_fit: self.class.largest_fit };
        let must_preempt = !idle.may_fit(&self.floor(), &self.way.in_all(&self.floor()));
        let room = self.reclaimable.filter(|_| must_preempt).unwrap_or(idle);
        let mut free = part(&room.largest_fit);
        if self.way.ranks > 1 {
            free = least(&free, &part(&room.free));
        }
        let size = least(&least(&most(&free, &range.kept), &part(&self.class.per_server)), &range.limit);
        self.within_price(&size, self.hour_micro_max(range, request))
    }

    /// The highest hourly price that the task's own budget pays here.
    fn hour_micro_max(&self, range: &Range, request: &RankingRequest<'_>) -> u64 {
        affordable(request.wishes, range.time, &self.pool.price.currency).unwrap_or(0)
    }

    fn is_affordable(&self, size: &Quantity, range: &Range, request: &RankingRequest<'_>) -> bool {
        self.hour_micro(&self.way.in_all(&most(size, &self.floor()))) <= self.hour_micro_max(range, request)
    }
}

/// The cores for each rank, if the rest of `quota` is divided between the tasks like this one that could start.
fn quota_cores(quota: &Quota, used: &Usage, way: &VariantNeed, slots: impl Iterator<Item = u64>) -> u64 {
    let Some(cores) = quota.cpu_milli else { return u64::MAX };
    let chips = size_range(way)[0].chip_milli.max(1);
    let by_chips = quota.chip_milli.map(|most| most.saturating_sub(used.chip_milli) / chips);
    let by_tasks = quota.running_tasks.map(|most| most.saturating_sub(used.running_tasks));
    let parts = by_chips.into_iter().chain(by_tasks).min().unwrap_or(QUOTA_PARTS_MAX);
    let parts = parts.min(slots.fold(0, u64::saturating_add)).max(1);
    cores.saturating_sub(used.cpu_milli) / parts / u64::from(way.ranks.max(1)) / 1000 * 1000
}

impl Origin {
    /// The classes that suit `way`, if the refusals for which `is_ignored` holds do not count.
    pub(super) fn suitable<'a>(
        &'a self,
        request: &RankingRequest<'_>,
        (way, features): (&'a VariantNeed, JobFeatures),
        project: Option<&Project>,
        is_ignored: fn(Refusal) -> bool,
    ) -> Vec<Wanted<'a>> {
        let found = self.suitable_at(request, (way, features), project, is_ignored);
        found.into_iter().map(|(_, wanted)| wanted).collect()
    }

    /// Like [`Self::suitable`], with each class's region.
    pub(super) fn suitable_at<'a>(
        &'a self,
        request: &RankingRequest<'_>,
        (way, features): (&'a VariantNeed, JobFeatures),
        project: Option<&Project>,
        is_ignored: fn(Refusal) -> bool,
    ) -> Vec<(MemberId, Wanted<'a>)> {
        let (shapes, mut found) = (VariantShapes::default(), Vec::new());
        for (member, region) in self.directory.iter() {
            if !judge(request, features, &shapes, *member, region).err().is_none_or(is_ignored) {
                continue;
            }
            let pools = region.digest.iter().flat_map(|digest| &digest.pools);
            let classes =
                pools.flat_map(|pool| pool.classes.iter().map(move |class| Wanted::new(region, pool, class, way)));
            let fitting = classes.filter(|wanted| {
                let (currency, floor) = (&wanted.pool.price.currency, wanted.floor());
                fit(request, features, region, wanted, ClassLookup::Nothing).err().is_none_or(is_ignored)
                    && project.is_none_or(|it| it.budget_refusal(currency, wanted.hour_micro(&floor)).is_none())
            });
            found.extend(fitting.map(|wanted| (*member, wanted)));
        }
        found
    }

    /// The need to ask with now. `left_ms` is the time until the task's deadline.
    pub(super) fn available(
        &self,
        sizing: &Sizing,
        request: &RankingRequest<'_>,
        features: JobFeatures,
        project: Option<&Project>,
        left_ms: Option<u64>,
    ) -> Need {
        // Capacity digests leave booked servers out.
        if sizing.0.iter().any(|range| range.is_booked) {
            return with_bases(request.need, sizing.0.iter().map(|range| least(&range.limit, &range.ceiling)));
        }

        let floor = sizing.floor(request.need);
        let request = RankingRequest { need: &floor, ..*request };
        let best = |(way, range): (&VariantNeed, &Range)| {
            let mut classes = self.suitable(&request, (way, features), project, |_| false);
            classes.retain(|it| it.pool.ready_in_ms.zip(left_ms).is_none_or(|(ready, left)| ready <= left));
            let sizes = classes.iter().map(|it| (it, it.available(range, &request)));
            let (_, mut size) = sizes.max_by_key(|(it, size)| {
                let chances = (it.is_affordable(size, range, &request), !it.pool.down, it.pool.ready_in_ms.is_none());
                (chances, size.memory_bytes, size.cpu_milli, size.storage_bytes)
            })?;
            if let Some(Project { account, .. }) = project {
                let slots = classes.iter().map(|it| it.slots(&it.class.free));
                size.cpu_milli = size.cpu_milli.min(quota_cores(&account.quota, &account.usage, way, slots));
            }
            Some(most(&size, &range.floor))
        };
        let sizes: Vec<Option<Quantity>> = floor.variants.iter().zip(&sizing.0).map(best).collect();
        if sizes.iter().all(Option::is_none) {
            return floor;
        }
        // A provider may propose a variant for which its digest showed no room.
        with_bases(&floor, sizes.iter().zip(&sizing.0).map(|(size, range)| size.unwrap_or(range.limit)))
    }

    /// A request at the time of the latest digest.
    pub(super) fn sizing_request<'a>(&'a self, need: &'a Need, wishes: &'a Preferences) -> RankingRequest<'a> {
        let latest = self.directory.iter().map(|(_, region)| region.digest_at).max();
        RankingRequest {
            need,
            wishes,
            weights: &self.config.weights,
            scores: &Scores::NotAsked,
            is_booked: false,
            dictionary: self.directory.dictionary(),
            me: self.me,
            now: latest.unwrap_or(Monotonic(0)),
            digest_age_ms_max: self.config.digest_age_ms_max,
            egress_gib_micro: 0,
            verbose: false,
        }
    }

    pub(super) fn project_named(&self, name: &str) -> Option<&Project> {
        self.projects.find(name).map(|id| &self.projects.all[id])
    }
}

/// The share that `way` has of a server of this size.
fn share_of(way: &VariantNeed, server: &Quantity) -> Quantity {
    share(server, size_range(way)[0].chip_milli / u64::from(way.ranks.max(1)))
}

/// The smallest share that `way` has on any of `classes`, so that the task can move between them all.
fn ceiling(way: &VariantNeed, classes: &[Wanted<'_>], funds: &BTreeMap<String, u64>, run_ms: u64) -> Quantity {
    let shares = classes.iter().map(|it| share(&it.class.per_server, it.floor().chip_milli));
    let size = shares.reduce(|a, b| least(&a, &b)).unwrap_or_else(|| share_of(way, &TYPICAL_SERVER));
    let hourly = |it: &Wanted<'_>| {
        let left = funds.get(&it.pool.price.currency).map(|left| u128::from(*left) * 3_600_000);
        left.and_then(|left| u64::try_from(left / u128::from(run_ms.max(1))).ok()).unwrap_or(u64::MAX)
    };
    classes.iter().fold(size, |size, it| it.within_price(&size, hourly(it)))
}

impl Negotiator {
    /// Raises the amounts that `task` omits to its chips' share of a server. A task that is submitted with the result
    /// gets at most that. `funds` is the rest of the project's hard budgets, in millionths by currency.
    pub fn with_shares(
        &self,
        project: &str,
        task: &TaskDocument,
        (need, wishes): (&Need, &Preferences),
        funds: &BTreeMap<String, u64>,
    ) -> Need {
        let booking = self.origin.booking_of(project, task);
        let (request, project) = (self.origin.sizing_request(need, wishes), self.origin.project_named(project));
        let pin = crate::negotiation::volumes::pin_of(task).unwrap_or_default();
        let request = RankingRequest { scores: &pin, ..request };
        let bases = need.variants.iter().enumerate().map(|(variant, way)| {
            let classes =
                self.origin.suitable(&request, (way, task.features()), project, |(_, why)| why.code.is_retryable());
            let mut size = ceiling(way, &classes, funds, RunTime::of(task).total_ms());
            if let Some(Project { account, .. }) = project {
                let slots = classes.iter().map(|it| it.slots(&it.class.total()));
                size.cpu_milli = size.cpu_milli.min(quota_cores(&account.quota, &Usage::default(), way, slots));
            }
            if let Some(booking) = booking {
                size = share_of(way, &booking.server);
            }

            let (mut size, mut base) = (most(&size, &way.base), way.base);
            for (_, amount) in chosen_amounts(task).filter(|(of, _)| *of == variant) {
                *amount.field(&mut base) = *amount.field(&mut size);
            }
            base
        });
        with_bases(need, bases)
    }

    /// The part of `ceiling`, a result of [`Self::with_shares`], that a round would ask for now.
    pub fn available_need(&self, project: &str, document: &[u8], (ceiling, wishes): (&Need, &Preferences)) -> Need {
        let (Some(sizing), Ok(task)) = (Sizing::of(ceiling, document), crate::negotiation::read_document(document))
        else {
            return ceiling.clone();
        };
        let (request, project) = (self.origin.sizing_request(ceiling, wishes), self.origin.project_named(project));
        let pin = crate::negotiation::volumes::pin_of(&task).unwrap_or_default();
        let request = RankingRequest { scores: &pin, ..request };
        self.origin.available(&sizing, &request, task.features(), project, task.deadline.map(|deadline| deadline.ms))
    }
}
