//! Finds the prices that pools lack, and stores the two facts that decide whether such a pool declines guests: whether
//! members charge, and whether the pool is *given away*.
//!
//! A migration can ask that the pools keep their terms. Each pool's prices are then recorded at the next start, and one
//! that is absent counts as 0 until the operator changes them. Earlier releases stored an absent price as 0, so a 0
//! from before the upgrade is reported for as long as it stays.

use super::manager::{Plugins, lock};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::resource::{MissingPrices, StatedPrice};
use node_config::Pool;
use node_storage::{Table, tables};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

/// Present once a member has been seen to charge.
const MEMBERS_CHARGE: Table<(), bool> = Table::json(tables::POOL_PRICE_TERMS).under(b"charging");
/// The request that the pools keep their terms.
const KEEP_TERMS: Table<(), bool> = Table::json(tables::POOL_PRICE_TERMS).under(b"keep");
/// The prices of the pools that keep their terms.
const KEPT_PRICES: Table<String, StatedPrice> = Table::json(tables::POOL_PRICE_TERMS).under(b"pool/");

pub(super) struct PriceTerms {
    records: Records,
    /// The rows of [`KEPT_PRICES`].
    kept: Mutex<BTreeMap<String, StatedPrice>>,
}

/// Whether `current` has a price that nobody may have chosen: it is unchanged since the upgrade, or still has a 0 of then.
fn is_inherited(kept: &StatedPrice, current: &StatedPrice) -> bool {
    let cores = (kept.cpu_core_hour_micro, current.cpu_core_hour_micro);
    let chips = (kept.chip_hour_micro, current.chip_hour_micro);

    kept == current || [cores, chips].contains(&(Some(0), Some(0)))
}

impl PriceTerms {
    pub fn new(records: Records) -> Self {
        Self { records, kept: Mutex::default() }
    }

    /// Reads the kept prices, and returns the batch that records new ones and deletes those that no longer apply.
    fn load(&self, pools: &[Pool]) -> Result<RecordBatch, StoreError> {
        let current: BTreeMap<_, _> = pools.iter().map(|pool| (pool.name.clone(), pool.price.clone())).collect();
        let mut kept = BTreeMap::new();
        let mut batch = RecordBatch::default();

        for row in KEPT_PRICES.rows(&self.records) {
            let (pool, price) = row?;
            if current.get(&pool).is_some_and(|current| is_inherited(&price, current)) {
                kept.insert(pool, price);
            } else {
                KEPT_PRICES.set(&mut batch, &pool, None);
            }
        }

        if KEEP_TERMS.get(&self.records, &())?.is_some() {
            KEEP_TERMS.set(&mut batch, &(), None);
            for (pool, price) in &current {
                KEPT_PRICES.put(&mut batch, pool, price);
            }
            kept = current;
        }

        *lock(&self.kept) = kept;
        Ok(batch)
    }

    fn is_kept(&self, pool: &Pool) -> bool {
        lock(&self.kept).get(&pool.name) == Some(&pool.price)
    }

    /// The names of those of `pools` that have a price from before the upgrade.
    fn inherited(&self, pools: &[Pool]) -> BTreeSet<String> {
        let kept = lock(&self.kept);
        let pools = pools.iter().filter(|pool| kept.get(&pool.name).is_some_and(|old| is_inherited(old, &pool.price)));
        pools.map(|pool| pool.name.clone()).collect()
    }

    /// The prices that each of `pools` lacks, if any.
    pub fn missing(&self, pools: &[Pool]) -> BTreeMap<String, MissingPrices> {
        let changed = pools.iter().filter(|pool| !self.is_kept(pool));
        let missing = changed.map(|pool| (pool.name.clone(), pool.price.missing()));
        missing.filter(|(_, missing)| *missing != MissingPrices::default()).collect()
    }
}

impl Plugins {
    /// Settles which pools keep their terms, and returns whether members are known to charge. Call it once all pools are
    /// restored, and before [`Self::initial_restrictions`].
    pub async fn restore_price_terms(&self) -> Result<bool, StoreError> {
        let terms = &self.price_terms;
        let batch = terms.load(&self.current_config().pools)?;
        if !batch.is_empty() {
            terms.records.commit(batch).await?;
        }
        Ok(MEMBERS_CHARGE.get(&terms.records, &())?.is_some())
    }

    /// Stores that members charge, unless that is stored already.
    pub async fn store_members_charge(&self) -> Result<(), StoreError> {
        let records = &self.price_terms.records;
        if MEMBERS_CHARGE.get(records, &())?.is_none() {
            let mut batch = RecordBatch::default();
            MEMBERS_CHARGE.put(&mut batch, &(), &true);
            records.commit(batch).await?;
        }
        Ok(())
    }

    /// The pools that keep their terms, so that a price of 0 may be one that nobody chose.
    pub fn pools_with_kept_terms(&self) -> BTreeSet<String> {
        self.price_terms.inherited(&lock(&self.config).pools)
    }

    /// The stated prices of a plugin's pools, apart from those that are defined at run time.
    pub(super) fn stated_prices_of(&self, plugin: &str) -> BTreeMap<String, StatedPrice> {
        let stored = self.stored();
        let config = lock(&self.config);
        let pools = config.pools.iter().filter(|pool| pool.backend == plugin && !stored.pools.contains_key(&pool.name));
        pools.map(|pool| (pool.name.clone(), pool.price.clone())).collect()
    }
}

node_storage::stored_tables!(json: MEMBERS_CHARGE, KEEP_TERMS, KEPT_PRICES);

#[cfg(test)]
mod tests {
    use super::*;
    use node_api::pool_definitions::PoolDefinition;

    fn pool(name: &str, chip_hour_micro: Option<u64>) -> Pool {
        let spec = PoolDefinition::new("local".to_owned(), Vec::new()).to_spec(name);
        Pool { price: StatedPrice { chip_hour_micro, ..StatedPrice::default() }, ..Pool::new(spec) }
    }

    /// The names of the pools that lack a price after a start with `pools`.
    fn lacking_after_start(records: &Records, pools: &[Pool]) -> Vec<String> {
        let terms = PriceTerms::new(records.clone());
        records.write_unsynced(terms.load(pools).unwrap()).unwrap();
        terms.missing(pools).into_keys().collect()
    }

    #[test]
    fn only_the_pools_of_the_first_start_keep_their_terms_and_only_until_their_prices_change() {
        let folder = tempfile::tempdir().unwrap();
        let records = Records::open(&folder.path().join("records")).unwrap();
        let mut batch = RecordBatch::default();
        KEEP_TERMS.put(&mut batch, &(), &true);
        records.write_unsynced(batch).unwrap();

        assert!(lacking_after_start(&records, &[pool("old", None)]).is_empty());
        assert_eq!(lacking_after_start(&records, &[pool("old", None), pool("new", None)]), ["new"]);
        assert_eq!(lacking_after_start(&records, &[pool("old", Some(5))]), ["old"]);
        assert_eq!(lacking_after_start(&records, &[pool("old", None)]), ["old"]);
    }

    #[test]
    fn a_zero_from_before_the_upgrade_is_reported_until_it_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let records = Records::open(&folder.path().join("records")).unwrap();
        let mut batch = RecordBatch::default();
        KEEP_TERMS.put(&mut batch, &(), &true);
        records.write_unsynced(batch).unwrap();

        let is_reported_after_start = |core_micro: u64, chip_micro: u64| {
            let mut pools = [pool("old", Some(chip_micro))];
            pools[0].price.cpu_core_hour_micro = Some(core_micro);

            let terms = PriceTerms::new(records.clone());
            records.write_unsynced(terms.load(&pools).unwrap()).unwrap();
            terms.inherited(&pools).contains("old")
        };

        assert!(is_reported_after_start(0, 0));
        assert!(is_reported_after_start(0, 5));
        assert!(!is_reported_after_start(1, 5));
        assert!(!is_reported_after_start(0, 5));
    }
}
