//! The state of one plan at its origin: the request, the regions asked and their replies.

use crate::admission::RunProfile;
use crate::negotiation::cause::Cause;
use crate::negotiation::decision::{Ranked, Refused};
use crate::negotiation::input::PlanRequest;
use crate::negotiation::message::Offer;
use crate::negotiation::planned::PlannedOffer;
use crate::negotiation::region::Region;
use consensus_base::time::Monotonic;
use cpi::ids::{Fence, MemberId};
use std::collections::BTreeMap;

/// A plan being made, or ready to be run.
#[derive(Debug)]
pub(crate) struct Plan {
    pub request: PlanRequest,
    pub profile: RunProfile,
    pub started: Monotonic,
    pub candidates: Vec<Ranked>,
    pub refusals: Vec<Refused>,
    pub causes: BTreeMap<MemberId, Cause>,
    pub unasked: u32,
    pub waiting: BTreeMap<MemberId, Monotonic>,
    pub offers: Vec<PlannedOffer>,
    pub holding: Option<MemberId>,
    pub fence: Fence,
    pub ready: Option<(Ranked, Offer)>,
    pub reported: bool,
}

impl Plan {
    /// Updates a candidate's data term after it reported which inputs it has.
    pub(crate) fn has_contents(&mut self, member: MemberId, region: &Region, now: Monotonic) {
        let missing = region.missing_bytes(&self.request.need, &self.request.wishes, now);
        if let Some(candidate) = self.candidates.iter_mut().find(|candidate| candidate.member == member) {
            candidate.terms.data = region.data_term(missing);
        }
    }
}
