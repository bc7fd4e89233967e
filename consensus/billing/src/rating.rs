//! Rating: turns a run's usage into an amount, by the terms of the provider's signed acceptance.

use crate::money::{Currency, Money, MoneyError};
use cpi::ids::LeaseId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

pub(crate) const HOUR_MS: u128 = 3_600_000;

/// What provider and buyer agreed at the award. Each keeps its own copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The lease.
    pub lease: LeaseId,
    /// The provider's pool.
    pub pool: SmolStr,
    /// The server class in that pool.
    pub class: SmolStr,
    /// The price of the whole lease for one hour, in millionths.
    pub price_hour_micro: u64,
    /// The currency of the price.
    pub currency: Currency,
}

impl Terms {
    /// The price of `ms` milliseconds, rounded up to a millionth.
    pub fn price(&self, ms: u64) -> Result<Money, MoneyError> {
        let micro = (u128::from(self.price_hour_micro) * u128::from(ms)).div_ceil(HOUR_MS);
        Money::new(i128::try_from(micro).map_err(|_| MoneyError::Overflow)?, self.currency.clone())
    }

    /// The amount for `usage`.
    pub fn rate(&self, usage: &Usage) -> Result<Money, MoneyError> {
        self.price(usage.billed_ms())
    }
}

/// Why time is not charged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FreeReason {
    /// Waiting in the platform's queue, fetching inputs and storing results.
    Staging,
    /// Frozen because the lease had expired.
    Frozen,
    /// The provider's node was down, and the run may have been frozen.
    Unmetered,
    /// The buyer had given the run up, so its result did not count.
    Superseded,
    /// The run failed or was evicted through the provider's fault.
    ProviderFault,
}

impl FreeReason {
    /// All reasons, in the order of their declaration.
    pub const ALL: [Self; 5] = [Self::Staging, Self::Frozen, Self::Unmetered, Self::Superseded, Self::ProviderFault];

    /// The stable name used in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Staging => "staging",
            Self::Frozen => "frozen",
            Self::Unmetered => "unmetered",
            Self::Superseded => "superseded",
            Self::ProviderFault => "provider_fault",
        }
    }
}

/// A run's usage since its lease was bound. The four durations do not overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Usage {
    /// Time in which the program ran.
    pub running_ms: u64,
    /// See [`FreeReason::Staging`].
    pub staging_ms: u64,
    /// See [`FreeReason::Frozen`].
    pub frozen_ms: u64,
    /// See [`FreeReason::Unmetered`].
    pub unmetered_ms: u64,
    /// Why the running time is free too, if it is.
    pub waived: Option<FreeReason>,
    /// Processor time as the backend measured it; 0 before the end.
    pub cpu_ms: u64,
    /// Peak memory use as the backend measured it; 0 before the end.
    pub memory_peak_bytes: u64,
    /// Size of the outputs and logs, with the output of streams if egress has a price; 0 before the end.
    pub result_bytes: u64,
    /// Bytes of outputs and logs that were sent to other regions.
    pub egress_bytes: u64,
    /// Size of the volumes in the platform's own storage, which the leased capacity does not include.
    pub volume_bytes: u64,
}

impl Usage {
    /// The time that is charged.
    pub fn billed_ms(&self) -> u64 {
        if self.waived.is_some() { 0 } else { self.running_ms }
    }

    /// The whole time that is covered.
    pub fn total_ms(&self) -> u64 {
        [self.staging_ms, self.frozen_ms, self.unmetered_ms].into_iter().fold(self.running_ms, u64::saturating_add)
    }

    /// The time that is not charged, by reason.
    pub fn free(&self) -> impl Iterator<Item = (FreeReason, u64)> {
        let periods = [
            (FreeReason::Staging, self.staging_ms),
            (FreeReason::Frozen, self.frozen_ms),
            (FreeReason::Unmetered, self.unmetered_ms),
        ];
        periods.into_iter().filter(|(_, ms)| *ms > 0).chain(self.waived.map(|reason| (reason, self.running_ms)))
    }
}
