//! The history of the discounts in a seller's tariffs. Receipts have only the discounted price, and tariffs can be edited
//! or deleted, so the seller keeps each version of a buyer's discounts and the buyer fetches a copy.
//!
//! The history is not signed. It explains an amount and never changes one.

use crate::Accounts;
use crate::driver::Error;
use crate::inbox::now;
use crate::service::internal;
use consensus_base::time::Timestamp;
use consensus_billing::period::Charge;
use consensus_billing::receipt::Receipt;
use consensus_billing::rounding::divide;
use consensus_billing::run::Side;
use consensus_billing::tariff::Tariffs;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::MemberId;
use node_mesh::{Endpoint, MeshHandle};
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// By the buyer's region name, as in tariffs.
const GRANTED: Table<String, History> = Table::versioned::<1>(tables::DISCOUNTS).under(b"g");
/// By provider.
const RECEIVED: Table<MemberId, History> = Table::versioned::<1>(tables::DISCOUNTS).under(b"r");
/// Returns what the other region holds for the direction in which it has the requested part.
const HISTORY: Endpoint<Side, History> =
    Endpoint::new("billing.discounts").bytes_max(1 << 10, 2 << 20).timeout(Duration::from_secs(3));
/// 100 %, in millionths of a percent.
const WHOLE: u64 = 100_000_000;

/// A discount in millionths of a percent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(crate) struct Discount(pub u64);

impl Discount {
    /// This discount, followed by another of `permille`.
    pub fn and_permille(self, permille: u32) -> Self {
        let share = WHOLE.saturating_sub(self.0) * 1000_u64.saturating_sub(permille.into()) / 1000;
        Self(WHOLE - share)
    }

    /// An amount before the discount. `None` if the discount is 100 %.
    pub fn undo(self, micro: i128) -> Option<i128> {
        let share = WHOLE.checked_sub(self.0).filter(|share| *share > 0)?;
        Some(divide(micro.saturating_mul(WHOLE.into()), share.into()))
    }
}

/// One tariff's discount.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Span {
    from: Timestamp,
    until: Timestamp,
    currency: String,
    discount: Discount,
}

/// The discounts of the runs that were sold from `since`.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Version {
    since: Timestamp,
    spans: Vec<Span>,
}

/// One seller's discounts for one buyer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct History {
    /// The time up to which it is complete, by the seller's clock.
    pub known_until: Timestamp,
    /// Each pool's versions, oldest first.
    pools: BTreeMap<String, Vec<Version>>,
}

impl History {
    /// The discount at the start of a charge, by the tariffs with which its run was sold.
    pub fn of(&self, receipt: &Receipt, charge: &Charge) -> Discount {
        let sold_at = receipt.charges().next().map_or(charge.from, |first| first.from);
        let versions = self.pools.get(receipt.terms.pool.as_str()).into_iter().flatten();
        let spans = versions.rev().find(|version| version.since <= sold_at).into_iter().flat_map(|it| &it.spans);
        // A revision is dated after the time that it revises.
        let at = if charge.is_revision { sold_at } else { charge.from };
        let mut valid = spans.filter(|span| (span.from..span.until).contains(&at));
        valid
            .find(|span| span.currency == receipt.terms.currency.as_str())
            .map(|span| span.discount)
            .unwrap_or_default()
    }

    /// The spans of a pool that have not ended at `now`.
    fn current(&self, pool: &str, now: Timestamp) -> Vec<Span> {
        let last = self.pools.get(pool).and_then(|versions| versions.last());
        last.into_iter().flat_map(|version| &version.spans).filter(|span| span.until > now).cloned().collect()
    }

    /// Adds a version to each pool whose discounts differ from `pools`, and returns whether there was one.
    fn update(&mut self, mut pools: BTreeMap<String, Vec<Span>>, now: Timestamp) -> bool {
        let names: BTreeSet<String> = self.pools.keys().chain(pools.keys()).cloned().collect();
        let mut is_changed = false;
        for pool in names {
            let spans = pools.remove(&pool).unwrap_or_default();
            if spans != self.current(&pool, now) {
                self.pools.entry(pool).or_default().push(Version { since: now, spans });
                is_changed = true;
            }
        }
        is_changed
    }

    fn merge(&mut self, other: Self) {
        self.known_until = self.known_until.max(other.known_until);
        for (pool, versions) in other.pools {
            let own = self.pools.entry(pool).or_default();
            let all: BTreeMap<_, _> = own.drain(..).chain(versions).map(|it| (it.since, it)).collect();
            own.extend(all.into_values());
        }
    }
}

/// The writes that record the discounts of `tariffs` as current. They must precede the first offer by these tariffs.
pub(crate) fn record(records: &Records, tariffs: &Tariffs) -> Result<RecordBatch, StoreError> {
    let (now, mut batch) = (now(), RecordBatch::default());
    let mut histories: BTreeMap<String, History> = GRANTED.rows(records).collect::<Result<_, _>>()?;
    let mut current: BTreeMap<&str, BTreeMap<String, Vec<Span>>> = BTreeMap::new();
    for tariff in tariffs.iter().filter(|tariff| tariff.span.end > now) {
        for (buyer, percent) in &tariff.discounts {
            let (from, until, currency) = (tariff.span.start, tariff.span.end, tariff.currency.to_string());
            let span = Span { from, until, currency, discount: Discount(*percent) };
            current.entry(buyer).or_default().entry(tariff.pool.clone()).or_default().push(span);
            histories.entry(buyer.clone()).or_default();
        }
    }
    for (buyer, mut history) in histories {
        if history.update(current.remove(buyer.as_str()).unwrap_or_default(), now) {
            GRANTED.put(&mut batch, &buyer, &history);
        }
    }
    Ok(batch)
}

impl Accounts {
    /// The discounts between this region, in the part `side`, and `partner`. Blocking.
    pub(crate) fn discounts(&self, side: Side, partner: MemberId) -> Result<History, StoreError> {
        if side == Side::Buyer && partner != self.me {
            return Ok(RECEIVED.get(&self.store.records, &partner)?.unwrap_or_default());
        }
        let granted = GRANTED.get(&self.store.records, &self.members.region(partner))?;
        Ok(History { known_until: now(), ..granted.unwrap_or_default() })
    }

    /// Serves to each member the discounts to which it is a party.
    pub(crate) fn serve_discounts(&self, mesh: &MeshHandle) {
        mesh.serve(HISTORY, self.clone(), |accounts, from, side| async move {
            accounts.query(move |this| this.discounts(side, from).map_err(internal)).await.map_err(|error| error.detail)
        });
    }

    /// Updates this region's copy of the discounts that `provider` has granted it.
    pub(crate) async fn fetch_discounts(&self, mesh: &MeshHandle, provider: MemberId) -> Result<(), Error> {
        let fetched = mesh.call(HISTORY, provider, &Side::Provider).await?;
        let mut history = self.discounts(Side::Buyer, provider)?;
        history.merge(fetched);
        Ok(RECEIVED.store(&self.store.records, &provider, &history).await?)
    }

    /// After a restore, takes back the versions that `buyer` holds. The restored tariffs stay the current ones.
    pub(crate) async fn recover_discounts(&self, mesh: &MeshHandle, buyer: MemberId) -> Result<(), Error> {
        let fetched = mesh.call(HISTORY, buyer, &Side::Buyer).await?;
        if fetched.pools.is_empty() {
            return Ok(());
        }
        let (mut history, now) = (self.discounts(Side::Provider, buyer)?, now());
        let current = history.pools.keys().map(|pool| (pool.clone(), history.current(pool, now))).collect();
        history.merge(fetched);
        history.update(current, now);
        Ok(GRANTED.store(&self.store.records, &self.members.region(buyer), &history).await?)
    }
}

node_storage::stored_tables!(json: GRANTED, RECEIVED);

#[cfg(test)]
golden::calls!(HISTORY);
