//! The stored pools and partners, and what follows from them for the backends. Rows are JSON, keyed by name.

use crate::partners::Partner;
use crate::pools::{Provenance, Submission};
use consensus_store::{RecordBatch, Records, StoreError, Table};
use jiff::civil::Date;
use node_api::collection::ClassField;
use node_api::partners::PartnerState;
use node_api::pool_definitions::{PoolDefinitionView, PoolLifeCycle, PoolSource};
use node_storage::tables::{PARTNERS, POOL_COLLECTION, POOL_DEFINITIONS};
use node_supply::plugins::{Plugins, StoredPools, StoredPoolsError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Why the stored pools cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The records cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A row cannot be decoded. Skipping it could put a suspended partner back to work.
    #[error("the stored pool or partner {0} is damaged or was written by a later release")]
    Row(String),
    /// A backend did not accept the pools.
    #[error(transparent)]
    Backend(#[from] StoredPoolsError),
}

/// Gives the stored pools to the backends, and starts the built-in ones. Call it before the negotiator starts.
pub async fn restore(records: &Records, plugins: &Plugins) -> Result<(), RestoreError> {
    let state = State::load(records, plugins)?;
    for (pool, problem) in &state.invalid {
        tracing::error!(pool, problem, "skipping a stored pool that conflicts with the configuration");
    }
    Ok(plugins.set_stored(state.stored_pools(today())).await?)
}

/// The date in UTC.
pub(crate) fn today() -> Date {
    jiff::tz::Offset::UTC.to_datetime(jiff::Timestamp::now()).date()
}

pub(crate) fn now() -> String {
    format!("{:.0}", jiff::Timestamp::now())
}

pub(crate) fn now_ms() -> u64 {
    jiff::Timestamp::now().as_millisecond().max(0).cast_unsigned()
}

type Rows<T> = BTreeMap<String, Arc<T>>;

/// Tables, each with the prefix of its keys.
const PROVENANCE: (Table, &str) = (POOL_COLLECTION, "pool/");
const SUBMISSIONS: (Table, &str) = (POOL_COLLECTION, "submission/");
const PRECEDENCE_KEY: &[u8] = b"precedence";

/// Clones share their rows. Pools and partners are never removed: a pool is retired, and a partner is ended.
#[derive(Clone)]
pub(crate) struct State {
    pub(crate) pools: Rows<PoolDefinitionView>,
    pub(crate) partners: Rows<Partner>,
    /// By pool.
    pub(crate) provenance: Rows<Provenance>,
    pub(crate) submissions: Rows<Submission>,
    /// The sources that win conflicts, strongest first.
    pub(crate) precedence: Vec<PoolSource>,
    /// Pools that the configuration no longer allows, each with the reason.
    invalid: BTreeMap<String, String>,
}

fn load<T: DeserializeOwned>(records: &Records, (table, prefix): (Table, &str)) -> Result<Rows<T>, RestoreError> {
    let until = [prefix.as_bytes(), &[u8::MAX]].concat();
    let rows = records.scan(table, prefix.as_bytes(), Some(&until), usize::MAX)?.into_iter().map(|(key, row)| {
        let name = String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
        let row = serde_json::from_slice(&row).map_err(|_| RestoreError::Row(name.clone()))?;
        Ok((name, Arc::new(row)))
    });
    rows.collect()
}

fn put_changed<T: Serialize>(
    batch: &mut RecordBatch,
    (table, prefix): (Table, &str),
    before: &Rows<T>,
    after: &Rows<T>,
) {
    let key = |name: &str| format!("{prefix}{name}").into_bytes();
    before.keys().filter(|name| !after.contains_key(*name)).for_each(|name| batch.delete(table, &key(name)));
    for (name, row) in after.iter().filter(|(name, row)| !before.get(*name).is_some_and(|old| Arc::ptr_eq(old, row))) {
        batch.put(table, &key(name), &serde_json::to_vec(row).expect("a row has only plain fields"));
    }
}

impl State {
    pub(crate) fn load(records: &Records, plugins: &Plugins) -> Result<Self, RestoreError> {
        let (pools, partners) = (load(records, (POOL_DEFINITIONS, ""))?, load(records, (PARTNERS, ""))?);
        let (provenance, submissions) = (load(records, PROVENANCE)?, load(records, SUBMISSIONS)?);
        let precedence = match records.get(POOL_COLLECTION, PRECEDENCE_KEY)? {
            Some(row) => serde_json::from_slice(&row).map_err(|_| RestoreError::Row("precedence".to_owned()))?,
            None => vec![PoolSource::Discovery],
        };
        let mut state = Self { pools, partners, provenance, submissions, precedence, invalid: BTreeMap::new() };
        state.find_invalid(plugins);
        Ok(state)
    }

    /// Adds the rows that differ from `before` to `batch`.
    pub(crate) fn put_changes(&self, before: &Self, batch: &mut RecordBatch) {
        put_changed(batch, (POOL_DEFINITIONS, ""), &before.pools, &self.pools);
        put_changed(batch, (PARTNERS, ""), &before.partners, &self.partners);
        put_changed(batch, PROVENANCE, &before.provenance, &self.provenance);
        put_changed(batch, SUBMISSIONS, &before.submissions, &self.submissions);
        if self.precedence != before.precedence {
            batch.put(POOL_COLLECTION, PRECEDENCE_KEY, serde_json::json!(self.precedence).to_string().as_bytes());
        }
    }

    /// Records the owner of each pool for which it differs from `before`. A retired pool has none.
    pub(crate) fn note_owners(&mut self, before: &Self) {
        let owner = |state: &Self, pool: &str| state.current_pool(pool)?.definition.partner.clone();
        let owners = self.pools.keys().map(|pool| (pool, owner(self, pool)));
        let changed = owners.filter(|(pool, new)| *new != owner(before, pool)).map(|(pool, new)| (pool.clone(), new));
        for (pool, new) in changed.collect::<Vec<_>>() {
            Arc::make_mut(self.provenance.entry(pool).or_default()).set_owner(now_ms(), new.as_deref());
        }
    }

    /// The values of a pool, by class, that take precedence over discovered ones.
    fn prevailing(&self, pool: &PoolDefinitionView) -> BTreeSet<(String, ClassField)> {
        let is_contested = self.precedence.first() != Some(&PoolSource::Discovery);
        let Some(known) = self.provenance.get(&pool.name).filter(|_| is_contested) else { return BTreeSet::new() };
        let values = pool.definition.classes.iter().flat_map(|class| ClassField::ALL.map(|field| (&class.name, field)));
        let prevailing = values.filter(|(class, field)| known.prevails(class, *field, &self.precedence));
        prevailing.map(|(class, field)| (class.clone(), field)).collect()
    }

    /// The pools that are not retired.
    pub(crate) fn current_pools(&self) -> impl Iterator<Item = &PoolDefinitionView> {
        self.pools.values().map(Arc::as_ref).filter(|pool| pool.state != PoolLifeCycle::Retired)
    }

    pub(crate) fn current_pool(&self, name: &str) -> Option<&PoolDefinitionView> {
        self.pools.get(name).map(Arc::as_ref).filter(|pool| pool.state != PoolLifeCycle::Retired)
    }

    pub(crate) fn find_invalid(&mut self, plugins: &Plugins) {
        let specs: Vec<_> = self.current_pools().map(|pool| pool.definition.to_spec(&pool.name)).collect();
        self.invalid = plugins.pool_problems(&specs).into_iter().map(|one| (one.pool, one.message)).collect();
    }

    /// The partner that `user` works for.
    pub(crate) fn employer(&self, user: &str) -> Option<&str> {
        self.partners.iter().find(|(_, partner)| partner.view.staff.contains(user)).map(|(name, _)| name.as_str())
    }

    /// Why a pool gets no new work even if it is active.
    pub(crate) fn blocked(&self, pool: &PoolDefinitionView, today: Date) -> Option<String> {
        self.invalid.get(&pool.name).cloned().or_else(|| {
            let name = pool.definition.partner.as_ref()?;
            let state = self.partners.get(name).map_or(PartnerState::Ended, |partner| partner.state_on(today));
            (state != PartnerState::Approved).then(|| format!("partner {name} is {}", crate::partners::word(state)))
        })
    }

    pub(crate) fn stored_pools(&self, today: Date) -> StoredPools {
        let mut stored = StoredPools { in_use: !self.pools.is_empty(), ..StoredPools::default() };
        for pool in self.current_pools().filter(|pool| !self.invalid.contains_key(&pool.name)) {
            let name = || pool.name.clone();
            stored.pools.insert(name(), pool.definition.to_spec(&pool.name));
            stored.prevailing.insert(name(), self.prevailing(pool));
            if pool.state == PoolLifeCycle::Inactive || self.blocked(pool, today).is_some() {
                stored.restrictions.closed_pools.insert(name());
            }
            if !pool.inactive_classes.is_empty() {
                stored.restrictions.closed_classes.insert(name(), pool.inactive_classes.clone());
            }
            if let Some(partner) = pool.definition.partner.as_ref().and_then(|name| self.partners.get(name)) {
                stored.partners.insert(name(), partner.view.name.clone());
                stored.enterprises.insert(name(), partner.view.enterprise.clone());
                stored.ended.extend((partner.view.state == PartnerState::Ended).then(name));
            }
        }
        for (name, partner) in &self.partners {
            stored.staff.extend(partner.view.staff.iter().map(|user| (user.clone(), name.clone())));
        }
        stored
    }
}
