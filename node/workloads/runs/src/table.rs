//! Shared lookup table of this region's runs: who may read each, and which backend has it.

use adapter_contract::contract::{Adapter, RunKey};
use adapter_contract::sync::lock;
use cpi::ids::MemberId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

/// The data about a run that the log service needs.
#[derive(Clone)]
pub struct RunSnapshot {
    /// The only members that may read its logs.
    pub readers: Vec<MemberId>,
    /// The backend that executes it.
    pub adapter: Option<Arc<dyn Adapter>>,
}

/// The runs of this region. Clones share the table.
#[derive(Clone, Default)]
pub struct RunTable {
    runs: Arc<Mutex<BTreeMap<RunKey, RunSnapshot>>>,
    pools: Arc<Mutex<BTreeMap<RunKey, String>>>,
    pub(crate) spared: Arc<[MemberId]>,
}

impl RunTable {
    /// An empty table. Runs that `members` awarded are not removed as orphans, because their leases may yet be recovered.
    pub fn sparing(members: impl IntoIterator<Item = MemberId>) -> Self {
        Self { spared: members.into_iter().collect(), ..Self::default() }
    }

    fn runs(&self) -> MutexGuard<'_, BTreeMap<RunKey, RunSnapshot>> {
        self.runs.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Looks up a run.
    pub fn get(&self, key: &RunKey) -> Option<RunSnapshot> {
        self.runs().get(key).cloned()
    }

    /// The pool of a run.
    pub fn pool_of(&self, key: &RunKey) -> Option<String> {
        lock(&self.pools).get(key).cloned()
    }

    pub(crate) fn set_pool(&self, key: RunKey, pool: &str) {
        lock(&self.pools).insert(key, pool.to_owned());
    }

    /// Number of runs.
    pub fn len(&self) -> usize {
        self.runs().len()
    }

    /// Whether the table has no runs.
    pub fn is_empty(&self) -> bool {
        self.runs().is_empty()
    }

    pub(crate) fn set(&self, key: RunKey, snapshot: RunSnapshot) {
        self.runs().insert(key, snapshot);
    }

    pub(super) fn remove(&self, key: &RunKey) {
        self.runs().remove(key);
        lock(&self.pools).remove(key);
    }
}
