//! Ends the holds of a user's plans, so that capacity which is held for a user never keeps that user's next request out.

use crate::admission::Pseudonym;
use crate::negotiation::message::{Attempt, Message, Offer};
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::region::Region;
use crate::negotiation::shape::BestPlace;
use consensus_base::time::Now;
use cpi::ids::PlanId;
use std::sync::Arc;

impl Negotiator {
    /// Whether the first choice of `plan` is still held.
    pub fn is_plan_held(&self, now: Now, plan: PlanId) -> bool {
        let Some(plan) = self.origin.plans.get(&plan) else { return false };

        // The hold began after the plan, so it lasts at least until then.
        plan.ready.as_ref().is_some_and(|(_, offer)| now.mono < plan.started.plus_ms(offer.hold_ms))
    }

    /// Releases what the plans of `user` hold, apart from `kept`. They can still be run if their place stays free.
    pub fn release_holds(&mut self, user: Pseudonym, kept: Option<PlanId>) {
        for (id, plan) in &mut self.origin.plans {
            let is_own = plan.profile.guest.is_some_and(|guest| guest.pseudonym == Some(user));
            let Some((candidate, offer)) = &mut plan.ready else { continue };
            if !is_own || offer.hold_ms == 0 || kept == Some(*id) {
                continue;
            }

            self.out.send(candidate.member, Message::Release(Attempt { task: offer.task, fence: offer.fence }));
            if let Some(region) = self.origin.directory.get_mut(candidate.member) {
                show_as_free(region, offer);
            }

            // A provider refuses the award of an attempt that was released.
            offer.fence.attempt += 1;
            offer.hold_ms = 0;
        }
    }
}

/// The region's digest may count the hold, and the user's next request is ranked before a new one arrives. If it did not
/// count it, the region looks emptier than it is, which costs at most one decline.
fn show_as_free(region: &mut Region, offer: &Offer) {
    region.give_back(&offer.target, &offer.quantity);

    let Some(digest) = region.digest.as_mut().map(Arc::make_mut) else { return };
    let classes = digest.pools.iter().flat_map(|pool| pool.classes.iter().map(move |class| (&pool.name, class)));
    let found =
        classes.enumerate().find(|(_, (pool, class))| **pool == offer.target.pool && class.name == offer.target.class);
    let Some((position, (_, class))) = found else { return };

    let place = BestPlace { added: 0, left: 0, class: u8::try_from(position).unwrap_or(u8::MAX) };
    let room = class.largest_fit;
    for listed in digest.shapes.iter_mut().filter(|listed| room.fits(&listed.shape.quantity())) {
        listed.best.get_or_insert(place);
    }
}
