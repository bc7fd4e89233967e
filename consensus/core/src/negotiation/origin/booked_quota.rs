//! Bookings under projects' quotas. A booking counts with all its cores and chips while it lasts, and its tasks with none.

use super::Origin;
use super::projects::class_at;
use crate::negotiation::amount::total_of;
use crate::negotiation::booking::{Booking, BookingOrder};
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::quota::{IMMINENT_MS, Usage};
use crate::negotiation::target::Target;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use std::collections::BTreeMap;

impl Origin {
    /// Adds the bookings that are active at `now` to their projects' use, in place of the earlier ones.
    pub(super) fn count_bookings(&mut self, now: Timestamp, bookings: &BTreeMap<(String, String), Booking>) {
        let mut active = BTreeMap::<_, Quantity>::new();
        for ((project, _), booking) in bookings {
            if booking.from() <= now && !booking.is_over(now) {
                let sum = active.entry(self.projects.intern(project)).or_default();
                *sum = sum.saturating_add(&booking.size());
            }
        }

        for id in 0..self.projects.all.len() {
            let project = &mut self.projects.all[id];
            let booked = active.remove(&id).unwrap_or_default();
            let before = std::mem::replace(&mut project.booked, booked);
            if before != booked {
                project.account.usage = project.account.usage.without(&before).with(&booked);
                self.release_held(id);
            }
        }
    }

    /// The servers of an order, by its provider's catalogue.
    fn ordered_size(&self, provider: MemberId, order: &BookingOrder) -> Option<Quantity> {
        let target = Target { variant: 0, pool: order.pool.as_str().into(), class: order.class.as_str().into() };
        let (class, _) = class_at(self.directory.get(provider)?, &target)?;
        Some(total_of(&class.per_server, order.servers))
    }

    /// The servers of those `orders` that cover the time `at`.
    fn ordered_at(&self, orders: &[(MemberId, BookingOrder)], at: Timestamp) -> Quantity {
        let covering = orders.iter().filter(|(_, order)| order.from <= at && at < order.until);
        let sizes = covering.filter_map(|(provider, order)| self.ordered_size(*provider, order));
        sizes.fold(Quantity::default(), |sum, size| sum.saturating_add(&size))
    }
}

impl Negotiator {
    /// Why a project's quota has no room for `order` at some time, beside its `others`.
    pub fn booking_quota_refusal(
        &self,
        now: Timestamp,
        project: &str,
        (provider, order): (MemberId, &BookingOrder),
        others: &[(MemberId, BookingOrder)],
    ) -> Option<Reason> {
        let origin = &self.origin;
        let project = &origin.projects.all[origin.projects.find(project)?];
        let quota = &project.account.quota;
        quota.cpu_milli.or(quota.chip_milli)?;

        let Some(size) = origin.ordered_size(provider, order) else {
            let detail = "the provider lists no such pool and server class, so the quota cannot be checked";
            return Some(Reason::new(ReasonCode::ChipUnavailable, detail));
        };
        let needed = Usage::default().with(&size);

        // The use is highest when one of the bookings begins.
        let later = others.iter().map(|(_, other)| other.from).filter(|from| (order.from..order.until).contains(from));
        for at in later.chain([order.from]) {
            let is_imminent = at.0 <= now.0.saturating_add(IMMINENT_MS);
            let runs = if is_imminent { project.account.usage.without(&project.booked) } else { Usage::default() };
            let used = runs.with(&origin.ordered_at(others, at));

            if let Some(limit) = quota.exceeded(&used, &needed) {
                let detail =
                    quota.describe_for(format_args!("project {}", project.name), limit, &used, &needed, "booking");
                return Some(Reason::new(ReasonCode::QuotaExceeded, detail));
            }
        }
        None
    }
}
