//! The provider's part in lasting volumes: their admission and price, and the runs that use one.

use super::Provider;
use crate::negotiation::document::read_document;
use crate::negotiation::message::AskMode;
use crate::negotiation::need::Need;
use crate::negotiation::record::LeasePhase;
use crate::negotiation::volumes::sites_of;
use consensus_base::time::Timestamp;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use cpi::task::{OnPartition, TaskDocument};

/// A volume has no known end, so it gets the highest price of this many ms.
const PRICED_MS: u64 = 31 * 86_400_000;
/// A prepaid buyer must be able to pay for this many hours.
const COVERED_HOURS: u64 = 24;

impl Provider {
    /// The hourly price and the currency of a volume that `from` keeps in `pool`. Refuses a member whose tasks the
    /// pool would refuse.
    pub fn volume_price(
        &self,
        from: MemberId,
        pool: &str,
        size_bytes: u64,
        at: Timestamp,
    ) -> Result<(u64, String), Reason> {
        let need = Need {
            variants: Vec::new(),
            max_runtime_ms: 0,
            input_bytes: 0,
            residency: Vec::new(),
            priority: 0,
            on_partition: OnPartition::Stop,
        };
        self.check(from, TaskId([0; 16]), &need, AskMode::Quote).map_err(|refusal| refusal.reason)?;
        let price = self.storage_price(from, pool, size_bytes, at)?;

        let is_cordoned = self.capacity.specs().any(|spec| spec.name == pool && spec.cordoned);
        if is_cordoned || self.restrictions.closed_pools.contains(pool) {
            return Err(Reason::new(ReasonCode::PoolCordoned, format!("pool {pool} is cordoned")));
        }
        if let Some(spec) = self.capacity.specs().find(|spec| spec.name == pool) {
            self.check_priced(from, spec, None, at).map_err(|refusal| refusal.reason)?;
        }
        Ok(price)
    }

    /// Like [`Self::volume_price`], for data that is stored whether or not the pool and the region take new work.
    pub fn storage_price(
        &self,
        from: MemberId,
        pool: &str,
        size_bytes: u64,
        at: Timestamp,
    ) -> Result<(u64, String), Reason> {
        self.check_origin(from).map_err(|refusal| refusal.reason)?;

        let spec = self.capacity.specs().find(|spec| spec.name == pool);
        let spec = spec.ok_or_else(|| Reason::new(ReasonCode::AdapterDown, format!("pool {pool} is not available")))?;
        let own_only = self.config.provider.own_only_pools.get(pool).or(self.restrictions.own_only_pools.get(pool));
        if let Some(why) = own_only.filter(|_| from != self.me) {
            return Err(Reason::new(
                ReasonCode::PolicyRefused,
                format!("pool {pool} serves only its own region: {why}"),
            ));
        }
        if from != self.me && self.unpriced_from(spec, at) == Some(at) {
            return Err(Reason::new(ReasonCode::PoolCordoned, format!("pool {pool} has no valid tariff")));
        }

        let size = Quantity { storage_bytes: size_bytes, ..Quantity::default() };
        let prices = spec.classes.iter().filter_map(|it| self.scheduled_price(spec, it, from, &size, (at, PRICED_MS)));
        let (price, currency) = (prices.max().unwrap_or(0), &spec.price.currency);
        self.check_funds(from, currency, price.saturating_mul(COVERED_HOURS)).map_err(|refusal| refusal.reason)?;
        Ok((price, currency.clone()))
    }

    /// What `buyer` pays for one GiB that leaves `pool`, and the currency. `None` if that is free.
    pub fn egress_price(&self, buyer: MemberId, pool: &str, at: Timestamp) -> Option<(u64, String)> {
        let place = self.accounts.get(&buyer).and_then(|account| account.place.as_ref());
        let price = self.schedule_of(pool)?.egress_gib_micro(place.map_or("", |place| place.region.as_str()), at);
        let spec = self.capacity.specs().find(|spec| spec.name == pool)?;
        (price > 0 && buyer != self.me).then(|| (price, spec.price.currency.clone()))
    }

    /// The task of a run that uses `volume` and has not ended.
    pub fn task_with_volume(&self, volume: TaskId) -> Option<TaskId> {
        let mut open = self.leases.iter().filter(|(_, lease)| lease.record.phase != LeasePhase::Ended);
        let (attempt, _) = open.find(|(_, lease)| {
            let document = &lease.record.document;
            let has_volume = |task: TaskDocument| sites_of(&task).any(|site| site.id == volume);

            lease.record.facts.profile.needs.has_fixed_site && read_document(document).is_ok_and(has_volume)
        })?;
        Some(attempt.task)
    }
}
