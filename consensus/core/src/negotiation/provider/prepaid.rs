//! Declines a buyer whose prepaid balance and credit limit do not cover a run. The code blames the submitter, so such a
//! decline does not count against this region's credit score.

use super::{Provider, Refusal};
use crate::negotiation::cost::{RunTime, amount_in_words, price_of};
use crate::negotiation::target::Target;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};

/// Suggested retry delay, in ms.
const RETRY_MS: u64 = 5_000;

impl Provider {
    /// Checks that `buyer` has `needed_micro` left.
    pub(super) fn check_funds(&self, buyer: MemberId, currency: &str, needed_micro: u64) -> Result<(), Refusal> {
        let left = self.buyer_funds.get(&buyer).and_then(|funds| funds.get(currency));
        let Some(left) = left.filter(|left| **left < needed_micro) else { return Ok(()) };
        let name = |member: MemberId| {
            let place = self.accounts.get(&member).and_then(|account| account.place.as_ref());
            place.map_or_else(|| member.to_string(), |place| place.region.to_string())
        };
        let (buyer, seller, left) = (name(buyer), name(self.me), amount_in_words(*left, currency));
        let detail = format!(
            "the prepaid balance and credit limit of {buyer} at {seller} leave {left} for new runs, too little for this \
            one and its grace period; pay {seller} in advance or ask it for more credit (see `causeway balance list`)"
        );
        Err(Refusal::new(Reason::new(ReasonCode::BudgetExceeded, detail), RETRY_MS))
    }

    /// Checks that `buyer` can pay for a run to start and stop, and deducts that. Only a request to commit has the
    /// document, and so the grace period.
    pub(super) fn take_funds(
        &mut self,
        buyer: MemberId,
        (target, price_hour_micro): (&Target, u64),
        time: RunTime,
    ) -> Result<(), Refusal> {
        let Some((pool, _)) = self.capacity.find(target).filter(|_| self.buyer_funds.contains_key(&buyer)) else {
            return Ok(());
        };
        let currency = &self.capacity.pool(pool).price.currency;
        let needed_micro = price_of(price_hour_micro, time.start_ms());
        self.check_funds(buyer, currency, needed_micro)?;
        if let Some(left) = self.buyer_funds.get_mut(&buyer).and_then(|funds| funds.get_mut(currency)) {
            *left -= needed_micro;
        }
        Ok(())
    }
}
