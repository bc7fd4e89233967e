//! Keeps other regions off capacity that nobody has priced.
//!
//! In a federation in which nobody has ever charged, a pool without a price is free. Once a member is seen to charge, a
//! guest's work needs a price that an operator has stated, which may be 0: a chip price if it has chips, and else a core
//! price. A pool that has neither is *unpriced*, and other regions see it as cordoned.
//!
//! That members charge is never forgotten, and the node stores it. So a pool does not open while the only member that
//! charges is offline, restarts, or is between two tariffs.

use super::{Provider, Refusal, refuse};
use crate::catalogue::{Catalogue, PoolTerms};
use crate::negotiation::class_price::ClassPrice;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{MissingPrices, PoolSpec, PriceList, Quantity, StatedPrice};

const UNPRICED_RETRY_MS: u64 = 60_000;
const UNKNOWN_RETRY_MS: u64 = 500;

/// What this region knows about the use of money in its federation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Trade {
    /// It has not read another member's catalogue since it started.
    #[default]
    Unknown,
    /// Nobody has charged so far.
    Free,
    /// A member charges, or has charged.
    Charging,
}

/// Whether a pool shows that members charge. One that waits for a price does, so the news also spreads without its source.
fn shows_charging(price: &PriceList, terms: &PoolTerms) -> bool {
    let mut prices = terms.class_prices.values().copied().chain([ClassPrice::from(price)]);
    prices.any(|price| price != ClassPrice::default()) || terms.egress_gib_micro > 0 || terms.is_unpriced
}

/// Whether the pool has servers with chips, or may get some because its servers are not known yet.
fn may_have_chips(pool: &PoolSpec) -> bool {
    pool.classes.is_empty() || pool.classes.iter().any(|class| class.per_server.chip_milli > 0)
}

fn is_all_missing(pool: &PoolSpec, missing: MissingPrices) -> bool {
    missing.cores && (missing.chips || !may_have_chips(pool))
}

impl Provider {
    /// Whether a member of the federation is known to charge, or to have charged.
    pub fn members_charge(&self) -> bool {
        self.trade == Trade::Charging
    }

    /// Whether `causeway pool change` can change a pool.
    pub fn is_changeable(&self, pool: &str) -> bool {
        self.details.get(pool).is_some_and(|details| details.is_changeable)
    }

    pub(in crate::negotiation) fn set_members_charge(&mut self) {
        self.trade = Trade::Charging;
        self.changes += u64::from(!self.restrictions.missing_prices.is_empty());
    }

    /// Learns from another member's catalogue whether members charge.
    pub(in crate::negotiation) fn note_prices_of_peer(&mut self, catalogue: &Catalogue) {
        if self.members_charge() {
            return;
        }

        if catalogue.pools.iter().any(|pool| shows_charging(&pool.price, &pool.terms)) {
            self.set_members_charge();
        } else if self.trade == Trade::Unknown {
            self.trade = Trade::Free;
            self.note_own_prices();
        }
    }

    /// Learns from this region's pools whether members charge. A region without partners has no guests to decline.
    pub(super) fn note_own_prices(&mut self) {
        let charges = |pool: &PoolSpec| shows_charging(&pool.price, &self.scheduled_terms(&pool.name));
        if self.trade == Trade::Free && self.capacity.specs().any(charges) {
            self.set_members_charge();
        }
    }

    /// The prices that neither the pool's definition nor a tariff, a signal or a series states.
    fn unstated_prices(&self, pool: &str, has_tariff: bool) -> MissingPrices {
        let Some(defined) = self.restrictions.missing_prices.get(pool).filter(|_| !has_tariff) else {
            return MissingPrices::default();
        };

        let signal = self.current_signal(pool);
        let signalled = StatedPrice {
            currency: String::new(),
            cpu_core_hour_micro: signal.cpu_core_hour_micro,
            memory_gib_hour_micro: signal.memory_gib_hour_micro,
            chip_hour_micro: signal.chip_hour_micro,
        };
        let signalled = signalled.missing();
        MissingPrices { cores: defined.cores && signalled.cores, chips: defined.chips && signalled.chips }
    }

    /// Whether the pool would take no guests even with a price. Its lack of one is then not worth reporting.
    fn is_closed_to_guests(&self, pool: &PoolSpec) -> bool {
        pool.cordoned
            || self.restrictions.closed_pools.contains(&pool.name)
            || self.restrictions.own_only_pools.contains_key(&pool.name)
            || self.config.provider.own_only_pools.contains_key(&pool.name)
    }

    /// Adds to a pool's listed `terms` what it declines for lack of a price.
    pub(super) fn add_missing_prices(&self, pool: &str, terms: &mut PoolTerms) {
        if !self.members_charge() || terms.is_unpriced {
            return;
        }

        let missing = self.unstated_prices(pool, self.is_listed_by_tariff(pool));
        if missing == MissingPrices::default() {
            return;
        }

        let Some(spec) = self.capacity.specs().find(|spec| spec.name == pool) else { return };
        if self.is_closed_to_guests(spec) {
            return;
        }

        if is_all_missing(spec, missing) {
            terms.is_unpriced = true;
        } else {
            terms.missing_prices = MissingPrices { chips: missing.chips && may_have_chips(spec), ..missing };
        }
    }

    /// Checks that the pool has a price for `buyer` at `at`: for work of this `size`, or without one, for any work.
    pub(super) fn check_priced(
        &self,
        buyer: MemberId,
        pool: &PoolSpec,
        size: Option<&Quantity>,
        at: Timestamp,
    ) -> Result<(), Refusal> {
        if buyer == self.me {
            return Ok(());
        }

        let name = &pool.name;
        let unpriced = || {
            let detail = format!("pool {name} has no valid tariff or price, and accepts no guests until it has one");
            Refusal::new(Reason::new(ReasonCode::PoolCordoned, detail), UNPRICED_RETRY_MS)
        };
        if self.unpriced_from(pool, at) == Some(at) {
            return Err(unpriced());
        }

        let missing = self.unstated_prices(name, self.has_tariff_at(name, at));
        let refusal = match size.and_then(|size| missing.for_size(size)) {
            _ if is_all_missing(pool, missing) => unpriced(),
            Some(unit) => {
                refuse(ReasonCode::PolicyRefused, format!("pool {name} has no {unit} price, which this work needs"))
            }
            None => return Ok(()),
        };
        match self.trade {
            Trade::Charging => Err(refusal),
            Trade::Free => Ok(()),
            Trade::Unknown => {
                let detail = format!("pool {name} has no price, and its node is still reading its partners' prices");
                Err(Refusal::new(Reason::new(ReasonCode::PoolCordoned, detail), UNKNOWN_RETRY_MS))
            }
        }
    }
}
