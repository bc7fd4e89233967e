//! The stored pools and partners, and what follows from them for the backends. Rows are JSON, keyed by name.

use crate::partners::Partner;
use crate::pools::{Provenance, Submission};
use consensus_store::{RecordBatch, Records, StoreError};
use jiff::civil::Date;
use node_api::collection::ClassField;
use node_api::partners::PartnerState;
use node_api::pool_definitions::{PoolDefinitionView, PoolLifeCycle, PoolSource};
pub(crate) use node_api::time::now_ms;
use node_api::time::timestamp;
use node_config::SoftwareSettings;
use node_storage::{Table, tables};
use node_supply::plugins::{Plugins, PoolAttributes, StoredPools, StoredPoolsError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

// Skipping a damaged row could put a suspended partner back to work.
const POOLS: Table<String, PoolDefinitionView> = Table::json(tables::POOL_DEFINITIONS);
const PARTNERS: Table<String, Partner> = Table::json(tables::PARTNERS);
const PROVENANCE: Table<String, Provenance> = Table::json(tables::POOL_COLLECTION).under(b"pool/");
const SUBMISSIONS: Table<String, Submission> = Table::json(tables::POOL_COLLECTION).under(b"submission/");
const PRECEDENCE: Table<(), Vec<PoolSource>> = Table::json(tables::POOL_COLLECTION).under(b"precedence");
const REQUIRE_CHIPS: Table<(), BTreeSet<String>> = Table::versioned::<1>(tables::POOLS_REQUIRING_CHIPS);
const SOFTWARE: Table<(), BTreeMap<String, SoftwareSettings>> = Table::versioned::<1>(tables::POOL_SOFTWARE);
const ATTRIBUTES: Table<(), BTreeMap<String, PoolAttributes>> = Table::json(tables::POOL_ATTRIBUTES);

/// Why the stored pools cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The records cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Not returned: a damaged row is a [`StoreError::Damaged`].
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
    plugins.require_chips_by_setting(state.require_chips.clone());
    plugins.set_software_by_setting(state.software.clone());
    plugins.set_attributes(state.attributes.clone());
    Ok(plugins.set_stored(state.stored_pools(today())).await?)
}

/// The date in UTC.
pub(crate) fn today() -> Date {
    jiff::tz::Offset::UTC.to_datetime(timestamp()).date()
}

pub(crate) fn now() -> String {
    format!("{:.0}", timestamp())
}

type Rows<T> = BTreeMap<String, Arc<T>>;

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
    /// The pools whose servers with chips take only tasks with chips.
    pub(crate) require_chips: BTreeSet<String>,
    /// The default images and architectures of pools.
    pub(crate) software: BTreeMap<String, SoftwareSettings>,
    /// What the operator has stated about pools, including those of the configuration file.
    pub(crate) attributes: BTreeMap<String, PoolAttributes>,
    /// Pools that the configuration no longer allows, each with the reason.
    invalid: BTreeMap<String, String>,
}

impl State {
    pub(crate) fn load(records: &Records, plugins: &Plugins) -> Result<Self, RestoreError> {
        let (pools, partners) = (POOLS.rows(records).shared()?, PARTNERS.rows(records).shared()?);
        let (provenance, submissions) = (PROVENANCE.rows(records).shared()?, SUBMISSIONS.rows(records).shared()?);
        let precedence = PRECEDENCE.get(records, &())?.unwrap_or_else(|| vec![PoolSource::Discovery]);
        let require_chips = REQUIRE_CHIPS.get(records, &())?.unwrap_or_default();
        let software = SOFTWARE.get(records, &())?.unwrap_or_default();
        let attributes = ATTRIBUTES.get(records, &())?.unwrap_or_default();
        let invalid = BTreeMap::new();
        let mut state =
            Self { pools, partners, provenance, submissions, precedence, require_chips, software, attributes, invalid };
        state.find_invalid(plugins);
        Ok(state)
    }

    /// Adds the rows that differ from `before` to `batch`.
    pub(crate) fn put_changes(&self, before: &Self, batch: &mut RecordBatch) {
        POOLS.put_changes(batch, &before.pools, &self.pools);
        PARTNERS.put_changes(batch, &before.partners, &self.partners);
        PROVENANCE.put_changes(batch, &before.provenance, &self.provenance);
        SUBMISSIONS.put_changes(batch, &before.submissions, &self.submissions);
        if self.precedence != before.precedence {
            PRECEDENCE.put(batch, &(), &self.precedence);
        }
        if self.require_chips != before.require_chips {
            REQUIRE_CHIPS.put(batch, &(), &self.require_chips);
        }
        if self.software != before.software {
            SOFTWARE.put(batch, &(), &self.software);
        }
        if self.attributes != before.attributes {
            ATTRIBUTES.put(batch, &(), &self.attributes);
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
            stored.prices.insert(name(), pool.definition.price.clone());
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

node_storage::stored_tables!(
    json: POOLS, PARTNERS, PROVENANCE, SUBMISSIONS, PRECEDENCE, REQUIRE_CHIPS, SOFTWARE, ATTRIBUTES
);
